//! Headroom: the bytes that writes may still append without using the space that deletes and
//! compaction need.
//!
//! Refusing new values on a full disk is not enough. Removing members rewrites the pages of a
//! collection, and one request may write more than the whole reserve. A group that finds no segment
//! blocks every later one, and compaction too, whose last step waits for it. So such writes are
//! checked against the headroom before they are made.

use super::Wal;
use crate::limits::HEADROOM_BYTES_AMPLE;
use crate::shard::ShardId;
use crate::store::format::codec::{to_u64, to_usize};
use crate::store::messages::{Event, Placed, WalNotification};

impl Wal {
    /// The headroom now; `None` if it is ample.
    pub(in crate::store) fn headroom(&self) -> Option<usize> {
        let left = self.maintenance.appendable_until?.saturating_sub(self.status.appended_bytes);
        (left < to_u64(HEADROOM_BYTES_AMPLE)).then(|| to_usize(left))
    }

    /// Derives the headroom from the free bytes of the file system, and tells the shards if it
    /// or their excess has changed.
    pub(in crate::store) fn measure_headroom(&mut self, free: u64, has_new_excess: bool) {
        let before = self.headroom();
        // A group cannot span segments, so only the emptiest one counts.
        let segments = self.segments.files.values();
        let writable = segments.filter(|it| it.spare || self.segments.active == Some(it.number()));
        let unused = writable.map(|it| it.segment.bytes.saturating_sub(it.end)).max();
        // One segment is for the output of a compaction, and half of one for deletes.
        let kept = self.space().segment_bytes() * 3 / 2;
        let left = free.saturating_add(unused.unwrap_or(0)).saturating_sub(kept);
        self.maintenance.appendable_until = Some(self.status.appended_bytes.saturating_add(left));
        let headroom = self.headroom();
        if headroom == before && !has_new_excess {
            return;
        }
        let excess = self.disk_excess();
        for shard in 0..self.config.shards {
            let upto = self.writers.durable[usize::from(shard)];
            let placed = Placed { upto, places: Vec::new(), pieces: Vec::new(), headroom, excess };
            let note = WalNotification::Placed(placed);
            self.events.push(Event::Note { shard: ShardId(shard), note });
        }
    }
}
