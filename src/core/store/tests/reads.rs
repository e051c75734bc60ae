//! Tests of cold reads, especially for inputs that need several records at once.

use super::disk::MemoryDisk;
use super::node::{Node, config};
use crate::hash::{Key, Token};
use crate::shard::{Lookup, Table as _};
use crate::store::{DiskOp, Store};

/// An input that needs several records requests them one by one and restarts after each. The first
/// ones used to be evicted before the last arrived, so it kept reading until it timed out. Replicas
/// then never applied a message with several large values for keys that they already had.
#[test]
fn records_read_in_sequence_are_all_in_memory_together() {
    let mut settings = config(1, 4096);
    settings.cache_bytes = 0;
    let mut node = Node::start(settings, MemoryDisk::default(), 0);
    let keys: Vec<Key> = (0..5).map(|number| Key::plain(format!("key {number}"))).collect();
    for key in &keys {
        node.put(key, Some(b"a value"));
    }
    node.settle();
    let mut reads = 0;
    while keys.iter().any(|key| node.stores[0].get(key).0 == Lookup::Cold) {
        reads += 1;
        assert!(reads <= keys.len(), "it reads what it had read before");
        let read = node.stores[0].take_reads()[0];
        for _ in 0..3 {
            // Other turns run while the read is in flight.
            node.stores[0].take_batch();
        }
        let op = DiskOp::Read { file: read.file, offset: read.offset, length: read.length };
        let result = node.disk.perform(op);
        node.stores[0].on_read(read.id, result);
    }
    assert_eq!(reads, keys.len());
    for _ in 0..2 {
        node.stores[0].take_batch();
    }
    assert_eq!(node.stores[0].get(&keys[0]).0, Lookup::Cold, "nothing is held when nobody reads");
}

#[test]
fn a_store_that_fits_its_cache_stays_in_memory_through_compactions() {
    let mut settings = config(2, 4096);
    settings.cache_bytes = 1024 * 1024;
    let mut node = Node::start(settings, MemoryDisk::default(), 0);
    let key = |number: u32| Key::plain(format!("key {number}"));
    // Every tenth write is of a key that is never written again.
    for number in 0..4_000 {
        node.put(&key(if number % 10 == 0 { number } else { 1 }), Some(&[7; 150]));
        node.settle();
    }
    let status = node.wal.status();
    assert!(status.appended_bytes > 1024 * 1024 && status.moved_bytes > 0, "{status:?}");
    for key in (0..4_000).step_by(10).map(key) {
        let shard = node.shard_of(&key);
        assert!(matches!(node.stores[shard].get(&key).0, Lookup::Found(_)), "{key:?}");
    }
    let memory: usize = node.stores.iter().map(Store::memory_bytes).sum();
    assert!((memory as u64) < 2 * status.file_bytes, "{memory} bytes for {status:?}");
}

#[test]
fn cached_values_are_evicted_for_keys() {
    let mut settings = config(1, 1024 * 1024);
    settings.cache_bytes = 256 * 1024;
    settings.memory_bytes = 320 * 1024;
    let mut node = Node::start(settings, MemoryDisk::default(), 0);
    let key = |number: u32| Key::plain(format!("key {number}"));
    let add = |node: &mut Node, numbers: std::ops::Range<u32>| {
        for number in numbers {
            node.put(&key(number), Some(b"a value"));
            node.settle();
            assert!(!node.stores[0].is_out_of_memory(), "{number} keys");
        }
    };
    add(&mut node, 0..2_000);
    let before = node.stores[0].memory_bytes();
    for number in 0..2_000 {
        node.get(&key(number));
    }
    let copies = node.stores[0].memory_bytes() - before;
    assert!(copies > 50 * 1024, "{copies} bytes of values that were read");
    add(&mut node, 2_000..4_500);
}

/// Regression: listing a thousand keys with 1 MB values held a gigabyte of memory.
#[test]
fn listing_a_key_does_not_cache_its_record() {
    let mut node = Node::start(config(1, 1 << 20), MemoryDisk::default(), 0);
    node.put(&Key::plain("key"), Some(&[7; 10_000]));
    node.settle();
    let mut page = Vec::new();
    node.stores[0].page(Token(0), Token::MAX, 9, &mut page);
    let (read, _) = node.stores[0].read(&page[0]);
    assert!(read.is_some_and(|(key, _)| key.bytes.is_unique()));
}

#[test]
fn a_batch_is_announced_once_leaves_out_what_does_not_verify_and_is_not_kept() {
    let mut settings = config(1, 4096);
    settings.cache_bytes = 0;
    let mut node = Node::start(settings, MemoryDisk::default(), 0);
    for number in 0..9 {
        node.put(&Key::plain(format!("key {number}")), Some(b"a value"));
    }
    node.settle();
    let (store, mut page) = (&mut node.stores[0], Vec::new());
    store.page(Token(0), Token::MAX, 9, &mut page);
    let (count, awaited) = store.load(&page, true);
    assert!(count == 9 && awaited.is_some());
    for (index, read) in store.take_reads().into_iter().enumerate().rev() {
        let offset = read.offset + if index == 4 { 8 } else { 0 };
        let op = DiskOp::Read { file: read.file, offset, length: read.length };
        assert_eq!(store.on_read(read.id, node.disk.perform(op)), awaited.filter(|_| index == 0));
    }
    for (index, entry) in page.iter().enumerate() {
        assert_eq!(matches!(store.read(entry).0, Some((_, Lookup::Found(_)))), index != 4);
    }
    assert_eq!(store.take_reads().len(), 1, "the bad record is read again");
    assert!(matches!(store.read(&page[0]).0, Some((_, Lookup::Cold))));
}

#[test]
fn a_dot_that_the_index_has_learned_lasts_until_the_next_put() {
    let mut node = Node::start(config(1, 1 << 20), MemoryDisk::default(), 0);
    let key = Key::plain("key");
    node.put(&key, Some(b"a value"));
    node.settle();
    let mut node = node.restart();
    let Lookup::Found(object) = node.get(&key) else { panic!("the key was recovered") };
    assert_eq!(node.stores[0].plain_event(&key), None);
    node.stores[0].learn_plain_event(&key, object.entries[0].dot);
    assert_eq!(node.stores[0].plain_event(&key), Some(object.entries[0].dot));
    node.put(&key, None);
    assert_eq!(node.stores[0].plain_event(&key), None);
}
