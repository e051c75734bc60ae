//! Collections that charge their memory to a [`Meter`]. Use them for every table that a client, a
//! peer or time can grow.
//!
//! They can be read like the standard collections. Each method that adds an element takes the
//! meter, and an element must say what it owns on the heap, so neither can be forgotten.

use std::borrow::Borrow;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Deref;

use bytes::Bytes;

use super::account::{Charge, Meter};
use crate::api::RequestId;
use crate::hash::Token;
use crate::time::Mono;

/// The elements of a node of a `BTreeMap`.
const NODE_ELEMENTS: usize = 11;
/// The elements for which a queue always keeps room.
const QUEUE_ELEMENTS_MIN: usize = 4;

/// An element of a charged collection.
pub(crate) trait HeapBytes {
    /// The bytes that it owns on the heap. They must not change while it is in a collection.
    fn heap_bytes(&self) -> usize;
}

#[derive(Debug)]
pub(crate) struct ChargedQueue<T> {
    elements: VecDeque<T>,
    charge: Charge,
}

#[derive(Debug)]
pub(crate) struct ChargedMap<K, V> {
    entries: BTreeMap<K, V>,
    charge: Charge,
}

/// The bytes that an element of this type takes in a B-tree, whose nodes are partly empty.
pub(crate) const fn tree_bytes<T>() -> usize {
    size_of::<T>() * 7 / 4 + 4
}

impl<T: HeapBytes> ChargedQueue<T> {
    #[inline]
    pub(crate) fn push_back(&mut self, meter: &Meter, element: T) {
        let capacity = self.elements.capacity();
        if self.elements.len() == capacity {
            self.elements.reserve_exact((capacity / 2).max(QUEUE_ELEMENTS_MIN));
        }
        let added = (self.elements.capacity() - capacity) * size_of::<T>();
        self.charge.add(meter, added + element.heap_bytes());
        self.elements.push_back(element);
    }

    #[inline]
    pub(crate) fn pop_front(&mut self) -> Option<T> {
        self.pop_front_if(|_| true)
    }

    #[inline]
    pub(crate) fn pop_front_if(&mut self, is_due: impl FnOnce(&T) -> bool) -> Option<T> {
        let element = self.elements.pop_front_if(|element| is_due(element))?;
        self.charge.release(element.heap_bytes());
        self.shrink();
        Some(element)
    }

    /// `keeps` must not change the heap bytes of an element.
    pub(crate) fn retain_mut(&mut self, mut keeps: impl FnMut(&mut T) -> bool) {
        let mut freed = 0;
        self.elements.retain_mut(|element| {
            let is_kept = keeps(element);
            if !is_kept {
                freed += element.heap_bytes();
            }
            is_kept
        });
        self.charge.release(freed);
        self.shrink();
    }

    /// Frees the room of a queue that is three quarters empty.
    #[inline]
    fn shrink(&mut self) {
        let capacity = self.elements.capacity();
        if capacity > 4 * self.elements.len().max(QUEUE_ELEMENTS_MIN) {
            self.elements.shrink_to((2 * self.elements.len()).max(QUEUE_ELEMENTS_MIN));
            self.charge.release((capacity - self.elements.capacity()) * size_of::<T>());
        }
    }
}

impl<K: Ord + HeapBytes, V: HeapBytes> ChargedMap<K, V> {
    /// The first entry allocates a whole node.
    const ROOT_BYTES: usize = NODE_ELEMENTS * size_of::<(K, V)>();

    /// Adds an entry unless its key is there. Returns whether it did.
    #[inline]
    pub(crate) fn insert_new(&mut self, meter: &Meter, key: K, value: V) -> bool {
        let root_bytes = if self.entries.is_empty() { Self::ROOT_BYTES } else { 0 };
        let Entry::Vacant(vacant) = self.entries.entry(key) else { return false };
        self.charge.add(meter, root_bytes + Self::entry_bytes(vacant.key(), &value));
        vacant.insert(value);
        true
    }

