//! Durability oracle. O1: no output leaves a node before the put that it depends on is durable, and
//! an acknowledged write is on as many disks as its reply says. An early write depends only on
//! the puts before it. W3: no wrong value is sent.
//!
//! Durability is read from the simulated disks. The sequence numbers by which nodes hold back
//! output are under test, so the oracle does not use them.

use peerage_core::causality::{Dot, Object};
use peerage_core::hash::{Key, PartitionId};
use serde::Deserialize;

use super::{GroundTruth, Reach, WriteId};
use crate::machines::Hosts;
use crate::machines::process::pending_calls::Statement;
use crate::scenario::Place;
use crate::scenario::sites::in_site;
use crate::trace::reasons::{LOST_COPY, LOST_HINT};

/// The number of durable copies that a write's reply reports.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
pub(crate) struct Acks {
    /// Copies on home replicas.
    pub(crate) home: usize,
    /// Hints on fallback nodes.
    pub(crate) fallback: usize,
}

const O1: &str = "O1 nothing is sent before it is durable";

/// Checks a claim of a message that is about to leave a node.
pub(crate) fn check_statement(
    truth: &mut GroundTruth,
    hosts: &Hosts,
    place: Place,
    statement: &Statement,
) {
    match statement {
        Statement::Knows { partition, key, dots, object, holds } => {
            let actor = if *holds { None } else { hosts[place].actor() };
            // A read may repair others with an early write that a peer's disk has returned.
            let is_on_a_disk =
                |dot| (0..hosts.len()).any(|at| truth.has_stored(at, (*partition, dot)));
            let is_judged = |dot: Dot| *holds || Some(dot.actor) == actor && !is_on_a_disk(dot);
            let dots = dots.iter().copied().chain(object.dots());
            let told: Vec<Dot> = dots.filter(|&dot| is_judged(dot)).collect();
            check_known(truth, (place, *partition, key), &told);
            check_values(truth, place, *partition, key, object);
        }
        Statement::Proposes(items) => {
            for (partition, item) in items {
                let is_proposed = |dot: &Dot| {
                    items.iter().any(|(home, it)| home == partition && it.dots.contains(dot))
                };
                let earlier = item.dots.iter().map(|&dot| Dot { seq: dot.seq - 1, ..dot });
                let earlier: Vec<Dot> = earlier.filter(|dot| !is_proposed(dot)).collect();
                check_known(truth, (place, *partition, &item.key), &earlier);
                check_values(truth, place, *partition, &item.key, &item.object);
            }
        }
        Statement::Durable(events) => {
            let missing = events.iter().copied().find(|&event| {
                !truth.has_stored(place, event) && !excuse_lost_copy(truth, None, event)
            });
            if let Some((_, dot)) = missing {
                let text = format!(
                    "n{} reports {dot} as durable, but it was never on its disk",
                    place + 1
                );
                truth.violate(O1, text);
            }
        }
        Statement::Kept(partition, key, dots) => {
            let is_missing = |&dot: &Dot| {
                !truth.ledger.has_kept(place, key, dot)
                    && !excuse_lost_copy(truth, Some(key), (*partition, dot))
            };
            let missing = dots.iter().copied().find(is_missing);
            if let Some(dot) = missing {
                let text = format!(
                    "n{} reports that it stores {dot}, but it was never on its disk",
                    place + 1
                );
                truth.history.violate(O1, key, text);
            }
        }
        Statement::Clock(partition, clock) => {
            let known =
                |event: &&(PartitionId, Dot)| event.0 == *partition && clock.contains(event.1);
            let early = truth.ledger.all_in_memory(place).find(known).copied();
            if let Some((_, dot)) = early {
                let text = format!(
                    "the clock sent by n{} includes {dot}, which is not yet durable",
                    place + 1
                );
                truth.violate(O1, text);
            }
        }
    }
}

/// Excuses a claim about an event that a fault has destroyed, and returns whether one has.
pub(crate) fn excuse_lost_copy(
    truth: &mut GroundTruth,
    key: Option<&Key>,
    event: (PartitionId, Dot),
) -> bool {
    let cause = truth.history.loss_among([event]);
    truth.history.excuses.grant(LOST_COPY, key, cause)
}

/// Counts an acknowledged write whose copies cannot be counted, because a fault has destroyed it
/// or a successor.
fn count_lost_copies(truth: &mut GroundTruth, key: &Key, id: WriteId) {
    if !truth.budget.damaged.is_empty() {
        let (partition, history) = (truth.partition(key), &truth.history);
        let dots = history.dots_of(id).flat_map(|dot| history.descendants(partition, key, dot));
        let cause = history.loss_among(dots.map(|dot| (partition, dot)));
        truth.history.excuse(LOST_COPY, key, cause);
    }
}

