//! Scenario selection: a file or a random scenario, a seed, and an optional planted bug.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use clap::builder::PossibleValuesParser;
use clap::{Args, ValueEnum};
use peerage_core::api::Mode;
use peerage_core::planted::{self, Bug};
use peerage_sim::rehearsal::Keep;
use peerage_sim::{CommandKinds, Outcome, Scenario};

use super::files;
use crate::cli::failure::Failure;

/// Flags that select the scenario.
#[derive(Args, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent flags")]
pub(super) struct SourceFlags {
    /// A scenario file in TOML, or a name from `sim list` [default: a random one, from its seed]
    file: Option<PathBuf>,
    /// Also replay this saved output of `redis-cli monitor`; without a scenario, on three nodes.
    /// Repeat it to merge several by time
    #[arg(long, value_name = "FILE", conflicts_with_all = ["mode", "conditional", "sites"])]
    traffic: Vec<PathBuf>,
    /// Plant this bug to test that the simulator detects it; see `sim list-faults --planted`
    #[arg(long, value_name = "NAME")]
    planted: Option<String>,
    /// Draw the random scenarios from this profile instead of the general mix
    #[arg(long, value_enum)]
    #[arg(conflicts_with_all = ["file", "traffic", "mode", "conditional", "sites"])]
    profile: Option<Profile>,
    /// Leave these kinds of command out of the strict profile
    #[arg(long, value_name = "KINDS", value_delimiter = ',', requires = "profile")]
    #[arg(value_parser = PossibleValuesParser::new(CommandKinds::NAMES))]
    without: Vec<String>,
    /// Run the strict profile in linearizable buckets instead of databases
    #[arg(long, requires = "profile")]
    linearizable: bool,
    /// Run every random scenario in this mode [default: as drawn from the seed]
    #[arg(long, value_name = "MODE", value_parser = mode, conflicts_with = "file")]
    mode: Option<Mode>,
    /// Run every random scenario in masterless mode, with conditional writes
    #[arg(long, conflicts_with_all = ["file", "mode"])]
    conditional: bool,
    /// Turn search on in every run [default: as drawn from the seed, or as the file says]
    #[arg(long)]
    search: bool,
    /// Add Redis clients that run transactions and a job queue to every run
    #[arg(long)]
    transactions: bool,
    /// Add Redis clients that race plain and log writes on the same keys to every run
    #[arg(long)]
    races: bool,
    /// Add Redis clients that run transactions across partitions to every run
    #[arg(long)]
    spanning: bool,
    /// Add Redis clients of a convergent bucket to every masterless run
    #[arg(long)]
    convergent: bool,
    /// Add Redis clients of an evicting bucket to every run
    #[arg(long)]
    evict: bool,
    /// Add consumers of the change feed to every run
    #[arg(long)]
    feed: bool,
    /// Spread every random scenario over two or three sites [default: as drawn from the seed]
    #[arg(long, conflicts_with_all = ["file", "mode"])]
    sites: bool,
}

/// Values of `--profile`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Profile {
    /// Default settings, wrong clocks, and Redis clients that expect the answers of one server
    Strict,
}

/// The loaded scenario selection.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent flags")]
pub(super) struct Source {
    /// The arguments that reproduce this selection, with a leading space.
    words: String,
    path: PathBuf,
    /// The scenario of the file, if there is one.
    file: Option<Scenario>,
    planted: Option<Bug>,
    profile: Option<Profile>,
    /// The kinds of command that the strict clients leave out.
    without: Vec<String>,
    forces_linearizable: bool,
    /// The mode that random scenarios must have, and whether they must have conditional writes.
    forced: Option<(Mode, bool)>,
    forces_search: bool,
    adds_transactions: bool,
    adds_races: bool,
    adds_spanning: bool,
    adds_mergers: bool,
    adds_cachers: bool,
    adds_consumers: bool,
    adds_sites: bool,
}

/// The outcome of a completed run, or its panic message.
pub(super) type Ending = Result<Box<Outcome>, String>;

