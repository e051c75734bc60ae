//! WAIT: how many other nodes are known to hold the writes of a connection.
//!
//! A write is acknowledged only when its consistency level is met, and no later acknowledgement
//! reaches its client. So WAIT has nothing to wait for. It reports the fewest copies that any write
//! had when it was answered, which is a lower bound.
//!
//! With a timeout of 0, a result that is too low is an error, because Redis would never return it.
//! `MULTI` and scripts refuse `WAIT`.
//!
//! `WAITAOF` returns 1 and that result if the node has the durability `always`, or else two zeros.

use super::answer::Body;
use crate::api::Consistency;
use crate::cluster::Layout;
use crate::config::Durability;
use crate::hash::{BucketId, PartitionId};
use crate::redis::{Arguments, Refusal, Value, error};
use crate::wire::call::Replies;

/// The copies of a connection's writes. WAIT covers those since the previous WAIT, and repeats its
/// answer if there are none.
#[derive(Debug, Default)]
pub(super) struct Copies {
    fewest: Option<usize>,
    is_reported: bool,
}

/// A WAITAOF. The first copy of a write counts as the local one, whichever node has it.
#[derive(Debug)]
pub(super) struct FsyncWait {
    /// The local and the further copies without which it fails.
    required: [i64; 2],
    pub(super) others: i64,
}

/// `WAIT numreplicas timeout` and `WAITAOF numlocal numreplicas timeout`.
pub(super) fn plan(arguments: Arguments<'_>) -> Result<Body, Refusal> {
    let first = arguments.integer(1)?;
    let required = |wanted| match arguments.number::<i64>(arguments.len() - 1) {
        None => Err(error("timeout is not an integer or out of range")),
        Some(..0) => Err(error("timeout is negative")),
        Some(timeout_ms) => Ok(if timeout_ms == 0 { wanted } else { 0 }),
    };
    if arguments.is(0, "wait") {
        return Ok(Body::Wait { required: required(first)? });
    }
    if !(0..=1).contains(&first) {
        return Err(error("value is out of range, value must between 0 and 1"));
    }
    let others = arguments.number(2).filter(|&it: &i64| it >= 0);
    let others = others.ok_or_else(|| error("value is out of range, must be positive"))?;
    Ok(Body::WaitForFsync(FsyncWait { required: [required(first)?, required(others)?], others: 0 }))
}

impl FsyncWait {
    /// An acknowledgement proves an fsync only with the durability `always`.
    pub(super) fn reply(&self, durability: Durability) -> Value {
        let synced @ [local, others] =
            if durability == Durability::Always { [1, self.others] } else { [0, 0] };
        if local >= self.required[0] && others >= self.required[1] {
            return Value::Array(synced.map(Value::Integer).into());
        }
        Value::Error(format!(
            "ERR the writes were acknowledged with {} fsynced copies, and WAITAOF learns of no \
             later ones; give it a timeout, or use --durability always and KV.CONSISTENCY LEVEL \
             all",
            local + others
        ))
    }
}

impl Copies {
    /// Notes the writes among the replies to a command that had this level and bucket.
    pub(super) fn on_replies(
        &mut self,
        replies: &Replies,
        (level, bucket): (Option<Consistency>, BucketId),
        layout: &Layout,
    ) {
        for reply in replies.as_slice() {
            let copies = if let Some(written) = reply.written()
                && written.acks_home > 0
            {
                usize::from(written.acks_home) + usize::from(written.acks_fallback)
            } else if reply.has_written() {
                promised((level, bucket), layout)
            } else {
                continue;
            };
            let before = self.fewest.filter(|_| !self.is_reported).unwrap_or(usize::MAX);
            *self = Self { fewest: Some(copies.min(before)), is_reported: false };
        }
    }

    /// The copies beyond the first. Later writes are counted afresh.
    pub(super) fn take_others(
        &mut self,
        consistency: (Option<Consistency>, BucketId),
        layout: Option<&Layout>,
    ) -> i64 {
        self.is_reported = true;
        let copies = self.fewest.or_else(|| Some(promised(consistency, layout?))).unwrap_or(0);
        i64::try_from(copies.saturating_sub(1)).unwrap_or(i64::MAX)
    }

    /// The answer to a WAIT. One without a timeout may not return fewer than it `required`.
    pub(super) fn report(
        &mut self,
        required: i64,
        consistency: (Option<Consistency>, BucketId),
        layout: Option<&Layout>,
    ) -> Body {
        let others = self.take_others(consistency, layout);
        if others >= required {
            return Body::Number(others);
        }
        Body::Error(format!(
            "ERR the writes were acknowledged with {others} of the {required} further copies, and \
             WAIT learns of no later ones; give it a timeout, or write after KV.CONSISTENCY LEVEL \
             all"
        ))
    }
}

/// The copies that every acknowledged write has at a level, or by the policy of its bucket.
fn promised((level, bucket): (Option<Consistency>, BucketId), layout: &Layout) -> usize {
    let replicas = layout.replica_set(PartitionId(0));
    let policy = layout.buckets.policy_in_effect(bucket);
    let (level, w) = level.map_or((policy.level, policy.w), |it| (it, None));
    let in_sites = layout.sites().map(|site| layout.in_site(replicas, site).len());
    let majorities = in_sites.filter(|&count| count > 0).map(|count| count / 2 + 1);
    match w {
        Some(w) => usize::from(w).min(replicas.len()),
        None if level == Consistency::Each => majorities.sum(),
        None if level == Consistency::Local => majorities.min().unwrap_or(0),
        None if level == Consistency::Available => 1,
        None => level.required(replicas.len()),
    }
}
