//! Gossip state: the facts that each node publishes about itself reach every member without a
//! coordinator.
//!
//! Each node owns a small map from topics to facts, and gives every change a version. Facts are
//! sent oldest first; a message may be truncated but never has a gap. So a node that knows a peer
//! up to some version has the newest fact of every topic up to that version. Two nodes can
//! therefore find their differences from one number per member, and detect that there are none from
//! a single checksum. A restart begins a new generation, which replaces all the node's earlier
//! facts.
//!
//! Source: van Renesse, Dumitriu, Gough, Thomas, "Efficient Reconciliation and Flow Control for
//! Anti-Entropy Protocols" (Scuttlebutt), LADIS 2008; the initial checksum is ours.

use std::collections::BTreeMap;

use crate::causality::NodeId;
use crate::cluster::Hello;
use crate::cluster::membership::failure::suspicion::MemberVersion;
use crate::cluster::message::{Fact, GossipDelta, GossipVersion};
use crate::hash::PartitionId;
use crate::limits::PARTITIONS_MAX;
use crate::ordering::CollectMap;

/// The default interval between gossip rounds, in milliseconds.
pub const GOSSIP_MS_DEFAULT: u64 = 200;
/// The fanout of one round. With three, a fact reaches 100 nodes in about eight rounds.
pub(crate) const GOSSIP_PEERS: usize = 3;
/// Approximate limit on the facts in one message, in bytes. The rest goes with the next exchange.
const DELTA_BYTES_MAX: usize = 60 * 1024;
/// Approximate size of the per-node header in a message.
const HEADER_BYTES: usize = 32;
/// Longest address that a fact may hold, in bytes.
const ADDR_BYTES_MAX: usize = 300;

/// The gossip state of all members, including this node.
#[derive(Debug, Default)]
pub(crate) struct Facts {
    members: BTreeMap<NodeId, EndpointState>,
    sum: u64,
}

/// The facts that one node published in its latest generation.
#[derive(Debug)]
struct EndpointState {
    generation: u32,
    /// All facts up to this version are known.
    version: u64,
    facts: BTreeMap<Topic, (u64, Fact)>,
}

/// The key under which a fact is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Topic {
    Addresses,
    Layout,
    Incarnation,
    Left,
    Suspects(NodeId),
    Digest(PartitionId),
    Ring,
}

/// The new information in a gossip message from one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Learned {
    /// The members that are suspected, each with the suspected incarnation.
    pub(crate) suspected: Vec<(NodeId, MemberVersion)>,
    /// Digests of the clocks of partitions.
    pub(crate) digests: Vec<(PartitionId, u64)>,
    /// Whether anything other than a digest changed.
    pub(crate) others: bool,
}

impl Facts {
    /// A node's cluster address and client address.
    pub(crate) fn addresses(&self, node: NodeId) -> Option<(&str, &str)> {
        if let Fact::Addresses { cluster_addr, client_addr } =
            self.newest(node, Topic::Addresses)?
        {
            return Some((cluster_addr, client_addr));
        }
        None
    }

    /// A node's latest known generation and incarnation.
    pub(crate) fn member_version(&self, node: NodeId) -> MemberVersion {
        let newest = self.newest(node, Topic::Incarnation);
        let incarnation = if let Some(Fact::Incarnation(number)) = newest { *number } else { 0 };
        MemberVersion { generation: self.age(node).0, incarnation }
    }

    /// What a node last reported of its replicas, since its latest start.
    pub(crate) fn report(&self, node: NodeId) -> Option<&crate::cluster::ring::Report> {
        if let Fact::Ring(report) = self.newest(node, Topic::Ring)? { Some(report) } else { None }
    }

    /// The newest partition clock digests of each node.
    pub(crate) fn digests(&self) -> impl Iterator<Item = (NodeId, Vec<(PartitionId, u64)>)> {
        let digest = |(_, fact): &(u64, Fact)| {
            if let Fact::Digest { partition, clock } = *fact {
                Some((partition, clock))
            } else {
                None
            }
        };
        let of_node =
            move |state: &EndpointState| state.facts.values().filter_map(digest).collect();
        self.members.iter().map(move |(&node, state)| (node, of_node(state)))
    }

