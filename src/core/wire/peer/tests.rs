//! Tests of the peer codec: messages round-trip, encodings are stable, and no input causes a panic.

mod golden;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::api::{
    Attempt, BatchKind, Cause, Consistency, Deferral, Expiry, Fault, Holding, Item, OnlyIf, Op,
    Reply, Request, RequestId, Scan, Variation, WriteContext, Written,
};
use crate::causality::{Actor, Dot, Entry, NodeId, Object, PartitionClock, VersionVector};
use crate::cluster::{Ballot, ClusterId, Hello, Layout, Role, node_id};
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::shard::message::{
    CallId, HoldWork, Nack, PageOf, ReadAnswer, ReplicaItem, Standing, Verdict, Witness,
};
use crate::shard::{Message, Stamp};
use crate::time::Hlc;

fn encoded(frame: &Frame) -> BytesMut {
    let mut out = BytesMut::new();
    encode(frame, &mut out).unwrap();
    out
}

fn check(frame: &Frame) {
    let mut bytes = encoded(frame);
    assert_eq!(decode(&mut bytes).as_ref(), Ok(&Some(frame.clone())));
    assert!(bytes.is_empty());
}

/// Generates random values of every type in the peer protocol.
struct Draw(Xoshiro256PlusPlus);

impl Draw {
    fn new(seed: u64) -> Self {
        Self(Xoshiro256PlusPlus::seed_from_u64(seed))
    }

    fn below(&mut self, bound: usize) -> usize {
        self.0.random_range(0..bound)
    }

    fn flag(&mut self) -> bool {
        self.0.random()
    }

    fn number(&mut self) -> u64 {
        self.0.random::<u64>() >> self.0.random_range(0..64)
    }

    fn small(&mut self) -> u32 {
        self.0.random::<u32>() >> self.0.random_range(0..32)
    }

    fn bytes(&mut self) -> Bytes {
        let length = if self.below(8) == 0 { self.below(500) } else { self.below(12) };
        (0..length).map(|_| self.0.random::<u8>()).collect()
    }

    fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..self.below(4)).map(|_| item(self)).collect()
    }

    fn maybe<T>(&mut self, item: impl FnOnce(&mut Self) -> T) -> Option<T> {
        self.flag().then(|| item(self))
    }

    fn key(&mut self) -> Key {
        Key::new(BucketId(self.small()), self.bytes())
    }

    fn dot(&mut self) -> Dot {
        Dot { actor: Actor(self.number()), seq: self.number().max(1) }
    }

    fn clock(&mut self) -> VersionVector {
        self.list(Self::dot).into_iter().collect()
    }

    fn partition_clock(&mut self) -> PartitionClock {
        let mut clock = PartitionClock::new();
        self.list(Self::dot).into_iter().for_each(|dot| clock.add(dot));
        clock
    }

    fn entry(&mut self) -> Entry {
        let mut entry = Entry::register(self.dot(), Hlc(self.number()), self.bytes());
        entry.expiry_ms = self.maybe(Self::number).unwrap_or_default();
        entry.rid = self.maybe(Self::number).unwrap_or_default();
        if self.flag() {
            entry.tag = self.0.random();
            entry.path = self.bytes();
        }
        entry
    }

    fn object(&mut self) -> Object {
        let mut entries = self.list(Self::entry);
        entries.sort_by_key(|entry| entry.dot);
        entries.dedup_by_key(|entry| entry.dot);
        Object { entries, ctx: self.clock() }
    }

    fn item(&mut self) -> ReplicaItem {
        let (key, object, dots) = (self.key(), self.object(), self.list(Self::dot));
        ReplicaItem { key, object, dots, stamp: self.maybe(Self::stamp) }
    }

    fn stamp(&mut self) -> Stamp {
        Stamp {
            id: RequestId(self.0.random()),
            at_ms: self.number(),
            dot: self.dot(),
            fingerprint: self.number(),
            existed: self.flag(),
            in_logged_batch: self.flag(),
        }
    }

    fn partition(&mut self) -> PartitionId {
        PartitionId(self.0.random())
    }

    fn placed_item(&mut self) -> (PartitionId, ReplicaItem) {
        (self.partition(), self.item())
    }

    fn context(&mut self) -> WriteContext {
        let token = self.maybe(Self::bytes);
        if self.below(4) > 0 {
            return token.map_or(WriteContext::Known, WriteContext::Token);
        }
        let (hlc, expiry_ms) = (Hlc(self.number()), self.number());
        WriteContext::Deferred(Box::new(Deferral { token, hlc, expiry_ms }))
    }

    fn expiry(&mut self) -> Expiry {
        match self.below(4) {
            0 => Expiry::Never,
            1 => Expiry::Kept,
            2 => Expiry::After(self.number()),
            _ => Expiry::At(self.number()),
        }
    }

    fn scan(&mut self) -> Scan {
        Scan {
            bucket: BucketId(self.small()),
            cursor: Token(self.number()),
            limit: self.small(),
            prefix: self.bytes(),
            pattern: self.bytes(),
            values: self.flag(),
        }
    }

    fn op(&mut self) -> Op {
        match self.below(6) {
            0 => Op::Put {
                key: self.key(),
                value: self.bytes(),
                context: self.context(),
                expiry: self.expiry(),
            },
            1 => Op::Delete { key: self.key(), context: self.context() },
            2 => Op::Batch { items: self.batch_items(), kind: self.batch_kind() },
            3 => Op::Get { key: self.key() },
            4 => Op::Expire {
                key: self.key(),
                expiry: self.expiry(),
                only_if: OnlyIf { ends: self.maybe(Self::flag), later: self.maybe(Self::flag) },
            },
            _ => Op::Scan(self.scan()),
        }
    }

    fn attempt(&mut self) -> Attempt {
        if self.flag() { Attempt::Again } else { Attempt::First }
    }

    fn request(&mut self) -> Request {
        Request {
            op: self.op(),
            level: Consistency::VARIANTS[self.below(Consistency::VARIANTS.len())],
            by_policy: false,
            r: self.maybe(|draw| draw.0.random()),
            w: self.maybe(|draw| draw.0.random()),
            left_ms: self.small(),
            request_id: self.maybe(|draw| RequestId(draw.0.random())),
            attempt: self.attempt(),
            previous: self.flag(),
            is_timeout_chosen: false,
            variation: self.flag().then_some(Variation::Deferred),
            collect: crate::api::Collect::No,
            context: true,
            session: self.maybe(|_| Box::default()),
        }
    }

    fn fault(&mut self) -> Fault {
        match self.below(3) {
            0 => Fault::NotOneGroup,
            1 => Fault::Overloaded { what: "inbox".to_string(), retry_after_ms: self.small() },
            _ => Fault::OutcomeUnknown {
                request_id: RequestId(self.0.random()),
                detail: "late".to_string(),
            },
        }
    }

    fn reply(&mut self) -> Reply {
        match self.below(5) {
            0 => Reply::Written(Written {
                dot: self.dot(),
                existed: self.flag(),
                context: self.bytes(),
                acks_home: self.0.random(),
                acks_fallback: self.0.random(),
                siblings: self.small(),
                previous: self.maybe(Self::bytes),
            }),
            1 => Reply::BatchWritten {
                count: self.small(),
                isolated: self.flag(),
                events: self.list(|draw| (PartitionId(draw.0.random()), draw.dot())),
            },
            2 => Reply::Count(self.number()),
            3 => Reply::Unchanged { existed: self.flag(), shown: self.maybe(Self::bytes) },
            _ => Reply::Fault(self.fault()),
        }
    }

    fn witness(&mut self) -> Witness {
        Witness { known: self.partition_clock(), unsettled: self.partition_clock() }
    }

    fn nack(&mut self) -> Nack {
        const NACKS: [Nack; 12] = [
            Nack::MemoryFull,
            Nack::Overloaded,
            Nack::DiskFull,
            Nack::Rebuilding,
            Nack::NotOwner,
            Nack::Expired,
            Nack::Stopping,
            Nack::HintsFull,
            Nack::AlreadyApplied,
            Nack::Locked,
            Nack::CorruptRecord,
            Nack::Outranked(Hlc(7)),
        ];
        NACKS[self.below(NACKS.len())]
    }

    fn answer(&mut self) -> ReadAnswer {
        match self.below(4) {
            0 => ReadAnswer::Object(self.object()),
            1 => ReadAnswer::Digest(self.0.random()),
            2 => ReadAnswer::Unknown(self.object()),
            _ => ReadAnswer::Refused(self.nack()),
        }
    }

    /// Half of the time, all items have the same expiry.
    fn batch_items(&mut self) -> Vec<Item> {
        let common = self.maybe(Self::expiry);
        self.list(|draw| {
            let expiry = common.unwrap_or_else(|| draw.expiry());
            Item { key: draw.key(), value: draw.bytes(), expiry }
        })
    }

    fn batch_kind(&mut self) -> BatchKind {
        match self.below(3) {
            0 => BatchKind::Any,
            1 => BatchKind::Isolated,
            _ => BatchKind::Replay(Hlc(self.number())),
        }
    }

    fn work(&mut self) -> HoldWork {
        if self.flag() {
            let items = self.batch_items().into_iter().map(|item| (self.partition(), item));
            let items = items.collect();
            let given = self.maybe(|draw| RequestId(draw.0.random()));
            let (rid, kind) = (self.number(), self.batch_kind());
            HoldWork::Put { rid, given, attempt: self.attempt(), kind, items }
        } else {
            HoldWork::Merge(self.list(Self::placed_item))
        }
    }

    fn cause(&mut self) -> Cause {
        Cause::of(u8::try_from(self.below(7)).unwrap())
    }

    fn holding(&mut self) -> Holding {
        match self.below(3) {
            0 => Holding::Unknown,
            _ => Holding::Versions {
                siblings: self.list(|draw| (draw.dot(), Hlc(draw.number()), draw.number())),
                vector_clock: self.clock(),
                cause: self.cause(),
            },
        }
    }

    fn question(&mut self) -> Message {
        let (call, partition) = (CallId(self.number()), self.partition());
        let left_ms = self.small();
        match self.below(12) {
            0 => Message::Forward { call, partition, request: Box::new(self.request()) },
            1 => {
                let (items, repair) = (self.list(Self::item), self.flag());
                let cause = self.cause();
                let all = [Standing::Durable, Standing::Unsynced, Standing::Tentative];
                let standing = all[self.below(3)];
                Message::Replicate { call, partition, left_ms, items, repair, standing, cause }
            }
            2 => {
                let items = self.list(Self::placed_item);
                Message::ReplicateBatch {
                    call,
                    partition,
                    left_ms,
                    items,
                    is_tentative: self.below(2) == 0,
                }
            }
            3 => {
                let (key, full_up_to) = (self.key(), self.small());
                let session = self.maybe(|draw| Box::new(draw.partition_clock()));
                let write = self.maybe(|draw| RequestId(draw.number().into()));
                Message::Read { call, partition, key, full_up_to, left_ms, session, write }
            }
            4 => {
                let all = [
                    PageOf::Bucket,
                    PageOf::Conflicts,
                    PageOf::Replica,
                    PageOf::Remains,
                    PageOf::Token,
                ];
                let of = all[self.below(4)];
                Message::Page { call, partition, scan: self.scan(), of, left_ms }
            }
            5 => Message::Count { call, partition, bucket: BucketId(self.small()) },
            6 if self.flag() => Message::Verify { call, partition },
            6 => Message::Explain { call, partition, key: self.key() },
            7 => Message::Hold { call, partition, batch: self.number(), work: self.work() },
            8 => Message::Apply { call, partition, batch: self.number(), parts: self.0.random() },
            9 => Message::Release { partition, batch: self.number(), verdict: Verdict::Refused },
            10 => Message::CompareKeys { partition },
            _ => {
                let clock = self.maybe(Self::partition_clock);
                Message::ClockSummary { partition, clock, wants_answer: self.flag() }
            }
        }
    }

    fn reply_message(&mut self) -> Message {
        let call = CallId(self.number());
        match self.below(8) {
            0 => Message::ForwardReply { call, reply: Box::new(self.reply()) },
            1 => Message::ReplicateAck { call, refusal: self.maybe(Self::nack) },
            2 => Message::ReadReply {
                is_unconfirmed: self.below(2) == 0,
                is_flushing: self.flag(),
                call,
                answer: self.answer(),
                witness: self.maybe(Self::witness).map(Box::new),
            },
            3 => Message::PageReply {
                call,
                items: self.list(|draw| (draw.key(), draw.object())),
                known: self.partition_clock(),
                next: self.maybe(|draw| Token(draw.number())),
                refusal: self.maybe(Self::nack),
            },
            4 => {
                let count = self.maybe(Self::number);
                Message::CountReply { call, count, events: self.number() }
            }
            5 if self.flag() => Message::VerifyReply { call, clock: None, equal_ms: self.number() },
            5 => Message::ExplainReply { call, holding: self.holding() },
            6 => {
                let partition = PartitionId(self.0.random());
                Message::Held { call, partition, refusal: self.maybe(Self::fault) }
            }
            _ => Message::Applied { call, items: self.list(Self::placed_item) },
        }
    }

    fn node(&mut self) -> NodeId {
        NodeId(self.0.random())
    }

    fn role(&mut self) -> Role {
        Role {
            name: "n1".to_string(),
            public_key: self.0.random(),
            zone: "default".to_string(),
            capacity: self.small(),
            cluster_addr: "127.0.0.1:7379".to_string(),
            client_addr: "127.0.0.1:6379".to_string(),
        }
    }

    fn layout(&mut self) -> Arc<Layout> {
        let mut roles = BTreeMap::new();
        for index in 0..=self.below(3) {
            let role = Role { name: format!("n{index}"), capacity: 100, ..self.role() };
            roles.insert(node_id(&role.public_key), role);
        }
        Arc::new(Layout::bootstrap(ClusterId(self.0.random()), 4, 3, roles))
    }

    fn cluster_message(&mut self) -> cluster::Message {
        match self.below(4) {
            0 => cluster::Message::Ping { seq: self.number() },
            1 => cluster::Message::Belongs { cluster: ClusterId(self.0.random()) },
            2 => cluster::Message::JoinPending { text: "later".to_string() },
            _ => {
                let ballot =
                    Ballot { round: self.number(), node: self.node(), ..Ballot::default() };
                cluster::Message::PaxAccept { ballot, layout: self.layout() }
            }
        }
    }

    fn greeting(&mut self) -> Greeting {
        let link = if self.flag() { Link::Control } else { Link::Data(self.0.random()) };
        let role = self.role();
        Greeting::new(
            link,
            Hello {
                node: self.node(),
                public_key: role.public_key,
                name: role.name,
                zone: role.zone,
                generation: self.small(),
                cluster_addr: role.cluster_addr,
                client_addr: role.client_addr,
                cluster: self.maybe(|draw| ClusterId(draw.0.random())),
                layout_epoch: self.number(),
                layout_hash: self.0.random(),
                partitions: self.0.random(),
                replicas: self.0.random(),
            },
        )
    }

    fn frame(&mut self) -> Frame {
        match self.below(12) {
            0 => Frame::Hello(self.greeting()),
            1 => Frame::HelloAck(self.greeting()),
            2 => Frame::Refusal(Refusal { code: "no".to_string(), text: "because".to_string() }),
            3 => Frame::Cluster(self.cluster_message()),
            4 => Frame::Shard(self.question().fenced(self.small())),
            5..8 => Frame::Shard(self.question()),
            _ => Frame::Shard(self.reply_message()),
        }
    }
}

