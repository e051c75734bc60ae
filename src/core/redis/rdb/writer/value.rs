//! Writes one value, which may arrive in parts.
//!
//! The format has each count before its items, and the entries of a stream before its groups. So
//! the bytes are made as the parts come, and put in order at the end. Meanwhile the caller may keep
//! them on disk.

use std::ops::Range;

use bytes::Bytes;

use super::draft::{Draft, Section};
use super::put_string;
use super::stream::Stream;
use crate::api::Fault;
use crate::api::collection::sorted_set::{BY_SCORE, Member};
use crate::api::collection::{Kind, Trees, list, members};
use crate::redis::whole;

#[derive(Debug)]
pub struct ValueWriter {
    kind: Kind,
    draft: Draft,
    elements: Section,
    stream: Stream,
}

impl ValueWriter {
    pub fn new(kind: Kind) -> Self {
        let (draft, elements, stream) = (Draft::default(), Section::default(), Stream::default());
        Self { kind, draft, elements, stream }
    }

    /// Chooses Redis 8.8 and Valkey 9.1 over Redis 7, where a stream cannot suit all.
    #[must_use]
    pub fn with_new_streams(mut self, is_newer: bool) -> Self {
        self.stream.dialect.is_newer = is_newer;
        self
    }

    /// Whether that choice has made a difference.
    pub fn depends_on_server(&self) -> bool {
        self.stream.dialect.matters
    }

    /// Adds a whole string, or the JSON text of the next part of a collection.
    pub fn add_shown(&mut self, shown: &[u8]) -> Result<(), Fault> {
        if self.kind == Kind::String {
            self.draft.put(|out| put_string(out, shown));
        } else if !matches!(shown, b"[]" | b"{}") {
            self.add(&whole::parse(self.kind, shown, usize::MAX)?);
        }
        Ok(())
    }

    /// Adds a whole string, or the inline form of the next part of a collection.
    pub(crate) fn add(&mut self, inline: &Bytes) {
        let Self { kind, draft, elements, stream } = self;
        match *kind {
            Kind::String => draft.put(|out| put_string(out, inline)),
            Kind::Hash | Kind::Set => {
                for (name, value) in members(*kind, inline) {
                    draft.add(elements, |out| {
                        put_string(out, name);
                        if *kind == Kind::Hash {
                            put_string(out, value);
                        }
                    });
                }
            }
            Kind::List => {
                for (_, element) in Trees::decode(inline).range(list::ELEMENTS, 0..usize::MAX) {
                    draft.add(elements, |out| put_string(out, element));
                }
            }
            Kind::SortedSet => {
                for pair in Trees::decode(inline).range(BY_SCORE, 0..usize::MAX) {
                    let Member { name, score } = Member::of(BY_SCORE, pair);
                    draft.add(elements, |out| {
                        put_string(out, &name);
                        out.extend(score.number().to_le_bytes());
                    });
                }
            }
            Kind::Stream => stream.add(draft, &Trees::decode(inline)),
        }
    }

    /// Whether Redis would have no key for it.
    pub fn is_empty(&self) -> bool {
        self.elements.items == 0 && !matches!(self.kind, Kind::String | Kind::Stream)
    }

    /// Hands over the bytes that were made since the last call.
    pub fn take(&mut self) -> Vec<u8> {
        self.draft.take()
    }

    /// The last bytes, and the ranges of all bytes that make up the value, in order.
    pub fn finish(mut self) -> (Vec<u8>, Vec<Range<usize>>) {
        if self.kind == Kind::Stream {
            self.stream.finish(&mut self.draft);
        } else if self.kind != Kind::String {
            self.draft.put_section(self.elements);
        }
        (self.draft.take(), self.draft.order)
    }
}
