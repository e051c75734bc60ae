//! Finds the keys whose earlier contents matter to a workload, and warns of those that a run lacks.

use std::collections::BTreeMap;

use bytes::Bytes;
use peerage_core::hash::DEFAULT_BUCKET;

use super::KEYS_MAX;
use crate::scenario::Scenario;
use crate::scenario::redis::words::{self, Words};
use crate::scenario::redis::workload::Workload;

const EXAMPLES_MAX: usize = 3;
const EXAMPLE_CHARS_MAX: usize = 40;
const TTL_CHANGES: &str = "EXPIRE PEXPIRE EXPIREAT PEXPIREAT PERSIST GETEX";
/// The commands that a client sends when it believes that a key exists, and that may delete it.
const REMOVALS: &str = "DEL UNLINK GETDEL RENAME RENAMENX MOVE HDEL SREM ZREM LREM LPOP RPOP SPOP \
                        ZPOPMIN ZPOPMAX";

#[derive(Debug)]
struct Usage {
    /// Whether a step writes it, or the recording begins by setting it.
    is_created: bool,
    /// Whether the workload may delete it before it writes it. `None` if it does neither.
    is_removed: Option<bool>,
}

impl Scenario {
    /// The keys that the workload uses but does not create, by their buckets.
    pub fn needed_keys(&self) -> BTreeMap<String, Vec<Bytes>> {
        let mut buckets = BTreeMap::<_, Vec<_>>::new();
        for (bucket, key) in needed(&self.workload).into_keys().take(KEYS_MAX) {
            buckets.entry(bucket).or_default().push(key);
        }
        buckets
    }
}

/// Names the needed keys of which nothing is known.
pub(crate) fn warning(workload: &Workload) -> Option<String> {
    let mut missing = needed(workload);
    for shape in &workload.keys {
        let name = (shape.bucket.clone(), shape.key.clone());
        // Keys are measured after the recording, which may have deleted them.
        if shape.exists() || missing.get(&name).is_some_and(|it| it.is_removed != Some(true)) {
            missing.remove(&name);
        }
    }
    let examples = missing.keys().take(EXAMPLES_MAX);
    let examples: Vec<_> = examples.map(|it| words::printable(&it.1, EXAMPLE_CHARS_MAX)).collect();
    let more = if missing.len() > EXAMPLES_MAX { ", .." } else { "" };
    (!missing.is_empty()).then(|| {
        format!(
            "warning: keys that are used but absent at the start: {} ({}{more}). If real nodes \
             have them, more may fail; see docs/rehearsals.md",
            missing.len(),
            examples.join(", ")
        )
    })
}

fn needed(workload: &Workload) -> BTreeMap<(String, Bytes), Usage> {
    let mut usages = BTreeMap::new();
    for request in &workload.requests {
        let (bucket, is_step) =
            (bucket(&request.origin.setup), request.origin.recorded_ms.is_none());
        let has_keys = |it: &&Words| !words::is(it, "SPUBLISH SSUBSCRIBE SUNSUBSCRIBE");
        for command in request.commands.iter().filter(has_keys) {
            let (removes, sets) = (words::is(command, REMOVALS), sets(command));
            let writes = words::writes(command) && !words::is(command, TTL_CHANGES);
            for key in words::keys(command) {
                let first = Usage { is_created: sets, is_removed: None };
                let usage = usages.entry((bucket.clone(), key.clone())).or_insert(first);
                usage.is_created |= is_step && writes && !removes;
                usage.is_removed = usage.is_removed.or(writes.then_some(removes));
            }
        }
    }
    usages.retain(|_, usage| !usage.is_created);
    usages
}

/// Whether it replaces its keys, or expects them to be absent.
fn sets(command: &Words) -> bool {
    let needs_old =
        || (3..command.len()).any(|it| words::is(&command[it..], "XX GET IFEQ KEEPTTL"));
    words::is(command, "SETEX PSETEX SETNX MSET MSETNX")
        || words::is(command, "SET") && !needs_old()
}

fn bucket(setup: &[Words]) -> String {
    let choice = setup.iter().find(|it| words::is(it, "SELECT KV.BUCKET"));
    match choice.map(|it| (words::is(it, "SELECT"), String::from_utf8_lossy(&it[1]))) {
        Some((false, name)) => name.into_owned(),
        Some((true, number)) if number != "0" => format!("db{number}"),
        Some(_) | None => DEFAULT_BUCKET.into(),
    }
}
