//! `sim replay`: checks determinism by running a scenario twice and reporting any difference.

use std::path::PathBuf;

use clap::Args;
use peerage_sim::rehearsal::Keep;
use peerage_sim::{Lane, Outcome, TraceEvent};

use super::run::print;
use super::source::SourceFlags;
use super::verdict;
use crate::cli::failure::Failure;
use crate::cli::host;
use crate::tools::output_file::{self, Kind, PRIVATE, Replace};

const EVENTS: Kind =
    Kind { name: "a list of events", matches: is_events, mode: PRIVATE, is_shared: false };

/// Arguments of `sim replay`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Runs a scenario twice and compares the runs event by event. The hash covers all events of a run, and
is the same in every process, build and machine that runs the same code.

Examples:
  peerage sim replay --seed 17
  peerage sim replay simulations/bridge_partition.toml
  peerage sim replay --seed 17 --expect-hash 0f3a...   check against a hash from another machine
  peerage sim replay --seed 17 --events here.txt       write every event to a file, for diffing")]
pub(super) struct Replay {
    #[command(flatten)]
    source: SourceFlags,
    /// Run with this seed [default: the file's seed, else 1]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Expected trace hash, in hexadecimal
    #[arg(long, value_name = "HASH")]
    expect_hash: Option<String>,
    /// Write every event of the run to this file, one per line
    #[arg(long, value_name = "FILE")]
    events: Option<PathBuf>,
    /// Replace the file even if it is not such a list of events
    #[arg(long, requires = "events")]
    replace: bool,
}

impl Replay {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let expected = self.expect_hash.as_deref().map(parse_hash).transpose()?;
        let source = self.source.read()?;
        let (host, replace) = (&host::system(), Replace::from_flag(self.replace));
        self.events.iter().try_for_each(|path| output_file::check(host, path, &EVENTS, replace))?;
        // The events of a user's workload might not fit into memory; the hash covers them all.
        let keep = if source.uses_redis() && self.events.is_none() {
            Keep::Nothing
        } else {
            Keep::Everything
        };
        let run = || {
            source
                .attempt(self.seed, keep)?
                .map_err(|panic| Failure::Failed(format!("the core panicked: {panic}")))
        };
        let (one, other) = (run()?, run()?);
        if let Some(at) = one.trace.first_difference(&other.trace) {
            return Err(Failure::Failed(difference(&one, &other, at)));
        }
        if let Some(path) = &self.events {
            let lines = one.trace.events().iter().map(|event| line(event) + "\n");
            output_file::write(host, path, &EVENTS, replace, lines.collect::<String>().as_bytes())?;
        }
        let hash = one.trace.hash();
        print(&format!("{}twice the same: {hash:032x}\n", verdict::text(&source, &one)))?;
        match expected {
            Some(expected) if expected != hash => Err(Failure::Failed(format!(
                "expected hash {expected:032x}: the code or the scenario has changed"
            ))),
            Some(_) | None => verdict::result(&one),
        }
    }
}

fn parse_hash(text: &str) -> Result<u128, Failure> {
    u128::from_str_radix(text, 16).map_err(|error| {
        Failure::Usage(format!("{text} is not a hash of up to 32 hexadecimal digits: {error}"))
    })
}

/// Whether each line begins as [`line`] writes it. The last one may be cut off.
fn is_events(start: &[u8]) -> bool {
    let is_event = |line: &str| {
        let parts = line.split_once(" us ");
        parts.is_some_and(|(time, rest)| time.parse::<u64>().is_ok() && rest.contains(": "))
    };
    let text = String::from_utf8_lossy(start);
    text.rsplit_once('\n').is_some_and(|(whole, _)| whole.lines().all(is_event))
}

/// Formats an event as one line.
fn line(event: &TraceEvent) -> String {
    let lane = match event.lane {
        Lane::Node(place) => format!(" n{}", place + 1),
        Lane::Client(index) => format!(" client {index}"),
        Lane::World => String::new(),
    };
    format!("{} us{lane} {}: {}", event.at_us, event.kind, event.text.escape_debug())
}

/// Describes the first event at which two runs diverge.
fn difference(one: &Outcome, other: &Outcome, at: u64) -> String {
    let event = |outcome: &Outcome| {
        let index = usize::try_from(at).expect("a trace fits memory");
        outcome
            .trace
            .events()
            .get(index)
            .map_or_else(|| String::from("none, or not kept without --events"), line)
    };
    format!(
        "two runs of the same scenario first differ at event {at}; this is a bug in the simulator \
         or the core\n  first run   {}\n  second run  {}",
        event(one),
        event(other)
    )
}
