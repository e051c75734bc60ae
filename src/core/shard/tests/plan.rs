//! The path of every kind of write, against the tables of `view/plan.rs` and its parts.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::LEVELS;
use super::harness::world::{Faults, World, delete, expire, node_id, plain_batch, put};
use crate::api::transaction::Statement;
use crate::api::{
    Attempt, Consistency, Expiry, Item, OnlyIf, Op, Request, RequestId, Transaction, WriteContext,
};
use crate::hash::{BucketId, Key};
use crate::redis::transaction::Builder;
use crate::redis::{Arguments, commands};
use crate::shard::view::plan::{TransactionPath, plan, plan_transaction};
use crate::shard::view::{Facts, Path, ShardView};

const FAULTS: Faults = Faults { lost: 0, doubled: 0, delay_us: 300, sync_us: 300, cold: 0 };

/// Each kind of write with its column in the table. An ordinary SET has none.
fn writes(key: &Key) -> Vec<(Request, Option<usize>)> {
    let set = |expiry| {
        Request::new(Op::Put {
            key: key.clone(),
            value: Bytes::new(),
            context: WriteContext::Known,
            expiry,
        })
    };
    let with_token = put(key, "", WriteContext::Token(Bytes::new()));
    vec![
        (set(Expiry::Never), None),
        (set(Expiry::At(11)), None),
        (Request { previous: true, ..with_token }, None),
        (Request { previous: true, ..set(Expiry::Never) }, Some(0)),
        (Request { previous: true, ..delete(key) }, Some(1)),
        (set(Expiry::Kept), Some(2)),
        (set(Expiry::At(10)), Some(2)),
        (delete(key), Some(3)),
        (expire(key, Expiry::Never, OnlyIf::default()), Some(3)),
    ]
}

#[test]
fn every_write_takes_the_path_that_the_table_gives() {
    let key = Key::new(BucketId(0), Bytes::from_static(b"k"));
    let world = World::new(1, 4, 1, 3, 4, FAULTS);
    for flags in 0..64 {
        let [is_cut_off, is_r_low, is_w_low, has_id, was_plain, is_idle] =
            std::array::from_fn(|bit| flags >> bit & 1 == 1);
        let (mut cluster, mut view) = (world.view(0), ShardView::default());
        cluster.members.values_mut().for_each(|member| member.reachable = !is_cut_off);
        view.replace(&Arc::new(cluster));
        let facts = Facts {
            unix_ms: 10,
            has_plain_attempt: &|_| was_plain,
            is_alone_and_idle: &|_| is_idle,
        };
        for level in LEVELS {
            let mut row = match (is_cut_off, is_r_low) {
                _ if level == Consistency::One || is_w_low => [false; 4],
                (true, true) => [false; 4],
                (true, false) => [false, true, false, true],
                (false, _) => [true, true, true, !is_r_low],
            };
            if was_plain || is_idle && !has_id {
                row[2..].fill(false);
            }
            for (mut request, column) in writes(&key) {
                request.set_consistency(level);
                (request.r, request.w) = (is_r_low.then_some(1), is_w_low.then_some(1));
                request.request_id = has_id.then_some(RequestId(1));
                let expected = match column.filter(|&column| row[column]) {
                    None => Path::Plain,
                    Some(0 | 2) if level == Consistency::Sloppy => Path::LogOrPlain,
                    Some(_) => Path::Log,
                };
                assert_eq!(plan(&request, &view, facts), expected, "{flags:06b} {request:?}");
            }
        }
    }
}

/// A MULTI of commands that are separated by ` | `.
fn multi(lines: &str) -> Transaction {
    let mut builder = Builder::new(BucketId(0));
    for line in lines.split(" | ") {
        let statement = Statement::new(line.split(' '));
        let arguments = Arguments::of(&statement, BucketId(0));
        builder.push(commands::find(arguments.at(0)).unwrap(), arguments).unwrap();
    }
    builder.into_block(BTreeMap::new(), 100)
}

#[test]
fn every_transaction_takes_the_path_that_the_table_gives() {
    use Consistency::{One, Quorum};
    use TransactionPath::{Batch, Keyless, Log, Spanning, SpanningUnlessBatch};
    let mut view = ShardView::default();
    view.replace(&Arc::new(World::new(1, 4, 1, 3, 4, FAULTS).view(0)));
    let id = RequestId(1);
    // The slots of `a` and `b` lie in the last and the first quarter of the ring.
    for (lines, level, request_id, expected) in [
        ("PING", Quorum, None, Keyless),
        ("SET {a}1 v | INCR {a}2", One, None, Log),
        ("SET a v | INCR b", One, None, Spanning),
        ("SET a v | DEL b", One, Some(id), Spanning),
        ("SET a v | DEL b", One, None, Spanning),
        ("SET a v | SET b v", One, None, Batch),
        ("SET a v | SET b v", One, Some(id), Batch),
        ("SET a v | SET b v", Quorum, Some(id), SpanningUnlessBatch(id)),
        ("SET a v | SET b v", Quorum, None, Spanning),
    ] {
        let mut request = Request { request_id, ..delete(&Key::plain("a")) };
        request.set_consistency(level);
        let path = plan_transaction(&multi(lines), &request, &view, 10);
        assert_eq!(path, expected, "{lines} at {level:?}");
    }
}

#[test]
fn every_batch_takes_the_path_that_the_table_gives() {
    use Consistency::{All, One, Quorum, Strict};
    use Path::{Log, Plain, PlainOrTransaction, Spanning, TransactionUnlessPlain};
    // Partition p is on the three nodes from p on.
    let world = World::new(1, 6, 1, 3, 8, FAULTS);
    let with_siblings = World::new(1, 6, 1, 3, 8, FAULTS).keeping_siblings();
    let item = |partition: u16| {
        let mut keys = (0..).map(|number| Key::plain(format!("k{number}")));
        Item::new(keys.find(|key| world.place(key).0.0 == partition).unwrap(), "v")
    };
    let (first, again) = (Some(Attempt::First), Some(Attempt::Again));
    for (world, partition, level, attempt, down, expected) in [
        (&world, 0, Strict, None, None, Log),
        (&world, 1, Strict, first, None, Spanning),
        (&world, 1, Strict, again, None, TransactionUnlessPlain),
        (&with_siblings, 1, Strict, None, None, Plain),
        (&with_siblings, 3, Strict, None, None, Spanning),
        (&world, 3, One, None, None, Spanning),
        (&world, 1, Quorum, again, Some(1), Plain),
        (&world, 2, All, first, None, Plain),
        (&world, 2, Quorum, first, None, Spanning),
        (&world, 2, Quorum, None, Some(2), Spanning),
        (&world, 2, Quorum, None, None, PlainOrTransaction),
        (&world, 2, One, first, None, PlainOrTransaction),
    ] {
        let (mut cluster, mut view) = (world.view(0), ShardView::default());
        if let Some(node) = down {
            cluster.members.get_mut(&node_id(node)).unwrap().reachable = false;
        }
        view.replace(&Arc::new(cluster));
        let mut request = Request { level, ..plain_batch(vec![item(0), item(partition)]) };
        request.request_id = attempt.map(|_| RequestId(1));
        request.attempt = attempt.unwrap_or(Attempt::First);
        let facts =
            Facts { unix_ms: 10, has_plain_attempt: &|_| false, is_alone_and_idle: &|_| false };
        assert_eq!(plan(&request, &view, facts), expected, "{request:?} without {down:?}");
    }
}
