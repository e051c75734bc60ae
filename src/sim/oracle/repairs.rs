//! Invariant C3: the content check repairs only the copy that `checks/contents.rs` has changed.

use peerage_core::hash::Key;

use super::GroundTruth;
use crate::scenario::Place;

/// Judges a repair (C3).
pub(crate) fn on_repair(truth: &mut GroundTruth, place: Place, key: &Key) {
    if truth.tampered.take_if(|(at, tampered)| *at == place && tampered == key).is_none() {
        let text = format!("n{} had the same events as the others, but other data", place + 1);
        truth.history.violate("C3 only an injected fault needs a content repair", key, text);
    }
}
