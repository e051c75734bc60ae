//! `index`: shows and rebuilds the search index of a node.

use std::io;
use std::time::Duration;

use clap::{Args, Subcommand};
use indicatif::HumanDuration;
use peerage_client::{Answer, Call};

use crate::cli::client::{Client, ClientFlags};
use crate::cli::failure::Failure;
use crate::cli::output::progress::Progress;
use crate::cli::output::{Cell, Printer};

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
            "beyond_limits",
        ];
        let figures = figures(&mut client)?;
        let row = columns.map(|name| figures.number(name).map_or(Cell::Nothing, Cell::Number));
        let mut printer = Printer::new(flags.format(), columns, io::stdout().lock());
        printer.row(&row).and_then(|()| printer.end()).map(drop).map_err(Failure::output)
    }
}

/// Waits until all partitions are current and committed, and, if `embeds`, have their vectors.
fn wait(client: &mut Client, embeds: bool) -> Result<(), Failure> {
    let mut stage: Option<Stage> = None;
    loop {
        std::thread::park_timeout(POLL);
        let figures = figures(client)?;
        let figure = |name| figures.number(name).unwrap_or(0);
        if embeds && figure("model_missing") > 0 {
            let text = "the node lacks the embedding model; run `peerage model fetch` on its \
                        machine, with the node's --model-dir. If it has refused a model, its log \
                        says why";
            return Err(Failure::Failed(text.to_owned()));
        }
        let (current, all) = (figure("partitions_current"), figure("partitions"));
        let unembedded = if embeds { figure("unembedded") } else { 0 };
        let (name, done, left, mut status) = if current == all && unembedded > 0 {
            let embedded = figure("values").saturating_sub(unembedded);
            ("embedding", embedded, unembedded, format!("{unembedded} to embed"))
        } else {
            // Partitions are of about the same size.
            let left = (figure("values") * all.saturating_sub(current)).checked_div(current);
            let status = format!("{current} of {all} partitions");
            ("indexing", figure("values"), left.unwrap_or(0), status)
        };
        let is_done = current == all && figure("pending") + unembedded == 0;
        if let Some(ended) = stage.take_if(|stage| is_done || stage.name != name) {
            ended.progress.finish();
        }
        if is_done {
            return Ok(());
        }
        if figure("disk_full") > 0 {
            status += ", but the disk is full";
        }
        stage.get_or_insert_with(|| Stage::new(name, done)).show(done, left, &status);
    }
}

/// Indexing or embedding. Its rate counts only the values that were done while it was watched.
struct Stage {
    name: &'static str,
    progress: Progress,
    /// The values that were done at its start, and the most that have been done since.
    first: u64,
    latest: u64,
}

impl Stage {
    fn new(name: &'static str, done: u64) -> Self {
        Self { name, progress: Progress::of(name, "values", None), first: done, latest: done }
    }

    fn show(&mut self, done: u64, left: u64, status: &str) {
        let more = done.saturating_sub(self.latest);
        self.latest += more;
        let time = time_left(self.latest - self.first, left, self.progress.elapsed());
        let time = time.map(|time| format!(", about {} left", HumanDuration(time)));
        self.progress.set_status(format!("{status}{}", time.unwrap_or_default()));
        self.progress.advance(more, 0);
    }
}

/// `None` while the rate or the rest is unknown.
fn time_left(done: u64, left: u64, elapsed: Duration) -> Option<Duration> {
    let ms = (elapsed.as_millis() * u128::from(left)).checked_div(u128::from(done))?;
    u64::try_from(ms).ok().filter(|_| left > 0).map(Duration::from_millis)
}

/// The `search` object of the node's status.
fn figures(client: &mut Client) -> Result<Answer, Failure> {
    let status = client.call(&Call::read("STATUS"))?;
    let figures = status.raw("search").and_then(|raw| serde_json::from_str(raw.get()).ok());
    figures.ok_or_else(|| Failure::Failed("the node runs a version without search".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_leaves_out_what_was_done_before_the_wait() {
        let mut stage = Stage::new("indexing", 5_000);
        stage.show(5_100, 300, "");
        assert!(stage.progress.finish().starts_with("100 values"));
        let second = Duration::from_secs(1);
        assert_eq!(time_left(100, 300, 2 * second), Some(6 * second));
        assert_eq!(time_left(0, 300, second), None);
    }
}
