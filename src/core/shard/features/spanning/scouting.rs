//! Guesses the further keys of a script that stops at each key which it has missed.
//!
//! A run treats a key that was not fetched as absent, and many scripts then fail, for example by
//! adding `nil` to a sum. They would need a round and a run for each key. So an extra run, whose
//! result is dropped, gets for each missing key the value of an earlier one with a similar name. It
//! may go a few times as far as the real run, so all runs together take linear time.

use std::collections::BTreeSet;

use super::fetches::Fetches;
use crate::api::Transaction;
use crate::hash::Key;
use crate::limits::TRANSACTION_STEPS_MAX;
use crate::redis::eval::{self, BulkBudget, Environment, Keyspace};
use crate::shard::calls::Context;

/// The runs that must have missed a key first. Most scripts need fewer.
const MISSES_MIN: usize = 3;
/// How many of the last missed keys are candidates for lending their value.
const MODELS_MAX: usize = 8;
const GROWTH: u8 = 8;

/// How far a run has come.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Reach {
    pub(super) steps: u64,
    pub(super) keys: usize,
}

pub(super) fn guess_keys(
    cx: &mut Context<'_>,
    transaction: &Transaction,
    environment: Environment,
    fetches: &Fetches,
    reach: Reach,
) -> Vec<Key> {
    let mut guesses: Vec<Key> = Vec::new();
    if fetches.misses.len() < MISSES_MIN {
        return guesses;
    }
    let stand_in = &mut |key: &Key| {
        if guesses.len() >= usize::from(GROWTH) * reach.keys {
            return None;
        }
        guesses.push(key.clone());
        let models = fetches.misses.iter().rev().take(MODELS_MAX);
        let model = models.max_by_key(|model| likeness(&model.bytes, &key.bytes))?;
        Some((key.clone(), fetches.keys.get(model)?.stored()))
    };
    let pages = &mut |id| fetches.page(id, &mut BTreeSet::new());
    let spent_steps = TRANSACTION_STEPS_MAX.saturating_sub(u64::from(GROWTH) * reach.steps);
    let mut keyspace = Keyspace::new(Environment { spent_steps, ..environment }, fetches.values())
        .with_budget(BulkBudget::new(cx.node_memory(), true))
        .with_pages(pages)
        .with_keys(stand_in);
    let _ = eval::run(&mut keyspace, transaction);
    cx.turn_budget.spend(cx.now.mono, keyspace.steps());
    drop(keyspace);
    guesses
}

/// The length of the common prefix and suffix of two names.
fn likeness(one: &[u8], other: &[u8]) -> usize {
    let prefix = one.iter().zip(other).take_while(|(left, right)| left == right);
    let suffix = one.iter().rev().zip(other.iter().rev()).take_while(|(left, right)| left == right);
    prefix.count() + suffix.count()
}
