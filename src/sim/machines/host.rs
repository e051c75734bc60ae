//! The simulated hosts, each with its disk, its clock and its current process.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use peerage_core::api::Mode;
use peerage_core::causality::{Actor, NodeId};
use peerage_core::cluster::{
    self, CAPACITY_DEFAULT, ClusterId, Layout, Role, Settings, View, WalPosition,
};
use peerage_core::config::{Config, Durability};
use peerage_core::hash::{BucketId, PartitionId};
use peerage_core::ordering::CollectMap;
use peerage_core::store::{DiskOp, IoId, WalConfig};
use peerage_core::time::{ClusterTime, Mono, Now};
use sha2::{Digest as _, Sha256};

use super::clock::WallClock;
use super::process::{Setup, Shards};
use super::{Env, Process, SimDisk, SimEvent};
use crate::scenario::Place;
use crate::scenario::faults::{BadWrite, Death};
use crate::scenario::keyspace::KEYS_PER_SHARD;
use crate::scenario::options::Options;
use crate::scenario::pin::Pin;

/// Scrub interval in milliseconds, short enough for several rounds per run.
const SCRUB_MS: u64 = 5_000;
/// Delay before a process that stopped itself is restarted.
const RESTART_US: u64 = 500_000;
/// The restart delay doubles each time a process runs for less than this.
const QUICK_EXIT_US: u64 = 5_000_000;
/// Maximum number of doublings of the restart delay.
const DOUBLINGS_MAX: u32 = 3;

/// All hosts, indexed by place.
#[derive(Debug)]
pub(crate) struct Hosts {
    all: Vec<Host>,
    /// The host of each node. A clone is not listed.
    pub(crate) places: BTreeMap<NodeId, Place>,
}

/// A host: the state that outlives restarts, and the current process.
#[derive(Debug)]
pub(crate) struct Host {
    pub(crate) process: Option<Process>,
    /// Incarnation number of the current or last process.
    pub(crate) pid: u64,
    /// The first incarnation that had the present identity.
    pub(crate) first_pid: u64,
    /// Whether the node asks to replace the member of its name.
    pub(crate) replaces: bool,
    pub(crate) disk: SimDisk,
    /// Disk operations of the log that have not completed yet.
    pub(crate) in_flight: Vec<(IoId, DiskOp)>,
    pub(crate) disk_faults: ActiveDiskFaults,
    pub(crate) settings: Settings,
    /// The node id: the digest of its key.
    pub(crate) node: NodeId,
    pub(crate) clock: WallClock,
    /// End time and factor of a slowdown.
    pub(crate) slow: (u64, u64),
    /// Shard count of the next process.
    pub(crate) shards: u16,
    /// The durability of the next process.
    pub(crate) durability: Durability,
    /// Whether the last recovery reported the loss of records that it could not identify.
    pub(crate) lost_unnamed: bool,
    /// A backup of the data directory, and its extent.
    pub(crate) backup: Option<(SimDisk, WalPosition)>,
    /// The host's own identity and data directory, set aside while it runs as a clone.
    pub(crate) original: Option<([u8; 32], SimDisk)>,
    /// Start time of the current process, and the number of consecutive short-lived processes.
    pub(crate) started: (u64, u32),
    pub(crate) paused_until_us: u64,

    pub(crate) turns: Shards,
    pub(crate) wakes_at: Option<u64>,
    /// Whether the liveness check keeps the node down.
    pub(crate) is_kept_down: bool,
    /// Why the last process stopped itself.
    pub(crate) ended: Option<String>,
}

/// The active and pending faults of a disk.
#[derive(Clone, Debug, Default)]
pub(crate) struct ActiveDiskFaults {
    pub(crate) full_until_us: u64,
    /// Whether the disk reports that only its reserve is free, whatever it holds.
    pub(crate) has_only_reserve: bool,
    pub(crate) slow_until_us: u64,
    pub(crate) slow_us: u64,
    /// When the last operation from the previous slow period completes.
    pub(crate) was_slow_until_us: u64,
    pub(crate) stuck_until_us: u64,
    /// The fault for the next write that the budget allows.
    pub(crate) astray: Option<BadWrite>,
    pub(crate) is_error_armed: bool,
    /// Pending crashes, in order.
    pub(crate) deaths: VecDeque<Death>,
}

impl Deref for Hosts {
    type Target = [Host];

    fn deref(&self) -> &[Host] {
        &self.all
    }
}

impl DerefMut for Hosts {
    fn deref_mut(&mut self) -> &mut [Host] {
        &mut self.all
    }
}

impl Hosts {
    pub(crate) fn new(options: &Options) -> Self {
        let mut all: Vec<_> = (0..options.nodes).map(|place| Host::new(place, options)).collect();
        if let Some(pin) = options.pin() {
            assign_identities(pin, &mut all[..options.founders()], options);
        }
        Self { places: all.iter().map(|host| host.node).zip(0..).collect(), all }
    }

