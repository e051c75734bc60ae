//! Turns what each command does to its keys into keyspace events, with the names of Redis.
//!
//! Few handlers know of this. The keyspace notes the state of a key before a command first
//! changes it, and the event follows from the command's name and the state afterwards.

use std::collections::BTreeMap;

use crate::api::collection::Kind;
use crate::hash::Key;
use crate::ordering::OrderBy;
use crate::redis::Arguments;
use crate::redis::eval::Stored;
use crate::redis::notifications::{KeyEvent, whole_value_event};

#[derive(Debug, Default)]
pub(in crate::redis::eval) struct Journal {
    /// The keys that the current command has changed.
    changed: BTreeMap<Key, Changed>,
    pub(in crate::redis::eval) events: Vec<KeyEvent>,
    /// Further events of the current command.
    pub(super) side_effects: Vec<KeyEvent>,
    /// Whether the current command names an expiry, which may be the one that its key had.
    pub(super) sets_expiry: bool,
    /// The events of the current command, if it has named them itself.
    pub(super) names: Option<EventNames>,
}

/// The events that one command has for one key, besides `del` and `expire`.
pub(in crate::redis::eval) type EventNames = [Option<&'static str>; 2];

/// How a key was changed. A later variant includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::redis::eval) enum Edit {
    Expiry,
    Elements,
    Whole,
}

/// The type and the expiry time of a key; `None` if it is absent.
pub(in crate::redis::eval) type State = Option<(Kind, u64)>;

#[derive(Clone, Copy, Debug)]
struct Changed {
    /// Its position among the keys that the command has changed.
    order: usize,
    before: State,
    edit: Edit,
}

/// The name of a command that stores a whole value of any type.
pub(in crate::redis::eval) const STORE: &str = "set";

pub(in crate::redis::eval) fn state_of(stored: Option<&Stored>) -> State {
    stored.map(|stored| (stored.kind(), stored.expiry_ms))
}

impl Journal {
    pub(in crate::redis::eval) fn note(&mut self, key: &Key, before: State, edit: Edit) {
        let first = Changed { order: self.changed.len(), before, edit };
        let changed = self.changed.entry(key.clone()).or_insert(first);
        changed.edit = changed.edit.max(edit);
    }

    /// Adds the events of the command that has just run. `after` gives the state of a key.
    pub(in crate::redis::eval) fn end_command(
        &mut self,
        command: &'static str,
        arguments: Option<Arguments<'_>>,
        after: impl Fn(&Key) -> State,
    ) {
        let mut changed: Vec<_> = std::mem::take(&mut self.changed).into_iter().collect();
        changed.order_by_key(|(_, it)| it.order);
        let first = self.events.len();
        for (key, changed) in changed {
            self.add_events((command, arguments), &key, changed, after(&key));
        }
        self.side_effects.retain(|event| !self.events[first..].contains(event));
        self.events.append(&mut self.side_effects);
        self.sets_expiry = false;
        self.names = None;
    }

    fn add_events(
        &mut self,
        (command, arguments): (&'static str, Option<Arguments<'_>>),
        key: &Key,
        Changed { before, edit, .. }: Changed,
        after: State,
    ) {
        // HSETEX with a time in the past makes a hash that is gone at once.
        let passing = (command == "hsetex").then_some((Kind::Hash, 0));
        let Some((kind, expiry_ms)) = after.or(before).or(passing) else { return };
        let generic = match (command, after, edit) {
            ("rename" | "renamenx", None, _) => Some("rename_from"),
            ("rename" | "renamenx", Some(_), _) => Some("rename_to"),
            ("restore", Some(_), _) => Some("restore"),
            ("move", None, _) => Some("move_from"),
            ("move", Some(_), _) => Some("move_to"),
            ("copy", Some(_), _) => Some("copy_to"),
            (_, Some((_, 0)), Edit::Expiry) => Some("persist"),
            (_, Some(_), Edit::Expiry) => Some("expire"),
            (_, None, Edit::Expiry | Edit::Whole) => Some("del"),
            (_, Some(_), Edit::Whole) | (_, _, Edit::Elements) => None,
        };
        if let Some(name) = generic {
            return self.events.push(KeyEvent::generic(key, name));
        }
        let names = self.names.or_else(|| names_by_arguments(command, arguments?, key));
        let names = names.unwrap_or_else(|| [name_of(command, kind), None]);
        let event = |name| match name {
            "persist" => KeyEvent::generic(key, name),
            _ => KeyEvent::of_kind(key, kind, name),
        };
        self.events.extend(names.into_iter().flatten().map(event));
        if after.is_none() {
            self.events.push(KeyEvent::generic(key, "del"));
        } else if expiry_ms != 0 && (self.sets_expiry || before.is_none_or(|it| it.1 != expiry_ms))
        {
            self.events.push(KeyEvent::generic(key, "expire"));
        }
    }
}

