//! What every replica does for the leader, the leader's own replica included: it accepts entries,
//! applies decided ones, and answers majority reads.
//!
//! An entry is accepted only when all earlier ones are applied. So when an entry is decided, a
//! majority holds everything before it, and the acceptor record can forget it. A replica with a gap
//! sends its clock instead, and the leader fills the gap through anti-entropy.

use std::collections::VecDeque;
use std::sync::Arc;

use super::acceptor::Acceptor;
use crate::causality::{Actor, Dot, NodeId, Object};
use crate::hash::Key;
use crate::limits::ANSWER_BYTES_MAX;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::{COLD_READS_MAX, Fetch};
use crate::shard::consensus::basis;
use crate::shard::consensus::commands::mark_applied;
use crate::shard::consensus::env::Env;
use crate::shard::consensus::recent::RecentResults;
use crate::shard::protocol::consensus::{
    Append, Ballot, Basis, Body, EntryId, FollowerProgress, Head, KeyRead, LogEntry, Phase,
    ReadSet, Vote, VoterStatus, payload_bytes,
};
use crate::shard::replica::partition::undo;
use crate::shard::replication::serve::REPLICATED_BYTES_MAX;
use crate::time::Mono;

/// Decided entries that wait for the disk. Older ones are dropped and come back by anti-entropy.
const DECIDED_MAX: usize = 8;
/// Shortest time between two requests for missing writes, in milliseconds.
const CATCH_UP_MS: u64 = 40;

#[derive(Debug, Default)]
pub(crate) struct Follower {
    /// The newest `Append`, without its entry and its read.
    latest: Option<(NodeId, Box<Append>)>,
    /// The newest entry that was proposed, while it is neither accepted nor applied.
    offered: Option<Vote>,
    /// The check of an offer, while it is under way or if it has failed.
    check: Option<BasisCheck>,
    /// Decided entries that are not applied yet, oldest first.
    decided: VecDeque<Arc<LogEntry>>,
    /// The newest entry that was queued in `decided`.
    learned: Option<Head>,
    pub(crate) recent: RecentResults,
    read: Option<Read>,
    must_answer: bool,
    next_catch_up: Mono,
}

/// The check of what a leader has read.
#[derive(Debug)]
struct BasisCheck {
    ballot: Ballot,
    basis: Arc<Basis>,
    /// The entry that waits for this check, if the round wrote anything.
    entry: Option<EntryId>,
    /// How far the log must be applied first.
    after: Dot,
    /// The keys that agree so far; `None` if one does not.
    checked: Option<usize>,
}

/// A majority read in progress.
#[derive(Debug)]
struct Read {
    serial: u64,
    keys: ReadSet,
    objects: Vec<Option<Object>>,
}

impl Follower {
    /// Whether decided entries wait to be applied.
    pub(crate) fn is_applying(&self) -> bool {
        !self.decided.is_empty()
    }

    /// The newest entry that this replica has learned to be decided.
    pub(crate) fn learned(&self) -> Option<&Head> {
        self.learned.as_ref()
    }

    /// Whether this is the newest entry that is known to be decided.
    #[inline(always)]
    pub(crate) fn has_learned(&self, head: &Head) -> bool {
        // The index tells most entries apart, and is quicker to compare than their ballots.
        self.learned().is_some_and(|learned| learned.id.index == head.id.index && learned == head)
    }

    pub(crate) fn latest(&self) -> Option<&Append> {
        self.latest.as_ref().map(|(_, append)| &**append)
    }

