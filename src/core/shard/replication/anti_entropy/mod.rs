//! Anti-entropy: the replicas of a partition exchange clocks and push each other the writes that
//! are missing. It runs continuously and costs nothing while all replicas are equal.
//!
//! When a replica has gained events since it was last equal to a peer, it first waits briefly for
//! gossip to show that they are equal again (`digests`). Otherwise the two exchange clocks. Each
//! then sends the keys of the events that the other lacks, through the normal replication path, so
//! a clock never claims more than its keys reflect. Events younger than two seconds are skipped,
//! because they are probably still in flight, and so are older ones that a slow replica is still
//! receiving (`backlog`). Between sites, replicas take turns (`sites`).
//!
//! Invariant: a clock is durable before it leaves this node. Two replicas count as equal only when
//! neither has an event that the other lacks.
//!
//! Source: Goncalves et al., "DottedDB: Anti-Entropy without Merkle Trees, Deletes without
//! Tombstones", SRDS 2017, here with fixed partitions.

mod backlog;
mod catch_up;
mod digests;
mod key_compare;
mod lag;
mod large_pushes;
mod listing;
pub(crate) mod push;
mod retirement;
mod sites;

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

use super::ring::{Ring, transfer};
use crate::api::Cause;
use crate::causality::{Dot, NodeId, PartitionClock};
use crate::hash::{PartitionId, Token};
use crate::limits::{
    DOT_LOG_ENTRIES_MAX, PAGE_KEYS_MAX, SYNC_BYTES_PER_S_DEFAULT, WRITE_TIMEOUT_MS,
};
use crate::marks::sometimes;
use crate::shard::calls::Context;
use crate::shard::protocol::{Message, ReplicaItem, Seq};
use crate::shard::replica::repairs::ROUND_MS;
use crate::shard::replica::{Duty, Partition};
use crate::shard::view::ShardView;
use crate::time::Mono;
use backlog::{Backlogs, ClockDelay};
use digests::OwnDigest;
pub(crate) use key_compare::KeyCompareOp;
use key_compare::Scope;
pub use lag::Divergence;
use lag::PeerLag;
use large_pushes::LargePushes;
pub(crate) use push::{MESSAGE_BYTES, PushOp};
use sites::{Remote, Sites};
pub(crate) use sites::{SiteLag, SiteLags};

/// Age in rounds at which an event is pushed to a replica that lacks it.
const SETTLED_ROUNDS: u32 = 4;
/// Time allowed for gossip to show that two replicas are equal, in milliseconds.
const GOSSIP_MS: u64 = 3_000;
/// Minimum interval between clock exchanges for one partition and peer, in milliseconds.
const RETRY_MS: u64 = 2_000;
/// Maximum clock exchanges started per round. Under constant load, 1,024 partitions with three
/// replicas are all compared within 16 s, at about one percent of a core.
const EXCHANGES_MAX: usize = 64;
/// Maximum concurrent key comparisons. Each keeps one listing per replica in memory.
const COMPARISONS_MAX: usize = 2;
/// The limit on concurrent comparisons while whole partitions are copied. Each comparison mostly
/// waits for a round trip or an fsync, and holds one page of values.
const TRANSFERS_MAX: usize = 8;

/// After showing one peer that it is behind, a replica waits this many milliseconds before showing
/// another. Otherwise both would push the same data.
const ONE_AT_A_TIME_MS: u64 = 1_000;

/// A partition and one of its other replicas.
type Pair = (PartitionId, NodeId);

/// Anti-entropy settings: how a node finds missing writes and how fast it sends them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyncConfig {
    /// Capacity of the dot log, in events. For logged events, only the affected keys are sent.
    pub dots_named: usize,
    /// Keys per range in a key-by-key comparison; at most one page.
    pub range_keys: u16,
    /// The node's rate limit in bytes per second, divided among its shards.
    pub bytes_per_s: u64,
}

impl Default for SyncConfig {
    fn default() -> Self {
        Self {
            dots_named: DOT_LOG_ENTRIES_MAX,
            range_keys: u16::try_from(PAGE_KEYS_MAX).expect("a page holds a thousand keys"),
            bytes_per_s: SYNC_BYTES_PER_S_DEFAULT,
        }
    }
}

