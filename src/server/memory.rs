//! The node's memory budget, shared between the stores and client buffers.
//!
//! Clients get at most a quarter (partial requests, unread replies), which the reaper enforces. The
//! rest is for the stores (index, caches, pending puts). Above that, new values are refused with
//! `out_of_memory`, while reads and deletes continue. Source of the default: ours.
//!
//! The shards borrow from the stores' part as they need (`pool.rs`). It holds:
//!
//! * the index, at 37 bytes a key, and the expiry schedule, at 20 bytes for a key with a TTL;
//! * filters and bitmaps for compaction: 2.5 bytes a record, and 1/64 of the WAL written since
//!   startup, up to 1/16 of the budget;
//! * request ids, results for retries, cached scripts and the list of hints, within their limits;
//! * the search index, up to half; together with the previous item at most two thirds are counted;
//! * writes on their way to disk;
//! * value caches, which get a quarter, and at most half of what the rest leaves;
//! * in place of cached values, the queues to the disk and to other nodes, the dot logs, snapshots,
//!   consumers of the feed, connections, HTTP bodies and the segment that is being compacted.
//!
//! `memory_parts.rs` reports each part. Outside the budget a node uses about 25 MB for threads and
//! partitions, the pages of its program, and the requests that shards are running, which the
//! throttle bounds. Under long load, fragmentation can add about 60 % to the heap.
//!
//! A reload can change the budget. The bounds of segments, bitmaps, dot logs, HTTP buffers and the
//! queue of the search index, and the tuning of the allocator, follow only at the next start.
//!
//! Log replay needs about four segments, and up to half of the stores' part besides the index.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use peerage_core::config::Config;
use peerage_core::limits::{
    DOT_LOG_ENTRIES_MAX, MEMORY_BYTES_MIN, MEMORY_PERCENT, SEGMENT_BYTES_FIRST, SHARD_MEMORY_BYTES,
    SHARDS_MAX,
};
use peerage_core::shard::{Meter, ShardId};

use super::memory_parts::Parts;
use super::os::cgroup;
use super::peer::queue::LinkMemory;
use super::pool::Pool;

/// The assumed memory size if the system does not report one, in bytes.
const UNKNOWN_BYTES: u64 = 1024 * 1024 * 1024;
/// Below this budget in bytes, the allocator trades speed for memory.
const SMALL_BYTES: usize = 1024 * 1024 * 1024;
/// The same for a shard's part of the budget.
const SMALL_SHARD_BYTES: usize = 256 * 1024 * 1024;
/// Clients get at most 1/`CLIENT_SHARE` of the budget.
const CLIENT_SHARE: usize = 4;
/// A segment is at most 1/`SEGMENT_SHARE` of the budget. Recovery holds two in memory, with as much
/// again to describe their records, and compaction holds one.
const SEGMENT_SHARE: u64 = 8;
/// The dot logs have at most one entry, of about 100 bytes, for this many bytes of the budget.
const BYTES_PER_DOT_LOG_ENTRY: usize = 2_048;

/// How the budget of a node is divided, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Budget {
    /// The whole budget.
    pub(crate) total: usize,
    /// The share for client buffers.
    pub(crate) clients: usize,
    /// The share for indexes, caches and pending puts.
    pub(crate) stores: usize,
}

/// Current memory use per shard: its store and its client buffers.
#[derive(Debug)]
pub(crate) struct Memory {
    /// The whole budget, and the share for client buffers.
    budget: (AtomicUsize, AtomicUsize),
    /// The bytes that neither clients nor stores may use; see [`Budget::without`].
    withheld: usize,
    pub(crate) pool: Pool,
    taken: Vec<(AtomicUsize, AtomicUsize)>,
    /// The subscriptions, watched keys and blocked commands, which count as client memory.
    pub(crate) connection_state: Meter,
    pub(crate) parts: Parts,
    /// The filters and bitmaps of the log. Each store counts a part of them as its own.
    pub(crate) wal: AtomicUsize,
    /// The same for the queues to other nodes.
    pub(crate) links: Arc<LinkMemory>,
    /// Whether a large request is arriving beyond the budget of client buffers. Only one may.
    pub(crate) is_overdrawn: AtomicBool,
    /// The shards whose evictions do not keep up with the writes.
    pub(crate) outpaced_shards: AtomicUsize,
}

/// Returns free memory to the operating system. Recovery needs more memory than it leaves in use,
/// and the allocator would otherwise keep it.
pub(crate) fn release_to_os() {
    collect(true);
}

/// Returns the memory that has been free for a while. The allocator does that only as it is used,
/// and only the thread that owns a page notices what other threads have freed there.
pub(crate) fn release_unused() {
    collect(false);
}

fn collect(is_forced: bool) {
    // SAFETY: any thread may call it at any time; it touches only what is free.
    #[expect(unsafe_code, reason = "the allocator has no other interface for it")]
    unsafe {
        libmimalloc_sys::mi_collect(is_forced);
    }
}

