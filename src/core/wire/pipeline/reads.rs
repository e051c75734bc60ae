//! Read groups: reads that wait only for each other, answered from one read of each of their keys.
//!
//! Reads of one key take turns, so that the later one shows nothing older. Sharing a reply keeps
//! that order without a round trip for each. In an ordered bucket all reads take turns, and a group
//! reads its keys at one instant.
//!
//! The pages of a collection are read later than its head. So a group ends at the first call that
//! needs pages, and that call goes to the leader, in a run with those behind it if it can.

use std::collections::BTreeMap;

use super::Pipeline;
use super::locks::Chain;
use crate::api::{Command, Fault, Op, Page, Reply, Request};
use crate::hash::{Key, Token};
use crate::limits::{RUN_BYTES_MAX, RUN_COMMANDS_MAX};
use crate::wire::call::{Answer, Call, reply_bytes};

/// The most calls in a connection's first group, when the size of its values is not known yet.
pub(super) const FIRST_GROUP_CALLS: usize = 16;
/// The most keys that the calls of a group may name.
const GROUP_KEYS_MAX: usize = 1_024;

#[derive(Debug)]
pub(super) struct Group {
    /// Reads the keys.
    pub(super) call: Call,
    /// In ascending order.
    keys: Vec<Key>,
    members: Vec<u64>,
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
        let members = self.readers_from(first);
        if members.len() < 2 {
            return;
        }
        let mut reads = BTreeMap::<Key, Request>::new();
        for &number in &members {
            let entry = self.entry(number);
            entry.is_in_run = true;
            for request in entry.call.requests() {
                for key in read_keys(&request.op) {
                    let op = || Op::Get { key: key.clone() };
                    let get = || Request { op: op(), session: None, ..*request };
                    let shared = reads.entry(key.clone()).or_insert_with(get);
                    shared.variation = shared.variation.filter(|&it| Some(it) == request.variation);
                    shared.context |= request.context;
                }
            }
        }
        let (keys, requests) = reads.into_iter().unzip();
        let (mut call, entry) = (Call::many(requests, Answer::Silence), self.entry(first));
        if entry.is_ordered {
            call.read_at_one_instant();
        }
        entry.group = Some(Box::new(Group { call, keys, members }));
    }

    /// A read and those with the same options that wait only for it and for each other.
    fn readers_from(&self, first: u64) -> Vec<u64> {
        let (head, mut members) = (self.peek(first), Vec::new());
        let is_awaited = || head.footprint.as_ref().is_some_and(|it| self.locks.is_awaited(it));
        let model = head.call.requests().first().filter(|it| !read_keys(&it.op).is_empty());
        let Some(model) = model.filter(|_| is_awaited()) else { return members };
        let options = |it: &Request| (it.op.bucket(), it.level, it.by_policy, it.r, it.left_ms);
        let fits = |request: &Request| {
            let is_read = matches!(request.op, Op::Get { .. })
                || head.is_ordered && !read_keys(&request.op).is_empty();
            is_read && request.session.is_none() && options(request) == options(model)
        };
        let (mut chain, mut next, mut keys) = (Chain::default(), Some(first), 0);
        while let Some(number) = next.filter(|_| members.len() < self.group_calls_max) {
            let entry = self.peek(number);
            let requests = entry.call.requests();
            keys += requests.iter().map(|it| read_keys(&it.op).len()).sum::<usize>();
            if let Some(footprint) = &entry.footprint
                && keys <= GROUP_KEYS_MAX
                && entry.grouping == Grouping::Possible
                && entry.is_ordered == head.is_ordered
                && !entry.is_refused
                && !entry.is_in_run
                && requests.iter().all(fits)
                && chain.add(&self.locks, number, footprint)
            {
                members.push(number);
            }
            next = chain.next_candidate();
        }
        members
    }

    /// Takes a reply for the group that begins with this call.
    pub(super) fn on_group_reply(&mut self, first: u64, slot: u32, reply: Box<Reply>) {
        let bytes = reply_bytes(&reply);
        let entry = self.entry(first);
        let group = entry.group.as_mut().expect("the caller found the group");
        let kept_bytes = bytes - group.call.on_reply(slot, reply);
        entry.held_bytes += kept_bytes;
        let ended = entry.group.take_if(|group| group.call.is_ready());
        self.held_bytes += kept_bytes;
        self.last_reply_bytes = bytes;
        if let Some(group) = ended {
            let freed_bytes = std::mem::take(&mut self.entry(first).held_bytes);
            self.held_bytes -= freed_bytes;
            self.end_group(first, *group);
        }
    }

    fn end_group(&mut self, first: u64, Group { call, keys, members }: Group) {
        let is_degraded = call.is_degraded;
        let (replies, _) = call.into_parts();
        let (replies, is_ordered) = (replies.as_slice(), self.peek(first).is_ordered);
        // Such a fault may be due to another call's keys.
        let has_failed = replies.iter().any(|reply| {
            let Reply::Fault(fault) = reply else { return false };
            is_ordered || matches!(fault, Fault::BadRequest { .. })
        });
        let find = |key: &Key| {
            let found = keys.binary_search(key).ok().and_then(|index| replies.get(index));
            found.expect("a group reads the keys of all its calls")
        };
        let (bytes_max, mut answered) = (self.held_bytes + RUN_BYTES_MAX, 0);
        for &number in &members {
            self.entry(number).call.is_degraded |= is_degraded;
            if has_failed || self.held_bytes > bytes_max || !self.answer_member(number, &find) {
                break;
            }
            self.end(number);
            answered += 1;
        }
        let is_whole = answered == members.len();
        let at_least = if is_whole { self.group_calls_max } else { 2 };
        self.group_calls_max = (2 * answered).clamp(at_least, RUN_COMMANDS_MAX);
        for number in members.into_iter().skip(answered) {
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
    fn answer_member<'a>(&mut self, number: u64, find: &dyn Fn(&Key) -> &'a Reply) -> bool {
        let entry = self.entry(number);
        if let [Request { op: Op::Get { key }, .. }] = entry.call.requests()
            && entry.share.is_some()
            && entry.call.needs_pages(find(key))
        {
            entry.grouping = Grouping::NeedsPages;
            return false;
        }
        (entry.grouping, entry.share) = (Grouping::Started, None);
        let mut kept_bytes = 0;
        for _ in 0..entry.call.requests().len() {
            let (slot, request) = entry.call.next_request().expect("its requests were counted");
            let reply = if let Op::Get { key } = &request.op {
                find(key).clone()
            } else {
                let read =
                    |key| if let Reply::Read(it) = find(key) { Some(it.clone()) } else { None };
                let items = read_keys(&request.op).iter().map(|key| (key.clone(), read(key)));
                Reply::Page(Page { items: items.collect(), next: Token(0) })
            };
            kept_bytes += reply_bytes(&reply) - entry.call.on_reply(slot, reply);
        }
        entry.held_bytes += kept_bytes;
        let is_ready = entry.call.is_ready();
        self.held_bytes += kept_bytes;
        is_ready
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
