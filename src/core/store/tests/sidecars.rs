//! Tests of sidecars and the scrub: recovery from sidecars gives the same state as a full read, and
//! corruption is found without a client read.

use super::disk::MemoryDisk;
use super::node::{Node, config};
use crate::hash::Key;
use crate::marks;
use crate::shard::Lookup;
use crate::store::{FileName, WalConfig};
use crate::time::Now;

const SEGMENT_BYTES: u64 = 4096;
const BY_SIDECAR: &str = "recovery used a sidecar";
const SIDECAR_REJECTED: &str = "a sidecar was rejected";

fn key(number: usize) -> Key {
    Key::plain(format!("key {number}"))
}

/// A node with several sealed segments, each with a sidecar, that hold records of every kind.
fn filled() -> Node {
    let mut settings = config(2, SEGMENT_BYTES);
    settings.cache_bytes = 0;
    let mut node = Node::start(settings, MemoryDisk::default(), 0);
    node.put_control(crate::shard::Seq(1), 3, b"a promise");
    for number in 0..120 {
        node.put(&key(number), Some(format!("value {number}").as_bytes()));
        if number % 4 == 3 {
            node.put(&key(number - 1), None);
            let bare = node.bare_record(&key(number - 2));
            node.put_records(vec![bare]);
        }
        node.settle();
    }
    let status = node.wal.status();
    assert!(status.segments > 3 && status.sidecars > 2, "{status:?}");
    assert_eq!(status.sidecars_due, 0);
    node
}

fn sidecars(node: &Node) -> Vec<FileName> {
    let names = node.disk.file_names().into_iter();
    names.filter(|name| matches!(name, FileName::Sidecar(_))).collect()
}

/// Asserts that two nodes have the same state.
fn check_equal(one: &mut Node, other: &mut Node) {
    assert!(other.damage.is_none(), "{:?}", other.damage);
    assert_eq!(one.scan(), other.scan());
    assert_eq!(one.clocks, other.clocks);
    assert_eq!(one.control, other.control);
    assert_eq!(one.recovered_lsn, other.recovered_lsn);
    for (one, other) in one.wal.segments.files.values().zip(other.wal.segments.files.values()) {
        let figures = |held: &crate::store::wal::SegmentInfo| (held.number(), held.end, held.live);
        assert_eq!(figures(one), figures(other));
    }
}

#[test]
fn recovery_from_sidecars_equals_recovery_from_segments() {
    let node = filled();
    let mut bare = node.disk.clone();
    for name in sidecars(&node) {
        bare.lose_file(name);
    }
    marks::take();
    let mut scanned = Node::start(node.config.clone(), bare, 1);
    assert!(marks::take().hit().all(|mark| mark != BY_SIDECAR));
    let mut recalled = Node::start(node.config.clone(), node.disk.clone(), 1);
    assert!(marks::take().hit().any(|mark| mark == BY_SIDECAR));
    check_equal(&mut scanned, &mut recalled);
    assert_eq!(sidecars(&scanned), sidecars(&recalled), "missing ones are made again");
}

#[test]
fn recovery_in_several_passes_equals_recovery_in_one() {
    let mut node = filled();
    // These deletes have no sidecar yet, unlike the values that they remove.
    for number in [0, 4, 8] {
        node.put(&key(number), None);
    }
    node.settle();
    let mut whole = Node::start(node.config.clone(), node.disk.clone(), 1);
    whole.expiring.sort_unstable();
    let mut bare = node.disk.clone();
    for name in sidecars(&node) {
        bare.lose_file(name);
    }
    for (memory_bytes, disk) in
        [1, 4_000, 12_000].into_iter().flat_map(|it| [(it, &node.disk), (it, &bare)])
    {
        let settings = WalConfig { memory_bytes, ..node.config.clone() };
        let mut divided = Node::start(settings, disk.clone(), 1);
        check_equal(&mut whole, &mut divided);
        divided.expiring.sort_unstable();
        assert_eq!(whole.expiring, divided.expiring);
    }
}

