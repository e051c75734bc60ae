//! The attempts that may still prepare or commit at a leader. Losing a permit is always safe.

use std::collections::BTreeMap;

use crate::api::transaction::Arrival;
use crate::bounds::Bound;
use crate::marks::sometimes;
use crate::shard::protocol::steps::{AttemptId, Permit, Step};
use crate::time::Mono;

#[derive(Debug, Default)]
pub(super) struct Permits {
    grants: BTreeMap<Arrival, Grant>,
    next_sweep: Mono,
}

#[derive(Clone, Copy, Debug)]
struct Grant {
    attempt: u32,
    permit: Permit,
    until: Mono,
}

impl Permits {
    /// Returns the permit of an attempt, and grants `fresh` if the attempt has none. Returns `None`
    /// if a later attempt has begun.
    pub(super) fn grant(&mut self, step: &Step, fresh: Permit, now: Mono) -> Option<Permit> {
        if now >= self.next_sweep {
            self.next_sweep = now.plus_ms(Bound::PermitMs.get());
            let before = self.grants.len();
            self.grants.retain(|_, grant| now < grant.until);
            sometimes!("an unused permit expired", self.grants.len() < before);
        }
        if self.grants.len() >= Bound::Permits.count() && !self.grants.contains_key(&step.id.age) {
            sometimes!("a permit was dropped at the limit");
            self.grants.pop_last();
        }
        let (id, until) =
            (step.id, now.plus_ms(Bound::PermitMs.get() + u64::from(step.patience_ms)));
        let new = Grant { attempt: id.number, permit: fresh, until };
        let grant = self.grants.entry(id.age).or_insert(new);
        *grant = if grant.attempt < id.number { new } else { Grant { until, ..*grant } };
        (grant.attempt == id.number).then_some(grant.permit)
    }

    pub(super) fn has(&self, id: AttemptId) -> bool {
        self.grants.get(&id.age).is_some_and(|grant| grant.attempt == id.number)
    }

    pub(super) fn is_valid(&self, id: AttemptId, permit: Permit) -> bool {
        self.grants
            .get(&id.age)
            .is_some_and(|grant| (grant.attempt, grant.permit) == (id.number, permit))
    }

    /// Ends this attempt and the earlier ones.
    pub(super) fn revoke(&mut self, id: AttemptId) {
        if self.grants.get(&id.age).is_some_and(|grant| grant.attempt <= id.number) {
            self.grants.remove(&id.age);
        }
    }
}
