//! Group commit for scripts across partitions that have the same first key.
//!
//! Such scripts would take turns on that key, each with a two-phase commit. So while one is under
//! way, those that arrive at its shard form a *group*, which then runs as one transaction. The
//! transaction begins after all of them have arrived and ends before any is answered, so their
//! order is valid.
//!
//! The rules of a pipeline's runs apply (`wire/pipeline/runs.rs`). After a refusal, which has
//! applied nothing, each member runs alone. An unknown outcome is that of all members.

use super::{Redis, TransactionOp};
use crate::api::transaction::{Impact, Transaction};
use crate::api::{Outcome, Reply, Request};
use crate::hash::Key;
use crate::limits::{RUN_BYTES_MAX, RUN_COMMANDS_MAX};
use crate::marks::sometimes;
use crate::redis::transaction::first_named_key;
use crate::redis::{Evaluated, Value};
use crate::shard::calls::{Context, Event, Next, Operation, OperationId};
use crate::shard::protocol::{Message, Origin, Seq};
use crate::shard::view::plan::is_spanning_script;
use crate::time::Mono;

/// The longest that a group waits for the one before it, in milliseconds.
const WAIT_MS_MAX: u64 = 1_000;
/// A group's keys stay locked for a round after its reply, so the next group loses little by
/// waiting for that group's clients. It waits for the time that they took divided by this number,
/// up to a limit.
const LINGER_DIVISOR: u64 = 8;
const LINGER_MS_MAX: u64 = 20;
/// The most keys that a script in a group may declare.
const KEYS_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct GroupOp {
    id: OperationId,
    key: Key,
    members: Vec<Member>,
    stage: GroupStage,
}

/// A script, or a run of scripts from one connection.
#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) origin: Origin,
    pub(super) request: Request,
    pub(super) scripts: Transaction,
}

#[derive(Clone, Copy, Debug)]
enum GroupStage {
    Gathering { until: Mono },
    Running { since: Mono },
}

/// The key of the group that a transaction joins, if it may share a commit with other clients.
pub(super) fn key_of(cx: &Context<'_>, request: &Request, scripts: &Transaction) -> Option<Key> {
    let may_share = is_spanning_script(scripts, cx.view.layout()?)
        && scripts.impact != Impact::Reads
        && scripts.scope.is_none()
        && scripts.keys.len() <= KEYS_MAX * scripts.statements.len()
        && request.request_id.is_none()
        && request.session.is_none()
        && !request.is_timeout_chosen;
    if may_share { first_named_key(scripts) } else { None }
}

impl Operation for GroupOp {
    type Owner = Redis;

    fn wake(&self) -> Mono {
        // A transaction always answers in time.
        if let GroupStage::Gathering { until } = self.stage { until } else { Mono(u64::MAX) }
    }

    fn step(self: Box<Self>, cx: &mut Context<'_>, redis: &mut Redis, event: Event) -> Next<Self> {
        match (self.stage, event) {
            (GroupStage::Gathering { .. }, Event::Timer) => self.run(cx, redis),
            (
                GroupStage::Running { since },
                Event::Answer(by, Message::ForwardReply { reply, .. }),
            ) if cx.view.is_me(by.from) => {
                self.schedule_next(cx, redis, since);
                answer(cx, redis, self.members, *reply);
                None
            }
            _ => Some(self),
        }
    }
}

impl GroupOp {
    /// Adds a member to the newest group of a key. If the key has none, the member runs at once.
    pub(super) fn join(cx: &mut Context<'_>, redis: &mut Redis, key: Key, member: Member) {
        let newest = redis.groups.get(&key).and_then(|&id| cx.operations.take_as::<Self>(id));
        let until = cx.now.mono.plus_ms(WAIT_MS_MAX);
        let Some(mut group) = newest else {
            let group = Box::new(Self::new(cx, redis, key, vec![member], until));
            return cx.start(group.id, group, |group, cx| group.run(cx, redis));
        };
        if matches!(group.stage, GroupStage::Running { .. }) {
            let next = Box::new(Self::new(cx, redis, key, vec![member], until));
            cx.wait(next.id, Some(next));
        } else if group.accepts(&member) {
            group.members.push(member);
        } else {
            let next = Box::new(Self::new(cx, redis, key, vec![member], until));
            cx.wait(next.id, Some(next));
            group.stage = GroupStage::Gathering { until: cx.now.mono };
        }
        cx.wait(group.id, Some(group));
    }

