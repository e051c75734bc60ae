//! A shard thread: the event loop that connects client sockets to the shard's worker.
//!
//! Everything here runs on one thread and one runtime, without locks. Connections put requests into
//! the inbox. A turn runs when a few dozen are queued or when every connection has been read. Its
//! output is delivered in order: first the batch to the WAL thread, because the disk is the
//! critical path, then messages, then replies. Replies are written immediately, with one system
//! call per connection.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::mem;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use peerage_core::api::Request;
use peerage_core::causality::NodeId;
use peerage_core::cluster::{RefusedRequests, RoundTrips, View};
use peerage_core::hash::PartitionId;
use peerage_core::limits::{INBOX_BYTES_MAX, INBOX_INPUTS_MAX, TURN_INPUTS_MAX};
use peerage_core::redis::pubsub::Publishing;
use peerage_core::shard::{
    Direct, Divergence, HintsHeld, Input, Message, Resource, ShardId, Ticket,
};
use peerage_core::store::{DiskDone, OtherShards, ReadId, ReadRequest, WalNotification};
use peerage_core::time::{ClockCheck, ClockRange, Mono, Now};
use peerage_core::turn::{Turn, Worker, WorkerLimits};
use peerage_core::wire::stats::RequestCounters;
use peerage_core::wire::{self, Discovery, Facts, SentinelWatch, Throttle};
use tokio::sync::mpsc;
use tokio::task::{LocalSet, yield_now};

use super::control::ControlMail;
use super::handoff::{Handoffs, Replies, Source, prefetch_requests};
use super::inline_fsync::{Conditions, InlineFsync};
use super::local::{LocalRequests, ReplySender};
use super::parts::{self, PARTS_SLOT, Parts};
use super::readers::bytes_of;
use crate::client::Client;
use crate::client::admission::Permit;
use crate::client::large_writes::WaitQueue;
use crate::client::pushes::{Push, Pushes};
use crate::client::reaper::sweep;
use crate::client::slab::Slab;
use crate::client::socket::{ClientSocket, READ_BYTES, drain};
use crate::client::subscribers::NewSubscriptions;
use crate::client::survey::Survey;
use crate::data_dir::files::DiskResult;
use crate::os::sched;
use crate::peer::links;
use crate::peer::links::LinkSocket as LinkSeat;
use crate::pool::Published;
use crate::shared::{Shared, Stage};
use crate::{health, panic};

/// A shard's figures of the other shards are off by at most 1/`GRAIN_SHARE` of the stores' budget.
const GRAIN_SHARE: usize = 256;

/// A message from another thread to a shard thread.
#[derive(Debug)]
pub(crate) enum Mail {
    /// Messages from other shards, local or remote.
    Messages(Vec<Input>),
    /// Client requests that another shard has handed off, and the view that it had.
    Requests(Arc<View>, Vec<Input>),
    /// The replies to requests that this shard has handed off.
    Replies(Replies),
    /// A notification from the WAL.
    Logged(WalNotification),
    /// A reader fetched a record.
    Fetched(ReadId, DiskResult),
    /// The control plane published a view.
    View(Arc<View>),
    /// The control plane has compared clocks.
    Clock(ClockCheck),
    /// The clocks of the other members.
    ClockRange(ClockRange),
    /// The round-trip times to other sites.
    RoundTrips(RoundTrips),
    /// A member has rebuilt after a rollback that was found too late.
    RecheckContents,
    /// See [`Input::Sick`].
    Sick(BTreeSet<NodeId>),
    /// The members whose disk or memory is full.
    Full(BTreeMap<NodeId, Resource>),
    /// The node has formed its cluster by mistake.
    Refuse(RefusedRequests),
    /// The settings were reloaded.
    Limits(WorkerLimits),
    /// The node is stopping. The shard drops the sender once it has handed its logs over.
    Stop(mpsc::Sender<()>),
    /// A peer's partition digests.
    Digests(NodeId, Arc<[(PartitionId, u64)]>),
    /// A client connected.
    Client { stream: std::net::TcpStream, connection: u64, permit: Permit },
    /// A client asks about the connections of the node.
    Survey(Arc<Survey>),
    /// Something for a connection that tracks keys or monitors commands.
    Push(wire::ClientAddress, Box<Push>),
    /// The clients of these blocked requests do not wait any longer. Any shard may hold them.
    EndWaits(Vec<Ticket>),
    /// A request of an HTTP client.
    Local(Box<Request>, ReplySender),
    /// Messages that were published up to this time have not reached this node.
    MessagesMissed(Mono),
    /// A data link to another node is to be served here.
    Link(LinkSeat),
}

