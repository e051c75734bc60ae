//! Anti-entropy: the members of a row tell one another what they know of a partition, and each
//! sends the others what they lack. It never ends, and costs nothing once all are equal.
//!
//! A replica that has learned something since it was last found equal to another member waits a
//! moment for gossip to say that they are equal again (`digests`). Else it tells the other one its
//! clock, and is told that of the other one. Each then sends the keys of the events that the other
//! lacks, as any write is replicated: so a clock never says more than its keys show. What is
//! younger than two seconds is left alone, for it is most likely on its way.
//!
//! Invariant: a clock that leaves this node is durable here. Two replicas are called equal only
//! when neither knows an event that the other lacks.
//! Source: Goncalves et al., "DottedDB: Anti-Entropy without Merkle Trees, Deletes without
//! Tombstones", SRDS 2017, with partitions that are fixed.

mod compared_range;
mod digests;
mod key_compare;
mod push;
mod rate_limit;

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use super::message::{Message, ReplicaItem};
use super::partition::Partition;
use super::{Seq, Shard, StepContext, Table};
use crate::api::Cause;
use crate::causality::{NodeId, PartitionClock};
use crate::hash::{Key, PartitionId, Token};
use crate::limits::{DOTS_NAMED_MAX, PAGE_KEYS_MAX, SYNC_BYTES_PER_S_DEFAULT, WRITE_TIMEOUT_MS};
use crate::marks::sometimes;
use crate::shard::dispatch::Operation;
use crate::time::{Mono, Now};
pub(super) use compared_range::Comparison;
use digests::Own;
pub(super) use key_compare::KeyCompareOp;
pub(super) use push::{MESSAGE_BYTES, PushOp, bytes_of};
use rate_limit::RateLimit;

/// Time between two rounds while there is anything to compare, in milliseconds.
const ROUND_MS: u64 = 500;
/// Rounds after which an event that another member lacks is sent to it.
const SETTLED_ROUNDS: u32 = 4;
/// Time that gossip has to tell two replicas that they are equal, in milliseconds.
const GOSSIP_MS: u64 = 3_000;
/// Shortest time between two exchanges of one partition with one member, in milliseconds.
const AGAIN_MS: u64 = 2_000;
/// Exchanges that one round begins: under constant load 1,024 partitions of three replicas are
/// compared in turn within 16 s, at about one percent of a core.
const EXCHANGES_MAX: usize = 64;
/// Partitions whose keys are compared at a time: the lists of a thousand keys of each member are
/// in memory.
const COMPARISONS_MAX: usize = 2;

/// Time for which a replica that lacks something tells no other member so, in milliseconds: else
/// each of them would send it the same.
const ONE_AT_A_TIME_MS: u64 = 1_000;

/// A partition and another member of its row.
type Pair = (PartitionId, NodeId);

/// How a node finds out what replicas lack, and how fast it sends that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyncConfig {
    /// Events that it can name at most, so that only their keys are sent to who missed them.
    pub dots_named: usize,
    /// Keys that are compared at a time, where clocks cannot name them; at most a page.
    pub range_keys: u16,
    /// Bytes a second that it sends; each of its shards has its share.
    pub bytes_per_s: u64,
}

impl Default for SyncConfig {
    fn default() -> Self {
        Self {
            dots_named: DOTS_NAMED_MAX,
            range_keys: u16::try_from(PAGE_KEYS_MAX).expect("a page holds a thousand keys"),
            bytes_per_s: SYNC_BYTES_PER_S_DEFAULT,
        }
    }
}

