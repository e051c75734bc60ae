//! Runs a Redis transaction on the keys of a slot, and writes its effects only if all of it ran.

use super::Workspace;
use crate::api::transaction::Transaction;
use crate::api::{Fault, Reply};
use crate::causality::{Dot, Entry};
use crate::hash::{Key, fold};
use crate::marks::sometimes;
use crate::redis::eval::{self, Effect, Keyspace};
use crate::redis::{Evaluated, Value};

pub(super) fn run(workspace: &mut Workspace, transaction: &Transaction) -> Result<Reply, Fault> {
    let has_changed = |(key, seen): &(Key, Vec<Dot>)| {
        !super::read(workspace, key).siblings.iter().map(|entry| &entry.dot).eq(seen)
    };
    if transaction.watched.iter().any(has_changed) {
        sometimes!("a watched key had changed");
        return Ok(Evaluated::of(Value::NullArray).into_reply());
    }
    let time = (workspace.unix_ms, fold(workspace.hlc.0, workspace.steps));
    let mut keyspace = Keyspace::new(transaction, time, |key| workspace.value(key));
    let value = eval::run(&mut keyspace, transaction);
    workspace.steps += keyspace.meter().steps();
    let (value, published) = (value?, keyspace.take_published());
    workspace.bytes += value.bytes() + published.iter().map(|it| it.1.len()).sum::<usize>();
    let partition = workspace.partition;
    let write = |(key, effect)| (partition, apply(workspace, &key, effect));
    let events = keyspace.into_effects().map(write).collect();
    Ok(Evaluated { value, published, events }.into_reply())
}

/// The reply that a retry gets. It has no messages, because the first attempt may have sent them.
pub(super) fn for_retries(reply: &Reply) -> Option<Reply> {
    Some(Evaluated { published: Vec::new(), ..Evaluated::in_reply(reply)? }.into_reply())
}

fn apply(workspace: &mut Workspace, key: &Key, effect: Effect) -> Dot {
    match (effect, workspace.value(key)) {
        (Effect::Delete, _) => workspace.delete(key),
        // As with EXPIRE, the value keeps its timestamp, so that a concurrent plain write wins.
        (Effect::Store { keeps_value: true, expiry_ms, .. }, Some(old)) => {
            let entry = Entry { expiry_ms, rid: old.mark(), ..old.clone() };
            workspace.set_entry(key, entry)
        }
        (Effect::Store { kind, payload, expiry_ms, .. }, _) => {
            workspace.set(key, (kind, payload), expiry_ms)
        }
    }
}
