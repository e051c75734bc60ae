//! A part of invariant C1: COUNT, EXPLAIN and SCAN are exact on a quiescent cluster.

use std::collections::BTreeSet;

use peerage_core::api::Consistency;
use peerage_core::hash::{BucketId, Key};

use super::converged::await_steady_values;
use crate::clients::Kind;
use crate::clients::scans::{COUNTED, Query};
use crate::oracle::GroundTruth;
use crate::scenario::Answered;
use crate::world::World;

/// Number of keys to explain in the quiescent cluster.
const EXPLAINED: usize = 3;
/// Time limit for the checks of the quiescent cluster, followed by their polling interval.
const REST_US: u64 = 10_000_000;
const POLL_US: u64 = 20_000;

/// Runs COUNT, EXPLAIN and SCAN once the cluster is quiescent and every key has been read, so
/// that all replicas are up to date.
pub(crate) fn check_at_rest(world: &mut World) {
    let stored = await_steady_values(world, false);
    let there = stored.iter().filter(|(_, values)| !values.is_empty());
    let keys: BTreeSet<Key> = there.map(|(key, _)| key.clone()).collect();
    if keys.len() < stored.len() {
        // A count may include a key for a second after its expiry.
        world.run_until(world.env.now_us + 1_000_000);
    }
    let exactly = Some(keys.len() as u64);
    let mut queries = vec![Query::Count { level: Consistency::All, exactly }];
    let GroundTruth { history, ordered, final_values, .. } = &world.truth;
    // A purge could come between the reply and the look at the disks.
    let is_steady =
        |key: &&Key| history.events_of(key).iter().all(|&dot| !history.is_expired(key, dot));
    let causal = final_values
        .keys()
        .filter(|key| key.bucket == BucketId::default() && !ordered.is_ordered(key));
    let explained = causal.filter(is_steady).take(EXPLAINED).cloned();
    queries.extend(explained.map(|key| Query::Explain { key, at_rest: true }));
    let mut scan = Query::scan(100, Consistency::Quorum, world.env.now_us);
    if let Query::Scan { exactly, .. } = &mut scan {
        *exactly = Some(keys);
    }
    queries.push(scan);
    let end_us = world.env.now_us + REST_US;
    for (client, query) in world.clients.checkers().cycle().zip(queries) {
        while world.env.now_us < end_us && !world.clients.json[client].is_idle() {
            world.run_until(world.env.now_us + POLL_US);
        }
        world.with_clients(|clients, io| {
            let (checker, place) = (&mut clients.json[client], client % io.hosts.len());
            if checker.is_idle() && io.connect(client, Some(place)) {
                checker.ask(io, Kind::query(query), Some((Answered::Ok, COUNTED)));
                io.env.books.check("C1");
            } else {
                io.env.books.skip("C1");
            }
        });
    }
    while world.env.now_us < end_us && !world.clients.are_idle() {
        world.run_until(world.env.now_us + POLL_US);
    }
}
