//! Drives client tracking, whose state exists only while some client of the cluster tracks keys.

use std::collections::BTreeMap;

use super::Shard;
use crate::redis::pubsub::Subscriber;
use crate::redis::tracking::{Interest, Invalidation};
use crate::shard::protocol::Output;
use crate::shard::replica::Table;
use crate::time::{Mono, Now};

impl Shard {
    /// Changes what a connection tracks. Call it before the next turn, which must follow soon.
    pub fn change_tracking(&mut self, subscriber: Subscriber, interest: Interest) {
        self.features.redis.tracking.get_or_insert_default().change(subscriber, interest);
    }

    /// Takes the invalidations for tracking clients. Call this after every turn, before any
    /// connection decodes a command.
    #[inline]
    pub fn take_invalidations(&mut self) -> Option<BTreeMap<Subscriber, Invalidation>> {
        let all = self.features.redis.tracking.as_mut()?.take_invalidations();
        (!all.is_empty()).then_some(all)
    }

    #[inline]
    pub(crate) fn is_tracking(&self) -> bool {
        self.features.redis.tracking.is_some()
    }

    /// Ends a turn.
    pub(crate) fn run_tracking(&mut self, now: Now, table: &mut dyn Table, out: &mut Output) {
        let Some(tracking) = &mut self.features.redis.tracking else { return };
        let mut cx = self.shared.context(now, table, out);
        tracking.run(&mut cx);
        self.features.run_loopback(&mut cx);
        self.features.redis.tracking.take_if(|tracking| tracking.is_idle());
    }

    /// When [`Shard::run_tracking`] is due, which needs no `Tick`.
    #[inline]
    pub(crate) fn tracking_deadline(&self) -> Option<Mono> {
        self.features.redis.tracking.as_ref()?.deadline()
    }
}
