//! The released encodings, spelled out. The recorded frames of each release are converted in
//! `wire/peer/downgrade.rs`.

use bytes::Bytes;

use super::stray::Evidence;
use super::{
    BlockWritten, Message, Nack, ReadAnswer, Reply, Request, decode_log_reply, decode_result,
};
use crate::api::changes::ChangeBatch;
use crate::api::internal::{Resolution, StepReply, Swept};
use crate::api::transaction::Scope;
use crate::api::value::{Evaluated, Value};
use crate::api::{
    self, Broadcast, Command, Consistency, Fault, FaultReason, InternalReply, Level, Op, Page,
    Rejection, Subcode, Variation,
};
use crate::causality::Dot;
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::redis::transaction::Builder;
use crate::shard::message::{self as own, CallId, Route};
use crate::shard::{ShardId, Task};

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

/// Checks that a log's reply to `task` has these bytes, and that they decode to the same reply.
fn check_log_reply(task: &Task, reply: InternalReply, bytes: &[u8]) {
    let own = api::Reply::Internal(reply);
    assert_eq!(postcard::to_stdvec(&own).unwrap(), bytes);
    assert_eq!(postcard::to_stdvec(&Reply::from(own.clone())).unwrap(), bytes);
    // A leader on the coordinator's node does not encode its reply.
    for mut received in [postcard::from_bytes(bytes).unwrap(), own.clone()] {
        decode_log_reply(task, &mut received);
        assert_eq!(received, own);
    }
}

/// The task with this index in the released enum, and zeros in all its fields.
fn empty_task(index: u8) -> Task {
    postcard::from_bytes(&[[index].as_slice(), &[0; 32]].concat()).unwrap()
}

#[test]
fn the_answer_to_a_step_is_the_value_of_an_unchanged_key() {
    let task = empty_task(6);
    for (reply, bytes) in [
        (StepReply::Queued(None), [9, 0, 1, 2, 1, 0].as_slice()),
        (StepReply::Done(Vec::new()), &[9, 0, 1, 2, 2, 0]),
        (StepReply::Conflict, &[9, 0, 1, 1, 3]),
        (StepReply::WatchFailed, &[9, 0, 1, 1, 4]),
        (StepReply::FirstResult(Box::new(api::Reply::Count(7))), &[9, 0, 1, 3, 5, 4, 7]),
        (StepReply::Decided(Resolution::Lost, vec![PartitionId(8)]), &[9, 0, 1, 4, 6, 3, 1, 8]),
    ] {
        check_log_reply(&task, InternalReply::Step(Box::new(reply)), bytes);
    }
    let mut unreadable = postcard::from_bytes(&[9, 0, 1, 1, 99]).unwrap();
    decode_log_reply(&task, &mut unreadable);
    assert!(matches!(StepReply::from_reply(unreadable), Err(Fault::OutcomeUnknown { .. })));
}

#[test]
fn a_sweep_is_answered_like_an_expire_and_a_barrier_like_a_count() {
    let swept = Swept { next: Some(Bytes::from_static(&[7])), found_garbage: true };
    check_log_reply(&empty_task(4), InternalReply::Swept(swept), &[9, 1, 1, 1, 7]);
    check_log_reply(&Task::Barrier, InternalReply::Ack, &[4, 0]);
}

#[test]
fn a_page_lists_the_keys_of_a_script_only_if_it_answers_a_transaction() {
    let keys = vec![Key::plain("k")];
    let page = api::Reply::Page(Page { items: vec![(keys[0].clone(), None)], next: Token(0) });
    let script = Command::Transaction(Builder::new(BucketId::default()).into_single(0));
    let bytes = postcard::to_stdvec(&page).unwrap();
    check_log_reply(&Task::Run(script), InternalReply::NeedsPartitions(keys.clone()), &bytes);
    let mut received = page.clone();
    decode_log_reply(&Task::Run(Command::GetMany { keys }), &mut received);
    assert_eq!(received, page);
}

#[test]
fn the_write_of_a_convergent_multi_returns_the_old_value_and_then_its_events() {
    let written = BlockWritten { found: None, events: vec![(PartitionId(3), Dot::default())] };
    assert_eq!(written.encode(), [0, 1, 3, 0, 0].as_slice());
}

#[test]
fn the_meaning_of_a_refusal_depends_on_its_message() {
    let call = CallId(1);
    for (released, of_write, of_read) in [
        (Nack::Done, own::Nack::Locked, own::Nack::AlreadyApplied),
        (Nack::Rebuilding, own::Nack::CorruptRecord, own::Nack::Rebuilding),
        (Nack::DiskFull, own::Nack::DiskFull, own::Nack::DiskFull),
    ] {
        check_message(
            &own::Message::ReplicateAck { call, refusal: Some(of_write) },
            &Message::ReplicateAck { call, refusal: Some(released) },
        );
        check_message(
            &own::Message::ReadReply {
                call,
                answer: own::ReadAnswer::Refused(of_read),
                witness: None,
            },
            &Message::ReadReply { call, answer: ReadAnswer::Refused(released), witness: None },
        );
    }
}

