//! Packs the votes of a turn into one record (`format/votes.rs`).
//!
//! The index entries of all its acceptor keys point to that record. It takes its position in the
//! batch when its first vote is put, and is encoded when it is closed.
//!
//! Invariant: a record is closed before its [`WalPut`](crate::store::messages::WalPut) ends, so no
//! put is reported durable without its vote. It is also closed before any other record of an
//! acceptor key, so that a newer vote always has a higher LSN.

use std::ops::Range;

use super::index::{Entry, PositionHint};
use super::{Pending, Store, Written};
use crate::hash::{PartitionId, Token};
use crate::marks::sometimes;
use crate::shard::{ACCEPTOR_BUCKET, Seq, StoredVote};
use crate::store::format::codec::to_usize;
use crate::store::format::commit::Tally;
use crate::store::format::location::Location;
use crate::store::format::votes::encode_votes;

/// A longer vote gets a record of its own.
const SHARED_VOTE_BYTES_MAX: usize = 2 * 1024;
/// The number and the total length of the votes for which a new record has room.
const VOTES_LIKELY: usize = 24;
const STATE_BYTES_LIKELY: usize = 8 * 1024;
/// What a vote takes in the record besides its state, in bytes.
const VOTE_OVERHEAD_BYTES: usize = 12;

/// The votes of a record that is not durable yet.
#[derive(Debug)]
pub(super) struct PendingVotes {
    /// Each with its part of `states`.
    voters: Vec<(PartitionId, Token, Range<usize>)>,
    states: Vec<u8>,
}

/// The record that still takes votes.
#[derive(Clone, Copy, Debug)]
pub(super) struct OpenVotes {
    /// Its number among the pending records.
    number: u64,
    /// Where it belongs in the bytes of the batch.
    offset: usize,
    pub(super) bytes: usize,
}

impl PendingVotes {
    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = StoredVote<'_>> + Clone {
        self.voters.iter().map(|(partition, token, range)| StoredVote {
            partition: *partition,
            token: *token,
            state: &self.states[range.clone()],
        })
    }
}

impl Store {
    /// A shared record does not count as live, and a disk that is short of space needs that count.
    pub(super) fn may_share(&self, vote: StoredVote<'_>) -> bool {
        vote.state.len() <= SHARED_VOTE_BYTES_MAX && self.headroom.is_none()
    }

    /// Adds a vote to the put `seq`.
    pub(super) fn add_vote(&mut self, vote: StoredVote<'_>, seq: Seq) {
        let StoredVote { partition, token, state } = vote;
        let open = self.open_votes.unwrap_or_else(|| self.begin_votes(seq));
        let place = Location::pending(open.number);
        let entry = Entry::new(token, StoredVote::key_mark(), place, true);
        let entry = self.index.with_bucket(entry, ACCEPTOR_BUCKET);
        // The first token of a partition is usually the first of its region of the index.
        let (replaced, _) = self.index.put(entry, PositionHint::default(), true);
        self.on_replaced(replaced, entry, (partition, ACCEPTOR_BUCKET));
        let bytes = VOTE_OVERHEAD_BYTES + state.len();
        self.open_votes = Some(OpenVotes { bytes: open.bytes + bytes, ..open });
        self.pending_bytes += bytes;
        let pending = &mut self.pending[to_usize(open.number - self.pending_first)];
        (pending.bytes, pending.seq) = (pending.bytes + bytes, seq);
        let Written::Votes(votes) = &mut pending.what else { unreachable!("it holds votes") };
        if replaced.is_some_and(|old| old.place == place) {
            votes.voters.retain(|voter| voter.1 != token);
        }
        let start = votes.states.len();
        votes.states.extend_from_slice(state);
        votes.voters.push((partition, token, start..start + state.len()));
    }

    /// Encodes the open record, if there is one.
    #[inline]
    pub(super) fn close_votes(&mut self) {
        if let Some(open) = self.open_votes.take() {
            self.encode_open_votes(open);
        }
    }

    /// Points the index to a record that has become durable.
    pub(super) fn place_votes(&mut self, votes: &PendingVotes, old: Location, place: Location) {
        for &(_, token, _) in &votes.voters {
            self.index.change(token, old, PositionHint::default(), |it| it.place = place.shared());
        }
    }

    fn begin_votes(&mut self, seq: Seq) -> OpenVotes {
        let number = self.next_pending();
        let what = Written::Votes(Box::new(PendingVotes {
            voters: Vec::with_capacity(VOTES_LIKELY),
            states: Vec::with_capacity(STATE_BYTES_LIKELY),
        }));
        let (hint, partition) = (PositionHint::default(), PartitionId(0));
        self.pending.push_back(Pending { what, hint, partition, bytes: 0, seq });
        OpenVotes { number, offset: self.outgoing.bytes.len(), bytes: 0 }
    }

    fn encode_open_votes(&mut self, open: OpenVotes) {
        let pending = &mut self.pending[to_usize(open.number - self.pending_first)];
        let Written::Votes(votes) = &mut pending.what else { unreachable!("it holds votes") };
        sometimes!("the votes of several partitions shared a record", votes.voters.len() > 1);
        votes.states.shrink_to_fit();
        let out = &mut self.outgoing.bytes;
        let later = out[open.offset..].to_vec();
        out.truncate(open.offset);
        let (bytes, repeated) = encode_votes(out, votes.iter());
        out.extend_from_slice(&later);
        self.add_to_put(Tally::one(bytes, repeated));
    }
}
