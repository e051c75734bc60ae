//! Takes requests through the states of a round, which `round/mod.rs` describes.

use std::sync::Arc;

use super::alone::is_alone;
use super::offer::Offer;
use super::proposer::Recovery;
use super::replies::{PendingReply, take_rechecks};
use super::round::{Check, Evaluation, LocalRead, MajorityRead, ReadStop, Round, RoundState};
use super::{Leader, Resign, guard};
use crate::api::collection::hash::shows_due_fields;
use crate::limits::UNDURABLE_BYTES_MAX;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::Fetch;
use crate::shard::consensus::env::Env;
use crate::shard::consensus::intents::needs_no_majority;
use crate::shard::consensus::log::Replica;
use crate::shard::consensus::unchanged::LargeValues;
use crate::shard::protocol::Seq;
use crate::shard::protocol::consensus::{Basis, Done, Head, LogEntry, Phase};

impl Leader {
    /// Begins or continues a round. Returns whether the round has finished reading.
    pub(super) fn advance_round(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
    ) -> Result<bool, Resign> {
        self.requests.release_contended(env);
        self.requests.release_held(env.now(), self.round.is_reading());
        let Some(parent) = self.prepare_round(env, replica)? else { return Ok(false) };
        self.continue_round(env, replica, parent)
    }

    /// Continues a round. Not inlined, so a leader without a round avoids this large stack frame.
    #[inline(never)]
    fn continue_round(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
        parent: Arc<LogEntry>,
    ) -> Result<bool, Resign> {
        let mut state = std::mem::take(&mut self.round);
        if !state.is_reading() {
            let waiters = self.requests.take_for_round(env);
            if waiters.is_empty() {
                return Ok(true);
            }
            state = state.begin(env, waiters, parent.head.id);
        }
        if let RoundState::ReadingLocally(round, read) = state {
            state = self.read_locally(env, replica, round, read)?;
        }
        if let RoundState::ReadingMajority(round, read) = state {
            state = self.read_majority(env, replica, round, read)?;
        }
        if let RoundState::Ready(round, check) = state {
            state = self.evaluate(env, replica, parent, round, check);
        }
        self.round = state;
        Ok(!self.round.is_reading())
    }

    /// Returns the decided entry that the round follows, or `None` if no round can run now.
    fn prepare_round(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
    ) -> Result<Option<Arc<LogEntry>>, Resign> {
        let Some(parent) = self.proposer.entry_in(Phase::Decided).cloned() else {
            return Ok(None);
        };
        let head = &parent.head;
        env.check_trees(head.last);
        if self.advance_rollback(env, replica, head) || !self.is_round_due(env, replica) {
            return Ok(None);
        }
        let mut is_behind = !env.has_applied(head.last);
        if planted(Bug::LogLeadsWithoutCatchUp) {
            is_behind = false;
        }
        if is_behind {
            return Err(step_down(env, replica));
        }
        if is_overtaken(env, head) {
            return Err(Resign(None));
        }
        match self.requests.intents.load(env) {
            Fetch::Found(()) => {}
            Fetch::Waiting => return Ok(None),
            Fetch::Corrupt => return Err(step_down(env, replica)),
        }
        self.requests.large_scripts.before_round(env, self.proposer.term.ballot);
        let has_capacity = !self.defer_if_turn_is_spent(env)
            && env.cx.table.undurable_bytes() <= UNDURABLE_BYTES_MAX;
        Ok((has_capacity && replica.results.load(env, head)).then_some(parent))
    }

    /// Returns whether requests must wait for a rollback.
    fn advance_rollback(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
        head: &Head,
    ) -> bool {
        match self.proposer.advance_rollback(env, head) {
            None => return false,
            Some(Recovery::Propose(entry)) => {
                self.requests.mark_active(env.now());
                self.proposer.propose(env, replica, entry);
            }
            Some(Recovery::YieldTo(node)) => self.handoff.yield_to(node),
            Some(Recovery::Wait) => {}
        }
        true
    }

    /// Whether there are requests to work on, and the previous round is out of their way.
    fn is_round_due(&mut self, env: &mut Env<'_, '_>, replica: &Replica) -> bool {
        let (is_reading, next) = (self.round.is_reading(), self.requests.front());
        (is_reading || next.is_some())
            && !replica.follower.is_applying()
            && self.round.offer().is_none()
            && !self.handoff.holds_requests(env, &self.proposer.term)
            && (is_reading || !self.offer_policy.awaits_disk(env, &self.proposer, next))
    }

    /// Returns whether the shard's turn is over. If so, the leader continues in a millisecond.
    fn defer_if_turn_is_spent(&mut self, env: &Env<'_, '_>) -> bool {
        let is_spent = env.cx.turn_budget.is_spent(env.now());
        if is_spent {
            self.next_sweep = self.next_sweep.min(env.now().plus_ms(1));
        }
        is_spent
    }

