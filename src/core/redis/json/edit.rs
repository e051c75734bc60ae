//! Changes a document by replacing ranges of its text.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use super::{Node, STEP_BYTES, Shape};
use crate::api::Fault;
use crate::ordering::OrderBy;
use crate::redis::eval::Meter;

/// The replacements that one command makes in one text. Two ranges are disjoint, or one contains
/// the other, which then has no effect.
#[derive(Debug, Default)]
pub(in crate::redis) struct Edits(Vec<(Range<usize>, Bytes)>);

impl Edits {
    pub(in crate::redis) fn replace(&mut self, range: Range<usize>, text: impl Into<Bytes>) {
        let text = text.into();
        if !range.is_empty() || !text.is_empty() {
            self.0.push((range, text));
        }
    }

    pub(in crate::redis) fn insert(&mut self, position: usize, text: Bytes) {
        self.replace(position..position, text);
    }

    /// Adds to an array or object. `items` begins with a comma.
    pub(in crate::redis) fn append(&mut self, container: Node<'_>, items: &Bytes) {
        let inside = container.inside();
        self.insert(inside.end, items.slice(usize::from(inside.is_empty())..));
    }

    /// Removes an element or a member, with the comma after it.
    pub(in crate::redis) fn remove(&mut self, node: Node<'_>, document: &[u8]) {
        let Range { start, end } = node.range_with_name();
        self.replace(start..end + usize::from(document.get(end) == Some(&b',')), Bytes::new());
    }

    /// Drops the edits that lie within others, and returns how many there were.
    pub(in crate::redis) fn drop_nested(&mut self) -> usize {
        self.0.order_by_key(|(range, _)| (range.start, Reverse(range.end)));
        let (count, mut end) = (self.0.len(), 0);
        self.0.retain(|(range, _)| {
            let is_outside = range.start >= end;
            end = end.max(range.end);
            is_outside
        });
        count - self.0.len()
    }

    /// The new text, or `None` without edits. `check` may refuse its length before it is built.
    pub(in crate::redis) fn apply(
        mut self,
        document: &[u8],
        check: impl FnOnce(usize) -> Result<(), Fault>,
    ) -> Result<Option<Bytes>, Fault> {
        if self.0.is_empty() {
            return Ok(None);
        }
        self.drop_nested();
        let added: usize = self.0.iter().map(|(_, text)| text.len()).sum();
        let length = document.len() + added - self.0.iter().map(|it| it.0.len()).sum::<usize>();
        check(length)?;
        let (mut out, mut copied) = (Vec::with_capacity(length), 0);
        for (range, text) in self.0 {
            out.extend_from_slice(&document[copied..range.start]);
            out.extend_from_slice(&text);
            copied = range.end;
            // The last child has no comma of its own, so it takes the one before it.
            if matches!(document.get(copied), Some(b']' | b'}')) {
                out.pop_if(|last| *last == b',');
            }
        }
        out.extend_from_slice(&document[copied..]);
        Ok(Some(out.into()))
    }
}

/// The text of a value after a JSON Merge Patch. Source: RFC 7396.
pub(in crate::redis) fn merged(
    target: Node<'_>,
    patch: Node<'_>,
    meter: &Meter,
) -> Result<Vec<u8>, Fault> {
    meter.spend(((target.text.len() + patch.text.len()) / STEP_BYTES) as u64)?;
    let mut out = Vec::new();
    put_merged(&mut out, Some(target), patch, meter)?;
    Ok(out)
}

fn put_merged(
    out: &mut Vec<u8>,
    target: Option<Node<'_>>,
    patch: Node<'_>,
    meter: &Meter,
) -> Result<(), Fault> {
    if patch.shape() != Shape::Object {
        out.extend_from_slice(patch.text);
        return Ok(());
    }
    let mut changes = BTreeMap::new();
    for change in patch.children(meter) {
        meter.visit(4)?;
        changes.insert(change.name, change);
    }
    out.push(b'{');
    let first = out.len();
    let mut put = |name: &[u8], old: Option<Node<'_>>, change: Option<Node<'_>>| {
        if change.is_some_and(|it| it.shape() == Shape::Null) {
            return Ok(());
        }
        out.extend((out.len() > first).then_some(b','));
        out.extend_from_slice(name);
        out.push(b':');
        if let Some(change) = change {
            return put_merged(out, old, change, meter);
        }
        out.extend_from_slice(old.map_or(&[], |it| it.text));
        Ok(())
    };
    let object = target.filter(|it| it.shape() == Shape::Object);
    for old in object.into_iter().flat_map(|it| it.children(meter)) {
        put(old.name, Some(old), changes.remove(old.name))?;
    }
    for new in patch.children(meter).filter(|it| changes.contains_key(it.name)) {
        put(new.name, None, Some(new))?;
    }
    out.push(b'}');
    Ok(())
}
