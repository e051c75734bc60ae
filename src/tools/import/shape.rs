//! Tells from the start of a JSON file what its objects are: keys with values, ordinary records, or
//! one object that maps keys to values.
//!
//! If the header has no `value`, or no record in the first 64 KiB has one, each record is stored
//! whole under its `key`, or else its `id`, or under `--key-column`. `--records` asks for this in
//! any file.
//!
//! With `json`, the default, a JSON record is stored compactly, and the row `7,Ada` under the
//! header `id,name` becomes `{"id":"7","name":"Ada"}`. With `hash`, each column or non-null member
//! becomes a field.
//!
//! Fields named `ttl`, `bucket`, `type` or `encoding` are then ordinary data, unless `--ttl-column`
//! or `--bucket-column` names one. `peerage_expires_at_ms` still sets the expiry. A row with too
//! few fields is invalid.
//!
//! A file that is a single object, such as `{"name":"Alice","k1":"v1"}`, gives one key for each
//! member. If a member is called `key`, `id` or `value`, the object could be a record: add
//! `--object` to store its members. With both `key` and `value` it is read as a record otherwise.

use std::fmt;

use serde::Deserializer as _;
use serde::de::{IgnoredAny, MapAccess, Visitor};

use super::input::Input;
use super::record::{Form, ID, Parser};
use super::source::Options;
use crate::tools::json_lines::{LINE_BYTES_MAX, PART_VALUE};

/// The fields of an object that matter here.
#[derive(Clone, Copy, Debug, Default)]
struct Shape<'a> {
    key_name: &'a str,
    fields: usize,
    has_key: bool,
    has_id: bool,
    has_value: bool,
}

/// Whether the text is one object of keys and values. The sample grows until the first object ends.
pub(super) fn is_one_object(input: &mut Input, options: Options<'_>) -> Result<bool, String> {
    let is_record = options.schema.key.or(options.schema.value).is_some() || options.form.is_some();
    if options.is_table() || !input.sample.trim_ascii_start().starts_with(b"{") {
        return Ok(false);
    }
    let (shape, is_alone) = loop {
        let mut shape = Shape { key_name: "key", ..Shape::default() };
        let mut json = serde_json::Deserializer::from_slice(&input.sample);
        let needs_more = match (&mut json).deserialize_map(&mut shape) {
            Ok(()) if json.end().is_err() => break (shape, false),
            Ok(()) => false,
            Err(error) if error.is_eof() => true,
            Err(_) => return Ok(false),
        };
        if shape.has_value {
            return Ok(false);
        }
        // No record is as long as the longest sample.
        if input.sample.len() >= LINE_BYTES_MAX {
            break (shape, true);
        } else if !input.grow_sample(LINE_BYTES_MAX).map_err(|error| error.to_string())? {
            break (shape, !needs_more);
        }
    };
    if is_alone && !is_record && (shape.has_key || shape.has_id) {
        let name = if shape.has_key { "key" } else { ID };
        return Err(format!(
            "its one object may be a record, or keys with their values. Add --key-column {name} to \
             store it whole, or --object to store each member as a key"
        ));
    }
    Ok(is_alone && !is_record)
}

/// How to read a file that begins with these objects.
pub(super) fn parser(
    objects: impl Iterator<Item = impl AsRef<[u8]>>,
    options: Options<'_>,
) -> Parser<'_> {
    let Options { mut schema, form, .. } = options;
    let (mut seen, mut has_more_than_key) = (Shape::default(), false);
    for object in objects {
        let mut shape = Shape { key_name: schema.names().0, fields: 0, ..seen };
        let mut json = serde_json::Deserializer::from_slice(object.as_ref());
        // The last object may be cut short, and then its value may be yet to come.
        has_more_than_key |= (&mut json).deserialize_map(&mut shape).is_ok() && shape.fields > 1;
        seen = shape;
    }
    let uses_id = schema.key.is_none() && !seen.has_key && seen.has_id;
    let lacks_value = schema.value.is_none() && !seen.has_value && has_more_than_key;
    let is_inferred = form.is_none() && lacks_value && (seen.has_key || uses_id);
    let form = form.or(is_inferred.then_some(Form::Json));
    if form.is_some() && uses_id {
        schema.key = Some(ID);
    }
    Parser { schema, form, is_inferred }
}

impl<'de> Visitor<'de> for &mut Shape<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some(name) = map.next_key::<String>()? {
            let is = |other: &str| name.eq_ignore_ascii_case(other);
            self.fields += 1;
            self.has_key |= is(self.key_name);
            self.has_id |= is(ID);
            self.has_value |= is("value") || is(PART_VALUE);
            map.next_value::<IgnoredAny>()?;
        }
        Ok(())
    }
}