/// The anti-entropy state of one shard.
#[derive(Debug, Default)]
pub(crate) struct AntiEntropy {
    pub(crate) config: SyncConfig,
    pairs: BTreeMap<Pair, PeerState>,
    /// The digest state of each local partition.
    own: BTreeMap<PartitionId, OwnDigest>,
    /// For each partition, the last peer that this shard asked for missing events, and when.
    last_asked: BTreeMap<PartitionId, (NodeId, Mono)>,
    /// Partitions whose keys are being compared.
    comparing: BTreeSet<PartitionId>,
    attempts: BTreeMap<PartitionId, Attempts>,
    /// Partitions to copy as soon as a comparison ends. Each round rebuilds the list.
    transfers: VecDeque<PartitionId>,
    /// Comparisons that peers asked for while there was no room.
    requested: BTreeMap<PartitionId, NodeId>,
    /// The comparison that has just ended, until [`AntiEntropy::take_finished`].
    finished: Option<FinishedComparison>,
    /// Tokens that were repaired without a member that was given up. If that member returns, it may
    /// be the only one that knows of a delete, so they are repaired again.
    provisional: BTreeSet<Token>,

    pub(crate) divergence: Divergence,
    /// When `divergence` was measured, to compute the repair rate.
    measured: Mono,
    sites: Sites,
    large_pushes: LargePushes,
    pub(crate) backlogs: Backlogs,
}

/// When each kind of key comparison last began. One that keeps failing must not take the turns of
/// the others, because it may depend on them.
#[derive(Debug, Default)]
struct Attempts {
    partition: Option<Mono>,
    transfer: Option<Mono>,
    token: Option<Mono>,
}

/// A key comparison that has merged a whole partition.
#[derive(Debug)]
pub(crate) struct FinishedComparison {
    pub(crate) partition: PartitionId,
    /// The replicas that the partition was copied from, if the comparison was a transfer.
    pub(crate) sources: Option<Vec<NodeId>>,
}

/// The anti-entropy state for one partition and peer.
#[derive(Clone, Copy, Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "the flags are independent of one another")]
struct PeerState {
    /// When the two replicas last compared their clocks.
    compared: Option<Mono>,
    clock_delay: ClockDelay,
    /// The event count at which the two were found equal.
    equal: Option<u64>,
    /// When the two replicas were last found equal, in milliseconds since the Unix epoch; 0 means
    /// never.
    equal_ms: u64,
    /// Number of this replica's events that the peer is known to have.
    known: u64,
    lag: PeerLag,
    /// The peer's latest gossiped digest.
    gossiped: Option<u64>,
    /// When to exchange clocks, unless the two are found equal first.
    due: Option<Mono>,
    /// Whether a push to the peer is in progress.
    is_sending: bool,
    /// Whether the last push was incomplete. A peer may keep refusing one key for a long time.
    is_backlogged: bool,
    /// When the last complete push finished.
    sent: Option<Mono>,
    /// Whether the peer said that it is rebuilding.
    is_rebuilding: bool,
    /// The comparisons that [`AntiEntropy::merge_keys`] has begun, and whether one has finished.
    merge_attempts: u8,
    is_merged: bool,
    /// The retirement of this node's old actors, if the peer has the same events of them.
    agreed_retirement: Option<Dot>,
    /// The lag of a peer in another site.
    remote: Remote,
}

impl PeerState {
    /// Whether a clock exchange is due.
    fn is_due(&self, now: Mono) -> bool {
        let is_late = |compared: Mono| compared.plus_ms(RETRY_MS) <= now;
        !self.is_sending
            && self.due.is_some_and(|due| due <= now)
            && self.compared.is_none_or(is_late)
    }
}

impl AntiEntropy {
    pub(crate) fn new(config: SyncConfig) -> Self {
        Self { config, ..Self::default() }
    }

