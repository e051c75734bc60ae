//! The features that follow a shard's puts: search, the change feed and keyspace notifications.
//!
//! Invariant: an observer has seen every earlier change whenever it runs, and when a step ends.

use std::mem;

use crate::shard::calls::Context;
use crate::shard::features::{IndexFeed, Journal, Notifier};
use crate::shard::replica::partition::stream::Changed;

/// Within a step, use them only through [`Observers::with`].
#[derive(Debug)]
pub(crate) struct Observers {
    /// The changes that the search index has not been given yet.
    pub(crate) feed: IndexFeed,
    /// The recent changes, for the change feed.
    pub(crate) journal: Journal,
    pub(crate) notifier: Notifier,
}

impl Observers {
    pub(crate) fn new() -> Self {
        Self { feed: IndexFeed::default(), journal: Journal::new(), notifier: Notifier::default() }
    }

    /// Lends the observers to `work`, which may start or stop one but must not put anything.
    #[inline]
    pub(crate) fn with<R>(
        &mut self,
        cx: &mut Context<'_>,
        work: impl FnOnce(&mut Context<'_>, &mut Self) -> R,
    ) -> R {
        self.catch_up(cx);
        self.journal.dated_ms = cx.clocks.any_purge_ms(cx.own_now);
        let result = work(cx, self);
        cx.partitions.stream.wants_records = self.wants_records();
        result
    }

    pub(crate) fn wants_records(&self) -> bool {
        self.feed.is_active() || self.journal.is_active() || self.notifier.expiries.is_some()
    }

    /// Gives the observers the time and the pending changes.
    #[inline]
    pub(crate) fn catch_up(&mut self, cx: &mut Context<'_>) {
        self.journal.now = cx.now;
        if !cx.partitions.stream.pending.is_empty() {
            if self.journal.is_active() {
                self.journal.dated_ms = cx.clocks.any_purge_ms(cx.own_now);
            }
            for changed in mem::take(&mut cx.partitions.stream.pending) {
                self.on_change(cx, changed);
            }
        }
    }

    fn on_change(&mut self, cx: &Context<'_>, changed: Changed) {
        match changed {
            Changed::Put(seq, records) => {
                for record in records {
                    self.notifier.expiries.iter_mut().for_each(|expiries| expiries.stage(&record));
                    self.journal.track(&record);
                    self.feed.on_put(seq, *record);
                }
            }
            Changed::Owned(id, clock) => self.journal.on_owned(id, &clock),
            Changed::Adopted { seq, id, clock, has_grown } => {
                self.journal.on_adopted(id, &clock, has_grown);
                self.feed.on_adopted(seq, id, clock);
            }
            Changed::Acknowledged(seq, events) => self.notifier.on_acknowledged(cx, seq, events),
        }
    }
}
