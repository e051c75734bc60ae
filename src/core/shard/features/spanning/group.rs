//! Runs the transactions of several clients as one, and gives each its own result.
//!
//! The group begins after all its members have arrived, and commits before any is answered. So they
//! take effect at one instant, in their order of arrival. `redis/groups.rs` forms the groups.
//!
//! A member that would be aborted leaves the group and runs alone, where it gets its own error. So
//! do all members after a refusal, which has applied nothing. An unknown outcome is shared.
//!
//! Leaders see only the last state of each key. So a group ends before a member for which an
//! earlier state matters, and the remaining members form the next group.
//!
//! The result for a member's request id travels in the intent of that member's first key, where a
//! retry looks for it. A leader that knows such an id already answers as for a failed WATCH.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::commit::with_events;
use super::driver::SpanningOp;
use super::evaluation::SHARED_MISSES_MAX;
use super::fetches::Fetches;
use super::member::Member;
use super::run;
use super::subject::{Subject, overwritten_keys};
use crate::api::transaction::Impact;
use crate::api::{Command, Fault, InternalReply, Outcome, Reply, Request, RequestId, Transaction};
use crate::causality::Entry;
use crate::hash::{Key, PartitionId};
use crate::limits::{GROUP_KEYS_MAX, RUN_BYTES_MAX, TURN_STEPS};
use crate::marks::sometimes;
use crate::redis::eval::{Access, Keyspace, Stop};
use crate::redis::transaction::Builder;
use crate::redis::{Evaluated, Value, receivers, trace};
use crate::shard::calls::Context;
use crate::shard::protocol::consensus::reads;
use crate::shard::protocol::steps::{Action, MemberResult, RequestName, Step, Version, Wanted};
use crate::shard::protocol::{Origin, Seq};

#[derive(Debug)]
pub(crate) struct Group {
    members: Vec<(Member, Verdict)>,
    has_sites: bool,
    /// Whether the members must keep their order (`run.rs`).
    is_run: bool,
    /// What the leaders must check and store for the last run.
    conditions: BTreeMap<PartitionId, Conditions>,
}

/// What becomes of a member.
#[derive(Debug)]
enum Verdict {
    Pending,
    /// The reply that the member gets if the last run commits.
    Ran {
        reply: Box<Reply>,
        written: Vec<Key>,
        /// The index of its first message among those that the home publishes.
        first_message: usize,
    },
    /// The member's script needs numbers of subscribers, for which this fault asks.
    Uncounted(Fault),
    Alone,
    NextGroup,
}

#[derive(Debug, Default)]
struct Conditions {
    watched: Vec<(Key, Version)>,
    results: Vec<MemberResult>,
}

/// One run of the members.
#[derive(Default)]
struct Pass {
    conditions: BTreeMap<PartitionId, Conditions>,
    missing: Vec<Key>,
    /// Whether a member has lacked a key or a page, so that later ones see made-up values.
    is_guess: bool,
    /// Whether the keyspace has the writes of a member that has left.
    is_spoiled: bool,
    has_sites: bool,
    reply_bytes: usize,
    messages: Vec<(Bytes, Bytes)>,
}

impl Group {
    /// Starts members that have the same options. `done` gets a reply when the group has ended.
    pub(crate) fn begin(cx: &mut Context<'_>, done: Origin, mut members: Vec<Member>) {
        if members.len() < 2 {
            if let Some(only) = members.pop() {
                only.begin_alone(cx);
            }
            return cx.answer(done, Seq(0), Reply::Internal(InternalReply::Ack));
        }
        let left_ms = members.iter().map(|member| member.left_ms(cx.now.mono)).min().unwrap_or(0);
        let request = Request { left_ms, request_id: None, ..members[0].request.clone() };
        Self::start(cx, done, request, members, false);
    }

    pub(super) fn start(
        cx: &mut Context<'_>,
        done: Origin,
        request: Request,
        members: Vec<Member>,
        is_run: bool,
    ) {
        let mut subject = subject_of(cx, &request, &members);
        let members = members.into_iter().map(|member| (member, Verdict::Pending)).collect();
        let has_sites = cx.view.has_sites();
        subject.group = Some(Self { members, has_sites, is_run, conditions: BTreeMap::new() });
        SpanningOp::start(cx, done, request, subject, Vec::new());
    }

    pub(super) fn commands(&self) -> usize {
        let all = self.members.iter().map(|(member, _)| member.transaction());
        all.map(|member| member.map_or(1, |member| member.statements.len().max(1))).sum()
    }

    pub(super) fn has_results(&self) -> bool {
        self.conditions.values().any(|conditions| !conditions.results.is_empty())
    }

    pub(super) fn forget_run(&mut self) {
        self.conditions.clear();
    }

    /// Adds the members' conditions to a step that follows the run.
    pub(super) fn complete(&self, partition: PartitionId, step: &mut Step) {
        let Some(Conditions { watched, results }) = self.conditions.get(&partition) else { return };
        if !matches!(step.action, Action::Read { .. } | Action::Commit { part: None, .. }) {
            step.watched.clone_from(watched);
            step.results.clone_from(results);
        }
    }

