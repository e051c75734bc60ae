//! The replica side of reads and writes: merges replicated items and answers reads.
//!
//! A request that has timed out, or that this replica cannot serve, is refused with a reason and
//! costs no work. A rebuilding replica stores and acknowledges replicated writes, unless they are
//! tentative, but answers `Unknown` to every read.

pub(crate) mod range_read;
mod repairs;
pub(crate) mod survey;
pub(crate) mod tentative;

use sha2::{Digest, Sha256};

use super::dedup::{old_ids, outdated};
use super::write::early;
use super::{anti_entropy, batch, holds, undo};
use crate::api::convergent::runs::has_runs;
use crate::api::{CHUNK_BUCKET, Cause};
use crate::causality::{Actor, Dot, Entry, NodeId, Object, PartitionClock};
use crate::hash::{Key, PartitionId, Token};
use crate::limits::UNDURABLE_BYTES_MAX;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::loader::fetch_outline;
use crate::shard::calls::{Context, Fetch, Queue, Waiting, fetch};
use crate::shard::protocol::{
    Message, Nack, PAGE_BUCKET, ReadAnswer, ReplicaItem, Seq, Standing, Witness,
};
use crate::shard::replica::partition::undo::has_head;
use crate::shard::replica::{Condition, Duty, Partition, Record, Records, Table, is_in_index};

/// The limit on undurable bytes above which replicated writes are refused. It is twice the limit
/// for client writes, so a node that applies backpressure to clients still serves its peers.
pub(crate) const REPLICATED_BYTES_MAX: usize = 2 * UNDURABLE_BYTES_MAX;

/// The `full_up_to` of a read that needs only the type and the expiry of a key.
pub(crate) const OUTLINE_ONLY: u32 = 1;

/// The result of reading a key from the local replica.
#[derive(Debug)]
pub(crate) enum Local {
    /// The answer, and the put that must be durable before it is sent.
    Answer(ReadAnswer, Seq),
    /// The key is blocked: its record is being read from disk, or a batch has locked it.
    Blocked,
}

/// The stored objects of some keys.
enum Stored {
    /// All objects (`None` for a corrupt record), and the newest put that they depend on.
    All(Vec<Option<Object>>, Seq),
    /// The key at this index is blocked.
    Blocked(usize),
    /// One of the records is corrupt.
    Corrupt,
}

/// Merges items from another replica, and acknowledges them once they are durable.
#[inline]
pub(crate) fn on_replicate(cx: &mut Context<'_>, from: NodeId, message: Message) {
    if repairs::is_bulk(&message)
        && let Some(token) = repairs::load(cx, &message)
    {
        return repairs::park(cx, token, from, message);
    }
    merge(cx, from, message);
}

