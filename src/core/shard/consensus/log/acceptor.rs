//! The durable state of a Paxos acceptor: its promise and the last entry that it accepted.
//!
//! It is one key per partition, in a bucket that never leaves the node and that the store syncs
//! at every durability level. One entry is enough, because a replica accepts an entry only after it
//! has applied all earlier ones.
//!
//! A replica that may have lost the record (an emptied or restored disk, corruption, a partition
//! that is new to it) has no vote. It draws a random ticket, and votes again once a leader presents
//! that ticket. Such a leader began its ballot after the loss, with promises from enough other
//! replicas to meet every majority, so it knows everything that the forgotten votes could decide.
//!
//! If so many replicas lose their records that the rest do not meet every majority, the log waits
//! for all replicas and continues from what is left. Acknowledged writes can be lost then.
//!
//! The log does not survive a loss that leaves no trace, such as a disk that drops its last synced
//! write before a crash. If the lost write was a vote, and the other replica that voted misses the
//! next election, an entry can be decided twice, and the keys of both versions can lose their
//! values.

use std::sync::Arc;

use rand::RngExt;

use super::stored::State;
use crate::api::Cause;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::Reader;
use crate::shard::consensus::env::Env;
use crate::shard::protocol::consensus::{Ballot, LogEntry, Vote, VoterStatus};
use crate::shard::replica::{Duty, Lookup, Records, StoredVote};
use crate::time::Mono;

#[derive(Debug, Default)]
pub(crate) struct Acceptor {
    state: State,
    ticket: u64,
    /// When this acceptor accepted its entry, or read its record.
    voted_at: Mono,
    /// Whether the record has yet to say that the replica has guards.
    owes_guard_note: bool,
}

impl Acceptor {
    /// Reads the record. `None` = it is being read from disk.
    pub(crate) fn load(env: &mut Env<'_, '_>) -> Option<Self> {
        let key = StoredVote::key(env.tokens().0);
        let found = match env.cx.loader.get(env.cx.table, &key, Reader::Consensus).0 {
            Lookup::Absent => Some(State::default()),
            Lookup::Found(object) => State::decode(&object),
            Lookup::Unknown => None,
            Lookup::Cold => {
                env.is_stalled = true;
                return None;
            }
        };
        let is_corrupt = found.is_none();
        let (state, ticket) = (found.unwrap_or_default(), env.cx.random.random());
        let mut acceptor = Self { state, ticket, voted_at: env.now(), owes_guard_note: false };
        if planted(Bug::LogPromiseVolatile) {
            acceptor.state.promised = Ballot::default();
        }
        if is_corrupt {
            acceptor.lose(env);
        }
        Some(acceptor)
    }

    pub(crate) fn promised(&self) -> Ballot {
        self.state.promised
    }

    pub(crate) fn vote(&self) -> Option<&Vote> {
        self.state.vote.as_ref()
    }

    pub(crate) fn voted_at(&self) -> Mono {
        self.voted_at
    }

    /// The ticket that readmits this acceptor, if it has no vote.
    pub(crate) fn ticket(&self) -> Option<u64> {
        self.state.is_lost.then_some(self.ticket)
    }

    pub(crate) fn status(&self, env: &Env<'_, '_>) -> VoterStatus {
        if env.owned().may(Duty::Vote) {
            self.ticket().map_or(VoterStatus::Voter, |ticket| VoterStatus::Lost { ticket })
        } else {
            VoterStatus::NotReady
        }
    }

    /// Durably gives up the right to vote, because the stored record may lack earlier promises.
    pub(crate) fn lose(&mut self, env: &mut Env<'_, '_>) {
        if planted(Bug::LogVoteAfterLoss) {
            return;
        }
        if !self.state.is_lost {
            self.state.is_lost = true;
            self.ticket = env.cx.random.random();
            self.store(env);
        }
    }

    /// Regains the right to vote, under a ballot that has presented this replica's ticket.
    pub(crate) fn readmit(&mut self, env: &mut Env<'_, '_>, ballot: Ballot) {
        sometimes!("a replica that had lost its log record got its vote back");
        self.state.is_lost = false;
        self.state.promised = ballot;
        self.store(env);
    }

