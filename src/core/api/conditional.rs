//! Commands that are ordered by the Paxos log of their partition, and the mode of a cluster.
//!
//! A [`Command`] travels as [`Op::Conditional`](super::Op::Conditional) and is answered with the
//! replies of plain operations: [`Reply::Written`](super::Reply::Written) if it took effect,
//! [`Reply::Unchanged`](super::Reply::Unchanged) if its condition failed.
//!
//! The stored fingerprint of a request covers the encoding of every command that writes, except a
//! transaction. So the variants of [`Command`] and [`Condition`], and the fields of those commands,
//! keep their positions.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::collection::Kind;
use super::transaction::Impact;
use super::{
    Broadcast, Changes, ConvergentWrite, Download, Expiry, Item, OnlyIf, Rerun, SnapshotRequest,
    Transaction, Upload,
};
use crate::causality::NodeId;
use crate::hash::{BucketId, Key};

/// How a cluster orders its writes. It is fixed when the cluster is created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mode {
    /// Any replica accepts plain writes. Only conditional writes use the log.
    #[default]
    Masterless,
    /// One partition on every member, and an elected primary that orders all reads and writes.
    PrimarySecondary,
}

/// A command that reads some keys of one partition and may write them, atomically.
///
/// With [`Request::previous`](super::Request::previous), `Set` and `Delete` return the old value in
/// `Written::previous`, or in `Unchanged::shown` if the condition failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// `SET`, with `NX`, `XX` or `if_match`.
    Set {
        /// The key.
        key: Key,
        /// The new value.
        value: Bytes,
        /// Its expiry.
        expiry: Expiry,
        /// What must be true of the key.
        condition: Condition,
    },
    /// `DEL`, `GETDEL` and compare-and-delete.
    Delete {
        /// The key.
        key: Key,
        /// What must be true of the key.
        condition: Condition,
    },
    /// `INCRBY`. `Written::previous` holds the new value, in decimal. The expiry is kept.
    Increment {
        /// The key.
        key: Key,
        /// The amount, which may be negative.
        by: i64,
    },
    /// `INCRBYFLOAT`. `Written::previous` holds the new value. The expiry is kept.
    IncrementFloat {
        /// The key.
        key: Key,
        /// The amount as the client wrote it.
        by: Bytes,
    },
    /// `APPEND`. `Written::previous` holds the new length, in decimal. The expiry is kept.
    Append {
        /// The key.
        key: Key,
        /// The bytes to add.
        suffix: Bytes,
        /// The longest value that the node accepts. The bucket's limit applies too.
        bytes_max: u64,
    },
    /// The same as [`Op::Expire`](super::Op::Expire).
    Expire {
        /// The key.
        key: Key,
        /// The new expiry.
        expiry: Expiry,
        /// What must be true of the current expiry.
        only_if: OnlyIf,
    },
    /// A linearizable read. Answer: [`Reply::Read`](super::Reply::Read).
    Get {
        /// The key.
        key: Key,
    },
    /// Reads several keys at one instant. Answer: [`Reply::Page`](super::Reply::Page), with one
    /// item for each key, in the order given.
    GetMany {
        /// The keys, all in one partition.
        keys: Vec<Key>,
    },
    /// Writes several keys at one instant. Answer:
    /// [`Reply::BatchWritten`](super::Reply::BatchWritten).
    SetMany {
        /// The keys, all in one partition, with their values.
        items: Vec<Item>,
    },
    /// Deletes several keys at one instant. Answer:
    /// [`Reply::BatchWritten`](super::Reply::BatchWritten), which counts those that existed.
    DeleteMany {
        /// The keys, all in one partition.
        keys: Vec<Key>,
    },
    /// Like `Set`, for a whole collection.
    SetCollection {
        /// The key.
        key: Key,
        /// The type of the value.
        kind: Kind,
        /// The value in its stored form.
        payload: Bytes,
        /// Its expiry.
        expiry: Expiry,
        /// What must be true of the key.
        condition: Condition,
    },
    /// Redis commands that run as one unit. They use the log if their keys share a partition.
    Transaction(Transaction),
    /// Notices for many shards, such as published messages. They use no log.
    Broadcast(Broadcast),
    /// Like `Get`, but with the members of a large collection in place of its head.
    GetContents {
        /// The key.
        key: Key,
    },
    /// Like `GetContents`, for search. A collection that is too large for a hit keeps its head,
    /// which is followed by the indexed part of its text.
    GetSearchable {
        /// The key.
        key: Key,
    },
    /// Like `Get`, but with one part of a large collection in place of the winner's head. Answer:
    /// [`Reply::Part`](super::Reply::Part).
    GetPart(Box<Download>),
    /// Adds a part to a collection that replaces its key at the end.
    SetPart(Box<Upload>),
    /// What a command becomes in a convergent bucket. It uses no log.
    Convergent(Box<ConvergentWrite>),
    /// Reads the change feed. It uses no log.
    Changes(Box<Changes>),
    /// Opens, reads or closes a snapshot.
    Snapshot(Box<SnapshotRequest>),
    /// Like `GetContents`, for some members of a large convergent collection. It uses no log.
    GetMembers(Box<super::MemberRead>),
    /// `FLUSHDB` and `FLUSHALL`. Answer: [`Reply::Count`](super::Reply::Count).
    Flush(Box<super::flush::Flush>),
    /// Like `DeleteMany`, for a flush.
    DeleteOld(Box<super::flush::DeleteOld>),
}

