//! Bucket changes: every change that a client waits for reaches the layout, despite competing
//! proposals.

use super::world::{World, settings};
use crate::api::{BucketChange, Consistency};
use crate::cluster::journal::CHAIN_LINKS_MAX;
use crate::fuzz::scaled;
use crate::hash::BucketId;

fn running_cluster(seed: u64, count: usize) -> World {
    let mut world = World::running(seed, count);
    (0..count).for_each(|node| world.start(node));
    world.run_ms(5_000);
    world
}

fn create(name: &str) -> BucketChange {
    BucketChange { name: name.to_owned(), creates: true, ..BucketChange::default() }
}

fn level_of(world: &World, node: usize, name: &str) -> Option<Consistency> {
    let layout = world.layout(node).expect("it is a member");
    Some(layout.buckets.policy(BucketId::named(name))?.level)
}

#[test]
fn members_that_change_buckets_at_once_lose_none_of_their_changes() {
    for seed in 0..scaled(4, 20) {
        let mut world = running_cluster(seed, 5);
        for node in 0..5 {
            world.change(node, create(&format!("b{node}")), 20_000);
            world.change(node, create("common"), 20_000);
        }
        world.add(settings(5, &[0]));
        world.start(5);
        world.run_ms(20_000);
        for node in 0..6 {
            for bucket in 0..5 {
                let found = level_of(&world, node, &format!("b{bucket}"));
                assert_eq!(found, Some(Consistency::Strict), "seed {seed}: {}", world.describe());
            }
            assert!(level_of(&world, node, "common").is_some());
        }
        let set =
            BucketChange { creates: false, level: Some(Consistency::All), ..create("common") };
        world.change(4, set, 5_000);
        world.run_ms(5_000);
        assert_eq!(level_of(&world, 0, "common"), Some(Consistency::All), "seed {seed}");
    }
}

#[test]
fn a_change_whose_client_timed_out_is_dropped() {
    let mut world = running_cluster(1, 3);
    world.cut(0, 1);
    world.cut(0, 2);
    world.run_ms(5_000);
    world.change(0, create("late"), 1_000);
    world.run_ms(3_000);
    world.heal();
    world.run_ms(20_000);
    assert_eq!(level_of(&world, 0, "late"), None);
    assert_eq!(world.layout(0).unwrap().epoch, world.layout(1).unwrap().epoch);
}

/// The node evicted its last durable layout for newer ones and appeared unjoined until one of those
/// was durable. It refused clients, and a batch that it coordinated crashed the process (random
/// seed 312).
#[test]
fn a_member_that_skips_a_gap_in_the_chain_always_has_a_layout() {
    for missed in [CHAIN_LINKS_MAX, CHAIN_LINKS_MAX + 8] {
        let mut world = running_cluster(1, 3);
        world.cut(0, 1);
        world.cut(0, 2);
        world.run_ms(5_000);
        for number in 0..missed {
            world.change(1, create(&format!("b{number}")), 5_000);
            world.run_ms(2_000);
        }
        let epoch = |world: &World, node| world.layout(node).expect("it is a member").epoch;
        assert_eq!(epoch(&world, 1), epoch(&world, 0) + missed);
        world.sync_us_max = 500_000;
        world.heal();
        let end = world.now_ms() + 60_000;
        while epoch(&world, 0) < epoch(&world, 1) {
            assert!(world.now_ms() < end, "{}", world.describe());
            world.run_ms(1);
        }
    }
}
