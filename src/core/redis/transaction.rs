//! Collects commands into a [`Transaction`], and decides whether one can be written as a batch.
//!
//! At consistency levels without a majority, that is how a transaction writes across partitions.
//! All its writes must be unconditional: `SET` without a condition or `GET`, `SETEX`, `PSETEX`,
//! `MSET`, `DEL`, `UNLINK`, and `EXPIRE` or `PERSIST` of a key that the transaction has set. A
//! `DEL` counts its keys by a majority read, and then deletes each through its log. If another node
//! completes the batch after a crash, that removes only the versions that were counted. A
//! linearizable bucket has no such batches.
//!
//! A batch that deletes or keeps a TTL takes no id, nor does a script that uses keys and declares
//! none, unless its bucket or the cluster has one partition. One that uses no key runs again.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;

use super::commands::{self, Command, Control, Group, Route, Shortcut};
use super::eval::keys::{moves, sort};
use super::options::{SetOptions, of_setex};
use super::{Arguments, aborted, script};
use crate::api::transaction::{Impact, Statement, Transaction};
use crate::api::{Expiry, Fault, PlacedBucket};
use crate::causality::Dot;
use crate::hash::Key;
use crate::limits::{
    COMMAND_KEYS_MAX, SCRIPT_KEYS_MAX, TRANSACTION_BYTES_MAX, TRANSACTION_COMMANDS_MAX,
};
use crate::ordering::{CollectMap, SmallMap};

/// The memory of a queued command and of each of its keys, besides their words, in bytes.
const STATEMENT_BYTES: usize = size_of::<Statement>() * 3 / 2;
const KEY_BYTES: usize = size_of::<Key>() * 2;

/// The commands of a transaction so far.
#[derive(Debug)]
pub(crate) struct Builder {
    bucket: PlacedBucket,
    statements: Vec<Statement>,
    keys: SmallMap<Key, ()>,
    impact: Impact,
    has_publish: bool,
    has_script: bool,
    /// The bytes of the words of its commands, and of the marks between them.
    bytes: usize,
    mark_bytes: usize,
}

impl Builder {
    pub(crate) fn new(bucket: impl Into<PlacedBucket>) -> Self {
        let (bucket, statements, keys) = (bucket.into(), Vec::new(), SmallMap::default());
        let (impact, has_publish, has_script) = (Impact::Reads, false, false);
        Self { bucket, statements, keys, impact, has_publish, has_script, bytes: 0, mark_bytes: 0 }
    }

    /// Adds a command that [runs in its bucket](Command::runs_in). After an error the builder
    /// must be dropped.
    pub(crate) fn push(
        &mut self,
        command: &Command,
        arguments: Arguments<'_>,
    ) -> Result<(), Fault> {
        let statement = Statement::new((0..arguments.len()).map(|index| arguments.at(index)));
        let own = Arguments::of(&statement, self.bucket);
        for (count, index) in command.key_indexes(own).enumerate() {
            if count == COMMAND_KEYS_MAX {
                return Err(Fault::too_many_keys());
            }
            self.keys.insert(own.key(index)?, ());
        }
        self.bytes += statement.frame.len();
        self.mark_bytes += statement.marks.len() * size_of::<Range<usize>>();
        self.statements.push(statement);
        self.has_publish |= command.is(Control::Publish);
        self.has_script |= command.is_script
            || !command.has_handler()
            || sort::has_patterns(command, arguments)
            || moves::names_database(command, arguments);
        self.impact = self.impact.max(match command.group {
            Group::Write if !command.is(Control::Publish) => Impact::Adds,
            Group::Write | Group::Removal => Impact::Removes,
            Group::Read | Group::Connection | Group::Node | Group::Refused => Impact::Reads,
        });
        let (keys, bytes) = (self.keys.len(), self.bytes.max(self.mark_bytes));
        if keys > COMMAND_KEYS_MAX || bytes > TRANSACTION_BYTES_MAX {
            return Err(Fault::BatchTooLarge { keys: keys as u64, bytes: bytes as u64 });
        }
        if self.statements.len() > TRANSACTION_COMMANDS_MAX {
            let most = TRANSACTION_COMMANDS_MAX;
            return Err(aborted(format!("a transaction may have at most {most} commands")));
        }
        Ok(())
    }

