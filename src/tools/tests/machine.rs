//! A host with virtual time and no network, which keeps what it is told.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustls::ClientConfig;

use super::disk::Disk;
use crate::tools::host::{Clock, Host, Network, Random, Reporter, Stream, Tracker};

/// 2027-01-01 00:00 UTC.
const START_MS: u64 = 1_798_761_600_000;

#[derive(Debug, Default)]
pub(super) struct Machine {
    now: Mutex<Duration>,
    numbers_drawn: AtomicU64,
    notes: Notes,
}

#[derive(Clone, Debug, Default)]
struct Notes(Arc<Mutex<Vec<String>>>);

impl Machine {
    pub(super) fn host(self: &Arc<Self>, disk: &Disk) -> Host {
        Host {
            cipher: None,
            clock: self.clone(),
            files: Arc::new(disk.clone()),
            network: self.clone(),
            random: self.clone(),
            reporter: self.clone(),
        }
    }

    pub(super) fn notes(&self) -> Vec<String> {
        self.notes.0.lock().unwrap().clone()
    }
}

impl Clock for Machine {
    fn now(&self) -> Duration {
        *self.now.lock().unwrap()
    }

    fn unix_ms(&self) -> u64 {
        START_MS + u64::try_from(self.now().as_millis()).unwrap()
    }

    fn pause(&self, time: Duration) {
        *self.now.lock().unwrap() += time;
    }
}

impl Network for Machine {
    fn connect(
        &self,
        _: &str,
        _: Option<&Arc<ClientConfig>>,
        _: Duration,
    ) -> io::Result<Box<dyn Stream>> {
        Err(io::ErrorKind::ConnectionRefused.into())
    }
}

impl Random for Machine {
    fn number(&self) -> io::Result<u64> {
        Ok(self.numbers_drawn.fetch_add(1, Ordering::Relaxed))
    }
}

impl Reporter for Machine {
    fn note(&self, line: &str) {
        self.notes.note(line);
    }

    fn track(&self, what: &'static str, _: Option<u64>) -> Box<dyn Tracker> {
        self.track_silently(what)
    }

    fn track_silently(&self, _: &'static str) -> Box<dyn Tracker> {
        Box::new(self.notes.clone())
    }
}

impl Tracker for Notes {
    fn reach(&self, _: u64, _: u64) {}

    fn advance(&self, _: u64, _: u64) {}

    fn set_status(&self, _: String) {}

    fn note(&self, line: &str) {
        self.0.lock().unwrap().push(line.into());
    }

    fn finish(&self) -> String {
        String::from("done")
    }
}
