//! The pipeline of one connection: its calls from decoding to their answers, and the order in which
//! they take effect.
//!
//! At `strict`, and in linearizable buckets, a call starts when all earlier calls have ended
//! (`order`). Elsewhere it waits only for those that conflict with it. `locks` derives the
//! conflicts from the requests alone, so a new command is ordered without code of its own. Calls
//! that wait only for each other may share a commit (`runs`, `sets`) or their reads (`reads`). The
//! server and the simulator both drive this type.
//!
//! Invariants: answers leave in the order of the calls. The oldest call never waits for another, so
//! a pipeline cannot deadlock. A write that ends with an unknown outcome may still be applied, so
//! the calls that wait for it are refused instead of being started.

mod admission;
mod locks;
mod order;
mod reads;
mod runs;
mod scripts;
mod sets;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use super::allowance::KEY_BYTES;
use super::call::sharing::Share;
use super::call::{Call, reply_bytes};
use super::{ClientsCall, ControlCall, Demand, Facts};
use crate::api::{self, Fault, Outcome, Reply, Request};
use crate::cluster::{Layout, View};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::Order;
use crate::time::Mono;
pub use admission::Admitted;
use locks::{Footprint, LockTable, Mode, OpenKeys};
use reads::{Group, Grouping};

/// The calls of one connection that have not been answered yet.
#[derive(Debug)]
pub struct Pipeline {
    /// The oldest first.
    calls: VecDeque<Entry>,
    /// The number of the oldest call.
    first: u64,
    /// Numbers of the calls that have started and have a request to submit, in ascending order.
    runnable: VecDeque<u64>,
    /// The ordered calls that have not ended, and the other calls that wait for one of them.
    queue: VecDeque<u64>,
    /// The queued calls before this number are refused when their turn comes.
    refused_before: u64,
    /// The reason for the latest refusal of waiting calls.
    refusal: fn() -> Fault,
    /// How many ordered calls in a row have run out of time.
    timeouts: u8,
    /// How many calls have requested their locks and not ended.
    open: usize,
    locks: LockTable,
    /// The runs in flight, by their first calls.
    runs: BTreeMap<u64, runs::Run>,
    /// Cleared once a run with a script was aborted, usually for a key that it did not declare.
    scripts_share: bool,
    /// The scripts that are known to use only their declared keys, the newest first.
    confined: VecDeque<scripts::Fingerprint>,
    script_limit: runs::ScriptLimit,
    /// Set while all open calls have this mode and cannot conflict: they take their locks only when
    /// a call of another mode arrives. So lone commands and uniform pipelines pay for no locking.
    unlocked: Option<Mode>,
    /// Shows that they do not conflict, if their mode shares no key.
    open_keys: OpenKeys,
    /// The most calls in the next read group, once there has been one.
    group_calls_max: Option<usize>,
    /// Whether keyspace notifications are on, so that no write may be left out.
    has_key_events: bool,
    /// The size of the ring, from the first script on. Until then no call locks a partition.
    partitions: Option<u16>,
    /// The sum of [`Entry::held_bytes`] and [`Entry::queued_bytes`].
    held_bytes: usize,
    /// The next request, if it has been told to wait for its turn.
    throttled: Option<(RequestSlot, Box<Request>, Option<Demand>)>,
    /// The weight of the requests since the pipeline was last empty.
    burst_units: u64,
    last_reply_bytes: usize,
    /// See [`Pipeline::set_now`].
    now: Mono,
}

/// Names one request of one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestSlot {
    /// The number of the call.
    pub call: u64,
    /// Which of its requests.
    pub slot: u32,
}

#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
struct Entry {
    call: Call,
    /// `None` = it is ordered, or has ended.
    footprint: Option<Footprint>,
    /// Locks that it still waits for. Its place in the queue counts as one.
    awaited_locks: usize,
    /// Set if it may be part of a run, and has had to wait or is waited for.
    share: Option<Share>,
    /// The read group that it begins.
    group: Option<Box<Group>>,
    grouping: Grouping,
    order: Order,
    /// Whether it was sent as part of a run or a read group.
    is_in_run: bool,
    /// Whether it conflicts with an earlier write of unknown outcome.
    is_refused: bool,
    /// Whether one of its own writes has an unknown outcome.
    is_unknown: bool,
    /// Whether it is counted in [`Pipeline::timeouts`].
    has_timed_out: bool,
    /// Bytes that it keeps for its answer.
    held_bytes: usize,
    /// Bytes of its requests, while it waits for a lock.
    queued_bytes: usize,
}

