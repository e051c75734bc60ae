//! Runs the pipelined requests of one connection as a group, in their order.
//!
//! This serves the requests that a Redis transaction cannot stand in for: those of newline-JSON,
//! and those with a request id or a session. The group ends before the first member that cannot run
//! in it. The reply has the results up to there, and the connection sends the others again.
//!
//! A key gets one version. The context of a write that a later member has replaced covers only what
//! came before that version.

use std::collections::{BTreeMap, BTreeSet};

use super::commit::with_events;
use super::group::Group;
use super::member::Member;
use crate::api::{Command, Fault, InternalReply, Op, Reply, Request};
use crate::causality::{Dot, encode_context};
use crate::cluster::Layout;
use crate::hash::{Key, PartitionId};
use crate::shard::calls::{Context, log_requests};
use crate::shard::protocol::{Origin, byte};
use crate::shard::view::Quorum;

/// Starts a run. `request` has the options that its members share.
pub(crate) fn begin(
    cx: &mut Context<'_>,
    origin: Origin,
    mut request: Request,
    requests: Box<[Request]>,
) -> Result<(), Fault> {
    let layout = cx.view.require_layout()?;
    let mut members = Vec::with_capacity(requests.len());
    for mut own in requests {
        layout.buckets.apply_policy(&mut own)?;
        let policy = own.op.bucket().and_then(|bucket| layout.buckets.policy(bucket));
        let limit = policy.and_then(|policy| policy.value_bytes_max).map_or(u64::MAX, u64::from);
        // Only a context token would need the partition, and no member has one.
        let mut command = log_requests::command(own.op, PartitionId(0))?;
        if let Command::Append { bytes_max, .. } = &mut command {
            *bytes_max = limit.min(*bytes_max);
        } else if let Command::Transaction(transaction) = &mut command {
            transaction.value_bytes_max = limit.min(transaction.value_bytes_max);
        }
        own.op = Op::Conditional(Box::new(command));
        members.push(Member::new(cx.now.mono, origin, own, Vec::new()));
    }
    // With a session, a transaction reports the dots of all its writes.
    request.session = Some(Box::default());
    Group::start(cx, origin, request, members, true);
    Ok(())
}

/// The reply to a run that has committed these `events`. Each result comes with its written keys.
pub(super) fn reply(
    layout: &Layout,
    results: Vec<(Reply, Vec<Key>)>,
    events: &[(PartitionId, Dot)],
) -> Reply {
    let mut last_writers = BTreeMap::new();
    for (index, (_, written)) in results.iter().enumerate() {
        last_writers.extend(written.iter().map(|key| (key.clone(), index)));
    }
    let mut dots = BTreeMap::<PartitionId, (BTreeSet<&Key>, Vec<Dot>)>::new();
    for key in last_writers.keys() {
        dots.entry(key.token.partition(layout.partitions)).or_default().0.insert(key);
    }
    for (partition, dot) in events {
        dots.entry(*partition).or_default().1.push(*dot);
    }
    // A partition reports its dots in the order of their keys. After a repeated step it reports
    // only one that is no earlier than any of them.
    let mut versions = BTreeMap::new();
    for (partition, (keys, dots)) in dots {
        let is_exact = keys.len() == dots.len();
        let all = dots.iter().chain(dots.last().into_iter().cycle());
        versions.extend(keys.into_iter().zip(all.map(|&dot| (partition, dot, is_exact))));
    }
    let complete = |(index, (mut reply, keys)): (usize, (Reply, Vec<Key>))| {
        let Reply::Written(written) = &mut reply else {
            let own = keys.iter().filter_map(|key| versions.get(key)).map(|it| (it.0, it.1));
            let read =
                if let Reply::Evaluated { result, .. } = &reply { &result.events[..] } else { &[] };
            let events = read.iter().copied().chain(own).collect();
            return with_events(reply, events);
        };
        written.acks_home = byte(Quorum::majority(layout.replica_set(PartitionId(0))).size());
        if let Some(key) = keys.first()
            && let Some(&(partition, dot, is_exact)) = versions.get(key)
        {
            let is_replaced = last_writers.get(key) != Some(&index);
            let seen = Dot { seq: dot.seq - u64::from(is_replaced), ..dot };
            let context = [seen].into_iter().filter(|seen| is_exact && seen.seq > 0).collect();
            (written.dot, written.context) = (dot, encode_context(partition, &context).into());
        }
        reply
    };
    Reply::Internal(InternalReply::Run(results.into_iter().enumerate().map(complete).collect()))
}
