//! Keeps an entry from repeating a large value in the replies that it carries (`recent.rs`).
//!
//! The value is cut out of the encoded replies. The `path` of their carrier lists the cuts in
//! postcard encoding, each as an offset into the remaining bytes and the index of the item whose
//! winner goes there.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::causality::Entry;
use crate::shard::protocol::{ReplicaItem, encode};

/// The search for values ends once it has passed this many other bytes.
const SEARCHED_BYTES_MAX: usize = 16 * 1024;

type Cuts = Vec<(usize, usize)>;

/// Cuts the values of `items` that have at least `bytes_min` bytes out of a carrier.
pub(crate) fn cut_values(carrier: &mut Entry, items: &[ReplicaItem], bytes_min: usize) {
    if carrier.payload.len() < bytes_min {
        return;
    }
    let mut by_length: BTreeMap<usize, BTreeMap<&[u8], usize>> = BTreeMap::new();
    for (index, item) in items.iter().enumerate() {
        if let Some(winner) = item.object.winner().filter(|entry| entry.payload.len() >= bytes_min)
        {
            by_length.entry(winner.payload.len()).or_default().insert(&winner.payload, index);
        }
    }
    let (mut rest, mut kept, mut cuts) = (&carrier.payload[..], Vec::new(), Cuts::new());
    while !by_length.is_empty() && !rest.is_empty() && kept.len() < SEARCHED_BYTES_MAX {
        let (mut kept_bytes, mut cut_bytes) = (1, 0);
        // Every value follows its length, however deep in a reply it is.
        if let Ok((value, after)) = postcard::take_from_bytes::<&[u8]>(rest)
            && let Some(values) = by_length.get(&value.len())
        {
            kept_bytes = rest.len() - after.len();
            if let Some(&index) = values.get(value) {
                (kept_bytes, cut_bytes) = (kept_bytes - value.len(), value.len());
                cuts.push((kept.len() + kept_bytes, index));
            }
        }
        kept.extend_from_slice(&rest[..kept_bytes]);
        rest = &rest[kept_bytes + cut_bytes..];
    }
    if !cuts.is_empty() {
        kept.extend_from_slice(rest);
        (carrier.payload, carrier.path) = (kept.into(), encode(&cuts));
    }
}

/// The replies of a carrier with their values. They are a copy, so that the buffer of a large entry
/// is not kept alive. Returns `None` if the cuts do not fit the items.
pub(crate) fn with_values(carrier: &Entry, items: &[ReplicaItem]) -> Option<Bytes> {
    if carrier.path.is_empty() {
        return Some(Bytes::copy_from_slice(&carrier.payload));
    }
    let (mut parts, mut from) = (Vec::<&[u8]>::new(), 0);
    for (offset, index) in postcard::from_bytes::<Cuts>(&carrier.path).ok()? {
        parts.push(carrier.payload.get(from..offset)?);
        parts.push(&items.get(index)?.object.winner()?.payload);
        from = offset;
    }
    parts.push(&carrier.payload[from..]);
    Some(parts.concat().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::{Dot, Object};
    use crate::hash::Key;
    use crate::time::Hlc;

    #[test]
    fn replies_lose_the_values_of_their_entry_and_get_them_back() {
        let entry = |payload| Entry::register(Dot::default(), Hlc(0), payload);
        let [first, second, other] = [1, 2, 3].map(|byte| Bytes::from(vec![byte; 300]));
        let items = [&first, &second].map(|value| {
            let object = Object { entries: vec![entry(value.clone())], ..Object::default() };
            ReplicaItem { key: Key::plain("k"), object, dots: Vec::new(), stamp: None }
        });
        let replies = encode(&(7, encode(&[&second, &other, &first]), &second, "end"));
        let mut carrier = entry(replies.clone());
        cut_values(&mut carrier, &items, 300);
        assert_eq!(carrier.payload.len(), replies.len() - 3 * 300);
        assert_eq!(with_values(&carrier, &items), Some(replies));
        assert_eq!(with_values(&carrier, &items[..1]), None);
    }
}
