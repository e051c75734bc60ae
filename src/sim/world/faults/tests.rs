//! Tests that each fault has its documented effect, in a small cluster without random faults.

use peerage_core::api::Consistency;
use peerage_core::hash::Key;
use peerage_core::store::{DiskOp, FileName};

use super::Planner;
use crate::clients::Clients;
use crate::machines::{Family, Process, SimEvent};
use crate::oracle::recovery;
use crate::scenario::faults::{
    BadWrite, ClientFault, CrashKind, Death, DirectoryOps, DiskFault, Fault, LinkFault, NodeFault,
    RotTarget,
};
use crate::scenario::options::Options;
use crate::scenario::{Context, Forgery, Operation, Place, Request, Scenario};
use crate::world::World;

/// A three-node cluster that has been under load for a while.
fn world() -> World {
    let mut world = World::new(Scenario::of("faults", Options::calm(5)), false);
    world.run_until(4_000_000);
    world.with_clients(Clients::start);
    world.run_until(8_000_000);
    world
}

fn bytes_of(world: &World, place: Place) -> Vec<u8> {
    let disk = &world.hosts[place].disk;
    let files = disk.list().into_iter().filter_map(|(file, _)| disk.stable(file));
    files.flat_map(<[u8]>::to_vec).collect()
}

fn shards(world: &World, place: Place) -> usize {
    world.hosts[place].process.as_ref().map_or(0, Process::shards)
}

#[test]
fn bit_rot_hits_only_replicated_records_on_a_minority_of_disks() {
    let mut world = world();
    let before = bytes_of(&world, 0);
    let records = world.truth.ledger.all(0).len();
    world.on_fault(Fault::Disk(0, DiskFault::Rot(RotTarget::Record)));
    let after = bytes_of(&world, 0);
    assert_eq!((0..before.len()).filter(|&at| before[at] != after[at]).count(), 1);
    assert_eq!(world.truth.ledger.all(0).len(), records - 1);
    let other = bytes_of(&world, 1);
    world.on_fault(Fault::Disk(1, DiskFault::Rot(RotTarget::Record)));
    assert_eq!(other, bytes_of(&world, 1), "a second disk of three is spared");
    assert!(world.truth.budget.spared > 0);
}

#[test]
fn bit_rot_can_target_the_newest_record_its_header_or_its_sector() {
    let changed = |target| {
        let mut world = world();
        let before = bytes_of(&world, 0);
        let newest = world.truth.ledger.all_newest(0);
        world.on_fault(Fault::Disk(0, DiskFault::Rot(target)));
        let after = bytes_of(&world, 0);
        let left = world.truth.ledger.all_newest(0);
        assert!(newest.iter().any(|lies| !left.contains(lies)), "{target:?}");
        (0..before.len()).filter(|&at| before[at] != after[at]).count()
    };
    assert_eq!(changed(RotTarget::Newest), 1);
    assert_eq!(changed(RotTarget::Header), 1);
    assert!((2..=512).contains(&changed(RotTarget::Sector)));
}

#[test]
fn a_lost_write_marks_its_disk_as_damaged() {
    let mut world = world();
    world.on_fault(Fault::Disk(2, DiskFault::BadWrite(BadWrite::Lost)));
    world.run_until(10_000_000);
    assert_eq!(world.env.tally.writes_astray, 1);
    assert_eq!(world.truth.budget.damaged, [2].into());
}

#[test]
fn a_segment_is_deleted_only_if_its_records_have_other_copies() {
    let mut options = Options { clients: 8, ops_per_s: 800, large: 900, ..Options::calm(1) };
    options.segment_bytes = 16 * 1024;
    let mut world = World::new(Scenario::of("large values", options), false);
    let segments = |world: &World| {
        let files = world.hosts[1].disk.list().into_iter();
        files.filter(|(file, _)| matches!(file, FileName::Segment(_))).count()
    };
    world.run_until(4_000_000);
    let before = segments(&world);
    world.on_fault(Fault::Disk(1, DiskFault::LoseFile));
    assert_eq!(segments(&world), before, "what a node promised its cluster lies there");
    world.with_clients(Clients::start);
    world.run_until(10_000_000);
    let before = segments(&world);
    world.on_fault(Fault::Disk(1, DiskFault::LoseFile));
    assert_eq!(segments(&world), before - 1);
}