/// What this shard knows of how its replicas stand to the others.
#[derive(Debug)]
pub(super) struct AntiEntropy {
    pub(super) config: SyncConfig,
    pairs: BTreeMap<Pair, PeerState>,
    /// What is made of the clocks of this shard.
    own: BTreeMap<PartitionId, Own>,
    /// Whom this shard told last that it lacks something of a partition, and when.
    told: BTreeMap<PartitionId, (NodeId, Mono)>,
    /// Partitions whose keys are being compared.
    comparing: BTreeSet<PartitionId>,
    /// Tokens of damaged records, which the other members are to make good, and the keys there of
    /// which somebody has spoken: a record may be too damaged to say its own.
    damaged: BTreeMap<Token, BTreeSet<Key>>,
    /// Partitions that others could not help with. It is tried again, but nobody is woken for it.
    refused: BTreeSet<PartitionId>,
    divergence: Divergence,
    /// When it was measured, for its speed.
    measured: Mono,
    next_round: Mono,
    /// Whether the next round has anything to do.
    is_awake: bool,
    pub(super) pace: RateLimit,
}

/// How far the other replicas are behind those of a shard, or of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Divergence {
    /// Partitions of which another member lacks something.
    pub partitions: u64,
    /// Events that others lack.
    pub events: u64,
    /// By how many events a second that shrinks.
    pub healed_per_s: u64,
}

/// How two replicas stand to each other.
#[derive(Clone, Copy, Debug, Default)]
struct PeerState {
    /// When they last compared their clocks.
    compared: Option<Mono>,
    /// The number of events that both knew when they were found equal.
    equal: Option<u64>,
    /// When that was the last time, in milliseconds since the Unix epoch; 0 = never.
    equal_ms: u64,
    /// Events of this replica that the other one is known to have.
    known: u64,
    /// The digest that the other one said last.
    said: Option<u64>,
    /// When they are to compare their clocks, unless they are found equal before.
    due: Option<Mono>,
    /// Whether the other one is being sent what it lacks.
    is_sending: bool,
    /// Whether it did not get all of that the last time: it may refuse one key for long.
    is_in_arrears: bool,
    /// When it was last sent all of that.
    sent: Option<Mono>,
}

impl PeerState {
    /// Whether the two are to compare their clocks now.
    fn is_due(&self, now: Mono) -> bool {
        let is_late = |compared: Mono| compared.plus_ms(AGAIN_MS) <= now;
        !self.is_sending
            && self.due.is_some_and(|due| due <= now)
            && self.compared.is_none_or(is_late)
    }
}

impl AntiEntropy {
    /// Nothing is known yet; the shard is one of so many.
    pub(super) fn new(config: SyncConfig, shards: u16) -> Self {
        Self {
            config,
            pairs: BTreeMap::new(),
            own: BTreeMap::new(),
            told: BTreeMap::new(),
            comparing: BTreeSet::new(),
            damaged: BTreeMap::new(),
            refused: BTreeSet::new(),
            divergence: Divergence::default(),
            measured: Mono(0),
            next_round: Mono(0),
            is_awake: false,
            pace: RateLimit::new(config.bytes_per_s / u64::from(shards)),
        }
    }

    /// Whether a member is to be told now that something of a partition is lacking; it is, then.
    fn may_ask(&mut self, (partition, node): Pair, now: Mono) -> bool {
        let told = self.told.get(&partition);
        let may_ask =
            told.is_none_or(|&(last, at)| last == node || at.plus_ms(ONE_AT_A_TIME_MS) <= now);
        if may_ask {
            self.told.insert(partition, (node, now));
        }
        may_ask
    }

    /// When a `Tick` is due for it.
    pub(super) fn deadline(&self) -> Option<Mono> {
        self.is_awake.then_some(self.next_round)
    }

    /// This node answers for its replicas from now on. Whoever asked before heard that it does not,
    /// and it has not looked at what they said: nobody was found equal yet.
    pub(super) fn forget_who_is_equal(&mut self) {
        self.pairs.values_mut().for_each(|standing| standing.equal = None);
    }

    /// Something was put, another member was made whole, or other nodes can be reached than before.
    pub(super) fn wake(&mut self, now: Mono) {
        if !self.is_awake {
            self.refused.clear();
            self.is_awake = true;
            self.next_round = now.plus_ms(ROUND_MS);
        }
    }
}

