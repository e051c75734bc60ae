//! Messages that a shard sends to itself. Like any other message, each is delivered only after the
//! put that it depends on is durable.

use std::collections::VecDeque;

use crate::marks::sometimes;
use crate::shard::protocol::{Message, Seq};

/// The queue of a shard's messages to itself.
#[derive(Debug, Default)]
pub(crate) struct Loopback {
    /// Messages to handle in this step, if their put is durable.
    pending: VecDeque<(Seq, Message)>,
    /// Messages whose put is not durable yet, by that put and then by arrival.
    deferred: VecDeque<(Seq, Message)>,
    durable: Seq,
    /// The newest put for which a deferred message wants an fsync.
    awaited: Seq,
}

impl Loopback {
    pub(crate) fn push(&mut self, depends_on: Seq, message: Message) {
        self.pending.push_back((depends_on, message));
    }

    /// Like `push` for a put of this step, which may wait for the next batch all the same.
    pub(crate) fn push_unhurried(&mut self, depends_on: Seq, message: Message) {
        self.defer(depends_on, message);
    }

    /// The newest put that is known to be durable.
    pub(crate) fn durable(&self) -> Seq {
        self.durable
    }

    /// Whether a message waits for a put that is newer than `seq`.
    pub(crate) fn awaits_put_after(&self, seq: Seq) -> bool {
        self.awaited > seq.max(self.durable)
    }

    /// Records that every put up to `upto` is durable, and releases the messages that waited.
    pub(crate) fn on_durable(&mut self, upto: Seq) {
        self.durable = self.durable.max(upto);
        let ready = self.deferred.partition_point(|(seq, _)| *seq <= self.durable);
        if ready > 0 {
            self.pending.extend(self.deferred.drain(..ready));
        }
    }

    #[inline]
    pub(crate) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Takes the next message that may be delivered.
    pub(crate) fn pop(&mut self) -> Option<Message> {
        while let Some((seq, message)) = self.pending.pop_front() {
            if seq <= self.durable {
                return Some(message);
            }
            sometimes!("a loopback message waited for the disk");
            self.awaited = self.awaited.max(seq);
            self.defer(seq, message);
        }
        None
    }

    fn defer(&mut self, seq: Seq, message: Message) {
        if self.deferred.back().is_none_or(|(last, _)| *last <= seq) {
            self.deferred.push_back((seq, message));
        } else {
            let place = self.deferred.partition_point(|(other, _)| *other <= seq);
            self.deferred.insert(place, (seq, message));
        }
    }
}
