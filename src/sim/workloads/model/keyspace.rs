//! What one Redis server does to its keys, strings and JSON documents.
//!
//! A command is its line, such as `SET a 7 NX`, and a reply is written as in `replies`.

use std::collections::{BTreeMap, BTreeSet};

use super::fields::Fields;
use super::replies::{NO_DOCUMENT, NO_KEY, OK, SOME_TTL, WRONG_TYPE, flag, list, or_nil};
use crate::oracle::order::Span;

/// The key that stands for the destination of `MOVE`, in another database.
pub(crate) const MOVED: &str = "d";
/// Stands for every number that no reply has shown, with or without increments.
pub(crate) const UNSEEN: &str = "unseen";

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Keyspace(pub(super) BTreeMap<String, Entry>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entry {
    pub(super) value: Value,
    pub(super) ttl: Option<Ttl>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Value {
    Text(String),
    /// A JSON document, which is a number.
    Document(String),
    List(Vec<String>),
    Set(BTreeSet<String>),
    Hash(BTreeMap<String, u64>),
    /// A hash whose fields may have TTLs.
    Fields(Fields),
    SortedSet(BTreeMap<String, u64>),
    /// The number in the only field of each entry, by its id.
    Stream(BTreeMap<u64, u64>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ttl {
    ms: u64,
    /// The times between which it runs out.
    pub(super) span: Span,
}

/// A reply, or the error that is the result of a command.
pub(super) type Answer<T = String> = Result<T, &'static str>;

impl Keyspace {
    /// Runs a command, and returns its reply. `expiry` says when a TTL of so many milliseconds
    /// runs out. Nothing expires here: that is for the caller to decide.
    pub(crate) fn run(&mut self, line: &str, expiry: &dyn Fn(u64) -> Span) -> String {
        let words: Vec<&str> = line.split(' ').collect();
        let ttl = |ms| Ttl { ms, span: expiry(ms) };
        self.run_on_keys(&words, &ttl).unwrap_or_else(String::from)
    }

    pub(crate) fn has_ttl(&self, key: &str) -> bool {
        self.ttl(key).is_some()
    }

    fn run_on_keys(&mut self, words: &[&str], ttl: &dyn Fn(u64) -> Ttl) -> Answer {
        Ok(match words {
            ["WATCH" | "UNWATCH", ..] => OK.into(),
            ["EXISTS", keys @ ..] => keys.iter().filter(|key| self.has(key)).count().to_string(),
            ["DEL", keys @ ..] => {
                keys.iter().filter_map(|&key| self.0.remove(key)).count().to_string()
            }
            ["KEYS", pattern] => {
                list(self.0.keys().filter(|key| key.starts_with(pattern.trim_end_matches('*'))))
            }
            ["DBSIZE"] => self.0.len().to_string(),
            ["FLUSHDB"] => {
                self.0.clear();
                OK.into()
            }
            ["RENAME", from, to] => {
                let entry = self.0.remove(*from).ok_or(NO_KEY)?;
                self.0.insert((*to).into(), entry);
                OK.into()
            }
            ["TTL" | "PTTL", key] if !self.has(key) => "-2".into(),
            ["TTL" | "PTTL", key] => if self.has_ttl(key) { SOME_TTL } else { "-1" }.into(),
            ["MOVE" | "COPY" | "EXPIRE" | "PEXPIRE" | "PERSIST", key, ..] if !self.has(key) => {
                flag(false)
            }
            ["MOVE", ..] if self.has(MOVED) => flag(false),
            ["MOVE", key, _] => flag(self.run_on_keys(&["RENAME", key, MOVED], ttl).is_ok()),
            ["COPY", from, to, "REPLACE"] => {
                self.0.insert((*to).into(), self.0[*from].clone());
                flag(true)
            }
            ["PEXPIRE", key, _, only_if] if (*only_if == "XX") != self.has_ttl(key) => flag(false),
            ["PEXPIRE", key, "0", ..] => flag(self.0.remove(*key).is_some()),
            [name @ ("EXPIRE" | "PEXPIRE"), key, time, ..] => {
                let unit_ms = if *name == "EXPIRE" { 1_000 } else { 1 };
                self.replace_ttl(key, Some(ttl(parse(time) * unit_ms)));
                flag(true)
            }
            ["PERSIST", key] => flag(self.replace_ttl(key, None).is_some()),
            _ => self.run_on_strings(words, ttl)?,
        })
    }

    fn run_on_strings(&mut self, words: &[&str], ttl: &dyn Fn(u64) -> Ttl) -> Answer {
        Ok(match words {
            ["GET", key] => or_nil(self.text(key)?),
            ["MGET", keys @ ..] => list(keys.iter().map(|it| or_nil(self.text(it).ok().flatten()))),
            ["SET", key, _, only_if @ ("NX" | "XX"), ..] if (*only_if == "XX") != self.has(key) => {
                or_nil(None)
            }
            ["SET", key, value, options @ ..] => {
                let ttl = match options {
                    [.., "PX", ms] => Some(ttl(parse(ms))),
                    [.., "EX", seconds] => Some(ttl(parse(seconds) * 1_000)),
                    [.., "KEEPTTL"] => self.ttl(key),
                    _ => None,
                };
                self.set(key, value, ttl);
                OK.into()
            }
            ["GETSET", key, value] => {
                let old = self.text(key)?;
                self.set(key, value, None);
                or_nil(old)
            }
            ["GETDEL", key] => {
                let old = self.text(key)?;
                self.0.remove(*key);
                or_nil(old)
            }
            ["MSETNX", pairs @ ..] if pairs.iter().step_by(2).any(|it| self.has(it)) => flag(false),
            [name @ ("MSET" | "MSETNX"), pairs @ ..] => {
                for pair in pairs.chunks(2) {
                    self.set(pair[0], pair[1], None);
                }
                if *name == "MSET" { OK.into() } else { flag(true) }
            }
            ["INCR", key] => {
                let sum = incremented(self.text(key)?.as_deref().unwrap_or("0"));
                self.set(key, &sum, self.ttl(key));
                sum
            }
            [name, key, rest @ ..] if name.starts_with("JSON.") => {
                self.run_on_document(name, key, rest)?
            }
            [name @ ("HSETEX" | "HPEXPIRE" | "HPERSIST" | "HMGET"), key, rest @ ..] => {
                self.run_on_fields(name, key, rest)?
            }
            _ => self.run_on_collections(words)?,
        })
    }

    fn run_on_document(&mut self, name: &str, key: &str, arguments: &[&str]) -> Answer {
        let old = match self.value(key) {
            None => None,
            Some(Value::Document(number)) => Some(number.clone()),
            Some(_) => return Err(WRONG_TYPE),
        };
        let (number, reply) = match (name, arguments) {
            ("JSON.GET", []) => return Ok(or_nil(old)),
            ("JSON.SET", ["$", number]) => (String::from(*number), OK.into()),
            ("JSON.NUMINCRBY", [".", _one]) => {
                let sum = incremented(&old.ok_or(NO_DOCUMENT)?);
                (sum.clone(), sum)
            }
            _ => unreachable!("no workload sends {name} with {arguments:?}"),
        };
        self.0.insert(key.into(), Entry { value: Value::Document(number), ttl: self.ttl(key) });
        Ok(reply)
    }

    pub(super) fn value(&self, key: &str) -> Option<&Value> {
        self.0.get(key).map(|entry| &entry.value)
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.0.contains_key(key)
    }

    pub(super) fn ttl(&self, key: &str) -> Option<Ttl> {
        self.0.get(key)?.ttl
    }

    fn replace_ttl(&mut self, key: &str, ttl: Option<Ttl>) -> Option<Ttl> {
        std::mem::replace(&mut self.0.get_mut(key)?.ttl, ttl)
    }

    fn text(&self, key: &str) -> Answer<Option<String>> {
        let Some(value) = self.value(key) else { return Ok(None) };
        if let Value::Text(text) = value { Ok(Some(text.clone())) } else { Err(WRONG_TYPE) }
    }

    fn set(&mut self, key: &str, text: &str, ttl: Option<Ttl>) {
        self.0.insert(key.into(), Entry { value: Value::Text(text.into()), ttl });
    }

    /// The contents in one line.
    pub(super) fn describe(&self) -> String {
        let entries = self.0.iter().map(|(key, Entry { value, ttl })| {
            let ttl = if ttl.is_some() { " with a TTL" } else { "" };
            let Value::Text(text) = value else { return format!("{key} = {value:?}{ttl}") };
            format!("{key} = {text}{ttl}")
        });
        if self.0.is_empty() { "no key".into() } else { entries.collect::<Vec<_>>().join(", ") }
    }
}

fn incremented(number: &str) -> String {
    if number == UNSEEN { UNSEEN.into() } else { (parse(number) + 1).to_string() }
}

pub(super) fn parse(word: &str) -> u64 {
    word.parse().expect("the workloads count only with numbers")
}
