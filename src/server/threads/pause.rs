//! Pauses a node that shares its process with others, as SIGSTOP would pause a process of its own.

use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;

use crate::shared::Shared;

/// The longest wait for the threads of a node to stop.
const STOPPED_WITHIN: Duration = Duration::from_secs(20);

#[derive(Debug, Default)]
pub(crate) struct Pauses {
    /// For each paused node, how many of its threads have stopped.
    stopped: Mutex<BTreeMap<String, usize>>,
    changed: Condvar,
    requested: watch::Sender<()>,
}

impl Pauses {
    /// Returns once this many threads of the node have stopped.
    pub(crate) fn pause(&self, node: &str, threads: usize) {
        let mut stopped = self.lock();
        stopped.entry(node.to_owned()).or_default();
        self.requested.send_replace(());
        self.changed.notify_all();
        drop(self.changed.wait_timeout_while(stopped, STOPPED_WITHIN, |stopped| {
            stopped.get(node).is_some_and(|&count| count < threads)
        }));
    }

    pub(crate) fn resume(&self, node: &str) {
        self.lock().remove(node);
        self.requested.send_replace(());
        self.changed.notify_all();
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, usize>> {
        self.stopped.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Blocks the thread that runs it, and so all its other tasks, whenever its node is paused.
pub(super) async fn obey(shared: Arc<Shared>) {
    let pauses = &shared.links.pauses;
    let mut requests = pauses.requested.subscribe();
    while requests.changed().await.is_ok() {
        let mut stopped = pauses.lock();
        while let Some(count) = stopped.get_mut(shared.name.as_str()) {
            *count += 1;
            requests.mark_unchanged();
            pauses.changed.notify_all();
            // The next request may be another pause of this node, which counts its threads again.
            let is_quiet = |_: &mut _| !requests.has_changed().unwrap_or(true);
            let woken = pauses.changed.wait_while(stopped, is_quiet);
            stopped = woken.unwrap_or_else(PoisonError::into_inner);
        }
    }
}
