//! Process CPU time and listening sockets, read from Linux's `/proc`.
//!
//! On other systems, and for other users' processes, the functions return `None`.

use std::fs;
use std::time::Duration;

use procfs_core::net::{TcpNetEntries, TcpState};
use procfs_core::process::Schedstat;
use procfs_core::{ExplicitSystemInfo, FromRead, FromReadSI};

/// None of these values affects the port, the state or the inode of a socket.
const ANY_SYSTEM: ExplicitSystemInfo = ExplicitSystemInfo {
    boot_time_secs: 0,
    ticks_per_second: 1,
    page_size: 1,
    is_little_endian: true,
};

/// The CPU time of a process's threads so far, not counting threads that have exited.
pub fn cpu_time(pid: u32) -> Option<Duration> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).ok()?;
    // A thread may exit between the two reads.
    let times = threads.flatten().flat_map(|it| Schedstat::from_file(it.path().join("schedstat")));
    Some(Duration::from_nanos(times.map(|time| time.sum_exec_runtime).sum()))
}

/// The local process that listens on an IPv4 port.
pub fn listener(port: u16) -> Option<u32> {
    let mut sockets = TcpNetEntries::from_file("/proc/net/tcp", &ANY_SYSTEM).ok()?.0.into_iter();
    let socket = sockets.find(|it| it.local_address.port() == port && it.state == TcpState::Listen);
    let link = format!("socket:[{}]", socket?.inode);
    fs::read_dir("/proc").ok()?.flatten().find_map(|entry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let files = fs::read_dir(entry.path().join("fd")).ok()?;
        let mut links = files.flatten().filter_map(|file| fs::read_link(file.path()).ok());
        links.any(|target| target.as_os_str() == link.as_str()).then_some(pid)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_listening_socket_is_found_among_those_of_its_port() {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = socket.local_addr().unwrap();
        let client = std::net::TcpStream::connect(addr).unwrap();
        assert_eq!(listener(addr.port()), Some(std::process::id()));
        assert_eq!(listener(client.local_addr().unwrap().port()), None);
    }

    #[test]
    fn a_missing_process_has_no_cpu_time() {
        assert_eq!(cpu_time(u32::MAX), None);
    }
}
