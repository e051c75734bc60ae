//! The document and the path that a command names, and the shape of its reply.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::api::Fault;
use crate::hash::Key;
use crate::redis::eval::{Keyspace, Meter, Outcome};
use crate::redis::json::{Edits, Fragment, Node, Path, STEP_BYTES, Shape};
use crate::redis::{Arguments, Refusal, Value, error, wrong_number};

pub(super) struct Target<'a> {
    pub(super) key: Key,
    /// `None` if the key is absent.
    pub(super) document: Option<Bytes>,
    pub(super) path: Path<'a>,
    pub(super) meter: Meter,
}

/// Returns the result for one value.
type Reader<'f> = dyn Fn(Node<'_>) -> Outcome + 'f;
/// Plans the change of one value, and returns its result.
type Changer<'f, R> = dyn Fn(Node<'_>, &mut Edits) -> Result<R, Refusal> + 'f;

impl<'a> Target<'a> {
    /// Reads the key in the first argument. The path is in the second, if there is one.
    pub(super) fn of(
        keyspace: &mut Keyspace<'_>,
        arguments: Arguments<'a>,
    ) -> Result<Self, Refusal> {
        Self::at(keyspace, arguments, 1, arguments.len() > 2)
    }

    /// The same for a command that may have at most so many words.
    pub(super) fn of_at_most(
        keyspace: &mut Keyspace<'_>,
        arguments: Arguments<'a>,
        words: usize,
    ) -> Result<Self, Refusal> {
        check_count(arguments, arguments.len() <= words)?;
        Self::of(keyspace, arguments)
    }

    /// Reads the key at an index, which the path follows.
    pub(super) fn at(
        keyspace: &mut Keyspace<'_>,
        arguments: Arguments<'a>,
        index: usize,
        has_path: bool,
    ) -> Result<Self, Refusal> {
        let (key, meter) = (arguments.key(index)?, keyspace.meter());
        let path =
            if has_path { Path::parse(arguments.at(index + 1), &meter)? } else { Path::DEFAULT };
        Ok(Self { document: keyspace.document(&key)?, key, path, meter })
    }

    /// The text of the document, which must exist.
    pub(super) fn text(&self) -> Result<&Bytes, Refusal> {
        let absent = || error("could not perform this operation on a key that doesn't exist");
        self.document.as_ref().ok_or_else(absent)
    }