    /// The comparison that the last response has completed, if any.
    pub(crate) fn take_finished(&mut self) -> Option<FinishedComparison> {
        self.finished.take()
    }

    /// Whether this peer may be asked for missing events now. If so, records that it was.
    fn may_ask(&mut self, (partition, node): Pair, now: Mono) -> bool {
        let last_asked = self.last_asked.get(&partition);
        let may_ask = last_asked
            .is_none_or(|&(last, at)| last == node || at.plus_ms(ONE_AT_A_TIME_MS) <= now);
        if may_ask {
            self.last_asked.insert(partition, (node, now));
        }
        may_ask
    }

    /// Forgets how the other replicas of a partition stand, because its holders have changed.
    pub(crate) fn forget(&mut self, partition: PartitionId) {
        let all = (partition, NodeId([0; 16]))..=(partition, NodeId([u8::MAX; 16]));
        self.pairs.extract_if(all, |_, _| true).for_each(drop);
        self.own.remove(&partition);
        self.attempts.remove(&partition);
        self.requested.remove(&partition);
        self.sites.forget(partition);
    }

    /// Resets all equality results when this node starts serving its replicas. Peers that asked
    /// earlier were told that it was not ready, and their clocks were never examined.
    pub(crate) fn reset_equality(&mut self) {
        self.pairs.values_mut().for_each(|peer_state| peer_state.equal = None);
    }

    /// Runs one round if it is due, starting with the partitions that were compared least recently.
    pub(crate) fn on_timer(&mut self, cx: &mut Context<'_>, ring: &Ring) {
        if cx.repairs.deadline().is_none_or(|deadline| deadline > cx.now.mono) {
            return;
        }
        cx.partitions.begin_round();
        self.backlogs.begin_round(cx.operations.last(), cx.now.mono);
        cx.partitions.schedule_garbage();
        let has_unpublished = self.publish_digests(cx);
        let different = self.diverged_pairs(cx);
        let has_retry_markers = cx.partitions.iter().any(|owned| owned.retries.wants_round());
        cx.repairs.is_awake = has_unpublished || has_retry_markers || !different.is_empty();
        // This may be the last round, and its digests may have completed an agreement.
        self.retire_actors(cx);
        self.measure(cx);
        self.measure_sites(cx);
        cx.repairs.next_round = cx.now.mono.plus_ms(ROUND_MS);
        let mut due: Vec<(Option<Mono>, bool, Pair)> = different
            .into_iter()
            .map(|pair| (self.pairs.get(&pair).copied().unwrap_or_default(), pair))
            .filter(|(peer_state, _)| peer_state.is_due(cx.now.mono))
            .map(|(peer_state, pair)| (peer_state.compared, !cx.view.is_near(pair.1), pair))
            .collect();
        due.sort_unstable();
        // Only one peer per partition at a time: the next one may then have nothing to add.
        let mut begun = BTreeSet::new();
        let mut is_first = |(partition, _): &Pair| begun.insert(*partition);
        let due = due.into_iter().map(|(.., pair)| pair);
        let mut pairs = self.urgent_pairs(cx, due.clone());
        pairs.retain(&mut is_first);
        pairs.extend(due.filter(is_first).take(EXCHANGES_MAX));
        for pair in pairs {
            self.send_clock(cx, pair, true);
        }
        self.repair_corrupt(cx);
        self.plan_transfers(cx, ring);
    }

    /// Lists the partitions that must be copied from other replicas, and starts with the first.
    fn plan_transfers(&mut self, cx: &mut Context<'_>, ring: &Ring) {
        let ids = cx.partitions.iter().map(Partition::id);
        let wanted =
            ids.filter(|&id| ring.needs_transfer(cx, id) && transfer::sources(cx, id).is_some());
        let wanted: VecDeque<PartitionId> = wanted.collect();
        // A source that was rebuilding tells only its own replica set when it is done, and one
        // that did not know of a ring change yet tells nobody.
        let is_changing = cx.view.layout().is_some_and(|layout| layout.stage().is_some());
        let is_worth_a_round =
            |id| is_changing || !cx.repairs.refused.contains(id) || !cx.view.serves(*id);
        cx.repairs.is_awake |= wanted.iter().any(is_worth_a_round);
        self.transfers = wanted;
        self.start_comparisons(cx, ring);
    }

