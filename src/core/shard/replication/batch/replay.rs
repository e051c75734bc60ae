//! Finishes the batches that earlier releases have left in *batch logs*. Nothing writes new ones.
//!
//! A batch log is a key of a hidden bucket, and its value is a whole batch that was never
//! acknowledged and may be half written. A replica that holds one reads it from a majority, writes
//! the batch, and then deletes the log. After any failure it starts again.
//!
//! Replicas remember the keys that they have written under the batch's request id, so a replay
//! revives no deleted key. It supersedes nothing, because no clock can tell which values are older
//! than the log. Its deletes remove only the versions that the log names.

use bytes::Bytes;

use crate::api::{
    Attempt, BatchKind, Consistency, Expiry, Item, Op, Read, Reply, Request, RequestId,
    WriteContext,
};
use crate::hash::{Key, PartitionId, Token};
use crate::limits::READ_TIMEOUT_MS;
use crate::shard::calls::{Context, Event, Next, Operation, OperationId, order};
use crate::shard::protocol::{BATCH_LOG_BUCKET, Message, PageOf, Seq};
use crate::shard::replica::Partition;
use crate::shard::replication::write::forward::ForwardOp;
use crate::shard::replication::{full_page, read};
use crate::shard::view::{Demand, Quorum};
use crate::time::Mono;

/// The pause before each search of a partition, in milliseconds. Each later replica waits one more
/// pause at first, so that they seldom replay the same log.
const PAUSE_MS: u64 = 2_000;
/// The timeout of each request of a replay, in milliseconds.
const REQUEST_MS: u32 = 10_000;

/// Searches a partition for batch logs again and again, until it has none.
#[derive(Debug)]
pub(crate) struct BatchLogSearchOp {
    id: OperationId,
    partition: PartitionId,
    has_found: bool,
    next_search: Mono,
}

#[derive(Debug)]
struct ReplayOp {
    id: OperationId,
    log: Key,
    /// The versions of the log, once it has been read.
    context: Bytes,
    unanswered: usize,
}

/// Starts a search in each partition that has batch logs. One that arrives later is finished by
/// its sender, unless the ring changes or that node fails, and either of those brings a new view.
pub(crate) fn on_view(cx: &mut Context<'_>) {
    let owned: Vec<PartitionId> = cx.partitions.iter().map(Partition::id).collect();
    for partition in owned {
        if cx.table.count(partition, BATCH_LOG_BUCKET) == 0
            || cx.operations.iter().any(|other: &BatchLogSearchOp| other.partition == partition)
        {
            continue;
        }
        let ahead = cx.view.replicas(partition).iter().take_while(|&&node| !cx.view.is_me(node));
        let next_search = cx.now.mono.plus_ms((1 + ahead.count() as u64) * PAUSE_MS);
        let (id, has_found) = (cx.operations.open(), false);
        cx.wait(id, Some(Box::new(BatchLogSearchOp { id, partition, has_found, next_search })));
    }
}

impl Operation for BatchLogSearchOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.next_search
    }

    fn step(mut self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        match event {
            // After a refusal the partition is not readable yet, and the timer asks again.
            Event::Answer(by, Message::PageReply { items, next, refusal: None, .. })
                if cx.view.is_me(by.from) =>
            {
                for (log, _) in items.into_iter().filter(|(_, object)| object.winner().is_some()) {
                    self.has_found = true;
                    ReplayOp::begin(cx, log);
                }
                match next {
                    Some(from) => self.ask(cx, from),
                    None => self.has_found.then_some(self),
                }
            }
            Event::Timer => {
                let (from, _) = self.partition.tokens(cx.view.layout()?.partitions);
                self.has_found = false;
                self.ask(cx, from)
            }
            Event::Answer(..) | Event::ViewChange | Event::RingChange => Some(self),
        }
    }
}

impl BatchLogSearchOp {
    /// Asks for a page. Ends if the partition has moved, because its new owners search it.
    fn ask(mut self: Box<Self>, cx: &mut Context<'_>, from: Token) -> Next<Self> {
        let (partition, left_ms) = (self.partition, READ_TIMEOUT_MS);
        cx.partitions.owned(partition)?;
        let (call, scan) =
            (cx.operations.call(self.id, 0), full_page(BATCH_LOG_BUCKET, from, false));
        cx.send_local(Seq(0), Message::Page { call, partition, scan, of: PageOf::Bucket, left_ms });
        self.next_search = cx.now.mono.plus_ms(PAUSE_MS);
        Some(self)
    }
}

