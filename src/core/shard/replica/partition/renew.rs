//! Turns a change of expiry into a write of the same value (`causality/renewal.rs`).
//!
//! The rule: a renewal replaces no sibling that is newer than its value. Such a sibling has expired
//! here, but another leader may have extended it, and the two renewals must not remove each other.

use super::{Seen, Write};
use crate::api::Expiry;
use crate::causality::{Entry, Object, has_expired};
use crate::planted::{Bug, planted};

impl Write {
    /// Makes this write give `renewed`, the live winner of `stored`, its expiry.
    pub(crate) fn renew(&mut self, stored: &Object, renewed: &Entry, unix_ms: u64) {
        let expiry_ms = self.expiry.at_leader(unix_ms, Some(renewed));
        self.expiry = if expiry_ms == 0 { Expiry::Never } else { Expiry::At(expiry_ms) };
        (self.value, self.keeps_value) = (Some(renewed.payload.clone()), true);
        (self.hlc, self.rid) = (renewed.hlc, stored.renewed_fingerprint(renewed));
        self.origin = Some(renewed.origin().unwrap_or(renewed.dot));
        if planted(Bug::RenewalRevives) {
            self.origin = None;
        }
        let is_replaced = |entry: &&Entry| {
            entry.fingerprint() == renewed.fingerprint() && entry.payload == renewed.payload
                || !self.keeps_losers && entry.hlc <= renewed.hlc
        };
        let replaced = stored.entries.iter().filter(is_replaced).map(|entry| entry.dot);
        let spares_some = self.keeps_losers || replaced.clone().count() < stored.entries.len();
        // An expiry in the past deletes the whole key.
        if spares_some && !has_expired(expiry_ms, unix_ms) {
            self.seen = Seen::These(replaced.collect());
        }
    }
}
