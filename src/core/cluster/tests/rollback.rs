//! Rollback detection: nodes whose disks were wiped or restored from a backup.

use super::membership::bootstrapped;
use super::ring::{refusal_of, report, run, status};
use super::world::{World, settings};
use crate::cluster::ring::{Command, ShardReport};
use crate::cluster::{Phase, Restored, RollbackStatus};
use crate::hash::PartitionId;

fn is_rebuilding(world: &World, node: usize) -> bool {
    matches!(world.view(node).recall, RollbackStatus::Lost { .. })
}

#[test]
fn a_usual_restart_is_trusted_as_soon_as_the_others_have_answered() {
    let mut world = bootstrapped(3);
    world.write(1, 1_000);
    world.run_ms(2_000);
    world.kill(1);
    world.start(1);
    world.run_ms(1);
    assert_eq!((world.view(1).recall, world.view(1).actor), (RollbackStatus::Asking, None));
    world.run_ms(600);
    assert_eq!(world.view(1).recall, RollbackStatus::Whole);
    assert!(world.view(1).actor.is_some());
}

#[test]
fn the_startup_check_times_out_after_two_seconds() {
    let mut world = bootstrapped(3);
    (0..3).for_each(|node| world.kill(node));
    world.start(1);
    world.run_ms(1_900);
    assert_eq!(world.view(1).recall, RollbackStatus::Asking);
    world.run_ms(200);
    assert_eq!(world.view(1).recall, RollbackStatus::Whole);
}

/// Readiness depends on this, and a node serves no reads during its startup check.
#[test]
fn a_peer_counts_as_serving_only_after_its_check() {
    let mut world = bootstrapped(3);
    world.write(1, 10);
    (1..3).for_each(|node| world.kill(node));
    world.run_ms(5_000);
    world.start(1);
    world.run_ms(1_500);
    assert!(world.reaches(0, 1) && world.view(1).recall == RollbackStatus::Asking);
    let is_serving = |world: &mut World| {
        !status(world, 0).not_serving.iter().any(|&(_, node)| node == world.id(1))
    };
    assert!(!is_serving(&mut world));
    world.run_ms(1_000);
    assert!(is_serving(&mut world));
}

#[test]
fn a_rolled_back_disk_is_detected_rebuilt_and_then_trusted() {
    let mut world = bootstrapped(3);
    world.write(1, 100);
    world.back_up(1);
    world.write(1, 1);
    world.run_ms(2_000);
    let before = world.view(1).actor;
    world.kill(1);
    world.restore(1);
    world.start(1);
    world.run_ms(3_000);
    assert!(is_rebuilding(&world, 1), "{}", world.describe());
    assert!(world.view(1).actor > before);
    assert!(world.nodes[1].notices.iter().any(|text| text.contains("restored from a backup")));
    assert!(world.reaches(0, 1));
    // The rebuilding state survives a restart, whatever the peers now remember.
    world.kill(1);
    world.start(1);
    world.run_ms(3_000);
    assert!(is_rebuilding(&world, 1), "{}", world.describe());
    world.rebuild(1);
    world.run_ms(2_000);
    for _ in 0..2 {
        assert_eq!(world.view(1).recall, RollbackStatus::Whole);
        world.kill(1);
        world.start(1);
        world.run_ms(3_000);
    }
}

#[test]
fn a_disk_that_has_forgotten_a_start_is_detected_however_long_its_log_is() {
    let mut world = bootstrapped(3);
    world.back_up(1);
    world.kill(1);
    world.start(1);
    world.run_ms(3_000);
    world.kill(1);
    world.restore(1);
    world.nodes[1].records += 1_000;
    world.start(1);
    world.run_ms(3_000);
    assert!(is_rebuilding(&world, 1), "{}", world.describe());
}

/// A disk is lost while its node is still rebuilding after an earlier loss. Such a start used to
/// mint dots before the peers had reported how much it had lost (random seed 309).
#[test]
fn no_dot_is_minted_during_the_check_even_after_an_earlier_loss() {
    let mut world = bootstrapped(3);
    world.write(1, 100);
    world.run_ms(2_000);
    world.kill(1);
    world.forget(1);
    world.start(1);
    world.run_ms(3_000);
    assert!(is_rebuilding(&world, 1) && world.view(1).actor.is_some(), "{}", world.describe());
    world.back_up(1);
    world.write(1, 100);
    world.run_ms(2_000);
    world.kill(1);
    world.restore(1);
    world.start(1);
    world.run_ms(1);
    assert!(is_rebuilding(&world, 1) && world.view(1).actor.is_none(), "{}", world.describe());
    world.run_ms(3_000);
    assert!(is_rebuilding(&world, 1) && world.view(1).actor.is_some(), "{}", world.describe());
}

