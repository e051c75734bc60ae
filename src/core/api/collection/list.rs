//! The layout of a list: one tree of elements in their order, with empty keys.

use bytes::Bytes;

use super::{Pair, Tree, Trees, put_quoted};

pub(crate) const ELEMENTS: Tree = Tree(0);

/// The stored form of an element.
pub(crate) fn pair(element: Bytes) -> Pair {
    (Bytes::new(), element)
}

/// The payload of a list of these elements.
pub(crate) fn encode(elements: Vec<Bytes>) -> Bytes {
    let mut trees = Trees::default();
    for (rank, element) in elements.into_iter().enumerate() {
        trees.insert_at(ELEMENTS, rank, pair(element));
    }
    trees.encode()
}

pub(super) fn elements(trees: &Trees) -> impl Iterator<Item = &[u8]> {
    trees.range(ELEMENTS, 0..usize::MAX).map(|(_, element)| &element[..])
}

/// A JSON array of strings.
pub(super) fn shown(trees: &Trees) -> Bytes {
    let mut text = vec![b'['];
    for element in elements(trees) {
        if text.len() > 1 {
            text.push(b',');
        }
        put_quoted(&mut text, element);
    }
    text.push(b']');
    text.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_and_shown_forms_are_fixed() {
        let payload = encode(vec!["b".into(), "".into(), "b".into()]);
        assert_eq!(payload, &b"\x03\x00\x01b\x00\x00\x00\x01b"[..]);
        assert_eq!(shown(&Trees::decode(&payload)), r#"["b","","b"]"#);
    }
}
