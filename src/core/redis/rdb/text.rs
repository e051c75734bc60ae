//! Builds the JSON text in which a node takes a whole collection.

use crate::api::collection::hash::FIELD_EXPIRY_MS_MAX;
use crate::api::collection::put_quoted;

/// About the memory that a parsed string takes besides its bytes.
const PARSED_STRING_BYTES: usize = 64;

/// The text of one collection. Beyond its bound it is dropped, and takes nothing more.
#[derive(Debug)]
pub struct Text {
    bytes: Vec<u8>,
    /// Bytes that may still be used; `None` once there were too many.
    room: Option<usize>,
    bytes_max: usize,
    is_for_parsing: bool,
    strings: usize,
    longest: usize,
}

impl Text {
    pub fn new(bytes_max: usize) -> Self {
        let (bytes, room) = (Vec::new(), Some(bytes_max));
        Self { bytes, room, bytes_max, is_for_parsing: false, strings: 0, longest: 0 }
    }

    /// A text that this process will parse. The bound then covers the parsed strings too, and
    /// control characters need no escapes.
    pub(super) fn for_parsing(bytes_max: usize) -> Self {
        Self { is_for_parsing: true, ..Self::new(bytes_max) }
    }

    pub(super) fn strings(&self) -> usize {
        self.strings
    }

    /// The length of its longest string.
    pub(super) fn longest(&self) -> usize {
        self.longest
    }

    pub(super) fn is_dropped(&self) -> bool {
        self.room.is_none()
    }

    /// Takes the text out, or says that it was too long.
    pub(super) fn take(&mut self) -> Result<Vec<u8>, String> {
        let text = self.room.map(|_| std::mem::take(&mut self.bytes));
        text.ok_or_else(|| format!("the collection takes more than {} bytes", self.bytes_max))
    }

    /// Counts memory against the bound, and returns whether it may be used.
    pub fn reserve(&mut self, bytes: usize) -> bool {
        self.room = self.room.and_then(|room| room.checked_sub(bytes));
        if self.room.is_none() {
            self.bytes = Vec::new();
        }
        self.room.is_some()
    }

    /// Appends JSON syntax as it is.
    pub fn raw(&mut self, syntax: &str) {
        if self.reserve(syntax.len()) {
            self.bytes.extend_from_slice(syntax.as_bytes());
        }
    }

    /// Begins an element or a member with this syntax, after a comma if one is needed.
    pub fn begin(&mut self, syntax: &str) {
        if self.bytes.last().is_some_and(|last| !b"[{:".contains(last)) {
            self.raw(",");
        }
        self.raw(syntax);
    }

    pub fn string(&mut self, bytes: &[u8]) {
        self.begin("");
        let before = self.bytes.len();
        (self.strings, self.longest) = (self.strings + 1, self.longest.max(bytes.len()));
        if self.is_dropped() {
            return;
        }
        if self.is_for_parsing {
            self.bytes.push(b'"');
            for &byte in bytes {
                self.bytes.extend(matches!(byte, b'"' | b'\\').then_some(b'\\'));
                self.bytes.push(byte);
            }
            self.bytes.push(b'"');
        } else {
            put_quoted(&mut self.bytes, bytes);
        }
        let parsed = if self.is_for_parsing { PARSED_STRING_BYTES } else { 0 };
        self.reserve(self.bytes.len() - before + parsed);
    }

    pub fn member(&mut self, name: &[u8], value: &[u8]) {
        self.string(name);
        self.raw(":");
        self.string(value);
    }

    /// A field of a hash with its expiry time, or with 0 for none.
    pub fn field(&mut self, name: &[u8], value: &[u8], expiry_ms: u64) {
        if expiry_ms == 0 {
            return self.member(name, value);
        }
        self.string(name);
        self.raw(":[");
        self.string(value);
        // Valkey allows later times.
        self.raw(&format!(",{}]", expiry_ms.min(FIELD_EXPIRY_MS_MAX)));
    }

    /// The text, unless it was too long.
    pub fn finish(self) -> Option<Vec<u8>> {
        self.room.map(|_| self.bytes)
    }
}
