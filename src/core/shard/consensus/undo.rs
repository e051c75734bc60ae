//! Keeps the former pages and heads of collections while a replica catches up.
//!
//! Anti-entropy brings pages in any order, so until it has finished the replica's trees are *torn*:
//! they are no state of the log. If the other replicas are lost meanwhile, the undo log leads back
//! to the last state that was whole (`leader/rollback.rs`). Otherwise it is deleted.
//!
//! The undo log is a stack of numbered records that never leave the node. Each is put before the
//! change that it undoes. An empty one voids all below it, which can then be deleted at leisure.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::env::{Env, Fetch};
use super::pages::{PAGE_BUCKET, is_in_index, spread};
use super::results::encode;
use crate::api::collection::paged::{Generation, Head, PageId};
use crate::causality::{Actor, ActorExt, Dot, Entry, Object};
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::limits::UNDURABLE_BYTES_MAX;
use crate::marks::sometimes;
use crate::shard::message::ReplicaItem;
use crate::shard::partition::Partition;
use crate::shard::{Context, Lookup, Record, Records, Table};
use crate::time::Hlc;

/// The bucket of undo records. No client can name it, and replicas never compare it.
pub const UNDO_BUCKET: BucketId = BucketId(u32::MAX - 20);

/// The void records that one put deletes.
const DELETIONS_MAX: u64 = 1_024;
/// The search for stray records ends at this number.
const SEARCHED_MAX: u64 = 1 << 26;
/// The undo log is given up if the disk has less headroom, because the catch-up needs the space.
const HEADROOM_BYTES_MIN: usize = 4 * 1024 * 1024;

/// The undo log of one partition.
#[derive(Debug, Default)]
pub(in crate::shard) struct UndoLog {
    /// The number of stored records.
    length: u64,
    /// No stray record has a lower number.
    searched: u64,
    state: State,
    /// The keys that have gained a record since the trees were torn or the node was started.
    kept: BTreeSet<(Token, u64)>,
    /// The last dot of an entry that is partly applied, if nothing else has torn the trees.
    partial: Option<Dot>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Whole,
    /// The record with this number, the newest at startup, tells whether the trees are torn.
    Unread(u64),
    Torn(Span),
    /// The trees may be torn, and nothing is kept.
    GivenUp,
}

/// The part of the log over which the trees are torn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Span {
    /// How far the log was applied before.
    whole: Dot,
    /// The newest state from which a deletion has come. The clock may lack its dot.
    newest: Dot,
}

/// What one change has replaced.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Undo {
    span: Span,
    pub(super) key: Key,
    pub(super) former: Option<Entry>,
    /// The collection whose head the change has brought.
    pub(super) generation: Option<Generation>,
    /// Whether the change has brought events. Without any, it may be a plain delete.
    pub(super) has_events: bool,
}

impl UndoLog {
    /// Finds the stored records of a partition that this shard has just taken over.
    pub(in crate::shard) fn open<T: Table>(cx: &mut Context<'_, T>, partition: PartitionId) {
        let mut length = cx.table.count(partition, UNDO_BUCKET);
        // The count leaves out corrupt records.
        while length > 0 && is_in_index(cx.table, undo_key(cx, partition, length).token) {
            length += 1;
        }
        if let Some(top) = length.checked_sub(1) {
            *log_of(cx, partition) = Self { length, state: State::Unread(top), ..Self::default() };
            cx.partitions.torn.push(partition);
        }
    }

    pub(super) fn is_torn(&self) -> bool {
        matches!(self.state, State::Unread(_) | State::Torn(_))
    }

    /// Whether the trees are whole, but for parts of the entry with this last dot.
    pub(super) fn is_whole_before(&self, last: Dot) -> bool {
        !self.is_torn() || self.partial == Some(last)
    }