/// The thread's I/O state, which is everything except the worker.
pub(crate) struct Shell {
    pub(crate) shared: Arc<Shared>,
    pub(crate) id: ShardId,
    shard_state: RefCell<ShardState>,
    pub(crate) view: RefCell<Arc<View>>,
    pub(crate) inbox: RefCell<VecDeque<Input>>,
    inbox_bytes: Cell<usize>,
    pub(crate) slots: RefCell<Slab>,
    /// Connections that can make progress, and are waiting for inbox space or have yielded.
    pub(crate) stalled: RefCell<Vec<u32>>,
    /// Connections with replies from this turn; kept to reuse the allocation.
    touched: RefCell<Vec<u32>>,
    /// See [`Mail::EndWaits`]. They are passed on after the turn's step, which starts the requests.
    ended_waits: RefCell<BTreeSet<Ticket>>,
    pub(crate) subscriptions: RefCell<NewSubscriptions>,
    pub(crate) pushes: Pushes,
    pub(crate) sentinel: RefCell<SentinelWatch>,
    pub(crate) scratch: RefCell<Box<[u8]>>,
    /// The memory held by this thread's clients. `kept_part` is the thread's share of the pressure
    /// threshold, which is half of the node's client budget.
    pub(crate) kept: Rc<Cell<usize>>,
    pub(crate) kept_part: Cell<usize>,
    holdings: Published,
    pub(crate) line: WaitQueue,
    pub(crate) throttle: RefCell<Throttle>,
    /// The permits of started requests that have no connection here, by slot and number.
    pub(crate) detached_permits: RefCell<BTreeMap<(u32, u32), wire::Permit>>,
    /// Whether this shard is counted among those whose evictions do not keep up.
    is_outpaced: Cell<bool>,
    inline_fsync: InlineFsync,
    /// See [`Mail::Stop`].
    stopping: RefCell<Option<mpsc::Sender<()>>>,
    pub(crate) local: RefCell<LocalRequests>,
    pub(crate) handoffs: Handoffs,
    pub(super) parts: Parts,
    /// The commands that this thread has answered.
    pub(crate) requests: Arc<RequestCounters>,
}

/// The thread's worker, its reusable buffers, and the gauges last published.
struct ShardState {
    worker: Worker,
    mails: Vec<Mail>,
    taken: VecDeque<Input>,
    turn: Turn,
    divergence: Divergence,
    hints: HintsHeld,
}

/// When the next turn is due.
pub(crate) enum Due {
    Now,
    /// At this deadline, if any, or when a message arrives.
    At(Option<Mono>),
}

/// Runs one shard until the node ends. Blocks.
pub(crate) fn run(shared: &Arc<Shared>, id: ShardId, worker: Worker) -> io::Result<()> {
    sched::shorten();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let shell = Rc::new(Shell {
        shared: Arc::clone(shared),
        id,
        shard_state: RefCell::new(ShardState::new(worker)),
        view: RefCell::new(shared.view.borrow().clone()),
        inbox: RefCell::default(),
        inbox_bytes: Cell::new(0),
        slots: RefCell::default(),
        stalled: RefCell::default(),
        touched: RefCell::default(),
        ended_waits: RefCell::default(),
        subscriptions: RefCell::default(),
        pushes: Pushes::default(),
        sentinel: RefCell::default(),
        scratch: RefCell::new(vec![0; READ_BYTES].into()),
        kept: Rc::default(),
        kept_part: Cell::new(shared.memory.pressure_part()),
        holdings: Published::default(),
        line: WaitQueue::default(),
        throttle: RefCell::new(Throttle::new(shared.shards.len())),
        detached_permits: RefCell::default(),
        is_outpaced: Cell::new(false),
        inline_fsync: InlineFsync::default(),
        stopping: RefCell::default(),
        local: RefCell::default(),
        handoffs: Handoffs::new(shared.shards.len()),
        parts: Parts::new(shared.shards.len()),
        requests: shared.stats.gauges.add_request_counters(),
    });
    let ended = Arc::clone(shared);
    LocalSet::new().block_on(&runtime, async {
        // Spawn separate tasks: this future is polled whenever any task of the thread is.
        panic::spawn(&ended, "the shard drain task", drain(Rc::clone(&shell)));
        panic::spawn(&ended, "the connection reaper", sweep(Rc::clone(&shell)));
        panic::spawn(&ended, "pausing", super::pause::obey(Arc::clone(&ended)));
        panic::spawn(&ended, "split pipelines", parts::serve(Rc::clone(&shell)));
        panic::spawn(&ended, "a shard", work(shell));
        ended.stage_reached(Stage::Ended).await;
    });
    Ok(())
}

