//! One shard thread: its client connections, its worker, and what goes between them.
//!
//! Everything here runs on one thread and one runtime, so nothing is locked. Connections put
//! requests into the inbox. A turn comes when a few dozen wait, or when every connection has been
//! read. It takes them, and hands out what it made: the batch to the log thread first, because
//! everybody waits for the disk, then messages, then replies, which are written to their sockets at
//! once, one system call for each connection.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::mem;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;

use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::Notify;
use tokio::task::{LocalSet, yield_now};

use super::control::ControlMail;
use super::inline_fsync::{Occasion, SelfSync};
use super::readers::bytes_of;
use crate::api::{Reply, Request};
use crate::causality::NodeId;
use crate::cluster::View;
use crate::hash::PartitionId;
use crate::limits::{INBOX_BYTES_MAX, INBOX_INPUTS_MAX, PRESSED_READ_BYTES, TURN_INPUTS_MAX};
use crate::server::client::admission::Permit;
use crate::server::client::reaper::sweep;
use crate::server::client::slab::Slab;
use crate::server::client::timeouts::Watch;
use crate::server::client::{Client, Interest};
use crate::server::data_dir::files::DiskResult;
use crate::server::os::rcv_lowat::Unheard;
use crate::server::os::sched;
use crate::server::panic;
use crate::server::peer::links;
use crate::server::peer::links::Seat as LinkSeat;
use crate::server::shared::{Shared, Stage};
use crate::shard::{Divergence, HintsHeld, Input, Message, ShardId, Ticket};
use crate::store::{DiskDone, LogNote, ReadId, ReadRequest};
use crate::time::{Mono, Now};
use crate::turn::{Turn, Worker};
use crate::wire::{self, Facts};

/// Bytes that one read of a socket takes at most.
const READ_BYTES: usize = 64 * 1024;

/// Buffers full of answers that one connection is given before others have their turn.
const SETTLE_ROUNDS: u32 = 4;

/// Requests for which a turn does not wait until every connection has been read: so many, and what
/// they are answered, fit the cache of a processor.
const SOON_INPUTS: usize = 64;

/// What other threads tell a shard thread.
#[derive(Debug)]
pub(crate) enum Mail {
    /// Other shards speak, of this node or of others.
    Messages(Vec<(NodeId, Message)>),
    /// The log thread did something for this shard.
    Logged(LogNote),
    /// A reader fetched a record.
    Fetched(ReadId, DiskResult),
    /// The control plane published a view.
    View(Arc<View>),
    /// Another node said what its partitions hold.
    Digests(NodeId, Arc<[(PartitionId, u64)]>),
    /// A client connected.
    Client { stream: std::net::TcpStream, connection: u64, place: Permit },
    /// A data link to another node is to be served here.
    Link(LinkSeat),
}

/// The thread's side of everything but the worker.
pub(in crate::server) struct Shell {
    pub(in crate::server) shared: Arc<Shared>,
    id: ShardId,
    desk: RefCell<Desk>,
    view: RefCell<Arc<View>>,
    inbox: RefCell<VecDeque<Input>>,
    inbox_bytes: Cell<usize>,
    seats: RefCell<Slab>,
    /// Connections that can go on, and wait for room in the inbox or for their turn.
    stalled: RefCell<Vec<u32>>,
    /// Connections that a turn has replies for; kept for its room.
    touched: RefCell<Vec<u32>>,
    scratch: RefCell<Box<[u8]>>,
    /// Bytes that all clients of this thread keep, and their part of the half of what the clients
    /// of all threads may.
    kept: Cell<usize>,
    kept_part: usize,
    self_sync: SelfSync,
}

/// One client.
pub(in crate::server) struct ClientSocket {
    connection: u64,
    place: Permit,
    writer: OwnedWriteHalf,
    pub(in crate::server) client: RefCell<Client>,
    interest: Cell<Interest>,
    /// What is remembered of it from look to look.
    pub(in crate::server) watch: RefCell<Watch>,
    /// Bytes that it keeps, of those of the thread.
    pub(in crate::server) kept: Cell<usize>,
    /// It was not read from because memory was short.
    pub(in crate::server) is_held_back: Cell<bool>,
    unheard: Unheard,
    /// Nothing can be told to it any more: its socket failed, or it took too long.
    pub(in crate::server) broken: Cell<bool>,
    /// It is on a list of those to be settled.
    listed: Cell<bool>,
    pub(in crate::server) bell: Notify,
}

