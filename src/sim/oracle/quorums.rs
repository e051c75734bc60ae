//! Quorum oracle, invariant Q2: every quorum read that could happen now meets every acknowledged
//! quorum write. Clients try few of these reads, so the oracle tries them all.
//!
//! A coordinator may have any recent layout. It can count a replica of that layout's replica set
//! if the replica is Ready and has no later ring epoch. If a majority of the set are such replicas
//! and lack a write, that read is stale. The oracle runs when a write is acknowledged and whenever
//! a shard reaches a new ring epoch. A write at `local` or `each` is checked in the same way
//! against the replicas of each site that acknowledged it.

use peerage_core::causality::{Dot, NodeId};
use peerage_core::cluster::Layout;
use peerage_core::hash::{Key, PartitionId};

use super::{GroundTruth, WriteId};
use crate::machines::Hosts;
use crate::scenario::Place;
use crate::scenario::sites::in_site;
use crate::trace::reasons::HIDDEN_DAMAGE;

const MEET: &str = "Q2 read and write quorums intersect";
/// The most recent ring epochs that are tried as a coordinator's.
const EPOCHS: usize = 7;

/// What a check allows. Each includes those before it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Leniency {
    None,
    /// A damaged replica is left out until it is rebuilt, because it may not have noticed yet.
    Damage,
    /// The empty retries of a write count as its copies.
    EmptyRetries,
}

/// Checks every acknowledged quorum write.
pub(crate) fn audit_all_reads(truth: &mut GroundTruth, hosts: &Hosts) {
    let writes: Vec<WriteId> = truth.history.quorum_writes().collect();
    let stale = writes.into_iter().find_map(|id| unexcused_stale_read(truth, hosts, id));
    report_stale(truth, stale);
}

/// Checks a write that was just acknowledged.
pub(crate) fn audit_reads_of(truth: &mut GroundTruth, hosts: &Hosts, id: WriteId) {
    if truth.ring.has_changed() {
        let stale = unexcused_stale_read(truth, hosts, id);
        report_stale(truth, stale);
    }
}

fn report_stale(truth: &mut GroundTruth, stale: Option<(Key, String)>) {
    let is_first = truth.history.violations().iter().all(|found| found.invariant != MEET);
    if let Some((key, text)) = stale.filter(|_| is_first) {
        truth.history.violate(MEET, &key, text);
    }
}

/// A shard has rebuilt its data. From now on it counts like any other, so it must have every write
/// that a majority of its site acknowledged. Without sites, the clients' reads check that.
pub(crate) fn on_rebuilt(truth: &mut GroundTruth, hosts: &Hosts, place: Place, shard: u16) {
    truth.note_rebuilt(hosts, place, shard);
    if !truth.sites.is_empty() {
        truth.ring.rebuilt.insert((place, hosts[place].pid, shard));
        audit_all_reads(truth, hosts);
    }
}

/// A [`stale_read`] that nothing excuses.
fn unexcused_stale_read(
    truth: &mut GroundTruth,
    hosts: &Hosts,
    id: WriteId,
) -> Option<(Key, String)> {
    let (key, _) = stale_read(truth, hosts, id, Leniency::None)?;
    let loss = truth.history.loss_of_write(id);
    if truth.history.excuse(HIDDEN_DAMAGE, &key, loss) {
        return None;
    }
    if stale_read(truth, hosts, id, Leniency::Damage).is_none() {
        let cause = (0..hosts.len()).find_map(|place| truth.unrepaired(place));
        truth.history.excuse(HIDDEN_DAMAGE, &key, cause);
        return None;
    }
    stale_read(truth, hosts, id, Leniency::EmptyRetries)
}

/// Describes a quorum read, of all replicas or of one site, that would miss this write.
fn stale_read(
    truth: &GroundTruth,
    hosts: &Hosts,
    id: WriteId,
    leniency: Leniency,
) -> Option<(Key, String)> {
    let (key, reach) = truth.history.quorums_of(id)?;
    let partition = truth.partition(key);
    let dots: Vec<Dot> = truth.history.dots_of(id).collect();
    if dots.is_empty() {
        return None;
    }
    let counts_retries = leniency == Leniency::EmptyRetries;
    let stale_among = |layout: &Layout, replicas: &[NodeId]| {
        let majority = replicas.len() / 2 + 1;
        let read = (layout.ring_epoch(), partition, replicas);
        if readable_without(truth, hosts, read, &dots, leniency).count() < majority {
            return None;
        }
        // A replica that knows a successor of the write need not know the write itself.
        let expired = dots.iter().flat_map(|&dot| truth.history.expired_attempts(partition, dot));
        let empty = dots.iter().flat_map(|&dot| truth.history.empty_retries(partition, key, dot));
        let attempts = dots.iter().copied().chain(expired).chain(empty.filter(|_| counts_retries));
        let descendants = attempts.flat_map(|dot| truth.history.descendants(partition, key, dot));
        let descendants: Vec<Dot> = descendants.collect();
        let stale = readable_without(truth, hosts, read, &descendants, leniency);
        // A read of all replicas waits for a vote that stands in for a write of the log.
        let may_be_voted =
            replicas == layout.replica_set(partition) && dots.iter().any(|dot| dot.actor.is_log());
        let is_in_doubt = |place: Place| {
            hosts[place].process.as_ref().is_some_and(|it| it.is_in_doubt(partition, key.token))
        };
        let stale = stale.filter(|&place| !(may_be_voted && is_in_doubt(place)));
        let names: Vec<String> = stale.map(|place| format!("n{}", place + 1)).collect();
        (names.len() >= majority).then(|| {
            let (epoch, names) = (layout.ring_epoch(), names.join(", "));
            let text = format!(
                "a read of {names} in ring epoch {epoch} would miss write {} ({dots:?})",
                id.0
            );
            (key.clone(), text)
        })
    };
    truth.ring.by_epoch.values().rev().take(EPOCHS).find_map(|layout| {
        let all = layout.replica_set(partition);
        let in_site = |site| stale_among(layout, &in_site(&truth.sites, layout, all, site));
        // A forced removal shrinks the quorums at once, and promises nothing until it has moved.
        let is_promised = reach.cluster && !layout.is_reconciling();
        let in_cluster = is_promised.then(|| stale_among(layout, all)).flatten();
        in_cluster.or_else(|| reach.each_site().find_map(in_site))
    })
}

/// Those of the replicas that would count towards a read in this ring epoch, and know none of these
/// events.
fn readable_without<'a>(
    truth: &'a GroundTruth,
    hosts: &'a Hosts,
    (ring_epoch, partition, replicas): (u32, PartitionId, &'a [NodeId]),
    dots: &'a [Dot],
    leniency: Leniency,
) -> impl Iterator<Item = Place> + 'a {
    let places = replicas.iter().filter_map(|node| hosts.places.get(node).copied());
    places.filter(move |place| {
        let host = &hosts[*place];
        let is_whole = leniency == Leniency::None
            || truth.unrepaired(*place).is_none()
            || truth.ring.rebuilt.contains(&(*place, host.pid, partition.0 % host.shards));
        let process = host.process.as_ref().filter(|_| is_whole && host.original.is_none());
        process.and_then(|it| it.ready_replica(partition)).is_some_and(|(epoch, clock)| {
            epoch <= ring_epoch && !dots.iter().any(|&dot| clock.contains(dot))
        })
    })
}
