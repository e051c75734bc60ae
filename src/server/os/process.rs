//! The memory and the CPU time of this process, where the system has `/proc`. Source: proc(5).

use peerage_core::wire::Process;

/// The unit of CPU times in `/proc`, which is the same on all common architectures.
const TICK_MS: u64 = 10;

pub(crate) fn sample(disk: Option<&rustix::fs::StatVfs>) -> Process {
    Process {
        disk_free_bytes: disk.map(|it| it.f_bavail.saturating_mul(it.f_frsize)),
        id: Some(std::process::id()),
        resident_bytes: resident_bytes(),
        cpu_ms: cpu_ms(),
    }
}

/// The resident set size.
pub(crate) fn resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    Some(line.trim().strip_suffix(" kB")?.parse::<u64>().ok()? * 1_024)
}

/// The times are the fields 14 and 15. Field 2 is a name in parentheses, which may contain spaces.
fn cpu_ms() -> Option<(u64, u64)> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    let mut fields = stat.rsplit_once(") ")?.1.split(' ').skip(11);
    let mut next = || Some(fields.next()?.parse::<u64>().ok()? * TICK_MS);
    Some((next()?, next()?))
}