/// The worker of the thread, what is kept for its room, and what the node was told last.
struct Desk {
    worker: Worker,
    letters: Vec<Mail>,
    taken: VecDeque<Input>,
    turn: Turn,
    divergence: Divergence,
    hints: HintsHeld,
}

/// When the next turn is due.
enum Due {
    Now,
    /// Then, if at all, or when something comes.
    At(Option<Mono>),
}

/// Runs one shard until the node ends. Blocks.
pub(crate) fn run(shared: &Arc<Shared>, id: ShardId, worker: Worker) -> io::Result<()> {
    sched::shorten();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let shell = Rc::new(Shell {
        shared: Arc::clone(shared),
        id,
        desk: RefCell::new(Desk::new(worker)),
        view: RefCell::new(shared.view.borrow().clone()),
        inbox: RefCell::default(),
        inbox_bytes: Cell::new(0),
        seats: RefCell::default(),
        stalled: RefCell::default(),
        touched: RefCell::default(),
        scratch: RefCell::new(vec![0; READ_BYTES].into()),
        kept: Cell::new(0),
        kept_part: shared.memory.budget.clients / 2 / shared.shards.len(),
        self_sync: SelfSync::default(),
    });
    let ended = Arc::clone(shared);
    LocalSet::new().block_on(&runtime, async {
        // Tasks of their own: what stands here is polled whenever any task of the thread is.
        panic::spawn(&ended, "the draining of a shard", drain(Rc::clone(&shell)));
        panic::spawn(&ended, "the look at connections", sweep(Rc::clone(&shell)));
        panic::spawn(&ended, "a shard", work(shell));
        ended.stage_reached(Stage::Ended).await;
    });
    Ok(())
}

/// Asks nothing more of the clients once the node is stopping.
async fn drain(shell: Rc<Shell>) {
    shell.shared.stage_reached(Stage::Draining).await;
    for guest in (0..shell.seats()).filter_map(|seat| shell.guest(seat)) {
        guest.client.borrow_mut().close();
        guest.interest.set(guest.client.borrow().interest());
        guest.bell.notify_one();
    }
}

/// Turn after turn, whenever something waits.
async fn work(shell: Rc<Shell>) {
    let clock = shell.shared.clock;
    let mailbox = &shell.shared.shards[usize::from(shell.id.0)];
    let mut timer = pin!(tokio::time::sleep_until(clock.instant(clock.mono())));
    loop {
        let deadline = match shell.turn(Worker::turn) {
            Due::Now => {
                yield_now().await;
                continue;
            }
            Due::At(deadline) => deadline.map(|at| clock.instant(at)),
        };
        if let Some(at) = deadline.filter(|at| *at != timer.deadline()) {
            timer.as_mut().reset(at);
        }
        tokio::select! {
            biased;
            () = mailbox.rung() => {}
            () = &mut timer, if deadline.is_some() => {}
        }
    }
}

impl Desk {
    fn new(worker: Worker) -> Self {
        Self {
            worker,
            letters: Vec::new(),
            taken: VecDeque::new(),
            turn: Turn::default(),
            divergence: Divergence::default(),
            hints: HintsHeld::default(),
        }
    }
}

impl Shell {
    /// One turn of the worker with what waits for it, and everything that follows from it.
    fn turn(
        self: &Rc<Self>,
        step: impl FnOnce(&mut Worker, Now, &mut VecDeque<Input>, &mut Turn),
    ) -> Due {
        let Desk { worker, letters, taken, turn, divergence, hints } = &mut *self.desk.borrow_mut();
        let shared = &self.shared;
        // A full inbox leaves letters where they are, which stops those who write many.
        if self.has_room() {
            shared.shards[usize::from(self.id.0)].take(letters);
        }
        for letter in letters.drain(..) {
            self.open(letter, worker);
        }
        self.take_inputs(taken);
        shared.metrics.turns.increment();
        shared.metrics.inputs.add(taken.len() as u64);
        let now = shared.clock.now();
        step(worker, now, taken, turn);
        shared.metrics.detours.add(worker.take_detours());
        shared.memory.set_store(self.id, worker.memory_bytes());
        shared.memory.set_clients(self.id, self.kept.get());
        if worker.divergence() != *divergence {
            *divergence = worker.divergence();
            shared.diverge(self.id, *divergence);
        }
        if let Some(now) = worker.take_hint_news() {
            shared.gauges.change_hints(mem::replace(hints, now), now);
        }
        self.deliver(now, turn);
        self.fetch(worker, &mut turn.reads);
        self.resume(now);
        if worker.has_work() || self.has_work() { Due::Now } else { Due::At(worker.deadline()) }
    }

