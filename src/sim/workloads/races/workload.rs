//! What racers send: single commands, transactions and scripts on the keys of one round.

use peerage_core::limits::DATABASES;
use peerage_core::redis::sha1_hex;
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

use super::command::Command;
use crate::clients::resp::{Words, words};

/// A TTL that outlasts every run, in milliseconds.
const LONG_TTL_MS: u64 = 1_000_000_000;
/// The longest TTL that does not.
const BRIEF_TTL_MS: u64 = 600;
/// Values are this far apart, so that no counter reaches the next one.
const VALUE_STEP: u64 = 1_000;

/// A key that racers share. Each round has two, which are in one partition in every other round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RaceKey {
    pub(super) round: u64,
    pub(super) is_second: bool,
}

/// One pipeline of a racer.
#[derive(Clone, Debug)]
pub(super) struct Operation {
    pub(super) key: RaceKey,
    pub(super) form: Form,
    pub(super) commands: Vec<Command>,
}

/// How the commands of an operation are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Single,
    /// A read at level `strict`.
    Strict,
    /// Two `SET`s as an `MSET` of the key and the other key of its round.
    Mset,
    /// A `DEL` as a `FLUSHDB`.
    Flush,
    Multi,
    /// The `WATCH` with this number, and then its transaction.
    Watch(u64),
    Commit(u64),
    /// A script that names its commands, one that decodes them from JSON and runs them in a loop,
    /// and one that is aborted after them.
    Script,
    LoopScript,
    AbortedScript,
    /// A script that declares no key, answers its first command, an `EXISTS`, with `KEYS`, and runs
    /// its last on the other key of the round.
    Undeclared,
}

/// The source of operations.
#[derive(Debug)]
pub(super) struct Workload {
    pub(super) random: Xoshiro256PlusPlus,
    last_value: u64,
    has_single_partitions: bool,
}

impl RaceKey {
    /// Its prefix keeps the causal oracle away from it.
    pub(super) fn name(self) -> String {
        let letter = if self.is_second { "b" } else { "a" };
        let tag = if self.round.is_multiple_of(2) { "" } else { letter };
        format!("log:{{race{}{tag}}}{letter}", self.round)
    }

    /// Databases 0 and 1 belong to other clients.
    pub(super) fn database(self) -> u64 {
        2 + self.round % (DATABASES as u64 - 2)
    }

    pub(super) fn other(self) -> Self {
        Self { is_second: !self.is_second, ..self }
    }

    /// The read of the type that the key has most of the time.
    pub(super) fn read(self) -> Command {
        match (self.round + u64::from(self.is_second)) % 5 {
            0 => Command::HashAll,
            1 => Command::Members,
            _ => Command::Get,
        }
    }
}

impl Workload {
    pub(super) fn new(random: Xoshiro256PlusPlus, has_single_partitions: bool) -> Self {
        Self { random, last_value: 0, has_single_partitions }
    }

    pub(super) fn draw(&mut self, key: RaceKey) -> Operation {
        let form = match self.random.random_range(0..100) {
            0 => Form::Flush,
            1..8 => Form::Mset,
            8..12 => Form::Strict,
            12..17 => Form::Multi,
            17..22 => Form::Watch(self.value()),
            22..25 => Form::Script,
            25..28 => Form::LoopScript,
            28 => Form::AbortedScript,
            29..45 if self.has_single_partitions => Form::Undeclared,
            _ => Form::Single,
        };
        let commands = match form {
            Form::Single => vec![self.command(key)],
            Form::Strict => vec![key.read()],
            Form::Flush => vec![Command::Delete],
            Form::Undeclared => vec![Command::Exists, self.command(key), self.command(key.other())],
            Form::Mset => vec![Command::Set(self.value(), None), Command::Set(self.value(), None)],
            Form::Multi
            | Form::Watch(_)
            | Form::Commit(_)
            | Form::Script
            | Form::LoopScript
            | Form::AbortedScript => {
                // Alone, GETSET leaves the log when a majority is slow to answer.
                let swap = self.random.random_ratio(1, 8).then(|| Command::GetSet(self.value()));
                (0..self.random.random_range(1..=3))
                    .map(|_| self.command(key))
                    .chain(swap)
                    .collect()
            }
        };
        Operation { key, form, commands }
    }

