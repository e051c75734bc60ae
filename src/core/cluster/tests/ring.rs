//! Ring changes in the control plane alone: the order of their links, commands and refusals. The
//! tests stand in for the shards by reporting when they like.

use std::sync::Arc;

use super::membership::bootstrapped;
use super::world::{World, settings};
use crate::cluster::journal::CHAIN_LINKS_MAX;
use crate::cluster::layout::chain::Chain;
use crate::cluster::ring::{self, Command, Obstacle, Plan, ShardReport, Stage, Status};
use crate::cluster::{Layout, Phase, Refusal, Settings};

fn name(name: &str) -> String {
    name.to_owned()
}

pub(super) fn plan(world: &mut World, node: usize, command: &Command) -> Result<Plan, Refusal> {
    let mut result = None;
    world.update(node, |cluster| result = Some(cluster.plan(command)));
    result.unwrap()
}

pub(super) fn run(world: &mut World, node: usize, command: Command) -> Result<Plan, Refusal> {
    world.update(node, |cluster| cluster.submit(7, command, 5_000));
    world.run_ms(2_000);
    let mut outcomes = Vec::new();
    world.update(node, |cluster| outcomes = cluster.take_outcomes());
    assert_eq!(outcomes.len(), 1, "{}", world.describe());
    outcomes.remove(0).1
}

/// The code with which a command is refused. Checks that only the epoch changed.
pub(super) fn refused(world: &mut World, node: usize, command: Command) -> String {
    let contents = |world: &World| {
        world.layout(node).map(|it| Layout { epoch: 0, previous: [0; 32], ..Layout::clone(it) })
    };
    let before = contents(world);
    let refusal = run(world, node, command).unwrap_err();
    assert_eq!(contents(world), before);
    refusal.code
}

pub(super) fn status(world: &mut World, node: usize) -> Status {
    let mut status = None;
    world.update(node, |cluster| status = cluster.ring_status());
    status.unwrap()
}

fn stage(world: &World) -> Option<Stage> {
    world.layout(0).unwrap().stage()
}

/// These nodes report that they have done their part in their current ring epoch.
pub(super) fn report(world: &mut World, nodes: impl IntoIterator<Item = usize>) {
    for node in nodes {
        if let Some(layout) = world.layout(node).filter(|_| world.is_up(node)) {
            let report = ShardReport { epoch: layout.ring_epoch(), ..ShardReport::default() };
            world.update(node, |cluster| cluster.on_shard_report(report));
        }
    }
    world.run_ms(3_000);
}

pub(super) fn settle(world: &mut World) {
    for _ in 0..6 {
        report(world, 0..world.nodes.len());
    }
    assert!(status(world, 0).is_settled, "{:?}", status(world, 0));
}

pub(super) fn join(world: &mut World, number: usize, auto_join: bool) -> usize {
    let node = world.add(settings(number, &[0]));
    world.nodes[node].options.auto_join = auto_join;
    world.start(node);
    world.run_ms(6_000);
    node
}

pub(super) fn refusal_of(world: &World, node: usize) -> &str {
    let Phase::Refused(text) = &world.view(node).phase else { panic!("{}", world.describe()) };
    text
}

#[test]
fn a_join_moves_only_when_the_newcomer_has_its_data_and_later_joins_queue() {
    let mut world = bootstrapped(3);
    let first = join(&mut world, 3, true);
    report(&mut world, 0..3);
    assert_eq!((stage(&world), world.owned(first)), (Some(Stage::Joint), 0));
    let second = join(&mut world, 4, true);
    let seen = status(&mut world, 1);
    assert_eq!(seen.queued, ["n4 joins"]);
    assert_eq!(seen.change.map(|it| (it.what, it.done)), Some((name("n3 joins"), 0)));
    report(&mut world, [first]);
    assert_eq!(stage(&world), Some(Stage::Moved));
    report(&mut world, [first, second, 1, 2]);
    assert_eq!(stage(&world), Some(Stage::Moved), "n0, of the same zone, has not handed over");
    settle(&mut world);
    assert!(world.owned(first) > 0 && world.owned(second) > 0);
}

#[test]
fn a_moved_change_continues_when_queued_ones_are_cancelled() {
    let mut world = bootstrapped(3);
    let first = join(&mut world, 3, true);
    let second = join(&mut world, 4, true);
    report(&mut world, 0..5);
    assert_eq!(run(&mut world, 0, Command::Cancel).unwrap().summary, "cancel: n4 joins");
    settle(&mut world);
    assert!(world.owned(first) > 0 && world.owned(second) == 0);
}

