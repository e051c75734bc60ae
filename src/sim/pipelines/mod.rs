//! Clients that send RESP pipelines, and check every reply against a sequential model.
//!
//! Each client has a few keys of its own and two connections, which take turns at level `quorum`.
//! Invariants: N1, every reply is that of a map to which the commands that were not refused are
//! applied in order; N2, a command that overlaps an earlier write of unknown outcome in its
//! pipeline is refused.
//!
//! A client that cannot know what its keys hold (an unknown outcome, a lost connection) moves on to
//! new ones. So it does where the documentation promises less than the model: after a write that
//! was coordinated twice or lost to an earlier one by its timestamp (`History::has_race`), where a
//! wrong clock may decide whether a value has expired, and once a disk has lost data.

mod model;
mod replies;

use std::collections::BTreeSet;
use std::fmt::Write as _;

use bytes::Bytes;
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

use crate::hash::Key;
use crate::sim::world::rng::Family;
use crate::sim::world::{Happening, World};
use model::{BRIEF_TTL_MS, Command, Model};
use replies::Reply;

const IN_ORDER: &str = "N1 a pipeline is answered like a sequence of commands";
const REFUSED_BEHIND_UNKNOWN: &str = "N2 nothing overtakes a write of unknown outcome";

/// Connections of each client.
pub(in crate::sim) const CONNECTIONS: usize = 2;
/// Keys of each client at a time.
const KEYS: usize = 3;
/// Most commands of a pipeline.
const COMMANDS_MAX: usize = 8;
/// Time between two polls of a client, in which a brief TTL runs out.
const POLL_US: u64 = (BRIEF_TTL_MS + 10) * 1_000;
/// After this long without all its replies, a client hangs up.
const TIMEOUT_US: u64 = 10_000_000;

/// One client that sends pipelines.
#[derive(Debug)]
pub(in crate::sim) struct PipelineClient {
    /// The index of its first connection among the clients of the world.
    first: usize,
    random: Xoshiro256PlusPlus,
    model: Model,
    /// How often it has moved on to new keys.
    generation: u64,
    written: u64,
    /// Commands whose reply was compared with the model.
    checked: u64,
    /// The commands and replies on the current keys, for the report of a violation.
    transcript: String,
    sent: Option<Sent>,
}

/// A pipeline that waits for its replies.
#[derive(Debug)]
struct Sent {
    connection: usize,
    at_us: u64,
    commands: Vec<Command>,
    /// The first reply is that to the choice of the level.
    replies: Vec<Reply>,
}

impl PipelineClient {
    fn prefix(&self, index: usize) -> String {
        format!("p{}.{}.", index + 1, self.generation)
    }

    fn draw(&mut self, index: usize) -> Vec<Command> {
        let prefix = self.prefix(index);
        let keys: Vec<String> = (0..KEYS).map(|number| format!("{prefix}{number}")).collect();
        let mut commands = Vec::new();
        for _ in 0..self.random.random_range(1..=COMMANDS_MAX) {
            commands.push(Command::draw(&mut self.random, (&prefix, &keys), &mut self.written));
            if matches!(commands.last(), Some(Command::SetBriefly(..))) {
                break;
            }
        }
        commands
    }

    fn move_on(&mut self) {
        self.generation += 1;
        self.model = Model::default();
        self.transcript.clear();
    }
}

/// Whether a key has the form of [`PipelineClient::prefix`].
pub(in crate::sim) fn is_pipeline_key(key: &Key) -> bool {
    !key.bucket.is_own() && matches!(key.bytes[..], [b'p', b'1'..=b'9', ..])
}

impl World {
    /// Starts the clients that send pipelines. Their connections stand just before the checkers.
    pub(in crate::sim) fn start_pipelines(&mut self) {
        let count = usize::from(self.scenario.options.pipelines);
        for index in 0..count {
            let first = self.judges().start - (count - index) * CONNECTIONS;
            self.pipelines.push(PipelineClient {
                first,
                random: self.chance.at(Family::Wire, index, 0, 1),
                model: Model::default(),
                generation: 0,
                written: 0,
                checked: 0,
                transcript: String::new(),
                sent: None,
            });
            self.schedule(POLL_US, Happening::Client { client: first });
        }
    }

    /// Takes the bytes that a node writes to `connection`, if a pipeline waits for them there.
    pub(in crate::sim) fn take_pipeline_replies(
        &mut self,
        connection: usize,
        bytes: &[u8],
    ) -> bool {
        let mut sent = self.pipelines.iter_mut().filter_map(|client| client.sent.as_mut());
        let sent = sent.find(|sent| sent.connection == connection);
        sent.map(|sent| sent.replies.extend(replies::parse(bytes))).is_some()
    }

    /// Lets the pipeline client with the first connection `client` go on, if there is one.
    pub(in crate::sim) fn poll_pipeline(&mut self, client: usize) -> bool {
        let Some(index) = self.pipelines.iter().position(|it| it.first == client) else {
            return false;
        };
        if self.since_birth_us() >= self.scenario.options.duration_us {
            self.hang_up_pipeline(index);
            return true;
        }
        match self.pipelines[index].sent.take() {
            None => self.send_pipeline(index),
            Some(sent) if sent.replies.len() > sent.commands.len() => self.check(index, &sent),
            Some(sent)
                if self.is_connected(sent.connection) && self.now_us - sent.at_us < TIMEOUT_US =>
            {
                self.pipelines[index].sent = Some(sent);
            }
            Some(_) => self.hang_up_pipeline(index),
        }
        self.schedule(POLL_US, Happening::Client { client });
        true
    }