    /// Takes in an `Append` whose ballot is not below the promise.
    pub(crate) fn on_append(
        &mut self,
        env: &mut Env<'_, '_>,
        acceptor: &mut Acceptor,
        from: NodeId,
        (mut append, basis): (Box<Append>, Option<Arc<Basis>>),
    ) {
        // A full replica refuses anti-entropy, so only its own vote can bring it those values.
        let is_decided = append.phase == Phase::Decided
            || acceptor.vote().is_some_and(|(_, own)| is_without_values(&append.head, &own.head))
                && env.is_full();
        if let Some(parent) = append.head.parent {
            self.learn_by_id(env, acceptor, parent);
        }
        if is_decided {
            self.learn_by_id(env, acceptor, append.head.id);
        }
        if !append.readmitted.is_empty()
            && let VoterStatus::Lost { ticket } = acceptor.status(env)
            && append.readmitted.contains(&ticket)
            && append.ballot.epoch >= env.quorums.lowest_epoch()
        {
            acceptor.readmit(env, append.ballot);
        }
        let ballot = append.ballot;
        let is_current = self.latest().is_none_or(|latest| {
            (latest.ballot, latest.head.id.index) <= (ballot, append.head.id.index)
        });
        let entry = append.entry.take();
        if is_current && (entry.is_some() || basis.is_some()) {
            let (id, after) = (entry.as_ref().map(|entry| entry.head.id), append.decided());
            let is_voted = |(of, entry): &Vote| (*of, Some(entry.head.id)) == (ballot, id);
            let basis = basis.filter(|_| !acceptor.vote().is_some_and(is_voted));
            // A resent offer goes on where its check has got to.
            let earlier = self.check.take().filter(|check| {
                check.ballot == ballot
                    && Some(check.basis.serial) == basis.as_ref().map(|basis| basis.serial)
            });
            let checked = earlier.and_then(|check| check.checked).or(Some(0));
            self.check = basis.map(|basis| BasisCheck { ballot, basis, entry: id, after, checked });
            self.offered = entry.map(|entry| (ballot, entry));
        }
        let read = append.read.take();
        if self
            .latest()
            .is_none_or(|latest| (latest.ballot, latest.serial) <= (ballot, append.serial))
        {
            if self.latest().is_some_and(|latest| latest.ballot != ballot) {
                self.read = None;
            }
            if let Some((serial, keys)) = read
                && self.read.as_ref().is_none_or(|read| read.serial != serial)
            {
                self.read = Some(Read { serial, objects: vec![None; keys.len()], keys });
            }
            self.latest = Some((from, append));
        }
        self.must_answer = true;
        self.advance_entries(env, acceptor);
    }

    /// Applies an entry that its leader says is decided.
    pub(crate) fn on_decided(&mut self, env: &mut Env<'_, '_>, acceptor: &Acceptor, id: EntryId) {
        self.learn_by_id(env, acceptor, id);
        if let Some((_, latest)) = &mut self.latest
            && (latest.ballot, latest.head.id) == (id.ballot, id)
        {
            latest.phase = Phase::Decided;
        }
        self.apply(env);
    }

    /// Queues an entry that is known to be decided.
    pub(crate) fn learn(&mut self, entry: Arc<LogEntry>, env: &Env<'_, '_>) {
        self.recent.learn(&entry, env);
        if !self.has_learned(&entry.head) {
            self.learned = Some(entry.head);
            if self.decided.len() == DECIDED_MAX {
                self.decided.pop_front();
            }
            self.decided.push_back(entry);
        }
    }

    fn learn_by_id(&mut self, env: &Env<'_, '_>, acceptor: &Acceptor, id: EntryId) {
        if self.learned().is_some_and(|head| head.id == id && env.has_applied(head.last)) {
            return;
        }
        let is_named = |(_, entry): &&Vote| entry.head.id == id;
        let accepted = acceptor.vote().filter(is_named);
        let Some((_, entry)) = accepted.or(self.offered.as_ref().filter(is_named)) else { return };
        let entry = Arc::clone(entry);
        if !env.has_applied(entry.head.last) && (accepted.is_some() || has_room(env, &entry)) {
            self.learn(entry, env);
        } else {
            self.recent.learn(&entry, env);
        }
    }

    /// Applies the decided entries, as far as their records are in memory.
    pub(crate) fn apply(&mut self, env: &mut Env<'_, '_>) {
        while let Some(entry) = self.decided.front()
            && env.apply(entry)
        {
            env.check_trees(entry.head.last);
            self.decided.pop_front();
        }
    }