/// Contexts are not checked: a durable one may cover an event whose late arrival is not durable
/// yet.
fn check_known(
    truth: &mut GroundTruth,
    (place, partition, key): (Place, PartitionId, &Key),
    told: &[Dot],
) {
    let early = told.iter().find(|dot| truth.ledger.in_memory(place, (partition, **dot)).is_some());
    if let Some(dot) = early.copied() {
        let text = format!("n{} sent {dot}, which is not yet durable", place + 1);
        truth.history.violate(O1, key, text);
    }
}

fn check_values(
    truth: &mut GroundTruth,
    place: Place,
    partition: PartitionId,
    key: &Key,
    object: &Object,
) {
    let wrong = object
        .entries
        .iter()
        .find(|entry| truth.history.is_other_value(partition, entry.dot, &entry.payload));
    if let Some(entry) = wrong {
        let value = entry.payload.escape_ascii();
        let text = format!("n{} sent {value} as {}", place + 1, entry.dot);
        let written_us = truth.history.minted_us(partition, entry.dot);
        truth.history.violate_write("W3 no wrong value is replicated", key, written_us, text);
    }
}

/// Checks that an acknowledged write is on as many home replicas and fallback nodes as
/// reported.
pub(crate) fn check_acknowledged(
    truth: &mut GroundTruth,
    hosts: &Hosts,
    key: &Key,
    id: WriteId,
    (majority, first_epoch): (bool, u32),
    acks: Option<Acks>,
) {
    // The write may have been counted in any ring epoch that a member had during the request.
    let partition = truth.partition(key);
    let layouts = truth.ring.by_epoch.range(first_epoch..).map(|(_, layout)| layout);
    let sets =
        layouts.flat_map(|it| [Some(it.replica_set(partition)), it.joint_replica_set(partition)]);
    let replica_set = sets.flatten().map(<[_]>::len).min().unwrap_or(1);
    let needed = if majority { replica_set / 2 + 1 } else { 1 };
    let acks = acks.unwrap_or(Acks { home: needed, fallback: 0 });
    // During a ring change `home` is of the set with fewer, which need not include the leader.
    let is_deferred = !majority && truth.history.is_deferred_durably(id);
    if is_deferred && (acks.home, acks.fallback) == (0, 1) {
        return;
    }
    let lacks_leader = acks.home == 0 && !truth.ring.has_changed();
    if lacks_leader || acks.home + acks.fallback < needed {
        let text = format!("write {} reports {acks:?}, but the required count is {needed}", id.0);
        truth.history.violate("O1 acknowledged writes are durable", key, text);
    }
    count_lost_copies(truth, key, id);
    let places = 0..hosts.len();
    let count = |dots: &[Dot]| {
        let any = |has: &dyn Fn(Place, Dot) -> bool| {
            places.clone().filter(|&place| dots.iter().any(|&dot| has(place, dot))).count()
        };
        let home = any(&|place, dot| {
            truth.is_kept(place, (partition, dot), key)
                || truth.ordered.has_written_back(place, (partition, dot))
        });
        let kept = any(&|place, dot| is_kept(truth, place, key, (partition, dot)));
        (home, kept)
    };
    let Acks { home, fallback } = acks;
    let is_enough = |&(on, kept): &(usize, usize)| on >= home && kept >= fallback;
    let copies = truth.history.dots_of(id).map(|dot| {
        let own = count(&[dot]);
        // A node that holds a successor of the event need not hold the event itself.
        if is_enough(&own) { own } else { count(&truth.history.descendants(partition, key, dot)) }
    });
    let copies: Vec<(usize, usize)> = copies.collect();
    let is_empty_retry = || {
        let mut retries = truth
            .history
            .dots_of(id)
            .flat_map(|dot| truth.history.empty_retries(partition, key, dot));
        retries.any(|retry| is_enough(&count(&[retry])))
    };
    if copies.is_empty() || copies.iter().any(is_enough) {
        return;
    }
    // A reply can be under way for seconds, and a fault may hit the fallback's disk meanwhile.
    // The fallback's own acknowledgement was checked against its disk when it was sent.
    let had_enough_hints = |dot: Dot| {
        let had_hint = |&place: &Place| {
            truth.ledger.has_kept(place, key, dot)
                || truth.ledger.had_kept_before_fault(place, key, dot)
        };
        is_enough(&(count(&[dot]).0, places.clone().filter(had_hint).count()))
    };
    let cause = truth.history.dots_of(id).filter(|&dot| had_enough_hints(dot)).find_map(|dot| {
        let mut hit = places.clone().filter(|&at| truth.ledger.had_kept_before_fault(at, key, dot));
        hit.find_map(|place| truth.last_damage(place))
    });
    if !is_empty_retry() && !truth.history.excuse(LOST_HINT, key, cause) {
        let text = format!(
            "write {} was acknowledged (replicas: {home}, fallbacks: {fallback}), but the \
             copies on disk are {copies:?}",
            id.0
        );
        truth.history.violate("O1 acknowledged writes are durable", key, text);
    }
}

