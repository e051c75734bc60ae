//! Reads and deletes the undo log of a catch-up (`replication/undo.rs`) as the log advances.

use super::env::Env;
use crate::causality::Dot;
use crate::limits::UNDURABLE_BYTES_MAX;
use crate::shard::calls::{Fetch, Reader};
use crate::shard::protocol::UNDO_BUCKET;
use crate::shard::replica::partition::undo::{Span, State, UndoLog};
use crate::shard::replica::{Duty, Lookup, Records, is_in_index};
use crate::shard::replication::undo::{
    DELETIONS_MAX, Undo, log_of, shorten, undo_key, undo_record, void,
};

/// The search for stray records ends at this number.
const SEARCHED_MAX: u64 = 1 << 26;

impl Env<'_, '_> {
    /// Voids the undo log if the trees are the state after the decided entry whose last dot is
    /// `decided`.
    #[inline(always)]
    pub(crate) fn check_trees(&mut self, decided: Dot) {
        if !matches!(self.owned().undo.state, State::Whole) {
            self.check_torn_trees(decided);
        }
    }

    #[cold]
    fn check_torn_trees(&mut self, decided: Dot) {
        let newest = match self.owned().undo.state {
            State::Whole | State::Unread(_) => return,
            State::Torn(span) => span.newest,
            State::GivenUp => Dot::default(),
        };
        let is_whole = self.owned().may(Duty::ServeReads)
            && self.has_applied(decided)
            && self.owned().clock().highest_of(decided.actor) == decided.seq
            && self.position().max(newest) <= decided;
        if is_whole && matches!(self.rollback_leader(), Fetch::Found(None)) {
            void(self.cx, self.partition, State::Whole);
        }
    }

    /// Only parts of the next entry have torn the trees. With `None`, its last part is being put.
    pub(crate) fn on_part_applied(&mut self, partial: Option<Dot>) {
        log_of(self.cx, self.partition).partial = partial;
        if partial.is_none() {
            void(self.cx, self.partition, State::Whole);
        }
    }

    /// Reads the newest record after a start, and deletes some void ones. Returns whether more of
    /// those are left.
    pub(crate) fn tend_undo_log(&mut self) -> bool {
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

    /// Reads an undo record. `None` stands for the empty record that voids all below it.
    pub(crate) fn read_undo(&mut self, number: u64) -> Fetch<Option<Undo>> {
        let key = undo_key(self.cx, self.partition, number);
        match self.cx.loader.get(self.cx.table, &key, Reader::Consensus).0 {
            Lookup::Found(object) => object.entries.first().map_or(Fetch::Corrupt, |entry| {
                Fetch::Found(postcard::from_bytes(&entry.payload).ok())
            }),
            Lookup::Absent | Lookup::Unknown => Fetch::Corrupt,
            Lookup::Cold => {
                self.is_stalled = true;
                Fetch::Waiting
            }
        }
    }
}