/// Power fails before a start's epoch is durable. Peers used to learn that epoch anyway, and
/// mistook the next start for a rollback (random seed 1041).
#[test]
fn an_epoch_is_not_announced_before_it_is_durable() {
    let mut world = bootstrapped(3);
    let usual = world.sync_us_max;
    for _ in 0..10 {
        world.kill(1);
        world.sync_us_max = 3_000_000;
        world.start(1);
        world.run_ms(400);
        world.kill(1);
        world.sync_us_max = usual;
        world.start(1);
        world.run_ms(3_000);
        assert!(!is_rebuilding(&world, 1), "{}", world.describe());
    }
}

#[test]
fn a_restored_node_routes_nothing_to_its_peers_under_a_layout_that_they_have_replaced() {
    let mut world = bootstrapped(3);
    world.back_up(1);
    let late = world.add(settings(3, &[0]));
    world.start(late);
    world.run_ms(8_000);
    let epoch = |world: &World| world.layout(1).map(|layout| layout.epoch);
    let newest = epoch(&world);
    world.kill(1);
    world.restore(1);
    world.start(1);
    world.run_ms(1);
    assert!(epoch(&world) < newest);
    for _ in 0..3_000 {
        world.run_ms(1);
        assert!(epoch(&world) >= newest || !world.reaches(1, 0), "{}", world.describe());
    }
    assert!(world.reaches(1, 0));
}

/// The peers restart in the same power failure, and still remember the log position.
#[test]
fn peer_positions_survive_a_restart() {
    let mut world = bootstrapped(3);
    world.back_up(1);
    world.write(1, 1_000);
    world.run_ms(12_000);
    (0..3).for_each(|node| world.kill(node));
    world.restore(1);
    (0..3).for_each(|node| world.start(node));
    world.run_ms(3_000);
    assert!(is_rebuilding(&world, 1), "{}", world.describe());
    assert!(!is_rebuilding(&world, 0), "{}", world.describe());
}

/// With a clock that is behind, the forgotten start and the next one choose the same epoch.
#[test]
fn a_short_run_is_remembered_by_peers_that_crash_with_it() {
    for behind_ms in [0, 60_000] {
        let mut world = bootstrapped(3);
        world.run_ms(10_000);
        // This write makes the peers persist their positions just before the start.
        world.write(1, 100);
        world.run_ms(1_100);
        world.kill(1);
        world.back_up(1);
        world.nodes[1].behind_ms = behind_ms;
        world.start(1);
        world.run_ms(0);
        world.write(1, 3);
        world.run_ms(2_000);
        (0..3).for_each(|node| world.kill(node));
        world.restore(1);
        (0..3).for_each(|node| world.start(node));
        // The log outgrows the forgotten one before any peer answers.
        world.run_ms(0);
        world.write(1, 10);
        world.run_ms(3_000);
        assert!(is_rebuilding(&world, 1), "{behind_ms}: {}", world.describe());
        assert!(!is_rebuilding(&world, 0) && !is_rebuilding(&world, 2), "{}", world.describe());
    }
}

/// The disk is restored twice and the clock is set back with it. Each start could reuse a forgotten
/// epoch and mint its dots again.
#[test]
fn epochs_stay_unique_when_disk_and_clock_go_back() {
    let mut world = bootstrapped(3);
    world.back_up(1);
    for _ in 0..4 {
        world.write(1, 10);
        world.run_ms(2_000);
        world.kill(1);
        world.start(1);
        world.run_ms(2_000);
    }
    world.kill(1);
    world.restore(1);
    world.nodes[1].behind_ms = 60_000;
    world.start(1);
    // The world checks every published actor.
    world.run_ms(3_000);
    assert!(world.view(1).actor.is_some(), "{}", world.describe());
    assert!(world.reaches(0, 1));
}

/// Only node 2 knows the high epochs of the rebuilds that the disk has forgotten.
#[test]
fn a_late_answer_raises_the_epoch_of_a_rebuild_so_that_none_follows() {
    let mut world = bootstrapped(3);
    world.back_up(1);
    world.write(1, 10);
    world.run_ms(2_000);
    let restore = |world: &mut World, ms| {
        world.kill(1);
        world.restore(1);
        world.start(1);
        world.run_ms(ms);
        assert!(is_rebuilding(world, 1), "{}", world.describe());
    };
    world.cut(0, 1);
    (0..10).for_each(|_| restore(&mut world, 3_000));
    let forgotten = world.view(1).actor;
    world.heal();
    world.freeze(2, 1_000);
    restore(&mut world, 600);
    world.run_ms(3_000);
    assert!(world.view(1).actor > forgotten, "{}", world.describe());
    world.rebuild(1);
    world.run_ms(2_000);
    world.kill(1);
    world.start(1);
    world.run_ms(3_000);
    assert_eq!(world.view(1).recall, RollbackStatus::Whole);
}

