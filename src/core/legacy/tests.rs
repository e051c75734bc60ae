//! The released encodings, spelled out. The recorded frames of each release are converted in
//! `wire/peer/downgrade.rs`.

use bytes::Bytes;

use super::{Reply, Request, decode_result};
use crate::api::changes::ChangeBatch;
use crate::api::value::{Evaluated, Value};
use crate::api::{self, Consistency, Level, Op, Variation};
use crate::causality::Dot;
use crate::hash::{BucketId, Key, PartitionId};

fn count() -> api::Request {
    api::Request::new(Op::Count { bucket: BucketId::default() })
}

#[test]
fn local_and_each_are_reserved_numbers_only_in_the_released_request() {
    for (level, r, encoded) in [
        (Consistency::Local, None, (Level::Quorum, Some(255), Some(255))),
        (Consistency::Each, Some(1), (Level::Quorum, Some(1), Some(254))),
        (Consistency::Strict, Some(2), (Level::Strict, Some(2), None)),
    ] {
        let own = api::Request { level, r, ..count() };
        let released = Request::from(own.clone());
        assert_eq!((released.level, released.r, released.w), encoded);
        assert_eq!(api::Request::from(released), own);
    }
}

#[test]
fn a_number_never_turns_into_a_level() {
    let own = api::Request { level: Consistency::Quorum, w: Some(255), ..count() };
    assert_eq!(api::Request::from(Request::from(own)).w, Some(255));
}

#[test]
fn a_variation_is_the_flag_previous() {
    let own = api::Request { variation: Some(Variation::UpperBound), ..count() };
    let released = Request::from(own.clone());
    assert!(released.previous);
    assert_eq!(api::Request::from(released), own);
}

#[test]
fn a_chosen_timeout_is_no_default_in_the_released_request() {
    assert_eq!(Request::new(count().op).left_ms, 1_000);
    let mut own = api::Request::new(Op::Get { key: Key::plain("k") });
    assert_eq!(Request::from(own.clone()).left_ms, 1_000);
    own.set_timeout(Some(1_000), 0);
    assert_eq!(Request::from(own).left_ms, 999);
}

#[test]
fn a_result_is_decoded_only_by_those_who_expect_one() {
    let read = Evaluated::of(Value::Integer(1));
    let shown = Some(Bytes::from_static(&[2, 2, 0, 0]));
    assert_eq!(Reply::from(read.clone().into_reply()), Reply::Unchanged { existed: false, shown });
    let write = Evaluated { events: vec![(PartitionId(3), Dot::default())], ..read.clone() };
    for own in [read, write].map(Evaluated::into_reply) {
        let mut again = postcard::from_bytes(&postcard::to_stdvec(&own).unwrap()).unwrap();
        assert_eq!(Evaluated::in_reply(&again), None);
        assert_eq!(again.has_written(), own.has_written());
        decode_result(&mut again);
        assert_eq!(again, own);
    }
}

#[test]
fn a_batch_of_changes_is_a_page_with_one_more_key() {
    let (resets, items) = (vec![(0, 15)], vec![(Key::plain("gone"), None)]);
    let batch = ChangeBatch { resets, items, cursor: vec![7], is_caught_up: true };
    let own = api::Reply::Changes(Box::new(batch));
    let released = Reply::from(own.clone());
    assert!(matches!(&released, Reply::Page(page) if page.items.len() == 2));
    assert_eq!(api::Reply::from(released), own);
}
