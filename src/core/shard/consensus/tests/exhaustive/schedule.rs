//! Runs the writes of a plan on three shards, in the order that a sequence of choices gives.
//!
//! A step begins a write, or delivers its requests to one replica, whose answers return at once.
//! All other messages wait until every write has its reply. Node 0 leads the log and prefers node
//! 1, which loses no generality because plain writes take every route.
//!
//! Shards cannot be copied, so each history runs from the start. Source: the stateless search of
//! Godefroid, "Model Checking for Programming Languages using `VeriSoft`", 1997.

use super::super::{counter, increment, pass};
use super::model::{Call, History, Shown, Write};
use crate::api::flush::DeleteOld;
use crate::api::{
    Command, Condition, Consistency, Expiry, Item, OnlyIf, Op, Outcome, Reply, Request,
    WriteContext,
};
use crate::causality::{Cutoff, Object, reconcile};
use crate::hash::{Key, PartitionId};
use crate::shard::protocol::{Input, Message, Ticket};
use crate::shard::replica::Keys;
use crate::shard::replication::holds::delays_read;
use crate::shard::tests::harness::world::{
    Faults, World, delete, expire, node_id, plain_batch, put,
};
use crate::time::{Hlc, Mono};

const TTL_MS: u64 = 3_600_000;
/// Long enough for a node to finish what it does by itself, and shorter than any timer.
const SETTLE_US: u64 = 300;
/// The messages of all logged writes share this lane. That of a plain write is its call's index.
const LOG_LANE: usize = 9;

#[derive(Clone, Debug)]
pub(super) struct Plan {
    /// A write that every replica has at the start.
    pub(super) before: Option<Write>,
    pub(super) writes: Vec<Write>,
    /// The routes of plain writes: the node that leads, and the one that completes its quorum.
    pub(super) routes: &'static [(usize, usize)],
    /// Whether the leader may restart after any step, which loses all waiting messages.
    pub(super) may_crash: bool,
}

/// Counts through all sequences of choices, like an odometer.
#[derive(Default)]
pub(super) struct Choices {
    /// Each choice, and the number of its alternatives.
    made: Vec<(usize, usize)>,
    next: usize,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Begin(Write),
    Deliver { lane: usize, to: usize },
    Crash,
}

struct Run {
    world: World,
    history: History,
    /// For each call: its ticket, and the replica that completes its quorum.
    sent: Vec<(Ticket, usize)>,
    /// The lane, the sender and the receiver of each message that waits.
    waiting: Vec<(usize, usize, usize, Message)>,
}

impl Choices {
    fn choose(&mut self, alternatives: usize) -> usize {
        if self.next == self.made.len() {
            self.made.push((0, alternatives));
        }
        self.next += 1;
        self.made[self.next - 1].0
    }

    /// Moves to the next sequence, if there is one.
    pub(super) fn advance(&mut self) -> bool {
        while self.made.pop_if(|(choice, alternatives)| *choice + 1 == *alternatives).is_some() {}
        self.next = 0;
        self.made.last_mut().map(|(choice, _)| *choice += 1).is_some()
    }
}

pub(super) fn run(plan: &Plan, choices: &mut Choices) -> History {
    let (mut run, mut unsent) = (Run::new(plan.before), plan.writes.clone());
    loop {
        let mut kinds = unsent.clone();
        kinds.dedup();
        let mut steps: Vec<Step> = kinds.into_iter().map(Step::Begin).collect();
        steps.extend(run.deliveries());
        if steps.is_empty() {
            return run.finish(300);
        }
        steps.extend((plan.may_crash && unsent.is_empty()).then_some(Step::Crash));
        match steps[choices.choose(steps.len())] {
            Step::Begin(write) => {
                unsent.remove(unsent.iter().position(|&other| other == write).unwrap());
                let (via, partner) = if write.is_plain() {
                    plan.routes[choices.choose(plan.routes.len())]
                } else {
                    (0, 1)
                };
                run.begin(write, via, partner);
            }
            Step::Deliver { lane, to } => run.deliver(lane, to),
            Step::Crash => {
                run.waiting.clear();
                run.world.withheld = None;
                run.world.crash(0);
                run.world.restart(0);
                return run.finish(5_000);
            }
        }
    }
}

