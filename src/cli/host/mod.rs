//! The real machine behind the interfaces of the tools.
//!
//! The clock and randomness are here. `files` has the file system, `sockets` the connection to the
//! nodes, `network` and `tls` those to other servers, and `terminal` the reports. `credentials`
//! reads a token or CAs again when their file changes, and `session` keeps the session file. `s3`
//! adds object storage to the file system, and `age` encrypts backups.

pub(super) mod age;
mod credentials;
mod files;
mod network;
pub(super) mod s3;
mod session;
mod sockets;
mod terminal;
pub(super) mod tls;

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{io, thread};

use rand::TryRng;
use rand::rngs::SysRng;
use tokio::time::Instant;

use crate::tools::host::{Clock, Host, Random};
pub(crate) use credentials::CredentialFile;
pub(crate) use session::SessionFile;
pub(crate) use sockets::Sockets;

/// The host of this process.
pub(super) fn system() -> Host {
    Host {
        cipher: None,
        clock: Arc::new(SystemClock { began: Instant::now() }),
        files: Arc::new(files::SystemFiles),
        network: Arc::new(network::Tcp),
        random: Arc::new(SystemRandom),
        reporter: Arc::new(terminal::Terminal),
    }
}

#[derive(Debug)]
struct SystemClock {
    began: Instant,
}

#[derive(Debug)]
struct SystemRandom;

impl Clock for SystemClock {
    fn now(&self) -> Duration {
        self.began.elapsed()
    }

    #[expect(clippy::disallowed_methods, reason = "an RDB file gives expiries as dates")]
    fn unix_ms(&self) -> u64 {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
    }

    fn pause(&self, time: Duration) {
        let began = Instant::now();
        // A parked thread may wake early.
        while let Some(left) = time.checked_sub(began.elapsed()) {
            thread::park_timeout(left);
        }
    }
}

impl Random for SystemRandom {
    fn number(&self) -> io::Result<u64> {
        SysRng.try_next_u64().map_err(|error| {
            io::Error::other(format!("cannot get random bytes from the operating system: {error}"))
        })
    }
}