    /// Does what can be done, and answers the leader if there is news.
    pub(crate) fn advance(&mut self, env: &mut Env<'_, '_>, acceptor: &mut Acceptor) {
        let has_work = self.must_answer
            || self.is_applying()
            || self.offered.is_some()
            || self.check.is_some()
            || self.read.is_some();
        if !has_work && matches!(env.owned().undo.state, undo::State::Whole) {
            return;
        }
        let newest = env.owned().newest();
        self.advance_entries(env, acceptor);
        if let Some(latest) = self.latest().filter(|latest| latest.phase != Phase::Establishing) {
            env.check_trees(latest.decided());
        }
        // A decided entry that this replica could not accept comes back through anti-entropy.
        if let Some((_, latest)) = &self.latest
            && latest.phase == Phase::Decided
        {
            self.offered.take_if(|(_, entry)| entry.head.id == latest.head.id);
        }
        let objects = self.advance_read(env);
        let has_changed = objects.is_some() || env.owned().newest() != newest;
        if std::mem::take(&mut self.must_answer) || has_changed {
            self.answer(env, acceptor, objects);
        }
    }

    fn advance_entries(&mut self, env: &mut Env<'_, '_>, acceptor: &mut Acceptor) {
        if self.is_applying() {
            self.apply(env);
        }
        if self.offered.is_none() && self.check.is_none() {
            return;
        }
        let must_accept = self.latest().is_some_and(|latest| latest.must_accept);
        let is_voter = acceptor.status(env) == VoterStatus::Voter;
        if is_voter {
            self.advance_check(env);
        }
        let may_accept = |(ballot, entry): &mut (Ballot, Arc<LogEntry>)| {
            let mut has_gap = !env.has_applied(entry.head.before);
            if planted(Bug::LogAcceptWithGap) {
                has_gap = false;
            }
            is_voter && self.check.is_none() && *ballot >= acceptor.promised() && !has_gap
                && (has_room(env, entry) || must_accept && fits_reserve(env, entry))
                // A restarted log begins with recovered writes, which are applied before the vote.
                && (entry.head.last.seq > 0 || !entry.has_events() || env.apply(entry))
        };
        if let Some(vote) = self.offered.take_if(may_accept) {
            acceptor.accept(env, vote);
        }
        // The leader need not send the entry again once the disk has caught up.
        env.is_stalled |= self.offered.is_some() && is_disk_behind(env);
    }

    fn advance_check(&mut self, env: &mut Env<'_, '_>) {
        let Some(check) = self.check.as_mut().filter(|check| env.has_applied(check.after)) else {
            return;
        };
        let Some(agrees) =
            check.checked.as_mut().and_then(|checked| basis::check(&check.basis, env, checked))
        else {
            return;
        };
        check.checked = None;
        if !agrees || check.entry.is_none() {
            let (ballot, serial) = (check.ballot, check.basis.serial);
            env.send_durably(ballot.node, Body::Verdict { ballot, serial, agrees });
        }
        self.check.take_if(|_| agrees);
    }

    fn advance_read(&mut self, env: &mut Env<'_, '_>) -> Option<(u64, Vec<Object>)> {
        let mut read = self.read.take()?;
        let mut waiting = 0;
        let mut bytes: usize = read.objects.iter().flatten().map(payload_bytes).sum();
        for (KeyRead { key, known, retries }, object) in read.keys.iter().zip(&mut read.objects) {
            if object.is_some() || waiting == COLD_READS_MAX {
                continue;
            }
            match fetch_missing(env, key, known) {
                Fetch::Found(mut found) if bytes <= ANSWER_BYTES_MAX => {
                    mark_applied(env.cx.requests, key, retries.iter().copied(), &mut found);
                    bytes += payload_bytes(&found);
                    *object = Some(found);
                }
                Fetch::Waiting => waiting += 1,
                // This replica does not count for the read; others may.
                Fetch::Found(_) | Fetch::Corrupt => return None,
            }
        }
        if waiting > 0 {
            self.read = Some(read);
            return None;
        }
        Some((read.serial, read.objects.into_iter().flatten().collect()))
    }

