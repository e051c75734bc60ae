//! Predicts which requests through this node would fail, for its health checks.
//!
//! A sample request passes the checks of a real one, and gets its path from `view/plan.rs`. Its
//! quorum is then counted among the replicas that `replica/status.rs` allows the duties of that
//! path. Nothing is sent.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::eviction::levels;
use crate::api::{Consistency, Expiry, Op, Request, WriteContext};
use crate::causality::NodeId;
use crate::cluster::{Layout, View};
use crate::hash::{BucketId, PartitionId};
use crate::planted::{Bug, planted};
use crate::shard::replica::{Condition, Duty};
use crate::shard::view::conversion::check_request;
use crate::shard::view::plan::{Facts, plan};
use crate::shard::view::{Demand, Path, Quorum, ShardView};

/// The conditions that a forecast considers, in the order in which they are blamed.
const CAUSES: [Condition; 6] = [
    Condition::Rebuilding,
    Condition::Stalled,
    Condition::Outdated,
    Condition::SuspectClock,
    Condition::DiskFull,
    Condition::MemoryFull,
];
/// So many of them, at the end, stop only the writes of new values.
const LACKS_OF_ROOM: usize = 2;

/// Whether a condition holds for one replica. `Stalled` means for longer than a request waits.
type Statuses<'a> = &'a dyn Fn(NodeId, PartitionId, Condition) -> bool;

/// The partitions of a bucket, and the level, `r`, `w` and path of its reads and of its writes.
type Terms = (Range<u32>, [(Consistency, Option<u8>, Option<u8>, Path); 2]);

pub(crate) struct Forecast<'a> {
    view: ShardView,
    layout: &'a Layout,
    has: Statuses<'a>,
    /// The results for buckets so far. There may be many buckets, but few distinct policies.
    known: Vec<(Terms, Option<Shortage>)>,
}

/// Too few replicas can do what a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shortage {
    pub(crate) partitions: usize,
    /// Whether no partition at all can serve the request, whatever the causes but a lack of room.
    pub(crate) is_total: bool,
    /// `None` if too few are reachable.
    pub(crate) cause: Option<Condition>,
    /// Whether only the replicas in this node's site count.
    pub(crate) is_local: bool,
}

/// What a request needs from the replicas of its partition.
#[derive(Clone, Copy, Debug)]
enum Need {
    Read(Demand),
    Write(Demand),
    Log,
}

impl<'a> Forecast<'a> {
    /// `layout` is that of the view.
    pub(crate) fn new(view: &View, layout: &'a Layout, has: Statuses<'a>) -> Self {
        let mut own = ShardView::default();
        own.replace(&Arc::new(view.clone()));
        Self { view: own, layout, has, known: Vec::new() }
    }

    /// Whether a bucket refuses every request, whatever the status of the replicas.
    pub(crate) fn is_paused(&self, bucket: BucketId) -> bool {
        let [read, _] = self.samples(bucket);
        let checked =
            check_request(self.layout, &read).and_then(|()| self.view.check_placement(&read.op));
        if planted(Bug::HealthIgnoresPause) {
            return false;
        }
        checked.is_err()
    }

    /// For reads and writes of a majority: that of this site, if requests are `local` by default.
    pub(crate) fn of_majorities(&self) -> Option<Shortage> {
        let needs = self.samples(BucketId::default()).map(|mut request| {
            (request.r, request.w) = (None, None);
            if request.level != Consistency::Local {
                request.set_consistency(Consistency::Quorum);
            }
            self.need(&request)
        });
        self.shortage(&needs, &|_| true)
    }

    /// For the commands that always use the consensus log.
    pub(crate) fn of_logs(&self) -> Option<Shortage> {
        self.shortage(&[Need::Log], &|_| true)
    }

