//! Rollback detection: finds out whether this node's disk was wiped or restored from an
//! older backup. The disk itself cannot show that, but the other members can. Each node reports how
//! far its WAL has grown, and at every handshake a peer replies with the last position that it
//! knew. `witnesses.rs` keeps that comparison valid while the WAL grows.
//!
//! After a start, the node runs this check until enough members have answered (`clearance.rs`).
//! Meanwhile it mints no dots, counts towards no read and does not vote. If a peer knew a later
//! position, the node takes a new epoch and rebuilds its partitions from the other replicas. The
//! check then waits for all members, because any of them may know a higher forgotten epoch. A node
//! that stayed below that would take its next start for another rollback.
//!
//! The node votes again only after its own ballot has recovered any Paxos promises that it lost
//! (`Proposal::recover`). If a peer reports that the node is already running elsewhere, the check
//! stays open: this process may be a clone, and whatever it stored would be lost with it.
//!
//! Invariant: a [`WalPosition`] reported to peers is durable on that disk, unless the disk was
//! replaced. The hazard is described in Riak's issue `riak_kv` 679; the remedy is ours.
//!
//! The check is only a safety net. It gives up on silent members, or no node could restart beside
//! a dead one. Positions are reported each second and stored every five, and starts that die before
//! their epoch record lengthen the WAL unnoticed. A node that is told of the restore depends on
//! none of this, and always rebuilds (`restored.rs`). One that learns of its loss after the check
//! stops, and reports the partitions at risk.
//!
//! # Cloned nodes
//!
//! A clone is a second process with the same identity. A node that is linked to one refuses the
//! other with `identity_cloned`. The refused process leads no write and counts towards no read. It
//! stops when it meets the original, or after being refused for 3 s. The process that started first
//! always continues, even if the clone linked first during a network partition. A clone that
//! reaches no node continues alone after two seconds, under a random epoch far ahead, so that its
//! dots cannot collide with the original's. If a member has admitted a clone, the original reports
//! that like a late rollback, and rebuilds at its next start.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};

use rand::RngExt;
use serde::{Deserialize, Serialize};

use super::restored::{Restored, held_partitions, late_rollback_warning};
use super::witnesses::Witnesses;
use super::{clearance, identity};
use crate::bounds::Bound;
use crate::causality::NodeId;
use crate::cluster::layout::paxos::Proposal;
use crate::cluster::message::{CODE_IDENTITY_IN_USE, CODE_MEMORY_LOST};
use crate::cluster::{Context, Message, NodePosition, Refusal, RollbackStatus, WalPosition};
use crate::hash::PartitionId;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::time::Mono;

/// How many epochs to skip when it is unknown which ones were used. The first peer to answer may
/// have missed this node's latest starts, and a clone of the disk may be skipping epochs in the
/// same second.
const EPOCHS_AHEAD: RangeInclusive<u32> = 1 << 10..=1 << 16;
/// Minimum interval between reports of this node's WAL position, in milliseconds.
const REPORT_INTERVAL_MS: u64 = 1_000;
/// Minimum growth of a peer's WAL before its position is persisted again. Persisting writes a
/// record too, so idle nodes would otherwise keep each other writing forever.
const STORE_RECORDS_MIN: u64 = 16;

/// The persistent state of recovery from a rollback.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RebuildState {
    /// The epoch in which the node last restarted after data loss; 0 if it never did.
    pub(crate) since: u32,
    /// The node's partitions are still being rebuilt.
    pub(crate) is_rebuilding: bool,
    /// The node has lost its Paxos promises and may not vote.
    pub(crate) has_no_vote: bool,
    /// The fingerprint of the last corruption that has cost the node its vote. It follows the other
    /// fields in their record, if there is one.
    #[serde(skip)]
    pub(crate) corruption: Option<u64>,
}