/// What must be true of a key for a write to take effect. An expired value counts as absent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// Nothing.
    Always,
    /// The key has no value: `NX`, `if_absent`.
    Absent,
    /// The key has a value: `XX`.
    Present,
    /// The key still holds the version that this context token was returned for: `if_match`.
    Version(Bytes),
    /// The key holds exactly this value.
    Value(Bytes),
    /// The key is absent, or holds another string: `IFNE`.
    OtherValue(Bytes),
}

/// Why a command of the log was refused. Nothing was applied.
///
/// The messages about numbers and types are those of Redis.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum Rejection {
    /// The stored value is not a 64-bit integer.
    #[error("value is not an integer or out of range")]
    NotAnInteger,
    /// The result does not fit 64 bits.
    #[error("increment or decrement would overflow")]
    Overflow,
    /// The stored value or the amount is not a number.
    #[error("value is not a valid float")]
    NotAFloat,
    /// The result is not finite.
    #[error("increment would produce NaN or Infinity")]
    NotFinite,
    /// The keys of one command must lie in one partition, but do not. Give them one `{tag}`.
    #[error(
        "the keys lie in different partitions, so they cannot be handled atomically; give them \
         one {{tag}}; nothing was applied. To use any keys together, keep them in one partition \
         with `peerage bucket set NAME --single-partition` (database 1 is the bucket db1), or \
         start a new cluster with `--redis-mode standalone`"
    )]
    SeveralPartitions,
    /// A secondary that redirects was sent a write. Send it to the primary. A Redis client in
    /// cluster mode gets `MOVED`.
    #[error("Not primary")]
    NotPrimary {
        /// The name of the primary.
        primary: String,
        /// Where clients reach it, HOST:PORT.
        client_addr: String,
    },
    /// The key holds a value of another type.
    #[error("Operation against a key holding the wrong kind of value")]
    WrongType,
    /// A transaction or a script passed a limit, or did what it may not.
    #[error("{reason}; nothing was applied")]
    Aborted {
        /// What happened.
        reason: String,
    },
    /// The token is limited to other buckets, keys or channels.
    #[error("this user has no permission to {action}; nothing was applied")]
    OutOfScope {
        /// What was refused.
        action: String,
    },
    /// A script must run again in another way.
    #[error("{0}; nothing was applied")]
    Rerun(Rerun),
}

/// What a member of a primary-secondary cluster knows about the primary.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replication {
    /// The number of the newest election that this node knows of. It only grows.
    pub term: u64,
    /// The primary, which may be this node. `None` during an election or without a majority.
    pub primary: Option<NodeId>,
    /// The lag of each secondary as the primary last reported it. Empty without a primary.
    pub secondaries: Vec<Lag>,
}

/// How far a secondary is behind the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lag {
    /// The secondary.
    pub node: NodeId,
    /// Committed writes that it has not applied. `None` if it has not answered in this term.
    pub writes: Option<u64>,
    /// Milliseconds since it last answered, or since the term began.
    pub silent_ms: u64,
}

impl Mode {
    /// The word that operators use.
    pub fn name(self) -> &'static str {
        match self {
            Self::Masterless => "masterless",
            Self::PrimarySecondary => "primary-secondary",
        }
    }

    /// The mode of that name.
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Masterless, Self::PrimarySecondary].into_iter().find(|mode| mode.name() == name)
    }
}

/// The keys of a command. Most have one, for which a chain of iterators is several times slower.
#[derive(Default)]
pub(crate) struct Keys<'a> {
    first: Option<&'a Key>,
    listed: std::slice::Iter<'a, Key>,
    items: std::slice::Iter<'a, Item>,
}

impl<'a> From<&'a [Key]> for Keys<'a> {
    #[inline]
    fn from(keys: &'a [Key]) -> Self {
        Self { listed: keys.iter(), ..Self::default() }
    }
}

impl<'a> Iterator for Keys<'a> {
    type Item = &'a Key;

    #[inline]
    fn next(&mut self) -> Option<&'a Key> {
        self.first.take().or_else(|| self.listed.next()).or_else(|| Some(&self.items.next()?.key))
    }

    fn nth(&mut self, mut index: usize) -> Option<&'a Key> {
        if let Some(first) = self.first.take() {
            if index == 0 {
                return Some(first);
            }
            index -= 1;
        }
        let listed = self.listed.len();
        self.listed.nth(index).or_else(|| Some(&self.items.nth(index - listed)?.key))
    }

    #[inline]
    fn size_hint(&self) -> (usize, Option<usize>) {
        let count = usize::from(self.first.is_some()) + self.listed.len() + self.items.len();
        (count, Some(count))
    }

    #[inline]
    fn count(self) -> usize {
        self.size_hint().0
    }
}

