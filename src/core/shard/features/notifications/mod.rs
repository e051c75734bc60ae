//! Keyspace notifications: publishes what happens to keys, to the subscribers of all nodes.
//!
//! Each event has one source. For a write, the source is the node that led it, at the moment when
//! it is acknowledged: `replication/key_events.rs` names the events of plain writes, and
//! `redis/eval/keyspace/journal.rs` those of the log. `expiry.rs` has the sources of `expired`.
//! Events then travel as a broadcast, one for each turn, and so arrive at most once.
//!
//! Invariants: an event leaves only when the put that it reports is durable. Keys of internal
//! buckets have no events. With the setting off, nothing is kept or scheduled.

mod expiry;

use std::collections::VecDeque;

use bytes::Bytes;

use super::redis::{BroadcastOp, Redis};
use crate::api::databases;
use crate::api::transaction::{Broadcast, Notice, Scope};
use crate::cluster::Layout;
use crate::hash::{BucketId, Token};
use crate::limits::{BROADCAST_TIMEOUT_MS, KEY_EVENTS_QUEUED_MAX};
use crate::marks::sometimes;
use crate::redis::notifications::{EventFlags, KeyEvent};
use crate::shard::calls::Context;
use crate::shard::protocol::Seq;
use crate::time::Mono;
use expiry::Expiries;
pub(crate) use expiry::on_fetched;

/// The size from which a broadcast takes no further events, in bytes.
const BROADCAST_BYTES: usize = 64 * 1024;

/// The notifications of one shard.
#[derive(Debug, Default)]
pub(crate) struct Notifier {
    flags: EventFlags,
    /// Events in their order, each with the put that must be durable first.
    queue: VecDeque<(Seq, KeyEvent)>,
    has_overflowed: bool,
    /// `None` unless `expired` is published.
    pub(crate) expiries: Option<Expiries>,
}

impl Notifier {
    /// `expiring` has the tokens that were found with an expiry at startup.
    pub(crate) fn new(flags: EventFlags, expiring: impl Iterator<Item = (Token, u64)>) -> Self {
        let expiries = (flags.is_on() && flags.has('x')).then(|| Expiries::new(expiring));
        Self { flags, queue: VecDeque::new(), has_overflowed: false, expiries }
    }

    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.flags.is_on()
    }

    pub(crate) fn has_work(&self, durable: Seq) -> bool {
        self.queue.front().is_some_and(|(seq, _)| *seq <= durable)
            || self.expiries.as_ref().is_some_and(Expiries::has_work)
    }

    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.expiries.as_ref()?.deadline()
    }

    /// The memory of the expiry timers, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.expiries.as_ref().map_or(0, Expiries::memory_bytes)
    }

    /// Queues the events that `key_events::announce` was given.
    pub(crate) fn on_acknowledged(
        &mut self,
        cx: &Context<'_>,
        depends_on: Seq,
        events: Vec<KeyEvent>,
    ) {
        // If the write has replaced an expired value, `expired` comes first.
        expiry::on_puts(cx, self);
        for event in events {
            self.push(depends_on, event);
        }
    }

    fn push(&mut self, depends_on: Seq, event: KeyEvent) {
        let is_wanted =
            self.is_on() && self.flags.has(event.class) && !event.key.bucket.is_internal();
        if is_wanted && self.queue.len() < KEY_EVENTS_QUEUED_MAX {
            self.queue.push_back((depends_on, event));
        } else {
            self.has_overflowed |= is_wanted;
        }
    }
}

/// Adopts the setting of the cluster, if it has one.
pub(crate) fn on_view(cx: &mut Context<'_>, notifier: &mut Notifier) {
    let flags = cx
        .view
        .layout()
        .and_then(|layout| layout.extension.redis.keyspace_events.as_ref()?.parse().ok());
    let Some(flags) = flags.filter(|flags| *flags != notifier.flags) else { return };
    let old = std::mem::replace(notifier, Notifier::new(flags, cx.partitions.expiring.expiries()));
    if flags.is_on() {
        notifier.queue = old.queue;
        notifier.expiries = notifier.expiries.take().map(|new| old.expiries.unwrap_or(new));
    }
    cx.partitions.stream.wants_key_events = flags.is_on();
}

/// Looks for expired keys, and publishes the events whose puts are durable.
#[inline]
pub(crate) fn run(cx: &mut Context<'_>, notifier: &mut Notifier, redis: &mut Redis) {
    if !notifier.is_on() {
        return;
    }
    expiry::on_puts(cx, notifier);
    expiry::on_timer(cx, notifier);
    redis.subscriptions.publishing.has_dropped |= std::mem::take(&mut notifier.has_overflowed);
    loop {
        let broadcast = Broadcast { scope: Scope::Cluster, notices: take_notices(cx, notifier) };
        if broadcast.notices.is_empty() {
            return;
        }
        sometimes!("keyspace events were published");
        let origin = cx.nobody();
        BroadcastOp::begin(cx, redis, origin, &broadcast, BROADCAST_TIMEOUT_MS)
            .expect("there are notices only with a layout");
    }
}

/// Takes the next durable events from the queue, as the notices of one broadcast.
fn take_notices(cx: &mut Context<'_>, notifier: &mut Notifier) -> Vec<Notice> {
    let durable = cx.loopback.durable();
    let layout = cx.view.layout();
    let (mut notices, mut bytes) = (Vec::new(), 0);
    while bytes < BROADCAST_BYTES
        && let Some((_, event)) = notifier.queue.pop_front_if(|(seq, _)| *seq <= durable)
    {
        let KeyEvent { key, name, expiry_ms, .. } = event;
        let Some(label) = layout.and_then(|layout| label(layout, key.bucket)) else { continue };
        let name = Bytes::copy_from_slice(name.as_bytes());
        for (letter, kind, subject, message) in
            [('K', "keyspace", &key.bytes, &name), ('E', "keyevent", &name, &key.bytes)]
        {
            if notifier.flags.has(letter) {
                let channel: Bytes =
                    [format!("__{kind}@{label}__:").as_bytes(), subject].concat().into();
                bytes += channel.len() + message.len() + key.bytes.len();
                let (about, message) = ((key.bucket, key.bytes.clone()), message.clone());
                notices.push(Notice::KeyEvent { about, channel, message, expiry_ms });
            }
        }
    }
    notices
}

/// How channels name a bucket: by its number as a Redis database, or else by its name.
fn label(layout: &Layout, bucket: BucketId) -> Option<String> {
    if let Some(number) = databases().iter().position(|&id| id == bucket) {
        return Some(number.to_string());
    }
    let name = layout.buckets.name_of(bucket)?;
    // Otherwise a bucket that is named `1` would share the channels of database 1.
    let is_number = name.bytes().all(|byte| byte.is_ascii_digit());
    Some(if is_number { format!("={name}") } else { name.to_owned() })
}
