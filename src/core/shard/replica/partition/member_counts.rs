//! The number of members in each chunk of the convergent collections that were counted lately.
//!
//! A put only marks its chunk as stale, and the next count reads the stale chunks again. Which
//! entries of a chunk are members also depends on the head, so a count first compares the head with
//! the one that it saw last.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::api::collection::Kind;
use crate::api::convergent::chunks::{chunk_of, chunk_token, first_token, members_in, number_at};
use crate::api::convergent::entries::shown_kind;
use crate::api::convergent::spans::{Spans, is_cut, is_span, is_tally};
use crate::causality::{Dot, Object};
use crate::hash::{Key, Token};
use crate::ordering::CollectMap;
use crate::planted::{Bug, planted};

/// The approximate memory for one collection, and for each of its chunks and each member of its
/// head.
const COUNT_BYTES: usize = 2_048;
const ITEM_BYTES: usize = 40;

#[derive(Debug, Default)]
pub(crate) struct MemberCounts {
    /// By the token of the collection's first chunk.
    counts: BTreeMap<Token, Box<MemberCount>>,
    /// The tokens of `counts`, by their last use.
    by_use: BTreeMap<u64, Token>,
    bytes: usize,
}

#[derive(Debug)]
pub(crate) struct MemberCount {
    key: Key,
    last_use: u64,
    /// What the last head had: its type, its spans, and its own members with their chunks.
    kind: Option<Kind>,
    spans: Spans,
    in_head: Vec<(Dot, u16)>,
    chunks: BTreeMap<u16, Summary>,
    total: Summary,
    stale: BTreeSet<u16>,
    /// The chunks with an entry outside the spans, which any change of the spans may affect.
    unsettled: BTreeSet<u16>,
}

/// Describes some chunks of one replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Summary {
    pub(crate) members: usize,
    /// The XOR of a hash of each chunk's dots.
    digest: u64,
}

impl MemberCounts {
    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }

    pub(crate) fn on_put(&mut self, token: Token) {
        if planted(Bug::MemberCountNotUpdated) {
            return;
        }
        if let Some(count) = first_token(token).and_then(|first| self.counts.get_mut(&first))
            && count.stale.insert(number_at(token))
        {
            self.bytes += size_of::<u32>();
        }
    }

    /// Takes out the count of a collection. Return it with `keep` before anything is put.
    pub(crate) fn take(&mut self, key: &Key) -> Option<Box<MemberCount>> {
        self.remove(chunk_token(key, 0)).filter(|count| count.key == *key)
    }

    /// Keeps a count that was taken or is new, and drops the oldest ones to make room.
    pub(crate) fn keep(&mut self, mut count: Box<MemberCount>, bytes_max: usize) {
        self.bytes += count.memory_bytes();
        while self.bytes > bytes_max
            && let Some((_, oldest)) = self.by_use.pop_first()
        {
            self.remove(oldest);
        }
        let token = chunk_token(&count.key, 0);
        count.last_use = self.by_use.last_key_value().map_or(0, |(newest, _)| newest + 1);
        self.by_use.insert(count.last_use, token);
        self.counts.insert(token, count);
    }

    fn remove(&mut self, token: Token) -> Option<Box<MemberCount>> {
        let count = self.counts.remove(&token)?;
        self.by_use.remove(&count.last_use);
        self.bytes -= count.memory_bytes();
        Some(count)
    }
}

impl MemberCount {
    /// `stored` are the numbers of all chunks that exist.
    pub(crate) fn new(key: &Key, stored: Vec<u16>) -> Self {
        Self {
            key: key.detached(),
            last_use: 0,
            kind: None,
            spans: Spans::default(),
            in_head: Vec::new(),
            chunks: BTreeMap::new(),
            total: Summary::default(),
            stale: stored.into_iter().collect(),
            unsettled: BTreeSet::new(),
        }
    }

    /// The chunks to read next, in ascending order.
    pub(crate) fn wanted(&self, limit: usize) -> Vec<u16> {
        if self.stale.len() + self.unsettled.len() > limit {
            return self.stale.iter().take(limit).copied().collect();
        }
        self.stale.union(&self.unsettled).copied().collect()
    }

    /// The summary of all chunks, or else how many are still to be read.
    pub(crate) fn result(&self) -> Result<Summary, usize> {
        if self.stale.is_empty() { Ok(self.total) } else { Err(self.stale.len()) }
    }

