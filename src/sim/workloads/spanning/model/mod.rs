//! What one Redis server does to the keys `a`, `b` and `c`. It shares no code with the server.
//!
//! A command is its line, such as `LMOVE a b LEFT RIGHT`, and all values are numbers. The key `d`
//! has the name of `a` in another database, which is the destination of `MOVE`.

mod maps;

use std::collections::{BTreeMap, BTreeSet};

use crate::clients::resp::replies::Reply;

pub(super) const KEYS: [&str; 3] = ["a", "b", "c"];
pub(super) const MOVED: &str = "d";
pub(super) const CELLS: [&str; 4] = ["a", "b", "c", MOVED];
pub(super) const WRONG_TYPE: &str = "WRONGTYPE";
const NO_KEY: &str = "ERR no such key";
const OLD_ID: &str = "ERR The ID specified in XADD is equal or smaller";
const NIL: &str = "nil";
/// Stands for any reply to `PTTL` that is a time.
const SOME_TTL: &str = "a TTL";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Value {
    Number(u64),
    List(Vec<u64>),
    Set(BTreeSet<u64>),
    Map(maps::Type, BTreeMap<u64, u64>),
}

/// The times between which a value expires, in microseconds.
pub(super) type Expiry = (u64, u64);
type Cell = Option<(Value, Option<Expiry>)>;
type Answer<T = String> = Result<T, &'static str>;

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Keyspace(pub(super) [Cell; CELLS.len()]);

impl Keyspace {
    /// Runs a command, and returns its reply. `expiry` says when a TTL that it sets runs out.
    pub(super) fn run(&mut self, line: &str, expiry: &impl Fn(u64) -> Expiry) -> String {
        let words: Vec<&str> = line.split(' ').collect();
        self.run_words(&words, expiry).unwrap_or_else(String::from)
    }

    fn run_words(&mut self, words: &[&str], expiry: &impl Fn(u64) -> Expiry) -> Answer {
        let ok = || String::from("OK");
        Ok(match words {
            ["WATCH", ..] => ok(),
            ["GET", key] => or_nil(self.number(key)?),
            ["MGET", keys @ ..] => {
                list(keys.iter().map(|it| or_nil(self.number(it).ok().flatten())))
            }
            ["SET", key, value, options @ ..] => {
                let expiry = options.last().map(|ms| expiry(parse(ms)));
                *self.cell(key) = Some((Value::Number(parse(value)), expiry));
                ok()
            }
            ["MSETNX", one, _, other, _] if self.has(one) || self.has(other) => flag(false),
            [name @ ("MSET" | "MSETNX"), pairs @ ..] => {
                for pair in pairs.chunks(2) {
                    *self.cell(pair[0]) = Some((Value::Number(parse(pair[1])), None));
                }
                if *name == "MSET" { ok() } else { flag(true) }
            }
            ["INCR", key] => {
                let number = self.number(key)?.unwrap_or(0) + 1;
                self.update(key, Value::Number(number));
                number.to_string()
            }
            ["DEL", keys @ ..] => {
                keys.iter().filter_map(|it| self.cell(it).take()).count().to_string()
            }
            ["RENAME", from, to] => {
                *self.cell(to) = Some(self.cell(from).take().ok_or(NO_KEY)?);
                ok()
            }
            ["MOVE", "a", _] if !self.has("a") || self.has(MOVED) => flag(false),
            ["MOVE", "a", _] => {
                self.0.swap(index_of("a"), index_of(MOVED));
                flag(true)
            }
            ["COPY" | "PEXPIRE", key, ..] if !self.has(key) => flag(false),
            ["COPY", from, to, "REPLACE"] => {
                let copy = self.cell(from).clone();
                *self.cell(to) = copy;
                flag(true)
            }
            ["PEXPIRE", key, ms] => {
                *self.cell(key) = self.cell(key).take().map(|it| (it.0, Some(expiry(parse(ms)))));
                flag(true)
            }
            ["PTTL", key] => String::from(match self.cell(key) {
                None => "-2",
                Some((_, None)) => "-1",
                Some((_, Some(_))) => SOME_TTL,
            }),
            _ => self.run_on_collections(words)?,
        })
    }

    fn run_on_collections(&mut self, words: &[&str]) -> Answer {
        Ok(match words {
            ["LRANGE", key, "0", "-1"] => list(self.elements(key)?),
            ["RPUSH", key, new @ ..] => self.push(key, new.iter().copied().map(parse))?.to_string(),
            ["LMOVE" | "BLMOVE", from, to, "LEFT", "RIGHT", ..] => {
                let Some(&first) = self.elements(from)?.first() else { return Ok(or_nil(None)) };
                self.push(to, [first])?;
                or_nil(self.pop(from)?)
            }
            ["BLPOP", keys @ .., _timeout] => {
                for key in keys {
                    if let Some(element) = self.pop(key)? {
                        return Ok(format!("[{key} {element}]"));
                    }
                }
                or_nil(None)
            }
            ["SMEMBERS", key] => list(self.members(key)?),
            ["SADD", key, new @ ..] => {
                let mut members = self.members(key)?;
                let added = new.iter().filter(|it| members.insert(parse(it))).count();
                self.update(key, Value::Set(members));
                added.to_string()
            }
            ["SUNION", one, other] => list(&self.members(one)? | &self.members(other)?),
            ["SUNIONSTORE", to, one, other] => {
                let union = &self.members(one)? | &self.members(other)?;
                let count = union.len();
                *self.cell(to) = (count > 0).then_some((Value::Set(union), None));
                count.to_string()
            }
            _ => self.run_on_maps(words)?,
        })
    }

