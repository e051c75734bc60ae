//! What a plain read shows of a key's siblings.

use std::borrow::Cow;

use bytes::Bytes;

use crate::api::Read;
use crate::api::collection::{self, Kind};
use crate::causality::CausalContext;
use crate::redis::merge;

/// The value that a plain read returns. `None` if there is no value.
#[inline(always)]
pub(super) fn plain(read: &Read) -> Option<Cow<'_, [u8]>> {
    let winner = read.siblings.first()?;
    if Kind::of(winner) != Kind::String {
        return Some(collection::shown(winner).to_vec().into());
    }
    Some(match merge::siblings(&read.siblings, read.merge) {
        Some(value) => Vec::from(value).into(),
        None => (&*winner.payload).into(),
    })
}

/// The token to return with the value of a plain read. It covers only the siblings that this value
/// is made of, and still identifies the state of the whole key for compare-and-set.
pub fn plain_context(read: &Read) -> Bytes {
    if let [winner, _, ..] = read.siblings.as_slice()
        && merge::siblings(&read.siblings, read.merge).is_none()
        && let Some((all, partition)) = CausalContext::with_partition(&read.context)
    {
        return CausalContext::of_one_sibling(all.vector, winner).encode(partition).into();
    }
    read.context.clone()
}
