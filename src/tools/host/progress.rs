//! What a tool tells its user while it runs. No decision depends on it.

use std::fmt::Debug;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use super::clock::Clock;

/// A running task: its [`Tracker`], and its age by the host's clock.
#[derive(Debug)]
pub(crate) struct Progress {
    pub(crate) clock: Arc<dyn Clock>,
    began: Duration,
    tracker: Box<dyn Tracker>,
}

/// Receives notes and warnings, and the progress of tasks.
pub(crate) trait Reporter: Debug + Send + Sync {
    fn note(&self, line: &str);

    fn track(&self, what: &'static str, length: Option<u64>) -> Box<dyn Tracker>;

    fn track_silently(&self, what: &'static str) -> Box<dyn Tracker>;
}

/// Receives the progress of one task, from any of its threads.
pub(crate) trait Tracker: Debug + Send + Sync {
    /// Counts more keys, and sets the work that is done.
    fn reach(&self, keys: u64, position: u64);

    /// Counts more keys, and adds to the work that is done.
    fn advance(&self, keys: u64, units: u64);

    /// Sets the text that accompanies the count.
    fn set_status(&self, text: String);

    /// Tells the user one line during the task.
    fn note(&self, line: &str);

    /// Ends the task, and returns its summary.
    fn finish(&self) -> String;
}

impl Progress {
    pub(super) fn new(clock: Arc<dyn Clock>, tracker: Box<dyn Tracker>) -> Self {
        Self { began: clock.now(), clock, tracker }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.clock.since(self.began)
    }
}

impl Deref for Progress {
    type Target = dyn Tracker;

    fn deref(&self) -> &Self::Target {
        &*self.tracker
    }
}