#[test]
fn a_sidecar_with_an_impossible_number_is_rejected() {
    let node = filled();
    let name = sidecars(&node)[0];
    let (body, tail) = node.disk.bytes(name).split_last_chunk::<8>().unwrap();
    let trailer_bytes = u32::from_le_bytes(*tail.first_chunk().unwrap());
    let (entries, trailer) = body.split_at(body.len() - usize::try_from(trailer_bytes).unwrap());
    let (figures, rest) = postcard::take_from_bytes::<[u64; 5]>(trailer).unwrap();
    let mut whole = Node::start(node.config.clone(), node.disk.clone(), 1);
    // The LSN of the first entry; then the end, the overhead and the number of records.
    for figure in [None, Some(0), Some(2), Some(4)] {
        let (mut forged, mut figures) = (entries.to_vec(), figures);
        match figure {
            None => forged[88..96].fill(0xff),
            Some(index) => figures[index] = u64::MAX,
        }
        forged.extend(postcard::to_stdvec(&figures).unwrap());
        forged.extend(rest);
        forged.extend(u32::try_from(forged.len() - entries.len()).unwrap().to_le_bytes());
        forged.extend(crc32c::crc32c(&forged).to_le_bytes());
        let mut disk = node.disk.clone();
        disk.damage(name, |bytes| *bytes = forged);
        marks::take();
        let mut recovered = Node::start(node.config.clone(), disk, 1);
        assert!(marks::take().hit().any(|mark| mark == SIDECAR_REJECTED), "{figure:?}");
        check_equal(&mut whole, &mut recovered);
    }
}

#[test]
fn a_sidecar_with_any_flipped_bit_is_rejected() {
    let node = filled();
    let name = sidecars(&node)[0];
    let length = node.disk.bytes(name).len();
    let mut whole = Node::start(node.config.clone(), node.disk.clone(), 1);
    for offset in (0..length).step_by(7) {
        let mut disk = node.disk.clone();
        disk.damage(name, |bytes| bytes[offset] ^= 1 << (offset % 8));
        marks::take();
        let mut other = Node::start(node.config.clone(), disk, 1);
        assert!(marks::take().hit().any(|mark| mark == SIDECAR_REJECTED), "byte {offset}");
        check_equal(&mut whole, &mut other);
    }
    for length in [0, 1, 4, 79, 80, 90, length - 1] {
        let mut disk = node.disk.clone();
        disk.damage(name, |bytes| bytes.truncate(length));
        let mut other = Node::start(node.config.clone(), disk, 1);
        check_equal(&mut whole, &mut other);
    }
}

#[test]
fn a_sidecar_of_another_or_an_earlier_segment_is_rejected() {
    let node = filled();
    let names = sidecars(&node);
    let mut whole = Node::start(node.config.clone(), node.disk.clone(), 1);
    let other = node.disk.bytes(names[1]).to_vec();
    let mut disk = node.disk.clone();
    disk.damage(names[0], |bytes| *bytes = other);
    let mut swapped = Node::start(node.config.clone(), disk, 1);
    check_equal(&mut whole, &mut swapped);
    // A sidecar of an earlier file with the same number, which only the salt gives away.
    let mut disk = node.disk.clone();
    disk.damage(names[0], |bytes| {
        bytes[32] ^= 1;
        let body = bytes.len() - 4;
        let crc = crc32c::crc32c(&bytes[..body]).to_le_bytes();
        bytes[body..].copy_from_slice(&crc);
    });
    let mut past = Node::start(node.config.clone(), disk, 1);
    check_equal(&mut whole, &mut past);
}

/// A segment shorter than its sidecar says is read in full, and the missing part is corruption.
#[test]
fn a_sealed_segment_that_ends_within_its_header_is_reported() {
    let node = filled();
    let FileName::Sidecar(number) = sidecars(&node)[0] else { unreachable!() };
    let file = FileName::Segment(number);
    for length in [0, 39, 63] {
        let mut disk = node.disk.clone();
        disk.damage(file, |bytes| bytes.truncate(length));
        let recovered = Node::start(node.config.clone(), disk, 1);
        assert_eq!(recovered.fatal, None);
        assert!(recovered.damage.regions.iter().any(|region| region.file == file), "{length}");
    }
}

#[test]
fn the_sidecar_of_a_truncated_segment_is_not_used() {
    let node = filled();
    let FileName::Sidecar(number) = sidecars(&node)[0] else { unreachable!("it is a sidecar") };
    let mut disk = node.disk.clone();
    disk.damage(FileName::Segment(number), |bytes| bytes.truncate(1_000));
    let cut = Node::start(node.config.clone(), disk, 1);
    assert!(!cut.damage.is_none());
}

