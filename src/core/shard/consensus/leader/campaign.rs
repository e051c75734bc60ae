//! How a replica becomes the leader: Paxos phase 1, and the recovery of the last entry.
//!
//! The candidate collects promises, takes the vote with the highest (ballot, index), catches up to
//! the entry before it, and proposes that entry again. It never continues from its own clock: an
//! entry may have reached it in parts, and a decided one may not have reached it at all.
//!
//! Where the end of the log cannot be recovered, because it is empty or most replicas have lost
//! their records or were removed by force, the log continues under a new actor. So no dot ever
//! names two writes.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::rollback::Rollback;
use super::survivors::Survivors;
use super::{Leader, POLL_MS, Resign, Stage, rollback};
use crate::causality::{Actor, Dot, NodeId};
use crate::marks::sometimes;
use crate::planted::{Bug, ExtraBug, planted};
use crate::shard::consensus::commands::Deletions;
use crate::shard::consensus::env::Env;
use crate::shard::consensus::log::Replica;
use crate::shard::consensus::log::acceptor::rank;
use crate::shard::protocol::consensus::{
    Ballot, Body, EntryId, Head, LogEntry, Phase, Survivor, Vote, VoterStatus, Window,
};
use crate::time::Mono;

#[derive(Debug, Default)]
pub(super) struct Campaign {
    /// Each promise: the vote, and whether the replica can be trusted to remember.
    promises: BTreeMap<NodeId, (Option<Vote>, bool)>,
    /// Requests for missing writes so far. They go to one replica after the other.
    catch_ups: usize,
    /// A replica that holds the writes that this one lacks.
    source: Option<NodeId>,
    survivors: Survivors,
}

impl Leader {
    pub(crate) fn on_promise(
        &mut self,
        (from, at): (NodeId, Mono),
        ballot: Ballot,
        promise: (Option<Vote>, bool),
    ) {
        if let Stage::Campaign(campaign) = &mut self.stage
            && ballot == self.ballot
        {
            if promise.1 {
                self.members.entry(from).or_default().heard = Some(at);
            }
            campaign.promises.insert(from, promise);
        }
    }

    pub(crate) fn on_survivor(&mut self, from: NodeId, survivor: Survivor) {
        if let Stage::Campaign(campaign) = &mut self.stage {
            campaign.survivors.0.insert(from, survivor);
        }
    }

    /// Starts phase 1 with a ballot above every one that this replica knows.
    pub(super) fn begin_ballot(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
        wants_joint: bool,
    ) {
        let quorums = &env.quorums;
        let wanted = if wants_joint { quorums.joint_epoch() } else { quorums.lowest_epoch() };
        let actor = env.cx.view.get().and_then(|view| view.actor);
        self.ballot = Ballot {
            epoch: wanted.max(replica.highest.epoch),
            round: replica.highest.round + 1,
            node: env.me,
            incarnation: actor.expect("a replica that may lead has an actor").epoch(),
        };
        replica.highest = self.ballot;
        for (node, member) in std::mem::take(&mut self.members) {
            if let VoterStatus::Lost { ticket } = member.status {
                self.tickets.insert(node, ticket);
            }
        }
        self.tickets.extend(replica.acceptor.ticket().map(|ticket| (env.me, ticket)));
        self.stage = Stage::Campaign(Campaign::default());
        (self.since, self.is_handed_over) = (env.now(), false);
        self.next_broadcast = Some(env.now());
        (self.offer, self.notice) = (None, None);
        self.rollback = Rollback::Unknown;
        self.abandon_round();
        self.forget_pages();
        self.replies.return_unconfirmed(env);
    }

    /// Takes a new ballot when the ring has changed, when a new replica set is ready for a joint
    /// ballot, or when a replica needs its vote back.
    pub(super) fn renew_ballot(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
    ) -> Result<(), Resign> {
        let is_outdated = self.ballot.epoch < env.quorums.lowest_epoch();
        if is_outdated && !env.quorums.has_primary && !self.has_requests() {
            return Err(Resign(None));
        }
        let is_ready = |node| self.member(node).status != VoterStatus::NotReady;
        let wants_joint = self.ballot.epoch == env.quorums.lowest_epoch()
            && env.quorums.covers_target_sites(env.cx.view, is_ready);
        let has_new_ticket = self.members.iter().any(|(node, member)| {
            matches!(member.status, VoterStatus::Lost { ticket }
                if self.tickets.get(node) != Some(&ticket))
        });
        if is_outdated || wants_joint || has_new_ticket {
            self.begin_ballot(env, replica, wants_joint);
        }
        Ok(())
    }

