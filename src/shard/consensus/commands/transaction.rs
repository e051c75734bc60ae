//! Runs a Redis transaction on the keys of an entry, and writes its effects only if all of it ran.

use super::{Growth, Workspace};
use crate::api::collection::Kind;
use crate::api::transaction::{Transaction, absent_at};
use crate::api::{Fault, Reply};
use crate::causality::{Dot, Entry};
use crate::hash::{Key, fold};
use crate::marks::sometimes;
use crate::redis::eval::{self, Effect, Keyspace};
use crate::redis::{Evaluated, Value};

pub(super) fn run(workspace: &mut Workspace, transaction: &Transaction) -> Result<Reply, Fault> {
    let has_changed = |(key, seen): &(Key, Vec<Dot>)| {
        if let Some(position) = absent_at(seen) {
            // WATCH has deleted what had expired, so even an expired value is new.
            return !workspace.object(key).entries.is_empty()
                || workspace.deletions.may_include(key.token, position);
        }
        !super::read(workspace, key).siblings.iter().map(|entry| &entry.dot).eq(seen)
    };
    if transaction.watched.iter().any(has_changed) {
        sometimes!("a watched key had changed");
        return Ok(Evaluated::of(Value::NullArray).into_reply());
    }
    let time = (workspace.unix_ms, fold(workspace.hlc.0, workspace.steps));
    let mut keyspace = Keyspace::new(transaction, time, |key| workspace.value(key));
    keyspace.keeps_types = workspace.has_level_3;
    let value = eval::run(&mut keyspace, transaction);
    workspace.steps += keyspace.meter().steps();
    let (value, published) = (value?, keyspace.take_published());
    workspace.bytes += value.bytes() + published.iter().map(|it| it.1.len()).sum::<usize>();
    let effects: Vec<(Key, Effect)> = keyspace.into_effects().collect();
    let needed = effects.iter().map(|(key, effect)| growth(workspace, key, effect)).max();
    if let Some(fault) = needed.and_then(|needed| workspace.refusal(needed)) {
        return Err(fault);
    }
    let partition = workspace.partition;
    let write = |(key, effect)| (partition, apply(workspace, &key, effect));
    let events = effects.into_iter().map(write).collect();
    Ok(Evaluated { value, published, events }.into_reply())
}

/// The reply that a retry gets. It has no messages, because the first attempt may have sent them.
pub(super) fn for_retries(reply: &Reply) -> Option<Reply> {
    Some(Evaluated { published: Vec::new(), ..Evaluated::in_reply(reply)? }.into_reply())
}

/// The room that an effect needs. Removing members from a hash or set counts as a delete.
fn growth(workspace: &Workspace, key: &Key, effect: &Effect) -> Growth {
    let Effect::Store { kind, payload, keeps_value, .. } = effect else { return Growth::None };
    let is_shrunk = |old: &Entry| Kind::of(old) == *kind && payload.len() < old.payload.len();
    if *keeps_value {
        Growth::Disk
    } else if *kind != Kind::String && workspace.value(key).is_some_and(is_shrunk) {
        Growth::None
    } else {
        Growth::DiskAndMemory
    }
}

fn apply(workspace: &mut Workspace, key: &Key, effect: Effect) -> Dot {
    match (effect, workspace.value(key)) {
        (Effect::Delete, _) => workspace.delete(key),
        (Effect::Store { keeps_value: true, expiry_ms, .. }, Some(old)) => {
            workspace.renew(key, old.clone(), expiry_ms)
        }
        (Effect::Store { kind, payload, expiry_ms, .. }, _) => {
            workspace.set(key, (kind, payload), expiry_ms)
        }
    }
}