    fn read_locally(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
        mut round: Box<Round>,
        mut read: LocalRead,
    ) -> Result<RoundState, Resign> {
        match read.advance(env, &mut round) {
            Ok(count) => {
                if count < round.waiters.len() {
                    self.requests.requeue(round.waiters.split_off(count));
                }
                round.snapshot.hlc = env.cx.timestamp();
                Ok(self.choose_check(env, replica, round))
            }
            Err(ReadStop::Waiting) => {
                self.defer_if_turn_is_spent(env);
                self.guard_local_read(env, &mut round);
                Ok(RoundState::ReadingLocally(round, read))
            }
            Err(ReadStop::Refused(index, fault)) => {
                round.waiters.remove(index).caller.answer(env, Done::Refused(fault));
                self.requests.requeue(round.waiters);
                Ok(RoundState::Idle)
            }
            Err(ReadStop::Corrupt) => {
                self.requests.requeue(round.waiters);
                Err(step_down(env, replica))
            }
        }
    }

    fn choose_check(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
        mut round: Box<Round>,
    ) -> RoundState {
        let (intents, read) =
            (&self.requests.intents, (&round.snapshot.objects, env.cx.now.unix_ms));
        let steps = || round.waiters.iter().map(|waiter| waiter.job.task.step());
        let is_under_lock =
            intents.has_open() && steps().flatten().any(|step| intents.is_under_lock(step));
        // Removing them is a write that no later step or reply would have checked.
        let has_due_fields = read.0.values().any(|object| shows_due_fields(object, read.1));
        if !is_under_lock
            && !has_due_fields
            && round.waiters.iter().all(|waiter| needs_no_majority(&waiter.job, intents, read))
            && (self.proposer.can_reply_before_followers_apply || self.replies.is_empty())
            && env.quorums.allows_shortcuts()
        {
            RoundState::Ready(round, Check::Deferred)
        } else if env.quorums.has_primary
            || is_alone(env)
            || env.cx.view.are_single_partition(round.snapshot.objects.keys())
            || steps().all(|step| step.is_some_and(|step| intents.ignores_values(step)))
        {
            RoundState::Ready(round, Check::Unneeded)
        } else if !is_under_lock
            && !has_due_fields
            && self.offer_policy.allows(env, &self.proposer.term, &round.waiters)
            && !self.proposer.lacks_voters(env)
        {
            round.needs_guard = guard::may_uncover_loser(env, &round);
            RoundState::Ready(round, Check::Offer)
        } else {
            self.guard_majority_read(env, replica, &mut round);
            let read =
                Box::new(MajorityRead::begin(env, &mut self.proposer, &round, is_under_lock));
            RoundState::ReadingMajority(round, read)
        }
    }

    fn read_majority(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
        mut round: Box<Round>,
        mut read: Box<MajorityRead>,
    ) -> Result<RoundState, Resign> {
        let has_queue = self.requests.front().is_some();
        if read.has_enough_answers(env, &self.proposer.term, &round.waiters)
            && read.check_sites(env, self.proposer.term.ballot, &mut round.waiters, has_queue)
        {
            if let Some(again) = round.reread(&read) {
                return self.read_locally(env, replica, round, again);
            }
            if read.finish(env, &mut self.proposer, &mut round.snapshot) {
                return Ok(RoundState::Ready(round, Check::Majority(read)));
            }
        }
        Ok(RoundState::ReadingMajority(round, read))
    }

