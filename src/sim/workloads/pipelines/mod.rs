//! Clients that send RESP pipelines, and check every reply against a sequential model.
//!
//! Each client has a few keys of its own and two connections, which take turns at level `strict`.
//! With sites, every other client stays in one site and uses `local`.
//! Invariants: N1, every reply is that of a map to which the commands that were not refused are
//! applied in order; N2, a command that overlaps an earlier write of unknown outcome in its
//! pipeline is refused, and at `strict` so is any later command.
//!
//! A client that cannot know what its keys hold (an unknown outcome, a lost connection) moves on to
//! new ones. So it does where the documentation promises less than the model: where a wrong clock
//! has inverted two timestamps or decided an expiry, and where a disk has lost a write of the key.

mod commands;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::ops::Range;

use peerage_core::hash::Key;
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

use super::model::describe;
use crate::clients::family::ClientFamily;
use crate::clients::io::Io;
use crate::clients::pace;
use crate::clients::resp::replies::{self, Reply};
use crate::machines::{Env, Family, SimEvent, SimRng};
use crate::oracle::GroundTruth;
use crate::trace::reasons::{INVERTED_TIMESTAMPS, MISJUDGED_EXPIRY};
use commands::{BRIEF_TTL_MS, Command, INCREMENT, Keys, SetOption};

const IN_ORDER: &str = "N1 a pipeline is answered like a sequence of commands";
const REFUSED_BEHIND_UNKNOWN: &str = "N2 nothing overtakes a write of unknown outcome";

/// Connections of each client.
pub(crate) const CONNECTIONS: usize = 2;
/// Keys of each client at a time.
const KEYS: usize = 3;
/// Most commands of a pipeline.
const COMMANDS_MAX: usize = 8;
/// Commands before those, which choose the database and the level, and introduce the script.
const PREAMBLE: usize = 3;
/// Time between two polls of a client, in which a brief TTL runs out.
const POLL_US: u64 = (BRIEF_TTL_MS + 10) * 1_000;

/// One client that sends pipelines.
#[derive(Debug)]
pub(crate) struct PipelineClient {
    /// The index of its first connection among the clients of the world.
    pub(crate) first: usize,
    /// Its index among these clients.
    index: usize,
    random: Xoshiro256PlusPlus,
    model: Keys,
    /// How often it has moved on to new keys.
    generation: u64,
    /// When it sent the first pipeline on the current keys.
    since_us: Option<u64>,
    written: u64,
    /// Commands whose reply was compared with the model.
    checked: u64,
    /// The commands and replies on the current keys, for the report of a violation.
    transcript: String,
    sent: Option<Sent>,
    /// The serial of each connection, if its last preamble has selected database 0.
    prepared: [Option<u64>; CONNECTIONS],
}

/// A pipeline that waits for its replies.
#[derive(Debug)]
struct Sent {
    connection: usize,
    at_us: u64,
    commands: Vec<Command>,
    preamble: usize,
    /// Whether its commands wait for each other, whatever their keys are.
    is_ordered: bool,
    /// Those to the preamble come first.
    replies: Vec<Reply>,
}

impl PipelineClient {
    pub(crate) fn new(index: usize, first: usize, rng: &SimRng) -> Self {
        Self {
            first,
            index,
            random: rng.at(Family::Wire, index, 0, 1),
            model: Keys::default(),
            generation: 0,
            since_us: None,
            written: 0,
            checked: 0,
            transcript: String::new(),
            sent: None,
            prepared: [None; CONNECTIONS],
        }
    }

    /// Schedules the next poll.
    fn schedule_poll(&self, env: &mut Env) {
        env.schedule(POLL_US, SimEvent::Client { client: self.first });
    }

