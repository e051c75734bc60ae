//! A publisher and subscribers on different nodes.
//!
//! - U1: a subscriber gets only messages of its topic that were published, each at most once.
//! - U2: a message reaches as many subscribers as PUBLISH reports, and in a healthy cluster all.
//! - U3: the publisher also sets keys with a TTL, each once. A subscriber hears only `set`,
//!   `expire` and `expired` for them, the last never twice, and in a healthy cluster with right
//!   clocks each once.
//! - U5: the messages of PUBLISH reach a connected subscriber in the order of their replies.
//!
//! TCP never duplicates a frame and the simulated network may. So for keyspace events and scripts,
//! which may bypass the sequencer, "at most once" is checked only in runs without duplicates.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use rand::RngExt as _;

use crate::clients::family::ClientFamily;
use crate::clients::io::Io;
use crate::clients::resp::replies::Reply;
use crate::clients::resp::{Poll, words};
use crate::machines::Family;
use crate::machines::clock::UNIX_MS_START;

const ONLY_PUBLISHED: &str = "U1 subscribers get only published messages, once";
const DELIVERED: &str = "U2 a message reaches its subscribers";
const ORDERED: &str = "U5 acknowledged messages arrive in order, once";
const NOTIFIED: &str = "U3 a keyspace event is heard once";
/// The channels of the keys that the publisher sets end with the number of a message.
const KEY_CHANNEL: &str = "__keyspace@1__:notified:";
/// The time after a SET by which all its events have arrived in a healthy cluster.
const NOTIFIED_US: u64 = 3_000_000;
/// The largest error of a clock that cannot delay `expired` beyond that.
const CLOCK_ERROR_MS_MAX: u64 = 500;
/// Time for all links to come up after a fault.
const LINKING_US: u64 = 5_000_000;
/// Publishes, and is then aborted for a command that scripts may not use, if `ARGV[2]` is 1.
const SCRIPT: &str = "redis.call('incr', KEYS[1]) redis.call('publish', 'news', ARGV[1]) \
                      if ARGV[2] == '1' then redis.call('flushall') end";

#[derive(Debug, Default)]
pub(crate) struct PubSub {
    /// That of the publisher, and then those of the subscribers.
    pub(crate) connections: Range<usize>,
    /// When each connection's subscription was confirmed.
    subscribed: BTreeMap<usize, u64>,
    /// The connections that wait for their confirmation, behind which their messages are queued,
    /// each with the time at which it asked.
    subscribing: BTreeMap<usize, u64>,
    /// The lifetimes of the connections that were closed meanwhile.
    abandoned_us: Vec<Range<u64>>,
    /// The messages that have reached fewer subscribers than counted, with the period of their
    /// PUBLISH and the count.
    awaited: BTreeMap<u64, (Range<u64>, u64)>,
    /// The messages that subscribers may get, each with the connections and sessions that did.
    receivers: BTreeMap<u64, BTreeSet<(usize, u64)>>,
    last_message: u64,
    /// The messages of PUBLISH, and whether each was acknowledged.
    sequenced: BTreeMap<u64, bool>,
    /// The highest of those that each connection and session has got.
    highest: BTreeMap<(usize, u64), u64>,
    /// When the last message was sent, and whether by PUBLISH, until it is answered.
    pending: Option<(u64, bool)>,
    /// The keys that were set and are not checked yet, each with the time of its SET.
    unchecked: BTreeMap<u64, u64>,
    /// The last time at which a clock was wrong, or a SET had not succeeded within a second.
    disturbed_us: u64,
    /// The events of each key, by connection and session.
    heard: BTreeMap<(u64, usize, u64), Vec<String>>,
}

impl PubSub {
    pub(crate) fn new(connections: Range<usize>) -> Self {
        Self { connections, ..Self::default() }
    }

