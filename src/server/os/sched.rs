//! Short scheduler time slices for shard threads, to cut wake-up latency on a shared CPU.
//!
//! If a CPU-bound process runs on a shard's CPU, Linux lets it continue for a while after a request
//! wakes the shard, even if another CPU is idle. A thread with a shorter slice gets the same CPU
//! share but preempts at once. Source: the EEVDF scheduler of Linux 6.12, which reads
//! `sched_runtime` as the slice of an ordinary thread; earlier versions ignore it.

/// A shard's time slice in nanoseconds. The Linux default is at least 700,000.
#[cfg(target_os = "linux")]
const SLICE_NS: u64 = 500_000;

/// Requests a short time slice for this thread. A failure is ignored.
#[cfg(target_os = "linux")]
pub(crate) fn shorten() {
    if is_filtered(&std::fs::read_to_string("/proc/self/status").unwrap_or_default()) {
        return;
    }
    // Leave a policy chosen by the operator, such as real-time, unchanged.
    let is_usual = |told: &libc::sched_attr| told.sched_policy == libc::SCHED_OTHER.cast_unsigned();
    let Some(mut attributes) = attributes().filter(is_usual) else { return };
    attributes.sched_runtime = SLICE_NS;
    // SAFETY: the system reads no more than the attributes say that they have.
    #[expect(unsafe_code, reason = "no library offers this call")]
    unsafe {
        libc::syscall(libc::SYS_sched_setattr, THIS_THREAD, &raw const attributes, 0);
    }
}

/// Whether a seccomp filter may apply, given `/proc/self/status`. A filter can answer a call by
/// killing the process, as systemd's `SystemCallFilter` does by default.
#[cfg(target_os = "linux")]
fn is_filtered(status: &str) -> bool {
    let mode = status.lines().find_map(|line| line.strip_prefix("Seccomp:"));
    status.is_empty() || mode.is_some_and(|mode| mode.trim() != "0")
}

/// Other systems have no such call.
#[cfg(not(target_os = "linux"))]
pub(crate) fn shorten() {}

#[cfg(target_os = "linux")]
const THIS_THREAD: libc::pid_t = 0;

/// This thread's scheduling attributes.
#[cfg(target_os = "linux")]
fn attributes() -> Option<libc::sched_attr> {
    let size = u32::try_from(size_of::<libc::sched_attr>()).expect("it has a few numbers");
    let mut attributes = libc::sched_attr {
        size,
        sched_policy: 0,
        sched_flags: 0,
        sched_nice: 0,
        sched_priority: 0,
        sched_runtime: 0,
        sched_deadline: 0,
        sched_period: 0,
    };
    // SAFETY: the system writes no more than `size` bytes, which the attributes have.
    #[expect(unsafe_code, reason = "no library offers this call")]
    let told = unsafe {
        libc::syscall(libc::SYS_sched_getattr, THIS_THREAD, &raw mut attributes, size, 0)
    };
    (told == 0).then_some(attributes)
}

#[cfg(test)]
mod tests {
    #[test]
    #[cfg(target_os = "linux")]
    fn a_thread_can_shorten_its_time_slice() {
        use super::*;

        assert!(is_filtered("Seccomp:\t2\n") && is_filtered("") && !is_filtered("Seccomp:\t0\n"));
        if is_filtered(&std::fs::read_to_string("/proc/self/status").unwrap()) {
            // Not through `eprintln!`, whose output a passing test hides.
            let line = b"SKIPPED a_thread_can_shorten_its_time_slice: seccomp may forbid it\n";
            return std::io::Write::write_all(&mut std::io::stderr(), line).unwrap();
        }
        // Linux before 6.12 reports no time slice.
        let usual = attributes().unwrap();
        shorten();
        let expected = if usual.sched_runtime == 0 { 0 } else { SLICE_NS };
        let short = attributes().unwrap();
        assert_eq!((short.sched_runtime, short.sched_nice), (expected, usual.sched_nice));
    }
}
