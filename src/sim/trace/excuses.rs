//! The common form of an excuse: what an oracle has let pass, and what justifies that.
//!
//! An oracle first finds a violation, and then looks for its [`Cause`]: an injected fault or a
//! choice of the scenario, such as a weak level, that concerns the same key at the same time.
//! Without a cause there is no excuse. `reasons.rs` lists every [`Reason`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use peerage_core::hash::Key;

use crate::scenario::Place;
use crate::scenario::faults::Fault;
use crate::trace::reasons::{FORGOTTEN_PAST, LOST_WRITE};

/// A kind of excuse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reason {
    pub harm: Harm,
    /// What happened. This names the kind in summaries.
    pub text: &'static str,
}

/// What an excused violation means for a client, from the worst to the mildest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Harm {
    /// An acknowledged write or delete is gone.
    Loss,
    /// An answer was stale or out of order, or a promise was weaker than usual.
    Anomaly,
    /// A request failed or was late.
    Delay,
}

/// An injected fault or a choice of the scenario, and the virtual time for which it counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cause {
    /// The name of the fault in scenario files, or the choice, such as `level one`.
    pub name: &'static str,
    /// The node that the fault has hit.
    pub place: Option<Place>,
    pub from_us: u64,
    pub until_us: u64,
}

/// The excuses of one run, with the first cause for each reason and key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Excuses(BTreeMap<(Reason, Option<Key>), Cause>);

/// The faults that have taken effect at once, in the order of time.
#[derive(Debug, Default)]
pub(crate) struct FaultLog(Vec<Cause>);

impl Reason {
    pub(crate) const fn loss(text: &'static str) -> Self {
        Self { harm: Harm::Loss, text }
    }

    pub(crate) const fn anomaly(text: &'static str) -> Self {
        Self { harm: Harm::Anomaly, text }
    }

    pub(crate) const fn delay(text: &'static str) -> Self {
        Self { harm: Harm::Delay, text }
    }

    /// Whether a fault has destroyed data, which no store could have prevented.
    pub(crate) fn is_of_lost_data(self) -> bool {
        [LOST_WRITE, FORGOTTEN_PAST].contains(&self)
    }
}

impl Cause {
    pub(crate) fn new(name: &'static str, period_us: RangeInclusive<u64>) -> Self {
        Self { name, place: None, from_us: *period_us.start(), until_us: *period_us.end() }
    }

    pub(crate) fn at(self, place: Place) -> Self {
        Self { place: Some(place), ..self }
    }

    pub(crate) fn until(self, until_us: u64) -> Self {
        Self { until_us, ..self }
    }
}

impl Excuses {
    /// Records an excuse if it has a cause, and returns whether it has. `key` is `None` only for an
    /// invariant that is not about keys.
    pub(crate) fn grant(
        &mut self,
        reason: Reason,
        key: Option<&Key>,
        cause: Option<Cause>,
    ) -> bool {
        if let Some(cause) = cause {
            self.0.entry((reason, key.cloned())).or_insert(cause);
        }
        cause.is_some()
    }

    pub(crate) fn extend(&mut self, other: &Self) {
        for (reason, key, cause) in other.iter() {
            self.grant(reason, key, Some(cause));
        }
    }

    /// The number of keys that have lost an acknowledged write or delete.
    pub(crate) fn keys_with_losses(&self) -> usize {
        let losses = self.0.keys().filter(|(reason, _)| reason.harm == Harm::Loss);
        let mut keys = BTreeSet::new();
        keys.extend(losses.map(|(_, key)| key));
        keys.len()
    }

    /// The most harmful come first.
    pub fn iter(&self) -> impl Iterator<Item = (Reason, Option<&Key>, Cause)> {
        self.0.iter().map(|((reason, key), cause)| (*reason, key.as_ref(), *cause))
    }
}

impl FaultLog {
    pub(crate) fn push(&mut self, fault: &Fault, now_us: u64) {
        let cause = Cause::new(fault.word(), now_us..=now_us);
        self.0.extend(fault.places().into_iter().map(|place| cause.at(place)));
    }

    /// The last fault of these names that was injected in a period, at `place` if that is given.
    /// As a cause, it lasts until the end of the period.
    pub(crate) fn find(
        &self,
        names: &[&str],
        place: Option<Place>,
        period_us: RangeInclusive<u64>,
    ) -> Option<Cause> {
        let fault = self.0.iter().rfind(|fault| {
            names.contains(&fault.name)
                && (place.is_none() || fault.place == place)
                && period_us.contains(&fault.from_us)
        })?;
        Some(fault.until(*period_us.end()))
    }
}
