//! What the threads of one node share.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::watch;

use super::client::admission::Admission;
use super::client::per_address::Failures;
use super::data_dir::identity::Identity;
use super::exposure::Exposure;
use super::memory::Memory;
use super::metrics::Metrics;
use super::os::clock::Clock;
use super::peer::links::Peers;
use super::threads::control::ControlMail;
use super::threads::log::LogQueue;
use super::threads::mailbox::Mailbox;
use super::threads::readers::Readers;
use super::threads::shard::Mail;
use super::{Failure, LinkControl};
use crate::api::Tokens;
use crate::cluster::{Secret, View};
use crate::config::Config;
use crate::shard::message::Route;
use crate::shard::{Divergence, Message, ShardId};
use crate::store::LogStatus;
use crate::wire::Gauges;

/// How far a node is in its life. Only grows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    /// It serves.
    Running,
    /// It finishes what it has begun.
    Draining,
    /// Its threads stop at once, wherever they are.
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
    pub(crate) stage: watch::Sender<Stage>,
    pub(crate) failure: watch::Sender<Option<Failure>>,
    pub(crate) view: watch::Sender<Arc<View>>,
    pub(crate) admission: Admission,
    /// Writes that asked for faults since the last derived file was begun.
    pub(crate) debug_writes: AtomicU64,
    /// The `seq` of the last write that a client was told.
    pub(crate) write_seq: AtomicU64,
    pub(crate) shards: Vec<Mailbox<Mail>>,
    /// Connections of each shard thread.
    pub(crate) loads: Vec<AtomicUsize>,
    pub(crate) log: LogQueue,
    pub(crate) memory: Memory,
    pub(crate) control: Mailbox<ControlMail>,
    pub(crate) readers: Readers,
    pub(crate) peers: Peers,
}

/// How a node authenticates peers and clients.
#[derive(Debug)]
pub(crate) struct Security {
    /// What other nodes must prove that they hold; `None` = this machine is trusted.
    pub(crate) secret: Option<Secret>,
    /// What clients must show one of; `None` = nothing.
    pub(crate) tokens: Option<Arc<Tokens>>,
    /// What the operator is told each minute.
    pub(crate) exposure: Exposure,
    /// Wrong tokens of clients.
    pub(crate) failures: Failures,
}

/// The counters and gauges of a node.
#[derive(Debug)]
pub(crate) struct Stats {
    pub(crate) metrics: Metrics,
    /// What the log and the memory hold, for clients to see.
    pub(crate) gauges: Gauges,
    pub(crate) log_status: Mutex<LogStatus>,
    /// How far other replicas are behind each shard.
    pub(crate) divergence: Mutex<Vec<Divergence>>,
}

impl Shared {
    /// Waits until the node is at least that far.
    pub(crate) async fn stage_reached(&self, stage: Stage) {
        let mut watch = self.stage.subscribe();
        // The sender lives as long as this value, so the wait cannot fail.
        let _ = watch.wait_for(|now| *now >= stage).await;
    }

    /// Other replicas are so far behind a shard now.
    pub(crate) fn diverge(&self, shard: ShardId, now: Divergence) {
        let mut all = self.stats.divergence.lock().unwrap_or_else(PoisonError::into_inner);
        all[usize::from(shard.0)] = now;
        let sum = |of: fn(&Divergence) -> u64| all.iter().map(of).sum();
        self.stats.gauges.set_divergence([
            sum(|it| it.partitions),
            sum(|it| it.events),
            sum(|it| it.healed_per_s),
        ]);
    }

    /// Whether the threads must stop.
    pub(crate) fn has_ended(&self) -> bool {
        *self.stage.borrow() == Stage::Ended
    }

    /// Moves the node on; never back.
    pub(crate) fn advance(&self, stage: Stage) {
        self.stage.send_if_modified(|now| {
            let later = stage > *now;
            *now = stage.max(*now);
            later
        });
        if stage == Stage::Ended {
            self.log.wake();
            self.readers.wake();
        }
    }

    /// The node cannot go on: every thread stops, and the caller of the node learns why. The first
    /// reason stays.
    pub(crate) fn fail(&self, failure: Failure) {
        tracing::error!(node = %self.name, "{}", failure.text);
        // First of all: whoever hears of the failure must find the node at its end.
        self.advance(Stage::Ended);
        self.failure.send_if_modified(|kept| {
            let first = kept.is_none();
            kept.get_or_insert(failure);
            first
        });
    }

    /// Whether a node of this process can talk to another one.
    pub(crate) fn connects(&self, other: &str) -> bool {
        self.links.watch().borrow().connects(&self.name, other)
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
            // An answer to a past life, with more shards than now, matches nothing anywhere.
            Route::Shard(shard) => usize::from(shard.0) % count,
        }
    }

    /// Connections of a shard thread.
    pub(crate) fn load(&self, shard: ShardId) -> &AtomicUsize {
        &self.loads[usize::from(shard.0)]
    }

    /// The shard thread with the fewest connections; it gets one more.
    pub(crate) fn lightest(&self) -> ShardId {
        let index = (0..self.loads.len())
            .min_by_key(|&index| self.loads[index].load(Ordering::Relaxed))
            .expect("there is at least one shard");
        self.loads[index].fetch_add(1, Ordering::Relaxed);
        ShardId(u16::try_from(index).expect("the number of shards is bounded"))
    }
}