/// The event loop: runs a turn whenever there is work.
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
            () = mailbox.woken() => {}
            () = &mut timer, if deadline.is_some() => {}
        }
    }
}

impl ShardState {
    fn new(worker: Worker) -> Self {
        Self {
            worker,
            mails: Vec::new(),
            taken: VecDeque::new(),
            turn: Turn::default(),
            divergence: Divergence::default(),
            hints: HintsHeld::default(),
        }
    }
}

impl Shell {
    /// Runs one turn of the worker on the queued inputs, and delivers its output.
    pub(crate) fn turn(
        self: &Rc<Self>,
        step: impl FnOnce(&mut Worker, Now, &mut VecDeque<Input>, &mut Turn),
    ) -> Due {
        let ShardState { worker, mails, taken, turn, divergence, hints } =
            &mut *self.shard_state.borrow_mut();
        let shared = &self.shared;
        // Backpressure: with a full inbox, messages stay in the mailbox, which blocks heavy
        // senders.
        if self.has_room() {
            shared.shards[usize::from(self.id.0)].take(mails);
        }
        for mail in mails.drain(..) {
            self.open(mail, worker, turn);
        }
        self.take_inputs(taken);
        shared.stats.metrics.turns.increment();
        shared.stats.metrics.inputs.add(taken.len() as u64);
        let now = shared.clock.now();
        let evicted = worker.evicted();
        self.share_budget(worker, true);
        self.pass_subscriptions(worker);
        self.pass_interests(worker);
        step(worker, now, taken, turn);
        if let Some(all) = worker.shard_mut().take_invalidations() {
            self.invalidate(all, &mut self.touched.borrow_mut());
        }
        if !self.ended_waits.borrow().is_empty() {
            worker.end_waits(&self.ended_waits.take());
        }
        if worker.evicted() > evicted {
            shared.stats.gauges.add_evicted_keys(worker.evicted() - evicted);
        }
        shared.stats.shards[usize::from(self.id.0)].publish(worker);
        shared.stats.metrics.detours.add(worker.take_non_replica_requests());
        self.publish_health(now.mono, worker);
        if worker.divergence() != *divergence {
            *divergence = worker.divergence();
            shared.set_divergence(self.id, *divergence);
        }
        if let Some(lags) = worker.take_site_lags() {
            shared.stats.gauges.set_site_lags(self.id, lags);
        }
        if let Some(now) = worker.take_hint_update() {
            shared.stats.gauges.change_hints(mem::replace(hints, now), now);
        }
        if let Some(report) = worker.take_report() {
            shared.control.post(ControlMail::Report(report), 0);
        }
        self.feed_index(worker);
        if let Some(replication) = worker.take_replication_update() {
            shared.set_replication(replication);
        }
        shared.shards[usize::from(self.id.0)].pause_until(worker.pauses_links_until());
        self.review_congestion(worker);
        let published = self.deliver_messages(worker, &mut self.touched.borrow_mut());
        // The latency that the throttle measures includes this step.
        let now = if self.throttle.borrow().in_flight() > 0 { shared.clock.now() } else { now };
        self.deliver(now, turn, &published);
        self.stopping.borrow_mut().take_if(|_| worker.is_ready_to_stop());
        self.fetch(worker, &mut turn.reads);
        self.resume(now);
        self.give_turns(now);
        if worker.has_work() || self.has_work() {
            return Due::Now;
        }
        let deadlines = worker.deadline().into_iter().chain(self.handoffs.deadline());
        Due::At(deadlines.chain(self.throttle.borrow().deadline()).min())
    }