    /// The position of the log to which it leads back, if the trees are torn.
    pub(super) fn whole_position(&self) -> Option<Dot> {
        match self.state {
            State::Unread(_) => Some(Dot::default()),
            State::Torn(span) => Some(span.whole),
            State::Whole | State::GivenUp => None,
        }
    }

    pub(super) fn is_unread(&self) -> bool {
        matches!(self.state, State::Unread(_))
    }

    pub(super) fn length(&self) -> u64 {
        self.length
    }

    /// Whether the value that an item replaces out of order must be read, even if it is plain.
    pub(in crate::shard) fn needs_former(&self, item: &ReplicaItem) -> bool {
        if item.key.bucket == PAGE_BUCKET {
            self.state != State::GivenUp && !self.kept.contains(&(item.key.token, item.key.mark))
        } else {
            has_head(&item.object)
        }
    }
}

#[inline]
pub(in crate::shard) fn has_head(object: &Object) -> bool {
    object.entries.iter().any(|entry| entry.tag != 0 && Head::of(entry).is_some())
}

/// Keeps what a record replaces that has come out of the order of the log. `position` is how far
/// the log was applied before it.
pub(in crate::shard) fn keep<T: Table>(
    cx: &mut Context<'_, T>,
    (stored, position): (&Object, Dot),
    record: &Record,
) {
    let (partition, name) = (record.partition, (record.key.token, record.key.mark));
    let Some((former, generation)) = replaced(stored, record) else { return };
    let is_rebuilding = cx.partitions.owned(partition).is_some_and(Partition::is_rebuilding);
    let lacks_room = cx.table.is_full()
        || cx.table.is_out_of_memory()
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
    if !log.kept.insert(name) && former.and_then(Head::of).map(|it| it.generation) == generation {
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
    let mut new = record.object.entries.iter().filter(|it| stored.dots().all(|dot| dot != it.dot));
    let generation = new.find_map(Head::of).map(|head| head.generation);
    let is_dropped = has_head(stored)
        && !has_head(&record.object)
        && record.dots.iter().all(|dot| dot.actor.is_log());
    (generation.is_some() || is_dropped).then_some((stored.winner(), generation))
}

impl<T: Table> Env<'_, '_, T> {
    /// Voids the undo log if the trees are the state after a decided entry, whose last dot this is.
    #[inline]
    pub(super) fn check_trees(&mut self, decided: Dot) {
        let newest = match self.owned().undo.state {
            State::Whole | State::Unread(_) => return,
            State::Torn(span) => span.newest,
            State::GivenUp => Dot::default(),
        };
        let is_whole = self.owned().is_ready()
            && self.has_applied(decided)
            && self.owned().clock().highest_of(decided.actor) == decided.seq
            && self.position().max(newest) <= decided;
        if is_whole && matches!(self.rollback_leader(), Fetch::Found(None)) {
            void(self.cx, self.partition, State::Whole);
        }
    }

    /// Only parts of the next entry have torn the trees. With `None`, its last part is being put.
    pub(super) fn on_part_applied(&mut self, partial: Option<Dot>) {
        log_of(self.cx, self.partition).partial = partial;
        if partial.is_none() {
            void(self.cx, self.partition, State::Whole);
        }
    }

    /// Reads the newest record after a start, and deletes some void ones. Returns whether more of
    /// those are left.
    pub(super) fn tend_undo_log(&mut self) -> bool {
        let UndoLog { length, state, .. } = self.owned().undo;
        match state {
            _ if length == 0 => return self.delete_strays(),
            State::Unread(_) | State::Torn(_) if self.owned().is_rebuilding() => {
                void(self.cx, self.partition, State::GivenUp);
            }
            State::Unread(top) => {
                log_of(self.cx, self.partition).state = match self.read_undo(top) {
                    Fetch::Found(Some(undo)) => State::Torn(undo.span),
                    Fetch::Found(None) if length == top + 1 => State::Whole,
                    Fetch::Found(None) | Fetch::Corrupt => State::Torn(Span::default()),
                    Fetch::Waiting => state,
                };
            }
            State::Whole | State::GivenUp
                if self.cx.table.undurable_bytes() < UNDURABLE_BYTES_MAX / 2 =>
            {
                shorten(self.cx, self.partition);
            }
            State::Whole | State::GivenUp | State::Torn(_) => {}
        }
        !self.owned().undo.is_torn()
    }

    /// Deletes some of the records that corruption has left above a gap in the stack. Returns
    /// whether more may be left.
    fn delete_strays(&mut self) -> bool {
        let (partition, from) = (self.partition, self.owned().undo.searched);
        if from >= SEARCHED_MAX {
            return false;
        }
        if self.cx.table.count(partition, UNDO_BUCKET) == 0 {
            log_of(self.cx, partition).searched = SEARCHED_MAX;
            return false;
        }
        log_of(self.cx, partition).searched += DELETIONS_MAX;
        let numbers = from..from + DELETIONS_MAX;
        let mut records: Records =
            numbers.map(|number| undo_record(self.cx, partition, number, None)).collect();
        records.retain(|record| is_in_index(self.cx.table, record.key.token));
        if !records.is_empty() {
            self.cx.partitions.store(self.cx.table, records, None);
        }
        true
    }

    /// `None` is the record that voids the rest.
    pub(super) fn read_undo(&mut self, number: u64) -> Fetch<Option<Undo>> {
        let key = undo_key(self.cx, self.partition, number);
        match self.cx.table.get(&key).0 {
            Lookup::Found(object) => object
                .entries
                .first()
                .map_or(Fetch::Corrupt, |it| Fetch::Found(postcard::from_bytes(&it.payload).ok())),
            Lookup::Absent | Lookup::Unknown => Fetch::Corrupt,
            Lookup::Cold => {
                self.is_stalled = true;
                Fetch::Waiting
            }
        }
    }
}

fn void<T: Table>(cx: &mut Context<'_, T>, partition: PartitionId, state: State) {
    let log = log_of(cx, partition);
    let was_torn = log.is_torn();
    (log.state, log.kept) = (state, BTreeSet::new());
    if was_torn {
        shorten(cx, partition);
        cx.partitions.torn.push(partition);
    }
}

/// Deletes the newest records, and voids the others in the same put.
fn shorten<T: Table>(cx: &mut Context<'_, T>, partition: PartitionId) {
    let log = log_of(cx, partition);
    let deleted = log.length.saturating_sub(DELETIONS_MAX)..log.length;
    log.length = deleted.start;
    let top = deleted.start.checked_sub(1).map(|number| (number, Some(Bytes::new())));
    let changes = deleted.map(|number| (number, None)).chain(top);
    let records = changes.map(|(number, it)| undo_record(cx, partition, number, it)).collect();
    cx.partitions.store(cx.table, records, None);
}

fn log_of<'a, T: Table>(cx: &'a mut Context<'_, T>, partition: PartitionId) -> &'a mut UndoLog {
    &mut cx.partitions.owned_mut(partition).expect("only a replica has pages").undo
}

fn undo_key<T: Table>(cx: &Context<'_, T>, partition: PartitionId, number: u64) -> Key {
    let layout = cx.view.layout().expect("a shard with partitions has a layout");
    spread(partition.tokens(layout.partitions), Key::new(UNDO_BUCKET, encode(&number)))
}

fn undo_record<T: Table>(
    cx: &Context<'_, T>,
    partition: PartitionId,
    number: u64,
    payload: Option<Bytes>,
) -> Box<Record> {
    // The entry needs a dot, but it is no event: no clock gains it.
    let entry = payload.map(|it| Entry::register(Dot { actor: Actor(0), seq: 1 }, Hlc(0), it));
    let object = Object { entries: entry.into_iter().collect(), ..Object::default() };
    Box::new(Record::without_event(undo_key(cx, partition, number), partition, object))
}
