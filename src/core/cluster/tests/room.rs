//! Plans check for room. The tests stand in for the shells by saying what each node has.

use super::ring::{plan, refused, report, run, settle, status};
use super::world::{World, settings};
use crate::cluster::qualified_zone;
use crate::cluster::ring::{CODE_NO_ROOM, Command, Footprint, Room};

/// Gives nodes these MiB of disk space and of memory, used and free.
fn measure(world: &mut World, nodes: &[usize], used: [u64; 2], free: [u64; 2]) {
    let [used, free] = [used, free]
        .map(|[disk, memory]| Footprint { disk_bytes: disk << 20, memory_bytes: memory << 20 });
    for &node in nodes {
        world.update(node, |cluster| cluster.set_room(Room { used, free }));
    }
    world.run_ms(2_000);
}

/// Four nodes in one zone, each with three quarters of 400 MiB.
fn cluster(free: [u64; 2]) -> World {
    let all: &[usize] = &[0, 1, 2, 3];
    let mut world = World::new(0, &[all; 4]);
    for &node in all {
        world.nodes[node].settings.zone = String::from("a");
        world.start(node);
    }
    world.run_ms(3_000);
    settle(&mut world);
    measure(&mut world, all, [300, 60], free);
    world
}

fn remove() -> Command {
    Command::Remove(String::from("n3"))
}

fn warnings(world: &mut World, command: &Command) -> String {
    plan(world, 0, command).unwrap().warnings.join("; ")
}

#[test]
fn a_removal_and_a_higher_factor_are_refused_if_the_data_cannot_fit() {
    for command in [remove(), Command::SetReplicas(4)] {
        let mut world = cluster([90, 100]);
        assert_eq!(refused(&mut world, 0, command.clone()), CODE_NO_ROOM);
        measure(&mut world, &[0, 2, 3], [300, 60], [200, 100]);
        let expected = "n1 needs about 100 MiB of disk space and has 90 MiB";
        assert_eq!(warnings(&mut world, &command), expected);
        measure(&mut world, &[1], [300, 60], [200, 15]);
        assert_eq!(
            warnings(&mut world, &command),
            "n1 needs about 20 MiB of memory and has 15 MiB"
        );
        measure(&mut world, &[1], [300, 60], [200, 0]);
        assert_eq!(refused(&mut world, 0, command.clone()), CODE_NO_ROOM);
        measure(&mut world, &[1], [300, 60], [200, 100]);
        assert!(run(&mut world, 0, command).unwrap().warnings.is_empty());
    }
}

#[test]
fn a_dead_member_is_removed_with_a_warning() {
    let mut world = cluster([0, 100]);
    world.kill(3);
    world.run_ms(1_000);
    for command in [remove(), Command::ForceRemove(vec![String::from("n3")])] {
        let warnings = warnings(&mut world, &command);
        assert!(warnings.contains("n2 needs about 100 MiB of disk space"), "{warnings}");
    }
}

#[test]
fn a_new_site_needs_room_for_every_copy() {
    let mut world = cluster([0, 0]);
    let node = world.add(settings(4, &[0]));
    world.nodes[node].settings.zone = qualified_zone("us", "a");
    world.start(node);
    world.run_ms(6_000);
    report(&mut world, [node]);
    let command = Command::SetSiteReplicas { site: String::from("us"), replicas: 1 };
    assert!(warnings(&mut world, &command).contains("memory of n4 are unknown"));
    measure(&mut world, &[node], [0, 0], [390, 100]);
    assert_eq!(refused(&mut world, 0, command.clone()), CODE_NO_ROOM);
    measure(&mut world, &[node], [0, 0], [410, 100]);
    assert!(!warnings(&mut world, &command).contains("n4"));
}

#[test]
fn the_status_warns_of_a_replacement_that_is_too_small() {
    let mut world = cluster([0, 0]);
    world.kill(3);
    let node = world.add(settings(4, &[0]));
    world.nodes[node].settings.name = String::from("n3");
    world.nodes[node].settings.zone = String::from("a");
    world.nodes[node].options.replace = true;
    world.start(node);
    world.run_ms(70_000);
    measure(&mut world, &[node], [0, 0], [200, 100]);
    let expected = "n3 needs about 300 MiB of disk space and has 200 MiB";
    assert_eq!(status(&mut world, node).shortages, [expected]);
    measure(&mut world, &[node], [0, 0], [400, 100]);
    assert!(status(&mut world, node).shortages.is_empty());
}
