//! Which requests through this node fail, in words. The shards' [`Forecast`] decides that from the
//! status of the replicas; this adds what only the coordinator knows about itself.
//!
//! A failure makes the node unready only if it can serve no key, or if another node would do
//! better. Otherwise every node could fail its check at once, and a load balancer would turn a
//! partial outage into a total one. So it stays ready while some partitions have a quorum, while a
//! bucket is paused, and while replicas are full, because it serves the deletes that make room.
//! Where the default level is `local` or `available`, it is ready while it serves that level.

use std::collections::BTreeMap;

use crate::api::{Consistency, Mode};
use crate::causality::NodeId;
use crate::cluster::ring::Status;
use crate::cluster::{Layout, RollbackStatus, View};
use crate::hash::{BucketId, PartitionId};
use crate::limits::CLOCK_WARNING_MS;
use crate::shard::{Forecast, ReplicaCondition, Shortage};
use crate::wire::{Condition, Conditions, Gauges};

const QUORUM_REQUESTS: &str = "quorum requests";
const LOG_COMMANDS: &str = "commands such as INCR and HSET";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Failure {
    /// Which requests fail.
    pub(super) requests: String,
    /// Why they do. It has no names or addresses, because anybody may ask a health check.
    pub(super) reason: String,
    pub(super) is_unready: bool,
}

/// What a member knows about itself and the others.
struct Evidence<'a> {
    view: &'a View,
    layout: &'a Layout,
    gauges: &'a Gauges,
    /// Those of the reachable members.
    conditions: &'a BTreeMap<NodeId, Conditions>,
    forecast: Forecast<'a>,
}

impl Failure {
    pub(super) fn of_node(reason: &str) -> Self {
        Self::new(QUORUM_REQUESTS, reason, true)
    }

    fn new(requests: &str, reason: &str, is_unready: bool) -> Self {
        Self { requests: requests.to_owned(), reason: reason.to_owned(), is_unready }
    }

    /// The first failure that makes the node unready, or else the first of all.
    pub(super) fn worst(
        view: &View,
        layout: &Layout,
        gauges: &Gauges,
        ring: Option<&Status>,
    ) -> Option<Self> {
        let mut conditions = gauges.member_conditions(view.me);
        conditions.retain(|&node, _| view.reaches(node));
        let has = |node: NodeId, id: PartitionId, condition: ReplicaCondition| {
            if condition == ReplicaCondition::Rebuilding {
                return ring.is_some_and(|ring| ring.not_serving.contains(&(id, node)));
            }
            conditions.get(&node).is_some_and(|it| it.imply(condition))
        };
        let forecast = Forecast::new(view, layout, &has);
        let mut known = Evidence { view, layout, gauges, conditions: &conditions, forecast };
        let is_available = known.serves_available();
        let general = [
            known.node(),
            known.majorities(is_available),
            known.logs(is_available),
            known.clock(),
            known.locks(),
        ];
        let of_buckets = layout.buckets.by_name().into_keys().map(|name| known.bucket(&name));
        general.into_iter().chain(of_buckets).flatten().min_by_key(|it| !it.is_unready)
    }
}