    /// Adds an entry, in place of any with the same key.
    pub(crate) fn insert(&mut self, meter: &Meter, key: K, value: V) {
        self.remove(&key);
        self.insert_new(meter, key, value);
    }

    #[inline]
    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let (key, value) = self.entries.remove_entry(key)?;
        self.charge.release(Self::entry_bytes(&key, &value));
        if self.entries.is_empty() {
            *self = Self::default();
        }
        Some(value)
    }

    fn entry_bytes(key: &K, value: &V) -> usize {
        tree_bytes::<(K, V)>() + key.heap_bytes() + value.heap_bytes()
    }
}

impl<T> Default for ChargedQueue<T> {
    fn default() -> Self {
        Self { elements: VecDeque::new(), charge: Charge::default() }
    }
}

impl<K, V> Default for ChargedMap<K, V> {
    fn default() -> Self {
        Self { entries: BTreeMap::new(), charge: Charge::default() }
    }
}

impl<T> Deref for ChargedQueue<T> {
    type Target = VecDeque<T>;

    fn deref(&self) -> &VecDeque<T> {
        &self.elements
    }
}

impl<K, V> Deref for ChargedMap<K, V> {
    type Target = BTreeMap<K, V>;

    fn deref(&self) -> &BTreeMap<K, V> {
        &self.entries
    }
}

impl<A: HeapBytes, B: HeapBytes> HeapBytes for (A, B) {
    fn heap_bytes(&self) -> usize {
        self.0.heap_bytes() + self.1.heap_bytes()
    }
}

/// It must not be a slice of a larger buffer, all of which it would keep.
impl HeapBytes for Bytes {
    fn heap_bytes(&self) -> usize {
        self.len()
    }
}

impl<const N: usize> HeapBytes for [u8; N] {
    fn heap_bytes(&self) -> usize {
        0
    }
}

impl HeapBytes for u64 {
    fn heap_bytes(&self) -> usize {
        0
    }
}

impl HeapBytes for Token {
    fn heap_bytes(&self) -> usize {
        0
    }
}

impl HeapBytes for RequestId {
    fn heap_bytes(&self) -> usize {
        0
    }
}

impl HeapBytes for Mono {
    fn heap_bytes(&self) -> usize {
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(length: usize) -> Bytes {
        vec![0; length].into()
    }

    #[test]
    fn a_queue_is_charged_for_its_room_and_its_elements() {
        let (meter, mut queue) = (Meter::default(), ChargedQueue::default());
        let check = |queue: &ChargedQueue<Bytes>| {
            let elements: usize = queue.iter().map(Bytes::len).sum();
            assert_eq!(meter.bytes(), queue.capacity() * size_of::<Bytes>() + elements);
            assert!(queue.capacity() <= 4 * queue.len().max(QUEUE_ELEMENTS_MIN));
        };
        for length in 0..1_000 {
            queue.push_back(&meter, bytes(length));
            check(&queue);
        }
        queue.retain_mut(|element| element.len() % 10 == 0);
        check(&queue);
        while queue.pop_front().is_some() {
            check(&queue);
        }
        drop(queue);
        assert_eq!(meter.bytes(), 0);
    }

    #[test]
    fn a_map_is_charged_once_for_each_entry_that_it_has() {
        let (meter, mut map) = (Meter::default(), ChargedMap::default());
        map.insert(&meter, 1_u64, bytes(100));
        map.insert(&meter, 2, bytes(100));
        let before = meter.bytes();
        assert!(!map.insert_new(&meter, 2, bytes(5_000)));
        map.insert(&meter, 2, bytes(1_100));
        assert_eq!(meter.bytes(), before + 1_000);
        assert!(map.remove(&1).is_some() && map.remove(&2).is_some());
        assert_eq!(meter.bytes(), 0);
    }
}
