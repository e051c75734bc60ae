//! `sim shrink`: minimises a failing run and writes the result as a scenario file.

use std::fmt::Write as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::atomic::Ordering;

use clap::Args;
use indicatif::HumanCount;
use peerage_sim as sim;
use peerage_sim::{Scenario, Shrunk};

use super::many;
use super::run::print;
use super::source::{self, Source, SourceFlags};
use crate::cli::failure::Failure;
use crate::cli::host;
use crate::cli::output::progress::Progress;
use crate::cli::output::text::counted;
use crate::tools::output_file::{self, Kind, PUBLIC, Replace};

/// Default directory for minimised scenarios.
const REGRESSIONS: &str = "simulations/regressions";

const HEADING: &str = "# Shrunk from: ";

pub(super) const SHRUNK: Kind = Kind {
    name: "a shrunk scenario",
    matches: |start| start.starts_with(HEADING.as_bytes()),
    mode: PUBLIC,
    is_shared: false,
};

/// A failing seed, the name of its scenario, and the minimised scenario.
type Found = (u64, String, Shrunk);

/// Arguments of `sim shrink`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Records the random choices of a failing run, then removes faults, operations, clients, keys and
nodes for as long as the same invariant is violated. The result is a TOML scenario that you can
read, run and keep as a regression test.

Examples:
  peerage sim shrink --seed 17                    write to simulations/regressions/
  peerage sim shrink --seed 17 --to small.toml
  peerage sim shrink --seeds 300                  the smallest failure among 300 seeds
  peerage sim shrink cable.toml --seed 4 --to small.toml

Ctrl-C stops with the smallest scenario so far. Exit codes: 0 every invariant held, so there is
nothing to shrink; 1 an invariant was violated and the file was written; 2 nothing could be run.")]
pub(super) struct Shrink {
    #[command(flatten)]
    source: SourceFlags,
    /// Run with this seed [default: the file's seed, else 1]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Minimise every failure among this many seeds, and keep the smallest
    #[arg(long, value_name = "N", conflicts_with = "seed")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// First seed
    #[arg(long, value_name = "N", default_value_t = 1, requires = "seeds")]
    from: u64,
    /// Maximum number of runs spent on minimising one failure
    #[arg(long, value_name = "N", default_value_t = 20_000)]
    runs: u64,
    /// Output file [default: simulations/regressions/NAME.toml]
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// Replace the file even if it is not a shrunk scenario
    #[arg(long)]
    replace: bool,
}