/// The first peer to answer reveals the rollback, but has missed the node's latest starts.
#[test]
fn epochs_stay_unique_when_the_first_responder_is_stale() {
    let mut world = bootstrapped(3);
    world.back_up(1);
    world.write(1, 10);
    world.run_ms(2_000);
    world.nodes[1].behind_ms = 60_000;
    world.cut(0, 1);
    world.cut(0, 2);
    for _ in 0..4 {
        world.kill(1);
        world.start(1);
        world.run_ms(3_000);
    }
    world.kill(1);
    world.restore(1);
    world.heal();
    world.cut(1, 2);
    world.cut(0, 2);
    world.start(1);
    // The world checks every published actor.
    world.run_ms(3_000);
    assert!(is_rebuilding(&world, 1), "{}", world.describe());
    assert!(world.view(1).actor.is_some(), "{}", world.describe());
}

#[test]
fn a_member_with_a_wiped_wal_rebuilds_under_its_name() {
    let mut world = bootstrapped(3);
    world.kill(2);
    world.forget(2);
    world.start(2);
    world.run_ms(3_000);
    assert!(is_rebuilding(&world, 2), "{}", world.describe());
    world.assert_converged();
    world.rebuild(2);
    // The node votes again, so the next layout can be decided with one of the three down.
    world.kill(0);
    let late = world.add(settings(3, &[1]));
    world.start(late);
    world.run_ms(8_000);
    let has_joined = world.layout(2).unwrap().roles.contains_key(&world.id(late));
    assert!(has_joined, "{}", world.describe());
}

/// The third node remembers both, and all three continue with its data.
#[test]
fn two_of_three_members_recover_from_simultaneous_disk_loss() {
    let mut world = bootstrapped(3);
    for node in [1, 2] {
        world.kill(node);
        world.forget(node);
    }
    (1..3).for_each(|node| world.start(node));
    world.run_ms(3_000);
    for node in [1, 2] {
        assert!(is_rebuilding(&world, node), "{}", world.describe());
        world.rebuild(node);
    }
    world.run_ms(2_000);
    for node in [1, 2] {
        let view = world.view(node);
        assert_eq!(view.recall, RollbackStatus::Whole);
        assert!(view.actor.is_some() && world.reaches(node, 0), "{}", world.describe());
    }
}

/// A node that has already served requests cannot retract its answers. It stops, and its next start
/// learns of the rollback in time.
#[test]
fn a_late_rollback_report_stops_the_node_and_its_restart_rebuilds() {
    let mut world = bootstrapped(3);
    world.back_up(1);
    world.write(1, 100);
    world.run_ms(2_000);
    world.kill(1);
    world.restore(1);
    world.cut(0, 1);
    world.cut(1, 2);
    world.start(1);
    world.run_ms(3_000);
    assert_eq!(world.view(1).recall, RollbackStatus::Whole);
    world.heal();
    world.run_ms(3_000);
    let Phase::Refused(text) = &world.view(1).phase else { panic!("{}", world.describe()) };
    assert!(text.contains("restart the node"), "{text}");
    world.start(1);
    world.run_ms(3_000);
    assert!(is_rebuilding(&world, 1), "{}", world.describe());
    assert!(world.nodes[1].notices.iter().any(|text| text.contains("partitions at risk: 0-15")));
    world.rebuild(1);
    report(&mut world, 0..3);
    world.run_ms(3_000);
    assert_eq!(world.nodes[1].restored, None);
    for node in 0..3 {
        assert_eq!(status(&mut world, node).members[1].at_risk.len(), 16);
    }
}

fn restart_as_restored(world: &mut World, node: usize) {
    world.kill(node);
    world.nodes[node].restored = Some(Restored::InTime);
    world.start(node);
}

#[test]
fn a_restored_node_helps_to_force_out_the_replica_that_it_waits_for() {
    let mut world = bootstrapped(3);
    world.kill(2);
    restart_as_restored(&mut world, 1);
    world.run_ms(5_000);
    assert!(is_rebuilding(&world, 1), "{}", world.describe());
    run(&mut world, 1, Command::ForceRemove(vec![String::from("n2")])).unwrap();
    world.run_ms(1_000);
    assert_eq!(world.layout(0).unwrap().roles.len(), 2);
}