/// Makes the allocator hold little beyond what is in use, if the budget is small. Its defaults,
/// huge pages and keeping free memory for a second, are faster but cost a hundred megabytes, and
/// up to fifty for each shard.
pub fn tune_allocator(config: &Config) {
    /// mimalloc's option `purge_delay`, which its bindings do not name.
    const PURGE_DELAY: libmimalloc_sys::mi_option_t = 15;
    let shards = usize::from(crate::shard_count(config));
    if Budget::of(config).total >= SMALL_BYTES.max(shards * SMALL_SHARD_BYTES) {
        return;
    }
    // SAFETY: setting an option races only with its readers, and no other thread allocates yet.
    #[expect(unsafe_code, reason = "the allocator has no other interface for it")]
    unsafe {
        libmimalloc_sys::mi_option_set(PURGE_DELAY, 10);
    }
    #[cfg(target_os = "linux")]
    // SAFETY: this call takes numbers only.
    #[expect(unsafe_code, reason = "no library in use offers this call")]
    unsafe {
        libc::prctl(libc::PR_SET_THP_DISABLE, 1_usize, 0_usize, 0_usize, 0_usize);
    }
}

/// Warns if the budget does not fit into the memory that this process may use.
pub(crate) fn warn_if_over_limit(config: &Config) {
    let (budget, limit) = (Budget::of(config).total as u64, available(Path::new("/")));
    if budget >= limit {
        tracing::warn!(
            "the memory budget of {budget} bytes does not fit the {limit} bytes of this machine or \
             cgroup; the system may kill the node"
        );
    }
}

impl Budget {
    /// The configured budget, or by default a share of the memory available to this process.
    pub(crate) fn of(config: &Config) -> Self {
        let share = || available(Path::new("/")) / 100 * MEMORY_PERCENT;
        let bytes = config.memory_bytes.unwrap_or_else(share).max(MEMORY_BYTES_MIN);
        Self::divided(usize::try_from(bytes).unwrap_or(usize::MAX), config.client_bytes_max)
    }

    /// Takes bytes from the stores, so that a test fills them with few keys.
    pub(crate) fn without(self, withheld: usize) -> Self {
        Self { stores: self.stores.saturating_sub(withheld), ..self }
    }

    /// The default number of shards. One core is left to the log, the control thread and the
    /// kernel. Each shard has buffers and a heap of its own, so a small budget cannot afford many.
    pub(crate) fn shards(self, cores: usize) -> u16 {
        let shards = cores.saturating_sub(1).min(self.total / SHARD_MEMORY_BYTES);
        u16::try_from(shards).unwrap_or(SHARDS_MAX).clamp(1, SHARDS_MAX)
    }

    /// The size up to which segments grow, given the setting.
    pub(crate) fn segment_bytes(self, setting: u64) -> u64 {
        setting.min((self.total as u64 / SEGMENT_SHARE).max(SEGMENT_BYTES_FIRST))
    }

    /// The entries of all dot logs.
    pub(crate) fn dots_named(self) -> usize {
        DOT_LOG_ENTRIES_MAX.min(self.total / BYTES_PER_DOT_LOG_ENTRY)
    }

    fn divided(total: usize, clients_max: usize) -> Self {
        let clients = clients_max.min(total / CLIENT_SHARE);
        Self { total, clients, stores: total - clients }
    }
}

impl Memory {
    pub(crate) fn new(budget: Budget, shards: u16) -> Self {
        let taken = (0..shards).map(|_| Default::default()).collect();
        let links = Arc::new(LinkMemory::new(budget.total));
        Self {
            budget: (budget.total.into(), budget.clients.into()),
            withheld: budget.total - budget.clients - budget.stores,
            pool: Pool::default(),
            taken,
            links,
            connection_state: Meter::default(),
            parts: Parts::new(shards),
            wal: AtomicUsize::new(0),
            outpaced_shards: AtomicUsize::new(0),
            is_overdrawn: AtomicBool::new(false),
        }
    }

    pub(crate) fn budget(&self) -> Budget {
        let total = self.budget.0.load(Ordering::Relaxed);
        let clients = self.budget.1.load(Ordering::Relaxed);
        Budget { total, clients, stores: total.saturating_sub(clients) }.without(self.withheld)
    }

    pub(crate) fn set_budget(&self, budget: Budget) {
        self.budget.0.store(budget.total, Ordering::Relaxed);
        self.budget.1.store(budget.clients, Ordering::Relaxed);
        self.links.set_budget(budget.total);
    }

    /// A shard's part of the pressure threshold, which is half of the share for client buffers.
    pub(crate) fn pressure_part(&self) -> usize {
        self.budget().clients / 2 / self.taken.len()
    }