#[test]
fn a_disk_full_fault_ends_after_its_duration() {
    let mut world = world();
    world.on_fault(Fault::Disk(0, DiskFault::Full { room: 0, span_us: 2_000_000 }));
    let full = |world: &World| world.hosts[0].disk.faults.capacity < u64::MAX;
    world.run_until(9_900_000);
    assert!(full(&world));
    world.run_until(12_000_000);
    assert!(!full(&world));
    assert!(world.hosts[0].process.is_some(), "it went on");
}

#[test]
fn a_stuck_disk_completes_nothing_until_the_fault_ends() {
    let mut world = world();
    world.on_fault(Fault::Disk(1, DiskFault::Stuck(3_000_000)));
    world.run_until(8_500_000);
    let before = bytes_of(&world, 1);
    world.run_until(10_900_000);
    assert_eq!(before, bytes_of(&world, 1));
    world.run_until(13_000_000);
    assert_ne!(before, bytes_of(&world, 1));
}

#[test]
fn a_slow_disk_adds_latency_and_an_io_error_stops_the_process() {
    let mut world = world();
    let slow = DiskFault::Slow { longest_us: 900_000, span_us: 1_000_000 };
    world.on_fault(Fault::Disk(0, slow));
    let disk_faults = &world.hosts[0].disk_faults;
    assert_eq!(disk_faults.slow_us(world.env.now_us), Some(900_000));
    assert_eq!(disk_faults.slow_us(world.env.now_us + 1_000_000), None);
    // A failed read is retried and does not stop the process, so repeat the fault.
    while world.env.tally.ended == 0 && world.env.now_us < 9_000_000 {
        world.on_fault(Fault::Disk(1, DiskFault::Error(1)));
        world.run_until(world.env.now_us + 1_000);
    }
    assert_eq!(world.env.tally.ended, 1);
}

#[test]
fn a_node_crashes_at_the_chosen_directory_change_and_restarts() {
    let mut world = world();
    let name_changes = |world: &mut World| {
        let mut rng = world.env.rng_now(Family::Disk, 1, 0);
        world.disks().perform(1, DiskOp::Create { file: FileName::ManifestNew, bytes: 0 }, &mut rng)
    };
    let death = Death { after: 2, of: DirectoryOps::Any, how: CrashKind::Crash, back_us: 500_000 };
    world.on_fault(Fault::Disk(1, DiskFault::Death(death)));
    let pid = world.hosts[1].pid;
    name_changes(&mut world).unwrap();
    world.run_until(world.env.now_us + 1);
    assert!(world.hosts[1].process.is_some(), "it was the first name");
    name_changes(&mut world).unwrap();
    world.run_until(world.env.now_us + 1);
    assert!(world.hosts[1].process.is_none());
    world.run_until(world.env.now_us + 1_000_000);
    assert!(world.hosts[1].pid > pid, "it is back");
}

/// The log's tail rots while the node is down, so recovery takes it for a torn tail.
#[test]
fn a_crash_at_a_manifest_change_can_corrupt_the_log_tail() {
    let mut world = world();
    let death =
        Death { after: 1, of: DirectoryOps::Manifest, how: CrashKind::Rot, back_us: 500_000 };
    world.on_fault(Fault::Disk(1, DiskFault::Death(death)));
    let mut name_changes = |file| {
        let mut rng = world.env.rng_now(Family::Disk, 1, 0);
        let made = DiskOp::Create { file: FileName::ManifestNew, bytes: 0 };
        world.disks().perform(1, made, &mut rng).unwrap();
        let renamed = DiskOp::Rename { from: FileName::ManifestNew, to: file };
        world.disks().perform(1, renamed, &mut rng).unwrap();
        world.run_until(world.env.now_us + 1);
        world.hosts[1].process.is_some()
    };
    assert!(name_changes(FileName::Prepared(9_999)), "it waits for another name");
    assert!(!name_changes(FileName::Manifest));
    let last = world.truth.ledger.all_last(1);
    world.run_until(world.env.now_us + 260_000);
    assert_eq!(world.env.tally.rotten_bits, 1);
    assert_ne!(world.truth.ledger.all_last(1), last);
    world.run_until(world.env.now_us + 260_000);
    assert!(world.hosts[1].process.is_some(), "it is back");
}

