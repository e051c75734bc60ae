//! The counters of a run.

/// Counters of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Events that entered a node's core: turns, disk completions, frames, requests, timers and
    /// link changes.
    pub events: u64,
    /// Operations that clients began.
    pub operations: u64,
    /// Successful replies.
    pub ok: u64,
    /// Replies that said that nothing was applied.
    pub refused: u64,
    /// Operations whose outcome is not known.
    pub unknown: u64,
    /// Writes that OUTCOME reported as never applied.
    pub not_applied: u64,
    /// Process crashes.
    pub crashes: u64,
    /// Processes that stopped themselves because their disk failed.
    pub ended: u64,
    /// Power losses, counted per node.
    pub power_losses: u64,
    /// Network partitions.
    pub partitions: u64,
    /// Process pauses.
    pub pauses: u64,
    /// Wall-clock faults.
    pub clock_jumps: u64,
    /// Clogged links.
    pub clogs: u64,
    /// Messages truncated by a broken connection.
    pub cut_short: u64,
    /// Node slowdowns.
    pub slow_nodes: u64,
    /// Disks that were wiped or restored from a backup.
    pub disks_replaced: u64,
    /// Bit rot faults.
    pub rotten_bits: u64,
    /// Injected disk I/O errors.
    pub disk_errors: u64,
    /// Lost or misdirected writes.
    pub writes_astray: u64,
    /// Times that a disk was full.
    pub disks_full: u64,
    /// Times that a disk was slow or stuck.
    pub disks_slow: u64,
    /// Truncated client requests.
    pub half_requests: u64,
    /// Completed reads within a session.
    pub session_reads: u64,
    /// Completed scans.
    pub walks: u64,
    /// Faults skipped because they would have exceeded the fault budget.
    pub spared: u64,
    /// Keys with a violation caused by data loss that no node could detect.
    pub excused_keys: u64,
    /// Messages between nodes.
    pub messages: u64,
    /// Bytes of these messages.
    pub bytes: u64,
}
