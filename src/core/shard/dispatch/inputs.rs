//! Routes each input to the features that it concerns, and lends them the features that they need.
//!
//! The order of the calls is part of a shard's behaviour: it decides the order of its messages and
//! of its random draws.

use std::collections::VecDeque;

use super::disk_queue::{DiskQueue, Write};
use super::observers::Observers;
use crate::api::{Request, Variation};
use crate::causality::NodeId;
use crate::cluster::{Layout, RollbackStatus, View};
use crate::hash::Token;
use crate::marks::sometimes;
use crate::ordering::OrderBy;
use crate::shard::calls::{Context, Event, Queue, Reader, Waiting, parked, refuse_message};
use crate::shard::consensus::Consensus;
use crate::shard::features::admin::verify_keys::listing;
use crate::shard::features::admin::{explain, verify_clocks};
use crate::shard::features::eviction::uses;
use crate::shard::features::flush::UnfinishedFlushes;
use crate::shard::features::freshness::{self, Reporter, Rounds};
use crate::shard::features::search::feed;
use crate::shard::features::{
    Bootstrap, Evictor, Redis, changes, conversion, notifications, search,
};
use crate::shard::protocol::consensus::Envelope;
use crate::shard::protocol::{CallId, Input, Message, Nack, Relay, Ticket};
use crate::shard::replica::Forwards;
use crate::shard::replication::batch::locks::Address;
use crate::shard::replication::batch::replay;
use crate::shard::replication::content_check::compare;
use crate::shard::replication::convergent::chunks::serving;
use crate::shard::replication::dedup::{old_ids, outcome};
use crate::shard::replication::read::count;
use crate::shard::replication::ring::fence;
use crate::shard::replication::{
    AntiEntropy, BatchLocks, ContentCheck, Hints, Ownership, Pages, Ring, SharedReads, Sweeper,
    batch, cut, expiry, holds, ownership, relay, serve,
};

/// The features of a shard that have state of their own. Only the router sees all of them.
#[derive(Debug)]
pub(crate) struct Features {
    pub(crate) bootstrap: Bootstrap,
    pub(crate) ownership: Ownership,
    pub(crate) disk_queue: DiskQueue,
    pub(crate) forwards: Forwards,
    pub(crate) locks: BatchLocks,
    pub(crate) pages: Pages,
    pub(crate) reads: SharedReads,
    pub(crate) anti_entropy: AntiEntropy,
    pub(crate) content_check: ContentCheck,
    pub(crate) hints: Hints,
    pub(crate) ring: Ring,
    pub(crate) consensus: Consensus,
    pub(crate) redis: Redis,
    pub(crate) evictor: Evictor,
    pub(crate) flushes: UnfinishedFlushes,
    pub(crate) sweeper: Sweeper,
    pub(crate) observers: Observers,
    pub(crate) rounds: Rounds,
    pub(crate) reporter: Reporter,
}

impl Features {
    /// Routes one input. `before` is the view that an [`Input::View`] has replaced.
    pub(crate) fn on_input(&mut self, cx: &mut Context<'_>, input: Input, before: Option<&View>) {
        match input {
            Input::Tick => self.on_tick(cx),
            Input::Client { ticket, request } => self.on_request(cx, ticket, request),
            Input::Peer { from, message } => match self.disk_queue.delays_message(cx, &message) {
                Some(cost) => self.disk_queue.push(cx.now.mono, Write::Peer(from, message), cost),
                None => self.on_peer(cx, from, message),
            },
            Input::Fetched { token } => self.on_fetched(cx, token),
            Input::Durable { upto } => cx.loopback.on_durable(upto),
            Input::View(view) => self.on_view(cx, before, &view),
            Input::Digests { node, digests } => self.anti_entropy.on_digests(cx, node, &digests),
            Input::Sick(_) => {}
        }
        self.finish_step(cx);
    }

    /// Routes the reads of clients at the front of `inputs`.
    pub(crate) fn on_client_reads(&mut self, cx: &mut Context<'_>, inputs: &mut VecDeque<Input>) {
        while inputs.front().is_some_and(Input::is_client_read)
            && let Some(Input::Client { ticket, request }) = inputs.pop_front()
        {
            self.on_request(cx, ticket, request);
            self.run_loopback(cx);
        }
        self.finish_step(cx);
    }