    /// For reads and writes at the level of a bucket's policy.
    pub(crate) fn of_bucket(&mut self, bucket: BucketId) -> Option<Shortage> {
        let requests = self.samples(bucket).map(|mut request| {
            levels::raise_write(&self.view, &mut request);
            request
        });
        let used = self.view.partitions_of(bucket);
        let terms = (
            used,
            requests
                .each_ref()
                .map(|request| (request.level, request.r, request.w, self.path(request))),
        );
        if let Some((_, shortage)) = self.known.iter().find(|(other, _)| *other == terms) {
            return *shortage;
        }
        let needs = requests.each_ref().map(|request| self.need(request));
        let shortage = self.shortage(&needs, &|id| terms.0.contains(&u32::from(id.0)));
        self.known.push((terms, shortage));
        shortage
    }

    /// A GET and a SET of a client that has chosen no level.
    fn samples(&self, bucket: BucketId) -> [Request; 2] {
        let key = self.layout.placed(bucket).key(Bytes::new());
        let (value, context, expiry) = (Bytes::new(), WriteContext::Known, Expiry::Never);
        [Op::Get { key: key.clone() }, Op::Put { key, value, context, expiry }].map(|op| {
            let mut request = Request { by_policy: true, ..Request::new(op) };
            let applied = self.layout.buckets.apply_policy(&mut request);
            applied.expect("the bucket exists, and allows an empty value");
            self.view.resolve_level(&mut request);
            if request.level == Consistency::Available {
                // Such a request fails only if its last attempt does.
                request.level = Consistency::One;
            }
            request
        })
    }

    fn path(&self, request: &Request) -> Path {
        let facts =
            Facts { unix_ms: 0, has_plain_attempt: &|_| false, is_alone_and_idle: &|_| false };
        plan(request, &self.view, facts)
    }

    fn need(&self, request: &Request) -> Need {
        if self.path(request) == Path::Log {
            Need::Log
        } else if request.op.is_write() {
            Need::Write(Demand::of_write(request))
        } else {
            Need::Read(Demand::of_read(request))
        }
    }

    /// Blames the first of the [`CAUSES`] with which some partition falls short.
    fn shortage(&self, needs: &[Need], is_used: &dyn Fn(PartitionId) -> bool) -> Option<Shortage> {
        let is_local = needs.iter().all(|need| match need {
            Need::Read(demand) | Need::Write(demand) => demand.is_local(),
            Need::Log => false,
        });
        let used = || self.layout.partition_ids().filter(|&id| is_used(id));
        let short = |causes: &[Condition]| {
            used().filter(|&id| !needs.iter().all(|&need| self.is_met(need, id, causes))).count()
        };
        if short(&CAUSES) == 0 {
            return None;
        }
        let is_total = short(&CAUSES[..CAUSES.len() - LACKS_OF_ROOM]) == used().count();
        (0..=CAUSES.len()).find_map(|count| {
            let (partitions, cause) = (short(&CAUSES[..count]), CAUSES[..count].last().copied());
            (partitions > 0).then_some(Shortage { partitions, is_total, cause, is_local })
        })
    }

    /// Whether a partition can serve a request, if its replicas have no conditions but `causes`.
    fn is_met(&self, need: Need, id: PartitionId, causes: &[Condition]) -> bool {
        let (view, replicas) = (&self.view, self.view.replicas(id));
        let (quorum, of_members, of_leader): (_, &[Duty], &[Duty]) = match need {
            Need::Read(demand) => (Quorum::new(view, demand, replicas), &[Duty::ServeReads], &[]),
            Need::Write(demand) => (
                Quorum::new(view, demand, replicas).joint_with(view.joint_replicas(id)),
                &[Duty::StoreValues],
                &[Duty::LeadWrite],
            ),
            Need::Log => (
                Quorum::majority(replicas),
                &[Duty::Vote, Duty::StoreValues],
                &[Duty::LeadLog, Duty::JudgeExpiry],
            ),
        };
        let may = |node: NodeId, duties: &[Duty]| {
            // No duty forbids a stalled replica to answer, but its answer comes too late.
            let forbidding = duties.iter().flat_map(|duty| duty.rule().forbidden_by);
            let mut obstacles = forbidding.chain(&[Condition::Stalled]);
            view.reaches(node)
                && !obstacles
                    .any(|condition| causes.contains(condition) && (self.has)(node, id, *condition))
        };
        quorum.is_met(|node| may(node, of_members))
            && quorum.members().any(|node| may(node, of_leader))
    }
}
