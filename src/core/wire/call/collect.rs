//! The double collect, by which plain reads at `strict` show several keys at one instant. Source:
//! Afek et al., "Atomic Snapshots of Shared Memory", 1993.
//!
//! A *collect* reads each key once, and begins when the one before it has ended. If two in a row
//! find the same versions, every key had those between the two. Only the second needs a majority,
//! so with three replicas the first is made from the local copies.
//!
//! One collect suffices if a shard has read all its copies in one step, and a peer has confirmed
//! them afterwards (`shard/replication/read/confirm.rs`). The replies then name the same instant.
//!
//! Keys that have changed are *hot*. After three failures a transaction reads the hot keys, between
//! two collects of the others. A single hot key is read that way at once, and needs no transaction.
//! If the others still change, the transaction reads all keys.

use super::{Call, Many, Work, reply_bytes};
use crate::api::collect::Moment;
use crate::api::{Collect, Command, Op, Reply, Request};
use crate::limits::{RUN_BYTES_MAX, WRITE_TIMEOUT_MS};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};

/// The failures after which a transaction reads the hot keys, and all keys.
const FAILURES_BEFORE_LOG: u8 = 3;
const FAILURES_MAX: u8 = 5;
/// The most reads that are likely to reach a shard in one step.
const ONE_STEP_KEYS_MAX: usize = 128;

#[derive(Debug)]
pub(super) struct Collects {
    /// The read of each key.
    reads: Vec<Request>,
    purpose: Purpose,
    round: Round,
    /// After the first round: the position in `reads` of each key that this round reads.
    positions: Vec<usize>,
    /// Whether each key is hot; empty until one is.
    is_hot: Vec<bool>,
    has_failed: bool,
    failures: u8,
}

