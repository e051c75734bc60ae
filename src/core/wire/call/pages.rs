//! The second step of a read that has found the head of a paged collection.
//!
//! Only the leader of its partition reads the pages. A transaction within one partition is sent
//! there and runs again. Otherwise the leader returns each such collection in its inline form,
//! which takes the place of the head in the first replies.
//!
//! A large convergent collection has no leader. The members that the answer needs are read from its
//! replicas, at the level of the first step.

use std::vec;

use super::witness::Asked;
use super::{Call, Replies};
use crate::api::collection::Kind;
use crate::api::collection::paged::Head;
use crate::api::convergent::chunks::{MemberRead, Wanted, is_chunked};
use crate::api::{Command, Consistency, Fault, Op, Read, Reply, Request, Transaction};
use crate::causality::{Entry, Ring, SessionPart};
use crate::cluster::Layout;
use crate::hash::{BucketId, Key, Token};
use crate::limits::{ANSWER_BYTES_MAX, PAGE_READ_TIMEOUT_MS, WHOLE_COLLECTION_BYTES_MAX};
use crate::redis::eval::{self, Stop};
use crate::redis::wanted::{surely_reads_pages, wanted_members};
use crate::shard::{makes_expiry_durable, resolve_read};
use crate::time::{Mono, Now};

/// The values that an answer shows.
#[derive(Clone, Copy, Debug)]
pub(in crate::wire) struct Shown<'a> {
    /// The key of each read. Pages and lists of conflicts name their own.
    pub(in crate::wire) keys: &'a [Key],
    /// Whether it shows the siblings that lose too.
    pub(in crate::wire) has_losers: bool,
    /// A key with a larger collection among its siblings keeps its heads.
    pub(in crate::wire) bytes_max: usize,
}

/// The level of a call's requests.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::wire) struct Level {
    consistency: Consistency,
    by_policy: bool,
    numbers: [Option<u8>; 2],
    bucket: BucketId,
}

/// How the replies to a call become the result of its transaction.
#[derive(Debug)]
pub(in crate::wire) enum Evaluation {
    /// It runs on them.
    Here(Transaction),
    /// The same for SSCAN or HSCAN, whose read has one page and the next cursor.
    OnPage(Transaction),
    /// It is a STRLEN with this result, unless the value has expired since.
    Length(usize),
    /// The leader has run it.
    Done(Reply),
}

/// The requests for the leaders, and the replies that they complete.
#[derive(Debug)]
pub(in crate::wire) struct PageReads {
    pub(in crate::wire) replies: Replies,
    pub(in crate::wire) evaluation: Option<Evaluation>,
    pub(in crate::wire) requests: vec::IntoIter<Request>,
    /// For each request, the position of the read that it replaces; none if it is the transaction.
    positions: Vec<usize>,
    sent: u32,
    /// Whether the answer can show a head, as it then does for a broken collection.
    may_summarize: bool,
    /// Whether the replies show several keys at one instant, which a later version would spoil.
    is_of_one_instant: bool,
    pub(in crate::wire) missing: usize,
}

impl Level {
    pub(in crate::wire) fn of(request: &Request) -> Self {
        Self {
            consistency: request.level,
            by_policy: request.by_policy,
            numbers: [request.r, request.w],
            bucket: request.op.bucket().unwrap_or_default(),
        }
    }

    /// Whether a read at this level reports an expiry only once that is durable.
    #[cold]
    pub(super) fn makes_expiry_durable(self, layout: &Layout) -> bool {
        let Self { consistency: level, by_policy, numbers: [r, w], bucket } = self;
        let mut read = Request { level, by_policy, r, w, ..Request::new(Op::Count { bucket }) };
        resolve_read(layout, &mut read) && makes_expiry_durable(layout, &read)
    }
}

impl<'a> Shown<'a> {
    /// The whole value that wins under each of these keys.
    pub(in crate::wire) fn winners(keys: &'a [Key]) -> Self {
        Self { keys, has_losers: false, bytes_max: usize::MAX }
    }