impl Pipeline {
    /// Fits a call that runs without a pipeline to the layout.
    pub fn fit_alone(call: &mut Call, view: &View) {
        if let Some(layout) = view.layout.as_deref().filter(|_| !call.is_ready()) {
            call.fit_to(layout);
            call.collect_one_by_one();
        }
    }

    /// An empty pipeline whose calls are numbered from `first`.
    pub fn new(first: u64) -> Self {
        Self {
            calls: VecDeque::new(),
            first,
            runnable: VecDeque::new(),
            queue: VecDeque::new(),
            refused_before: 0,
            refusal: behind_unknown_write,
            timeouts: 0,
            open: 0,
            locks: LockTable::default(),
            runs: BTreeMap::new(),
            scripts_share: true,
            confined: VecDeque::new(),
            script_limit: runs::ScriptLimit::NONE,
            unlocked: None,
            open_keys: OpenKeys::default(),
            group_calls_max: None,
            has_key_events: false,
            partitions: None,
            held_bytes: 0,
            throttled: None,
            burst_units: 0,
            last_reply_bytes: 0,
            now: Mono(0),
        }
    }

    /// Sets the time at which the next calls start and end, for the slow log.
    #[inline]
    pub fn set_now(&mut self, now: Mono) {
        self.now = now;
    }

    /// Takes note of the node's settings, for the calls that wait.
    #[inline]
    pub fn use_facts(&mut self, facts: &Facts<'_>) {
        self.has_key_events = facts.has_keyspace_events();
    }

    /// Appends a call that was decoded from `decoded_bytes` bytes, at a node with this `view`.
    pub fn push(&mut self, call: Call, decoded_bytes: usize, view: &View) {
        let number = self.next_number();
        if self.calls.is_empty() {
            self.burst_units = 0;
        }
        let (mut entry, layout) = (Entry::new(call), view.layout.as_deref());
        if entry.call.is_ready() {
            // It needs no shard, and its answer may repeat what was sent.
            entry.held_bytes = decoded_bytes;
        } else {
            entry.order = layout.map_or(Order::ByKey, |layout| entry.call.order(layout));
            if !entry.is_ordered() {
                entry.footprint = Some(self.footprint(&entry.call, layout));
            }
            // Many requests take far more memory than the command that they came from.
            if entry.call.requests().len() > 2 {
                entry.held_bytes = entry.call.requests().len() * KEY_BYTES;
            }
            if let Some(layout) = layout {
                entry.call.fit_to(layout);
            }
            if let Some(footprint) = entry.footprint.as_ref().filter(|_| self.queue.is_empty()) {
                entry.awaited_locks = self.lock(number, footprint);
                self.open += 1;
                if entry.awaited_locks == 0 {
                    self.runnable.push_back(number);
                } else {
                    self.share_first(view);
                }
            } else {
                self.enqueue(number, &mut entry, view);
            }
            if entry.awaited_locks > 0 {
                sometimes!("a pipelined command waited for an earlier one");
                entry.share = entry.call.share(view, entry.order);
                entry.queued_bytes = entry.call.requests().iter().map(|it| it.op.bytes()).sum();
            }
        }
        self.held_bytes += entry.held_bytes + entry.queued_bytes;
        self.calls.push_back(entry);
    }

    /// What a new call must lock.
    fn footprint(&mut self, call: &Call, layout: Option<&Layout>) -> Footprint {
        let requests = call.requests();
        if call.is_exclusive() {
            return Footprint::everything();
        }
        // Requests that wait for the leader of a log may be retried in any order.
        let is_alone = layout.is_some_and(|layout| {
            let bucket = || requests.first()?.op.bucket();
            layout.roles.len() == 1
                && layout.mode() != api::Mode::PrimarySecondary
                && !bucket().is_some_and(|bucket| layout.is_linearizable(bucket))
        });
        let mut footprint = Footprint::of(requests, is_alone);
        if layout.is_some() && (!is_alone || call.may_read_pages()) {
            footprint.serialize_reads();
        }
        if footprint.has_script() {
            return match call.transaction().zip(layout) {
                Some((script, layout)) => self.script_footprint(footprint, script, layout),
                None => Footprint::everything(),
            };
        }
        match self.partitions {
            Some(partitions) => footprint.with_partitions(partitions),
            None => footprint,
        }
    }