    /// Runs the members in order. If one has left, it stops as `Cold`, and must be run again.
    /// Returns the messages that the home is to publish.
    pub(super) fn run(
        &mut self,
        keyspace: &mut Keyspace<'_>,
        fetches: &Fetches,
    ) -> Result<Vec<(Bytes, Bytes)>, Stop> {
        let mut pass = Pass { has_sites: self.has_sites, ..Pass::default() };
        let mut has_ended = false;
        for (member, verdict) in &mut self.members {
            if matches!(verdict, Verdict::Pending | Verdict::Ran { .. }) {
                has_ended |= keyspace.steps() >= TURN_STEPS || pass.reply_bytes >= RUN_BYTES_MAX;
                *verdict = if has_ended {
                    Verdict::NextGroup
                } else {
                    pass.run(member, keyspace, fetches)
                };
                has_ended |= matches!(verdict, Verdict::NextGroup)
                    || self.is_run && matches!(verdict, Verdict::Alone | Verdict::Uncounted(_));
            }
        }
        if !pass.missing.is_empty() {
            return Err(Stop::Missing(pass.missing));
        }
        if pass.is_guess || pass.is_spoiled {
            return Err(Stop::Cold);
        }
        self.conditions = pass.conditions;
        Ok(pass.messages)
    }

    /// Answers the members, or starts them again, after the group's transaction has ended.
    pub(super) fn finish(self, cx: &mut Context<'_>, done: Origin, outcome: &Reply) {
        if self.is_run {
            let reply = self.reply_to_run(cx, outcome);
            return cx.answer(done, Seq(0), reply);
        }
        let (mut alone, mut next) = (Vec::new(), Vec::new());
        let receivers = Evaluated::in_reply(outcome).map(Evaluated::receivers).unwrap_or_default();
        for (member, verdict) in self.members {
            match (verdict, outcome) {
                (Verdict::Uncounted(fault), _) => cx.fail(member.origin, fault),
                (Verdict::Alone, _) => alone.push(member),
                (_, Reply::Fault(fault)) if fault.outcome() == Outcome::Refused => {
                    alone.push(member);
                }
                (Verdict::Pending | Verdict::NextGroup, _) => next.push(member),
                (_, Reply::Evaluated { result, .. }) if result.value == Value::NullArray => {
                    if member.id().is_some() || member.watched_absences().next().is_some() {
                        alone.push(member);
                    } else {
                        next.push(member);
                    }
                }
                (
                    Verdict::Ran { mut reply, written, first_message },
                    Reply::Evaluated { result, .. },
                ) => {
                    if let Reply::Evaluated { result: own, .. } = &mut *reply
                        && member.transaction().is_some_and(|it| it.orders_messages)
                    {
                        own.count_receivers(receivers.get(first_message..).unwrap_or_default());
                    }
                    sometimes!("scripts of several clients shared a commit");
                    sometimes!("a transaction with an id shared a commit", member.id().is_some());
                    // Without a session, an event only marks the reply as that of a write.
                    let event = result.events.last().copied().filter(|_| !written.is_empty());
                    cx.answer(member.origin, Seq(0), with_events(*reply, Vec::from_iter(event)));
                }
                (Verdict::Ran { .. }, _) => {
                    let request_id = member.id().unwrap_or(RequestId(0));
                    let detail = if let Reply::Fault(Fault::OutcomeUnknown { detail, .. }) = outcome
                    {
                        format!("it shared the commit of another transaction, and {detail}")
                    } else {
                        String::from("the commit that it shared was not confirmed")
                    };
                    cx.fail(member.origin, Fault::OutcomeUnknown { request_id, detail });
                }
            }
        }
        for member in alone {
            sometimes!("the scripts of a refused group ran alone");
            member.begin_alone(cx);
        }
        Self::begin(cx, done, next);
    }

    fn reply_to_run(self, cx: &Context<'_>, outcome: &Reply) -> Reply {
        let (Some(result), Some(layout)) = (Evaluated::in_reply(outcome), cx.view.layout()) else {
            return outcome.clone();
        };
        // A leader knows one of the request ids, so nothing was applied.
        let count = if result.value == Value::NullArray { 0 } else { self.members.len() };
        let results = self.members.into_iter().take(count).map_while(|(_, verdict)| {
            if let Verdict::Ran { reply, written, .. } = verdict {
                Some((*reply, written))
            } else {
                None
            }
        });
        run::reply(layout, results.collect(), &result.events)
    }
}

