//! Simulated peer connections: handshakes, frames and resets.
//!
//! Like a socket, a link belongs to one process incarnation at each end. Data for an unknown
//! connection is answered with a reset, as a kernel does, and a frame that does not parse closes
//! the link on both sides.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use peerage_core::causality::NodeId;
use peerage_core::cluster::message::CODE_STARTING;
use peerage_core::cluster::{self, Hello, Secret};
use peerage_core::wire::peer::{self, Frame};
use rand::RngExt as _;

use super::World;
use crate::machines::events::Handshake;
use crate::machines::network::Copies;
use crate::machines::process::place_of;
use crate::machines::{Env, Family, Hosts, Process, SimEvent, peer_auth};
use crate::scenario::Place;
use crate::trace::Lane;
use crate::trace::payload::{self, Details, Facts};

/// Interval between connection attempts.
const REDIAL_US: u64 = 100_000;

/// Random-stream keys for the cluster secret and for handshake nonces.
const SECRET: u64 = 0x5ec2_e700_0000_0000;
const NONCE: u64 = 0x0a0c_e000_0000_0000;

/// The peer connections of all hosts, indexed by place.
#[derive(Debug)]
pub(crate) struct Links {
    /// The open links, by peer.
    open: Vec<BTreeMap<Place, Link>>,
    /// The addresses that the process keeps dialling.
    dials: Vec<BTreeSet<String>>,
}

/// One end of a link.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Link {
    /// The incarnation of the process at the other end.
    pub(crate) pid: u64,
    /// The epoch in the peer's handshake.
    generation: u32,
    /// When the link was established at this end.
    since_us: u64,
    /// When the other end has established it too; nothing sent from here arrives earlier.
    complete_us: u64,
}

impl Link {
    /// Whether a reset from incarnation `pid`, sent at `sent_us`, refers to this link rather than
    /// an earlier one.
    pub(crate) fn matches_reset(&self, pid: u64, sent_us: u64) -> bool {
        self.pid == pid && self.since_us <= sent_us
    }
}

impl Links {
    pub(super) fn new(hosts: usize) -> Self {
        Self { open: vec![BTreeMap::new(); hosts], dials: vec![BTreeSet::new(); hosts] }
    }

    pub(crate) fn get(&self, place: Place, peer: Place) -> Option<&Link> {
        self.open[place].get(&peer)
    }

    /// Replaces the addresses that a process dials, and dials the new ones.
    pub(super) fn set_dials(
        &mut self,
        env: &mut Env,
        (place, pid): (Place, u64),
        addrs: BTreeSet<String>,
    ) {
        for addr in addrs.difference(&self.dials[place]).cloned() {
            env.schedule(1, SimEvent::Dial { place, pid, addr });
        }
        self.dials[place] = addrs;
    }

    /// Resets the links of a process that has ended.
    pub(super) fn close_all(&mut self, env: &mut Env, (place, pid): (Place, u64)) {
        self.dials[place].clear();
        for (peer, link) in std::mem::take(&mut self.open[place]) {
            reset(env, peer, link.pid, place, pid);
        }
    }

    /// Sends a frame to a node, if there is a link.
    pub(crate) fn send(
        &self,
        env: &mut Env,
        hosts: &Hosts,
        place: Place,
        to: NodeId,
        mut bytes: Bytes,
    ) {
        let Some((to, link)) = self.linked(hosts, place, to) else { return };
        env.tally.messages += peer::bundle_len(&bytes).map_or(1, u64::from);
        env.tally.bytes += bytes.len() as u64;
        let pids = (hosts[place].pid, link.pid);
        let opens_us = link.complete_us.saturating_sub(env.now_us);
        let copies = pass(env, place, to, bytes.len());
        let cut = !env.network.passes(place, to);
        env.keep(Lane::Node(place), "send", || payload::sent(&bytes, to, copies.len(), cut));
        for (left, copy) in (0..copies.len()).rev().zip(copies.iter()) {
            // The last copy takes the original buffer.
            let mut bytes = if left == 0 { std::mem::take(&mut bytes) } else { bytes.clone() };
            if copy.cut_short {
                env.books.inject("cut_short", true);
                // The rest never arrives, so the receiver drops the connection.
                bytes.truncate(bytes.len() / 2);
            }
            if let Some(bit) = copy.flipped_bit.filter(|bit| *bit / 8 < bytes.len() as u64) {
                let mut damaged = BytesMut::from(bytes.as_ref());
                let byte = usize::try_from(bit / 8).expect("a frame fits memory");
                damaged[byte] ^= 1 << (bit % 8);
                bytes = damaged.freeze();
            }
            let delay_us = copy.delay_us.max(opens_us);
            env.schedule(delay_us, SimEvent::Frame { place: to, from: place, pids, bytes });
        }
    }

    /// Finds the link from `place` to a node. With a cloned directory, two hosts have the same node
    /// id.
    fn linked(&self, hosts: &Hosts, place: Place, node: NodeId) -> Option<(Place, Link)> {
        let links = &self.open[place];
        let usual = hosts.places.get(&node).and_then(|to| links.get_key_value(to));
        let is_node = |to: &Place| hosts[*to].node == node;
        let found = usual.filter(|(to, _)| is_node(to));
        found.or_else(|| links.iter().find(|(to, _)| is_node(to))).map(|(to, link)| (*to, *link))
    }