    fn open(self: &Rc<Self>, letter: Mail, worker: &mut Worker) {
        match letter {
            Mail::Messages(messages) => {
                let mut inbox = self.inbox.borrow_mut();
                inbox.extend(
                    messages.into_iter().map(|(from, message)| Input::Peer { from, message }),
                );
            }
            Mail::Logged(note) => worker.on_note(note),
            Mail::Fetched(id, result) => {
                self.shared.readers.taken(self.id, bytes_of(&result));
                worker.on_read(id, result);
            }
            Mail::View(view) => {
                *self.view.borrow_mut() = Arc::clone(&view);
                self.inbox.borrow_mut().push_back(Input::View(view));
            }
            Mail::Digests(node, digests) => {
                self.inbox.borrow_mut().push_back(Input::Digests { node, digests });
            }
            Mail::Client { stream, connection, place } => {
                self.welcome(stream, connection, place);
            }
            Mail::Link(seat) => {
                let shared = Arc::clone(&self.shared);
                panic::spawn(&self.shared, "a data link", links::serve(shared, seat));
            }
        }
    }

    /// Moves the inputs of one turn out of the inbox.
    fn take_inputs(&self, taken: &mut VecDeque<Input>) {
        let mut inbox = self.inbox.borrow_mut();
        if inbox.len() <= TURN_INPUTS_MAX {
            // Nearly always: the whole queue, so that none of them is moved.
            mem::swap(&mut *inbox, taken);
            return self.inbox_bytes.set(0);
        }
        let mut bytes = self.inbox_bytes.get();
        let inputs = inbox.drain(..TURN_INPUTS_MAX);
        taken.extend(inputs.inspect(|input| bytes -= input_bytes(input)));
        self.inbox_bytes.set(bytes);
    }

    fn has_work(&self) -> bool {
        !self.inbox.borrow().is_empty() || !self.stalled.borrow().is_empty()
    }

    fn has_room(&self) -> bool {
        self.inbox.borrow().len() < INBOX_INPUTS_MAX && self.inbox_bytes.get() < INBOX_BYTES_MAX
    }

    /// Puts a request into the inbox; returns whether there is room for another one.
    fn submit(&self, now: Mono, seat: u32, number: u32, request: Box<Request>) -> bool {
        if !request.op.is_write() {
            self.self_sync.on_read(now);
        }
        let ticket = Ticket(u64::from(seat) << 32 | u64::from(number));
        let input = Input::Client { ticket, request };
        let before = self.inbox_bytes.get();
        debug_assert!(before == 0 || !self.inbox.borrow().is_empty(), "an empty inbox keeps bytes");
        self.inbox_bytes.set(before + input_bytes(&input));
        let first = {
            let mut inbox = self.inbox.borrow_mut();
            inbox.push_back(input);
            inbox.len() == 1
        };
        if first {
            self.shared.shards[usize::from(self.id.0)].ring();
        }
        self.has_room()
    }

    /// Gives the worker the records that can be read at once; the others are for the readers.
    fn fetch(&self, worker: &mut Worker, reads: &mut Vec<ReadRequest>) {
        for read in reads.drain(..) {
            match self.shared.readers.read_now(&read) {
                Some(bytes) => {
                    self.shared.metrics.cold_reads.increment();
                    worker.on_read(read.id, Ok(DiskDone::Bytes(bytes)));
                }
                None => self.shared.readers.read(self.id, read),
            }
        }
    }

