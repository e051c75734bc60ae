//! The speeds and fault rates of the network, the disks and the processors.

/// At this disk latency or more, a request may time out in a healthy cluster.
pub(crate) const SLOW_DISK_US: u64 = 100_000;
/// The most messages, per million, that may be lost while requests must still succeed in time.
pub(crate) const LOSS_MAX: u32 = 50_000;

/// Network latency and fault rates. Probabilities are in parts per million, times in microseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkFaults {
    /// Minimum delay.
    pub delay_min_us: u64,
    /// Maximum delay, except for stragglers.
    pub delay_max_us: u64,
    /// Probability that a message is a straggler.
    pub straggler: u32,
    /// A straggler's delay is up to this many times the maximum.
    pub straggler_factor: u64,
    /// Probability that a message is lost.
    pub loss: u32,
    /// Probability that a message is duplicated.
    pub dup: u32,
    /// Probability that a message has a flipped bit.
    pub corrupt: u32,
    /// Probability that a stale copy arrives up to 15 seconds later, even if the original was lost.
    /// Both ends may have restarted by then.
    pub stale: u32,
    /// Maximum messages in flight per directed link; more are dropped. 0 means unlimited.
    pub queue: u64,
}

/// A disk's capacity and its fault rates, in parts per million per operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskFaults {
    /// A read returns an error.
    pub read_error: u32,
    /// A write returns an error; a part of it may have reached the page cache.
    pub write_error: u32,
    /// An fsync fails; its data never reaches stable storage, although it stays in the page cache.
    pub sync_error: u32,
    /// A read returns one flipped bit; the next read is correct.
    pub read_flip: u32,
    /// Creating a file fails with "too many open files".
    pub open_error: u32,
    /// Whether unsynced directory operations may survive a power loss in any combination.
    pub reorder_directory_ops: bool,
    /// Capacity in bytes.
    pub capacity: u64,
}

/// The processor time of a shard's work, in microseconds; 0 by default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_field_names, reason = "names end with their unit")]
pub struct Costs {
    /// For each request or message that it takes.
    pub(crate) input_us: u64,
    /// For each message that it sends to another node, alone or in a bundle.
    pub(crate) message_us: u64,
    /// For each KiB that it sends or stores.
    pub(crate) kib_us: u64,
}

impl NetworkFaults {
    /// Whether a request that is repeated a few times gets through.
    pub(crate) fn allows_progress(&self) -> bool {
        self.loss.saturating_add(self.corrupt).saturating_add(self.straggler) <= LOSS_MAX
            && self.queue == 0
    }

    /// Whether these rates let every message arrive intact, after no more than the usual delay.
    pub(crate) fn is_reliable(&self) -> bool {
        (self.straggler, self.loss, self.corrupt, self.queue) == (0, 0, 0, 0)
    }
}

impl Default for NetworkFaults {
    /// A good local network: 0.1 to 1 ms of delay and no loss.
    fn default() -> Self {
        Self {
            delay_min_us: 100,
            delay_max_us: 1_000,
            straggler: 0,
            straggler_factor: 50,
            loss: 0,
            dup: 0,
            corrupt: 0,
            stale: 0,
            queue: 0,
        }
    }
}

impl Default for DiskFaults {
    /// A disk without faults.
    fn default() -> Self {
        Self {
            read_error: 0,
            write_error: 0,
            sync_error: 0,
            read_flip: 0,
            open_error: 0,
            reorder_directory_ops: false,
            capacity: u64::MAX,
        }
    }
}
