//! Finds the consensus rounds in a process's messages, for the oracles that must know whether a
//! replica has heard of a round.

use std::collections::BTreeSet;

use peerage_core::shard::{Input, Message, ShownRound};

use crate::scenario::keyspace::{VOTED_PREFIX, WEAK_PREFIX};

/// The rounds on keys with [`VOTED_PREFIX`] in the messages that a process has sent or received.
#[derive(Debug, Default)]
pub(crate) struct KnownRounds(pub(crate) BTreeSet<ShownRound>);

/// A message or a record that shows a round to a replica.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Contact {
    pub(crate) round: ShownRound,
    pub(crate) is_sent: bool,
}

impl KnownRounds {
    pub(crate) fn note(&mut self, message: &Message) {
        self.0.extend(ShownRound::all_in(message, VOTED_PREFIX.as_bytes()));
    }
}

impl Contact {
    pub(crate) fn sent(message: &Message) -> Vec<Self> {
        Self::all_in(message, true)
    }

    pub(crate) fn handled(input: &Input) -> Vec<Self> {
        let Input::Peer { message, .. } = input else { return Vec::new() };
        Self::all_in(message, false)
    }

    fn all_in(message: &Message, is_sent: bool) -> Vec<Self> {
        let rounds = ShownRound::all_in(message, WEAK_PREFIX.as_bytes());
        rounds.into_iter().map(|round| Self { round, is_sent }).collect()
    }
}
