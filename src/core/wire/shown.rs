//! What a plain read shows of a key's siblings.

use std::borrow::Cow;

use crate::api::collection::{self, Kind};
use crate::api::{Read, WriteContext};
use crate::redis::merge;

/// The value that a plain read returns, and the context for the reader's next write. `None` if
/// there is no value.
pub(super) fn plain(read: &Read) -> Option<(Cow<'_, [u8]>, WriteContext)> {
    let winner = read.siblings.first()?;
    if Kind::of(winner) != Kind::String {
        return Some((collection::shown(winner).to_vec().into(), WriteContext::Shown(winner.dot)));
    }
    Some(match merge::siblings(&read.siblings, read.merge) {
        Some(value) => (Vec::from(value).into(), WriteContext::Token(read.context.clone())),
        None => ((&*winner.payload).into(), WriteContext::Shown(winner.dot)),
    })
}
