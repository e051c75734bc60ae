//! The released request.

use serde::{Deserialize, Serialize};

use crate::api::{
    self, Attempt, Buckets, Fault, Level, Op, RequestId, Variation, is_default_timeout,
};
use crate::causality::SessionPart;

/// One client operation with its options.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The operation.
    pub op: Op,
    /// The consistency level.
    pub level: Level,
    /// True if the client chose no level, so the bucket's policy applies. The shard that accepts
    /// the request resolves this; it is not sent to other nodes.
    pub by_policy: bool,
    /// Overrides the level's read quorum. A value above the replica count fails with `bad_level`.
    pub r: Option<u8>,
    /// Overrides the level's write quorum. A value above the replica count fails with `bad_level`.
    pub w: Option<u8>,
    /// Remaining timeout in milliseconds. Every node that forwards the request reduces it.
    pub left_ms: u32,
    /// The client's idempotency key. If `None`, the coordinator generates one when needed.
    pub request_id: Option<RequestId>,
    /// Whether another attempt of this request may have been applied.
    pub attempt: Attempt,
    /// Whether the reply to a single-key write includes the replaced value (for [`Op::Expire`], the
    /// current value). [`Op::Count`] then takes each partition's largest count, which may include
    /// deleted keys. [`Op::Verify`] with `keys` then reports only contents that have diverged, and
    /// its cursors are slots instead of partitions. [`Op::Scan`] then also lists the keys that have
    /// expired and are not purged yet.
    pub previous: bool,
    /// Whether the reply includes the context token and vector clock. Building them costs as much
    /// as the read, and plain commands need neither. Not sent to other nodes, which always build
    /// them.
    pub context: bool,
    /// The client's session state, if it uses a session. A read must then reflect every event in
    /// it, and a batch reports its dots.
    pub session: Option<Box<SessionPart>>,
}

impl Request {
    /// A request for `op` with the default consistency level and timeout.
    pub fn new(op: Op) -> Self {
        let mut own = api::Request::new(op);
        // Here scans and counts keep their released default.
        if matches!(own.op, Op::Scan(_) | Op::Count { .. }) {
            own.left_ms = crate::limits::READ_TIMEOUT_MS;
        }
        own.into()
    }

    /// Whether the request returns the value that it replaces. Only one leader may execute such a
    /// request: a second one would return the state that the first left behind.
    pub fn takes(&self) -> bool {
        self.previous && !matches!(self.op, Op::Expire { .. })
    }
}

impl From<api::Request> for Request {
    #[inline]
    fn from(request: api::Request) -> Self {
        let api::Request {
            op,
            level,
            by_policy,
            r,
            w,
            left_ms,
            is_timeout_chosen,
            request_id,
            attempt,
            previous,
            variation,
            context,
            session,
        } = request;
        let (level, [r, w]) = super::consistency::encode(level, [r, w]);
        let left_ms = left_ms - u32::from(is_timeout_chosen && is_default_timeout(left_ms));
        // A variation that was never released is dropped, which leaves the ordinary operation.
        let previous = previous || variation.is_some() && variation == variation_of(&op);
        Self {
            op,
            level,
            by_policy,
            r,
            w,
            left_ms,
            request_id,
            attempt,
            previous,
            context,
            session,
        }
    }
}

impl From<Request> for api::Request {
    #[inline]
    fn from(request: Request) -> Self {
        let (level, [r, w]) = (request.consistency(), request.numbers());
        let Request {
            op, by_policy, left_ms, request_id, attempt, previous, context, session, ..
        } = request;
        let variation = variation_of(&op).filter(|_| previous);
        Self {
            op,
            level,
            by_policy,
            r,
            w,
            left_ms,
            is_timeout_chosen: false,
            request_id,
            attempt,
            previous: previous && variation.is_none(),
            variation,
            context,
            session,
        }
    }
}

/// What `previous` means for an operation that replaces nothing.
#[expect(clippy::wildcard_enum_match_arm, reason = "the enum is released and never grows")]
fn variation_of(op: &Op) -> Option<Variation> {
    match op {
        Op::Count { .. } => Some(Variation::UpperBound),
        Op::Verify { .. } => Some(Variation::Contents),
        Op::Scan(_) => Some(Variation::WithExpired),
        _ => None,
    }
}

impl Buckets {
    /// Applies the bucket's policy to a request: fills in unset options and checks value sizes.
    pub fn apply(&self, request: &mut Request) -> Result<(), Fault> {
        let mut own = request.clone().into();
        let result = self.apply_policy(&mut own);
        *request = own.into();
        result
    }
}