    /// Runs the requests of a round, and proposes their writes as the entry after `parent`.
    fn evaluate(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
        parent: Arc<LogEntry>,
        mut round: Box<Round>,
        check: Check,
    ) -> RoundState {
        let (term, cold_before) = (&self.proposer.term, self.requests.cold_len());
        round.snapshot.mark_unsettled_writes(env);
        let may_pause = check.read_serial().is_some() && round.is_worth_pausing(env);
        let kept = may_pause.then(|| Box::new(round.snapshot.clone()));
        let (head, snapshot) = (&parent.head, &mut round.snapshot);
        let ids = check.round_ids(env, &self.proposer, snapshot);
        let settled = snapshot.objects.iter().filter(|(key, _)| !snapshot.unsettled.contains(key));
        let large_values = LargeValues::among(env, settled);
        let read = (snapshot, matches!(check, Check::Offer));
        let state = (term.room(env), std::mem::take(&mut self.deletions));
        let mut evaluation = Evaluation::new(env, replica, head, ids, read, state);
        let pending = round.run(env, (&mut evaluation, &check), &mut self.requests, term);
        self.requests.on_pages_written(evaluation.seal_pages(env));
        // Without a read that covers all keys, the next broadcast must confirm the replies.
        let read_serial = check.read_serial().filter(|_| !evaluation.has_read_late());
        let serial = read_serial.unwrap_or(self.proposer.next_serial());
        let (entry, basis) =
            evaluation.finish(env, term.id_after(head), &mut self.requests.intents);
        self.deletions = evaluation.into_deletions(env);

        let is_alone = is_alone(env);
        let decide_alone = |entry| self.proposer.decide_alone(env, replica, head, entry, &pending);
        let is_deferred = matches!(check, Check::Deferred) && entry.is_none();
        if is_deferred || is_alone && entry.as_ref().is_none_or(decide_alone) {
            guard::end(env, &mut round, &check, head.id);
            self.reply_at_once(env, pending);
            return RoundState::Idle;
        }
        let pauses = may_pause && read_serial.is_some() && self.requests.cold_len() > cold_before;
        match &entry {
            Some(_) if matches!(check, Check::Majority(_)) => {}
            Some(entry) if round.needs_guard => {
                self.guard_entry(env, replica, &mut round, entry, basis.as_deref());
            }
            None if pauses => {}
            Some(_) | None => guard::end(env, &mut round, &check, head.id),
        }
        let parent_id = head.id;
        let mut next = basis.filter(|_| !pending.is_empty()).map_or(RoundState::Idle, |keys| {
            let depends_on = self.proposer.own_vote.basis_put(env);
            RoundState::Offered(Offer::new(parent, Basis { serial, keys }, depends_on, round.guard))
        });
        if let Some(entry) = entry {
            self.proposer.abridge_to(large_values.abridge(&entry));
            self.proposer.propose(env, replica, entry);
        } else if read_serial.is_none() {
            self.proposer.broadcast_by(env.now());
        } else if let Check::Majority(read) = check
            && let Some(snapshot) = kept.filter(|_| pauses)
        {
            round.snapshot = *snapshot;
            next = RoundState::Paused(round, read, parent_id);
        }
        self.replies.push(pending, &self.proposer, serial, next.offer().is_some());
        next
    }

    /// Sends the replies of a round that needs no other replica.
    #[inline]
    fn reply_at_once(&mut self, env: &mut Env<'_, '_>, mut pending: Vec<PendingReply>) {
        if self.requests.intents.has_open() {
            self.requests.requeue(take_rechecks(&mut pending));
        }
        // A lone replica's entry is decided only once it is durable.
        let depends_on = if env.quorums.is_single() { env.owned().newest() } else { Seq(0) };
        for reply in pending {
            self.pushes.reply(env, reply, 1, depends_on);
        }
    }

    /// Acts on the first answer to an offer.
    pub(super) fn advance_offer(&mut self, env: &mut Env<'_, '_>, replica: &mut Replica) {
        let RoundState::Offered(offer) = &self.round else { return };
        let is_awaited = self.replies.has_offer();
        let Some(is_agreed) = offer.outcome(env, &self.proposer, is_awaited) else { return };
        let entry = self.proposer.entry_in(Phase::Proposed).cloned();
        if is_agreed {
            if self.requests.intents.has_open() {
                self.replies.skip_rechecks(|| offer.is_basis_unchanged(env));
            }
            self.replies.confirm_offer();
            if let Some(entry) = entry {
                // A busy log goes on after this fsync, and so has more requests in each round.
                let may_wait = self.requests.front().is_none() && self.replies.need_only_majority();
                self.proposer.cast_deciding_vote(env, replica, entry, may_wait);
            }
        } else if entry.is_some() {
            sometimes!("a leader withdrew a log entry");
            self.offer_policy.back_off(env.now());
            self.requests.forget_pages();
            self.requests.intents.unload();
            let empty = offer.replacement(self.proposer.term.ballot);
            self.deletions.truncate(empty.head.last);
            self.proposer.propose(env, replica, Arc::new(empty));
        } else {
            self.offer_policy.back_off(env.now());
            self.requests.requeue(self.replies.take_offered());
        }
        self.round = RoundState::Idle;
    }
}

/// Whether this replica has dots beyond the leader's last entry. Either a later leader exists, or a
/// restored disk has forked the log. No replica would store a write that got such a dot, so a new
/// campaign must continue the log under another actor.
fn is_overtaken(env: &Env<'_, '_>, head: &Head) -> bool {
    if planted(Bug::LeaderReusesDots) {
        return false;
    }
    !env.quorums.is_single() && env.owned().clock().highest_of(head.last.actor) > head.last.seq
}

/// Leaves the log to another replica, because a record is corrupt here.
fn step_down(env: &Env<'_, '_>, replica: &mut Replica) -> Resign {
    replica.back_off(env.now());
    Resign(None)
}
