//! The frames that wait for the socket of one link.
//!
//! A long queue holds back the node's clients, so a peer that keeps up loses nothing. The age of
//! the oldest frame tells such a peer from a slow or dead one, which holds back nobody and loses
//! what does not fit. Control frames pass the data, and have a bound of their own.
//!
//! All queues of a node also share an allowance of memory. As that runs out, shorter queues hold
//! back clients, and those of slow peers stop growing, the longest first.
//!
//! One value or log entry can fill a queue alone. Such a chunk ages later, and the largest one does
//! not count towards the bounds, or every message behind it would be lost.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use peerage_core::limits::{
    BACKPRESSURE_MS_MAX, LINK_BACKPRESSURE_BYTES, LINK_BURST_BYTES_MAX, LINK_QUEUE_BYTES_MAX,
    WRITE_TIMEOUT_MS,
};
use peerage_core::time::Mono;

/// A burst may take 1/`MEMORY_SHARE` of the node's memory budget.
const MEMORY_SHARE: usize = 32;
/// One write takes no further chunk beyond so many bytes.
const WRITE_BYTES: usize = 256 * 1024;
/// The allowance is 1/`ALLOWANCE_SHARE` of the memory budget, but enough for one full queue.
const ALLOWANCE_SHARE: usize = 8;
/// Queues are counted in whole units of so many bytes, so short ones touch no shared counter.
const UNIT_BYTES: usize = 256 * 1024;
/// What a peer that keeps up takes of a huge chunk in a millisecond.
const HUGE_BYTES_PER_MS: usize = 8 * 1024;

#[derive(Debug, Default)]
pub(super) struct Queue {
    control: Vec<Bytes>,
    control_bytes: usize,
    /// Chunks of whole frames, each with the time at which it was queued.
    data: VecDeque<(Mono, Bytes)>,
    data_bytes: usize,
    /// The size of the largest huge chunk, until the queue is shorter than that.
    huge_bytes: usize,
    /// The chunks that the writer has taken: their size, and the time of their oldest data.
    writing_bytes: usize,
    writing_since: Option<Mono>,
    /// The node's total, and this queue's part of it.
    memory: Option<Arc<LinkMemory>>,
    counted_bytes: usize,
}

/// The memory of all queues of a node, in bytes.
#[derive(Debug)]
pub(crate) struct LinkMemory {
    used: AtomicUsize,
    budget_bytes: AtomicUsize,
}

impl LinkMemory {
    pub(crate) fn new(budget_bytes: usize) -> Self {
        Self { used: AtomicUsize::new(0), budget_bytes: AtomicUsize::new(budget_bytes) }
    }

    pub(crate) fn set_budget(&self, budget_bytes: usize) {
        self.budget_bytes.store(budget_bytes, Relaxed);
    }

    fn allowance(&self) -> usize {
        LINK_QUEUE_BYTES_MAX.max(self.budget_bytes.load(Relaxed) / ALLOWANCE_SHARE)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.used.load(Relaxed)
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.count(0);
    }
}

impl Queue {
    pub(super) fn count_in(&mut self, memory: &Arc<LinkMemory>) {
        self.memory.get_or_insert_with(|| Arc::clone(memory));
    }

    /// The bytes that the socket has not taken yet.
    pub(super) fn bytes(&self) -> usize {
        self.control_bytes + self.data_bytes + self.writing_bytes
    }

    /// Returns whether there was room.
    pub(super) fn push_control(&mut self, frames: Bytes) -> bool {
        let has_room = self.control_bytes < LINK_QUEUE_BYTES_MAX;
        if has_room {
            self.control_bytes += frames.len();
            self.control.push(frames);
        }
        has_room
    }

    /// Whether it takes more data, on a node with this memory budget.
    pub(super) fn has_room(&self, now: Mono, memory_bytes: usize) -> bool {
        let bytes = self.bytes().saturating_sub(self.huge_bytes);
        if bytes >= UNIT_BYTES && self.exceeds_share(1) && self.age_ms(now) >= BACKPRESSURE_MS_MAX {
            return false;
        }
        let burst_bytes =
            || (memory_bytes / MEMORY_SHARE).clamp(2 * LINK_QUEUE_BYTES_MAX, LINK_BURST_BYTES_MAX);
        bytes < LINK_QUEUE_BYTES_MAX
            || bytes < burst_bytes() && self.age_ms(now) < u64::from(WRITE_TIMEOUT_MS)
    }

    pub(super) fn push_data(&mut self, mut now: Mono, frames: Bytes) {
        if frames.len() >= LINK_QUEUE_BYTES_MAX {
            self.huge_bytes = self.huge_bytes.max(frames.len());
            now = now.plus_ms((frames.len() / HUGE_BYTES_PER_MS) as u64);
        }
        self.data_bytes += frames.len();
        self.data.push_back((now, frames));
        self.count(self.bytes());
    }

    pub(super) fn is_long(&self) -> bool {
        self.bytes() > LINK_BACKPRESSURE_BYTES || self.exceeds_share(2)
    }

    /// Whether clients should wait for this link.
    pub(super) fn pushes_back(&self, now: Mono) -> bool {
        self.is_long() && self.age_ms(now) < BACKPRESSURE_MS_MAX
    }

