//! Passes subscriptions and tracked keys to the shards, and what follows to the clients.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use peerage_core::redis::pubsub::{Change, Subscriber};
use peerage_core::redis::tracking::Interest;
use peerage_core::wire::ModeEvent;

use super::{Effect, Running};

/// The output of a shard's clients that waits until the other nodes know of a subscription.
#[derive(Debug, Default)]
pub(super) struct Confirmations {
    /// The number of subscriptions so far.
    count: u64,
    /// By client, with the number of its last subscription.
    held: BTreeMap<usize, (u64, BytesMut)>,
    /// The clients that have asked to track keys.
    tracking: BTreeSet<usize>,
}

fn subscriber(client: usize) -> Subscriber {
    Subscriber(u32::try_from(client).expect("a run has few clients"))
}

impl Running {
    /// Sends a client what was just encoded for it, or holds that back.
    pub(super) fn answer(&mut self, client: usize, out: &mut Vec<Effect>) {
        let Some(conn) = self.connections.get_mut(&client) else { return };
        let shard = client % self.lanes.len();
        let lane = &mut self.lanes[shard];
        let Confirmations { count, held, tracking } = &mut lane.confirmations;
        for change in conn.connection.take_subscription_changes() {
            if matches!(change, Change::Subscribe(_)) {
                *count += 1;
                held.entry(client).or_default().0 = *count;
                out.push(Effect::Turn(u16::try_from(shard).expect("at most 64 shards")));
            }
            lane.worker.change_subscription(subscriber(client), change);
        }
        for event in conn.connection.take_mode_events().unwrap_or_default() {
            if let ModeEvent::Track(interest) = event {
                tracking.insert(client);
                lane.worker.shard_mut().change_tracking(subscriber(client), interest);
                out.push(Effect::Turn(u16::try_from(shard).expect("at most 64 shards")));
            }
        }
        if let Some((_, output)) = held.get_mut(&client) {
            output.extend_from_slice(&self.frame);
        } else if !self.frame.is_empty() {
            out.push(Effect::Answer(client, Bytes::copy_from_slice(&self.frame)));
        }
    }

    pub(super) fn end_subscriptions(&mut self, client: usize) {
        let lane = self.lane_of(client);
        lane.confirmations.held.remove(&client);
        if lane.confirmations.tracking.remove(&client) {
            lane.worker.shard_mut().change_tracking(subscriber(client), Interest::Stop);
        }
        lane.worker.change_subscription(subscriber(client), Change::Leave);
    }

    /// Writes the confirmations and the messages of a turn to the subscribers of its shard.
    pub(super) fn deliver_published(&mut self, shard: u16, out: &mut Vec<Effect>) {
        let lane = &mut self.lanes[usize::from(shard)];
        let announced = lane.worker.announced_subscriptions();
        let due = lane.confirmations.held.extract_if(.., |_, (number, _)| *number <= announced);
        out.extend(due.map(|(client, (_, output))| Effect::Answer(client, output.freeze())));
        let deliveries = lane.worker.take_deliveries();
        for (to, invalidation) in lane.worker.shard_mut().take_invalidations().unwrap_or_default() {
            let Some(conn) = self.connections.get_mut(&(to.0 as usize)) else { continue };
            self.frame.clear();
            conn.connection.invalidate(invalidation, &mut self.frame);
            self.answer(to.0 as usize, out);
        }
        for delivery in deliveries {
            for client in delivery.subscribers.iter().map(|it| it.0 as usize) {
                let Some(conn) = self.connections.get(&client) else { continue };
                self.frame.clear();
                conn.connection.put_message(&delivery, &mut self.frame);
                self.answer(client, out);
            }
        }
        // An error stands for the end of the stream, because only clients can close connections.
        for subscriber in self.lanes[usize::from(shard)].worker.take_disconnected() {
            self.frame.clear();
            self.frame.extend_from_slice(b"-ERR the connection is closed\r\n");
            self.answer(subscriber.0 as usize, out);
        }
    }
}