    fn send(&mut self, io: &mut Io<'_>) {
        let connection = self.first + self.random.random_range(0..CONNECTIONS);
        let roams = self.random.random_range(0..8) == 0;
        let sites = io.truth.sites;
        let (level, places) = if !sites.is_empty() && self.index % 2 == 1 {
            ("local", sites.places(self.index / 2 % sites.len()))
        } else {
            ("strict", (0..io.hosts.len()).collect())
        };
        let via = places[self.random.random_range(0..places.len())];
        if (roams || !io.is_connected(connection)) && !io.connect(connection, Some(via)) {
            return;
        }
        let (turn, serial) = (connection - self.first, io.connections[connection].serial);
        if io.env.options.replicas == 1
            && self.prepared[turn] == Some(serial)
            && self.random.random_range(0..4) > 0
        {
            return self.send_series(io, connection);
        }
        // A lost site may take a log's majority with it, unless the run has clients of the log.
        let has_log = sites.is_empty() || io.env.options.transactions > 0;
        let counts = has_log && level == "strict" && self.random.random();
        self.prepared[turn] = (!counts).then_some(serial);
        let commands = if counts { self.draw_counts() } else { self.draw() };
        let mut text = format!("SELECT {}\r\nKV.CONSISTENCY LEVEL {level}\r\n", u8::from(counts));
        // A node parses nothing behind a connection's first use of a script until that is answered,
        // and N2 is promised only for what it has parsed.
        text.extend(if counts { [INCREMENT, " log:first\r\n"] } else { ["PING", "\r\n"] });
        for command in &commands {
            write!(text, "{}\r\n", command.line()).expect("writing to a String cannot fail");
        }
        io.send(connection, text.into());
        self.sent = Some(Sent {
            connection,
            at_us: io.env.now_us,
            commands,
            preamble: PREAMBLE,
            is_ordered: level == "strict",
            replies: Vec::new(),
        });
    }

    /// Sends only reads or only plain SETs, as arrays, which a lone replica runs on its short path.
    fn send_series(&mut self, io: &mut Io<'_>, connection: usize) {
        let writes: bool = self.random.random();
        let mut commands: Vec<Command> = (0..COMMANDS_MAX).flat_map(|_| self.draw()).collect();
        // That path applies the SETs of a key without waiting, which N2 allows only on one node.
        let (mut seen, is_alone) = (BTreeSet::new(), io.env.options.founders() == 1);
        commands.retain(|command| {
            if let Command::Set(key, _, SetOption::None) = command {
                writes && (is_alone || seen.insert(key.clone()))
            } else {
                !writes && matches!(command, Command::Get(_) | Command::Mget(_))
            }
        });
        commands.truncate(self.random.random_range(1..=COMMANDS_MAX));
        let mut text = String::new();
        for line in commands.iter().map(Command::line) {
            let words = line.split_whitespace();
            write!(text, "*{}\r\n", words.clone().count())
                .expect("writing to a String cannot fail");
            for word in words {
                write!(text, "${}\r\n{word}\r\n", word.len())
                    .expect("writing to a String cannot fail");
            }
        }
        if !commands.is_empty() {
            io.send(connection, text.into());
            let at_us = io.env.now_us;
            self.sent = Some(Sent {
                connection,
                at_us,
                commands,
                preamble: 0,
                is_ordered: false,
                replies: Vec::new(),
            });
        }
    }

    /// Closes both connections, after which the client cannot know what its keys hold.
    fn hang_up(&mut self, io: &mut Io<'_>) {
        (self.first..self.first + CONNECTIONS).for_each(|connection| io.hang_up(connection));
        self.sent = None;
        self.move_on();
    }

    /// Compares the replies to a pipeline with the model.
    fn check(&mut self, io: &mut Io<'_>, sent: &Sent) {
        let mut unknown: BTreeSet<&String> = BTreeSet::new();
        for (command, reply) in sent.commands.iter().zip(&sent.replies[sent.preamble..]) {
            let (found, keys) = (describe(&command.line(), reply), command.keys());
            let turn = sent.connection - self.first + 1;
            write!(self.transcript, " ({turn}) {} -> {found:.40};", command.line())
                .expect("writing to a String cannot fail");
            if let Reply::Error(error) = reply {
                if matches!(command, Command::Del(keys) if keys.len() > 1) {
                    // It may have deleted some of its keys.
                    return self.move_on();
                }
                unknown.extend(keys.into_iter().filter(|_| error.starts_with("UNKNOWN")));
            } else if sent.is_ordered && !unknown.is_empty()
                || keys.iter().any(|key| unknown.contains(key))
            {
                // A single node applies blind writes in order without holding them back.
                if io.env.options.founders() > 1 {
                    self.report(io.truth, REFUSED_BEHIND_UNKNOWN, keys[0], "a refusal");
                }
                break;
            } else {
                io.env.books.check("N1 N2");
                let period_us = *self.since_us.get_or_insert(sent.at_us)..=io.env.now_us;
                let error_us = io.truth.clocks.error_us(period_us.clone());
                let expiring = keys.iter().find(|key| self.model.may_be_misjudged(key, error_us));
                let expected = self.model.run(command);
                self.checked += 1;
                if found != expected {
                    if let Some(&key) = expiring {
                        let cause = io.truth.clocks.wrong_during(period_us);
                        io.env.books.excuse(MISJUDGED_EXPIRY, &Key::plain(key.clone()), cause);
                    } else if !is_excused(io, &keys) {
                        self.report(io.truth, IN_ORDER, keys[0], &expected);
                    }
                    return self.move_on();
                }
            }
        }
        if !unknown.is_empty() {
            self.move_on();
        }
    }

