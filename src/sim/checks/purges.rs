//! Invariant R1: in the end no node stores keys that it does not own.

use peerage_core::hash::Key;

use crate::machines::Hosts;
use crate::oracle::GroundTruth;
use crate::scenario::Place;
use crate::world::World;

/// Time limit for old owners to delete their copies, once the replicas are equal.
const PURGE_US: u64 = 20_000_000;

/// Waits for old owners to delete their copies. A copy rightly stays if it holds an event that
/// the owners have lost.
pub(crate) fn await_purges(world: &mut World) {
    world.env.books.check("R1");
    if world.truth.ring.has_changed()
        && !world.wait_long(PURGE_US, |it| stray(&it.truth, &it.hosts).is_none())
    {
        let Some((place, key)) = stray(&world.truth, &world.hosts) else { return };
        let text = format!("n{} still stores it", place + 1);
        world.truth.history.violate("R1 old owners delete their copies", &key, text);
    }
}

/// A node and a key that it stores without owning it.
fn stray(truth: &GroundTruth, hosts: &Hosts) -> Option<(Place, Key)> {
    let layout = truth.ring.newest.as_ref()?;
    let is_known = |key: &Key, dot| {
        let mut clocks = hosts.processes().filter_map(|it| it.ready_replica(truth.partition(key)));
        clocks.any(|(_, clock)| clock.contains(dot))
            || !truth.ring.has_losses && truth.budget.damaged.is_empty()
    };
    (0..).zip(hosts.iter()).find_map(|(place, host)| {
        let stored = truth.ledger.siblings(place);
        let is_stray = |key: &&Key| {
            !layout.holds(host.node, truth.partition(key))
                && stored.get(key).is_some_and(|siblings| {
                    !siblings.is_empty() && siblings.keys().all(|&dot| is_known(key, dot))
                })
        };
        truth.history.keys().find(is_stray).map(|key| (place, key.clone()))
    })
}
