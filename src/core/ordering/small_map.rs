//! An ordered map that holds a single entry without allocating, because most requests have one key.

use std::collections::BTreeMap;
use std::collections::btree_map::Keys;
use std::ops::Index;

/// The methods are those of `BTreeMap`.
#[derive(Clone, Debug)]
pub(crate) enum SmallMap<K, V> {
    Inline(Option<(K, V)>),
    Tree(BTreeMap<K, V>),
}

/// An iterator over either form.
#[derive(Clone)]
pub(crate) enum Entries<T, I> {
    Inline(Option<T>),
    Tree(I),
}

impl<K: Ord, V> SmallMap<K, V> {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Inline(only) => usize::from(only.is_some()),
            Self::Tree(tree) => tree.len(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        match self {
            Self::Inline(only) => only.as_ref().filter(|it| it.0 == *key).map(|it| &it.1),
            Self::Tree(tree) => tree.get(key),
        }
    }

    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        match self {
            Self::Inline(only) => only.as_mut().filter(|it| it.0 == *key).map(|it| &mut it.1),
            Self::Tree(tree) => tree.get_mut(key),
        }
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        match self {
            Self::Inline(only) => match only.take_if(|it| it.0 != key) {
                None => *only = Some((key, value)),
                Some(first) => {
                    let mut tree = BTreeMap::new();
                    tree.extend([first, (key, value)]);
                    *self = Self::Tree(tree);
                }
            },
            Self::Tree(tree) => drop(tree.insert(key, value)),
        }
    }

    /// Like `entry(key).or_insert_with(value)`.
    #[inline]
    pub(crate) fn get_or_insert_with(&mut self, key: K, value: impl FnOnce() -> V) -> &mut V {
        if let Self::Inline(only) = self
            && let Some(first) = only.take_if(|it| it.0 != key)
        {
            let mut tree = BTreeMap::new();
            tree.extend([first]);
            *self = Self::Tree(tree);
        }
        match self {
            Self::Inline(only) => &mut only.get_or_insert_with(|| (key, value())).1,
            Self::Tree(tree) => tree.entry(key).or_insert_with(value),
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &V)> + Clone {
        match self {
            Self::Inline(only) => Entries::Inline(only.as_ref().map(|it| (&it.0, &it.1))),
            Self::Tree(tree) => Entries::Tree(tree.iter()),
        }
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&K, &mut V)> {
        match self {
            Self::Inline(only) => Entries::Inline(only.as_mut().map(|it| (&it.0, &mut it.1))),
            Self::Tree(tree) => Entries::Tree(tree.iter_mut()),
        }
    }

    /// The entries from this key on.
    pub(crate) fn iter_from<'a>(
        &'a self,
        first: &K,
    ) -> impl Iterator<Item = (&'a K, &'a V)> + use<'a, K, V> {
        match self {
            Self::Inline(_) => Entries::Inline(self.iter().find(|it| it.0 >= first)),
            Self::Tree(tree) => Entries::Tree(tree.range(first..)),
        }
    }

    pub(crate) fn keys(&self) -> Entries<&K, Keys<'_, K, V>> {
        match self {
            Self::Inline(only) => Entries::Inline(only.as_ref().map(|it| &it.0)),
            Self::Tree(tree) => Entries::Tree(tree.keys()),
        }
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &V> + Clone {
        self.iter().map(|(_, value)| value)
    }

    pub(crate) fn into_entries(self) -> impl Iterator<Item = (K, V)> {
        match self {
            Self::Inline(only) => Entries::Inline(only),
            Self::Tree(tree) => Entries::Tree(tree.into_iter()),
        }
    }
}

impl<K, V> Default for SmallMap<K, V> {
    fn default() -> Self {
        Self::Inline(None)
    }
}

impl<K: Ord, V> Index<&K> for SmallMap<K, V> {
    type Output = V;

    fn index(&self, key: &K) -> &V {
        self.get(key).expect("the key is in the map")
    }
}

impl<T, I: Iterator<Item = T>> Iterator for Entries<T, I> {
    type Item = T;

    #[inline]
    fn next(&mut self) -> Option<T> {
        match self {
            Self::Inline(only) => only.take(),
            Self::Tree(entries) => entries.next(),
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        match self {
            Self::Inline(only) => only.iter().size_hint(),
            Self::Tree(entries) => entries.size_hint(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_inserted_only_for_a_new_key() {
        let mut map = SmallMap::default();
        let found = [(2, 0), (2, 1), (1, 2), (2, 3), (1, 4)]
            .map(|(key, value)| *map.get_or_insert_with(key, || value));
        assert_eq!(found, [0, 0, 2, 0, 2]);
    }

    #[test]
    fn it_agrees_with_a_tree_in_both_forms() {
        let (mut map, mut tree) = (SmallMap::default(), BTreeMap::new());
        for (value, key) in [2, 2, 1, 3, 1].into_iter().enumerate() {
            map.insert(key, value);
            tree.insert(key, value);
            for key in 0..5 {
                assert_eq!(map.get(&key), tree.get(&key));
                assert!(map.iter_from(&key).eq(tree.range(key..)));
            }
            assert!(map.len() == tree.len() && map.clone().into_entries().eq(tree.clone()));
        }
    }
}
