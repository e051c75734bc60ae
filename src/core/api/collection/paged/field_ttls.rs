//! Reads and changes the TTLs of the fields of a hash (`collection/hash.rs`).
//!
//! These operations change several trees. After an error the collection must not be stored.

use bytes::Bytes;

use super::{Miss, PageSource, Paged, Place};
use crate::api::collection::hash::{
    self, BY_EXPIRY, EXPIRIES, FIELDS, Fields, Summary, key_by_expiry, split_expiry,
};
use crate::api::collection::{Kind, Pair};
use crate::causality::has_expired;

/// The most stale fields that one write deletes from pages. Each may change two pages of its own.
const DELETED_FIELDS_MAX: usize = 256;

impl Paged {
    pub(crate) fn has_field_ttls(&self) -> bool {
        self.kind == Kind::Hash && self.len(EXPIRIES) > 0
    }

    /// Whether it has TTLs, or had some when it was last summarized.
    pub(crate) fn needs_summary(&self) -> bool {
        self.has_field_ttls() || self.head.summary != Summary::default()
    }

    pub(crate) fn stale_fields(&self) -> usize {
        self.head.summary.stale
    }

    /// Whether a field with this expiry time is stale.
    pub(crate) fn is_stale(&self, expiry_ms: u64) -> bool {
        has_expired(expiry_ms, self.head.summary.stale_until_ms)
    }

    /// The expiry time of a field; 0 if it has none.
    pub(crate) fn field_expiry_ms(
        &mut self,
        source: &mut PageSource<'_>,
        name: &[u8],
    ) -> Result<u64, Miss> {
        if !self.has_field_ttls() {
            return Ok(0);
        }
        Ok(self.value(source, EXPIRIES, name)?.map_or(0, |time| split_expiry(&time).0))
    }

    /// Gives a field an expiry time, or none with 0, and returns the old one.
    pub(crate) fn set_field_expiry(
        &mut self,
        source: &mut PageSource<'_>,
        name: &[u8],
        mut expiry_ms: u64,
    ) -> Result<u64, Miss> {
        // An earlier leader's clock was ahead, and the field would be gone at once.
        if self.is_stale(expiry_ms) {
            expiry_ms = self.head.summary.stale_until_ms + 1;
        }
        let old = if expiry_ms == 0 {
            self.remove(source, EXPIRIES, name)?
        } else {
            self.put(source, EXPIRIES, (Place::Key(name), (name, &expiry_ms.to_be_bytes())))?
        };
        let old_ms = old.map_or(0, |time| split_expiry(&time).0);
        if old_ms != 0 {
            self.remove(source, BY_EXPIRY, &key_by_expiry(old_ms, name))?;
        }
        if expiry_ms != 0 {
            let key = key_by_expiry(expiry_ms, name);
            self.put(source, BY_EXPIRY, (Place::Key(&key), (&key, &[])))?;
        }
        Ok(old_ms)
    }

    /// Brings the summary of a hash up to date. It must follow every change of its fields.
    pub(crate) fn summarize(&mut self, source: &mut PageSource<'_>) -> Result<(), Miss> {
        if !self.has_field_ttls() {
            self.head.summary = Summary::default();
            return Ok(());
        }
        let (until_ms, count) = (self.head.summary.stale_until_ms, self.len(BY_EXPIRY));
        let stale = if until_ms == 0 { 0 } else { self.count_expired(source, until_ms)? };
        let ends_with_fields = count == self.len(FIELDS);
        let mut expiry_at = |rank| {
            let pair = self.get(source, BY_EXPIRY, Place::Rank(rank))?;
            Ok(pair.map_or(0, |(key, _)| split_expiry(&key).0))
        };
        let next_ms = expiry_at(stale)?;
        let last_ms = if ends_with_fields { expiry_at(count.saturating_sub(1))? } else { 0 };
        let stale_until_ms = if stale == 0 { 0 } else { until_ms };
        self.head.summary =
            Summary { next_ms, last_ms, stale_until_ms, stale, ..self.head.summary };
        Ok(())
    }

