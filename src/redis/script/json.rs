//! `cjson.encode` and `cjson.decode`, which many scripts for Redis use.

use mlua::{Lua, LuaString, Table, Value};

use super::convert::{DEPTH_MAX, VALUE_STEPS};
use super::sandbox::Guard;
use crate::api::collection::put_quoted;

/// A table whose largest index is above this many times its entries is too sparse for an array.
const SPARSE_RATIO: usize = 2;
/// An array up to this length may be as sparse as it likes.
const SPARSE_LENGTH: usize = 10;

pub(super) fn encode(lua: &Lua, guard: &Guard, value: &Value) -> mlua::Result<LuaString> {
    let mut encoder = Encoder { lua, guard, text: Vec::new() };
    encoder.value(value, 0)?;
    guard.spend_on_string(encoder.text.len())?;
    lua.create_string(encoder.text)
}

pub(super) fn decode(lua: &Lua, guard: &Guard, text: &[u8]) -> mlua::Result<Value> {
    // This also bounds the parsed tree, which the memory limit of Lua does not see.
    guard.spend(4 * text.len() as u64)?;
    to_lua(lua, &serde_json::from_slice(text).map_err(mlua::Error::runtime)?)
}

fn to_lua(lua: &Lua, json: &serde_json::Value) -> mlua::Result<Value> {
    Ok(match json {
        serde_json::Value::Null => Value::NULL,
        serde_json::Value::Bool(is_true) => Value::Boolean(*is_true),
        serde_json::Value::Number(number) => Value::Number(number.as_f64().unwrap_or_default()),
        serde_json::Value::String(text) => Value::String(lua.create_string(text)?),
        serde_json::Value::Array(items) => {
            let table = lua.create_table_with_capacity(items.len(), 0)?;
            items.iter().try_for_each(|item| table.raw_push(to_lua(lua, item)?))?;
            Value::Table(table)
        }
        serde_json::Value::Object(fields) => {
            let table = lua.create_table_with_capacity(0, fields.len())?;
            fields.iter().try_for_each(|(name, it)| table.raw_set(&**name, to_lua(lua, it)?))?;
            Value::Table(table)
        }
    })
}

struct Encoder<'a> {
    lua: &'a Lua,
    guard: &'a Guard,
    text: Vec<u8>,
}

impl Encoder<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> mlua::Result<()> {
        self.guard.spend(VALUE_STEPS)?;
        if let Some(table) = value.as_table() {
            return self.table(table, depth);
        }
        if value.is_string() {
            return self.quoted(value);
        }
        if value.is_nil() || value.is_null() {
            self.text.extend(b"null");
        } else if let Some(is_true) = value.as_boolean() {
            self.text.extend(is_true.to_string().bytes());
        } else if value.as_number().is_none_or(f64::is_finite) {
            self.text.extend_from_slice(&self.string(value)?.as_bytes());
        } else {
            return Err(cannot("a number that is not finite"));
        }
        Ok(())
    }

    fn table(&mut self, table: &Table, depth: usize) -> mlua::Result<()> {
        if depth == DEPTH_MAX {
            return Err(cannot("tables that are nested so deeply"));
        }
        let (mut entries, mut length) = (0_usize, Some(0_usize));
        table.for_each(|key: Value, _: Value| {
            let index = key.as_usize().filter(|&index| index > 0);
            (entries, length) = (entries + 1, length.zip(index).map(|(old, new)| old.max(new)));
            self.guard.spend(VALUE_STEPS)
        })?;
        let Some(length) = length.filter(|&length| length > 0) else {
            return self.object(table, depth);
        };
        if length > SPARSE_LENGTH && length > SPARSE_RATIO * entries {
            return Err(cannot("an excessively sparse array"));
        }
        for index in 1..=length {
            self.text.push(if index == 1 { b'[' } else { b',' });
            self.value(&table.raw_get(index)?, depth + 1)?;
        }
        self.text.push(b']');
        Ok(())
    }

    fn object(&mut self, table: &Table, depth: usize) -> mlua::Result<()> {
        self.text.push(b'{');
        for (index, pair) in table.pairs::<Value, Value>().enumerate() {
            let (name, value) = pair?;
            self.text.extend((index > 0).then_some(b','));
            self.quoted(&name)?;
            self.text.push(b':');
            self.value(&value, depth + 1)?;
        }
        self.text.push(b'}');
        Ok(())
    }

    fn quoted(&mut self, value: &Value) -> mlua::Result<()> {
        let string = self.string(value)?;
        self.guard.spend(string.as_bytes().len() as u64)?;
        put_quoted(&mut self.text, &string.as_bytes());
        Ok(())
    }

    /// A string, or a number as Lua prints it.
    fn string(&self, value: &Value) -> mlua::Result<LuaString> {
        let string = self.lua.coerce_string(value.clone())?;
        string.ok_or_else(|| cannot(&format!("a {}", value.type_name())))
    }
}

fn cannot(what: &str) -> mlua::Error {
    mlua::Error::runtime(format!("Cannot serialise {what}"))
}
