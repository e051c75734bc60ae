//! Keeps the former pages and heads of collections while a replica catches up.
//!
//! Anti-entropy brings pages in any order, so until it has finished the replica's trees are *torn*:
//! they match no state of the consensus log. If the other replicas are lost meanwhile, the undo log
//! leads back to the last state that was whole (`consensus/leader/rollback.rs`). Otherwise the undo
//! log is deleted.
//!
//! The undo log is a stack of numbered records that never leave the node. Each is put before the
//! change that it undoes. An empty one voids all below it, which can then be deleted at leisure.
//!
//! New pages cannot be staged instead: they arrive by pushes, key comparisons and read repair, and
//! the clock must cover them at once. Only a forced removal needs the former pages, which the
//! leader then writes back through the consensus log.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::api::collection::paged::{Generation, Head, PageId};
use crate::causality::{Actor, Dot, Entry, Object};
use crate::hash::{Key, PartitionId};
use crate::marks::sometimes;
use crate::shard::calls::Context;
use crate::shard::protocol::{PAGE_BUCKET, UNDO_BUCKET, encode, spread};
use crate::shard::replica::partition::undo::{Span, State, UndoLog, has_head};
use crate::shard::replica::{Duty, Partition, Record, is_in_index};
use crate::time::Hlc;

/// The void records that one put deletes.
pub(crate) const DELETIONS_MAX: u64 = 1_024;
/// The undo log is given up if the disk has less headroom, because the catch-up needs the space.
const HEADROOM_BYTES_MIN: usize = 4 * 1024 * 1024;

/// What one change has replaced.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Undo {
    pub(crate) span: Span,
    pub(crate) key: Key,
    pub(crate) former: Option<Entry>,
    /// The collection whose head the change has brought.
    pub(crate) generation: Option<Generation>,
    /// Whether the change has brought events. Without any, it may be a plain delete.
    pub(crate) has_events: bool,
}

/// Finds the stored records of a partition that this shard has just taken over.
pub(crate) fn open(cx: &mut Context<'_>, partition: PartitionId) {
    let mut length = cx.table.count(partition, UNDO_BUCKET);
    // The count leaves out corrupt records.
    while length > 0
        && let token = undo_key(cx, partition, length).token
        && is_in_index(cx.table, token)
    {
        length += 1;
    }
    if let Some(top) = length.checked_sub(1) {
        *log_of(cx, partition) =
            UndoLog { length, state: State::Unread(top), ..UndoLog::default() };
        cx.partitions.torn.push(partition);
    }
}

/// Saves the version that `record` replaces, when `record` arrives out of log order. `position` is
/// how far the log was applied before the record.
pub(crate) fn keep(cx: &mut Context<'_>, stored: &Object, position: Dot, record: &Record) {
    let (partition, name) = (record.partition, (record.key.token, record.key.mark));
    let Some((former, generation)) = replaced(stored, record) else { return };
    let is_rebuilding = cx.partitions.owned(partition).is_some_and(Partition::is_rebuilding);
    let lacks_room = !cx.may(Duty::StoreValues)
        || cx.table.headroom().is_some_and(|bytes| bytes < HEADROOM_BYTES_MIN);
    if is_rebuilding || lacks_room {
        return void(cx, partition, State::GivenUp);
    }
    let log = log_of(cx, partition);
    log.partial = None;
    let mut span = match log.state {
        State::Whole => Span { whole: position, newest: position },
        State::Unread(_) => Span::default(),
        State::Torn(span) => span,
        State::GivenUp => return,
    };
    if record.key.bucket == PAGE_BUCKET && record.object.entries.is_empty() {
        let seen = record.object.ctx.iter().filter(|(actor, _)| actor.is_log());
        span.newest = seen.map(|(actor, seq)| Dot { actor, seq }).fold(span.newest, Dot::max);
    }
    let (number, was_torn) = (log.length, log.is_torn());
    if !log.is_unread() {
        log.state = State::Torn(span);
    }
    if !log.kept.insert(name) && former.and_then(Head::of).map(|head| head.generation) == generation
    {
        return;
    }
    log.length += 1;
    sometimes!("a replica kept a former page while it caught up");
    let (key, has_events) = (record.key.clone(), !record.dots.is_empty());
    let undo = Undo { span, key, former: former.cloned(), generation, has_events };
    let record = undo_record(cx, partition, number, Some(encode(&undo)));
    cx.partitions.store(cx.table, [record].into(), None);
    cx.partitions.torn.extend((!was_torn).then_some(partition));
}

/// The `former` and the `generation` of an [`Undo`], if a record changes a tree.
fn replaced<'a>(
    stored: &'a Object,
    record: &Record,
) -> Option<(Option<&'a Entry>, Option<Generation>)> {
    if record.key.bucket == PAGE_BUCKET {
        // A page that arrives already deleted may still exist on another survivor.
        let is_deleted_ahead = record.object.entries.is_empty() && !record.object.ctx.is_empty();
        let is_changed = (is_deleted_ahead || !stored.dots().eq(record.object.dots()))
            && PageId::decode(&record.key.bytes) != Some(PageId::ROLLBACK);
        return is_changed.then_some((stored.entries.last(), None));
    }
    let mut new =
        record.object.entries.iter().filter(|entry| stored.dots().all(|dot| dot != entry.dot));
    let generation = new.find_map(Head::of).map(|head| head.generation);
    let is_dropped = has_head(stored)
        && !has_head(&record.object)
        && record.dots.iter().all(|dot| dot.actor.is_log());
    (generation.is_some() || is_dropped).then_some((stored.winner(), generation))
}

pub(crate) fn void(cx: &mut Context<'_>, partition: PartitionId, state: State) {
    let log = log_of(cx, partition);
    let was_torn = log.is_torn();
    (log.state, log.kept) = (state, BTreeSet::new());
    if was_torn {
        shorten(cx, partition);
        cx.partitions.torn.push(partition);
    }
}

/// Deletes the newest records, and voids the others in the same put.
pub(crate) fn shorten(cx: &mut Context<'_>, partition: PartitionId) {
    let log = log_of(cx, partition);
    let deleted = log.length.saturating_sub(DELETIONS_MAX)..log.length;
    log.length = deleted.start;
    let top = deleted.start.checked_sub(1).map(|number| (number, Some(Bytes::new())));
    let changes = deleted.map(|number| (number, None)).chain(top);
    let records =
        changes.map(|(number, change)| undo_record(cx, partition, number, change)).collect();
    cx.partitions.store(cx.table, records, None);
}

pub(crate) fn log_of<'a>(cx: &'a mut Context<'_>, partition: PartitionId) -> &'a mut UndoLog {
    &mut cx.partitions.owned_mut(partition).expect("only a replica has pages").undo
}

pub(crate) fn undo_key(cx: &Context<'_>, partition: PartitionId, number: u64) -> Key {
    let layout = cx.view.layout().expect("a shard with partitions has a layout");
    spread(partition.tokens(layout.partitions), Key::new(UNDO_BUCKET, encode(&number)))
}

pub(crate) fn undo_record(
    cx: &Context<'_>,
    partition: PartitionId,
    number: u64,
    payload: Option<Bytes>,
) -> Box<Record> {
    // The entry needs a dot, but it is no event: no clock gains it.
    let entry =
        payload.map(|payload| Entry::register(Dot { actor: Actor(0), seq: 1 }, Hlc(0), payload));
    let object = Object { entries: entry.into_iter().collect(), ..Object::default() };
    Box::new(Record::without_event(undo_key(cx, partition, number), partition, object))
}