    /// The size of a key's collection, if this shows one that is in pages.
    fn paged(self, siblings: &[Entry]) -> Option<(Kind, usize)> {
        let size = |entry: &Entry| Some(Head::of(entry)?.inline_bytes(Kind::of(entry)));
        let mut shown = siblings.iter().take(if self.has_losers { usize::MAX } else { 1 });
        let found = shown.find_map(|entry| size(entry).map(|bytes| (Kind::of(entry), bytes)))?;
        let fits = self.bytes_max == usize::MAX
            || siblings.iter().filter_map(size).all(|bytes| bytes <= self.bytes_max);
        fits.then_some(found)
    }

    /// Whether a reply has a head that this shows.
    pub(in crate::wire) fn finds_head(self, reply: &Reply) -> bool {
        items(reply).into_iter().any(|(_, siblings)| self.paged(siblings).is_some())
    }
}

impl Call {
    /// Whether its answer may take a second step.
    pub(in crate::wire) fn may_read_pages(&self) -> bool {
        self.transaction().is_some() || self.answer.shown().is_some()
    }

    /// Whether its transaction must go on to the leader after this reply for its only key.
    pub(in crate::wire) fn needs_pages(&self, reply: &Reply) -> bool {
        let (Some(transaction), Reply::Read(read)) = (self.transaction(), reply) else {
            return false;
        };
        Shown::winners(&[]).finds_head(reply) && !are_heads_enough(transaction, &[read])
    }
}

/// Whether a transaction can do without pages, as LLEN can. That does not depend on the clock.
fn are_heads_enough(transaction: &Transaction, reads: &[&Read]) -> bool {
    eval::run_on_reads(transaction, reads, Now { mono: Mono(0), unix_ms: 0 }) != Err(Stop::Cold)
}

impl PageReads {
    /// For a transaction that only reads and has found a head, in a ring of so many partitions.
    pub(in crate::wire) fn of_transaction(
        replies: Replies,
        transaction: Transaction,
        partitions: u16,
    ) -> Self {
        if reads(&replies).any(|read| read.is_some_and(has_chunks)) {
            return Self::of_members(replies, transaction);
        }
        if let [Reply::Read(read)] = replies.as_slice()
            && let [head] = &read.siblings[..]
            && surely_reads_pages(&transaction, Kind::of(head))
        {
            return Self::new(replies, vec![Command::Transaction(transaction)], Vec::new());
        }
        if replies.reads().ok().is_none_or(|reads| are_heads_enough(&transaction, &reads)) {
            let evaluation = Some(Evaluation::Here(transaction));
            Self { evaluation, ..Self::new(replies, Vec::new(), Vec::new()) }
        } else if transaction.spans(partitions) {
            let reads = Self::of_values(replies, Shown::winners(&transaction.keys));
            Self { evaluation: Some(Evaluation::Here(transaction)), ..reads }
        } else {
            Self::new(replies, vec![Command::Transaction(transaction)], Vec::new())
        }
    }

    /// The same in a convergent bucket.
    fn of_members(replies: Replies, transaction: Transaction) -> Self {
        let (mut commands, mut positions, mut is_page) = (Vec::new(), Vec::new(), false);
        let keys = transaction.keys.iter().cloned().zip(wanted_members(&transaction));
        for (position, (read, (key, wanted))) in reads(&replies).zip(keys).enumerate() {
            let Some(wanted) = wanted.filter(|_| read.is_some_and(has_chunks)) else { continue };
            is_page |= matches!(wanted, Wanted::Page { .. });
            commands.push(Command::GetMembers(Box::new(MemberRead { key, wanted })));
            positions.push(position);
        }
        let evaluation = if is_page { Evaluation::OnPage } else { Evaluation::Here }(transaction);
        Self { evaluation: Some(evaluation), ..Self::new(replies, commands, positions) }
    }