#[test]
fn a_slow_node_takes_fewer_turns() {
    let events = |factor| {
        let mut world = world();
        let before = world.env.tally.events;
        for place in 0..3 {
            let slow = NodeFault::Slow { factor, span_us: 10_000_000 };
            world.on_fault(Fault::Node(place, slow));
        }
        world.run_until(10_000_000);
        world.env.tally.events - before
    };
    assert!(events(10_000) < events(1) / 2);
}

#[test]
fn a_node_restarts_resharded_wiped_or_restored() {
    let mut world = world();
    world.on_fault(Fault::Node(0, NodeFault::Backup));
    world.on_fault(Fault::Node(0, NodeFault::Reshard(3)));
    // The other nodes must have recorded that it holds more than its backup.
    world.run_until(20_000_000);
    assert_eq!(shards(&world, 0), 3);
    let copy = world.hosts[0].backup.as_ref().map(|(disk, _)| disk.list());
    world.on_fault(Fault::Node(0, NodeFault::Wipe));
    assert!(world.hosts[0].disk.list().is_empty());
    world.on_fault(Fault::Node(0, NodeFault::Restore));
    assert_eq!(Some(world.hosts[0].disk.list()), copy);
}

#[test]
fn a_clogged_link_and_a_truncated_message_violate_nothing() {
    let mut world = world();
    world.on_fault(Fault::Link(0, 1, LinkFault::Clog(3_000_000)));
    world.on_fault(Fault::Link(1, 2, LinkFault::CutShort));
    world.run_until(20_000_000);
    assert_eq!((world.env.tally.clogs, world.env.tally.cut_short), (1, 1));
    assert!(world.truth.history.violations().is_empty(), "{:?}", world.truth.history.violations());
}

/// The convergence oracle does not exempt corrupt nodes: a restarted process must detect the
/// corruption from its disk alone, and reads must repair it.
#[test]
fn healing_restarts_a_corrupt_node_which_must_converge_too() {
    let mut world = world();
    world.on_fault(Fault::Disk(0, DiskFault::Rot(RotTarget::Record)));
    world.clients.stop();
    world.run_until(15_000_000);
    let pids = [0, 1].map(|place| world.hosts[place].pid);
    world.heal();
    let pids_then = [0, 1].map(|place| world.hosts[place].pid);
    assert_eq!(pids_then, [pids[0] + 1, pids[1]], "only the damaged node restarts");
    world.run_until(25_000_000);
    for (file, offset, length) in world.truth.ledger.all(0) {
        world.truth.ledger.note_corruption(0, file, &(offset..offset + length));
    }
    crate::checks::converged::check_converged(&mut world);
    let found = world.truth.history.violations();
    assert!(found.iter().any(|found| found.invariant.starts_with("C1")), "{found:?}");
}

fn broken(world: &World) -> Vec<&'static str> {
    world.truth.history.violations().iter().map(|violation| violation.invariant).collect()
}

#[test]
fn a_truncated_request_is_never_executed_and_its_client_continues() {
    let mut world = world();
    for client in 0..6 {
        let silent = client % 2 == 0;
        let fault = if silent { ClientFault::Silence } else { ClientFault::HalfRequest };
        world.on_fault(Fault::Client(client, fault));
    }
    world.run_until(25_000_000);
    assert_eq!(world.env.tally.half_requests, 6);
    assert!(world.env.tally.unknown >= 6);
    world.clients.stop();
    world.run_until(35_000_000);
    assert_eq!(broken(&world), [""; 0]);
    assert!(world.clients.are_idle());
}

/// A write by a checker client, which is otherwise idle.
fn write(world: &World, context: Context) -> Operation {
    let client = world.clients.checkers().start;
    let request = Request::Set { key: Key::plain("forged"), value: "1".into(), context, ttl_us: 0 };
    Operation { client, via: Some(0), request, level: Consistency::Quorum, expect: None }
}

