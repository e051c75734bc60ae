//! Rollback detection ("amnesia"): finds out whether this node's disk was wiped or restored from an
//! older backup. The disk itself cannot show that, but the other members can. Each node reports how
//! far its log has grown, and at every handshake a peer replies with the last position that it
//! knew.
//!
//! After a start, the node runs this check (the "trial") until enough members have answered.
//! Meanwhile it mints no dots, counts towards no read and does not vote. If a peer knew a later
//! position, the node takes a new epoch and rebuilds its partitions from the other replicas. It
//! votes again only after a ballot of its own has recovered any Paxos promises that it lost
//! (`recall`). If a peer reports that the node is already running elsewhere, the check stays open:
//! this process may be a clone, and whatever it stored would be lost with it.
//!
//! Invariant: an [`WalPosition`] reported to peers is durable on that disk, unless the disk was
//! replaced. The hazard is described in Riak's issue `riak_kv` 679; the remedy is ours.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use rand::RngExt;
use serde::{Deserialize, Serialize};

use super::identity;
use crate::causality::NodeId;
use crate::cluster::layout::paxos::{Proposal, Vote};
use crate::cluster::message::{
    Ballot, CODE_IDENTITY_IN_USE, CODE_MEMORY_LOST, NodePosition, WalPosition,
};
use crate::cluster::{Cluster, Message, Output, Refusal, RollbackStatus, Severity};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::time::Mono;

/// How long a starting node waits for silent members, in milliseconds. They may be gone for good,
/// and most disks have lost nothing.
const TRIAL_MS: u64 = 2_000;
/// How many epochs to skip when it is unknown which ones were used. The first peer to answer may
/// have missed this node's latest starts, and a clone of the disk may be skipping epochs in the
/// same second.
const EPOCHS_AHEAD: RangeInclusive<u32> = 1 << 10..=1 << 16;
/// Minimum interval between reports of this node's log position, in milliseconds.
const TELL_INTERVAL_MS: u64 = 1_000;
/// Minimum interval between writes of the peers' log positions to disk, in milliseconds.
const NOTE_INTERVAL_MS: u64 = 5_000;
/// Minimum growth of a peer's log before its position is persisted again. Persisting writes a
/// record too, so idle nodes would otherwise keep each other writing forever.
const NOTE_RECORDS_MIN: u64 = 16;

/// The persistent state of recovery from a rollback.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Healing {
    /// The epoch in which the node last restarted after data loss; 0 if it never did.
    pub(crate) since: u32,
    /// The node's partitions are still being rebuilt.
    pub(crate) is_rebuilding: bool,
    /// The node has lost its Paxos promises and may not vote.
    pub(crate) has_no_vote: bool,
}

/// The state of rollback detection, for this node and on behalf of its peers.
#[derive(Debug)]
pub(crate) struct Amnesia {
    healing: Healing,
    /// The log position at startup; `held` is the current one.
    found: WalPosition,
    held: WalPosition,
    /// The deadline of the startup check; `None` once the check is over.
    until: Option<Mono>,
    /// A member reports that this node runs elsewhere, so draw no conclusion before `until`.
    is_disputed: bool,
    /// A member has a newer layout: nothing is concluded before it is here, or before `until`.
    is_catching_up: bool,
    answered: BTreeSet<NodeId>,
    /// The furthest position that any peer remembered for this node.
    heard: NodePosition,
    /// The other members' known positions; `noted` holds those that were persisted.
    others: BTreeMap<NodeId, NodePosition>,
    noted: BTreeMap<NodeId, NodePosition>,
    /// A peer's position has changed enough to be persisted.
    has_news: bool,
    next_note: Mono,
    told: WalPosition,
    next_tell: Mono,
    /// Shards that have reported all their partitions rebuilt.
    whole: BTreeSet<u16>,
}

impl NodePosition {
    fn raise_to(&mut self, other: Self) {
        self.generation = self.generation.max(other.generation);
        self.extent = self.extent.max(other.extent);
    }
}

impl Amnesia {
    /// The state at startup, for a log whose newest record has the number `records`.
    pub(crate) fn new(
        healing: Healing,
        records: u64,
        others: BTreeMap<NodeId, NodePosition>,
        now: Mono,
    ) -> Self {
        let found = WalPosition { since: healing.since, records };
        Self {
            healing,
            found,
            held: found,
            until: Some(now.plus_ms(TRIAL_MS)),
            is_disputed: false,
            is_catching_up: false,
            answered: BTreeSet::new(),
            heard: NodePosition::default(),
            noted: others.clone(),
            others,
            has_news: false,
            next_note: now,
            told: WalPosition::default(),
            next_tell: now,
            whole: BTreeSet::new(),
        }
    }

