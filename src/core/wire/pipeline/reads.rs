//! Read groups: reads that wait only for each other, answered from one read of each of their keys.
//!
//! Reads of one key take turns, so that the later one shows nothing older. Sharing a reply keeps
//! that order without a round trip for each. Ordered reads all take turns, and their group
//! reads its keys at one instant: by a double collect, or through the log if its bucket needs that.
//!
//! The pages of a collection are read later than its head. So a group ends at the first call that
//! needs pages, and that call goes to the leader, in a run with those behind it if it can.

use std::collections::BTreeMap;

use super::{Entry, Pipeline};
use crate::api::{Collect, Command, Fault, Op, Page, Reply, Request};
use crate::hash::{Key, Token};
use crate::limits::{RUN_BYTES_MAX, RUN_COMMANDS_MAX};
use crate::shard::Order;
use crate::wire::call::collect::Purpose;
use crate::wire::call::{Answer, Call, reply_bytes};

/// The most calls in a connection's first group, when the size of its values is not known yet. A
/// double collect needs no such limit, because it stops at large values.
const FIRST_GROUP_CALLS: usize = 16;
/// The most keys that the calls of a group may name.
const GROUP_KEYS_MAX: usize = 1_024;

#[derive(Debug)]
pub(super) struct Group {
    /// Reads the keys.
    pub(super) call: Call,
    /// For each key of each member in turn, the position of its read in `call`.
    positions: Vec<usize>,
    /// Each call with the number of reads that it needs, counted from the first.
    members: Vec<(u64, usize)>,
}

/// Whether a call may be part of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Grouping {
    Possible,
    /// Its group has found a collection whose pages it needs.
    NeedsPages,
    /// Its group has failed.
    Alone,
    /// It has sent a request of its own.
    Started,
}

impl Pipeline {
    /// Makes a runnable call the first of a group, if it reads and other reads wait for it.
    pub(super) fn start_group(&mut self, first: u64) {
        let numbers = self.readers_from(first);
        if numbers.len() < 2 {
            return;
        }
        let (mut known, mut reads) =
            (BTreeMap::new(), Vec::<Request>::with_capacity(numbers.len()));
        let mut positions = Vec::with_capacity(numbers.len());
        let mut members = Vec::with_capacity(numbers.len());
        for &number in &numbers {
            for request in self.peek(number).call.requests() {
                for key in read_keys(&request.op) {
                    let position = *known.entry(key).or_insert(reads.len());
                    positions.push(position);
                    if let Some(shared) = reads.get_mut(position) {
                        widen(shared, request);
                        continue;
                    }
                    let (op, session) = (Op::Get { key: key.clone() }, request.session.clone());
                    reads.push(Request { op, session, collect: Collect::No, ..*request });
                }
            }
            members.push((number, reads.len()));
        }
        let purpose = Purpose::Pipeline {
            leading_keys: members.first().map_or(0, |&(_, needed)| needed),
            are_separate: reads.len() == numbers.len() && positions.len() == numbers.len(),
        };
        for number in numbers {
            self.entry(number).is_in_run = true;
        }
        let (mut call, entry) = (Call::many(reads, Answer::Silence), self.entry(first));
        match entry.order {
            Order::ByKey => {}
            Order::Strict => call.collect_twice(purpose),
            Order::Logged => call.read_at_one_instant(),
        }
        entry.group = Some(Box::new(Group { call, positions, members }));
    }

    /// A read and those with the same options that wait only for it and for each other.
    fn readers_from(&self, first: u64) -> Vec<u64> {
        let (head, mut members) = (self.peek(first), Vec::new());
        let is_awaited = || head.footprint.as_ref().is_none_or(|it| self.locks.is_awaited(it));
        let model = head.call.requests().first().filter(|it| !read_keys(&it.op).is_empty());
        let Some(model) = model.filter(|_| is_awaited()) else { return members };
        let options = |it: &Request| (it.op.bucket(), it.level, it.by_policy, it.r, it.left_ms);
        let ring = |it: &Request| it.session.as_ref().map(|session| session.ring);
        let fits = |request: &Request| {
            let is_read = matches!(request.op, Op::Get { .. })
                || head.is_ordered() && !read_keys(&request.op).is_empty();
            is_read
                && (request.session.is_none() || head.is_ordered())
                && ring(request) == ring(model)
                && options(request) == options(model)
        };
        let calls_max = match (head.order, self.group_calls_max) {
            (Order::Strict, learned) => learned.unwrap_or(GROUP_KEYS_MAX),
            (_, learned) => learned.unwrap_or(FIRST_GROUP_CALLS).min(RUN_COMMANDS_MAX),
        };
        let mut keys = 0;
        self.visit_chain(
            first,
            |it: &Entry| it.grouping == Grouping::Possible && it.call.requests().iter().all(fits),
            |number, entry| {
                keys +=
                    entry.call.requests().iter().map(|it| read_keys(&it.op).len()).sum::<usize>();
                members.extend((keys <= GROUP_KEYS_MAX).then_some(number));
                keys <= GROUP_KEYS_MAX && members.len() < calls_max
            },
        );
        members
    }

