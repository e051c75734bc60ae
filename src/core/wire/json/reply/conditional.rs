//! The newline-JSON replies to conditional writes.

use bytes::Bytes;

use super::Writer;
use crate::api::Written;
use crate::wire::{Facts, check};

/// What a write that computes its value from the old one returns.
#[derive(Clone, Copy, Debug)]
pub(in crate::wire::json) enum Update {
    /// The new value of a counter, as a number.
    Integer,
    /// The new value as it is stored, as a string.
    Float,
    /// The new length in bytes.
    Length,
}

impl Writer<'_> {
    pub(super) fn updated(&mut self, update: Update, written: &Written, facts: &Facts<'_>) {
        self.raw(match update {
            Update::Integer | Update::Float => r#"{"ok":true,"value":"#,
            Update::Length => r#"{"ok":true,"length":"#,
        });
        match (update, &written.previous, check::result(written)) {
            (Update::Float, Some(value), _) if value.is_ascii() => self.bytes(value),
            (Update::Integer | Update::Length, _, Some(number)) => self.raw(&number.to_string()),
            _ => self.raw("null"),
        }
        self.number("seq", facts.next_write_seq());
        self.written(written);
    }

    /// A failed condition is an error, so that a client which only looks at `ok` does not believe
    /// that it holds a lock.
    pub(super) fn condition_failed(&mut self, exists: bool, previous: bool, shown: Option<&Bytes>) {
        self.raw(r#"{"ok":false,"error":"Condition not met","code":"condition_failed""#);
        self.raw(r#","outcome":"refused","exists":"#);
        self.raw(if exists { "true" } else { "false" });
        self.previous(previous, shown);
        self.close();
    }
}
