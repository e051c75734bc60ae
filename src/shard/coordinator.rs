//! The entry point for client requests, and the helpers that every coordinator shares: key
//! placement, quorum sizes, deadlines and the wording of refusals.

use std::mem;

use rand::RngExt;

use super::dispatch::parked::Waiting;
use super::message::Nack;
use super::redis::is_for_redis;
use super::{Origin, ReplicaSet, Seq, Shard, StepContext, Table, Ticket};
use crate::api::{Fault, Level, Op, Reply, Request, RequestId};
use crate::causality::NodeId;
use crate::cluster::Phase;
use crate::hash::{BucketId, Key, PartitionId};
use crate::limits::TIMEOUT_MS_MAX;
use crate::shard::dispatch::parked::Queue;
use crate::time::{Mono, Now};

/// A key's partition and replica set.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeyPlacement {
    pub(super) partition: PartitionId,
    pub(super) replica_set: ReplicaSet,
}

impl Shard {
    /// Handles a client request. Every path from here produces exactly one reply.
    pub(super) fn on_client<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        ticket: Ticket,
        mut request: Box<Request>,
    ) {
        request.left_ms = request.left_ms.min(TIMEOUT_MS_MAX);
        if request.left_ms == 0 {
            return self.fail(step, Origin::Client(ticket), Fault::TimedOut);
        }
        if self.bootstrap.is_awaited {
            return self.wait_for_bootstrap(step, ticket, request);
        }
        if let Some(token) = self.comes_behind(&request) {
            let waiting = Waiting::Client { ticket, request };
            return self.park_in(step, token, waiting, Queue::PreRead);
        }
        let settled = self.check_session(&request).and_then(|()| match self.layout() {
            Some(layout) => {
                layout.buckets.apply(&mut request).and_then(|()| self.check_database(&request))
            }
            None => Ok(()),
        });
        if let Err(fault) = settled {
            return self.fail(step, Origin::Client(ticket), fault);
        }
        let done = if is_for_redis(&request) {
            self.begin_redis(step, Origin::Client(ticket), *request)
        } else if self.uses_log(&request) || self.expiry_needs_log(&request, step.now) {
            self.begin_through_log(step, ticket, request)
        } else {
            self.begin_plain(step, ticket, request)
        };
        if let Err(fault) = done {
            self.fail(step, Origin::Client(ticket), fault);
        }
    }

    /// Starts a request that does not go through the log of a partition.
    pub(super) fn begin_plain<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        ticket: Ticket,
        request: Box<Request>,
    ) -> Result<(), Fault> {
        match &request.op {
            Op::Put { .. } | Op::Delete { .. } | Op::Expire { .. } => {
                self.begin_write(step, ticket, request)
            }
            Op::Get { .. } => self.begin_read(step, Origin::Client(ticket), &request),
            Op::Batch { .. } => self.begin_batch(step, Origin::Client(ticket), *request),
            Op::Scan(_) | Op::Conflicts { .. } => self.begin_scan(step, ticket, *request),
            Op::Count { .. } => self.begin_count(step, ticket, &request),
            Op::Explain { .. } => self.begin_explain(step, ticket, *request),
            Op::Verify { .. } => self.begin_verify(step, ticket, &request),
            Op::Outcome { .. } => self.begin_outcome(step, ticket, *request),
            Op::Define(_) => self.begin_define(step, ticket, *request),
            Op::Search(_) => self.begin_search(step, ticket, *request),
            Op::Conditional(_) => unreachable!("a conditional write always uses the log"),
        }
    }

    /// Refuses a session token from another cluster, whose events do not exist here.
    fn check_session(&self, request: &Request) -> Result<(), Fault> {
        let Some(session) = &request.session else { return Ok(()) };
        let is_new = session.ring.partitions == 0;
        if is_new || self.layout().is_none_or(|layout| layout.ring() == session.ring) {
            return Ok(());
        }
        let text = String::from("the session token belongs to another cluster");
        Err(Fault::BadSession { text })
    }

    /// Refuses a write to a numbered database while nodes of the first release may be members.
    fn check_database(&self, request: &Request) -> Result<(), Fault> {
        let Some(layout) = self.layout().filter(|layout| !layout.has_level_2()) else {
            return Ok(());
        };
        let is_implicit = |bucket: BucketId| !bucket.is_own() && !layout.buckets.has(bucket);
        if request.op.is_write() && request.op.bucket().is_some_and(is_implicit) {
            self.upgraded_layout("a write to the databases 1 to 15")?;
        }
        Ok(())
    }

    /// Replies with a fault.
    pub(super) fn fail<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        origin: Origin,
        fault: Fault,
    ) {
        self.answer(step, origin, Seq(0), Reply::Fault(fault));
    }

    /// Looks up a key's partition and replica set.
    pub(super) fn place(&self, key: &Key) -> Result<KeyPlacement, Fault> {
        let layout = self.layout().ok_or_else(|| self.no_cluster())?;
        let partition = key.token.partition(layout.partitions);
        let replica_set = ReplicaSet::new(layout.row(partition));
        Ok(KeyPlacement { partition, replica_set })
    }

    /// Like `place`, and counts a detour if a client asked a node that is not a replica of the key.
    pub(super) fn place_for(&mut self, origin: Origin, key: &Key) -> Result<KeyPlacement, Fault> {
        let place = self.place(key)?;
        let is_held = self.me().is_some_and(|me| place.replica_set.contains(&me));
        self.detours += u64::from(!is_held && matches!(origin, Origin::Client(_)));
        Ok(place)
    }

    /// Returns and resets the number of client requests for keys that this node does not replicate.
    pub fn take_detours(&mut self) -> u64 {
        mem::take(&mut self.detours)
    }

    /// The fault that explains why there is no layout.
    pub(super) fn no_cluster(&self) -> Fault {
        let detail = match self.view.as_ref().map(|view| &view.phase) {
            None => String::from("the node is starting"),
            Some(Phase::Unborn(detail) | Phase::Refused(detail)) => detail.clone(),
            Some(Phase::Member) => String::from("the node is about to adopt the layout"),
        };
        Fault::NoCluster { detail }
    }

    /// The reachable replicas in the order in which to ask them: this node first, because it is
    /// nearest, then the others in preference order.
    pub(super) fn members(&self, replica_set: &ReplicaSet) -> impl Iterator<Item = NodeId> {
        let me = self.me();
        let own = replica_set.iter().copied().filter(move |&node| Some(node) == me);
        let others = replica_set.iter().copied().filter(move |&node| Some(node) != me);
        own.chain(others).filter(|&node| self.reaches(node))
    }

    /// The reachable replicas as a stack, with the first to ask on top. Replicas in `silent` go to
    /// the bottom, so they are asked last.
    pub(super) fn members_to_ask(
        &self,
        replica_set: &ReplicaSet,
        silent: &[NodeId],
    ) -> Vec<NodeId> {
        let mut left: Vec<NodeId> = self.members(replica_set).collect();
        left.reverse();
        left.sort_by_key(|node| !silent.contains(node));
        left
    }

    /// Fails if fewer than `needed` replicas are reachable.
    pub(super) fn check_reach(&self, replica_set: &ReplicaSet, needed: usize) -> Result<(), Fault> {
        let reachable = replica_set.iter().filter(|&&node| self.reaches(node)).count();
        if reachable >= needed {
            return Ok(());
        }
        let missing: Vec<String> = replica_set
            .iter()
            .filter(|&&node| !self.reaches(node))
            .map(|&node| format!("{} cannot be reached", self.name(node)))
            .collect();
        Err(unavailable(needed, reachable, &missing))
    }

    /// Generates an id for a request whose client gave none.
    pub(super) fn new_request_id(&mut self, now: Now) -> RequestId {
        // The leader may use the id's time as the write's timestamp, so it must be later than every
        // timestamp that this node has seen.
        RequestId::of_node(self.clock.tick(now).unix_ms(), self.random.random())
    }
}