    fn on_push(&mut self, io: &mut Io<'_>, client: usize, items: &[Reply]) {
        let [Reply::Text(kind), .., last] = items else { return };
        if kind.ends_with("subscribe") {
            // The subscription to the events comes first.
            if last.number() == Some(2) {
                self.subscribing.remove(&client);
                self.subscribed.insert(client, io.env.now_us);
            }
            return;
        }
        if let [_, _, Reply::Text(channel), Reply::Text(event)] = items
            && let Some(key) = channel.strip_prefix(KEY_CHANNEL).and_then(|it| it.parse().ok())
        {
            let events = self.heard.entry((key, client, io.connections[client].serial));
            return events.or_default().push(event.clone());
        }
        let network = &io.env.options.network;
        let may_repeat = network.dup > 0 || network.stale > 0;
        io.env.books.check("U1");
        let receivers = last.number().and_then(|it| self.receivers.get_mut(&it));
        let serial = io.connections[client].serial;
        let sequenced = last.number().and_then(|it| self.sequenced.get_key_value(&it));
        let may_repeat = may_repeat && sequenced.is_none();
        if !receivers.is_some_and(|it| it.insert((client, serial)) || may_repeat) {
            io.truth.violate(ONLY_PUBLISHED, format!("client {client} got {items:?}"));
        }
        if let Some((&message, &is_acknowledged)) = sequenced {
            io.env.books.check("U5");
            let highest = self.highest.entry((client, serial)).or_default();
            if is_acknowledged && message < *highest {
                io.truth.violate(ORDERED, format!("client {client} got {message} after {highest}"));
            }
            *highest = message.max(*highest);
        }
    }

    fn check_events(&mut self, io: &mut Io<'_>) {
        let (now_us, true_ms) = (io.env.now_us, UNIX_MS_START + io.env.now_us / 1_000);
        let error_ms = |place: usize| {
            let (host, time) = (&io.hosts[place], io.hosts[place].cluster_time(now_us));
            let median_ms = time.map_or(true_ms, |time| time.earliest_ms);
            host.clock.unix_ms(now_us).abs_diff(true_ms).max(median_ms.abs_diff(true_ms))
        };
        if (0..io.hosts.len()).any(|place| error_ms(place) > CLOCK_ERROR_MS_MAX) {
            self.disturbed_us = now_us;
        }
        while let Some(oldest) = self.unchecked.first_entry()
            && oldest.get() + NOTIFIED_US <= io.env.now_us
        {
            let (key, sent_us) = oldest.remove_entry();
            io.truth.sample_health(io.env, io.hosts);
            let calm_since_us = sent_us.saturating_sub(LINKING_US);
            let is_calm =
                io.truth.health.is_calm_since(calm_since_us) && self.disturbed_us <= calm_since_us;
            let network = &io.env.options.network;
            let may_repeat = network.dup > 0 || network.stale > 0;
            for (&client, &since_us) in &self.subscribed {
                let heard = self.heard.get(&(key, client, io.connections[client].serial));
                let mut heard = heard.cloned().unwrap_or_default();
                heard.sort_unstable();
                io.env.books.check("U3");
                let is_whole = is_calm && since_us < sent_us && io.is_connected(client);
                let is_possible = |it: &String| ["expire", "expired", "set"].contains(&it.as_str());
                if !heard.iter().all(is_possible)
                    || heard.iter().filter(|it| *it == "expired").count() > 1
                    || is_whole && !may_repeat && heard != ["expire", "expired", "set"]
                {
                    io.truth.violate(NOTIFIED, format!("client {client} got {heard:?} for {key}"));
                }
            }
        }
    }

    /// Checks that messages reach as many subscribers as were counted. As with one Redis server,
    /// that may include a connection which is closed before it has read anything.
    fn check_counts(&mut self, io: &mut Io<'_>) {
        self.awaited.retain(|message, (period_us, count)| {
            let received = self.receivers.get(message).map_or(0, BTreeSet::len);
            let overlaps =
                |it: &&Range<u64>| it.start <= period_us.end && it.end >= period_us.start;
            let abandoned = self.abandoned_us.iter().filter(overlaps).count();
            let missing = count.saturating_sub((received + abandoned) as u64);
            let waiting = self.subscribing.values().filter(|&&at_us| at_us <= period_us.end);
            let may_arrive = missing <= waiting.count() as u64;
            if !may_arrive {
                let text =
                    format!("message {message} was counted {count} times and reached {received}");
                io.truth.violate(DELIVERED, text);
            }
            missing > 0 && may_arrive
        });
    }

