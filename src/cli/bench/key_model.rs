//! Model of a key under load: which values a later read may return.
//!
//! A key has one writer, which writes increasing numbers. After a crash, a read may return any
//! number from the last acknowledged one to the last attempted one, except those that were refused.
//! After a write with an unknown outcome, writes to the key pause until it has been read, because
//! that write may still arrive.

use std::collections::BTreeSet;

/// Model of one key, or of the keys of one batch, which are written together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeyModel {
    /// The last number that was acknowledged or read; 0: none.
    acked: u64,
    /// The last number that was sent.
    tried: u64,
    /// Numbers refused since then, which must never be read.
    refused: BTreeSet<u64>,
    /// Whether writes are paused because one has an unknown outcome.
    is_paused: bool,
}

/// Result of checking a read against the model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The value is one that the model allows.
    Kept,
    /// An acknowledged write was lost.
    Lost,
    /// The value was refused, or never written.
    Wrong,
    /// A batch was applied partially: its keys differ.
    Half,
}

impl KeyModel {
    /// The number to write next; `None` while writes are paused.
    pub(crate) fn begin(&mut self) -> Option<u64> {
        if self.is_paused {
            return None;
        }
        self.tried += 1;
        Some(self.tried)
    }

    /// Records that the last write was acknowledged.
    pub(crate) fn on_acked(&mut self) {
        self.acked = self.tried;
        self.refused.clear();
    }

    /// Records that the last write was refused.
    pub(crate) fn on_refused(&mut self) {
        self.refused.insert(self.tried);
    }

    /// Records that the outcome of the last write is unknown.
    pub(crate) fn on_unknown(&mut self) {
        self.is_paused = true;
    }

    /// Checks the number read from each key (0 if absent). That number becomes the new lower bound:
    /// later reads must not go back.
    pub(crate) fn judge(&mut self, found: &[u64]) -> Verdict {
        let first = found.first().copied().unwrap_or(0);
        let verdict = if found.iter().any(|&number| number != first) {
            Verdict::Half
        } else if first < self.acked {
            Verdict::Lost
        } else if first > self.tried || self.refused.contains(&first) {
            Verdict::Wrong
        } else {
            Verdict::Kept
        };
        self.acked = first.max(self.acked);
        self.refused.clear();
        self.is_paused = false;
        verdict
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The model after writes with these outcomes: `a` acknowledged, `r` refused, `u` unknown.
    fn after(outcomes: &str) -> KeyModel {
        let mut fate = KeyModel::default();
        for outcome in outcomes.chars() {
            fate.begin().unwrap();
            match outcome {
                'a' => fate.on_acked(),
                'r' => fate.on_refused(),
                'u' => fate.on_unknown(),
                other => panic!("{other} is no outcome"),
            }
        }
        fate
    }

    fn check(outcomes: &str, found: &[u64], expected: Verdict) {
        assert_eq!(after(outcomes).judge(found), expected, "{outcomes} and then {found:?}");
    }

    #[test]
    fn an_acknowledged_write_must_be_present() {
        check("aa", &[2], Verdict::Kept);
        check("aa", &[1], Verdict::Lost);
        check("aa", &[0], Verdict::Lost);
        check("", &[0], Verdict::Kept);
    }

    #[test]
    fn an_unknown_write_may_be_there_and_a_refused_one_may_not() {
        check("au", &[1], Verdict::Kept);
        check("au", &[2], Verdict::Kept);
        check("ar", &[2], Verdict::Wrong);
        check("arar", &[2], Verdict::Lost);
        check("a", &[2], Verdict::Wrong);
    }

    #[test]
    fn a_batch_is_atomic_whatever_its_outcome() {
        check("au", &[2, 2], Verdict::Kept);
        check("au", &[1, 2], Verdict::Half);
    }

    #[test]
    fn writes_to_a_key_pause_until_a_read_fixes_its_value() {
        let mut fate = after("u");
        assert_eq!(fate.begin(), None);
        assert_eq!(fate.judge(&[1]), Verdict::Kept);
        assert_eq!(fate.clone().judge(&[0]), Verdict::Lost);
        assert_eq!(fate.begin(), Some(2));
    }
}