fn merge(cx: &mut Context<'_>, from: NodeId, message: Message) {
    let Message::Replicate { call, partition, left_ms, items, repair, standing, cause } = message
    else {
        unreachable!("the caller matched a Replicate");
    };
    let is_tentative = standing == Standing::Tentative;
    let refuse = |cx: &mut Context<'_>, items: &[ReplicaItem], why| {
        if is_tentative {
            tentative::remember_refusal(cx, partition, items);
        }
        cx.ack(Seq(0), from, call, Some(why));
    };
    if let Err(why) = check_merge(cx, from, partition, &items, cause) {
        if planted(Bug::DiskFullAcknowledged) && why == Nack::DiskFull {
            return cx.ack(Seq(0), from, call, None);
        }
        return refuse(cx, &items, why);
    }
    if standing == Standing::Unsynced && !early::may_accept(cx, partition, &items) {
        return refuse(cx, &items, early::REFUSAL);
    }
    let repairs_lost = repair.then_some(from);
    let (stored, depends_on) = match stored_objects(cx, partition, &items, repairs_lost) {
        Stored::All(stored, depends_on) => (stored, depends_on),
        // A batch keeps each record that it has read, so it needs no room for them in the cache.
        Stored::Blocked(_)
            if matches!(cause, Cause::Write | Cause::ReadRepair)
                && !repair
                && items.get(1).is_some_and(|item| item.key.bucket == CHUNK_BUCKET) =>
        {
            let items = items.into_iter().map(|item| (partition, item)).collect();
            return batch::on_replicate(cx, (from, call), left_ms, items, false);
        }
        Stored::Blocked(index) => {
            let token = items[index].key.token;
            let message =
                Message::Replicate { call, partition, left_ms, items, repair, standing, cause };
            return repairs::park(cx, token, from, message);
        }
        Stored::Corrupt => return refuse(cx, &items, Nack::CorruptRecord),
    };
    if let (true, [item], [Some(held)]) = (is_tentative, &items[..], &stored[..])
        && let Some(why) = tentative::objection(cx, partition, item, held)
    {
        return refuse(cx, &items, why);
    }
    if let (Cause::Write, [item], [Some(held)]) = (cause, &items[..], &stored[..])
        && outdated::is_outdated(cx, partition, item, held)
    {
        return cx.ack(Seq(0), from, call, Some(Nack::Expired));
    }
    observe_timestamps(cx, &items);
    // A write or a read repair has one key that transactions can use.
    let wait = items.first().and_then(|item| holds::wait_of_merge(cx, partition, &item.key, cause));
    let records = absorb_all(cx, partition, items.into_iter().zip(stored), (cause, repair));
    let late = late_removals(cx, partition, &records, cause);
    // A duplicate is acknowledged only once the original put is durable.
    let depends_on = if records.is_empty() {
        depends_on.max(cx.partitions.owned(partition).expect("it was accepted as owned").adopted())
    } else {
        cx.partitions.store(cx.table, records, None)
    };
    if wait.is_none() || cause == Cause::Write {
        cx.ack(depends_on, from, call, wait.map(|_| Nack::Locked));
    }
    if let Some(wait) = wait {
        holds::ack_later(cx, from, call, [wait].into(), depends_on, left_ms);
    }
    // These writes had known dots and still removed values. They predate a loss of data at their
    // leader, which has since been given those values back. The other replicas hold them too.
    anti_entropy::send_to_holders(cx, partition, depends_on, &late);
}

#[inline]
fn absorb_all(
    cx: &mut Context<'_>,
    partition: PartitionId,
    items: impl ExactSizeIterator<Item = (ReplicaItem, Option<Object>)>,
    (cause, repair): (Cause, bool),
) -> Records {
    let mut records = Records::with_capacity(items.len());
    for (mut item, stored) in items {
        if repair
            && cause == Cause::Comparison
            && let Some((owned, stored)) = cx.partitions.owned(partition).zip(stored.as_ref())
            && owned.comparison.is_none()
        {
            owned.reissue_removal(stored, &mut item);
        }
        let record = absorb(cx, partition, stored, item);
        records.extend(record.map(|record| Box::new(Record { cause, ..record })));
    }
    records
}

#[inline]
fn observe_timestamps(cx: &mut Context<'_>, items: &[ReplicaItem]) {
    let newest = items.iter().flat_map(|item| &item.object.entries).map(|entry| entry.hlc);
    if newest.max().is_some_and(|hlc| !cx.observe_timestamp(hlc)) {
        sometimes!("a timestamp too far ahead was not adopted");
        cx.counters.clock_skews += 1;
    }
}

/// The items of the writes that brought no new dot, and still removed values.
#[inline]
fn late_removals(
    cx: &Context<'_>,
    partition: PartitionId,
    records: &Records,
    cause: Cause,
) -> Vec<ReplicaItem> {
    let owned = cx.partitions.owned(partition).expect("it was accepted as owned");
    let is_late = |record: &Record| {
        cause == Cause::Write && record.dots.is_empty() && !record.removed.is_empty()
    };
    records.iter().filter(|record| is_late(record)).map(|record| owned.item(record)).collect()
}

