//! The frames that wait for the socket of one link.
//!
//! A long queue holds back the node's clients, so a peer that keeps up loses nothing. The age of
//! the oldest frame tells such a peer from a slow or dead one, which holds back nobody and loses
//! what does not fit. Control frames pass the data, and have a bound of their own.

use std::collections::VecDeque;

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

#[derive(Debug, Default)]
pub(super) struct Queue {
    control: Vec<Bytes>,
    control_bytes: usize,
    /// Chunks of whole frames, each with the time at which it was queued.
    data: VecDeque<(Mono, Bytes)>,
    data_bytes: usize,
    /// The chunks that the writer has taken: their size, and the time of their oldest data.
    writing_bytes: usize,
    writing_since: Option<Mono>,
}

impl Queue {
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
        let burst_bytes =
            || (memory_bytes / MEMORY_SHARE).clamp(2 * LINK_QUEUE_BYTES_MAX, LINK_BURST_BYTES_MAX);
        self.bytes() < LINK_QUEUE_BYTES_MAX
            || self.bytes() < burst_bytes() && self.age_ms(now) < u64::from(WRITE_TIMEOUT_MS)
    }

    pub(super) fn push_data(&mut self, now: Mono, frames: Bytes) {
        self.data_bytes += frames.len();
        self.data.push_back((now, frames));
    }

    pub(super) fn is_long(&self) -> bool {
        self.bytes() > LINK_BACKPRESSURE_BYTES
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
