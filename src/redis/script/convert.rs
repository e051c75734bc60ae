//! Conversions between Lua values and the arguments and replies of commands, by the rules of Redis
//! for RESP2.

use bytes::Bytes;
use mlua::{Lua, LuaString, MultiValue, Table};

use super::sandbox::Guard;
use crate::api::transaction::Statement;
use crate::limits::ANSWER_BYTES_MAX;
use crate::redis::{Value, aborted};

/// The deepest nesting of tables in a result or in JSON.
pub(super) const DEPTH_MAX: usize = 64;
/// The steps for converting one value.
pub(super) const VALUE_STEPS: u64 = 20;
/// Longest error or status line of a script, in bytes.
const LINE_BYTES_MAX: usize = 4 * 1024;

/// A Lua array of strings.
pub(super) fn strings(lua: &Lua, items: &[Bytes]) -> mlua::Result<Table> {
    let table = lua.create_table_with_capacity(items.len(), 0)?;
    items.iter().try_for_each(|item| table.raw_push(lua.create_string(item)?))?;
    Ok(table)
}

/// The command for the arguments of `redis.call`, or what is wrong with them.
pub(super) fn statement(words: &MultiValue) -> Result<Statement, &'static str> {
    if words.is_empty() {
        return Err("Please specify at least one argument for this redis lib call");
    }
    let bytes: usize =
        words.iter().filter_map(mlua::Value::as_string).map(|it| it.as_bytes().len()).sum();
    if bytes > ANSWER_BYTES_MAX {
        return Err("the arguments of the command are too long");
    }
    let word = |value: &mlua::Value| {
        let number = || value.as_integer().map(|it| it.to_string());
        let number = || number().or_else(|| value.as_number().map(|it| it.to_string()));
        value.as_string().map(|it| it.as_bytes().to_vec()).or_else(|| Some(number()?.into_bytes()))
    };
    let words: Option<Vec<Vec<u8>>> = words.iter().map(word).collect();
    let words = words.ok_or("Lua redis lib command arguments must be strings or integers")?;
    Ok(Statement::new(words.iter()))
}

/// The reply of a command, as a script sees it.
pub(super) fn to_lua(lua: &Lua, guard: &Guard, value: &Value) -> mlua::Result<mlua::Value> {
    guard.spend(VALUE_STEPS)?;
    let array = |items: &mut dyn Iterator<Item = &Value>| {
        let table = lua.create_table()?;
        for item in items {
            table.raw_push(to_lua(lua, guard, item)?)?;
        }
        Ok(mlua::Value::Table(table))
    };
    let field =
        |name: &str, text: &str| lua.create_table_from([(name, text)]).map(mlua::Value::Table);
    match value {
        Value::Null | Value::NullArray => Ok(mlua::Value::Boolean(false)),
        Value::Integer(number) => Ok(mlua::Value::Integer(*number)),
        // The message is sent only after the commit.
        Value::Receivers(_) => Ok(mlua::Value::Integer(0)),
        Value::Bulk(bytes) => {
            guard.spend_on_string(bytes.len())?;
            lua.create_string(bytes).map(mlua::Value::String)
        }
        Value::Simple(text) => field("ok", text),
        Value::Error(text) => field("err", text),
        Value::Array(items) | Value::Set(items) => array(&mut items.iter()),
        Value::Map(pairs) | Value::Pairs(pairs) => {
            array(&mut pairs.iter().flat_map(|(name, value)| [name, value]))
        }
    }
}

/// The reply for what a script returned.
pub(super) fn from_lua(guard: &Guard, value: &mlua::Value) -> mlua::Result<Value> {
    reply(guard, value, 0)
}

fn reply(guard: &Guard, value: &mlua::Value, depth: usize) -> mlua::Result<Value> {
    guard.spend(VALUE_STEPS)?;
    if let Some(text) = value.as_string() {
        guard.spend_on_string(text.as_bytes().len())?;
        return Ok(Value::Bulk(Bytes::copy_from_slice(&text.as_bytes())));
    }
    let Some(table) = value.as_table() else {
        #[expect(clippy::cast_possible_truncation, reason = "Redis drops the fraction too")]
        let truncated = value.as_number().map(|number| number as i64);
        let number = value.as_integer().or(truncated);
        let number = number.or((value.as_boolean() == Some(true)).then_some(1));
        return Ok(number.map_or(Value::Null, Value::Integer));
    };
    if depth == DEPTH_MAX {
        let reason = format!("the result of the script is nested deeper than {DEPTH_MAX} levels");
        return guard.check(Err(aborted(reason)));
    }
    if let Some(text) = line_in(table, "err") {
        return guard.spend_on_string(text.len()).map(|()| Value::Error(text));
    }
    if let Some(text) = line_in(table, "ok") {
        return guard.spend_on_string(text.len()).map(|()| Value::Simple(text));
    }
    let items = table.sequence_values().map(|item| reply(guard, &item?, depth + 1));
    items.collect::<mlua::Result<_>>().map(Value::Array)
}

/// The error line for what a script raised.
pub(super) fn error(raised: &mlua::Value) -> String {
    if let Some(line) = raised.as_table().and_then(|table| line_in(table, "err")) {
        return line;
    }
    let text = if let mlua::Value::Error(failure) = raised {
        first_line(failure)
    } else {
        raised.as_string().map_or_else(|| format!("a {}", raised.type_name()), line)
    };
    format!("ERR {text}")
}

/// An error without its traceback.
pub(super) fn first_line(failure: &mlua::Error) -> String {
    failure.to_string().lines().next().unwrap_or_default().to_owned()
}

fn line_in(table: &Table, name: &str) -> Option<String> {
    table.raw_get::<mlua::Value>(name).ok()?.as_string().map(line)
}

fn line(text: &LuaString) -> String {
    let bytes = text.as_bytes();
    String::from_utf8_lossy(bytes.get(..LINE_BYTES_MAX).unwrap_or(&bytes)).into_owned()
}
