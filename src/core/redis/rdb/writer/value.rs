//! Writes one value, which may arrive in parts.
//!
//! The format has each count before its items, and the entries of a stream before its groups. So
//! the bytes are made as the parts come, and put in order at the end. Meanwhile the caller may keep
//! them on disk.

use std::ops::Range;

use bytes::Bytes;

use super::draft::{Draft, Section};
use super::stream::Stream;
use super::{put_number, put_string};
use crate::api::Fault;
use crate::api::collection::sorted_set::{BY_SCORE, Member};
use crate::api::collection::{Kind, Trees, hash, list, members};
use crate::redis::rdb::document;
use crate::redis::whole;

#[derive(Debug)]
pub struct ValueWriter {
    kind: Kind,
    has_field_ttls: bool,
    draft: Draft,
    elements: Section,
    stream: Stream,
}

impl ValueWriter {
    pub fn new(kind: Kind) -> Self {
        let (draft, elements, stream) = (Draft::default(), Section::default(), Stream::default());
        Self { kind, has_field_ttls: false, draft, elements, stream }
    }

    /// Chooses the encoding of Redis 7.4 for a hash, which any part with a TTL needs.
    #[must_use]
    pub fn with_field_ttls(self, has_field_ttls: bool) -> Self {
        Self { has_field_ttls: has_field_ttls && self.kind == Kind::Hash, ..self }
    }

    pub fn has_field_ttls(&self) -> bool {
        self.has_field_ttls
    }

    /// The byte that announces the value. In a file, the key comes between them.
    pub(crate) fn encoding(&self) -> u8 {
        match self.kind {
            Kind::String => 0,
            Kind::List => 1,
            Kind::Set => 2,
            Kind::Hash if self.has_field_ttls => 24,
            Kind::Hash => 4,
            Kind::SortedSet => 5,
            Kind::Json => 7,
            Kind::Stream => 19,
        }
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

    /// Adds a whole string or document, or the JSON text of the next part of a collection.
    pub fn add_shown(&mut self, shown: &[u8]) -> Result<(), Fault> {
        if self.kind == Kind::String {
            self.draft.put(|out| put_string(out, shown));
        } else if self.kind == Kind::Json || !matches!(shown, b"[]" | b"{}") {
            self.add(&whole::parse(self.kind, shown, usize::MAX)?);
        }
        Ok(())
    }

    /// Adds a whole string or document, or the inline form of the next part of a collection.
    pub(crate) fn add(&mut self, inline: &Bytes) {
        let Self { kind, has_field_ttls, draft, elements, stream } = self;
        match *kind {
            Kind::String => draft.put(|out| put_string(out, inline)),
            Kind::Json => draft.put(|out| document::put(out, inline)),
            Kind::Hash if *has_field_ttls => {
                for (name, (value, expiry_ms)) in hash::fields(inline) {
                    draft.add(elements, |out| {
                        put_number(out, expiry_ms);
                        put_string(out, &name);
                        put_string(out, &value);
                    });
                }
            }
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
        self.elements.items == 0 && self.kind.has_elements() && self.kind != Kind::Stream
    }

    /// Hands over the bytes that were made since the last call.
    pub fn take(&mut self) -> Vec<u8> {
        self.draft.take()
    }

    /// The last bytes, and the ranges of all bytes that make up the value, in order.
    pub fn finish(mut self) -> (Vec<u8>, Vec<Range<usize>>) {
        if self.kind == Kind::Stream {
            self.stream.finish(&mut self.draft);
        } else if self.kind.has_elements() {
            if self.has_field_ttls {
                // The number before each field counts from this time, at which it is 1.
                self.draft.put(|out| out.extend(1_u64.to_le_bytes()));
            }
            self.draft.put_section(self.elements);
        }
        (self.draft.take(), self.draft.order)
    }
}