#[test]
fn every_frame_comes_back_as_it_was() {
    let mut draw = Draw::new(1);
    for _ in 0..20_000 {
        check(&draw.frame());
    }
}

#[test]
fn frames_fed_byte_by_byte_come_out_as_frames_fed_at_once() {
    let mut draw = Draw::new(2);
    let frames: Vec<Frame> = (0..50).map(|_| draw.frame()).collect();
    let mut stream = BytesMut::new();
    for frame in &frames {
        encode(frame, &mut stream).unwrap();
    }
    let (mut buffer, mut found) = (BytesMut::new(), Vec::new());
    for byte in stream {
        buffer.put_u8(byte);
        while let Some(frame) = decode(&mut buffer).unwrap() {
            found.push(frame);
        }
    }
    assert_eq!(found, frames);
}

/// Recomputes the length and checksum, so that a mutated payload reaches the parser.
fn resealed(mut bytes: BytesMut) -> BytesMut {
    seal(0, &mut bytes).unwrap();
    bytes
}

#[test]
fn mutated_frames_are_errors_or_other_frames_and_never_a_panic() {
    let mut draw = Draw::new(3);
    let (mut refused, mut taken) = (0_u32, 0_u32);
    for _ in 0..200_000 {
        let mut bytes = encoded(&draw.frame());
        for _ in 0..=draw.below(3) {
            match draw.below(4) {
                0 => bytes.truncate(HEADER_BYTES + draw.below(bytes.len() - HEADER_BYTES + 1)),
                1 => bytes.put_u8(draw.0.random()),
                _ => {
                    let index = PREFIX_BYTES + draw.below(bytes.len() - PREFIX_BYTES);
                    bytes[index] = draw.0.random();
                }
            }
        }
        match decode(&mut resealed(bytes)) {
            Ok(Some(frame)) => {
                taken += 1;
                // A frame that was accepted must round-trip like any other.
                check(&frame);
            }
            Ok(None) => panic!("a sealed frame is complete"),
            Err(_) => refused += 1,
        }
    }
    assert!(refused > 20_000, "{refused} refused");
    assert!(taken > 20_000, "{taken} taken");
}

