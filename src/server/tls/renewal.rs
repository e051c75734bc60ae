//! Reloads a node's certificate, key and CAs, on request and when their files change.
//!
//! It compares contents, so it notices every way of replacing a file, including the switch of a
//! directory link by which Kubernetes updates a secret.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::Tls;
use super::credentials::Digest;
use crate::shared::Shared;

/// Time between two reads of the files.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The kind of file, for [`Shared::report_reload`].
const KIND: &str = "certificates";

/// What the polls have found so far.
#[derive(Debug, Default)]
struct Watch {
    /// The files at the last poll, or why they could not be read.
    seen: Option<Result<Digest, String>>,
    /// The problem that was logged since they last changed.
    logged: Option<String>,
}

/// Reads the files now, if the node has any. After an error nothing has changed.
pub(crate) fn reload(shared: &Shared) {
    if let Some(tls) = shared.security.tls.as_ref().filter(|tls| !tls.files.has_pipe()) {
        report(shared, tls.files.read().and_then(|contents| tls.install(&contents)));
    }
}

fn report(shared: &Shared, outcome: Result<(), String>) {
    let failure = outcome.err().map(|why| format!("the old certificates stay: {why}"));
    shared.report_reload(KIND, failure.clone());
    if let Some(failure) = failure {
        tracing::warn!(node = %shared.name, "{failure}");
    } else {
        tracing::info!(node = %shared.name, "certificates reloaded");
    }
}

/// Keeps the credentials of a node equal to its files, for as long as the node runs.
pub(crate) async fn watch(tls: Arc<Tls>, shared: Arc<Shared>) {
    let mut watch = Watch::default();
    loop {
        sleep(POLL_INTERVAL).await;
        let (tls, shared) = (Arc::clone(&tls), Arc::clone(&shared));
        // A file system that hangs must not delay heartbeats.
        let polled = spawn_blocking(move || {
            watch.poll(&tls, &shared);
            watch
        });
        let Ok(polled) = polled.await else { return };
        watch = polled;
    }
}

impl Watch {
    fn poll(&mut self, tls: &Tls, shared: &Shared) {
        if tls.files.has_pipe() {
            return;
        }
        let contents = tls.files.read();
        let seen = Some(contents.as_ref().map(super::Contents::digest).map_err(String::clone));
        // The files are replaced one after another, so they must stay the same for one interval.
        if seen != self.seen {
            *self = Self { seen, logged: None };
            return;
        }
        if seen == Some(Ok(tls.credentials().digest)) {
            // The files may have been put back after a failure.
            return shared.report_reload(KIND, None);
        }
        // Unusable files are tried at every poll, because a certificate may become valid later.
        let outcome = contents.and_then(|contents| tls.install(&contents));
        if outcome.is_ok() || outcome.as_ref().err() != self.logged.as_ref() {
            self.logged = outcome.clone().err();
            report(shared, outcome);
        }
    }
}
