//! Transactions of one partition beside a plain write that they have missed.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::*;
use crate::api::transaction::Statement;
use crate::hash::BucketId;
use crate::redis::transaction::Builder;
use crate::redis::{Arguments, commands};
use crate::shard::protocol::Output;

const CALM: Faults = Faults { lost: 0, doubled: 0, delay_us: 200, sync_us: 200, cold: 0 };

fn multi(lines: &[&str]) -> Request {
    let mut builder = Builder::new(BucketId::default());
    for line in lines {
        let statement = Statement::new(line.split(' ').map(String::from));
        let arguments = Arguments::of(&statement, BucketId::default());
        builder.push(commands::find(arguments.at(0)).unwrap(), arguments).unwrap();
    }
    let transaction = builder.into_block(BTreeMap::new(), 1_000);
    Request::new(Op::Conditional(Box::new(Command::Transaction(transaction))))
}

/// Moves the counter to database 1, while an earlier SET has reached only one replica.
/// MOVE has found no value there, so the SET must win.
fn move_beside_a_set(mut world: World) {
    let (moved, last) = (Key::new(BucketId::named("db1"), counter().bytes), world.nodes.len() - 1);
    let winner = |world: &mut World, node| {
        world.table(node, &moved).holds(&moved).winner().unwrap().payload.clone()
    };
    assert_eq!(count(&world.call(0, increment())), 1);
    pass(&mut world, 10_000);
    world.cut.extend((0..last).map(|node| (node, last)));
    let set = put(&moved, "set", WriteContext::Known);
    world.ask(last, 0, Request { level: Consistency::Quorum, ..set });
    pass(&mut world, 10);
    assert!(world.call(0, multi(&["MOVE counter 1"])).has_written());
    pass(&mut world, 10);
    assert_eq!([winner(&mut world, 0), winner(&mut world, last)], ["1", "set"]);
    world.cut.clear();
    pass(&mut world, 10_000);
    assert_eq!(winner(&mut world, 0), "set");
}

#[test]
fn a_move_from_a_linearizable_bucket_loses_against_a_set_that_it_missed() {
    for nodes in [3, 5] {
        let mut world = World::new(1, nodes, 1, nodes, 1, CALM);
        Arc::make_mut(&mut world.layout).extension.linearizable.insert(BucketId::default());
        world.publish();
        move_beside_a_set(world);
    }
}

#[test]
fn no_replica_keeps_the_keys_of_a_round_that_has_written_nothing() {
    let mut world = World::new(1, 5, 1, 5, 1, CALM);
    world.call(0, increment());
    world.call(0, multi(&["GET counter", "GET other"]));
    pass(&mut world, 100);
    for node in &mut world.nodes {
        let (unit, mut out) = (&mut node.units[0], Output::default());
        let cx = unit.shard.shared.context(world.now, &mut unit.table, &mut out);
        assert!(!cx.partitions.owned(PartitionId(0)).unwrap().has_open_round(counter().token));
    }
}

#[test]
fn one_of_two_replicas_locks_nothing_after_a_restart_if_its_vote_is_applied() {
    let mut world = World::new(1, 2, 1, 2, 1, CALM);
    world.call(0, multi(&["INCR counter", "GET other"]));
    pass(&mut world, 4_000);
    (0..2).for_each(|node| world.crash(node));
    world.restart(0);
    pass(&mut world, 100);
    let (unit, mut out) = (&mut world.nodes[0].units[0], Output::default());
    let cx = unit.shard.shared.context(world.now, &mut unit.table, &mut out);
    assert!(cx.partitions.owned(PartitionId(0)).unwrap().locks.is_empty());
}
