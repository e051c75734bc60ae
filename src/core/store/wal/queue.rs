//! The group commit queue: one FIFO per writer, with cross-shard batches kept atomic.
//!
//! A commit group takes a prefix of each writer's queue, such that it includes either all parts of
//! a batch or none. Two batches may be queued in opposite orders by two writers; both are then
//! taken together. Shards lock the keys of such batches until they are durable, so queue order is
//! also the order per key.

use std::collections::{BTreeMap, VecDeque};

use bytes::BytesMut;

use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::{Group, Seq};
use crate::store::format::commit::Tally;

/// Records that are logged atomically, together with the other parts of their batch, if any.
#[derive(Debug)]
pub(in crate::store) struct Put {
    /// The writer's sequence number.
    pub(in crate::store) seq: Seq,
    /// Set if the put is part of a cross-shard batch.
    pub(in crate::store) group: Option<Group>,
    /// The encoded records.
    pub(in crate::store) bytes: BytesMut,
    pub(in crate::store) tally: Tally,
}

/// Puts waiting to be written. The writers are the shards, followed by the control plane.
#[derive(Debug)]
pub(in crate::store) struct Queue {
    writers: Vec<VecDeque<Put>>,
    /// The number of parts that have arrived, per waiting batch.
    arrived: BTreeMap<u64, u16>,
    /// The writer to serve first next time (round robin).
    turn: usize,
}

impl Queue {
    pub(in crate::store) fn new(writers: usize) -> Self {
        let writers = (0..writers).map(|_| VecDeque::new()).collect();
        Self { writers, arrived: BTreeMap::new(), turn: 0 }
    }

    /// Appends a put to a writer's queue.
    pub(in crate::store) fn push(&mut self, writer: usize, mut put: Put) {
        if planted(Bug::BulkHalfApplied) {
            put.group = None;
        }
        if let Some(group) = put.group {
            *self.arrived.entry(group.id).or_default() += 1;
        }
        self.writers[writer].push_back(put);
    }

    pub(in crate::store) fn is_empty(&self) -> bool {
        self.writers.iter().all(VecDeque::is_empty)
    }

    /// Takes the puts for the next group, keeping each writer's order. It takes at most `bytes_max`
    /// bytes, but always at least one ready put together with everything that must commit with it.
    pub(in crate::store) fn take(&mut self, bytes_max: usize) -> Vec<(usize, Put)> {
        let first = self.turn;
        self.turn = (self.turn + 1) % self.writers.len();
        if self.is_empty() {
            return Vec::new();
        }
        let mut taken = vec![0; self.writers.len()];
        let mut bytes = 0;
        let mut stuck = 0;
        let mut writer = first;
        while stuck < self.writers.len() {
            let next = self.writers[writer].get(taken[writer]);
            let fits = |more: usize| bytes == 0 || bytes + more <= bytes_max;
            stuck += 1;
            match next.map(|put| (put.group, put.bytes.len())) {
                Some((None, more)) if fits(more) => {
                    taken[writer] += 1;
                    bytes += more;
                    stuck = 0;
                }
                Some((Some(_), _)) => {
                    let closure = self.closure(&taken, writer).filter(|(_, more)| fits(*more));
                    if let Some((wider, more)) = closure {
                        taken = wider;
                        bytes += more;
                        stuck = 0;
                    }
                }
                Some((None, _)) | None => {}
            }
            writer = (writer + 1) % self.writers.len();
        }
        self.drain(&taken)
    }

    /// Extends the prefixes `taken` by the next put of `writer` and everything that must commit
    /// with it. Returns the new prefixes and the added bytes; `None` if a batch part has not
    /// arrived yet.
    fn closure(&self, taken: &[usize], writer: usize) -> Option<(Vec<usize>, usize)> {
        let mut wider = taken.to_vec();
        let mut bytes = 0;
        let mut wanted = vec![(writer, taken[writer] + 1)];
        while let Some((writer, upto)) = wanted.pop() {
            for index in wider[writer]..upto {
                let put = self.writers[writer].get(index).expect("it was found in this queue");
                bytes += put.bytes.len();
                let Some(group) = put.group else { continue };
                if self.arrived.get(&group.id) != Some(&group.parts) {
                    sometimes!("a part of a group waited for the others");
                    return None;
                }
                wanted.extend(self.parts(group).filter(|part| part.0 != writer));
            }
            wider[writer] = wider[writer].max(upto);
        }
        Some((wider, bytes))
    }

    /// For each part of a batch: its writer, and the length of the queue prefix that includes it.
    fn parts(&self, group: Group) -> impl Iterator<Item = (usize, usize)> + '_ {
        self.writers.iter().enumerate().filter_map(move |(writer, queue)| {
            let is_part = |put: &Put| put.group.is_some_and(|other| other.id == group.id);
            Some((writer, queue.iter().position(is_part)? + 1))
        })
    }

    fn drain(&mut self, taken: &[usize]) -> Vec<(usize, Put)> {
        let mut puts = Vec::with_capacity(taken.iter().sum());
        for (writer, (queue, &count)) in self.writers.iter_mut().zip(taken).enumerate() {
            for put in queue.drain(..count) {
                if let Some(group) = put.group {
                    self.arrived.remove(&group.id);
                }
                puts.push((writer, put));
            }
        }
        puts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(seq: u64, group: Option<(u64, u16)>, bytes: usize) -> Put {
        let group = group.map(|(id, parts)| Group { id, parts });
        Put { seq: Seq(seq), group, bytes: BytesMut::zeroed(bytes), tally: Tally::one(bytes, 0) }
    }

    fn check(queue: &mut Queue, bytes_max: usize, expected: &[(usize, u64)]) {
        let mut taken: Vec<_> =
            queue.take(bytes_max).iter().map(|(writer, put)| (*writer, put.seq.0)).collect();
        taken.sort_unstable();
        assert_eq!(taken, expected);
    }

    #[test]
    fn a_group_waits_for_its_parts_and_blocks_later_puts() {
        let mut queue = Queue::new(2);
        queue.push(0, put(1, None, 8));
        queue.push(0, put(2, Some((9, 2)), 8));
        queue.push(0, put(3, None, 8));
        queue.push(1, put(1, None, 8));
        check(&mut queue, 100, &[(0, 1), (1, 1)]);
        check(&mut queue, 100, &[]);
        queue.push(1, put(2, Some((9, 2)), 8));
        check(&mut queue, 100, &[(0, 2), (0, 3), (1, 2)]);
        assert!(queue.is_empty());
    }

    #[test]
    fn groups_in_opposite_orders_go_together() {
        let mut queue = Queue::new(2);
        queue.push(0, put(1, Some((1, 2)), 8));
        queue.push(0, put(2, Some((2, 2)), 8));
        queue.push(1, put(1, Some((2, 2)), 8));
        queue.push(1, put(2, Some((1, 2)), 8));
        queue.push(1, put(3, None, 8));
        check(&mut queue, 8, &[(0, 1), (0, 2), (1, 1), (1, 2)]);
        check(&mut queue, 8, &[(1, 3)]);
    }

    #[test]
    fn an_oversized_put_commits_alone_without_starving_others() {
        let mut queue = Queue::new(2);
        queue.push(0, put(1, None, 1_000));
        queue.push(0, put(2, None, 10));
        queue.push(1, put(1, None, 10));
        check(&mut queue, 100, &[(0, 1)]);
        check(&mut queue, 15, &[(1, 1)]);
        check(&mut queue, 15, &[(0, 2)]);
    }
}