    fn answer(
        &mut self,
        env: &mut Env<'_, '_>,
        acceptor: &Acceptor,
        objects: Option<(u64, Vec<Object>)>,
    ) {
        let Some((leader, latest)) = &self.latest else { return };
        if latest.ballot < acceptor.promised() {
            return;
        }
        let status = acceptor.status(env);
        let is_behind = status != VoterStatus::NotReady
            && !self.is_applying()
            && !env.has_applied(latest.decided())
            && env.now() >= self.next_catch_up;
        if is_behind
            && env.is_full()
            && let Some(owned) = env.cx.partitions.owned_mut(env.partition)
        {
            owned.missed = Some((latest.decided(), *leader));
        }
        if is_behind {
            sometimes!("a replica asked for log entries that it had missed");
            self.next_catch_up = env.now().plus_ms(CATCH_UP_MS + env.round_trip_ms());
        }
        let vote = acceptor.vote().filter(|(ballot, _)| *ballot == latest.ballot);
        let progress = FollowerProgress {
            ballot: latest.ballot,
            serial: latest.serial,
            status,
            accepted: vote.map(|(_, entry)| entry.head.id.index),
            applied: safely_applied(env, latest.head.last.actor),
            full: env.full(),
            clock: is_behind.then(|| Box::new(env.owned().clock().clone())),
            objects: objects.map(Box::new),
        };
        let body = match env.cx.table.headroom() {
            Some(headroom) => {
                let unapplied =
                    acceptor.vote().filter(|(_, entry)| !env.has_applied(entry.head.last));
                let promised = unapplied.map_or(0, |(_, entry)| entry.bytes());
                Body::ProgressWithHeadroom(Box::new(progress), headroom.saturating_sub(promised))
            }
            None => Body::Progress(progress),
        };
        env.send_durably(*leader, body);
    }
}

/// Whether `proposed` is the entry `own` after [`LogEntry::without_values`]. A leader proposes that
/// only if it has applied the entry, which is thus decided.
fn is_without_values(proposed: &Head, own: &Head) -> bool {
    proposed.id == own.id && proposed.before == own.last && own.before != own.last
}

/// How far the log is applied here, without what a rollback would take back.
fn safely_applied(env: &Env<'_, '_>, actor: Actor) -> u64 {
    match env.owned().undo.whole_position() {
        None => env.owned().clock().base_of(actor),
        Some(whole) if whole.actor == actor => whole.seq,
        Some(_) => 0,
    }
}

/// Reads a key, and leaves out the values that the leader holds already.
fn fetch_missing(env: &mut Env<'_, '_>, key: &Key, known: &[Dot]) -> Fetch<Object> {
    let mut fetched = env.fetch(key, false);
    if matches!(&fetched, Fetch::Found(object) if object.dots().any(|dot| !known.contains(&dot))) {
        fetched = env.fetch(key, true);
    }
    if let Fetch::Found(object) = &mut fetched {
        for entry in object.entries.iter_mut().filter(|entry| known.contains(&entry.dot)) {
            entry.payload.clear();
        }
    }
    fetched
}

/// Votes get twice the memory of plain writes, which must not crowd them out.
fn is_disk_behind(env: &Env<'_, '_>) -> bool {
    env.cx.table.undurable_bytes() > REPLICATED_BYTES_MAX || env.cx.hangs_with(2)
}

fn has_room(env: &Env<'_, '_>, entry: &LogEntry) -> bool {
    let fits = || !env.is_full() && env.cx.table.headroom().is_none_or(|bytes| entry.fits(bytes));
    !is_disk_behind(env) && (!entry.adds || fits())
}

/// Whether a replica that is short of space may still accept an entry. One that does not fit on the
/// disk would block all writes of the node, so a large entry waits for a compaction instead.
fn fits_reserve(env: &Env<'_, '_>, entry: &LogEntry) -> bool {
    const SMALL_ENTRY_BYTES: usize = 256 * 1024;
    !entry.adds
        || env.cx.table.headroom().is_none_or(|bytes| entry.bytes() <= bytes + SMALL_ENTRY_BYTES)
}
