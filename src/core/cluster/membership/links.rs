//! The local failure detector: per-link heartbeats that tell which nodes this node can reach.
//!
//! A closed link makes its node unreachable at once. On an open link, each node sends `Ping` every
//! 250 ms, and a peer that is silent for a second is unreachable until it answers. So a dead node
//! delays a request by at most about 1.3 s, and 2 s after its death no request waits for it.
//! Verdicts are local: two nodes may disagree about a third, and each routes by its own view
//! (Dynamo, section 4.8.3). With more than [`PINGS_MAX`] links, pings go round-robin, so 1,000
//! silent links are detected within four seconds; closed links are still noticed at once.
//!
//! A peer in another site may be silent for two round trips longer, because that is what the
//! retransmission of one lost packet takes.
//!
//! A link that stays silent for [`RESET_MS`] is closed and redialled, because after a long network
//! partition TCP may take minutes to retransmit.
//!
//! If this process itself was paused, the silence during the pause does not count against its
//! peers.

use std::collections::BTreeMap;

use super::round_trips::RoundTrips;
use crate::causality::NodeId;
use crate::cluster::message::Hello;
use crate::cluster::{ClusterId, Message};
use crate::marks::sometimes;
use crate::time::Mono;

/// The heartbeat interval per link, in milliseconds.
pub(crate) const PING_INTERVAL_MS: u64 = 250;
/// Silence after which a node is unreachable, in milliseconds. Together with the interval, it
/// leaves 250 ms of the 1.5 s by which a dead node may delay a request.
pub(crate) const SILENCE_MS_MAX: u64 = 1_000;
/// Silence after which a link is closed and redialled, in milliseconds.
const RESET_MS: u64 = 5_000;
/// The time in which gossip confirms that a node is stopping, in milliseconds.
const LEAVING_MS: u64 = 3_000;
/// Maximum pings per interval.
const PINGS_MAX: usize = 100;
/// Silence after which this node no longer vouches for a peer in an indirect probe, in
/// milliseconds.
const HEARD_MS_MAX: u64 = 500;
/// A step that is later than this many milliseconds means that this process was paused.
const STALL_MS: u64 = 250;

/// A node with at least one open link.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) hello: Hello,
    /// The peer's latest reported cluster; its hello may be outdated.
    pub(crate) cluster: Option<ClusterId>,
    /// The peer is a member and has said that this node is not.
    pub(crate) omits_this_node: bool,
    /// Since when a ping has been unanswered.
    unanswered_since: Option<Mono>,
    last_ping: u64,
    silent: bool,
    /// When the peer announced that it is about to stop.
    leaving: Option<Mono>,
}

impl Peer {
    pub(crate) fn is_reachable(&self) -> bool {
        !self.silent && self.leaving.is_none()
    }
}

/// The result of one heartbeat check.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HeartbeatCheck {
    /// A peer has become unreachable.
    pub(crate) has_lost: bool,
    /// How long this process was paused, in milliseconds; 0 if it ran on time.
    pub(crate) paused_ms: u64,
}

/// The heartbeat state of all links.
#[derive(Debug)]
pub(crate) struct Links {
    peers: BTreeMap<NodeId, Peer>,
    next_ping: Mono,
    /// The last node pinged, for round-robin.
    cursor: Option<NodeId>,
    seq: u64,
    seen: Mono,
    /// When the next ping or timeout is due; `None` without links. Cached and recomputed when a
    /// link changes, because most steps do not involve links.
    due: Option<Mono>,
    /// A lower bound on the start of every ongoing silence.
    oldest_unanswered: Option<Mono>,
    round_trips: RoundTrips,
}

impl Links {
    pub(crate) fn new(now: Mono, first_seq: u64) -> Self {
        Self {
            peers: BTreeMap::new(),
            next_ping: now,
            cursor: None,
            seq: first_seq,
            seen: now,
            due: None,
            oldest_unanswered: None,
            round_trips: RoundTrips::default(),
        }
    }

    pub(crate) fn round_trips(&self) -> &RoundTrips {
        &self.round_trips
    }

    pub(crate) fn set_round_trips(&mut self, round_trips: RoundTrips) {
        self.round_trips = round_trips;
        self.update_deadlines();
    }

