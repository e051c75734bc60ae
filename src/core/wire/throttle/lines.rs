//! The keys of the transactions across partitions that a shard has in flight.
//!
//! A further request for such a key is *in line*: it will mostly wait, which is no work. Each class
//! has a second lane for those requests, so they neither fill nor shrink the window of the others.
//! A request that waits for a transaction of another shard is not known here, and counts as stuck.

use std::collections::BTreeMap;

use super::Permit;
use crate::api::Op;
use crate::hash::{Key, Token};

/// The keys of one request that are looked at.
const KEYS_MAX: usize = 1_024;

#[derive(Debug, Default)]
pub(super) struct Lines {
    /// The number of transactions in flight that may write each key.
    writers: BTreeMap<Token, usize>,
    keys: BTreeMap<Permit, Vec<Token>>,
}

impl Lines {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub(super) fn has(&self, token: Token) -> bool {
        self.writers.contains_key(&token)
    }

    /// The key of an operation that has the longest line, if any has one.
    pub(super) fn longest(&self, op: &Op) -> Option<Token> {
        let lengths = tokens(op).filter_map(|token| Some((self.writers.get(&token)?, token)));
        lengths.max().map(|(_, token)| token)
    }

    pub(super) fn enter(&mut self, permit: Permit, op: &Op) {
        let tokens: Vec<Token> = tokens(op).collect();
        for &token in &tokens {
            *self.writers.entry(token).or_default() += 1;
        }
        self.keys.insert(permit, tokens);
    }

    pub(super) fn leave(&mut self, permit: Permit) {
        for token in self.keys.remove(&permit).unwrap_or_default() {
            let writers = self.writers.get_mut(&token).expect("a key in flight is counted");
            *writers -= 1;
            if *writers == 0 {
                self.writers.remove(&token);
            }
        }
    }
}

pub(super) fn keys_of(op: &Op) -> impl Iterator<Item = &Key> {
    let of_command = if let Op::Conditional(command) = op { Some(command.keys()) } else { None };
    let items = if let Op::Batch { items, .. } = op { items.as_slice() } else { &[] };
    let only = op.key().filter(|_| of_command.is_none());
    only.into_iter()
        .chain(of_command.into_iter().flatten())
        .chain(items.iter().map(|item| &item.key))
}

fn tokens(op: &Op) -> impl Iterator<Item = Token> {
    keys_of(op).take(KEYS_MAX).map(|key| key.token)
}
