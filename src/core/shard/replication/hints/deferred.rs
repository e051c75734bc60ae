//! Deferred writes: the SETs at `available` that no replica could take.
//!
//! The coordinator keeps such a write as a hint, serves it to reads that no replica answers, and
//! hands it over to any one replica, which then leads it. Only that replica mints a dot. A dot of
//! this node would stay in the clocks of a partition where nobody could retire it.
//!
//! A deferred write keeps its timestamp, its expiry time and its context. One without a context
//! replaces only the deferred writes of this node, and becomes a sibling of every other value. If
//! it has a TTL, the older siblings expire with it as with any SET (`causality/overwrite.rs`).
//!
//! Until the write has a dot, tokens name it by its request (`causality/retry.rs`). The request id
//! also lets the replicas recognise a repeated handover. Once they have forgotten the id they apply
//! the write again, because they cannot tell that from losing it.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Hints, decode_record, encode_record, name, parse};
use crate::api::shown::shown_at;
use crate::api::{
    Attempt, Consistency, Deferral, Expiry, Fault, Op, Read, Reply, Request, RequestId,
    WriteContext, Written,
};
use crate::causality::{Actor, CausalContext, Dot, Entry, NodeId, Object};
use crate::hash::{Key, PartitionId};
use crate::marks::sometimes;
use crate::shard::calls::{Context, Waiting};
use crate::shard::protocol::{CallId, Message, Nack, Origin, Seq, Ticket};
use crate::shard::replica::{Condition, Record, Seen};
use crate::shard::replication::write::forward::ForwardOp;
use crate::shard::replication::write::{self, parts};
use crate::time::Hlc;

/// The target in the storage keys of deferred writes. No node has this id.
pub(super) const ANY_REPLICA: NodeId = NodeId([0; 16]);
/// The format version, which continues that of the other hints.
const VERSION: u8 = 2;

/// The deferred writes of one key, the oldest first. None of them has seen another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DeferredWrites {
    version: u8,
    writes: Vec<DeferredWrite>,
}

/// A write that no replica has led yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeferredWrite {
    /// The client's request id, or else one that this node has made.
    pub id: RequestId,
    /// The value.
    pub value: Bytes,
    /// The expiry as the client gave it, which is part of the request's fingerprint.
    expiry: Expiry,
    /// What this node has decided in place of a leader.
    pub deferral: Deferral,
}

impl DeferredWrite {
    fn name(&self) -> Actor {
        Actor::of_attempts(self.id.mark(), &self.value)
    }

    fn entry(&self) -> Entry {
        let Deferral { hlc, expiry_ms, .. } = self.deferral;
        let entry = Entry::register(Dot::default(), hlc, self.value.clone());
        Entry { expiry_ms, rid: self.id.mark(), ..entry }
    }

    /// The context of a client that has seen this write, and therefore what the write replaces.
    fn context(&self) -> CausalContext {
        let token = self.deferral.token.as_deref().and_then(CausalContext::with_partition);
        let mut context = token.map(|(context, _)| context).unwrap_or_default();
        context.add_request(self.name());
        context
    }

    /// The request that hands this write over.
    fn into_request(self, key: Key) -> Request {
        let Self { id, value, expiry, deferral } = self;
        let context = WriteContext::Deferred(Box::new(deferral));
        let request = Request::new(Op::Put { key, value, context, expiry });
        Request {
            level: Consistency::One,
            request_id: Some(id),
            attempt: Attempt::Again,
            ..request
        }
    }
}

impl DeferredWrites {
    /// Decodes a stored record; `None` if it is empty, malformed or another kind of hint.
    pub(super) fn decode(stored: &Object) -> Option<Self> {
        decode_record(stored).filter(|held: &Self| held.version == VERSION)
    }

    pub(super) fn into_requests(self, key: &Key) -> impl Iterator<Item = Request> {
        self.writes.into_iter().map(|write| write.into_request(key.clone()))
    }

    fn object(&self) -> Object {
        let entries = self.writes.iter().map(DeferredWrite::entry).collect();
        Object { entries, ..Object::default() }
    }

    /// Adds a client's SET, and drops the writes that it has seen.
    fn add(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionId,
        (op, id): (&Op, RequestId),
    ) -> Result<DeferredWrite, Fault> {
        let (key, Some(value), context) = parts(op) else { unreachable!("only a SET is deferred") };
        if let Some(same) = self.writes.iter().find(|it| it.id == id && it.value == *value) {
            return Ok(same.clone());
        }
        let newest = self.writes.last().map_or(0, |write| write.deferral.hlc.0);
        let hlc = cx.timestamp().max(Hlc(newest.saturating_add(1)));
        let token = if let WriteContext::Token(token) = context {
            let mut seen = write::decode(partition, token)?.only_seen();
            self.writes.retain(|write| !seen.remove_request(write.name()));
            Some(seen.encode(partition).into())
        } else {
            let allows_mult = cx.view.layout().is_some_and(|it| it.allows_mult(key.bucket));
            self.writes.retain(|_| allows_mult);
            None
        };
        Seen::NOTHING.check_siblings(&self.object(), 0, Some(value))?;
        let expiry = op.expiry();
        let deferral = Deferral { token, hlc, expiry_ms: expiry.at_leader(cx.now.unix_ms, None) };
        let write = DeferredWrite { id, value: value.clone(), expiry, deferral };
        self.writes.push(write.clone());
        Ok(write)
    }