    pub(crate) fn statements(&self) -> &[Statement] {
        &self.statements
    }

    /// The memory that its commands take.
    pub(crate) fn bytes(&self) -> usize {
        let tables = self.statements.len() * STATEMENT_BYTES + self.keys.len() * KEY_BYTES;
        self.bytes + self.mark_bytes + tables
    }

    /// The transaction of a single command.
    pub(crate) fn into_single(self, value_bytes_max: usize) -> Transaction {
        Transaction { is_block: false, ..self.into_block(BTreeMap::new(), value_bytes_max) }
    }

    /// The transaction of a MULTI block, which runs only if the `watched` keys are unchanged.
    pub(crate) fn into_block(
        mut self,
        watched: BTreeMap<Key, Vec<Dot>>,
        value_bytes_max: usize,
    ) -> Transaction {
        for key in watched.keys() {
            self.keys.insert(key.clone(), ());
        }
        if self.keys.is_empty() && self.has_script && self.bucket.is_single_partition() {
            // Any key of the bucket takes it straight to the leader of the log.
            self.keys.insert(self.bucket.key(Bytes::new()), ());
        }
        Transaction {
            bucket: self.bucket,
            statements: self.statements,
            keys: self.keys.into_entries().map(|(key, ())| key).collect(),
            watched: watched.into_iter().collect(),
            is_block: true,
            impact: self.impact,
            has_publish: self.has_publish,
            orders_messages: false,
            has_script: self.has_script,
            value_bytes_max: value_bytes_max as u64,
            scope: None,
            wait: None,
            needs_listing: false,
            is_traced: false,
            receivers: None,
            relocation: None,
            listing: None,
            requests: Box::default(),
        }
    }
}

/// Whether a transaction can be answered from a plain read of each of its keys.
pub(crate) fn only_reads(transaction: &Transaction) -> bool {
    transaction.impact == Impact::Reads
        && !transaction.has_script
        && transaction.watched.is_empty()
        && transaction.wait.is_none()
}

/// Whether a transaction writes the same whatever its keys hold, so that it can be a batch.
pub(crate) fn is_unconditional(transaction: &Transaction) -> bool {
    let mut replaced = BTreeSet::new();
    let fits = |statement: &Statement| {
        let arguments = Arguments::of(statement, transaction.bucket);
        let Some(command) = commands::find(arguments.at(0)) else { return false };
        let mut keys = command.key_indexes(arguments).map(|index| arguments.bytes(index));
        match command.route {
            Route::Shortcut(Shortcut::Set)
                if SetOptions::parse(arguments).is_ok_and(|it| it.reads()) =>
            {
                false
            }
            Route::Shortcut(Shortcut::Set | Shortcut::Setex | Shortcut::Mset | Shortcut::Del) => {
                replaced.extend(keys);
                true
            }
            Route::Shortcut(Shortcut::Expire) => keys.all(|key| replaced.contains(&key)),
            Route::Shortcut(_) | Route::Transaction | Route::Control(_) | Route::Refused(_) => {
                keys.next().is_none() && !command.is_script
            }
        }
    };
    transaction.watched.is_empty() && transaction.statements.iter().all(fits)
}

/// Whether a transaction is an EVAL or EVALSHA, or a run of them.
pub(crate) fn has_only_scripts(transaction: &Transaction) -> bool {
    let mut all = transaction.statements.iter().map(|it| Arguments::of(it, transaction.bucket));
    !transaction.is_block && all.all(|it| script::has_source(it) || script::has_digest(it))
}