/// Records and checks what the acknowledgement of a request means in each site.
pub(crate) fn on_acknowledged(
    truth: &mut GroundTruth,
    ids: &[WriteId],
    (reach, first_epoch): (Reach, u32),
) {
    // Until a second site joins, `local` is `quorum`. A transaction across partitions is then
    // acknowledged while its writes are still intents.
    let mut layouts = truth.ring.by_epoch.range(first_epoch..).map(|(_, layout)| layout);
    let may_be_intent = ids.len() > 1 && layouts.any(|layout| !layout.has_sites());
    for &id in ids {
        truth.history.acknowledged_in_sites(id, reach);
        if !(may_be_intent && truth.history.dots_of(id).all(|dot| dot.actor.is_log())) {
            check_acknowledged_in_sites(truth, id, (reach, first_epoch));
        }
    }
}

/// Checks that a write at `local` or `each` is on a majority of the replicas of each of its sites.
fn check_acknowledged_in_sites(
    truth: &mut GroundTruth,
    id: WriteId,
    (reach, first_epoch): (Reach, u32),
) {
    for site in reach.each_site() {
        let Some((key, dots)) = truth.history.write(id) else { return };
        let partition = truth.partition(&key);
        let sizes = truth.ring.by_epoch.range(first_epoch..).flat_map(|(_, layout)| {
            let sets = [Some(layout.replica_set(partition)), layout.joint_replica_set(partition)];
            sets.map(|set| Some(in_site(&truth.sites, layout, set?, site).len()))
        });
        // A site that is being added or removed need not have taken part.
        let Some(replicas @ 1..) = sizes.flatten().min() else { continue };
        let places = truth.sites.places(site);
        let count = |dots: &[Dot]| {
            let has = |place| dots.iter().any(|&dot| truth.is_kept(place, (partition, dot), &key));
            places.iter().filter(|&&place| has(place)).count()
        };
        let copies = |&dot: &Dot| count(&truth.history.descendants(partition, &key, dot));
        let Some(copies) = dots.iter().map(copies).max().filter(|&it| it <= replicas / 2) else {
            continue;
        };
        let retries = dots.iter().flat_map(|&it| truth.history.empty_retries(partition, &key, it));
        let copies = retries.map(|retry| count(&[retry])).fold(copies, usize::max);
        if copies <= replicas / 2 {
            let text = format!(
                "write {} was acknowledged, but is on {copies} of the {replicas} replicas in {}",
                id.0,
                truth.sites.name(site)
            );
            truth.history.violate("O1 acknowledged writes are durable", &key, text);
        }
    }
}

/// Whether a node's disk has held an event as a hint, or a disk falsely acknowledged it.
fn is_kept(truth: &GroundTruth, place: Place, key: &Key, event: (PartitionId, Dot)) -> bool {
    truth.ledger.has_kept(place, key, event.1) || truth.history.is_lost(event)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use peerage_core::api::Consistency;
    use peerage_core::shard::message::ReplicaItem;

    use super::*;
    use crate::machines::SimDisk;
    use crate::scenario::options::Options;
    use crate::scenario::{Context, Operation, Request, Scenario};
    use crate::world::World;

    #[test]
    fn a_late_reply_may_count_only_the_hints_that_a_wiped_disk_had() {
        for (had_hint, fallback, is_accepted) in
            [(true, 1, true), (false, 1, false), (true, 2, false)]
        {
            let mut world = World::new(Scenario::of("late reply", Options::calm(3)), false);
            world.run_until(4_000_000);
            let (key, value, id) = (Key::plain("k"), Bytes::from_static(b"v"), WriteId(1));
            let request =
                Request::Set { key: key.clone(), value, context: Context::Absent, ttl_us: 0 };
            let client = world.clients.checkers().start;
            let write =
                Operation { client, via: None, request, level: Consistency::All, expect: None };
            world.with_clients(|clients, io| clients.submit(io, write));
            assert!(world.wait(|world| world.clients.are_idle()));

            let World { truth, hosts, .. } = &mut world;
            let dots: Vec<Dot> = truth.history.dots_of(id).collect();
            let hint =
                ReplicaItem { key: key.clone(), object: Object::default(), dots, stamp: None };
            if had_hint {
                truth.ledger.keep(2, &Key::plain("hint"), &hint);
            }
            truth.ledger.replace(2, hosts[2].node, &SimDisk::default());
            truth.damages.note_loss("wipe", 2, 0);
            check_acknowledged(truth, hosts, &key, id, (true, 0), Some(Acks { home: 1, fallback }));
            assert_eq!(truth.history.violations().is_empty(), is_accepted);
            assert_eq!(truth.history.excuses.iter().any(|it| it.0 == LOST_HINT), is_accepted);

            // The wiped node itself may no longer claim the hint.
            let claim = Statement::Kept(truth.partition(&key), key, hint.dots);
            check_statement(truth, hosts, 2, &claim);
            assert!(truth.history.violations().iter().any(|found| found.invariant == O1));
        }
    }
}