    fn check_delivered(&mut self, io: &mut Io<'_>, sent_us: u64, count: u64) {
        self.awaited.insert(self.last_message, (sent_us..io.env.now_us, count));
        self.sequenced.insert(self.last_message, true);
        self.check_counts(io);
        io.truth.sample_health(io.env, io.hosts);
        let Self { subscribed, receivers, last_message, .. } = &*self;
        let receivers = receivers.get(last_message);
        let is_calm = io.truth.health.is_calm_since(sent_us.saturating_sub(LINKING_US));
        io.env.books.check("U2");
        let has_missed = |(&client, &since_us): (&usize, &u64)| {
            let connection = (client, io.connections[client].serial);
            since_us < sent_us
                && io.is_connected(client)
                && receivers.is_some_and(|it| !it.contains(&connection))
        };
        if is_calm && subscribed.iter().any(has_missed) {
            let text = format!(
                "message {last_message} was counted {count} times and reached {receivers:?}, of \
                 the subscribers {subscribed:?}"
            );
            io.truth.violate(DELIVERED, text);
        }
    }
}

impl ClientFamily for PubSub {
    fn connections(&self) -> Range<usize> {
        self.connections.clone()
    }

    /// Checks what the subscribers have received, and then the publisher's reply.
    fn advance(&mut self, io: &mut Io<'_>, _index: usize) {
        let mut clients = self.connections.clone();
        let Some(publisher) = clients.next() else { return };
        for client in clients {
            for reply in io.drain_resp(client) {
                if matches!(reply, Reply::Error(_)) {
                    self.subscribed.remove(&client);
                    io.hang_up(client);
                    break;
                }
                self.on_push(io, client, reply.items());
            }
        }
        self.check_events(io);
        self.check_counts(io);
        let Some((sent_us, has_count)) = self.pending else { return };
        let poll = io.poll_resp(publisher);
        let has_failed = match &poll {
            Poll::Waiting => sent_us + 1_000_000 < io.env.now_us,
            Poll::Answered(replies) => matches!(replies.last(), Some(Reply::Error(_))),
            Poll::Lost => true,
        };
        if has_failed && self.unchecked.contains_key(&self.last_message) {
            self.disturbed_us = io.env.now_us;
        }
        let count = match poll {
            Poll::Waiting => return,
            Poll::Answered(replies) => replies.last().and_then(Reply::number),
            Poll::Lost => None,
        };
        self.pending = None;
        if let Some(count) = count.filter(|_| has_count) {
            self.check_delivered(io, sent_us, count);
        }
    }

    fn tick(&mut self, io: &mut Io<'_>) {
        let mut clients = self.connections.clone();
        let Some(publisher) = clients.next() else { return };
        self.advance(io, 0);
        let mut random = io.env.rng_now(Family::Wire, publisher, 3);
        for client in clients {
            if !io.is_connected(client) || random.random_range(0..50) == 0 {
                self.subscribed.remove(&client);
                let asked_us = self.subscribing.remove(&client);
                self.abandoned_us.extend(asked_us.map(|at_us| at_us..io.env.now_us));
                io.hang_up(client);
                let command = if random.random() { "SUBSCRIBE news" } else { "PSUBSCRIBE n*s" };
                let via = random.random_range(0..io.hosts.len());
                let events = words(&format!("PSUBSCRIBE {KEY_CHANNEL}*"));
                if io.send_resp(client, via, &[events, words(command)]) {
                    self.subscribing.insert(client, io.env.now_us);
                }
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
                3 => (words(&format!("SET notified:{message} 1 PX 500")), false),
                _ => (words(&format!("PUBLISH news {message}")), true),
            };
            if io.send_resp(publisher, via, &[words("SELECT 1"), command]) {
                self.receivers.extend(is_received.then(|| (message, BTreeSet::new())));
                self.sequenced.extend((kind > 3).then_some((message, false)));
                self.unchecked.extend((kind == 3).then_some((message, io.env.now_us)));
                self.pending = Some((io.env.now_us, kind >= 2 && kind != 3));
            }
        }
    }

    fn end(&mut self, io: &mut Io<'_>) {
        self.advance(io, 0);
        self.pending = None;
    }
}

#[cfg(test)]
mod tests {
    use super::PubSub;
    use crate::run::run_phases;
    use crate::scenario::Scenario;
    use crate::world::World;

    #[test]
    fn subscribers_of_a_healthy_cluster_get_the_messages() {
        let text = "name = \"news\"\nduration = \"8s\"\n[cluster]\nshards = 2\n\
                    [random]\nsubscribers = 3\n";
        let mut world = World::new(Scenario::from_toml(text).unwrap(), false);
        run_phases(&mut world);
        assert_eq!(world.truth.history.violations(), []);
        let PubSub { receivers, heard, .. } = world.clients.family();
        assert!(receivers.values().filter(|it| it.len() == 3).count() > 10);
        assert!(heard.values().any(|it| it.len() == 3));
    }
}