#[test]
fn a_sidecar_is_removed_with_its_segment() {
    let mut node = Node::start(config(1, SEGMENT_BYTES), MemoryDisk::default(), 0);
    for number in 0..300 {
        node.put(&key(number % 3), Some(&[7; 150]));
        node.settle();
    }
    assert!(node.wal.status().compactions > 3);
    let held = |number| node.wal.segments.files.contains_key(&number);
    for name in sidecars(&node) {
        assert!(matches!(name, FileName::Sidecar(number) if held(number)), "{name}");
    }
}

#[test]
fn a_segment_of_values_that_were_replaced_is_compacted_without_a_sidecar() {
    let mut node = Node::start(config(1, SEGMENT_BYTES), MemoryDisk::default(), 0);
    for number in 0..300 {
        node.put(&key(number % 3), Some(&[7; 150]));
        node.settle();
    }
    let status = node.wal.status();
    assert_eq!(status.sidecars_due, 0);
    // Only segments that survive compaction are read to build sidecars.
    assert!(status.surveyed_bytes < status.appended_bytes / 3, "{status:?}");
}

fn wait_for_scrubs(node: &mut Node, scrubs: u64) {
    for _ in 0..10_000 {
        if node.wal.status().scrubs >= scrubs {
            return;
        }
        node.pass(if node.wal.deadline().is_some_and(|at| at < node.now.mono) { 1 } else { 500 });
    }
    panic!("no scrub in {:?}: {:?}", node.now, node.wal.status());
}

#[test]
fn the_scrub_finds_corruption_and_its_key_reads_as_unknown() {
    let mut node = filled();
    wait_for_scrubs(&mut node, 1);
    assert_eq!(node.wal.status().damaged_regions, 0);
    let FileName::Sidecar(number) = sidecars(&node)[0] else { unreachable!("it is a sidecar") };
    let file = FileName::Segment(number);
    let place = node.disk.bytes(file).windows(7).position(|bytes| bytes == b"value 0");
    let place = place.expect("the first value is in the first segment");
    node.disk.damage(file, |bytes| bytes[place] ^= 0x10);
    let before = node.scan().len();
    wait_for_scrubs(&mut node, 3);
    let status = node.wal.status();
    assert_eq!(status.damaged_regions, 1, "it is reported once");
    assert!(node.notices.iter().any(|line| line.contains("corruption")), "{:?}", node.notices);
    assert_eq!(node.get_without_waiting(&key(0)), Lookup::Unknown, "nothing was read for it");
    assert_eq!(node.value(&key(4)), Ok(Some(b"value 4".to_vec())));
    assert_eq!(node.scan().len(), before);
    node.put(&key(0), Some(b"healed"));
    node.settle();
    assert_eq!(node.value(&key(0)), Ok(Some(b"healed".to_vec())));
}

#[test]
fn a_bit_that_is_misread_once_is_not_corruption() {
    let mut node = filled();
    let FileName::Sidecar(number) = sidecars(&node)[0] else { unreachable!("it is a sidecar") };
    let now = Now { mono: node.now.mono.plus_ms(61_000), ..node.now };
    node.now = now;
    node.disk.damage(FileName::Segment(number), |bytes| bytes[200] ^= 1);
    node.wal.pump(node.now, &mut node.disk);
    let (id, result) = node.disk.complete(&mut node.rng).expect("the scrub reads");
    node.disk.damage(FileName::Segment(number), |bytes| bytes[200] ^= 1);
    node.wal.on_io(node.now, id, result);
    wait_for_scrubs(&mut node, 1);
    assert_eq!(node.wal.status().damaged_regions, 0);
}

#[test]
fn corruption_that_recovery_finds_is_counted() {
    let mut node = Node::start(config(1, 1 << 20), MemoryDisk::default(), 0);
    for value in ["rotten", "sound", "last"] {
        node.put(&Key::plain(value), Some(value.as_bytes()));
        node.settle();
    }
    let file = FileName::Segment(1);
    let place = node.disk.bytes(file).windows(6).position(|bytes| bytes == b"rotten").unwrap();
    node.disk.damage(file, |bytes| bytes[place] ^= 1);
    assert_eq!(node.restart().wal.status().damaged_regions, 1);
}
