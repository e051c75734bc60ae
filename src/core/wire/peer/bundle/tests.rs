//! Bundles return what was put into them, and reject what is malformed.

use std::sync::Arc;

use super::*;
use crate::api::transaction::{Impact, Statement, Transaction};
use crate::api::value::{Evaluated, Type, Value};
use crate::api::{Command, PlacedBucket, Reply, RequestId};
use crate::causality::{Actor, Dot, Entry, Object};
use crate::hash::{Key, PartitionId};
use crate::limits::SCRIPT_RESULT_DEPTH_MAX;
use crate::shard::message::{CallId, ReplicaItem};
use crate::shard::{
    Abridged, Append, Ballot, Basis, Body, Done, EntryId, FollowerProgress, Head, Job, KeyBasis,
    LogEntry, Phase, Resource, Task, VoterStatus, Window,
};
use crate::time::Hlc;

const PEER: NodeId = NodeId([1; 16]);

fn transaction(watched: Dot) -> Box<Job> {
    let statement = Statement::new(["EVALSHA", "digest", "0"].into_iter());
    let transaction = Transaction {
        bucket: PlacedBucket::default(),
        statements: vec![Statement { script: Some(Bytes::new()), ..statement.clone() }, statement],
        keys: vec![Key::plain("named")],
        watched: vec![(Key::plain("watched"), vec![watched])],
        is_block: true,
        impact: Impact::Adds,
        has_publish: false,
        orders_messages: true,
        has_script: watched.seq > 1,
        value_bytes_max: 16,
        scope: None,
        wait: None,
        needs_listing: false,
        requests: Box::default(),
        is_traced: false,
        receivers: None,
        relocation: None,
        listing: None,
    };
    Job::internal(Task::Run(Command::Transaction(transaction)), 1)
}

/// A message of each kind, with `number` in most fields.
pub(in crate::wire::peer) fn samples(number: u64, value: &Bytes) -> Vec<Message> {
    let ballot = Ballot { epoch: 2, round: number, node: PEER, incarnation: 70_000 };
    let (id, call) = (EntryId { ballot, index: number }, CallId(number));
    let (key, last) = (Key::plain("key"), Dot { actor: Actor(9), seq: number });
    let parent = Some(EntryId { ballot: Ballot { epoch: 1, ..ballot }, index: 3 });
    let window = Window { oldest: 4, next: 5, forgotten_ms: 6, newest_ms: number };
    let head = Head { id, parent, before: Dot { seq: 0, ..last }, last, window };
    let entry = Entry { expiry_ms: 7, rid: 8, ..Entry::register(last, Hlc(number), value.clone()) };
    let object = Object { entries: vec![entry], ctx: [last].into_iter().collect() };
    let basis = Arc::new(Basis { serial: 1, keys: vec![KeyBasis::new(&key, &object)] });
    let item =
        ReplicaItem { dots: vec![last], ..ReplicaItem::of_state(key.clone(), object.clone()) };
    let append = Box::new(Append {
        ballot,
        serial: 10,
        head,
        phase: Phase::Proposed,
        entry: Some(Arc::new(LogEntry { head, items: vec![item], adds: true })),
        must_accept: true,
        readmitted: vec![number],
        is_handed_over: false,
        read: Some((
            11,
            Arc::new(vec![crate::shard::KeyRead {
                key: key.clone(),
                known: vec![last],
                retries: vec![crate::shard::RetryName { id: RequestId(7), marker: last.actor }],
            }]),
        )),
        lags: None,
    });
    let progress = FollowerProgress {
        ballot,
        serial: 12,
        status: VoterStatus::Voter,
        accepted: Some(number),
        applied: 13,
        full: Some(Resource::Memory),
        clock: None,
        objects: Some(Box::new((14, vec![object]))),
    };
    let job = Job::internal(Task::Run(Command::Get { key }), 2);
    let job = Box::new(Job { id: Some(RequestId(15)), previous: true, ..*job });
    let result = Evaluated::of(Value::bulk(value));
    let reply = Evaluated { events: vec![(PartitionId(1), last)], ..result }.into_reply();
    let done = |reply| Body::Done { call, result: Done::Reply(Box::new(reply)) };
    let guarded =
        Abridged { append: append.clone(), basis: Some(Arc::clone(&basis)), omitted: Vec::new() };
    let bodies = [
        Body::Submit { call, left_ms: 1, avoid: Vec::new(), job: transaction(last) },
        Body::Resubmit { call, left_ms: 1, waited_ms: 2, avoid: vec![PEER], job: job.clone() },
        Body::Submit { call, left_ms: 2_000, avoid: vec![PEER], job },
        Body::Append(Append { lags: Some(Vec::new()), ..*append.clone() }.into()),
        Body::Append(Append { entry: None, phase: Phase::Decided, ..*append.clone() }.into()),
        Body::Offer(append, basis),
        Body::Guarded(number, guarded),
        Body::Progress(FollowerProgress { status: VoterStatus::NotReady, ..progress.clone() }),
        Body::Progress(progress),
        Body::Decided(id),
        done(Reply::Written(reply.written().unwrap().clone())),
        done(reply),
        done(Reply::Count(number)),
    ];
    let envelopes = bodies.into_iter().zip((0..).map(PartitionId));
    envelopes
        .map(|(body, partition)| Message::Consensus(Envelope { partition, body }.into()))
        .collect()
}