    #[inline(always)]
    fn on_request(&mut self, cx: &mut Context<'_>, ticket: Ticket, mut request: Box<Request>) {
        request.left_ms = request.initial_timeout_ms(cx.latency.round_trips.longest_ms());
        if let Some(cost) = self.disk_queue.delays_request(cx, &request) {
            self.disk_queue.push(cx.now.mono, Write::Client(ticket, request), cost);
        } else if let Some(request) = self.evictor.admit(cx, ticket, request) {
            self.on_client(cx, ticket, request);
        }
    }

    /// Routes the consensus messages at the front of `inputs`.
    pub(crate) fn on_consensus_inputs(
        &mut self,
        cx: &mut Context<'_>,
        inputs: &mut VecDeque<Input>,
    ) {
        let own_epoch = cx.view.ring_epoch();
        while let Some(Input::Peer { from, message }) =
            inputs.pop_front_if(|input| input.is_consensus_message())
            && let Some((epoch, envelope)) = message.into_consensus()
        {
            if epoch == own_epoch {
                self.on_consensus(cx, from, envelope);
            } else {
                self.on_peer(cx, from, Message::Consensus(envelope).fenced(epoch));
            }
        }
        self.finish_step(cx);
    }

    /// Does what the inputs of a step have queued.
    #[inline]
    fn finish_step(&mut self, cx: &mut Context<'_>) {
        self.run_loopback(cx);
        if !self.disk_queue.is_empty() {
            self.run_disk_queue(cx);
        }
        self.run_evictor(cx);
        self.repair_found_corruption(cx);
        self.sweeper.take_news(cx);
        self.observers.catch_up(cx);
    }

    /// Runs a slice of the range reads, and then the consensus logs.
    pub(crate) fn work(&mut self, cx: &mut Context<'_>, units: u32) {
        self.reads.work(cx);
        self.pages.work(cx, units);
        self.run_loopback(cx);
        if std::mem::take(&mut cx.queues.has_revealed) {
            self.consensus.on_fetched();
        }
        self.run_consensus(cx);
        if std::mem::take(&mut cx.partitions.has_unlocked) {
            self.consensus.watch_locked(cx);
            self.release_held(cx);
        }
        self.run_evictor(cx);
        if self.rounds.has_work() {
            self.rounds.work(cx);
        }
        self.observers.with(cx, |cx, observers| {
            self.reporter.work(cx, &observers.journal);
            notifications::run(cx, &mut observers.notifier, &mut self.redis);
        });
        self.consensus.client.start_submitted(cx);
        self.run_loopback(cx);
        self.sweeper.take_news(cx);
        self.observers.catch_up(cx);
    }

    /// Lets requests go on that have waited for the locks of transactions.
    fn release_held(&mut self, cx: &mut Context<'_>) {
        for (from, read) in holds::release(cx) {
            self.on_message(cx, from, read);
        }
    }

    /// Serves a quorum read that waits for no vote, unless its keys are locked.
    fn on_settled(&mut self, cx: &mut Context<'_>, from: NodeId, read: Message) {
        if let Some(read) = holds::unless_locked(cx, from, read) {
            self.on_message(cx, from, read);
        }
    }

    /// Lets writes go on that have waited for the disk.
    #[cold]
    fn run_disk_queue(&mut self, cx: &mut Context<'_>) {
        loop {
            let write = self.disk_queue.pop(cx);
            cx.health.is_disk_queue_full = self.disk_queue.is_full(cx);
            let Some(write) = write else { return };
            match write {
                Write::Client(ticket, request) => {
                    if let Some(request) = self.evictor.admit(cx, ticket, request) {
                        self.on_client(cx, ticket, request);
                    }
                }
                Write::Peer(from, message) => self.on_peer(cx, from, message),
            }
            self.run_loopback(cx);
        }
    }

    /// Lets writes go on that have waited for evictions, and starts further evictions.
    #[inline(always)]
    fn run_evictor(&mut self, cx: &mut Context<'_>) {
        if self.evictor.is_off(cx.view) {
            return;
        }
        while let Some((ticket, request)) = self.evictor.release(cx) {
            self.on_client(cx, ticket, request);
        }
        self.run_loopback(cx);
        self.evictor.run(cx, &self.consensus);
        self.run_loopback(cx);
    }

    /// Schedules the repair of newly found corruption, even if no client reads those keys.
    fn repair_found_corruption(&mut self, cx: &mut Context<'_>) {
        for token in cx.table.take_damaged() {
            self.consensus.on_corruption(cx, token);
            cx.repairs.add_corrupt(cx.now.mono, token, None);
        }
    }

