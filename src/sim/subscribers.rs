//! A publisher and subscribers on different nodes.
//!
//! - U1: a subscriber gets only messages of its topic that were published, each at most once.
//! - U2: a message reaches as many subscribers as PUBLISH reports, and in a healthy cluster all.
//!
//! TCP never duplicates a frame and the simulated network may, so "at most once" is checked only in
//! runs without duplicates.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use rand::RngExt as _;

use super::clients::io::Io;
use super::resp::replies::Reply;
use super::resp::{Poll, words};
use super::world::Family;

const ONLY_PUBLISHED: &str = "U1 subscribers get only published messages, once";
const DELIVERED: &str = "U2 a message reaches its subscribers";
/// Time for all links to come up after a fault.
const LINKING_US: u64 = 5_000_000;
/// Publishes, and is then aborted for a command that scripts may not use, if `ARGV[2]` is 1.
const SCRIPT: &str = "redis.call('incr', KEYS[1]) redis.call('publish', 'news', ARGV[1]) \
                      if ARGV[2] == '1' then redis.call('flushall') end";

#[derive(Debug, Default)]
pub(super) struct PubSub {
    /// That of the publisher, and then those of the subscribers.
    pub(super) connections: Range<usize>,
    /// When each connection's subscription was confirmed.
    subscribed: BTreeMap<usize, u64>,
    /// The messages that subscribers may get, each with the connections and sessions that did.
    receivers: BTreeMap<u64, BTreeSet<(usize, u64)>>,
    last_message: u64,
    /// When the last message was sent, and whether by PUBLISH, until it is answered.
    pending: Option<(u64, bool)>,
}

impl PubSub {
    pub(super) fn new(connections: Range<usize>) -> Self {
        Self { connections, ..Self::default() }
    }

    pub(super) fn tick(&mut self, io: &mut Io<'_>) {
        let mut clients = self.connections.clone();
        let Some(publisher) = clients.next() else { return };
        self.check(io);
        let mut random = io.env.rng_now(Family::Wire, publisher, 3);
        for client in clients {
            if !io.is_connected(client) || random.random_range(0..50) == 0 {
                self.subscribed.remove(&client);
                io.hang_up(client);
                let command = if random.random() { "SUBSCRIBE news" } else { "PSUBSCRIBE n*s" };
                let via = random.random_range(0..io.hosts.len());
                io.send_resp(client, via, &[words(command)]);
            }
        }
        if self.pending.is_none() && random.random() {
            let (via, kind) = (random.random_range(0..io.hosts.len()), random.random_range(0..8));
            self.last_message += 1;
            let message = self.last_message;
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
            if io.send_resp(publisher, via, &[words("SELECT 1"), command]) {
                self.receivers.extend(is_received.then(|| (message, BTreeSet::new())));
                self.pending = Some((io.env.now_us, kind >= 2));
            }
        }
    }

    pub(super) fn end(&mut self, io: &mut Io<'_>) {
        self.check(io);
        self.pending = None;
    }

    /// Checks what the subscribers have received, and then the publisher's reply.
    pub(super) fn check(&mut self, io: &mut Io<'_>) {
        let mut clients = self.connections.clone();
        let Some(publisher) = clients.next() else { return };
        for client in clients {
            for reply in io.drain_resp(client) {
                self.on_push(io, client, reply.items());
            }
        }
        let Some((sent_us, has_count)) = self.pending else { return };
        let count = match io.poll_resp(publisher) {
            Poll::Waiting => return,
            Poll::Answered(replies) => replies.last().and_then(Reply::number),
            Poll::Lost => None,
        };
        self.pending = None;
        if let Some(count) = count.filter(|_| has_count) {
            self.check_delivered(io, sent_us, count);
        }
    }

    fn on_push(&mut self, io: &mut Io<'_>, client: usize, items: &[Reply]) {
        let [Reply::Text(kind), .., last] = items else { return };
        if kind.ends_with("subscribe") {
            self.subscribed.insert(client, io.env.now_us);
            return;
        }
        let network = &io.env.options.network;
        let may_repeat = network.dup > 0 || network.stale > 0;
        let receivers = last.number().and_then(|it| self.receivers.get_mut(&it));
        let serial = io.connections[client].serial;
        if !receivers.is_some_and(|it| it.insert((client, serial)) || may_repeat) {
            io.truth.violate(ONLY_PUBLISHED, format!("client {client} got {items:?}"));
        }
    }

    fn check_delivered(&mut self, io: &mut Io<'_>, sent_us: u64, count: u64) {
        io.truth.sample_health(io.env, io.hosts);
        let Self { subscribed, receivers, last_message, .. } = &*self;
        let receivers = receivers.get(last_message);
        let received = receivers.map_or(0, BTreeSet::len) as u64;
        let is_calm = io.truth.health.is_calm_since(sent_us.saturating_sub(LINKING_US));
        let has_missed = |(&client, &since_us): (&usize, &u64)| {
            let connection = (client, io.connections[client].serial);
            since_us < sent_us
                && io.is_connected(client)
                && receivers.is_some_and(|it| !it.contains(&connection))
        };
        if received < count || is_calm && subscribed.iter().any(has_missed) {
            let text = format!(
                "message {last_message} was counted {count} times and reached {receivers:?}, of \
                 the subscribers {subscribed:?}"
            );
            io.truth.violate(DELIVERED, text);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::sim::run::run_phases;
    use crate::sim::{Scenario, World};

    #[test]
    fn subscribers_of_a_healthy_cluster_get_the_messages() {
        let text = "name = \"news\"\nduration = \"8s\"\n[cluster]\nshards = 2\n\
                    [random]\nsubscribers = 3\n";
        let mut world = World::new(Scenario::from_toml(text).unwrap(), false);
        run_phases(&mut world);
        assert_eq!(world.truth.history.violations(), []);
        assert!(world.clients.pubsub.receivers.values().filter(|it| it.len() == 3).count() > 10);
    }
}