    pub(crate) fn peer(&self, node: NodeId) -> Option<&Peer> {
        self.peers.get(&node)
    }

    pub(crate) fn peer_mut(&mut self, node: NodeId) -> Option<&mut Peer> {
        self.peers.get_mut(&node)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (NodeId, &Peer)> {
        self.peers.iter().map(|(&node, peer)| (node, peer))
    }

    pub(crate) fn reaches(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(Peer::is_reachable)
    }

    /// Whether a node has answered very recently, which is stricter than being reachable.
    pub(crate) fn hears(&self, node: NodeId, now: Mono) -> bool {
        let is_overdue =
            |since| now.ms_since(since) >= HEARD_MS_MAX + self.round_trips.allowance_ms(node);
        let peer = self.peers.get(&node).filter(|peer| peer.is_reachable());
        peer.is_some_and(|peer| !peer.unanswered_since.is_some_and(is_overdue))
    }

    /// Allocates a sequence number for a ping or probe.
    pub(crate) fn next_seq(&mut self) -> u64 {
        self.seq += 1;
        self.seq
    }

    /// Marks a node reachable after a handshake. A hello from an older generation is ignored. A
    /// second link in the same generation says nothing about the first, which is the one in use.
    pub(crate) fn on_up(&mut self, hello: Hello) {
        if let Some(known) = self.peers.get_mut(&hello.node) {
            if known.hello.generation == hello.generation {
                known.cluster = hello.cluster.or(known.cluster);
                known.hello = hello;
                return;
            }
            if known.hello.generation > hello.generation {
                return;
            }
        }
        let peer = Peer {
            cluster: hello.cluster,
            omits_this_node: false,
            unanswered_since: None,
            last_ping: 0,
            silent: false,
            leaving: None,
            hello,
        };
        self.peers.insert(peer.hello.node, peer);
        self.update_deadlines();
    }

    /// Removes a node whose last link closed. Returns whether it was known.
    pub(crate) fn on_down(&mut self, node: NodeId) -> bool {
        let was_known = self.peers.remove(&node).is_some();
        self.update_deadlines();
        was_known
    }

    /// Records that a node is about to stop. Returns whether it is linked.
    pub(crate) fn on_leaving(&mut self, node: NodeId, now: Mono) -> bool {
        self.peers.get_mut(&node).map(|peer| peer.leaving = Some(now)).is_some()
    }

    /// Forgets an old announcement of a stop, for a node that answers and whose gossip does not
    /// confirm it: the message names no generation, and may come late from the process before.
    /// Returns whether there was one.
    pub(crate) fn forget_leaving(&mut self, node: NodeId, now: Mono) -> bool {
        let leaving = self.peers.get_mut(&node).map(|peer| &mut peer.leaving);
        leaving
            .and_then(|leaving| leaving.take_if(|since| now.ms_since(*since) >= LEAVING_MS))
            .is_some()
    }

    /// Records that a member of `cluster` does not list this node. Returns whether it is linked.
    pub(crate) fn on_not_listed(&mut self, node: NodeId, cluster: ClusterId) -> bool {
        let Some(peer) = self.peers.get_mut(&node) else { return false };
        (peer.cluster, peer.omits_this_node) = (Some(cluster), true);
        true
    }

    /// Handles a ping response. Returns whether the node became reachable.
    pub(crate) fn on_ack(&mut self, node: NodeId, seq: u64, now: Mono) -> bool {
        let Some(peer) = self.peers.get_mut(&node) else { return false };
        // If this answers an earlier ping, the later ones count as unanswered from now on.
        let oldest_unanswered = peer.unanswered_since;
        peer.unanswered_since = (seq != peer.last_ping).then_some(now);
        let was_silent = peer.silent;
        sometimes!("a suspected member answered again", was_silent);
        peer.silent = false;
        // The next deadline is the next ping, unless it was this node's timeout.
        let silence_ms = silence_ms(&self.round_trips, node);
        let was_next =
            oldest_unanswered.is_some_and(|since| Some(since.plus_ms(silence_ms)) <= self.due);
        if was_next {
            self.update_deadlines();
        }
        was_silent
    }

    /// Sends the pings that are due and marks silent peers unreachable.
    pub(crate) fn on_tick(
        &mut self,
        now: Mono,
        mut send: impl FnMut(NodeId, Message),
    ) -> HeartbeatCheck {
        if self.due.is_some_and(|due| now < due) {
            self.seen = now;
            return HeartbeatCheck::default();
        }
        let expected = self.due.unwrap_or(now).max(self.seen);
        let late_ms = Some(now.ms_since(expected)).filter(|&late_ms| late_ms > STALL_MS);
        if let Some(late_ms) = late_ms {
            sometimes!("a paused node extended its peers' timeouts");
            for peer in self.peers.values_mut() {
                peer.unanswered_since = peer.unanswered_since.map(|since| since.plus_ms(late_ms));
            }
        }
        self.seen = now;
        if now >= self.next_ping {
            self.next_ping = now.plus_ms(PING_INTERVAL_MS);
            let seq = self.next_seq();
            for node in self.next_targets() {
                let peer = self.peers.get_mut(&node).expect("only peers have a turn");
                peer.last_ping = seq;
                peer.unanswered_since = peer.unanswered_since.or(Some(now));
                send(node, Message::Ping { seq });
            }
        }
        let mut has_lost = false;
        for (&node, peer) in &mut self.peers {
            let silence_ms = silence_ms(&self.round_trips, node);
            let is_overdue =
                peer.unanswered_since.is_some_and(|since| now.ms_since(since) >= silence_ms);
            has_lost |= is_overdue && !peer.silent;
            peer.silent |= is_overdue;
        }
        self.update_deadlines();
        HeartbeatCheck { has_lost, paused_ms: late_ms.unwrap_or(0) }
    }

    /// The nodes whose links have been silent for so long that they must be closed.
    pub(crate) fn take_dead(&mut self, now: Mono) -> Vec<NodeId> {
        let mut dead = Vec::new();
        if self.oldest_unanswered.is_none_or(|since| now.ms_since(since) < RESET_MS) {
            return dead;
        }
        for (&node, peer) in &mut self.peers {
            if peer.unanswered_since.is_some_and(|since| now.ms_since(since) >= RESET_MS) {
                sometimes!("a dead link was closed");
                // If the link survives, report it again only after another full period.
                peer.unanswered_since = Some(now);
                dead.push(node);
            }
        }
        self.update_deadlines();
        dead
    }

    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.due
    }

