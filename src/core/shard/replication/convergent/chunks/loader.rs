//! Reads the head and some chunks of a collection from this replica, as of one instant.
//!
//! The cache may not hold them all at once. So an attempt that meets a cold record keeps the
//! others, and the next one uses those that the index still points to.

use std::collections::BTreeMap;

use crate::api::convergent::chunks::{chunk_key, chunk_token, number_at};
use crate::causality::{Entry, Object};
use crate::hash::{Key, Token};
use crate::limits::CONVERGENT_CHUNKS;
use crate::shard::calls::{COLD_READS_MAX, Context, Fetch, fetch};
use crate::shard::replica::{IndexEntry, Table};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ChunkReader {
    /// Each record with the index entries of its token.
    kept: BTreeMap<Key, (Vec<IndexEntry>, Option<Object>)>,
}

/// What is asked of a [`ChunkReader`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load<'a> {
    pub(crate) owner: &'a Key,
    /// The numbers of the chunks to read, in ascending order.
    pub(crate) numbers: &'a [u16],
    /// The load ends after the chunk that brings it to this many bytes.
    pub(crate) bytes_max: usize,
    /// Whether the records will be replaced. The load then waits for their locks, and a corrupt
    /// chunk that no replica can repair is returned as a void object.
    pub(crate) is_for_write: bool,
}

/// Stored objects.
#[derive(Debug, Default)]
pub(crate) struct Loaded {
    pub(crate) head: Object,
    /// The chunks that exist.
    pub(crate) chunks: Vec<(Key, Object)>,
    /// The first chunk that did not fit.
    pub(crate) next: Option<u16>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Miss {
    /// An input can be parked under this token.
    Blocked(Token),
    Corrupt,
}

/// The numbers of about `limit` chunks in the index from `first` on, and where the rest begins.
pub(crate) fn stored_numbers(
    table: &mut dyn Table,
    owner: &Key,
    first: u16,
    limit: usize,
) -> (Vec<u16>, Option<u16>) {
    let (mut numbers, mut found) = (Vec::new(), Vec::new());
    let (mut from, last) = (first, chunk_token(owner, CONVERGENT_CHUNKS - 1));
    while from < CONVERGENT_CHUNKS && numbers.len() < limit {
        found.clear();
        table.page(chunk_token(owner, from), last, limit, &mut found);
        let Some(end) = found.last().map(|entry| entry.token) else { return (numbers, None) };
        let own = found.iter().filter(|key| key.token == chunk_token(owner, number_at(key.token)));
        numbers.extend(own.map(|entry| number_at(entry.token)));
        numbers.dedup();
        from = number_at(end) + u16::from(end >= chunk_token(owner, number_at(end)));
    }
    (numbers, (from < CONVERGENT_CHUNKS).then_some(from))
}

impl ChunkReader {
    pub(crate) fn load(
        &mut self,
        cx: &mut Context<'_>,
        Load { owner, numbers, bytes_max, is_for_write }: Load<'_>,
    ) -> Result<Loaded, Miss> {
        let (mut found, mut blocked, mut bytes) = (Vec::new(), Vec::new(), 0);
        let chunks = numbers.iter().map(|&number| chunk_key(owner, number));
        for key in [owner.clone()].into_iter().chain(chunks) {
            match self.record(cx, &key, is_for_write, key != *owner) {
                Ok(object) => {
                    let entries =
                        object.iter().filter(|_| key != *owner).flat_map(|object| &object.entries);
                    bytes += entries.map(Entry::bytes).sum::<usize>();
                    found.push((key, object));
                }
                Err(Miss::Blocked(token)) => blocked.push(token),
                Err(Miss::Corrupt) => return Err(Miss::Corrupt),
            }
            if bytes >= bytes_max || blocked.len() == COLD_READS_MAX {
                break;
            }
        }
        // By the time that the last record has arrived, the others are likely to be in the cache.
        if let Some(&token) = blocked.last() {
            for (key, object) in found {
                let index = index_entries(cx.table, key.token);
                self.kept.insert(key, (index, object));
            }
            return Err(Miss::Blocked(token));
        }
        self.kept.clear();
        let (next, mut found) = (numbers.get(found.len() - 1).copied(), found.into_iter());
        let head = found.next().and_then(|(_, head)| head).unwrap_or_default();
        Ok(Loaded {
            head,
            chunks: found.filter_map(|(key, object)| Some((key, object?))).collect(),
            next,
        })
    }

    fn record(
        &mut self,
        cx: &mut Context<'_>,
        key: &Key,
        is_for_write: bool,
        is_chunk: bool,
    ) -> Result<Option<Object>, Miss> {
        if is_for_write && cx.queues.parked.is_held(key.token) {
            return Err(Miss::Blocked(key.token));
        }
        if let Some((index, object)) = self.kept.remove(key)
            && index == index_entries(cx.table, key.token)
        {
            return Ok(object);
        }
        match fetch(cx.table, cx.queues, key).0 {
            Fetch::Found(object) => Ok((!object.is_void()).then_some(object)),
            Fetch::Waiting => Err(Miss::Blocked(key.token)),
            Fetch::Corrupt => {
                let is_alone = cx.view.place(key).is_ok_and(|place| place.replica_set.len() == 1);
                if is_for_write && is_chunk && is_alone {
                    return Ok(Some(Object::default()));
                }
                cx.repairs.add_corrupt(cx.now.mono, key.token, Some(key));
                Err(Miss::Corrupt)
            }
        }
    }
}

fn index_entries(table: &mut dyn Table, token: Token) -> Vec<IndexEntry> {
    let mut entries = Vec::new();
    table.page(token, token, 1, &mut entries);
    entries
}