/// The quorum size for a request: the explicit `number` if given, or else that of its level.
pub(super) fn needed(
    which: &str,
    number: Option<u8>,
    request: &Request,
    replica_set: &ReplicaSet,
) -> Result<usize, Fault> {
    required(which, number, request.level, replica_set)
}

/// Like `needed`, for callers that have only the level.
pub(super) fn required(
    which: &str,
    number: Option<u8>,
    level: Level,
    replica_set: &ReplicaSet,
) -> Result<usize, Fault> {
    let Some(number) = number else { return Ok(level.required(replica_set.len())) };
    let needed = usize::from(number);
    if (1..=replica_set.len()).contains(&needed) {
        return Ok(needed);
    }
    let replica_set = byte(replica_set.len());
    Err(Fault::BadLevel { which: String::from(which), number, row: replica_set })
}

/// Milliseconds until a deadline, rounded up so that nothing times out early.
pub(super) fn left_ms(now: Mono, deadline: Mono) -> u32 {
    let us = deadline.0.saturating_sub(now.0);
    u32::try_from(us.div_ceil(1_000)).unwrap_or(u32::MAX)
}

/// Milliseconds until a deadline, rounded down, for a request that continues on this node and must
/// not outlast its client's timeout.
pub(super) fn rest_ms(now: Mono, deadline: Mono) -> u32 {
    u32::try_from(deadline.ms_since(now)).unwrap_or(u32::MAX)
}

/// Converts a replica count, which is at most 7.
pub(super) fn byte(count: usize) -> u8 {
    u8::try_from(count).unwrap_or(u8::MAX)
}

/// Builds the fault for too few replicas, listing the problem with each missing one.
pub(super) fn unavailable(needed: usize, answered: usize, troubles: &[String]) -> Fault {
    let mut detail = troubles.join(", ");
    if !detail.is_empty() {
        detail.push_str("; ");
    }
    detail.push_str(if needed > 1 {
        "nothing was applied; retry, or use a lower consistency level"
    } else {
        "nothing was applied; retry when a replica is available"
    });
    Fault::Unavailable { needed: byte(needed), answered: byte(answered), detail }
}

/// Builds the fault for load shedding.
pub(super) fn overloaded(what: &str) -> Fault {
    Fault::Overloaded { what: String::from(what), retry_after_ms: RETRY_AFTER_MS }
}

/// Describes a refusal as a phrase to follow a node name.
pub(super) fn words(why: Nack) -> &'static str {
    match why {
        Nack::Overloaded => "is overloaded",
        Nack::DiskFull => "has a full disk",
        Nack::Rebuilding => "is being rebuilt after data loss",
        Nack::NotOwner => "is not a replica of the key in its layout",
        Nack::Expired => "received the request after its deadline",
        Nack::Stopping => "is shutting down",
        Nack::HintsFull => "has reached its hint limit",
        Nack::Done => "has seen an earlier attempt",
    }
}

/// About the time of a few fsyncs, after which some of the backlog has drained.
const RETRY_AFTER_MS: u32 = 50;