    pub(super) fn advance_campaign(&mut self, env: &mut Env<'_, '_>, replica: &mut Replica) {
        let Stage::Campaign(campaign) = &mut self.stage else { return };
        let is_due = self.next_broadcast.is_none_or(|due| due <= env.now());
        let follows_loss = env.quorums.has_lost_majority()
            && env.has_level_4()
            && campaign.votes().all(|(_, entry)| env.quorums.precedes_loss(entry.head.id.ballot));
        if (!follows_loss || campaign.survivors.reconcile(env, (self.ballot, self.since), is_due))
            && let Some(mut entry) = campaign.first_entry(env, replica, self.ballot, is_due)
        {
            if follows_loss
                && entry.head.last.seq == 0
                && env.owned().undo.is_torn()
                && !planted(ExtraBug::TornTreesKept)
            {
                self.yields_to = campaign.survivors.better(env);
                if self.yields_to.is_some() || replica.follower.is_applying() {
                    self.next_broadcast = Some(env.now().plus_ms(POLL_MS));
                    return;
                }
                entry = rollback::announce(env, &entry);
            }
            // With two replicas, whatever was acknowledged is applied here too. Asking for no more
            // lets the log move on without a dead second replica.
            let applied = env.owned().clock().base_of(entry.head.last.actor);
            self.handover =
                if env.quorums.current.len() == 2 { applied } else { entry.head.last.seq };
            self.deletions = Deletions::new(entry.head.last, env.quorums.partitions);
            self.replies.keep_only(env, entry.head.id);
            return self.propose(env, replica, (entry, Phase::Establishing));
        }
        if env.is_full() {
            // It would refuse the writes that it must apply before it can lead.
            self.yields_to = campaign.source;
        }
        if is_due {
            self.next_broadcast = Some(env.now().plus_ms(POLL_MS + env.round_trip_ms()));
            let quorums = env.quorums;
            for &node in quorums.current {
                if !campaign.promises.contains_key(&node) && env.cx.view.reaches(node) {
                    env.send(node, Body::Prepare { ballot: self.ballot });
                }
            }
        }
    }
}

impl Campaign {
    fn votes(&self) -> impl Iterator<Item = &Vote> {
        self.promises.values().filter_map(|(vote, _)| vote.as_ref())
    }

