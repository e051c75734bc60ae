//! Tests that idempotency and refusal records survive compactions, sidecars and restarts.

use super::disk::MemoryDisk;
use super::node::{Node, config};
use crate::api::RequestId;
use crate::causality::Actor;
use crate::hash::Key;
use crate::limits::REQUEST_MEMORY_MS;
use crate::marks;
use crate::shard::{REFUSED_BUCKET, Stamp};
use crate::store::FileName;

const SEGMENT_BYTES: u64 = 4096;

/// Puts a key with this request id.
fn put_named(node: &mut Node, key: &Key, id: u128) -> Stamp {
    let mut record = node.record(key, Some(b"a value"));
    let dot = record.dots[0];
    let stamp = Stamp {
        id: RequestId(id),
        at_ms: 5,
        dot,
        fingerprint: 77,
        existed: true,
        in_logged_batch: false,
    };
    record.stamp = Some(stamp);
    node.put_records(vec![record]);
    node.settle();
    stamp
}

/// Writes until `compactions` more segments have been compacted.
fn churn(node: &mut Node, compactions: u64) {
    let wanted = node.wal.status().compactions + compactions;
    for number in 0..1_000 {
        if node.wal.status().compactions >= wanted {
            return;
        }
        node.put(&Key::plain(format!("filler {}", number % 3)), Some(&[7; 150]));
        // A running scrub pauses after each slice, so let time pass.
        node.pass(20);
    }
    panic!("nothing is compacted: {:?}", node.wal.status());
}

/// A node on which a write with a request id was overwritten, and its segment compacted away.
fn compacted() -> (Node, Key, Stamp) {
    let mut node = Node::start(config(1, SEGMENT_BYTES), MemoryDisk::default(), 0);
    let key = Key::plain("named");
    let stamp = put_named(&mut node, &key, 9);
    node.put(&key, Some(b"another value"));
    churn(&mut node, 3);
    assert!(!node.disk.file_names().contains(&FileName::Segment(1)), "it is compacted");
    (node, key, stamp)
}

#[test]
fn a_request_is_known_after_a_restart_though_its_record_was_compacted_away() {
    let (mut node, key, stamp) = compacted();
    for _ in 0..3 {
        node = node.restart();
        assert!(node.damage.is_none());
        assert_eq!(node.stamps, [(key.token, stamp)]);
        assert_eq!(node.value(&key), Ok(Some(b"another value".to_vec())));
        // Later compactions carry the stamp along, and sidecars record it too.
        churn(&mut node, 3);
    }
}

/// A compaction skips dead records in cold segments too, unless they may hold a stamp.
#[test]
fn a_request_is_known_though_its_record_died_after_it_was_moved() {
    for is_moved_after_a_start in [false, true] {
        let mut node = Node::start(config(1, SEGMENT_BYTES), MemoryDisk::default(), 0);
        let key = Key::plain("named");
        let stamp = put_named(&mut node, &key, 9);
        if is_moved_after_a_start {
            node = node.restart();
        }
        churn(&mut node, 1);
        let cold =
            node.wal.segments.files.values().find(|held| held.segment.cold).unwrap().number();
        node.put(&key, Some(b"another value"));
        churn(&mut node, 6);
        assert!(!node.disk.file_names().contains(&FileName::Segment(cold)), "it is compacted");
        assert_eq!(node.restart().stamps, [(key.token, stamp)]);
    }
}

#[test]
fn a_request_id_is_dropped_after_the_deduplication_window() {
    let (mut node, ..) = compacted();
    for _ in 0..3 {
        node.pass(REQUEST_MEMORY_MS);
        churn(&mut node, 2);
    }
    // No record compacted now is as old as the request, so its stamp was dropped earlier.
    let cold = node.wal.segments.files.values().filter(|held| held.segment.cold).count();
    node.pass(20);
    let mut node = node.restart();
    assert_eq!(node.stamps, [], "{cold} cold segments");
    assert_eq!(node.value(&Key::plain("named")), Ok(Some(b"another value".to_vec())));
}

/// The refusal record of a request for this key.
fn refusal_record(name: &'static str) -> Key {
    let key = Key::plain(name);
    let bytes = [&9_u128.to_be_bytes()[..], &key.bytes].concat().into();
    Key::at(key.token, REFUSED_BUCKET, bytes)
}

/// Regression (random seed 62682): a refusal record shares its key's token. Next to one, a value
/// that was lost and rewritten still counted as lost, so a compaction dropped its newer records. An
/// old value then resurfaced and removed the newest from all other replicas.
#[test]
fn a_value_put_after_a_loss_counts_beside_a_refusal_record() {
    let mut node = Node::start(config(1, SEGMENT_BYTES), MemoryDisk::default(), 0);
    let refused = node.bare_record(&refusal_record("key"));
    node.put_records(vec![refused]);
    for value in [&b"this will be damaged"[..], b"put again"] {
        node.put(&Key::plain("key"), Some(value));
        node.settle();
    }
    let first = FileName::Segment(1);
    let at = node.disk.bytes(first).windows(4).position(|bytes| bytes == b"this").unwrap();
    node.disk.damage(first, |bytes| bytes[at] = b'T');
    let mut node = node.restart();
    assert!(!node.damage.is_none());
    assert_eq!(node.value(&Key::plain("key")), Ok(Some(b"put again".to_vec())));
}

#[test]
fn a_refusal_record_survives_a_sidecar_and_a_restart() {
    let mut settings = config(2, SEGMENT_BYTES);
    settings.cache_bytes = 0;
    let mut node = Node::start(settings, MemoryDisk::default(), 0);
    let (stays, ended) = (refusal_record("refused"), refusal_record("refused before"));
    for key in [&stays, &ended] {
        let record = node.bare_record(key);
        node.put_records(vec![record]);
    }
    node.put(&ended, None);
    for number in 0..60 {
        node.put(&Key::plain(format!("key {number}")), Some(&[7; 150]));
        node.settle();
    }
    assert!(node.disk.file_names().contains(&FileName::Sidecar(1)));
    marks::take();
    let mut node = node.restart();
    assert!(marks::take().hit().any(|mark| mark == "recovery used a sidecar"));
    assert_eq!(node.refused, std::slice::from_ref(&stays));
    churn(&mut node, 3);
    let node = node.restart();
    assert_eq!(node.refused, [stays]);
}

#[test]
fn recovery_finds_a_key_with_a_retry_marker_in_any_segment() {
    let mut node = Node::start(config(1, SEGMENT_BYTES), MemoryDisk::default(), 0);
    let key = Key::plain("retried");
    let mut record = node.record(&key, Some(b"a value"));
    record.object.ctx.add_retry_marker(Actor::of_attempts(9, b"a value"));
    node.put_records(vec![record]);
    for _ in 0..3 {
        node = node.restart();
        assert_eq!(node.expiring, [(key.token, 0)]);
        churn(&mut node, 3);
    }
}