#[test]
fn random_bytes_are_no_frames() {
    let mut draw = Draw::new(4);
    for _ in 0..200_000 {
        let length = draw.below(80);
        let mut bytes: BytesMut = (0..length).map(|_| draw.0.random::<u8>()).collect();
        if length >= HEADER_BYTES && draw.flag() {
            bytes = resealed(bytes);
        }
        if let Ok(Some(frame)) = decode(&mut bytes) {
            check(&frame);
        }
    }
}

#[test]
fn lengths_and_checksums_are_checked_before_anything_else() {
    let frame = Frame::Cluster(cluster::Message::Ping { seq: 7 });
    let long = u32::try_from(LINK_FRAME_BYTES_MAX).unwrap();
    let mut bytes = BytesMut::from(&long.to_le_bytes()[..]);
    bytes.put_u32_le(0);
    assert_eq!(decode(&mut bytes), Err(FrameError::TooLong { bytes: u64::from(long) }));
    let mut bytes = BytesMut::from(&[3, 0, 0, 0, 0, 0, 0, 0][..]);
    assert_eq!(decode(&mut bytes), Err(FrameError::TooShort { bytes: 3 }));
    let mut bytes = encoded(&frame);
    let last = bytes.len() - 1;
    bytes[last] ^= 1;
    assert_eq!(decode(&mut bytes), Err(FrameError::Checksum));
    let mut bytes = encoded(&frame);
    bytes[PREFIX_BYTES] = 250;
    assert_eq!(decode(&mut resealed(bytes)), Err(FrameError::UnknownKind { kind: 250 }));
    let mut bytes = encoded(&frame);
    bytes[PREFIX_BYTES + 1] = 9;
    assert_eq!(decode(&mut resealed(bytes)), Err(FrameError::UnknownVersion { version: 9 }));
}