    /// Appends a call whose writes are applied already, so that no later call need wait for it.
    /// Returns where its reply goes.
    pub fn push_applied(&mut self, call: Call) -> RequestSlot {
        let number = self.next_number();
        self.calls.push_back(Entry::new(call));
        RequestSlot { call: number, slot: 0 }
    }

    /// The next request that may be submitted, the oldest call's first. Ask again after each reply.
    pub fn next_request(&mut self) -> Option<(RequestSlot, Box<Request>)> {
        let throttled = self.throttled.take().map(|(slot, request, _)| (slot, request));
        let (slot, request) = throttled.or_else(|| self.next_runnable(u64::MAX))?;
        let now = self.now;
        self.entry(slot.call).call.timeline.on_request(now);
        Some((slot, request))
    }

    /// The request of the oldest runnable call, or of its run with at most so many scripts.
    #[inline(always)]
    fn next_runnable(&mut self, scripts_max: u64) -> Option<(RequestSlot, Box<Request>)> {
        let number = *self.runnable.front()?;
        let may_be_awaited =
            if self.open == 0 { self.queue.len() > 1 } else { self.unlocked.is_none() };
        if may_be_awaited && self.entry(number).is_unsent() {
            self.start_group(number);
        }
        let entry = self.entry(number);
        if entry.share.is_some()
            && entry.group.is_none()
            && let Some(request) = self.start_run(number, scripts_max)
        {
            self.runnable.pop_front();
            return Some((RequestSlot { call: number, slot: 0 }, request));
        }
        let entry = self.entry(number);
        let call = if let Some(group) = &mut entry.group {
            &mut group.call
        } else {
            (entry.grouping, entry.share) = (Grouping::Started, None);
            &mut entry.call
        };
        let (slot, request) = call.next_request().expect("a runnable call has a request");
        if !call.has_request() {
            self.runnable.pop_front();
        }
        Some((RequestSlot { call: number, slot }, request))
    }

    /// Takes the reply to a request. One to a call before the first is ignored.
    pub fn on_reply(&mut self, request: RequestSlot, reply: Box<Reply>) {
        let RequestSlot { call: number, slot } = request;
        if number < self.first {
            return;
        }
        if matches!(&*reply, Reply::Evaluated { result, .. } if result.is_confined) {
            self.on_confined(number);
        }
        if let Reply::Fault(fault) = &*reply {
            self.count_timeout(number, fault);
        } else {
            self.timeouts = 0;
        }
        let entry = self.entry(number);
        if entry.call.sets.is_some() {
            entry.call.on_reply(slot, reply);
            return;
        }
        if entry.group.is_some() {
            return self.on_group_reply(number, slot, reply);
        }
        if entry.is_in_run {
            return self.end_run(number, *reply);
        }
        entry.is_unknown |= matches!(&*reply, Reply::Fault(it) if it.outcome() == Outcome::Unknown);
        let had_request = entry.call.has_request();
        let bytes = reply_bytes(&reply);
        let kept_bytes = bytes - entry.call.on_reply(slot, reply);
        entry.held_bytes += kept_bytes;
        let (has_ended, has_request) = (entry.call.is_ready(), entry.call.has_request());
        self.held_bytes += kept_bytes;
        self.last_reply_bytes = bytes;
        if has_ended {
            self.end(number);
        } else if has_request && !had_request {
            // A walk asks for its next page, or a collect or a blocking command tries again.
            self.make_runnable(number);
        }
    }

    /// Whether [`Pipeline::on_reply`] would keep only the length of the value in this reply.
    pub fn keeps_only_length(&self, request: RequestSlot, reply: &Reply) -> bool {
        let index = request.call.checked_sub(self.first).and_then(|it| usize::try_from(it).ok());
        index.and_then(|it| self.calls.get(it)).is_some_and(|it| it.call.keeps_only_length(reply))
    }

    /// Makes a request the last attempt of its blocking command, so that nothing more is popped for
    /// its client. Returns whether it belongs to a command that was waiting.
    pub fn stop_waiting(&mut self, request: RequestSlot, with_error: bool) -> bool {
        request.call >= self.first && self.entry(request.call).call.stop_waiting(with_error)
    }

