//! A request: an operation with its options. `wire/peer/value.rs` encodes a forwarded one.

pub(super) mod id;

use super::deadline::default_timeout_ms;
use super::{Attempt, Collect, Consistency, Op, RequestId};
use crate::causality::SessionPart;

/// One client operation with its options.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub struct Request {
    /// The operation.
    pub op: Op,
    /// The consistency level.
    pub level: Consistency,
    /// True if the client chose no level, so the bucket's policy applies. The shard that accepts
    /// the request resolves this; it is not sent to other nodes.
    pub by_policy: bool,
    /// Overrides the level's read quorum. A value above the replica count fails with `bad_level`.
    pub r: Option<u8>,
    /// Overrides the level's write quorum. A value above the replica count fails with `bad_level`.
    pub w: Option<u8>,
    /// Remaining timeout in milliseconds. Every node that forwards the request reduces it.
    pub left_ms: u32,
    /// Whether the client chose the timeout, which then does not grow with the distance of sites.
    pub is_timeout_chosen: bool,
    /// The client's idempotency key. If `None`, the coordinator generates one when needed.
    pub request_id: Option<RequestId>,
    /// Whether another attempt of this request may have been applied.
    pub attempt: Attempt,
    /// Whether the reply to a single-key write includes the replaced value (for [`Op::Expire`], the
    /// current value).
    pub previous: bool,
    pub variation: Option<Variation>,
    pub collect: Collect,
    /// Whether the reply includes the context token and vector clock. Building them costs as much
    /// as the read, and plain commands need neither. Not sent to other nodes, which always build
    /// them.
    pub context: bool,
    /// The client's session state, if it uses a session. A read must then reflect every event in
    /// it, and a batch reports its dots.
    pub session: Option<Box<SessionPart>>,
}

/// Changes what one kind of operation reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Variation {
    /// [`Op::Count`] takes each partition's largest count, which may include deleted keys.
    UpperBound,
    /// [`Op::Verify`] with `keys` reports only contents that have diverged, and its cursors are
    /// slots instead of partitions.
    Contents,
    /// [`Op::Scan`] also lists the keys that have expired and are not purged yet.
    WithExpired,
    /// Like `WithExpired`, and each key comes with all its stored versions, without their payloads.
    Versions,
    /// [`Op::Scan`] may end after the tokens that begin with these 16 bits.
    UpTo(u16),
    /// [`Op::Get`], and [`Op::Scan`] with `values`, may leave out the payloads. Only the type and
    /// the expiry of the winner are needed.
    WithoutValues,
    /// Like `WithoutValues`, and an [`Op::Get`] also waits for a replica that would delay a write.
    BeforeWrite,
    /// [`Op::Count`] and [`Op::Verify`] only list the partitions that may hold something.
    Occupied,
    /// [`Op::Count`] takes only the partitions whose first reachable replica is this node, unless
    /// the cluster has a primary.
    OwnSlots,
    /// At `strict`, the pages of an [`Op::Scan`] list the names of one instant. They must begin at
    /// cursor 0, go to one shard, and pass each cursor on unchanged.
    AtOneInstant,
    /// [`Op::Get`] and [`Op::Put`] use no replica, but the deferred writes of this node.
    Deferred,
}

impl Request {
    /// A request for `op` with the default consistency level and timeout.
    #[inline]
    pub fn new(op: Op) -> Self {
        let left_ms = default_timeout_ms(&op);
        Self {
            op,
            level: Consistency::default(),
            by_policy: false,
            r: None,
            w: None,
            left_ms,
            is_timeout_chosen: false,
            request_id: None,
            attempt: Attempt::First,
            previous: false,
            variation: None,
            collect: Collect::No,
            context: true,
            session: None,
        }
    }

    /// Whether the request returns the value that it replaces. Only one leader may execute such a
    /// request: a second one would return the state that the first left behind.
    pub fn takes(&self) -> bool {
        self.previous && !matches!(self.op, Op::Expire { .. })
    }

    /// The level in effect. Once numbers override it for reads and writes, it counts no sites.
    pub(crate) fn consistency(&self) -> Consistency {
        self.level.with_number(self.r.and(self.w))
    }

    /// Chooses the consistency level, so that the bucket's no longer applies.
    pub(crate) fn set_consistency(&mut self, level: Consistency) {
        (self.level, self.by_policy) = (level, false);
    }

    /// Sets the timeout that the client chose, or else `default_ms`.
    pub(crate) fn set_timeout(&mut self, chosen_ms: Option<u32>, default_ms: u32) {
        self.left_ms = chosen_ms.unwrap_or(default_ms);
        self.is_timeout_chosen = chosen_ms.is_some();
    }
}
