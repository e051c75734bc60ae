//! Runs a Redis transaction on the keys of a log entry. It writes only if all of it ran.
//!
//! Transactions replicate their effects: the leader runs a transaction or script in memory, and
//! proposes the resulting values in one slot. Followers never run Lua.

use std::sync::Arc;

use super::Watched;
use super::workspace::{Effects, Workspace, effects_of};
use crate::api::collection::hash::shows_due_fields;
use crate::api::collection::paged::PageSource;
use crate::api::transaction::Transaction;
use crate::api::{Fault, Reply};
use crate::causality::{Object, has_expired};
use crate::hash::Key;
use crate::limits::TRANSACTION_STEPS_MAX;
use crate::marks::sometimes;
use crate::redis::eval::{Environment, Stop};
use crate::redis::{Evaluated, Value, aborted, eval, watch_forgotten};

/// Reads a key that a script has not declared, if that can be done at once.
type LateRead<'a> = dyn FnMut(&Key) -> Option<Object> + 'a;

/// `environment` is set by the first run, and carries the time, the random seed and the work so far
/// into the runs that follow missing keys. The transaction gains the keys that it has `read_late`.
pub(crate) fn run(
    workspace: &mut Workspace,
    (store, read_late): (&mut PageSource<'_>, &mut LateRead<'_>),
    transaction: &mut Transaction,
    environment: &mut Option<Environment>,
) -> Result<Reply, Stop> {
    match transaction.watched.iter().map(|(key, seen)| workspace.watched(key, seen)).max() {
        None | Some(Watched::Unchanged) => {}
        Some(Watched::Unknown) => return Err(Stop::Aborted(watch_forgotten())),
        Some(Watched::Changed) => {
            sometimes!("a watched key had changed");
            return Ok(Evaluated::of(Value::NullArray).into_reply());
        }
    }
    let value_bytes_max = transaction.value_bytes_max;
    let environment =
        environment.get_or_insert(Environment { value_bytes_max, ..workspace.environment() });
    // A script keeps the time of its first run, but keys expire by the time of this round.
    if let Some(listing) = transaction.listing.as_mut().and_then(Arc::get_mut) {
        listing.keys.retain(|_, (_, expiry_ms)| !has_expired(*expiry_ms, workspace.unix_ms));
    }
    let source = &mut |id| workspace.page(store, id);
    let mut late = Vec::new();
    let undeclared = &mut |key: &Key| {
        let key = key.detached();
        let needs_guard =
            || transaction.keys.iter().chain([&key]).any(|key| workspace.meets_plain_writes(key));
        let is_at_hand = workspace.is_written(&key)
            && !workspace.locked.contains(&key.token)
            && !(workspace.is_unguarded && needs_guard());
        if is_at_hand && shows_due_fields(workspace.object(&key), workspace.unix_ms) {
            return None;
        }
        let read = if is_at_hand { None } else { Some(read_late(&key)?) };
        let stored =
            workspace.stored(&key, read.as_ref().unwrap_or_else(|| workspace.object(&key)), true);
        late.push((key.clone(), read));
        Some((key, stored))
    };
    let buckets = |id| workspace.layout.as_ref().ok_or(Fault::NoBucket)?.destination(id);
    let mut keyspace = workspace
        .load(*environment, transaction.keys.iter(), true)
        .with_pages(source)
        .with_budget(workspace.budget)
        .with_buckets(&buckets)
        .with_keys(undeclared);
    let value = eval::run(&mut keyspace, transaction);
    let (steps, published) = (keyspace.steps(), keyspace.take_published());
    let key_events = keyspace.take_events();
    let effects = if value.is_ok() { effects_of(keyspace) } else { Effects::new() };
    if !late.is_empty() {
        transaction.keys.extend(late.iter().map(|(key, _)| key.clone()));
        transaction.keys.sort_unstable();
        if let Some(ids) = &mut workspace.round {
            ids.begin_command(transaction.keys.iter());
        }
        late.into_iter()
            .filter_map(|(key, read)| Some((key, read?)))
            .for_each(|(key, read)| workspace.insert(key, read));
    }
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
    workspace.bytes +=
        value.bytes() + published.iter().map(|(_, message)| message.len()).sum::<usize>();
    let events = workspace.commit_with_pages(store, effects)?;
    workspace.add_key_events(key_events);
    Ok(Evaluated { published, events, ..Evaluated::of(value) }.into_reply())
}

/// The reply that a retry gets. It has no messages, because the first attempt may have sent them.
pub(super) fn for_retries(reply: &Reply) -> Option<Reply> {
    Some(Evaluated { published: Vec::new(), ..Evaluated::in_reply(reply)?.clone() }.into_reply())
}
