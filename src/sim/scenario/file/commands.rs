//! Parses the steps that send Redis commands, and adds typed steps to the same workload.
//!
//! # Redis commands
//!
//! A step with a `command` takes these fields:
//!
//! * `command`: a line as for redis-cli, or a list of them from `MULTI` to `EXEC`. `${n}` counts
//!   the repetitions, and `${n%100}` wraps around.
//! * `at`: when it is sent; optional if it repeats.
//! * `rate` or `every`, and `for`: repeats it so often per second, or at this interval; by default
//!   until the end.
//! * `via`: a node, a site or a list; the client picks a node that is up. Default: all.
//! * `client`: a name; its steps share one connection and wait for each other. Without one, the
//!   step has a pool of 512.
//! * `database` or `bucket`, and `level`: those of the connection.
//! * `expect`: `"ok"`, `"refused"`, `"unknown"`, `"error"`, `"aborted"`, or a list of them.
//! * `reply`: the exact reply: a string, an integer, `false` for nil, or a list.
//! * `error`: how the error begins.
//!
//! The table `[traffic]` replays the saved output of `redis-cli monitor`. Its paths are relative to
//! the scenario. It takes:
//!
//! * `file`: a recording, or a list of them, which are merged by time.
//! * `keys`: a file of the keys that exist at the start. Each line has a bucket, a key, its type,
//!   its number of elements, their bytes in all, `yes` or `no` for a TTL, and a stream's consumer
//!   groups. The types are those of `TYPE`, and `hyperloglog`. Up to 100,000 keys are scaled down
//!   to 1 MiB each and 16 MiB in all, counting at least 64 bytes for an element.
//! * `via`: the nodes that take the traffic.

use std::sync::Arc;

use bytes::Bytes;
use peerage_core::api::Consistency;
use peerage_core::wire::commands;
use serde_json::json;
use toml::de::DeValue;

use super::fields::{Fields, Parser, Value};
use super::literals::TIME_US_MAX;
use super::steps::{self, Reader};
use super::typed;
use crate::scenario::keyspace::bucket_of;
use crate::scenario::redis::reply::Verdict;
use crate::scenario::redis::words::{self, Words};
use crate::scenario::redis::workload::{Expected, Origin, Request};
use crate::scenario::{Operation, Place};

/// The `do` of these steps, which may be left out.
pub(super) const REDIS: &str = "redis";