/// What the reads are for.
#[derive(Clone, Copy, Debug)]
pub(in crate::wire) enum Purpose {
    Command,
    /// Pipelined commands, of which the first needs only the `leading_keys`. If each read is a
    /// command of its own, the reads may take effect one after another.
    Pipeline {
        leading_keys: usize,
        are_separate: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Round {
    First,
    /// A collect that is compared with the one before it.
    Again,
    /// The hot keys are read at one instant.
    Hot,
}

impl Call {
    /// Makes its reads of several keys a double collect.
    pub(in crate::wire) fn collect_twice(&mut self, purpose: Purpose) {
        let Work::Many(many) = &mut self.work else { return };
        let reads = many.requests.as_mut_slice();
        if reads.len() < 2 {
            return;
        }
        let may_suffice = reads.len() <= ONE_STEP_KEYS_MAX || purpose.allows_sequence();
        many.collects = Some(Box::new(Collects {
            reads: reads.to_vec(),
            purpose,
            round: Round::First,
            positions: Vec::new(),
            is_hot: Vec::new(),
            has_failed: false,
            failures: 0,
        }));
        for read in reads {
            read.collect = if may_suffice { Collect::First } else { Collect::FirstOfSeveral };
        }
    }

    /// Prepares a double collect for a shell that submits one request at a time.
    pub(in crate::wire) fn collect_one_by_one(&mut self) {
        if let Work::Many(many) = &mut self.work
            && many.collects.is_some()
        {
            for read in many.requests.as_mut_slice() {
                read.collect = Collect::FirstOfSeveral;
            }
        }
    }

    /// Makes it accept the next replies as they are, because they come from one instant.
    pub(in crate::wire) fn collect_once(&mut self) {
        if let Work::Many(many) = &mut self.work {
            many.collects = None;
        }
    }
}

impl Purpose {
    fn allows_sequence(self) -> bool {
        matches!(self, Self::Pipeline { are_separate: true, .. })
    }
}

impl Many {
    /// Takes a reply of a double collect. Returns how many of its bytes add no memory.
    pub(super) fn on_collected(&mut self, slot: u32, reply: Reply) -> usize {
        let mut collects = self.collects.take().expect("the caller found the collects");
        let index = usize::try_from(slot).expect("a slot is one that was handed out");
        let dropped_bytes = match (collects.round, reply) {
            (Round::First, reply) => {
                let dropped_bytes = self.on_reply(index, reply);
                self.limit_memory(&mut collects);
                dropped_bytes
            }
            (Round::Hot, Reply::Page(page)) => {
                self.missing = collects.positions.len();
                let mut reads = page.items.into_iter().map(|(_, read)| read);
                let replace = |&position: &usize| {
                    self.replace(position, super::reply_of_item(reads.next().flatten()))
                };
                collects.positions.iter().map(replace).sum()
            }
            (round, reply) => {
                let position = collects.positions.get(index).copied();
                let position = position.expect("a slot is one that was handed out");
                let earlier = self.replies.get(position).and_then(Option::as_ref);
                if round == Round::Again && !earlier.is_some_and(|it| is_same(it, &reply)) {
                    collects.on_change(position);
                }
                self.replace(position, reply)
            }
        };
        if self.missing > 0 || self.begin_next_round(&mut collects) {
            self.collects = Some(collects);
        }
        dropped_bytes
    }

    fn replace(&mut self, position: usize, reply: Reply) -> usize {
        let earlier = self.replies.get_mut(position).and_then(Option::take);
        let freed_bytes = earlier.as_ref().map_or(0, reply_bytes);
        self.bytes = self.bytes.saturating_sub(freed_bytes);
        let offset_bytes = freed_bytes.min(reply_bytes(&reply));
        self.on_reply(position, reply).max(offset_bytes)
    }

    /// Leaves out the later commands of a pipeline once the values are large.
    fn limit_memory(&mut self, collects: &mut Collects) {
        let sent = self.replies.len() - self.requests.len();
        if let Purpose::Pipeline { leading_keys, .. } = collects.purpose
            && self.bytes > RUN_BYTES_MAX
            && sent >= leading_keys
        {
            self.missing -= std::mem::take(&mut self.requests).len();
            self.replies.truncate(sent);
            collects.reads.truncate(sent);
        }
    }

    /// Returns `false` if the replies are final.
    fn begin_next_round(&mut self, collects: &mut Collects) -> bool {
        if self.replies.iter().flatten().any(|reply| reply.read().is_none())
            || planted(Bug::CollectedOnce)
        {
            return false;
        }
        let has_failed = std::mem::take(&mut collects.has_failed);
        let reads_all = collects.round == Round::First
            || collects.round == Round::Again && collects.positions.len() == collects.reads.len();
        if collects.round == Round::Again && !has_failed
            || reads_all && self.are_instants_in_order(collects.purpose)
        {
            return false;
        }
        collects.failures += u8::from(has_failed);
        let requests = collects.next_requests();
        (self.missing, self.sent) = (requests.len(), 0);
        self.requests = requests.into_iter();
        self.missing > 0
    }

    /// Whether the instants that the replies name make another collect unnecessary.
    fn are_instants_in_order(&self, purpose: Purpose) -> bool {
        let instant = |reply: &Option<Reply>| reply.as_ref()?.read()?.observation.instant;
        let follows = |(one, next): (Moment, Moment)| {
            one == next || purpose.allows_sequence() && one.is_at_or_before(next)
        };
        let mut pairs = self.replies.iter().zip(self.replies.iter().skip(1));
        self.replies.len() > 1
            && pairs.all(|(one, next)| instant(one).zip(instant(next)).is_some_and(follows))
    }
}

impl Collects {
    fn on_change(&mut self, position: usize) {
        self.has_failed = true;
        self.is_hot.resize(self.reads.len(), false);
        self.is_hot.get_mut(position).into_iter().for_each(|is_hot| *is_hot = true);
    }

    /// The requests of the next round; none if the last one has read every key at one instant.
    fn next_requests(&mut self) -> Vec<Request> {
        if self.failures >= FAILURES_MAX {
            self.is_hot.fill(true);
        }
        let hot_keys = self.is_hot.iter().filter(|&&is_hot| is_hot).count();
        let wants_hot = match self.round {
            Round::Hot => Some(false),
            Round::Again if hot_keys == 1 || self.failures >= FAILURES_BEFORE_LOG => Some(true),
            Round::First | Round::Again => None,
        };
        self.round = if wants_hot == Some(true) { Round::Hot } else { Round::Again };
        let is_wanted = |position: &usize| {
            wants_hot.is_none_or(|wanted| self.is_hot.get(*position) == Some(&wanted))
        };
        self.positions = (0..self.reads.len()).filter(is_wanted).collect();
        let reads = self.positions.iter().filter_map(|&position| self.reads.get(position));
        let Some(first) = self.reads.first().filter(|_| self.round == Round::Hot && hot_keys > 1)
        else {
            return reads.cloned().collect();
        };
        sometimes!("a double collect fell back to a transaction");
        let keys = reads.filter_map(|read| read.op.key().cloned()).collect();
        let op = Op::Conditional(Box::new(Command::GetMany { keys }));
        // It may have to wait for writers, as they do for each other.
        let left_ms = if first.is_timeout_chosen { first.left_ms } else { WRITE_TIMEOUT_MS };
        vec![Request { op, left_ms, variation: None, ..first.clone() }]
    }
}

/// Whether two reads of a key show that it has not changed, nor expired, between them.
fn is_same(earlier: &Reply, later: &Reply) -> bool {
    earlier.read().zip(later.read()).is_some_and(|(earlier, later)| {
        earlier.observation.versions.is_some()
            && earlier.observation.versions == later.observation.versions
            && earlier.siblings.len() == later.siblings.len()
    })
}