    /// Starts as many of the waiting comparisons as there is room for.
    pub(crate) fn start_comparisons(&mut self, cx: &mut Context<'_>, ring: &Ring) {
        while self.comparing.len() < TRANSFERS_MAX
            && let Some(partition) = self.transfers.pop_front()
        {
            if ring.needs_transfer(cx, partition)
                && let Some(sources) = transfer::sources(cx, partition)
            {
                self.compare_keys(cx, partition, Scope::Transfer, &sources);
            }
        }
        while self.comparing.len() < comparisons_max(cx.view)
            && let Some((partition, node)) = self.requested.pop_first()
        {
            // A comparison with a node that has gone since would keep its place until it times out.
            if cx.view.reaches(node) {
                self.on_compare_keys(cx, ring, node, partition);
            }
        }
    }

    /// Repairs corrupt records by comparing their tokens with all other replicas. Only a replica
    /// that has heard from all of them can know what a lost record held.
    fn repair_corrupt(&mut self, cx: &mut Context<'_>) {
        for token in std::mem::take(&mut self.provisional) {
            if has_unreachable_holder(cx.view, token) {
                self.provisional.insert(token);
            } else {
                cx.repairs.corrupt.entry(token).or_default();
            }
        }
        let tokens: Vec<Token> = cx.repairs.corrupt.keys().copied().collect();
        for token in tokens {
            self.repair_token(cx, token);
        }
    }

    /// Starts on the partition's next corrupt token right after one was repaired, so that many
    /// corrupt records do not take one round each.
    fn repair_next_token(&mut self, cx: &mut Context<'_>, repaired: Token) {
        let Some(layout) = cx.view.layout() else { return };
        let partition = repaired.partition(layout.partitions);
        let (_, last) = partition.tokens(layout.partitions);
        let rest = (Bound::Excluded(repaired), Bound::Included(last));
        if let Some((&next, _)) = cx.repairs.corrupt.range(rest).next() {
            self.attempts.entry(partition).or_default().token = None;
            self.repair_token(cx, next);
        }
    }

    fn repair_token(&mut self, cx: &mut Context<'_>, token: Token) {
        let Some(partitions) = cx.view.layout().map(|layout| layout.partitions) else { return };
        let Some(keys) = cx.repairs.corrupt.remove(&token) else { return };
        let partition = token.partition(partitions);
        let (others, replica_set) = reachable_peers(cx.view, partition);
        let is_whole = cx.partitions.able_to(Duty::BeSource, partition).is_some();
        if replica_set == 1 || cx.partitions.owned(partition).is_none() {
            return;
        }
        let is_possible = is_whole && others.len() + 1 == replica_set;
        cx.repairs.is_awake |= is_possible && !cx.repairs.refused.contains(&partition);
        if !is_possible || !self.compare_keys(cx, partition, Scope::Token(token, &keys), &others) {
            cx.repairs.corrupt.insert(token, keys);
        } else if has_unreachable_holder(cx.view, token) {
            self.provisional.insert(token);
        }
    }

    /// Starts a key comparison with a peer that has events missing here but cannot name their keys.
    pub(crate) fn on_compare_keys(
        &mut self,
        cx: &mut Context<'_>,
        ring: &Ring,
        from: NodeId,
        partition: PartitionId,
    ) {
        let is_member = cx.view.holders(partition).contains(&from);
        if !is_member || cx.partitions.able_to(Duty::BeSource, partition).is_none() {
            return;
        }
        if self.comparing.len() >= comparisons_max(cx.view) {
            let source = self.requested.entry(partition).or_insert(from);
            if cx.view.is_near(from) || !cx.view.is_near(*source) {
                *source = from;
            }
        } else if !ring.needs_transfer(cx, partition) || cx.repairs.refused.contains(&partition) {
            // A source of the transfer may need this replica to catch up before it can be repaired.
            self.compare_keys(cx, partition, Scope::Partition, &[from]);
        }
    }