    /// `benches/counts.py` leaves this function out by its name.
    #[inline(never)]
    fn on_tick(&mut self, cx: &mut Context<'_>) {
        let now = cx.now.mono;
        while let Some(waiting) = cx.queues.take_due(now) {
            sometimes!("a parked input timed out");
            if let Waiting::Part { batch } = waiting {
                self.locks.refuse_part(cx, batch, Nack::Expired);
            } else {
                parked::refuse_waiting(cx, waiting, Nack::Expired);
            }
        }
        while let Some((id, operation)) = cx.operations.take_due(cx.now.mono) {
            self.resume(cx, id, operation, Event::Timer);
            self.consensus.client.start_submitted(cx);
        }
        self.reads.review(cx);
        cut::replica::on_timer(cx);
        self.bootstrap.on_timer(cx);
        expiry::on_timer(cx);
        self.evictor.wake_if_short(cx);
        self.sweeper.on_timer(cx);
        self.observers.with(cx, |cx, observers| {
            notifications::run(cx, &mut observers.notifier, &mut self.redis);
        });
        self.consensus.client.start_submitted(cx);
        self.anti_entropy.on_timer(cx, &self.ring);
        self.content_check.on_timer(cx);
        self.hints.on_timer(cx);
        self.observers.with(cx, |cx, observers| feed::on_timer(cx, &mut observers.feed));
        self.observers.with(cx, |cx, observers| changes::on_timer(cx, &mut observers.journal));
        self.rounds.work(cx);
        self.on_ring_timer(cx);
        if holds::on_timer(cx) {
            self.release_held(cx);
        }
        self.consensus.on_timer(cx);
    }

    fn on_peer(&mut self, cx: &mut Context<'_>, from: NodeId, message: Message) {
        let Some(message) = self.ring.pass_fence(cx, from, message) else { return };
        if let Message::Forward { call, .. } | Message::Broadcast { call, .. } = &message
            && !self.forwards.is_news(from, *call)
        {
            sometimes!("a repeated forward was ignored");
            return;
        }
        self.on_message(cx, from, message);
        self.consensus.client.start_submitted(cx);
    }