#[test]
fn a_change_survives_the_restart_of_every_node_in_either_stage() {
    let mut world = bootstrapped(4);
    run(&mut world, 0, Command::Remove(name("n3"))).unwrap();
    for expected in [Stage::Joint, Stage::Moved] {
        (0..4).for_each(|node| world.kill(node));
        (0..4).for_each(|node| world.start(node));
        world.run_ms(4_000);
        assert_eq!(stage(&world), Some(expected));
        report(&mut world, 0..4);
    }
    let layout = world.layout(0).unwrap();
    assert_eq!((layout.roles.len(), layout.voters.len(), layout.stage()), (3, 3, None));
    assert!(refusal_of(&world, 3).starts_with("removed"));
}

#[test]
fn a_removed_node_does_not_start_again_even_if_no_member_answers() {
    let mut world = bootstrapped(4);
    run(&mut world, 0, Command::Remove(name("n3"))).unwrap();
    settle(&mut world);
    let last = world.layout(0).unwrap().clone();
    (0..4).for_each(|node| world.kill(node));
    world.store_layout(3, &last);
    world.start(3);
    world.run_ms(1);
    assert!(refusal_of(&world, 3).starts_with("removed"));
}

#[test]
fn a_forced_removal_counts_members_that_are_already_gone() {
    for (replicas, removes_first) in [(3, true), (3, false), (2, true)] {
        let mut world = bootstrapped(7);
        run(&mut world, 0, Command::SetReplicas(replicas)).unwrap();
        settle(&mut world);
        // Two members that share a partition, neither of which is the one that is asked.
        let table = world.layout(0).unwrap().table.clone();
        let set = table.iter().find(|set| !set.contains(&world.id(0))).unwrap();
        let pair = [set[0], set[1]];
        let [first, second] = pair.map(|id| (0..7).find(|&node| world.id(node) == id).unwrap());
        let shared = table.iter().filter(|set| pair.iter().all(|id| set.contains(id))).count();
        world.kill(first);
        world.kill(second);
        world.run_ms(1_000);
        if removes_first {
            run(&mut world, 0, Command::Remove(format!("n{first}"))).unwrap();
        }
        let plan = run(&mut world, 0, Command::ForceRemove(vec![format!("n{second}")])).unwrap();
        let counted = [plan.partitions_lost, plan.partitions_at_risk].map(usize::from);
        assert_eq!(counted, if replicas == 2 { [shared, 0] } else { [0, shared] });
        assert!(plan.warnings.iter().any(|it| it.contains(&format!("count on n{first}:"))));
        let layout = world.layout(0).unwrap();
        assert!(layout.table.iter().all(|set| set.iter().any(|id| !pair.contains(id))));
    }
}

#[test]
fn a_change_names_the_member_that_is_full_or_does_not_report() {
    let mut world = bootstrapped(3);
    let newcomer = join(&mut world, 3, true);
    report(&mut world, 0..3);
    world.run_ms(10_000);
    let waits_for = status(&mut world, 0).waits_for;
    assert!(waits_for[0].starts_with("n3 has not confirmed"), "{waits_for:?}");
    let epoch = world.layout(0).unwrap().ring_epoch();
    for (obstacle, expected) in [
        (Obstacle::DiskFull, Some("n3 has a full disk")),
        (Obstacle::MemoryFull, Some("n3 has used up its memory budget")),
        (Obstacle::None, None),
    ] {
        let report = ShardReport { epoch, pending: 1, obstacle, ..ShardReport::default() };
        world.update(newcomer, |cluster| cluster.on_shard_report(report));
        world.run_ms(2_000);
        let waits_for = status(&mut world, 0).waits_for;
        let causes: Vec<&str> = waits_for.iter().filter_map(|it| it.split(';').next()).collect();
        assert_eq!(causes, expected.as_slice());
    }
}

#[test]
fn a_restarted_member_is_no_copy_until_it_reports_that_it_has_caught_up() {
    let mut world = bootstrapped(3);
    settle(&mut world);
    world.kill(2);
    world.start(2);
    for (obstacle, copies) in [(None, 2), (Some(Obstacle::Behind), 2), (Some(Obstacle::None), 3)] {
        if let Some(obstacle) = obstacle {
            let report = ShardReport { obstacle, ..ShardReport::default() };
            world.update(2, |cluster| cluster.on_shard_report(report));
        }
        world.run_ms(3_000);
        for node in [0, 2] {
            let status = status(&mut world, node);
            assert_eq!((status.copies, status.is_settled), (copies, copies == 3), "{status:?}");
            assert!(status.not_serving.is_empty());
        }
    }
}

