//! The page of a SCAN with `"siblings":true`: everything that is stored under each key.

use super::{Writer, is_text};
use crate::api::{Page, Read, collection};
use crate::causality::Entry;
use crate::wire::shown::plain;

impl Writer<'_> {
    /// Writes each key as a plain read shows it, with its expiry, and its siblings if it has any.
    pub(super) fn page_with_siblings(&mut self, page: &Page) {
        let reads = page.items.iter().filter_map(|(key, read)| Some((key, read.as_ref()?)));
        let items: Vec<_> = reads
            .filter_map(|(key, read)| Some((key, plain(read)?.0, read, others(read))))
            .collect();
        self.base64 |= !items.iter().all(|(key, value, _, siblings)| {
            is_text(&key.bytes) && is_text(value) && siblings.iter().all(|(it, _)| is_text(it))
        });
        self.raw(r#"{"ok":true,"siblings":true,"items":["#);
        for (index, (key, value, read, siblings)) in items.iter().enumerate() {
            self.comma(index);
            self.raw(r#"{"key":"#);
            self.bytes(&key.bytes);
            self.raw(",");
            self.version(value, read.siblings.first().expect("a value has a winner"));
            if !siblings.is_empty() {
                self.raw(r#","siblings":["#);
                for (index, (value, entry)) in siblings.iter().enumerate() {
                    self.comma(index);
                    self.raw("{");
                    self.version(value, entry);
                    self.raw("}");
                }
                self.raw("]");
            }
            self.raw("}");
        }
        self.raw("]");
        self.cursor(page.next.cursor());
        self.close();
    }

    fn version(&mut self, value: &[u8], entry: &Entry) {
        self.raw(r#""value":"#);
        self.bytes(value);
        self.kind(Some(entry));
        if entry.expiry_ms != 0 {
            self.number("expires_ms", entry.expiry_ms);
        }
    }
}

/// The siblings of a key that has several, the winner first, each as clients see it.
fn others(read: &Read) -> Vec<(bytes::Bytes, &Entry)> {
    let siblings = read.siblings.iter().filter(|_| read.siblings.len() > 1);
    siblings.map(|entry| (collection::shown(entry), entry)).collect()
}