    /// Hands out what a turn made.
    fn deliver(&self, now: Now, turn: &mut Turn) {
        if let Some(batch) = turn.batch.take() {
            let others = self.shared.shards.len() - 1 + self.view.borrow().members.len();
            let (bytes, sync_us) = (batch.bytes(), self.shared.log.sync_us());
            let may_sync = self.self_sync.allows(now.mono, Occasion { others, bytes, sync_us });
            self.shared.log.put(&self.shared, self.id, batch, may_sync);
        }
        self.send(&mut turn.messages);
        if !turn.digests.is_empty() {
            let digests = mem::take(&mut turn.digests);
            self.shared.control.post(ControlMail::Digests(digests), 0);
        }
        for since in turn.rebuilt.drain(..) {
            self.shared.control.post(ControlMail::Rebuilt(self.id, since), 0);
        }
        for (change, left_ms) in turn.changes.drain(..) {
            self.shared.control.post(ControlMail::Change(change, left_ms), 0);
        }
        let mut touched = self.touched.take();
        for (ticket, reply) in turn.replies.drain(..) {
            self.reply(ticket, reply, &mut touched);
        }
        self.settle_all(now, touched.drain(..));
        self.touched.replace(touched);
    }

    fn reply(&self, ticket: Ticket, reply: Box<Reply>, touched: &mut Vec<u32>) {
        let seat = u32::try_from(ticket.0 >> 32).expect("half of 64 bits is 32 bits");
        let number = u32::try_from(ticket.0 & u64::from(u32::MAX)).expect("masked to 32 bits");
        let Some(guest) = self.guest(seat) else { return };
        let bytes = wire::reply_bytes(&reply);
        let mut client = guest.client.borrow_mut();
        // What was expected of it is counted already.
        let more = bytes.saturating_sub(client.expected_bytes());
        // What a write has replaced is nowhere else any more, and a refusal would be a lie.
        let is_read = !matches!(*reply, Reply::Written(_) | Reply::Unchanged { .. });
        if is_read && bytes > PRESSED_READ_BYTES && self.is_full(more) {
            client.on_out_of_memory(number, bytes);
        } else {
            client.on_reply(number, reply);
        }
        drop(client);
        self.count_kept(&guest);
        if !guest.listed.replace(true) {
            touched.push(seat);
        }
    }

    /// Whether memory for what clients keep is short: half of it is for answers on their way.
    pub(in crate::server) fn is_pressed(&self) -> bool {
        self.keep_more_than(self.shared.memory.budget.clients / 2, 0)
    }

    /// Whether all of it is taken once clients of this thread keep so many more bytes.
    fn is_full(&self, more: usize) -> bool {
        self.keep_more_than(self.shared.memory.budget.clients, more)
    }

    /// Whether the clients of all threads keep more than `most` bytes, those to come included.
    /// Where this thread has no more than its part, the greed of others costs it nothing, no look.
    fn keep_more_than(&self, most: usize, more: usize) -> bool {
        self.kept.get() + more > self.kept_part && self.tell_kept() + more > most
    }

    /// Says what the clients of this thread keep; returns what those of all threads do.
    pub(in crate::server) fn tell_kept(&self) -> usize {
        self.shared.memory.set_clients(self.id, self.kept.get());
        self.shared.memory.clients()
    }

    /// Brings the count of what a client keeps up to date.
    fn count_kept(&self, guest: &ClientSocket) {
        let kept = guest.client.borrow().kept_bytes();
        self.kept.set(self.kept.get() - guest.kept.replace(kept) + kept);
    }

    /// A client is about to go, and what it keeps with it.
    pub(in crate::server) fn forget_kept(&self, guest: &ClientSocket) {
        self.kept.set(self.kept.get() - guest.kept.take());
    }

    /// Seats of this thread, free ones too.
    pub(in crate::server) fn seats(&self) -> u32 {
        self.seats.borrow().count()
    }

    /// The client in a seat.
    pub(in crate::server) fn guest(&self, seat: u32) -> Option<Rc<ClientSocket>> {
        self.seats.borrow().guest(seat)
    }