#[test]
fn a_member_that_another_finds_lagging_is_no_copy() {
    use crate::cluster::ring::Lag;
    let mut world = bootstrapped(3);
    settle(&mut world);
    let mut member = None;
    world.update(1, |cluster| member = Some(cluster.cx.me));
    for (lag, expected) in
        [(Lag::Repairing, (2, false)), (Lag::Full, (2, true)), (Lag::Unreachable, (3, true))]
    {
        let report = ShardReport { lagging: [(member.unwrap(), lag)].into(), ..Default::default() };
        world.update(2, |cluster| cluster.on_shard_report(report));
        world.run_ms(3_000);
        let status = status(&mut world, 0);
        assert_eq!((status.copies, status.is_settled), expected, "{lag:?}");
    }
}

#[test]
fn a_node_without_auto_join_waits_for_add_and_again_after_cancel() {
    let mut world = bootstrapped(3);
    let node = join(&mut world, 3, false);
    settle(&mut world);
    assert_eq!(world.owned(node), 0);
    let planned = plan(&mut world, 0, &Command::Add(name("n3"))).unwrap();
    assert!(status(&mut world, 0).is_settled, "a dry run changes nothing");
    assert_eq!(run(&mut world, 0, Command::Add(name("n3"))).as_ref(), Ok(&planned));
    run(&mut world, 1, Command::Cancel).unwrap();
    settle(&mut world);
    assert_eq!(world.owned(node), 0);
    run(&mut world, 2, Command::Add(name("n3"))).unwrap();
    settle(&mut world);
    assert_eq!(world.owned(node), usize::from(planned.members[3].after));
}

#[test]
fn bad_commands_are_refused_and_change_nothing() {
    let mut world = bootstrapped(4);
    assert_eq!(refused(&mut world, 0, Command::Remove(name("n9"))), ring::CODE_UNKNOWN_MEMBER);
    assert_eq!(refused(&mut world, 0, Command::SetReplicas(8)), ring::CODE_BAD_REPLICAS);
    assert_eq!(refused(&mut world, 0, Command::Cancel), ring::CODE_CANNOT_CANCEL);
    let force = Command::ForceRemove(vec![name("n1")]);
    assert_eq!(refused(&mut world, 0, force), ring::CODE_MEMBER_ALIVE);
    run(&mut world, 0, Command::Remove(name("n3"))).unwrap();
    world.run_ms(2_000);
    for second in [Command::Remove(name("n2")), Command::SetReplicas(2)] {
        assert_eq!(refused(&mut world, 1, second), ring::CODE_CHANGE_RUNNING);
    }
    report(&mut world, 0..4);
    assert_eq!(refused(&mut world, 0, Command::Cancel), ring::CODE_CANNOT_CANCEL);
    assert_eq!(refused(&mut bootstrapped(1), 0, Command::Remove(name("n0"))), ring::CODE_LAST_COPY);
}

#[test]
fn one_of_two_simultaneous_commands_is_refused() {
    let mut world = bootstrapped(5);
    for node in [0, 1] {
        let command = Command::Remove(format!("n{}", node + 3));
        world.update(node, |cluster| cluster.submit(1, command, 10_000));
    }
    world.run_ms(5_000);
    let mut codes = Vec::new();
    for node in [0, 1] {
        world.update(node, |cluster| codes.push(cluster.take_outcomes().remove(0).1.err()));
    }
    let codes: Vec<String> = codes.into_iter().flatten().map(|refusal| refusal.code).collect();
    assert_eq!(codes, [ring::CODE_CHANGE_RUNNING]);
}

#[test]
fn the_only_copy_is_not_given_up_without_force() {
    let mut world = bootstrapped(3);
    run(&mut world, 0, Command::SetReplicas(1)).unwrap();
    settle(&mut world);
    let owned = world.owned(2);
    world.kill(2);
    world.run_ms(1_000);
    assert_eq!(refused(&mut world, 0, Command::Remove(name("n2"))), ring::CODE_LAST_COPY);
    let plan = run(&mut world, 0, Command::ForceRemove(vec![name("n2")])).unwrap();
    assert_eq!(usize::from(plan.partitions_lost), owned);
    settle(&mut world);
    assert_eq!(world.owned(0) + world.owned(1), 16);
}