impl Reader {
    pub(super) fn command_step<'t>(&mut self, parser: &Parser<'t>, mut fields: Fields<'t>) {
        self.needs_redis.push(fields.at);
        if let Some(word) = fields.take("do") {
            parser.word(word, "step with a `command`", &[REDIS]);
        }
        let (at, line) = (fields.at, parser.line(fields.at));
        let times = self.times(parser, &mut fields);
        let client = fields.take("client").and_then(|it| self.client(parser, it));
        let sender = match client {
            Some(client) => self.workload.sender(&self.clients[client], false),
            None => self.workload.sender(&format!("line {line}"), true),
        };
        let via = self.via(parser, fields.take("via"));
        let setup = self.setup(parser, &mut fields);
        let expected = expected(parser, &mut fields);
        let allows_errors = expected
            .iter()
            .any(|it| matches!(it, Expected::Error(_) | Expected::Verdict(Verdict::Error)));
        let template =
            fields.need(parser, "command").and_then(|it| template(parser, it, allows_errors));
        fields.end(parser);
        let Some((template, times)) = template.zip(times) else { return };
        if client.is_none() && words::is(&template[0], "SELECT WATCH KV.BUCKET KV.ID") {
            parser.error(at, "this command acts on its connection, so the step needs a `client`");
        }
        let origin = Arc::new(Origin { sender, via, setup, expected, line, recorded_ms: None });
        let added = times.zip(0..).try_for_each(|(at_us, count)| {
            let fill =
                |words: &Words| words.iter().map(|word| expand_placeholders(word, count)).collect();
            let commands = template.iter().map(fill).collect::<Result<_, _>>()?;
            self.workload.push(Request::new(at_us, commands, &origin))
        });
        parser.read(at, added);
    }

    /// Adds the command for a typed step, in case the run uses Redis commands.
    pub(super) fn mirror<'t>(
        &mut self,
        parser: &Parser<'t>,
        fields: &Fields<'t>,
        at_us: u64,
        operation: &Operation,
    ) {
        let (request, line) = (&operation.request, parser.line(fields.at));
        if let Some(what) = typed::obstacle(request) {
            return self.obstacles.push((fields.at, what));
        }
        let level = fields.table.contains_key("level").then_some(operation.level);
        let mut setup: Vec<Words> = level.or(self.given_level).map(choose).into_iter().collect();
        if request.keys().first().and_then(|key| bucket_of(key)) == Some("lin") {
            setup.push(words::of(&["KV.BUCKET", "lin"]));
            if !self.cluster.has_bucket("lin") {
                let change = json!({"cmd": "BUCKET_CREATE", "bucket": "lin", "linearizable": true});
                self.cluster.bucket_changes.push((line, change));
            }
        }
        let origin = Origin {
            sender: self.workload.sender(&self.clients[operation.client], false),
            via: self.via(parser, fields.table.get("via")),
            setup,
            expected: operation.expect.iter().flat_map(|it| typed::expected(request, it)).collect(),
            line,
            recorded_ms: None,
        };
        let request = Request::new(at_us, vec![typed::words(request)], &Arc::new(origin));
        if self.workload.push(request).is_err() {
            self.obstacles.push((fields.at, "so much data"));
        }
    }

    /// A node, a site or a list of them; by default all nodes.
    pub(super) fn via<'t>(&self, parser: &Parser<'t>, value: Option<&'t Value<'t>>) -> Vec<Place> {
        let named = value.and_then(|value| self.names().list(parser, value));
        named.unwrap_or_else(|| (0..self.nodes).collect())
    }

    /// When the step sends its command.
    fn times<'t>(
        &self,
        parser: &Parser<'t>,
        fields: &mut Fields<'t>,
    ) -> Option<impl Iterator<Item = u64> + use<>> {
        let (rate, every, span) = (fields.take("rate"), fields.take("every"), fields.take("for"));
        let repeats = rate.or(every).is_some();
        let start = if repeats { fields.take("at") } else { fields.need(parser, "at") };
        let start_us = start.map_or(Some(0), |it| self.moment(parser, it))?;
        // So many requests in so many microseconds.
        let pace = match (rate, every) {
            (Some(rate), None) => Ok((parser.number(rate, 1, 100_000)?, 1_000_000)),
            (None, Some(every)) => Some((1, parser.time(every, TIME_US_MAX)?))
                .filter(|it| it.1 > 0)
                .ok_or("`every` must be longer than 0s"),
            (Some(_), Some(_)) => Err("give `rate` or `every`, not both"),
            (None, None) if span.is_some() => Err("`for` needs `rate` or `every`"),
            (None, None) => Ok((1, 1)),
        };
        let (count, period_us) = parser.read(fields.at, pace.map_err(String::from))?;
        let end_us = match span {
            Some(span) => self.end(parser, span, start_us, 1)?,
            None if repeats => self.duration_us.max(start_us + 1),
            None => start_us + 1,
        };
        Some(
            (0..)
                .map(move |index| start_us + index * period_us / count)
                .take_while(move |&it| it < end_us),
        )
    }

    fn setup<'t>(&self, parser: &Parser<'t>, fields: &mut Fields<'t>) -> Vec<Words> {
        let database = fields.take("database").and_then(|it| parser.number(it, 0, 15));
        let bucket = fields.take("bucket").and_then(|it| parser.name(it));
        if database.and(bucket).is_some() {
            parser.error(fields.at, "give `database` or `bucket`, not both");
        } else if let Some(name) = bucket.filter(|name| !self.cluster.has_bucket(name)) {
            parser.error(
                fields.at,
                format!("there is no bucket {name:?}; add a [[bucket]] of that name"),
            );
        }
        let level = steps::level(parser, fields.take("level")).or(self.given_level);
        let database = database.map(|number| words::of(&["SELECT", &number.to_string()]));
        let bucket = bucket.map(|name| words::of(&["KV.BUCKET", name]));
        [database, bucket, level.map(choose)].into_iter().flatten().collect()
    }
}

fn choose(level: Consistency) -> Words {
    words::of(&["KV.CONSISTENCY", "LEVEL", level.name()])
}

/// The items of a list, or else the value itself.
pub(super) fn one_or_more<'t>(value: &'t Value<'t>) -> &'t [Value<'t>] {
    value.get_ref().as_array().map_or(std::slice::from_ref(value), |items| items)
}

