//! How a replica becomes the leader: Paxos phase 1, and the recovery of the last entry.
//!
//! `shard/PROTOCOLS.md`, part 2, has the steps. A candidate never continues from its own clock: an
//! entry may have reached it in parts, and a decided one may not have reached it at all.
//!
//! Where the end of the log cannot be recovered, because it is empty or most replicas have lost
//! their records or were removed by force, the log continues under a new actor. So no dot ever
//! names two writes.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::proposer::{Broadcaster, Recovery, Term, apply};
use super::survivors::Survivors;
use super::{POLL_MS, rollback};
use crate::causality::{Actor, Dot, NodeId};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::consensus::env::Env;
use crate::shard::consensus::log::Replica;
use crate::shard::consensus::log::acceptor::rank;
use crate::shard::protocol::consensus::{Ballot, Body, EntryId, Head, LogEntry, Vote, Window};

/// How often a candidate asks for missing writes before it yields to a majority that has them.
const CATCH_UPS_MAX: usize = 5;

#[derive(Debug, Default)]
pub(super) struct Campaign {
    promises: BTreeMap<NodeId, Promise>,
    /// How often the candidate has asked for missing writes. It asks the replicas in turn.
    catch_ups: usize,
    /// A replica that holds the writes that the candidate lacks.
    source: Option<NodeId>,
    /// How many replicas hold those writes.
    source_count: usize,
    pub(super) survivors: Survivors,
}

/// A replica's last vote, and whether the replica can be trusted to remember all its votes.
pub(super) type Promise = (Option<Vote>, bool);

impl Campaign {
    pub(super) fn on_promise(&mut self, from: NodeId, promise: Promise) {
        self.promises.insert(from, promise);
    }

    pub(super) fn advance(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
        &Term { ballot, .. }: &Term,
        broadcaster: &mut Broadcaster,
    ) -> Recovery {
        let is_due = broadcaster.due().is_none_or(|due| due <= env.now());
        let follows_loss = env.quorums.has_lost_majority()
            && self.votes().all(|(_, entry)| env.quorums.precedes_loss(entry.head.id.ballot));
        if (!follows_loss || self.survivors.reconcile(env, ballot, is_due))
            && let Some(mut entry) = self.first_entry(env, replica, ballot, is_due)
        {
            let mut has_torn_trees =
                follows_loss && entry.head.last.seq == 0 && env.owned().undo.is_torn();
            if planted(Bug::TornTreesKept) {
                has_torn_trees = false;
            }
            if has_torn_trees {
                let better = self.survivors.better_leader(env);
                if better.is_some() || replica.follower.is_applying() {
                    broadcaster.restart_at(env.now().plus_ms(POLL_MS));
                    return better.map_or(Recovery::Wait, Recovery::YieldTo);
                }
                entry = rollback::announce(env, &entry);
            }
            return Recovery::Propose(entry);
        }
        if is_due {
            broadcaster.restart_at(env.now().plus_ms(POLL_MS + env.round_trip_ms()));
            for &node in env.quorums.current {
                if !self.promises.contains_key(&node) && env.cx.view.reaches(node) {
                    env.send(node, Body::Prepare { ballot });
                }
            }
        }
        let is_slow = self.catch_ups > CATCH_UPS_MAX && self.source_count >= env.quorums.majority();
        // A full candidate would refuse the writes that it must apply before it can lead.
        self.source.filter(|_| is_slow || env.is_full()).map_or(Recovery::Wait, Recovery::YieldTo)
    }

    fn votes(&self) -> impl Iterator<Item = &Vote> {
        self.promises.values().filter_map(|(vote, _)| vote.as_ref())
    }

    /// Whether enough of the promises come from replicas that have not lost their votes.
    fn has_trusted_quorum(&self, env: &Env<'_, '_>) -> bool {
        let is_trusted = |node| matches!(self.promises.get(&node), Some((_, true)));
        env.quorums.count(is_trusted) >= env.quorums.promises()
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
        let is_certain = self.has_trusted_quorum(env);
        let has_all =
            quorums.count(|node| self.promises.contains_key(&node)) == quorums.current.len();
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
            apply(env, replica, Arc::clone(own));
        }
        let applied = env.owned().clock().base_of(head.last.actor);
        if planted(Bug::LogSlotNotRecovered)
            || planted(Bug::LogContinuedFromClock) && applied > head.before.seq
        {
            let last = Dot { seq: applied, ..head.last };
            let id = EntryId { ballot, index: head.id.index + 1 };
            return Some(empty(Head { id, parent: None, before: last, last, ..head }));
        }
        let mut has_gap = !env.has_applied(head.before);
        if planted(Bug::LogLeadsWithoutCatchUp) {
            has_gap = false;
        }
        let mut is_cut_short = quorums.precedes_loss(head.id.ballot);
        if planted(Bug::LogContinuesAfterLoss) {
            is_cut_short = false;
        }
        let is_alone = has_gap && quorums.is_single() && !replica.follower.is_applying();
        if !is_certain || is_alone || is_cut_short && !has_gap {
            // The entry may have been acknowledged, and nobody can tell any more: keep its writes.
            apply(env, replica, Arc::clone(&entry));
            env.check_trees(head.last);
            let first = restart(env, ballot, Some(head));
            if quorums.is_single() || !entry.has_events() {
                return Some(first);
            }
            // Replies will show those writes, so a majority needs them before the log goes on.
            let items = entry.items.clone();
            return Some(Arc::new(LogEntry { head: first.head, items, adds: entry.adds }));
        }
        let highest = env.owned().clock().highest_of(head.last.actor);
        if quorums.is_single() && applied == highest && applied > head.last.seq {
            // This replica wrote entries without votes (`alone.rs`), whose results are gone.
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
        self.source_count = sources.iter().filter(|(lacks, _)| !lacks).count();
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
    let unix_ms = env.cx.own_now.unix_ms;
    // The new actor's generation also depends on the time, because this replica may not have heard
    // of the newest actor.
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
