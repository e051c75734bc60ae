//! How far a group has read: the `entries-read` and `lag` of XINFO.
//!
//! A group counts its entries as they are delivered. An entry that was deleted ahead of it makes
//! that count unknown, until the group reaches an id whose position follows from the metadata. The
//! rules are those of Redis 7.0, so that both report the same figures.

use crate::api::collection::stream::{Group, Id, Metadata};

/// What the positions of a stream's entries are derived from.
#[derive(Clone, Copy, Debug)]
pub(super) struct StreamProgress {
    pub(super) metadata: Metadata,
    /// 0-0 if the stream is empty.
    pub(super) first_id: Id,
    pub(super) length: u64,
}

impl StreamProgress {
    /// Moves a group past the next entry.
    pub(super) fn advance(&self, group: &mut Group, id: Id) {
        group.last_delivered_id = id;
        group.entries_read =
            self.counted(group).map(|it| it.saturating_add(1)).or(self.position(id));
    }

    /// The number of entries that a group has yet to read, if it is known. It is negative if a
    /// client has set too high a count.
    pub(super) fn lag(&self, group: &Group) -> Option<i64> {
        let added = self.metadata.entries_added;
        if added == 0 {
            return Some(0);
        }
        let read = self.counted(group).or(self.position(group.last_delivered_id))?;
        added.checked_signed_diff(read)
    }

    /// A group's own count, unless an entry at or after its last id was deleted.
    fn counted(&self, group: &Group) -> Option<u64> {
        let is_exact = !self.has_gaps() || self.metadata.max_deleted_id < group.last_delivered_id;
        group.entries_read.filter(|_| is_exact)
    }

    /// How many entries were ever added up to this id, if that follows from the metadata.
    fn position(&self, id: Id) -> Option<u64> {
        let Metadata { last_id, entries_added, .. } = self.metadata;
        if id > last_id {
            None
        } else if id == last_id || self.length == 0 {
            Some(entries_added)
        } else if id <= self.first_id && !self.has_gaps() {
            Some(entries_added.saturating_sub(self.length) + u64::from(id == self.first_id))
        } else {
            None
        }
    }

    /// Whether an entry after the first one was deleted.
    fn has_gaps(&self) -> bool {
        self.length > 0 && self.metadata.max_deleted_id >= self.first_id
    }
}
