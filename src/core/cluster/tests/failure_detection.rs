//! Failure detection: how fast joins and deaths spread, what that costs, and that there are no
//! false positives. `PEERAGE_FULL=1` runs up to 500 nodes, and ten for 24 virtual hours. That takes
//! about 40 minutes.

use rand::RngExt;

use super::world::{World, settings};
use crate::causality::NodeId;
use crate::cluster::{Health, Member};
use crate::fuzz::is_full;

/// A cluster that has been running for a while.
fn running_cluster(seed: u64, count: usize) -> World {
    let mut world = World::running(seed, count);
    for node in 0..count {
        world.start(node);
    }
    world.run_ms(3_000);
    for node in 0..count {
        assert!((0..count).all(|other| world.reaches(node, other)), "{}", world.describe());
    }
    world
}

/// The 99th percentile, or the maximum of fewer than 100 samples.
fn p99(mut all: Vec<u64>) -> u64 {
    all.sort_unstable();
    all[(all.len() * 99).div_ceil(100) - 1]
}

#[test]
fn all_members_know_a_join_within_three_seconds_though_messages_are_lost() {
    let (count, rounds) = if is_full() { (100, 10) } else { (20, 2) };
    let mut times = Vec::new();
    for seed in 0..rounds {
        let mut world = running_cluster(seed, count);
        world.loss_percent = 5;
        let late = world.add(settings(count, &[0]));
        world.start(late);
        let id = world.id(late);
        let knows = |world: &World, node| world.layout(node).unwrap().roles.contains_key(&id);
        while !(0..count).any(|node| knows(&world, node)) {
            world.run_ms(10);
        }
        let taken_in = world.now_ms();
        while !(0..count).all(|node| knows(&world, node)) {
            world.run_ms(10);
        }
        times.push(world.now_ms() - taken_in);
    }
    println!("{count} nodes, 5 % loss: a join is known to all within {} ms", p99(times.clone()));
    assert!(p99(times) <= 3_000);
}

#[test]
fn a_dead_machine_is_routed_around_suspected_and_down_in_time() {
    let (count, rounds) = if is_full() { (100, 20) } else { (12, 2) };
    let [mut unreached, mut suspected, mut down] = [const { Vec::new() }; 3];
    for seed in 0..rounds {
        let mut world = running_cluster(seed, count);
        world.run_ms(seed * 37);
        let died = world.now_ms();
        world.vanish(1);
        world.run_ms(25_000);
        let first = |node: usize, is_seen: fn(&Member) -> bool| {
            let mut seen = world.nodes[node].seen.iter().filter(|(at, ..)| *at >= died);
            let first = seen.find(|(_, other, member)| *other == world.id(1) && is_seen(member));
            first.expect("everybody notices it").0 - died
        };
        for node in (0..count).filter(|&node| node != 1) {
            unreached.push(first(node, |member| !member.reachable));
            suspected.push(first(node, |member| member.health != Health::Alive));
            down.push(first(node, |member| member.health == Health::Down));
        }
    }
    let times = [unreached, suspected, down].map(p99);
    println!("{count} nodes: unreachable, suspect and down after {times:?} ms (p99)");
    assert!(times[0] <= 1_500);
    assert!(times[1] <= 8_000);
    assert!(times[2] <= 20_000);
}

/// One node in ten pauses repeatedly for up to ten seconds. It is not declared down, and the
/// messages that it misses do not make it declare others down.
#[test]
fn a_slow_node_is_never_marked_down_and_marks_no_other_down() {
    let minutes = if is_full() { 24 * 60 } else { 4 };
    let mut world = running_cluster(7, 10);
    let mut pauses = 0;
    let end = world.now_ms() + minutes * 60_000;
    while world.now_ms() < end {
        let pause_ms = world.rng.random_range(100..=10_000);
        world.freeze(3, pause_ms);
        pauses += 1;
        let calm_ms = world.rng.random_range(1_000..=30_000);
        world.run_ms(pause_ms + calm_ms);
    }
    let is_down = |(_, _, member): &&(u64, NodeId, Member)| member.health == Health::Down;
    for (index, node) in world.nodes.iter().enumerate() {
        assert_eq!(node.seen.iter().find(is_down), None, "by n{index}");
    }
    let is_suspect = |(_, _, member): &&(u64, NodeId, Member)| member.health == Health::Suspect;
    let suspected = world.nodes[0].seen.iter().filter(is_suspect).count();
    println!("{minutes} minutes, {pauses} pauses: suspected {suspected} times, never down");
    assert!(suspected > 0, "a pause of ten seconds is noticed");
}

