//! Client tracking: tells connections which of their cached keys have changed, through any node.
//!
//! | where | what |
//! | --- | --- |
//! | `readers` | which connections of a shard watch which keys |
//! | `listener` | holds a lease on every shard of every reachable node, for those connections |
//! | `reporter` | grants the leases, and reports the puts and expiries that they cover |
//! | `sequence` | puts the messages of a lease in order |
//!
//! A key is watched on all its reachable replicas, because any of them may have served the read.
//! Each reports its own puts, so repair, hints and eviction need no code here, and a write may be
//! reported more than once. Reports do not wait for the disk, since one too many is harmless.
//!
//! A read does not wait until its key is watched. Instead the reporter answers how long ago the key
//! last changed, and the key is invalidated unless that was before the read began.
//!
//! Invariant: if a reachable replica changes a key after a read of it began, the connection hears
//! of that key or of `Everything`. Nothing is sent twice: a listener that misses a report, or whose
//! layout or reachable nodes change, invalidates everything and starts over.

mod listener;
mod readers;
mod reporter;
mod sequence;

use std::collections::BTreeMap;
use std::mem;

use crate::api::Fault;
use crate::bounds::Bound;
use crate::causality::NodeId;
use crate::redis::pubsub::Subscriber;
use crate::redis::tracking::{Interest, Invalidation};
use crate::shard::calls::Context;
use crate::shard::protocol::tracking::{Body, TrackingMessage};
use crate::shard::protocol::{Origin, Seq};
use crate::time::{ClockCheck, Mono};
use listener::Listener;
use reporter::Reporter;

/// Most tokens or changes in one message.
const MESSAGE_KEYS_MAX: usize = 1_024;

/// The state of a shard that has tracking connections, or reports to one that has.
#[derive(Debug, Default)]
pub(crate) struct Tracking {
    listener: Listener,
    reporter: Reporter,
}

/// How often a lease is renewed.
fn renewal_ms() -> u64 {
    Bound::TrackingTimeoutMs.get() / 2
}

impl Tracking {
    pub(crate) fn change(&mut self, subscriber: Subscriber, interest: Interest) {
        self.listener.readers.change(subscriber, interest);
        self.listener.wake();
    }

    /// Replies once the prefixes so far are followed everywhere.
    pub(crate) fn await_leases(
        &mut self,
        cx: &Context<'_>,
        origin: Origin,
        left_ms: u32,
    ) -> Result<(), Fault> {
        cx.view.require_layout()?;
        self.listener.add_waiter(origin, cx.now.mono.plus_ms(renewal_ms().min(left_ms.into())));
        Ok(())
    }

    pub(crate) fn on_message(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        message: TrackingMessage,
    ) {
        let TrackingMessage { from_shard, to_shard, generation, number, body } = message;
        if to_shard != cx.id.0 || cx.view.me().is_none() {
            return;
        }
        let sender = (from, from_shard, generation);
        match body {
            // The lease then times out, and its listener invalidates everything.
            Body::Update(_) if hides_expiries(cx) => {}
            Body::Update(update) => self.reporter.on_update(cx, sender, number, update),
            Body::Report(report) => self.listener.on_report(cx, sender, number, report),
            Body::End => self.reporter.end(cx, sender),
        }
    }

    pub(crate) fn on_view(&mut self, cx: &mut Context<'_>) {
        self.listener.on_view(cx);
    }

    /// Sends what has come up, and handles the timers. Call it at the end of every turn.
    pub(crate) fn run(&mut self, cx: &mut Context<'_>) {
        self.reporter.run(cx);
        self.listener.run(cx);
    }

    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.listener.due.into_iter().chain(self.reporter.due).min()
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.deadline().is_none() && self.listener.readers.is_empty()
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.listener.readers.bytes + self.reporter.memory_bytes()
    }

    pub(crate) fn take_invalidations(&mut self) -> BTreeMap<Subscriber, Invalidation> {
        mem::take(&mut self.listener.readers.invalidations)
    }
}

/// Whether values may have expired unreported, because the node waits for the others' clocks.
fn hides_expiries(cx: &Context<'_>) -> bool {
    cx.clocks.check == ClockCheck::Pending && cx.partitions.expiring.is_overdue(cx.now.unix_ms)
}

/// The other side of a lease: its node and shard, and the listener's generation.
type Peer = (NodeId, u16, u64);

fn send(cx: &mut Context<'_>, (node, to_shard, generation): Peer, number: u64, body: Body) {
    let message = TrackingMessage { from_shard: cx.id.0, to_shard, generation, number, body };
    cx.send(Seq(0), node, message.into());
}