    /// Holds back heavy writers while a link or the evictions of any shard are behind.
    fn review_congestion(&self, worker: &Worker) {
        let (count, is_outpaced) =
            (&self.shared.memory.outpaced_shards, worker.is_eviction_outpaced());
        let outpaced = match (self.is_outpaced.replace(is_outpaced), is_outpaced) {
            (false, true) => count.fetch_add(1, Ordering::Relaxed) + 1,
            (true, false) => count.fetch_sub(1, Ordering::Relaxed) - 1,
            (false, false) | (true, true) => count.load(Ordering::Relaxed),
        };
        self.throttle.borrow_mut().set_congested(outpaced > 0 || self.shared.peers.is_backed_up());
    }

    /// Publishes the status of the shard's replicas. Call it between turns.
    pub(crate) fn review_status(&self) {
        let (shared, now) = (&self.shared, self.shared.clock.now());
        let worker = &mut self.shard_state.borrow_mut().worker;
        let status = worker.review(now);
        self.share_budget(worker, false);
        self.publish_health(now.mono, worker);
        shared.health.set_status(self.id, &status);
        health::publish_flushes(shared, self.id, &status);
        if status.has_data && !shared.health.has_data.swap(true, Ordering::Relaxed) {
            shared.control.post(ControlMail::HasData, 0);
        }
        if status.has_database_0 {
            Discovery::of(&shared.stats.gauges).own.leader = status.database_0_leader;
        }
        if worker.deadline().is_some_and(|due| due <= now.mono) {
            shared.shards[usize::from(self.id.0)].ring();
        }
    }

    /// Runs before the turn's replies leave, so STATUS explains a refusal as soon as it is sent.
    fn publish_health(&self, now: Mono, worker: &mut Worker) {
        let shared = &self.shared;
        worker.set_log_memory(shared.memory.wal.load(Ordering::Relaxed) / shared.shards.len());
        let displacing = shared.memory.links.bytes() + shared.memory.parts.displacing_bytes();
        worker.set_link_memory(displacing / shared.shards.len());
        self.share_budget(worker, true);
        shared.memory.set_store(self.id, worker.memory_bytes());
        shared.memory.parts.set_table(self.id, worker.table_bytes());
        shared.memory.set_clients(self.id, self.kept.get());
        shared.health.on_alive(self.id, now);
        if shared.health.set_memory(self.id, worker.memory_fill()) {
            health::review(shared);
        }
    }

    /// Exchanges holdings with the other shards. With `is_rough`, small changes stay unpublished.
    fn share_budget(&self, worker: &mut Worker, is_rough: bool) {
        let (memory, shards) = (&self.shared.memory, self.shared.shards.len());
        if shards > 1 {
            let grain = if is_rough { memory.budget().stores / GRAIN_SHARE / shards } else { 0 };
            let held = memory.pool.exchange(&self.holdings, worker.holdings(), grain);
            worker.set_other_shards(OtherShards { count: shards - 1, held });
        }
    }

    /// Runs before the turn's replies leave, so a search finds every acknowledged write queued.
    fn feed_index(&self, worker: &mut Worker) {
        let shared = &self.shared;
        shared.index.push(worker.take_index_jobs());
        worker.set_index_memory(shared.index.memory_bytes() / shared.shards.len());
        for (definition, left_ms) in worker.take_index_changes() {
            shared.control.post(ControlMail::IndexChange(definition, left_ms), 0);
        }
    }

