//! `sim run`: runs one scenario and prints its verdict, or many seeds and prints a summary.

use std::io::{self, Write};
use std::ops::Range;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use peerage_sim::rehearsal::Keep;

use super::campaign::Campaign;
use super::many::Out;
use super::source::{Source, SourceFlags};
use super::{many, verdict};
use crate::cli::failure::Failure;

/// Default number of seeds.
const SEEDS_DEFAULT: u64 = 100;

/// Arguments of `sim run`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Without a file, each seed generates a random scenario: up to five nodes in either mode, or up to
nine in several sites, for 30 virtual seconds, clients of a few features, and random faults. A file
describes a directed scenario (see docs/simulations.md). The store's invariants are checked in every
run.

Examples:
  peerage sim run --seeds 2000 --jobs 2     seeds 1 to 2,000 with a summary
  peerage sim run --seeds 50 --from 1000    seeds 1,000 to 1,049
  peerage sim run --campaign batch          fresh seeds; the same command resumes after a stop
  peerage sim run --seed 17                 one seed, with a detailed verdict
  peerage sim run --profile strict          do default settings answer as one Redis server?
  peerage sim run cable.toml                a scenario file
  peerage sim run cable.toml --traffic t    with the saved output of `redis-cli monitor`
  peerage sim run cable.toml --seeds 100    the same scenario with 100 seeds
  peerage sim run --seeds 200 --hashes      `SEED HASH` lines, to compare builds and machines
  peerage sim run --seeds 200 -o json       the summary as JSON

Ctrl-C stops after the seeds in progress and prints the summary so far.")]
pub(super) struct Run {
    #[command(flatten)]
    source: SourceFlags,
    /// Run this seed only
    #[arg(long, value_name = "N", conflicts_with_all = ["seeds", "from"])]
    seed: Option<u64>,
    /// Number of seeds to run [default: 100, or a single run if a file is given]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// First seed [default: 1]
    #[arg(long, value_name = "N", requires = "seeds")]
    from: Option<u64>,
    /// Begin or resume a campaign in this directory: by default 5,000 seeds from a random start.
    /// One failure of each invariant is shrunk at the end
    #[arg(long, value_name = "DIR", conflicts_with_all = ["seed", "hashes", "coverage"])]
    campaign: Option<PathBuf>,
    /// Maximum number of runs that a campaign spends on shrinking one failure
    #[arg(long, value_name = "N", default_value_t = 1_000, requires = "campaign")]
    shrink_runs: u64,
    /// Number of threads; it does not affect the results [default: one per core]
    #[arg(long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: Option<u16>,
    /// Print `SEED HASH` of each run on stdout, and everything else on stderr
    #[arg(long)]
    hashes: bool,
    /// List the coverage points that no seed reached [default: only from 1,000 seeds on]
    #[arg(long)]
    coverage: bool,
    /// Output format
    #[arg(long, short, value_enum, default_value_t = Shape::Text)]
    output: Shape,
    #[command(flatten)]
    reports: verdict::Reports,
}

/// Values of `--output`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Shape {
    /// Human-readable text
    Text,
    /// One JSON object
    Json,
}

impl Run {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let source = self.source.read()?;
        let is_one = self.seed.is_some() || (self.source.has_file() && self.seeds.is_none());
        if is_one && self.campaign.is_none() {
            return self.run_one(&source);
        }
        if self.reports.are_wanted() {
            let text = "a report covers one run: use --seed instead of --seeds";
            return Err(Failure::Usage(String::from(text)));
        }
        if source.uses_redis() {
            // A policy that the cluster refuses is an error in the file, whatever the seed.
            drop(source.attempt(None, Keep::Nothing)?);
        }
        let jobs = self.jobs.map_or_else(many::cores, usize::from);
        if let Some(directory) = &self.campaign {
            let Self { from, seeds, shrink_runs, .. } = *self;
            let campaign = Campaign { directory, source: &source, from, seeds, jobs, shrink_runs };
            return campaign.run(self.output);
        }
        let out = match self.output {
            _ if self.hashes => Out::Hashes,
            Shape::Text => Out::Told,
            Shape::Json => Out::Nothing,
        };
        let summary = many::run(&source, self.range()?, jobs, out)?;
        let text = match self.output {
            Shape::Text => summary.text(&source, self.coverage),
            Shape::Json => summary.json(),
        };
        if self.hashes {
            eprint!("{text}");
        } else {
            print(&text)?;
        }
        summary.failure()
    }

    fn range(&self) -> Result<Range<u64>, Failure> {
        let count = self.seeds.unwrap_or(SEEDS_DEFAULT);
        let from = self.from.unwrap_or(1);
        let end = from.checked_add(count);
        let end = end.ok_or_else(|| Failure::Usage(String::from("seeds must fit in 64 bits")))?;
        Ok(from..end)
    }

    fn run_one(&self, source: &Source) -> Result<(), Failure> {
        self.reports.check()?;
        let scenario = source.scenario(self.seed);
        let (name, seed) = (scenario.name.clone(), scenario.options.seed);
        let outcome = match source.attempt(self.seed, self.reports.keep())? {
            Ok(outcome) => outcome,
            Err(panic) => {
                let told = verdict::panicked(source, &name, seed, &panic);
                match self.output {
                    _ if self.hashes => eprint!("{told}"),
                    Shape::Text => print(&told)?,
                    Shape::Json => print(&verdict::panicked_json(&name, seed, &panic))?,
                }
                return Err(verdict::broken());
            }
        };
        // Rerun a failure with the trace kept, so that the verdict can show a timeline.
        let keeps =
            self.reports.are_wanted() || outcome.violations.is_empty() || source.uses_redis();
        let outcome =
            if keeps { Ok(outcome) } else { source.attempt(self.seed, Keep::Everything)? };
        let outcome = outcome.map_err(|panic| {
            Failure::Failed(format!(
                "a run that had completed panicked when it was repeated with tracing: {panic}"
            ))
        })?;
        self.reports.write(&outcome, &source.command("run", seed))?;
        if self.hashes {
            print(&format!("{seed} {:032x}\n", outcome.trace.hash()))?;
            eprint!("{}", verdict::text(source, &outcome));
        } else {
            print(&match self.output {
                Shape::Text => verdict::text(source, &outcome),
                Shape::Json => verdict::json(&outcome),
            })?;
        }
        verdict::result(&outcome)
    }
}

/// Writes to stdout.
pub(super) fn print(text: &str) -> Result<(), Failure> {
    io::stdout().write_all(text.as_bytes()).map_err(Failure::output)
}