    /// Whether a node has said that it stops, and has not started since.
    pub(crate) fn has_left(&self, node: NodeId) -> bool {
        self.newest(node, Topic::Left).is_some()
    }

    /// Publishes a fact about this node, unless it is unchanged.
    pub(crate) fn publish(&mut self, me: NodeId, generation: u32, fact: Fact) {
        let topic = Topic::of(&fact);
        if self.newest(me, topic) == Some(&fact) {
            return;
        }
        let before = self.age(me);
        let state = self.members.entry(me).or_insert_with(|| EndpointState::new(generation));
        assert_eq!(state.generation, generation, "a node publishes in its own generation");
        state.version += 1;
        state.facts.insert(topic, (state.version, fact));
        self.update_checksum(me, before);
    }

    /// Records the addresses from a node's hello at version 0, so that any gossiped fact overrides
    /// them.
    pub(crate) fn on_hello(&mut self, hello: &Hello) -> Learned {
        let fact = Fact::Addresses {
            cluster_addr: hello.cluster_addr.clone(),
            client_addr: hello.client_addr.clone(),
        };
        let (node, generation) = (hello.node, hello.generation);
        if self.age(node).0 >= generation {
            return Learned::default();
        }
        self.learn(GossipDelta { node, generation, after: 0, upto: 0, facts: vec![(0, fact)] })
    }

    /// Merges facts received from another node.
    pub(crate) fn learn(&mut self, news: GossipDelta) -> Learned {
        let GossipDelta { node, generation, after, upto, facts } = news;
        let before = self.age(node);
        let is_old_generation = before.0 > generation;
        let has_hole = after > if before.0 == generation { before.1 } else { 0 };
        let is_valid = facts.iter().all(|(version, fact)| *version <= upto && is_valid(fact));
        if is_old_generation || has_hole || !is_valid {
            return Learned::default();
        }
        let state = self.members.entry(node).or_insert_with(|| EndpointState::new(generation));
        let mut learned = Learned::default();
        if state.generation < generation {
            *state = EndpointState::new(generation);
            learned.others = true;
        }
        for (version, fact) in facts {
            let topic = Topic::of(&fact);
            if state.facts.get(&topic).is_none_or(|(known, _)| *known < version) {
                learned.others |= !matches!(topic, Topic::Digest(_) | Topic::Ring);
                match fact {
                    Fact::Suspects { node, generation, incarnation } => {
                        learned.suspected.push((node, MemberVersion { generation, incarnation }));
                    }
                    Fact::Digest { partition, clock } => learned.digests.push((partition, clock)),
                    Fact::Addresses { .. }
                    | Fact::Layout { .. }
                    | Fact::Incarnation(_)
                    | Fact::Ring(_)
                    | Fact::Left => {}
                }
                state.facts.insert(topic, (version, fact));
            }
        }
        state.version = state.version.max(upto);
        self.update_checksum(node, before);
        learned
    }

    /// A checksum that is equal on all nodes with the same state.
    pub(crate) fn sum(&self) -> u64 {
        self.sum
    }

    /// The known generation and version of each node.
    pub(crate) fn versions(&self) -> Vec<GossipVersion> {
        let known = |(&node, state): (&NodeId, &EndpointState)| state.versions(node);
        self.members.iter().map(known).collect()
    }

    /// Given a peer's versions, returns the facts that it lacks and the nodes for which this node
    /// is behind.
    pub(crate) fn compare(
        &self,
        theirs: &[GossipVersion],
    ) -> (Vec<GossipDelta>, Vec<GossipVersion>) {
        let by_node: BTreeMap<NodeId, GossipVersion> =
            theirs.iter().map(|known| (known.node, *known)).collect_map();
        let nothing = |node| GossipVersion { node, generation: 0, version: 0 };
        let lacks = self
            .members
            .keys()
            .map(|&node| by_node.get(&node).copied().unwrap_or_else(|| nothing(node)));
        let mine = |node| {
            self.members.get(&node).map_or_else(|| nothing(node), |facts| facts.versions(node))
        };
        let behind = by_node.values().map(|theirs| (theirs, mine(theirs.node)));
        let behind = behind.filter(|(theirs, mine)| mine.age() < theirs.age());
        (self.deltas(lacks), behind.map(|(_, mine)| mine).collect())
    }