    /// Gives the reads of convergent collections a level, and the events that they must reflect.
    pub(in crate::wire) fn at(mut self, mut level: Level, asked: &[Asked]) -> Self {
        if let [Reply::Changes(_)] = self.replies.as_slice() {
            level = Level { consistency: Consistency::One, ..Level::default() };
        }
        self.is_of_one_instant &= level.consistency == Consistency::Strict;
        let found: Vec<Option<&Read>> = reads(&self.replies).collect();
        for (request, &position) in self.requests.as_mut_slice().iter_mut().zip(&self.positions) {
            let Some(read) = found.get(position).copied().flatten().filter(|it| has_chunks(it))
            else {
                continue;
            };
            let mut seen = read.unsettled.clone();
            asked.get(position).into_iter().for_each(|(_, session)| seen.join(session));
            (request.level, request.by_policy) = (level.consistency, level.by_policy);
            [request.r, request.w] = level.numbers;
            request.session = Some(Box::new(SessionPart { ring: Ring::default(), seen }));
        }
        self
    }

    /// For replies whose values are shown.
    pub(in crate::wire) fn of_values(mut replies: Replies, shown: Shown<'_>) -> Self {
        let (mut commands, mut positions, mut total) = (Vec::new(), Vec::new(), 0);
        let is_feed = replies.as_slice().iter().any(|it| matches!(it, Reply::Changes(_)));
        if let Replies::One(reply) = &mut replies {
            shorten_page(reply, shown);
        }
        let mut refusal = None;
        for (position, (key, siblings)) in replies.as_slice().iter().flat_map(items).enumerate() {
            let Some((kind, bytes)) = shown.paged(siblings) else { continue };
            let Some(key) = key.or(shown.keys.get(position)) else { continue };
            total += bytes;
            // The cursor of the change feed covers all its keys, so the rest keep their heads.
            if is_feed && total > WHOLE_COLLECTION_BYTES_MAX {
                break;
            }
            if total > ANSWER_BYTES_MAX {
                refusal = Some(Fault::collection_too_large(kind, total));
            }
            commands.push(Command::GetContents { key: key.clone() });
            positions.push(position);
        }
        let Some(fault) = refusal else {
            return Self {
                may_summarize: shown.bytes_max < usize::MAX,
                is_of_one_instant: shown.keys.len() > 1,
                ..Self::new(replies, commands, positions)
            };
        };
        replies.as_mut_slice().fill(Reply::Fault(fault));
        Self::new(replies, Vec::new(), Vec::new())
    }

    fn new(replies: Replies, commands: Vec<Command>, positions: Vec<usize>) -> Self {
        let request = |command| Request {
            left_ms: PAGE_READ_TIMEOUT_MS,
            ..Request::new(Op::Conditional(Box::new(command)))
        };
        let requests: Vec<Request> = commands.into_iter().map(request).collect();
        let (missing, requests) = (requests.len(), requests.into_iter());
        Self {
            replies,
            evaluation: None,
            requests,
            positions,
            sent: 0,
            may_summarize: false,
            is_of_one_instant: false,
            missing,
        }
    }

    pub(in crate::wire) fn next_request(&mut self) -> Option<(u32, Box<Request>)> {
        let request = self.requests.next()?;
        self.sent += 1;
        Some((self.sent - 1, Box::new(request)))
    }

    pub(in crate::wire) fn on_reply(&mut self, slot: u32, mut reply: Reply) {
        self.missing = self.missing.checked_sub(1).expect("each missing reply comes once");
        let Some(&position) = usize::try_from(slot).ok().and_then(|it| self.positions.get(it))
        else {
            self.evaluation = Some(Evaluation::Done(reply));
            return;
        };
        if self.is_of_one_instant
            && let Reply::Read(new) = &reply
            && reads(&self.replies).nth(position).flatten().is_some_and(|old| has_changed(old, new))
        {
            let detail = String::from("a large collection changed while it was read; retry");
            reply = Reply::Fault(Fault::Unavailable { needed: 1, answered: 0, detail });
        }
        // The next poll of the change feed finds a replica that can answer.
        let may_pass = matches!(
            reply,
            Reply::Fault(
                Fault::Unavailable { .. } | Fault::KeyInUse | Fault::Stale { .. } | Fault::TimedOut
            )
        ) && reads(&self.replies).nth(position).flatten().is_some_and(has_chunks);
        let first = match self.replies.as_mut_slice() {
            [only] => Some(only),
            many => many.get_mut(position),
        };
        match (first.expect("a position is that of a reply"), reply) {
            (Reply::Read(old), Reply::Read(new)) => replace(old, new),
            (Reply::Page(page), Reply::Read(new)) => replace_item(&mut page.items, position, new),
            (Reply::Changes(it), Reply::Read(new)) => replace_item(&mut it.items, position, new),
            (Reply::Conflicts(list), Reply::Read(new)) => {
                list.items.get_mut(position).expect("a position is that of a key").1 = new.siblings;
            }
            // The change feed goes on without a leader, and shows the head.
            (Reply::Changes(_) | Reply::Fault(_), _) if !may_pass => {}
            (_, Reply::Fault(Fault::Damaged { .. })) if self.may_summarize => {}
            (first, fault) => *first = fault,
        }
        if let (0, [Reply::Page(page)]) = (self.missing, self.replies.as_mut_slice()) {
            page.items.retain(|(_, read)| read.as_ref().is_none_or(|it| !it.siblings.is_empty()));
        }
    }
}

