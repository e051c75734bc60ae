//! Primary-secondary clusters that a majority of a peer list bootstraps.

use rand::RngExt;

use super::world::{World, addr};
use crate::api::Mode;
use crate::fuzz::scaled;

/// Nodes that share one peer list; none of them is started.
pub(super) fn listed(seed: u64, count: usize) -> World {
    let mut world = World::new(seed, &vec![&[][..]; count]);
    for (index, node) in world.nodes.iter_mut().enumerate() {
        let others = (0..count).filter(|&other| other != index);
        node.settings.seeds = others.clone().map(addr).collect();
        node.options.peer_names = others.map(|other| format!("n{other}")).collect();
        node.options.mode = Some(Mode::PrimarySecondary);
    }
    world
}

fn assert_all_join(world: &mut World, seed: u64) {
    for _ in 0..60 {
        if !world.has_converged() {
            world.run_ms(1_000);
        }
    }
    let are_up = (0..world.nodes.len()).all(|node| world.is_up(node));
    let is_one = are_up && world.has_converged() && world.clusters() == 1;
    assert!(is_one, "seed {seed} {}", world.describe());
}

fn has_accepted(world: &mut World, node: usize) -> bool {
    let mut accepted = false;
    world.update(node, |cluster| accepted = cluster.consensus.acceptor().accepted.is_some());
    accepted
}

#[test]
fn a_majority_bootstraps_and_the_others_join() {
    for count in 2..=7 {
        let mut world = listed(1, count);
        for node in 0..count {
            world.start(node);
            world.run_ms(3_000);
            assert_eq!(world.layout(0).is_some(), node >= count / 2, "{}", world.describe());
        }
        assert_all_join(&mut world, 1);
    }
}

#[test]
fn a_node_without_the_list_or_at_another_address_makes_no_majority() {
    for has_list in [false, true] {
        let mut world = listed(1, 3);
        if has_list {
            world.nodes[1].settings.cluster_addr = addr(9);
        } else {
            world.nodes[1].options.peer_names.clear();
            world.nodes[1].settings.seeds = vec![addr(0)];
        }
        (0..2).for_each(|node| world.start(node));
        world.run_ms(20_000);
        assert_eq!(world.clusters(), 0, "{}", world.describe());
    }
}

#[test]
fn a_founder_whose_bootstrap_was_overtaken_joins_the_winner() {
    let mut world = listed(1, 3);
    world.delay_us_max = 100_000;
    (0..2).for_each(|node| world.start(node));
    let first = (0..10_000).find_map(|_| {
        world.run_ms(1);
        (0..2).find(|&node| has_accepted(&mut world, node))
    });
    let first = first.expect("a bootstrap begins");
    world.cut(0, 1);
    world.cut(first, 2);
    world.start(2);
    world.run_ms(15_000);
    assert!(world.layout(2).is_some() && has_accepted(&mut world, first), "{}", world.describe());
    world.heal();
    assert_all_join(&mut world, 1);
}

#[test]
fn shifting_majorities_and_crashes_form_one_cluster() {
    for seed in 0..scaled(6, 60) {
        let count = 3 + usize::try_from(seed % 3).unwrap();
        let mut world = listed(seed, count);
        world.delay_us_max = world.rng.random_range(500..400_000);
        world.sync_us_max = world.rng.random_range(500..200_000);
        (0..count).for_each(|node| world.start(node));
        for _ in 0..8 {
            let sides: Vec<bool> = (0..count).map(|_| world.rng.random()).collect();
            for one in 0..count {
                for other in (0..one).filter(|&other| sides[one] != sides[other]) {
                    world.cut(one, other);
                }
            }
            let pause_ms = world.rng.random_range(100..4_000);
            world.run_ms(pause_ms);
            let crashed = world.rng.random_range(0..2 * count);
            if crashed < count {
                world.kill(crashed);
                world.start(crashed);
                world.run_ms(1);
            }
            world.heal();
        }
        (world.delay_us_max, world.sync_us_max) = (5_000, 5_000);
        assert_all_join(&mut world, seed);
    }
}

#[test]
fn a_majority_does_not_bootstrap_while_another_peer_speaks_another_protocol() {
    let mut world = listed(1, 3);
    (0..2).for_each(|node| world.start(node));
    world.run_ms(0);
    world.refuse_protocol(1, addr(2));
    world.run_ms(20_000);
    assert_eq!(world.clusters(), 0);
    assert!(world.view(1).status_line().contains("another peer protocol"), "{}", world.describe());
    world.start(2);
    assert_all_join(&mut world, 1);
}
