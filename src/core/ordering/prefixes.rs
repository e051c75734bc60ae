//! Finds the keys of a sorted map that are prefixes of a name.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

/// The entries whose keys begin a name, the longest first. Each step shortens the name to what it
/// shares with the nearest key before it, so unrelated keys cost nothing.
pub(crate) fn prefixes_of<'a, K: Borrow<[u8]> + Ord, V>(
    all: &'a BTreeMap<K, V>,
    name: &[u8],
) -> impl Iterator<Item = (&'a K, &'a V)> {
    let mut rest = Some(name);
    std::iter::from_fn(move || {
        loop {
            let name = rest?;
            let (key, value) = all.range::<[u8], _>((Unbounded, Included(name))).next_back()?;
            let prefix: &[u8] = key.borrow();
            let shared = prefix.iter().zip(name).take_while(|(one, other)| one == other).count();
            if shared == prefix.len() {
                rest = shared.checked_sub(1).map(|length| &name[..length]);
                return Some((key, value));
            }
            rest = Some(&name[..shared]);
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_the_prefixes_of_a_name_are_found() {
        let words = ["", "a", "aa", "aab", "ab", "abb", "b", "ba", "bab"];
        for chosen in 0..1_u32 << words.len() {
            let prefixes = (0..).zip(words).filter(|(bit, _)| chosen >> bit & 1 == 1);
            let all: BTreeMap<Vec<u8>, _> =
                prefixes.map(|(bit, word)| (word.into(), bit)).collect();
            for name in words.map(str::as_bytes) {
                let expected = all.iter().rev().filter(|(prefix, _)| name.starts_with(prefix));
                assert!(prefixes_of(&all, name).eq(expected), "{all:?}");
            }
        }
    }
}