/// The state of rollback detection, for this node and on behalf of its peers. A method that takes
/// `&mut Context` may switch the node to a new epoch.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a separate reason to wait")]
pub(crate) struct RollbackDetector {
    rebuild: RebuildState,
    /// The WAL position that recovery found.
    on_disk: WalPosition,
    /// The WAL position at startup or at the beginning of a rebuild, and now.
    at_start: WalPosition,
    current: WalPosition,
    /// The epochs between the last one on this disk and that of this start.
    skipped: Range<u32>,
    /// A member has seen this node in one of those or later, so the disk has forgotten a start.
    has_lost_start: bool,
    /// This start has found a rollback.
    has_found_loss: bool,
    /// The node stops as soon as its new epoch is durable.
    is_stopping: bool,
    /// What the shell must keep in the data directory.
    restored: Option<Restored>,
    /// No rebuild has begun since `restored` was set.
    must_rebuild: bool,
    /// The partitions that this node served before it learned of a rollback.
    at_risk: Vec<PartitionId>,
    /// The members that knew a later position than the disk had at this start.
    better_informed: BTreeSet<NodeId>,
    /// The deadline of the startup check; `None` once the check is over.
    until: Option<Mono>,
    /// A member reports that this node runs elsewhere, so draw no conclusion before `until`.
    is_disputed: bool,
    /// A member has a newer layout: nothing is concluded before it is here, or before `until`.
    is_catching_up: bool,
    /// This node is the only member, and one of its seeds has not answered.
    awaits_seed: bool,
    answered: BTreeSet<NodeId>,
    /// The members that cannot answer, because they speak another peer protocol.
    incompatible: BTreeSet<NodeId>,
    witnesses: Witnesses,
    /// The furthest position that any peer remembered for this node.
    remembered: NodePosition,
    /// The other members' known positions; `stored` holds those that were persisted.
    peers: BTreeMap<NodeId, NodePosition>,
    stored: BTreeMap<NodeId, NodePosition>,
    /// The peers that have reported no position since their epoch was learned.
    starting: BTreeSet<NodeId>,
    /// The newest epoch in which each peer has sent a report, which it does only after its check.
    checked: BTreeMap<NodeId, u32>,
    /// A peer's position has changed enough to be persisted.
    must_store: bool,
    next_store: Mono,
    reported: WalPosition,
    next_report: Mono,
    /// Shards that have reported all their partitions rebuilt.
    rebuilt_shards: BTreeSet<u16>,
}

impl NodePosition {
    fn raise_to(&mut self, other: Self) {
        self.generation = self.generation.max(other.generation);
        self.extent = self.extent.max(other.extent);
    }
}

impl RollbackDetector {
    /// The state at startup, for a WAL whose newest record has the number `records`.
    pub(crate) fn new(
        rebuild: RebuildState,
        records: u64,
        skipped: Range<u32>,
        peers: BTreeMap<NodeId, NodePosition>,
        witnesses: Witnesses,
        now: Mono,
    ) -> Self {
        let at_start = WalPosition { since: rebuild.since, records };
        Self {
            rebuild,
            at_start,
            on_disk: at_start,
            current: at_start,
            skipped,
            has_lost_start: false,
            has_found_loss: false,
            is_stopping: false,
            restored: None,
            must_rebuild: false,
            at_risk: Vec::new(),
            better_informed: BTreeSet::new(),
            until: Some(now.plus_ms(Bound::RollbackCheck.get())),
            is_disputed: false,
            is_catching_up: false,
            awaits_seed: false,
            answered: BTreeSet::new(),
            incompatible: BTreeSet::new(),
            witnesses,
            remembered: NodePosition::default(),
            stored: peers.clone(),
            peers,
            starting: BTreeSet::new(),
            checked: BTreeMap::new(),
            must_store: false,
            next_store: now,
            reported: WalPosition::default(),
            next_report: now,
            rebuilt_shards: BTreeSet::new(),
        }
    }

    /// Stores the epoch of this start.
    pub(crate) fn on_start(&mut self, cx: &mut Context) {
        self.witnesses.on_start(cx, self.at_start);
        cx.generation_seq = Some(self.witnesses.store_with_epoch(cx));
        if self.restored == Some(Restored::TooLate) {
            self.report_too_late(cx);
        }
    }