/// A transaction with the keys of all members, and no commands of its own. Its home has the key
/// that most members want, because the home's keys are free a round before the others.
fn subject_of(cx: &mut Context<'_>, request: &Request, members: &[Member]) -> Subject {
    let (mut users, mut overwritten) = (BTreeMap::<&Key, usize>::new(), Vec::new());
    let mut wanted = Wanted::Nothing;
    for member in members {
        member.keys().for_each(|key| *users.entry(key).or_default() += 1);
        let mut own = overwritten_keys(cx, &member.command);
        if own.len() < member.command.keys().count() {
            wanted = Wanted::Values;
        }
        overwritten.append(&mut own);
    }
    // Other nodes probably want the common keys too, so the group must wait in line for those.
    overwritten.retain(|key| users[key] == 1);
    let (&first, _) = users.iter().max_by_key(|(_, count)| **count).expect("members have keys");
    let all = Transaction {
        keys: users.keys().map(|&key| key.clone()).collect(),
        impact: Impact::Adds,
        has_script: members.iter().filter_map(Member::transaction).any(|own| own.has_script),
        ..Builder::new(first.bucket).into_single(usize::MAX)
    };
    let subject = Subject::at(cx, request, Command::Transaction(all), first.clone());
    Subject { wanted, overwritten, ..subject }
}

impl Pass {
    fn run(&mut self, member: &Member, keyspace: &mut Keyspace<'_>, fetches: &Fetches) -> Verdict {
        if member.has_doubtful_watch(fetches) {
            return Verdict::Alone;
        }
        let has_lost_watch = member.has_lost_watch(keyspace, fetches);
        let mut result = Err(Stop::Cold);
        let used = keyspace.run_one(member.value_bytes_max(), &mut |keyspace| {
            result = member.run(keyspace, has_lost_watch);
        });
        let mut published = keyspace.take_published();
        let Some(used) = used.filter(|used| used.iter().all(|(key, _)| member.may_use(key))) else {
            return self.leave(Verdict::Alone);
        };
        let mut reply = match result {
            Err(stop) => return self.on_stop(stop, fetches),
            Ok(_) if self.is_guess || self.is_spoiled => return Verdict::Pending,
            Ok(reply) => reply,
        };
        // Only a write that depends on no read outranks earlier writes in other sites.
        if self.has_sites && used.iter().any(|(_, access)| *access == Access::OverwriteAfterRead) {
            return self.leave(Verdict::NextGroup);
        }
        for watch in member.watched_absences().filter(|_| !has_lost_watch) {
            self.conditions_in(fetches.partition(&watch.0)).watched.push(watch.clone());
        }
        member.complete(&mut reply, &used, fetches);
        if let Some(name) = member.name() {
            self.add_result(name, &reply, &used, fetches);
        }
        let first_message = self.messages.len();
        if let Reply::Evaluated { result, .. } = &mut reply {
            let messages = published.iter().map(|(_, message)| message.len());
            self.reply_bytes += result.value.bytes() + messages.sum::<usize>();
            if let Some(own) = member.transaction().filter(|own| own.orders_messages) {
                self.messages.append(&mut trace::take_messages(&mut published, own.is_traced));
            }
            result.published = published;
        }
        self.reply_bytes += reads(&mut reply)
            .into_iter()
            .flat_map(|read| &read.siblings)
            .map(Entry::bytes)
            .sum::<usize>();
        let written = used.into_iter().filter(|(_, access)| *access != Access::Read);
        let written = written.map(|(key, _)| key).collect();
        Verdict::Ran { reply: Box::new(reply), written, first_message }
    }

    fn on_stop(&mut self, stop: Stop, fetches: &Fetches) -> Verdict {
        match stop {
            Stop::Missing(mut keys)
                if fetches.misses.len() < SHARED_MISSES_MAX && keys.len() <= GROUP_KEYS_MAX =>
            {
                self.missing.append(&mut keys);
            }
            Stop::Cold => {}
            Stop::Aborted(_) if self.is_guess => {}
            Stop::Aborted(fault) if receivers::uncounted(&fault).is_some() => {
                return self.leave(Verdict::Uncounted(fault));
            }
            Stop::Aborted(_) | Stop::Missing(_) | Stop::Unlisted => {
                return self.leave(Verdict::Alone);
            }
        }
        self.is_guess = true;
        Verdict::Pending
    }

    fn leave(&mut self, verdict: Verdict) -> Verdict {
        sometimes!("a transaction left its group");
        self.is_spoiled = true;
        verdict
    }

    /// Has the result stored with the first key, and the id with the others, for OUTCOME.
    fn add_result(
        &mut self,
        name: RequestName,
        reply: &Reply,
        used: &[(Key, Access)],
        fetches: &Fetches,
    ) {
        let mut partitions = BTreeSet::new();
        partitions.extend(used.iter().map(|(key, _)| fetches.partition(key)));
        for partition in partitions {
            let result = if partition == name.token.partition(fetches.partitions) {
                (name, reply.to_stored())
            } else {
                (name, Reply::Internal(InternalReply::Ack).to_stored())
            };
            self.conditions_in(partition).results.push(result);
        }
    }

    fn conditions_in(&mut self, partition: PartitionId) -> &mut Conditions {
        self.conditions.entry(partition).or_default()
    }
}
