//! Restarts leave nothing behind. `PEERAGE_FULL=1` makes a thousand of them.

use peerage_core::api::Consistency;
use peerage_core::hash::{Key, PartitionId};
use peerage_core::marks;
use peerage_core::store::FileName;

use super::is_full;
use crate::machines::Host;
use crate::scenario::faults::{Fault, NodeFault};
use crate::scenario::options::Options;
use crate::scenario::{Answered, Context, Operation, Request, Scenario};
use crate::world::World;

fn cluster(nodes: usize) -> World {
    let options = Options { nodes, segment_bytes: 16 * 1024, ..Options::calm(3).without_draws() };
    let scenario =
        Scenario { clients: vec![String::from("ada")], ..Scenario::of("restarts", options) };
    let mut world = World::new(scenario, false);
    settle(&mut world);
    world
}

fn settle(world: &mut World) {
    let all: Vec<_> = (0..world.hosts.len()).collect();
    assert!(
        world.wait(|it| it.hosts.is_one_cluster(&all) && !it.hosts.iter().any(Host::is_rebuilding))
    );
}

/// The keys all lie in one partition.
fn key(number: usize) -> Key {
    Key::plain(format!("{{tag}}{number}"))
}

fn ask(world: &mut World, via: usize, request: Request, expect: Answered) {
    let operation = Operation {
        client: 0,
        via: Some(via),
        request,
        level: Consistency::All,
        expect: Some(expect),
    };
    world.with_clients(|clients, io| clients.submit(io, operation));
    assert!(world.wait(|world| world.clients.are_idle()));
    assert_eq!(world.truth.history.violations(), []);
}

fn write(world: &mut World, via: usize, number: usize) {
    let value = format!("{number:1000}").into();
    ask(
        world,
        via,
        Request::Set { key: key(number), value, context: Context::Absent, ttl_us: 0 },
        Answered::Ok,
    );
}

fn assert_written(world: &mut World, count: usize) {
    for number in 0..count {
        let values = Answered::Values(vec![format!("{number:1000}").into()]);
        ask(world, 0, Request::Get { key: key(number), siblings: true }, values);
    }
}

fn restart(world: &mut World, place: usize) {
    world.on_fault(Fault::power_loss(place));
    world.run_until(world.env.now_us + 100_000);
    world.start(place);
    settle(world);
    world.run_until(world.env.now_us + 2_000_000);
}

/// Contexts, session tokens and the cursors of the feed are all made from these clocks.
#[test]
fn clocks_keep_at_most_four_entries_for_each_node() {
    let restarts = if is_full() { 1_000 } else { 45 };
    for nodes in [1, 3] {
        let mut world = cluster(nodes);
        let partition: PartitionId = world.truth.partition(&key(0));
        for number in 0..restarts {
            write(&mut world, number % nodes, number);
            restart(&mut world, number % nodes);
            for process in world.hosts.processes() {
                let (_, clock) = process.ready_replica(partition).unwrap();
                assert!(clock.actors() <= 4 * nodes, "after {number} restarts: {clock:?}");
                assert_eq!(clock.events(), number as u64 + 1);
            }
        }
        assert_written(&mut world, restarts);
    }
}

#[test]
fn each_missing_segment_forces_one_rebuild() {
    let mut world = cluster(3);
    (0..90).for_each(|number| write(&mut world, 0, number));
    world.truth.budget.damaged.insert(0);
    world.truth.damages.note_corruption("lost_file", 0, world.env.now_us);
    for lost in [2, 3] {
        world.stop(0);
        let host = &mut world.hosts[0];
        host.disk.lose_files(|file| file == FileName::Segment(lost));
        world.truth.ledger.after_loss(0, host.node, &host.disk);
        let rebuilds = [(); 3].map(|()| {
            marks::take();
            restart(&mut world, 0);
            marks::take().hit().any(|it| it == "a replica finished rebuilding after data loss")
        });
        assert_eq!(rebuilds, [true, false, false], "segment {lost}");
    }
    assert_written(&mut world, 90);
}

#[test]
fn a_node_is_excused_only_from_its_fault_until_its_repair() {
    let mut world = cluster(3);
    (0..3).for_each(|number| write(&mut world, 0, number));
    // Peers store how far its log has come only every few seconds.
    world.run_until(world.env.now_us + 10_000_000);
    world.truth.on_loss_found(&world.hosts, 0);
    assert_eq!(world.truth.unrepaired(0), None, "its own word is not enough");

    assert!(world.on_fault(Fault::Node(0, NodeFault::Wipe)));
    assert_eq!(world.truth.unrepaired(0).map(|cause| cause.name), Some("wipe"));
    assert!(world.wait(|world| world.truth.unrepaired(0).is_none()));
    settle(&mut world);
    assert_written(&mut world, 3);
}