    fn command(&mut self, key: RaceKey) -> Command {
        let read = key.read();
        let is_string = read == Command::Get;
        match self.random.random_range(0..if is_string { 32 } else { 23 }) {
            0..5 => read,
            5 => Command::Ttl,
            6 => Command::Exists,
            7..14 if is_string => Command::Increment,
            7..14 if read == Command::HashAll => Command::HashAdd(self.value()),
            7..14 if read == Command::Members => Command::SetAdd(self.value()),
            14..18 => Command::Delete,
            18..21 => {
                let ttl_ms = if self.random.random_ratio(1, 6) { 0 } else { self.ttl_ms() };
                let has_ttl = self.random.random_ratio(1, 3).then(|| self.random.random());
                Command::Expire(ttl_ms, has_ttl)
            }
            21 => Command::Persist,
            22..28 => Command::Set(self.value(), self.ttl()),
            28..30 => Command::SetIfAbsent(self.value(), self.ttl()),
            30 => Command::SetIfExists(self.value()),
            _ => Command::GetDelete,
        }
    }

    fn value(&mut self) -> u64 {
        self.last_value += VALUE_STEP;
        self.last_value
    }

    fn ttl(&mut self) -> Option<u64> {
        self.random.random_ratio(1, 3).then(|| self.ttl_ms())
    }

    fn ttl_ms(&mut self) -> u64 {
        if self.random.random() { LONG_TTL_MS } else { self.random.random_range(1..=BRIEF_TTL_MS) }
    }
}

impl Operation {
    pub(super) fn plain_read(key: RaceKey) -> Self {
        Self { key, form: Form::Single, commands: vec![key.read()] }
    }

    /// A transaction that reads everything about a key.
    pub(super) fn full_read(key: RaceKey) -> Self {
        let commands = vec![Command::Get, Command::HashAll, Command::Members, Command::Ttl];
        Self { key, form: Form::Multi, commands }
    }

    /// Its pipeline. The last reply is its result.
    pub(super) fn pipeline(&self, has_clock_faults: bool) -> Vec<Words> {
        let (key, database) = (self.key.name(), self.key.database());
        let sets = self.commands.iter().any(|it| matches!(it, Command::Set(..)));
        let is_strict = self.form == Form::Strict || sets && has_clock_faults;
        let level = if is_strict { "strict" } else { "quorum" };
        let commands: Vec<Words> = self.commands.iter().map(|it| words(&it.line(&key))).collect();
        let script = |source: &str, arguments: &[String]| {
            let start = ["EVAL", source, "1", &key].map(String::from);
            vec![[&start, arguments].concat()]
        };
        let call = |words: &Words| format!("redis.pcall('{}')", words.join("', '"));
        let calls = || commands.iter().map(call).collect::<Vec<_>>().join(", ");
        let rest = match self.form {
            Form::Single | Form::Strict => commands,
            Form::Mset => {
                let (first, second) = (&commands[0][2], &commands[1][2]);
                vec![words(&format!("MSET {key} {first} {} {second}", self.key.other().name()))]
            }
            Form::Flush => vec![words("FLUSHDB")],
            Form::Watch(_) => vec![words(&format!("WATCH {key}"))],
            Form::Multi | Form::Commit(_) => {
                [vec![words("MULTI")], commands, vec![words("EXEC")]].concat()
            }
            Form::Script if commands.len() == 2 => {
                let source = format!("return {{{}}}", calls());
                let run = words(&format!("EVALSHA {} 1 {key}", sha1_hex(source.as_bytes())));
                vec![[words("SCRIPT LOAD"), vec![source]].concat(), run]
            }
            Form::Script => script(&format!("return {{{}}}", calls()), &[]),
            Form::LoopScript => script(
                "local replies = {} for i, command in ipairs(cjson.decode(ARGV[1])) do \
                 replies[i] = redis.pcall(unpack(command)) end return replies",
                &[serde_json::to_string(&commands).expect("strings serialise to JSON")],
            ),
            Form::Undeclared => {
                let (own, other) = (&commands[1], self.commands[2].line(&self.key.other().name()));
                let (own, other) = (call(own), call(&words(&other)));
                let source = format!("return {{#redis.call('keys', '{key}'), {own}, {other}}}");
                vec![vec![String::from("EVAL"), source, String::from("0")]]
            }
            Form::AbortedScript => {
                // The leader may then lack the script of another racer's EVALSHA.
                let flush = (commands.len() == 1).then(|| words("SCRIPT FLUSH"));
                let source = format!("local _ = {{{}}} redis.pcall('flushall')", calls());
                flush.into_iter().chain(script(&source, &[])).collect()
            }
        };
        let preamble = [format!("SELECT {database}"), format!("KV.CONSISTENCY LEVEL {level}")];
        preamble.iter().map(|line| words(line)).chain(rest).collect()
    }
}
