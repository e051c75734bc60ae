//! What Redis does to one key. It shares no code with the server.

use std::collections::BTreeSet;

use crate::clients::resp::replies::Reply;

/// A command on one key. Each value, field and member is a number that nothing else has, and a TTL
/// is in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Command {
    Get,
    Exists,
    Ttl,
    HashAll,
    Members,
    Set(u64, Option<u64>),
    SetIfAbsent(u64, Option<u64>),
    SetIfExists(u64),
    GetSet(u64),
    GetDelete,
    Delete,
    Increment,
    /// With `NX` the key must have no TTL (`false`), and with `XX` it must have one.
    Expire(u64, Option<bool>),
    Persist,
    HashAdd(u64),
    SetAdd(u64),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Value {
    Number(u64),
    Hash(BTreeSet<u64>),
    Set(BTreeSet<u64>),
}

/// The times between which a value expires, in microseconds.
pub(super) type Expiry = (u64, u64);
/// What a key holds.
pub(super) type Cell = Option<(Value, Option<Expiry>)>;

const NIL: &str = "nil";
pub(super) const WRONG_TYPE: &str = "WRONGTYPE";
/// Stands for any reply to `PTTL` that is a time.
const SOME_TTL: &str = "a TTL";

impl Command {
    pub(super) fn line(self, key: &str) -> String {
        let px = |ttl: Option<u64>| ttl.map(|ms| format!(" PX {ms}")).unwrap_or_default();
        match self {
            Self::Get => format!("GET {key}"),
            Self::Exists => format!("EXISTS {key}"),
            Self::Ttl => format!("PTTL {key}"),
            Self::HashAll => format!("HGETALL {key}"),
            Self::Members => format!("SMEMBERS {key}"),
            Self::Set(value, ttl) => format!("SET {key} {value}{}", px(ttl)),
            Self::SetIfAbsent(value, ttl) => format!("SET {key} {value} NX{}", px(ttl)),
            Self::SetIfExists(value) => format!("SET {key} {value} XX"),
            Self::GetSet(value) => format!("GETSET {key} {value}"),
            Self::GetDelete => format!("GETDEL {key}"),
            Self::Delete => format!("DEL {key}"),
            Self::Increment => format!("INCR {key}"),
            Self::Expire(ms, has_ttl) => {
                let condition = has_ttl.map_or("", |has_ttl| if has_ttl { " XX" } else { " NX" });
                format!("PEXPIRE {key} {ms}{condition}")
            }
            Self::Persist => format!("PERSIST {key}"),
            Self::HashAdd(field) => format!("HSET {key} {field} {field}"),
            Self::SetAdd(member) => format!("SADD {key} {member}"),
        }
    }

    pub(super) fn is_read(self) -> bool {
        matches!(self, Self::Get | Self::Exists | Self::Ttl | Self::HashAll | Self::Members)
    }

    /// Runs the command, and returns its reply. `expiry` says when a TTL that it sets runs out.
    pub(super) fn run(self, cell: &mut Cell, expiry: &impl Fn(u64) -> Expiry) -> String {
        let (exists, has_ttl) = (cell.is_some(), cell.as_ref().is_some_and(|it| it.1.is_some()));
        let stored = |value, ttl: Option<u64>| Some((Value::Number(value), ttl.map(expiry)));
        let flag = |flag: bool| u8::from(flag).to_string();
        let mut replace = |new: Cell, reply: String| {
            *cell = new;
            reply
        };
        match self {
            Self::Exists => flag(exists),
            Self::Ttl if has_ttl => String::from(SOME_TTL),
            Self::Ttl => String::from(if exists { "-1" } else { "-2" }),
            Self::SetIfAbsent(..) if exists => String::from(NIL),
            Self::SetIfExists(_) if !exists => String::from(NIL),
            Self::Set(value, ttl) | Self::SetIfAbsent(value, ttl) => {
                replace(stored(value, ttl), String::from("OK"))
            }
            Self::SetIfExists(value) => replace(stored(value, None), String::from("OK")),
            Self::Expire(_, Some(wanted)) if wanted != has_ttl => flag(false),
            Self::Delete | Self::Expire(0, _) => replace(None, flag(exists)),
            Self::Expire(ms, _) => {
                *cell = cell.take().map(|(value, _)| (value, Some(expiry(ms))));
                flag(exists)
            }
            Self::Persist => {
                *cell = cell.take().map(|(value, _)| (value, None));
                flag(has_ttl)
            }
            Self::Get
            | Self::HashAll
            | Self::Members
            | Self::GetSet(_)
            | Self::GetDelete
            | Self::Increment
            | Self::HashAdd(_)
            | Self::SetAdd(_) => self.run_typed(cell).unwrap_or_else(|| String::from(WRONG_TYPE)),
        }
    }

    /// Runs a command that needs a certain type; `None` if the key has another.
    fn run_typed(self, cell: &mut Cell) -> Option<String> {
        let (old, expiry) = cell.clone().map_or((None, None), |(value, at)| (Some(value), at));
        let with = |mut members: BTreeSet<u64>, new| {
            let is_new = members.insert(new);
            (members, u8::from(is_new).to_string())
        };
        let (new, reply) = match (self, old) {
            (Self::HashAll | Self::Members, None) => return Some(list([])),
            (Self::HashAll, Some(Value::Hash(fields))) => {
                return Some(list(fields.iter().chain(&fields).map(u64::to_string)));
            }
            (Self::Members, Some(Value::Set(members))) => {
                return Some(list(members.iter().map(u64::to_string)));
            }
            (
                Self::Get | Self::GetDelete | Self::GetSet(_),
                old @ (None | Some(Value::Number(_))),
            ) => {
                if let Self::GetSet(new) = self {
                    *cell = Some((Value::Number(new), None));
                } else if self == Self::GetDelete {
                    *cell = None;
                }
                let Some(Value::Number(old)) = old else { return Some(String::from(NIL)) };
                return Some(old.to_string());
            }
            (Self::Increment, None) => (Value::Number(1), 1.to_string()),
            (Self::Increment, Some(Value::Number(it))) => {
                (Value::Number(it + 1), (it + 1).to_string())
            }
            (Self::HashAdd(new), None) => (Value::Hash([new].into()), 1.to_string()),
            (Self::SetAdd(new), None) => (Value::Set([new].into()), 1.to_string()),
            (Self::HashAdd(new), Some(Value::Hash(fields))) => {
                let (fields, reply) = with(fields, new);
                (Value::Hash(fields), reply)
            }
            (Self::SetAdd(new), Some(Value::Set(members))) => {
                let (members, reply) = with(members, new);
                (Value::Set(members), reply)
            }
            (_, _) => return None,
        };
        *cell = Some((new, expiry));
        Some(reply)
    }

    /// A server's reply to this command, as [`Command::run`] would write it.
    pub(super) fn describe(self, reply: &Reply) -> String {
        match reply {
            Reply::Null => String::from(NIL),
            Reply::Text(text) if self == Self::Ttl && !text.starts_with('-') => SOME_TTL.to_owned(),
            Reply::Error(text) if text.starts_with(WRONG_TYPE) => String::from(WRONG_TYPE),
            Reply::Text(text) | Reply::Error(text) => text.clone(),
            Reply::Array(items) => list(items.iter().map(|item| self.describe(item))),
        }
    }
}

fn list(items: impl IntoIterator<Item = String>) -> String {
    let mut items: Vec<String> = items.into_iter().collect();
    items.sort();
    format!("[{}]", items.join(" "))
}