    /// Takes a reply for the group that begins with this call.
    pub(super) fn on_group_reply(&mut self, first: u64, slot: u32, reply: Box<Reply>) {
        let bytes = reply_bytes(&reply);
        let entry = self.entry(first);
        let group = entry.group.as_mut().expect("the caller found the group");
        let had_request = group.call.has_request();
        let kept_bytes = bytes - group.call.on_reply(slot, reply);
        let has_request = group.call.has_request();
        entry.held_bytes += kept_bytes;
        let ended = entry.group.take_if(|group| group.call.is_ready());
        self.held_bytes += kept_bytes;
        self.last_reply_bytes = bytes;
        if has_request && !had_request {
            self.make_runnable(first);
        } else if had_request && !has_request {
            self.runnable.retain(|&number| number != first);
        }
        if let Some(group) = ended {
            let freed_bytes = std::mem::take(&mut self.entry(first).held_bytes);
            self.held_bytes -= freed_bytes;
            self.end_group(first, *group, freed_bytes);
        }
    }

    fn end_group(&mut self, first: u64, Group { call, positions, members }: Group, bytes: usize) {
        let is_degraded = call.is_degraded;
        let (replies, _) = call.into_parts();
        let (replies, is_ordered) = (replies.as_slice(), self.peek(first).is_ordered());
        let is_strict = self.peek(first).order == Order::Strict;
        // Such a fault may be due to another call's keys.
        let has_failed = replies.iter().any(|reply| {
            let Reply::Fault(fault) = reply else { return false };
            is_ordered || matches!(fault, Fault::BadRequest { .. })
        });
        let mut found = positions.iter().filter_map(|&position| replies.get(position));
        let (bytes_max, mut answered) = (self.held_bytes + bytes.max(RUN_BYTES_MAX), 0);
        for &(number, needed) in &members {
            self.entry(number).call.is_degraded |= is_degraded;
            if has_failed
                || needed > replies.len()
                || self.held_bytes > bytes_max
                || !self.answer_member(number, &mut found)
            {
                break;
            }
            self.end(number);
            answered += 1;
        }
        if answered < members.len() {
            self.group_calls_max = Some((2 * answered).clamp(2, GROUP_KEYS_MAX));
        } else if let Some(before) =
            self.group_calls_max.or((!is_strict).then_some(FIRST_GROUP_CALLS))
        {
            self.group_calls_max = Some((2 * answered).clamp(before, GROUP_KEYS_MAX));
        }
        for (number, _) in members.into_iter().skip(answered) {
            let entry = self.entry(number);
            entry.is_in_run = false;
            if has_failed {
                entry.grouping = Grouping::Alone;
            }
            if entry.awaited_locks == 0 {
                self.make_runnable(number);
            }
        }
    }

    /// Gives a call the replies for its keys. Returns whether it needs nothing else.
    fn answer_member<'a>(
        &mut self,
        number: u64,
        found: &mut (impl Iterator<Item = &'a Reply> + Clone),
    ) -> bool {
        let entry = self.entry(number);
        if let [Request { op: Op::Get { .. }, .. }] = entry.call.requests()
            && entry.share.is_some()
            && found.clone().next().is_some_and(|reply| entry.call.needs_pages(reply))
        {
            entry.grouping = Grouping::NeedsPages;
            return false;
        }
        (entry.grouping, entry.share) = (Grouping::Started, None);
        entry.call.collect_once();
        let mut next = || found.next().expect("a group reads the keys of all its calls");
        let mut kept_bytes = 0;
        for _ in 0..entry.call.requests().len() {
            let (slot, request) = entry.call.next_request().expect("its requests were counted");
            let reply = if let Op::Get { .. } = request.op {
                next().clone()
            } else {
                let item = |key: &Key| (key.clone(), next().read().cloned());
                let items = read_keys(&request.op).iter().map(item).collect();
                Reply::Page(Page { items, next: Token(0) })
            };
            kept_bytes += reply_bytes(&reply) - entry.call.on_reply(slot, reply);
        }
        entry.held_bytes += kept_bytes;
        let is_ready = entry.call.is_ready();
        self.held_bytes += kept_bytes;
        is_ready
    }
}

/// Makes the read of a key serve another request for that key too.
fn widen(shared: &mut Request, other: &Request) {
    shared.variation = shared.variation.filter(|&it| Some(it) == other.variation);
    shared.context |= other.context;
    if let (Some(shared), Some(other)) = (&mut shared.session, &other.session) {
        shared.seen.join(&other.seen);
    }
}

/// The keys of an operation that only fetches them; none for any other.
fn read_keys(op: &Op) -> &[Key] {
    if let Op::Get { key } = op {
        std::slice::from_ref(key)
    } else if let Op::Conditional(command) = op
        && let Command::GetMany { keys } = &**command
    {
        keys
    } else {
        &[]
    }
}