fn check_message(own: &own::Message, released: &Message) {
    assert_eq!(&Message::from(own.clone()), released);
    assert_eq!(&own::Message::from(released.clone()), own);
}

#[test]
fn a_broadcast_is_forwarded_to_the_partition_with_the_number_of_its_shard() {
    let command = Command::Broadcast(Broadcast { scope: Scope::Shard, notices: Vec::new() });
    let request = api::Request::new(Op::Conditional(Box::new(command)));
    let (call, partition) = (CallId(1), PartitionId(5));
    let released = Message::Forward { call, partition, request: Box::new(request.clone().into()) };
    let own = own::Message::Broadcast { call, shard: ShardId(5), request: Box::new(request) };
    check_message(&own, &released);
    assert_eq!(own.route(), Route::Partition(partition));
}

#[test]
fn nobody_is_advised_to_resend_an_id_that_is_too_old() {
    let text = FaultReason::IdTooOld(api::RequestId(7)).into_fault().to_string();
    assert!(text.contains("a new request id") && !text.contains("resend"), "{text}");
}

#[test]
fn the_reason_of_a_fault_is_a_released_sentence() {
    let unavailable =
        |text: &str| Fault::Unavailable { needed: 1, answered: 0, detail: text.into() };
    let aborted = |text: &str| Fault::Rejected(Rejection::Aborted { reason: text.into() });
    let stalled = "n1 has a disk that does not respond; nothing was applied; retry shortly";
    let in_use =
        "a key is in use by unfinished transactions across partitions; nothing was applied; retry";
    let uncounted = "the subscribers of these channels must be counted first: ,612c";
    let request_id = api::RequestId(7);
    let detail = "this attempt was not applied, but its request id is too old to rule out an \
        earlier one (if the id is new, the client's clock is behind)"
        .into();
    for (reason, fault) in [
        (FaultReason::IdTooOld(request_id), Fault::OutcomeUnknown { request_id, detail }),
        (FaultReason::DiskStalled { node: "n1".into() }, unavailable(stalled)),
        (FaultReason::KeyInUse, unavailable(in_use)),
        (FaultReason::RunTooLong, aborted("the scripts take too long to share a timeout")),
        (FaultReason::UncountedSubscribers(vec!["".into(), "a,".into()]), aborted(uncounted)),
    ] {
        assert_eq!(FaultReason::of(&fault).as_ref(), Some(&reason));
        assert_eq!(reason.into_fault(), fault);
    }
    for other in [unavailable("n1 is shutting down"), aborted(stalled), Fault::TimedOut] {
        assert_eq!(FaultReason::of(&other), None);
    }
}

#[test]
fn each_subcode_is_found_in_its_own_error_and_in_no_other() {
    let unsupported = Fault::NotSupported { what: "X".into(), instead: "use Y".into() };
    let errors: [(Subcode, &str); 9] = [
        (Subcode::BucketChangeTimedOut, "the change of the bucket timed out: too few voters"),
        (Subcode::BucketConverting, "bucket b is being converted; nothing was changed"),
        (Subcode::BucketNeedsConversion, "`peerage bucket set` and BUCKET_CONVERT move its keys"),
        (Subcode::BucketNotEmpty, "bucket b is not empty, so it was not removed"),
        (Subcode::NoBucket, &Fault::NoBucket.to_string()),
        (Subcode::NotSupported, &unsupported.to_string()),
        (Subcode::OutOfScope, &Rejection::OutOfScope { action: "scan".into() }.to_string()),
        (Subcode::ResultForgotten, "an earlier attempt was applied, and has not fully arrived"),
        (Subcode::TooFewReplicas, "too few replicas answered (1 of 2 required)"),
    ];
    for (subcode, _) in errors {
        for (expected, text) in errors {
            assert_eq!(subcode.is_in(text), subcode == expected, "{subcode:?}: {text}");
        }
    }
}

#[test]
fn the_evidence_against_a_stray_is_the_last_sentence_of_its_refusal() {
    for (evidence, ending) in [
        (Evidence::MissesNode, ". The first cluster misses a member with that name or address"),
        (Evidence::InUse, ". The first cluster is in use"),
    ] {
        assert_eq!(evidence.encode(), ending);
        assert_eq!(Evidence::decode(&format!("Clusters never merge{ending}")), Some(evidence));
    }
    assert_eq!(Evidence::decode("Clusters never merge"), None);
}
