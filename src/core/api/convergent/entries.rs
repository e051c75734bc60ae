//! The entries of a convergent value, and the one value that they show.
//!
//! Each member, each field and each node's share of a counter is an entry with a dot of its own.
//! The ordinary merge of objects therefore keeps an entry unless a write has seen and replaced it,
//! and storage, replication and repair need not know the types.
//!
//! An object is replicated whole, because its context claims every earlier event of its key.
//!
//! | tag | path | payload |
//! | --- | --- | --- |
//! | 0 | | a string from SET; a counter starts from it |
//! | 64 | | a [`Share`] of a counter |
//! | 65 | a member | |
//! | 66 | a field | its value |
//! | 67 | a field | a [`Share`] of the increments of that field |
//! | 68 | | an expiry (`causality/parts.rs`) |
//! | 69 | nothing, or a field | the [`Runs`] that a reset has seen |
//! | 70, 71 | as for 64 and 67 | a share as [`Runs`]; 64 and 67 are only read |
//! | 72, 73 | | a span of a split set or hash (`spans.rs`) |
//! | 74, 75 | | a cut, and a tally |
//!
//! A `Share` is three postcard varints: its total, the actor that it continues, and that actor's
//! total then. Tags 69 to 71 hold a postcard map from actors to runs: the numbers of the first and
//! last dot, the total, and the sum of the runs that it has absorbed. A reset has its own time as
//! its expiry. Tag 68 lists the dots of the strings that it applies to, each as two u64.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::runs::Runs;
use super::spans::{estimate, is_span, is_split};
use crate::api::collection::paged::Head;
use crate::api::collection::{Kind, Pair, encode_members};
use crate::causality::{
    Actor, CUT_TAG, EXPIRY_TAG, Entry, NodeTag, Object, PART_TAG_MIN, RESET_TAG, TALLY_TAG,
};

/// The `path` of the entry that [`merged`] makes. Such an entry is never stored.
const MERGED: &[u8] = b"merged";
/// The longest decimal number that a counter starts from, in bytes. Sums stay far within 128 bits.
const DIGITS_MAX: usize = 30;

/// What an entry of a convergent value is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Part {
    Share = PART_TAG_MIN,
    Member,
    Field,
    FieldShare,
    Expiry = EXPIRY_TAG,
    Reset = RESET_TAG,
    Runs,
    FieldRuns,
    MemberSpan,
    FieldSpan,
    Cut = CUT_TAG,
    Tally = TALLY_TAG,
}

/// The sum of the increments that one node has led. Only that node replaces its share, and after a
/// restart it goes on from the share of its previous actor. So restarts add no entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Share {
    total: i128,
    /// The actor whose share this one continues, and that share's total then. A node that has lost
    /// data may have missed a later total, which this allows to be counted when it turns up.
    predecessor: (Actor, i128),
}

impl Part {
    const ALL: [Self; 12] = [
        Self::Share,
        Self::Member,
        Self::Field,
        Self::FieldShare,
        Self::Expiry,
        Self::Reset,
        Self::Runs,
        Self::FieldRuns,
        Self::MemberSpan,
        Self::FieldSpan,
        Self::Cut,
        Self::Tally,
    ];

    /// `None` for a string.
    pub(crate) fn of(entry: &Entry) -> Option<Self> {
        Self::ALL.get(usize::from(entry.tag.checked_sub(PART_TAG_MIN)?)).copied()
    }

    pub(crate) fn tag(self) -> u8 {
        self as u8
    }

    fn is_share(entry: &Entry) -> bool {
        matches!(
            Self::of(entry),
            Some(Self::Share | Self::FieldShare | Self::Runs | Self::FieldRuns)
        )
    }
}

impl Share {
    /// The share of `actor` after it adds `by`. It replaces `own`, the shares of its node.
    #[cfg(test)]
    pub(crate) fn after(own: &[&Entry], actor: Actor, by: i64) -> Self {
        let earlier = own.iter().filter(|it| it.dot.actor != actor).max_by_key(|it| it.dot);
        let predecessor = match (earlier, own) {
            (Some(earlier), _) => (earlier.dot.actor, Self::of(earlier).total),
            (None, [current, ..]) => Self::of(current).predecessor,
            (None, []) => Self::default().predecessor,
        };
        Self { total: total_of_node(own).wrapping_add(by.into()), predecessor }
    }

