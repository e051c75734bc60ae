//! The subscriptions of the connections of one shard, and the messages that wait for them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::leases::Grants;
use crate::hash::{BucketId, Fingerprint};
use crate::ordering::{OrderBy, prefixes_of};
use crate::redis::pubsub::{Change, Delivery, Publishing, Subscriber, Topic, is_sharded};
use crate::redis::sentinel::{is_sentinel_channel, is_sentinel_topic};
use crate::redis::{Glob, literal_bytes};

/// The `expired` events in each of the two generations that a shard remembers.
const EXPIRIES_MAX: usize = 16 * 1024;

type Patterns = BTreeMap<Bytes, (Glob, BTreeSet<Subscriber>)>;

#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    channels: BTreeMap<Bytes, BTreeSet<Subscriber>>,
    patterns: Patterns,
    /// The patterns by their literal prefixes.
    prefixes: BTreeMap<Bytes, BTreeSet<Bytes>>,
    topics: BTreeMap<Subscriber, BTreeSet<Topic>>,
    /// The shell takes these after every turn.
    deliveries: Vec<Delivery>,
    /// The subscribers whose connections the shell must close.
    pub(crate) disconnected: Vec<Subscriber>,
    /// Fingerprints of the recent `expired` events, in a newer and an older generation.
    expiries: [BTreeSet<u64>; 2],
    pub(crate) publishing: Publishing,
    pub(crate) grants: Grants,
}

impl Subscriptions {
    pub(crate) fn change(&mut self, subscriber: Subscriber, change: Change) {
        match change {
            Change::Subscribe(topic) => {
                let subscribers = match &topic {
                    Topic::Channel(name) => self.channels.entry(name.clone()).or_default(),
                    Topic::Pattern(name) => {
                        self.prefixes.entry(prefix_of(name)).or_default().insert(name.clone());
                        let compiled = || (Glob::new(name), BTreeSet::new());
                        &mut self.patterns.entry(name.clone()).or_insert_with(compiled).1
                    }
                };
                self.grants.on_subscribe(&topic, subscribers.insert(subscriber));
                self.topics.entry(subscriber).or_default().insert(topic);
            }
            Change::Unsubscribe(topic) => {
                if self.topics.entry(subscriber).or_default().remove(&topic) {
                    self.remove(subscriber, &topic);
                }
            }
            Change::Leave => {
                for topic in self.topics.remove(&subscriber).unwrap_or_default() {
                    self.remove(subscriber, &topic);
                }
            }
        }
    }

    /// Queues a message for every subscription that it matches, and returns their number.
    pub(super) fn publish(
        &mut self,
        channel: &Bytes,
        message: &Bytes,
        about: Option<&(BucketId, Bytes)>,
    ) -> usize {
        if is_sentinel_channel(channel) {
            return 0;
        }
        let exact = self.channels.get(channel).map(|subscribers| (None, subscribers));
        let mut matching: Vec<_> = matching(&self.prefixes, &self.patterns, channel).collect();
        matching.order_by_key(|&(pattern, _)| pattern);
        let matching = matching.into_iter().map(|(pattern, all)| (Some(pattern), all));
        let mut receivers = 0;
        for (pattern, subscribers) in exact.into_iter().chain(matching) {
            receivers += subscribers.len();
            self.deliveries.push(Delivery {
                subscribers: subscribers.iter().copied().collect(),
                pattern: pattern.cloned(),
                channel: channel.clone(),
                message: message.clone(),
                about: about.cloned(),
            });
        }
        receivers
    }

    /// Whether the subscribers have already heard of an expiry. If not, remembers it.
    pub(super) fn repeats_expiry(&mut self, channel: &Bytes, message: &Bytes, at_ms: u64) -> bool {
        if self.receivers(channel) == 0 {
            return false;
        }
        let mut event = Fingerprint::default();
        for part in [&channel[..], message, &at_ms.to_le_bytes()] {
            event.add(part);
        }
        let (event, [newer, older]) = (event.finish(), &mut self.expiries);
        if newer.len() >= EXPIRIES_MAX {
            *older = std::mem::take(newer);
        }
        !newer.insert(event) || older.contains(&event)
    }

    /// The subscriptions that a message would match.
    pub(super) fn receivers(&self, channel: &Bytes) -> usize {
        let matching = matching(&self.prefixes, &self.patterns, channel);
        self.count(channel) + matching.map(|(_, subscribers)| subscribers.len()).sum::<usize>()
    }