    /// Bytes that may be read from a client now; 0 = it waits until memory is free.
    fn read_bytes(&self, guest: &ClientSocket) -> usize {
        let is_pressed = self.is_pressed();
        let is_held_back = is_pressed && guest.kept.get() > PRESSED_READ_BYTES;
        if is_held_back {
            guest.is_held_back.set(true);
        }
        match (is_pressed, is_held_back) {
            (false, _) => READ_BYTES,
            (true, false) => PRESSED_READ_BYTES,
            (true, true) => 0,
        }
    }

    fn settle_all(&self, now: Now, seats: impl IntoIterator<Item = u32>) {
        for seat in seats {
            let Some(guest) = self.guest(seat) else { continue };
            guest.listed.set(false);
            let before = guest.interest.get();
            self.settle(now, seat, &guest);
            if guest.interest.get() != before || guest.broken.get() {
                guest.bell.notify_one();
            }
        }
    }

    /// Lets connections go on that wait for room or for their turn.
    fn resume(&self, now: Now) {
        if self.has_room() {
            let stalled = self.stalled.take();
            self.settle_all(now, stalled);
        }
    }

    /// Moves a connection on as far as it goes, up to its socket.
    pub(in crate::server) fn settle(&self, now: Now, seat: u32, guest: &ClientSocket) {
        self.settle_rounds(now, seat, guest);
        self.count_kept(guest);
    }

    fn settle_rounds(&self, now: Now, seat: u32, guest: &ClientSocket) {
        let view = self.view.borrow();
        let facts = self.facts(now, &view, guest.connection);
        let mut client = guest.client.borrow_mut();
        let shared = &self.shared;
        if shared.tokens.is_some() {
            client.deny_for(shared.failures.denied_ms(guest.place.origin, now.mono));
        }
        client.press(self.is_pressed(), self.is_full(0));
        if client.waits_for_memory() {
            guest.is_held_back.set(true);
        }
        for round in 1.. {
            let submit = |number, request| self.submit(now.mono, seat, number, request);
            client.advance(now.mono, &facts, submit);
            let failures = client.take_failures();
            if failures > 0 {
                shared.failures.add(guest.place.origin, failures, now.mono);
            }
            if client.flush(|bytes| guest.writer.try_write(bytes)).is_err() {
                guest.broken.set(true);
                return;
            }
            if !client.can_resume() {
                break;
            }
            // Others come first: those whose requests fill the inbox, and those who wait while a
            // client reads as fast as its answers are written.
            if round == SETTLE_ROUNDS || !self.has_room() {
                if !guest.listed.replace(true) {
                    self.stalled.borrow_mut().push(seat);
                    self.shared.shards[usize::from(self.id.0)].ring();
                }
                break;
            }
        }
        guest.interest.set(client.interest());
    }

    fn facts<'a>(&'a self, now: Now, view: &'a View, connection: u64) -> Facts<'a> {
        let shared = &self.shared;
        Facts {
            now,
            view,
            config: &shared.config,
            host: &shared.host,
            port: shared.client_addr.port(),
            cluster_port: shared.cluster_addr.port(),
            started_unix_ms: shared.started_unix_ms,
            connection,
            connections: shared.guests.count(),
            shards: shared.shard_count(),
            detours: shared.metrics.detours.count(),
            debug_writes: &shared.debug_writes,
            write_seq: &shared.write_seq,
            gauges: &shared.gauges,
        }
    }

    /// Messages for other shards of this node go into their mailboxes, those for other nodes into
    /// the queues of their links, each as one letter.
    fn send(&self, messages: &mut Vec<(NodeId, Message)>) {
        if messages.is_empty() {
            return;
        }
        let shared = &self.shared;
        let me = shared.identity.node;
        let mut local: Vec<Vec<(NodeId, Message)>> = Vec::new();
        let mut remote = links::Outgoing::default();
        for (to, message) in messages.drain(..) {
            if to == me {
                local.resize_with(shared.shards.len(), Vec::new);
                local[shared.shard_of(&message)].push((me, message));
            } else {
                remote.add(to, message);
            }
        }
        for (mailbox, letters) in shared.shards.iter().zip(local) {
            if !letters.is_empty() {
                let weight = letters.len();
                mailbox.post(Mail::Messages(letters), weight);
            }
        }
        shared.peers.send(self.id, remote, &shared.metrics);
    }