    /// The status published to the shards.
    pub(crate) fn recall(&self) -> RollbackStatus {
        match self.healing {
            Healing { is_rebuilding: true, since, .. } => RollbackStatus::Lost { since },
            Healing { .. } if self.until.is_some() => RollbackStatus::Asking,
            Healing { .. } => RollbackStatus::Whole,
        }
    }

    /// Whether this node may vote in Paxos.
    pub(crate) fn may_vote(&self) -> bool {
        self.until.is_none() && !self.healing.has_no_vote
    }

    /// Ends the startup check, because no peer can know a later state of this node.
    pub(crate) fn acquit(&mut self) {
        self.until = None;
    }

    /// Extends a running check to `until`, because a member reports that this node runs elsewhere.
    pub(crate) fn dispute(&mut self, until: Mono) {
        if let Some(before) = self.until {
            self.until = Some(before.max(until));
            self.is_disputed = true;
        }
    }

    /// Whether the startup check is still running.
    pub(crate) fn is_on_trial(&self) -> bool {
        self.until.is_some()
    }

    pub(crate) fn retain(&mut self, keeps: impl Fn(NodeId) -> bool) {
        self.others.retain(|&node, _| keeps(node));
    }

    /// Whether a peer remembers a later log position than this disk has.
    pub(crate) fn has_forgotten(&self, generation: u32) -> bool {
        // A position reported by this process may exceed the one found at startup.
        let mine = if self.heard.generation == generation { self.held } else { self.found };
        self.heard.extent > mine
    }

    /// Records another member's position.
    fn hear_of(&mut self, node: NodeId, told: NodePosition) {
        let now = self.others.entry(node).or_default();
        now.raise_to(told);
        let before = self.noted.get(&node).copied().unwrap_or_default();
        let gained = now.extent.records.saturating_sub(before.extent.records);
        let is_new = (now.generation, now.extent.since) != (before.generation, before.extent.since);
        self.has_news |= is_new || gained >= NOTE_RECORDS_MIN;
    }
}

impl Cluster {
    /// After a handshake, sends a member its last known position and this node's own.
    pub(crate) fn remind(&mut self, node: NodeId, generation: u32, out: &mut Output) {
        if !self.is_member(node) || !self.is_member(self.me) {
            return;
        }
        let known = self.amnesia.others.get(&node).copied().unwrap_or_default();
        Self::tell_at_once(node, Message::Remembers(known), out);
        self.amnesia.hear_of(node, NodePosition { generation, extent: WalPosition::default() });
        if self.amnesia.until.is_none() {
            Self::tell_at_once(node, Message::Holds(self.progress()), out);
        }
    }

    /// Records a member's report of its log position.
    pub(crate) fn on_holds(&mut self, from: NodeId, told: NodePosition) {
        if self.is_member(from) {
            self.amnesia.hear_of(from, told);
        }
    }

    /// The furthest log position of another node that this node has persisted. For observers.
    pub fn peer_wal_position(&self, node: NodeId) -> WalPosition {
        let noted = self.amnesia.noted.get(&node);
        noted.map_or_else(WalPosition::default, |noted| noted.extent)
    }

    #[doc(hidden)]
    pub fn remembers(&self, node: NodeId) -> WalPosition {
        self.peer_wal_position(node)
    }

    /// This node's durable log position. For observers.
    pub fn wal_position(&self) -> WalPosition {
        self.amnesia.held
    }

    #[doc(hidden)]
    pub fn extent(&self) -> WalPosition {
        self.wal_position()
    }

    /// The position that this node reports to its peers.
    fn progress(&self) -> NodePosition {
        NodePosition { generation: self.generation, extent: self.amnesia.told }
    }

    /// Handles a member's report of the position that it remembered for this node at the handshake.
    pub(crate) fn on_remembers(&mut self, from: NodeId, told: NodePosition, out: &mut Output) {
        self.amnesia.heard.raise_to(told);
        self.amnesia.answered.insert(from);
        self.judge_memory(out);
    }

    /// Records that the log is durable up to this record number.
    pub(crate) fn on_stored(&mut self, records: u64) {
        self.amnesia.held.records = self.amnesia.held.records.max(records);
    }