    /// The subscribers of a channel, without those of patterns.
    pub(super) fn count(&self, channel: &Bytes) -> usize {
        self.channels.get(channel).map_or(0, BTreeSet::len)
    }

    /// The channels that have a subscriber and match the pattern, if there is one.
    pub(super) fn channels(&self, pattern: Option<&[u8]>) -> impl Iterator<Item = &Bytes> {
        let glob = pattern.map(Glob::new);
        let wants_sharded = pattern.is_some_and(is_sharded);
        let names = self.channels.keys().filter(move |name| is_sharded(name) == wants_sharded);
        names.filter(move |name| glob.as_ref().is_none_or(|glob| glob.matches(name)))
    }

    /// The patterns that have a subscriber.
    pub(super) fn patterns(&self) -> impl Iterator<Item = &Bytes> {
        self.patterns.keys()
    }

    /// All subscribers but the Sentinel clients, whose events come from their own node.
    pub(crate) fn subscribers(&self) -> Vec<Subscriber> {
        let is_sentinel =
            |all: &BTreeSet<Topic>| all.iter().all(|topic| is_sentinel_topic(topic.name()));
        let others = self.topics.iter().filter(|(_, all)| !is_sentinel(all));
        others.map(|(&subscriber, _)| subscriber).collect()
    }

    /// Ends the subscriptions of everyone who may have missed a message or got one out of order.
    pub(super) fn disconnect_all(&mut self) {
        for subscriber in self.subscribers() {
            self.change(subscriber, Change::Leave);
            self.disconnected.push(subscriber);
        }
    }

    pub(crate) fn take_deliveries(&mut self) -> Vec<Delivery> {
        std::mem::take(&mut self.deliveries)
    }

    fn remove(&mut self, subscriber: Subscriber, topic: &Topic) {
        self.grants.on_unsubscribe(topic);
        let was_last = |all: &mut BTreeSet<Subscriber>| all.remove(&subscriber) && all.is_empty();
        match topic {
            Topic::Channel(name) => {
                if self.channels.get_mut(name).is_some_and(was_last) {
                    self.channels.remove(name);
                }
            }
            Topic::Pattern(name) => {
                if self.patterns.get_mut(name).is_some_and(|(_, all)| was_last(all)) {
                    self.patterns.remove(name);
                    let prefix = prefix_of(name);
                    if self
                        .prefixes
                        .get_mut(&prefix)
                        .is_some_and(|all| all.remove(name) && all.is_empty())
                    {
                        self.prefixes.remove(&prefix);
                    }
                }
            }
        }
    }
}

fn prefix_of(pattern: &Bytes) -> Bytes {
    pattern.slice(..literal_bytes(pattern))
}

/// The patterns that have to be tried on a channel.
fn candidates<'a>(
    prefixes: &'a BTreeMap<Bytes, BTreeSet<Bytes>>,
    channel: &[u8],
) -> impl Iterator<Item = &'a Bytes> {
    prefixes_of(prefixes, channel).filter(|_| !is_sharded(channel)).flat_map(|(_, all)| all)
}

/// The patterns that match a channel, with their subscribers.
fn matching<'a>(
    prefixes: &'a BTreeMap<Bytes, BTreeSet<Bytes>>,
    patterns: &'a Patterns,
    channel: &[u8],
) -> impl Iterator<Item = (&'a Bytes, &'a BTreeSet<Subscriber>)> {
    candidates(prefixes, channel).filter_map(move |pattern| {
        let (glob, subscribers) = &patterns[pattern];
        glob.matches(channel).then_some((pattern, subscribers))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_tried_only_on_the_patterns_whose_prefix_it_has() {
        let mut all = Subscriptions::default();
        let special = ["*:x", "room:7:?", "room:[7]:x", "room\\:7:x", "room:7:x", "room:*:y"];
        let rooms = (0..3_000).map(|number| format!("room:{number}:*"));
        for (number, pattern) in (0..).zip(rooms.chain(special.map(String::from))) {
            all.change(Subscriber(number), Change::Subscribe(Topic::Pattern(pattern.into())));
        }
        let channel = Bytes::from("room:7:x");
        assert_eq!(candidates(&all.prefixes, &channel).count(), 7);
        assert_eq!(all.publish(&channel, &Bytes::new(), None), 6);
        assert!(all.take_deliveries().is_sorted_by_key(|delivery| delivery.pattern.clone()));
        (0..3_006).for_each(|number| all.change(Subscriber(number), Change::Leave));
        assert!(all.prefixes.is_empty());
    }
}