#[test]
fn a_dead_node_is_not_removed_while_a_rebuild_needs_it() {
    let mut world = bootstrapped(3);
    let layout = world.layout(0).unwrap();
    let (epoch, rebuilding) = (layout.ring_epoch(), layout.partition_ids().take(1).collect());
    let damaged = ShardReport { epoch, rebuilding, ..ShardReport::default() };
    world.update(1, |cluster| cluster.on_shard_report(damaged));
    world.kill(2);
    world.run_ms(3_000);
    assert_eq!(refused(&mut world, 0, Command::Remove(name("n2"))), ring::CODE_LAST_COPY);
    let forced = plan(&mut world, 0, &Command::ForceRemove(vec![name("n2")])).unwrap();
    assert_eq!(forced.partitions_at_risk, 1);
    report(&mut world, [1]);
    run(&mut world, 0, Command::Remove(name("n2"))).unwrap();
}

#[test]
fn a_dead_node_is_not_removed_before_a_restarted_replica_has_reported() {
    let mut world = bootstrapped(3);
    report(&mut world, 0..3);
    world.kill(2);
    world.kill(1);
    world.start(1);
    world.run_ms(10_000);
    let removal = Command::Remove(name("n2"));
    assert_eq!(plan(&mut world, 0, &removal).unwrap_err().code, ring::CODE_NO_CLUSTER);
    report(&mut world, [1]);
    run(&mut world, 0, removal).unwrap();
}

#[test]
fn a_change_that_waits_for_a_dead_node_says_so_and_goes_on_once_it_is_removed() {
    let mut world = bootstrapped(4);
    let newcomer = join(&mut world, 4, true);
    world.kill(newcomer);
    report(&mut world, 0..4);
    let waits_for = status(&mut world, 0).waits_for;
    assert!(waits_for.len() == 1 && waits_for[0].contains("cluster remove n4"), "{waits_for:?}");
    run(&mut world, 0, Command::Remove(name("n4"))).unwrap();
    assert!(!world.layout(0).unwrap().voters.contains(&world.id(newcomer)));
    settle(&mut world);
    assert_eq!(world.layout(0).unwrap().roles.len(), 4);
}

#[test]
fn a_node_that_was_removed_before_it_heard_of_its_admission_is_not_admitted_again() {
    let mut world = bootstrapped(3);
    let newcomer = world.add(settings(3, &[0]));
    // No ring change follows, so the short chain of tests keeps the admission.
    world.nodes[newcomer].options.auto_join = false;
    world.start(newcomer);
    world.run_ms(1_500);
    world.kill(newcomer);
    world.run_ms(4_000);
    run(&mut world, 0, Command::Remove(name("n3"))).unwrap();
    world.start(newcomer);
    world.run_ms(6_000);
    assert!(refusal_of(&world, newcomer).contains("removed while it was joining"));
    assert_eq!(world.layout(0).unwrap().roles.len(), 3);
}

#[test]
fn a_lost_majority_needs_force_and_all_of_its_names() {
    let mut world = bootstrapped(3);
    world.kill(1);
    world.kill(2);
    world.run_ms(1_000);
    let one = Command::ForceRemove(vec![name("n1")]);
    assert_eq!(refused(&mut world, 0, one), ring::CODE_MEMBER_DOWN);
    assert_eq!(refused(&mut world, 0, Command::Remove(name("n1"))), ring::CODE_NO_MAJORITY);
    let plan = run(&mut world, 0, Command::ForceRemove(vec![name("n1"), name("n2")])).unwrap();
    assert_eq!((plan.partitions_lost, plan.partitions_at_risk, plan.copies), (0, 16, 1));
    settle(&mut world);
    assert_eq!(world.layout(0).unwrap().voters, [world.id(0)]);
}

#[test]
fn a_restored_node_skips_a_gap_although_every_member_that_it_knew_is_gone() {
    let mut world = bootstrapped(2);
    let old = world.layout(0).unwrap().epoch;
    world.back_up(0);
    for number in 2..4 {
        join(&mut world, number, true);
        settle(&mut world);
    }
    run(&mut world, 0, Command::Remove(name("n1"))).unwrap();
    settle(&mut world);
    assert!(!world.is_up(1) && world.layout(0).unwrap().epoch > old + CHAIN_LINKS_MAX);
    world.kill(0);
    world.restore(0);
    world.nodes[0].notices.clear();
    world.start(0);
    world.run_ms(6_000);
    world.assert_converged();
    assert!(world.reaches(0, 2) && world.reaches(0, 3), "{}", world.describe());
    // The rebuild must cover the partitions of the current layout.
    let notices = &world.nodes[0].notices;
    let place = |text: &str| notices.iter().position(|it| it.contains(text)).unwrap();
    assert!(place("adopted layout") < place("Rebuilding"), "{notices:?}");
}