#[test]
fn a_frame_above_the_limit_is_not_written() {
    let value = Bytes::from(vec![0; LINK_FRAME_BYTES_MAX]);
    let items = vec![Item::new(Key::plain("k"), value)];
    let request = Box::new(Request::new(Op::Batch { items, kind: BatchKind::Any }));
    let message = Message::Forward { call: CallId(1), partition: PartitionId(0), request };
    let mut out = BytesMut::from(&b"before"[..]);
    assert!(matches!(encode(&Frame::Shard(message), &mut out), Err(FrameError::TooLong { .. })));
    assert_eq!(out, b"before"[..]);
}

#[test]
fn payloads_are_slices_of_the_frame() {
    let key = Key::plain("k");
    let object = Object {
        entries: vec![Entry::register(
            Dot { actor: Actor(1), seq: 1 },
            Hlc(1),
            Bytes::from(vec![7; 1_000]),
        )],
        ctx: VersionVector::new(),
    };
    let items = vec![ReplicaItem { key, object, dots: Vec::new(), stamp: None }];
    let (call, partition) = (CallId(1), PartitionId(0));
    let message = Message::Replicate {
        call,
        partition,
        left_ms: 1,
        items,
        repair: false,
        standing: Standing::Durable,
        cause: Cause::Write,
    };
    let mut bytes = encoded(&Frame::Shard(message));
    let received = bytes.as_ptr_range();
    let Ok(Some(Frame::Shard(Message::Replicate { items, .. }))) = decode(&mut bytes) else {
        panic!("the frame parses");
    };
    assert!(received.contains(&items[0].object.entries[0].payload.as_ptr()));
}