    /// Whether incarnation `pid` of the process at `place` is running.
    pub(crate) fn is_alive(&self, place: Place, pid: u64) -> bool {
        self[place].process.is_some() && self[place].pid == pid
    }

    /// The host that runs as a clone, if there is one.
    pub(crate) fn clone_place(&self) -> Option<Place> {
        self.iter().position(|host| host.original.is_some())
    }

    /// The running processes.
    pub(crate) fn processes(&self) -> impl Iterator<Item = &Process> {
        self.iter().filter_map(|host| host.process.as_ref())
    }

    /// Describes the state of every node, for error messages.
    pub(crate) fn states(&self) -> String {
        self.iter().map(Host::state).collect::<Vec<_>>().join("; ")
    }

    /// Whether these nodes are members of one cluster that lists all, and reach one another.
    pub(crate) fn is_one_cluster(&self, places: &[Place]) -> bool {
        places.iter().all(|&place| {
            let Some(view) = self[place].view() else { return false };
            view.layout.as_ref().is_some_and(|layout| layout.roles.len() >= places.len())
                && view.actor.is_some()
                && places.iter().all(|&other| view.reaches(self[other].node))
        })
    }

    /// Members of the layout whose hosts have become other nodes.
    pub(crate) fn lost_members<'a>(
        &'a self,
        layout: &'a Layout,
    ) -> impl Iterator<Item = NodeId> + 'a {
        layout.roles.keys().copied().filter(|node| !self.places.contains_key(node))
    }

    /// Schedules a timer for the next deadline of a process.
    pub(crate) fn plan_wake(&mut self, env: &mut Env, place: Place) {
        let Host { process, turns, wakes_at, pid, .. } = &mut self[place];
        let Some(deadline) = process.as_ref().and_then(|it| it.deadline(*turns)) else { return };
        let due_us = deadline.0.max(env.now_us + 1);
        if wakes_at.is_none_or(|wakes_at| due_us < wakes_at) {
            *wakes_at = Some(due_us);
            env.schedule(due_us - env.now_us, SimEvent::Wake { place, pid: *pid, due_us });
        }
    }
}

impl Host {
    fn new(place: Place, options: &Options) -> Self {
        let digest = Sha256::new()
            .chain_update(options.seed.to_le_bytes())
            .chain_update(b"identity")
            .chain_update(place.to_le_bytes());
        // Each founder's seed is the next founder, forming a ring. Newcomers use the first node.
        let founders = options.founders();
        let next = if place < founders { (place + 1) % founders } else { 0 };
        let seeds = if next == place { Vec::new() } else { vec![format!("n{}:7379", next + 1)] };
        let (sites, zone) = (options.sites(), "default");
        let site =
            if sites.is_empty() { cluster::SITE_DEFAULT } else { sites.name(sites.of(place)) };
        let settings = Settings {
            public_key: digest.finalize().into(),
            name: format!("n{}", place + 1),
            zone: cluster::qualified_zone(site, zone),
            cluster_addr: format!("n{}:7379", place + 1),
            client_addr: format!("n{}:6379", place + 1),
            seeds,
            partitions: options.partitions,
            replicas: options.replicas,
            shards: options.shards,
            gossip_ms: options.gossip_us / 1_000,
            seed: 0,
        };
        let mut disk = SimDisk::default();
        disk.faults = options.disk.clone();
        Self {
            process: None,
            pid: 0,
            first_pid: 0,
            replaces: false,
            disk,
            in_flight: Vec::new(),
            disk_faults: ActiveDiskFaults::default(),
            node: settings.node(),
            settings,
            clock: WallClock::default(),
            slow: (0, 1),
            durability: Durability::Always,
            lost_unnamed: false,
            shards: options.shards,
            backup: None,
            original: None,
            started: (0, 0),
            paused_until_us: 0,

            turns: Shards::default(),
            wakes_at: None,
            is_kept_down: false,
            ended: None,
        }
    }

    pub(crate) fn view(&self) -> Option<&Arc<View>> {
        self.process.as_ref()?.view()
    }

    pub(crate) fn layout(&self) -> Option<&Arc<Layout>> {
        self.view()?.layout.as_ref()
    }

    /// Whether it has a replica that does not count towards reads yet.
    pub(crate) fn is_rebuilding(&self) -> bool {
        let (Some(process), Some(layout)) = (&self.process, self.layout()) else { return false };
        let mut ids = (0..layout.partitions).map(PartitionId);
        ids.any(|id| {
            process.ready_replica(id).is_none() && layout.replica_set(id).contains(&self.node)
        })
    }

    pub(crate) fn has_bucket(&self, name: &str) -> bool {
        self.layout().is_some_and(|layout| layout.buckets.has(BucketId::named(name)))
    }

    /// The actor under which the node currently mints dots.
    pub(crate) fn actor(&self) -> Option<Actor> {
        self.view()?.actor
    }

    /// The host's clocks.
    pub(crate) fn now(&self, now_us: u64) -> Now {
        Now { mono: Mono(now_us), unix_ms: self.clock.unix_ms(now_us) }
    }

