//! Builds the requests of Redis commands for the tests of this folder.

use std::collections::BTreeMap;

use super::harness::world::{Faults, World};
use crate::api::transaction::Statement;
use crate::api::{Command, Op, Reply, Request, Transaction};
use crate::causality::Dot;
use crate::hash::{BucketId, Key};
use crate::redis::transaction::Builder;
use crate::redis::{Arguments, Evaluated, Value, commands};

pub(super) fn cluster(nodes: usize, shards: u16, partitions: u16) -> World {
    let faults = Faults { delay_us: 200, sync_us: 200, ..Faults::default() };
    World::new(1, nodes, shards, nodes.min(3), partitions, faults)
}

/// A MULTI block whose commands are separated by ` | `.
pub(super) fn block(watched: BTreeMap<Key, Vec<Dot>>, lines: &str) -> Transaction {
    let mut builder = Builder::new(BucketId::default());
    for line in lines.split(" | ") {
        let statement = Statement::new(line.split(' '));
        let arguments = Arguments::of(&statement, BucketId::default());
        builder.push(commands::find(arguments.at(0)).unwrap(), arguments).unwrap();
    }
    builder.into_block(watched, 1_000)
}

/// A single command, or a run of several.
pub(super) fn run_of(lines: &str) -> Transaction {
    Transaction { is_block: false, ..block(BTreeMap::new(), lines) }
}

pub(super) fn request(transaction: Transaction) -> Request {
    Request::new(Op::Conditional(Box::new(Command::Transaction(transaction))))
}

pub(super) fn value(reply: &Reply) -> Value {
    Evaluated::in_reply(reply).unwrap_or_else(|| panic!("{reply:?}")).value.clone()
}

pub(super) fn say(world: &mut World, node: usize, line: &str) -> Value {
    value(&world.call(node, request(run_of(line))))
}

pub(super) fn pass(world: &mut World, ms: u64) {
    world.run_until(world.now.mono.plus_ms(ms));
}
