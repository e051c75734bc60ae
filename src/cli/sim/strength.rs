//! `sim strength`: mutation testing for the simulator. It reports how many random seeds detect each
//! planted bug, and through which invariant.
//!
//! Each bug runs its seeds in order, a few at a time, and several bugs run in parallel. Progress is
//! checkpointed to the state file, so an interrupted measurement can resume.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use clap::Args;
use peerage_core::planted::{AVAILABLE, Bug};
use peerage_sim::strength::{self, Measured};
use serde::{Deserialize, Serialize};

use crate::cli::failure::Failure;
use crate::cli::host;
use crate::cli::output::text::counted;
use crate::cli::output::{Cell, Format, Printer};
use crate::tools::output_file::{self, Kind, PRIVATE, Replace};

/// Seeds that a bug runs between checkpoints.
const SEEDS_AT_ONCE: u64 = 5;
/// Error message for a build without planted bugs.
const HOW_TO_BUILD: &str = "\
this build has no planted bugs to measure; nothing was run. Use a build that has them:
  cargo run --release --features planted-bugs -- sim strength";

const STATE: Kind = Kind {
    name: "the state of a measurement",
    matches: |start| start.starts_with(b"{\n  \"mix\":"),
    mode: PRIVATE,
    is_shared: false,
};

/// Arguments of `sim strength`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Examples:
  peerage sim strength
  peerage sim strength --bug torn-fill --bug ack-before-sync --seeds 200
  peerage sim strength --state strength.json -o json    resume an interrupted measurement

Needs a build with planted bugs: cargo run --release --features planted-bugs -- sim strength
Exit codes: 0 every bug was found, 1 some were not, 2 wrong build or bad usage.")]
pub(crate) struct Strength {
    /// Number of random seeds per bug, starting at seed 1
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// Stop testing a bug once this many seeds have detected it
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    enough: u64,
    /// Only this bug; may be repeated
    #[arg(long = "bug", value_name = "NAME", value_parser = bug)]
    bugs: Vec<Bug>,
    /// Number of threads; one per core if omitted
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: Option<u16>,
    /// Checkpoint file, for resuming an interrupted measurement
    #[arg(long, value_name = "FILE")]
    state: Option<PathBuf>,
    /// Output format
    #[arg(short, long, value_enum)]
    output: Option<Format>,
}

/// Contents of the state file.
#[derive(Debug, Serialize, Deserialize)]
struct State {
    /// Identifies the fault mix; results of different mixes must not be added up.
    mix: String,
    bugs: BTreeMap<String, Measured>,
}

/// State shared by the threads.
#[derive(Debug)]
struct Work<'a> {
    command: &'a Strength,
    state: State,
    busy: BTreeSet<Bug>,
    /// Why the state could not be saved.
    failed: Option<Failure>,
}

impl Strength {
    pub(crate) fn run(self) -> Result<(), Failure> {
        if !AVAILABLE {
            return Err(Failure::Usage(String::from(HOW_TO_BUILD)));
        }
        let state = match &self.state {
            Some(path) => load(path)?,
            None => State::new(),
        };
        let work = Work { command: &self, state, busy: BTreeSet::new(), failed: None };
        let work = Mutex::new(work);
        // Silence panics: a failed assertion is one way to detect a planted bug.
        let usual = std::panic::take_hook();
        std::panic::set_hook(Box::new(|_| {}));
        std::thread::scope(|scope| {
            for _ in 0..self.threads() {
                scope.spawn(|| measure(&work));
            }
        });
        std::panic::set_hook(usual);
        let work = work.into_inner().expect("no thread panics while it shares its work");
        if let Some(error) = work.failed {
            return Err(Failure::Failed(format!(
                "cannot save the results: {error}; the state file is unchanged"
            )));
        }
        self.print(&work.state)
    }

    fn threads(&self) -> usize {
        let cores = || std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        self.jobs.map_or_else(cores, usize::from)
    }

    fn bugs(&self) -> Vec<Bug> {
        if self.bugs.is_empty() { Bug::ALL.to_vec() } else { self.bugs.clone() }
    }

    fn print(&self, state: &State) -> Result<(), Failure> {
        let format = self.output.unwrap_or_else(Format::default_for_stdout);
        let columns = &["bug", "first_seed", "found", "of", "finder"];
        let mut printer = Printer::new(format, columns, io::stdout().lock());
        let mut missed = Vec::new();
        for bug in self.bugs() {
            let measured = state.of(bug);
            printer
                .row(&[
                    Cell::Text(String::from(bug.name())),
                    measured.first.map_or(Cell::Nothing, Cell::Number),
                    Cell::Number(measured.found),
                    Cell::Number(measured.tried),
                    measured.finder().map_or(Cell::Nothing, |name| Cell::Text(name.into())),
                ])
                .map_err(Failure::output)?;
            if measured.found == 0 {
                missed.push(bug.name());
            }
        }
        printer.end().map_err(Failure::output)?;
        if missed.is_empty() {
            return Ok(());
        }
        let text = format!("not found in {}: {}", counted(self.seeds, "seed"), missed.join(", "));
        Err(Failure::Failed(text))
    }
}

