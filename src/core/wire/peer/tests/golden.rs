//! Sample frames of every kind and message. They round-trip, and `golden.txt` pins their bytes.

use serde::de::{DeserializeOwned, Visitor, value};

use super::*;
use crate::api::changes::ChangeBatch;
use crate::api::internal::{BlockWritten, StepReply, Swept};
use crate::api::transaction::{Answer, Notice, Scope};
use crate::api::value::{Evaluated, Value};
use crate::api::{Broadcast, Command, InternalReply, Page, Read, Rejection, Rerun};
use crate::shard::message::{Payload, Recollection, Relay, RingMessage, Standing};
use crate::shard::{Body, Done, SearchMessage, ShardId, Task};
use crate::wire::peer::bundle::tests as bundles;

/// If this fails, the protocol has changed: raise [`PROTOCOL`], and replace the file.
#[test]
fn the_protocol_keeps_its_bytes() {
    let frames = samples().into_iter().map(|(name, frame)| (name, encoded(&frame).freeze()));
    let consensus = bundles::samples(300, &"value".into()).into_iter();
    let bundled = consensus.map(|it| ("bundle", bundles::frames([(NodeId([1; 16]), it)])));
    let all = frames.chain(bundled.map(|(name, mut frames)| (name, frames.remove(0).1)));
    let mut lines: Vec<_> =
        all.map(|(name, bytes)| format!("{name} {}\n", hex::encode(bytes))).collect();
    // Postcard numbers variants by position, so their order is part of the protocol.
    lines.extend(
        [
            variants::<cluster::Message>(),
            variants::<Message>(),
            variants::<Body>(),
            variants::<Task>(),
            variants::<Done>(),
            variants::<Op>(),
            variants::<Command>(),
            variants::<Notice>(),
            variants::<Reply>(),
            variants::<InternalReply>(),
            variants::<Fault>(),
            variants::<Rejection>(),
        ]
        .map(|names| format!("#{}\n", names.join(","))),
    );
    let golden = lines.concat();
    assert!(golden == include_str!("golden.txt"), "golden.txt would be:\n{golden}");
}

#[test]
fn every_message_comes_back_as_it_was() {
    let samples = samples();
    for (_, frame) in &samples {
        check(frame);
        if let Frame::Shard(message) = frame {
            check(&Frame::Shard(message.clone().fenced(7)));
        }
    }
    for name in variants::<Message>() {
        let is_such =
            |(_, frame): &(_, Frame)| format!("{frame:?}").split(['(', ' ']).nth(1) == Some(name);
        assert!(samples.iter().any(is_such), "no sample of {name}");
    }
}

/// The names of the variants of an enum that serde decodes, in their order.
fn variants<T: DeserializeOwned>() -> &'static [&'static str] {
    struct Probe<'a>(&'a mut &'static [&'static str]);

    impl<'de> serde::Deserializer<'de> for Probe<'_> {
        type Error = value::Error;

        fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Self::Error> {
            Err(serde::de::Error::custom("there is no value"))
        }

        fn deserialize_enum<V: Visitor<'de>>(
            self,
            _: &'static str,
            variants: &'static [&'static str],
            visitor: V,
        ) -> Result<V::Value, Self::Error> {
            *self.0 = variants;
            self.deserialize_any(visitor)
        }

        serde::forward_to_deserialize_any! {
            bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit
            unit_struct newtype_struct seq tuple tuple_struct map struct identifier ignored_any
        }
    }

    let mut names = [].as_slice();
    assert!(T::deserialize(Probe(&mut names)).is_err() && !names.is_empty());
    names
}

fn samples() -> Vec<(&'static str, Frame)> {
    let replies = replies().into_iter().map(|reply| {
        ("forward_reply", Message::ForwardReply { call: CallId(0x0201), reply: Box::new(reply) })
    });
    let messages = other_messages().into_iter().map(|message| ("message", message)).chain(replies);
    let frames = messages.map(|(name, message)| (name, Frame::Shard(message)));
    value_path().into_iter().chain(sessions()).chain(frames).collect()
}

