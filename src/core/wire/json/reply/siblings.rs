//! The page of a SCAN with `"siblings":true`: everything that is stored under each key.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

use super::{Writer, is_text};
use crate::api::collection::paged::Head;
use crate::api::{Page, Read, collection};
use crate::causality::Entry;
use crate::wire::json::text::put_string;
use crate::wire::shown::plain;

/// What is stored under a key, as clients see it.
pub(super) struct Stored<'a> {
    /// What a plain read shows.
    value: Cow<'a, [u8]>,
    winner: &'a Entry,
    /// All siblings if there are several, the winner first.
    siblings: Vec<(Bytes, &'a Entry)>,
}

impl<'a> Stored<'a> {
    /// `None` if the key has no value.
    pub(super) fn of(read: &'a Read) -> Option<Self> {
        let siblings = read.siblings.iter().filter(|_| read.siblings.len() > 1);
        let siblings = siblings.map(|entry| (collection::shown(entry), entry)).collect();
        Some(Self { value: plain(read)?, winner: read.siblings.first()?, siblings })
    }

    pub(super) fn is_text(&self) -> bool {
        is_text(&self.value) && self.siblings.iter().all(|(value, _)| is_text(value))
    }
}

impl Writer<'_> {
    /// Writes each key as a plain read shows it, with its expiry, and its siblings if it has any.
    pub(super) fn page_with_siblings(&mut self, page: &Page) {
        self.items_with_siblings(page);
        self.close();
    }

    /// The same, but leaves the reply open for further fields.
    pub(super) fn items_with_siblings(&mut self, page: &Page) {
        let reads = page.items.iter().filter_map(|(key, read)| Some((key, read.as_ref()?)));
        let items: Vec<_> =
            reads.filter_map(|(key, read)| Some((key, Stored::of(read)?))).collect();
        self.base64 |= !items.iter().all(|(key, stored)| is_text(&key.bytes) && stored.is_text());
        self.raw(r#"{"ok":true,"siblings":true,"items":["#);
        for (index, (key, stored)) in items.iter().enumerate() {
            self.comma(index);
            self.raw(r#"{"key":"#);
            self.bytes(&key.bytes);
            self.stored(stored);
            self.raw("}");
        }
        self.raw("]");
        self.cursor(page.next.cursor());
    }

    /// Writes the fields that follow a key.
    pub(super) fn stored(&mut self, stored: &Stored<'_>) {
        self.raw(",");
        self.version(&stored.value, stored.winner);
        if !stored.siblings.is_empty() {
            self.raw(r#","siblings":["#);
            for (index, (value, entry)) in stored.siblings.iter().enumerate() {
                self.comma(index);
                self.raw("{");
                self.version(value, entry);
                self.raw("}");
            }
            self.raw("]");
        }
    }

    fn version(&mut self, value: &[u8], entry: &Entry) {
        self.raw(r#""value":"#);
        self.bytes(value);
        self.kind(Some(entry));
        if self.shows_heads && Head::of(entry).is_some() {
            self.raw(r#","head":"#);
            put_string(self.out, &STANDARD.encode(&entry.payload));
        }
        if entry.expiry_ms != 0 {
            self.number("expires_ms", entry.expiry_ms);
        }
    }
}