/// Merges an item and records its request id. Returns `None` if nothing changed.
pub(crate) fn absorb(
    cx: &mut Context<'_>,
    partition: PartitionId,
    stored: Option<Object>,
    item: ReplicaItem,
) -> Option<Record> {
    if item.key.bucket == CHUNK_BUCKET {
        return absorb_chunk(cx, partition, stored, item);
    }
    let is_of_tree = |stored: &&Object| {
        item.key.bucket == PAGE_BUCKET || has_head(stored) || has_head(&item.object)
    };
    let Some(former) = stored.as_ref().filter(is_of_tree).cloned() else {
        return absorb_in_order(cx, partition, stored, item);
    };
    let position = cx.partitions.owned(partition)?.clock().log_position();
    let record = absorb_in_order(cx, partition, stored, item)?;
    undo::keep(cx, &former, position, &record);
    Some(record)
}

fn absorb_chunk(
    cx: &mut Context<'_>,
    partition: PartitionId,
    stored: Option<Object>,
    item: ReplicaItem,
) -> Option<Record> {
    let counters = stored.as_ref().filter(|object| object.values().any(has_runs)).cloned();
    let mut record = absorb_in_order(cx, partition, stored, item)?;
    if let Some(before) = counters
        && let Some(spans) = cx.partitions.chunked.spans_of(&record.key).cloned()
    {
        let time = (cx.timestamp(), cx.now.unix_ms);
        cx.partitions.owned_mut(partition)?.keep_resets(&mut record, &before, &spans, time);
    }
    Some(record)
}

/// Like `absorb`, for an item that cannot tear the trees of a collection.
pub(crate) fn absorb_in_order(
    cx: &mut Context<'_>,
    partition: PartitionId,
    mut stored: Option<Object>,
    item: ReplicaItem,
) -> Option<Record> {
    let (token, stamp) = (item.key.token, item.stamp);
    if let Some(stored) = &mut stored
        && let Some(name) = repeated_request(cx, partition, &item)
    {
        stored.ctx.mark_duplicate(name);
    }
    let is_news = stamp.is_some_and(|stamp| cx.requests.is_news(token, &stamp));
    if let Some(stamp) = stamp.filter(|_| is_news) {
        cx.requests.insert(token, stamp, cx.own_now);
    }
    let owned = cx.partitions.owned_mut(partition).expect("it was accepted as owned");
    owned.absorb(stored, item, is_news)
}

/// The name of an item's write, if it is a new attempt of a request that was applied here. This
/// replica may have replaced the earlier attempt before anybody knew of a retry.
fn repeated_request(cx: &Context<'_>, partition: PartitionId, item: &ReplicaItem) -> Option<Actor> {
    let stamp = item.stamp.filter(|_| item.object.ctx.has_retry_markers())?;
    let earlier = cx.requests.stamp(item.key.token, stamp.id, stamp.fingerprint)?;
    let clock = cx.partitions.able_to(Duty::ServeReads, partition)?.clock();
    let entry = item
        .object
        .entries
        .iter()
        .find(|entry| entry.dot == stamp.dot && entry.rid == stamp.id.mark())?;
    let is_rival = clock.contains(earlier.dot) && !clock.contains(stamp.dot);
    entry.name().filter(|_| is_rival)
}

