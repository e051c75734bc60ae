//! Draws what a client sends in one burst: a transaction, or a series of plain requests.

use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::SliceRandom as _;

use super::operation::{Form, KEYS, Kind, Operation, Round};
use crate::workloads::model::{self, MOVED};

/// A TTL that outlasts every run, and the longest one that does not, in milliseconds.
const LONG_TTL_MS: u64 = 1_000_000_000;
const BRIEF_TTL_MS: u64 = 600;
/// Values are this far apart, so that no counter reaches the next one.
const VALUE_STEP: u64 = 1_000;

type Keys = [&'static str; KEYS.len()];

#[derive(Debug)]
pub(super) struct Workload {
    pub(super) random: Xoshiro256PlusPlus,
    round: Round,
    last_value: u64,
    pub(super) has_library: bool,
}

impl Workload {
    pub(super) fn new(random: Xoshiro256PlusPlus) -> Self {
        Self { random, round: Round::default(), last_value: 0, has_library: false }
    }

    /// Moves on to new keys.
    pub(super) fn begin_round(&mut self, has_primary: bool) {
        let others =
            [Kind::Lists, Kind::Lists, Kind::Sets, Kind::Hashes, Kind::SortedSets, Kind::Streams];
        self.round = Round {
            number: self.round.number + self.random.random_range(1..100),
            kind: *others
                .get(self.random.random_range(0..2 * others.len()))
                .unwrap_or(&Kind::Strings),
            is_linearizable: self.random.random_ratio(1, 6) && !has_primary,
            shares_tag: self.random.random_ratio(1, 5),
        };
    }

    /// A transaction, after its `WATCH` if it has one.
    pub(super) fn transaction(&mut self) -> Vec<Operation> {
        let form = match self.random.random_range(0..24) {
            0..6 => Form::Single,
            6..14 => Form::Multi,
            14..17 => Form::Commit(self.value()),
            17..19 => Form::Function {
                declared: self.random.random_range(1..=KEYS.len()),
                loads: !self.has_library,
            },
            19..23 => Form::Script(self.random.random_range(0..=KEYS.len())),
            _ => Form::AbortedScript(1),
        };
        let commands =
            if form == Form::Single { vec![self.on_several_keys(true)] } else { self.block() };
        let may_repeat =
            matches!(form, Form::Single | Form::Multi | Form::Script(1..) | Form::Function { .. })
                && commands.iter().any(|it| !model::is_read(it) && !it.starts_with('B'));
        let id = (may_repeat && self.random.random()).then(|| self.value());
        let transaction = Operation { id, ..self.operation(form, commands) };
        let Form::Commit(number) = form else { return vec![transaction] };
        let watch = format!("WATCH {}", self.keys()[..self.random.random_range(1..=2)].join(" "));
        vec![self.operation(Form::Watch(number), vec![watch]), transaction]
    }

    /// For one burst in five, the node through which every client sends a transaction.
    pub(super) fn node_for_group(&mut self, burst: u32, nodes: usize) -> Option<usize> {
        let is_due = (self.round.number + u64::from(burst)).is_multiple_of(5);
        is_due.then(|| self.random.random_range(0..nodes))
    }

    /// A transaction that may share its commit with others, and then plain requests.
    pub(super) fn group_member(&mut self) -> Vec<Operation> {
        if self.random.random_ratio(3, 4) {
            return [self.transaction(), self.series()].concat();
        }
        let declared = self.random.random_range(2..=KEYS.len());
        let aborts = self.random.random_ratio(1, 8);
        let form = if aborts { Form::AbortedScript(declared) } else { Form::Script(declared) };
        let commands = self.block();
        [vec![self.operation(form, commands)], self.series()].concat()
    }

    /// A request on one key, and then reads of the others. If the first comes after a transaction,
    /// the reads must see all of that.
    pub(super) fn series(&mut self) -> Vec<Operation> {
        let ([one, other, third], round) = (self.keys(), self.round);
        let plain = if round.is_linearizable { Form::Single } else { Form::Plain };
        let has_batches = round.kind == Kind::Strings && !round.is_linearizable;
        let (form, commands) = match self.random.random_range(0..16) {
            0..4 => (plain, vec![round.read(one)]),
            4 => (Form::Strict, vec![round.read(one)]),
            5 => (Form::Single, vec![format!("DEL {one}")]),
            6 => (plain, vec![self.set(one)]),
            7 if has_batches => (plain, vec![self.set(one), self.set(third)]),
            8 if has_batches => (plain, vec![round.read(one), round.read(third)]),
            9..15 if round.kind == Kind::Strings => (plain, vec![self.set(one)]),
            _ => (Form::Single, vec![self.update(one)]),
        };
        let read = |key| self.operation(plain, vec![round.read(key)]);
        let mut series = vec![self.operation(form, commands), read(other), read(third)];
        match self.random.random_range(0..8) {
            0..3 if round.is_linearizable => {
                series[1] = self.operation(Form::Plain, vec![round.read(MOVED)]);
            }
            3 if round.is_linearizable => {
                series[2] = self.operation(Form::Single, vec![format!("DEL {MOVED}")]);
            }
            4 if round.is_linearizable => {
                let set = self.set(MOVED);
                series[0] = self.operation(Form::Plain, vec![set]);
            }
            // A transaction that sees this write must also see the one before it.
            0 if has_batches => series[1].commands = vec![self.set(other)],
            _ => {}
        }
        series
    }

    fn operation(&self, form: Form, commands: Vec<String>) -> Operation {
        Operation { round: self.round, form, commands, id: None }
    }

    /// The commands of a MULTI or a script, which are at least two.
    fn block(&mut self) -> Vec<String> {
        let (keys, only_reads) = (self.keys(), self.random.random_ratio(1, 6));
        let keys = &keys[..self.random.random_range(2..=KEYS.len())];
        keys.iter()
            .map(|key| if only_reads { self.round.read(key) } else { self.command(key) })
            .collect()
    }

    fn command(&mut self, key: &str) -> String {
        let has_strings = self.round.kind == Kind::Strings;
        match self.random.random_range(0..20) {
            0..5 => self.round.read(key),
            5 => format!("DEL {key}"),
            6 => format!("PEXPIRE {key} {}", self.ttl_ms()),
            7..10 => self.on_several_keys(false),
            10 if has_strings => format!("{} PX {}", self.set(key), self.ttl_ms()),
            11..13 if has_strings => self.set(key),
            _ => self.update(key),
        }
    }

    /// A command on several keys. Some are isolated only in a transaction or a linearizable bucket.
    fn on_several_keys(&mut self, is_alone: bool) -> String {
        if self.round.is_linearizable && self.random.random_ratio(1, 3) {
            return String::from("MOVE a 1");
        }
        let [one, other, third] = self.keys();
        let pairs = format!("{one} {} {other} {}", self.value(), self.value());
        let choices = if is_alone && !self.round.is_linearizable { 6 } else { 14 };
        match (self.round.kind, self.random.random_range(0..choices)) {
            (_, 0) | (Kind::Strings | Kind::Hashes, 2) => format!("RENAME {one} {other}"),
            (_, 6 | 7) => format!("DEL {one} {other}"),
            (_, 1) | (Kind::Strings, 3) | (Kind::Hashes, _) => {
                format!("COPY {one} {other} REPLACE")
            }
            (Kind::Strings, 4 | 5) => format!("MSETNX {pairs}"),
            (Kind::Strings, 8..11) => format!("MSET {pairs}"),
            (Kind::Strings, _) => format!("MGET {one} {other} {third}"),
            (Kind::Lists, 2 | 3) if is_alone => format!("BLMOVE {one} {other} LEFT RIGHT 0.3"),
            (Kind::Lists, 4) if is_alone => format!("BLPOP {one} {other} 0.3"),
            (Kind::Lists, _) => format!("LMOVE {one} {other} LEFT RIGHT"),
            (Kind::Sets, 2 | 3) => format!("SUNION {one} {other}"),
            (Kind::Sets, _) => format!("SUNIONSTORE {one} {other} {third}"),
            (Kind::SortedSets, 2 | 3) if is_alone => format!("BZPOPMIN {one} {other} 0.3"),
            (Kind::SortedSets, _) => format!("ZUNIONSTORE {one} 2 {other} {third}"),
            (Kind::Streams, 2 | 3) if is_alone => {
                format!("XREAD BLOCK 300 STREAMS {one} {other} 0 0")
            }
            (Kind::Streams, _) => format!("XREAD STREAMS {one} {other} 0 0"),
        }
    }

    /// A write that depends on the old value. With small pages, a few elements fill several.
    fn update(&mut self, key: &str) -> String {
        let (name, words_each) = match self.round.kind {
            Kind::Strings => return format!("INCR {key}"),
            Kind::Streams => return format!("XADD {key} {0} f {0}", self.value()),
            Kind::Hashes if self.random.random() => return format!("HINCRBY {key} 0 1"),
            Kind::Lists => ("RPUSH", 1),
            Kind::Sets => ("SADD", 1),
            Kind::Hashes => ("HSET", 2),
            Kind::SortedSets => ("ZADD", 2),
        };
        let count = if self.random.random_ratio(1, 4) { 6 } else { 1 };
        let elements: Vec<_> = (0..count * words_each).map(|_| self.value().to_string()).collect();
        format!("{name} {key} {}", elements.join(" "))
    }

    fn set(&mut self, key: &str) -> String {
        format!("SET {key} {}", self.value())
    }

    fn keys(&mut self) -> Keys {
        let mut keys = KEYS;
        keys.shuffle(&mut self.random);
        keys
    }

    fn value(&mut self) -> u64 {
        self.last_value += VALUE_STEP;
        self.last_value
    }

    fn ttl_ms(&mut self) -> u64 {
        if self.random.random() { LONG_TTL_MS } else { self.random.random_range(1..=BRIEF_TTL_MS) }
    }
}
