//! What the tools need from the machine that runs them.

mod clock;
mod files;
mod progress;

use std::fmt::Debug;
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::time::Duration;

use peerage_core::api::RequestId;
use rustls::ClientConfig;

pub(crate) use clock::Clock;
pub(crate) use files::{Access, File, FileKind, Files, Handle, ReaderAt};
pub(crate) use progress::{Progress, Reporter, Tracker};

/// The machine. Its parts can be replaced separately.
#[derive(Clone, Debug)]
pub(crate) struct Host {
    /// Set if the user has given a key for backups.
    pub(crate) cipher: Option<Arc<dyn Cipher>>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) files: Arc<dyn Files>,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) random: Arc<dyn Random>,
    pub(crate) reporter: Arc<dyn Reporter>,
}

/// Bytes that are read once, perhaps by another thread.
pub(crate) type Input = Box<dyn Read + Send>;

/// Encrypts and decrypts in the age format. A result is whole only if it ends without an error.
pub(crate) trait Cipher: Debug + Send + Sync {
    fn encrypt(&self, plain: Input) -> io::Result<Input>;

    /// With a wrong key, the first read fails with [`io::ErrorKind::InvalidInput`].
    fn decrypt(&self, encrypted: Input) -> io::Result<Input>;
}

/// Connects to the servers that an import reads.
pub(crate) trait Network: Debug + Send + Sync {
    /// `timeout` applies to connecting, and then to each read and write.
    fn connect(
        &self,
        addr: &str,
        tls: Option<&Arc<ClientConfig>>,
        timeout: Duration,
    ) -> io::Result<Box<dyn Stream>>;
}

/// An open connection. A read that times out fails with [`io::ErrorKind::WouldBlock`].
pub(crate) trait Stream: Read + Write + Send {
    fn set_timeout_of_reads(&self, timeout: Duration) -> io::Result<()>;
}

/// The source of the ids of requests and cuts.
pub(crate) trait Random: Debug + Send + Sync {
    fn number(&self) -> io::Result<u64>;
}

impl Host {
    /// Tells the user one line.
    pub(crate) fn note(&self, line: &str) {
        self.reporter.note(line);
    }

    /// Starts to count the keys of the task `what`. `length` is its total work, if known.
    pub(crate) fn progress(&self, what: &'static str, length: Option<u64>) -> Progress {
        Progress::new(Arc::clone(&self.clock), self.reporter.track(what, length))
    }

    /// Counts keys without showing the count.
    pub(crate) fn silent_progress(&self, what: &'static str) -> Progress {
        Progress::new(Arc::clone(&self.clock), self.reporter.track_silently(what))
    }

    pub(crate) fn new_request_id(&self) -> io::Result<RequestId> {
        let random = (u128::from(self.random.number()?) << 64) | u128::from(self.random.number()?);
        Ok(RequestId::of_time(self.clock.unix_ms(), random))
    }
}