    #[cfg(test)]
    pub(crate) fn encode(self) -> Bytes {
        let (actor, inherited) = self.predecessor;
        let encoded = postcard::to_stdvec(&(self.total, actor, inherited));
        encoded.expect("it is encoded into memory").into()
    }

    fn of(entry: &Entry) -> Self {
        let (total, actor, inherited) = postcard::from_bytes(&entry.payload).unwrap_or_default();
        Self { total, predecessor: (actor, inherited) }
    }
}

/// The type of value that an entry belongs to.
pub(crate) fn kind_of(entry: &Entry) -> Kind {
    match Part::of(entry) {
        None
        | Some(Part::Share | Part::Runs | Part::Expiry | Part::Reset | Part::Cut | Part::Tally) => {
            Kind::String
        }
        Some(Part::Member | Part::MemberSpan) => Kind::Set,
        Some(Part::Field | Part::FieldShare | Part::FieldRuns | Part::FieldSpan) => Kind::Hash,
    }
}

/// The type of a key. After concurrent writes of different types, a hash hides a set, and both hide
/// a string. The order is fixed so that no two replicas can each drop what the other keeps.
pub(crate) fn shown_kind(object: &Object) -> Option<Kind> {
    let has = |kind: &Kind| object.values().any(|entry| kind_of(entry) == *kind);
    [Kind::Hash, Kind::Set, Kind::String].into_iter().find(has)
}

/// The entries of one type, by member or field. Each counter is followed by its resets.
pub(crate) fn by_name<'a>(
    entries: impl Iterator<Item = &'a Entry> + Clone,
    kind: Kind,
) -> BTreeMap<&'a [u8], Vec<&'a Entry>> {
    let mut named: BTreeMap<&[u8], Vec<&Entry>> = BTreeMap::new();
    for entry in
        entries.clone().filter(|it| kind_of(it) == kind && !it.is_metadata() && !is_span(it))
    {
        // The path of a string is no name: it may mark an overwrite.
        let name: &[u8] = if entry.is_part() { &entry.path } else { &[] };
        named.entry(name).or_default().push(entry);
    }
    for reset in entries.filter(|entry| entry.tag == RESET_TAG) {
        named.entry(&reset.path).and_modify(|entries| entries.push(reset));
    }
    named
}

/// The members or fields that these entries make, in order and with their values.
pub(crate) fn pairs<'a>(entries: impl Iterator<Item = &'a Entry> + Clone, kind: Kind) -> Vec<Pair> {
    by_name(entries, kind).values().map(|it| (it[0].path.clone(), value(it))).collect()
}

/// The newest string among the entries of a counter or field, plus their shares. `None` if that
/// string is no integer.
pub(crate) fn sum(entries: &[&Entry]) -> Option<i128> {
    let start = newest_string(entries).map_or(Some(0), |entry| integer(&entry.payload))?;
    let mut nodes: BTreeMap<NodeTag, Vec<&Entry>> = BTreeMap::new();
    for entry in of_parts(entries, [Part::Share, Part::FieldShare]) {
        nodes.entry(entry.dot.actor.tag()).or_default().push(entry);
    }
    let resets = Runs::of(of_parts(entries, [Part::Reset]));
    let runs = Runs::of(of_parts(entries, [Part::Runs, Part::FieldRuns])).sum(&resets);
    let totals = nodes.values().map(|shares| total_of_node(shares));
    Some(totals.chain([runs]).fold(start, i128::wrapping_add))
}

pub(crate) fn of_parts<'a, const N: usize>(
    entries: &[&'a Entry],
    parts: [Part; N],
) -> impl Iterator<Item = &'a Entry> {
    entries.iter().copied().filter(move |entry| parts.iter().any(|part| part.tag() == entry.tag))
}

