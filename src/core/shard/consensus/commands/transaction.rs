//! Runs a Redis transaction on the keys of a log entry. It writes only if all of it ran.

use super::Workspace;
use super::workspace::Effects;
use crate::api::Reply;
use crate::api::collection::paged::PageSource;
use crate::api::transaction::{Transaction, absent_at};
use crate::causality::Dot;
use crate::hash::Key;
use crate::limits::TRANSACTION_STEPS_MAX;
use crate::marks::sometimes;
use crate::redis::eval::{self, Environment, Stop};
use crate::redis::{Evaluated, Value, aborted};

/// `environment` is set by the first run, and carries the time, the random seed and the work so far
/// into the runs that follow missing keys.
pub(in crate::shard::consensus) fn run(
    workspace: &mut Workspace,
    store: &mut PageSource<'_>,
    transaction: &Transaction,
    environment: &mut Option<Environment>,
) -> Result<Reply, Stop> {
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
    let value_bytes_max = transaction.value_bytes_max;
    let environment =
        environment.get_or_insert(Environment { value_bytes_max, ..workspace.environment() });
    let source = &mut |id| workspace.page(store, id);
    let mut keyspace =
        workspace.load(*environment, transaction.keys.iter(), true).with_pages(source);
    let value = eval::run(&mut keyspace, transaction);
    let (steps, published) = (keyspace.steps(), keyspace.take_published());
    let key_events = keyspace.take_events();
    let effects = if value.is_ok() { keyspace.into_effects().collect() } else { Effects::new() };
    workspace.steps += steps;
    let is_rerun = environment.spent_steps > 0;
    environment.spent_steps += steps;
    if is_rerun && value.is_err() && environment.spent_steps >= TRANSACTION_STEPS_MAX {
        return Err(Stop::Aborted(aborted(format!(
            "the script ran for more than {TRANSACTION_STEPS_MAX} instructions, counting the runs \
             that found keys which it had not declared; pass those in KEYS"
        ))));
    }
    let value = value?;
    workspace.bytes += value.bytes() + published.iter().map(|it| it.1.len()).sum::<usize>();
    let events = workspace.commit_with_pages(store, effects)?;
    workspace.add_key_events(key_events);
    Ok(Evaluated { value, published, events }.into_reply())
}

/// The reply that a retry gets. It has no messages, because the first attempt may have sent them.
pub(super) fn for_retries(reply: &Reply) -> Option<Reply> {
    Some(Evaluated { published: Vec::new(), ..Evaluated::in_reply(reply)?.clone() }.into_reply())
}
