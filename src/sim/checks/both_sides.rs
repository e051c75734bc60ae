//! Invariant V6: once failures are detected, a read, write or delete at `available` succeeds
//! through any node that reaches a healthy replica of its key. In a cluster with more nodes than
//! replicas, a SET needs no replica.
//!
//! That is asked twice: right after the faults, while some nodes stay down and others may be
//! rebuilding, and on both sides of a split of the healed cluster. Both sides write the same keys
//! with contexts, so the final reads check that all those writes survive as siblings (D1, D2).

use peerage_core::api::Consistency;
use peerage_core::hash::{Key, PartitionId};
use peerage_core::limits::HINT_BYTES_DEFAULT;
use rand::RngExt as _;
use rand::seq::SliceRandom as _;

use super::liveness;
use crate::oracle::late_replies::{IS_AVAILABLE, probe};
use crate::scenario::{Context, Place, Request};
use crate::world::World;

/// Stored keys that each side reads, and new keys that every side writes.
const KEYS: usize = 6;

/// Splits a healed cluster in two at random, and requires each side to answer.
pub(crate) fn check_split(world: &mut World) {
    let mut one: Vec<Place> = (0..world.hosts.len()).collect();
    if !is_wanted(world) || one.len() < 2 {
        return;
    }
    one.shuffle(&mut world.env.rng.checker);
    let other = one.split_off(world.env.rng.checker.random_range(1..one.len()));
    let sides = [one, other];
    world.env.network.partition(&sides, world.hosts.len());
    world.env.keep_cuts();
    if world.wait(|world| sides.iter().all(|side| has_noticed(world, side))) {
        for side in &sides {
            check_side(world, side);
        }
    } else {
        let text = format!("the split was not detected: {}", world.hosts.states());
        world.truth.violate(IS_AVAILABLE, text);
    }
    world.env.network.heal();
    world.env.keep_cuts();
    world.wait(|world| world.hosts.is_one_cluster(&sides.concat()));
}

/// Requires replies from nodes that reach each other, and no other node.
pub(super) fn check_side(world: &mut World, side: &[Place]) {
    if !is_wanted(world) {
        return;
    }
    let stored = world.truth.history.keys().take(KEYS).cloned();
    let mut requests: Vec<_> = stored.map(|key| Request::Get { key, siblings: true }).collect();
    for number in 0..KEYS {
        let key = Key::plain(format!("split{number}"));
        let value = format!("split{number} w{}", world.truth.writes).into();
        requests.push(Request::Set { key, value, context: Context::Empty, ttl_us: 0 });
    }
    for number in 0..KEYS / 3 {
        let key = Key::plain(format!("doomed{number}"));
        requests.insert(0, Request::Delete { key: key.clone(), context: Context::Absent });
        requests.push(probe(&world.truth, key));
    }
    let is_held = |key: &Key| {
        liveness::intact_replicas(&world.truth, &world.hosts, side, world.truth.partition(key)).0
            > 0
    };
    let may_defer = side.iter().all(|&place| can_defer(world, place));
    let is_served = |request: &Request| {
        may_defer && matches!(request, Request::Set { .. })
            || request.keys().into_iter().all(is_held)
    };
    let requests = requests.into_iter().filter(is_served).collect();
    world.env.books.check("V6");
    liveness::require_replies(world, side, requests, (Consistency::Available, IS_AVAILABLE));
}

/// Whether a node stays in a cluster with more nodes than replicas, and has room for hints.
fn can_defer(world: &World, place: Place) -> bool {
    let host = &world.hosts[place];
    world.env.options.hint_bytes == HINT_BYTES_DEFAULT
        && host.layout().is_some_and(|layout| {
            layout.roles.len() > layout.replica_set(PartitionId(0)).len()
                && !layout.is_leaving(host.node)
        })
}

fn is_wanted(world: &World) -> bool {
    world.env.options.final_split && !world.env.has_primary()
}

/// Whether every node of a side knows which nodes it can reach.
fn has_noticed(world: &World, side: &[Place]) -> bool {
    side.iter().filter_map(|&place| world.hosts[place].view()).all(|view| {
        let mut hosts = world.hosts.iter().enumerate();
        hosts.all(|(place, host)| side.contains(&place) || !view.reaches(host.node))
    })
}
