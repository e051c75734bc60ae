//! How a full replica learns that an expired value has no loser or renewal on a majority.
//!
//! Other replicas wait until they have every write of a majority (`horizon.rs`). A full one cannot
//! store those writes before it has purged, so it asks a majority about each key instead.

use crate::api::deadline::Deadline;
use crate::causality::{Dot, Entry, Object, VersionVector};
use crate::hash::{Key, PartitionId, Token};
use crate::limits::READ_TIMEOUT_MS;
use crate::marks::sometimes;
use crate::shard::calls::{CallState, Collector, Context, Event, Next, Operation};
use crate::shard::protocol::{Message, Nack, ReadAnswer, Seq};
use crate::shard::view::Quorum;
use crate::time::Mono;

#[derive(Debug)]
pub(super) struct LoserQuery {
    partition: PartitionId,
    token: Token,
    /// The versions that this replica holds, and all that it has seen of the key.
    dots: Vec<Dot>,
    seen: VersionVector,
    /// The other replicas. Only an answer that allows the purge counts.
    replicas: Collector,
}

impl LoserQuery {
    /// Asks about a key, and purges it if a majority allows that. The caller schedules a retry.
    pub(super) fn begin(cx: &mut Context<'_>, partition: PartitionId, key: &Key, held: &Object) {
        let (view, now, left_ms) = (cx.view, cx.now.mono, READ_TIMEOUT_MS);
        let majority = Quorum::majority(view.replicas(partition));
        let Some(owned) = cx.partitions.owned(partition).filter(|_| majority.is_reachable(view))
        else {
            return;
        };
        let (token, dots) = (key.token, held.dots().collect());
        let seen = owned.fill_context(token, held.clone()).ctx;
        let others = majority.members().filter(|&node| !view.is_me(node) && view.reaches(node));
        let replicas = Collector::of_all(others, now, Deadline::after(now, left_ms));
        let ask = |call| {
            let (key, session, write) = (key.clone(), None, None);
            Message::Read { call, partition, key, full_up_to: 0, left_ms, session, write }
        };
        let id = cx.operations.open();
        replicas.send(cx, (id, 0), Seq(0), ask);
        cx.wait(id, Some(Box::new(Self { partition, token, dots, seen, replicas })));
    }

    /// Whether a replica has no version that is new here, or has dropped those held here without
    /// renewing them.
    fn allows_purge(&self, answer: &ReadAnswer) -> bool {
        let ReadAnswer::Object(theirs) = answer else { return false };
        theirs.dots().all(|dot| self.seen.covers(dot))
            || self.dots.iter().all(|&dot| theirs.supersedes(dot))
                && !theirs.entries.iter().any(Entry::is_renewal)
    }

    fn advance(self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let view = cx.view;
        let allows = |node| view.is_me(node) || self.replicas.has_answered(node);
        if !Quorum::majority(view.replicas(self.partition)).is_met(allows) {
            return self.replicas.is_waiting().then_some(self);
        }
        sometimes!("a majority allowed a full replica to purge a key");
        super::purge_token(cx, self.token, &self.dots);
        None
    }
}

impl Operation for LoserQuery {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.replicas.wake()
    }

    fn step(mut self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        match event {
            Event::Answer(by, Message::ReadReply { answer, .. }) => {
                let refusal = (!self.allows_purge(&answer)).then_some(Nack::Expired);
                self.replicas.update(by, CallState::of(refusal, ()));
                self.advance(cx)
            }
            Event::Answer(..) | Event::ViewChange => Some(self),
            Event::Timer | Event::RingChange => None,
        }
    }
}