/// Worker loop: takes an idle bug, runs a few of its seeds, and records the result.
fn measure(work: &Mutex<Work<'_>>) {
    let lock = || work.lock().expect("no thread panics while it shares its work");
    loop {
        let Some((bug, so_far, end, enough)) = lock().take() else { return };
        let seeds = so_far.tried + 1..end;
        let more = strength::measure(bug, seeds, enough - so_far.found);
        lock().put_back(bug, &more);
    }
}

impl Work<'_> {
    /// Picks the next bug. Also returns its results so far, the end of its next seed range, and the
    /// number of detections required.
    fn take(&mut self) -> Option<(Bug, Measured, u64, u64)> {
        let Strength { seeds, enough, .. } = *self.command;
        let open = |bug: &Bug| {
            let measured = self.state.of(*bug);
            measured.tried < seeds && measured.found < enough && !self.busy.contains(bug)
        };
        let next = self.command.bugs().into_iter().filter(open);
        let bug = next.min_by_key(|bug| self.state.of(*bug).tried)?;
        if self.failed.is_some() {
            return None;
        }
        self.busy.insert(bug);
        let measured = self.state.of(bug);
        let end = (measured.tried + SEEDS_AT_ONCE).min(seeds) + 1;
        Some((bug, measured, end, enough))
    }

    fn put_back(&mut self, bug: Bug, more: &Measured) {
        self.busy.remove(&bug);
        let measured = self.state.bugs.entry(String::from(bug.name())).or_default();
        measured.join(more);
        eprintln!("{}: found in {} of {}", bug.name(), measured.found, measured.tried);
        if let Some(path) = &self.command.state
            && let Err(error) = save(path, &self.state)
        {
            self.failed = Some(error);
        }
    }
}

impl State {
    fn new() -> Self {
        Self { mix: strength::mix(), bugs: BTreeMap::new() }
    }

    fn of(&self, bug: Bug) -> Measured {
        self.bugs.get(bug.name()).cloned().unwrap_or_default()
    }
}

/// Loads the state file, or returns an empty state if it does not exist.
fn load(path: &Path) -> Result<State, Failure> {
    let wrong = |why: String| {
        let text = format!("{}: {why}; use another file, or remove this one", path.display());
        Failure::Usage(text)
    };
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(State::new()),
        Err(error) => return Err(wrong(error.to_string())),
    };
    let state: State = serde_json::from_slice(&bytes)
        .map_err(|error| wrong(format!("not a valid state file: {error}")))?;
    if state.mix == strength::mix() {
        Ok(state)
    } else {
        Err(wrong(String::from("measured with a different mix of faults")))
    }
}

fn save(path: &Path, state: &State) -> Result<(), Failure> {
    let text = serde_json::to_vec_pretty(state).expect("names and numbers can be written as JSON");
    output_file::write(&host::system(), path, &STATE, Replace::OwnKindOnly, &text)
}

fn bug(name: &str) -> Result<Bug, String> {
    Bug::from_name(name)
        .ok_or_else(|| format!("no such bug; the known bugs are {}", Bug::names().join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(path: &Path) -> Strength {
        Strength {
            seeds: 12,
            enough: 3,
            bugs: vec![Bug::TornFill, Bug::AckBeforeSync],
            jobs: Some(1),
            state: Some(path.to_owned()),
            output: None,
        }
    }

    fn measured(tried: u64, found: u64) -> Measured {
        Measured { tried, found, first: None, broken: BTreeMap::new() }
    }

    #[test]
    fn an_interrupted_measurement_resumes() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state.json");
        let command = command(&path);
        let begin = |state| Work { command: &command, state, busy: BTreeSet::new(), failed: None };
        let mut work = begin(load(&path).unwrap());
        let (bug, _, end, _) = work.take().unwrap();
        assert_eq!((bug, end), (Bug::TornFill, 6));
        work.put_back(bug, &measured(5, 1));
        let mut work = begin(load(&path).unwrap());
        // The bug with the fewest seeds comes first, and only one thread gets it at a time.
        assert_eq!(work.take().unwrap().0, Bug::AckBeforeSync);
        let (bug, so_far, end, enough) = work.take().unwrap();
        assert_eq!((bug, so_far.tried, end, enough), (Bug::TornFill, 5, 11, 3));
        assert!(work.take().is_none());
        work.put_back(Bug::TornFill, &measured(4, 2));
        work.put_back(Bug::AckBeforeSync, &measured(12, 0));
        assert!(work.take().is_none(), "one was found often enough, the other has had its seeds");
    }

    #[test]
    fn a_state_of_another_mix_is_refused_and_left_alone() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state.json");
        save(&path, &State { mix: String::from("old"), bugs: BTreeMap::new() }).unwrap();
        let Err(Failure::Usage(text)) = load(&path) else { panic!("it does not belong here") };
        assert!(text.contains("different mix"), "{text}");
        fs::write(&path, b"{").unwrap();
        assert!(matches!(load(&path), Err(Failure::Usage(_))));
    }

    #[test]
    fn an_unknown_bug_is_refused_with_the_names_of_all() {
        assert_eq!(bug("torn-fill"), Ok(Bug::TornFill));
        assert!(bug("torn").unwrap_err().contains("torn-fill"));
    }
}
