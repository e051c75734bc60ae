//! What search reads of a paged collection.
//!
//! An excerpt is the head, a byte that says whether the text is cut, and the beginning of the text.
//! It is never stored. It decodes as a head, so nothing can take it for a shorter collection.

use std::array;

use bytes::Bytes;

use super::{Head, Miss, PageSource, Paged};
use crate::api::collection::{Kind, searchable_hash, searchable_of};
use crate::limits::{INDEXED_BYTES_MAX, INDEXED_PAGES_BYTES_MAX};

impl Paged {
    /// The excerpt of a stored collection that has pages.
    pub(crate) fn excerpt(&mut self, source: &mut PageSource<'_>) -> Result<Bytes, Miss> {
        let (tree, mut text, mut is_cut) = (self.element_tree(), Bytes::new(), false);
        // Names, ids and binary values take room in the pages, and are not part of the text.
        for bytes in [INDEXED_BYTES_MAX + INDEXED_BYTES_MAX / 4, INDEXED_PAGES_BYTES_MAX] {
            let count = self.rank_after_bytes(source, tree, (0, bytes))?;
            let part = if self.has_stale_names() {
                self.inline_by_score(source, 0..count)
            } else if self.stale_fields() > 0 {
                let pairs = self.range(source, tree, 0..count)?;
                self.inline_fields(source, pairs, false)
            } else {
                self.inline_part(source, array::from_fn(|it| 0..if it == 0 { count } else { 0 }))
            };
            let is_enough;
            (text, is_enough) = beginning(self.kind, &part?);
            is_cut = is_enough || count < self.len(tree);
            if is_enough || count == self.len(tree) {
                break;
            }
        }
        Ok([&self.head.encode(), &[is_cut.into()][..], &text[..]].concat().into())
    }
}

/// The indexed text of an inline collection, and whether further members would add nothing to it.
fn beginning(kind: Kind, payload: &Bytes) -> (Bytes, bool) {
    if kind == Kind::Hash {
        return searchable_hash(payload, INDEXED_BYTES_MAX);
    }
    let all = searchable_of(kind, payload);
    let text = str::from_utf8(&all).expect("the text of a collection is UTF-8");
    (all.slice(..text.floor_char_boundary(INDEXED_BYTES_MAX)), all.len() >= INDEXED_BYTES_MAX)
}

impl Head {
    /// The excerpt of a collection with this head, which begins like an inline one.
    pub(crate) fn with_text_of(&self, kind: Kind, inline: &Bytes) -> Bytes {
        [&self.encode(), &[1][..], &beginning(kind, inline).0].concat().into()
    }

    /// The text in an excerpt that begins with this head. A stored head has none.
    pub(in crate::api::collection) fn text_in(&self, excerpt: &Bytes) -> Bytes {
        excerpt.slice((self.encode().len() + 1).min(excerpt.len())..)
    }

    /// Whether an excerpt that begins with this head lacks some of the text.
    pub(crate) fn is_cut_in(&self, excerpt: &[u8]) -> bool {
        excerpt.get(self.encode().len()) == Some(&1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::collection::encode_members;
    use crate::api::collection::paged::tests::Pages;

    #[test]
    fn an_excerpt_has_the_beginning_of_the_text_however_long_the_names_are() {
        for (fields, name_bytes) in [(3, 4), (1_500, 4), (1_500, 1_000)] {
            let field = |it| (format!("{it:0name_bytes$}").into(), format!("{it:1000}").into());
            let inline = encode_members(Kind::Hash, &(0..fields).map(field).collect());
            let (mut pages, text) = (Pages::default(), beginning(Kind::Hash, &inline).0);
            let head = pages.store(Paged::open(Kind::Hash, inline, 2_048).into_new());
            assert!(searchable_of(Kind::Hash, &head).is_empty());
            let excerpt = Paged::open(Kind::Hash, head, 2_048).excerpt(&mut pages.source());
            let excerpt = excerpt.unwrap();
            assert!(searchable_of(Kind::Hash, &excerpt) == text, "{fields} fields");
            assert_eq!(Head::decode(Kind::Hash, &excerpt).unwrap().is_cut_in(&excerpt), fields > 3);
        }
    }
}
