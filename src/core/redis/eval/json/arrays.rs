//! The commands that search or change arrays.

use bytes::Bytes;

use super::target::{Target, check_within, copied, fragment};
use crate::redis::eval::{Keyspace, Meter, Outcome};
use crate::redis::json::{Fragment, Node, Shape};
use crate::redis::{Arguments, Refusal, Value, error};

pub(super) fn append(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    add(keyspace, arguments, 3, None)
}

pub(super) fn insert(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    add(keyspace, arguments, 4, Some(arguments.integer(3)?))
}

/// Adds the values from the argument `first` on, before an index or else at the end.
fn add(
    keyspace: &mut Keyspace<'_>,
    arguments: Arguments<'_>,
    first: usize,
    index: Option<i64>,
) -> Outcome {
    let target = Target::of(keyspace, arguments)?;
    let meter = &target.meter;
    let (mut text, mut deepest) = (vec![b','], Fragment::default());
    for index in first..arguments.len() {
        let value = fragment(arguments, index, meter)?;
        text.extend_from_slice(&value.text);
        text.push(b',');
        deepest = deepest.or_deeper(value);
    }
    let text = Bytes::from(text);
    target.change(keyspace, Shape::Array, &|array, edits| {
        check_within(&deepest, array.levels + 1)?;
        let length = length_of(array, meter);
        let index = index.map_or(length, |index| from_start(index, length));
        if !(0..=length).contains(&index) {
            return Err(error("index out of bounds"));
        }
        match (index < length).then(|| array.element(index, meter)).flatten() {
            Some(next) => edits.insert(next.range().start, text.slice(1..)),
            None => edits.append(array, &text.slice(..text.len() - 1)),
        }
        Ok(Value::Integer(length.saturating_add_unsigned((arguments.len() - first) as u64)))
    })
}

pub(super) fn index_of(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let target = Target::of_at_most(keyspace, arguments, 6)?;
    let meter = &target.meter;
    let text = fragment(arguments, 3, meter)?.text;
    let wanted = Node::root(&text);
    let (start, stop) = (integer_or(arguments, 4, 0)?, integer_or(arguments, 5, 0)?);
    target.read(Some(Shape::Array), &|array| {
        let length = length_of(array, meter);
        let stop = if stop == 0 { length } else { from_start(stop, length) };
        let range = nearest(start, length)..stop;
        // As in Redis, 1 does not find 1.0.
        let is_wanted =
            |it: Node<'_>| it.equals(wanted, meter) && it.type_name() == wanted.type_name();
        let mut indexed = array.children(meter).zip(0..);
        let found = indexed.find(|(element, index)| range.contains(index) && is_wanted(*element));
        Ok(Value::Integer(found.map_or(-1, |(_, index)| index)))
    })
}

pub(super) fn pop(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let target = Target::of_at_most(keyspace, arguments, 4)?;
    let (meter, index) = (&target.meter, integer_or(arguments, 3, -1)?);
    target.change(keyspace, Shape::Array, &|array, edits| {
        let element = array.element(nearest(index, length_of(array, meter)), meter);
        let Some(element) = element else { return Ok(Value::Null) };
        edits.remove(element, target.text()?);
        copied(element.text, meter)
    })
}

pub(super) fn trim(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let target = Target::of(keyspace, arguments)?;
    let (meter, start, stop) = (&target.meter, arguments.integer(3)?, arguments.integer(4)?);
    target.change(keyspace, Shape::Array, &|array, edits| {
        let (length, inside) = (length_of(array, meter), array.inside());
        let (start, stop) = (from_start(start, length).max(0), nearest(stop, length));
        let ends = array.element(start, meter).zip(array.element(stop, meter));
        let Some((first, last)) = ends.filter(|_| start <= stop) else {
            edits.replace(inside, "");
            return Ok(Value::Integer(0));
        };
        edits.replace(inside.start..first.range().start, "");
        edits.replace(last.range().end..inside.end, "");
        Ok(Value::Integer(stop - start + 1))
    })
}

fn integer_or(arguments: Arguments<'_>, index: usize, default: i64) -> Result<i64, Refusal> {
    if index < arguments.len() { arguments.integer(index) } else { Ok(default) }
}

fn length_of(array: Node<'_>, meter: &Meter) -> i64 {
    i64::try_from(array.children(meter).count()).unwrap_or(i64::MAX)
}

/// A negative index counts from the end.
fn from_start(index: i64, length: i64) -> i64 {
    if index < 0 { length + index } else { index }
}

/// The index of the element that is nearest to one out of range; 0 in an empty array.
fn nearest(index: i64, length: i64) -> i64 {
    from_start(index, length).min(length - 1).max(0)
}