    pub(super) fn selected(&self) -> Result<Vec<Node<'_>>, Refusal> {
        Ok(self.path.select(self.text()?, &self.meter)?)
    }

    /// The selected values, each once.
    pub(super) fn distinct(&self) -> Result<Vec<Node<'_>>, Refusal> {
        let (mut nodes, mut seen) = (self.selected()?, BTreeSet::new());
        if nodes.len() > 1 {
            self.meter.visit(4 * nodes.len())?;
            nodes.retain(|node| seen.insert(node.range().start));
        }
        Ok(nodes)
    }

    /// The reply of a read of the values of one shape, or of any.
    pub(super) fn read(&self, shape: Option<Shape>, read: &Reader<'_>) -> Outcome {
        self.read_or(Err(no_such_path(&self.path)), shape, read)
    }

    /// The same, with the reply for a legacy path that selects nothing.
    pub(super) fn read_or(
        &self,
        missing: Outcome,
        shape: Option<Shape>,
        read: &Reader<'_>,
    ) -> Outcome {
        let nodes = self.selected()?;
        let other_shape = |node: Node<'_>| shape.filter(|&shape| shape != node.shape());
        if !self.path.is_legacy() {
            let result =
                |node| if other_shape(node).is_some() { Ok(Value::Null) } else { read(node) };
            return nodes.into_iter().map(result).collect::<Result<_, _>>().map(Value::Array);
        }
        let Some(&first) = nodes.first() else { return missing };
        other_shape(first).map_or_else(|| read(first), |shape| Err(wrong_shape(shape, first)))
    }

    /// Changes all selected values of one shape, or none of them. Returns the result for each
    /// selected value, which is `None` if it has another shape.
    pub(super) fn change_each<R>(
        &self,
        keyspace: &mut Keyspace<'_>,
        shape: Shape,
        change: &Changer<'_, R>,
    ) -> Result<Vec<Option<R>>, Refusal> {
        let nodes = self.distinct()?;
        if self.path.is_legacy() && nodes.iter().all(|node| node.shape() != shape) {
            let first = nodes.first();
            return Err(
                first.map_or_else(|| no_such_path(&self.path), |&it| wrong_shape(shape, it))
            );
        }
        let (mut edits, mut results) = (Edits::default(), Vec::with_capacity(nodes.len()));
        for node in nodes {
            results.push((node.shape() == shape).then(|| change(node, &mut edits)).transpose()?);
        }
        self.store(keyspace, edits)?;
        Ok(results)
    }

    /// The same, and returns the usual reply.
    pub(super) fn change(
        &self,
        keyspace: &mut Keyspace<'_>,
        shape: Shape,
        change: &Changer<'_, Value>,
    ) -> Outcome {
        let results = self.change_each(keyspace, shape, change)?.into_iter();
        Ok(if self.path.is_legacy() {
            results.flatten().next_back().unwrap_or(Value::Null)
        } else {
            Value::Array(results.map(|it| it.unwrap_or(Value::Null)).collect())
        })
    }

    /// The text after some edits; `None` if there are none.
    pub(super) fn edited(
        &self,
        keyspace: &Keyspace<'_>,
        edits: Edits,
    ) -> Result<Option<Bytes>, Refusal> {
        let old = self.text()?;
        Ok(edits.apply(old, |length| {
            // A document above a limit that was lowered may still shrink.
            if length > old.len() {
                keyspace.check_length(length)?;
                spend_on_text(&self.meter, length - old.len())?;
            }
            self.meter.spend_on(length)
        })?)
    }

    pub(super) fn store(&self, keyspace: &mut Keyspace<'_>, edits: Edits) -> Result<(), Refusal> {
        if let Some(text) = self.edited(keyspace, edits)? {
            keyspace.set_document(&self.key, Some(text));
        }
        Ok(())
    }
}

/// An argument as JSON.
pub(super) fn fragment(
    arguments: Arguments<'_>,
    index: usize,
    meter: &Meter,
) -> Result<Fragment, Refusal> {
    let text = arguments.at(index);
    spend_on_text(meter, 2 * text.len())?;
    Fragment::parse(text).map_err(|why| error(&why))
}

/// Fails if a fragment would be too deep within so many arrays and objects.
pub(super) fn check_within(fragment: &Fragment, levels: usize) -> Result<(), Refusal> {
    fragment.check_within(levels).map_err(|why| error(&why))
}

/// Fails unless the number of arguments `is_right`, where an arity cannot say so.
pub(super) fn check_count(arguments: Arguments<'_>, is_right: bool) -> Result<(), Refusal> {
    if is_right { Ok(()) } else { Err(wrong_number(&arguments.shown(0, 32).to_ascii_lowercase())) }
}

/// Pays for so many bytes of new text.
pub(super) fn spend_on_text(meter: &Meter, bytes: usize) -> Result<(), Fault> {
    meter.spend((bytes / STEP_BYTES) as u64)
}

/// A reply with a copy of some text, which does not keep its document in memory.
pub(super) fn copied(text: &[u8], meter: &Meter) -> Outcome {
    spend_on_text(meter, text.len())?;
    Ok(Value::Bulk(Bytes::copy_from_slice(text)))
}

pub(super) fn no_such_path(path: &Path<'_>) -> Refusal {
    error(&format!("Path '{}' does not exist", path.shown()))
}

pub(super) fn wrong_shape(expected: Shape, found: Node<'_>) -> Refusal {
    let (expected, found) = (expected.name(), found.type_name());
    Refusal::Text(format!(
        "WRONGTYPE wrong type of path value - expected {expected} but found {found}"
    ))
}