    /// Ends the oldest call if it is a long search, because its client's input has ended.
    pub fn abandon_search(&mut self, now: Mono) {
        if let Some(entry) = self.calls.front_mut() {
            entry.call.abandon_search(now);
        }
    }

    /// The name of the oldest call's command.
    pub fn oldest_command(&self) -> Option<&'static str> {
        self.calls.front().map(|entry| entry.call.command.name())
    }

    /// The oldest call's query on the connections of the node, if it has one.
    pub fn oldest_clients_call(&mut self) -> Option<&mut ClientsCall> {
        self.calls.front_mut()?.call.clients_mut()
    }

    /// Whether the oldest call is a blocking command that may still wait.
    pub fn is_blocked(&self) -> bool {
        self.calls.front().is_some_and(|entry| entry.call.is_blocking())
    }

    /// Whether any of its calls is a blocking command.
    pub fn has_blocking_call(&self) -> bool {
        self.calls.iter().any(|entry| entry.call.is_blocking())
    }

    /// Takes out the oldest call, if its answer can be written.
    #[inline]
    pub fn pop_ready(&mut self) -> Option<Call> {
        let entry = self.calls.pop_front_if(|entry| entry.call.is_ready())?;
        self.first += 1;
        self.held_bytes -= entry.held_bytes;
        Some(entry.call)
    }

    /// Whether [`Pipeline::pop_ready`] has a call.
    #[inline]
    pub fn has_answer(&self) -> bool {
        self.calls.front().is_some_and(|entry| entry.call.is_ready())
    }

    /// Whether the oldest call still needs an answer of the control plane or of other threads.
    pub fn awaits_control(&self) -> bool {
        self.calls.front().is_some_and(|entry| entry.call.awaits_control())
    }

    /// The oldest call's request for the control plane, if it has one.
    pub fn oldest_control(&mut self) -> Option<&mut ControlCall> {
        self.calls.front_mut()?.call.control_mut()
    }

    /// Whether [`Pipeline::next_request`] has a request.
    pub fn has_request(&self) -> bool {
        !self.runnable.is_empty() || self.throttled.is_some()
    }

    /// Whether the oldest call has a request to submit.
    pub fn oldest_has_request(&self) -> bool {
        self.runnable.front() == Some(&self.first)
            || self.throttled.as_ref().is_some_and(|(slot, ..)| slot.call == self.first)
    }

    /// Calls that have not been answered.
    pub fn len(&self) -> usize {
        self.calls.len()
    }

    /// Whether every call has been answered.
    pub fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    /// The number that the next call will have.
    pub fn next_number(&self) -> u64 {
        self.first + u64::try_from(self.calls.len()).expect("a length fits 64 bits")
    }

    /// Bytes of the replies that wait for their turn, and of the requests that wait for a lock.
    pub fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// The room that it keeps for more calls, in bytes.
    pub fn spare_bytes(&self) -> usize {
        let numbers = self.runnable.capacity() + self.queue.capacity() + self.open_keys.capacity();
        (self.calls.capacity() - self.calls.len()) * size_of::<Entry>() + numbers * size_of::<u64>()
    }

    /// Frees that room.
    pub fn shrink_to_fit(&mut self) {
        self.calls.shrink_to_fit();
        self.runnable.shrink_to_fit();
        self.queue.shrink_to_fit();
        if self.calls.is_empty() {
            // A map that has been emptied keeps a node.
            self.runs = BTreeMap::new();
            self.locks = LockTable::default();
            self.open_keys = OpenKeys::default();
        }
    }

    /// The part of [`Pipeline::held_bytes`] that one call keeps for its answer.
    pub fn held_bytes_of(&self, call: u64) -> usize {
        let index = call.checked_sub(self.first).and_then(|it| usize::try_from(it).ok());
        index.and_then(|it| self.calls.get(it)).map_or(0, |entry| entry.held_bytes)
    }

    fn entry(&mut self, number: u64) -> &mut Entry {
        let index = usize::try_from(number - self.first).ok();
        let entry = index.and_then(|index| self.calls.get_mut(index));
        entry.expect("a call stays in its pipeline until it has ended")
    }

    /// Requests the locks of a new call. Returns how many of them it must wait for.
    fn lock(&mut self, number: u64, footprint: &Footprint) -> usize {
        let mode = footprint.mode();
        if self.open == 0 {
            self.open_keys.restart();
        }
        let is_distinct =
            (self.open == 0 || self.unlocked == Some(mode)) && self.open_keys.add(footprint);
        let is_uniform = is_distinct || self.unlocked.is_some_and(|open| open.is_compatible(mode));
        if self.open == 0 || is_uniform || planted(Bug::PipelineUnordered) {
            self.unlocked = Some(mode);
            return 0;
        }
        if self.unlocked.take().is_some() {
            for (earlier, entry) in (self.first..number).zip(&self.calls) {
                let awaited = entry.footprint.as_ref().map(|it| self.locks.acquire(earlier, it));
                assert_eq!(awaited.unwrap_or(0), 0, "calls without locks do not conflict");
            }
        }
        self.locks.acquire(number, footprint)
    }

    /// A call has all its replies: starts or refuses the calls that waited for it.
    fn end(&mut self, number: u64) {
        let mut refused = Vec::new();
        self.release(number, &mut refused);
        while let Some(number) = refused.pop() {
            sometimes!("a pipelined command was refused behind a write of unknown outcome");
            let refusal = self.refusal;
            let call = &mut self.entry(number).call;
            while let Some((slot, _)) = call.next_request() {
                call.on_reply(slot, Reply::Fault(refusal()));
            }
            self.release(number, &mut refused);
        }
    }

    /// Releases the locks of a call. Calls that get their last lock start, or join `refused`.
    fn release(&mut self, number: u64, refused: &mut Vec<u64>) {
        let (now, next_number) = (self.now, self.next_number());
        let entry = self.entry(number);
        entry.call.timeline.ended_at = now;
        let (footprint, is_unknown) = (entry.footprint.take(), entry.is_unknown);
        if is_unknown {
            self.refused_before = next_number;
            self.refusal = behind_unknown_write;
        }
        if let Some(footprint) = footprint {
            self.open -= 1;
            self.unlock(&footprint, is_unknown, refused);
        } else {
            assert_eq!(self.queue.pop_front(), Some(number), "ordered calls end in their order");
        }
        if self.open == 0 {
            self.advance_queue(refused);
        }
    }

    fn unlock(&mut self, footprint: &Footprint, is_unknown: bool, refused: &mut Vec<u64>) {
        if self.unlocked.is_some() {
            return self.open_keys.remove(footprint);
        }
        if is_unknown {
            for waiter in self.locks.conflicting_waiters(footprint) {
                self.entry(waiter).is_refused = true;
            }
        }
        for granted in self.locks.release(footprint) {
            self.grant(granted, refused);
        }
    }

    /// Gives a call one of the locks that it waits for.
    fn grant(&mut self, number: u64, refused: &mut Vec<u64>) {
        let (now, entry) = (self.now, self.entry(number));
        entry.awaited_locks -= 1;
        if entry.awaited_locks > 0 {
            return;
        }
        entry.call.timeline.unlocked_at = now;
        let (is_in_run, is_refused) = (entry.is_in_run, entry.is_refused);
        let bytes = std::mem::take(&mut entry.queued_bytes);
        self.held_bytes -= bytes;
        if is_in_run {
            return;
        }
        if is_refused {
            refused.push(number);
        } else {
            self.make_runnable(number);
        }
    }

    fn make_runnable(&mut self, number: u64) {
        let index = self.runnable.partition_point(|&other| other < number);
        self.runnable.insert(index, number);
    }
}

impl Entry {
    fn is_ordered(&self) -> bool {
        self.order != Order::ByKey
    }

    /// Whether no request has been sent for it.
    fn is_unsent(&self) -> bool {
        self.grouping == Grouping::Possible && !self.is_in_run
    }

    fn new(call: Call) -> Self {
        Self {
            call,
            footprint: None,
            awaited_locks: 0,
            share: None,
            group: None,
            grouping: Grouping::Possible,
            order: Order::ByKey,
            is_in_run: false,
            is_refused: false,
            is_unknown: false,
            has_timed_out: false,
            held_bytes: 0,
            queued_bytes: 0,
        }
    }
}

fn behind_unknown_write() -> Fault {
    let detail = String::from(
        "this command was not run, because it was queued behind a write whose outcome is \
         unknown; nothing of it was applied",
    );
    Fault::Unavailable { needed: 1, answered: 0, detail }
}
