//! Takes the parts of split pipelines to their shards and back (`wire/resp/decoder/split.rs`).
//!
//! Each shard thread has a task and a mailbox for this, so that reads need no turn of any shard.
//! The task runs after the connections that were ready with it, and sends their parts in batches.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::mem;
use std::rc::Rc;

use peerage_core::api::Reply;
use peerage_core::shard::{Direct, ShardId};
use peerage_core::time::Now;
use peerage_core::wire::Part;
use tokio::task::yield_now;

use super::handoff::Source;
use super::local::LOCAL_SLOT;
use super::shard::Shell;

/// The slot in the tickets of parts that wait for the disk. No client connection has it.
pub(super) const PARTS_SLOT: u32 = LOCAL_SLOT - 1;
/// With this many keys away, a thread splits no more pipelines, and they go through its throttle.
/// That bounds the mailboxes, and the time for which parts keep a shard from other work.
const KEYS_AWAY_MAX: usize = 4_096;
/// The task yields after this many rounds, so that a stream of parts cannot starve the others.
const ROUNDS_MAX: usize = 8;

/// A part, and the connection to which it belongs.
#[derive(Debug)]
pub(crate) struct Envelope {
    part: Part,
    home: ShardId,
    slot: u32,
    connection: u64,
    has_run: bool,
}

/// The parts at one thread.
#[derive(Debug)]
pub(crate) struct Parts {
    /// By the shard that they go to, which may be this one.
    outgoing: RefCell<Vec<Vec<Envelope>>>,
    /// Those that wait for the disk, by the number in their ticket.
    unsynced: RefCell<BTreeMap<u32, Vec<Envelope>>>,
    last_number: Cell<u32>,
    keys_away: Cell<usize>,
}

impl Parts {
    pub(super) fn new(shards: usize) -> Self {
        Self {
            outgoing: RefCell::new((0..shards).map(|_| Vec::new()).collect()),
            unsynced: RefCell::default(),
            last_number: Cell::new(0),
            keys_away: Cell::new(0),
        }
    }

    pub(super) fn has_room(&self) -> bool {
        self.keys_away.get() < KEYS_AWAY_MAX
    }

    fn queue(&self, to: ShardId, envelope: Envelope) {
        self.outgoing.borrow_mut()[usize::from(to.0)].push(envelope);
    }
}

/// Sends, runs and returns parts, forever.
pub(super) async fn serve(shell: Rc<Shell>) {
    let id = usize::from(shell.id.0);
    let (mailbox, mut batches) = (&shell.shared.parts[id], Vec::new());
    let mut complete = Vec::new();
    loop {
        for _ in 0..ROUNDS_MAX {
            mailbox.woken().await;
            shell.post_parts();
            batches.push(mem::take(&mut shell.parts.outgoing.borrow_mut()[id]));
            mailbox.take(&mut batches);
            let now = shell.shared.clock.now();
            shell.open_parts(now, &mut batches, &mut complete);
            shell.post_parts();
            shell.settle_all(now, complete.drain(..));
        }
        yield_now().await;
    }
}

impl Shell {
    pub(super) fn send_parts(&self, slot: u32, connection: u64, parts: Vec<Part>) {
        for part in parts {
            self.parts.keys_away.update(|keys| keys + part.key_count());
            let (to, home) = (part.shard(), self.id);
            self.parts.queue(to, Envelope { part, home, slot, connection, has_run: false });
        }
        self.shared.parts[usize::from(self.id.0)].ring();
    }

    /// Sends back the parts that have waited for this reply.
    pub(super) fn on_parts_synced(&self, number: u32, reply: &Reply, complete: &mut Vec<u32>) {
        for mut envelope in self.parts.unsynced.borrow_mut().remove(&number).unwrap_or_default() {
            envelope.part.on_reply(reply);
            self.return_part(envelope, complete);
        }
        self.post_parts();
    }

    fn post_parts(&self) {
        for (shard, batch) in self.parts.outgoing.borrow_mut().iter_mut().enumerate() {
            if !batch.is_empty() && shard != usize::from(self.id.0) {
                self.shared.parts[shard].post(mem::take(batch), 0);
            }
        }
    }

    /// Lists its connection in `complete` if that is here and now has all its parts.
    fn return_part(&self, envelope: Envelope, complete: &mut Vec<u32>) {
        if envelope.home != self.id {
            return self.parts.queue(envelope.home, envelope);
        }
        let Envelope { part, slot, connection, .. } = envelope;
        self.parts.keys_away.update(|keys| keys - part.key_count());
        let socket = self.socket(slot).filter(|it| it.connection == connection);
        match socket.and_then(|it| it.client.borrow_mut().on_part(part)) {
            Some(again) if again.is_empty() => complete.push(slot),
            Some(again) => self.send_parts(slot, connection, again),
            None => {}
        }
    }

    /// Runs the parts that have not run, and returns all that need not wait for the disk.
    fn open_parts(&self, now: Now, batches: &mut Vec<Vec<Envelope>>, complete: &mut Vec<u32>) {
        let (mut worker, mut written) = (self.worker(), Vec::new());
        for mut envelope in batches.drain(..).flatten() {
            if !mem::replace(&mut envelope.has_run, true) && envelope.part.run(&mut *worker, now) {
                written.push(envelope);
            } else {
                self.return_part(envelope, complete);
            }
        }
        if !written.is_empty() {
            self.parts.last_number.update(|number| number.wrapping_add(1));
            let number = self.parts.last_number.get();
            self.parts.unsynced.borrow_mut().insert(number, written);
            worker.acknowledge(now, Source { shard: self.id, slot: PARTS_SLOT, number }.ticket());
            self.shared.shards[usize::from(self.id.0)].ring();
        }
    }
}