/// The one entry that readers see of a convergent value: an ordinary string, set or hash under the
/// newest dot. A split collection is shown as a head with its estimated size. `None` if the object
/// has only ordinary siblings, or only metadata.
pub(crate) fn merged(object: &Object) -> Option<Entry> {
    let kind = object.has_parts().then(|| shown_kind(object))??;
    let newest = object.values().filter(|it| kind_of(it) == kind).max_by_key(|it| it.rank())?;
    let payload = if is_split(object) {
        Head::of_size(estimate(object, kind).unsigned().map(|it| it.max(1))).encode()
    } else if kind == Kind::String {
        pairs(object.entries.iter(), kind).into_iter().next()?.1
    } else {
        encode_members(kind, &pairs(object.entries.iter(), kind).into_iter().collect())
    };
    let (tag, path, expiry_ms) = (kind.tag(), Bytes::from_static(MERGED), object.joint_expiry_ms());
    Some(Entry { expiry_ms, tag, path, ..Entry::register(newest.dot, newest.hlc, payload) })
}

/// Whether a reader's entry stands for all the entries of a convergent value.
pub(crate) fn is_merged(entry: &Entry) -> bool {
    entry.path == MERGED
}

/// The value of a counter or field. A string that is no integer hides concurrent increments.
fn value(entries: &[&Entry]) -> Bytes {
    let has_shares = entries.iter().any(|entry| Part::is_share(entry));
    match has_shares.then(|| sum(entries)).flatten() {
        Some(sum) => sum.to_string().into(),
        None => newest_string(entries).map(|entry| entry.payload.clone()).unwrap_or_default(),
    }
}

fn newest_string<'a>(entries: &[&'a Entry]) -> Option<&'a Entry> {
    let strings = entries.iter().filter(|entry| !Part::is_share(entry) && !entry.is_reset());
    strings.copied().max_by_key(|entry| entry.rank())
}

/// What the shares of one node add up to. There is more than one only after it has lost data.
fn total_of_node(shares: &[&Entry]) -> i128 {
    let Some(newest) = shares.iter().max_by_key(|entry| entry.dot) else { return 0 };
    let Share { total, predecessor } = Share::of(newest);
    // What another share has gained since the two parted, if that point is known. A wiped node may
    // choose a lower epoch than it had, so either may continue the other.
    let missed = shares.iter().filter(|it| it.dot.actor != newest.dot.actor).filter_map(|entry| {
        let other = Share::of(entry);
        let common = if predecessor.0 == entry.dot.actor || predecessor == other.predecessor {
            Some(predecessor.1)
        } else {
            (other.predecessor.0 == newest.dot.actor).then_some(other.predecessor.1)
        };
        Some(other.total.wrapping_sub(common?))
    });
    missed.fold(total, i128::wrapping_add)
}

/// An integer as Redis writes it. It may exceed 64 bits, as a restored sum can.
fn integer(text: &[u8]) -> Option<i128> {
    let text = str::from_utf8(text).ok().filter(|text| text.len() <= DIGITS_MAX)?;
    text.parse().ok().filter(|number: &i128| number.to_string() == text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::Dot;
    use crate::time::Hlc;

    fn add(seen: &[&Entry], epoch: u32, by: i64) -> Entry {
        let actor = Actor::new(NodeTag(1), epoch);
        Entry::register(Dot { actor, seq: 1 }, Hlc(0), Share::after(seen, actor, by).encode())
    }

    #[test]
    fn the_increments_before_and_after_a_loss_of_data_count_in_either_order_of_epochs() {
        for (before, after) in [(5, 9), (9, 5)] {
            // What the node got back: none, an older one of that actor, an earlier actor's.
            for (kept, start) in
                [(None, 0), (Some(add(&[], before, 1)), 1), (Some(add(&[], 2, 1)), 1)]
            {
                let kept = Vec::from_iter(&kept);
                let both = [&add(&kept, before, 10), &add(&kept, after, 100)];
                assert_eq!(total_of_node(&both), start + 110);
                assert_eq!(total_of_node(&[&add(&both, after, 1_000)]), start + 1_110);
            }
        }
    }
}
