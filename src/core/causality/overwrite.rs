//! Overwrites: how the loser of two concurrent writes stays gone when the winner expires.
//!
//! A value with a TTL is an *overwrite* if it is written without a context to a key that shows one
//! winner. The siblings that rank below it are ordered before it, so they expire with it at the
//! latest. Until then a plain loser can be read as a sibling, but one from the log is never shown.
//!
//! The first byte of the entry's `path` marks an overwrite. Only reads and purges look at that
//! byte, so the order of merges cannot matter. A purge of the winner waits for the writes that a
//! majority has. A loser that is on no majority by then counts as a later write.

use bytes::Bytes;

use super::{Entry, Object};
use crate::hash::Key;
use crate::planted::{Bug, planted};

/// The losers that expire with a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Overwrite {
    None,
    /// Only losers that the consensus log has written. Stored values may have this kind, but no
    /// write sets it.
    LogValues,
    AllValues,
}

impl Overwrite {
    /// The losers that expire with a plain write of a key, unless it keeps them.
    pub(crate) fn of_plain_write(key: &Key) -> Self {
        if key.bucket.is_internal() { Self::None } else { Self::AllValues }
    }

    /// The first byte of a `path`.
    pub(super) fn encoded(self) -> &'static [u8] {
        match self {
            Self::LogValues => &[0],
            Self::None => &[1],
            Self::AllValues => &[2],
        }
    }

    /// Whether this kind of overwrite applies to `loser`. The log orders its own values, and of two
    /// copies of one value the one with the later expiry stays.
    pub(super) fn applies(self, winner: &Entry, loser: &Entry) -> bool {
        if loser.dot.actor.is_log() {
            return self != Self::None && !winner.dot.actor.is_log();
        }
        // A copy without its payload keeps only its name.
        let has_same_name = || {
            winner.payload.is_empty() != loser.payload.is_empty()
                && winner.name().is_some_and(|name| loser.name() == Some(name))
        };
        if planted(Bug::LoserOutlivesExpiry) {
            return false;
        }
        self == Self::AllValues && !loser.is_part() && !winner.is_copy_of(loser) && !has_same_name()
    }
}

impl Object {
    pub(crate) fn has_overwrite(&self) -> bool {
        self.entries.iter().any(|entry| entry.overwrite() != Overwrite::None)
    }
}

impl Entry {
    pub(super) fn overwrite(&self) -> Overwrite {
        match self.path.first().filter(|_| !self.is_part()) {
            Some(0) => Overwrite::LogValues,
            Some(2) => Overwrite::AllValues,
            Some(_) | None => Overwrite::None,
        }
    }

    /// Makes this an overwrite, if it has an expiry.
    pub(crate) fn mark_as(&mut self, overwrite: Overwrite) {
        if planted(Bug::LogLoserOutlivesExpiry) {
            return;
        }
        if self.expiry_ms != 0 && overwrite != Overwrite::None {
            let origin = self.origin();
            self.path = Bytes::from_static(overwrite.encoded());
            if let Some(origin) = origin {
                self.set_origin(origin);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::{Actor, Dot, NodeTag};
    use crate::time::Hlc;

    /// A value with a higher rank for a higher node.
    fn value(node: u32, expiry_ms: u64, overwrite: Overwrite) -> Entry {
        let dot = Dot { actor: Actor::new(NodeTag(node), 1), seq: 1 };
        let mut entry = Entry::register(dot, Hlc(1), node.to_string().into());
        (entry.expiry_ms, entry.rid) = (expiry_ms, node.into());
        entry.mark_as(overwrite);
        entry
    }

    /// The expiries of the siblings that a reader is shown, the winner first.
    fn shown(entries: &[Entry], unix_ms: u64) -> Vec<u64> {
        let mut object = Object { entries: entries.to_vec(), ..Object::default() };
        let live = object.live(unix_ms).count();
        object.hide_expired(unix_ms);
        assert_eq!(live, object.entries.len());
        object.siblings().iter().map(|it| it.expiry_ms).collect()
    }

    #[test]
    fn losers_expire_with_an_overwrite_and_later_values_do_not() {
        let values = [(1, 0), (2, 900), (3, 100), (4, 500)];
        let entries = values.map(|(node, at_ms)| value(node, at_ms, Overwrite::AllValues));
        assert_eq!(shown(&entries, 99), [500, 100, 100, 100]);
        assert_eq!(shown(&entries, 100), [500]);
        assert!(shown(&entries, 500).is_empty());
    }

    #[test]
    fn a_plain_loser_outlives_any_other_winner() {
        for overwrite in [Overwrite::None, Overwrite::LogValues] {
            assert_eq!(shown(&[value(1, 0, overwrite), value(2, 100, overwrite)], 100), [0]);
        }
    }

    #[test]
    fn of_two_concurrent_changes_of_expiry_the_longer_stays() {
        let long = value(1, 900, Overwrite::AllValues);
        let mut short = value(2, 100, Overwrite::AllValues);
        (short.rid, short.payload) = (long.rid, long.payload.clone());
        assert_eq!(shown(&[long.clone(), short.clone()], 100), [900]);
        short.leave_out_value();
        assert_eq!(shown(&[long, short], 100), [900]);
    }
}