    /// Makes the running check end in a rebuild, or else that of the next start.
    pub(crate) fn set_restored(&mut self, restored: Restored) {
        if planted(Bug::RestoredFlagIgnored) {
            return;
        }
        (self.restored, self.must_rebuild) = (self.restored.max(Some(restored)), true);
    }

    pub(crate) fn restored(&self) -> Option<Restored> {
        self.restored
    }

    /// Ends the recovery of a restored directory, whose shards have nothing left to rebuild in the
    /// newest layout. Only the recovered vote proves that this layout is current.
    pub(crate) fn on_shards_complete(&mut self, cx: &Context) {
        let is_rebuilt = !self.must_rebuild && !self.rebuild.is_rebuilding;
        if is_rebuilt && self.may_vote() && cx.journal.is_durable(cx.journal.newest()) {
            sometimes!("a restored node completed its recovery");
            self.restored = None;
        }
    }

    pub(crate) fn at_risk(&self) -> &[PartitionId] {
        &self.at_risk
    }

    /// Whether `node` was a fellow member at a time that this disk has forgotten.
    pub(crate) fn is_better_informed(&self, node: NodeId) -> bool {
        self.better_informed.contains(&node)
    }

    fn report_too_late(&mut self, cx: &mut Context) {
        if planted(Bug::LateRollbackUnreported) {
            return;
        }
        self.restored = Some(Restored::TooLate);
        let held = held_partitions(cx);
        if self.at_risk.is_empty() && !held.is_empty() {
            let text = late_rollback_warning(cx.name(), &held);
            cx.out.warn(text);
            self.at_risk = held;
        }
    }

    /// The status published to the shards.
    pub(crate) fn status(&self) -> RollbackStatus {
        match self.rebuild {
            RebuildState { is_rebuilding: true, since, .. } => RollbackStatus::Lost { since },
            RebuildState { .. } if self.until.is_some() => RollbackStatus::Asking,
            RebuildState { .. } => RollbackStatus::Whole,
        }
    }

    /// The WAL has lost unknown records, which may have been promises. Corrupt bytes stay in their
    /// file, so the vote is recovered only once for each `fingerprint`.
    pub(crate) fn on_unnamed_loss(&mut self, fingerprint: Option<u64>) {
        if planted(Bug::CorruptPromiseForgotten) {
            return;
        }
        if fingerprint.is_none() || fingerprint != self.rebuild.corruption {
            sometimes!("corruption of unknown records cost a node its vote");
            (self.rebuild.has_no_vote, self.rebuild.corruption) = (true, fingerprint);
        }
    }

    pub(crate) fn has_lost_vote(&self) -> bool {
        self.rebuild.has_no_vote
    }

    /// Whether this node may vote in Paxos.
    pub(crate) fn may_vote(&self) -> bool {
        self.until.is_none() && !self.rebuild.has_no_vote
    }

    /// Extends a running check to `until`, because a member reports that this node runs elsewhere.
    pub(crate) fn dispute(&mut self, until: Mono) {
        if let Some(before) = self.until {
            self.until = Some(before.max(until));
            self.is_disputed = true;
        }
    }

    /// Whether the startup check is still running.
    pub(crate) fn is_checking(&self) -> bool {
        self.until.is_some()
    }

    /// Whether a peer may still be running its startup check.
    pub(crate) fn is_checking_at(&self, node: NodeId) -> bool {
        let checked = self.checked.get(&node);
        self.peers.get(&node).is_some_and(|known| checked < Some(&known.generation))
    }

    pub(crate) fn retain(&mut self, keeps: impl Fn(NodeId) -> bool) {
        self.peers.retain(|&node, _| keeps(node));
        self.starting.retain(|&node| keeps(node));
        self.checked.retain(|&node, _| keeps(node));
    }

    /// Whether a peer remembers a later WAL position than this disk has.
    fn is_rolled_back(&self, generation: u32) -> bool {
        // A position reported by this process may exceed the one found at startup. During the
        // check it has reported none, but a start that the disk forgot may have had the same epoch.
        let may_be_own = self.remembered.generation == generation && !self.is_checking();
        let mine = if may_be_own { self.current } else { self.at_start };
        self.remembered.extent > mine
            || self.witnesses.show_loss(self.rebuild.since)
            || self.has_lost_start
    }

