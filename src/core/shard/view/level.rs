//! What a consistency level means. Other code asks here instead of comparing levels.
//!
//! A request's level is first resolved against the layout. With its `r` or `w`, it then gives a
//! [`Demand`], which `quorum.rs` applies to a replica set. `available` becomes `sloppy` or `one`
//! before that (`calls/available.rs`).

use super::ShardView;
use crate::api::{Consistency, Mode, Request};
use crate::cluster::Layout;
use crate::hash::{BucketId, PartitionId};

/// How many replicas a request asks for, whatever the size of the replica set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Demand {
    pub(crate) level: Consistency,
    /// The request's `r` or `w`, which overrides the level.
    pub(super) number: Option<u8>,
    pub(super) is_write: bool,
    /// Whether a read makes its result durable on a majority before it replies.
    pub(crate) is_strict: bool,
}

impl Demand {
    pub(crate) const ONE: Self =
        Self { level: Consistency::One, number: None, is_write: false, is_strict: false };
    pub(super) const MAJORITY: Self = Self::at(Consistency::Quorum);

    pub(crate) const fn at(level: Consistency) -> Self {
        Self { level, ..Self::ONE }
    }

    #[inline(always)]
    pub(crate) fn of_read(request: &Request) -> Self {
        Self::of_read_at(request.level, request.r)
    }

    #[inline(always)]
    pub(crate) fn of_read_at(level: Consistency, number: Option<u8>) -> Self {
        let level = level.with_number(number);
        Self { number, is_strict: level == Consistency::Strict, ..Self::at(level) }
    }

    #[inline(always)]
    pub(crate) fn of_write(request: &Request) -> Self {
        let (level, number) = (request.level.with_number(request.w), request.w);
        Self { number, is_write: true, ..Self::at(level) }
    }

    /// Whether the request must stay within this node's site.
    pub(crate) fn is_local(self) -> bool {
        self.level == Consistency::Local
    }

    pub(crate) fn is_by_site(self) -> bool {
        matches!(self.level, Consistency::Local | Consistency::Each)
    }

    /// Whether the request waits for a majority of all replicas anyway. Only such a request is
    /// ordered by the consensus log where the plain path could serve it, or waits for a lock.
    #[inline]
    pub(crate) fn needs_majority(self, replicas: usize) -> bool {
        match self.number {
            _ if self.is_local() => false,
            Some(number) => usize::from(number) > replicas / 2,
            None => self.level != Consistency::One,
        }
    }

    /// Whether this demand is always exactly one majority, which an entry of the consensus log
    /// meets.
    pub(crate) fn is_simple_majority(self) -> bool {
        self.number.is_none()
            && matches!(self.level, Consistency::Sloppy | Consistency::Quorum | Consistency::Strict)
    }

    /// Whether blocked clients, messages and expiries keep the order of one Redis server.
    pub(crate) fn keeps_redis_order(self) -> bool {
        matches!(self.level, Consistency::Strict | Consistency::All)
    }

    /// Whether fallback nodes may store hints in place of replicas.
    pub(crate) fn allows_hints(self) -> bool {
        self.level == Consistency::Sloppy
    }

    /// Whether the level is one of those that `available` becomes, whose clients go on deleting and
    /// renewing keys on the small side of a split.
    pub(crate) fn works_in_a_minority(self) -> bool {
        matches!(self.level, Consistency::Sloppy | Consistency::One)
    }

    /// A majority, counted by site if this is. It is for what a request does on its own behalf.
    pub(crate) fn majority(self) -> Self {
        if self.is_by_site() { Self::at(self.level) } else { Self::MAJORITY }
    }

    /// Any one replica that may be asked.
    pub(crate) fn one(self) -> Self {
        if self.is_local() { Self { number: Some(1), ..Self::at(self.level) } } else { Self::ONE }
    }

    /// The request at this level.
    pub(crate) fn applied_to(self, mut request: Request) -> Request {
        request.set_consistency(self.level);
        request
    }

    #[inline(always)]
    pub(super) fn size(self, replicas: usize) -> usize {
        let by_level = self.level.required(replicas);
        self.number.map_or(by_level, |number| usize::from(number).min(replicas))
    }
}

/// Whether the event `expired` waits until the consensus log has deleted the key.
pub(crate) fn announces_expiry_by_log(layout: &Layout, bucket: BucketId) -> bool {
    let level = layout.buckets.policy(bucket).map(|policy| policy.level).unwrap_or_default();
    Demand::at(level).keeps_redis_order() && !layout.is_convergent(bucket)
}

/// Turns `local` and `each` into `quorum` where they add nothing to it: without sites, and where
/// the log orders every read and write. So it does with `strict` if `r` asks for less than the
/// majority that a strict read needs.
#[inline]
pub(crate) fn resolve_level(layout: &Layout, request: &mut Request) {
    request.level = request.consistency();
    if let Some(r) = request.r
        && request.level == Consistency::Strict
        && usize::from(r) <= layout.replica_set(PartitionId(0)).len() / 2
    {
        request.level = Consistency::Quorum;
    }
    if Demand::at(request.level).is_by_site()
        && (!layout.has_sites()
            || layout.mode() == Mode::PrimarySecondary
            || request.op.bucket().is_some_and(|bucket| layout.is_linearizable(bucket)))
    {
        request.set_consistency(Consistency::Quorum);
    }
}

impl ShardView {
    /// Applies [`resolve_level`]. Also, a site that is being removed writes at `each`.
    #[inline(always)]
    pub(crate) fn resolve_level(&self, request: &mut Request) {
        if let Some(layout) = self.layout() {
            resolve_level(layout, request);
        }
        if request.level == Consistency::Local && request.op.is_write() && self.is_losing_replicas()
        {
            request.set_consistency(Consistency::Each);
        }
    }
}
