//! `serve`: runs one node, from loading its settings to shutdown.

mod choices;
pub(super) mod client_limits;
mod cluster_settings;
pub(super) mod config;
mod http_settings;
pub(super) mod log_settings;
pub(super) mod mode_settings;
mod notification_settings;
mod rdb;
pub(super) mod reload;
mod seeds;
pub(super) mod settings;
mod slow_log_settings;
mod tls_settings;
pub(super) mod variables;

use std::sync::Arc;

use clap::Args;
use peerage_core::api::Mode;
use peerage_core::cluster::message::CODE_REMOVED;
use peerage_core::cluster::{Phase, View};
use peerage_core::config::{Config, Durability};
use peerage_server as server;
use peerage_server::{Node, NodeOptions, StartError, logging};
use tokio::sync::watch;

use super::credentials::{secret, token};
use super::failure::Failure;
use super::parser::Grammar;
use super::process::{self, StopSignals};
pub(crate) use cluster_settings::RedisMode;
use cluster_settings::Requested;
use reload::Reloader;
use settings::{Loaded, Settings};

/// Arguments of `serve`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
With an empty data directory and no seeds, the node bootstraps a new single-node cluster. With
seeds, it joins their cluster; if they are new too, they all bootstrap one cluster together. Nodes
can start in any order, and any node can be a seed. A restart needs only the data directory.

Examples:
  peerage serve
  peerage serve --port 6379 --data-dir d1 --seed 127.0.0.1:7380
  peerage serve --port 6380 --data-dir d2 --seed 127.0.0.1:7381
  peerage serve --port 6381 --data-dir d3 --seed 127.0.0.1:7379   three nodes that seed each other
  peerage serve --config node.toml --port 6400                    flags override the file
  peerage serve --node-id node1 --port 6379 \\
    --peers node2:6380:7380,node3:6381:7381 --primary             one of three, with a primary

Precedence, highest first: flags, PEERAGE_* variables, the settings file, defaults.
SIGTERM or Ctrl-C shuts down gracefully: requests in flight finish and the log is synced. A second
signal stops the node immediately, which is as safe as a power loss.
SIGHUP reloads the cluster secret, the tokens and the TLS certificates, and from the settings file
log_level, memory_bytes and sync_bytes_per_s. Changed certificates also load without it.
`peerage status` shows a reload that has failed.
Sizes and durations take units, such as 512MiB and 30s; `peerage config check` checks the settings.
Exit codes: 1 the node could not start or continue, 2 invalid settings.")]
pub(crate) struct Serve {
    #[command(flatten)]
    settings: Settings,
    /// For tests: the size of the pages of collections, so that small ones have deep trees
    #[arg(long, value_name = "BYTES", env = "PEERAGE_COLLECTION_PAGE_BYTES", hide = true)]
    collection_page_bytes: Option<u16>,
    /// For tests: memory of the budget that keys may not use, so that a few of them fill the node
    #[arg(
        long,
        value_name = "MIB",
        env = "PEERAGE_WITHHELD_MIB",
        default_value_t = 0,
        hide = true
    )]
    withheld_mib: u16,
}

impl Serve {
    pub(crate) fn run(&self, grammar: Grammar) -> Result<(), Failure> {
        let mut loaded = self.settings.load()?;
        server::tune_allocator(&loaded.config);
        process::show_logs("info", loaded.logs.format())?;
        logging::set_level(loaded.logs.level());
        variables::warn_of_unknown(grammar);
        read_credentials(&mut loaded)?;
        let runtime = process::runtime()?;
        runtime.block_on(async {
            // Install the handlers first, so that a signal during log replay is not lost.
            let mut signals = StopSignals::new()?;
            let mut reloader = Reloader::new(self.settings.clone(), &loaded)?;
            let Loaded { config, mut options, requested, .. } = loaded;
            options.page_bytes = self.collection_page_bytes.map(usize::from);
            options.withheld_bytes = usize::from(self.withheld_mib) << 20;
            let node = start(config.clone(), options).await?;
            logging::status(&start_line(&node, &config));
            if let Some(url) = node.http_url() {
                logging::status(&format!("console, HTTP API and metrics at {url}"));
            }
            let ended = watch_node(&node, requested, &mut signals, &mut reloader).await;
            if ended.is_ok() {
                logging::status(
                    "stopping: finishing requests in flight; signal again to stop immediately",
                );
            }
            stop(node, &mut signals).await?;
            ended.inspect(|()| logging::status("stopped"))
        })
    }
}

