//! Random commands from the whole table, and a serial run with which simulations compare a cluster.
//!
//! The serial run uses the same handlers as a node, which `tests/redis/` compares with Redis. It
//! has none of what a node puts around them: shortcuts, pages, replicas, logs and partitions.

mod grammar;
mod rows;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::eval::{self, Effect, Environment, Keyspace, Stored};
use super::transaction::Builder;
use super::{Arguments, Evaluated, Value, commands};
use crate::api::collection::{Kind, hash};
use crate::api::transaction::Statement;
use crate::api::{PlacedBucket, databases};
use crate::hash::Key;
pub use grammar::{Grammar, KEYS, LONG_TTL_S};
pub use rows::{Row, is_read, rows};

/// Databases in memory, whose collections are all inline.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SerialStore {
    /// The keys that exist.
    pub values: BTreeMap<Key, SerialValue>,
}

/// What a key of a [`SerialStore`] holds.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SerialValue {
    kind: &'static str,
    payload: Bytes,
    /// When the key expires; 0 means never.
    pub expiry_ms: u64,
}

impl SerialValue {
    /// The times at which fields expire, if it is a hash.
    pub fn field_expiries(&self) -> BTreeSet<u64> {
        let fields = (self.kind == Kind::Hash.name()).then(|| hash::fields(&self.payload));
        fields.into_iter().flatten().map(|(_, (_, at_ms))| at_ms).filter(|&it| it != 0).collect()
    }
}

impl SerialStore {
    /// Removes the fields of a hash that expire at exactly this time, which no command does.
    pub fn expire_fields(&mut self, key: &Key, expiry_ms: u64) {
        let Some(value) = self.values.get_mut(key) else { return };
        let others = hash::fields(&value.payload).filter(|(_, (_, at_ms))| *at_ms != expiry_ms);
        value.payload = hash::encode(&others.collect(), value.expiry_ms);
        if value.payload.is_empty() {
            self.values.remove(key);
        }
    }

    /// Runs one command in a numbered database.
    pub fn run(&mut self, database: usize, words: &[String], unix_ms: u64) -> Evaluated {
        let result = self.try_run(database, &Statement::new(words.iter()), unix_ms);
        Evaluated::of(result.unwrap_or_else(|| Value::Error(String::from("ABORTED"))))
    }

    fn try_run(&mut self, database: usize, statement: &Statement, unix_ms: u64) -> Option<Value> {
        let bucket = databases()[database];
        let (arguments, mut builder) = (Arguments::of(statement, bucket), Builder::new(bucket));
        let command = commands::find(arguments.at(0)).filter(|row| row.takes(arguments.len()))?;
        builder.push(command, arguments).ok()?;
        let transaction = builder.into_single(usize::MAX);
        let stored = |key: &Key| {
            let SerialValue { kind, payload, expiry_ms } = self.values.get(key)?;
            Some(Stored::new(Kind::from_name(kind)?, payload.clone(), *expiry_ms))
        };
        let undeclared = &mut |key: &Key| Some((key.clone(), stored(key)));
        let buckets = |id| Ok((PlacedBucket::new(id, false), u64::MAX));
        let environment = Environment::new(&transaction, unix_ms, 0);
        let declared = transaction.keys.iter().map(|key| (key, stored(key)));
        let mut keyspace =
            Keyspace::new(environment, declared).with_keys(undeclared).with_buckets(&buckets);
        let result = eval::run(&mut keyspace, &transaction).ok()?;
        for (key, effect) in keyspace.into_effects() {
            match effect {
                Effect::Delete { .. } => self.values.remove(&key),
                Effect::Store { kind, payload, expiry_ms, .. } => {
                    let expiry_ms = hash::key_expiry_ms(kind, &payload, expiry_ms);
                    self.values.insert(key, SerialValue { kind: kind.name(), payload, expiry_ms })
                }
                Effect::StoreInPages { .. } => unreachable!("the environment has no pages"),
            };
        }
        Some(result)
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use rand::rngs::Xoshiro256PlusPlus;

    use super::*;

    /// A command that always failed would be drawn, but not tested.
    #[test]
    fn every_drawn_command_is_well_formed_and_sometimes_succeeds() {
        let now_ms = 1_000_000;
        let mut grammar = Grammar::new(Xoshiro256PlusPlus::seed_from_u64(1), now_ms);
        let mut succeeds = |row: &Row| {
            let (mut store, mut result) = (SerialStore::default(), Value::Null);
            let mut lines = [grammar.fill(row.topic, 1), grammar.fill(row.topic, 2)].concat();
            lines.push(grammar.command(row));
            for words in lines {
                assert!(!matches!(result, Value::Error(_)), "{result:?} before {words:?}");
                result = store.run(0, &words, now_ms).value;
                assert_ne!(result, Value::Error(String::from("ABORTED")), "{words:?}");
            }
            !matches!(result, Value::Error(_))
        };
        let failing: Vec<Row> =
            rows().filter(|row| (0..20).filter(|_| succeeds(row)).count() < 2).collect();
        assert!(failing.is_empty(), "{failing:?}");
    }
}