    pub(crate) fn has_guards(&self) -> bool {
        self.state.has_guards
    }

    /// Records that a restart may make this replica forget a guard.
    pub(crate) fn note_guard(&mut self, env: &mut Env<'_, '_>) {
        self.expect_guard(env);
        if self.owes_guard_note {
            self.store(env);
        }
    }

    /// Lets the next write of the record carry that note. The caller must call `note_guard` before
    /// the replica sends anything that relies on the guard.
    pub(crate) fn expect_guard(&mut self, env: &Env<'_, '_>) {
        if !self.state.has_guards && env.quorums.recovers_guards() {
            (self.state.has_guards, self.owes_guard_note) = (true, true);
        }
    }

    /// Promises to reject lower ballots.
    pub(crate) fn promise(&mut self, env: &mut Env<'_, '_>, ballot: Ballot) {
        assert!(ballot >= self.state.promised, "a promise is never taken back");
        if ballot > self.state.promised {
            self.state.promised = ballot;
            self.store(env);
        }
    }

    /// Accepts an entry, unless the acceptor has accepted this entry or a later one.
    pub(crate) fn accept(&mut self, env: &mut Env<'_, '_>, vote: Vote) {
        assert!(vote.0 >= self.state.promised, "a promise is never taken back");
        if self.state.vote.as_ref().is_none_or(|old| rank(old) < rank(&vote)) {
            self.state.promised = vote.0;
            (self.state.vote, self.voted_at) = (Some(vote), env.now());
            self.store(env);
        }
    }

    /// Casts the vote that decides an entry, and applies the entry in the same put. `kept` is all
    /// that the acceptor retains of the entry once it is applied. With `is_implied`, the applied
    /// writes are proof enough of the vote, and the record is left as it is. Returns whether the
    /// entry is applied.
    pub(crate) fn decide(
        &mut self,
        env: &mut Env<'_, '_>,
        (ballot, entry): Vote,
        kept: Arc<LogEntry>,
        is_implied: bool,
    ) -> bool {
        assert!(ballot >= self.state.promised, "a promise is never taken back");
        let (mut records, _) = env.merge(&entry);
        let is_applied = env.has_applied(entry.head.last);
        let had_values = self.state.vote.as_ref().is_none_or(|(_, old)| !old.items.is_empty());
        self.state.vote = Some((ballot, if is_applied { kept } else { entry }));
        (self.state.promised, self.voted_at) = (ballot, env.now());
        if !is_implied || !is_applied || had_values || records.is_empty() {
            self.store_with(env, records);
        } else {
            for record in &mut records {
                record.cause = Cause::Led;
            }
            env.cx.partitions.store(env.cx.table, records, None);
        }
        env.cx.table.require_sync();
        is_applied
    }

    /// Keeps only the head of its entry in memory. The entry is applied here or can no longer be
    /// chosen.
    pub(crate) fn drop_values(&mut self) {
        if let Some((_, entry)) = &mut self.state.vote {
            *entry = Arc::new(entry.without_values());
        }
    }

    /// Writes the record. Everything that this replica sends afterwards waits for the sync.
    pub(crate) fn store(&mut self, env: &mut Env<'_, '_>) {
        self.store_with(env, Records::new());
    }

    /// Like `store`, but in one put with `records`.
    fn store_with(&mut self, env: &mut Env<'_, '_>, mut records: Records) {
        self.owes_guard_note = false;
        let (partition, token) = (env.partition, env.tokens().0);
        let (state, values) = self.state.encode(env.value_bytes_min());
        let vote = StoredVote { partition, token, state: &state };
        if values.is_empty() {
            return env.cx.partitions.store_vote(env.cx.table, vote, records);
        }
        let mut record = vote.record();
        record.object.entries.extend(values);
        records.insert(0, Box::new(record));
        env.cx.partitions.store(env.cx.table, records, None);
    }
}

/// The order in which a new leader prefers votes.
pub(crate) fn rank((ballot, entry): &Vote) -> (Ballot, u64) {
    (*ballot, entry.head.id.index)
}
