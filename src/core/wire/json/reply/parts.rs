//! The newline-JSON replies that show a part of a large collection, or only its size.
//!
//! With `"summarize":true`, GET, SCAN and CONFLICTS leave out a collection in pages that is above 1
//! MiB or above `value_bytes_max`. Its value is then the text `null`, beside its `length` in
//! elements and its `bytes`. Other paged collections among the same siblings are left out too, as
//! is a damaged one.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::{Writer, is_text};
use crate::api::Read;
use crate::api::collection::Kind;
use crate::api::collection::paged::{Head, Paged};
use crate::causality::Entry;
use crate::limits::COLLECTION_PAGE_BYTES;
use crate::wire::check;
use crate::wire::json::text::put_string;
use crate::wire::shown::plain;

impl Writer<'_> {
    pub(super) fn part(&mut self, read: &Read, next: &[u8]) {
        let Some((winner, value)) = read.siblings.first().zip(plain(read)) else {
            return self.not_found();
        };
        self.base64 |= !is_text(&value);
        self.raw(r#"{"ok":true,"value":"#);
        self.bytes(&value);
        self.kind(Some(winner));
        if Kind::of(winner).has_elements() {
            let paged =
                Paged::open(Kind::of(winner), winner.payload.clone(), COLLECTION_PAGE_BYTES);
            self.number("length", check::length(paged.len(paged.element_tree())));
        }
        if winner.expiry_ms != 0 {
            self.number("expires_ms", winner.expiry_ms);
        }
        if !next.is_empty() {
            self.raw(r#","cursor":"#);
            put_string(self.out, &URL_SAFE_NO_PAD.encode(next));
        }
        self.close();
    }

    /// Writes the size of a collection whose members are left out.
    pub(super) fn summary(&mut self, entry: &Entry) {
        if let Some(head) = Head::of(entry) {
            self.number("length", check::length(head.elements(Kind::of(entry))));
            self.number("bytes", check::length(head.inline_bytes(Kind::of(entry))));
        }
    }
}
