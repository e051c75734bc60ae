//! Holds the requests of a limited token to its scope, whichever protocol has made them.
//!
//! Each codec first refuses the commands that are not on its list for limited tokens, and then
//! passes the call through [`Call::confine`](super::Call::confine), which uses this file. A request
//! that is not recognised here is refused.
//!
//! The codecs check every request and filter every list of keys, so shards know nothing of users. A
//! script carries its scope to the shard, because its keys are not known in advance. A search
//! carries its prefixes, because totals and scores describe every key that the index looks at.
//!
//! What that means for each kind of command:
//!
//! * those that name keys, and batches: every key must be in the scope.
//! * `MULTI`: a refused command discards the transaction; after a refused `WATCH`, `EXEC` returns
//!   an error.
//! * scripts: any other key or channel aborts the whole script, even in `pcall`.
//! * `SCAN`, `KEYS`, `RANDOMKEY`, `DBSIZE`, `COUNT`, conflicts: show only its keys; with prefixes,
//!   counting scans the bucket.
//! * `CHANGES`: reports only its keys; the size and the contents of the cursor still reflect all
//!   writes.
//! * `FLUSHDB`: needs the admin role, and deletes only its keys.
//! * search: sees only its keys: hits, totals, scores and terms are those of a bucket without the
//!   others.
//! * `PUBLISH`, `SUBSCRIBE`, `PUBSUB NUMSUB`: only its channels.
//! * `PSUBSCRIBE`: the pattern must begin with one of its channel prefixes, as `shop.*.paid` does.
//! * keyspace notifications: it may subscribe to any, and gets only the events of its keys.
//! * `BUCKETS`, `/v1/buckets`, `/v1/databases`: list only its buckets.
//! * `CLIENT TRACKING`: names only its keys, and redirects only to connections with its token.
//! * `CLIENT LIST`, `KILL`, `UNBLOCK`: reach only connections with its token.
//! * Redis `INFO`: only the sections server, persistence, memory, replication and cluster.
//! * newline-JSON `INFO`: only `node_id`, `version` and `value_bytes_max`.
//! * connection settings, `CLUSTER`, `RING`, `COMMAND`, `CONFIG GET`, `SCRIPT LOAD` and `EXISTS`:
//!   as for any token.
//! * everything else, whatever the role: refused; for example `FLUSHALL`, `SCRIPT FLUSH`,
//!   `FUNCTION`, `PUBSUB CHANNELS`, `SLOWLOG`, `STATUS`, `VERIFY`, bucket and cluster changes, and
//!   `/metrics`.

use crate::api::access::scope::{AccessScope, forbidden};
use crate::api::search::Search;
use crate::api::transaction::{Notice, Transaction};
use crate::api::{Command, Fault, Op, Reply, Scan};
use crate::redis::Arguments;

/// Fails unless an operation stays within the scope, once [`filter`] has seen its reply.
pub(super) fn confine(op: &mut Op, scope: &AccessScope) -> Result<(), Fault> {
    match op {
        Op::Get { key }
        | Op::Put { key, .. }
        | Op::Delete { key, .. }
        | Op::Expire { key, .. }
        | Op::Explain { key }
        | Op::Outcome { key, .. } => scope.check_key(key),
        Op::Batch { items, .. } => items.iter().try_for_each(|item| scope.check_key(&item.key)),
        Op::Scan(scan) => confine_scan(scan, scope),
        Op::Conflicts { bucket, .. } => scope.check_bucket(*bucket),
        Op::Conditional(command) => confine_command(command, scope),
        Op::Search(search) => confine_search(search, scope),
        Op::Count { .. } if scope.has_prefixes() => {
            Err(forbidden("count a whole bucket, because it is limited to key prefixes"))
        }
        Op::Count { .. } | Op::Verify { .. } | Op::Define(_) => {
            scope.check_bucket(op.bucket().ok_or_else(unknown_request)?)
        }
    }
}

/// Also lets the shards skip what they can of the other keys, so that fewer pages come back empty.
pub(super) fn confine_scan(scan: &mut Scan, scope: &AccessScope) -> Result<(), Fault> {
    let common = scope.common_prefix();
    if common.starts_with(&scan.prefix) {
        scan.prefix = common;
    }
    scope.check_bucket(scan.bucket)
}

/// Removes the keys outside the scope from a list of keys. Replicas filter the change feed.
pub(super) fn filter(reply: &mut Reply, scope: &AccessScope) {
    if let Reply::Page(page) = reply {
        page.items.retain(|(key, _)| scope.has_key(key));
    } else if let Reply::Conflicts(conflicts) = reply {
        conflicts.items.retain(|(key, _)| scope.has_key(key));
    }
}

/// Totals, scores and terms describe every key that is searched, so filtering the hits would not be
/// enough: the indexes themselves leave the other keys out.
fn confine_search(search: &mut Search, scope: &AccessScope) -> Result<(), Fault> {
    scope.check_bucket(search.bucket().ok_or_else(unknown_request)?)?;
    search.prefixes = scope.prefixes().to_vec();
    search.goal.subject_key().map_or(Ok(()), |key| scope.check_key(key))
}

fn confine_command(command: &mut Command, scope: &AccessScope) -> Result<(), Fault> {
    if let Command::Transaction(transaction) = command {
        confine_transaction(transaction, scope)
    } else if let Command::Broadcast(broadcast) = command {
        broadcast.notices.iter().try_for_each(|notice| check_notice(notice, scope))
    } else if let Command::Changes(changes) = command {
        changes.filter.allowed = scope.prefixes().to_vec();
        scope.check_bucket(changes.filter.bucket)
    } else if let Some(key) = command.key() {
        scope.check_key(key)
    } else {
        command.keys().next().ok_or_else(unknown_request)?;
        command.keys().try_for_each(|key| scope.check_key(key))
    }
}

/// The commands of a MULTI block were checked when they were queued, but the scope may have changed
/// since. What a script does is known only where it runs, so the scope travels with it.
fn confine_transaction(transaction: &mut Transaction, scope: &AccessScope) -> Result<(), Fault> {
    if transaction.has_script {
        scope.check_bucket(transaction.bucket.id())?;
        // In a single-partition bucket the empty key stands in where a script names none.
        if let [key] = transaction.keys.as_mut_slice()
            && key.bytes.is_empty()
            && transaction.watched.is_empty()
        {
            *key = transaction.bucket.key(scope.any_key_name());
        }
        transaction.scope = Some(Box::new(scope.clone()));
    }
    for statement in &transaction.statements {
        let arguments = Arguments::of(statement, transaction.bucket);
        if arguments.is(0, "publish") || arguments.is(0, "spublish") {
            scope.check_channel(arguments.at(1))?;
        }
    }
    transaction.keys.iter().try_for_each(|key| scope.check_key(key))
}

fn check_notice(notice: &Notice, scope: &AccessScope) -> Result<(), Fault> {
    if let Notice::Publish { channel, .. } | Notice::CountSubscribers(channel) = notice {
        scope.check_channel(crate::redis::pubsub::shown(channel))
    } else if matches!(notice, Notice::LoadScript(_) | Notice::HasScript(_) | Notice::AwaitTracking)
    {
        Ok(())
    } else {
        Err(unknown_request())
    }
}

fn unknown_request() -> Fault {
    forbidden("run this command")
}