    /// Publishes the memory use of a shard's store.
    pub(crate) fn set_store(&self, shard: ShardId, bytes: usize) {
        if let Some((store, _)) = self.taken.get(usize::from(shard.0)) {
            store.store(bytes, Ordering::Relaxed);
        }
    }

    /// Publishes the memory use of a shard's client buffers.
    pub(crate) fn set_clients(&self, shard: ShardId, bytes: usize) {
        if let Some((_, clients)) = self.taken.get(usize::from(shard.0)) {
            clients.store(bytes, Ordering::Relaxed);
        }
    }

    /// Bytes of all stores.
    pub(crate) fn stores(&self) -> usize {
        self.taken.iter().map(|taken| taken.0.load(Ordering::Relaxed)).sum()
    }

    /// Bytes of all client buffers and connection state.
    pub(crate) fn clients(&self) -> usize {
        self.buffers() + self.connection_state.bytes()
    }

    /// The bytes that client buffers may take now.
    pub(crate) fn buffer_bytes_max(&self) -> usize {
        let clients = self.budget().clients;
        clients - self.connection_state.bytes().min(clients / 2)
    }

    /// Bytes of all client buffers.
    pub(crate) fn buffers(&self) -> usize {
        self.taken.iter().map(|taken| taken.1.load(Ordering::Relaxed)).sum()
    }
}

/// The memory available to this process: the machine's total, or a lower limit set by its cgroup or
/// an ancestor.
fn available(root: &Path) -> u64 {
    // A container may be shown its own figure in this file.
    let summary = std::fs::read_to_string(root.join("proc/meminfo")).unwrap_or_default();
    let machine = summary.lines().find_map(|line| {
        let kib = line.strip_prefix("MemTotal:")?.trim().strip_suffix("kB")?;
        kib.trim().parse::<u64>().ok().map(|kib| kib * 1024)
    });
    let machine = machine.or_else(physical_bytes).unwrap_or(UNKNOWN_BYTES);
    cgroup::memory_limit(root).map_or(machine, |limit| limit.min(machine))
}

/// The machine's memory on a system without `/proc`, such as macOS.
fn physical_bytes() -> Option<u64> {
    // SAFETY: `sysconf` takes any name and touches no memory of the caller.
    #[expect(unsafe_code, reason = "no library in use offers this call")]
    let value = |name| u64::try_from(unsafe { libc::sysconf(name) }).ok().filter(|&it| it > 0);
    value(libc::_SC_PHYS_PAGES)?.checked_mul(value(libc::_SC_PAGESIZE)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tightest_limit_counts_and_the_system_is_asked_without_proc() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        assert_eq!(Some(available(root)), physical_bytes());
        assert!(available(root) >= available(Path::new("/")));
        let put = |path: &str, text: &str| {
            let path = root.join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        put("proc/meminfo", "MemTotal:        8000000 kB\nMemFree: 1 kB\n");
        assert_eq!(available(root), 8_000_000 * 1024);
        put("proc/self/cgroup", "0::/system.slice/a.service\n");
        put("sys/fs/cgroup/system.slice/a.service/memory.max", "max\n");
        assert_eq!(available(root), 8_000_000 * 1024);
        put("sys/fs/cgroup/system.slice/memory.max", "1000000000\n");
        assert_eq!(available(root), 1_000_000_000);
    }

    #[test]
    fn client_memory_follows_the_setting_up_to_a_quarter() {
        let budget = Budget::divided(1_000, 100);
        assert_eq!((budget.clients, budget.stores), (100, 900));
        let budget = Budget::divided(1_000, 500);
        assert_eq!((budget.clients, budget.stores), (250, 750));
    }

    #[test]
    fn only_a_small_budget_shrinks_segments_and_dot_logs() {
        let sizes = |mib: usize| {
            let budget = Budget::divided(mib << 20, usize::MAX);
            (budget.segment_bytes(peerage_core::limits::SEGMENT_BYTES) >> 20, budget.dots_named())
        };
        assert_eq!([64, 512].map(sizes), [(8, DOT_LOG_ENTRIES_MAX / 8), (64, DOT_LOG_ENTRIES_MAX)]);
    }

    #[test]
    fn the_default_shards_fit_both_the_cores_and_the_memory() {
        let shards = |(cores, mib): (usize, usize)| Budget::divided(mib << 20, 0).shards(cores);
        let machines = [(1, 4_096), (8, 4_096), (64, 64), (64, 1_228), (256, 65_536)];
        assert_eq!(machines.map(shards), [1, 7, 1, 9, SHARDS_MAX]);
    }

    #[test]
    fn memory_use_is_the_sum_over_all_shards() {
        let memory = Memory::new(Budget::divided(1_000, 100), 2);
        for (shard, store, clients) in [(0, 5, 1), (1, 7, 2), (0, 6, 3)] {
            memory.set_store(ShardId(shard), store);
            memory.set_clients(ShardId(shard), clients);
        }
        assert_eq!((memory.stores(), memory.clients()), (13, 5));
    }
}