/// Reads the cluster secrets and the client tokens into the options.
pub(super) fn read_credentials(loaded: &mut Loaded) -> Result<(), Failure> {
    loaded.options.secrets = secret::load(&loaded.config)?;
    loaded.options.tokens = token::load(&loaded.config)?.map(Arc::new);
    Ok(())
}

/// Converts a startup error, keeping its exit code.
pub(crate) fn start_failure(error: &StartError) -> Failure {
    let text = format!("the node did not start: {error}");
    if error.exit_code() == 2 { Failure::Usage(text) } else { Failure::Failed(text) }
}

async fn start(config: Config, options: NodeOptions) -> Result<Node, Failure> {
    let started = tokio::task::spawn_blocking(move || Node::start(config, options)).await;
    started.expect("starting a node does not panic").map_err(|error| start_failure(&error))
}

/// Prints the node's state changes until a stop signal arrives or the node fails.
async fn watch_node(
    node: &Node,
    requested: Requested,
    signals: &mut StopSignals,
    reloader: &mut Reloader,
) -> Result<(), Failure> {
    let mut unchecked = Some(requested);
    let (mut views, mut failures) = (node.views(), node.failures());
    let mut said = String::new();
    loop {
        let view = Arc::clone(&views.borrow_and_update());
        if let Some(requested) = unchecked.take_if(|_| view.layout.is_some()) {
            for warning in requested.warnings(&view) {
                tracing::warn!(node = %node.name(), "{warning}");
            }
        }
        let now = status_line(&view);
        if now != said {
            logging::status(&now);
            said = now;
        }
        if let Some(failure) = node.failed() {
            // A node that was removed from its cluster has done what it was asked to.
            return if failure.exit_code == 0 { Ok(()) } else { Err(ended_by_itself(&failure)) };
        }
        tokio::select! {
            () = signals.next() => return Ok(()),
            () = reloader.next(node) => {}
            // A stopped node publishes no more changes; its failure gives the reason.
            () = changed(&mut views) => {}
            () = changed(&mut failures) => {}
        }
    }
}

/// Waits until the value changes, or for ever if the sender is gone.
async fn changed<T>(watched: &mut watch::Receiver<T>) {
    if watched.changed().await.is_err() {
        std::future::pending::<()>().await;
    }
}

async fn stop(node: Node, signals: &mut StopSignals) -> Result<(), Failure> {
    let stopping = tokio::task::spawn_blocking(|| node.shutdown());
    tokio::select! {
        _ = stopping => Ok(()),
        () = signals.next() => {
            logging::status("stopped immediately on a second signal");
            logging::flush();
            std::process::exit(1)
        }
    }
}

fn ended_by_itself(failure: &server::Failure) -> Failure {
    if failure.exit_code == 2 {
        Failure::Usage(failure.text.clone())
    } else {
        Failure::Failed(failure.text.clone())
    }
}

fn start_line(node: &Node, config: &Config) -> String {
    let durability = match config.durability {
        Durability::Always => "always",
        Durability::Interval => "interval",
        Durability::Os => "os",
    };
    format!(
        "peerage {}: {} listens on {} for clients and on {} for nodes; data in {}; durability \
         {durability}",
        env!("CARGO_PKG_VERSION"),
        node.name(),
        node.client_addr(),
        node.cluster_addr(),
        config.data_dir.display(),
    )
}

/// The node's membership state, in one line.
pub(crate) fn status_line(view: &Arc<View>) -> String {
    match (&view.phase, &view.layout) {
        (Phase::Unborn(remedy), Some(_)) => format!("wrong cluster: {remedy}"),
        (Phase::Unborn(waits), None) | (Phase::Upgrading(waits), _) => format!("waiting: {waits}"),
        (Phase::Refused(why), _) if why.starts_with(CODE_REMOVED) => why.clone(),
        (Phase::Refused(why), _) => format!("refused: {why}"),
        (Phase::Member, None) => String::from("member, waiting for the layout"),
        (Phase::Member, Some(layout)) if layout.mode() == Mode::PrimarySecondary => format!(
            "ready: member of a primary-secondary cluster of {}, layout {}",
            layout.roles.len(),
            layout.epoch
        ),
        (Phase::Member, Some(layout)) => {
            let owned = layout.table.iter().filter(|row| row.contains(&view.me)).count();
            let mut note = String::new();
            if owned == 0 {
                note.push_str("; it owns no partitions, but coordinates requests for any key");
                let advice = layout.site_advice(layout.site_of(view.me));
                note.extend(advice.map(|it| format!(", at any level but local; {it}")));
            }
            format!(
                "ready: member of a cluster of {}, layout {}, {owned} of {} partitions{note}",
                layout.roles.len(),
                layout.epoch,
                layout.table.len()
            )
        }
    }
}
