//! `dev`: a whole cluster in one process, with a prompt for fault injection.

mod access;
mod arguments;
mod cluster;
mod command_line;
mod prompt;
mod ring;
mod session;
mod settings;
mod sites;
mod words;

use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use clap::Args;
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::failure::Failure;
use super::parser::Grammar;
use super::process::{self, StopSignals};
use super::serve;
use super::serve::mode_settings::ModeWord;
use cluster::Cluster;
use session::{Ended, Output};
use sites::Sites;

/// The most nodes that `dev` starts with.
const NODES_MAX: u16 = 9;

/// Arguments of `dev`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Starts a local cluster, waits until every node answers, prints the addresses and reads commands;
`help` lists them. If stdin is not a terminal, its lines are run as commands and the cluster then
stops, unless --keep is given. The exit code is 2 if one of them was not understood.

Examples:
  peerage dev
  peerage dev --nodes 3 --port 7001 --data-dir here      keep the data for the next run
  peerage dev --nodes 3 --mode primary-secondary         n1 starts as the primary; try `kill 1`
  peerage dev --sites eu:3,us:3 --latency 40ms           two sites; try `partition eu | us`
  printf 'set k v\\nkill 2\\n@3 get k\\n' | peerage dev     run a script
  peerage dev --set notify_keyspace_events=Ex            give every node a setting
  peerage dev --set tokens_file=tokens                   require tokens; SIGHUP reloads them
  peerage dev --port 0 -o json                           for a test that drives the prompt
  peerage dev --keep < /dev/null                         run without a prompt until SIGTERM

Any client can use the cluster while it runs: redis-cli -p 6379 set k v")]
pub(crate) struct Dev {
    /// Number of nodes
    #[arg(long, value_name = "N", default_value_t = 5)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(NODES_MAX)))]
    nodes: u16,
    /// Sites and their numbers of nodes, such as eu:3,us:3, in place of --nodes
    #[arg(long, value_name = "NAME:NODES,..", value_parser = Sites::parse)]
    #[arg(conflicts_with = "nodes")]
    sites: Option<Sites>,
    /// One-way delay between sites, such as 40ms; a round trip takes twice as long
    #[arg(long, value_name = "TIME", value_parser = sites::latency, requires = "sites")]
    latency: Option<Duration>,
    /// Client port of the first node; the others count up from it, and cluster ports are 1000
    /// higher. 0 picks free ports
    #[arg(long, default_value_t = 6379)]
    port: u16,
    /// HTTP port of the first node, for the console; the others count up from it. 0 picks free
    /// ports [default: 2000 above each client port if that is free, else any free port]
    #[arg(long, value_name = "PORT")]
    http_port: Option<u16>,
    /// Data directory of the nodes [default: a temporary directory, removed on exit]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Shard threads per node [default: 1]
    #[arg(long, value_name = "S")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=64))]
    shards: Option<u16>,
    /// How the cluster orders writes [default: that of the data directory, else masterless]
    #[arg(long)]
    mode: Option<ModeWord>,
    /// What a new cluster is to Redis clients [default: cluster]
    #[arg(long, value_name = "MODE")]
    redis_mode: Option<serve::RedisMode>,
    /// Keep the cluster running when stdin ends
    #[arg(long)]
    keep: bool,
    /// Output format
    #[arg(long, short, value_enum, default_value_t = Output::Text)]
    output: Output,
    #[command(flatten)]
    settings: settings::SettingsFlags,
}

impl Dev {
    pub(crate) fn run(&self, grammar: Grammar) -> Result<(), Failure> {
        let runtime = process::runtime()?;
        // Catch signals from here on, so that the nodes shut down and the directory is removed.
        let mut signals = runtime.block_on(async { StopSignals::new() })?;
        let mut cluster = Cluster::new(self)?;
        cluster.start()?;
        cluster.wait_until_ready(&runtime, None)?;
        cluster.enable_search_if_new()?;
        let output = self.output;
        let hangup = cluster.access().has_tokens().then(|| {
            runtime.block_on(async { signal(SignalKind::hangup()) }).map_err(|error| {
                Failure::Failed(format!("cannot install signal handlers: {error}"))
            })
        });
        let hangup = hangup.transpose()?;
        session::greet(&cluster, output)?;
        let cluster = Arc::new(Mutex::new(cluster));
        if let Some(hangup) = hangup {
            runtime.spawn(reload_tokens(hangup, Arc::clone(&cluster)));
        }
        let (ended, mut end) = tokio::sync::oneshot::channel();
        let reader = Arc::clone(&cluster);
        let keep = self.keep && !io::stdin().is_terminal();
        std::thread::spawn(move || {
            let result = session::run(&reader, grammar, output);
            // The main thread may be stopping already.
            let _ = ended.send(result);
        });
        let result = runtime.block_on(async {
            tokio::select! {
                () = signals.next() => return Ok(()),
                result = &mut end => match result {
                    Ok(Ok(Ended::Quit)) => return Ok(()),
                    Ok(Ok(Ended::EndOfInput)) if !keep => return Ok(()),
                    Ok(Ok(Ended::EndOfInput)) => {}
                    Ok(Err(failure)) => return Err(failure),
                    Err(_closed) => return Err(Failure::Failed("the prompt panicked".into())),
                },
            }
            signals.next().await;
            Ok(())
        });
        cluster.lock().expect("no command panics").shutdown();
        result
    }
}

/// Reads the tokens file again on each SIGHUP, as a real node does.
async fn reload_tokens(mut hangup: Signal, cluster: Arc<Mutex<Cluster>>) {
    while hangup.recv().await.is_some() {
        cluster.lock().expect("no command panics").reload_tokens();
    }
}