impl Shard {
    /// Compares the partitions of this shard with other members, those first that were not compared
    /// for the longest time.
    pub(super) fn sync_on_time<T: Table>(&mut self, step: &mut StepContext<'_, T>) {
        if self.anti_entropy.deadline().is_none_or(|deadline| deadline > step.now.mono) {
            return;
        }
        self.partitions.round += 1;
        self.partitions.tidy();
        let is_unsaid = self.say_digests(step);
        let different = self.different(step.now.mono);
        let has_notes = self.partitions.iter().any(|owned| owned.retries.wants_round());
        self.anti_entropy.is_awake = is_unsaid || has_notes || !different.is_empty();
        self.measure(step.now.mono);
        self.anti_entropy.next_round = step.now.mono.plus_ms(ROUND_MS);
        let mut due: Vec<(Option<Mono>, Pair)> = different
            .into_iter()
            .map(|pair| (self.anti_entropy.pairs.get(&pair).copied().unwrap_or_default(), pair))
            .filter(|(standing, _)| standing.is_due(step.now.mono))
            .map(|(standing, pair)| (standing.compared, pair))
            .collect();
        due.sort_unstable();
        // One member of each row at a time: the next one may have nothing to add then.
        let mut begun = BTreeSet::new();
        due.retain(|(_, (partition, _))| begun.insert(*partition));
        for (_, pair) in due.into_iter().take(EXCHANGES_MAX) {
            self.compare(step, pair, true);
        }
        self.rebuild(step);
        self.repair_damaged(step);
    }

    /// Compares the keys of partitions that have lost an unknown part with as many other members
    /// as meet every majority that may have acknowledged a write.
    fn rebuild<T: Table>(&mut self, step: &mut StepContext<'_, T>) {
        let lost = self.partitions.iter().filter(|owned| owned.is_rebuilding());
        for partition in lost.map(Partition::id).collect::<Vec<_>>() {
            let (others, replica_set) = self.others_of(partition);
            if others.len() >= replica_set - replica_set / 2 {
                self.anti_entropy.is_awake |= !self.anti_entropy.refused.contains(&partition);
                self.compare_keys(step, partition, None, &others);
            }
        }
    }

    /// Compares the tokens of damaged records with all other members: only who has heard everybody
    /// may say what a lost record held.
    fn repair_damaged<T: Table>(&mut self, step: &mut StepContext<'_, T>) {
        let tokens: Vec<Token> = self.anti_entropy.damaged.keys().copied().collect();
        for token in tokens {
            self.make_token_good(step, token);
        }
    }

    /// Goes on after a damaged token of a partition was made good: with many of them nobody should
    /// wait for a round each.
    fn make_next_good<T: Table>(&mut self, step: &mut StepContext<'_, T>, made_good: Token) {
        let (Some(layout), Some(me)) = (self.layout(), self.me()) else { return };
        let partition = made_good.partition(layout.partitions);
        let (_, last) = partition.tokens(layout.partitions);
        let rest = (Bound::Excluded(made_good), Bound::Included(last));
        if let Some((&next, _)) = self.anti_entropy.damaged.range(rest).next() {
            self.anti_entropy.pairs.entry((partition, me)).or_default().compared = None;
            self.make_token_good(step, next);
        }
    }

    fn make_token_good<T: Table>(&mut self, step: &mut StepContext<'_, T>, token: Token) {
        let Some(partitions) = self.layout().map(|layout| layout.partitions) else { return };
        let Some(keys) = self.anti_entropy.damaged.remove(&token) else { return };
        let partition = token.partition(partitions);
        let (others, replica_set) = self.others_of(partition);
        let is_whole = self.partitions.owned(partition).is_some_and(Partition::is_ready);
        if replica_set == 1 {
            return;
        }
        let is_possible = is_whole && others.len() + 1 == replica_set;
        self.anti_entropy.is_awake |=
            is_possible && !self.anti_entropy.refused.contains(&partition);
        if !is_possible || !self.compare_keys(step, partition, Some((token, &keys)), &others) {
            self.anti_entropy.damaged.insert(token, keys);
        }
    }

