//! What a run's violations and excuses mean: whether answers were wrong or only missing, and
//! whether anything was lost. The text, the JSON and the page all take that from here.

use serde::{Deserialize, Serialize};

use crate::clients::SCENARIO;
use crate::oracle::Violation;
use crate::run::Outcome;
use crate::text::span;
use crate::trace::excuses::Harm;

/// How the invariants about progress begin. Any other counts as one of safety.
const OF_PROGRESS: &[&str] = &[
    "C1 replicas converge without reads",
    "C2",
    "C4",
    "G2",
    "H1 hints are delivered",
    "HC",
    "I1",
    "M4",
    "M6",
    "M8",
    "OL",
    "R1",
    "R2",
    "R3",
    "R4",
    "SP2",
    "SP4",
    "SP7",
    "SS2",
    "V",
    "W5",
    "Z2",
    "the workload completes",
];
/// The parts of V1 that are about safety.
const OF_SAFETY: &[&str] = &[
    "V1 a foreign token is refused",
    "V1 a refused write is never applied",
    "V1 a request gets only one reply",
    "V1 a truncated request is not executed",
    "V1 replies are well-formed",
];

/// The kinds of violation, from the worst to the mildest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Class {
    /// An answer or the stored data was wrong.
    Safety,
    /// A scenario's own `expect` failed.
    Expectation,
    /// Something failed or did not finish in time.
    Progress,
}

/// One excuse of a run. Its times count from the end of bootstrap, like those of steps.
#[derive(Debug, Serialize)]
pub struct Excuse {
    pub reason: &'static str,
    pub harm: Harm,
    pub key: Option<String>,
    pub cause: &'static str,
    pub node: Option<String>,
    pub from_us: u64,
    pub until_us: u64,
}

impl Class {
    pub fn of(violation: &Violation) -> Self {
        let is_among =
            |all: &[&str]| all.iter().any(|start| violation.invariant.starts_with(start));
        if violation.invariant == SCENARIO {
            Self::Expectation
        } else if is_among(OF_PROGRESS) && !is_among(OF_SAFETY) {
            Self::Progress
        } else {
            Self::Safety
        }
    }

    /// The class of a run's worst violation.
    pub fn worst(outcome: &Outcome) -> Option<Self> {
        outcome.violations.iter().map(Self::of).min()
    }

    /// Says how many there are of each class.
    pub fn counts(all: &[Self]) -> String {
        let count = |class| all.iter().filter(|&&other| other == class).count();
        let text =
            format!("{} of safety, {} of progress", count(Self::Safety), count(Self::Progress));
        match count(Self::Expectation) {
            0 => text,
            failed => format!("{text}, {failed} of the scenario's expectations"),
        }
    }
}

/// The excuses of a run, the most harmful first.
pub fn excuses(outcome: &Outcome) -> Vec<Excuse> {
    let since_birth = |at_us: u64| at_us.min(outcome.ended_us).saturating_sub(outcome.born_us);
    let excuses = outcome.account.excuses.iter().map(|(reason, key, cause)| Excuse {
        reason: reason.text,
        harm: reason.harm,
        key: key.map(|key| key.bytes.escape_ascii().to_string()),
        cause: cause.name,
        node: cause.place.map(|place| format!("n{}", place + 1)),
        from_us: since_birth(cause.from_us),
        until_us: since_birth(cause.until_us),
    });
    excuses.collect()
}

/// A line that counts the violations by class, and one for each kind of excuse.
pub fn lines(outcome: &Outcome) -> Vec<String> {
    let classes: Vec<Class> = outcome.violations.iter().map(Class::of).collect();
    let violations =
        (!classes.is_empty()).then(|| format!("violations: {}", Class::counts(&classes)));
    let excuses = excuses(outcome);
    let kinds = excuses.chunk_by(|one, next| one.reason == next.reason).map(|kind| {
        let Excuse { reason, harm, key, cause, node, from_us, until_us } = &kind[0];
        let label = if *harm == Harm::Loss { "LOST, but excused" } else { "excused" };
        let key = key.as_ref().map(|key| format!("key {key}; ")).unwrap_or_default();
        let node = node.as_ref().map(|node| format!(" on {node}")).unwrap_or_default();
        let more =
            if kind.len() > 1 { format!(", and {} more", kind.len() - 1) } else { String::new() };
        let (from, until) = (span(*from_us), span(*until_us));
        format!("{label}: {reason} ({key}{cause}{node}, {from} to {until}){more}")
    });
    violations.into_iter().chain(kinds).collect()
}

/// Whether an oracle has excused the loss of an acknowledged write or delete.
pub fn has_excused_losses(outcome: &Outcome) -> bool {
    outcome.account.excuses.iter().any(|(reason, ..)| reason.harm == Harm::Loss)
}

/// Whether the run has found anything that forbids the claim that nothing was lost.
pub fn may_have_lost_writes(outcome: &Outcome) -> bool {
    has_excused_losses(outcome)
        || Class::worst(outcome).is_some_and(|worst| worst != Class::Progress)
}

#[cfg(test)]
mod tests {
    use peerage_core::hash::Key;

    use super::*;
    use crate::report::summary::Summary;
    use crate::scenario::Scenario;
    use crate::trace::excuses::Cause;
    use crate::trace::reasons::LOST_WRITE;

    #[test]
    fn no_summary_denies_a_loss_beside_a_wrong_answer_or_an_excused_loss() {
        let text = "name = 'calm'\nnodes = 1\nduration = '1s'\n";
        let mut outcome = crate::run::run(Scenario::from_toml(text).unwrap(), false);
        outcome.trace.journal.notes.push(String::from("a note, so that there is a summary"));
        outcome.trace.journal.lost = Some(0);
        let lost = |outcome: &Outcome| Summary::of(outcome).unwrap().lost_writes;
        for (invariant, class, expected) in [
            ("V1 a ring change finishes", Class::Progress, Some(0)),
            ("V1 a refused write is never applied", Class::Safety, None),
            ("L2 a dot of a log names one write", Class::Safety, None),
            (SCENARIO, Class::Expectation, None),
        ] {
            let (key, text) = (Key::plain("k"), String::new());
            outcome.violations = vec![Violation { invariant, key, text, at_us: 0 }];
            assert_eq!((Class::worst(&outcome), lost(&outcome)), (Some(class), expected));
        }

        outcome.violations.clear();
        let cause = Cause::new("wipe", outcome.born_us..=outcome.born_us + 1_000_000).at(1);
        outcome.account.excuses.grant(LOST_WRITE, Some(&Key::plain("k")), Some(cause));
        assert_eq!(lost(&outcome), None);
        let reason = LOST_WRITE.text;
        let line = format!("LOST, but excused: {reason} (key k; wipe on n2, 0 s to 1.0 s)");
        assert_eq!(lines(&outcome), [line]);
    }
}