#[test]
fn an_idle_cluster_sends_little() {
    let sizes: &[usize] = if is_full() { &[5, 50, 500] } else { &[5, 20] };
    let mut last = None;
    for &count in sizes {
        let mut world = running_cluster(1, count);
        world.run_ms(5_000);
        let before: u64 = world.nodes.iter().map(|node| node.sent_bytes).sum();
        world.run_ms(10_000);
        let after: u64 = world.nodes.iter().map(|node| node.sent_bytes).sum();
        let each = (after - before) / count as u64 / 10;
        println!("{count} nodes: {each} bytes per node and second");
        assert!(count > 50 || each <= 32 * 1_024);
        if let Some((fewer, less)) = last {
            assert!(each * fewer <= less * count as u64, "at most linear");
        }
        last = Some((count as u64, each));
    }
}

#[test]
fn idle_sites_send_little_to_each_other() {
    let count = if is_full() { 50 } else { 4 };
    let mut world = World::running_in(1, count, &["eu", "us", "ap"]);
    (0..3 * count).for_each(|node| world.start(node));
    world.run_ms(8_000);
    assert!((0..3 * count).all(|other| world.reaches(0, other)), "{}", world.describe());
    let sent = |world: &World| {
        let sums = world.nodes.iter().map(|node| (node.sent_bytes, node.sent_abroad_bytes));
        sums.fold((0, 0), |sum, node| (sum.0 + node.0, sum.1 + node.1))
    };
    let before = sent(&world);
    world.run_ms(10_000);
    let after = sent(&world);
    let [all, abroad] = [after.0 - before.0, after.1 - before.1].map(|it| it / (30 * count as u64));
    println!("3 sites of {count}: {all} bytes per node and second, {abroad} of them between sites");
    assert!((1..=32 * 1_024).contains(&abroad), "{abroad}");
}

/// A node that is partitioned from one peer is neither suspected nor down, because others hear it.
#[test]
fn one_broken_link_marks_no_node_down() {
    let mut world = running_cluster(3, 5);
    world.cut(0, 1);
    world.run_ms(90_000);
    assert!(!world.reaches(0, 1));
    assert_eq!(world.view(0).members[&world.id(1)].health, Health::Alive);
    assert_eq!(world.view(2).members[&world.id(1)].health, Health::Alive);
}

#[test]
fn a_node_that_was_marked_down_refutes_it() {
    let mut world = running_cluster(4, 5);
    for other in [0, 1, 2] {
        world.cut(other, 3);
        world.cut(other, 4);
    }
    world.run_ms(40_000);
    let health = |world: &World, by: usize, node: usize| {
        let id = world.id(node);
        world.view(by).members[&id].health
    };
    assert_eq!(health(&world, 0, 3), Health::Down);
    assert_eq!(health(&world, 0, 1), Health::Alive);
    world.heal();
    world.run_ms(5_000);
    for by in 0..5 {
        for node in (0..5).filter(|&node| node != by) {
            assert_eq!(health(&world, by, node), Health::Alive, "n{node} by n{by}");
        }
    }
}

#[test]
fn a_stopped_node_is_left_until_it_restarts() {
    let mut world = running_cluster(5, 5);
    world.tell_to_stop(4);
    world.run_ms(100);
    world.kill(4);
    world.run_ms(60_000);
    let id = world.id(4);
    for by in 0..4 {
        assert_eq!(world.view(by).members[&id].health, Health::Left);
    }
    world.start(4);
    world.run_ms(2_000);
    for by in 0..4 {
        assert_eq!(world.view(by).members[&id].health, Health::Alive);
    }
}
