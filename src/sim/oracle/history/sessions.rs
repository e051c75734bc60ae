//! Session oracle, invariant S1: read-your-writes and monotonic reads.

use std::collections::BTreeMap;

use bytes::Bytes;
use peerage_core::causality::Dot;
use peerage_core::hash::{Key, PartitionId};

use super::dots::Dots;
use super::{History, WriteId};
use crate::trace::excuses::Cause;
use crate::trace::reasons::FORGOTTEN_PAST;

const S1: &str = "S1 session reads are monotonic";

/// The events of one key that a client's session has seen.
#[derive(Clone, Debug, Default)]
pub(crate) struct Witnessed {
    /// Events that the session wrote or read.
    seen: Dots,
    /// Events that the session has seen superseded, and when it last did.
    gone: BTreeMap<Dot, u64>,
}

impl Witnessed {
    /// Records an acknowledged write of this client, which produced one of these events.
    pub(crate) fn note_written(&mut self, dots: &Dots) {
        // With several attempts, it is unknown which one was acknowledged.
        if dots.len() == 1 {
            self.seen.extend(dots);
        }
    }
}

impl History {
    /// The key of a write and the events that it produced.
    pub(crate) fn write(&self, id: WriteId) -> Option<(Key, Dots)> {
        self.writes.get(&id).map(|write| (write.key.clone(), write.dots.clone()))
    }

