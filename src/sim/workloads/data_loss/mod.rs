//! The last phase of some runs: faults beyond the fault budget, which may really destroy data.
//!
//! * `corruption.rs` damages any record of any number of replicas (W7).
//! * `durability.rs` crashes nodes that acknowledge writes before they sync them (W8).
//!
//! The oracles of the history assume that every acknowledged write has a durable copy. So this
//! phase follows all their checks, and has its own keys and model (`registers.rs`).

mod corruption;
mod durability;
mod registers;

use crate::scenario::Place;
use crate::scenario::options::Options;
use crate::world::World;
use registers::Registers;

/// The invariants that hold however much data is lost.
const STILL_CHECKED: &[&str] = &["P1", "P2", "W2", "W4", "W5", "W7", "W8"];
/// Slower disks would only make the phase longer.
const DISK_US_MAX: u64 = 1_000;

pub(crate) fn strike(world: &mut World) {
    let Options { disaster, lax_durability, corruption, .. } = world.env.options;
    // A disaster has left no whole cluster.
    if disaster || !(lax_durability || corruption) {
        return;
    }
    world.truth.history.checked_only = Some(STILL_CHECKED);
    world.env.options.disk_us = world.env.options.disk_us.min(DISK_US_MAX);
    world.repair_as_in_scenario();
    let excuses = world.truth.history.excuses.clone();
    let mut registers = Registers::new(world);
    if lax_durability && world.truth.history.violations().is_empty() {
        world.env.books.check("W8");
        let result = durability::run(world, &mut registers);
        report(world, "W8 a lax durability loses only what it may", result);
    }
    if corruption && world.truth.history.violations().is_empty() {
        world.env.books.check("W7");
        let result = corruption::run(world, &mut registers);
        report(world, "W7 corruption is repaired, refused or reported", result);
    }
    // An invariant that did not apply has needed no excuse.
    world.truth.history.excuses = excuses;
}

fn report(world: &mut World, invariant: &'static str, result: Result<(), String>) {
    if let Err(text) = result {
        world.truth.violate(invariant, format!("{text}: {}", world.hosts.states()));
    }
}

/// Starts the nodes that are down, and waits until all have found each other.
fn start_all(world: &mut World) -> Result<(), String> {
    let all: Vec<Place> = (0..world.hosts.len()).collect();
    for &place in &all {
        world.start(place);
    }
    let is_up = world.wait(|world| world.hosts.is_one_cluster(&all));
    is_up.then_some(()).ok_or_else(|| String::from("the cluster does not start again"))
}