fn has_changed(old: &Read, new: &Read) -> bool {
    let winner = |read: &Read| read.siblings.first().map(|entry| entry.dot);
    winner(old) != winner(new) && !has_chunks(old)
}

fn has_chunks(read: &Read) -> bool {
    read.siblings.first().is_some_and(is_chunked)
}

/// The read at each position of the replies.
fn reads(replies: &Replies) -> impl Iterator<Item = Option<&Read>> {
    replies.as_slice().iter().flat_map(|reply| {
        let items = if let Reply::Page(page) = reply {
            &page.items
        } else if let Reply::Changes(batch) = reply {
            &batch.items
        } else {
            return vec![if let Reply::Read(read) = reply { Some(read) } else { None }];
        };
        items.iter().map(|(_, read)| read.as_ref()).collect()
    })
}

/// The siblings of each key in a reply, with the key if the reply names it.
fn items(reply: &Reply) -> smallvec::SmallVec<[(Option<&Key>, &[Entry]); 1]> {
    fn siblings(read: Option<&Read>) -> &[Entry] {
        read.map_or(&[], |read| &read.siblings)
    }
    if let Reply::Page(page) = reply {
        page.items.iter().map(|(key, read)| (Some(key), siblings(read.as_ref()))).collect()
    } else if let Reply::Changes(batch) = reply {
        batch.items.iter().map(|(key, read)| (Some(key), siblings(read.as_ref()))).collect()
    } else if let Reply::Conflicts(conflicts) = reply {
        conflicts.items.iter().map(|(key, siblings)| (Some(key), &siblings[..])).collect()
    } else {
        [(None, siblings(if let Reply::Read(read) = reply { Some(read) } else { None }))].into()
    }
}

/// Ends the page of a scan before its collections outgrow one answer.
fn shorten_page(reply: &mut Reply, shown: Shown<'_>) {
    let Reply::Page(page) = reply else { return };
    let (mut total, mut before): (usize, Option<Token>) = (0, None);
    let is_beyond = |(key, read): &(Key, Option<Read>)| {
        total += read.as_ref().and_then(|it| shown.paged(&it.siblings)).map_or(0, |it| it.1);
        let starts_block =
            before.replace(key.token.block()).is_some_and(|it| it < key.token.block());
        total > WHOLE_COLLECTION_BYTES_MAX && starts_block
    };
    if let Some(end) = page.items.iter().position(is_beyond)
        && let Some((next, _)) = page.items.drain(end..).next()
    {
        page.next = next.token.with_cluster_tag(page.next.cluster_tag());
    }
}

fn replace_item(items: &mut [(Key, Option<Read>)], position: usize, new: Read) {
    let old = items.get_mut(position).and_then(|(_, read)| read.as_mut());
    replace(old.expect("a position is that of a read"), new);
}

/// A session must remember the versions that the leader has shown.
fn replace(old: &mut Read, mut new: Read) {
    new.unsettled.join(&old.unsettled);
    new.siblings.iter().for_each(|entry| new.unsettled.add(entry.dot));
    *old = new;
}