    /// The facts newer than these versions, as far as they fit in one message.
    pub(crate) fn deltas(
        &self,
        theirs: impl IntoIterator<Item = GossipVersion>,
    ) -> Vec<GossipDelta> {
        let mut room = DELTA_BYTES_MAX;
        let mut all = Vec::new();
        for known in theirs {
            let state = self.members.get(&known.node);
            let Some(state) = state.filter(|state| known.age() < state.versions(known.node).age())
            else {
                continue;
            };
            let news = state.since(known, &mut room);
            let is_truncated = news.upto < state.version;
            if news.upto > news.after || !is_truncated {
                all.push(news);
            }
            if is_truncated {
                break;
            }
        }
        all
    }

    /// Forgets every node for which `keeps` is false.
    pub(crate) fn retain(&mut self, keeps: impl Fn(NodeId) -> bool) {
        self.members.retain(|&node, _| keeps(node));
        let sums = self.members.iter().map(|(&node, state)| mix(node, state.versions(node).age()));
        self.sum = sums.fold(0, u64::wrapping_add);
    }

    fn newest(&self, node: NodeId, topic: Topic) -> Option<&Fact> {
        self.members.get(&node)?.facts.get(&topic).map(|(_, fact)| fact)
    }

    /// The known generation and version of a node; zeros if it is unknown.
    fn age(&self, node: NodeId) -> (u32, u64) {
        self.members.get(&node).map_or((0, 0), |state| state.versions(node).age())
    }

    fn update_checksum(&mut self, node: NodeId, before: (u32, u64)) {
        let now = mix(node, self.age(node));
        self.sum = self.sum.wrapping_sub(mix(node, before)).wrapping_add(now);
    }
}

impl EndpointState {
    fn new(generation: u32) -> Self {
        Self { generation, version: 0, facts: BTreeMap::new() }
    }

    fn versions(&self, node: NodeId) -> GossipVersion {
        GossipVersion { node, generation: self.generation, version: self.version }
    }

    /// The facts newer than `known`, oldest first, as far as they fit in `room`.
    fn since(&self, known: GossipVersion, room: &mut usize) -> GossipDelta {
        let after = if known.generation == self.generation { known.version } else { 0 };
        let is_first = known.generation != self.generation;
        let newer = self.facts.values().filter(|(version, _)| *version > after || is_first);
        let mut newer: Vec<&(u64, Fact)> = newer.collect();
        newer.sort_unstable_by_key(|(version, _)| *version);
        *room = room.saturating_sub(HEADER_BYTES);
        let mut facts = Vec::new();
        let mut upto = self.version;
        for state in newer {
            let Some(rest) = room.checked_sub(bytes_of(&state.1)) else {
                *room = 0;
                upto = facts.last().map_or(after, |(version, _)| *version);
                break;
            };
            *room = rest;
            facts.push(state.clone());
        }
        GossipDelta { node: known.node, generation: self.generation, after, upto, facts }
    }
}

impl GossipVersion {
    fn age(&self) -> (u32, u64) {
        (self.generation, self.version)
    }
}

impl Topic {
    fn of(fact: &Fact) -> Self {
        match fact {
            Fact::Addresses { .. } => Self::Addresses,
            Fact::Layout { .. } => Self::Layout,
            Fact::Incarnation(_) => Self::Incarnation,
            Fact::Left => Self::Left,
            Fact::Ring(_) => Self::Ring,
            Fact::Suspects { node, .. } => Self::Suspects(*node),
            Fact::Digest { partition, .. } => Self::Digest(*partition),
        }
    }
}