    /// Gives a new connection a seat and a task.
    fn welcome(self: &Rc<Self>, stream: std::net::TcpStream, connection: u64, place: Permit) {
        let stream = match TcpStream::from_std(stream) {
            Ok(stream) => stream,
            Err(error) => {
                tracing::warn!(%error, "a client was lost while it was handed over");
                self.farewell(place);
                return;
            }
        };
        let (reader, writer) = stream.into_split();
        let (seat, first_request) = self.seats.borrow_mut().take();
        let tokens = self.shared.tokens.clone();
        let client = Client::new(self.shared.config.value_bytes_max, tokens, first_request);
        let guest = Rc::new(ClientSocket {
            connection,
            place,
            writer,
            interest: Cell::new(client.interest()),
            client: RefCell::new(client),
            watch: RefCell::new(Watch::new(self.shared.clock.mono())),
            kept: Cell::new(0),
            is_held_back: Cell::new(false),
            unheard: Unheard::default(),
            broken: Cell::new(false),
            listed: Cell::new(false),
            bell: Notify::new(),
        });
        self.seats.borrow_mut().put(seat, Rc::clone(&guest));
        let task = serve(Rc::clone(self), seat, guest, reader);
        panic::spawn(&self.shared, "a client connection", task);
    }

    fn farewell(&self, place: Permit) {
        self.shared.guests.leave(place);
        self.shared.load(self.id).fetch_sub(1, Ordering::Relaxed);
    }

    /// Reads once; `None` when the connection broke.
    async fn read(&self, reader: &mut OwnedReadHalf, guest: &ClientSocket) -> Option<()> {
        poll_fn(|context| {
            let bytes = self.read_bytes(guest);
            if bytes == 0 {
                // Its bell rings when there is room.
                return Poll::Pending;
            }
            let mut scratch = self.scratch.borrow_mut();
            let mut buffer = ReadBuf::new(&mut scratch[..bytes]);
            match Pin::new(&mut *reader).poll_read(context, &mut buffer) {
                Poll::Pending => Poll::Pending,
                Poll::Ready(Err(_)) => Poll::Ready(None),
                Poll::Ready(Ok(())) => {
                    let mut client = guest.client.borrow_mut();
                    if buffer.filled().is_empty() {
                        client.on_end();
                    } else {
                        client.on_bytes(buffer.filled());
                    }
                    Poll::Ready(Some(()))
                }
            }
        })
        .await
    }
}

/// Serves one client until it is gone.
async fn serve(shell: Rc<Shell>, seat: u32, guest: Rc<ClientSocket>, mut reader: OwnedReadHalf) {
    loop {
        let interest = guest.interest.get();
        if interest.done || guest.broken.get() {
            break;
        }
        if interest.read && guest.unheard.end(guest.writer.as_ref()).is_err() {
            break;
        }
        tokio::select! {
            biased;
            () = guest.bell.notified() => continue,
            read = shell.read(&mut reader, &guest), if interest.read => {
                if read.is_none() {
                    break;
                }
            }
            ready = guest.writer.writable(), if interest.write => {
                if ready.is_err() {
                    break;
                }
            }
        }
        shell.settle(shell.shared.clock.now(), seat, &guest);
        if shell.inbox.borrow().len() >= SOON_INPUTS {
            // The bell has rung for the first of them, so a turn follows.
            shell.turn(Worker::step_ahead);
        }
    }
    let next_request = guest.client.borrow().next_request();
    shell.forget_kept(&guest);
    shell.seats.borrow_mut().leave(seat, next_request);
    shell.farewell(guest.place);
}

impl ClientSocket {
    /// Lets bytes gather that there is nothing to do for yet.
    pub(in crate::server) fn gather(&self) {
        self.unheard.gather(self.writer.as_ref(), self.client.borrow().awaited_bytes());
    }

    /// Has what has gathered read soon. Returns whether bytes did gather.
    pub(in crate::server) fn hear(&self) -> bool {
        self.unheard.gathers() && self.unheard.end(self.writer.as_ref()).is_ok()
    }
}

/// Bytes that a waiting request keeps.
fn input_bytes(input: &Input) -> usize {
    if let Input::Client { request, .. } = input { request.op.bytes() } else { 0 }
}