    /// Records another member's position.
    fn record_peer(&mut self, node: NodeId, reported: NodePosition, now: Mono) {
        let known = self.peers.entry(node).or_default();
        known.raise_to(reported);
        let before = self.stored.get(&node).copied().unwrap_or_default();
        let gained = known.extent.records.saturating_sub(before.extent.records);
        self.must_store |= gained >= STORE_RECORDS_MIN;
        sometimes!(
            "a peer's position waited to be stored",
            self.must_store && now < self.next_store
        );
        if (known.generation, known.extent.since) != (before.generation, before.extent.since) {
            self.starting.insert(node);
            self.store_soon(now);
        }
    }

    /// Persists the peers' positions at the next tick. A backup of a stopped node is then known to
    /// be outdated as soon as that node has run again.
    fn store_soon(&mut self, now: Mono) {
        (self.must_store, self.next_store) = (true, now);
    }

    /// After a handshake, sends a member its last known position and this node's own.
    pub(crate) fn on_link_up(&mut self, cx: &mut Context, node: NodeId, generation: u32) {
        if !cx.chain.lists(node) || !cx.chain.lists(cx.me) {
            return;
        }
        let known = self.peers.get(&node).copied().unwrap_or_default();
        cx.out.send_now(node, Message::Remembers(known));
        let greeted = NodePosition { generation, extent: WalPosition::default() };
        self.record_peer(node, greeted, cx.now.mono);
        self.report_to(cx, node);
    }

    /// Answers a member again while it has not reported, because either message may have been lost.
    pub(crate) fn repeat_answer(&self, cx: &mut Context, node: NodeId) {
        let generation = cx.links.peer(node).map(|peer| peer.hello.generation);
        let is_awaited = self.checked.get(&node).copied() < generation;
        if is_awaited && cx.chain.lists(node) && cx.chain.lists(cx.me) {
            let known = self.peers.get(&node).copied().unwrap_or_default();
            cx.out.send_now(node, Message::Remembers(known));
        }
    }

    fn report_to(&self, cx: &mut Context, node: NodeId) {
        if self.may_report(cx) && cx.chain.lists(node) {
            let report = self.witnesses.report(node, self.own_position(cx));
            cx.out.messages.extend(report);
        }
    }

    /// Records a member's report of its WAL position.
    pub(crate) fn on_peer_position(&mut self, cx: &Context, from: NodeId, reported: NodePosition) {
        if cx.chain.lists(from) {
            self.record_peer(from, reported, cx.now.mono);
            let checked = self.checked.entry(from).or_default();
            *checked = reported.generation.max(*checked);
            if reported.extent != WalPosition::default() && self.starting.remove(&from) {
                self.store_soon(cx.now.mono);
            }
        }
    }

    /// The furthest WAL position of another node that this node has persisted.
    pub(crate) fn peer_wal_position(&self, node: NodeId) -> WalPosition {
        let stored = self.stored.get(&node);
        stored.map_or_else(WalPosition::default, |stored| stored.extent)
    }

    /// This node's durable WAL position.
    pub(crate) fn wal_position(&self) -> WalPosition {
        self.current
    }

    /// A report names the epoch. If a crash lost that, the next start would look like a rollback.
    fn may_report(&self, cx: &Context) -> bool {
        self.until.is_none() && cx.may_send_hello() && cx.refused.is_none()
    }

    /// The position that this node reports to its peers.
    fn own_position(&self, cx: &Context) -> NodePosition {
        NodePosition { generation: cx.generation, extent: self.reported }
    }

    /// Handles a member's report of the position that it remembered for this node at the handshake.
    pub(crate) fn on_own_position(
        &mut self,
        cx: &mut Context,
        from: NodeId,
        reported: NodePosition,
    ) {
        self.remembered.raise_to(reported);
        // A member that has answered before can have learned a later epoch only from a clone.
        self.has_lost_start |= self.skipped.contains(&reported.generation)
            || reported.generation > cx.generation && self.witnesses.is_unheard(from);
        if self.answered.insert(from) && reported.extent > self.on_disk {
            self.better_informed.insert(from);
        }
        self.witnesses.on_answer(from, reported.extent);
        self.check(cx);
        self.report_to(cx, from);
    }

