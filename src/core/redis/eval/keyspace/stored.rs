//! The value of a key during a transaction, and what the transaction does to it.

use std::borrow::Borrow;

use bytes::Bytes;

use crate::api::Merge;
use crate::api::collection::paged::{Head, Miss, Paged};
use crate::api::collection::{self, Kind, hash};
use crate::causality::Entry;
use crate::hash::Key;
use crate::planted::{Bug, planted};
use crate::redis::eval::Environment;
use crate::redis::merge;

#[derive(Clone, Debug)]
pub(crate) struct Stored {
    pub(in crate::redis::eval) data: Data,
    /// That of the key, even if the fields of a hash all expire before it.
    pub(in crate::redis::eval) expiry_ms: u64,
}

#[derive(Clone, Debug)]
pub(in crate::redis::eval) enum Data {
    /// A string, a document, or a collection that no command has looked into.
    Payload(Kind, Bytes),
    Open(Box<Paged>),
}

/// What a transaction does to one key. An `expiry_ms` is that of the entry, and 0 means none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    Delete {
        /// Whether the transaction had stored a value, so that even an absent key has changed.
        was_set: bool,
    },
    Store {
        kind: Kind,
        payload: Bytes,
        expiry_ms: u64,
        /// Whether only the expiry has changed.
        keeps_value: bool,
    },
    /// Stores a collection that has changed, and needs pages.
    StoreInPages { collection: Box<Paged>, expiry_ms: u64 },
}

impl Effect {
    pub(crate) const DELETE: Self = Self::Delete { was_set: false };
}

impl Stored {
    /// The value of an entry that expires at `entry_ms`.
    pub(crate) fn new(kind: Kind, payload: Bytes, entry_ms: u64) -> Self {
        let expiry_ms = hash::key_expiry_ms(kind, &payload, entry_ms);
        Self { data: Data::Payload(kind, payload), expiry_ms }
    }

    /// What a plain read shows of a key with these siblings, of which the first is the winner.
    pub(crate) fn of(siblings: &[impl Borrow<Entry>], rule: Option<Merge>) -> Option<Self> {
        let winner = siblings.first()?.borrow();
        let payload = merge::siblings(siblings, rule).unwrap_or_else(|| winner.payload.clone());
        Some(Self::new(Kind::of(winner), payload, winner.expiry_ms))
    }

    pub(in crate::redis::eval) fn kind(&self) -> Kind {
        match &self.data {
            Data::Payload(kind, _) => *kind,
            Data::Open(collection) => collection.kind(),
        }
    }

    pub(in crate::redis::eval) fn has_pages(&self) -> bool {
        match &self.data {
            Data::Payload(kind, payload) => Head::decode(*kind, payload).is_some(),
            Data::Open(collection) => collection.head().is_some(),
        }
    }

    /// Its size, with all its pages.
    pub(in crate::redis::eval) fn bytes(&self) -> usize {
        match &self.data {
            Data::Payload(kind, payload) => collection::bytes(*kind, payload),
            Data::Open(collection) => collection.bytes(),
        }
    }

    /// About the bytes that storing it writes.
    pub(in crate::redis::eval) fn written_bytes(&self) -> usize {
        match &self.data {
            Data::Payload(_, payload) => payload.len(),
            Data::Open(collection) => collection.written_bytes(),
        }
    }

    /// The effect that stores it under a key. The fields of an unfinished upload do not expire.
    pub(in crate::redis::eval) fn into_effect(
        self,
        key: &Key,
        environment: &Environment,
        keeps_value: bool,
    ) -> Effect {
        let (kind, mut expiry_ms) = (self.kind(), self.expiry_ms);
        let fields_expire = !key.bucket.is_internal();
        let payload = match self.data {
            Data::Payload(_, payload) => payload,
            Data::Open(ref collection) if let Some(same) = collection.unchanged() => same.clone(),
            Data::Open(mut collection)
                if environment.page_bytes.is_some()
                    && collection.needs_pages(environment.value_bytes_max) =>
            {
                if planted(Bug::PagedWriteDropsTtl) {
                    return Effect::StoreInPages { collection, expiry_ms: 0 };
                }
                if fields_expire {
                    expiry_ms = collection.set_key_expiry(expiry_ms);
                }
                return Effect::StoreInPages { collection, expiry_ms };
            }
            Data::Open(mut collection) => collection
                .inline(&mut |_| Err(Miss::Cold))
                .expect("a collection without stored pages is in memory"),
        };
        let mut changed = None;
        if fields_expire {
            (changed, expiry_ms) = hash::with_key_expiry(kind, &payload, expiry_ms);
        }
        let keeps_value = keeps_value && changed.is_none();
        Effect::Store { kind, payload: changed.unwrap_or(payload), expiry_ms, keeps_value }
    }
}
