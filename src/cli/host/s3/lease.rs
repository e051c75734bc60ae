//! A lock in object storage, which ends when its holder does.
//!
//! The holder keeps rewriting an object with its name and a counter. Another process takes the lock
//! once that object has stopped changing, or at once if the holder was a process of the same host
//! that has ended. So no clocks are compared, and the server needs no conditional writes.
//!
//! A holder that was only cut off may return, so it calls [`Lease::confirm`] before each write. If
//! it stalls between the two, two restore points can get one number, which every reader reports.

use std::io::{self, ErrorKind};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rustix::process::{Pid, test_kill_process};

use super::requests::Requests;

const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);
/// How long an unchanged lock is watched before it is taken, and how often it is read meanwhile.
const EXPIRY: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The first line of the object. The others are the host, the process, a nonce and the counter.
const TITLE: &str = "peerage backup follow\n";
const BYTES_MAX: u64 = 1024;

/// The claim of this process to one lock.
#[derive(Clone, Debug)]
pub(super) struct Lease {
    requests: Requests,
    key: String,
    /// The text of the object without its counter.
    holder: String,
}

/// Renews a lease until it is dropped, and then releases it.
pub(super) struct Renewal(Option<(Sender<()>, JoinHandle<()>)>);

impl Lease {
    /// Fails with [`ErrorKind::WouldBlock`] if another process keeps renewing the lock.
    pub(super) fn take(requests: &Requests, key: &str) -> io::Result<(Self, Renewal)> {
        let (process, nonce) = (std::process::id(), requests.host.random.number()?);
        let holder = format!("{}{process}\n{nonce}\n", this_host());
        let lease = Self { requests: requests.clone(), key: key.into(), holder };
        lease.wait_until_free()?;
        requests.put(key, lease.holder.as_bytes())?;
        let (stop, stopped) = mpsc::channel();
        let own = Self { requests: requests.without_retries(), ..lease.clone() };
        let thread = thread::spawn(move || {
            let mut counter = 0_u64;
            // Failures show in the next write, and a lock that is left behind expires.
            while stopped.recv_timeout(RENEWAL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                counter += 1;
                let text = format!("{}{counter}\n", own.holder);
                drop(own.confirm().and_then(|()| own.requests.put(&own.key, text.as_bytes())));
            }
            drop(own.confirm().and_then(|()| own.requests.delete(&own.key)));
        });
        Ok((lease, Renewal(Some((stop, thread)))))
    }

    /// Fails if the lock has been taken away.
    pub(super) fn confirm(&self) -> io::Result<()> {
        let is_held = self.read()?.starts_with(&self.holder);
        if is_held { Ok(()) } else { Err(io::Error::other("another backup has taken its lock")) }
    }

    fn wait_until_free(&self) -> io::Result<()> {
        let (host, found) = (&self.requests.host, self.read()?);
        if found.is_empty() || has_ended(&found) {
            return Ok(());
        } else if !found.starts_with(TITLE) {
            let why = "it exists and is not part of a backup; use another directory";
            return Err(io::Error::new(ErrorKind::AlreadyExists, why));
        }
        host.note("backup: the directory is locked; waiting to see whether its writer still runs");
        let began = host.clock.now();
        while host.clock.since(began) < EXPIRY {
            host.clock.pause(POLL_INTERVAL);
            match self.read()? {
                text if text.is_empty() => break,
                text if text != found => return Err(ErrorKind::WouldBlock.into()),
                _ => {}
            }
        }
        Ok(())
    }

    /// The text of the object; empty if there is none.
    fn read(&self) -> io::Result<String> {
        match self.requests.get_bytes(&self.key, BYTES_MAX) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
            bytes => Ok(String::from_utf8_lossy(&bytes?).into_owned()),
        }
    }
}

impl Drop for Renewal {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            drop(thread.join());
        }
    }
}

/// The first two lines of a lock of this host. Containers of one name differ in their namespaces.
fn this_host() -> String {
    let namespace = std::fs::read_link("/proc/self/ns/pid").unwrap_or_default();
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let system = rustix::system::uname();
    let name = system.nodename().to_string_lossy();
    format!("{TITLE}{name} {} {}\n", boot.trim(), namespace.display())
}

/// Whether a lock is known to be left over, from this process or from an ended one of this host.
fn has_ended(lock: &str) -> bool {
    let process = lock.strip_prefix(&this_host()).and_then(|rest| rest.lines().next());
    let process = process.and_then(|it| it.parse::<u32>().ok()?.try_into().ok());
    process.and_then(Pid::from_raw).is_some_and(|process| {
        process == rustix::process::getpid()
            || test_kill_process(process) == Err(rustix::io::Errno::SRCH)
    })
}