    /// Cluster time as its process sees it, if one is running.
    pub(crate) fn cluster_time(&self, now_us: u64) -> Option<ClusterTime> {
        Some(self.process.as_ref()?.gauges()?.cluster_time(self.now(now_us)))
    }

    /// The supervisor's back-off before it restarts a process that stopped itself.
    pub(crate) fn restart_us(&mut self, now_us: u64) -> u64 {
        let (started_us, quick_exits) = &mut self.started;
        let is_short = now_us - *started_us < QUICK_EXIT_US;
        *quick_exits = if is_short { (*quick_exits + 1).min(DOUBLINGS_MAX) } else { 0 };
        RESTART_US << *quick_exits
    }

    fn state(&self) -> String {
        let view = self.view();
        let seen = view.map_or_else(String::new, |view| {
            let reached = view.members.values().filter(|member| member.reachable).count();
            format!("{:?}, reaches {reached} of {}", view.phase, view.members.len())
        });
        let ended = self.ended.as_deref().unwrap_or_default();
        format!("{}: process {}, {seen} {ended}", self.settings.name, self.pid)
    }

    pub(crate) fn setup(&self, options: &Options, seed: u64) -> Setup {
        let config = Config {
            node_id: Some(self.settings.name.clone()),
            partitions: options.partitions,
            replicas: options.replicas,
            hint_bytes_max: options.hint_bytes,
            ..Config::default()
        };
        let log = WalConfig {
            node: self.node,
            shards: self.shards,
            segment_bytes: options.segment_bytes,
            durability: self.durability,
            cache_bytes: options.cache_bytes,
            memory_bytes: usize::MAX,
            scrub_ms: (!options.is_rehearsal).then_some(SCRUB_MS),
            // Compact as often as possible, which finds more bugs.
            calm_ms: 0,
            seed,
        };
        let settings = Settings { seed, ..self.settings.clone() };
        let sync = options.sync();
        let page_bytes = Some(options.page_bytes).filter(|&bytes| bytes > 0);
        let journal_bytes = Some(options.journal_bytes).filter(|&bytes| bytes > 0);
        let evictable_keys_max = (options.cachers > 0).then_some(KEYS_PER_SHARD);
        let content_check_ms = options.content_check_us.div_ceil(1_000);
        let has_primary = options.mode == Mode::PrimarySecondary;
        let has_keyspace_events = options.subscribers > 0;
        let options = cluster::Options {
            replace: self.replaces,
            mode: has_primary.then_some(Mode::PrimarySecondary),
            prefers_primary: has_primary && settings.name == "n1",
            ..cluster::Options::default()
        };
        Setup {
            restored: self.disk.restored,
            settings,
            log,
            shards: self.shards,
            seed,
            sync,
            page_bytes,
            evictable_keys_max,
            journal_bytes,
            content_check_ms: (content_check_ms > 0).then_some(content_check_ms),
            has_keyspace_events,
            config,
            options,
        }
    }
}

impl ActiveDiskFaults {
    /// When the last operation that began while the disk was slow or stuck completes.
    pub(crate) fn settled_us(&self, now_us: u64) -> u64 {
        let slowest_us = self.slow_until_us.min(now_us) + self.slow_us;
        self.stuck_until_us.max(slowest_us).max(self.was_slow_until_us)
    }

    /// Maximum latency of an operation, if the disk is slow now.
    pub(crate) fn slow_us(&self, now_us: u64) -> Option<u64> {
        (self.slow_until_us > now_us).then_some(self.slow_us)
    }
}

/// Exchanges identities within each site, before any host has started.
pub(crate) fn assign_identities(pin: &Pin, founders: &mut [Host], options: &Options) {
    let roles = founders.iter().map(|host| (host.node, role(host))).collect_map();
    let layout =
        Layout::bootstrap(ClusterId::default(), options.partitions, options.replicas, roles);
    let (sites, mut unassigned) = (options.sites(), pin.replicas.clone());
    for &owner in layout.replica_set(pin.key.token.partition(options.partitions)) {
        let from = founders.iter().position(|host| host.node == owner);
        let from = from.expect("the layout has only founders");
        let rank = unassigned.iter().position(|&place| sites.of(place) == sites.of(from));
        let Some(to) = rank.map(|rank| unassigned.remove(rank)) else { continue };
        if let Ok([from, to]) = founders.get_disjoint_mut([from, to]) {
            std::mem::swap(&mut from.node, &mut to.node);
            std::mem::swap(&mut from.settings.public_key, &mut to.settings.public_key);
        }
    }
}

fn role(Host { settings, .. }: &Host) -> Role {
    Role {
        name: settings.name.clone(),
        public_key: settings.public_key,
        zone: settings.zone.clone(),
        capacity: CAPACITY_DEFAULT,
        cluster_addr: settings.cluster_addr.clone(),
        client_addr: settings.client_addr.clone(),
    }
}
