//! The state shared by all threads of a node.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use peerage_core::api::{Replication, Tokens};
use peerage_core::cluster::{Secret, View};
use peerage_core::config::Config;
use peerage_core::shard::message::Route;
use peerage_core::shard::{Divergence, Message, ShardId};
use peerage_core::store::WalStatus;
use peerage_core::time::Now;
use peerage_core::wire::stats::Histogram;
use peerage_core::wire::{Facts, Gauges, Overdrafts};
use tokio::sync::watch;

use super::client::admission::Admission;
use super::client::per_address::Failures;
use super::client::rdb::RdbTransfers;
use super::data_dir::files::Files;
use super::data_dir::identity::Identity;
use super::exposure::Exposure;
use super::health::Health;
use super::memory::Memory;
use super::metrics::{Counter, Metrics, ShardMetrics};
use super::os::clock::Clock;
use super::peer::links::Peers;
use super::search::IndexQueue;
use super::threads::control::ControlMail;
use super::threads::mailbox::Mailbox;
use super::threads::parts::Envelope;
use super::threads::readers::Readers;
use super::threads::shard::Mail;
use super::threads::wal::WalQueue;
use super::tls::Tls;
use super::usage::OwnUsage;
use super::{Failure, LinkControl};

/// The node's lifecycle stage, which only moves forward.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    /// Serving requests.
    Running,
    /// Finishing in-flight requests before shutdown.
    Draining,
    /// All threads stop immediately.
    Ended,
}

/// One per node; every thread holds it.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) config: Config,
    pub(crate) name: String,
    pub(crate) identity: Identity,
    pub(crate) host: String,
    pub(crate) advertised_port: u16,
    pub(crate) advertised_cluster_port: u16,
    pub(crate) client_addr: std::net::SocketAddr,
    pub(crate) cluster_addr: std::net::SocketAddr,
    pub(crate) clock: Clock,
    pub(crate) started_unix_ms: u64,
    pub(crate) links: LinkControl,
    pub(crate) security: Security,
    pub(crate) stats: Stats,
    pub(crate) health: Health,
    pub(crate) stage: watch::Sender<Stage>,
    pub(crate) failure: watch::Sender<Option<Failure>>,
    pub(crate) view: watch::Sender<Arc<View>>,
    pub(crate) admission: Admission,
    /// Writes that requested fault injection since the last sidecar was created.
    pub(crate) debug_writes: AtomicU64,
    /// The `seq` of the last write reply.
    pub(crate) write_seq: AtomicU64,
    pub(crate) shards: Vec<Mailbox<Mail>>,
    /// Each shard's mailbox for the parts of split pipelines.
    pub(crate) parts: Vec<Mailbox<Vec<Envelope>>>,
    /// The connection count of each shard thread.
    pub(crate) loads: Vec<AtomicUsize>,
    pub(crate) wal: WalQueue,
    pub(crate) memory: Memory,
    pub(crate) overdrafts: Mutex<Overdrafts>,
    pub(crate) control: Mailbox<ControlMail>,
    pub(crate) rdb: RdbTransfers,
    pub(crate) readers: Readers,
    pub(crate) index: IndexQueue,
    pub(crate) peers: Peers,
}

/// How a node authenticates peers and clients.
#[derive(Debug)]
pub(crate) struct Security {
    /// The cluster secrets, any of which authenticates a peer. A reload replaces them.
    pub(crate) secrets: RwLock<Vec<Secret>>,
    /// The accepted client tokens; `None` disables client authentication. A reload replaces them.
    pub(crate) tokens: Option<watch::Sender<Arc<Tokens>>>,
    /// The node's certificate; `None` disables TLS.
    pub(crate) tls: Option<Arc<Tls>>,
    /// Whether the node admits peers, and the security warnings that it logs every minute.
    pub(crate) exposure: Exposure,
    /// Failed client authentication attempts.
    pub(crate) failures: Failures,
}

/// The counters and gauges of a node.
#[derive(Debug)]
pub(crate) struct Stats {
    pub(crate) metrics: Metrics,
    /// Log and memory gauges, reported to clients.
    pub(crate) gauges: Gauges,
    pub(crate) log_status: Mutex<WalStatus>,
    /// How far other replicas are behind each shard.
    pub(crate) divergence: Mutex<Vec<Divergence>>,
    pub(crate) shards: Vec<ShardMetrics>,
    /// The durations of log fsyncs, written by the thread that holds the log.
    pub(crate) fsyncs: Histogram,
    /// Elections of a primary, and ring changes, that this node has seen end.
    pub(crate) elections: Counter,
    pub(crate) ring_changes: Counter,
    /// Partial requests that were refused under memory pressure.
    pub(crate) requests_dropped: Counter,
    pub(crate) usage: OwnUsage,
}

impl Stats {
    pub(crate) fn new(shards: u16) -> Self {
        Self {
            metrics: Metrics::default(),
            gauges: Gauges::default(),
            log_status: Mutex::default(),
            divergence: Mutex::new(vec![Divergence::default(); usize::from(shards)]),
            shards: (0..shards).map(|_| ShardMetrics::default()).collect(),
            fsyncs: Histogram::default(),
            elections: Counter::default(),
            ring_changes: Counter::default(),
            requests_dropped: Counter::default(),
            usage: OwnUsage::default(),
        }
    }
}

