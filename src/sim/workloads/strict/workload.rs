//! Draws the operations of the strict clients.
//!
//! The clients move through the databases during a run, which keeps each history short, and
//! sometimes return to an earlier one. Most databases get only some of the kinds of command, so
//! that one kind does not hide the bugs of another.

use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

use super::operation::{Database, KEYS, Operation, Request};
use crate::clients::dated_id;
use crate::machines::Env;
use crate::scenario::strict::{CommandKind as Kind, CommandKinds, Strict};
use crate::workloads::model::Role;

/// Each value is written once. They are this far apart, so that no counter reaches the next one.
pub(super) const VALUE_STEP: u64 = 1_000;
/// The kinds that read and those that write, each with its weight.
const READS: [(Kind, u32); 4] =
    [(Kind::Get, 10), (Kind::Mget, 7), (Kind::Keys, 2), (Kind::Dbsize, 2)];
const WRITES: [(Kind, u32); 11] = [
    (Kind::Set, 12),
    (Kind::Del, 3),
    (Kind::Incr, 4),
    (Kind::Conditional, 3),
    (Kind::Mset, 4),
    (Kind::Mdel, 2),
    (Kind::Rename, 1),
    (Kind::Ttl, 5),
    (Kind::Flush, 1),
    (Kind::Json, 3),
    (Kind::Fields, 4),
];

#[derive(Debug)]
pub(super) struct Workload {
    pub(super) random: Xoshiro256PlusPlus,
    settings: Strict,
    /// Each database, with the kinds that it gets.
    databases: Vec<(Database, CommandKinds)>,
    last_value: u64,
}

impl Workload {
    pub(super) fn new(mut random: Xoshiro256PlusPlus, settings: Strict) -> Self {
        let with_kinds = |database| {
            let some = settings.commands.filter(|_| random.random());
            let has_any = |kinds: &[(Kind, u32)]| kinds.iter().any(|it| some.has(it.0));
            let is_used = has_any(&READS) && has_any(&WRITES) && random.random_ratio(3, 4);
            (database, if is_used { some } else { settings.commands })
        };
        let databases = Database::all(settings.is_linearizable).map(with_kinds).collect();
        Self { random, settings, databases, last_value: 0 }
    }

    /// The next operation, or a `WATCH` and then its transaction.
    pub(super) fn draw(&mut self, env: &Env) -> Vec<Operation> {
        let count = self.databases.len();
        let span_us = env.options.duration_us.div_ceil(count as u64);
        let current = usize::try_from(env.elapsed_us() / span_us).unwrap_or(count).min(count - 1);
        let returns = self.random.random_ratio(1, 6);
        let index = if returns { self.random.random_range(0..=current) } else { current };
        let (database, kinds) = self.databases[index];
        let operation = |requests| Operation { database, requests, id: None };
        if kinds.has(Kind::Watch) && self.random.random_ratio(1, 10) {
            let (number, keys) = (self.value(), self.several_keys(1).join(" "));
            let commands = vec![format!("WATCH {keys}")];
            let watch = Request { kind: Kind::Watch, commands, role: Role::Watch(number) };
            let commit = Request {
                kind: Kind::Watch,
                role: Role::Commit(number),
                ..self.transaction(kinds)
            };
            return vec![operation(vec![watch]), operation(vec![commit])];
        }
        if kinds.has(Kind::Pipeline) && self.random.random_ratio(1, 3) {
            return vec![operation(self.pipeline(kinds))];
        }
        let request = self.request(kinds);
        let may_repeat =
            kinds.has(Kind::Retry) && !request.is_read() && request.kind != Kind::Flush;
        let has_id = may_repeat && self.random.random_ratio(1, 3);
        let id = has_id.then(|| dated_id(env.now_us, 0x55, self.value()));
        vec![Operation { id, ..operation(vec![request]) }]
    }

    /// A read of every key of a database.
    pub(super) fn last_read(&self, database: Database) -> Operation {
        let keys = &KEYS[..usize::from(self.settings.keys)];
        let mut reads: Vec<_> = keys.iter().map(|key| (Kind::Get, format!("GET {key}"))).collect();
        let listings = [(Kind::Keys, "KEYS *".into()), (Kind::Dbsize, "DBSIZE".into())];
        reads.extend(listings.into_iter().filter(|it| self.settings.commands.has(it.0)));
        let request = |(kind, line)| Request { kind, commands: vec![line], role: Role::Atomic };
        Operation { database, requests: reads.into_iter().map(request).collect(), id: None }
    }

    /// Half of the pipelines have only `SET`s or only `GET`s, which a node may run together.
    fn pipeline(&mut self, kinds: CommandKinds) -> Vec<Request> {
        let only = [Kind::Set, Kind::Get].get(self.random.random_range(0..4_usize));
        let only = only.filter(|&&kind| kinds.has(kind));
        let may_expire = only == Some(&Kind::Set) && kinds.has(Kind::Ttl) && self.random.random();
        let kinds = only.map_or(kinds, |kind| CommandKinds::named(&[kind.name()]));
        let count = self.random.random_range(2..=4);
        let mut requests: Vec<_> = (0..count).map(|_| self.request(kinds)).collect();
        for request in &mut requests {
            if may_expire && self.random.random() {
                request.kind = Kind::Ttl;
                request.commands[0] = format!("{} PX {}", request.commands[0], self.ttl_ms());
            }
        }
        requests
    }

