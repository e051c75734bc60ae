//! Conversions between Lua values and the arguments and replies of commands, by the rules of Redis.

use std::borrow::Cow;

use bytes::Bytes;

use super::guard::{Checked, Failure, Guard};
use super::numbers;
use super::vm::{Object, Table};
use crate::api::collection::Score;
use crate::api::transaction::Statement;
use crate::limits::{ANSWER_BYTES_MAX, SCRIPT_RESULT_DEPTH_MAX};
use crate::redis::{Type, Value, aborted};

/// The steps for a value of the result, which stand for its memory too.
const VALUE_STEPS: usize = 20;
/// Longest error or status line of a script, in bytes.
const LINE_BYTES_MAX: usize = 4 * 1024;

/// The version of RESP in which a script sees replies, and in which it returns booleans.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Protocol {
    Two,
    Three,
}

/// The command for the arguments of `redis.call`.
pub(super) fn statement(guard: &Guard<'_>, arguments: &[Object<'_>]) -> Checked<Statement> {
    if arguments.is_empty() {
        return Err(Failure::reply("Please specify at least one argument for this redis lib call"));
    }
    let mut words: Vec<Cow<'_, [u8]>> = Vec::with_capacity(arguments.len());
    for &argument in arguments {
        words.push(if let Object::Text(text) = argument {
            text.bytes().into()
        } else if let Object::Number(number) = argument {
            guard.spend(numbers::printing_steps(number))?;
            numbers::exactly(number).into_bytes().into()
        } else {
            let text = "Lua redis lib command arguments must be strings or integers";
            return Err(Failure::reply(text));
        });
    }
    let bytes = words.iter().map(|word| word.len()).sum();
    if bytes > ANSWER_BYTES_MAX {
        return Err(Failure::reply("the arguments of the command are too long"));
    }
    guard.meter.spend_on(bytes)?;
    Ok(Statement::new(words.iter()))
}

/// The reply of a command, as a script sees it.
pub(super) fn to_lua<'a>(
    guard: &Guard<'a>,
    protocol: Protocol,
    value: &Value,
) -> Checked<Object<'a>> {
    let (is_three, convert) = (protocol == Protocol::Three, |it| to_lua(guard, protocol, it));
    let nested = |pairs: &[(Value, Value)]| {
        let pair = |(name, value): &(Value, Value)| {
            guard.array([name, value].into_iter().map(|it| to_lua(guard, protocol, it)))
        };
        guard.array(pairs.iter().map(pair))
    };
    match value {
        Value::Null | Value::NullArray if is_three => Ok(Object::Nil),
        Value::Null | Value::NullArray | Value::Blocked(..) => Ok(Object::Boolean(false)),
        Value::Integer(number) => Ok(Object::integer(*number)),
        // The script discards this result.
        Value::Receivers(_) => Ok(Object::integer(0)),
        Value::Bulk(bytes) => guard.string(bytes),
        Value::Simple(text) => guard.record("ok", guard.string(text)?),
        Value::Error(text) => guard.record("err", guard.string(text)?),
        Value::Set(members) if is_three => {
            let set = guard.table(0)?;
            for member in members {
                guard.set(set, convert(member)?, Object::Boolean(true))?;
            }
            guard.record("set", Object::Table(set))
        }
        Value::Map(pairs) | Value::NestedMap(pairs) if is_three => {
            let map = guard.table(0)?;
            for (name, value) in pairs {
                guard.set(map, convert(name)?, convert(value)?)?;
            }
            guard.record("map", Object::Table(map))
        }
        Value::Pairs(pairs) if is_three => nested(pairs),
        Value::NestedMap(pairs) => nested(pairs),
        Value::Array(items) | Value::Set(items) => guard.array(items.iter().map(convert)),
        Value::Map(pairs) | Value::Pairs(pairs) => {
            let item =
                |at: usize| if at.is_multiple_of(2) { &pairs[at / 2].0 } else { &pairs[at / 2].1 };
            guard.array((0..2 * pairs.len()).map(item).map(convert))
        }
        Value::Typed(Type::Double, plain) if is_three => {
            let score = if let Value::Bulk(text) = &**plain { Score::parse(text) } else { None };
            guard.record("double", Object::Number(score.map_or(f64::NAN, Score::number)))
        }
        Value::Typed(_, plain) => convert(plain),
        Value::ByVersion(both) => convert(if is_three { &both.1 } else { &both.0 }),
        Value::Scored(scored) => convert(&scored.expanded()),
    }
}

/// The reply for what a script returned.
pub(super) fn from_lua<'a>(
    guard: &Guard<'a>,
    protocol: Protocol,
    result: Object<'a>,
) -> Checked<Value> {
    Reply { guard, protocol }.value(result, 0)
}