/// One command, or a transaction.
fn template<'t>(
    parser: &Parser<'t>,
    value: &'t Value<'t>,
    allows_errors: bool,
) -> Option<Vec<Words>> {
    let lines = one_or_more(value)
        .iter()
        .map(|it| parser.read(it.span().start, words::split(parser.text(it)?)));
    let all: Vec<Words> = lines.collect::<Option<_>>()?;
    let is_plain = |words: &Words| !words::is(words, "MULTI EXEC DISCARD");
    let is_whole = match all.as_slice() {
        [] => false,
        [one] => is_plain(one),
        [first, inner @ .., last] => {
            words::is(first, "MULTI")
                && words::is(last, "EXEC DISCARD")
                && inner.iter().all(is_plain)
        }
    };
    if !is_whole {
        let text = "expected one command, such as \"INCR a\", or a whole transaction, such as \
                    [\"MULTI\", \"INCR a\", \"EXEC\"]";
        parser.error(value.span().start, text);
        return None;
    }
    for (words, value) in all.iter().zip(one_or_more(value)).filter(|_| !allows_errors) {
        parser.read(value.span().start, check(words));
    }
    Some(all)
}

/// Finds typing errors. A command that Peerage lacks is sent, and counted as unsupported.
fn check(words: &Words) -> Result<(), String> {
    let name = words::name(words);
    match commands::find(&words[0]) {
        Some(_) if words::has_its_arguments(words) => Ok(()),
        Some(command) => {
            Err(format!("wrong number of arguments; expected {name} {}", command.usage))
        }
        None => {
            let lower = name.to_lowercase();
            let mut served = commands::TABLE.iter().filter(|it| it.is_served());
            let near = served.find(|it| strsim::levenshtein(&lower, it.name) == 1);
            near.map_or(Ok(()), |it| {
                Err(format!(
                    "{name} is not a known command; did you mean {}? To send it anyway, add \
                     `expect = \"error\"`",
                    it.name.to_uppercase()
                ))
            })
        }
    }
}

/// Replaces `${n}` by the count, and `${n%100}` by its remainder.
fn expand_placeholders(word: &Bytes, count: u64) -> Result<Bytes, String> {
    let (mut done, mut rest) = (Vec::new(), &word[..]);
    while let Some(start) = rest.windows(4).position(|it| it == b"${n}" || it == b"${n%") {
        let inner = rest[start + 3..].split(|&byte| byte == b'}').next().unwrap_or_default();
        let number = match inner {
            [] => Some(count),
            [_, digits @ ..] => words::number(digits).and_then(|it| count.checked_rem(it)),
        };
        let (number, after) = number
            .zip(rest.get(start + 4 + inner.len()..))
            .ok_or("expected ${n}, or a remainder such as ${n%100}")?;
        done.extend([&rest[..start], number.to_string().as_bytes()].concat());
        rest = after;
    }
    Ok(if done.is_empty() { word.clone() } else { [&done, rest].concat().into() })
}

fn expected<'t>(parser: &Parser<'t>, fields: &mut Fields<'t>) -> Vec<Expected> {
    let given = ["expect", "reply", "error"].map(|name| fields.take(name));
    if given.iter().flatten().count() > 1 {
        parser.error(fields.at, "give only one of `expect`, `reply` and `error`");
    }
    let [verdicts, value, error] = given;
    let verdict = |value: &'t Value<'t>| {
        let found = Verdict::ALL.into_iter().find(|it| value.get_ref().as_str() == Some(it.name()));
        let wrong =
            "`expect` takes ok, refused, unknown, error or aborted; give a value as `reply`";
        parser.read(value.span().start, found.ok_or_else(|| wrong.into()))
    };
    let verdicts =
        verdicts.into_iter().flat_map(one_or_more).filter_map(verdict).map(Expected::Verdict);
    let error = error.and_then(|it| parser.name(it)).map(|it| Expected::Error(it.to_owned()));
    verdicts
        .chain(value.and_then(|it| reply(parser, it)).map(Expected::Reply))
        .chain(error)
        .collect()
}

/// TOML has no null, so `false` stands for nil, as it does in Lua.
fn reply<'t>(parser: &Parser<'t>, value: &'t Value<'t>) -> Option<serde_json::Value> {
    let found = match value.get_ref() {
        DeValue::String(text) => Some(text.as_ref().into()),
        DeValue::Integer(it) => i64::from_str_radix(it.as_str(), it.radix()).ok().map(Into::into),
        DeValue::Boolean(false) => Some(serde_json::Value::Null),
        DeValue::Array(items) => return items.iter().map(|item| reply(parser, item)).collect(),
        DeValue::Boolean(true) | DeValue::Float(_) | DeValue::Datetime(_) | DeValue::Table(_) => {
            None
        }
    };
    let wrong = "a reply is a string, a 64-bit integer, false for nil, or a list of those";
    parser.read(value.span().start, found.ok_or_else(|| wrong.into()))
}