fn other_messages() -> Vec<Message> {
    let (call, partition, left_ms) = (CallId(0x0201), PartitionId(0x0403), 1_000);
    let (key, clock) = (Key::plain("key"), PartitionClock::new());
    let items = vec![(partition, ReplicaItem::of_state(key.clone(), Object::default()))];
    let (bucket, cursor, prefix) = (BucketId(5), Token(6), Bytes::from("k"));
    let scan = Scan { bucket, cursor, limit: 7, prefix, pattern: "*".into(), values: true };
    let command = Command::Broadcast(Broadcast::new(Scope::Node, vec![Notice::CountKeys(bucket)]));
    let request = Box::new(Request { left_ms, ..Request::new(Op::Conditional(Box::new(command))) });
    let listed = vec![(key.clone(), Object::default())];
    let refusal = Some(Nack::CorruptRecord);
    vec![
        Message::Broadcast { call, shard: ShardId(3), request },
        fixed_read(key.clone(), None).settled_if(true),
        Message::Page { call, partition, scan, of: PageOf::Token, left_ms },
        Message::PageReply { call, items: listed, known: clock.clone(), next: None, refusal },
        Message::CountReply { call, count: Some(8), events: 9 },
        Message::Outcome {
            call,
            partition,
            key: key.clone(),
            id: RequestId(8),
            deny: true,
            left_ms,
        },
        Message::OutcomeReply { call, answer: Recollection::Unsure },
        Message::Explain { call, partition, key: key.clone() },
        Message::ExplainReply { call, holding: Holding::Unknown },
        Message::Hold { call, partition, batch: 8, work: HoldWork::Merge(items.clone()) },
        Message::Held { call, partition, refusal: Some(Fault::DiskFull) },
        Message::Apply { call, partition, batch: 8, parts: 2 },
        Message::Applied { call, items: items.clone() },
        Message::Release { partition, batch: 8, verdict: Verdict::Unknown },
        Message::ClockSummary { partition, clock: Some(clock.clone()), wants_answer: true },
        Message::CompareKeys { partition },
        Message::Verify { call, partition },
        Message::VerifyReply { call, clock: None, equal_ms: 8 },
        Message::AskDigests { call, partition, cursor },
        Message::Used { partition, tokens: vec![cursor] },
        Message::Ring(RingMessage::Clock { partition, clock, is_full: true }),
        Message::Relay(Box::new(Relay::new(partition, left_ms, Payload::Batch(items)))),
        bundles::samples(300, &"value".into()).remove(0),
        SearchMessage::text(partition, key),
        Message::Confirm(of_zeros()),
        Message::Chunks(of_zeros()),
        Message::Content(of_zeros()),
        Message::Survey(of_zeros()),
        Message::Listing(of_zeros()),
        Message::Tracking(of_zeros()),
        Message::Changes(of_zeros()),
        Message::Freshness(of_zeros()),
    ]
}

/// The value whose fields are all zero, empty or their first variant. It stands for the messages
/// whose contents are private to the shards.
fn of_zeros<T: DeserializeOwned>() -> T {
    postcard::from_bytes(&[0; 64]).unwrap()
}

fn replies() -> Vec<Reply> {
    let (key, dot) = (Key::plain("key"), Dot { actor: Actor(7), seq: 300 });
    let (entry, events) =
        (Entry::register(dot, Hlc(1), "value".into()), vec![(PartitionId(3), dot)]);
    let (read, result) = (Read::of(vec![entry.clone()], None), Evaluated::of(Value::Integer(1)));
    let write = Evaluated { events: events.clone(), ..result.clone() }.into_reply();
    let written = write.written().unwrap().clone();
    let block = Box::new(BlockWritten { found: Some(entry), events });
    let items = vec![(key.clone(), Some(read.clone()))];
    let changes = ChangeBatch { resets: vec![(0, 15)], items, cursor: vec![7], is_caught_up: true };
    let answers = vec![
        Answer::Sum(2),
        Answer::Names(vec!["name".into()]),
        Answer::TooManyNames,
        Answer::Filter(None),
        Answer::Cut { snapshots: [4].into(), reports: ["report".into()].into() },
    ];
    vec![
        write,
        result.into_reply(),
        Reply::Page(Page { items: vec![(key.clone(), None)], next: Token(5) }),
        Reply::Part { read: Box::new(read), next: "cursor".into() },
        Reply::Snapshot(6),
        Reply::Occupied(vec![1, 2]),
        Reply::Answers(answers),
        Reply::Changes(Box::new(changes)),
        Reply::Fault(Fault::DiskStalled { node: "n1".into() }),
        Reply::Fault(Rerun::UncountedSubscribers(vec!["channel".into()]).into_fault()),
        StepReply::FirstResult(Box::new(Reply::Count(7))).into_reply(),
        Reply::Internal(InternalReply::BlockWritten { written, block }),
        Reply::Internal(InternalReply::NeedsPartitions(vec![key])),
        Reply::Internal(InternalReply::Swept(Swept { next: None, found_garbage: true })),
        Reply::Internal(InternalReply::Ack),
    ]
}