    /// Dials an address and schedules the next attempt.
    pub(super) fn on_dial(
        &self,
        env: &mut Env,
        hosts: &Hosts,
        (place, pid): (Place, u64),
        addr: String,
    ) {
        if !hosts.is_alive(place, pid) || !self.dials[place].contains(&addr) {
            return;
        }
        let mut rng = env.rng_now(Family::Process, place, REDIAL_US);
        let pause = rng.random_range(REDIAL_US / 2..REDIAL_US * 2);
        let hello = self.hello_to(hosts, place, &addr);
        env.schedule(pause, SimEvent::Dial { place, pid, addr });
        if let Some((to, hello)) = hello {
            greet(env, (place, pid), None, to, hello);
        }
    }

    /// The first handshake message for an address, if a host is there and there is no link yet.
    fn hello_to(&self, hosts: &Hosts, place: Place, addr: &str) -> Option<(Place, Handshake)> {
        let to = place_of(addr).filter(|&to| to < hosts.len())?;
        if self.open[place].contains_key(&to) {
            return None;
        }
        let bytes = hosts[place].process.as_ref()?.greeting()?;
        Some((to, Handshake::Hello(addr.to_owned(), bytes)))
    }
}

/// What a process hears of its links.
impl World {
    /// Delivers a frame, which is addressed from one process incarnation to another. A frame for an
    /// earlier incarnation is dropped. Otherwise, without a remembered request id, a coordinator
    /// could apply a write that it refused before it crashed.
    pub(super) fn on_frame(
        &mut self,
        place: Place,
        from: Place,
        (from_pid, to_pid): (u64, u64),
        bytes: Bytes,
    ) {
        let pid = self.hosts[place].pid;
        let is_linked = self.links.open[place].contains_key(&from);
        if !self.hosts.is_alive(place, to_pid) || !is_linked {
            let facts = Facts::Arrived { from, heard: false };
            self.env.keep(Lane::Node(place), "unheard", || Details { facts, ..Details::default() });
            // Reset the connection, as a kernel does for data on an unknown connection.
            return reset(&mut self.env, from, from_pid, place, to_pid);
        }
        self.env.note(place, "frame", &bytes);
        let facts = Facts::Arrived { from, heard: true };
        self.env.trace.explain(|| Details { facts, ..Details::default() });
        let node = self.hosts[from].node;
        let mut understood = true;
        self.with(place, |process, now, out| understood = process.on_frame(now, node, bytes, out));
        if !understood {
            self.unlink(place, from);
            reset(&mut self.env, from, from_pid, place, pid);
        }
    }

    /// A node closes its end of a link.
    pub(super) fn close_link(&mut self, place: Place, node: NodeId) {
        if let Some((peer, link)) = self.links.linked(&self.hosts, place, node) {
            let pid = self.hosts[place].pid;
            self.unlink(place, peer);
            reset(&mut self.env, peer, link.pid, place, pid);
        }
    }

    pub(crate) fn unlink(&mut self, place: Place, from: Place) {
        if self.links.open[place].remove(&from).is_some() {
            let node = self.hosts[from].node;
            self.env.note(place, "link down", &from.to_le_bytes());
            self.control(place, cluster::Input::LinkDown { node });
        }
    }

    fn link(&mut self, place: Place, to: Place, link: Link, hello: Hello, dialed: Option<String>) {
        let known = self.links.open[place].get(&to);
        if known.is_some_and(|known| known.pid >= link.pid) {
            return;
        }
        if known.is_some() {
            self.unlink(place, to);
        }
        // Keep one link per node id, to the host that started last.
        let is_same = |at: Place| at != to && self.hosts[at].node == hello.node;
        let mut links = self.links.open[place].iter();
        if let Some((at, rival)) = links.find(|(at, _)| is_same(**at)).map(|(at, it)| (*at, *it)) {
            if rival.generation > link.generation {
                return;
            }
            let pid = self.hosts[place].pid;
            self.unlink(place, at);
            reset(&mut self.env, at, rival.pid, place, pid);
        }
        self.links.open[place].insert(to, link);
        self.env.note(place, "link up", &to.to_le_bytes());
        self.control(place, cluster::Input::LinkUp { hello, dialed });
    }

