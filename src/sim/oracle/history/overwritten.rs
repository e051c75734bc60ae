//! Values that only a read shows. A slot of the log keeps only the last value of each key, but a
//! read of the same round may come between two of its writes.

use bytes::Bytes;
use peerage_core::causality::Dot;
use peerage_core::hash::Key;

use super::{Fate, History, WriteId};

impl History {
    /// Notes that a later write of its slot has replaced an event. That event may be any of the
    /// writes that were `sent` and are still open, unless they have an event already.
    pub(crate) fn note_overwritten<'a>(
        &mut self,
        key: &Key,
        dot: Dot,
        sent: impl Iterator<Item = (&'a Bytes, WriteId)>,
    ) {
        let is_open = |id: &WriteId| {
            self.writes.get(id).is_some_and(|it| it.fate == Fate::Open && it.dots.is_empty())
        };
        let open = sent.filter(|(_, id)| is_open(id)).map(|(value, id)| (value.clone(), id));
        self.keys.entry(key.clone()).or_default().overwritten.insert(dot, open.collect());
    }

    /// Gives such an event to each value that a read shows and no record has. An event stands for
    /// one value at most, and never for that of a refused write.
    pub(super) fn reveal_overwritten(&mut self, key: &Key, values: &[Bytes]) {
        let Some(facts) = self.keys.get_mut(key) else { return };
        let may_apply =
            |id: &WriteId| self.writes.get(id).is_some_and(|it| it.fate != Fate::Refused);
        for value in values {
            let mut events = facts.overwritten.iter();
            let found = events.find(|(_, writes)| writes.get(value).is_some_and(may_apply));
            if let Some((&dot, _)) = found.filter(|_| !facts.by_value.contains_key(value)) {
                facts.overwritten.remove(&dot);
                facts.by_value.entry(value.clone()).or_default().insert(dot);
            }
        }
    }
}
