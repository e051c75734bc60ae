//! The memory and the CPU time of this process, where the system has `/proc`. Source: proc(5).

use std::fs::File;
use std::io::Read;

use peerage_core::wire::Process;

/// The unit of CPU times in `/proc`, which is the same on all common architectures.
const TICK_MS: u64 = 10;
/// Room for a whole file. These report no length, and would be read in many small steps.
const FILE_BYTES: usize = 4_096;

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
    let status = read("/proc/self/status")?;
    let line = status.split_once("\nVmRSS:")?.1.lines().next()?;
    Some(line.trim().strip_suffix(" kB")?.parse::<u64>().ok()? * 1_024)
}

/// The times are the fields 14 and 15. Field 2 is a name in parentheses, which may contain spaces.
fn cpu_ms() -> Option<(u64, u64)> {
    let stat = read("/proc/self/stat")?;
    let mut fields = stat.rsplit_once(')')?.1.split_ascii_whitespace().skip(11);
    let mut next = || Some(fields.next()?.parse::<u64>().ok()? * TICK_MS);
    Some((next()?, next()?))
}

fn read(path: &str) -> Option<String> {
    let mut text = String::with_capacity(FILE_BYTES);
    File::open(path).ok()?.read_to_string(&mut text).ok()?;
    Some(text)
}
