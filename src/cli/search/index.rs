//! `index`: shows and rebuilds the search index of a node.

use std::io;
use std::time::Duration;

use clap::{Args, Subcommand};

use crate::cli::client::{Client, ClientFlags};
use crate::cli::failure::Failure;
use crate::cli::output::progress::Progress;
use crate::cli::output::{Cell, Printer};
use crate::client::{Answer, Call};

/// The time between two looks at a node's progress.
const POLL: Duration = Duration::from_millis(200);
/// The time that a node may take to answer, in milliseconds.
const TIMEOUT_MS: u32 = 30_000;

/// Arguments of `index`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Each node has its own index. It repairs itself after a crash or damage, so a rebuild is rarely
needed. While one node rebuilds, the other replicas answer searches in its place.

Examples:
  peerage index status
  peerage index wait                            until everything is indexed and embedded
  peerage index rebuild --addr 127.0.0.1:6380   needs an admin token where tokens are used")]
pub(crate) struct IndexCommand {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Show the size and progress of a node's index
    Status(ClientFlags),
    /// Wait until a node has indexed and embedded all of its values
    Wait(ClientFlags),
    /// Discard the text index of a node, and wait until it is built again
    Rebuild(ClientFlags),
}

impl IndexCommand {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let (Action::Status(flags) | Action::Wait(flags) | Action::Rebuild(flags)) = &self.action;
        let mut client = flags.outside_buckets().client_with_timeout(TIMEOUT_MS)?;
        match self.action {
            Action::Status(_) => {}
            Action::Wait(_) => wait(&mut client, true)?,
            Action::Rebuild(_) => {
                client.call(&Call::read("INDEX_REBUILD"))?;
                wait(&mut client, false)?;
            }
        }
        let columns = &[
            "partitions",
            "partitions_current",
            "values",
            "skipped",
            "unembedded",
            "memory_bytes",
        ];
        let figures = figures(&mut client)?;
        let row = columns.map(|name| figures.number(name).map_or(Cell::Nothing, Cell::Number));
        let mut printer = Printer::new(flags.format(), columns, io::stdout().lock());
        printer.row(&row).and_then(|()| printer.end()).map(drop).map_err(Failure::output)
    }
}

/// Waits until all partitions are current and committed, and, if `embeds`, have their vectors.
fn wait(client: &mut Client, embeds: bool) -> Result<(), Failure> {
    let (progress, mut counted) = (Progress::of("indexing", "values", None), 0);
    loop {
        std::thread::park_timeout(POLL);
        let figures = figures(client)?;
        let figure = |name| figures.number(name).unwrap_or(0);
        if embeds && figure("model_missing") > 0 {
            let text = "the node lacks the embedding model; run `peerage model fetch` on its \
                        machine, with the node's --model-dir";
            return Err(Failure::Failed(text.to_owned()));
        }
        let (current, all) = (figure("partitions_current"), figure("partitions"));
        let unembedded = if embeds { figure("unembedded") } else { 0 };
        if current == all && figure("pending") + unembedded == 0 {
            progress.finish();
            return Ok(());
        }
        progress.set_status(format!("{current} of {all} partitions, {unembedded} values to embed"));
        progress.advance(figure("values").saturating_sub(counted), 0);
        counted = counted.max(figure("values"));
    }
}

/// The `search` object of the node's status.
fn figures(client: &mut Client) -> Result<Answer, Failure> {
    let status = client.call(&Call::read("STATUS"))?;
    let figures = status.raw("search").and_then(|raw| serde_json::from_str(raw.get()).ok());
    figures.ok_or_else(|| Failure::Failed("the node runs a version without search".to_owned()))
}
