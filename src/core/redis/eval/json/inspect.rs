//! The commands that describe values: their types, lengths, names and sizes, and JSON.RESP.

use super::DEBUG;
use super::target::{Target, check_count, copied, spend_on_text};
use crate::limits::SCRIPT_RESULT_DEPTH_MAX;
use crate::redis::eval::{Keyspace, Meter, Outcome};
use crate::redis::json::{Node, Number, Shape};
use crate::redis::{Arguments, Type, Value, error};

/// The steps for an element of a reply, which stand for its memory too.
const ELEMENT_STEPS: u64 = 20;

pub(super) fn type_name(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let target = Target::of_at_most(keyspace, arguments, 3)?;
    let name = |node: Node<'_>| Ok(Value::Bulk(node.type_name().into()));
    let reply = match target.document {
        Some(_) => target.read_or(Ok(Value::Null), None, &name)?,
        None => Value::Null,
    };
    Ok(Value::by_version(reply.clone(), Value::Array(vec![reply])))
}

pub(super) fn array_length(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    describe(keyspace, arguments, Shape::Array, count_children)
}

pub(super) fn object_length(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    describe(keyspace, arguments, Shape::Object, count_children)
}

pub(super) fn string_length(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    describe(keyspace, arguments, Shape::String, |string, meter| {
        spend_on_text(meter, string.text.len())?;
        Ok(Value::count(string.string().len()))
    })
}

pub(super) fn names(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    describe(keyspace, arguments, Shape::Object, |object, meter| {
        let names = object.children(meter).map(|member| name_of(member, meter));
        names.collect::<Result<_, _>>().map(Value::Array)
    })
}

/// With a legacy path, an absent key has the reply null, and so has an absent object.
fn describe(
    keyspace: &mut Keyspace<'_>,
    arguments: Arguments<'_>,
    shape: Shape,
    read: fn(Node<'_>, &Meter) -> Outcome,
) -> Outcome {
    let target = Target::of_at_most(keyspace, arguments, 3)?;
    let read = |node: Node<'_>| read(node, &target.meter);
    if target.document.is_none() && target.path.is_legacy() {
        Ok(Value::Null)
    } else if shape == Shape::Object {
        target.read_or(Ok(Value::Null), Some(shape), &read)
    } else {
        target.read(Some(shape), &read)
    }
}

#[expect(clippy::unnecessary_wraps, reason = "it is a reader for `describe`")]
fn count_children(node: Node<'_>, meter: &Meter) -> Outcome {
    Ok(Value::count(node.children(meter).count()))
}

fn name_of(member: Node<'_>, meter: &Meter) -> Outcome {
    meter.spend(ELEMENT_STEPS)?;
    copied(&member.name(), meter)
}

pub(super) fn debug(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    if DEBUG.checked_subcommand(arguments)? == "help" {
        return Ok(DEBUG.help());
    }
    check_count(arguments, arguments.len() <= 4)?;
    let target = Target::at(keyspace, arguments, 2, arguments.len() > 3)?;
    match target.document {
        Some(_) => target.read(None, &|node| Ok(Value::count(node.text.len()))),
        None if target.path.is_legacy() => Ok(Value::Integer(0)),
        None => Ok(Value::Array(Vec::new())),
    }
}

pub(super) fn as_resp(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let target = Target::of_at_most(keyspace, arguments, 3)?;
    match target.document {
        Some(_) => target.read(None, &|node| resp_of(node, 0, &target.meter)),
        None => Ok(Value::Null),
    }
}

/// The reply for a value, within so many arrays of the reply.
fn resp_of(node: Node<'_>, levels: usize, meter: &Meter) -> Outcome {
    meter.spend(ELEMENT_STEPS)?;
    Ok(match node.shape() {
        Shape::Null => Value::Null,
        Shape::Boolean => Value::Simple(node.is_true().to_string()),
        Shape::Number => node.number().map_or(Value::Null, number_reply),
        Shape::String => copied(&node.string(), meter)?,
        Shape::Array | Shape::Object if levels == SCRIPT_RESULT_DEPTH_MAX => {
            return Err(error(&format!("JSON.RESP returns at most {levels} levels; use JSON.GET")));
        }
        shape @ (Shape::Array | Shape::Object) => {
            let is_object = shape == Shape::Object;
            let mut items = vec![Value::Simple(String::from(if is_object { "{" } else { "[" }))];
            for child in node.children(meter) {
                if is_object {
                    items.push(name_of(child, meter)?);
                }
                items.push(resp_of(child, levels + 1, meter)?);
            }
            Value::Array(items)
        }
    })
}

/// A number as an integer or a double of RESP.
pub(super) fn number_reply(number: Number) -> Value {
    if let Number::Integer(integer) = number
        && let Ok(integer) = i64::try_from(integer)
    {
        return Value::Integer(integer);
    }
    let text = number.to_string();
    let text = String::from(text.strip_suffix(".0").unwrap_or(&text));
    Value::typed(Type::Double, Value::Bulk(text.into()))
}
