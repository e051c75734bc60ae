//! What a run really did: the invariants that it checked, the faults that it injected, and what it
//! excused. "No violation" means little without that.
//!
//! The summary of `peerage sim run --seeds N` has three tables, which `-o json` gives as `account`.
//! They count the runs that checked or skipped each invariant of their features; the faults planned
//! and injected, and the runs with any; and the runs in which an oracle excused something, by
//! reason. A fourth table counts the verdicts of the oracles that judge only at certain times.
//!
//! `.ci/floors.py` fails if an invariant is checked in less than 95 % of its runs, or a fault is
//! injected in less than 3 % of all runs. A scenario of this repository fails its test if one of
//! its faults is not injected.

use std::collections::{BTreeMap, BTreeSet};

use peerage_core::hash::Key;

use super::excuses::{Cause, Excuses, FaultLog, Reason};
use crate::scenario::rehearsal::Warning;

const WARNINGS_SHOWN_MAX: usize = 10;

/// The subject of the invariants whose ids begin like this. The last match counts.
const SUBJECTS: &[(&str, &str)] = &[
    ("A", "retries"),
    ("B", "batches"),
    ("C", "the agreement of replicas"),
    ("C4", "the removal of old clock entries"),
    ("CF", "the change feed"),
    ("CT", "the replies of all commands"),
    ("D", "which writes survive"),
    ("E", "expiry"),
    ("F", "search"),
    ("G", "large collections"),
    ("H", "hinted handoff"),
    ("HC", "health checks"),
    ("I", "cloned nodes"),
    ("K", "the order of racing writes"),
    ("L", "linearizability"),
    ("M", "transactions"),
    ("N", "pipelines"),
    ("O", "what replies promise"),
    ("OL", "overload"),
    ("P", "layouts"),
    ("Q", "quorum reads"),
    ("R", "ring changes and rebuilds"),
    ("S", "sessions"),
    ("SP", "transactions across partitions"),
    ("SS", "strict serializability"),
    ("T", "replaced and deleted values"),
    ("U", "subscriptions"),
    ("V", "availability"),
    ("W", "crash recovery"),
    ("X", "convergent types"),
    ("Y", "eviction"),
    ("Z", "bucket conversions"),
];

/// The account of one run, or the sum of many.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Account {
    /// By the id of the invariant. A run that lacks an invariant's feature does not count for it.
    pub invariants: BTreeMap<&'static str, Checks>,
    /// By the name of the fault.
    pub faults: BTreeMap<&'static str, Injections>,
    /// The number of runs in which an oracle excused something, by the reason.
    pub exemptions: BTreeMap<&'static str, u64>,
    /// The reasons among those that mean a loss.
    pub losses: BTreeSet<&'static str>,
    /// The excuses of one run; empty in a sum.
    pub excuses: Excuses,
    /// How often an oracle came to each verdict.
    pub verdicts: BTreeMap<&'static str, u64>,
    /// What any run has found doubtful in the scenario file.
    pub warnings: BTreeSet<Warning>,
}

/// Numbers of runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Checks {
    pub checked: u64,
    pub skipped: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Injections {
    pub planned: u64,
    pub injected: u64,
    /// The runs that injected at least one.
    pub runs: u64,
    /// The steps of the scenario itself that were not injected.
    pub scripted_missed: u64,
}

/// Keeps the account while a run goes on.
#[derive(Debug, Default)]
pub(crate) struct Bookkeeper {
    pub(crate) account: Account,
    pub(crate) faults: FaultLog,
    /// The invariants whose checks have run, among those that say so themselves.
    pub(crate) checked: BTreeSet<&'static str>,
    pub(crate) skipped: BTreeSet<&'static str>,
}