    /// Replaces `chunks`, which have been written, with the next ones.
    pub(super) fn take(&mut self, chunks: &mut Vec<Bytes>) {
        chunks.clear();
        chunks.append(&mut self.control);
        self.writing_bytes = std::mem::take(&mut self.control_bytes);
        self.writing_since = self.data.front().map(|&(since, _)| since);
        while self.writing_bytes < WRITE_BYTES
            && let Some((_, chunk)) = self.data.pop_front()
        {
            self.data_bytes -= chunk.len();
            self.writing_bytes += chunk.len();
            chunks.push(chunk);
        }
        if self.bytes() < self.huge_bytes {
            self.huge_bytes = 0;
        }
        self.count(self.bytes());
    }

    fn count(&mut self, bytes: usize) {
        let bytes = bytes - bytes % UNIT_BYTES;
        if bytes != self.counted_bytes
            && let Some(memory) = &self.memory
        {
            memory.used.fetch_add(bytes, Relaxed);
            memory.used.fetch_sub(std::mem::replace(&mut self.counted_bytes, bytes), Relaxed);
        }
    }

    /// Whether `times` its size is more than all queues leave of twice the allowance. So one queue
    /// can take the allowance, and any number of them twice as much, while short ones keep room.
    fn exceeds_share(&self, times: usize) -> bool {
        self.counted_bytes > 0
            && self.memory.as_ref().is_some_and(|memory| {
                times * self.counted_bytes + memory.bytes() >= 2 * memory.allowance()
            })
    }

    fn age_ms(&self, now: Mono) -> u64 {
        let oldest = self.writing_since.or_else(|| Some(self.data.front()?.0));
        oldest.map_or(0, |since| now.ms_since(since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Mono = Mono(0);

    fn holding(bytes: usize) -> Queue {
        let (mut queue, chunk) = (Queue::default(), Bytes::from(vec![0; WRITE_BYTES]));
        (0..bytes / WRITE_BYTES).for_each(|_| queue.push_data(START, chunk.clone()));
        queue
    }

    #[test]
    fn a_long_queue_pushes_back_until_its_data_is_written() {
        let (mut queue, mut chunks) = (holding(LINK_BACKPRESSURE_BYTES + WRITE_BYTES), Vec::new());
        queue.take(&mut chunks);
        assert!(queue.pushes_back(START) && queue.has_room(START, 0));
        queue.take(&mut chunks);
        assert!(!queue.pushes_back(START));
    }

    #[test]
    fn a_slow_peer_holds_back_nobody_and_then_loses_data() {
        let (queue, soon) = (holding(LINK_QUEUE_BYTES_MAX), START.plus_ms(BACKPRESSURE_MS_MAX));
        assert!(!queue.pushes_back(soon) && queue.has_room(soon, 0));
        assert!(!queue.has_room(START.plus_ms(WRITE_TIMEOUT_MS.into()), usize::MAX));
    }

    #[test]
    fn one_huge_chunk_leaves_room_for_the_messages_behind_it() {
        let (mut queue, late) = (Queue::default(), START.plus_ms(60_000));
        let huge = Bytes::from(vec![0; LINK_QUEUE_BYTES_MAX]);
        queue.push_data(START, huge.clone());
        assert!(queue.pushes_back(START.plus_ms(BACKPRESSURE_MS_MAX)));
        assert!(queue.has_room(late, 0) && !queue.pushes_back(late));
        queue.push_data(START, huge);
        assert!(!queue.has_room(late, 0));
    }

    #[test]
    fn slow_peers_share_an_allowance_and_leave_room_for_a_healthy_one() {
        let (memory, late) = (Arc::new(LinkMemory::new(0)), START.plus_ms(BACKPRESSURE_MS_MAX));
        let (mut queues, chunk) = ([0; 9].map(holding), Bytes::from(vec![0; UNIT_BYTES]));
        let [healthy, slow @ ..] = &mut queues;
        for _ in 0..LINK_QUEUE_BYTES_MAX / UNIT_BYTES {
            for queue in slow.iter_mut().filter(|queue| queue.has_room(late, 0)) {
                queue.count_in(&memory);
                queue.push_data(START, chunk.clone());
            }
        }
        assert_eq!(memory.bytes(), slow.iter().map(Queue::bytes).sum::<usize>());
        assert!((memory.allowance()..2 * memory.allowance()).contains(&memory.bytes()));
        healthy.count_in(&memory);
        healthy.push_data(late, vec![0; LINK_BACKPRESSURE_BYTES / 2].into());
        assert!(healthy.has_room(late, 0) && healthy.pushes_back(late));
        drop(queues);
        assert_eq!(memory.bytes(), 0);
    }

    #[test]
    fn control_frames_pass_a_full_queue_and_have_their_own_bound() {
        let (mut queue, mut chunks) = (holding(LINK_BURST_BYTES_MAX), Vec::new());
        assert!(!queue.has_room(START, usize::MAX));
        assert!(queue.push_control("ping".into()));
        queue.take(&mut chunks);
        assert_eq!(chunks[0], "ping");
        assert!(queue.push_control(vec![0; LINK_QUEUE_BYTES_MAX].into()));
        assert!(!queue.push_control("ping".into()));
    }
}