impl Run {
    fn new(before: Option<Write>) -> Self {
        let mut world = World::new(1, 3, 1, 3, 1, Faults::default());
        let elects = Command::Increment { key: Key::plain("other"), by: 1 };
        assert!(world.call(0, Request::new(Op::Conditional(Box::new(elects)))).has_written());
        let mut history = History::default();
        if let Some(write) = before {
            assert!(world.call(1, request(write, 1)).has_written());
            history.before = write.apply(1, history.before).0;
        }
        pass(&mut world, 20);
        world.withheld = Some(Vec::new());
        Self { world, history, sent: Vec::new(), waiting: Vec::new() }
    }

    /// The next round trip of each plain write that has no reply, and of the log.
    fn deliveries(&self) -> Vec<Step> {
        let step = |lane, to| {
            let waits = self.waiting.iter().any(|message| (message.0, message.2) == (lane, to));
            waits.then_some(Step::Deliver { lane, to })
        };
        let (plain, logged): (Vec<usize>, Vec<usize>) = (0..self.sent.len())
            .filter(|&call| !self.world.replies.contains_key(&self.sent[call].0))
            .partition(|&call| self.history.calls[call].write.is_plain());
        let of_log = step(LOG_LANE, 1).or(step(LOG_LANE, 2)).filter(|_| !logged.is_empty());
        // A write that reads first chooses the replica for that by itself.
        let of_plain = |lane: usize| {
            let mut own = self.waiting.iter().filter(|message| message.0 == lane);
            let read = own.find(|message| matches!(message.3, Message::Settled(_)));
            step(lane, self.sent[lane].1).or_else(|| step(lane, read?.2))
        };
        plain.into_iter().filter_map(of_plain).chain(of_log).collect()
    }

    fn begin(&mut self, write: Write, via: usize, partner: usize) {
        let (lane, began) = (self.sent.len(), self.history.steps.len());
        let value = 10 * (lane as u64 + 1);
        pass(&mut self.world, 1);
        self.sent.push((self.world.ask(via, 0, request(write, value)), partner));
        self.history.calls.push(Call { write, value, began, reply: None });
        self.settle(lane);
        self.observe(format!("{write:?} {value} at node {via}"));
    }

    fn deliver(&mut self, lane: usize, to: usize) {
        for (_, from, to, message) in
            self.waiting.extract_if(.., |message| (message.0, message.2) == (lane, to))
        {
            self.world.step(to, 0, Input::Peer { from: node_id(from), message });
        }
        self.settle(lane);
        self.observe(format!("lane {lane} to node {to}"));
    }

    /// Delivers the answers that follow from a step, and keeps its further requests waiting.
    fn settle(&mut self, lane: usize) {
        loop {
            self.world.run_until(Mono(self.world.now.mono.0 + SETTLE_US));
            let sent = self.world.withheld.replace(Vec::new()).unwrap();
            if sent.is_empty() {
                return;
            }
            for (from, to, message) in sent {
                let is_of_log = matches!(message, Message::Consensus(_));
                if is_of_log && to == 0
                    || matches!(message, Message::ReplicateAck { .. } | Message::ReadReply { .. })
                {
                    self.world.step(to, 0, Input::Peer { from: node_id(from), message });
                } else {
                    self.waiting.push((if is_of_log { LOG_LANE } else { lane }, from, to, message));
                }
            }
        }
    }