impl Security {
    /// The cluster secrets that are valid now. Without any, peers are not authenticated.
    pub(crate) fn secrets(&self) -> Vec<Secret> {
        self.secrets.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The client tokens that are valid now; `None` disables client authentication.
    pub(crate) fn tokens(&self) -> Option<Arc<Tokens>> {
        Some(Arc::clone(&self.tokens.as_ref()?.borrow()))
    }
}

impl Shared {
    /// Waits until the node reaches `stage` or a later one.
    pub(crate) async fn stage_reached(&self, stage: Stage) {
        let mut watch = self.stage.subscribe();
        // The sender lives as long as this value, so the wait cannot fail.
        let _ = watch.wait_for(|now| *now >= stage).await;
    }

    /// Publishes how far other replicas are behind a shard.
    pub(crate) fn set_divergence(&self, shard: ShardId, now: Divergence) {
        let mut all = self.stats.divergence.lock().unwrap_or_else(PoisonError::into_inner);
        all[usize::from(shard.0)] = now;
        let sum = |of: fn(&Divergence) -> u64| all.iter().map(of).sum();
        self.stats.gauges.set_divergence([
            sum(|it| it.partitions),
            sum(|it| it.events),
            sum(|it| it.healed_per_s),
        ]);
    }

    /// Publishes what the node knows about the primary, and logs a change of primary.
    pub(crate) fn set_replication(&self, now: Option<Replication>) {
        let (term, primary) = now.as_ref().map_or((0, None), |it| (it.term, it.primary));
        if self.stats.gauges.set_replication(now).and_then(|before| before.primary) == primary {
            return;
        }
        let view = Arc::clone(&self.view.borrow());
        if let Some(role) = primary.and_then(|node| view.layout.as_ref()?.roles.get(&node)) {
            self.stats.elections.increment();
            tracing::info!(node = %self.name, "{} is the primary in term {term}", role.name);
        } else {
            tracing::info!(node = %self.name, "there is no primary; an election needs a majority");
        }
    }

    /// Publishes the control plane's new view.
    pub(crate) fn set_view(&self, view: Arc<View>) {
        let has_change = |view: &View| view.layout.as_ref().is_some_and(|it| it.stage().is_some());
        let is_changing = has_change(&view);
        if has_change(&self.view.send_replace(view)) && !is_changing {
            self.stats.ring_changes.increment();
        }
    }

    /// What the answers on a connection may show of the node.
    pub(crate) fn facts<'a>(&'a self, now: Now, view: &'a View, connection: u64) -> Facts<'a> {
        Facts {
            now,
            view,
            config: &self.config,
            host: &self.host,
            port: self.advertised_port,
            cluster_port: self.advertised_cluster_port,
            started_unix_ms: self.started_unix_ms,
            connection,
            connections: self.admission.count(),
            shards: self.shard_count(),
            detours: self.stats.metrics.detours.count(),
            debug_writes: &self.debug_writes,
            write_seq: &self.write_seq,
            gauges: &self.stats.gauges,
        }
    }

    /// Whether the threads must stop.
    pub(crate) fn has_ended(&self) -> bool {
        *self.stage.borrow() == Stage::Ended
    }

    /// Advances the lifecycle stage; it never moves back.
    pub(crate) fn advance(&self, stage: Stage) {
        self.stage.send_if_modified(|now| {
            let later = stage > *now;
            *now = stage.max(*now);
            later
        });
        if stage == Stage::Ended {
            self.wal.wake();
            self.readers.wake();
            self.index.wake();
        }
    }

    /// Stops the node because of a fatal error, and reports it to the node's owner. The first
    /// failure is kept.
    pub(crate) fn fail(&self, failure: Failure) {
        if failure.exit_code != 0 {
            tracing::error!(node = %self.name, "{}", failure.text);
        }
        // Stop first, so that any observer of the failure finds the node already stopped.
        self.advance(Stage::Ended);
        self.failure.send_if_modified(|kept| {
            let first = kept.is_none();
            kept.get_or_insert(failure);
            first
        });
    }

    /// Stops the node if a file could not be read for a reason other than corruption. Returns
    /// whether it did; the result of that read must then not reach the store.
    pub(crate) fn stop_if_unreadable(&self, files: &Files) -> bool {
        let Some(error) = files.unreadable() else { return false };
        self.fail(Failure { text: error.to_string(), exit_code: 1 });
        true
    }

    /// Whether a simulated partition allows a link to the node `other`.
    pub(crate) fn connects(&self, other: &str) -> bool {
        self.links.watch().borrow().connects(&self.name, other)
            && self.links.is_two_way(&self.name, other)
    }

    /// Number of shard threads.
    pub(crate) fn shard_count(&self) -> u16 {
        u16::try_from(self.shards.len()).expect("the number of shards is bounded")
    }

    /// The index of the shard of this node that a message is for.
    pub(crate) fn shard_of(&self, message: &Message) -> usize {
        let count = self.shards.len();
        match message.route() {
            Route::Partition(partition) => usize::from(partition.0) % count,
            // A response addressed to an earlier run, which may have had more shards, matches
            // nothing on any shard.
            Route::Shard(shard) => usize::from(shard.0) % count,
        }
    }

    /// The connection count of a shard thread.
    pub(crate) fn load(&self, shard: ShardId) -> &AtomicUsize {
        &self.loads[usize::from(shard.0)]
    }

    /// Picks the shard thread with the fewest connections, and counts one more for it.
    pub(crate) fn lightest(&self) -> ShardId {
        let index = (0..self.loads.len())
            .min_by_key(|&index| self.loads[index].load(Ordering::Relaxed))
            .expect("there is at least one shard");
        self.loads[index].fetch_add(1, Ordering::Relaxed);
        ShardId(u16::try_from(index).expect("the number of shards is bounded"))
    }
}