    fn report(&self, truth: &mut GroundTruth, invariant: &'static str, key: &str, expected: &str) {
        let transcript = &self.transcript;
        let about_key: Vec<&str> = transcript.split_terminator(';').collect();
        let (last, earlier) = about_key.split_last().expect("the reply was just noted");
        let earlier: Vec<&str> = earlier.iter().copied().filter(|it| it.contains(key)).collect();
        let recent = earlier[earlier.len().saturating_sub(COMMANDS_MAX)..].join(";");
        let text = format!("expected {expected} from{last}, after{recent}");
        truth.history.violate(invariant, &Key::plain(key.to_owned()), text);
    }

    fn draw(&mut self) -> Vec<Command> {
        let prefix = format!("p{}.{}.", self.index + 1, self.generation);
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

    /// Their keys share a partition, and are named so that the causal oracle leaves them alone.
    fn draw_counts(&mut self) -> Vec<Command> {
        let prefix = format!("log:{{p{}.{}}}", self.index + 1, self.generation);
        (0..COMMANDS_MAX).map(|_| Command::draw_count(&mut self.random, &prefix)).collect()
    }

    fn move_on(&mut self) {
        self.generation += 1;
        self.since_us = None;
        self.model = Keys::default();
        self.transcript.clear();
    }
}

impl ClientFamily for PipelineClient {
    fn connections(&self) -> Range<usize> {
        self.first..self.first + CONNECTIONS
    }

    fn advance(&mut self, io: &mut Io<'_>, _index: usize) {
        if io.env.elapsed_us() >= io.env.options.duration_us {
            return self.hang_up(io);
        }
        match self.sent.take() {
            None if pace::is_resting(io.env) => {}
            None => self.send(io),
            Some(sent) if sent.replies.len() >= sent.preamble + sent.commands.len() => {
                self.check(io, &sent);
            }
            Some(sent) if io.keeps_waiting(sent.connection, sent.at_us) => self.sent = Some(sent),
            Some(_) => self.hang_up(io),
        }
        self.schedule_poll(io.env);
    }

    /// Takes the bytes that a node writes to `connection`, if a pipeline waits for them there.
    fn receive(&mut self, _io: &mut Io<'_>, connection: usize, bytes: &[u8]) -> bool {
        let sent = self.sent.as_mut().filter(|sent| sent.connection == connection);
        sent.map(|sent| sent.replies.extend(replies::parse(bytes))).is_some()
    }

    fn start(&self, env: &mut Env) {
        self.schedule_poll(env);
    }
}

/// Whether the documentation allows a reply about these keys to differ from the model.
fn is_excused(io: &mut Io<'_>, keys: &[&String]) -> bool {
    let GroundTruth { history, clocks, .. } = &mut *io.truth;
    keys.iter().map(|&key| Key::plain(key.clone())).any(|key| {
        history.excuse_by_losses(&key)
            || history.excuse(INVERTED_TIMESTAMPS, &key, history.inversion(&key, clocks))
    })
}

#[cfg(test)]
mod tests {
    use super::PipelineClient;
    use crate::run::run_phases;
    use crate::scenario::Scenario;
    use crate::scenario::options::Options;
    use crate::world::World;

    #[test]
    fn without_faults_every_reply_matches_the_model() {
        for (nodes, shards) in [(1, 3), (3, 1), (5, 2)] {
            let calm = Options { clients: 0, duration_us: 5_000_000, ..Options::calm(1) };
            let options = Options { nodes, shards, pipelines: 3, ..calm };
            let mut world = World::new(Scenario::of("pipelines", options), false);
            run_phases(&mut world);
            assert_eq!(world.truth.history.violations(), []);
            for client in world.clients.families_of::<PipelineClient>() {
                assert!(client.checked > 100, "{nodes} nodes: {}", client.checked);
                assert_eq!(client.generation, 1, "it gave up its keys only at the end");
            }
        }
    }
}
