//! The log of a simulated process, driven as its thread drives it in production: when something
//! came for it, and when it is due. It has nothing to do in between.

use super::process::Effect;
use crate::cluster::ControlRecord;
use crate::shard::{Seq, ShardId};
use crate::store::{Disk, DiskDone, DiskError, DiskOp, Event, IoId, Log, LogBatch, LogConfig};
use crate::time::{Mono, Now};

/// A log, and whether it has something to do.
#[derive(Debug)]
pub(in crate::sim) struct LogSeat {
    log: Log,
    /// Something came for it since it was last pumped.
    has_news: bool,
    due: Option<Mono>,
}

/// Collects what the log wants of its disk.
struct Port<'a>(&'a mut Vec<Effect>);

impl Disk for Port<'_> {
    fn submit(&mut self, id: IoId, op: DiskOp) {
        self.0.push(Effect::Disk(id, op));
    }
}

impl LogSeat {
    /// A log that recovers what its disk holds.
    pub(in crate::sim) fn new(config: LogConfig) -> Self {
        Self { log: Log::new(config), has_news: true, due: None }
    }

    pub(in crate::sim) fn on_io(
        &mut self,
        now: Now,
        id: IoId,
        result: Result<DiskDone, DiskError>,
    ) {
        self.has_news = true;
        self.log.on_io(now, id, result);
    }

    pub(in crate::sim) fn hand(&mut self, shard: ShardId, batch: LogBatch) {
        self.has_news = true;
        self.log.hand(shard, batch);
    }

    pub(in crate::sim) fn hand_control(&mut self, seq: Seq, record: ControlRecord) {
        self.has_news = true;
        self.log.hand_control(seq, record);
    }

    /// Lets the log begin what it can begin now, and returns what it has to say.
    pub(in crate::sim) fn pump(&mut self, now: Now, out: &mut Vec<Effect>) -> Vec<Event> {
        let is_due = self.due.is_some_and(|due| due <= now.mono);
        if !is_due && !std::mem::take(&mut self.has_news) {
            return Vec::new();
        }
        self.has_news = false;
        self.log.pump(now, &mut Port(out));
        self.due = self.log.deadline();
        self.log.take_events()
    }

    /// When it is due even if nothing comes for it.
    pub(in crate::sim) fn deadline(&self) -> Option<Mono> {
        self.due
    }
}
