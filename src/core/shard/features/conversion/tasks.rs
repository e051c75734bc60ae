//! Turns scanned keys into the commands that copy or delete them.

use bytes::Bytes;

use crate::api::collection::Kind;
use crate::api::collection::paged::Head;
use crate::api::transaction::RelocationAction;
use crate::api::{Command, Download, Expiry, Read, Reply, Upload};
use crate::hash::Key;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::redis::merge;

/// A write takes no further key once it has this many keys or bytes.
const WRITE_KEYS: usize = 500;
const WRITE_BYTES: usize = 256 * 1024;

/// A key under the token that is to be written, with the type, value and expiry time of its source.
type Item = (Key, (Kind, Bytes, u64));

/// The keys of a few pages of a scan. Many are collected, so that each partition gets large writes.
#[derive(Debug, Default)]
pub(super) struct Batch {
    items: Vec<Item>,
    paged: Vec<(Key, Key)>,
    pub(super) bytes: usize,
}

/// Commands that run one after the other.
#[derive(Debug)]
pub(super) struct Task {
    pub(super) command: Command,
    pub(super) rest: Option<PagedCopy>,
}

/// The copy of a paged collection, which alternates between reading a part and uploading it.
#[derive(Debug)]
pub(super) struct PagedCopy {
    download: Download,
    target: Key,
    /// Tells this upload from other attempts.
    attempt: u64,
    parts: u32,
}

impl Batch {
    pub(super) fn len(&self) -> usize {
        self.items.len() + self.paged.len()
    }

    /// Adds a key that is to be copied to `target`, or else deleted. Siblings become the value that
    /// a read shows.
    pub(super) fn add(&mut self, key: Key, read: Option<&Read>, target: Option<Key>) {
        let winner = read.and_then(|read| read.siblings.first());
        self.bytes += key.bytes.len() + winner.map_or(0, |entry| entry.payload.len());
        match (target, read.zip(winner)) {
            (Some(target), Some((_, winner))) if Head::of(winner).is_some() => {
                self.paged.push((key, target));
            }
            (target, Some((read, winner))) => {
                let payload = merge::siblings(&read.siblings, read.merge)
                    .unwrap_or_else(|| winner.payload.clone());
                self.items.push((
                    target.unwrap_or(key),
                    (Kind::of(winner), payload, winner.key_expiry_ms()),
                ));
            }
            (None, None) => self.items.push((key, (Kind::String, Bytes::new(), 0))),
            (Some(_), None) => unreachable!("a copy scans values"),
        }
    }

    /// The writes of the keys without pages.
    pub(super) fn take_writes(&mut self, partitions: u16, epoch: u64, deletes: bool) -> Vec<Task> {
        self.items.sort_unstable_by(|left, right| left.0.cmp(&right.0));
        let (mut items, mut tasks) = (self.items.drain(..).peekable(), Vec::new());
        while let Some(partition) = items.peek().map(|(key, _)| key.token.partition(partitions)) {
            let (mut keys, mut values, mut bytes) = (Vec::new(), Vec::new(), 0);
            while keys.len() < WRITE_KEYS
                && bytes < WRITE_BYTES
                && let Some((key, value)) =
                    items.next_if(|(key, _)| key.token.partition(partitions) == partition)
            {
                bytes += key.bytes.len() + value.1.len();
                keys.push(key);
                values.push(value);
            }
            let write =
                if deletes { RelocationAction::Delete } else { RelocationAction::Store(values) };
            tasks.push(Task {
                command: Command::Transaction(write.into_transaction(keys, epoch)),
                rest: None,
            });
        }
        tasks
    }

    pub(super) fn into_paged_copies(self, bytes: u64, attempt: u64) -> impl Iterator<Item = Task> {
        self.paged.into_iter().map(move |(key, target)| {
            let download = Download { key, cursor: Bytes::new(), bytes, may_repeat: false };
            PagedCopy { download, target, attempt, parts: 0 }.read()
        })
    }
}

impl PagedCopy {
    /// What follows the reply to its last command.
    pub(super) fn after(mut self, reply: Reply, epoch: u64) -> Option<Task> {
        let Reply::Part { read, next } = reply else { return Some(self.read()) };
        // If the key has expired, so will its unfinished upload.
        let part = read.siblings.first()?;
        let mut is_last = next.is_empty();
        if planted(Bug::ConversionCopiesOnePart) {
            is_last = true;
        }
        sometimes!("a conversion copied a collection in parts", !is_last);
        let expiry = if part.expiry_ms == 0 { Expiry::Never } else { Expiry::At(part.expiry_ms) };
        let staging = [self.parts, self.parts + 1]
            .map(|parts| Upload::staging_key(&self.target, &self.attempt.to_string(), parts));
        let mut keys: Vec<Key> = staging.iter().chain([&self.target]).cloned().collect();
        keys.sort_unstable();
        let upload = Upload {
            key: self.target.clone(),
            staging,
            is_first: self.parts == 0,
            is_cancelled: false,
            kind: Kind::of(part),
            payload: part.payload.clone(),
            finish: is_last.then_some(expiry),
            bytes_max: u64::MAX,
        };
        (self.parts, self.download.cursor) = (self.parts + 1, next);
        let write = RelocationAction::Upload(Box::new(upload)).into_transaction(keys, epoch);
        Some(Task { command: Command::Transaction(write), rest: (!is_last).then_some(self) })
    }

    fn read(self) -> Task {
        Task { command: Command::GetPart(Box::new(self.download.clone())), rest: Some(self) }
    }
}
