//! Lets the consumers that would send the same polls in one round wait for the first of them.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use crate::api::changes::KeyFilter;
use crate::shard::calls::Context;
use crate::shard::protocol::changes::{Envelope, SharedAnswer};
use crate::shard::protocol::{CallId, Seq};

/// Everything on which the polls of a consumer depend, if all its positions are in a frontier.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PollKey {
    /// The numbers of the round, and of the frontier at which the consumer is.
    pub(super) round: u64,
    pub(super) frontier: u64,
    /// Up to when all its positions are settled.
    pub(super) settled_ms: u64,
    pub(super) limit: u32,
    pub(super) filter: KeyFilter,
}

/// The polls that are under way, each with the consumers that wait for its answer.
#[derive(Debug, Default)]
pub(super) struct SharedPolls(BTreeMap<PollKey, Vec<CallId>>);

impl SharedPolls {
    /// Returns whether another consumer polls. If not, the caller must, and then call `finish`.
    pub(super) fn join(&mut self, key: PollKey, call: CallId) -> bool {
        match self.0.entry(key) {
            Entry::Occupied(mut waiting) => {
                waiting.get_mut().push(call);
                true
            }
            Entry::Vacant(free) => {
                free.insert(Vec::new());
                false
            }
        }
    }

    /// Without an answer, each of the waiting consumers polls for itself.
    pub(super) fn finish(
        &mut self,
        cx: &mut Context<'_>,
        key: &PollKey,
        answer: impl FnOnce() -> Option<SharedAnswer>,
    ) {
        let Some(calls) = self.0.remove(key).filter(|calls| !calls.is_empty()) else { return };
        let answer = answer().map(Arc::new);
        for call in calls {
            cx.send_local(Seq(0), Envelope::Shared { call, answer: answer.clone() }.into());
        }
    }
}
