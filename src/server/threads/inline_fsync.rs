//! Inline fsync: decides when a shard fsyncs its own writes instead of using the WAL thread.
//!
//! Handing a group to the WAL thread costs a wake-up each way. On two cores shared with the
//! clients, that is a fifth of a durable write. But a shard blocked in fsync serves no requests, so
//! it blocks only when all its clients would wait for the same disk anyway: it is the only shard of
//! a single-node cluster, and has received only writes for a while. The cost is that the first read
//! after such a period waits for one turn's fsyncs, however long they take.

use std::cell::Cell;

use peerage_core::time::Mono;

/// How long a read disables inline fsync, in milliseconds.
const READS_EXPECTED_MS: u64 = 100;
/// A larger batch means that the shard has work it could overlap with the WAL thread's fsync.
const BATCH_BYTES_MAX: usize = 16 * 1024;
/// If the last fsync took longer than this many microseconds, the wake-ups are negligible.
const SYNC_US_MAX: u64 = 1_000;

/// A shard's state for this decision.
#[derive(Debug, Default)]
pub(crate) struct InlineFsync {
    reads_expected_until: Cell<Mono>,
}

/// The other inputs to the decision.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Conditions {
    /// The number of other shards on this node, plus other nodes.
    pub(crate) others: usize,
    /// Bytes of the batch.
    pub(crate) bytes: usize,
    /// The duration of the last WAL fsync, in microseconds.
    pub(crate) sync_us: u64,
}

impl InlineFsync {
    /// Records a request that is not a write.
    pub(crate) fn on_read(&self, now: Mono) {
        self.reads_expected_until.set(now.plus_ms(READS_EXPECTED_MS));
    }

    /// Whether the shard may fsync this batch inline.
    pub(crate) fn allows(&self, now: Mono, occasion: Conditions) -> bool {
        occasion.others == 0
            && occasion.bytes <= BATCH_BYTES_MAX
            && occasion.sync_us <= SYNC_US_MAX
            && now >= self.reads_expected_until.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: Conditions = Conditions { others: 0, bytes: 9_000, sync_us: 300 };

    #[test]
    fn a_shard_does_not_wait_where_others_need_it_or_the_wait_is_long() {
        let allows = |occasion| InlineFsync::default().allows(Mono(5), occasion);
        assert!(allows(GOOD));
        assert!(!allows(Conditions { others: 1, ..GOOD }));
        assert!(!allows(Conditions { bytes: 160_000, ..GOOD }));
        assert!(!allows(Conditions { sync_us: 8_000, ..GOOD }));
    }

    #[test]
    fn a_read_suspends_inline_fsync_for_a_while() {
        let (inline_fsync, read) = (InlineFsync::default(), Mono(7_000_000));
        inline_fsync.on_read(read);
        assert_eq!(
            [0, 99, 100].map(|ms| inline_fsync.allows(read.plus_ms(ms), GOOD)),
            [false, false, true]
        );
    }
}
