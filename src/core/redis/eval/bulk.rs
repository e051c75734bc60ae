//! The limits of commands that read or copy much of a large collection.
//!
//! The head of a collection has its size, so these limits apply before any page is read.

use crate::api::Fault;
use crate::api::collection::Kind;
use crate::api::transaction::Transaction;
use crate::limits::{
    BATCH_BYTES_MAX, BULK_COMMANDS_MAX, LARGE_READ_BYTES, SCRIPT_MEMORY_BYTES_MAX,
};
use crate::redis::aborted;
use crate::redis::commands::Command;

/// The memory of an element that is read, besides its contents, in bytes.
const ELEMENT_BYTES: usize = 64;
/// How often a node holds the bytes of a collection that it returns, and of one that it copies.
const READ_COPIES: usize = 4;
const WRITE_COPIES: usize = 6;
/// One command may take one part in this many of the node's memory for data.
const MEMORY_SHARE: usize = 2;
/// A script holds what it returns or writes twice: in Lua, and outside.
const SCRIPT_COPIES: usize = 2;
/// Tests give a node less memory for data than an empty Lua state takes.
const SCRIPT_BYTES_MIN: usize = 4 * 1024 * 1024;

/// What one run may read in bulk, and what it has read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BulkBudget {
    /// The node's memory for data, in bytes.
    memory: usize,
    /// Whether the run may keep its shard busy for long.
    may_be_large: bool,
    read_bytes: usize,
}

impl Default for BulkBudget {
    fn default() -> Self {
        Self::new(usize::MAX, true)
    }
}

impl BulkBudget {
    pub(crate) fn new(memory: usize, may_be_large: bool) -> Self {
        Self { memory, may_be_large, read_bytes: 0 }
    }

    /// Counts the read of so many elements with so many bytes together. Returns `false` if the run
    /// must end, so that its leader can announce a large one.
    pub(crate) fn admit_read(&mut self, elements: usize, bytes: usize) -> Result<bool, Fault> {
        let needed = ELEMENT_BYTES * elements + READ_COPIES * bytes;
        // Any node must be able to return the longest value.
        if elements != 1 && ELEMENT_BYTES * elements + bytes > BATCH_BYTES_MAX {
            self.check_memory(needed)?;
        }
        self.read_bytes = self.read_bytes.saturating_add(needed);
        Ok(self.may_be_large || self.read_bytes <= LARGE_READ_BYTES)
    }

    /// Fails unless a transaction that may write `bytes_max` can store a copy of so many bytes.
    pub(crate) fn check_copy(
        &self,
        kind: Kind,
        bytes: usize,
        bytes_max: usize,
    ) -> Result<(), Fault> {
        if bytes > bytes_max {
            return Err(aborted(format!(
                "the value has {bytes} bytes, and at most {bytes_max} can be copied; work in \
                 parts, with {}, or RENAME between keys with one {{tag}}",
                kind.ranged_command()
            )));
        }
        if bytes > BATCH_BYTES_MAX { self.check_memory(WRITE_COPIES * bytes) } else { Ok(()) }
    }

    /// The memory that a script may allocate, in bytes.
    pub(crate) fn script_bytes(&self) -> usize {
        (self.memory / MEMORY_SHARE / SCRIPT_COPIES)
            .clamp(SCRIPT_BYTES_MIN, SCRIPT_MEMORY_BYTES_MAX)
    }

    fn check_memory(&self, needed: usize) -> Result<(), Fault> {
        let memory = self.memory / MEMORY_SHARE;
        if needed > memory {
            return Err(aborted(format!(
                "the command needs about {needed} bytes of memory, and memory_bytes allows it \
                 {memory}"
            )));
        }
        Ok(())
    }
}

/// Whether a command of a transaction builds a whole collection, and so may do more work.
#[inline]
pub(super) fn is_bulk(command: &Command, transaction: &Transaction) -> bool {
    let is_copy = |name: &str| {
        matches!(name, "copy" | "sort") || name.ends_with("store") && name != "restore"
    };
    is_copy(command.name)
        && transaction.statements.len() <= BULK_COMMANDS_MAX
        && !transaction.is_run()
}
