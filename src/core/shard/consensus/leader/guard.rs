//! Isolates a command on several keys of one partition from plain writes, with no extra round.
//!
//! A plain write that a round has missed is ordered after it. If that write were acknowledged
//! before the round is decided, its client could go on to read the old value of another key, or
//! write one that a replica has yet to read for the round. So
//! such a round has a *guard*: a replica locks the round's keys, as for an intent, before it
//! answers the majority read or checks the offer, and the leader does so from its own read on.
//! These replicas are a majority. Every quorum write therefore reaches one of them in time to be
//! seen, or waits there until the round's entry is decided or can no longer be. That holds
//! whichever leader decides it.
//!
//! A round that may delete a key has a guard too, because a delete keeps no timestamp. A plain
//! write that had lost against the deleted value shows afterwards, so it must end afterwards. The
//! retry of a plain SET has one to keep its first attempt back (`commands/retried_set.rs`).
//!
//! Guards exist only in memory (`replica/partition/guard.rs`). Before its first guard counts, a
//! replica notes in its acceptor record that it has guards. After a restart it then locks every key
//! until the log has answered a barrier. With only two replicas, a replica does so only if it has
//! an unapplied vote, so that sloppy writes go on without the other. That is enough, because every
//! quorum read needs both: a round that can still be decided has its leader's guard or such a vote.
//! `replication/holds/` has the rule for a lost disk.

use super::Leader;
use super::round::{Check, Round};
use crate::api::transaction::{Impact, Statement};
use crate::api::{Command, Expiry};
use crate::causality::Object;
use crate::hash::Key;
use crate::planted::{Bug, planted};
use crate::shard::consensus::commands::RetriedSet;
use crate::shard::consensus::env::Env;
use crate::shard::consensus::log::Replica;
use crate::shard::protocol::consensus::{
    Body, EmptyRound, EntryId, GuardId, Job, KeyBasis, LogEntry, Task,
};

/// The Redis commands that delete their key if they give it an expiry in the past.
const EXPIRING: [&str; 15] = [
    "set",
    "getex",
    "restore",
    "expire",
    "pexpire",
    "expireat",
    "pexpireat",
    "hsetex",
    "hgetex",
    "hexpire",
    "hpexpire",
    "hexpireat",
    "hpexpireat",
    "msetex",
    "increx",
];

/// Whether a task is a command on several keys, of which plain writes can reach some.
#[inline]
pub(super) fn is_needed(env: &Env<'_, '_>, task: &Task) -> bool {
    task.command().is_some_and(|command| command.key_iter().nth(1).is_some())
        && meets_plain_writes(env, task)
}

/// Whether a task may delete a key that plain writes can reach.
fn may_delete(env: &Env<'_, '_>, task: &Task) -> bool {
    let may_expire = |Statement { frame, marks, .. }: &Statement| {
        let name = marks.first().and_then(|mark| frame.get(mark.clone())).unwrap_or_default();
        EXPIRING.iter().any(|other| name.eq_ignore_ascii_case(other.as_bytes()))
    };
    let deletes = match task.command() {
        Some(Command::Delete { .. } | Command::DeleteMany { .. } | Command::DeleteOld(_)) => true,
        Some(Command::Set { expiry, .. } | Command::Expire { expiry, .. }) => {
            matches!(expiry, Expiry::At(_) | Expiry::After(0))
        }
        Some(Command::Transaction(transaction)) if transaction.impact != Impact::Reads => {
            transaction.impact == Impact::Removes
                || transaction.has_script
                || transaction.is_block
                || transaction.statements.iter().any(may_expire)
        }
        Some(_) | None => false,
    };
    deletes && !env.quorums.is_single() && meets_plain_writes(env, task)
}

/// Whether a request needs a guard for a majority read, which may find any value.
pub(super) fn precedes_read(env: &Env<'_, '_>, job: &Job) -> bool {
    is_needed(env, &job.task)
        || may_delete(env, &job.task)
        || RetriedSet::is(env.cx.view, job) && meets_plain_writes(env, &job.task)
}

/// Whether an offer may delete a value against which a plain write that is under way can lose.
pub(super) fn may_uncover_loser(env: &Env<'_, '_>, round: &Round) -> bool {
    let may_win = |key: &Key| {
        let winner = round.snapshot.objects.get(key).and_then(Object::winner);
        winner.is_some_and(|entry| !entry.is_backdated())
    };
    let mut tasks = round.waiters.iter().map(|waiter| &waiter.job.task);
    tasks.any(|task| may_delete(env, task) && task.keys().any(may_win))
}

fn meets_plain_writes(env: &Env<'_, '_>, task: &Task) -> bool {
    if planted(Bug::RoundNotGuarded) {
        return false;
    }
    env.names_rounds() && task.keys().any(|key| env.cx.view.orders_writes(key))
}

impl Leader {
    /// Guards a round whose local read takes several steps. A script may yet use more keys.
    pub(super) fn guard_local_read(&mut self, env: &mut Env<'_, '_>, round: &mut Round) {
        let jobs = || round.waiters.iter().map(|waiter| &*waiter.job);
        let may_be_needed = |job: &Job| {
            precedes_read(env, job) || job.task.has_script() && meets_plain_writes(env, &job.task)
        };
        if round.guard.is_none() && jobs().any(may_be_needed) {
            round.guard = Some(self.guard(env, None, jobs().flat_map(|job| job.task.keys())));
        }
    }

    /// Guards a round that is about to read a majority, if it needs that.
    pub(super) fn guard_majority_read(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
        round: &mut Round,
    ) {
        if round.waiters.iter().any(|waiter| precedes_read(env, &waiter.job)) {
            round.guard = Some(self.guard(env, round.guard, round.snapshot.objects.keys()));
            replica.acceptor.note_guard(env);
        } else if let Some(id) = round.guard.take() {
            env.end_guard(id);
        }
    }

    /// Guards a round that proposes an entry without a majority read.
    pub(super) fn guard_entry(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
        round: &mut Round,
        entry: &LogEntry,
        basis: Option<&[KeyBasis]>,
    ) {
        round.guard = Some(match basis {
            Some(keys) => self.guard(env, round.guard, keys.iter().map(|read| &read.key)),
            None => self.guard(env, round.guard, entry.items.iter().map(|item| &item.key)),
        });
        replica.acceptor.note_guard(env);
    }

    /// Locks keys at the leader's own replica, under the round's `earlier` guard if it has one.
    fn guard<'k>(
        &mut self,
        env: &mut Env<'_, '_>,
        earlier: Option<GuardId>,
        keys: impl Iterator<Item = &'k Key>,
    ) -> GuardId {
        self.guards += 1;
        let id =
            earlier.unwrap_or(GuardId { ballot: self.proposer.term.ballot, number: self.guards });
        let parent = self.newest_entry().expect("a round follows an entry").head.id;
        if let Some(owned) = env.open_rounds() {
            owned.guard(id, parent.index + 1, keys);
        }
        id
    }
}

/// Ends the guard of a round that follows the entry `parent`, and has no entry to wait for.
#[inline]
pub(super) fn end(env: &mut Env<'_, '_>, round: &mut Round, check: &Check, parent: EntryId) {
    let Some(guard) = round.guard.take() else { return };
    let Some(serial) = check.read_serial() else { return env.end_guard(guard) };
    let empty = EmptyRound { guard, index: parent.index + 1, serial };
    env.end_round(empty);
    let (view, me) = (env.cx.view, env.me);
    for node in env.quorums.members().filter(|&node| node != me && view.reaches(node)) {
        env.send(node, Body::GuardEnded(empty));
    }
}
