//! What every replica does for the leader, the leader's own replica included: it accepts slots,
//! applies decided ones, and answers majority reads.
//!
//! A slot is accepted only when all earlier ones are applied. So when a slot is decided, a majority
//! holds everything before it, and the acceptor record can forget it. A replica with a gap sends
//! its clock instead, and the leader fills the gap through anti-entropy.

use std::collections::VecDeque;
use std::sync::Arc;

use super::acceptor::Acceptor;
use super::env::{COLD_READS_MAX, Env, Fetch};
use super::message::{
    Append, Ballot, Body, Head, Phase, Progress, ReadSet, Slot, SlotId, Standing, Vote,
    payload_bytes,
};
use super::recent::RecentResults;
use crate::causality::{Dot, NodeId, Object};
use crate::hash::Key;
use crate::limits::ANSWER_BYTES_MAX;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::Table;
use crate::shard::replica::REPLICATED_BYTES_MAX;
use crate::time::Mono;

/// Decided slots that wait for the disk. Older ones are dropped and come back by anti-entropy.
const DECIDED_MAX: usize = 8;
/// Shortest time between two requests for missing writes, in milliseconds.
const CATCH_UP_MS: u64 = 40;

#[derive(Debug, Default)]
pub(super) struct Follower {
    /// The newest `Append`, without its slot and its read.
    latest: Option<(NodeId, Append)>,
    /// The newest slot that was proposed, while it is neither accepted nor applied.
    offered: Option<Vote>,
    /// Decided slots that are not applied yet, oldest first.
    decided: VecDeque<Arc<Slot>>,
    /// The newest slot that was queued there.
    learned: Option<Head>,
    pub(super) recent: RecentResults,
    read: Option<Read>,
    owes_answer: bool,
    next_catch_up: Mono,
}

/// A majority read in progress.
#[derive(Debug)]
struct Read {
    serial: u64,
    keys: ReadSet,
    objects: Vec<Option<Object>>,
}

impl Follower {
    /// Whether decided slots wait to be applied.
    pub(super) fn is_applying(&self) -> bool {
        !self.decided.is_empty()
    }

    /// The newest slot that this replica has learned to be decided.
    pub(super) fn learned(&self) -> Option<Head> {
        self.learned
    }

    pub(super) fn latest(&self) -> Option<&Append> {
        self.latest.as_ref().map(|(_, append)| append)
    }

