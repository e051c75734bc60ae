//! The commands that store, merge or remove values of any type.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::target::{Target, check_count, check_within, fragment};
use crate::redis::eval::{Keyspace, Outcome};
use crate::redis::json::{Edits, Fragment, Node, Shape, merged};
use crate::redis::{Arguments, Refusal, Value, error, syntax_error};

/// What a write does with its value.
#[derive(Clone, Copy, PartialEq)]
enum Mode {
    Set,
    IfAbsent,
    IfPresent,
    Merge,
}

pub(super) fn set(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let is_option = |name| (4..arguments.len()).any(|index| arguments.is(index, name));
    let mode = match arguments.len() {
        4 => Mode::Set,
        5 if is_option("nx") => Mode::IfAbsent,
        5 if is_option("xx") => Mode::IfPresent,
        _ if let Some(name) = ["FORMAT", "FPHA"].into_iter().find(|it| is_option(it)) => {
            return Err(error(&format!("JSON.SET with {name} is not supported")));
        }
        _ => return Err(syntax_error()),
    };
    write(keyspace, arguments, 1, mode)
}

pub(super) fn merge(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    write(keyspace, arguments, 1, Mode::Merge)
}

pub(super) fn set_many(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    check_count(arguments, arguments.len() % 3 == 1)?;
    write(keyspace, arguments, arguments.len() / 3, Mode::Set)
}

/// Applies so many triples of a key, a path and a value. After an error it has stored none. The
/// reply is null if some path has led nowhere.
fn write(
    keyspace: &mut Keyspace<'_>,
    arguments: Arguments<'_>,
    triples: usize,
    mode: Mode,
) -> Outcome {
    let (mut texts, mut reply) = (BTreeMap::new(), Value::ok());
    for index in (1..).step_by(3).take(triples) {
        let mut target = Target::at(keyspace, arguments, index, true)?;
        target.document = texts.get(&target.key).cloned().or(target.document);
        let value = fragment(arguments, index + 2, &target.meter)?;
        if let Some(text) = written(keyspace, &target, &value, mode)? {
            texts.insert(target.key, text);
        } else {
            reply = Value::Null;
        }
    }
    for (key, text) in texts {
        keyspace.set_document(&key, Some(text));
    }
    Ok(reply)
}

/// The text of a document after a write; `None` if that does nothing.
fn written(
    keyspace: &Keyspace<'_>,
    target: &Target<'_>,
    value: &Fragment,
    mode: Mode,
) -> Result<Option<Bytes>, Refusal> {
    let Some(document) = &target.document else {
        if !target.path.is_root() {
            return Err(error("new objects must be created at the root"));
        }
        keyspace.check_length(value.text.len())?;
        return Ok((mode != Mode::IfPresent).then(|| value.text.clone()));
    };
    let (nodes, mut edits) = (target.distinct()?, Edits::default());
    if nodes.is_empty()
        && mode != Mode::IfPresent
        && let Some((parent, name)) = target.path.parent(document, &target.meter)?
        && parent.shape() == Shape::Object
    {
        check_within(value, parent.levels + 1)?;
        edits.append(parent, &[b",", &name[..], b":", &value.text].concat().into());
    }
    for node in nodes.into_iter().filter(|_| mode != Mode::IfAbsent) {
        check_within(value, node.levels)?;
        if mode == Mode::Merge {
            edits.replace(node.range(), merged(node, Node::root(&value.text), &target.meter)?);
        } else {
            edits.replace(node.range(), value.text.clone());
        }
    }
    if mode == Mode::Merge && edits.drop_nested() > 0 {
        return Err(error("JSON.MERGE of a value together with one inside it is not supported"));
    }
    target.edited(keyspace, edits)
}

pub(super) fn delete(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let target = Target::of_at_most(keyspace, arguments, 3)?;
    let Some(document) = &target.document else { return Ok(Value::Integer(0)) };
    if target.path.is_root() {
        keyspace.set_document(&target.key, None);
        return Ok(Value::Integer(1));
    }
    let (nodes, mut edits) = (target.distinct()?, Edits::default());
    for &node in &nodes {
        edits.remove(node, document);
    }
    let count = nodes.len() - edits.drop_nested();
    target.store(keyspace, edits)?;
    Ok(Value::count(count))
}

pub(super) fn clear(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let target = Target::of_at_most(keyspace, arguments, 3)?;
    let (mut edits, mut count) = (Edits::default(), 0);
    for node in target.distinct()? {
        if node.is_container() && !node.inside().is_empty() {
            edits.replace(node.inside(), "");
        } else if node.number().is_some_and(|number| !number.is_zero()) {
            edits.replace(node.range(), "0");
        } else {
            continue;
        }
        count += 1;
    }
    count -= edits.drop_nested();
    target.store(keyspace, edits)?;
    Ok(Value::count(count))
}
