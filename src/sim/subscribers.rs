//! A publisher and subscribers on different nodes.
//!
//! - U1: a subscriber gets only messages of its topic that were published, each at most once.
//! - U2: a message reaches as many subscribers as PUBLISH reports, and in a healthy cluster all.
//!
//! TCP never duplicates a frame and the simulated network may, so "at most once" is checked only in
//! runs without duplicates.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt as _;

use super::resp::replies::Reply;
use super::resp::{Poll, words};
use super::world::World;
use super::world::rng::Family;

const ONLY_PUBLISHED: &str = "U1 subscribers get only what was published, once";
const DELIVERED: &str = "U2 a message reaches its subscribers";
/// Time for all links to come up after a fault.
const LINKING_US: u64 = 5_000_000;
/// Publishes, and is then aborted for an undeclared key if `ARGV[2]` is 1.
const SCRIPT: &str = "redis.call('incr', KEYS[1]) redis.call('publish', 'news', ARGV[1]) \
                      if ARGV[2] == '1' then redis.call('get', 'other') end";

#[derive(Debug, Default)]
pub(super) struct PubSub {
    /// When each connection's subscription was confirmed.
    subscribed: BTreeMap<usize, u64>,
    /// The messages that subscribers may get, each with the connections and sessions that did.
    receivers: BTreeMap<u64, BTreeSet<(usize, u64)>>,
    last_message: u64,
    /// When the last message was sent, and whether by PUBLISH, until it is answered.
    pending: Option<(u64, bool)>,
}

impl World {
    pub(super) fn tick_pubsub(&mut self) {
        let mut clients = self.connections.pubsub.clone();
        let Some(publisher) = clients.next() else { return };
        self.check_pubsub();
        let mut random = self.chance.at(Family::Wire, publisher, self.now_us, 3);
        for client in clients {
            if !self.is_connected(client) || random.random_range(0..50) == 0 {
                self.pubsub.subscribed.remove(&client);
                self.hang_up_resp(client);
                let command = if random.random() { "SUBSCRIBE news" } else { "PSUBSCRIBE n*s" };
                let via = random.random_range(0..self.machines.len());
                self.send_resp(client, via, &[words(command)]);
            }
        }
        if self.pubsub.pending.is_none() && random.random() {
            let (via, kind) =
                (random.random_range(0..self.machines.len()), random.random_range(0..8));
            self.pubsub.last_message += 1;
            let message = self.pubsub.last_message;
            let script = |aborts| {
                let arguments = words(&format!("1 log:published {message} {aborts}"));
                [vec![String::from("EVAL"), String::from(SCRIPT)], arguments].concat()
            };
            let (command, is_received) = match kind {
                0 => (script(1), false),
                1 => (script(0), true),
                2 => (words(&format!("PUBLISH noise {message}")), false),
                _ => (words(&format!("PUBLISH news {message}")), true),
            };
            if self.send_resp(publisher, via, &[words("SELECT 1"), command]) {
                self.pubsub.receivers.extend(is_received.then(|| (message, BTreeSet::new())));
                self.pubsub.pending = Some((self.now_us, kind >= 2));
            }
        }
    }

    pub(super) fn end_pubsub(&mut self) {
        self.check_pubsub();
        self.pubsub.pending = None;
    }

    /// Checks what the subscribers have received, and then the publisher's reply.
    pub(super) fn check_pubsub(&mut self) {
        let mut clients = self.connections.pubsub.clone();
        let Some(publisher) = clients.next() else { return };
        for client in clients {
            for reply in self.drain_resp(client) {
                self.on_push(client, reply.items());
            }
        }
        let Some((sent_us, has_count)) = self.pubsub.pending else { return };
        let count = match self.poll_resp(publisher) {
            Poll::Waiting => return,
            Poll::Answered(replies) => replies.last().and_then(Reply::number),
            Poll::Lost => None,
        };
        self.pubsub.pending = None;
        if let Some(count) = count.filter(|_| has_count) {
            self.check_delivered(sent_us, count);
        }
    }

    fn on_push(&mut self, client: usize, items: &[Reply]) {
        let [Reply::Text(kind), .., last] = items else { return };
        if kind.ends_with("subscribe") {
            self.pubsub.subscribed.insert(client, self.now_us);
            return;
        }
        let network = &self.scenario.options.network;
        let may_repeat = network.dup > 0 || network.stale > 0;
        let receivers = last.number().and_then(|it| self.pubsub.receivers.get_mut(&it));
        let session = self.clients[client].session;
        if !receivers.is_some_and(|it| it.insert((client, session)) || may_repeat) {
            self.complain(ONLY_PUBLISHED, format!("client {client} got {items:?}"));
        }
    }

    fn check_delivered(&mut self, sent_us: u64, count: u64) {
        self.sample_health();
        let PubSub { subscribed, receivers, last_message, .. } = &self.pubsub;
        let receivers = receivers.get(last_message);
        let received = receivers.map_or(0, BTreeSet::len) as u64;
        let is_calm = self.health.is_calm_since(sent_us.saturating_sub(LINKING_US));
        let has_missed = |(&client, &since_us): (&usize, &u64)| {
            let connection = (client, self.clients[client].session);
            since_us < sent_us
                && self.is_connected(client)
                && receivers.is_some_and(|it| !it.contains(&connection))
        };
        if received < count || is_calm && subscribed.iter().any(has_missed) {
            let text = format!(
                "message {last_message} was counted {count} times and reached {receivers:?}, of \
                 the subscribers {subscribed:?}"
            );
            self.complain(DELIVERED, text);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::sim::run::live;
    use crate::sim::{Scenario, World};

    #[test]
    fn subscribers_of_a_healthy_cluster_get_the_messages() {
        let text = "name = \"news\"\nduration = \"8s\"\n[cluster]\nshards = 2\n\
                    [random]\nsubscribers = 3\n";
        let mut world = World::new(Scenario::from_toml(text).unwrap(), false);
        live(&mut world);
        assert_eq!(world.history.violations(), []);
        assert!(world.pubsub.receivers.values().filter(|it| it.len() == 3).count() > 10);
    }
}
