//! Reloads a node's certificate, key and CAs when their files change.
//!
//! It compares contents, so it notices every way of replacing a file, including the switch of a
//! directory link by which Kubernetes updates a secret.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::Tls;
use super::credentials::Digest;
use crate::log_target::log;

/// Time between two reads of the files.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// What the polls have found so far.
#[derive(Debug, Default)]
struct Watch {
    /// The files at the last poll, or why they could not be read.
    seen: Option<Result<Digest, String>>,
    /// The problem that was logged since they last changed.
    logged: Option<String>,
}

/// Keeps the credentials of the node `name` equal to its files, for as long as the node runs.
pub(crate) async fn watch(tls: Arc<Tls>, name: String) {
    let mut watch = Watch::default();
    loop {
        sleep(POLL_INTERVAL).await;
        let (tls, name) = (Arc::clone(&tls), name.clone());
        // A file system that hangs must not delay heartbeats.
        let polled = spawn_blocking(move || {
            watch.poll(&tls, &name);
            watch
        });
        let Ok(polled) = polled.await else { return };
        watch = polled;
    }
}

impl Watch {
    fn poll(&mut self, tls: &Tls, name: &str) {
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
            return;
        }
        // Unusable files are tried at every poll, because a certificate may become valid later.
        match contents.and_then(|contents| tls.install(&contents)) {
            Ok(()) => log!(INFO, node = name, "certificates reloaded: their files changed"),
            Err(why) if self.logged.as_ref() == Some(&why) => {}
            Err(why) => {
                log!(WARN, node = name, "the old certificates stay: {why}");
                self.logged = Some(why);
            }
        }
    }
}
