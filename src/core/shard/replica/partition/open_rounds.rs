//! The rounds of the consensus log that a replica has heard of, and whose writes it may yet get.
//!
//! A replica hears of a round by its majority read or by its entry, whether it votes or not. So it
//! also knows of an entry that only the far side of a network partition has voted for. Plain writes
//! record these rounds in their keys (`causality/rounds.rs`). Keeping a round too long is harmless.

use smallvec::SmallVec;

use super::Partition;
use super::locks::Keys;
use super::write::Seen;
use crate::causality::{Dot, Object, RoundId};
use crate::hash::Token;
use crate::planted::{Bug, planted};
use crate::shard::protocol::consensus::{Append, Ballot, LogEntry, Phase, ReadSet};

/// The most rounds that are kept. Only the newest can be undecided, with two reads and one entry.
const ROUNDS_MAX: usize = 8;

/// The open rounds, sorted by position.
#[derive(Debug, Default)]
pub(crate) struct OpenRounds(Vec<Round>);

#[derive(Debug)]
struct Round {
    /// The ballot and the index of its entry.
    position: (Ballot, u64),
    heard: Heard,
    /// The keys to which the round may write a value.
    keys: SmallVec<[(Token, RoundId); 2]>,
}

/// What a replica has heard of a round.
#[derive(Clone, Copy, Debug)]
enum Heard {
    /// Its read, with the number of that broadcast.
    Read(u64),
    /// Its entry, with the last dot.
    Entry(Dot),
}

impl Round {
    fn is_read(&self, position: (Ballot, u64), serial_max: u64) -> bool {
        self.position == position && matches!(self.heard, Heard::Read(own) if own <= serial_max)
    }
}

impl OpenRounds {
    fn on_read(&mut self, (ballot, parent): (Ballot, u64), serial: u64, keys: &ReadSet) {
        if planted(Bug::DeleteKnowsOnlyVotes) {
            return;
        }
        let position = (ballot, parent + 1);
        let id = ballot.round_id(serial);
        // A second read names only some keys, but a command may pass its id on to the others.
        let reads = self.0.iter_mut().filter(|round| round.is_read(position, u64::MAX));
        for (_, earlier) in reads.flat_map(|round| &mut round.keys) {
            *earlier = id.max(*earlier);
        }
        self.insert(position, Heard::Read(serial), keys.iter().map(|read| (read.key.token, id)));
    }

    fn on_entry(&mut self, ballot: Ballot, LogEntry { head, items, .. }: &LogEntry) {
        let keys = items.iter().filter_map(|item| {
            let value =
                item.object.entries.iter().find(|entry| item.dots.last() == Some(&entry.dot))?;
            Some((item.key.token, value.round()?))
        });
        self.insert((ballot, head.id.index), Heard::Entry(head.last), keys);
    }

    fn of(&self, token: Token) -> impl Iterator<Item = RoundId> {
        self.0
            .iter()
            .flat_map(|round| &round.keys)
            .filter(move |(key, _)| *key == token)
            .map(|(_, id)| *id)
    }

    fn insert(
        &mut self,
        position: (Ballot, u64),
        heard: Heard,
        keys: impl Iterator<Item = (Token, RoundId)>,
    ) {
        let mut round = Round { position, heard, keys: SmallVec::new() };
        for key in keys {
            round.keys.push(key);
        }
        if let Some(same) = self.0.iter_mut().find(|open| open.keys == round.keys) {
            // A read has lent its id to an earlier one, which now stands for both.
            if let (Heard::Read(earlier), Heard::Read(serial)) = (&mut same.heard, heard) {
                *earlier = serial.max(*earlier);
            }
            return;
        }
        if round.keys.is_empty() {
            return;
        }
        self.0.insert(self.0.partition_point(|open| open.position <= round.position), round);
        if self.0.len() > ROUNDS_MAX {
            self.0.remove(0);
        }
    }
}

impl Partition {
    /// Notes the read and the entry of a broadcast.
    pub(crate) fn on_append(&mut self, append: &Append) {
        if let Some(entry) = &append.entry {
            self.on_entry(append.ballot, entry);
        }
        if let Some((serial, keys)) = &append.read {
            self.on_majority_read((append.ballot, append.head.id.index), *serial, keys);
        }
    }

    /// Notes the read of the round that comes `after` this ballot and index.
    pub(crate) fn on_majority_read(&mut self, after: (Ballot, u64), serial: u64, keys: &ReadSet) {
        self.open_rounds.on_read(after, serial, keys);
    }

    /// Forgets the reads at this position up to broadcast `serial`, which have led to no entry.
    pub(crate) fn close_reads(&mut self, position: (Ballot, u64), serial: u64) {
        self.open_rounds.0.retain(|round| !round.is_read(position, serial));
    }

    pub(crate) fn on_entry(&mut self, ballot: Ballot, entry: &LogEntry) {
        self.open_rounds.on_entry(ballot, entry);
        self.locks.on_entry(ballot, entry);
    }

    /// Adds a pending marker for each round or intent that may write a key.
    pub(crate) fn mark_open_rounds(&self, token: Token, object: &mut Object) {
        for id in self.open_rounds.of(token).chain(self.locks.rounds(token)) {
            object.ctx.raise_to(id.pending_marker());
        }
    }

    pub(crate) fn has_open_round(&self, token: Token) -> bool {
        self.open_rounds.of(token).next().is_some() || self.locks.cover(Keys::At(token))
    }

    /// Forgets the rounds that are applied here or can no longer be decided, given the `latest`
    /// broadcast of a leader.
    #[inline(always)]
    pub(crate) fn close_rounds(&mut self, latest: Option<&Append>) {
        if !self.open_rounds.0.is_empty() || !self.locks.is_empty() {
            self.close_passed_rounds(latest);
        }
    }

    fn close_passed_rounds(&mut self, latest: Option<&Append>) {
        let has_applied = |dot: Dot| self.clock.base_of(dot.actor) >= dot.seq;
        let applied = || {
            let latest = latest.filter(|append| has_applied(append.decided()))?;
            match latest.phase {
                Phase::Establishing => None,
                Phase::Proposed => Some((latest.ballot, latest.head.parent?.index)),
                Phase::Decided => Some((latest.ballot, latest.head.id.index)),
            }
        };
        let is_open = |round: &Round| {
            !matches!(round.heard, Heard::Entry(last) if has_applied(last))
                && applied() < Some(round.position)
        };
        self.open_rounds.0.retain(is_open);
        if !self.locks.is_empty() {
            if let Some(latest) = latest.filter(|append| append.phase != Phase::Establishing) {
                self.locks.on_log_actor(latest.head.last.actor);
            }
            self.locks.release(&self.clock, applied());
        }
    }

    /// Prepares the object of a delete, or of a value with a TTL. Any other value needs no marker,
    /// because it stays and outranks the value of an open round.
    pub(super) fn outlast_open_rounds(
        &self,
        token: Token,
        held: &mut Object,
        seen: &Seen,
        is_delete: bool,
    ) {
        if self.open_rounds.0.is_empty() && self.locks.is_empty() && !held.ctx.has_pending_markers()
        {
            return;
        }
        // Any other write says exactly what it replaces.
        if *seen == Seen::All {
            self.mark_open_rounds(token, held);
        }
        let spares_siblings =
            seen.vector().is_some() && !held.entries.iter().all(|entry| seen.replaces(entry));
        if planted(Bug::DeleteIgnoresOpenVote) {
            return;
        }
        if is_delete && !spares_siblings {
            held.delete_pending_rounds();
        }
    }
}
