//! A command's access to the fields of a hash. It keeps their TTLs in step, and hides stale fields.

use bytes::Bytes;

use crate::api::Fault;
use crate::api::collection::Pair;
use crate::api::collection::hash::{BY_EXPIRY, FIELDS, split_expiry};
use crate::api::collection::paged::Paged;
use crate::redis::eval::cursor::{CHANGE_STEPS, Cursor, SEEK_STEPS};

/// A field that exists.
pub(super) struct Field {
    pub(super) value: Bytes,
    /// 0 means none.
    pub(super) expiry_ms: u64,
}

impl Cursor<'_> {
    /// The number of fields. With TTLs that reads a page, so that only the leader can answer: a
    /// head may count fields that are due.
    pub(super) fn field_count(&mut self) -> Result<usize, Fault> {
        if self.trees.has_field_ttls() {
            self.at(BY_EXPIRY, 0)?;
        }
        Ok(self.len(FIELDS).saturating_sub(self.trees.stale_fields()))
    }

    pub(super) fn field(&mut self, name: &[u8]) -> Result<Option<Field>, Fault> {
        let Some(value) = self.get(FIELDS, name)? else { return Ok(None) };
        let expiry_ms = self.field_expiry_ms(name)?;
        Ok((!self.trees.is_stale(expiry_ms)).then_some(Field { value, expiry_ms }))
    }

    /// All fields with their values.
    pub(super) fn fields(&mut self) -> Result<Vec<Pair>, Fault> {
        let mut pairs = self.all(FIELDS)?;
        if self.trees.stale_fields() > 0 {
            let stale = self.stale_names()?;
            pairs.retain(|(name, _)| stale.binary_search(name).is_err());
        }
        Ok(pairs)
    }

    /// The names of the stale fields, in ascending order.
    pub(in crate::redis::eval) fn stale_names(&mut self) -> Result<Vec<Bytes>, Fault> {
        let keys = self.range(BY_EXPIRY, 0..self.trees.stale_fields())?.into_iter();
        let mut names: Vec<_> = keys.map(|(key, _)| key.slice_ref(split_expiry(&key).1)).collect();
        names.sort_unstable();
        Ok(names)
    }

    pub(in crate::redis::eval) fn is_stale_field(&mut self, name: &[u8]) -> Result<bool, Fault> {
        if self.trees.stale_fields() == 0 {
            return Ok(false);
        }
        let expiry_ms = self.field_expiry_ms(name)?;
        Ok(self.trees.is_stale(expiry_ms))
    }

    /// The expiry time that a field has if a write keeps its TTL.
    pub(super) fn kept_expiry_ms(&mut self, name: &[u8]) -> Result<u64, Fault> {
        let expiry_ms = self.field_expiry_ms(name)?;
        Ok(if self.trees.is_stale(expiry_ms) { 0 } else { expiry_ms })
    }

    /// Writes a field with an expiry time, or none with 0. Returns whether the field is new.
    pub(in crate::redis::eval) fn set_field(
        &mut self,
        name: &[u8],
        value: &[u8],
        expiry_ms: u64,
    ) -> Result<bool, Fault> {
        let is_absent = self.insert(FIELDS, name, value)?.is_none();
        let old_ms = self.set_field_expiry(name, expiry_ms)?;
        Ok(is_absent || self.trees.is_stale(old_ms))
    }

    /// Deletes a field, and returns its value.
    pub(super) fn remove_field(&mut self, name: &[u8]) -> Result<Option<Bytes>, Fault> {
        if self.is_stale_field(name)? {
            return Ok(None);
        }
        let old = self.remove(FIELDS, name)?;
        if old.is_some() {
            self.set_field_expiry(name, 0)?;
        }
        Ok(old)
    }

    /// Gives a field that exists an expiry time, or none with 0. Returns the old one.
    pub(super) fn set_field_expiry(&mut self, name: &[u8], expiry_ms: u64) -> Result<u64, Fault> {
        if expiry_ms == 0 && !self.trees.has_field_ttls() {
            return Ok(0);
        }
        self.is_changed = true;
        self.run((3 * CHANGE_STEPS, 4 * name.len()), |hash, source| {
            hash.set_field_expiry(source, name, expiry_ms)
        })
    }

    /// Removes the fields that are due at `unix_ms`, and some stale ones.
    pub(super) fn expire_fields(&mut self, unix_ms: u64) -> Result<(), Fault> {
        let before = self.len(FIELDS);
        self.is_changed = true;
        self.run((SEEK_STEPS, 0), |hash, source| hash.expire_fields(source, unix_ms))?;
        self.meter.spend(2 * CHANGE_STEPS * before.saturating_sub(self.len(FIELDS)) as u64)
    }

    /// Ends the work of a command on a collection of any type.
    #[inline]
    pub(in crate::redis::eval) fn summarize(&mut self) -> Result<(), Fault> {
        if !self.is_changed || !self.trees.needs_summary() {
            return Ok(());
        }
        self.run((2 * SEEK_STEPS, 0), Paged::summarize)
    }

    fn field_expiry_ms(&mut self, name: &[u8]) -> Result<u64, Fault> {
        if !self.trees.has_field_ttls() {
            return Ok(0);
        }
        self.run((SEEK_STEPS, name.len()), |hash, source| hash.field_expiry_ms(source, name))
    }
}