    fn new(
        cx: &mut Context<'_>,
        redis: &mut Redis,
        key: Key,
        members: Vec<Member>,
        until: Mono,
    ) -> Self {
        let id = cx.operations.open();
        redis.groups.insert(key.clone(), id);
        Self { id, key, members, stage: GroupStage::Gathering { until } }
    }

    fn accepts(&self, member: &Member) -> bool {
        let terms = |Member { request, scripts, .. }: &Member| {
            (request.level, request.r, request.w, scripts.impact, scripts.value_bytes_max)
        };
        let all = || self.members.iter().chain([member]).map(|member| &member.scripts);
        self.members.first().is_none_or(|first| {
            terms(first) == terms(member)
                && all().map(|scripts| scripts.statements.len()).sum::<usize>() <= RUN_COMMANDS_MAX
                && all().map(Transaction::bytes).sum::<usize>() <= RUN_BYTES_MAX
        })
    }

    fn run(mut self: Box<Self>, cx: &mut Context<'_>, redis: &mut Redis) -> Next<Self> {
        let Some((first, others)) = self.members.split_first() else {
            // An empty group accepts anyone, so it is still the newest.
            redis.groups.remove(&self.key);
            return None;
        };
        let mut all = Member { origin: cx.origin_of(self.id, 0), ..first.clone() };
        for Member { scripts, .. } in others {
            all.scripts.statements.extend_from_slice(&scripts.statements);
            all.scripts.keys.extend_from_slice(&scripts.keys);
            all.scripts.is_traced |= scripts.is_traced;
        }
        all.scripts.keys.sort_unstable();
        all.scripts.keys.dedup();
        all.begin(cx, redis);
        self.stage = GroupStage::Running { since: cx.now.mono };
        Some(self)
    }

    /// Sets when the group after this one begins. A client that had the key to itself never waits.
    fn schedule_next(&self, cx: &mut Context<'_>, redis: &mut Redis, since: Mono) {
        let now = cx.now.mono;
        let due = now.plus_ms((now.ms_since(since) / LINGER_DIVISOR).min(LINGER_MS_MAX));
        let Some(&newest) = redis.groups.get(&self.key) else { return };
        if let Some(mut next) = cx.operations.take_as::<Self>(newest) {
            if let GroupStage::Gathering { until } = &mut next.stage {
                *until = due.min(*until);
            }
            cx.wait(newest, Some(next));
        } else if self.members.len() > 1 {
            let next = Box::new(Self::new(cx, redis, self.key.clone(), Vec::new(), due));
            cx.wait(next.id, Some(next));
        } else {
            redis.groups.remove(&self.key);
        }
    }
}

impl Member {
    fn begin(self, cx: &mut Context<'_>, redis: &mut Redis) {
        if let Err(fault) = TransactionOp::begin(cx, redis, self.origin, self.request, self.scripts)
        {
            cx.fail(self.origin, fault);
        }
    }
}

/// Gives each member its part of the group's reply.
fn answer(cx: &mut Context<'_>, redis: &mut Redis, members: Vec<Member>, reply: Reply) {
    if let [only] = &members[..] {
        return cx.answer(only.origin, Seq(0), reply);
    }
    // A run has a result for each script, even an unknown one. A lost result is a fault.
    let mut values = Evaluated::in_reply(&reply).into_iter().flat_map(Evaluated::answers).cloned();
    let mut traces = Evaluated::in_reply(&reply).into_iter().flat_map(|result| &result.trace);
    for member in members {
        if let Reply::Evaluated { result, written } = &reply {
            sometimes!("scripts of several clients shared a commit");
            let value = if member.scripts.is_run() {
                Value::Array(values.by_ref().take(member.scripts.statements.len()).collect())
            } else {
                values.next().expect("each script has a result")
            };
            let trace = traces.by_ref().take(member.scripts.statements.len()).cloned().collect();
            let own = Evaluated { is_confined: result.is_confined, trace, ..Evaluated::of(value) };
            let own = Reply::Evaluated { result: Box::new(own), written: written.clone() };
            cx.answer(member.origin, Seq(0), own);
        } else if matches!(&reply, Reply::Fault(fault) if fault.outcome() == Outcome::Refused) {
            sometimes!("the scripts of a refused group ran alone");
            member.begin(cx, redis);
        } else {
            cx.answer(member.origin, Seq(0), reply.clone());
        }
    }
}