    /// The entry to propose first, once the promises are there and this replica has caught up.
    fn first_entry(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
        ballot: Ballot,
        is_due: bool,
    ) -> Option<Arc<LogEntry>> {
        let quorums = env.quorums;
        let trusted = quorums.count(|node| self.promises.get(&node).is_some_and(|it| it.1));
        let has_all =
            quorums.count(|node| self.promises.contains_key(&node)) == quorums.current.len();
        let is_certain = trusted >= quorums.promises();
        if !self.promises.contains_key(&env.me) || !is_certain && !has_all {
            return None;
        }
        let Some((_, entry)) =
            self.votes().max_by_key(|vote| (rank(vote), vote.1.items.len())).cloned()
        else {
            return Some(restart(env, ballot, None));
        };
        let head = entry.head;
        // An entry that has lost its values was applied, and so decided.
        let is_decided = |id| head.parent == Some(id) || head.id == id && entry.items.is_empty();
        if let Some((_, own)) = replica.acceptor.vote()
            && is_decided(own.head.id)
        {
            replica.follower.learn(Arc::clone(own), env.now());
            replica.follower.apply(env);
        }
        let applied = env.owned().clock().base_of(head.last.actor);
        if planted(Bug::LogSlotNotRecovered)
            || planted(Bug::LogContinuedFromClock) && applied > head.before.seq
        {
            let last = Dot { seq: applied, ..head.last };
            let id = EntryId { ballot, index: head.id.index + 1 };
            return Some(empty(Head { id, parent: None, before: last, last, ..head }));
        }
        let has_gap = !env.has_applied(head.before) && !planted(Bug::LogLeadsWithoutCatchUp);
        let is_cut_short =
            quorums.precedes_loss(head.id.ballot) && !planted(ExtraBug::LogContinuesAfterLoss);
        let is_alone = has_gap && quorums.is_single() && !replica.follower.is_applying();
        if !is_certain || is_alone || is_cut_short && !has_gap {
            // The entry may have been acknowledged, and nobody can tell any more: keep its writes.
            replica.follower.learn(Arc::clone(&entry), env.now());
            replica.follower.apply(env);
            env.check_trees(head.last);
            let first = restart(env, ballot, Some(head));
            if quorums.is_single() || !entry.has_events() {
                return Some(first);
            }
            // Replies will show them, so a majority must have them before the log goes on.
            return Some(Arc::new(LogEntry {
                head: first.head,
                items: entry.items.clone(),
                adds: entry.adds,
            }));
        }
        let highest = env.owned().clock().highest_of(head.last.actor);
        if quorums.is_single() && applied == highest && applied > head.last.seq {
            // It has written entries without votes (`alone.rs`), whose results are gone.
            let (last, id) =
                (Dot { seq: applied, ..head.last }, EntryId { ballot, index: head.id.index + 1 });
            let window = Window {
                newest_ms: head.window.newest_ms.max(env.cx.timestamp().unix_ms()),
                ..head.window
            };
            return Some(empty(Head { id, parent: None, before: last, last, window }));
        }
        if highest > head.last.seq {
            // Either a later leader exists, and this ballot decides nothing, or votes were lost.
            return Some(restart(env, ballot, Some(head)));
        }
        if has_gap {
            sometimes!("a new leader of a log had to catch up");
            if is_due || self.catch_ups == 0 {
                self.ask_for_missing(env, head.id);
            }
            return None;
        }
        sometimes!("a new leader recovered a log entry", !env.has_applied(head.last));
        Some(entry)
    }

    /// Asks a replica that accepted the entry, and so holds all earlier ones.
    fn ask_for_missing(&mut self, env: &mut Env<'_, '_>, id: EntryId) {
        let holds =
            |vote: &Option<Vote>| vote.as_ref().is_some_and(|(_, entry)| entry.head.id == id);
        let others = self.promises.iter().filter(|(node, _)| **node != env.me);
        let mut sources: Vec<_> = others.map(|(node, (vote, _))| (!holds(vote), *node)).collect();
        sources.sort_unstable();
        self.source = sources.first().filter(|(lacks, _)| !lacks).map(|&(_, node)| node);
        if let Some(&(_, node)) = sources.get(self.catch_ups % sources.len().max(1)) {
            let clock = env.owned().clock().clone();
            env.send(node, Body::CatchUp { clock });
        }
        self.catch_ups += 1;
    }
}

/// The first entry under a new actor, after the entry `last` if there was one.
fn restart(env: &Env<'_, '_>, ballot: Ballot, last: Option<Head>) -> Arc<LogEntry> {
    let known = env.position().actor.max(last.map_or(Actor(0), |head| head.last.actor));
    let unix_ms = env.cx.now.unix_ms;
    // By the time too, because this replica may not have heard of the newest actor.
    let seconds = u32::try_from(unix_ms / 1_000).unwrap_or(0);
    let start = Dot { actor: Actor::of_log(seconds.max(known.epoch().saturating_add(1))), seq: 0 };
    let newest_ms = last.map_or(0, |head| head.window.newest_ms);
    let forgotten_ms = if known == Actor(0) { 0 } else { unix_ms.max(newest_ms) };
    empty(Head {
        id: EntryId { ballot, index: last.map_or(0, |head| head.id.index + 1) },
        parent: None,
        before: start,
        last: start,
        window: Window { oldest: 0, next: 0, forgotten_ms, newest_ms },
    })
}

fn empty(head: Head) -> Arc<LogEntry> {
    Arc::new(LogEntry { head, items: Vec::new(), adds: false })
}