    /// Updates the count from the head, whose context is filled, and from the chunks numbered
    /// `read`. `chunks` holds those of them that exist.
    pub(crate) fn update(&mut self, head: &Object, read: &[u16], chunks: Vec<(Key, Object)>) {
        self.compare_head(head);
        for number in read {
            self.stale.remove(number);
            self.unsettled.remove(number);
            let old = self.chunks.remove(number).unwrap_or_default();
            self.total.members -= old.members;
            self.total.digest ^= old.digest;
        }
        let chunks =
            chunks.into_iter().map(|(key, chunk)| (number_at(key.token), chunk)).collect_map();
        for (&number, chunk) in chunks.iter().filter(|(_, chunk)| !chunk.entries.is_empty()) {
            if chunk.values().any(|entry| !self.spans.holds(entry.dot)) {
                self.unsettled.insert(number);
            }
            let digest = digest_of(chunk);
            self.chunks.insert(number, Summary { members: 0, digest });
            self.total.digest ^= digest;
        }
        let is_read = |number| read.binary_search(&number).is_ok();
        for (name, _) in members_in(head, chunks.into_values(), is_read) {
            self.chunks.entry(chunk_of(&name)).or_default().members += 1;
            self.total.members += 1;
        }
    }

    /// Marks the chunks as stale whose members may differ under a new head.
    fn compare_head(&mut self, head: &Object) {
        let (kind, spans) = (shown_kind(head), Spans::of(head));
        if kind != self.kind || !spans.holds_all_of(&self.spans) {
            self.stale.extend(self.chunks.keys());
        } else if spans != self.spans {
            self.stale.extend(&self.unsettled);
        }
        let own = head
            .entries
            .iter()
            .filter(|entry| !is_span(entry) && !is_cut(entry) && !is_tally(entry));
        // The entries of an object are ordered by their dots.
        let in_head: Vec<_> = own.map(|entry| (entry.dot, chunk_of(&entry.path))).collect();
        if in_head != self.in_head {
            for (these, others) in [(&in_head, &self.in_head), (&self.in_head, &in_head)] {
                let differing =
                    these.iter().filter(|element| others.binary_search(element).is_err());
                self.stale.extend(differing.map(|&(_, number)| number));
            }
        }
        (self.kind, self.spans, self.in_head) = (kind, spans, in_head);
    }

    fn memory_bytes(&self) -> usize {
        COUNT_BYTES
            + self.key.bytes.len()
            + ITEM_BYTES * (self.chunks.len() + self.in_head.len())
            + size_of::<u32>() * self.stale.len()
    }
}

fn digest_of(chunk: &Object) -> u64 {
    let mut hasher = Sha256::new();
    for dot in chunk.dots() {
        hasher.update([dot.actor.0, dot.seq].map(u64::to_le_bytes).as_flattened());
    }
    u64::from_le_bytes(*hasher.finalize().first_chunk().expect("a digest has 32 bytes"))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::api::convergent::chunks::chunk_key;
    use crate::api::convergent::entries::Part;
    use crate::api::convergent::spans::extend_span;
    use crate::causality::{Actor, Entry};
    use crate::time::Hlc;

    fn member(seq: u64) -> Entry {
        let entry = Entry::register(Dot { actor: Actor(1), seq }, Hlc(1), Bytes::new());
        Entry { tag: Part::Member.tag(), path: seq.to_string().into(), ..entry }
    }

    /// A head whose only span holds these members.
    fn head(first: u64, last: u64) -> Object {
        let mut head = Object::default();
        extend_span(&mut head.entries, member(first - 1), Kind::Set, member(last).dot);
        head.ctx.raise_to(member(last).dot);
        head
    }

    #[test]
    fn a_count_reads_only_what_has_changed_and_follows_the_head() {
        let (key, mut counts) = (Key::plain("tags"), MemberCounts::default());
        let mut stored: BTreeMap<u16, Object> = BTreeMap::new();
        counts.keep(Box::new(MemberCount::new(&key, Vec::new())), 0);
        let steps = [
            (2..10, head(2, 9), (8, 8)),
            (10..11, head(2, 10), (9, 1)),
            (11..11, head(2, 10), (9, 0)),
            (21..22, head(21, 21), (1, 10)),
        ];
        for (added, head, expected) in steps {
            for entry in added.map(member) {
                counts.on_put(chunk_token(&key, chunk_of(&entry.path)));
                stored.entry(chunk_of(&entry.path)).or_default().entries.push(entry);
            }
            let (mut count, mut reads) = (counts.take(&key).unwrap(), 0);
            assert_eq!(counts.memory_bytes(), 0);
            let summary = (0..9).find_map(|_| {
                let read = count.wanted(3);
                let chunks = read.iter().map(|it| (chunk_key(&key, *it), stored[it].clone()));
                count.update(&head, &read, chunks.collect());
                reads += read.len();
                count.result().ok()
            });
            assert_eq!((summary.unwrap().members, reads), expected);
            counts.keep(count, 0);
        }
        counts.keep(Box::new(MemberCount::new(&Key::plain("other"), Vec::new())), 0);
        assert!(counts.take(&key).is_none(), "only the last one exceeds the budget");
    }
}