    /// Dispatches a new or previously parked message to its handler.
    #[expect(clippy::too_many_lines, reason = "it is one table")]
    fn on_message(&mut self, cx: &mut Context<'_>, from: NodeId, message: Message) {
        if message.left_ms() == Some(0) {
            return refuse_message(cx, from, &message, Nack::Expired);
        }
        match message {
            Message::Forward { call, partition, request }
                if request.variation == Some(Variation::Deferred) =>
            {
                self.hints.on_deferred(cx, (from, call), partition, request);
            }
            Message::Forward { call, partition, request } => {
                Self::on_forward(cx, from, call, partition, request);
            }
            Message::Broadcast { call, request, .. } => self.on_broadcast(cx, from, call, &request),
            Message::Replicate { .. } => serve::on_replicate(cx, from, message),
            Message::Read { .. } => serve::on_read(cx, from, message),
            Message::ForwardReply { call, reply }
                if self.evictor.awaits(call) && cx.view.is_me(from) =>
            {
                self.evictor.on_reply(cx.now.mono, call, &reply);
            }
            Message::ForwardReply { call, .. }
            | Message::ReplicateAck { call, .. }
            | Message::ReadReply { call, .. }
            | Message::PageReply { call, .. }
            | Message::CountReply { call, .. }
            | Message::ExplainReply { call, .. }
            | Message::VerifyReply { call, .. }
            | Message::OutcomeReply { call, .. }
            | Message::Held { call, .. }
            | Message::Applied { call, .. } => self.on_answer(cx, from, call, message),
            Message::ReplicateBatch { call, left_ms, items, is_tentative, .. } => {
                batch::on_replicate(cx, (from, call), left_ms, items, is_tentative);
            }
            Message::Hold { call, partition, batch, work } => {
                self.locks.on_hold(cx, from, Address { call, partition, batch }, work);
            }
            Message::Apply { call, batch, parts, .. } => {
                self.locks.on_apply(cx, from, call, batch, parts);
            }
            Message::Release { batch, verdict, .. } => {
                self.locks.on_release(cx, from, batch, verdict);
            }
            Message::Consensus(envelope) => self.on_consensus(cx, from, envelope),
            Message::Page { .. } => self.pages.begin(cx, from, message, false),
            Message::Count { call, partition, bucket } => {
                count::on_count(cx, from, call, partition, bucket);
            }
            Message::Outcome { .. } => outcome::on_outcome(cx, from, message),
            Message::Explain { .. } => explain::on_explain(cx, from, message),
            Message::Verify { call, partition } => {
                verify_clocks::on_verify(cx, &self.anti_entropy, from, call, partition);
            }
            Message::ClockSummary { partition, clock, wants_answer } => {
                let clock = clock.as_ref();
                if let Some(clock) = clock {
                    self.ring.on_replica_clock(cx, from, partition, clock);
                }
                self.anti_entropy.on_clock_summary(cx, from, partition, clock, wants_answer);
            }
            ref answer if let Some(call) = answered_call(answer) => {
                self.on_answer(cx, from, call, message);
            }
            Message::Confirm(message) => self.reads.on_message(cx, from, *message),
            Message::Settled(message) => {
                if let Some(message) = self.consensus.unless_in_doubt(cx, from, *message) {
                    self.on_settled(cx, from, message);
                }
            }
            Message::Chunks(request) => serving::on_request(cx, from, request),
            Message::Listing(message) => self.pages.begin_listing(cx, from, *message),
            Message::Content(message) => compare::on_request(cx, from, &message),
            Message::Survey(survey) => {
                let has_batch = self.locks.len() > 0;
                serve::survey::on_message(cx, &mut self.anti_entropy, from, *survey, has_batch);
            }
            Message::Tracking(message) => {
                self.redis.tracking.get_or_insert_default().on_message(cx, from, *message);
            }
            Message::Relay(relay) => self.on_relay(cx, from, *relay),
            // The fence unwraps a message once, and no shard wraps one twice.
            Message::Fenced { .. } => {}
            Message::Ring(message) => {
                self.ring.on_message(cx, (&mut self.anti_entropy, &self.hints), from, message);
            }
            Message::Changes(message) => self.observers.with(cx, |cx, observers| {
                changes::on_message(
                    cx,
                    &mut observers.journal,
                    &mut self.anti_entropy,
                    from,
                    *message,
                );
            }),
            Message::Freshness(message) => self.observers.with(cx, |cx, observers| {
                let sides = (&mut self.rounds, &mut self.reporter);
                freshness::on_message(cx, sides, &observers.journal, from, *message);
            }),
            Message::Used { tokens, .. } => uses::on_used(cx, tokens),
            Message::AskDigests { call, partition, cursor } => {
                self.pages.begin(cx, from, listing(call, partition, cursor), true);
            }
            Message::Search(message) => {
                self.observers.with(cx, |cx, observers| {
                    search::on_message(cx, &mut observers.feed, from, *message);
                });
            }
            Message::CompareKeys { partition } => {
                self.anti_entropy.on_compare_keys(cx, &self.ring, from, partition);
            }
            Message::Hint { .. } => self.hints.on_hint(cx, from, message),
        }
    }

    fn on_consensus(&mut self, cx: &mut Context<'_>, from: NodeId, mut envelope: Box<Envelope>) {
        self.redis.attach_scripts(&mut envelope);
        self.consensus.on_message(cx, &mut self.forwards, from, envelope);
    }

    fn on_relay(&mut self, cx: &mut Context<'_>, from: NodeId, relay: Relay) {
        if let Some((asker, message)) = relay::on_receive(relay, cx, from) {
            self.on_message(cx, asker, message);
        }
    }

    /// Resumes all that waits for a record, which is in memory during this step.
    fn on_fetched(&mut self, cx: &mut Context<'_>, token: Token) {
        self.resume_reader(cx, Reader::RangeReads, token);
        if cx.queues.parked.fetched(token) {
            sometimes!("a cold record was fetched and its parked inputs resumed");
            self.rerun_parked(cx, token, Queue::Record);
        }
        for reader in [
            Reader::Notifications,
            Reader::Expiry,
            Reader::Cut,
            Reader::ChunkSweeper,
            Reader::Eviction,
            Reader::HintRecovery,
            Reader::HintHandoff,
            Reader::RingPurge,
            Reader::SearchTexts,
            Reader::Locks,
            Reader::Consensus,
        ] {
            self.resume_reader(cx, reader, token);
        }
    }

