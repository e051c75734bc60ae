//! The path of every kind of write, against the table in the header of `view/plan.rs`.

use std::sync::Arc;

use bytes::Bytes;

use super::LEVELS;
use super::harness::world::{Faults, World, delete, expire, put};
use crate::api::{Consistency, Expiry, OnlyIf, Op, Request, RequestId, WriteContext};
use crate::hash::{BucketId, Key};
use crate::shard::view::plan::plan;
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
