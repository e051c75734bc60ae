//! Changes the limits of a running process, as a reload of its settings does.

use peerage_core::shard::SyncConfig;
use peerage_core::turn::WorkerLimits;

use super::{Effect, Process};

/// The budget from which a process has the whole cache of its scenario, in MiB.
const WHOLE_CACHE_MIB: usize = 256;

impl Process {
    pub(crate) fn set_repair_speed(&mut self, sync: SyncConfig, out: &mut Vec<Effect>) {
        let bytes_per_s = sync.bytes_per_s / u64::from(self.setup.shards);
        // A process that is still recovering has no workers yet.
        self.setup.sync = sync;
        self.with_workers(out, |worker| worker.set_repair_speed(sync.range_keys, bytes_per_s));
    }

    /// The limits last until the process ends. Memory that a fault has filled stays full.
    pub(crate) fn reload(&mut self, memory_mib: u64, sync_kib_per_s: u64, out: &mut Vec<Effect>) {
        let memory_mib = usize::try_from(memory_mib).unwrap_or(usize::MAX);
        let shards = self.setup.shards;
        let cache_bytes =
            self.setup.log.cache_bytes / WHOLE_CACHE_MIB * memory_mib.min(WHOLE_CACHE_MIB);
        let limits = WorkerLimits {
            memory_bytes: memory_mib.saturating_mul(1_024 * 1_024) / usize::from(shards),
            cache_bytes: cache_bytes / usize::from(shards),
            sync_bytes_per_s: sync_kib_per_s.saturating_mul(1_024) / u64::from(shards),
        };
        self.with_workers(out, |worker| worker.set_limits(limits));
        if self.is_memory_full {
            self.set_memory_full(true, out);
        }
    }
}