    /// Records that a shard has rebuilt all its partitions after the loss in epoch `since`.
    pub(crate) fn on_rebuilt(&mut self, shard: u16, since: u32, out: &mut Output) {
        let healing = self.amnesia.healing;
        if since != healing.since || !healing.is_rebuilding {
            return;
        }
        self.amnesia.whole.insert(shard);
        if self.amnesia.whole.len() == usize::from(self.settings.shards) {
            let text =
                "rebuild complete: this node has recovered its lost data from the other members";
            out.notices.push((Severity::Info, String::from(text)));
            self.amnesia.healing.is_rebuilding = false;
            self.journal.remember_healing(self.amnesia.healing, out);
            self.changed = true;
        }
    }

    /// Decides from the peers' reports whether the disk was rolled back. Requires a layout.
    pub(crate) fn judge_memory(&mut self, out: &mut Output) {
        // A disk from a backup may have missed ring changes. The verdict waits for the current
        // layout, so that a rebuild covers the partitions that this node owns today.
        let own = self.chain.durable(&self.journal).map_or(0, |link| link.layout.epoch);
        let is_behind = self
            .links
            .iter()
            .any(|(node, peer)| self.is_member(node) && peer.hello.layout_epoch > own);
        self.amnesia.is_catching_up = is_behind && self.amnesia.is_on_trial();
        if !self.amnesia.is_catching_up {
            self.judge_now(out);
        }
    }

    /// Gives the verdict that waited for a layout to become durable.
    pub(crate) fn judge_after_catching_up(&mut self, out: &mut Output) {
        if self.amnesia.is_catching_up {
            self.judge_memory(out);
        }
    }

    fn judge_now(&mut self, out: &mut Output) {
        let Some(link) = self.chain.newest().filter(|_| !self.amnesia.is_disputed) else { return };
        let has_forgotten = self.amnesia.has_forgotten(self.generation);
        let is_behind = self.amnesia.heard.generation > self.generation;
        let is_on_trial = self.amnesia.until.is_some();
        if (has_forgotten || is_behind) && planted(Bug::ZombieIncarnation) {
            return self.end_trial();
        }
        if is_on_trial && (has_forgotten || is_behind) {
            return self.begin_anew(out);
        }
        if is_behind {
            // Only a clone of this disk can have started later, and the reported position may be
            // the clone's.
            let text = "a copy of this node's data directory has run elsewhere, and the members \
                        consider that copy newer; restart this node to supersede it";
            return self.warn_once(&Refusal::new(CODE_IDENTITY_IN_USE, text), out);
        }
        if has_forgotten {
            sometimes!("a node heard too late that it had forgotten something");
            let text = "this node's data directory is older than what the other members know of \
                        it, and they were unreachable at startup; restart the node to rebuild it \
                        from them";
            return self.refuse(Refusal::new(CODE_MEMORY_LOST, text));
        }
        let others = link.layout.roles.len().saturating_sub(1);
        // Enough members to intersect every majority, so one knows of anything that a majority
        // stored.
        let enough = link.layout.roles.len() - link.layout.roles.len() / 2;
        let answered = &self.amnesia.answered;
        let waits = self
            .links
            .iter()
            .any(|(node, _)| link.layout.roles.contains_key(&node) && !answered.contains(&node));
        if answered.len() >= others.min(enough) && !waits {
            self.end_trial();
        }
    }

    fn end_trial(&mut self) {
        self.changed |= self.amnesia.until.take().is_some();
    }

    /// Restarts after partial or total data loss, under a new epoch, so that nothing this node does
    /// can be mistaken for its earlier actions.
    pub(crate) fn begin_anew(&mut self, out: &mut Output) {
        sometimes!("a node heard that it had forgotten something");
        self.begin_epoch(out);
        let has_no_vote = !planted(Bug::VoteForgotten);
        let healing = Healing { since: self.generation, is_rebuilding: true, has_no_vote };
        self.amnesia.healing = healing;
        self.amnesia.whole.clear();
        let records = self.amnesia.held.records;
        self.amnesia.found = WalPosition { since: healing.since, records };
        self.amnesia.held = self.amnesia.found;
        self.journal.remember_healing(healing, out);
        let text = "this node's data directory is older than what the other members know of it: \
                    it was wiped or restored from a backup. Rebuilding from the other members; \
                    until that finishes, this node serves none of its data and does not vote";
        out.notices.push((Severity::Warning, String::from(text)));
        self.end_trial();
    }

    /// Switches to an unused epoch. Links are reset, because peers learn the epoch from the
    /// handshake and trust the latest one.
    fn begin_epoch(&mut self, out: &mut Output) {
        sometimes!("a node took another epoch than that of its start");
        let ahead = self.rng.random_range(EPOCHS_AHEAD);
        let last = self.generation.max(self.amnesia.heard.generation);
        self.generation = identity::next_epoch(Some(last + ahead - 1), self.now.unix_ms);
        self.generation_seq = Some(self.journal.remember_epoch(self.generation, out));
        self.amnesia.told = WalPosition::default();
        let me = self.me;
        self.facts.retain(|node| node != me);
        self.attempts.abandon();
        out.reset.extend(self.links.iter().map(|(node, _)| node));
        self.changed = true;
    }