/// Answers a peer's read of one key.
pub(crate) fn on_read(cx: &mut Context<'_>, from: NodeId, message: Message) {
    let Message::Read { call, partition, ref key, full_up_to, ref session, write, .. } = message
    else {
        unreachable!("the caller matched a Read");
    };
    if let Some(owned) = cx.partitions.owned(partition)
        && write.is_some_and(|id| id.0 != 0 && cx.requests.is_done(key.token, id))
    {
        let depends_on = owned.newest();
        return cx.send(depends_on, from, Message::refused_read(call, Nack::AlreadyApplied));
    }
    // Any other answer would tell the leader that its write is new.
    if write.is_some_and(|id| old_ids::is_too_old(cx, partition, id)) {
        return cx.send(Seq(0), from, Message::refused_read(call, Nack::Expired));
    }
    if must_await_acceptance(cx, partition, key.token) {
        return cx.park_in(key.token, Waiting::Peer { from, message }, Queue::Acceptance);
    }
    let is_open = |owned: &Partition| owned.has_open_round(key.token);
    let reports_rounds = write.is_some() && cx.partitions.owned(partition).is_some_and(is_open);
    // A digest has no room for markers.
    let full_up_to = if reports_rounds && full_up_to > 0 { u32::MAX } else { full_up_to };
    match read_for_quorum(cx, partition, key, full_up_to) {
        Local::Answer(mut answer, depends_on) => {
            if reports_rounds
                && let ReadAnswer::Object(object) = &mut answer
                && let Some(owned) = cx.partitions.owned(partition)
            {
                owned.mark_open_rounds(key.token, object);
            }
            let (witness, clocks_at) = session_clocks(cx, partition, key, session.as_deref());
            let is_unconfirmed = is_unconfirmed(cx, partition, &answer);
            let is_flushing = is_flushing(cx, partition, key);
            let message = Message::ReadReply { call, answer, witness, is_unconfirmed, is_flushing };
            cx.send(depends_on.max(clocks_at), from, message);
        }
        Local::Blocked => cx.park(key.token, Waiting::Peer { from, message }),
    }
}

/// Whether a tentative write hides a key. If so, the caller now counts as waiting for it.
#[inline]
pub(crate) fn must_await_acceptance(
    cx: &mut Context<'_>,
    partition: PartitionId,
    token: Token,
) -> bool {
    let is_hidden = cx.partitions.owned(partition).is_some_and(|it| it.tentative.hides(token));
    if is_hidden {
        sometimes!("a read waited for a tentative write");
        cx.queues.await_acceptance(token);
    }
    is_hidden
}

#[inline]
pub(crate) fn is_flushing(cx: &Context<'_>, partition: PartitionId, key: &Key) -> bool {
    cx.partitions.owned(partition).is_some_and(|owned| owned.locks.has_flush(key.bucket))
}

/// Whether the winner of a local answer is an own write that no peer may have accepted.
#[inline]
pub(crate) fn is_unconfirmed(
    cx: &Context<'_>,
    partition: PartitionId,
    answer: &ReadAnswer,
) -> bool {
    let (ReadAnswer::Object(object), Some(me)) = (answer, cx.view.me()) else { return false };
    cx.partitions.owned(partition).is_some_and(|owned| owned.is_unconfirmed(me, object))
}

/// The session clocks for a key that was read in this step, and the put that they depend on.
pub(crate) fn session_clocks(
    cx: &Context<'_>,
    partition: PartitionId,
    key: &Key,
    session: Option<&PartitionClock>,
) -> (Option<Box<Witness>>, Seq) {
    match (session, cx.partitions.owned(partition)) {
        (Some(seen), Some(owned)) => {
            let (mut witness, depends_on) = owned.witness(key, seen);
            witness.unsettled.add_ring_epoch(cx.view.ring_epoch());
            (Some(Box::new(witness)), depends_on)
        }
        _ => (None, Seq(0)),
    }
}

/// [`read_local`] for an answer that is merged with those of other replicas. A value from the log
/// is loaded even if its payload is not wanted, because their markers may delete its round.
#[inline]
pub(crate) fn read_for_quorum(
    cx: &mut Context<'_>,
    partition: PartitionId,
    key: &Key,
    full_up_to: u32,
) -> Local {
    let needs_round =
        full_up_to == 0 && cx.table.plain_event(key).is_some_and(|dot| dot.actor.is_log());
    if !needs_round {
        return read_local(cx, partition, key, full_up_to, true);
    }
    let mut local = read_local(cx, partition, key, u32::MAX, true);
    if let Local::Answer(ReadAnswer::Object(object), _) = &mut local {
        object.entries.iter_mut().for_each(Entry::shorten);
    }
    local
}