/// The first key among the arguments of its commands.
pub(crate) fn first_named_key(transaction: &Transaction) -> Option<Key> {
    transaction.statements.iter().find_map(|statement| {
        let arguments = Arguments::of(statement, transaction.bucket);
        let index = commands::find(arguments.at(0))?.key_indexes(arguments).next()?;
        arguments.key(index).ok()
    })
}

/// Whether a command replaces strings, and neither it nor its reply depends on what they held.
fn is_blind_set(arguments: Arguments<'_>) -> bool {
    if arguments.is(0, "set") {
        SetOptions::parse(arguments).is_ok_and(|it| !it.reads() && it.expiry != Expiry::Kept)
    } else if arguments.is(0, "setex") || arguments.is(0, "psetex") {
        of_setex(arguments).is_ok()
    } else {
        arguments.is(0, "mset")
    }
}

/// The number of a transaction's commands that replace strings without looking at them.
pub(crate) fn count_blind_sets(transaction: &Transaction) -> usize {
    let all = transaction.statements.iter().map(|it| Arguments::of(it, transaction.bucket));
    all.filter(|&arguments| is_blind_set(arguments)).count()
}

/// The keys that a transaction sets before it has looked at them, sorted.
pub(crate) fn blindly_set_keys(transaction: &Transaction) -> Vec<Bytes> {
    let watched = transaction.watched.iter().map(|(key, _)| (key.bytes.clone(), false));
    let mut keys: BTreeMap<Bytes, bool> = watched.collect_map();
    for statement in transaction.statements.iter().filter(|_| !transaction.has_script) {
        let arguments = Arguments::of(statement, transaction.bucket);
        let Some(command) = commands::find(arguments.at(0)) else { continue };
        let is_blind = is_blind_set(arguments);
        for index in command.key_indexes(arguments) {
            keys.entry(arguments.bytes(index)).or_insert(is_blind);
        }
    }
    keys.into_iter().filter_map(|(key, is_blind)| is_blind.then_some(key)).collect()
}

/// Adds the keys that a script has missed, and returns those that it added. The first must lie in
/// the partition of the script's other keys, if it has any.
pub(crate) fn add_missing_keys(
    transaction: &mut Transaction,
    mut missing: Vec<Key>,
    partitions: u16,
) -> Result<Vec<Key>, Fault> {
    let partition = |key: &Key| key.token.partition(partitions);
    let own = partition(&missing[0]);
    if transaction.keys.len() >= SCRIPT_KEYS_MAX {
        return Err(too_many_script_keys());
    }
    // The keys after the first are guesses, so they are no reason to fail.
    missing.retain(|key| partition(key) == own);
    missing.truncate(SCRIPT_KEYS_MAX - transaction.keys.len());
    // A key is a slice of its command, which may be long.
    for key in &mut missing {
        key.bytes = Bytes::copy_from_slice(&key.bytes);
    }
    transaction.keys.extend_from_slice(&missing);
    transaction.keys.sort_unstable();
    Ok(missing)
}

pub(crate) fn too_many_script_keys() -> Fault {
    aborted(format!(
        "a script may use at most {SCRIPT_KEYS_MAX} keys; call it several times with fewer"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash::BucketId;

    #[test]
    fn a_script_gains_keys_up_to_the_limit_and_is_then_told_to_work_in_parts() {
        let keys = vec![Key::plain("k"); SCRIPT_KEYS_MAX - 1];
        let mut script = Transaction { keys, ..Builder::new(BucketId::default()).into_single(1) };
        let missing = || vec![Key::plain("a"), Key::plain("b")];
        assert_eq!(add_missing_keys(&mut script, missing(), 1), Ok(vec![Key::plain("a")]));
        let refusal = add_missing_keys(&mut script, missing(), 1).unwrap_err().to_string();
        assert!(refusal.contains("at most 750000 keys; call it several times"), "{refusal}");
    }
}