    pub(super) fn on_greeting(
        &mut self,
        place: Place,
        pid: Option<u64>,
        from: Place,
        from_pid: u64,
        step: Handshake,
    ) {
        let own = (place, self.hosts[place].pid);
        if self.hosts[place].process.is_none() {
            if let Handshake::Hello(addr, _) = step {
                let reason = String::from("connection refused");
                self.control(from, cluster::Input::DialFailed { addr, reason });
            }
            return;
        }
        if pid.is_some_and(|pid| pid != own.1) {
            return;
        }
        match step {
            Handshake::Hello(addr, bytes) => {
                let Some(hello) = hello_of(&bytes) else { return };
                let mine = self.hosts[place].process.as_ref().and_then(Process::greeting);
                if let Some(mine) = mine.as_ref().and_then(hello_of) {
                    prove(&self.env, place, from, &hello, &mine);
                }
                let answer = self.admit(place, &hello, None);
                let answer = answer.and_then(|()| mine.ok_or_else(starting));
                greet(&mut self.env, own, Some(from_pid), from, Handshake::Back(addr, answer));
            }
            Handshake::Back(addr, Err(refusal)) => {
                self.control(place, cluster::Input::Refused { dialed: Some(addr), refusal });
            }
            Handshake::Back(addr, Ok(bytes)) => {
                let Some(hello) = hello_of(&bytes) else { return };
                if self.admit(place, &hello, Some(addr.clone())).is_ok() {
                    let mine = self.hosts[place].process.as_ref().and_then(Process::greeting);
                    let Some(mine) = mine else { return };
                    let complete_us =
                        greet(&mut self.env, own, Some(from_pid), from, Handshake::Done(mine));
                    let (pid, generation) = (from_pid, hello.generation);
                    let link = Link { pid, generation, since_us: self.env.now_us, complete_us };
                    self.link(place, from, link, hello, Some(addr));
                }
            }
            Handshake::Done(bytes) => {
                let Some(hello) = hello_of(&bytes) else { return };
                let (pid, generation, now_us) = (from_pid, hello.generation, self.env.now_us);
                let link = Link { pid, generation, since_us: now_us, complete_us: now_us };
                self.link(place, from, link, hello, None);
            }
        }
    }

    fn admit(
        &mut self,
        place: Place,
        hello: &Hello,
        dialed: Option<String>,
    ) -> Result<(), cluster::Refusal> {
        let mut admitted = Ok(());
        self.with(place, |process, now, out| {
            admitted = process.admit(now, hello, dialed, out);
        });
        admitted
    }
}

/// Decides the delay, loss and duplication of a message of this size.
fn pass(env: &mut Env, from: Place, to: Place, bytes: usize) -> Copies {
    let what = ((to as u64) << 32) | bytes as u64;
    let mut rng = env.rng_now(Family::Network, from, what);
    env.network.send(from, to, bytes, env.now_us, &mut rng)
}

/// Sends `place` a reset for its link to `from`; the network may lose it.
fn reset(env: &mut Env, place: Place, pid: u64, from: Place, from_pid: u64) {
    if let Some(copy) = pass(env, from, place, 0).first() {
        let sent_us = env.now_us;
        let reset = SimEvent::Reset { place, pid, from, from_pid, sent_us };
        env.schedule(copy.delay_us, reset);
    }
}

/// Sends a handshake message. Returns its arrival time, or the current time if it is lost.
fn greet(
    env: &mut Env,
    (from, from_pid): (Place, u64),
    pid: Option<u64>,
    place: Place,
    step: Handshake,
) -> u64 {
    let delay_us = if from == place {
        Some(1)
    } else {
        let copies = pass(env, from, place, 100);
        copies.first().map(|copy| copy.delay_us)
    };

    if let Some(delay_us) = delay_us {
        let step = Box::new(step);
        env.schedule(delay_us, SimEvent::Greeting { place, pid, from, from_pid, step });
    }
    env.now_us + delay_us.unwrap_or(0)
}

/// Both ends prove that they hold the cluster secret.
fn prove(env: &Env, place: Place, from: Place, dialler: &Hello, answerer: &Hello) {
    let secret = Secret::new(env.rng.at(Family::Process, 0, 0, SECRET).random());
    let what = NONCE ^ from as u64;
    let mut rng = env.rng_now(Family::Process, place, what);
    peer_auth::pass(&secret, dialler, answerer, &mut rng);
}

fn hello_of(bytes: &Bytes) -> Option<Hello> {
    let mut buffer = BytesMut::from(bytes.as_ref());
    match peer::decode(&mut buffer) {
        Ok(Some(Frame::Hello(greeting) | Frame::HelloAck(greeting))) => Some(greeting.hello),
        Ok(Some(Frame::Refusal(_) | Frame::Cluster(_) | Frame::Shard(_)) | None) | Err(_) => None,
    }
}

fn starting() -> cluster::Refusal {
    let text = String::from("the node is still reading its log");
    cluster::Refusal { code: String::from(CODE_STARTING), text }
}

#[cfg(test)]
mod tests {
    use crate::scenario::Scenario;
    use crate::scenario::options::Options;
    use crate::world::World;

    /// Frames must not overtake the handshake that completes their link. Otherwise the receiver
    /// resets the unknown link, the reset closes the next link, and links keep flapping.
    #[test]
    fn links_stay_up_when_messages_are_reordered() {
        for seed in 0..8 {
            let mut options = Options::calm(seed);
            (options.network.delay_min_us, options.network.delay_max_us) = (100, 100_000);
            let mut world = World::new(Scenario::of("slow ways", options), true);
            world.run_until(10_000_000);
            let downs = world.env.trace.events().iter().filter(|event| event.kind == "link down");
            assert_eq!(downs.count(), 0, "seed {seed}");
        }
    }
}
