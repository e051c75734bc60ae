//! Old actors are retired even if the ordinary exchange of clocks never has its turn.

use std::sync::Arc;

use super::harness::world::{Faults, World, node_id, put};
use crate::api::{Reply, WriteContext};
use crate::hash::{Key, PartitionId};

const FAULTS: Faults = Faults { lost: 0, doubled: 0, delay_us: 300, sync_us: 300, cold: 0 };

#[test]
fn clocks_stay_small_if_busy_nodes_restart_in_quick_succession() {
    let mut world = World::new(1, 3, 1, 3, 1, FAULTS);
    // A busy partition has no digest to gossip.
    world.gossips = false;
    for number in 0..45 {
        let node = number % 3;
        world.crash(node);
        world.restart(node);
        let request = put(&Key::plain("k"), format!("{number}"), WriteContext::Known);
        assert!(matches!(world.call(node, request), Reply::Written(_)));
        world.run_until(world.now.mono.plus_ms(700));
        let clock = world.nodes[node].units[0].shard.ready_clock(PartitionId(0)).unwrap();
        assert!(clock.actors() <= 12, "after {number} restarts: {clock:?}");
        assert_eq!(clock.events(), number as u64 + 1);
    }
}

/// Nobody retires the last actors of a removed node, so its entries stay.
#[test]
fn a_removed_node_keeps_no_clock_growing() {
    let mut world = World::new(1, 4, 1, 4, 1, FAULTS);
    let mut sizes = Vec::new();
    for number in 0..42 {
        if number == 12 {
            world.crash(3);
            let layout = Arc::make_mut(&mut world.layout);
            layout.roles.remove(&node_id(3));
            layout.table[0].retain(|node| *node != node_id(3));
            (layout.replicas, layout.epoch) = (3, layout.epoch + 1);
        }
        let node = number % world.layout.roles.len();
        world.crash(node);
        world.restart(node);
        let request = put(&Key::plain("k"), format!("{number}"), WriteContext::Known);
        assert!(world.call(node, request).has_written());
        world.run_until(world.now.mono.plus_ms(30_000));
        let clock = world.nodes[node].units[0].shard.ready_clock(PartitionId(0)).unwrap();
        assert_eq!(clock.events(), number as u64 + 1);
        sizes.push(clock.actors());
    }
    assert!(sizes[12..].iter().all(|&size| size <= sizes[11]), "{sizes:?}");
}
