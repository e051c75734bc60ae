//! Reads the fields of a hash or JSON document by the schema of an index.
//!
//! As in Redis, a document with a field of the wrong type or length is not indexed at all.

use std::borrow::Cow;

use super::{number_span, tag_value, with_joined_words};
use crate::api::collection::{Kind, members};
use crate::api::search::schema::{Attribute, AttributeKind, IndexSchema};
use crate::redis::eval::Meter;
use crate::redis::json::{Node, Path, Shape};
use crate::search::analyzer::bytes_hash;
use crate::search::fields::scalar;
use crate::search::fields::{Part, Record};

/// The record of a stored value, or `None` if it does not fit the schema.
pub(in crate::search) fn record(payload: &[u8], schema: &IndexSchema) -> Option<Record> {
    let mut record = Record { hash: bytes_hash(payload), ..Record::default() };
    for attribute in &schema.attributes {
        if schema.kind == Kind::Json {
            add_json(&mut record, attribute, payload)?;
        } else if let Some(value) = hash_field(payload, &attribute.identifier) {
            add_hash_field(&mut record, attribute, value)?;
        }
    }
    Some(record)
}

pub(super) fn hash_field<'a>(payload: &'a [u8], field: &str) -> Option<&'a [u8]> {
    members(Kind::Hash, payload).find(|(name, _)| *name == field.as_bytes()).map(|it| it.1)
}

fn add_hash_field(record: &mut Record, attribute: &Attribute, value: &[u8]) -> Option<()> {
    match attribute.kind {
        AttributeKind::Vector(field) => {
            record.vectors.push((attribute.name.clone(), field, field.of_blob(value)?));
        }
        AttributeKind::Numeric => add_number(record, attribute, value)?,
        AttributeKind::Text(_) | AttributeKind::Tag(_) => add_string(record, attribute, value),
    }
    Some(())
}

fn add_json(record: &mut Record, attribute: &Attribute, document: &[u8]) -> Option<()> {
    let meter = Meter::default();
    let path = Path::parse(attribute.identifier.as_bytes(), &meter).ok()?;
    for node in path.select(document, &meter).ok()? {
        match (attribute.kind, node.shape()) {
            (_, Shape::Null) => {}
            (AttributeKind::Vector(field), Shape::Array) => {
                let numbers: Vec<_> = node.children(&meter).map(|it| number(it.text)).collect();
                let vector = field.of_numbers(numbers.into_iter())?;
                record.vectors.push((attribute.name.clone(), field, vector));
            }
            (_, Shape::Array) => {
                node.children(&meter).try_for_each(|it| add_scalar(record, attribute, it))?;
            }
            (_, _) => add_scalar(record, attribute, node)?,
        }
    }
    // The elements of an array end early once the meter is exhausted.
    meter.spend(0).ok()
}

fn add_scalar(record: &mut Record, attribute: &Attribute, node: Node<'_>) -> Option<()> {
    match (attribute.kind, node.shape()) {
        (_, Shape::Null) => {}
        (AttributeKind::Numeric, Shape::Number) => add_number(record, attribute, node.text)?,
        (AttributeKind::Tag(_), Shape::Boolean) => add_string(record, attribute, node.text),
        (AttributeKind::Tag(_) | AttributeKind::Text(_), Shape::String) => {
            add_string(record, attribute, &node.string());
        }
        (_, _) => return None,
    }
    Some(())
}

fn number(text: &[u8]) -> Option<f64> {
    str::from_utf8(text).ok()?.parse().ok()
}

fn add_number(record: &mut Record, attribute: &Attribute, text: &[u8]) -> Option<()> {
    let value = number_span(number(text)?)?.start;
    record.parts.push(Part { path: attribute.name.clone(), value, text: String::new() });
    Some(())
}

fn add_string(record: &mut Record, attribute: &Attribute, bytes: &[u8]) {
    let (text, path): (Cow<'_, str>, _) = (String::from_utf8_lossy(bytes), &attribute.name);
    if let AttributeKind::Tag(separator) = attribute.kind {
        for tag in text.split(|it| Some(it) == separator) {
            let value = tag_value(tag.trim(), attribute.has("CASESENSITIVE"));
            record.parts.push(Part { path: path.clone(), value, text: String::new() });
        }
    } else if let AttributeKind::Text(times) = attribute.kind {
        let sorted = if attribute.has("UNF") { text.clone() } else { text.to_lowercase().into() };
        let (value, text) = (scalar::of_text(&sorted), with_joined_words(&text));
        let text = if attribute.has("NOINDEX") { String::new() } else { text };
        let piece = record.text.len()..record.text.len() + text.len();
        record.pieces.extend(std::iter::repeat_n(piece, times.into()));
        record.text.push_str(&text);
        record.parts.push(Part { path: path.clone(), value, text });
    }
}
