//! The keyspace events of the writes that do not go through the log.

use super::convergent::draft::{Draft, Outcome};
use crate::api::collection::Kind;
use crate::api::convergent::Edit;
use crate::api::{ConvergentWrite, Expiry};
use crate::causality::Entry;
use crate::hash::Key;
use crate::redis::notifications::{KeyEvent, whole_value_event};
use crate::shard::calls::Context;
use crate::shard::protocol::{ReplicaItem, Seq};
use crate::shard::replica::partition::stream::Changed;
use crate::shard::replica::{Minted, Write, WriteEffect};

/// What a write of one key is meant to do.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Intent {
    changes_only_expiry: bool,
    keeps_expiry: bool,
}

impl Intent {
    pub(crate) fn of(write: &Write) -> Self {
        Self { changes_only_expiry: write.keeps_value, keeps_expiry: write.expiry == Expiry::Kept }
    }

    /// The events of SET, DEL or EXPIRE. A retry that was already applied has none.
    pub(crate) fn events(self, minted: &Minted, unix_ms: u64) -> Vec<KeyEvent> {
        let WriteEffect::Change(record) = &minted.effect else { return Vec::new() };
        let (key, object) = (&record.key, &record.object);
        let own = object.entries.iter().find(|entry| entry.dot == minted.dot);
        let generic = |name| vec![KeyEvent::generic(key, name)];
        match (own, object.live_winner(unix_ms)) {
            _ if minted.is_repeated => Vec::new(),
            (Some(own), _) if self.changes_only_expiry => {
                generic(if own.expiry_ms == 0 { "persist" } else { "expire" })
            }
            (Some(own), _) => stored(key, own, !self.keeps_expiry),
            // The delete has left a concurrent value, which is the key's value now.
            (None, Some(left)) if !record.removed.is_empty() => stored(key, left, false),
            (None, None) if minted.existed => generic("del"),
            (None, _) => Vec::new(),
        }
    }
}

/// The events of one key of a batch.
pub(crate) fn of_batch_item(item: &ReplicaItem) -> Vec<KeyEvent> {
    let own = item.object.values().find(|entry| item.dots.contains(&entry.dot));
    own.map(|own| stored(&item.key, own, true)).unwrap_or_default()
}

/// The events of a write in a convergent bucket.
pub(crate) fn of_convergent(write: &ConvergentWrite, draft: &Draft) -> Vec<KeyEvent> {
    let steps = write.edit.steps().iter().zip(&draft.outcomes);
    steps
        .filter_map(|(edit, outcome)| Some(of_edit(&write.key, edit, (*outcome)?)))
        .flatten()
        .collect()
}

fn of_edit(key: &Key, edit: &Edit, Outcome { result, is_gone }: Outcome) -> Vec<KeyEvent> {
    let (typed, generic) =
        (|kind, name| KeyEvent::of_kind(key, kind, name), |name| KeyEvent::generic(key, name));
    let mut events = match edit {
        Edit::Insert { kind: Kind::Set, .. } | Edit::Remove { .. } | Edit::Expire(..)
            if result == 0 =>
        {
            Vec::new()
        }
        Edit::Expire(..) | Edit::Set(..) if is_gone => Vec::new(),
        Edit::Delete | Edit::Block(_) | Edit::Read(_) => Vec::new(),
        Edit::Increment(_) => vec![typed(Kind::String, "incrby")],
        Edit::IncrementField(..) => vec![typed(Kind::Hash, "hincrby")],
        Edit::Insert { kind, .. } | Edit::Replace { kind, .. } => {
            vec![typed(*kind, whole_value_event(*kind))]
        }
        Edit::Remove { kind: Kind::Set, .. } => vec![typed(Kind::Set, "srem")],
        Edit::Remove { kind, .. } => vec![typed(*kind, "hdel")],
        Edit::Expire(Expiry::Never, _) => vec![generic("persist")],
        Edit::Expire(..) => vec![generic("expire")],
        Edit::Set(..) if edit.has_ttl() => vec![typed(Kind::String, "set"), generic("expire")],
        Edit::Set(..) => vec![typed(Kind::String, "set")],
    };
    events.extend((is_gone && result != 0).then(|| generic("del")));
    events
}

fn stored(key: &Key, entry: &Entry, sets_expiry: bool) -> Vec<KeyEvent> {
    let kind = crate::api::convergent::entries::kind_of(entry);
    let kind = if entry.is_part() { kind } else { Kind::of(entry) };
    let expire = (sets_expiry && entry.expiry_ms != 0).then(|| KeyEvent::generic(key, "expire"));
    [KeyEvent::of_kind(key, kind, whole_value_event(kind))].into_iter().chain(expire).collect()
}

/// Reports the events of a write that is being acknowledged.
#[inline]
pub(crate) fn announce(cx: &mut Context<'_>, depends_on: Seq, events: Vec<KeyEvent>) {
    if !events.is_empty() {
        cx.partitions.stream.pending.push(Changed::Acknowledged(depends_on, events));
    }
}