#[expect(clippy::too_many_lines, reason = "it is one table")]
fn value_path() -> Vec<(&'static str, Frame)> {
    let (call, partition, left_ms) = (CallId(0x0201), PartitionId(0x0403), 1_000);
    let key = Key::new(BucketId(0), Bytes::from_static(b"key"));
    let dot = Dot { actor: Actor(0x0a0b_0c0d_0000_0007), seq: 300 };
    let entry = Entry::register(dot, Hlc(0x0102_0304), Bytes::from_static(b"value"));
    let ctx: VersionVector = [(dot.actor, 300)].into_iter().collect();
    let object = Object { entries: vec![entry], ctx };
    let id = RequestId(0x3344);
    let (at_ms, fingerprint) = (0x0506, 0x0708);
    let stamp = Some(Stamp { id, at_ms, dot, fingerprint, existed: true, in_logged_batch: false });
    let item = ReplicaItem { key: key.clone(), object: object.clone(), dots: vec![dot], stamp };
    let put = Op::Put {
        key: key.clone(),
        value: Bytes::from_static(b"value"),
        context: WriteContext::Known,
        expiry: Expiry::Never,
    };
    let asked = |op: Op| Box::new(Request { left_ms, ..sloppy(op) });
    let expiring = asked(fixed_batch(&key, &[Expiry::After(1_500)]));
    let ends = asked(fixed_batch(&key, &[Expiry::After(1_500), Expiry::Never]));
    let request = Box::new(Request {
        w: Some(2),
        left_ms,
        request_id: Some(RequestId(0x1122)),
        ..sloppy(put)
    });
    let written = Reply::Written(Written {
        dot,
        existed: true,
        context: Bytes::from_static(b"token"),
        acks_home: 2,
        acks_fallback: 0,
        siblings: 1,
        previous: None,
    });
    let only_if = OnlyIf { ends: Some(true), later: Some(false) };
    let expire = Op::Expire { key: key.clone(), expiry: Expiry::At(7_000), only_if };
    let expire = asked(expire);
    let items = vec![item.clone()];
    let (target, kept) = (NodeId([1; 16]), Box::new(item.clone()));
    let placed = vec![(partition, item)];
    let answer = ReadAnswer::Object(object);
    let refusal = Refusal { code: "code".to_string(), text: "text".to_string() };
    let batch =
        Message::ReplicateBatch { call, partition, left_ms, items: placed, is_tentative: true };
    let ack = Message::ReplicateAck { call, refusal: Some(Nack::NotOwner) };
    let replicate = |cause| {
        let items = items.clone();
        Frame::Shard(Message::Replicate {
            call,
            partition,
            left_ms,
            items,
            repair: true,
            standing: Standing::Durable,
            cause,
        })
    };
    vec![
        ("hello", Frame::Hello(fixed_greeting())),
        ("refusal", Frame::Refusal(refusal)),
        ("ping", Frame::Cluster(cluster::Message::Ping { seq: 300 })),
        ("forward", Frame::Shard(Message::Forward { call, partition, request })),
        ("forward_expiring", Frame::Shard(Message::Forward { call, partition, request: expiring })),
        ("forward_ends", Frame::Shard(Message::Forward { call, partition, request: ends })),
        ("forward_expire", Frame::Shard(Message::Forward { call, partition, request: expire })),
        ("forward_reply", Frame::Shard(Message::ForwardReply { call, reply: Box::new(written) })),
        ("replicate", replicate(Cause::Unsaid)),
        ("replicate_repair", replicate(Cause::ReadRepair)),
        ("replicate_batch", Frame::Shard(batch)),
        ("replicate_ack", Frame::Shard(ack)),
        ("read", Frame::Shard(fixed_read(key, None))),
        (
            "read_reply",
            Frame::Shard(Message::ReadReply {
                call,
                answer,
                witness: None,
                is_unconfirmed: false,
                is_flushing: false,
            }),
        ),
        ("count", Frame::Shard(Message::Count { call, partition, bucket: BucketId(0) })),
        ("hint", Frame::Shard(Message::Hint { call, partition, left_ms, target, item: kept })),
    ]
}

/// The frames that carry session data.
fn sessions() -> Vec<(&'static str, Frame)> {
    let (call, partition, left_ms) = (CallId(0x0201), PartitionId(0x0403), 1_000);
    let key = Key::new(BucketId(0), Bytes::from_static(b"key"));
    let dot = Dot { actor: Actor(0x0a0b_0c0d_0000_0007), seq: 300 };
    let mut seen = PartitionClock::new();
    seen.add(dot);
    let request = Box::new(Request {
        left_ms,
        session: Some(Box::default()),
        ..sloppy(fixed_batch(&key, &[Expiry::Never]))
    });
    let reply = Reply::BatchWritten { count: 1, isolated: true, events: vec![(partition, dot)] };
    let witness = Some(Box::new(Witness { known: seen.clone(), unsettled: seen.clone() }));
    let answer = ReadAnswer::Refused(Nack::NotOwner);
    let messages = [
        ("forward_in_session", Message::Forward { call, partition, request }),
        ("forward_reply_in_session", Message::ForwardReply { call, reply: Box::new(reply) }),
        ("read_in_session", fixed_read(key, Some(Box::new(seen)))),
        (
            "read_reply_in_session",
            Message::ReadReply { call, answer, witness, is_unconfirmed: true, is_flushing: false },
        ),
    ];
    messages.map(|(name, message)| (name, Frame::Shard(message))).to_vec()
}

fn fixed_read(key: Key, session: Option<Box<PartitionClock>>) -> Message {
    let (call, partition, left_ms) = (CallId(0x0201), PartitionId(0x0403), 1_000);
    Message::Read { call, partition, key, full_up_to: 4_096, left_ms, session, write: None }
}

fn fixed_batch(key: &Key, ends: &[Expiry]) -> Op {
    let item = |&expiry| Item { expiry, ..Item::new(key.clone(), "value") };
    Op::Batch { items: ends.iter().map(item).collect(), kind: BatchKind::Any }
}

fn sloppy(op: Op) -> Request {
    Request { level: Consistency::Sloppy, ..Request::new(op) }
}
