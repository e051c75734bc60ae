//! Puts the members of a convergent set or hash into the order of their chunks.
//!
//! A part rewrites every chunk that it touches. In any other order, a chunk is rewritten about once
//! for each of its members.

use std::collections::BTreeMap;

use bytes::Bytes;
use peerage_core::api::chunk_of;
use peerage_core::api::collection::Kind;

use super::split::Splitter;

/// The bytes of JSON text that are put in order at a time.
const WINDOW_BYTES: usize = 16 * 1024 * 1024;

#[derive(Debug)]
pub(super) struct Regrouper {
    is_hash: bool,
    /// Yields a collection of its own for each element.
    elements: Splitter,
    /// The elements of each chunk in their former order, each after a comma.
    chunks: BTreeMap<u16, Vec<u8>>,
    bytes: usize,
    window_bytes: usize,
}

impl Regrouper {
    /// `None` for a type that has no chunks.
    pub(super) fn new(kind: Kind) -> Option<Self> {
        matches!(kind, Kind::Set | Kind::Hash).then(|| Self {
            is_hash: kind == Kind::Hash,
            elements: Splitter::new(false, 1),
            chunks: BTreeMap::new(),
            bytes: 0,
            window_bytes: WINDOW_BYTES,
        })
    }

    /// Takes the next byte, and returns the JSON text of a collection once a window is full. An
    /// invalid element is returned at once, so that the node refuses it and says why.
    pub(super) fn push(&mut self, byte: u8) -> Result<Option<Vec<u8>>, &'static str> {
        let Some(text) = self.elements.push(byte)? else { return Ok(None) };
        let Some(name) = self.name_in(&text) else { return Ok(Some(text)) };
        let chunk = self.chunks.entry(chunk_of(&name)).or_default();
        chunk.push(b',');
        chunk.extend(&text[1..text.len() - 1]);
        self.bytes += text.len();
        Ok((self.bytes >= self.window_bytes).then(|| self.take_window()))
    }

    /// The text of the remaining elements; `None` if the input has ended within a collection.
    pub(super) fn finish(mut self) -> Option<Vec<u8>> {
        self.elements.is_complete().then(|| self.take_window())
    }

    fn name_in(&self, text: &[u8]) -> Option<Bytes> {
        if self.is_hash {
            serde_json::from_slice::<BTreeMap<Bytes, Bytes>>(text).ok()?.into_keys().next()
        } else {
            serde_json::from_slice::<Vec<Bytes>>(text).ok()?.pop()
        }
    }

    /// It is empty if there are no elements.
    fn take_window(&mut self) -> Vec<u8> {
        let mut text: Vec<u8> = std::mem::take(&mut self.chunks).into_values().flatten().collect();
        let [open, close] = if self.is_hash { *b"{}" } else { *b"[]" };
        if let Some(first_comma) = text.first_mut() {
            *first_comma = open;
            text.push(close);
        }
        self.bytes = 0;
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn windows(kind: Kind, window_bytes: usize, text: &[u8]) -> Vec<Vec<u8>> {
        let mut regrouper = Regrouper { window_bytes, ..Regrouper::new(kind).unwrap() };
        let mut found: Vec<_> = text.iter().filter_map(|&it| regrouper.push(it).unwrap()).collect();
        found.extend(regrouper.finish().filter(|rest| !rest.is_empty()));
        found
    }

    #[test]
    fn every_member_is_kept_and_each_window_is_in_the_order_of_chunks() {
        let mut names: Vec<String> = (0..1_000).map(|it| format!("a,\"]\\{it}")).collect();
        let windows = windows(Kind::Set, 5_000, &serde_json::to_vec_pretty(&names).unwrap());
        assert!(windows.len() > 2);
        let mut found = Vec::new();
        for window in windows {
            let members: Vec<String> = serde_json::from_slice(&window).unwrap();
            assert!(members.is_sorted_by_key(|name| chunk_of(name.as_bytes())));
            found.extend(members);
        }
        found.sort();
        names.sort();
        assert_eq!(found, names);
    }

    #[test]
    fn a_repeated_field_keeps_its_order_and_need_not_be_text() {
        let found = windows(Kind::Hash, 100, b"{\"\xff\":\"1\"} {\"\xff\":\"2\"}");
        assert_eq!(found, [b"{\"\xff\":\"1\",\"\xff\":\"2\"}"]);
    }

    #[test]
    fn what_is_no_member_passes_unchanged_and_first() {
        let found = windows(Kind::Set, 100, br#"["a",1] {"b":"c"} []"#);
        assert_eq!(found, ["[1]", r#"{"b":"c"}"#, "[]", r#"["a"]"#].map(str::as_bytes));
        let mut regrouper = Regrouper::new(Kind::Set).unwrap();
        assert_eq!(regrouper.push(b'['), Ok(None));
        assert_eq!(regrouper.finish(), None);
    }
}
