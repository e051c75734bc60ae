//! The HTTP port: the API, metrics, health checks and the console, on a thread of their own.
//!
//! A handler turns its request into a newline-JSON command and runs it through that codec, so
//! roles, limits, error codes and counters are those of the other protocols.
//!
//! The port opens before the log is replayed and closes last, so `/health/live` answers for as long
//! as the node exists. The thread holds no state of the node, so a panic in a handler ends only its
//! connection.

mod buffers;
mod caller;
mod connection;
mod guard;
mod problem;
mod rejection;
mod routes;

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;

use peerage_core::config::Config;
use peerage_core::limits::HTTP_CONNECTIONS_PER_ADDRESS_MAX;
use tokio::net::TcpSocket;
use tokio::sync::{Mutex, watch};

use super::StartError;
use super::client::admission::{Admission, Bounds};
use super::os::clock::Clock;
use super::shared::{Shared, Stage};
use super::tls::Tls;
use buffers::Buffers;
use caller::Backend;
use problem::Problem;

/// The listen backlog.
const BACKLOG: u32 = 1_024;

/// What an HTTP port is started with.
#[derive(Debug)]
pub(super) struct Settings {
    /// The host names that requests may be addressed to, besides addresses and `localhost`.
    pub(super) hosts: Vec<String>,
    pub(super) tls: Option<Arc<Tls>>,
    pub(super) connections_max: usize,
    pub(super) clock: Clock,
}

/// A running HTTP port. Dropping it closes the port and its connections.
#[derive(Debug)]
pub(super) struct Server {
    pub(super) addr: SocketAddr,
    app: Arc<App>,
    thread: Option<JoinHandle<()>>,
}

/// The state that all requests share.
#[derive(Debug)]
struct App {
    settings: Settings,
    /// The time that a client has to send a request, and to read a response.
    request_time: Duration,
    unread_time: Duration,
    /// The node, once it has replayed its log.
    backend: OnceLock<Backend>,
    stage: watch::Sender<Stage>,
    admission: Admission,
    buffers: Buffers,
    /// Held while the control plane is asked, so that a flood of probes cannot delay heartbeats.
    control_turn: Mutex<()>,
}

impl Server {
    /// Listens on a bound socket, and starts the thread.
    pub(super) fn start(
        (socket, addr): (TcpSocket, SocketAddr),
        config: &Config,
        settings: Settings,
    ) -> Result<Self, StartError> {
        let system = |what| move |source: io::Error| StartError::System { what, source };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(system("runtime"))?;
        let app = Arc::new(App {
            request_time: Duration::from_millis(config.request_ms),
            unread_time: Duration::from_millis(config.unread_ms),
            backend: OnceLock::new(),
            stage: watch::Sender::new(Stage::Running),
            admission: Admission::new(Bounds {
                connections_max: settings.connections_max,
                per_address_max: Some(HTTP_CONNECTIONS_PER_ADDRESS_MAX),
            }),
            buffers: Buffers::new(config),
            control_turn: Mutex::new(()),
            settings,
        });
        let listener = {
            let _entered = runtime.enter();
            socket.listen(BACKLOG)
        };
        let listener = match listener {
            Ok(listener) => listener,
            Err(source) => {
                runtime.shutdown_background();
                return Err(StartError::Listen { whom: "HTTP", addr, source });
            }
        };
        let served = Arc::clone(&app);
        let thread = std::thread::Builder::new().name(String::from("http")).spawn(move || {
            runtime.block_on(async {
                tokio::select! {
                    () = served.stage_reached(Stage::Ended) => {}
                    () = connection::accept(&served, &listener) => {}
                }
            });
            // A scrape that waits for a hung disk must not hold up the end.
            runtime.shutdown_background();
        });
        Ok(Self { addr, app, thread: Some(thread.map_err(system("thread"))?) })
    }

    /// Starts to serve requests for a node.
    pub(super) fn attach(&self, shared: Arc<Shared>) {
        shared.memory.parts.http.get_or_init(|| self.app.buffers.meter.clone());
        self.app.backend.get_or_init(|| Backend::new(shared));
    }

    /// Closes idle connections, and blocks until the requests in flight are answered.
    pub(super) fn drain(&self, max_wait: Duration) {
        self.app.stage.send_replace(Stage::Draining);
        self.app.admission.wait_until_none(max_wait);
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.app.stage.send_replace(Stage::Ended);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl App {
    /// The node, or the reason why it takes no requests now.
    fn backend(&self) -> Result<&Backend, Problem> {
        let starting = || Problem::refusal("no_cluster", "this node is still replaying its log");
        let backend = self.backend.get().ok_or_else(starting)?;
        backend.check_running()?;
        Ok(backend)
    }

    async fn stage_reached(&self, stage: Stage) {
        // The sender lives as long as this value, so the wait cannot fail.
        let _ = self.stage.subscribe().wait_for(|now| *now >= stage).await;
    }
}