/// Hashes one node's generation and version to 64 bits, so that changes at two nodes do not cancel
/// out in the checksum. An unknown node, at (0, 0), contributes nothing.
fn mix(node: NodeId, (generation, version): (u32, u64)) -> u64 {
    if (generation, version) == (0, 0) {
        return 0;
    }
    let id = u64::from_le_bytes(*node.0.first_chunk().expect("a node id has 16 bytes"));
    let word = id ^ (u64::from(generation) << 32).wrapping_add(version);
    let word = (word ^ word >> 32).wrapping_mul(0xd6e8_feb8_6659_fd93);
    let word = (word ^ word >> 32).wrapping_mul(0xd6e8_feb8_6659_fd93);
    word ^ word >> 32
}

/// The approximate wire size of a fact.
fn bytes_of(fact: &Fact) -> usize {
    match fact {
        Fact::Addresses { cluster_addr, client_addr } => 8 + cluster_addr.len() + client_addr.len(),
        Fact::Layout { .. } => 48,
        Fact::Suspects { .. } => 32,
        Fact::Incarnation(_) | Fact::Left => 8,
        Fact::Digest { .. } => 18,
        Fact::Ring(report) => report.bytes(),
    }
}

/// Validates a fact received from the network.
fn is_valid(fact: &Fact) -> bool {
    match fact {
        Fact::Addresses { cluster_addr, client_addr } => {
            cluster_addr.len().max(client_addr.len()) <= ADDR_BYTES_MAX
        }
        Fact::Layout { .. } | Fact::Incarnation(_) | Fact::Left | Fact::Suspects { .. } => true,
        Fact::Digest { partition, .. } => partition.0 < PARTITIONS_MAX,
        Fact::Ring(report) => report.is_valid(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u16) -> NodeId {
        let mut node = NodeId::default();
        node.0[..2].copy_from_slice(&number.to_be_bytes());
        node
    }

    fn addresses(number: u16) -> Fact {
        let cluster_addr = format!("10.0.0.1:{number}");
        Fact::Addresses { cluster_addr, client_addr: String::from("10.0.0.1:1") }
    }

    fn digest(partition: u16, clock: u64) -> Fact {
        Fact::Digest { partition: PartitionId(partition), clock }
    }

    /// Simulates one exchange started by `one`. Returns the number of facts transferred.
    fn exchange(one: &mut Facts, other: &mut Facts) -> usize {
        if one.sum() == other.sum() {
            return 0;
        }
        let (news, behind) = one.compare(&other.versions());
        let there = news.iter().map(|news| news.facts.len()).sum::<usize>();
        for news in news {
            other.learn(news);
        }
        let back = other.deltas(behind);
        for news in &back {
            one.learn(news.clone());
        }
        there + back.iter().map(|news| news.facts.len()).sum::<usize>()
    }

    fn has_same_state(one: &Facts, other: &Facts) -> bool {
        let all = |facts: &Facts| -> Vec<(NodeId, Vec<(u64, Fact)>)> {
            let state = facts.members.iter();
            state.map(|(&node, state)| (node, state.facts.values().cloned().collect())).collect()
        };
        all(one) == all(other)
    }

    #[test]
    fn two_nodes_agree_after_bounded_exchanges_and_then_pass_nothing_on() {
        let (mut one, mut other) = (Facts::default(), Facts::default());
        for number in 0..200 {
            let holder = if number % 2 == 0 { &mut one } else { &mut other };
            holder.publish(node(number), 7, addresses(number));
            for partition in 0..64 {
                holder.publish(node(number), 7, digest(partition, u64::from(number)));
            }
        }
        let mut exchanges = 0;
        while exchange(&mut one, &mut other) > 0 {
            exchanges += 1;
        }
        // 100 nodes there and back, each with 65 facts of 18 bytes.
        assert_eq!(exchanges, 2, "a message holds about 60 KiB");
        assert!(has_same_state(&one, &other));
        assert_eq!(one.versions().len(), 200);
    }

    /// The central invariant: a node that knows a version has every fact up to it.
    #[test]
    fn no_fact_below_a_known_version_is_missed_under_message_faults() {
        let mut chance = 1_u64;
        let mut draw = |below: u64| {
            chance = chance.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (chance >> 33) % below
        };
        let mut all: Vec<Facts> = (0..4).map(|_| Facts::default()).collect();
        let mut late: Vec<(usize, GossipDelta)> = Vec::new();
        let mut generation = 1;
        for step in 0..20_000_u64 {
            if step % 1_500 == 0 {
                generation += 1;
                all[0] = Facts::default();
            }
            let partition = u16::try_from(draw(6)).unwrap();
            if draw(3) == 0 {
                all[0].publish(node(0), generation, digest(partition, step));
            }
            let (from, to) = (usize::try_from(draw(4)).unwrap(), usize::try_from(draw(4)).unwrap());
            for mut news in all[from].compare(&all[to].versions()).0 {
                // As if the message had been full.
                if draw(2) == 0 && news.facts.len() > 1 {
                    news.facts.truncate(1);
                    news.upto = news.facts[0].0;
                }
                late.push((to, news));
            }
            while !late.is_empty() && draw(3) > 0 {
                let at = usize::try_from(draw(late.len() as u64)).unwrap();
                let (to, news) = late[at].clone();
                if draw(2) == 0 {
                    late.swap_remove(at);
                }
                if to > 0 {
                    all[to].learn(news);
                }
            }
            late.truncate(50);
            let truth = &all[0].members.get(&node(0));
            for knower in &all[1..] {
                let Some((state, truth)) = knower.members.get(&node(0)).zip(*truth) else {
                    continue;
                };
                if state.generation != truth.generation {
                    continue;
                }
                for (topic, (version, fact)) in &truth.facts {
                    let known = state.facts.get(topic);
                    let is_known = known.is_some_and(|known| *known == (*version, fact.clone()));
                    assert!(*version > state.version || is_known, "{topic:?} at step {step}");
                }
            }
        }
    }

    #[test]
    fn a_new_generation_replaces_old_facts_and_an_old_one_is_ignored() {
        let mut known = Facts::default();
        let news = |generation, after, version, fact| GossipDelta {
            node: node(1),
            generation,
            after,
            upto: version,
            facts: vec![(version, fact)],
        };
        let learned = known.learn(news(1, 0, 4, digest(3, 9)));
        assert_eq!(learned.digests, [(PartitionId(3), 9)]);
        assert!(!learned.others, "a digest changes nothing that people see");
        let sum = known.sum();
        assert_eq!(known.learn(news(2, 3, 4, addresses(2))), Learned::default(), "it has a hole");
        assert_eq!(known.sum(), sum);
        assert!(known.learn(news(2, 0, 1, addresses(2))).others);
        assert_eq!(known.learn(news(1, 4, 5, addresses(1))), Learned::default());
        assert_eq!(known.addresses(node(1)).unwrap().0, "10.0.0.1:2");
        assert_ne!(known.sum(), sum);
    }

    /// An idle partition publishes a new digest after every write, and a year of that overflows 32
    /// bits.
    #[test]
    fn versions_continue_beyond_32_bits() {
        let (mut one, mut other) = (Facts::default(), Facts::default());
        one.publish(node(1), 7, digest(0, 1));
        one.members.get_mut(&node(1)).unwrap().version = u32::MAX.into();
        exchange(&mut one, &mut other);
        for clock in 2..5 {
            one.publish(node(1), 7, digest(0, clock));
            assert_eq!(exchange(&mut one, &mut other), 1);
            assert!(has_same_state(&one, &other));
        }
    }

    #[test]
    fn invalid_deltas_are_ignored() {
        let mut known = Facts::default();
        let long = Fact::Addresses { cluster_addr: "a".repeat(301), client_addr: String::new() };
        for fact in [long, digest(PARTITIONS_MAX, 1)] {
            let news = GossipDelta {
                node: node(1),
                generation: 1,
                after: 0,
                upto: 1,
                facts: vec![(1, fact)],
            };
            assert_eq!(known.learn(news), Learned::default());
        }
        assert_eq!(known.versions(), []);
    }
}