#[test]
fn a_reply_to_a_truncated_request_is_a_violation() {
    let mut world = world();
    let operation = write(&world, Context::Absent);
    let client = operation.client;
    world.on_fault(Fault::Client(client, ClientFault::Silence));
    world.with_clients(|clients, io| clients.json[client].begin(io, operation, ""));
    world.with_clients(|clients, io| clients.json[client].on_answer(io, b"{\"ok\":true}"));
    assert!(broken(&world).contains(&"V1 a truncated request is not executed"));
}

#[test]
fn accepting_the_token_of_another_key_is_a_violation() {
    let mut world = world();
    let client = world.clients.checkers().start;
    // Most keys lie in other partitions than this one.
    let donor = (0..6).find_map(|client| {
        let contexts = &world.clients.json[client].contexts;
        let home = world.truth.partition(&Key::plain("forged"));
        contexts.iter().find(|(key, _)| world.truth.partition(key) != home)
    });
    let (key, contexts) = donor.map(|(key, contexts)| (key.clone(), contexts.clone())).unwrap();
    world.clients.json[client].contexts.insert(key, contexts);
    let operation = write(&world, Context::Forged(Forgery::OtherKey));
    world.with_clients(|clients, io| clients.json[client].begin(io, operation.clone(), ""));
    world.run_until(9_000_000);
    assert_eq!(broken(&world), [""; 0], "the node refuses it");
    world.with_clients(|clients, io| clients.json[client].begin(io, operation, ""));
    world.with_clients(|clients, io| clients.json[client].on_answer(io, b"{\"ok\":true}"));
    assert!(broken(&world).contains(&"V1 a foreign token is refused"));
}

#[test]
fn a_clone_stops_and_healing_restores_the_original() {
    let mut world = world();
    let identity = world.hosts[2].settings.node();
    world.on_fault(Fault::Node(2, NodeFault::Clone(0)));
    assert_eq!(world.hosts[2].settings.node(), world.hosts[0].settings.node());
    world.run_until(20_000_000);
    let why = world.hosts[2].ended.clone().unwrap_or_default();
    assert!(why.contains("have the same identity"), "{why}");
    world.clients.stop();
    world.heal();
    assert_eq!(world.hosts[2].settings.node(), identity);
    assert!(world.wait(|world| world.hosts.is_one_cluster(&[0, 1, 2])));
}

#[test]
fn a_clone_ends_when_its_original_or_another_node_stops_without_a_fault() {
    for stopped in [0, 1] {
        let mut world = world();
        world.on_fault(Fault::Node(2, NodeFault::Clone(0)));
        assert_eq!(world.hosts.clone_place(), Some(2));
        world.stop(stopped);
        world.run_until(10_000_000);
        assert_eq!(world.hosts.clone_place(), None);
        assert_eq!(broken(&world), [""; 0]);
    }
}

#[test]
fn only_a_clone_may_stop_as_a_clone() {
    let mut world = world();
    world.on_fault(Fault::Node(2, NodeFault::Clone(0)));
    world.run_until(20_000_000);
    assert_eq!(broken(&world), [""; 0]);
    let why = world.hosts[2].ended.clone().unwrap();
    recovery::check_exit(&mut world.truth, &world.hosts, 0, &why);
    assert_eq!(broken(&world), ["I1 a clone never stops its original"]);
}

#[test]
fn a_newcomer_joins() {
    let options = Options { nodes: 4, newcomers: 1, ..Options::calm(5) };
    let mut world = World::new(Scenario::of("newcomer", options), false);
    world.run_until(4_000_000);
    assert!(world.hosts.is_one_cluster(&[0, 1, 2]));
    assert!(world.hosts[3].process.is_none());
    for (delay_us, start) in Planner::new(&world.scenario, &world.env.rng).newcomer_starts(&[]) {
        world.env.schedule(delay_us, SimEvent::Fault(start));
    }
    world.run_until(30_000_000);
    assert!(world.hosts.is_one_cluster(&[0, 1, 2, 3]));
}