    /// Damage that was found since the last step is made good soon, though nobody reads there.
    pub(super) fn note_found<T: Table>(&mut self, step: &mut StepContext<'_, T>) {
        for token in step.table.take_damaged() {
            self.anti_entropy.damaged.entry(token).or_default();
            self.anti_entropy.wake(step.now.mono);
        }
    }

    /// The record of a key was found damaged.
    pub(super) fn note_damaged(&mut self, now: Mono, key: &Key) {
        self.anti_entropy.damaged.entry(key.token).or_default().insert(key.clone());
        self.anti_entropy.wake(now);
    }

    /// The other members of a row that can be reached, and how long the row is.
    fn others_of(&self, partition: PartitionId) -> (Vec<NodeId>, usize) {
        let Some(replica_set) = self.replica_set(partition) else {
            return (Vec::new(), usize::MAX);
        };
        let is_other = |node: &NodeId| Some(*node) != self.me() && self.reaches(*node);
        (replica_set.iter().copied().filter(is_other).collect(), replica_set.len())
    }

    /// Writes that were known here took values away all the same. Their messages are older than a
    /// loss of their leader, who has been given those values back since. The others hold them too,
    /// and no clock says that they are gone: so they are told.
    pub(super) fn pass_on<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        partition: PartitionId,
        depends_on: Seq,
        items: &[ReplicaItem],
    ) {
        if items.is_empty() {
            return;
        }
        for node in self.others_of(partition).0 {
            let nobody_waits = self.operations.open();
            let message = Message::Replicate {
                call: self.operations.call(nobody_waits, 0),
                partition,
                left_ms: WRITE_TIMEOUT_MS,
                items: items.to_vec(),
                repair: false,
                cause: Cause::Write,
            };
            self.send(step, depends_on, node, message);
        }
    }

    /// Another member knows events that this replica lacks, and cannot name their keys.
    pub(super) fn on_compare_keys<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        from: NodeId,
        partition: PartitionId,
    ) {
        let is_member =
            self.replica_set(partition).is_some_and(|replica_set| replica_set.contains(&from));
        if is_member && self.partitions.owned(partition).is_some_and(Partition::is_ready) {
            self.compare_keys(step, partition, None, &[from]);
        }
    }

    /// Begins to compare keys. `false` = not now: it was tried just before, or too many partitions
    /// are at it.
    fn compare_keys<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        partition: PartitionId,
        only: Option<(Token, &BTreeSet<Key>)>,
        others: &[NodeId],
    ) -> bool {
        let is_busy = self.anti_entropy.comparing.len() >= COMPARISONS_MAX;
        let Some(me) = self.me().filter(|_| !is_busy) else { return false };
        let tried = &mut self.anti_entropy.pairs.entry((partition, me)).or_default().compared;
        let is_late = tried.is_none_or(|tried| tried.plus_ms(AGAIN_MS) <= step.now.mono);
        if !is_late || self.anti_entropy.comparing.contains(&partition) {
            return false;
        }
        *tried = Some(step.now.mono);
        self.begin_comparing(step, partition, only, others);
        true
    }

    /// The pairs that may have become different since they were found equal, and can be compared.
    fn different(&mut self, now: Mono) -> Vec<Pair> {
        let (mut different, me) = (Vec::new(), self.me());
        for owned in self.partitions.iter().filter(|owned| owned.is_ready()) {
            let Some(replica_set) = self.replica_set(owned.id()) else { continue };
            // Nobody needs them where a node is alone.
            let events = LazyCell::new(|| owned.clock().events());
            for (member, &node) in replica_set.iter().enumerate().filter(|it| Some(*it.1) != me) {
                let pair = (owned.id(), node);
                let standing = self.anti_entropy.pairs.entry(pair).or_default();
                if standing.equal != Some(*events) || owned.retries.awaits(member) {
                    standing.due.get_or_insert(now.plus_ms(GOSSIP_MS));
                    different.push(pair);
                }
            }
        }
        different.retain(|(_, node)| self.reaches(*node));
        different
    }

    /// Counts what others lack. What is younger than gossip needs is most likely not missing.
    fn measure(&mut self, now: Mono) {
        let mut found = Divergence::default();
        for owned in self.partitions.iter().filter(|owned| owned.is_ready()) {
            let events = LazyCell::new(|| owned.clock().events());
            let replica_set = self.replica_set(owned.id());
            let pairs = replica_set
                .iter()
                .flat_map(|replica_set| replica_set.iter())
                .map(|&node| (owned.id(), node));
            let late =
                pairs.filter_map(|pair| self.anti_entropy.pairs.get(&pair)).filter(|standing| {
                    standing.due.is_some_and(|due| due <= now) && standing.equal != Some(*events)
                });
            let missing: u64 = late.map(|late| events.saturating_sub(late.known)).sum();
            found.partitions += u64::from(missing > 0);
            found.events += missing;
        }
        let before = self.anti_entropy.divergence;
        let passed_ms = now.ms_since(self.anti_entropy.measured).max(1);
        let healed = before.events.saturating_sub(found.events);
        // Smoothed over some rounds, for people.
        found.healed_per_s = (3 * before.healed_per_s + healed * 1_000 / passed_ms) / 4;
        if found.events == 0 {
            found.healed_per_s = 0;
        }
        self.anti_entropy.divergence = found;
        self.anti_entropy.measured = now;
    }

    /// How far others are behind this shard.
    pub fn divergence(&self) -> Divergence {
        self.anti_entropy.divergence
    }

    /// When all other members of a row were last found equal to this replica, in milliseconds since
    /// the Unix epoch; 0 = not since it started.
    pub(super) fn equal_ms(&self, partition: PartitionId) -> u64 {
        let Some(replica_set) = self.replica_set(partition) else { return 0 };
        let others = replica_set.iter().filter(|&&node| Some(node) != self.me());
        let standing = |&node: &NodeId| self.anti_entropy.pairs.get(&(partition, node));
        others.map(|node| standing(node).map_or(0, |it| it.equal_ms)).min().unwrap_or(0)
    }

    /// Neither of two replicas knows an event that the other one lacks.
    fn on_equal(&mut self, now: Now, pair: Pair) {
        let (partition, node) = pair;
        let member = self
            .replica_set(partition)
            .and_then(|replica_set| replica_set.iter().position(|&it| it == node));
        let Some((owned, member)) = self.partitions.owned_mut(partition).zip(member) else {
            return;
        };
        owned.on_equal(member);
        let standing = self.anti_entropy.pairs.entry(pair).or_default();
        standing.known = owned.clock().events();
        standing.equal = Some(standing.known);
        standing.equal_ms = now.unix_ms;
        standing.due = None;
    }

    /// Tells another member what this replica knows.
    fn compare<T: Table>(&mut self, step: &mut StepContext<'_, T>, pair: Pair, wants_answer: bool) {
        let (partition, node) = pair;
        let Some(owned) = self.partitions.owned(partition) else { return };
        let clock = owned.is_ready().then(|| owned.clock().clone());
        let depends_on = owned.newest();
        self.anti_entropy.pairs.entry((partition, node)).or_default().compared =
            Some(step.now.mono);
        let message = Message::ClockSummary { partition, clock, wants_answer };
        self.send(step, depends_on, node, message);
    }

    /// Another member says what it knows: it is sent what it lacks.
    pub(super) fn on_clock_summary<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        from: NodeId,
        partition: PartitionId,
        theirs: Option<&PartitionClock>,
        wants_answer: bool,
    ) {
        let replica_set = self.replica_set(partition);
        let Some(member) =
            replica_set.and_then(|replica_set| replica_set.iter().position(|&node| node == from))
        else {
            return;
        };
        let settled = self.partitions.round.saturating_sub(SETTLED_ROUNDS);
        let Some(owned) = self.partitions.owned_mut(partition) else { return };
        let (is_ready, events) = (owned.is_ready(), owned.clock().events());
        let pair = (partition, from);
        let we_lack = theirs.map_or(0, |theirs| owned.clock().lacks(theirs));
        if wants_answer && (we_lack == 0 || self.anti_entropy.may_ask(pair, step.now.mono)) {
            self.compare(step, pair, false);
        }
        let standing = self.anti_entropy.pairs.entry(pair).or_default();
        let Some(theirs) = theirs.filter(|_| is_ready) else {
            // Whoever is being rebuilt speaks up when it is whole.
            standing.equal = Some(events);
            return self.anti_entropy.wake(step.now.mono);
        };
        let owned = self.partitions.owned_mut(partition).expect("it is owned, see above");
        owned.retries.on_clock(member, theirs);
        let they_lack = theirs.lacks(owned.clock());
        if they_lack == 0 && we_lack == 0 {
            return self.on_equal(step.now, pair);
        }
        owned.log.learn(member, theirs);
        standing.equal = None;
        standing.known = events.saturating_sub(they_lack);
        let missing = owned.log.missing(theirs, settled);
        if they_lack <= missing.named {
            owned.log.names_all_for(member);
        }
        // Who lacks the same right after it was sent that is not helped by sending faster.
        let was_sent = standing.sent.is_some_and(|sent| sent.plus_ms(AGAIN_MS) > step.now.mono);
        if standing.is_sending || was_sent {
            return;
        }
        let is_sent_first = !missing.changes.is_empty() && !standing.is_in_arrears;
        if they_lack > missing.named && !is_sent_first {
            self.send(step, Seq(0), from, Message::CompareKeys { partition });
        }
        if !missing.changes.is_empty() {
            self.anti_entropy.pairs.entry(pair).or_default().is_sending = true;
            self.begin_sending(step, pair, missing.changes);
        }
    }

    /// Hands an answer to the machine that brings replicas together.
    pub(super) fn on_sync_answer<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        operation: Operation,
        (request_index, from): (usize, NodeId),
        message: Message,
    ) -> Option<Operation> {
        let is_own = Some(from) == self.me();
        match (operation, message) {
            (Operation::Push(operation), Message::ReadReply { answer, .. }) if is_own => {
                operation.on_read(self, step, request_index, answer).map(Operation::Push)
            }
            (Operation::Push(operation), Message::ReplicateAck { refusal, .. }) => {
                operation.on_ack(self, step, (request_index, from), refusal).map(Operation::Push)
            }
            (
                Operation::KeyCompare(operation),
                Message::PageReply { items, known, next, refusal, .. },
            ) => {
                let page = (items, known, next);
                let asked = (request_index, from);
                operation.on_page(self, step, asked, page, refusal).map(Operation::KeyCompare)
            }
            (Operation::KeyCompare(operation), Message::ReadReply { answer, .. }) => {
                operation.on_read(self, step, request_index, answer).map(Operation::KeyCompare)
            }
            (Operation::KeyCompare(operation), Message::ReplicateAck { refusal, .. }) if is_own => {
                operation.on_ack(self, step, request_index, refusal).map(Operation::KeyCompare)
            }
            // An answer of another kind than was asked for: a forgery or a bug of that node.
            (operation, _) => Some(operation),
        }
    }

    /// Another member was sent what it lacked, or could not take it now.
    fn end_sending<T: Table>(&mut self, step: &mut StepContext<'_, T>, pair: Pair, has_all: bool) {
        let standing = self.anti_entropy.pairs.entry(pair).or_default();
        standing.is_sending = false;
        standing.is_in_arrears = !has_all;
        if has_all {
            standing.sent = Some(step.now.mono);
            sometimes!("a replica was sent what it had missed");
            self.compare(step, pair, true);
        }
    }
}
