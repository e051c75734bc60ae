//! Golden tests that freeze the bytes of the peer protocol.

use super::*;

/// The bytes of one frame of each kind, as version 1 writes them. A change here is a change of the
/// protocol, and needs a new version.
#[test]
fn version_1_keeps_its_bytes() {
    let mut golden = String::new();
    for (name, frame) in golden_frames().into_iter().chain(golden_sessions()) {
        let hex = to_version(1, &encoded(&frame)).iter().fold(String::new(), |mut hex, byte| {
            write!(hex, "{byte:02x}").unwrap();
            hex
        });
        writeln!(golden, "{name} {hex}").unwrap();
    }
    assert_eq!(golden, include_str!("../golden_v1.txt"));
}

fn golden_frames() -> Vec<(&'static str, Frame)> {
    let (call, partition, left_ms) = (CallId(0x0201), PartitionId(0x0403), 1_000);
    let key = Key::new(BucketId(0), Bytes::from_static(b"key"));
    let dot = Dot { actor: Actor(0x0a0b_0c0d_0000_0007), seq: 300 };
    let entry = Entry::register(dot, Hlc(0x0102_0304), Bytes::from_static(b"value"));
    let ctx: VersionVector = [(dot.actor, 300)].into_iter().collect();
    let object = Object { entries: vec![entry], ctx };
    let id = RequestId(0x3344);
    let stamp = Some(Stamp { id, at_ms: 0x0506, dot, print: 0x0708, existed: true, owed: false });
    let item = ReplicaItem { key: key.clone(), object: object.clone(), dots: vec![dot], stamp };
    let put = Op::Put {
        key: key.clone(),
        value: Bytes::from_static(b"value"),
        context: WriteContext::Shown(dot),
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
    let batch = Message::ReplicateBatch { call, partition, left_ms, items: placed };
    let ack = Message::ReplicateAck { call, refusal: Some(Nack::NotOwner) };
    let replicate = |cause| {
        let items = items.clone();
        Frame::Shard(Message::Replicate { call, partition, left_ms, items, repair: true, cause })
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
        ("read_reply", Frame::Shard(Message::ReadReply { call, answer, witness: None })),
        ("count", Frame::Shard(Message::Count { call, partition, bucket: BucketId(0) })),
        ("hint", Frame::Shard(Message::Hint { call, partition, left_ms, target, item: kept })),
    ]
}

/// The frames that carry session data.
fn golden_sessions() -> Vec<(&'static str, Frame)> {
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
        ("read_reply_in_session", Message::ReadReply { call, answer, witness }),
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
    Request { level: Level::Sloppy, ..Request::new(op) }
}