/// Reads a key locally. Returns the object, filled in this step, or its digest if the payloads
/// total more than `full_up_to`; 0 returns the object without payloads. Without
/// `wants_context`, a single value is returned unfilled, so the caller must not merge it.
pub(crate) fn read_local(
    cx: &mut Context<'_>,
    partition: PartitionId,
    key: &Key,
    full_up_to: u32,
    wants_context: bool,
) -> Local {
    let Some(owned) = cx.partitions.owned(partition) else {
        return Local::Answer(ReadAnswer::Refused(Nack::NotOwner), Seq(0));
    };
    if cx.queues.parked.blocks(key.token) {
        return Local::Blocked;
    }
    if full_up_to == 0
        && owned.may(Duty::ServeReads)
        && let Some(dot) = cx.table.plain_event(key)
    {
        // No value is wanted, so skip the disk read.
        let object = owned.fill_context(key.token, Object::of_event(dot));
        return Local::Answer(ReadAnswer::Object(object), owned.newest());
    }
    // A caller that wants neither a value nor a context only compares the dots.
    let (lookup, depends_on) = if full_up_to == OUTLINE_ONLY || full_up_to == 0 && !wants_context {
        fetch_outline(cx.table, cx.queues, key, Object::outline_suffices)
    } else {
        fetch(cx.table, cx.queues, key)
    };
    let mut stored = match lookup {
        Fetch::Found(object) => object,
        Fetch::Corrupt => {
            sometimes!("a corrupt record was reported as unknown");
            cx.repairs.add_corrupt(cx.now.mono, key.token, Some(key));
            return Local::Answer(ReadAnswer::Unknown(Object::default()), Seq(0));
        }
        Fetch::Waiting => return Local::Blocked,
    };
    if owned.is_rebuilding() {
        return Local::Answer(
            ReadAnswer::Unknown(owned.fill_context(key.token, stored)),
            depends_on,
        );
    } else if !owned.may(Duty::ServeReads) {
        // The replica is starting, and nothing says so far that it has lost anything.
        return Local::Answer(ReadAnswer::Refused(Nack::Rebuilding), Seq(0));
    }
    if !wants_context && stored.entries.len() == 1 {
        return Local::Answer(ReadAnswer::Object(stored), depends_on);
    }
    if full_up_to == 0 || full_up_to == OUTLINE_ONLY && stored.outline_suffices() {
        owned.index_if_plain(cx.table, key, &stored);
        stored.entries.iter_mut().for_each(Entry::shorten);
    }
    let bytes: usize = stored.entries.iter().map(Entry::bytes).sum();
    let fits = u32::try_from(bytes).is_ok_and(|bytes| bytes <= full_up_to);
    let answer = if fits || full_up_to <= OUTLINE_ONLY {
        ReadAnswer::Object(owned.fill_context(key.token, stored))
    } else {
        ReadAnswer::Digest(digest(stored.dots()))
    };
    Local::Answer(answer, depends_on)
}

/// Whether these items may be merged here now.
fn check_merge(
    cx: &mut Context<'_>,
    from: NodeId,
    partition: PartitionId,
    items: &[ReplicaItem],
    cause: Cause,
) -> Result<(), Nack> {
    let layout = cx.view.layout().ok_or(Nack::NotOwner)?;
    let owned = cx.partitions.owned(partition).ok_or(Nack::NotOwner)?;
    if items.iter().any(|item| item.key.token.partition(layout.partitions) != partition) {
        return Err(Nack::NotOwner);
    }
    if cx.has_backlog_above(REPLICATED_BYTES_MAX) {
        return Err(Nack::Overloaded);
    }
    if items.iter().all(|item| item.object.values().next().is_none()) {
        return Ok(());
    }
    // A delete may leave siblings, which bring nothing new to a replica that has seen them.
    let is_new = |dot| cause != Cause::Write || !owned.clock().contains(dot);
    let lacks_space = cx.is(Condition::DiskFull)
        && items.iter().flat_map(|item| item.object.values()).any(|entry| is_new(entry.dot));
    // Memory use grows with the number of keys, so a node whose memory is full refuses only new
    // keys. An existing key can still be updated, for example with a new expiry.
    let lacks_memory =
        cx.is(Condition::MemoryFull) && items.iter().any(|item| adds_key(cx.table, item));
    if cx.health.reserve_used > 0 && cx.may(Duty::StoreValues) {
        cx.health.reserve_used = 0;
    }
    if !lacks_space && !lacks_memory || cx.draws_on_reserve(partition, items, cause) {
        return Ok(());
    }
    let owned = cx.partitions.owned_mut(partition).expect("it is owned, see above");
    let mut dots = items.iter().flat_map(|item| item.object.dots());
    if let Some(dot) = dots.find(|&dot| !owned.clock().contains(dot)) {
        owned.missed = Some((dot, from));
    }
    sometimes!("a full disk refused a replicated write", lacks_space);
    Err(if lacks_space { Nack::DiskFull } else { Nack::MemoryFull })
}