    /// Stops waiting for a member that speaks another peer protocol. When nodes restart in turn,
    /// the one that completes a majority would otherwise hold up service until the timeout.
    pub(crate) fn on_other_protocol(&mut self, cx: &mut Context, node: NodeId) {
        if self.is_checking() && self.incompatible.insert(node) {
            self.check(cx);
        }
    }

    /// Records that the WAL is durable up to this record number.
    pub(crate) fn on_stored(&mut self, records: u64) {
        self.current.records = self.current.records.max(records);
    }

    /// Records that a shard has rebuilt all its partitions after the loss in epoch `since`.
    pub(crate) fn on_rebuilt(&mut self, cx: &mut Context, shard: u16, since: u32) {
        let rebuild = self.rebuild;
        if since != rebuild.since || !rebuild.is_rebuilding {
            return;
        }
        self.rebuilt_shards.insert(shard);
        if self.rebuilt_shards.len() == usize::from(cx.settings.shards) {
            let text =
                "rebuild complete: this node has recovered its lost data from the other members";
            cx.out.info(text);
            self.rebuild.is_rebuilding = false;
            cx.journal.store_rebuild_state(self.rebuild, &mut cx.out);
            cx.changed = true;
        }
    }

    /// Decides from the peers' reports whether the disk was rolled back. Requires a layout.
    pub(crate) fn check(&mut self, cx: &mut Context) {
        // A disk from a backup may have missed ring changes. The verdict waits for the current
        // layout, so that a rebuild covers the partitions that this node owns today.
        let own = cx.chain.durable(&cx.journal).map_or(0, |link| link.layout.epoch);
        // Only members answer, including those that an old layout does not list.
        let is_member = |node| cx.chain.lists(node) || own > 0 && self.answered.contains(&node);
        let is_behind =
            cx.links.iter().any(|(node, peer)| is_member(node) && peer.hello.layout_epoch > own);
        self.is_catching_up = is_behind && self.is_checking();
        if !self.is_catching_up {
            self.conclude(cx);
        }
    }

    /// Keeps the check of an only member open while a seed is silent. No member can tell it that
    /// its directory is a copy, but the original may be at that address.
    pub(crate) fn await_seed(&mut self, cx: &mut Context, is_silent: bool) {
        if std::mem::replace(&mut self.awaits_seed, is_silent) && !is_silent {
            self.check(cx);
        }
    }

    /// Gives the verdict that waited for a layout or an epoch to become durable.
    pub(crate) fn on_durable(&mut self, cx: &mut Context) {
        if self.is_stopping {
            self.stop_for_rebuild(cx);
        } else if self.is_catching_up {
            self.check(cx);
        }
    }

    fn conclude(&mut self, cx: &mut Context) {
        if cx.chain.newest().is_none() || self.is_disputed {
            return;
        }
        let is_rolled_back = self.is_rolled_back(cx.generation);
        let is_behind = self.remembered.generation > cx.generation;
        let is_checking = self.until.is_some();
        if planted(Bug::ZombieIncarnation) && (is_rolled_back || is_behind) {
            return self.end_check(cx);
        }
        if self.witnesses.show_served_loss() {
            self.report_too_late(cx);
        }
        if is_checking {
            if is_rolled_back || is_behind {
                self.begin_rebuild(cx);
            }
            if self.has_enough_answers(cx) {
                self.end_check(cx);
            }
        } else if is_behind && !self.has_lost_start {
            self.on_superseded(cx);
        } else if is_rolled_back {
            self.stop_for_rebuild(cx);
        }
    }