impl SourceFlags {
    /// Reads the scenario file, if one was given.
    pub(super) fn read(&self) -> Result<Source, Failure> {
        let planted = self.planted.as_deref().map(planted_bug).transpose()?;
        let file =
            self.has_file().then(|| load(self.file.as_deref(), &self.traffic)).transpose()?;
        let mut words = String::new();
        if let Some(file) = &self.file {
            words = format!(" {}", file.display());
        }
        for file in &self.traffic {
            words = format!("{words} --traffic {}", file.display());
        }
        if let Some(bug) = planted {
            words = format!("{words} --planted {}", bug.name());
        }
        if let Some(mode) = self.mode {
            words = format!("{words} --mode {}", mode.name());
        }
        if !self.without.is_empty() {
            words = format!("{words} --without {}", self.without.join(","));
        }
        let flags = [
            ("profile strict", self.profile == Some(Profile::Strict)),
            ("linearizable", self.linearizable),
            ("conditional", self.conditional),
            ("search", self.search),
            ("transactions", self.transactions),
            ("convergent", self.convergent),
            ("evict", self.evict),
            ("feed", self.feed),
            ("races", self.races),
            ("spanning", self.spanning),
            ("sites", self.sites),
        ];
        for (flag, _) in flags.into_iter().filter(|it| it.1) {
            words = format!("{words} --{flag}");
        }
        let mode = self.mode.or((self.conditional || self.sites).then_some(Mode::Masterless));
        let forced = mode.map(|mode| (mode, self.conditional));
        let (forces_search, adds_transactions) = (self.search, self.transactions);
        let source = Source {
            words,
            path: self.file.clone().unwrap_or_default(),
            file,
            planted,
            profile: self.profile,
            without: self.without.clone(),
            forces_linearizable: self.linearizable,
            forced,
            forces_search,
            adds_transactions,
            adds_races: self.races,
            adds_spanning: self.spanning,
            adds_mergers: self.convergent,
            adds_cachers: self.evict,
            adds_consumers: self.feed,
            adds_sites: self.sites,
        };
        if source.uses_redis() && source.scenario(None).options.has_random_clients() {
            let text = "random clients cannot be in a run with Redis commands; nothing was run";
            return Err(Failure::Usage(text.into()));
        }
        Ok(source)
    }

    /// Whether a file was given.
    pub(super) fn has_file(&self) -> bool {
        self.file.is_some() || !self.traffic.is_empty()
    }
}

impl Source {
    /// The scenario with this seed; without one, with the seed of the file.
    pub(super) fn scenario(&self, seed: Option<u64>) -> Scenario {
        let mut scenario = match (&self.file, seed) {
            (Some(scenario), None) => scenario.clone(),
            (Some(scenario), Some(seed)) => {
                let mut scenario = scenario.clone();
                scenario.options.seed = seed;
                scenario
            }
            (None, seed) if self.profile == Some(Profile::Strict) => {
                Scenario::strict(seed.unwrap_or(1))
            }
            (None, seed) => {
                let (mode, is_conditional) = self.forced.unzip();
                Scenario::random_in(seed.unwrap_or(1), mode, is_conditional == Some(true))
            }
        };
        let strict = &mut scenario.options.strict;
        strict.commands = strict.commands.filter(|name| self.without.iter().all(|it| it != name));
        strict.is_linearizable |= self.forces_linearizable;
        if self.adds_sites {
            scenario.options.draw_sites();
        }
        scenario.options.search |= self.forces_search;
        if self.adds_transactions {
            scenario.options.transactions = 3;
        }
        if self.adds_mergers {
            scenario.options.mergers = 3;
        }
        if self.adds_cachers {
            scenario.options.cachers = 3;
        }
        if self.adds_consumers {
            scenario.options.consumers = 3;
        }
        if self.adds_races {
            scenario.options.racers = 3;
        }
        if self.adds_spanning {
            scenario.options.spanning = 3;
        }
        scenario.options.planted = self.planted.or(scenario.options.planted);
        scenario
    }

    pub(super) fn uses_redis(&self) -> bool {
        self.file.as_ref().is_some_and(Scenario::uses_redis)
    }

    /// Runs one seed. A panic in the core is a failed assertion and ends only this run.
    pub(super) fn attempt(&self, seed: Option<u64>, keep: Keep<'_>) -> Result<Ending, Failure> {
        let scenario = self.scenario(seed);
        match catch_unwind(AssertUnwindSafe(|| scenario.run(keep))) {
            Ok(Ok(outcome)) => Ok(Ok(Box::new(outcome))),
            Ok(Err(error)) => Err(files::invalid(&self.path, &[error])),
            Err(panic) => Ok(Err(panic_text(panic.as_ref()))),
        }
    }

    /// The command line that reproduces the run with this seed.
    pub(super) fn command(&self, name: &str, seed: u64) -> String {
        format!("peerage sim {name}{} --seed {seed}", self.words)
    }
}

/// Extracts the message of a panic.
pub(super) fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    String::from(text.unwrap_or("panic without a message"))
}

/// Reads a scenario file, reporting all of its errors at once.
pub(super) fn load(path: Option<&Path>, traffic: &[PathBuf]) -> Result<Scenario, Failure> {
    let scenario = files::load(path, traffic)?;
    scenario.options.planted.map(available).transpose()?;
    Ok(scenario)
}

fn mode(name: &str) -> Result<Mode, &'static str> {
    Mode::from_name(name).ok_or("the modes are masterless and primary-secondary")
}

fn planted_bug(name: &str) -> Result<Bug, Failure> {
    let bug = Bug::from_name(name).ok_or_else(|| {
        Failure::Usage(format!(
            "unknown planted bug {name}; the known bugs are {}",
            Bug::names().join(", ")
        ))
    })?;
    available(bug)
}

/// Fails unless this build has the `planted-bugs` feature; production builds omit that code.
fn available(bug: Bug) -> Result<Bug, Failure> {
    if planted::AVAILABLE {
        return Ok(bug);
    }
    Err(Failure::Usage(format!(
        "this build cannot plant {}; build one that can with\n  \
         cargo build --release --features planted-bugs",
        bug.name()
    )))
}