    fn resume_reader(&mut self, cx: &mut Context<'_>, reader: Reader, token: Token) {
        if !cx.loader.take(reader, token) {
            return;
        }
        let observers = &mut self.observers;
        match reader {
            Reader::RangeReads => self.pages.on_fetched(cx, token),
            Reader::Notifications => {
                observers.with(cx, |cx, observers| {
                    notifications::on_fetched(cx, &mut observers.notifier, token);
                });
            }
            Reader::Expiry => expiry::on_fetched(cx, token),
            Reader::Cut => cut::expired::on_fetched(cx, token),
            Reader::ChunkSweeper => self.sweeper.run(cx),
            Reader::Eviction => self.evictor.on_fetched(cx, &self.consensus, token),
            Reader::HintRecovery => self.hints.resume_recovery(cx, token),
            Reader::HintHandoff => self.hints.resume_handoffs(cx, token),
            Reader::RingPurge => self.ring.on_fetched(cx),
            Reader::SearchTexts => {
                observers.with(cx, |cx, observers| {
                    search::texts::on_fetched(cx, &mut observers.feed, token);
                });
            }
            Reader::Locks => holds::recovery::on_fetched(cx, token),
            Reader::Consensus => self.consensus.on_fetched(),
        }
        self.consensus.client.start_submitted(cx);
    }

    /// Handles this shard's messages to itself whose puts are durable, and reruns the inputs that
    /// waited for newly released keys.
    #[inline(always)]
    pub(super) fn run_loopback(&mut self, cx: &mut Context<'_>) {
        let is_idle = cx.submitted.is_empty()
            && cx.queues.freed.is_empty()
            && !cx.loopback.has_pending()
            && cx.available.retries.is_empty();
        if !is_idle {
            self.drain_loopback(cx);
        }
    }

    fn drain_loopback(&mut self, cx: &mut Context<'_>) {
        loop {
            self.consensus.client.start_submitted(cx);
            if let Some((token, queue)) = cx.queues.freed.pop_front() {
                self.rerun_parked(cx, token, queue);
            } else if let Some(message) = cx.loopback.pop() {
                let me = cx.view.me().expect("a shard that sends to itself knows its node");
                self.on_message(cx, me, message);
            } else if let Some((ticket, request)) = cx.available.retries.pop_front() {
                self.on_client(cx, ticket, request);
            } else {
                break;
            }
        }
    }

    /// Reruns a token's waiting inputs in order, until one blocks it again.
    fn rerun_parked(&mut self, cx: &mut Context<'_>, token: Token, queue: Queue) {
        let mut inputs = cx.queues.of(queue).take(token);
        if inputs.is_empty() {
            return;
        }
        // Run merges first, so that a leader learns if another replica has since applied its write.
        inputs.make_contiguous().order_by_key(|(.., waiting)| !waiting.is_merge());
        while let Some((_, deadline, waiting)) = inputs.pop_front() {
            let left_ms = deadline.left_ms(cx.now.mono);
            match waiting {
                Waiting::Client { ticket, mut request } => {
                    request.left_ms = left_ms;
                    self.on_client(cx, ticket, request);
                }
                Waiting::Peer { from, mut message } => {
                    message.set_left_ms(left_ms);
                    self.on_message(cx, from, message);
                }
                Waiting::Suspended(request) => request.resume(cx, left_ms),
                Waiting::Part { batch } => self.locks.lock_keys(cx, batch),
            }
            self.consensus.client.start_submitted(cx);
            if cx.queues.of(queue).blocks(token) {
                cx.queues.of(queue).put_back(token, inputs);
                return;
            }
        }
    }

