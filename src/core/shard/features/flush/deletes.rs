//! Turns a page of keys into the requests that delete them.
//!
//! Where a DEL would use the log, the keys of a partition share an entry, and the leader spares a
//! SET that came after the scan. Elsewhere each key gets a plain delete, whose context does that.

use std::collections::BTreeMap;

use crate::api::flush::DeleteOld;
use crate::api::{Command, Consistency, Op, Request, WriteContext};
use crate::causality::{Cutoff, Entry, encode_context};
use crate::hash::{Key, PartitionId};
use crate::shard::calls::Context;
use crate::shard::features::eviction::levels;
use crate::shard::view::{Path, Quorum, ShardView};

/// The keys of one log entry. Other requests for the partition wait for about a millisecond.
const ENTRY_KEYS_MAX: usize = 256;
/// From this attempt on keys are deleted one by one, so that a busy key holds up no other.
pub(super) const SINGLE_ATTEMPT: u32 = 2;

/// A key that a scan has found, with all its versions.
pub(super) type Found = (Key, Vec<Entry>);

pub(super) struct Planner<'a> {
    pub(super) template: &'a Request,
    pub(super) cutoffs: &'a BTreeMap<PartitionId, Cutoff>,
    /// The number of earlier attempts to delete these keys.
    pub(super) attempt: u32,
}

impl Planner<'_> {
    /// `found` must be in token order.
    pub(super) fn plan(&self, cx: &Context<'_>, found: &[Found]) -> Vec<Op> {
        let partitions = cx.view.layout().map_or(1, |layout| layout.partitions);
        // A merge rule may take some keys of a bucket off the log.
        let class =
            |(key, _): &Found| (key.token.partition(partitions), cx.view.orders_writes(key));
        let mut ops = Vec::new();
        for run in found.chunk_by(|one, other| class(one) == class(other)) {
            let (partition, is_ordered) = class(&run[0]);
            let (cutoff, uses_log) = (self.cutoffs.get(&partition), self.uses_log(cx, &run[0].0));
            let is_spared = |entry: &Entry| cutoff.is_some_and(|it| it.spares(entry, is_ordered));
            let mut untouched = Vec::new();
            for (key, entries) in run.iter().filter(|(_, entries)| !entries.iter().all(is_spared)) {
                if !uses_log {
                    let context = self.context(partition, entries, is_ordered);
                    ops.push(Op::Delete { key: key.clone(), context });
                } else if self.attempt < SINGLE_ATTEMPT
                    && cutoff.is_none_or(|cutoff| cutoff.covers(entries))
                {
                    untouched.push(key.clone());
                } else {
                    ops.push(logged(vec![key.clone()], cutoff, true));
                }
            }
            let entries = untouched.chunks(ENTRY_KEYS_MAX);
            ops.extend(entries.map(|keys| logged(keys.to_vec(), cutoff, false)));
        }
        ops
    }

    fn uses_log(&self, cx: &Context<'_>, key: &Key) -> bool {
        let delete = Op::Delete { key: key.clone(), context: WriteContext::Known };
        let mut request = resolved(cx.view, Request { op: delete, ..self.template.clone() });
        if request.level == Consistency::Available {
            let has_majority = cx
                .view
                .place(key)
                .is_ok_and(|place| Quorum::majority(&place.replica_set).is_reachable(cx.view));
            request.level = if has_majority { Consistency::Sloppy } else { Consistency::One };
        }
        cx.plan_internal(&request) == Path::Log
    }

    /// The versions that a plain delete removes. A value that commands change in place may have
    /// changed since the scan, so its delete removes whatever it finds.
    fn context(&self, partition: PartitionId, entries: &[Entry], is_ordered: bool) -> WriteContext {
        let Some(cutoff) = self.cutoffs.get(&partition) else { return WriteContext::Known };
        let is_spared = cutoff.spares_key(entries, is_ordered);
        let may_change = |entry: &Entry| entry.is_part() || entry.dot.actor.is_log();
        if !is_spared && (self.attempt >= SINGLE_ATTEMPT || entries.iter().any(may_change)) {
            return WriteContext::Known;
        }
        let old = entries.iter().filter(|entry| !is_spared || !cutoff.spares(entry, is_ordered));
        WriteContext::Token(encode_context(partition, &old.map(|entry| entry.dot).collect()).into())
    }
}

fn logged(keys: Vec<Key>, cutoff: Option<&Cutoff>, reads_values: bool) -> Op {
    Op::Conditional(Box::new(match cutoff.cloned() {
        Some(cutoff) => Command::DeleteOld(Box::new(DeleteOld { keys, cutoff, reads_values })),
        None => Command::DeleteMany { keys },
    }))
}

/// A request with the level at which it would run.
pub(super) fn resolved(view: &ShardView, mut request: Request) -> Request {
    if view.layout().is_some_and(|layout| layout.buckets.apply_policy(&mut request).is_ok()) {
        view.resolve_level(&mut request);
        levels::raise_write(view, &mut request);
    }
    request
}