pub(in crate::wire::peer) fn frames(
    messages: impl IntoIterator<Item = (NodeId, Message)>,
) -> Vec<(NodeId, Bytes)> {
    let (mut bundler, mut frames) = (Bundler::new(), Vec::new());
    messages.into_iter().for_each(|(to, message)| bundler.add(to, message));
    bundler.finish(|to, frame| frames.push((to, frame.unwrap())));
    frames
}

fn open(frame: &[u8]) -> Result<Option<Vec<Message>>, FrameError> {
    take_bundle(&mut frame.into()).map(|it| it.map(Iterator::collect))
}

#[test]
fn the_messages_for_a_peer_share_one_frame_and_arrive_unchanged() {
    let numbers = [1, 252, 253, 255, 0xffff, 0x1_0000, 0xffff_ffff, 1 << 32, u64::MAX];
    let sent = numbers.map(|number| samples(number, &"value".into())).concat();
    let frames = frames(sent.iter().map(|it| (PEER, it.clone())));
    assert_eq!(frames.len(), 1);
    assert_eq!(bundle_len(&frames[0].1).map(usize::from), Some(sent.len()));
    assert_eq!(open(&frames[0].1), Ok(Some(sent)));
}

#[test]
fn each_message_keeps_its_peer_and_its_ring_epoch() {
    let message = samples(1, &Bytes::new()).remove(0);
    let sent = [(PEER, 0), (PEER, 3), (NodeId([2; 16]), 3)]
        .map(|(to, epoch)| (to, message.clone().fenced(epoch)));
    let frames = frames(sent.iter().chain(&sent).cloned());
    let received: Vec<_> = frames.iter().map(|(to, frame)| (*to, open(frame))).collect();
    assert_eq!(received, sent.map(|(to, message)| (to, Ok(Some(vec![message; 2])))));
}

#[test]
fn a_bundle_has_at_most_one_large_message() {
    let sent = samples(1, &vec![0; 2 * BUNDLE_BYTES].into());
    let frames = frames(sent.iter().map(|it| (PEER, it.clone())));
    assert!(frames.iter().all(|(_, frame)| frame.len() < 3 * BUNDLE_BYTES));
    assert!(frames.iter().flat_map(|(_, frame)| open(frame).unwrap().unwrap()).eq(sent));
}

#[test]
fn a_malformed_bundle_is_an_error_even_with_the_right_checksum() {
    let sent = samples(300, &"value".into());
    let frame = frames(sent.iter().map(|it| (PEER, it.clone()))).remove(0).1;
    let open_sealed = |mut bytes: Vec<u8>| fill_prefix(&mut bytes).and_then(|()| open(&bytes));
    let malformed = Err(FrameError::Malformed { kind: kind::BUNDLE });
    assert_eq!(open_sealed([&frame[..], &[0]].concat()), malformed);
    for place in HEADER_BYTES..frame.len() {
        assert_eq!(open(&frame[..place]), Ok(None));
        assert_eq!(open_sealed(frame[..place].to_vec()), malformed);
        for byte in [0, 2, 253, 255] {
            let mut changed = frame.to_vec();
            changed[place] = byte;
            let opened = open_sealed(changed);
            assert!(opened == malformed || opened.unwrap().unwrap().len() == sent.len());
        }
    }
}

#[test]
fn a_result_that_is_nested_without_end_is_an_error() {
    let reply = Box::new(Evaluated::of(Value::Null).into_reply());
    let body = Body::Done { call: CallId(1), result: Done::Reply(reply) };
    let message = Message::Consensus(Envelope::boxed(PartitionId(0), body));
    let frame = frames([(PEER, message)]).remove(0).1;
    // The frame ends with the value, and with two empty lists.
    let (before, after) = frame.split_at(frame.len() - 3);
    let (one, pair) = (|| vec![Value::Null], || vec![(Value::Null, Value::Null)]);
    for outer in [
        Value::Array(one()),
        Value::Set(one()),
        Value::Map(pair()),
        Value::Pairs(pair()),
        Value::NestedMap(pair()),
        Value::typed(Type::Double, Value::Null),
    ] {
        let encoded = postcard::to_stdvec(&outer).unwrap();
        let (_null, level) = encoded.split_last().unwrap();
        let open_nested = |depth: usize| {
            let mut bytes = [before, &level.repeat(depth), after].concat();
            fill_prefix(&mut bytes).and_then(|()| open(&bytes))
        };
        assert_eq!(open_nested(1_000_000), Err(FrameError::Malformed { kind: kind::BUNDLE }));
        assert!(open_nested(SCRIPT_RESULT_DEPTH_MAX + 4).is_ok(), "{outer:?}");
    }
}
