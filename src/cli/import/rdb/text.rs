//! Builds the JSON text in which a node takes a whole collection.

use peerage_core::api::collection::put_quoted;

/// The text of one collection. Beyond its bound it is dropped, and takes nothing more.
#[derive(Debug)]
pub(in crate::cli::import) struct Text {
    bytes: Vec<u8>,
    /// Bytes that may still be used; `None` once there were too many.
    room: Option<usize>,
}

impl Text {
    pub(in crate::cli::import) fn new(bytes_max: usize) -> Self {
        Self { bytes: Vec::new(), room: Some(bytes_max) }
    }

    /// Counts memory against the bound, and returns whether it may be used.
    pub(in crate::cli::import) fn reserve(&mut self, bytes: usize) -> bool {
        self.room = self.room.and_then(|room| room.checked_sub(bytes));
        if self.room.is_none() {
            self.bytes = Vec::new();
        }
        self.room.is_some()
    }

    /// Appends JSON syntax as it is.
    pub(in crate::cli::import) fn raw(&mut self, syntax: &str) {
        if self.reserve(syntax.len()) {
            self.bytes.extend_from_slice(syntax.as_bytes());
        }
    }

    /// Begins an element or a member with this syntax, after a comma if one is needed.
    pub(in crate::cli::import) fn begin(&mut self, syntax: &str) {
        if self.bytes.last().is_some_and(|last| !b"[{:".contains(last)) {
            self.raw(",");
        }
        self.raw(syntax);
    }

    pub(in crate::cli::import) fn string(&mut self, bytes: &[u8]) {
        self.begin("");
        let before = self.bytes.len();
        if self.room.is_some() {
            put_quoted(&mut self.bytes, bytes);
            self.reserve(self.bytes.len() - before);
        }
    }

    pub(in crate::cli::import) fn member(&mut self, name: &[u8], value: &[u8]) {
        self.string(name);
        self.raw(":");
        self.string(value);
    }

    /// The text, unless it was too long.
    pub(in crate::cli::import) fn finish(self) -> Option<Vec<u8>> {
        self.room.map(|_| self.bytes)
    }
}
