//! The model of one Redis server, with which workloads compare their replies. It shares no code
//! with the server.
//!
//! `keyspace`, `collections` and `fields` run single commands. [`Redis`] adds transactions, `WATCH`
//! and expiry for the search in `oracle/order/`. Its fields are what a workload allows beyond one
//! server, and [`Redis::STRICT`] allows nothing.

mod collections;
mod fields;
mod keyspace;
mod replies;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use crate::oracle::clocks::Clocks;
use crate::oracle::order::{Model, Timing};
use keyspace::Entry;
pub(super) use keyspace::{Keyspace, MOVED, UNSEEN};
use replies::{NIL, NO_KEY};
pub(super) use replies::{WRONG_TYPE, as_result, describe};

#[derive(Clone, Copy, Debug)]
pub(super) struct Redis<'a> {
    /// With clocks, a value expires in its time, and each node hides it by its own clock, so that
    /// another may still find it. Without, it may expire at any moment, but then stays away.
    pub(super) clocks: Option<&'a Clocks>,
    /// Whether a read may show a write in flight that a later read misses. The read may then take
    /// its place as late as the end of that write.
    pub(super) may_show_early: fn(read: &Call, write: &Call) -> bool,
    /// Whether a transaction may commit if its watched keys have changed and changed back.
    pub(super) watches_values: bool,
}

/// Commands that take effect at one instant, if at all.
#[derive(Clone, Debug, Default)]
pub(super) struct Call {
    pub(super) commands: Vec<String>,
    /// `None` if the outcome is unknown. Empty if it took effect, but the replies say nothing.
    pub(super) replies: Option<Vec<String>>,
    pub(super) began_us: u64,
    /// When the replies came. Without them, the last time at which the call may take effect.
    pub(super) ended_us: u64,
    /// The index in the history of the last completed call before it in its pipeline.
    pub(super) after: Option<usize>,
    pub(super) role: Role,
    /// How the call was sent, for reports.
    pub(super) label: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Role {
    #[default]
    Atomic,
    /// A request on one key that bypasses the log at a weak level.
    Plain,
    /// The `WATCH` with this number.
    Watch(u64),
    /// The transaction of that `WATCH`, which commits only if its keys have not changed since.
    Commit(u64),
    /// The null reply to that transaction, which needs a write to one of the keys. Its command is
    /// `UNWATCH` with those keys.
    Abort(u64),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct State {
    keyspace: Keyspace,
    watches: BTreeMap<u64, Watch>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Watch {
    /// Each key, and with [`Redis::watches_values`] what it held.
    keys: Vec<(String, Option<Entry>)>,
    /// Whether a command has written one of them, and whether a call has left one different.
    is_written: bool,
    is_changed: bool,
}

impl Redis<'_> {
    pub(super) const STRICT: Self =
        Self { clocks: None, may_show_early: |_, _| false, watches_values: false };

    /// The state after a call that finds these keys, if that fits its replies.
    fn run(&self, state: &State, found: &Keyspace, call: &Call) -> Option<State> {
        let span = (call.began_us, call.ended_us);
        let expiry = |ms: u64| self.clocks.map_or((0, u64::MAX), |it| it.expiry(span, ms * 1_000));
        let mut keyspace = found.clone();
        let replies: Vec<_> = call.commands.iter().map(|it| keyspace.run(it, &expiry)).collect();
        if call.replies.as_ref().is_some_and(|told| !told.is_empty() && *told != replies) {
            return None;
        }
        let mut watches = state.watches.clone();
        for watch in watches.values_mut().filter(|_| self.clocks.is_none()) {
            watch.compare(&state.keyspace, found);
        }
        let fits = match call.role {
            Role::Atomic | Role::Plain => true,
            Role::Watch(number) => {
                let held = |key: &str| found.0.get(key).filter(|_| self.watches_values).cloned();
                let keys = call.commands[0].split(' ').skip(1).map(|it| (it.into(), held(it)));
                let watch = Watch { keys: keys.collect(), is_written: false, is_changed: false };
                watches.insert(number, watch).is_none()
            }
            Role::Commit(number) if self.watches_values => watches
                .remove(&number)?
                .keys
                .iter()
                .all(|(key, it)| found.0.get(key) == it.as_ref()),
            Role::Commit(number) => !watches.remove(&number)?.is_changed,
            Role::Abort(number) => watches.remove(&number)?.is_written,
        };
        for watch in watches.values_mut().filter(|_| !self.watches_values) {
            watch.compare(found, &keyspace);
            let mut writes = call.commands.iter().zip(&replies).filter(|it| !is_idle(it.0, it.1));
            watch.is_written |= writes.any(|it| watch.keys.iter().any(|(key, _)| uses(it.0, key)));
        }
        if self.clocks.is_some() {
            for (key, hidden) in state.keyspace.0.iter().filter(|(key, _)| !found.has(key)) {
                keyspace.0.entry(key.clone()).or_insert_with(|| hidden.clone());
            }
        }
        fits.then_some(State { keyspace, watches })
    }
}

impl Model for Redis<'_> {
    type Call = Call;
    type Store = State;

    fn timing(&self, call: &Call, history: &[Call]) -> Timing {
        let is_completed = call.replies.is_some();
        let is_plain_read = is_completed && call.role == Role::Plain && call.is_read();
        let writes = if is_plain_read { history } else { &[] }.iter().filter(|write| {
            write.began_us <= call.ended_us
                && !write.is_read()
                && (self.may_show_early)(call, write)
        });
        let last_us = writes.map(|write| write.ended_us).fold(call.ended_us, u64::max);
        Timing { span: (call.began_us, last_us), is_completed, after: call.after }
    }

    /// A call may find each of its keys and fields with a TTL still there, or gone.
    fn step(&self, state: &State, call: &Call, _by_us: u64) -> Vec<State> {
        let mut views = vec![state.keyspace.clone()];
        for (key, field) in state.keyspace.expiring_fields().filter(|(key, _)| call.uses(key)) {
            let alive = views.len();
            views.extend_from_within(..);
            views[alive..].iter_mut().for_each(|view| view.remove_field(key, field));
        }
        for (key, entry) in &state.keyspace.0 {
            let Some((first_us, last_us)) = entry.ttl.map(|ttl| ttl.span) else { continue };
            if first_us <= call.ended_us && call.uses(key) {
                let alive = if call.began_us <= last_us { views.len() } else { 0 };
                views.extend_from_within(..alive);
                for view in &mut views[alive..] {
                    view.0.remove(key);
                }
            }
        }
        views.iter().filter_map(|found| self.run(state, found, call)).collect()
    }

    fn is_passive(&self, call: &Call) -> bool {
        let reply = |index| call.replies.as_ref()?.get(index).map(String::as_str);
        let mut commands = call.commands.iter().enumerate();
        matches!(call.role, Role::Atomic | Role::Plain)
            && commands.all(|(index, line)| is_idle(line, reply(index).unwrap_or_default()))
    }

    /// With clocks, the time of a call decides when its values expire.
    fn are_alike(&self, one: &Call, other: &Call) -> bool {
        self.clocks.is_none() && (&one.commands, one.role) == (&other.commands, other.role)
    }

    fn are_related(&self, one: &Call, other: &Call) -> bool {
        let words = one.commands.iter().flat_map(|line| line.split(' ').skip(1));
        let mut keys = words.filter(|word| word.starts_with(char::is_lowercase));
        one.commands.iter().chain(&other.commands).any(|line| uses_every_key(line))
            || keys.any(|key| other.uses(key))
    }

    fn describe(&self, call: &Call) -> String {
        let replies = match (&call.replies, call.role) {
            (None, _) => String::from("unknown"),
            (Some(_), Role::Abort(_)) => String::from("EXEC returned null"),
            (Some(replies), _) if replies.is_empty() => String::from("done"),
            (Some(replies), _) => replies.join(", "),
        };
        format!("{}: {} -> {replies}", call.label, call.commands.join(", "))
    }

    fn describe_store(&self, state: &State) -> Option<String> {
        Some(state.keyspace.describe())
    }
}

impl Call {
    pub(super) fn is_read(&self) -> bool {
        self.commands.iter().all(|line| is_read(line))
    }