    fn open(self: &Rc<Self>, mail: Mail, worker: &mut Worker, turn: &mut Turn) {
        match mail {
            Mail::Messages(messages) => self.inbox.borrow_mut().extend(messages),
            Mail::Requests(view, requests) => {
                // The client may rely on a layout that is still on its way here, for example after
                // it created a bucket. It is the next one to come, so no view is skipped.
                let epoch = |view: &View| view.layout.as_ref().map(|layout| layout.epoch);
                if epoch(&view) > epoch(&self.view.borrow()) {
                    self.open(Mail::View(view), worker, turn);
                }
                prefetch_requests(&requests);
                let more: usize = requests.iter().map(input_bytes).sum();
                self.inbox_bytes.update(|bytes| bytes + more);
                self.inbox.borrow_mut().extend(requests);
            }
            Mail::Replies(mut replies) => {
                self.on_handed_back(&replies);
                turn.replies.append(&mut replies);
            }
            Mail::Logged(note) => worker.on_notification(note),
            Mail::Fetched(id, result) => {
                self.shared.readers.taken(self.id, bytes_of(&result));
                worker.on_read(id, result);
            }
            Mail::View(view) => {
                // A client may have been told of a master that no sweep has seen.
                self.publish_sentinel_news();
                *self.view.borrow_mut() = Arc::clone(&view);
                self.inbox.borrow_mut().push_back(Input::View(view));
                self.resume_held();
            }
            Mail::Clock(check) => worker.set_clock_check(check),
            Mail::ClockRange(range) => worker.report_clocks(range),
            Mail::RoundTrips(round_trips) => worker.set_round_trips(round_trips),
            Mail::Sick(nodes) => self.inbox.borrow_mut().push_back(Input::Sick(nodes)),
            Mail::RecheckContents => worker.recheck_contents(self.shared.clock.mono()),
            Mail::Full(nodes) => worker.set_full_members(nodes),
            Mail::Refuse(requests) => worker.refuse(requests),
            Mail::Limits(limits) => {
                worker.set_limits(limits);
                self.kept_part.set(self.shared.memory.pressure_part());
            }
            Mail::Stop(waiting) => {
                worker.begin_stop();
                self.stopping.replace(Some(waiting));
            }
            Mail::Digests(node, digests) => {
                self.inbox.borrow_mut().push_back(Input::Digests { node, digests });
            }
            Mail::Client { stream, connection, permit } => {
                self.accept(stream, connection, permit);
            }
            Mail::Survey(survey) => self.on_survey(&survey),
            Mail::Push(to, push) => self.on_push(to, *push, &mut self.touched.borrow_mut()),
            Mail::EndWaits(tickets) => self.ended_waits.borrow_mut().extend(tickets),
            Mail::Local(request, sender) => {
                let now = self.shared.clock.mono();
                if !request.op.is_write() {
                    self.inline_fsync.on_read(now);
                }
                self.on_local(now, request, sender);
            }
            Mail::MessagesMissed(at) => self.on_messages_missed(worker, at),
            Mail::Link(slot) => {
                let shared = Arc::clone(&self.shared);
                panic::spawn(&self.shared, "a data link", links::serve(shared, slot));
            }
        }
    }

