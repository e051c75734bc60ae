//! The memory and the CPU time of this process, where the system has `/proc`. Source: proc(5).

use std::fs::File;
use std::io::Read;

use peerage_core::wire::Process;
use procfs_core::FromRead;
use procfs_core::process::Stat;

/// The unit of CPU times in `/proc`, which is the same on all common architectures.
const TICK_MS: u64 = 10;
/// Room for a whole file. These report no length, and would be read in many small steps.
const FILE_BYTES: usize = 4_096;

pub(crate) fn sample(disk_free_bytes: Option<u64>) -> Process {
    let stat = Stat::from_file("/proc/self/stat").ok();
    let status = status();
    Process {
        disk_free_bytes,
        id: Some(std::process::id()),
        resident_bytes: status.as_deref().and_then(|it| bytes_in(it, "\nVmRSS:")),
        anonymous_bytes: status.as_deref().and_then(|it| bytes_in(it, "\nRssAnon:")),
        cpu_ms: stat.map(|stat| (stat.utime * TICK_MS, stat.stime * TICK_MS)),
    }
}

/// The resident set size.
pub(crate) fn resident_bytes() -> Option<u64> {
    bytes_in(&status()?, "\nVmRSS:")
}

fn status() -> Option<String> {
    let mut status = String::with_capacity(FILE_BYTES);
    File::open("/proc/self/status").ok()?.read_to_string(&mut status).ok()?;
    Some(status)
}

/// The size after a label. The library would parse all 60 lines of the file, four times a second.
fn bytes_in(status: &str, label: &str) -> Option<u64> {
    let line = status.split_once(label)?.1.lines().next()?;
    Some(line.trim().strip_suffix(" kB")?.parse::<u64>().ok()? * 1_024)
}