    /// Takes in an `Append` whose ballot is not below the promise.
    pub(super) fn on_append<T: Table>(
        &mut self,
        env: &mut Env<'_, '_, T>,
        acceptor: &mut Acceptor,
        from: NodeId,
        mut append: Append,
    ) {
        let decided = (append.phase == Phase::Decided).then_some(append.head.id);
        for id in append.head.parent.into_iter().chain(decided) {
            self.learn_by_id(env, acceptor, id);
        }
        if let Standing::Lost { ticket } = acceptor.standing(env)
            && append.readmitted.contains(&ticket)
            && append.ballot.epoch >= env.quorums.lowest_epoch()
        {
            acceptor.readmit(env, append.ballot);
        }
        let ballot = append.ballot;
        let is_current = self.latest().is_none_or(|latest| {
            (latest.ballot, latest.head.id.index) <= (ballot, append.head.id.index)
        });
        if let Some(slot) = append.slot.take().filter(|_| is_current) {
            self.offered = Some((ballot, slot));
        }
        let read = append.read.take();
        if self.latest().is_none_or(|it| (it.ballot, it.serial) <= (ballot, append.serial)) {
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
        self.owes_answer = true;
        self.advance_slots(env, acceptor);
    }

    /// Queues a slot that is known to be decided.
    pub(super) fn learn(&mut self, slot: Arc<Slot>, now: Mono) {
        self.recent.learn(&slot, now);
        if self.learned.replace(slot.head) != Some(slot.head) {
            if self.decided.len() == DECIDED_MAX {
                self.decided.pop_front();
            }
            self.decided.push_back(slot);
        }
    }

    fn learn_by_id<T: Table>(&mut self, env: &Env<'_, '_, T>, acceptor: &Acceptor, id: SlotId) {
        let is_named = |(_, slot): &&Vote| slot.head.id == id;
        let accepted = acceptor.vote().filter(is_named);
        let Some((_, slot)) = accepted.or(self.offered.as_ref().filter(is_named)) else { return };
        let slot = Arc::clone(slot);
        if !env.has_applied(slot.head.last) && (accepted.is_some() || has_room(env, &slot)) {
            self.learn(slot, env.now());
        } else {
            self.recent.learn(&slot, env.now());
        }
    }

    /// Applies the decided slots, as far as their records are in memory.
    pub(super) fn apply<T: Table>(&mut self, env: &mut Env<'_, '_, T>) {
        while self.decided.front().is_some_and(|slot| env.apply(slot)) {
            self.decided.pop_front();
        }
    }

    /// Does what can be done, and answers the leader if there is news.
    pub(super) fn advance<T: Table>(&mut self, env: &mut Env<'_, '_, T>, acceptor: &mut Acceptor) {
        let newest = env.owned().newest();
        self.advance_slots(env, acceptor);
        // A decided slot that this replica could not accept comes back through anti-entropy.
        let decided = self.latest().filter(|it| it.phase == Phase::Decided).map(|it| it.head.id);
        self.offered.take_if(|(_, slot)| Some(slot.head.id) == decided);
        let objects = self.advance_read(env);
        let has_news = objects.is_some() || env.owned().newest() != newest;
        if std::mem::take(&mut self.owes_answer) || has_news {
            self.answer(env, acceptor, objects);
        }
    }

    fn advance_slots<T: Table>(&mut self, env: &mut Env<'_, '_, T>, acceptor: &mut Acceptor) {
        self.apply(env);
        let insists = self.latest().is_some_and(|latest| latest.insists);
        let is_voter = acceptor.standing(env) == Standing::Voter;
        let may_accept = |(ballot, slot): &mut (Ballot, Arc<Slot>)| {
            is_voter
                && *ballot >= acceptor.promised()
                && (env.has_applied(slot.head.before) || planted(Bug::LogAcceptWithGap))
                && (has_room(env, slot) || insists)
        };
        if let Some(vote) = self.offered.take_if(may_accept) {
            acceptor.accept(env, vote);
        }
    }

    fn advance_read<T: Table>(&mut self, env: &mut Env<'_, '_, T>) -> Option<(u64, Vec<Object>)> {
        let mut read = self.read.take()?;
        let mut waiting = 0;
        let mut bytes: usize = read.objects.iter().flatten().map(payload_bytes).sum();
        for ((key, known), object) in read.keys.iter().zip(&mut read.objects) {
            if object.is_some() || waiting == COLD_READS_MAX {
                continue;
            }
            match fetch_news(env, key, known) {
                Fetch::Found(found) if bytes <= ANSWER_BYTES_MAX => {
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

    fn answer<T: Table>(
        &mut self,
        env: &mut Env<'_, '_, T>,
        acceptor: &Acceptor,
        objects: Option<(u64, Vec<Object>)>,
    ) {
        let Some((leader, latest)) = &self.latest else { return };
        if latest.ballot < acceptor.promised() {
            return;
        }
        let standing = acceptor.standing(env);
        let is_behind = standing != Standing::NotReady
            && !self.is_applying()
            && !env.has_applied(latest.decided())
            && env.now() >= self.next_catch_up;
        if is_behind {
            sometimes!("a replica asked for slots that it had missed");
            self.next_catch_up = env.now().plus_ms(CATCH_UP_MS);
        }
        let vote = acceptor.vote().filter(|(ballot, _)| *ballot == latest.ballot);
        let progress = Progress {
            ballot: latest.ballot,
            serial: latest.serial,
            standing,
            accepted: vote.map(|(_, slot)| slot.head.id.index),
            applied: env.owned().clock().base_of(latest.head.last.actor),
            is_full: env.is_full(),
            clock: is_behind.then(|| env.owned().clock().clone()),
            objects,
        };
        env.send_durably(*leader, Body::Progress(progress));
    }
}

/// Reads a key, and leaves out the values that the leader holds already.
fn fetch_news<T: Table>(env: &mut Env<'_, '_, T>, key: &Key, known: &[Dot]) -> Fetch<Object> {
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

fn has_room<T: Table>(env: &Env<'_, '_, T>, slot: &Slot) -> bool {
    env.step.table.undurable_bytes() <= REPLICATED_BYTES_MAX && !(slot.adds && env.is_full())
}