struct Reply<'g, 'a> {
    guard: &'g Guard<'a>,
    protocol: Protocol,
}

impl<'a> Reply<'_, 'a> {
    fn value(&self, object: Object<'a>, depth: usize) -> Checked<Value> {
        self.guard.spend(VALUE_STEPS)?;
        Ok(match object {
            Object::Text(text) => Value::Bulk(self.copy(text.bytes())?),
            Object::Number(number) => Value::Integer(number as i64),
            Object::Boolean(is_true) if self.protocol == Protocol::Three => {
                Value::typed(Type::Boolean, Value::flag(is_true))
            }
            Object::Boolean(true) => Value::Integer(1),
            Object::Table(_) if depth == SCRIPT_RESULT_DEPTH_MAX => {
                let reason =
                    format!("the result of the script is nested deeper than {depth} levels");
                return Err(aborted(reason).into());
            }
            Object::Table(table) => match self.scalar(table)? {
                Some(value) => value,
                None => self.aggregate(table, depth + 1)?,
            },
            Object::Nil | Object::Boolean(false) | Object::Function(_) | Object::Userdata(_) => {
                Value::Null
            }
        })
    }

    /// The reply for a table such as `{ok = "OK"}`, if it is one.
    fn scalar(&self, table: Table<'a>) -> Checked<Option<Value>> {
        if let Some(text) = self.text(table, "err")? {
            return Ok(Some(Value::Error(line(&text))));
        }
        if let Some(text) = self.text(table, "ok")? {
            return Ok(Some(Value::Simple(line(&text))));
        }
        if let Object::Number(number) = self.guard.field(table, "double")? {
            self.guard.spend(numbers::printing_steps(number))?;
            let text = numbers::exactly(if number.is_nan() { f64::NAN } else { number });
            return Ok(Some(Value::typed(Type::Double, Value::Bulk(text.into()))));
        }
        if let Some(digits) = self.text(table, "big_number")? {
            let blanked = |&byte: &u8| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte };
            let digits = Value::Bulk(digits.iter().map(blanked).collect());
            return Ok(Some(Value::typed(Type::BigNumber, digits)));
        }
        if let Object::Table(verbatim) = self.guard.field(table, "verbatim_string")?
            && let Some(format) = self.text(verbatim, "format")?
            && let Some(text) = self.text(verbatim, "string")?
        {
            let format = [0, 1, 2].map(|index| format.get(index).copied().unwrap_or(b' '));
            return Ok(Some(Value::typed(Type::Verbatim(format), Value::Bulk(text))));
        }
        Ok(None)
    }

    fn aggregate(&self, table: Table<'a>, depth: usize) -> Checked<Value> {
        let guard = self.guard;
        if let Object::Table(map) = guard.field(table, "map")? {
            let pair = |(key, value)| Ok((self.value(key, depth)?, self.value(value, depth)?));
            return guard.pairs(map)?.map(pair).collect::<Checked<_>>().map(Value::Map);
        }
        if let Object::Table(set) = guard.field(table, "set")? {
            let members = guard.pairs(set)?.map(|(member, _)| self.value(member, depth));
            return members.collect::<Checked<_>>().map(Value::Set);
        }
        let mut items = Vec::new();
        loop {
            let item = guard.item(table, items.len() + 1)?;
            if item.is_nil() {
                return Ok(Value::Array(items));
            }
            items.push(self.value(item, depth)?);
        }
    }

    fn text(&self, table: Table<'a>, name: &str) -> Checked<Option<Bytes>> {
        let Object::Text(text) = self.guard.field(table, name)? else { return Ok(None) };
        self.copy(text.bytes()).map(Some)
    }

    /// The price also bounds the size of the reply, which Lua's memory limit does not see.
    fn copy(&self, bytes: &[u8]) -> Checked<Bytes> {
        self.guard.spend(bytes.len() / 4).map(|()| Bytes::copy_from_slice(bytes))
    }
}

/// The error line for what a script raised.
pub(super) fn error<'a>(guard: &Guard<'a>, object: Object<'a>) -> Checked<String> {
    if let Object::Table(table) = object
        && let Some(text) = guard.to_bytes(guard.field(table, "err")?)?
    {
        return Ok(line(&text));
    }
    let text = match (guard.to_bytes(object)?, object) {
        (Some(text), _) => line(&text),
        (None, Object::Nil) => String::from("nil"),
        (None, Object::Boolean(is_true)) => is_true.to_string(),
        (None, _) => format!("a {}", object.type_name()),
    };
    Ok(format!("ERR {text}"))
}

/// The start of a text, for an error or status line.
pub(super) fn line(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes.get(..LINE_BYTES_MAX).unwrap_or(bytes)).into_owned()
}