    /// A member has taken a clone for this node, which lacks whatever the clone has acknowledged.
    fn on_superseded(&mut self, cx: &mut Context) {
        sometimes!("a node learned that a member had admitted its clone");
        self.must_rebuild = true;
        self.report_too_late(cx);
        let text = "a copy of this node's data directory has run elsewhere, and the members \
                    consider that copy newer; restart this node to supersede it";
        cx.warn_once(&Refusal::new(CODE_IDENTITY_IN_USE, text));
    }

    fn stop_for_rebuild(&mut self, cx: &mut Context) {
        sometimes!("a rollback was detected after the startup check");
        self.set_restored(Restored::InTime);
        if self.has_found_loss {
            // A start that has rebuilt served nothing stale, and only needs a higher epoch. It
            // stores that first, or a next start that hears no member in time would end here too.
            if !std::mem::replace(&mut self.is_stopping, true) {
                self.begin_epoch(cx);
            }
            if !cx.may_send_hello() {
                return;
            }
        } else {
            self.report_too_late(cx);
        }
        let text = "this node's data directory is older than what the other members know of it, \
                    and they were unreachable at startup; restart the node to rebuild it from them";
        cx.refuse(Refusal::new(CODE_MEMORY_LOST, text));
    }

    fn has_enough_answers(&self, cx: &Context) -> bool {
        let Some(layout) = cx.chain.layout() else { return false };
        let mut silent =
            layout.roles.keys().filter(|&node| *node != cx.me && !self.answered.contains(node));
        if self.has_found_loss || self.must_rebuild {
            return silent.next().is_none() && !self.awaits_seed;
        }
        // A node that nobody has answered waits for the timeout, which gives it a new epoch.
        let mut heard = self.answered.clone();
        heard.extend(self.incompatible.iter().filter(|_| !self.answered.is_empty()));
        silent.all(|&node| cx.links.peer(node).is_none())
            && !self.awaits_seed
            && clearance::is_cleared(layout, cx.me, &heard)
    }

    fn end_check(&mut self, cx: &mut Context) {
        if self.must_rebuild && self.is_checking() {
            sometimes!("a restored node rebuilt although no member had revealed its loss");
            self.begin_rebuild(cx);
        }
        cx.changed |= self.until.take().is_some();
    }

    /// Restarts after partial or total data loss, under a new epoch, so that nothing this node does
    /// can be mistaken for its earlier actions.
    fn begin_rebuild(&mut self, cx: &mut Context) {
        sometimes!("a rollback was detected at startup");
        self.begin_epoch(cx);
        let mut rebuild = RebuildState {
            since: cx.generation,
            is_rebuilding: true,
            has_no_vote: true,
            ..self.rebuild
        };
        if planted(Bug::VoteForgotten) {
            rebuild.has_no_vote = false;
        }
        self.rebuild = rebuild;
        self.rebuilt_shards.clear();
        let records = self.current.records;
        self.at_start = WalPosition { since: rebuild.since, records };
        self.current = self.at_start;
        cx.journal.store_rebuild_state(rebuild, &mut cx.out);
        let text = "this node's data directory was wiped or restored from a backup. Rebuilding \
                    from the other members; this node serves and votes for a partition only once \
                    it has heard from its other replicas";
        if !std::mem::replace(&mut self.has_found_loss, true) {
            cx.out.warn(text);
        }
        (self.skipped, self.has_lost_start, self.must_rebuild) = (0..0, false, false);
    }

    /// Switches to an unused epoch. Links are reset, because peers learn the epoch from the
    /// handshake and trust the latest one.
    fn begin_epoch(&mut self, cx: &mut Context) {
        sometimes!("a node switched to a new epoch");
        let ahead = cx.rng.random_range(EPOCHS_AHEAD);
        let last = cx.generation.max(self.remembered.generation);
        cx.generation = identity::next_epoch(Some(last + ahead - 1), cx.now.unix_ms);
        cx.generation_seq = Some(self.witnesses.store_with_epoch(cx));
        self.reported = WalPosition::default();
        cx.out.reset.extend(cx.links.iter().map(|(node, _)| node));
        cx.changed = true;
    }