    /// Starts a key comparison. Returns `false` if one was attempted recently or too many are
    /// running.
    fn compare_keys(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionId,
        scope: Scope<'_>,
        others: &[NodeId],
    ) -> bool {
        let most = if matches!(scope, Scope::Token(..)) { COMPARISONS_MAX } else { TRANSFERS_MAX };
        if self.comparing.len() >= most || cx.view.me().is_none() {
            return false;
        }
        let attempts = self.attempts.entry(partition).or_default();
        let attempted = match scope {
            Scope::Partition => &mut attempts.partition,
            Scope::Transfer => &mut attempts.transfer,
            Scope::Token(..) => &mut attempts.token,
        };
        let is_late = attempted.is_none_or(|attempted| attempted.plus_ms(RETRY_MS) <= cx.now.mono);
        if !is_late || self.comparing.contains(&partition) {
            return false;
        }
        *attempted = Some(cx.now.mono);
        KeyCompareOp::begin(cx, self, partition, scope, others);
        true
    }

    /// The reachable pairs that may have diverged since they were last found equal.
    fn diverged_pairs(&mut self, cx: &Context<'_>) -> Vec<Pair> {
        let (mut different, me) = (Vec::new(), cx.view.me());
        for owned in cx.partitions.iter().filter(|owned| owned.may(Duty::BeSource)) {
            let replica_set = cx.view.holders(owned.id());
            // Computed lazily: a single-node cluster never needs the count.
            let events = LazyCell::new(|| owned.clock().events());
            let next = retirement::next_retirement(owned);
            for (member, &node) in
                replica_set.iter().enumerate().filter(|(_, node)| Some(**node) != me)
            {
                let pair = (owned.id(), node);
                let peer_state = self.pairs.entry(pair).or_default();
                // The replicas may have been found equal before this start had its actor.
                let must_agree = next.is_some() && peer_state.agreed_retirement != next;
                if peer_state.equal != Some(*events)
                    || must_agree && !peer_state.is_rebuilding
                    || owned.retries.awaits(member)
                    || owned.stability.awaits(member)
                {
                    peer_state.due.get_or_insert(cx.now.mono.plus_ms(GOSSIP_MS));
                    if cx.view.reaches(node) {
                        different.push(pair);
                    } else {
                        peer_state.clock_delay = ClockDelay::default();
                    }
                }
            }
        }
        different
    }

    /// When all other replicas of a partition were last found equal to this one, in milliseconds
    /// since the Unix epoch; 0 if not since this process started.
    pub(crate) fn equal_ms(&self, view: &ShardView, partition: PartitionId) -> u64 {
        let Some(replica_set) = view.replica_set(partition) else { return 0 };
        let others = replica_set.iter().filter(|&&node| !view.is_me(node));
        let peer_state = |&node: &NodeId| self.pairs.get(&(partition, node));
        others.map(|node| peer_state(node).map_or(0, |peer| peer.equal_ms)).min().unwrap_or(0)
    }

    /// Records that this replica and a peer have the same events.
    fn on_equal(&mut self, cx: &mut Context<'_>, pair: Pair) {
        let (partition, node) = pair;
        let member = cx.view.holders(partition).iter().position(|&holder| holder == node);
        let Some((owned, member)) = cx.partitions.owned_mut(partition).zip(member) else {
            return;
        };
        owned.on_equal(member);
        let peer_state = self.pairs.entry(pair).or_default();
        peer_state.known = owned.clock().events();
        peer_state.equal = Some(peer_state.known);
        peer_state.equal_ms = cx.now.unix_ms;
        let agreed = retirement::next_retirement(owned);
        if agreed.is_some() && agreed != peer_state.agreed_retirement {
            cx.repairs.wake(cx.now.mono);
        }
        peer_state.agreed_retirement = agreed;
        if peer_state.lag.reset(0, peer_state.known) > 0 {
            cx.repairs.wake(cx.now.mono);
        }
        peer_state.due = None;
        peer_state.clock_delay = ClockDelay::default();
        peer_state.is_rebuilding = false;
        peer_state.remote = Remote::default();
    }

