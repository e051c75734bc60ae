//! The RESP connections of racers, probers and subscribers.
//!
//! A client sends a pipeline and is woken whenever replies arrive. It must also poll on a timer,
//! because nothing wakes it when its node dies or stays silent.

pub(super) mod replies;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::Range;

use bytes::Bytes;

use super::Options;
use super::world::network::Place;
use super::world::{Happening, World};
use replies::Reply;

/// After this long without all its replies, a client hangs up.
const TIMEOUT_US: u64 = 10_000_000;

/// The arguments of one command.
pub(super) type Words = Vec<String>;

/// What each connection has received and not yet read.
#[derive(Debug, Default)]
pub(super) struct Inboxes(BTreeMap<usize, Inbox>);

#[derive(Debug, Default)]
struct Inbox {
    replies: Vec<Reply>,
    expected: usize,
    sent_us: u64,
}

/// The state of the last pipeline of a connection.
#[derive(Debug)]
pub(super) enum Poll {
    Waiting,
    Answered(Vec<Reply>),
    /// The connection is closed, and the outcome unknown.
    Lost,
}

/// The connections of each kind of client, by their indexes among all clients.
#[derive(Clone, Debug)]
pub(super) struct Connections {
    pub(super) racers: Range<usize>,
    pub(super) probers: Range<usize>,
    /// The publisher, and then the subscribers.
    pub(super) pubsub: Range<usize>,
}

impl Connections {
    pub(super) fn new(first: usize, options: &Options) -> Self {
        let extras = &options.log.extras;
        let racers = first..first + usize::from(extras.racers);
        let probers = racers.end..racers.end + usize::from(extras.probers);
        let pubsub = usize::from(extras.subscribers) + usize::from(extras.subscribers > 0);
        Self { pubsub: probers.end..probers.end + pubsub, racers, probers }
    }

    pub(super) fn all(&self) -> Range<usize> {
        self.racers.start..self.pubsub.end
    }
}

/// Splits a command at its spaces.
pub(super) fn words(line: &str) -> Words {
    line.split(' ').map(String::from).collect()
}

impl World {
    /// Sends a pipeline to a node. Returns `false` if the node accepts no connection.
    pub(super) fn send_resp(&mut self, client: usize, via: Place, commands: &[Words]) -> bool {
        self.connect(client, Some(via));
        let Some((place, life)) = self.clients[client].connected else { return false };
        let mut text = String::new();
        for words in commands {
            write!(text, "*{}\r\n", words.len()).expect("a string takes any text");
            for word in words {
                write!(text, "${}\r\n{word}\r\n", word.len()).expect("a string takes any text");
            }
        }
        let (session, bytes) = (self.clients[client].session, Bytes::from(text));
        let arrival = Happening::ToNode { place, life, client, session, bytes };
        self.schedule(self.wire_us(client), arrival);
        let inbox = Inbox { replies: Vec::new(), expected: commands.len(), sent_us: self.now_us };
        self.inboxes.0.insert(client, inbox);
        true
    }

    /// Takes the bytes that a node writes to a client, if that is one of these.
    pub(super) fn receive_resp(&mut self, client: usize, bytes: &[u8]) -> bool {
        let Some(inbox) = self.inboxes.0.get_mut(&client) else { return false };
        inbox.replies.extend(replies::parse(bytes));
        if inbox.replies.len() >= inbox.expected {
            self.schedule(self.wire_us(client), Happening::Client { client });
        }
        true
    }

    /// Takes the replies to the last pipeline, if all have arrived.
    pub(super) fn poll_resp(&mut self, client: usize) -> Poll {
        let is_connected = self.is_connected(client);
        let inbox = self.inboxes.0.entry(client).or_default();
        if inbox.replies.len() >= inbox.expected {
            Poll::Answered(std::mem::take(&mut inbox.replies))
        } else if is_connected && self.now_us - inbox.sent_us < TIMEOUT_US {
            Poll::Waiting
        } else {
            self.hang_up_resp(client);
            Poll::Lost
        }
    }

    /// Takes whatever has arrived on a connection.
    pub(super) fn drain_resp(&mut self, client: usize) -> Vec<Reply> {
        let inbox = self.inboxes.0.get_mut(&client);
        inbox.map(|inbox| std::mem::take(&mut inbox.replies)).unwrap_or_default()
    }

    pub(super) fn hang_up_resp(&mut self, client: usize) {
        self.clients[client].session += 1;
        if let Some((place, _)) = self.clients[client].connected.take() {
            self.with(place, |process, _, _| process.on_hangup(client));
        }
    }

    /// Wakes a client for which replies have arrived. Returns whether it is one of these.
    pub(super) fn wake_resp(&mut self, client: usize) -> bool {
        let Connections { racers, probers, pubsub } = self.connections.clone();
        if racers.contains(&client) {
            self.advance_racer(client - racers.start);
        } else if probers.contains(&client) {
            self.check_prober(client - probers.start);
        } else if pubsub.contains(&client) {
            self.check_pubsub();
        }
        self.connections.all().contains(&client)
    }

    /// Starts the timer of these clients, if there are any.
    pub(super) fn start_resp_clients(&mut self) {
        if !self.connections.all().is_empty() {
            self.start_races();
            self.start_probers();
            self.schedule(0, Happening::Tick);
        }
    }

    /// The timer of these clients, which runs until the workload ends.
    pub(super) fn on_tick(&mut self) {
        const TICK_US: u64 = 100_000;
        self.sample_health();
        if self.since_birth_us() >= self.scenario.options.duration_us {
            self.end_races();
            self.end_probes();
            self.end_pubsub();
            return self.connections.all().for_each(|client| self.hang_up_resp(client));
        }
        self.tick_races();
        self.tick_probers();
        self.tick_pubsub();
        self.schedule(TICK_US, Happening::Tick);
    }
}
