//! What the clients of a convergent bucket send, and what the reply to a read shows.
//!
//! Increment n of a counter adds or subtracts 4^n. So a value says how often it counts each one.

use std::collections::BTreeMap;

use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

use super::oracle::Scope;
use crate::clients::resp::replies::Reply;

/// Writes after which a key is left alone. The amounts of so many increments fit 64 bits.
const WRITES_MAX: u64 = 30;
/// Names of a set or hash that are in use at a time.
const NAMES: u64 = 3;
/// A time that no simulated clock reaches, in seconds since the Unix epoch.
const FAR_FUTURE_S: u64 = 90_000_000_000;

/// A counter, set or hash. Each has a key of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subject {
    kind: Kind,
    number: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Counter,
    FieldCounter,
    Set,
    Hash,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Read,
    /// Asks for the size of a set or hash.
    Count,
    /// Adds members or sets fields. In a counter, the one name is the number of the increment.
    Add(Vec<u64>),
    Remove(u64),
    /// Deletes or resets the whole.
    Clear,
}

/// What a read has found, by name: of an increment how often it counts, of a field the call that
/// wrote its value, and of a member nothing.
pub(super) type Shown = BTreeMap<u64, Option<u64>>;

#[derive(Debug)]
pub(super) struct Workload {
    pub(super) random: Xoshiro256PlusPlus,
    /// The subject of each kind that is busy and the one that is quiet, with its writes so far. A
    /// quiet one lives through restarts and ring changes.
    current: BTreeMap<(Kind, bool), (Subject, u64)>,
    subjects: u64,
}

impl Action {
    pub(super) fn is_read(&self) -> bool {
        matches!(self, Self::Read | Self::Count)
    }
}

impl Workload {
    pub(super) fn new(random: Xoshiro256PlusPlus) -> Self {
        Self { random, current: BTreeMap::new(), subjects: 0 }
    }

    pub(super) fn draw_scope(&mut self, sites: usize) -> Scope {
        match self.random.random_range(0..10) {
            0 | 1 => Scope::One,
            2 => Scope::Sloppy,
            4.. if sites > 0 => Scope::Local(self.random.random_range(0..sites)),
            _ => Scope::Quorum,
        }
    }

    pub(super) fn draw(&mut self, scope: Scope) -> (Subject, Action) {
        let kinds =
            [Kind::Counter, Kind::Counter, Kind::FieldCounter, Kind::Set, Kind::Set, Kind::Hash];
        let kind = kinds[self.random.random_range(0..kinds.len())];
        let slot = (kind, self.random.random_ratio(1, 4));
        if self.current.get(&slot).is_none_or(|&(_, writes)| writes == WRITES_MAX) {
            self.subjects += 1;
            self.current.insert(slot, (Subject { kind, number: self.subjects }, 0));
        }
        let (subject, writes) = self.current.get_mut(&slot).expect("it was just filled");
        let [name, other] = [(); 2].map(|()| *writes / 4 + self.random.random_range(0..NAMES));
        let action = match self.random.random_range(0..20) {
            0..5 => return (*subject, Action::Read),
            // At the weaker levels, a plain delete may take effect a second time.
            5 if subject.number.is_multiple_of(3) && scope.is_strong() => Action::Clear,
            _ if subject.is_counter() => Action::Add(vec![*writes]),
            6..10 => Action::Remove(name),
            10..13 if name != other => Action::Add(vec![name, other]),
            _ => Action::Add(vec![name]),
        };
        *writes += 1;
        (*subject, action)
    }

    /// What a client does next to a set or hash, at once, while its replicas may still differ. It
    /// stays in the `same` scope or moves to the `other`.
    pub(super) fn follow_up(
        &mut self,
        done: &Action,
        shown: &Shown,
        (same, other): (Scope, Scope),
    ) -> Option<(Scope, Action)> {
        match (done, self.random.random_range(0..4)) {
            (Action::Add(names), 0 | 1) if same.is_strong() => {
                Some((same, Action::Remove(names[0])))
            }
            (Action::Add(_), 1..) if !same.is_strong() => Some((other, Action::Read)),
            (Action::Read, 1..) => Some((same, Action::Remove(*shown.keys().last()?))),
            (Action::Remove(_) | Action::Clear, 0 | 1) => Some((same, Action::Read)),
            (Action::Remove(name), 2) => Some((other, Action::Add(vec![*name]))),
            (Action::Add(_) | Action::Remove(_) | Action::Clear, 3) => Some((same, Action::Count)),
            _ => None,
        }
    }
}

impl Subject {
    pub(super) fn is_counter(self) -> bool {
        matches!(self.kind, Kind::Counter | Kind::FieldCounter)
    }

