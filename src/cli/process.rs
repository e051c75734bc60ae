//! What commands need from their process: an event loop, signals and logging.

use std::time::Duration;

use peerage_server::logging::{self, LogFormat};
use tokio::runtime;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::timeout;

use super::failure::Failure;

/// SIGTERM and SIGINT.
pub(crate) struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl StopSignals {
    /// Installs the handlers, so that these signals no longer terminate the process.
    pub(crate) fn new() -> Result<Self, Failure> {
        let catch = |kind| {
            signal(kind).map_err(|error| {
                Failure::Failed(format!("cannot install signal handlers: {error}"))
            })
        };
        Ok(Self {
            terminate: catch(SignalKind::terminate())?,
            interrupt: catch(SignalKind::interrupt())?,
        })
    }

    /// Waits for the next signal.
    pub(crate) async fn next(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}

/// A single-threaded runtime for the main thread, which only waits for events.
pub(crate) fn runtime() -> Result<runtime::Runtime, Failure> {
    runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::Failed(format!("cannot create the event loop: {error}")))
}

/// Blocks the main thread for a while.
pub(crate) fn pause(runtime: &runtime::Runtime, time: Duration) {
    let _ = runtime.block_on(async { timeout(time, std::future::pending::<()>()).await });
}

/// Log lines go to stderr, at `level` unless `PEERAGE_LOG` says otherwise.
pub(crate) fn show_logs(level: &str, format: LogFormat) -> Result<(), Failure> {
    logging::install(level, format)
        .map_err(|error| Failure::Failed(format!("cannot start the threads for logging: {error}")))
}