#[test]
fn every_member_says_whom_a_restored_node_waits_for() {
    let mut world = bootstrapped(3);
    world.kill(2);
    restart_as_restored(&mut world, 1);
    world.run_ms(5_000);
    let (epoch, rebuilding) = (world.layout(1).unwrap().ring_epoch(), vec![PartitionId(0)]);
    let report = ShardReport { epoch, rebuilding, ..ShardReport::default() };
    world.update(1, |cluster| cluster.on_shard_report(report));
    world.run_ms(3_000);
    for node in [0, 1] {
        let waits = status(&mut world, node).waits_for.concat();
        assert!(waits.starts_with("n1 was restored and waits for n2"), "{waits}");
    }
    world.start(2);
    world.run_ms(5_000);
    assert!(status(&mut world, 0).waits_for.is_empty());
}

#[test]
fn a_cluster_whose_nodes_were_all_restored_recovers_its_votes() {
    for count in [1, 3] {
        let mut world = World::running(1, count);
        for node in 0..count {
            world.nodes[node].restored = Some(Restored::InTime);
            world.start(node);
        }
        world.run_ms(10_000);
        (0..count).for_each(|node| world.rebuild(node));
        report(&mut world, 0..count);
        world.run_ms(1_000);
        assert!(world.nodes.iter().all(|node| node.restored.is_none()), "{}", world.describe());
    }
}

/// Node 1 is stopped and cut off. It has lost 20 records, of which only node 2 knows.
fn restored_in_isolation() -> World {
    let mut world = bootstrapped(3);
    world.cut(0, 1);
    world.back_up(1);
    world.write(1, 20);
    world.run_ms(2_000);
    world.kill(1);
    world.restore(1);
    world.cut(1, 2);
    world
}

#[test]
fn a_restored_disk_cannot_outgrow_its_loss_by_restarting() {
    // The starts end during the check, or after it has timed out.
    for life_ms in [100, 3_000] {
        let mut world = restored_in_isolation();
        for _ in 0..10 {
            world.start(1);
            world.run_ms(life_ms);
            world.write(1, 4);
            world.kill(1);
        }
        world.heal();
        world.start(1);
        world.run_ms(3_000);
        assert!(is_rebuilding(&world, 1), "{life_ms}: {}", world.describe());
    }
}

#[test]
fn the_last_witness_reveals_a_loss_even_if_its_first_answers_are_lost() {
    let mut world = restored_in_isolation();
    world.heal();
    world.cut(1, 2);
    world.start(1);
    world.run_ms(3_000);
    world.write(1, 100);
    world.run_ms(2_000);
    assert_eq!(world.view(1).recall, RollbackStatus::Whole);
    world.heal();
    world.loss_percent = 100;
    world.run_ms(700);
    world.loss_percent = 0;
    world.run_ms(1_000);
    assert!(refusal_of(&world, 1).starts_with("memory_lost"));
    world.start(1);
    world.run_ms(3_000);
    assert!(is_rebuilding(&world, 1), "{}", world.describe());
}

#[test]
fn a_rebuilding_node_that_learns_of_later_epochs_stops_only_once() {
    let mut world = bootstrapped(3);
    world.back_up(1);
    // Each rebuild skips epochs, which the others remember.
    for _ in 0..12 {
        world.write(1, 100);
        world.run_ms(2_000);
        world.kill(1);
        world.restore(1);
        world.start(1);
        world.run_ms(3_000);
    }
    world.kill(1);
    // A node that hears nobody may take a lower epoch than before, so the world must forget those.
    let copy = world.nodes[1].copy.take();
    world.forget(1);
    world.nodes[1].copy = copy;
    world.restore(1);
    let start_unheard = |world: &mut World| {
        world.nodes[1].restored = Some(Restored::InTime);
        world.cut(0, 1);
        world.cut(1, 2);
        world.start(1);
        world.run_ms(4_000);
        assert!(is_rebuilding(world, 1), "{}", world.describe());
        world.heal();
        world.run_ms(3_000);
    };
    start_unheard(&mut world);
    assert!(refusal_of(&world, 1).starts_with("memory_lost"));
    start_unheard(&mut world);
    assert!(world.is_up(1) && world.reaches(0, 1), "{}", world.describe());
}

#[test]
fn crashes_around_the_end_of_the_check_never_look_like_a_rollback() {
    let mut world = bootstrapped(3);
    world.sync_us_max = 30_000;
    for life_ms in 1..100 {
        world.write(1, 5);
        world.kill(1);
        world.start(1);
        world.run_ms(life_ms);
    }
    world.run_ms(3_000);
    assert_eq!(world.view(1).recall, RollbackStatus::Whole);
    report(&mut world, 0..3);
    assert_eq!(status(&mut world, 0).copies, 3);
}
