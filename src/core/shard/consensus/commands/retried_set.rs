//! The retry of a plain SET at `strict`, once no replica has reported the first attempt.
//!
//! That attempt may lie on a replica that is cut off, with any timestamp. Beside a second plain
//! attempt it could outrank the writes that follow, and so take effect again. So a request has one
//! plain attempt, and the log runs the others. `simulations/model/` checks these rules:
//!
//! 1. The round reads a majority under a guard, so the first attempt cannot reach a majority
//!    unnoticed. A replica that has applied it adds the request's retry marker to its answer.
//! 2. If there is such a marker, the entry only writes back what was read.
//! 3. Otherwise it writes the value with a flagged marker, which removes the first attempt wherever
//!    the two meet (`causality/retry.rs`).
//! 4. Replicas record the id as that of a plain write, because the first attempt may yet begin.

use bytes::Bytes;

use super::Workspace;
use crate::api::{Command, Condition, Expiry, Op, Reply, WriteContext, Written};
use crate::causality::{Actor, Object, encode_context};
use crate::hash::Key;
use crate::marks::sometimes;
use crate::shard::calls::Context;
use crate::shard::protocol::Stamp;
use crate::shard::protocol::consensus::{Job, RetryName};
use crate::shard::replica::RequestTable;
use crate::shard::replication::dedup::outdated;
use crate::shard::view::ShardView;

#[derive(Debug)]
pub(crate) struct RetriedSet {
    pub(crate) key: Key,
    pub(crate) name: RetryName,
    /// The fingerprint of the plain request.
    fingerprint: u64,
}

impl RetriedSet {
    #[inline]
    pub(crate) fn is(view: &ShardView, job: &Job) -> bool {
        job.is_retry && Self::parts(view, job).is_some()
    }

    #[inline]
    pub(crate) fn of(view: &ShardView, job: &Job) -> Option<Self> {
        let id = job.id.filter(|_| job.is_retry)?;
        let (key, value, expiry) = Self::parts(view, job)?;
        let name = RetryName { id, marker: Actor::of_attempts(id.mark(), value) };
        let context = WriteContext::Known;
        let plain = Op::Put { key: key.clone(), value: value.clone(), context, expiry };
        Some(Self { key: key.clone(), name, fingerprint: plain.print() })
    }

    fn parts<'a>(view: &ShardView, job: &'a Job) -> Option<(&'a Key, &'a Bytes, Expiry)> {
        let Command::Set { key, value, expiry, condition: Condition::Always } =
            job.task.command()?
        else {
            return None;
        };
        let may_be_plain = !job.previous && *expiry != Expiry::Kept && view.orders_writes(key);
        may_be_plain.then_some((key, value, *expiry))
    }

    /// Runs the `command` of this retry, unless its first attempt has been applied.
    #[cold]
    pub(crate) fn run(
        self,
        cx: &Context<'_>,
        workspace: &mut Workspace,
        command: &Command,
    ) -> Reply {
        let Self { key, name: RetryName { id, marker }, fingerprint } = self;
        let object = workspace.object(&key);
        if let Err(fault) = outdated::check(cx, workspace.partition, &key, object, id, None) {
            return Reply::Fault(fault);
        }
        let is_applied = object.ctx.get(marker) != 0;
        sometimes!("the log wrote the retry of a plain SET", !is_applied);
        let reply = if is_applied {
            workspace.settle(&key, false);
            Reply::Written(earlier_write(workspace, &key, id.mark()))
        } else {
            workspace.blind.push(key.bytes.clone());
            let reply = super::run(workspace, command, false);
            workspace.blind.clear();
            reply
        };
        if let Reply::Written(Written { dot, existed, .. }) = reply {
            let at_ms = workspace.unix_ms;
            let stamp = Stamp { id, at_ms, dot, fingerprint, existed, in_logged_batch: false };
            let context = workspace.record_request(key, stamp);
            if !is_applied {
                context.mark_duplicate(marker);
                context.flag_retry_marker(marker);
            }
        }
        reply
    }
}

/// Adds to a replica's answer about a key the markers of the `retries` that it has applied.
pub(crate) fn mark_applied(
    requests: &RequestTable,
    key: &Key,
    retries: impl Iterator<Item = RetryName>,
    object: &mut Object,
) {
    for RetryName { id, marker } in retries {
        if requests.is_done(key.token, id) || object.entries.iter().any(|it| it.rid == id.mark()) {
            object.ctx.mark_duplicate(marker);
        }
    }
}

/// The result of a first attempt with the fingerprint `rid`, whose value may have been replaced. It
/// names the dot of the write-back, which is what a majority will have.
fn earlier_write(workspace: &Workspace, key: &Key, rid: u64) -> Written {
    let object = workspace.object(key);
    let own = object.entries.iter().find(|entry| entry.rid == rid).map(|entry| entry.dot);
    let siblings = object.visible_count();
    Written {
        dot: workspace.last(),
        existed: siblings > 1,
        context: encode_context(workspace.partition, &own.into_iter().collect()).into(),
        acks_home: 0,
        acks_fallback: 0,
        siblings: u32::try_from(siblings).unwrap_or(u32::MAX),
        previous: None,
    }
}