    fn send_pipeline(&mut self, index: usize) {
        let random = &mut self.pipelines[index].random;
        let (turn, roams) = (random.random_range(0..CONNECTIONS), random.random_range(0..8) == 0);
        let via = random.random_range(0..self.machines.len());
        let connection = self.pipelines[index].first + turn;
        if (roams || !self.is_connected(connection)) && !self.connect(connection, Some(via)) {
            return;
        }
        let Some((place, life)) = self.clients[connection].connected else { return };
        let commands = self.pipelines[index].draw(index);
        let mut text = String::from("KV.CONSISTENCY LEVEL quorum\r\n");
        for command in &commands {
            write!(text, "{}\r\n", command.line()).expect("a string takes any text");
        }
        let (session, bytes) = (self.clients[connection].session, Bytes::from(text));
        let arrival = Happening::ToNode { place, life, client: connection, session, bytes };
        self.schedule(self.wire_us(connection), arrival);
        let sent = Sent { connection, at_us: self.now_us, commands, replies: Vec::new() };
        self.pipelines[index].sent = Some(sent);
    }

    /// Closes both connections of a client, which then cannot know what its keys hold.
    fn hang_up_pipeline(&mut self, index: usize) {
        let first = self.pipelines[index].first;
        (first..first + CONNECTIONS).for_each(|connection| self.hang_up_resp(connection));
        self.pipelines[index].sent = None;
        self.pipelines[index].move_on();
    }

    /// Compares the replies to a pipeline with the model.
    fn check(&mut self, index: usize, sent: &Sent) {
        let mut unknown: BTreeSet<&String> = BTreeSet::new();
        for (command, reply) in sent.commands.iter().zip(&sent.replies[1..]) {
            let client = &mut self.pipelines[index];
            let (found, keys) = (reply.text(command), command.keys());
            let turn = sent.connection - client.first + 1;
            write!(client.transcript, " ({turn}) {} -> {found:.40};", command.line())
                .expect("a string takes any text");
            if let Reply::Error(error) = reply {
                if matches!(command, Command::Del(keys) if keys.len() > 1) {
                    // It may have deleted some of its keys.
                    return client.move_on();
                }
                unknown.extend(keys.into_iter().filter(|_| error.starts_with("UNKNOWN")));
            } else if keys.iter().any(|key| unknown.contains(key)) {
                // A single node applies blind writes in order without holding them back.
                if self.founders() > 1 {
                    self.report(index, REFUSED_BEHIND_UNKNOWN, keys[0], "a refusal");
                }
                break;
            } else {
                let error_us = self.health.clock_error_us;
                let depends_on_clocks =
                    keys.iter().any(|key| client.model.may_be_misjudged(key, error_us));
                let expected = client.model.run(command);
                client.checked += 1;
                if found != expected {
                    if !depends_on_clocks && !self.is_excused(&keys) {
                        self.report(index, IN_ORDER, keys[0], &expected);
                    }
                    return self.pipelines[index].move_on();
                }
            }
        }
        if !unknown.is_empty() {
            self.pipelines[index].move_on();
        }
    }

    /// Whether the documentation allows a reply about these keys to differ from the model.
    fn is_excused(&self, keys: &[&String]) -> bool {
        let has_lost_data = !self.budget.damaged.is_empty()
            || self.tally.disks_replaced > 0
            || self.machines.iter().any(|machine| machine.disk.misreads > 0);
        let has_race = |key: &&String| self.history.has_race(&Key::plain((*key).clone()));
        has_lost_data || keys.iter().any(has_race)
    }

    fn report(&mut self, index: usize, invariant: &'static str, key: &str, expected: &str) {
        let transcript = &self.pipelines[index].transcript;
        let about_key: Vec<&str> = transcript.split_terminator(';').collect();
        let (last, earlier) = about_key.split_last().expect("the reply was just noted");
        let earlier: Vec<&str> = earlier.iter().copied().filter(|it| it.contains(key)).collect();
        let recent = earlier[earlier.len().saturating_sub(COMMANDS_MAX)..].join(";");
        let text = format!("expected {expected} from{last}, after{recent}");
        self.history.violate(invariant, &Key::plain(key.to_owned()), text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::run::live;
    use crate::sim::scenario::Scenario;
    use crate::sim::scenario::options::Options;

    #[test]
    fn in_a_calm_cluster_every_reply_is_checked_and_right() {
        for (nodes, shards) in [(1, 3), (3, 1), (5, 2)] {
            let calm = Options { clients: 0, duration_us: 5_000_000, ..Options::calm(1) };
            let options = Options { nodes, shards, pipelines: 3, ..calm };
            let mut world = World::new(Scenario::of("pipelines", options), false);
            live(&mut world);
            assert_eq!(world.history.violations(), []);
            for client in &world.pipelines {
                assert!(client.checked > 100, "{nodes} nodes: {}", client.checked);
                assert_eq!(client.generation, 1, "it gave up its keys only at the end");
            }
        }
    }
}