impl Operation for ReplayOp {
    type Owner = ();

    /// Each request is answered in time.
    fn wake(&self) -> Mono {
        Mono(u64::MAX)
    }

    fn step(mut self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        let Event::Answer(_, Message::ForwardReply { reply, .. }) = event else {
            return Some(self);
        };
        self.unanswered -= 1;
        if let Reply::Read(read) = *reply {
            self.write(cx, read)?;
        } else if matches!(*reply, Reply::Fault(_)) {
            return None;
        }
        if self.unanswered > 0 {
            return Some(self);
        }
        let (log, context) = (self.log.clone(), self.context.clone());
        self.delete(cx, log, context);
        None
    }
}

impl ReplayOp {
    fn begin(cx: &mut Context<'_>, log: Key) {
        if cx.operations.iter().any(|other: &Self| other.log == log) {
            return;
        }
        let replay = Self { id: cx.operations.open(), log, context: Bytes::new(), unanswered: 1 };
        let get = replay.request(Op::Get { key: replay.log.clone() }, Consistency::Strict);
        if read::begin(cx, cx.origin_of(replay.id, 0), &get).is_ok() {
            cx.wait(replay.id, Some(Box::new(replay)));
        }
    }

    /// Starts the writes of the log. `None` if the log is gone, or they cannot begin.
    fn write(&mut self, cx: &mut Context<'_>, read: Read) -> Option<()> {
        self.context = read.context;
        for entry in &read.siblings {
            let (id, mut items, deletes) = decode(&entry.payload)?;
            // A bucket is empty when its placement changes, so nothing of such a batch is stored.
            items.retain(|item| !cx.view.is_misplaced(&item.key));
            if !items.is_empty() {
                let batch = Op::Batch { items, kind: BatchKind::Replay(entry.hlc) };
                let batch = self.request(batch, Consistency::Quorum);
                let batch = Request { request_id: Some(id), attempt: Attempt::Again, ..batch };
                self.unanswered += 1;
                super::begin(cx, cx.origin_of(self.id, 0), batch).ok()?;
            }
            for (key, context) in deletes {
                if !cx.view.is_misplaced(&key) {
                    self.delete(cx, key, context)?;
                }
            }
        }
        read.siblings.first().map(|_| ())
    }

    fn delete(&mut self, cx: &mut Context<'_>, key: Key, context: Bytes) -> Option<()> {
        let place = cx.view.place(&key).ok()?;
        let delete = Op::Delete { key, context: WriteContext::Token(context) };
        let delete = self.request(delete, Consistency::Quorum);
        let quorum = Quorum::new(cx.view, Demand::of_write(&delete), &place.replica_set);
        let (needed, leaders) = (quorum.size(), order::nearest(cx.view, quorum));
        self.unanswered += 1;
        ForwardOp::begin(cx, cx.origin_of(self.id, 0), place, Box::new(delete), needed, leaders);
        Some(())
    }

    /// The key of a log is a request id. If the name of a site follows, the batch was at `local`,
    /// and only that site may know that it is complete.
    fn request(&self, op: Op, level: Consistency) -> Request {
        let is_local = self.log.bytes.len() > size_of::<RequestId>();
        let level = if is_local { Consistency::Each } else { level };
        Request { level, left_ms: REQUEST_MS, ..Request::new(op) }
    }
}

/// Keys, each with a value or with the context token of a delete.
type Pairs = Vec<(Key, Bytes)>;

/// The request id, the writes and the deletes of a batch log. In version 1 the writes share an
/// expiry. From version 2 on their own expiries follow, and in version 3 then the deletes.
fn decode(value: &[u8]) -> Option<(RequestId, Vec<Item>, Pairs)> {
    let ((version, id, writes, expiry), rest) =
        postcard::take_from_bytes::<(u8, RequestId, Pairs, Expiry)>(value).ok()?;
    let (expiries, deletes): (Vec<Expiry>, Pairs) = match version {
        1 => (vec![expiry; writes.len()], Vec::new()),
        2 => (postcard::from_bytes(rest).ok()?, Vec::new()),
        3 => postcard::from_bytes(rest).ok()?,
        _ => return None,
    };
    let item = |((key, value), expiry)| Item { key, value, expiry };
    Some((id, writes.into_iter().zip(expiries).map(item).collect(), deletes))
}
