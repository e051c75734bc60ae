//! `sim run --campaign`: a batch of fresh seeds that can be stopped and resumed.
//!
//! Its directory has the record, which is replaced after each seed, and a shrunk scenario for each
//! violated invariant. A seed means another run in another build, so only the same program resumes.

use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};
use std::fs;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use peerage_sim::report::verdict::Class;
use rand::TryRng as _;
use rand::rngs::SysRng;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::run::{Shape, print};
use super::source::Source;
use super::summary::Ran;
use super::{many, shrink, verdict};
use crate::cli::failure::Failure;
use crate::cli::host;
use crate::cli::output::progress::Progress;
use crate::cli::output::text::counted;
use crate::tools::host::{Access, File};
use crate::tools::output_file::{self, Kind, PRIVATE, Replace};

const RECORD: &str = "campaign.json";
const RECORD_KIND: Kind = Kind {
    name: "the record of a campaign",
    matches: |start| start.starts_with(b"{\"fingerprint\":"),
    mode: PRIVATE,
    is_shared: false,
};
const SEEDS_DEFAULT: u64 = 5_000;
/// The seeds of one invariant that the summary names.
const NAMED_SEEDS_MAX: usize = 5;

/// What the command line asks for. The record supplies the seeds that it leaves open.
pub(super) struct Campaign<'a> {
    pub(super) directory: &'a Path,
    pub(super) source: &'a Source,
    pub(super) from: Option<u64>,
    pub(super) seeds: Option<u64>,
    pub(super) jobs: usize,
    pub(super) shrink_runs: u64,
}

#[derive(Serialize, Deserialize)]
struct Record {
    /// A hash of the program and the scenario.
    fingerprint: String,
    from: u64,
    seeds: u64,
    /// The number of seeds that have run, without a gap.
    done: u64,
    /// The failing seeds, by the first invariant that each has violated.
    failures: BTreeMap<String, Vec<FailedSeed>>,
    /// The number of runs that have used each kind of excuse.
    #[serde(default)]
    excuses: BTreeMap<String, u64>,
}

#[derive(Serialize, Deserialize)]
struct FailedSeed {
    seed: u64,
    /// That of its worst violation.
    class: Class,
    text: String,
}

