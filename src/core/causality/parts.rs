//! The expiry of a convergent value. The value expires as a whole, whatever the expiry times of its
//! individual entries.
//!
//! Some parts are *metadata* rather than data: the expiry that an EXPIRE has set, the record of
//! what a reset has seen, and the tally of a split collection. A key that has nothing else is
//! absent. `api/convergent/` has the other parts.
//!
//! A write to an expired key first deletes the old value. An increment or add that outlives a `DEL`
//! keeps the key's former TTL.
//!
//! If one side of a network partition extends the TTL of a key that expires on the other side, the
//! key is back once the network heals. But if the other side has written to the key since the
//! expiry, the contents that had expired there stay deleted.
//!
//! So an expired key is purged only once the replica has caught up with a majority of every site. A
//! write that has reached no site's majority by then, for example at level `one`, comes too late. A
//! late extension is lost with the key, and a late increment can bring back its node's earlier
//! ones.

use bytes::Bytes;

use super::renewal::encode_dot;
use super::{Dot, Entry, Object, PART_TAG_MIN, lasts_until_ms};

pub(crate) const EXPIRY_TAG: u8 = PART_TAG_MIN + 4;
pub(crate) const RESET_TAG: u8 = PART_TAG_MIN + 5;
pub(crate) const CUT_TAG: u8 = PART_TAG_MIN + 10;
pub(crate) const TALLY_TAG: u8 = PART_TAG_MIN + 11;

impl Entry {
    pub(crate) fn is_metadata(&self) -> bool {
        matches!(self.tag, EXPIRY_TAG | RESET_TAG | CUT_TAG | TALLY_TAG)
    }

    /// Whether this entry records what the removal of a counter or of a split collection has seen.
    pub(crate) fn is_reset(&self) -> bool {
        matches!(self.tag, RESET_TAG | CUT_TAG)
    }

    /// Whether this expiry was set on a key that held the string with this dot.
    fn has_seen(&self, string: Dot) -> bool {
        self.payload.as_chunks().0.contains(&encode_dot(string))
    }
}

impl Object {
    /// The entries without the metadata.
    pub(crate) fn values(&self) -> impl Iterator<Item = &Entry> + Clone {
        self.entries.iter().filter(|entry| !entry.is_metadata())
    }

    pub(crate) fn has_value(&self) -> bool {
        self.values().next().is_some()
    }

    pub(crate) fn has_only_metadata(&self) -> bool {
        !self.entries.is_empty() && !self.has_value()
    }

    /// The payload of a new expiry: the dots of the strings that it applies to.
    pub(crate) fn expiry_payload(&self) -> Bytes {
        self.strings().flat_map(|entry| encode_dot(entry.dot)).collect()
    }

    /// When a convergent value expires; 0 means never. Of concurrent expiries the latest wins.
    ///
    /// A string keeps the expiry of its SET until an EXPIRE has seen it. Any other part carries the
    /// expiry that its key had when the part was written. That expiry applies if a delete has
    /// removed the other entries.
    pub(crate) fn joint_expiry_ms(&self) -> u64 {
        let expiries = || self.entries.iter().filter(|entry| entry.tag == EXPIRY_TAG);
        let is_loser = |string: &Entry| self.strings().any(|other| other.outlasts(string));
        let of_strings = self.strings().filter(|string| !is_loser(string)).map(|string| {
            latest(expiries().filter(|expiry| expiry.has_seen(string.dot))).unwrap_or(string)
        });
        let decisive = latest(of_strings).or_else(|| latest(expiries()));
        decisive.or_else(|| latest(self.values())).map_or(0, |entry| entry.expiry_ms)
    }

    /// The times at which this object's values expire, whether or not the object is convergent.
    pub(crate) fn expiries(&self) -> impl Iterator<Item = u64> {
        let has_parts = self.has_parts();
        let joint = (has_parts && self.has_value()).then(|| self.joint_expiry_ms());
        let single =
            self.entries.iter().take_while(move |_| !has_parts).map(|entry| entry.expiry_ms);
        single.chain(joint).filter(|&at_ms| at_ms != 0)
    }

    fn strings(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| !entry.is_part())
    }
}

fn latest<'a>(entries: impl Iterator<Item = &'a Entry>) -> Option<&'a Entry> {
    entries.max_by_key(|entry| lasts_until_ms(entry.expiry_ms))
}
