//! Aggregate statistics over many seeds.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use indicatif::{HumanCount, HumanDuration};
use peerage_core::marks::Marks;
use peerage_core::ordering::CollectMap;
use peerage_sim::report::verdict::{self, Class};
use peerage_sim::{Account, Tally};
use serde_json::json;

use super::account;
use super::source::{Ending, Source};
use crate::cli::failure::Failure;
use crate::cli::output::text::counted;

/// From this many seeds on, an unreached coverage point is worth reporting unasked.
const LONG_RUN_SEEDS: u64 = 1_000;

/// The result of one seed.
#[derive(Debug)]
pub(super) struct Ran {
    pub(super) seed: u64,
    hash: Option<u128>,
    /// The line about small bounds.
    bounds: String,
    /// Descriptions of the violations.
    pub(super) broken: Vec<String>,
    /// The class of the worst one.
    pub(super) class: Option<Class>,
    /// The invariant of the first one.
    pub(super) invariant: &'static str,
    has_excused_losses: bool,
    tally: Tally,
    acknowledged: u64,
    contended: u64,
    virtual_us: u64,
    pub(super) account: Account,
    marks: Marks,
}

/// Totals over many seeds.
#[derive(Debug)]
pub(super) struct Summary {
    from: u64,
    jobs: usize,
    seeds: u64,
    broken: Vec<(u64, String)>,
    /// The class of the worst violation of each of those seeds.
    classes: Vec<Class>,
    seeds_with_losses: u64,
    events: u64,
    operations: u64,
    unknown: u64,
    refused: u64,
    acknowledged: u64,
    session_reads: u64,
    contended: u64,
    excused: u64,
    ended: u64,
    messages: u64,
    virtual_us: u64,
    account: Account,
    marks: Marks,
    /// Wall-clock duration.
    pub(super) took: Duration,
}

impl Ran {
    /// Extracts the statistics of a run.
    pub(super) fn new(seed: u64, ending: Ending) -> Self {
        let outcome = match ending {
            Ok(outcome) => outcome,
            Err(panic) => {
                return Self {
                    seed,
                    bounds: String::new(),
                    hash: None,
                    broken: vec![format!("the core panicked: {panic}")],
                    class: Some(Class::Safety),
                    invariant: "panic",
                    has_excused_losses: false,
                    tally: Tally::default(),
                    acknowledged: 0,
                    contended: 0,
                    virtual_us: 0,
                    account: Account::default(),
                    marks: Marks::default(),
                };
            }
        };
        let account = outcome.account.clone();
        Self {
            seed,
            bounds: super::verdict::small_bounds(&outcome),
            hash: Some(outcome.trace.hash()),
            broken: outcome.violations.iter().map(ToString::to_string).collect(),
            class: Class::worst(&outcome),
            invariant: outcome.violations.first().map_or("", |first| first.invariant),
            has_excused_losses: verdict::has_excused_losses(&outcome),
            tally: outcome.tally,
            acknowledged: outcome.acknowledged as u64,
            contended: outcome.contended as u64,
            virtual_us: outcome.ended_us,
            account,
            marks: outcome.marks,
        }
    }

    /// The trace hash, or "panicked".
    pub(super) fn hash_text(&self) -> String {
        self.hash.map_or_else(|| String::from("panicked"), |hash| format!("{hash:032x}"))
    }

    /// The report for a seed with violations.
    pub(super) fn told(&self, again: &str) -> String {
        let mut text = format!("VIOLATED: seed {}\n", self.seed);
        for broken in self.broken.iter().take(3) {
            writeln!(text, "  {broken}").expect("writing to a String cannot fail");
        }
        if self.broken.len() > 3 {
            writeln!(text, "  and {} more", self.broken.len() - 3)
                .expect("writing to a String cannot fail");
        }
        text + &self.bounds + again
    }
}

impl Summary {
    pub(super) fn new(from: u64, jobs: usize) -> Self {
        Self {
            from,
            jobs,
            seeds: 0,
            broken: Vec::new(),
            classes: Vec::new(),
            seeds_with_losses: 0,
            events: 0,
            operations: 0,
            unknown: 0,
            refused: 0,
            acknowledged: 0,
            session_reads: 0,
            contended: 0,
            excused: 0,
            ended: 0,
            messages: 0,
            virtual_us: 0,
            account: Account::default(),
            marks: Marks::default(),
            took: Duration::ZERO,
        }
    }

    /// Adds one seed.
    pub(super) fn add(&mut self, ran: Ran) {
        self.seeds += 1;
        self.classes.extend(ran.class);
        self.seeds_with_losses += u64::from(ran.has_excused_losses);
        self.events += ran.tally.events;
        self.operations += ran.tally.operations;
        self.unknown += ran.tally.unknown;
        self.refused += ran.tally.refused;
        self.acknowledged += ran.acknowledged;
        self.session_reads += ran.tally.session_reads;
        self.contended += ran.contended;
        self.excused += ran.tally.excused_keys;
        self.ended += ran.tally.ended;
        self.messages += ran.tally.messages;
        self.virtual_us += ran.virtual_us;
        self.marks |= ran.marks;
        self.account.add(&ran.account);
        if let Some(first) = ran.broken.into_iter().next() {
            self.broken.push((ran.seed, first));
        }
    }