impl Account {
    pub fn add(&mut self, other: &Self) {
        for (id, checks) in &other.invariants {
            let sum = self.invariants.entry(id).or_default();
            sum.checked += checks.checked;
            sum.skipped += checks.skipped;
        }
        for (name, faults) in &other.faults {
            let sum = self.faults.entry(name).or_default();
            sum.planned += faults.planned;
            sum.injected += faults.injected;
            sum.runs += faults.runs;
            sum.scripted_missed += faults.scripted_missed;
        }
        self.warnings.extend(other.warnings.iter().cloned());
        self.losses.extend(&other.losses);
        for (verdict, count) in &other.verdicts {
            *self.verdicts.entry(verdict).or_default() += count;
        }
        for (reason, runs) in &other.exemptions {
            *self.exemptions.entry(reason).or_default() += runs;
        }
    }

    /// The first warnings as lines for people.
    pub fn shown_warnings(&self) -> Vec<String> {
        let shown = self.warnings.iter().take(WARNINGS_SHOWN_MAX);
        let more = self.warnings.len() - shown.len();
        shown
            .map(|warning| format!("warning: {warning}"))
            .chain((more > 0).then(|| format!("and {more} more")))
            .collect()
    }

    /// The subjects of the skipped invariants in words, each with its ids.
    pub fn skipped_subjects(&self) -> Vec<String> {
        let mut subjects = BTreeMap::<&str, Vec<&str>>::new();
        for (&id, _) in self.invariants.iter().filter(|(_, checks)| checks.skipped > 0) {
            let row = SUBJECTS.iter().rfind(|(prefix, _)| id.starts_with(prefix));
            subjects.entry(row.map_or("other invariants", |row| row.1)).or_default().push(id);
        }
        subjects.iter().map(|(subject, ids)| format!("{subject} ({})", ids.join(", "))).collect()
    }

    /// Each kind of scripted fault that was not injected, and how often.
    pub fn missed_faults(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.faults.iter().map(|(name, it)| (*name, it.scripted_missed)).filter(|it| it.1 > 0)
    }
}

impl Bookkeeper {
    pub(crate) fn plan(&mut self, fault: &'static str, is_scripted: bool) {
        let faults = self.account.faults.entry(fault).or_default();
        faults.planned += 1;
        faults.scripted_missed += u64::from(is_scripted);
    }

    /// Counts a fault that has taken effect. One that was armed first `may_be_scripted`.
    pub(crate) fn inject(&mut self, fault: &'static str, may_be_scripted: bool) {
        let faults = self.account.faults.entry(fault).or_default();
        (faults.injected, faults.runs) = (faults.injected + 1, 1);
        faults.scripted_missed = faults.scripted_missed.saturating_sub(may_be_scripted.into());
    }

    pub(crate) fn missed_faults(&self) -> Vec<(&'static str, u64)> {
        self.account.missed_faults().collect()
    }

    pub(crate) fn warn(&mut self, line: Option<usize>, text: String) {
        self.account.warnings.insert(Warning { line, text });
    }

    /// Notes that the checks of some invariants have run; `ids` are separated by spaces.
    pub(crate) fn check(&mut self, ids: &'static str) {
        self.checked.extend(ids.split(' '));
    }

    /// Notes that a check of an invariant was left out, whatever its other checks did.
    pub(crate) fn skip(&mut self, id: &'static str) {
        self.skipped.insert(id);
    }

    /// Counts one verdict of an oracle.
    pub(crate) fn judge(&mut self, verdict: &'static str) {
        *self.account.verdicts.entry(verdict).or_default() += 1;
    }

    /// Excuses a violation of `key` if there is a cause, and returns whether there is.
    pub(crate) fn excuse(&mut self, reason: Reason, key: &Key, cause: Option<Cause>) -> bool {
        self.account.excuses.grant(reason, Some(key), cause)
    }

    /// The same for an invariant that is not about keys.
    pub(crate) fn excuse_keyless(&mut self, reason: Reason, cause: Option<Cause>) -> bool {
        self.account.excuses.grant(reason, None, cause)
    }
}
