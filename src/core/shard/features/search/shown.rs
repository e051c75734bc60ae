//! What search sees of a key: the value that GET shows, and those that follow as it expires.

use bytes::Bytes;

use crate::api::Merge;
use crate::api::collection::paged::Head;
use crate::api::collection::{Kind, searchable};
use crate::api::shown::shown_at;
use crate::causality::{Entry, Object, lasts_until_ms};
use crate::hash::Key;
use crate::redis::merge;
use crate::search::Document;

/// The document of a key whose siblings are merged by `rule`, if it has one. A document index
/// takes only values of one `kind`, as they are stored.
pub(super) fn document(
    key: Key,
    object: &Object,
    rule: Option<Merge>,
    kind: Option<Kind>,
) -> Document {
    let (mut document, mut from_ms) = (Document::new(key, Vec::new()), 0);
    while let Some(entry) = merged(shown_at(object.clone(), from_ms), rule).first() {
        let Some(value) = indexed_value(entry, kind) else { break };
        let head = Head::of(entry);
        document.has_head |= head.is_some();
        document.is_cut |=
            head.is_some_and(|head| kind.is_some() || head.is_cut_in(&entry.payload));
        document.values.push((value, entry.expiry_ms));
        if entry.expiry_ms <= from_ms {
            break;
        }
        from_ms = entry.expiry_ms;
    }
    document
}

/// What an index is given of a value, if it takes that.
pub(super) fn indexed_value(entry: &Entry, kind: Option<Kind>) -> Option<Bytes> {
    match kind {
        None => Some(searchable(entry)),
        Some(kind) if kind != Kind::of(entry) => None,
        Some(_) if Head::of(entry).is_some() => Some(Bytes::new()),
        Some(_) => Some(entry.payload.clone()),
    }
}

/// Live siblings, or the one value that a rule makes of them until the first of them expires.
pub(super) fn merged(mut siblings: Vec<Entry>, rule: Option<Merge>) -> Vec<Entry> {
    if let Some(payload) = merge::siblings(&siblings, rule) {
        let ends = siblings.iter().map(|entry| entry.expiry_ms);
        let expiry_ms = ends.min_by_key(|&at_ms| lasts_until_ms(at_ms)).unwrap_or(0);
        siblings = vec![Entry { expiry_ms, payload, ..siblings.swap_remove(0) }];
    }
    siblings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::{Actor, Dot, NodeTag, Overwrite};
    use crate::time::Hlc;

    /// The values of a key whose siblings have these texts and expiries, the winner last.
    fn values(
        siblings: &[(&'static str, u64, Overwrite)],
        rule: Option<Merge>,
    ) -> Vec<(Bytes, u64)> {
        let entries = (1..).zip(siblings).map(|(seq, &(text, expiry_ms, overwrite))| {
            let dot = Dot { actor: Actor::new(NodeTag(1), 1), seq };
            let mut entry = Entry { expiry_ms, ..Entry::register(dot, Hlc(seq), text.into()) };
            entry.mark_as(overwrite);
            entry
        });
        let object = Object { entries: entries.collect(), ..Object::default() };
        document(Key::plain("k"), &object, rule, None).values
    }

    #[test]
    fn a_loser_is_indexed_only_for_the_time_after_its_winner() {
        let loser = ("7", 0, Overwrite::None);
        assert_eq!(values(&[loser, ("3", 0, Overwrite::None)], None), [("3".into(), 0)]);
        assert_eq!(values(&[loser, ("3", 9, Overwrite::AllValues)], None), [("3".into(), 9)]);
        let both = [loser, ("3", 9, Overwrite::None)];
        assert_eq!(values(&both, None), [("3".into(), 9), ("7".into(), 0)]);
        assert_eq!(values(&both, Some(Merge::Max)), [("7".into(), 9), ("7".into(), 0)]);
    }
}
