//! Which node is the stray when two clusters meet, and what it refuses.

use super::peer_lists::listed;
use super::world::{World, addr, settings};
use crate::cluster::{Options, RefusedRequests};

fn start(world: &mut World, node: usize, is_empty: bool) {
    world.start(node);
    world.run_ms(0);
    world.update(node, |cluster| cluster.set_empty(is_empty));
}

fn strays(world: &World) -> Vec<usize> {
    (0..world.nodes.len()).filter(|&node| world.view(node).stray_remedy().is_some()).collect()
}

#[test]
fn a_wiped_member_takes_writes_only_if_it_had_data_long_before_it_was_found() {
    for (is_written, found_after_ms, expected) in [
        (false, 10_000, Some(RefusedRequests::All)),
        (true, 500, Some(RefusedRequests::Writes)),
        (true, 10_000, None),
    ] {
        let mut world = World::running(1, 2);
        world.wipe(0);
        start(&mut world, 0, true);
        world.update(0, |cluster| cluster.set_empty(!is_written));
        world.run_ms(found_after_ms);
        start(&mut world, 1, true);
        world.run_ms(3_000);
        // The verdict outlasts the evidence, and no newcomer joins the stray.
        world.cut(0, 1);
        let newcomer = world.add(settings(2, &[0]));
        world.start(newcomer);
        world.run_ms(20_000);
        assert_eq!((strays(&world), world.layout(newcomer)), (vec![0], None));
        world.update(0, |cluster| assert_eq!(cluster.refused_requests(), expected));
    }
}

#[test]
fn a_stray_does_no_harm_to_the_cluster_that_it_calls() {
    for (members, is_empty, is_seed) in [(1, true, false), (1, false, true), (3, true, true)] {
        let mut world = World::running(1, members);
        let stray = world.add(settings(members, &[]));
        world.nodes[stray].settings.name = String::from("n0");
        world.start(stray);
        world.run_ms(100);
        world.kill(stray);
        world.nodes[stray].settings.seeds = vec![addr(0)];
        world.nodes[0].settings.seeds.extend(is_seed.then(|| addr(stray)));
        (0..members).for_each(|node| start(&mut world, node, is_empty));
        start(&mut world, stray, true);
        world.run_ms(20_000);
        assert_eq!(strays(&world), [stray], "{}", world.describe());
    }
}

#[test]
fn a_lone_node_that_is_only_the_seed_of_a_cluster_is_a_stray_only_while_empty() {
    for is_empty in [false, true] {
        let mut world = World::running(1, 2);
        let lone = world.add(settings(2, &[]));
        for node in 0..2 {
            world.nodes[node].settings.seeds = vec![addr(lone)];
        }
        (0..3).for_each(|node| start(&mut world, node, is_empty));
        world.run_ms(20_000);
        assert_eq!(strays(&world), is_empty.then_some(lone).as_slice());
    }
}

#[test]
fn a_late_peer_with_other_data_keeps_it_and_says_so() {
    let mut world = listed(1, 3);
    (0..2).for_each(|node| world.start(node));
    world.run_ms(5_000);
    world.nodes[2].settings.seeds.clear();
    world.nodes[2].options = Options::default();
    start(&mut world, 2, false);
    world.run_ms(5_000);
    assert_eq!(strays(&world), [2]);
    assert!(world.view(2).status_line().contains("keeps its data"));
}