    /// What a read returns. Without a live value, nothing is known of the key.
    fn read(&self, cx: &Context<'_>, partition: PartitionId, key: &Key) -> Option<Read> {
        let siblings = shown_at(self.object(), cx.now.unix_ms);
        siblings.first()?;
        let mut context = CausalContext::default();
        self.writes.iter().for_each(|write| context.join(write.context()));
        let merge = cx.view.merge_rule(key).filter(|_| siblings.len() > 1);
        Some(Read { context: context.encode(partition).into(), ..Read::of(siblings, merge) })
    }
}

/// The key and the deferred writes in a record, if it holds any. For code that inspects a log.
pub fn deferred(record: &Record) -> Option<(Key, Vec<DeferredWrite>)> {
    let (_, key) = parse(&record.key)?;
    Some((key, DeferredWrites::decode(&record.object)?.writes))
}

impl Hints {
    /// Takes a GET or a SET that the replicas have refused to this node's shard for its partition,
    /// which alone may store records there.
    pub(crate) fn begin_deferred(
        cx: &mut Context<'_>,
        ticket: Ticket,
        request: Box<Request>,
    ) -> Result<(), Fault> {
        let place = cx.view.place(key_of(&request))?;
        let me = cx.view.me().ok_or_else(|| cx.view.no_cluster())?;
        ForwardOp::begin(cx, Origin::Client(ticket), place, request, 1, vec![me]);
        Ok(())
    }

    /// Serves such a request.
    pub(crate) fn on_deferred(
        &mut self,
        cx: &mut Context<'_>,
        (from, call): (NodeId, CallId),
        partition: PartitionId,
        request: Box<Request>,
    ) {
        let name = name(ANY_REPLICA, key_of(&request));
        let Some((stored, stored_at)) = Self::load(cx, &name) else {
            let message = Message::Forward { call, partition, request };
            return cx.park(name.token, Waiting::Peer { from, message });
        };
        let empty = DeferredWrites { version: VERSION, writes: Vec::new() };
        let held = DeferredWrites::decode(&stored).unwrap_or(empty);
        let served = if request.op.is_write() {
            self.defer(cx, (name, partition), held, &request)
        } else {
            let read = held.read(cx, partition, key_of(&request));
            sometimes!("a read was served from deferred writes", read.is_some());
            let unknown = || cx.view.unavailable_here("knows nothing of this key");
            read.map(|read| (stored_at, Reply::Read(read))).ok_or_else(unknown)
        };
        let (depends_on, reply) = served.unwrap_or_else(|fault| (Seq(0), Reply::Fault(fault)));
        cx.answer(Origin::Peer { node: from, call }, depends_on, reply);
    }

    /// Stores a SET with the writes that are `held`. Returns its put and its reply.
    fn defer(
        &mut self,
        cx: &mut Context<'_>,
        (name, partition): (Key, PartitionId),
        mut held: DeferredWrites,
        request: &Request,
    ) -> Result<(Seq, Reply), Fault> {
        // A node that is starting may yet find that it is the copy of another one, and stop.
        if cx.is(Condition::Starting) {
            return Err(cx.refusal(Condition::Starting));
        }
        cx.check_clock(&request.op)?;
        let id = request.request_id.unwrap_or_else(|| cx.new_request_id());
        let write = held.add(cx, partition, (&request.op, id))?;
        let stored_at = self
            .check_room(cx)
            .and_then(|()| self.store(cx, (ANY_REPLICA, name), partition, encode_record(&held)))
            .map_err(|why| refusal(cx, why))?;
        sometimes!("a write was deferred because no replica could take it");
        let written = Written {
            dot: Dot::default(),
            existed: false,
            context: write.context().encode(partition).into(),
            acks_home: 0,
            acks_fallback: 1,
            siblings: u32::try_from(held.writes.len()).unwrap_or(u32::MAX),
            previous: None,
        };
        Ok((stored_at, Reply::Written(written)))
    }

    pub(crate) fn has_deferred_writes(&self) -> bool {
        self.targets.get(&ANY_REPLICA).is_some_and(|target| !target.hints.is_empty())
    }
}

fn key_of(request: &Request) -> &Key {
    request.op.key().expect("only requests for one key are deferred")
}

fn refusal(cx: &Context<'_>, why: Nack) -> Fault {
    if why != Nack::HintsFull {
        return cx.view.fault_of(why);
    }
    let detail = format!(
        "{} can use no replica of this key, and its hints have reached hint_bytes_max or a quarter \
         of its memory; nothing was applied; retry when a replica is available",
        cx.view.own_name()
    );
    Fault::Unavailable { needed: 1, answered: 0, detail }
}