    /// Tells every feature of the view that has just replaced `before`.
    fn on_view(&mut self, cx: &mut Context<'_>, before: Option<&View>, view: &View) {
        let is_lost = self.ownership.notice_data_loss(view);
        let was_checking_rollback =
            before.is_some_and(|view| view.recall == RollbackStatus::Asking);
        let is_checking_rollback = view.recall == RollbackStatus::Asking;
        let before = before.and_then(|view| view.layout.as_deref());
        let is_new_ring = before.map_or(0, Layout::ring_epoch) != cx.view.ring_epoch();
        if let Some(before) = before.filter(|_| is_new_ring) {
            ownership::renumber_replicas(cx, &mut self.anti_entropy, before);
        }
        self.ownership.own_partitions(
            cx,
            &self.locks,
            &mut self.anti_entropy,
            &mut self.ring,
            is_lost,
            before.is_none(),
        );
        if was_checking_rollback && !is_checking_rollback {
            self.anti_entropy.reset_equality();
        }
        old_ids::note_gaps(cx, is_lost, is_new_ring || before.is_none());
        if let Some(layout) = view.layout.as_deref().filter(|_| is_new_ring) {
            cx.requests.may_lack_until(layout.ring_changed_unix_ms());
            self.ring.on_new_epoch(cx);
            self.hints.restart_handoffs();
            for id in cx.operations.ids() {
                self.notify(cx, id, Event::RingChange);
            }
        }
        self.anti_entropy.retire_actors(cx);
        self.anti_entropy.count_lag(cx);
        self.ring.touch();
        self.ownership.report_rebuilt(cx);
        cx.repairs.wake(cx.now.mono);
        if !is_checking_rollback {
            replay::on_view(cx);
            self.hints.recover(cx);
            self.flushes.delete_recovered(cx);
        }
        self.hints.on_view_change(cx.now.mono);
        self.content_check.on_view(cx);
        cx.partitions.expiring.resume();
        self.consensus.on_view(cx);
        self.redis.on_view(cx);
        self.reads.review(cx);
        self.rounds.on_view(cx.view);
        for id in cx.operations.ids() {
            self.notify(cx, id, Event::ViewChange);
            self.consensus.client.start_submitted(cx);
        }
        if let Some(tracking) = &mut self.redis.tracking {
            tracking.on_view(cx);
        }
        conversion::on_view(cx, self.consensus.page_bytes);
        for (from, message) in self.ring.release_fenced(cx) {
            self.on_peer(cx, from, message);
        }
        self.observers.with(cx, |cx, observers| feed::update(cx, &mut observers.feed));
        self.observers
            .with(cx, |cx, observers| notifications::on_view(cx, &mut observers.notifier));
        self.resume_clients(cx);
    }

    /// Starts the requests that have waited for this view.
    fn resume_clients(&mut self, cx: &mut Context<'_>) {
        for (ticket, request) in self.bootstrap.take_ready(cx) {
            self.on_client(cx, ticket, request);
        }
        for (ticket, request) in self.ring.release_reads(cx) {
            self.on_client(cx, ticket, request);
        }
    }

    /// Runs the round of ring changes, if it is due.
    fn on_ring_timer(&mut self, cx: &mut Context<'_>) {
        self.ring.expire_reads(cx);
        if !self.ring.begin_round(cx.now.mono) {
            return;
        }
        for (from, message) in self.ring.expire_fenced(cx) {
            if let Message::Forward { call, .. } = message
                && self.forwards.is_news(from, call)
            {
                // No duplicate of it has run here, and some writes fail over only if refused.
                refuse_message(cx, from, &message, Nack::NotOwner);
            } else if let Some(reply) = fence::reject(cx, from, message) {
                self.on_message(cx, from, reply);
            }
        }
        self.ownership.retry(cx, &self.locks, &mut self.anti_entropy, &mut self.ring);
        self.ring.run_round(cx, &self.ownership, &self.locks, &self.hints, &self.consensus);
    }

    /// Runs the logs that have something to do, until none has.
    fn run_consensus(&mut self, cx: &mut Context<'_>) {
        self.consensus.wake_torn(cx);
        // The reply to a transaction leaves before the next turn applies it in its partitions.
        let commits = cx.spanning.commits;
        while self.consensus.has_work() && cx.spanning.commits == commits {
            while let Some(partition) = self.consensus.take_due() {
                for (from, message) in self.consensus.run(cx, &mut self.anti_entropy, partition) {
                    self.on_settled(cx, from, message);
                }
            }
            self.run_loopback(cx);
            while self.consensus.start_nudge(cx) {
                self.run_loopback(cx);
            }
        }
    }
}

/// The call that a message answers, if its type serves for both requests and responses.
fn answered_call(message: &Message) -> Option<CallId> {
    if let Message::Search(search) = message {
        search.answered_call()
    } else if let Message::Changes(changes) = message {
        changes.answered_call()
    } else if let Message::Freshness(freshness) = message {
        freshness.answered_call()
    } else if let Message::Content(content) = message {
        content.answered_call()
    } else if let Message::Listing(listing) = message {
        listing.answered_call()
    } else if let Message::Survey(survey) = message {
        survey.answered_call()
    } else {
        None
    }
}
