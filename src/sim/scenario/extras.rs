//! The options of a run that are not part of the public API.
//!
//! [`Options`] is public and exhaustive, so it cannot gain fields. It reaches these through
//! `log.extras`.

use peerage_core::bounds;
use peerage_core::planted::{self, AnyBug, ExtraBug};

use super::bounds::Bounds;
use super::hardware::Costs;
use super::options::Options;
use super::outage::Outage;
use super::pin::Pin;
use super::sites::{IndexSet, Sites};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub struct Extras {
    /// The planted bug, if `Options::planted` cannot name it.
    planted: Option<ExtraBug>,
    /// The timeouts and table sizes of the core.
    pub(crate) bounds: Bounds,
    pub(crate) outage: Outage,
    /// The rate of successful operations that the random clients try to reach; 0 means none.
    pub(crate) catch_up_per_s: u64,
    /// Whether clients leave out most of the requests that test little (`clients/pace.rs`).
    pub(crate) frugal: bool,
    /// Redis clients that race plain and log writes on the same keys.
    pub racers: u8,
    /// Redis clients that run transactions across partitions beside plain reads and writes.
    pub spanning: u8,
    /// Redis clients that draw from the whole command table.
    pub(crate) commands: u8,
    /// Whether an operator makes the racers' databases single partitions.
    pub(crate) single_partition: bool,
    /// Redis clients that write the counters, sets and hashes of a convergent bucket.
    pub mergers: u8,
    /// Redis clients that fill and read an evicting bucket.
    pub cachers: u8,
    /// Redis clients that write with the context of their own last write.
    pub(crate) chain_writers: u8,
    /// Redis clients of a bucket that an operator converts to and from a single partition.
    pub(crate) converters: u8,
    /// Clients that keep a copy of a bucket by following the change feed.
    pub consumers: u8,
    /// The size of each shard's journal for that feed; 0 means the usual one.
    pub(crate) journal_bytes: usize,
    /// Redis clients that check that a healthy majority serves writes through the log.
    pub(crate) probers: u8,
    /// Redis clients that check that one failure during a ring change stops nothing.
    pub(crate) ring_probers: u8,
    /// Whether the run draws one ring change, and the failure of one node during it.
    pub(crate) ring_failure: bool,
    /// Whether the run draws one restore or clone while those who could reveal it are cut off.
    pub(crate) absent_witness: bool,
    /// Each node's rate limit for anti-entropy and transfers; 0 means the usual one.
    pub(crate) sync_bytes_per_s: u64,
    /// Redis clients that subscribe to the messages of one more.
    pub(crate) subscribers: u8,
    /// Redis clients that cache the keys which one more writes.
    pub(crate) trackers: u8,
    /// Redis clients that all send a long pipeline at once.
    pub(crate) flooders: u8,
    /// The commands of each such pipeline.
    pub(crate) flood_commands: usize,
    /// The time before each flood, in microseconds.
    pub(crate) flood_interval_us: u64,
    /// The processor time that shards pay for their work.
    pub(crate) costs: Costs,
    /// The size of the pages of collections; 0 means the usual one.
    pub(crate) page_bytes: usize,
    /// The pause between the ranges of the content check, in microseconds; 0 disables it.
    pub(crate) content_check_us: u64,
    /// Whether the run ends with the loss of most replicas of large collections.
    pub(crate) disaster: bool,
    /// Whether it ends with corruption beyond the fault budget.
    pub(crate) corruption: bool,
    /// Whether it ends with crashes at durability `interval` or `os`.
    pub(crate) lax_durability: bool,
    /// Whether the links of a minority stay broken for long spells.
    pub(crate) broken_minority: bool,
    /// Whether a client compares the health of nodes with what its requests get.
    pub(crate) health_checks: bool,
    /// Whether the founders fill up before the newcomers join.
    pub(crate) full_join: bool,
    /// Mean time between graceful stops, in microseconds; 0 means never.
    pub(crate) stop_every_us: u64,
    /// The same for long spells in which one node is sick.
    pub(crate) sickness_every_us: u64,
    /// The same for faults that wait for a coverage point.
    pub(crate) aim_every_us: u64,
    /// Whether it runs a user's commands. At their size, constant scrubbing and the watch over
    /// each restart (V4) would take much of the time, so it does without them.
    pub(crate) is_rehearsal: bool,
    pub(crate) sites: Sites,
    /// The key whose replicas the scenario has chosen.
    pub(crate) pin: Option<Pin>,
    /// The random clients that mostly use the level `local`, and sometimes `each`.
    pub(crate) local_clients: IndexSet,
    /// How many they are; the first ones.
    pub(crate) random_local_clients: u8,
    /// The random clients that mostly use the level `available`.
    pub(crate) available_clients: IndexSet,
    /// How many they are; the last ones.
    pub(crate) random_available_clients: u8,
    /// Whether the final checks split the cluster, and ask both sides at `available`.
    pub(crate) final_split: bool,
    /// Mean time between cuts and outages of whole sites, in microseconds; 0 means never.
    pub(crate) site_cut_every_us: u64,
    /// The same for losses, removals and new replication factors of sites.
    pub(crate) site_change_every_us: u64,
    /// The same for requests to upgrade the cluster.
    pub(crate) upgrade_every_us: u64,
    /// The same for changes of a node's memory budget and repair rate.
    pub(crate) reload_every_us: u64,
    /// The feature level at which the cluster begins; 0 means the newest.
    pub(crate) old_level: u8,
}

impl Options {
    /// Runs `act` with the bounds and the planted bug of these options in force.
    pub(crate) fn in_force<T>(&self, act: impl FnOnce() -> T) -> T {
        bounds::with(&self.log.extras.bounds.changed(), || planted::with(self.bug(), act))
    }
}

#[easy_ext::ext(OptionsExt)]
pub impl Options {
    fn extras_mut(&mut self) -> &mut Extras {
        &mut self.log.extras
    }

    /// Whether any client draws its own requests.
    fn has_random_clients(&self) -> bool {
        let Extras { racers, mergers, cachers, consumers, probers, subscribers, .. } =
            self.log.extras;
        let others = [racers, mergers, cachers, consumers, probers, subscribers, self.pipelines];
        self.clients > 0
            || self.search
            || self.log.transactions > 0
            || self.log.extras.chain_writers > 0
            || self.log.extras.trackers > 0
            || self.log.extras.ring_probers > 0
            || self.log.extras.flooders > 0
            || self.log.extras.spanning > 0
            || self.log.extras.commands > 0
            || others != [0; 7]
    }

    /// The bounds that are smaller than in a real node, each as `name = value`.
    fn small_bounds(&self) -> Vec<String> {
        let changed = self.log.extras.bounds.changed();
        changed.iter().map(|(bound, value)| format!("{} = {value}", bound.name())).collect()
    }

    /// The planted bug.
    fn bug(&self) -> Option<AnyBug> {
        self.planted.map(AnyBug::Public).or(self.log.extras.planted.map(AnyBug::Extra))
    }

    /// Plants this bug in place of any other.
    fn plant(&mut self, bug: AnyBug) {
        (self.planted, self.log.extras.planted) = match bug {
            AnyBug::Public(bug) => (Some(bug), None),
            AnyBug::Extra(bug) => (None, Some(bug)),
        };
    }
}