/// The event of a command that changes a value. Most are named after their command.
fn name_of(command: &'static str, kind: Kind) -> Option<&'static str> {
    Some(match command {
        STORE | "setex" | "psetex" | "setnx" | "getset" | "mset" | "msetex" | "msetnx"
        | "bitop" => whole_value_event(kind),
        "incr" | "decr" | "decrby" => "incrby",
        "bitfield" => "setbit",
        "pfmerge" => "pfadd",
        "hmset" | "hsetnx" => "hset",
        "lpushx" => "lpush",
        "rpushx" => "rpush",
        "blpop" => "lpop",
        "brpop" => "rpop",
        "zincrby" => "zincr",
        "geoadd" => "zadd",
        "georadius" | "georadiusbymember" => "georadiusstore",
        "json.forget" => "json.del",
        "sort" => "sortstore",
        "bzpopmin" => "zpopmin",
        "bzpopmax" => "zpopmax",
        "pfcount" | "xack" | "xautoclaim" | "xcfgset" | "xclaim" | "xreadgroup" => return None,
        _ => command,
    })
}

/// The events of the commands whose arguments decide them. A move within one key has two.
fn names_by_arguments(command: &str, arguments: Arguments<'_>, key: &Key) -> Option<EventNames> {
    let moved = |removal, addition| {
        let names = |index| arguments.at(index) == &key.bytes[..];
        [names(2).then_some(addition), names(1).then_some(removal)]
    };
    // The word after the keys of LMPOP and its relatives, whose count is at `index`.
    let follows_keys = |index: usize, word| {
        arguments.number::<usize>(index).is_some_and(|keys| arguments.is(index + keys + 1, word))
    };
    let count_index = 1 + usize::from(command.starts_with('b'));
    let one = |name| [Some(name), None];
    Some(match command {
        "smove" => moved("srem", "sadd"),
        "rpoplpush" | "brpoplpush" => moved("rpop", "lpush"),
        "lmove" | "blmove" => moved(
            if arguments.is(3, "left") { "lpop" } else { "rpop" },
            if arguments.is(4, "left") { "lpush" } else { "rpush" },
        ),
        "lmpop" | "blmpop" => one(if follows_keys(count_index, "left") { "lpop" } else { "rpop" }),
        "zmpop" | "bzmpop" => {
            one(if follows_keys(count_index, "min") { "zpopmin" } else { "zpopmax" })
        }
        "zadd" => {
            let is_option = |index: &usize| {
                ["nx", "xx", "gt", "lt", "ch", "incr"].iter().any(|it| arguments.is(*index, it))
            };
            let mut options = (2..arguments.len()).take_while(is_option);
            let adds = options.any(|index| arguments.is(index, "incr"));
            one(if adds { "zincr" } else { "zadd" })
        }
        "xgroup" => {
            let names = [
                "xgroup-create",
                "xgroup-createconsumer",
                "xgroup-delconsumer",
                "xgroup-destroy",
                "xgroup-setid",
            ];
            [names.into_iter().find(|it| arguments.is(1, it.trim_start_matches("xgroup-"))), None]
        }
        _ => return None,
    })
}