    fn cell(&mut self, key: &str) -> &mut Cell {
        &mut self.0[index_of(key)]
    }

    fn value(&self, key: &str) -> Option<&Value> {
        self.0[index_of(key)].as_ref().map(|it| &it.0)
    }

    fn has(&self, key: &str) -> bool {
        self.value(key).is_some()
    }

    fn number(&self, key: &str) -> Answer<Option<u64>> {
        let Some(value) = self.value(key) else { return Ok(None) };
        if let Value::Number(it) = value { Ok(Some(*it)) } else { Err(WRONG_TYPE) }
    }

    fn elements(&self, key: &str) -> Answer<Vec<u64>> {
        let Some(value) = self.value(key) else { return Ok(Vec::new()) };
        if let Value::List(it) = value { Ok(it.clone()) } else { Err(WRONG_TYPE) }
    }

    fn members(&self, key: &str) -> Answer<BTreeSet<u64>> {
        let Some(value) = self.value(key) else { return Ok(BTreeSet::new()) };
        if let Value::Set(it) = value { Ok(it.clone()) } else { Err(WRONG_TYPE) }
    }

    /// Replaces a value and keeps its TTL. An empty list is deleted.
    fn update(&mut self, key: &str, value: Value) {
        let expiry = self.cell(key).take().and_then(|it| it.1);
        *self.cell(key) = (value != Value::List(Vec::new())).then_some((value, expiry));
    }

    fn push(&mut self, key: &str, new: impl IntoIterator<Item = u64>) -> Answer<usize> {
        let mut elements = self.elements(key)?;
        elements.extend(new);
        let length = elements.len();
        self.update(key, Value::List(elements));
        Ok(length)
    }

    fn pop(&mut self, key: &str) -> Answer<Option<u64>> {
        let mut elements = self.elements(key)?.into_iter();
        let first = elements.next();
        self.update(key, Value::List(elements.collect()));
        Ok(first)
    }
}

fn name_of(line: &str) -> &str {
    line.split(' ').next().unwrap_or_default()
}

pub(super) fn is_read(line: &str) -> bool {
    matches!(name_of(line), "GET" | "MGET" | "PTTL" | "LRANGE" | "SMEMBERS" | "SUNION")
        || matches!(name_of(line), "HVALS" | "ZRANGE" | "XRANGE" | "XREAD")
}

/// Whether any of these commands uses the key with this index.
pub(super) fn uses(lines: &[String], key: usize) -> bool {
    lines.iter().any(|line| {
        line.split(' ').any(|word| word == CELLS[key] || (word, CELLS[key]) == ("MOVE", MOVED))
    })
}

/// The short form of an error, if that is the result of a command and not a failure of the cluster.
pub(super) fn as_result(error: &str) -> Option<&'static str> {
    [WRONG_TYPE, NO_KEY, OLD_ID].into_iter().find(|it| error.starts_with(it))
}

/// A server's reply to a command, as [`Keyspace::run`] would write it.
pub(super) fn describe(line: &str, reply: &Reply) -> String {
    match (name_of(line), reply) {
        (_, Reply::Null) => String::from(NIL),
        ("PTTL", Reply::Text(text)) if !text.starts_with('-') => String::from(SOME_TTL),
        // The real name of a key has a tag before its letter.
        (_, Reply::Text(text)) => text.rsplit('}').next().unwrap_or_default().to_owned(),
        (_, Reply::Error(text)) => as_result(text).unwrap_or(text).to_owned(),
        ("SMEMBERS" | "SUNION" | "HVALS", Reply::Array(items)) => {
            let mut members: Vec<u64> = items.iter().map(|it| it.number().unwrap_or(0)).collect();
            members.sort_unstable();
            list(members)
        }
        (_, Reply::Array(items)) => list(items.iter().map(|item| describe(line, item))),
    }
}

fn index_of(key: &str) -> usize {
    CELLS.iter().position(|it| *it == key).expect("the workload uses only these keys")
}

fn parse(word: &str) -> u64 {
    word.parse().expect("the workload writes only numbers")
}

fn flag(flag: bool) -> String {
    u8::from(flag).to_string()
}

fn or_nil(number: Option<u64>) -> String {
    number.map_or_else(|| String::from(NIL), |it| it.to_string())
}

fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    let items: Vec<String> = items.into_iter().map(|it| it.to_string()).collect();
    format!("[{}]", items.join(" "))
}
