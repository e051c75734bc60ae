//! Seeds that are names, bootstraps that must wait, and members that move.

use super::world::{World, addr};

const NAME: &str = "peerage.example:7001";

/// Running nodes whose only seed is [`NAME`], which has not resolved yet.
fn named(seed: u64, count: usize) -> World {
    let mut world = World::new(seed, &vec![&[][..]; count]);
    for node in 0..count {
        world.nodes[node].settings.seeds = vec![NAME.to_owned()];
        world.start(node);
    }
    world.run_ms(0);
    (0..count).for_each(|node| resolve(&mut world, node, &[]));
    world
}

fn resolve(world: &mut World, node: usize, to: &[usize]) {
    let addrs = to.iter().map(|&other| addr(other)).collect();
    world.update(node, |cluster| cluster.set_seed_addresses(NAME, addrs));
}

fn assert_waits(world: &World, node: usize, text: &str) {
    assert!(world.is_up(node) && world.layout(node).is_none(), "{}", world.describe());
    assert!(world.view(node).status_line().contains(text), "{}", world.describe());
}

fn assert_founders(world: &World, count: usize) {
    world.assert_converged();
    let layout = world.layout(0).unwrap();
    assert_eq!((world.clusters(), layout.epoch, layout.roles.len()), (1, 1, count));
}

#[test]
fn every_address_of_a_name_is_a_seed_and_its_own_alone_makes_a_node_wait() {
    for seed in 0..5 {
        let mut world = named(seed, 3);
        world.run_ms(3_000);
        assert_waits(&world, 0, "has not resolved yet");
        (0..3).for_each(|node| resolve(&mut world, node, &[node]));
        world.run_ms(5_000);
        (0..3).for_each(|node| assert_waits(&world, node, "resolves only to this one"));
        (0..3).for_each(|node| resolve(&mut world, node, &[0, 1, 2, 3]));
        world.run_ms(5_000);
        assert_waits(&world, 0, &addr(3));
        (0..3).for_each(|node| resolve(&mut world, node, &[0, 1, 2]));
        world.run_ms(5_000);
        assert_founders(&world, 3);
    }
}

#[test]
fn an_address_family_in_which_nobody_answers_is_not_waited_for() {
    let mut world = named(1, 2);
    for node in 0..2 {
        let addrs = vec![addr(0), addr(1), String::from("[fd00::1]:7001")];
        world.update(node, |cluster| cluster.set_seed_addresses(NAME, addrs));
    }
    world.run_ms(5_000);
    assert_founders(&world, 2);
}

#[test]
fn one_node_that_expects_three_holds_up_the_bootstrap_of_two() {
    for (seed, strict) in [(0, 0), (1, 1), (2, 0), (3, 1)] {
        let mut world = World::new(seed, &[&[1], &[0], &[0]]);
        world.start(0);
        world.start(1);
        world.run_ms(0);
        world.update(strict, |cluster| cluster.cx.options.bootstrap_expect = Some(3));
        world.run_ms(8_000);
        assert_waits(&world, strict, "needs 3 nodes");
        assert_eq!(world.clusters(), 0);
        world.start(2);
        world.run_ms(8_000);
        assert_founders(&world, 3);
    }
}

#[test]
fn wiped_seeds_do_not_bootstrap_beside_a_living_member() {
    for seed in 0..5 {
        let mut world = World::new(seed, &[&[0, 1], &[0, 1], &[0, 1]]);
        (0..3).for_each(|node| world.start(node));
        world.run_ms(5_000);
        assert_founders(&world, 3);
        for node in 0..2 {
            world.kill(node);
        }
        world.run_ms(100);
        for node in 0..2 {
            world.wipe(node);
            world.start(node);
        }
        world.run_ms(5_000);
        // Not even when that member goes down.
        world.kill(2);
        world.run_ms(15_000);
        assert_eq!(world.clusters(), 1);
        (0..2).for_each(|node| assert_waits(&world, node, "--replace"));
    }
}

#[test]
fn the_latest_address_of_a_member_survives_a_restart() {
    let mut world = World::new(1, &[&[1], &[0]]);
    (0..2).for_each(|node| world.start(node));
    world.run_ms(5_000);
    // The second moves, and then the first: neither is where the layout or a seed says.
    for (node, moved_to) in [(1, 11), (0, 10)] {
        world.kill(node);
        world.run_ms(100);
        world.nodes[node].settings.cluster_addr = addr(moved_to);
        world.start(node);
        world.run_ms(5_000);
        assert!(world.reaches(0, 1) && world.reaches(1, 0), "after {node} moved");
    }
}
