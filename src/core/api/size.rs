//! The size of a request, which decides how long it may take and whether it can be a plain batch.

use super::{Command, Fault, Op, Transaction};
use crate::limits::{
    BATCH_BYTES_MAX, BATCH_KEYS_MAX, LARGE_REQUEST_BYTES, RESP_NAMES_BYTES_MAX, TIMEOUT_MS_MAX,
};

/// The keys and the bytes that even a busy cluster handles in a millisecond.
const KEYS_PER_MS: usize = 10;
const BYTES_PER_MS: usize = 1_024;
/// The bytes of a large message that may be repeated in a millisecond.
const REPEATED_BYTES_PER_MS: usize = 16 * 1024;
/// The most commands of a transaction that is written as a batch.
const BATCH_COMMANDS_MAX: usize = 100_000;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Size {
    /// Without those that are watched, which have a limit of their own.
    pub(crate) keys: usize,
    pub(crate) commands: usize,
    pub(crate) bytes: usize,
}

impl Size {
    #[inline(always)]
    pub(crate) fn of(op: &Op) -> Self {
        if let Op::Conditional(command) = op {
            Self::of_command(command)
        } else if let Op::Batch { items, .. } = op {
            Self { keys: items.len(), ..Self::of_bytes(op.bytes()) }
        } else if let Op::Put { value, .. } = op {
            Self::of_bytes(value.len())
        } else {
            Self::default()
        }
    }

    #[inline]
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other commands have one key or none")]
    pub(crate) fn of_command(command: &Command) -> Self {
        let keys = match command {
            Command::Transaction(transaction) => return Self::of_transaction(transaction),
            Command::Get { .. } | Command::Increment { .. } | Command::Delete { .. } => {
                return Self::default();
            }
            Command::GetMany { keys } | Command::DeleteMany { keys } => keys.len(),
            Command::DeleteOld(delete) => delete.keys.len(),
            Command::SetMany { items } => items.len(),
            _ => 1,
        };
        Self { keys, ..Self::of_bytes(command.bytes()) }
    }

    #[inline]
    pub(crate) fn of_transaction(transaction: &Transaction) -> Self {
        Self {
            keys: transaction.keys.len().saturating_sub(transaction.watched.len()),
            commands: transaction.statements.len(),
            bytes: transaction.statements.iter().map(|it| it.frame.len()).sum::<usize>()
                + transaction.relocated_bytes(),
        }
    }

    pub(crate) fn of_bytes(bytes: usize) -> Self {
        Self { keys: 1, commands: 1, bytes }
    }

    /// Whether it needs more time than the default timeouts allow.
    #[inline]
    pub(crate) fn is_large(self) -> bool {
        self.keys.max(self.commands) > BATCH_KEYS_MAX || self.bytes > LARGE_REQUEST_BYTES
    }

    /// That further time, in milliseconds.
    #[inline]
    pub(crate) fn extra_ms(self) -> u32 {
        if !self.is_large() {
            return 0;
        }
        let ms = self.keys.max(self.commands) / KEYS_PER_MS + self.bytes / BYTES_PER_MS;
        u32::try_from(ms).unwrap_or(u32::MAX).min(TIMEOUT_MS_MAX)
    }

    /// How long to wait before a message of this size is sent again, in milliseconds. Otherwise
    /// copying it would keep both nodes from ever answering.
    pub(crate) fn repeat_pause_ms(self) -> u64 {
        if self.is_large() { (self.bytes / REPEATED_BYTES_PER_MS) as u64 } else { 0 }
    }

    /// Whether only the consensus logs can write it.
    #[inline]
    pub(crate) fn exceeds_batch(self) -> bool {
        self.keys > BATCH_KEYS_MAX
            || self.commands > BATCH_COMMANDS_MAX
            || self.bytes > BATCH_BYTES_MAX + RESP_NAMES_BYTES_MAX
    }

    pub(crate) fn refusal(self) -> Fault {
        Fault::BatchTooLarge { keys: self.keys.max(self.commands) as u64, bytes: self.bytes as u64 }
    }
}