#[test]
fn a_greeting_or_a_frame_of_another_protocol_is_refused() {
    for protocol in [PROTOCOL - 1, PROTOCOL + 1] {
        let greeting = Greeting { protocol, ..fixed_greeting() };
        let hello = Some(Box::new(greeting.hello.clone()));
        let mut bytes = encoded(&Frame::Hello(greeting));
        assert_eq!(decode(&mut bytes), Err(FrameError::OtherProtocol { protocol, hello }));
        let mut bytes = encoded(&Frame::Cluster(cluster::Message::Ping { seq: 7 }));
        bytes[PREFIX_BYTES + 1] = protocol;
        let expected = FrameError::UnknownVersion { version: protocol };
        assert_eq!(decode(&mut resealed(bytes)), Err(expected));
    }
}

#[test]
fn a_greeting_of_a_far_newer_node_is_refused_by_its_number_alone() {
    let mut bytes = BytesMut::new();
    bytes.put_bytes(0, PREFIX_BYTES);
    let header = Header { kind: kind::HELLO, version: 9, flags: 3, ..Header::default() };
    put_header(header, &mut bytes);
    bytes.put_slice(&[8, 9]);
    bytes.put_slice(b"a layout from years to come");
    let expected = FrameError::OtherProtocol { protocol: 9, hello: None };
    assert_eq!(decode(&mut resealed(bytes)), Err(expected));
}

#[test]
fn a_request_or_a_reply_that_is_nested_without_end_is_an_error() {
    use crate::api::convergent::Edit;
    use crate::api::{Command, ConvergentWrite};

    let (call, partition) = (CallId(1), PartitionId(0));
    let write = |edit| {
        let write = Box::new(ConvergentWrite { key: Key::plain("k"), edit, bytes_max: 0 });
        let request = Request::new(Op::Conditional(Box::new(Command::Convergent(write))));
        Message::Forward { call, partition, request: Box::new(request) }
    };
    let reply = |reply| Message::ForwardReply { call, reply: Box::new(reply) };
    for (plain, nested) in [
        (write(Edit::Delete), write(Edit::Block(vec![Edit::Delete]))),
        (reply(Reply::Count(0)), reply(Reply::Degraded(Box::new(Reply::Count(0))))),
    ] {
        let nested = Frame::Shard(nested);
        check(&nested);
        let (plain, nested) = (encoded(&Frame::Shard(plain)), encoded(&nested));
        let start = (HEADER_BYTES..plain.len()).find(|&at| plain[at] != nested[at]).unwrap();
        let level = &nested[start..][..nested.len() - plain.len()];
        let bytes = [&plain[..start], &level.repeat(1_000_000), &plain[start..]].concat();
        let decoded = decode(&mut resealed(bytes.as_slice().into()));
        assert!(matches!(decoded, Err(FrameError::Malformed { .. })));
    }
}

#[test]
fn a_long_refusal_is_cut_between_characters() {
    let text = "\u{e9}".repeat(3_000);
    let refusal = Refusal { code: "c".repeat(300), text };
    let mut bytes = encoded(&Frame::Refusal(refusal));
    let Ok(Some(Frame::Refusal(cut))) = decode(&mut bytes) else { panic!("it parses") };
    assert_eq!(cut.code.len(), 255);
    assert_eq!(cut.text, "\u{e9}".repeat(2_048));
}

fn fixed_greeting() -> Greeting {
    let hello = Hello {
        node: NodeId([1; 16]),
        public_key: [2; 32],
        name: "n1".to_string(),
        zone: "default".to_string(),
        generation: 3,
        cluster_addr: "127.0.0.1:7379".to_string(),
        client_addr: "127.0.0.1:6379".to_string(),
        cluster: None,
        layout_epoch: 0,
        layout_hash: [0; 32],
        partitions: 1_024,
        replicas: 3,
    };
    Greeting::new(Link::Data(1), hello)
}

#[test]
fn a_link_does_not_keep_the_memory_of_its_longest_frame() {
    let (key, value) = (Key::plain("k"), Bytes::from(vec![7; 2 * LONG_BYTES]));
    let put = Op::Put { key, value, context: WriteContext::Known, expiry: Expiry::Never };
    let (call, partition, request) = (CallId(1), PartitionId(1), Box::new(Request::new(put)));
    let mut received = BytesMut::new();
    encode(&Frame::Shard(Message::Forward { call, partition, request }), &mut received).unwrap();
    received.extend_from_slice(b"next");
    assert!(decode(&mut received).unwrap().is_some());
    assert_eq!(&received[..], b"next");
    assert!(!received.try_reclaim(LONG_BYTES));
}