    fn uses(&self, key: &str) -> bool {
        self.commands.iter().any(|line| uses(line, key))
    }
}

impl Watch {
    fn compare(&mut self, before: &Keyspace, after: &Keyspace) {
        self.is_changed |= self.keys.iter().any(|(key, _)| before.0.get(key) != after.0.get(key));
        self.is_written |= self.is_changed;
    }
}

fn name_of(line: &str) -> &str {
    line.split(' ').next().unwrap_or_default()
}

pub(super) fn is_read(line: &str) -> bool {
    let name = name_of(line);
    matches!(name, "GET" | "MGET" | "EXISTS" | "TTL" | "PTTL" | "KEYS" | "DBSIZE" | "WATCH")
        || matches!(name, "LRANGE" | "SMEMBERS" | "SUNION" | "HVALS" | "HGETALL" | "ZRANGE")
        || matches!(name, "XRANGE" | "XREAD" | "JSON.GET" | "HMGET")
}

/// Whether a command with this reply has written nothing.
fn is_idle(line: &str, reply: &str) -> bool {
    match name_of(line) {
        "SET" | "GETDEL" => reply == NIL,
        "DEL" | "MSETNX" | "PEXPIRE" | "PERSIST" => reply == "0",
        "RENAME" => reply == NO_KEY,
        name => name == "UNWATCH" || is_read(line),
    }
}

/// Whether a command may read or write a key.
pub(super) fn uses(line: &str, key: &str) -> bool {
    uses_every_key(line)
        || line.split(' ').any(|word| word == key || (word, key) == ("MOVE", MOVED))
}

fn uses_every_key(line: &str) -> bool {
    matches!(name_of(line), "KEYS" | "DBSIZE" | "FLUSHDB")
}