    pub(super) fn is_field_counter(self) -> bool {
        self.kind == Kind::FieldCounter
    }

    pub(super) fn key(self) -> String {
        format!("log:{:?}{}", self.kind, self.number)
    }

    /// The commands of the call with this index. Some writes also set an expiry, which never comes.
    pub(super) fn commands(self, action: &Action, call: usize) -> Vec<String> {
        let command = self.command(action, call);
        if action.is_read() || !self.number.is_multiple_of(2) || call % 3 != 1 {
            return vec![command];
        }
        let expire = format!("EXPIREAT {} {}", self.key(), FAR_FUTURE_S + call as u64);
        vec![String::from("MULTI"), command, expire, String::from("EXEC")]
    }

    pub(super) fn command(self, action: &Action, call: usize) -> String {
        let key = self.key();
        let each = |names: &[u64], suffix: &str| {
            names.iter().map(|name| format!("{name}{suffix}")).collect::<Vec<_>>().join(" ")
        };
        match (self.kind, action) {
            (Kind::Counter, Action::Read) => format!("GET {key}"),
            (Kind::FieldCounter, Action::Read) => format!("HGET {key} n"),
            (Kind::Set | Kind::Hash, Action::Read) if is_by_name(call) => {
                let verb = if self.kind == Kind::Set { "SMISMEMBER" } else { "HMGET" };
                let names: Vec<u64> = (0..WRITES_MAX / 4 + NAMES).collect();
                format!("{verb} {key} {}", each(&names, ""))
            }
            (Kind::Set, Action::Count) => format!("SCARD {key}"),
            (_, Action::Count) => format!("HLEN {key}"),
            (Kind::Set, Action::Read) => format!("SMEMBERS {key}"),
            (Kind::Hash, Action::Read) => format!("HGETALL {key}"),
            (Kind::Counter, Action::Add(names)) => format!("INCRBY {key} {}", amount(names[0])),
            (Kind::FieldCounter, Action::Add(names)) => {
                format!("HINCRBY {key} n {}", amount(names[0]))
            }
            (Kind::Set, Action::Add(names)) => format!("SADD {key} {}", each(names, "")),
            (Kind::Hash, Action::Add(names)) => {
                format!("HSET {key} {}", each(names, &format!(" {call}")))
            }
            (Kind::Set, Action::Remove(name)) => format!("SREM {key} {name}"),
            (_, Action::Remove(name)) => format!("HDEL {key} {name}"),
            (Kind::Counter, Action::Clear) if call.is_multiple_of(2) => format!("SET {key} 0"),
            (Kind::FieldCounter, Action::Clear) if call.is_multiple_of(2) => {
                format!("HDEL {key} n")
            }
            (_, Action::Clear) => format!("DEL {key}"),
        }
    }

    /// Decodes the reply to a read; `None` if no writes of this workload can lead to it.
    pub(super) fn shown(self, call: usize, reply: &Reply) -> Option<Shown> {
        match (self.kind, reply) {
            (Kind::Counter | Kind::FieldCounter, Reply::Null) => Some(Shown::new()),
            (Kind::Counter | Kind::FieldCounter, Reply::Text(text)) => counts(text.parse().ok()?),
            (Kind::Set, Reply::Array(flags)) if is_by_name(call) => {
                let members = (0..).zip(flags).filter(|(_, flag)| flag.number() == Some(1_u64));
                Some(members.map(|(name, _)| (name, None)).collect())
            }
            (Kind::Hash, Reply::Array(calls)) if is_by_name(call) => {
                let fields = (0..).zip(calls).filter(|(_, call)| **call != Reply::Null);
                fields.map(|(name, call)| Some((name, Some(call.number()?)))).collect()
            }
            (Kind::Set, Reply::Array(members)) => {
                members.iter().map(|member| Some((member.number()?, None))).collect()
            }
            (Kind::Hash, Reply::Array(items)) => {
                let pairs = items.as_chunks().0.iter();
                pairs.map(|[name, call]| Some((name.number()?, Some(call.number()?)))).collect()
            }
            _ => None,
        }
    }
}

/// Whether a read asks for every possible name, instead of for the whole collection.
fn is_by_name(call: usize) -> bool {
    call.is_multiple_of(3)
}

fn amount(increment: u64) -> i128 {
    (if increment % 3 == 2 { -1 } else { 1 }) << (2 * increment)
}

/// How often a sum counts each increment.
fn counts(mut sum: i128) -> Option<Shown> {
    let mut shown = Shown::new();
    for increment in 0..WRITES_MAX {
        let count = (sum / amount(increment)).rem_euclid(4);
        sum -= count * amount(increment);
        shown.extend((count > 0).then(|| (increment, u64::try_from(count).ok())));
    }
    (sum == 0).then_some(shown)
}