    /// Moves the inputs of one turn out of the inbox.
    fn take_inputs(&self, taken: &mut VecDeque<Input>) {
        let mut inbox = self.inbox.borrow_mut();
        if inbox.len() <= TURN_INPUTS_MAX {
            // The common case: swap the whole queue instead of moving each input.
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

    pub(crate) fn has_room(&self) -> bool {
        self.inbox.borrow().len() < INBOX_INPUTS_MAX && self.inbox_bytes.get() < INBOX_BYTES_MAX
    }

    /// Call it between turns.
    pub(super) fn worker(&self) -> RefMut<'_, Worker> {
        RefMut::map(self.shard_state.borrow_mut(), |state| &mut state.worker)
    }

    /// Lets a connection use the worker directly, unless a turn is running.
    pub(crate) fn serve_directly(&self, client: &mut Client, slot: u32, facts: &Facts<'_>) {
        let Ok(mut state) = self.shard_state.try_borrow_mut() else { return };
        let started = client.serve_directly(&mut state.worker, facts, self.parts.has_room());
        if !started.parts.is_empty() {
            self.send_parts(slot, facts.connection, started.parts);
        }
        if started.has_read {
            self.inline_fsync.on_read(facts.now.mono);
        }
        if let Some(number) = started.writes {
            state.worker.acknowledge(facts.now, Source { shard: self.id, slot, number }.ticket());
            self.shared.shards[usize::from(self.id.0)].ring();
        }
    }

    /// Puts a request into the inbox, or hands it off; returns whether there is room for another.
    pub(crate) fn submit(
        &self,
        now: Mono,
        (socket, slot): (&ClientSocket, u32),
        number: u32,
        request: Box<Request>,
    ) -> bool {
        if !request.op.is_write() {
            self.inline_fsync.on_read(now);
        }
        let owner = self.other_owner(&request);
        let input =
            Input::Client { ticket: Source { shard: self.id, slot, number }.ticket(), request };
        if let Some(owner) = owner {
            socket.handed_off.update(|count| count + 1);
            if self.handoffs.add_request(owner, input) {
                self.shared.shards[usize::from(self.id.0)].ring();
            }
        } else {
            self.enqueue(input);
        }
        self.has_room()
    }

    /// Makes a turn follow, unless one is running.
    pub(crate) fn request_turn(&self) {
        if self.shard_state.try_borrow().is_ok() {
            self.shared.shards[usize::from(self.id.0)].ring();
        }
    }

    #[inline]
    pub(crate) fn enqueue(&self, input: Input) {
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
    }

    /// Serves reads from the page cache directly, and sends the rest to the reader threads.
    fn fetch(&self, worker: &mut Worker, reads: &mut Vec<ReadRequest>) {
        for read in reads.drain(..) {
            match self.shared.readers.read_now(&read) {
                Some(bytes) => {
                    self.shared.stats.metrics.cold_reads.increment();
                    worker.on_read(read.id, Ok(DiskDone::Bytes(bytes)));
                }
                None => self.shared.readers.read(self.id, read, worker.is_bulk_read(read.id)),
            }
        }
    }

    /// Delivers a turn's output.
    fn deliver(&self, now: Now, turn: &mut Turn, published: &Publishing) {
        if let Some(batch) = turn.batch.take() {
            let others = self.shared.shards.len() - 1 + self.view.borrow().members.len();
            let (bytes, sync_us) = (batch.bytes(), self.shared.wal.sync_us());
            let may_sync =
                self.inline_fsync.allows(now.mono, Conditions { others, bytes, sync_us });
            self.shared.wal.put(&self.shared, self.id, batch, may_sync);
        }
        self.send(&mut turn.messages, published);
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
        let metrics = &self.shared.stats.shards[usize::from(self.id.0)];
        for (ticket, reply) in turn.replies.drain(..) {
            match Source::of(ticket) {
                Source { slot: PARTS_SLOT, number, .. } => {
                    metrics.on_reply(&reply);
                    self.on_parts_synced(number, &reply, &mut touched);
                }
                source if source.shard == self.id => {
                    metrics.on_reply(&reply);
                    self.reply(now.mono, source, reply, &mut touched);
                }
                source => self.handoffs.add_reply(source.shard, ticket, reply),
            }
        }
        self.hand_off();
        self.gather_replies(now.mono, &mut touched);
        self.settle_all(now, touched.drain(..));
        self.touched.replace(touched);
    }

    /// Sends messages to the mailboxes of local shards and the link queues of peers, in one batch
    /// per destination.
    fn send(&self, messages: &mut Vec<(NodeId, Message)>, published: &Publishing) {
        if messages.is_empty() && published.count == 0 {
            return;
        }
        let shared = &self.shared;
        let me = shared.identity.node;
        let mut local: Vec<Vec<Input>> = Vec::new();
        let mut remote = links::Outgoing::new(published.count > 0);
        for (to, message) in messages.drain(..) {
            if to == me {
                local.resize_with(shared.shards.len(), Vec::new);
                local[shared.shard_of(&message)].push(Input::Peer { from: me, message });
            } else {
                remote.add(to, message);
            }
        }
        for (mailbox, mails) in shared.shards.iter().zip(local) {
            if !mails.is_empty() {
                let weight = mails.len();
                mailbox.post(Mail::Messages(mails), weight);
            }
        }
        shared.peers.send(shared, self.id, remote, published);
    }
}

/// The memory held by a queued request, in bytes.
fn input_bytes(input: &Input) -> usize {
    if let Input::Client { request, .. } = input { request.op.bytes() } else { 0 }
}
