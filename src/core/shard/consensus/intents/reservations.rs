//! The order in which contending requests get their keys: the oldest goes first.
//!
//! A transaction reserves its keys when it reads them, and keeps its age over its attempts. If an
//! older one arrives later, the younger one fails to prepare and tries again behind it. A command
//! of one partition that has to wait takes a place too, so neither kind starves the other.
//!
//! Reservations only save wasted attempts. They live in the leader's memory and lapse by time.
//! Source: wound-wait, in Rosenkrantz et al., "System Level Concurrency Control for Distributed
//! Database Systems", 1978.

use std::collections::BTreeMap;

use crate::api::transaction::Arrival;
use crate::causality::NodeId;
use crate::hash::Token;
use crate::shard::protocol::steps::AttemptId;
use crate::time::Mono;

#[derive(Debug, Default)]
pub(crate) struct Reservations {
    by_age: BTreeMap<Arrival, (Claim, Vec<Token>)>,
    by_key: BTreeMap<(Token, Arrival), Holder>,
    /// The number of commands that have taken a place.
    commands: u64,
    /// Whether a key may have become free.
    pub(crate) has_news: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Claim {
    pub(crate) id: AttemptId,
    pub(crate) holder: Holder,
    pub(crate) coordinator: NodeId,
    pub(crate) until: Mono,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Holder {
    /// A transaction that may write. It waits for every older holder.
    Writer,
    /// A transaction that only reads. It does not wait for other readers.
    Reader,
    /// A reader that is about to lock its keys. It waits for every older holder.
    LockingReader,
    /// A request that takes effect within one round. It does not wait for other commands.
    Command,
}

impl Reservations {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_age.is_empty()
    }

    pub(crate) fn has(&self, age: Arrival) -> bool {
        self.by_age.contains_key(&age)
    }

    /// Whether a blocked client may hold keys. Across partitions, its age has only the same time.
    pub(crate) fn has_client(&self, since: Arrival) -> bool {
        let ages = Arrival { serial: 0, ..since }..=Arrival { serial: u64::MAX, ..since };
        self.by_age.range(ages).next().is_some()
    }

    /// A place just behind the first transaction in line for each of these keys. A command takes
    /// only one round, and its timeout would not outlast a long line.
    pub(crate) fn age_for_command(&mut self, tokens: impl Iterator<Item = Token>) -> Arrival {
        let first_in_line = |token: Token| {
            let mut line = self.by_key.range((token, Arrival::FIRST)..=(token, Arrival::LAST));
            line.find(|(_, holder)| **holder != Holder::Command).map(|(place, _)| place.1)
        };
        let ahead = tokens.filter_map(first_in_line).max().unwrap_or(Arrival::FIRST);
        self.commands += 1;
        // The serials of transactions are far apart.
        Arrival { serial: ahead.serial.wrapping_add(self.commands), ..ahead }
    }

    /// Makes or renews a reservation, and adds keys to it.
    pub(crate) fn reserve(&mut self, claim: Claim, tokens: impl Iterator<Item = Token>) {
        let (old, own) = self.by_age.entry(claim.id.age).or_insert((claim, Vec::new()));
        *old = Claim { id: old.id.max(claim.id), ..claim };
        let mut insert = |token| self.by_key.insert((token, claim.id.age), claim.holder);
        own.extend(tokens.filter(|&token| insert(token).is_none()));
    }

    pub(crate) fn renew(&mut self, age: Arrival, until: Mono) {
        if let Some((claim, _)) = self.by_age.get_mut(&age) {
            claim.until = claim.until.max(until);
        }
    }

    /// Whether a holder of this age must let an older one use a key first.
    pub(crate) fn is_ahead(&self, token: Token, age: Arrival, holder: Holder) -> bool {
        let mut older = self.by_key.range((token, Arrival::FIRST)..(token, age));
        let is_exclusive = matches!(holder, Holder::Writer | Holder::LockingReader);
        older.any(|(_, &other)| is_exclusive || other != holder)
    }

    pub(super) fn is_writer(&self, age: Arrival) -> bool {
        self.by_age.get(&age).is_some_and(|(claim, _)| claim.holder == Holder::Writer)
    }

    /// Takes the transactions that only read out of the line for a key.
    pub(super) fn release_readers(&mut self, token: Token) {
        let line = (token, Arrival::FIRST)..=(token, Arrival::LAST);
        let readers = self
            .by_key
            .extract_if(line, |_, holder| matches!(holder, Holder::Reader | Holder::LockingReader));
        self.has_news |= readers.count() > 0;
    }

    /// Ends a reservation, unless a later attempt has renewed it.
    pub(crate) fn release(&mut self, id: AttemptId) {
        let own = self.by_age.extract_if(id.age..=id.age, |_, (claim, _)| claim.id <= id);
        for token in own.flat_map(|(_, (_, tokens))| tokens) {
            self.by_key.remove(&(token, id.age));
            self.has_news = true;
        }
    }

    pub(crate) fn expire(&mut self, mut has_lapsed: impl FnMut(&Claim) -> bool) {
        let claims = self.by_age.values().map(|(claim, _)| claim);
        let lapsed: Vec<_> =
            claims.filter(|claim| has_lapsed(claim)).map(|claim| claim.id).collect();
        for id in lapsed {
            self.release(id);
        }
    }
}