    /// The number of seeds with violations.
    pub(super) fn broken(&self) -> usize {
        self.broken.len()
    }

    /// Fails with exit code 1 if an invariant was violated, or 2 if nothing ran.
    pub(super) fn failure(&self) -> Result<(), Failure> {
        match (self.seeds, self.broken.len()) {
            (0, _) => Err(Failure::Usage(String::from("stopped before any seed finished"))),
            (_, 0) => Ok(()),
            (seeds, broken) => Err(Failure::Failed(format!(
                "{broken} of {} violated an invariant",
                counted(seeds, "seed")
            ))),
        }
    }

    /// The summary as text.
    pub(super) fn text(&self, source: &Source, coverage: bool) -> String {
        let mut text = self.headline(source);
        let mut row = |name: &str, value: String| {
            writeln!(text, "  {name:20} {value}").expect("writing to a String cannot fail");
        };
        row("violations", Class::counts(&self.classes));
        row("excused losses", format!("in {}", counted(self.seeds_with_losses, "seed")));
        row("virtual time", HumanDuration(Duration::from_micros(self.virtual_us)).to_string());
        row("events", self.of_all(self.events));
        row("operations", self.of_all(self.operations));
        row("acknowledged writes", self.of_all(self.acknowledged));
        row("reads in sessions", self.of_all(self.session_reads));
        row("refused", self.of_all(self.refused));
        row("outcome unknown", self.of_all(self.unknown));
        row("contended keys", self.of_all(self.contended));
        row("excused keys", self.of_all(self.excused));
        row("messages", self.of_all(self.messages));
        let injected = self.account.faults.values().map(|it| it.injected).sum();
        row("faults", self.of_all(injected));
        row("process exits", self.of_all(self.ended));
        let (hit, missed) = (self.marks.hit().count(), self.marks.missed().count());
        row("coverage points", format!("{hit} of {} reached", hit + missed));
        if coverage || self.seeds >= LONG_RUN_SEEDS {
            for mark in self.marks.missed() {
                row("", format!("never: {mark}"));
            }
        }
        row(
            "speed",
            format!(
                "{} seeds per minute, {} events per second, with {} job{}",
                HumanCount(self.rate(self.seeds * 60)),
                HumanCount(self.rate(self.events)),
                self.jobs,
                if self.jobs == 1 { "" } else { "s" }
            ),
        );
        text + &account::tables(&self.account)
    }

    fn headline(&self, source: &Source) -> String {
        if self.seeds == 0 {
            return String::from("nothing ran\n");
        }
        let (first, last) = (self.from, self.from + (self.seeds - 1));
        let seeds = format!("{}, {first} to {last}", counted(HumanCount(self.seeds), "seed"));
        match self.broken.as_slice() {
            [] => format!("held: {seeds}\n"),
            [(seed, _), rest @ ..] => {
                let count = rest.len() + 1;
                let first = source.command("run", *seed);
                format!("VIOLATED: {count} of {seeds}; the first one: {first}\n")
            }
        }
    }

    /// The summary as JSON.
    pub(super) fn json(&self) -> String {
        let violations: Vec<_> = self
            .broken
            .iter()
            .zip(&self.classes)
            .map(|((seed, text), class)| json!({ "seed": seed, "class": class, "text": text }))
            .collect();
        let planned: BTreeMap<_, _> =
            self.account.faults.iter().map(|(name, it)| (name, it.planned)).collect_map();
        let object = json!({
            "held": self.seeds > 0 && violations.is_empty(),
            "from": self.from,
            "seeds": self.seeds,
            "violations": violations,
            "virtual_us": self.virtual_us,
            "events": self.events,
            "operations": self.operations,
            "acknowledged_writes": self.acknowledged,
            "session_reads": self.session_reads,
            "refused": self.refused,
            "outcome_unknown": self.unknown,
            "contended_keys": self.contended,
            "excused_keys": self.excused,
            "seeds_with_excused_losses": self.seeds_with_losses,
            "messages": self.messages,
            "processes_ended": self.ended,
            "faults": planned,
            "account": account::json(&self.account),
            "marks_hit": self.marks.hit().collect::<Vec<_>>(),
            "marks_missed": self.marks.missed().collect::<Vec<_>>(),
            "jobs": self.jobs,
            "took_ms": u64::try_from(self.took.as_millis()).unwrap_or(u64::MAX),
        });
        format!("{object}\n")
    }

    /// Formats a total with its mean per seed.
    fn of_all(&self, count: u64) -> String {
        let each = count / self.seeds.max(1);
        format!("{} ({} a seed)", HumanCount(count), HumanCount(each))
    }

    fn rate(&self, count: u64) -> u64 {
        let ms = u64::try_from(self.took.as_millis()).unwrap_or(u64::MAX).max(1);
        count.saturating_mul(1_000) / ms
    }
}