#[test]
fn no_node_skips_a_gap_to_a_layout_with_a_member_that_it_knows_is_removed() {
    let world = bootstrapped(3);
    let without = Arc::clone(world.layout(0).unwrap());
    let [removed, newcomer] = [3, 4].map(|number| settings(number, &[1]));
    let adding = |layout: &Layout, member: &Settings| {
        let mut next = layout.successor();
        next.roles.insert(member.node(), member.role());
        next
    };
    let with = adding(&without, &removed);
    let [forked, offered] = [&with, &*without].map(|layout| adding(layout, &newcomer));
    let chain = Chain::recovered(vec![Arc::new(with), Arc::clone(&without)]);
    assert!(!chain.may_skip_to(&forked, removed.node(), true));
    assert!(!chain.may_skip_to(&forked, newcomer.node(), true));
    assert!(chain.may_skip_to(&offered, newcomer.node(), false));
    // This chain has forgotten the removal, so a stranger needs evidence.
    let chain = Chain::recovered(vec![Arc::new(without.successor())]);
    assert!(!chain.may_skip_to(&forked, removed.node(), false));
    assert!(chain.may_skip_to(&offered, newcomer.node(), true));
    assert!(chain.may_skip_to(&offered, world.id(1), false));
}

#[test]
fn only_a_dead_member_is_replaced() {
    let mut world = bootstrapped(4);
    let replacement = |world: &mut World, number: usize, name: &str| {
        let node = world.add(settings(number, &[0]));
        world.nodes[node].settings.name = name.to_owned();
        world.nodes[node].options.replace = true;
        world.start(node);
        world.run_ms(20_000);
        node
    };
    for (number, name, code) in [(4, "n3", "member_alive"), (5, "n9", "unknown_member")] {
        let node = replacement(&mut world, number, name);
        assert!(refusal_of(&world, node).starts_with(code), "{}", world.describe());
    }
    report(&mut world, 0..4);
    let owned = world.owned(3);
    world.kill(3);
    let node = replacement(&mut world, 6, "n3");
    settle(&mut world);
    assert_eq!((world.owned(node), world.layout(0).unwrap().roles.len()), (owned, 4));
}

/// Node 3 asks to replace the dead n2, while n1 restarts and then rebuilds a partition.
fn waiting_replacement() -> World {
    let mut world = bootstrapped(3);
    report(&mut world, 0..3);
    world.kill(2);
    world.kill(1);
    world.start(1);
    let node = world.add(settings(3, &[0]));
    world.nodes[node].settings.name = name("n2");
    world.nodes[node].options.auto_replace = true;
    world.start(node);
    let assert_waits = |world: &mut World, ms, reason: &str| {
        world.run_ms(ms);
        let waits = matches!(&world.view(node).phase, Phase::Unborn(it) if it.contains(reason));
        assert!(waits, "{}", world.describe());
        assert!(!world.layout(0).unwrap().is_given_up(world.id(2)));
    };
    assert_waits(&mut world, 70_000, "n1 is starting");
    let layout = world.layout(0).unwrap();
    let (epoch, rebuilding) = (layout.ring_epoch(), layout.partition_ids().take(1).collect());
    let damaged = ShardReport { epoch, rebuilding, ..ShardReport::default() };
    world.update(1, |cluster| cluster.on_shard_report(damaged));
    assert_waits(&mut world, 10_000, "force-remove n2");
    world
}

#[test]
fn a_replacement_waits_until_no_rebuild_needs_the_dead_node() {
    let mut world = waiting_replacement();
    report(&mut world, [1]);
    world.run_ms(6_000);
    settle(&mut world);
    assert_eq!((world.owned(3), world.layout(0).unwrap().roles.len()), (16, 3));
}

#[test]
fn a_waiting_replacement_joins_after_a_forced_removal() {
    let mut world = waiting_replacement();
    run(&mut world, 0, Command::ForceRemove(vec![name("n2")])).unwrap();
    world.run_ms(3_000);
    assert!(refusal_of(&world, 3).contains("omit --replace"));
    world.start(3);
    world.run_ms(6_000);
    settle(&mut world);
    assert_eq!((world.owned(3), world.layout(0).unwrap().roles.len()), (16, 3));
}