    /// Recomputes the cached deadlines. Every change that may affect them ends with this call.
    fn update_deadlines(&mut self) {
        self.due = (!self.peers.is_empty()).then_some(self.next_ping);
        self.oldest_unanswered = None;
        for (&node, peer) in &self.peers {
            let Some(since) = peer.unanswered_since else { continue };
            self.oldest_unanswered =
                Some(self.oldest_unanswered.map_or(since, |oldest| oldest.min(since)));
            if !peer.silent {
                let silence_ms = silence_ms(&self.round_trips, node);
                self.due = self.due.map(|due| due.min(since.plus_ms(silence_ms)));
            }
        }
    }

    fn next_targets(&mut self) -> Vec<NodeId> {
        let after = self.cursor.filter(|_| self.peers.len() > PINGS_MAX);
        let later = self.peers.keys().filter(|&&node| after.is_none_or(|after| node > after));
        let earlier = self.peers.keys().filter(|&&node| after.is_some_and(|after| node <= after));
        let turn: Vec<NodeId> = later.chain(earlier).copied().take(PINGS_MAX).collect();
        self.cursor = turn.last().copied();
        turn
    }
}

/// The silence after which a node is unreachable, in milliseconds.
fn silence_ms(round_trips: &RoundTrips, node: NodeId) -> u64 {
    SILENCE_MS_MAX + 2 * round_trips.allowance_ms(node)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::tests::hello_of;

    /// Links to this many nodes at 0 ms.
    fn links(count: usize) -> Links {
        let mut links = Links::new(Mono(0), 0);
        for index in 0..count {
            links.on_up(hello_of(index));
        }
        links
    }

    #[test]
    fn a_node_in_another_site_may_be_silent_for_two_round_trips_longer() {
        let (mut links, [near, far]) = (links(2), [0, 1].map(|index| hello_of(index).node));
        links.set_round_trips([(far, 200)].into_iter().collect());
        let mut lost = BTreeMap::new();
        for ms in (0..2_000).step_by(10) {
            links.on_tick(Mono(0).plus_ms(ms), |_, _| {});
            for node in [near, far].into_iter().filter(|&node| !links.reaches(node)) {
                lost.entry(node).or_insert(ms);
            }
        }
        assert_eq!((lost[&near], lost[&far]), (1_000, 1_500));
    }

    /// Steps every 10 ms; the nodes in `answering` acknowledge at once.
    fn run(links: &mut Links, from_ms: u64, to_ms: u64, answering: &[NodeId]) {
        for ms in (from_ms..to_ms).step_by(10) {
            let now = Mono(0).plus_ms(ms);
            let mut asked = Vec::new();
            links.on_tick(now, |node, message| asked.push((node, message)));
            for (node, message) in asked {
                let Message::Ping { seq } = message else { panic!("only pings are sent") };
                if answering.contains(&node) {
                    links.on_ack(node, seq, now);
                }
            }
        }
    }

    fn reachable(links: &Links) -> usize {
        links.iter().filter(|(_, peer)| peer.is_reachable()).count()
    }

    #[test]
    fn silence_of_a_second_is_noticed_and_one_answer_ends_it() {
        let mut links = links(2);
        let nodes: Vec<NodeId> = links.iter().map(|(node, _)| node).collect();
        run(&mut links, 0, 5_000, &nodes);
        assert_eq!(reachable(&links), 2);
        run(&mut links, 5_000, 5_900, &nodes[..1]);
        assert_eq!(reachable(&links), 2);
        run(&mut links, 5_900, 6_300, &nodes[..1]);
        assert_eq!(reachable(&links), 1);
        assert!(!links.reaches(nodes[1]));
        run(&mut links, 6_300, 6_600, &nodes);
        assert_eq!(reachable(&links), 2);
    }

    #[test]
    fn a_node_that_answers_in_time_stays_reachable() {
        let mut links = links(1);
        // Each ping is late, so the next one would come after the timeout.
        let mut asked = 0;
        for ms in (0..=900).step_by(30) {
            links.on_tick(Mono(0).plus_ms(ms), |_, message| {
                let Message::Ping { seq } = message else { panic!("only pings are sent") };
                asked = seq;
            });
        }
        assert_eq!(links.deadline(), Some(Mono(0).plus_ms(1_000)));
        links.on_ack(hello_of(0).node, asked, Mono(0).plus_ms(900));
        assert_eq!(links.deadline(), Some(Mono(0).plus_ms(1_060)));
    }

    #[test]
    fn a_local_pause_marks_no_peer_unreachable() {
        let mut links = links(2);
        let nodes: Vec<NodeId> = links.iter().map(|(node, _)| node).collect();
        run(&mut links, 0, 1_000, &nodes);
        run(&mut links, 1_000, 1_300, &[]);
        // Paused for ten seconds with a ping outstanding.
        run(&mut links, 11_300, 11_320, &[]);
        assert_eq!(reachable(&links), 2);
        run(&mut links, 11_320, 12_600, &[]);
        assert_eq!(reachable(&links), 0);
    }

    #[test]
    fn many_links_are_pinged_round_robin() {
        let mut links = links(120);
        let nodes: Vec<NodeId> = links.iter().map(|(node, _)| node).collect();
        run(&mut links, 0, 10_000, &nodes);
        assert_eq!(reachable(&links), 120);
        run(&mut links, 10_000, 12_000, &nodes[..119]);
        assert_eq!(reachable(&links), 119);
    }

    #[test]
    fn a_dead_link_is_closed_once_per_period() {
        let mut links = links(1);
        run(&mut links, 0, 4_900, &[]);
        assert_eq!(links.take_dead(Mono(0).plus_ms(4_900)), []);
        assert_eq!(links.take_dead(Mono(0).plus_ms(5_000)).len(), 1);
        assert_eq!(links.take_dead(Mono(0).plus_ms(5_100)), []);
    }

    #[test]
    fn a_hello_of_an_older_generation_is_ignored() {
        let mut links = links(1);
        let hello = hello_of(0);
        links.on_up(Hello { generation: hello.generation - 1, name: String::from("old"), ..hello });
        assert_eq!(links.peer(hello_of(0).node).unwrap().hello, hello_of(0));
    }
}
