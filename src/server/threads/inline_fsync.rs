//! When a shard waits for the sync of its writes itself.
//!
//! To hand a group to the log thread costs a wake-up each way, and on two processors, which the
//! clients may want too, that is a fifth of a durable write. But a shard that waits for the disk
//! serves nobody. So it does that only while all whom it could serve wait for the same disk: it is
//! the only shard of a node that is alone, and has been asked for nothing but writes for a while.
//!
//! The price: the first read after such a while waits for the syncs of one turn, however long they
//! take.

use std::cell::Cell;

use crate::time::Mono;

/// For so long after a read more of them are expected, in milliseconds.
const READS_EXPECTED_MS: u64 = 100;
/// Behind a larger batch the shard has work, which it could do while the log thread syncs.
const BATCH_BYTES_MAX: usize = 16 * 1024;
/// After a sync that took longer, in microseconds, the wake-ups do not count beside the next.
const SYNC_US_MAX: u64 = 1_000;

/// What a shard remembers for that.
#[derive(Debug, Default)]
pub(in crate::server) struct SelfSync {
    reads_expected_until: Cell<Mono>,
}

/// What else it depends on.
#[derive(Clone, Copy, Debug)]
pub(in crate::server) struct Occasion {
    /// Other shards of this node, and other nodes.
    pub(in crate::server) others: usize,
    /// Bytes of the batch.
    pub(in crate::server) bytes: usize,
    /// How long the last sync of the log took, in microseconds.
    pub(in crate::server) sync_us: u64,
}

impl SelfSync {
    /// The shard was asked for something that is no write.
    pub(in crate::server) fn on_read(&self, now: Mono) {
        self.reads_expected_until.set(now.plus_ms(READS_EXPECTED_MS));
    }

    /// Whether the shard may wait for the sync of a batch.
    pub(in crate::server) fn allows(&self, now: Mono, occasion: Occasion) -> bool {
        occasion.others == 0
            && occasion.bytes <= BATCH_BYTES_MAX
            && occasion.sync_us <= SYNC_US_MAX
            && now >= self.reads_expected_until.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: Occasion = Occasion { others: 0, bytes: 9_000, sync_us: 300 };

    #[test]
    fn a_shard_does_not_wait_where_others_need_it_or_the_wait_is_long() {
        let allows = |occasion| SelfSync::default().allows(Mono(5), occasion);
        assert!(allows(GOOD));
        assert!(!allows(Occasion { others: 1, ..GOOD }));
        assert!(!allows(Occasion { bytes: 160_000, ..GOOD }));
        assert!(!allows(Occasion { sync_us: 8_000, ..GOOD }));
    }

    #[test]
    fn a_read_keeps_the_shard_from_the_disk_for_a_while() {
        let (self_sync, read) = (SelfSync::default(), Mono(7_000_000));
        self_sync.on_read(read);
        assert_eq!(
            [0, 99, 100].map(|ms| self_sync.allows(read.plus_ms(ms), GOOD)),
            [false, false, true]
        );
    }
}