    /// Runs the timers: ends an unanswered startup check, reports this node's position, and
    /// persists the peers' positions.
    pub(crate) fn on_tick(&mut self, cx: &mut Context) {
        let now = cx.now.mono;
        if cx.chain.newest().is_none() {
            return;
        }
        let is_timed_out = self.until.is_some_and(|until| now >= until);
        if is_timed_out && std::mem::take(&mut self.is_disputed) {
            // The member that reported a clone has since connected to this node, or is gone.
            self.check(cx);
        }
        if is_timed_out && std::mem::take(&mut self.is_catching_up) {
            self.conclude(cx);
        }
        if is_timed_out && self.is_checking() {
            sometimes!("the rollback check timed out");
            if self.answered.is_empty() && !self.must_rebuild {
                sometimes!("a node that no member had answered went on alone");
                // A clone of this disk may have started in the same second without anyone noticing.
                self.begin_epoch(cx);
            }
            self.end_check(cx);
        }
        if self.status() == RollbackStatus::Whole {
            self.witnesses.bypass_silent(cx, self.rebuild.since);
        }
        if self.may_report(cx) && now >= self.next_report && self.reported != self.current {
            self.next_report = now.plus_ms(REPORT_INTERVAL_MS);
            self.reported = self.current;
            let own = self.own_position(cx);
            for (node, _) in cx.links.iter().filter(|&(node, _)| cx.chain.lists(node)) {
                cx.out.messages.extend(self.witnesses.report(node, own));
            }
        }
        if self.may_report(cx) {
            let own = self.own_position(cx);
            self.witnesses.settle(cx, own);
        }
        if now >= self.next_store && std::mem::take(&mut self.must_store) {
            self.next_store = now.plus_ms(Bound::PeerPositionsStored.get());
            self.stored.clone_from(&self.peers);
            cx.journal.store_peer_positions(&self.stored, &mut cx.out);
        }
    }

    /// Judges a node that has just received its first layouts. `has_consented` says whether it
    /// remembers that it accepted the bootstrap or asked to join.
    pub(crate) fn on_first_layout(&mut self, cx: &mut Context, has_consented: bool) {
        let mut is_rolled_back =
            !has_consented || self.must_rebuild || self.is_rolled_back(cx.generation);
        if planted(Bug::ZombieIncarnation) {
            is_rolled_back = false;
        }
        if is_rolled_back {
            self.begin_rebuild(cx);
            self.conclude(cx);
        } else {
            self.skip_check();
        }
    }

    /// Ends the startup check of a node that has just bootstrapped or joined. No peer can know a
    /// later state of it.
    pub(crate) fn skip_check(&mut self) {
        self.until.take_if(|_| !self.must_rebuild);
    }

    /// When the next timer is due. `next_ballot` is when this node may start a ballot.
    pub(crate) fn deadline(&self, cx: &Context, next_ballot: Option<Mono>) -> Option<Mono> {
        cx.chain.newest()?;
        let report =
            (self.may_report(cx) && self.reported != self.current).then_some(self.next_report);
        let store = self.must_store.then_some(self.next_store);
        let vote = next_ballot.filter(|_| self.can_recover_vote(cx));
        [self.until, report, store, vote].into_iter().flatten().min()
    }

    /// Whether this node has lost its vote and can reach enough voters to recover it.
    pub(crate) fn can_recover_vote(&self, cx: &Context) -> bool {
        // Called at every step, so test the common case first.
        if !self.rebuild.has_no_vote || self.until.is_some() {
            return false;
        }
        let Some(layout) = cx.chain.layout() else { return false };
        let voters = &layout.voters;
        if *voters == [cx.me] {
            return cx.links.iter().all(|(_, peer)| peer.hello.layout_epoch <= layout.epoch);
        }
        let reached = voters.iter().filter(|&&node| cx.links.reaches(node)).count();
        reached >= Proposal::needed_to_recover(voters.len())
    }

    /// Records that the acceptor state has been restored.
    pub(crate) fn on_vote_recovered(&mut self, cx: &mut Context) {
        sometimes!("a rolled-back node recovered its vote");
        self.rebuild.has_no_vote = false;
        cx.journal.store_rebuild_state(self.rebuild, &mut cx.out);
    }
}