impl Command {
    /// Its key, if it is a command of one key.
    pub fn key(&self) -> Option<&Key> {
        match self {
            Self::Set { key, .. }
            | Self::SetCollection { key, .. }
            | Self::Delete { key, .. }
            | Self::Increment { key, .. }
            | Self::IncrementFloat { key, .. }
            | Self::Append { key, .. }
            | Self::Expire { key, .. }
            | Self::Get { key }
            | Self::GetContents { key }
            | Self::GetSearchable { key } => Some(key),
            Self::Snapshot(request) => Some(&request.key),
            Self::GetMembers(read) => Some(&read.key),
            Self::GetPart(download) => Some(&download.key),
            Self::SetPart(upload) => Some(&upload.key),
            Self::Convergent(write) => Some(&write.key),
            Self::GetMany { .. }
            | Self::SetMany { .. }
            | Self::DeleteMany { .. }
            | Self::DeleteOld(_)
            | Self::Flush(_)
            | Self::Transaction(_)
            | Self::Changes(_)
            | Self::Broadcast(_) => None,
        }
    }

    /// The bucket of its keys.
    pub(crate) fn bucket(&self) -> Option<BucketId> {
        if let Self::Transaction(transaction) = self {
            return Some(transaction.bucket.id());
        }
        if let Self::Changes(changes) = self {
            return Some(changes.filter.bucket);
        }
        self.key().or_else(|| self.keys().next()).map(|key| key.bucket)
    }

    /// Every key that it reads or writes.
    #[inline]
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        self.key_iter()
    }

    #[inline]
    pub(crate) fn key_iter(&self) -> Keys<'_> {
        let keys = if let Self::GetMany { keys }
        | Self::DeleteMany { keys }
        | Self::Transaction(Transaction { keys, .. }) = self
        {
            keys.as_slice()
        } else if let Self::SetPart(upload) = self {
            upload.staging.as_slice()
        } else if let Self::DeleteOld(delete) = self {
            delete.keys.as_slice()
        } else {
            &[]
        };
        Keys { first: self.key(), listed: keys.iter(), items: self.items().iter() }
    }

    /// Every value that it carries.
    pub fn values(&self) -> impl Iterator<Item = &Bytes> {
        let single = match self {
            Self::Set { value, .. }
            | Self::SetCollection { payload: value, .. }
            | Self::Append { suffix: value, .. } => Some(value),
            Self::Delete { .. }
            | Self::Increment { .. }
            | Self::IncrementFloat { .. }
            | Self::Expire { .. }
            | Self::Get { .. }
            | Self::GetContents { .. }
            | Self::GetSearchable { .. }
            | Self::GetPart(_)
            | Self::Snapshot(_)
            | Self::GetMembers(_)
            | Self::SetPart(_)
            | Self::Convergent(_)
            | Self::GetMany { .. }
            | Self::SetMany { .. }
            | Self::DeleteMany { .. }
            | Self::DeleteOld(_)
            | Self::Flush(_)
            | Self::Transaction(_)
            | Self::Changes(_)
            | Self::Broadcast(_) => None,
        };
        single.into_iter().chain(self.items().iter().map(|item| &item.value))
    }

    /// Bytes of its keys and values.
    pub fn bytes(&self) -> usize {
        if let Self::Transaction(transaction) = self {
            return transaction.bytes();
        }
        if let Self::Broadcast(broadcast) = self {
            return broadcast.bytes();
        }
        if let Self::Convergent(write) = self {
            return write.key.bytes.len() + write.edit.bytes();
        }
        if let Self::SetPart(upload) = self {
            return upload.key.bytes.len() + upload.payload.len();
        }
        self.keys().map(|key| key.bytes.len()).sum::<usize>()
            + self.values().map(Bytes::len).sum::<usize>()
    }

    /// Whether it may change something.
    pub fn is_write(&self) -> bool {
        if let Self::Transaction(transaction) = self {
            return transaction.impact != Impact::Reads;
        }
        if let Self::Broadcast(broadcast) = self {
            return broadcast.changes_scripts();
        }
        !matches!(
            self,
            Self::Get { .. }
                | Self::GetMany { .. }
                | Self::GetContents { .. }
                | Self::GetSearchable { .. }
                | Self::GetPart(_)
                | Self::Snapshot(_)
                | Self::GetMembers(_)
                | Self::Changes(_)
        )
    }

    fn items(&self) -> &[Item] {
        if let Self::SetMany { items } = self { items } else { &[] }
    }
}

impl Rejection {
    /// The stable code of this refusal.
    pub fn code(&self) -> &'static str {
        match self {
            Self::NotAnInteger | Self::NotAFloat => "not_a_number",
            Self::Overflow | Self::NotFinite => "overflow",
            Self::SeveralPartitions => "several_partitions",
            Self::NotPrimary { .. } => "not_primary",
            Self::WrongType => "wrong_type",
            Self::Aborted { .. } | Self::Rerun(_) => "aborted",
            Self::OutOfScope { .. } => "not_permitted",
        }
    }
}