    /// Runs the timers: ends an unanswered startup check, reports this node's position, persists
    /// the peers' positions, and recovers the right to vote.
    pub(crate) fn amnesia_on_time(&mut self, out: &mut Output) {
        let now = self.now.mono;
        if self.chain.newest().is_none() {
            return;
        }
        let is_over = self.amnesia.until.is_some_and(|until| now >= until);
        if is_over && std::mem::take(&mut self.amnesia.is_disputed) {
            // The member that reported a clone has since connected to this node, or is gone.
            self.judge_memory(out);
        }
        if is_over && std::mem::take(&mut self.amnesia.is_catching_up) {
            self.judge_now(out);
        }
        if is_over && self.amnesia.is_on_trial() {
            sometimes!("a start waited in vain for members that might know more of it");
            if self.amnesia.answered.is_empty() {
                // A clone of this disk may have started in the same second without anyone noticing.
                self.begin_epoch(out);
            }
            self.end_trial();
        }
        if self.amnesia.until.is_none() && self.is_telling_due(now) {
            self.amnesia.next_tell = now.plus_ms(TELL_INTERVAL_MS);
            self.amnesia.told = self.amnesia.held;
            let members: Vec<NodeId> =
                self.links.iter().map(|(node, _)| node).filter(|&n| self.is_member(n)).collect();
            for node in members {
                Self::tell_at_once(node, Message::Holds(self.progress()), out);
            }
        }
        if now >= self.amnesia.next_note && std::mem::take(&mut self.amnesia.has_news) {
            self.amnesia.next_note = now.plus_ms(NOTE_INTERVAL_MS);
            self.amnesia.noted.clone_from(&self.amnesia.others);
            self.journal.remember_others(&self.amnesia.noted, out);
        }
        self.ask_for_vote(out);
    }

    fn is_telling_due(&self, now: Mono) -> bool {
        now >= self.amnesia.next_tell && self.amnesia.told != self.amnesia.held
    }

    /// When this node may next propose; `None` until some other event occurs.
    pub(crate) fn next_proposal(&self) -> Option<Mono> {
        self.attempts.next().filter(|_| !self.amnesia.is_on_trial())
    }

    /// When the next of these timers is due.
    pub(crate) fn amnesia_deadline(&self) -> Option<Mono> {
        self.chain.newest()?;
        let amnesia = &self.amnesia;
        let is_told = amnesia.until.is_some() || amnesia.told == amnesia.held;
        let tell = (!is_told).then_some(amnesia.next_tell);
        let note = amnesia.has_news.then_some(amnesia.next_note);
        let vote = if self.may_recall() { self.attempts.next() } else { None };
        [amnesia.until, tell, note, vote].into_iter().flatten().min()
    }

    /// Starts a ballot that recovers this node's lost Paxos state. Every majority that included a
    /// forgotten vote also includes one of the voters asked here, and they promise to reject older
    /// ballots. So any chosen value is among their answers, and no older ballot can still succeed.
    fn ask_for_vote(&mut self, out: &mut Output) {
        if !self.may_recall() || !self.attempts.is_idle(self.now.mono) {
            return;
        }
        let ballot = self.next_ballot();
        let layout = &self.chain.newest().expect("only a member recalls").layout;
        let proposal = Proposal::recall(ballot, layout, self.me);
        self.begin(proposal, false, out);
    }

    /// Whether this node has lost its vote and can reach enough voters to recover it.
    fn may_recall(&self) -> bool {
        // Called at every step, so test the common case first.
        if !self.amnesia.healing.has_no_vote || self.amnesia.until.is_some() {
            return false;
        }
        let Some(link) = self.chain.newest() else { return false };
        let voters = &link.layout.voters;
        let reached = voters.iter().filter(|&&node| self.links.reaches(node)).count();
        reached >= Proposal::needed_to_recall(voters.len())
    }

    /// Restores the acceptor state once enough voters have promised and reported their accepted
    /// values.
    pub(crate) fn on_recalled(&mut self, ballot: Ballot, vote: Vote, out: &mut Output) {
        sometimes!("a node that had forgotten its promises may vote again");
        self.acceptor.recall(ballot, vote);
        self.journal.remember_acceptor(&self.acceptor, out);
        self.amnesia.healing.has_no_vote = false;
        self.journal.remember_healing(self.amnesia.healing, out);
    }
}