    /// Checks and records a session's read of a key: all siblings if `has_all`, else only the
    /// winner.
    pub(crate) fn witness_read(
        &mut self,
        partition: PartitionId,
        key: &Key,
        values: &[Bytes],
        has_all: bool,
        witnessed: &mut Witnessed,
    ) {
        let Some(facts) = self.keys.get(key) else { return };
        let copies: Vec<&Dots> =
            values.iter().filter_map(|value| facts.by_value.get(value)).collect();
        let shown: Dots = copies.iter().copied().flatten().copied().collect();
        let event = |dot: &Dot| self.events.get(&(partition, *dot));
        // If a value was written more than once, the copy read may not be the superseded one.
        let is_only = |dot: &Dot| {
            let value = event(dot).and_then(|event| event.value.as_ref());
            value.and_then(|value| facts.by_value.get(value)).is_none_or(|dots| dots.len() == 1)
        };
        let who_know = |dot: &Dot| {
            let events = self.known_of(partition, facts).into_iter().map(|(_, event)| event);
            events.filter(|event| event.past.contains(dot)).collect::<Vec<_>>()
        };
        let is_back = |dot: &&Dot| {
            witnessed.gone.contains_key(dot) && is_only(dot) && !who_know(dot).is_empty()
        };
        let is_known = |dot: &Dot| {
            shown.contains(dot)
                || !is_only(dot)
                || shown.iter().filter_map(event).any(|event| event.knew_a_copy(*dot))
                || self.is_deleted(partition, facts, *dot)
                || self.is_forfeit(partition, facts, *dot)
                || self.went_with_retry(partition, facts, *dot, &shown)
        };
        // A write that came after the session last saw the value removed told the session nothing.
        let dispute = |dot: &Dot| {
            let all = facts.dots.iter().filter_map(event);
            let cause = all.filter(|it| it.may_know(*dot)).find_map(|it| it.disputed_by)?;
            let mut events = who_know(dot).into_iter();
            events
                .all(|event| event.disputed_by.is_some() || event.at_us > witnessed.gone[dot])
                .then_some(cause.until(self.now_us))
        };
        let back = shown.iter().filter(is_back);
        let back =
            back.map(|dot| (*dot, "reappeared after the session saw it removed", dispute(dot)));
        let missed = witnessed.seen.iter().filter(|dot| has_all && !is_known(dot));
        let missed = missed.map(|dot| (*dot, "is missing although the session saw it", None));
        let broken: Vec<(Dot, &str, Option<Cause>)> = back.chain(missed).collect();
        let mut gone: Dots = shown
            .iter()
            .filter(|dot| is_only(dot))
            .filter_map(event)
            .flat_map(|event| event.past.difference(&event.hearsay).copied())
            .collect();
        if has_all {
            // A value with a TTL may be expired by one node's clock and live by another's.
            let ends = |dot: &Dot| event(dot).is_some_and(|event| event.expiry_ms != 0);
            gone.extend(witnessed.seen.iter().filter(|dot| !shown.contains(dot) && !ends(dot)));
        }
        witnessed.seen.retain(|dot| !gone.contains(dot));
        witnessed.seen.extend(shown.iter().filter(|dot| is_only(dot)));
        witnessed.gone.extend(gone.into_iter().map(|dot| (dot, self.now_us)));
        for (dot, what, dispute) in broken {
            if !self.excuse(FORGOTTEN_PAST, key, dispute)
                && !self.excuses(partition, key, &[dot].into())
            {
                self.violate_write(
                    S1,
                    key,
                    self.minted_us(partition, dot),
                    format!("{dot} {what}"),
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use peerage_core::causality::Actor;

    use super::*;
    use crate::oracle::history::{Claim, Mint, Seen};

    const HOME: PartitionId = PartitionId(0);

    /// Two values of a key; the second superseded the first.
    fn history() -> (History, Key, [Bytes; 2]) {
        let (mut history, key) = (History::default(), Key::plain("k"));
        let values = ["old", "new"].map(Bytes::from);
        let dots = [1, 2].map(|seq| Dot { actor: Actor(seq), seq });
        for (index, (dot, value)) in dots.into_iter().zip(&values).enumerate() {
            history.begin(WriteId(dot.seq), key.clone(), Claim::Known, false);
            history.minted(Mint {
                place: 0,
                partition: HOME,
                dot,
                key: &key,
                value: Some(value),
                expiry_ms: 0,
                replaced: &dots[..index],
                request: None,
                write: Some(WriteId(dot.seq)),
            });
            history.stored(0, HOME, dot);
        }
        (history, key, values)
    }

    fn found(history: &History) -> Vec<&str> {
        history.violations().iter().map(|violation| violation.text.as_str()).collect()
    }

    /// A coordinator holds the first value when a client that has read the second writes there. The
    /// token covers only the second, so the first stays as a sibling of the third until replicas
    /// sync. A session that reads the third and then both has not gone back in time.
    #[test]
    fn a_value_that_only_a_writer_saw_deleted_may_be_its_sibling() {
        let (mut history, key, [old, _]) = history();
        let dots = [1, 2, 3].map(|seq| Dot { actor: Actor(seq), seq });
        let seen = Seen { surely: [dots[1]].into(), at_most: dots.into(), ..Seen::default() };
        history.begin(WriteId(3), key.clone(), Claim::Seen(seen), false);
        let newest = Bytes::from("newest");
        history.minted(Mint {
            place: 0,
            partition: HOME,
            dot: dots[2],
            key: &key,
            value: Some(&newest),
            expiry_ms: 0,
            replaced: &[],
            request: None,
            write: Some(WriteId(3)),
        });
        let mut witnessed = Witnessed::default();
        for (values, has_all) in [(vec![newest.clone()], false), (vec![newest, old], true)] {
            history.witness_read(HOME, &key, &values, has_all, &mut witnessed);
        }
        assert_eq!(found(&history), [""; 0]);
    }

    #[test]
    fn session_reads_must_be_monotonic() {
        let (mut history, key, [old, new]) = history();
        let mut witnessed = Witnessed::default();
        for value in [&old, &new] {
            history.witness_read(HOME, &key, std::slice::from_ref(value), false, &mut witnessed);
        }
        assert_eq!(found(&history), [""; 0]);
        history.witness_read(HOME, &key, &[old], false, &mut witnessed);
        assert!(
            found(&history)[0].ends_with("after the session saw it removed"),
            "{:?}",
            found(&history)
        );
    }

    /// A node had both values, kept only the newer one after corruption, and replicated it. The
    /// nodes that knew that it superseded the older one were unreachable (random seed 6 with
    /// hints).
    #[test]
    fn a_value_revived_by_a_corrupt_replica_is_excused_and_counted() {
        let (mut history, key, [old, new]) = history();
        let mut witnessed = Witnessed::default();
        history.stored(1, HOME, Dot { actor: Actor(2), seq: 2 });
        history.witness_read(HOME, &key, std::slice::from_ref(&new), true, &mut witnessed);
        history.forgot(1);
        history.witness_read(HOME, &key, &[new, old], true, &mut witnessed);
        assert_eq!((found(&history), history.excused()), (vec![""; 0], 1));
    }

    /// The excuse covers only the value that came back, not other violations in the same read.
    #[test]
    fn an_excused_value_does_not_excuse_other_missed_writes() {
        let (mut history, key, [old, new]) = history();
        let mut witnessed = Witnessed::default();
        history.stored(1, HOME, Dot { actor: Actor(2), seq: 2 });
        history.witness_read(HOME, &key, &[new], true, &mut witnessed);
        history.forgot(1);
        history.witness_read(HOME, &key, &[old], true, &mut witnessed);
        assert!(
            found(&history)[0].ends_with("is missing although the session saw it"),
            "{:?}",
            found(&history)
        );
    }

    #[test]
    fn a_session_sees_its_own_writes() {
        let (mut history, key, [old, new]) = history();
        let mut witnessed = Witnessed::default();
        let (of, dots) = history.write(WriteId(2)).unwrap();
        assert_eq!(of, key);
        witnessed.note_written(&dots);
        history.witness_read(HOME, &key, &[new], true, &mut witnessed);
        assert_eq!(found(&history), [""; 0]);
        witnessed = Witnessed::default();
        witnessed.note_written(&dots);
        history.witness_read(HOME, &key, &[old], true, &mut witnessed);
        assert!(
            found(&history)[0].ends_with("is missing although the session saw it"),
            "{:?}",
            found(&history)
        );
    }
}