impl Evidence<'_> {
    fn holds_here(&self, condition: Condition) -> bool {
        self.conditions.get(&self.view.me).is_some_and(|it| it.has(condition))
    }

    /// Whether a condition holds here, but not on every member that this node reaches.
    fn is_worse_here(&self, condition: Condition) -> bool {
        let has = |node| self.conditions.get(node).is_some_and(|it| it.has(condition));
        has(&self.view.me) && self.view.members.iter().any(|(node, it)| it.reachable && !has(node))
    }

    fn holds_anywhere(&self, condition: Condition) -> bool {
        self.conditions.values().any(|it| it.has(condition))
    }

    fn node(&self) -> Option<Failure> {
        // A node cannot write until its new epoch is durable. In a larger cluster it does not
        // connect to its peers until then, which the forecast reports.
        let awaits_epoch = self.view.actor.is_none() && self.layout.roles.len() == 1;
        if self.view.recall == RollbackStatus::Asking || awaits_epoch {
            return Some(Failure::of_node("this node is still starting"));
        }
        let is_stuck = self.holds_here(Condition::ShardStuck);
        is_stuck.then(|| Failure::of_node("a shard of this node is stuck"))
    }

    fn default_level(&self) -> Consistency {
        self.layout.buckets.policy_in_effect(BucketId::default()).level
    }

    /// Whether the default bucket does without majorities, and some keys of it can be served.
    fn serves_available(&mut self) -> bool {
        self.default_level() == Consistency::Available
            && self.forecast.of_bucket(BucketId::default()).is_none_or(|it| !it.is_total)
    }

    fn majorities(&self, is_available: bool) -> Option<Failure> {
        let shortage = self.forecast.of_majorities()?;
        let requests = match (lacks_room(shortage), shortage.is_local) {
            (true, _) if is_available => "quorum writes of new values",
            (true, _) => "writes of new values",
            (false, true) => "requests at level local",
            (false, false) => QUORUM_REQUESTS,
        };
        let is_unready = shortage.is_total && !is_available;
        Some(Failure::new(requests, &self.describe(shortage), is_unready))
    }

    fn logs(&self, is_available: bool) -> Option<Failure> {
        let is_masterless = self.layout.mode() == Mode::Masterless;
        // Only the holders of the data get heartbeats from the primary.
        let hears_primary =
            !is_masterless && self.layout.holders(PartitionId(0)).contains(&self.view.me);
        if hears_primary && self.gauges.replication().is_none_or(|it| it.primary.is_none()) {
            return Some(Failure::of_node("there is no primary"));
        }
        let level = self.default_level();
        let is_local = self.layout.has_sites() && level == Consistency::Local && is_masterless;
        let (reason, is_unready) = match self.forecast.of_logs() {
            // A site is meant to go on while it is cut off. `outages.rs` reports that.
            Some(Shortage { cause: None, .. }) if is_local => return None,
            Some(shortage) => (self.describe(shortage), shortage.is_total),
            None if self.holds_anywhere(Condition::LogStalled) => (
                String::from("the log of a partition does not answer"),
                self.is_worse_here(Condition::LogStalled),
            ),
            None => return None,
        };
        Some(Failure::new(LOG_COMMANDS, &reason, is_unready && !is_local && !is_available))
    }

    /// A locked key fails through every node alike, so this node stays ready.
    fn locks(&self) -> Option<Failure> {
        self.holds_anywhere(Condition::LockOverdue).then(|| {
            Failure::new("requests for locked keys", "a transaction has not finished", false)
        })
    }

    fn clock(&self) -> Option<Failure> {
        let reason = "a majority contradicts the clock of this node";
        let requests = "writes with a TTL that no other replica can lead";
        self.holds_here(Condition::ClockWrong).then(|| Failure::new(requests, reason, true))
    }

    fn bucket(&mut self, name: &str) -> Option<Failure> {
        let (id, requests) = (BucketId::named(name), format!("requests for bucket {name}"));
        if !self.forecast.is_paused(id) {
            let shortage = self.forecast.of_bucket(id)?;
            return Some(Failure::new(&requests, &self.describe(shortage), false));
        }
        let lacks_member = self.layout.roles.keys().any(|&node| !self.view.reaches(node));
        let reason = match self.layout.conversion(id) {
            Some(_) if lacks_member || self.conditions.values().any(|it| it.is_sick()) => {
                "a conversion has paused the bucket and waits for a node"
            }
            Some(_) => "a conversion has paused the bucket",
            None => "a change of policy has closed the bucket",
        };
        Some(Failure::new(&requests, reason, false))
    }

    fn describe(&self, shortage: Shortage) -> String {
        let lack = match shortage.cause {
            None if shortage.is_local => "quorum in this site",
            None => "quorum",
            Some(ReplicaCondition::Rebuilding) => "quorum while replicas start or are rebuilt",
            Some(ReplicaCondition::Stalled) => "quorum that responds",
            Some(_) if lacks_room(shortage) => "quorum with room",
            Some(_) => "replica that may lead",
        };
        format!("{} of {} partitions have no {lack}", shortage.partitions, self.layout.partitions)
    }
}

/// The warning for a clock that is off. It fails no request, because TTLs follow cluster time.
pub(super) fn skewed_clock(view: &View, gauges: &Gauges) -> Option<String> {
    let skew_ms = clock_skew_ms(view, gauges);
    let (off_ms, side) = (skew_ms.unsigned_abs(), if skew_ms < 0 { "behind" } else { "ahead of" });
    (off_ms > CLOCK_WARNING_MS)
        .then(|| format!("the clock of this node is {} s {side} the median", off_ms / 1_000))
}

/// How far this node's clock is ahead of the median; 0 if a clock that is known to be wrong may
/// have moved the median.
fn clock_skew_ms(view: &View, gauges: &Gauges) -> i64 {
    let mut members = gauges.member_conditions(view.me).into_iter();
    let is_distorted = members
        .any(|(node, conditions)| view.reaches(node) && conditions.has(Condition::ClockWrong));
    if is_distorted { 0 } else { gauges.clocks().skew_ms }
}

fn lacks_room(shortage: Shortage) -> bool {
    matches!(shortage.cause, Some(ReplicaCondition::DiskFull | ReplicaCondition::MemoryFull))
}