    /// Sends this replica's clock to a peer.
    fn send_clock(&mut self, cx: &mut Context<'_>, pair: Pair, wants_answer: bool) {
        let (partition, node) = pair;
        let Some(owned) = cx.partitions.owned(partition) else { return };
        let clock = owned.may(Duty::BeSource).then(|| owned.clock().clone());
        let depends_on = owned.newest();
        let peer_state = self.pairs.entry(pair).or_default();
        // A peer that always asks first must not keep this replica from repeating a lost question.
        if wants_answer || !peer_state.clock_delay.is_overdue(cx.partitions.round) {
            peer_state.compared = Some(cx.now.mono);
        }
        if wants_answer {
            peer_state.clock_delay.on_question(cx.partitions.round);
        }
        let message = Message::ClockSummary { partition, clock, wants_answer };
        cx.send(depends_on, node, message);
    }

    /// Handles a peer's clock and pushes the events that it lacks.
    pub(crate) fn on_clock_summary(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        partition: PartitionId,
        theirs: Option<&PartitionClock>,
        wants_answer: bool,
    ) {
        self.compare_clocks(cx, from, partition, theirs, wants_answer);
        self.resume_pushes(cx, from);
    }

    /// Asks a peer for the clock of a partition whose push has waited, if that may begin now.
    fn resume_pushes(&mut self, cx: &mut Context<'_>, node: NodeId) {
        if let Some(partition) = self.large_pushes.take_next(node)
            && cx.view.holders(partition).contains(&node)
        {
            self.send_clock(cx, (partition, node), true);
        }
    }

    fn compare_clocks(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        partition: PartitionId,
        theirs: Option<&PartitionClock>,
        wants_answer: bool,
    ) {
        let Some(member) = cx.view.holders(partition).iter().position(|&node| node == from) else {
            return;
        };
        if let Some(theirs) = theirs {
            self.compare_retirements(cx, (partition, from), theirs);
        }
        let is_remote = !cx.view.is_near(from);
        let Some(owned) = cx.partitions.owned_mut(partition) else { return };
        let (is_ready, events) = (owned.may(Duty::BeSource), owned.clock().events());
        let pair = (partition, from);
        let we_lack = theirs.map_or(0, |theirs| owned.clock().lacks(theirs));
        let will_wait = is_remote && !self.are_gateways(cx.view, pair);
        if wants_answer && (we_lack == 0 || will_wait || self.may_ask(pair, cx.now.mono)) {
            self.send_clock(cx, pair, false);
        }
        let peer_state = self.pairs.entry(pair).or_default();
        let delay = peer_state.clock_delay.on_clock(cx.partitions.round, !wants_answer);
        let settled = settled_round(cx, partition, delay.max(self.backlogs.rounds_behind(from)));
        peer_state.is_rebuilding = theirs.is_none();
        let Some(theirs) = theirs.filter(|_| is_ready) else {
            // A rebuilding replica restarts the exchange when it has finished.
            peer_state.equal = Some(events);
            peer_state.lag.reset(0, events);
            return cx.repairs.wake(cx.now.mono);
        };
        let owned = cx.partitions.owned_mut(partition).expect("it is owned, see above");
        owned.retries.on_clock(member, theirs);
        owned.stability.on_clock(member, theirs, cx.now.mono);
        let they_lack = theirs.lacks(owned.clock());
        if they_lack == 0 && we_lack == 0 {
            return self.on_equal(cx, pair);
        }
        owned.learn(member, theirs);
        peer_state.equal = None;
        peer_state.known = events.saturating_sub(they_lack);
        let keys_max = if is_remote { usize::MAX } else { self.large_pushes.keys_to_list(from) };
        let missing = owned.dot_log.missing_up_to(theirs, settled, keys_max);
        peer_state.lag.reset(missing.overdue(they_lack), events);
        if they_lack <= missing.logged {
            owned.dot_log.mark_complete_for(member);
        }
        if is_remote {
            peer_state.remote.on_clock(theirs, (they_lack, &missing), cx.now.mono);
            cx.repairs.wake(cx.now.mono);
        }
        // Back off: if the peer still lacks these keys just after a push, another push will not
        // help.
        let was_sent = peer_state.sent.is_some_and(|sent| sent.plus_ms(RETRY_MS) > cx.now.mono);
        if peer_state.is_sending || was_sent && (is_remote || !missing.changes.is_empty()) {
            return;
        }
        let is_sent_first = !missing.changes.is_empty() && !peer_state.is_backlogged;
        if is_remote && !self.takes_turn(cx.view, pair, cx.now.mono) {
            return;
        }
        if they_lack > missing.logged && !is_sent_first {
            cx.send(Seq(0), from, Message::CompareKeys { partition });
        }
        let is_large = !is_remote && missing.changes.len() > push::KEYS_MAX;
        if !missing.changes.is_empty() && (!is_large || self.large_pushes.admit(pair)) {
            self.pairs.entry(pair).or_default().is_sending = true;
            PushOp::begin(cx, self, pair, missing.changes);
        }
    }

