//! Drives a simulated process's log as the log thread does in production: on new input and at its
//! deadline, and never in between.

use peerage_core::cluster::ControlRecord;
use peerage_core::shard::{Seq, ShardId};
use peerage_core::store::{
    Disk, DiskDone, DiskError, DiskOp, Event, IoId, Wal, WalBatch, WalCheck, WalConfig,
};
use peerage_core::time::{Mono, Now};

use super::process::Effect;

/// A log, and whether it has pending work.
#[derive(Debug)]
pub(crate) struct LogDriver {
    log: Wal,
    check: WalCheck,
    /// Whether input has arrived since the last `pump`.
    has_news: bool,
    due: Option<Mono>,
}

/// Collects the log's disk operations.
struct Port<'a>(&'a mut Vec<Effect>);

impl Disk for Port<'_> {
    fn submit(&mut self, id: IoId, op: DiskOp) {
        self.0.push(Effect::Disk(id, op));
    }
}

impl LogDriver {
    /// A log that starts by recovering from its disk.
    pub(crate) fn new(config: WalConfig) -> Self {
        Self { log: Wal::new(config), check: WalCheck::default(), has_news: true, due: None }
    }

    pub(crate) fn on_io(&mut self, now: Now, id: IoId, result: Result<DiskDone, DiskError>) {
        self.has_news = true;
        self.log.on_io(now, id, result);
    }

    pub(crate) fn hand(&mut self, shard: ShardId, batch: WalBatch) {
        self.has_news = true;
        self.log.submit(shard, batch);
    }

    pub(crate) fn hand_control(&mut self, seq: Seq, record: ControlRecord) {
        self.has_news = true;
        self.log.submit_control(seq, record);
    }

    /// Lets the log start any work that is ready, and returns its events.
    pub(crate) fn pump(&mut self, now: Now, out: &mut Vec<Effect>) -> Vec<Event> {
        let is_due = self.due.is_some_and(|due| due <= now.mono);
        if !is_due && !std::mem::take(&mut self.has_news) {
            return Vec::new();
        }
        self.has_news = false;
        self.log.pump(now, &mut Port(out));
        Effect::report(out, |findings| self.check.run(&self.log, findings));
        self.due = self.log.deadline();
        self.log.take_events()
    }

    /// The log's next deadline.
    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.due
    }
}