fn stored_objects(
    cx: &mut Context<'_>,
    partition: PartitionId,
    items: &[ReplicaItem],
    repair: Option<NodeId>,
) -> Stored {
    let is_alone = cx.view.replicas(partition).len() == 1;
    let mut objects = Vec::with_capacity(items.len());
    let mut newest = Seq(0);
    for (index, item) in items.iter().enumerate() {
        if cx.queues.parked.blocks(item.key.token) {
            return Stored::Blocked(index);
        }
        let is_kept =
            cx.partitions.owned(partition).is_some_and(|owned| owned.undo.needs_former(item));
        let plain = cx.table.plain_event(&item.key).filter(|_| !is_kept);
        if let Some(dot) = plain.filter(|&dot| item.object.supersedes(dot)) {
            // A value that is about to be replaced need not be read.
            objects.push(Some(Object::of_event(dot)));
            continue;
        }
        let (lookup, depends_on) = fetch(cx.table, cx.queues, &item.key);
        newest = newest.max(depends_on);
        match lookup {
            Fetch::Found(object)
                if planted(Bug::ReadRepairDowngrades) && !object.is_void() && repair.is_some() =>
            {
                objects.push(None);
            }
            Fetch::Found(object) => objects.push(Some(object)),
            Fetch::Corrupt
                if is_alone
                    || repair.is_some_and(|of| may_replace_corrupt(cx, of, partition, item)) =>
            {
                objects.push(None);
            }
            Fetch::Corrupt => {
                cx.repairs.add_corrupt(cx.now.mono, item.key.token, Some(&item.key));
                return Stored::Corrupt;
            }
            Fetch::Waiting => return Stored::Blocked(index),
        }
    }
    Stored::All(objects, newest)
}

/// Whether an object merged from all other replicas may replace a corrupt record. Afterwards
/// this replica claims everything that its clock covers for the key. So either the others were
/// asked after the loss, as in this replica's own repairs, or their context must cover the
/// clock, because a delayed repair may predate a write and another loss.
fn may_replace_corrupt(
    cx: &Context<'_>,
    from: NodeId,
    partition: PartitionId,
    item: &ReplicaItem,
) -> bool {
    let owned = cx.partitions.owned(partition).expect("it was accepted as owned");
    cx.view.is_me(from) || owned.clock().is_within(&item.object.ctx)
}

/// The first 16 bytes of SHA-256 over sorted dots: actor, number, little-endian.
pub(crate) fn digest(dots: impl Iterator<Item = Dot>) -> [u8; 16] {
    let mut hash = Sha256::new();
    for dot in dots {
        hash.update(dot.actor.0.to_le_bytes());
        hash.update(dot.seq.to_le_bytes());
    }
    let whole = hash.finalize();
    whole[..16].try_into().expect("a SHA-256 digest has 32 bytes")
}

/// Whether an item has a value for a token that is not in the table.
fn adds_key(table: &mut dyn Table, item: &ReplicaItem) -> bool {
    !is_in_index(table, item.key.token) && !item.object.entries.is_empty()
}