    fn request(&mut self, kinds: CommandKinds) -> Request {
        if kinds.has(Kind::Multi) && self.random.random_ratio(1, 8) {
            return self.transaction(kinds);
        }
        let kind = self.kind(kinds);
        Request { kind, commands: vec![self.command(kind)], role: Role::Atomic }
    }

    fn transaction(&mut self, kinds: CommandKinds) -> Request {
        let queueable = kinds.filter(|name| !matches!(name, "keys" | "dbsize" | "flush"));
        let count = self.random.random_range(1..=3);
        let mut command = || {
            let kind = self.kind(queueable);
            self.command(kind)
        };
        let commands = (0..count).map(|_| command()).collect();
        Request { kind: Kind::Multi, commands, role: Role::Atomic }
    }

    /// One of these kinds, or `get` if none of them is a command.
    fn kind(&mut self, kinds: CommandKinds) -> Kind {
        let choices: Vec<_> = READS.iter().chain(&WRITES).filter(|it| kinds.has(it.0)).collect();
        choices.choose_weighted(&mut self.random, |it| it.1).map_or(Kind::Get, |it| it.0)
    }

    fn command(&mut self, kind: Kind) -> String {
        let keys = self.several_keys(2);
        let (key, value, all) = (keys[0], self.value(), keys.join(" "));
        let field = if kind == Kind::Fields && self.random.random() { "G" } else { "F" };
        match (kind, self.random.random_range(0..8)) {
            (Kind::Get, 0) => format!("EXISTS {key}"),
            (Kind::Set, _) => format!("SET {key} {value}"),
            (Kind::Del, _) => format!("DEL {key}"),
            (Kind::Incr, _) => format!("INCR {key}"),
            (Kind::Conditional, 0..4) => format!("SET {key} {value} NX"),
            (Kind::Conditional, 4) => format!("SET {key} {value} XX"),
            (Kind::Conditional, 5 | 6) => format!("GETSET {key} {value}"),
            (Kind::Conditional, _) => format!("GETDEL {key}"),
            (Kind::Mget, 0 | 1) => format!("EXISTS {all}"),
            (Kind::Mget, _) => format!("MGET {all}"),
            (Kind::Mset, variant) => {
                let pairs: Vec<_> =
                    keys.iter().map(|it| format!("{it} {}", self.value())).collect();
                format!("MSET{} {}", if variant == 0 { "NX" } else { "" }, pairs.join(" "))
            }
            (Kind::Mdel, _) => format!("DEL {all}"),
            (Kind::Rename, _) => format!("RENAME {key} {}", keys[1]),
            (Kind::Ttl, 0..3) => format!("SET {key} {value} PX {}", self.ttl_ms()),
            (Kind::Ttl, 3) => format!("SET {key} {value} KEEPTTL"),
            (Kind::Ttl, 4 | 5) => format!("PEXPIRE {key} {}", self.ttl_ms()),
            (Kind::Ttl, 6) => format!("PERSIST {key}"),
            (Kind::Ttl, _) => format!("PTTL {key}"),
            (Kind::Json, 0..4) => format!("JSON.SET {key} $ {value}"),
            (Kind::Json, 4 | 5) => format!("JSON.NUMINCRBY {key} . 1"),
            (Kind::Json, _) => format!("JSON.GET {key}"),
            (Kind::Fields, 0 | 1) => {
                format!("HSETEX {key} PX {} FIELDS 1 {field} {value}", self.ttl_ms())
            }
            (Kind::Fields, 2) => format!("HSETEX {key} FIELDS 1 {field} {value}"),
            (Kind::Fields, 3) => format!("HPEXPIRE {key} {} FIELDS 1 {field}", self.ttl_ms()),
            (Kind::Fields, 4) => format!("HPERSIST {key} FIELDS 1 {field}"),
            (Kind::Fields, _) => format!("HMGET {key} F G"),
            (Kind::Keys, _) => String::from("KEYS *"),
            (Kind::Dbsize, _) => String::from("DBSIZE"),
            (Kind::Flush, _) => String::from("FLUSHDB"),
            _ => format!("GET {key}"),
        }
    }

    /// At least so many different keys, in any order.
    fn several_keys(&mut self, least: usize) -> Vec<&'static str> {
        let mut keys = KEYS[..usize::from(self.settings.keys)].to_vec();
        keys.shuffle(&mut self.random);
        keys.truncate(self.random.random_range(least..=keys.len()));
        keys
    }

    fn value(&mut self) -> u64 {
        self.last_value += VALUE_STEP;
        self.last_value
    }

    /// It ends within a burst, soon after it, or only by a clock that is ahead.
    fn ttl_ms(&mut self) -> u64 {
        let longest_ms = [20, 300, 5_000, 3_600_000][self.random.random_range(0..4)];
        self.random.random_range(1..=longest_ms)
    }
}