    /// Takes the expiry time of the key of a changed collection, and returns that of its entry.
    pub(crate) fn set_key_expiry(&mut self, key_ms: u64) -> u64 {
        self.head.summary.set_key_expiry(key_ms)
    }

    /// Removes the fields that are due at `unix_ms` or stale. Some may be left stale.
    pub(crate) fn expire_fields(
        &mut self,
        source: &mut PageSource<'_>,
        unix_ms: u64,
    ) -> Result<(), Miss> {
        let until_ms = self.head.summary.stale_until_ms.max(unix_ms);
        let mut count = self.count_expired(source, until_ms)?;
        if self.has_pages {
            // Tests make the pages tiny, and so get stale fields from small hashes.
            count = count.min(DELETED_FIELDS_MAX).min(self.page_bytes);
        }
        let mut result = Ok(());
        for (key, _) in self.range(source, BY_EXPIRY, 0..count)? {
            // It goes on, so that all cold pages are asked for at once.
            for tree in [FIELDS, EXPIRIES] {
                result = result.and(self.remove(source, tree, split_expiry(&key).1).map(drop));
            }
        }
        self.remove_range(source, BY_EXPIRY, 0..count)?;
        self.head.summary.stale_until_ms = until_ms;
        result.and(self.summarize(source))
    }

    /// The inline form of some fields, with their TTLs and without the stale ones. A salvage keeps
    /// a field whose TTL is lost.
    pub(in crate::api::collection) fn inline_fields(
        &mut self,
        source: &mut PageSource<'_>,
        pairs: Vec<Pair>,
        is_salvage: bool,
    ) -> Result<Bytes, Miss> {
        let (mut fields, mut result) = (Fields::new(), Ok(()));
        for (name, value) in pairs {
            match self.field_expiry_ms(source, &name) {
                Ok(expiry_ms) if self.is_stale(expiry_ms) => {}
                Ok(expiry_ms) => drop(fields.insert(name, (value, expiry_ms))),
                Err(Miss::Damaged) if is_salvage => drop(fields.insert(name, (value, 0))),
                Err(miss) => result = result.and(Err(miss)),
            }
        }
        result.map(|()| hash::encode(&fields, self.head.summary.key_ms))
    }

    /// The number of fields that expire by this time, which are the first in [`BY_EXPIRY`].
    fn count_expired(&mut self, source: &mut PageSource<'_>, until_ms: u64) -> Result<usize, Miss> {
        self.rank(source, BY_EXPIRY, &until_ms.saturating_add(1).to_be_bytes())
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::Xoshiro256PlusPlus;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::api::collection::paged::tests::Pages;

    /// A page this small also bounds the fields that one write deletes.
    const PAGE_BYTES: usize = 24;

    #[test]
    fn expired_fields_are_gone_at_once_and_leave_the_pages_in_steps() {
        for seed in 0..20 {
            let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
            let field = |it: u32| (it.to_string().into(), ("v".into(), random.random_range(0..4)));
            let (mut model, mut pages): (Fields, _) =
                ((0..300).map(field).collect(), Pages::default());
            let open = |payload| Paged::open(Kind::Hash, payload, PAGE_BYTES);
            let (mut head, mut stale_steps) =
                (pages.store(open(hash::encode(&model, 0)).into_new()), 0);
            // The clock goes back too, and with 0 only stale fields are deleted.
            for unix_ms in [1, 0, 2, 1, 3].into_iter().chain([0; 10]) {
                let mut hash = open(head);
                hash.expire_fields(&mut pages.source(), unix_ms).unwrap();
                head = pages.store(hash);
                model.retain(|_, (_, expiry_ms)| !has_expired(*expiry_ms, unix_ms));
                let mut hash = open(head.clone());
                assert_eq!(hash.inline(&mut pages.source()), Ok(hash::encode(&model, 0)), "{seed}");
                assert_eq!(hash.head.elements(Kind::Hash), model.len(), "{seed}");
                stale_steps += usize::from(hash.stale_fields() > 0);
            }
            let left = open(head).head;
            assert!(stale_steps > 4, "{seed}");
            assert_eq!(
                (left.lengths, left.summary),
                ([model.len(), 0, 0, 0, 0, 0], Summary::default())
            );
        }
    }
}