impl Campaign<'_> {
    pub(super) fn run(&self, output: Shape) -> Result<(), Failure> {
        let _lock = self.lock()?;
        let stop = many::stop_flag("peerage: stopping after the runs in progress")?;
        let mut record = self.open()?;
        self.save(&record)?;
        self.run_seeds(&mut record, &stop)?;
        for (invariant, failed) in &record.failures {
            self.shrink_first(invariant, failed, &stop)?;
        }
        print(&match output {
            Shape::Text => record.text(),
            Shape::Json => record.json(),
        })?;
        if record.done < record.seeds {
            eprintln!("peerage: the same command resumes the campaign");
        }
        if !record.failures.is_empty() {
            Err(verdict::broken())
        } else if record.done < record.seeds {
            Err(Failure::Usage(String::from("the campaign is not complete")))
        } else {
            Ok(())
        }
    }

    fn lock(&self) -> Result<File, Failure> {
        if self.directory.is_file() {
            return Err(self.unusable("it is a file, and not a directory"));
        }
        let host = host::system();
        output_file::create_public_folder(&host, self.directory)?;
        host.files.open(&self.directory.join("lock"), Access::Lock).map_err(|error| {
            let is_busy = error.kind() == io::ErrorKind::WouldBlock;
            if is_busy { self.unusable("it is already running") } else { self.unusable(error) }
        })
    }

    fn open(&self) -> Result<Record, Failure> {
        let fingerprint = self.fingerprint().map_err(|error| self.unusable(error))?;
        let record: Record = match fs::read(self.directory.join(RECORD)) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| {
                self.unusable(format!("{RECORD} is damaged: {error}; use a new directory"))
            })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let drawn = SysRng.try_next_u32().map_err(|error| self.unusable(error))?;
                let from = self.from.unwrap_or(drawn.into());
                let seeds = self.seeds.unwrap_or(SEEDS_DEFAULT);
                let (fingerprint, failures) = (fingerprint.clone(), BTreeMap::new());
                Record { fingerprint, from, seeds, done: 0, failures, excuses: BTreeMap::new() }
            }
            Err(error) => return Err(self.unusable(error)),
        };
        let Record { from, seeds, .. } = record;
        if record.fingerprint != fingerprint {
            let why = "it began with another build, or with other flags for its scenario; repeat \
                       that command, or use a new directory";
            Err(self.unusable(why))
        } else if (self.from.unwrap_or(from), self.seeds.unwrap_or(seeds)) != (from, seeds) {
            Err(self.unusable(format!(
                "it has --seeds {seeds} --from {from}; leave out both to resume it, or use a new \
                 directory"
            )))
        } else if from.checked_add(seeds).is_none() || record.done > seeds {
            Err(self.unusable("its seeds are out of range"))
        } else {
            Ok(record)
        }
    }

    fn fingerprint(&self) -> io::Result<String> {
        let program = Sha256::new_with_prefix(fs::read(std::env::current_exe()?)?);
        let hash = program.chain_update(format!("{:?}", self.source)).finalize();
        Ok(format!("{:032x}", u128::from_be_bytes(hash.as_chunks().0[0])))
    }

    fn run_seeds(&self, record: &mut Record, stop: &AtomicBool) -> Result<(), Failure> {
        let progress = Progress::of("sim", "seeds", Some(record.seeds - record.done));
        let (left, mut saved) = (record.from + record.done..record.from + record.seeds, Ok(()));
        let take = |ran: Ran| {
            progress.advance(1, 1);
            if let Some((class, text)) = ran.class.zip(ran.broken.first().cloned()) {
                let told = ran.told(&verdict::again(self.source, ran.seed));
                progress.suspend(|| eprint!("{told}"));
                let failed = FailedSeed { seed: ran.seed, class, text };
                record.failures.entry(ran.invariant.into()).or_default().push(failed);
            }
            for (&reason, runs) in &ran.account.exemptions {
                *record.excuses.entry(reason.into()).or_default() += runs;
            }
            record.done += 1;
            saved = self.save(record);
            stop.fetch_or(saved.is_err(), Ordering::Relaxed);
        };
        many::in_order(left, self.jobs, stop, |seed| many::ran(self.source, seed), take);
        progress.finish();
        saved
    }

    /// Writes a small scenario for an invariant, unless an earlier run has done so.
    fn shrink_first(
        &self,
        invariant: &str,
        failed: &[FailedSeed],
        stop: &AtomicBool,
    ) -> Result<(), Failure> {
        let Some(&FailedSeed { seed, .. }) = failed.first() else { return Ok(()) };
        let name = shrink::file_name(invariant);
        let path = self.directory.join(&name);
        let goes_on = |runs| runs < self.shrink_runs && !stop.load(Ordering::Relaxed);
        if path.exists() || self.source.uses_redis() || !goes_on(0) {
            return Ok(());
        }
        let progress = Progress::of("sim", "runs", None);
        let shrunk = shrink::smaller(self.source.scenario(Some(seed)), &progress, &goes_on);
        progress.finish();
        match shrunk {
            _ if stop.load(Ordering::Relaxed) => {}
            Ok(Some(shrunk)) => {
                let text = shrink::heading(&self.source.command("run", seed), &shrunk);
                self.write(&name, &shrink::SHRUNK, &text)?;
                eprintln!("peerage: seed {seed} is shrunk to {}", path.display());
            }
            Ok(None) | Err(_) => eprintln!("peerage: seed {seed} cannot be shrunk"),
        }
        Ok(())
    }

    fn save(&self, record: &Record) -> Result<(), Failure> {
        self.write(RECORD, &RECORD_KIND, &record.json())
    }

    fn write(&self, name: &str, kind: &Kind, text: &str) -> Result<(), Failure> {
        let path = self.directory.join(name);
        output_file::write(&host::system(), &path, kind, Replace::OwnKindOnly, text.as_bytes())
            .map_err(|why| self.unusable(why))
    }

    fn unusable(&self, why: impl Display) -> Failure {
        Failure::Usage(format!("cannot run the campaign in {}: {why}", self.directory.display()))
    }
}

impl Record {
    fn json(&self) -> String {
        serde_json::to_string(self).expect("strings and numbers can be written as JSON") + "\n"
    }

    fn text(&self) -> String {
        let Self { from, seeds, done, failures, .. } = self;
        let classes: Vec<Class> = failures.values().flatten().map(|failed| failed.class).collect();
        let verdict = match (failures.is_empty(), done == seeds) {
            (true, true) => "held",
            (true, false) => "stopped",
            (false, _) => "VIOLATED",
        };
        let mut text = format!(
            "{verdict}: {done} of {} from {from} have run\n  violations: {}\n",
            counted(seeds, "seed"),
            Class::counts(&classes)
        );
        for (invariant, failed) in failures {
            let named = failed.iter().take(NAMED_SEEDS_MAX).map(|failed| failed.seed.to_string());
            let named = named.collect::<Vec<_>>().join(", ");
            writeln!(text, "  {invariant}: {}, such as {named}", counted(failed.len(), "seed"))
                .expect("writing to a String cannot fail");
        }
        text
    }
}
