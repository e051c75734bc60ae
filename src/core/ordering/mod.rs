//! Sorting, and collecting into B-trees, with little machine code.
//!
//! The standard library compiles a whole sort for each closure that it is given, and for each type
//! of iterator that is collected into a `BTreeMap`. These methods give the same order and share one
//! sort. They are slower for long inputs, so bulk work should use the standard ones.

mod prefixes;
mod small_map;

use std::cmp::Ordering;
use std::collections::BTreeMap;

pub(crate) use prefixes::prefixes_of;
pub(crate) use small_map::SmallMap;

/// The longest slice that is sorted by insertion, without allocating.
const INSERTION_ITEMS_MAX: usize = 20;

#[easy_ext::ext(CollectMap)]
pub impl<K: Ord, V, I: Iterator<Item = (K, V)>> I {
    /// Collects by inserting. If a key repeats, its last value stays.
    fn collect_map(self) -> BTreeMap<K, V> {
        let mut map = BTreeMap::new();
        for (key, value) in self {
            map.insert(key, value);
        }
        map
    }
}

#[easy_ext::ext(OrderBy)]
pub impl<T> [T] {
    /// A stable sort, like `sort_by`.
    fn order_by(&mut self, compare: impl Fn(&T, &T) -> Ordering) {
        sort(self, &compare);
    }

    /// A stable sort, like `sort_by_key`.
    fn order_by_key<K: Ord>(&mut self, key: impl Fn(&T) -> K) {
        sort(self, &|left, right| key(left).cmp(&key(right)));
    }
}

fn sort<T>(items: &mut [T], compare: &dyn Fn(&T, &T) -> Ordering) {
    if items.len() <= INSERTION_ITEMS_MAX {
        for mut index in 1..items.len() {
            while index > 0 && compare(&items[index], &items[index - 1]).is_lt() {
                items.swap(index, index - 1);
                index -= 1;
            }
        }
        return;
    }
    let mut ranks = ranks(items.len(), &|left, right| compare(&items[left], &items[right]));
    for index in 0..items.len() {
        // Each swap puts one item in its final place.
        while ranks[index] != index {
            let rank = ranks[index];
            items.swap(index, rank);
            ranks.swap(index, rank);
        }
    }
}

/// The position of each index after a stable sort.
fn ranks(count: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    let mut sorted: Vec<usize> = (0..count).collect();
    sorted.sort_by(|&left, &right| compare(left, right));
    let mut ranks = vec![0; count];
    for (rank, index) in sorted.into_iter().enumerate() {
        ranks[index] = rank;
    }
    ranks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_results_equal_those_of_the_standard_library() {
        for length in 0..4 * INSERTION_ITEMS_MAX {
            for keys in [1, 3, 17, 101] {
                let pairs = (0..length).map(|index| ((index * index * 31 + length) % keys, index));
                assert_eq!(pairs.clone().collect_map(), pairs.clone().collect());
                let mut sorted: Vec<_> = pairs.collect();
                let mut expected = sorted.clone();
                sorted.order_by_key(|pair| pair.0);
                expected.sort_by_key(|pair| pair.0);
                assert_eq!(sorted, expected);
                sorted.order_by(|left, right| right.0.cmp(&left.0));
                expected.sort_by_key(|pair| std::cmp::Reverse(pair.0));
                assert_eq!(sorted, expected);
            }
        }
    }
}
