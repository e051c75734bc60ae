//! The commands that change numbers, strings and booleans.

use super::inspect::number_reply;
use super::target::{Target, check_count, fragment, spend_on_text, wrong_shape};
use crate::redis::eval::{Keyspace, Outcome};
use crate::redis::json::{Node, Number, Shape};
use crate::redis::{Arguments, Value, error};

pub(super) fn add(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    calculate(keyspace, arguments, Number::plus)
}

pub(super) fn multiply(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    calculate(keyspace, arguments, Number::times)
}

/// The reply is JSON text in RESP2, and a list of numbers in RESP3.
fn calculate(
    keyspace: &mut Keyspace<'_>,
    arguments: Arguments<'_>,
    operation: fn(Number, Number) -> Option<Number>,
) -> Outcome {
    let target = Target::of(keyspace, arguments)?;
    let operand = Node::root(&fragment(arguments, 3, &target.meter)?.text).number();
    let operand = operand.ok_or_else(|| error("bad input number"))?;
    let results = target.change_each(keyspace, Shape::Number, &|node, edits| {
        let result = node.number().and_then(|number| operation(number, operand));
        let result = result.ok_or_else(|| error("result is not a number, because it overflows"))?;
        edits.replace(node.range(), result.to_string());
        Ok(result)
    })?;
    let text_of = |result: &Option<Number>| result.map_or("null".into(), |it| it.to_string());
    let text = if target.path.is_legacy() {
        text_of(&results.iter().copied().flatten().next_back())
    } else {
        format!("[{}]", results.iter().map(text_of).collect::<Vec<_>>().join(","))
    };
    let numbers = results.into_iter().map(|it| it.map_or(Value::Null, number_reply));
    Ok(Value::by_version(Value::Bulk(text.into()), Value::Array(numbers.collect())))
}

pub(super) fn append(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    check_count(arguments, arguments.len() <= 4)?;
    let target = Target::at(keyspace, arguments, 1, arguments.len() == 4)?;
    let text = fragment(arguments, arguments.len() - 1, &target.meter)?.text;
    let suffix = Node::root(&text);
    if suffix.shape() != Shape::String {
        return Err(wrong_shape(Shape::String, suffix));
    }
    let added = suffix.string().len();
    target.change(keyspace, Shape::String, &|string, edits| {
        spend_on_text(&target.meter, string.text.len())?;
        edits.insert(string.inside().end, text.slice(suffix.inside()));
        Ok(Value::count(string.string().len() + added))
    })
}

pub(super) fn toggle(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let target = Target::of(keyspace, arguments)?;
    target.change(keyspace, Shape::Boolean, &|boolean, edits| {
        let is_true = !boolean.is_true();
        let text = if is_true { "true" } else { "false" };
        edits.replace(boolean.range(), text);
        Ok(if target.path.is_legacy() { Value::Bulk(text.into()) } else { Value::flag(is_true) })
    })
}