    /// Delivers everything. Without a crash, every write must then have succeeded.
    fn finish(mut self, ms: u64) -> History {
        let has_crashed = self.world.withheld.take().is_none();
        for (_, from, to, message) in std::mem::take(&mut self.waiting) {
            self.world.step(to, 0, Input::Peer { from: node_id(from), message });
        }
        pass(&mut self.world, ms);
        self.observe(String::from(if has_crashed { "crash" } else { "end" }));
        let History { calls, steps, .. } = &self.history;
        assert!(has_crashed || calls.iter().all(|call| call.reply.is_some()), "{steps:?}");
        assert_eq!(steps.last().unwrap().1.len(), 3, "a replica holds back reads: {steps:?}");
        self.history
    }

    /// Ends a step: notes the new replies, and what a read of each majority would show.
    fn observe(&mut self, what: String) {
        let step = self.history.steps.len();
        for (call, (ticket, _)) in self.history.calls.iter_mut().zip(&self.sent) {
            match self.world.replies.get(ticket) {
                Some(Reply::Fault(fault)) if fault.outcome() == Outcome::Refused => {
                    call.began = usize::MAX;
                }
                Some(Reply::Fault(_)) | None => {}
                Some(reply) => call.reply = call.reply.or(Some((step, result(call.write, reply)))),
            }
        }
        let (answers, now_ms) = ([0, 1, 2].map(|node| self.answer(node)), self.world.now.unix_ms);
        let read = |node: usize| -> Option<Shown> {
            let object = reconcile(answers[node].as_ref()?, answers[(node + 1) % 3].as_ref()?);
            let times_ms = [now_ms, now_ms + 2 * TTL_MS];
            Some(times_ms.map(|ms| object.live_winner(ms).map(|entry| number(&entry.payload))))
        };
        self.history.steps.push((what, (0..3).filter_map(read).collect()));
    }

    /// What a replica would answer to a quorum read, unless it would hold that back.
    fn answer(&self, node: usize) -> Option<Object> {
        let (unit, key) = (&self.world.nodes[node].units[0], counter());
        let owned = unit.shard.shared.partitions.owned(PartitionId(0)).unwrap();
        let is_held =
            owned.doubt.concerns(owned, Some(key.token)) || delays_read(owned, Keys::At(key.token));
        (!is_held).then(|| owned.fill_context(key.token, unit.table.holds(&key)))
    }
}

fn request(write: Write, value: u64) -> Request {
    let (key, value, context) =
        (counter(), bytes::Bytes::from(value.to_string()), WriteContext::Known);
    let expiry = Expiry::After(TTL_MS);
    let mut request = match write {
        Write::Set => put(&key, value, context),
        Write::SetWithTtl => Request::new(Op::Put { key, value, context, expiry }),
        Write::Batch => plain_batch(vec![Item::new(key, value)]),
        Write::Increment => increment(),
        Write::Delete => Request { previous: true, ..delete(&key) },
        Write::Flush => {
            let cutoff = Cutoff { time: Hlc(u64::MAX), ..Cutoff::default() };
            let old = Box::new(DeleteOld { keys: vec![key], cutoff, reads_values: true });
            Request::new(Op::Conditional(Box::new(Command::DeleteOld(old))))
        }
        Write::SetIfAbsent => {
            let (expiry, condition) = (Expiry::Never, Condition::Absent);
            Request::new(Op::Conditional(Box::new(Command::Set { key, value, expiry, condition })))
        }
        Write::Swap => Request { previous: true, ..put(&key, value, context) },
        Write::Expire => expire(&key, expiry, OnlyIf { ends: None, later: None }),
    };
    request.set_consistency(Consistency::Quorum);
    request
}

/// The number in a reply, as the model counts it.
fn result(write: Write, reply: &Reply) -> u64 {
    match (write, reply) {
        (Write::SetIfAbsent | Write::Expire, Reply::Written(_)) => 1,
        (_, Reply::Written(written)) => written.previous.as_deref().map_or(0, number),
        _ => 0,
    }
}

fn number(payload: &[u8]) -> u64 {
    str::from_utf8(payload).unwrap().parse().unwrap()
}