    /// Records the end of a push, complete or not.
    fn on_push_finished(&mut self, cx: &mut Context<'_>, pair: Pair, has_all: bool) {
        self.large_pushes.finish(pair);
        self.resume_pushes(cx, pair.1);
        let peer_state = self.pairs.entry(pair).or_default();
        peer_state.is_sending = false;
        peer_state.is_backlogged = !has_all;
        if has_all {
            peer_state.sent = Some(cx.now.mono);
            sometimes!("anti-entropy pushed missed writes to a replica");
            self.send_clock(cx, pair, true);
        }
    }
}

/// The newest round whose events are no longer on their way to a holder of the partition that is so
/// many rounds `behind`.
fn settled_round(cx: &Context<'_>, partition: PartitionId, behind: u32) -> u32 {
    let distance_ms = cx.latency.round_trips.farthest_ms(cx.view.holders(partition));
    let distance = u32::try_from(distance_ms.div_ceil(ROUND_MS)).expect("round trips are bounded");
    cx.partitions.round.saturating_sub(SETTLED_ROUNDS + distance + behind)
}

/// How many requested comparisons may run at once. Between sites they mostly wait for the network.
fn comparisons_max(view: &ShardView) -> usize {
    if view.has_sites() { TRANSFERS_MAX } else { COMPARISONS_MAX }
}

/// Whether a holder of the token's partition cannot be reached.
fn has_unreachable_holder(view: &ShardView, token: Token) -> bool {
    let holders = view.layout().map(|layout| layout.holders(token.partition(layout.partitions)));
    let is_away = |node: &NodeId| !view.is_me(*node) && !view.reaches(*node);
    holders.is_some_and(|holders| holders.iter().any(is_away))
}

/// The other holders of a partition that can be reached, and the number of all its holders.
/// Members that are given up for dead are not counted: nothing may wait for them.
fn reachable_peers(view: &ShardView, partition: PartitionId) -> (Vec<NodeId>, usize) {
    let Some(layout) = view.layout() else { return (Vec::new(), usize::MAX) };
    let mut holders = layout.holders(partition);
    holders.retain(|node| view.reaches(*node) || !layout.is_given_up(*node));
    let is_other = |node: &NodeId| !view.is_me(*node) && view.reaches(*node);
    (holders.iter().copied().filter(is_other).collect(), holders.len())
}

/// Sends the other holders what no comparison of clocks would bring them, and awaits no answer.
pub(crate) fn send_to_holders(
    cx: &mut Context<'_>,
    partition: PartitionId,
    depends_on: Seq,
    items: &[ReplicaItem],
) {
    if items.is_empty() {
        return;
    }
    for node in reachable_peers(cx.view, partition).0 {
        let nobody_waits = cx.operations.open();
        let call = cx.operations.call(nobody_waits, 0);
        let message =
            Message::merge(call, partition, WRITE_TIMEOUT_MS, items.to_vec(), Cause::Write);
        cx.send(depends_on, node, message);
    }
}
