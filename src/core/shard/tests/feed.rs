//! The positions that a replica gives to the change feed.

use bytes::Bytes;

use super::harness::world::{Faults, World, node_id};
use crate::api::changes::KeyFilter;
use crate::api::{Expiry, Op, Request, WriteContext};
use crate::hash::{BucketId, Key, PartitionId};
use crate::shard::protocol::changes::{Envelope, Poll, Position, Start};
use crate::shard::protocol::{CallId, Input, Message, Output};
use crate::time::Now;

const FAULTS: Faults = Faults { lost: 0, doubled: 0, delay_us: 300, sync_us: 300, cold: 0 };

/// Runs the timers of the first node and polls it, while none of its disk reads ends.
fn poll(world: &mut World, now: Now, start: Start) -> Position {
    let filter = KeyFilter { bucket: BucketId(0), prefix: Bytes::new(), allowed: Vec::new() };
    let partitions = vec![(PartitionId(0), start)];
    let poll = Poll { call: CallId(1), filter, limit: 9, waits: false, left_ms: 100, partitions };
    let (unit, mut out) = (&mut world.nodes[0].units[0], Output::default());
    for input in
        [Input::Tick, Input::Peer { from: node_id(1), message: Envelope::Poll(poll).into() }]
    {
        unit.shard.step(now, input, &mut unit.table, &mut out);
    }
    let Some((.., Message::Changes(answer))) = out.messages.pop() else { panic!("no answer") };
    let Envelope::Answer { mut outcomes, .. } = answer.0 else { panic!("{answer:?}") };
    outcomes.remove(0).1.expect("the replica serves the partition").position
}

#[test]
fn a_position_does_not_pass_an_expiry_whose_record_is_being_read() {
    let mut world = World::new(1, 2, 1, 2, 1, FAULTS);
    let (key, expiry_ms) = (Key::new(BucketId(0), Bytes::from("k")), world.now.unix_ms + 5_000);
    let (value, context, expiry) = (Bytes::from("v"), WriteContext::Known, Expiry::At(expiry_ms));
    world.ask(0, 0, Request::new(Op::Put { key: key.clone(), value, context, expiry }));
    world.run_until(world.now.mono.plus_ms(2_000));
    let now = world.now;
    let before = poll(&mut world, now, Start::Now);

    world.table(0, &key).cold_percent = 100;
    let later = Now { mono: now.mono.plus_ms(9_000), unix_ms: now.unix_ms + 9_000 };
    let after = poll(&mut world, later, Start::After(before));
    assert!(!world.table(0, &key).asked.is_empty(), "the expired record is being read");
    assert!(after.bookmark.settled_ms < expiry_ms, "another replica would skip the expiry");
}