impl Shrink {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let source = self.source.read()?;
        if source.uses_redis() {
            let text =
                "a run with Redis commands cannot be shrunk; `sim run --html` shows each request";
            return Err(Failure::Usage(text.into()));
        }
        let (host, replace) = (&host::system(), Replace::from_flag(self.replace));
        self.to.iter().try_for_each(|path| output_file::check(host, path, &SHRUNK, replace))?;
        let seeds = match self.seeds {
            Some(count) => (self.from..self.from.saturating_add(count)).map(Some).collect(),
            None => vec![self.seed],
        };
        let (run, smallest) = self.smallest(&source, &seeds)?;
        let Some((seed, name, shrunk)) = smallest else {
            let first = source.scenario(seeds[0]);
            let which = match self.seeds {
                Some(_) => format!("{} from {}", counted(run, "seed"), self.from),
                None => format!("{}, seed {}", first.name, first.options.seed),
            };
            return print(&format!("held: {which}: nothing to shrink\n"));
        };
        let path = self.to.clone().unwrap_or_else(|| default_path(&name));
        if let Some(folder) = path.parent().filter(|folder| folder.starts_with(REGRESSIONS)) {
            output_file::create_public_folder(host, folder)?;
        }
        let text = heading(&source.command("run", seed), &shrunk);
        output_file::write(host, &path, &SHRUNK, replace, text.as_bytes())?;
        let (left, file) = (shrunk.progress, path.display());
        print(&format!(
            "VIOLATED: {}\n  shrunk to {}, {} and {} in {}\n  written to {file}\n  again: peerage \
             sim run {file}\n",
            shrunk.violation,
            counted(left.faults, "fault"),
            counted(left.operations, "operation"),
            counted(left.nodes, "node"),
            counted(HumanCount(left.runs), "run"),
        ))?;
        Err(Failure::Failed(String::from("an invariant was violated; the file reproduces it")))
    }

    /// Returns the number of seeds run and the smallest failure, or `None` if all passed.
    fn smallest(
        &self,
        source: &Source,
        seeds: &[Option<u64>],
    ) -> Result<(usize, Option<Found>), Failure> {
        let stop = many::stop_flag("peerage: stopping with the smallest scenario so far")?;
        let progress = Progress::of("sim", "runs", None);
        let mut smallest: Option<Found> = None;
        let (mut run, mut panicked) = (0, None);
        for &seed in seeds.iter().take_while(|_| !stop.load(Ordering::Relaxed)) {
            run += 1;
            let scenario = source.scenario(seed);
            let (seed, name) = (scenario.options.seed, scenario.name.clone());
            let size = |(.., shrunk): &Found| shrunk.progress.size();
            match smaller(scenario, &progress, &|runs| {
                runs < self.runs && !stop.load(Ordering::Relaxed)
            }) {
                Ok(shrunk) => {
                    let both =
                        smallest.into_iter().chain(shrunk.map(|shrunk| (seed, name, shrunk)));
                    smallest = both.min_by_key(size);
                }
                Err(panic) => panicked = panicked.or(Some((seed, panic))),
            }
        }
        progress.finish();
        match (smallest, panicked) {
            (None, Some((seed, panic))) => Err(Failure::Failed(format!(
                "the core panicked with seed {seed}, and panics cannot be shrunk: {panic}"
            ))),
            (smallest, _) => Ok((run, smallest)),
        }
    }
}

/// Minimises `scenario` while `goes_on(runs so far)` is true. Returns `None` if the scenario
/// passes, and the panic message as an error if the core panics.
pub(super) fn smaller(
    scenario: Scenario,
    progress: &Progress,
    goes_on: &dyn Fn(u64) -> bool,
) -> Result<Option<Shrunk>, String> {
    let mut runs = 0;
    let search = || {
        sim::shrink(scenario, &mut |now| {
            progress.set_status(format!(
                "{}, {}, {}",
                counted(now.faults, "fault"),
                counted(now.operations, "operation"),
                counted(now.nodes, "node")
            ));
            progress.advance(now.runs - runs, now.runs - runs);
            runs = now.runs;
            goes_on(runs)
        })
    };
    let shrunk = catch_unwind(AssertUnwindSafe(search));
    shrunk.map_err(|panic| source::panic_text(panic.as_ref()))
}

/// The file's contents: a comment with the origin and the violation, then the scenario.
pub(super) fn heading(command: &str, shrunk: &Shrunk) -> String {
    let mut text = format!("{HEADING}{command}\n# Violated: ");
    let mut columns = 9;
    for word in shrunk.violation.to_string().split_whitespace() {
        if columns + word.chars().count() >= 100 {
            text.push_str("\n#  ");
            columns = 3;
        }
        columns += word.chars().count() + 1;
        write!(text, "{word} ").expect("writing to a String cannot fail");
    }
    format!("{}\n{}", text.trim_end(), shrunk.scenario.to_toml())
}

fn default_path(name: &str) -> PathBuf {
    PathBuf::from(REGRESSIONS).join(file_name(name))
}

/// A file name made from the letters and digits of a name.
pub(super) fn file_name(name: &str) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '_' };
    let name: String = name.chars().map(plain).collect();
    format!("{}.toml", name.trim_matches('_'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_named_after_its_scenario() {
        let path = default_path("Random seed 17 (n1's disk)");
        assert_eq!(path.to_str(), Some("simulations/regressions/random_seed_17__n1_s_disk.toml"));
    }
}
