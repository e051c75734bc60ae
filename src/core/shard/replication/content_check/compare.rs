//! Compares one range with another holder. That takes one checksum if they agree, and otherwise a
//! digest for each key.
//!
//! The two read the range at different times, so a key that differs is only a suspect.

use std::collections::BTreeSet;

use super::repair::RepairOp;
use super::{ContentCheck, TIMEOUT_MS};
use crate::api::Scan;
use crate::causality::{NodeId, Object};
use crate::hash::{BucketId, Fingerprint, Key, Token};
use crate::marks::sometimes;
use crate::shard::calls::{Context, Event, Next, Operation, OperationId};
use crate::shard::protocol::content_check::{Body, ContentMessage, Digests, KeyRange};
use crate::shard::protocol::{CallId, Message, PageOf, Seq};
use crate::shard::replica::Duty;
use crate::shard::replication::full_page;
use crate::time::Mono;

/// The side that asks. It waits for its own page, and then for the peer.
#[derive(Debug)]
pub(super) struct CompareOp {
    id: OperationId,
    range: KeyRange,
    peer: NodeId,
    own: Vec<(Key, u64)>,
    deadline: Mono,
}

/// The side that answers. It waits for its own page.
#[derive(Debug)]
struct AnswerOp {
    asker: NodeId,
    call: CallId,
    end: Option<Token>,
    checksum: u64,
    deadline: Mono,
}

impl Operation for CompareOp {
    type Owner = ContentCheck;

    fn wake(&self) -> Mono {
        self.deadline
    }

    fn step(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        check: &mut ContentCheck,
        event: Event,
    ) -> Next<Self> {
        let mut suspects = BTreeSet::new();
        match event {
            Event::Answer(_, Message::PageReply { items, next, refusal: None, .. }) => {
                (self.own, self.range.end) = (digests(items, next, cx.now.unix_ms), next);
                check.move_past(cx, self.range);
                // The peer may have more tombstones and expired keys in the range.
                let limit = self.range.limit + self.range.limit.div_ceil(8);
                let body = Body::Compare(KeyRange { limit, ..self.range }, checksum(&self.own));
                cx.send(Seq(0), self.peer, body.into_message(cx.operations.call(self.id, 1)));
                return Some(self);
            }
            Event::Answer(_, Message::Content(message)) => {
                sometimes!("a content check found a range equal", message.body == Body::Equal);
                if let Body::Different(theirs) = message.body {
                    check.move_past(cx, KeyRange { end: theirs.end, ..self.range });
                    suspects = differing_keys(&self.own, &theirs);
                }
            }
            Event::ViewChange if cx.view.reaches(self.peer) => return Some(self),
            Event::Answer(..) | Event::Timer | Event::ViewChange | Event::RingChange => {}
        }
        if suspects.is_empty() {
            check.pause(cx);
        } else {
            RepairOp::begin(cx, check, self.range.partition, suspects);
        }
        None
    }
}

impl CompareOp {
    pub(super) fn begin(cx: &mut Context<'_>, range: KeyRange, peer: NodeId) {
        let (id, deadline) = read_page(cx, range);
        cx.wait(id, Some(Box::new(Self { id, range, peer, own: Vec::new(), deadline })));
    }
}

impl Operation for AnswerOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.deadline
    }

    fn step(self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        match event {
            Event::Answer(_, Message::PageReply { items, next, refusal: None, .. }) => {
                let end = next.into_iter().chain(self.end).min();
                let keys = digests(items, end, cx.now.unix_ms);
                let is_equal = end == self.end && checksum(&keys) == self.checksum;
                let body =
                    if is_equal { Body::Equal } else { Body::Different(Digests { keys, end }) };
                cx.send(Seq(0), self.asker, body.into_message(self.call));
                None
            }
            Event::ViewChange | Event::RingChange => Some(self),
            Event::Answer(..) | Event::Timer => None,
        }
    }
}

/// Answers another holder's request. A replica that is not ready lets it time out.
pub(crate) fn on_request(cx: &mut Context<'_>, asker: NodeId, message: &ContentMessage) {
    if let Body::Compare(range, checksum) = message.body
        && cx.partitions.able_to(Duty::BeSource, range.partition).is_some()
    {
        let (id, deadline) = read_page(cx, range);
        let answer = AnswerOp { asker, call: message.call, end: range.end, checksum, deadline };
        cx.wait(id, Some(Box::new(answer)));
    }
}

/// Asks this shard for the first page of a range. Returns the id and deadline of the operation that
/// must wait for it. The page has the values, so that its limit in bytes bounds the disk reads.
fn read_page(cx: &mut Context<'_>, range: KeyRange) -> (OperationId, Mono) {
    let id = cx.operations.open();
    let message = Message::Page {
        call: cx.operations.call(id, 0),
        partition: range.partition,
        scan: Scan { limit: range.limit.into(), ..full_page(BucketId(0), range.start, true) },
        of: PageOf::Replica,
        left_ms: TIMEOUT_MS,
    };
    cx.send_local(Seq(0), message);
    (id, cx.now.mono.plus_ms(TIMEOUT_MS.into()))
}

/// The digests of the keys before `end`. They leave out what replicas purge at different times:
/// contexts, expired values and the metadata of convergent values.
fn digests(items: Vec<(Key, Object)>, end: Option<Token>, unix_ms: u64) -> Vec<(Key, u64)> {
    let digest = |(key, mut object): (Key, Object)| {
        object.hide_expired(unix_ms);
        let mut digest = Fingerprint::default();
        digest.add(&key.bucket.0.to_le_bytes());
        digest.add(&key.bytes);
        for entry in object.values() {
            let numbers =
                [entry.dot.actor.0, entry.dot.seq, entry.hlc.0, entry.expiry_ms, entry.tag.into()];
            digest.add(numbers.map(u64::to_le_bytes).as_flattened());
            digest.add(&entry.path);
            digest.add(&entry.payload);
        }
        object.has_value().then(|| (key, digest.finish()))
    };
    items.into_iter().filter(|(key, _)| is_before(key, end)).filter_map(digest).collect()
}

/// A checksum that ignores order, because replicas may order the keys of one token differently.
fn checksum(digests: &[(Key, u64)]) -> u64 {
    digests.iter().fold(0, |sum, (_, digest)| sum.wrapping_add(*digest))
}

fn differing_keys(own: &[(Key, u64)], theirs: &Digests) -> BTreeSet<Key> {
    let mut unmatched = BTreeSet::new();
    for item in own.iter().filter(|(key, _)| is_before(key, theirs.end)).chain(&theirs.keys) {
        if !unmatched.remove(item) {
            unmatched.insert(item);
        }
    }
    unmatched.into_iter().map(|(key, _)| key.clone()).collect()
}

fn is_before(key: &Key, end: Option<Token>) -> bool {
    end.is_none_or(|end| key.token < end)
}
