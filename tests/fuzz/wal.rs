//! Recovery of the WAL, reads of all that it has indexed, and the maintenance that follows.
//!
//! Each piece of an input is a file: its kind, its number and its least length in KiB, each in one
//! byte, and then its contents. In place of each checksum stands its difference (XOR) from the
//! right one. So a mutation elsewhere leaves the checksum valid, and one there makes corruption.

#[path = "../../src/core/store/tests/disk.rs"]
mod disk;
#[path = "../../src/core/store/tests/node.rs"]
mod node;

use std::ops::Range;

use crc32c::{crc32c, crc32c_append};
use peerage_core::hash::{Key, Token};
use peerage_core::shard::{Lookup, Seq, Table as _};
use peerage_core::store::{DiskOp, FileName, WalConfig};

use crate::{Target, inputs};
use disk::MemoryDisk;
use node::Node;

pub(crate) const TARGET: Target = Target { seeds, run };

const SEGMENT: u8 = 0;
const SIDECAR: u8 = 1;
/// Its contents are one copy of the list, and its number is the number of copies.
const MANIFEST: u8 = 2;

const SEGMENT_HEADER_BYTES: usize = 64;
const RECORD_HEADER_BYTES: usize = 40;
const FILES_MAX: usize = 16;
/// Longer files of zeros would only cost time.
const PADDED_KIB_MAX: u8 = 8;

/// One shard, because setting up an index takes longer than recovering a short log.
fn config() -> WalConfig {
    node::config(1, 1_024)
}

fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = written_logs();
    seeds.extend(inputs::fixtures(".seg").into_iter().flat_map(excerpts));
    seeds
}

/// The states of a log in which a few keys are overwritten until it is compacted.
fn written_logs() -> Vec<Vec<u8>> {
    let (mut node, mut seeds) = (Node::start(config(), MemoryDisk::default(), 0), Vec::new());
    for round in 1..=60_u8 {
        let key = Key::plain(format!("key{}", node.draw(6)));
        let mut record = node.record(&key, (round % 5 != 0).then_some(&[round; 30]));
        for entry in &mut record.object.entries {
            entry.expiry_ms = u64::from(round % 3) << 40;
        }
        node.put_records(vec![record]);
        if round % 10 == 0 {
            node.put_control(Seq(u64::from(round / 10)), 1, b"control");
        }
        node.settle();
        node.pass(if round % 4 == 0 { 1_000 } else { 0 });
        let pieces = node.disk.file_names().into_iter();
        let pieces = pieces.filter_map(|file| piece(file, node.disk.bytes(file)));
        seeds.push(inputs::join(&pieces.collect::<Vec<_>>()));
    }
    seeds
}

/// Short runs of the records of a real node, each as a log without MANIFEST.
fn excerpts(mut segment: Vec<u8>) -> Vec<Vec<u8>> {
    // A fixture lacks the zeros at its end.
    segment.resize(segment.len() + RECORD_HEADER_BYTES, 0);
    toggle_checksums(SEGMENT, &mut segment);
    segment[32..48].copy_from_slice(&config().node.0);
    let head = [&[SEGMENT, segment[12], 0], &segment[..SEGMENT_HEADER_BYTES]].concat();
    let excerpt =
        |run: &[Range<usize>]| [&head[..], &segment[run[0].start..run[run.len() - 1].end]].concat();
    records(&segment).chunks(8).map(excerpt).collect()
}

fn piece(file: FileName, contents: &[u8]) -> Option<Vec<u8>> {
    let (kind, number, mut bytes) = match file {
        FileName::Segment(number) => (SEGMENT, number, contents.to_vec()),
        FileName::Sidecar(number) => (SIDECAR, number, contents.to_vec()),
        FileName::Manifest => (MANIFEST, 2, contents[..contents.len() / 2].to_vec()),
        FileName::Prepared(_) | FileName::ManifestNew => return None,
    };
    toggle_checksums(kind, &mut bytes);
    let mut kib = 0;
    if kind == SEGMENT && bytes.len().is_multiple_of(1_024) {
        kib = u8::try_from(bytes.len() / 1_024).unwrap();
        bytes.truncate(records(&bytes).last().map_or(SEGMENT_HEADER_BYTES, |last| last.end));
    }
    Some([&[kind, u8::try_from(number).unwrap(), kib], &bytes[..]].concat())
}

fn file(piece: &[u8]) -> Option<(FileName, Vec<u8>)> {
    let (&[kind, number, kib], contents) = piece.split_first_chunk()?;
    let mut bytes = contents.to_vec();
    bytes.resize(bytes.len().max(usize::from(kib.min(PADDED_KIB_MAX)) * 1_024), 0);
    toggle_checksums(kind, &mut bytes);
    Some(match kind {
        SEGMENT => (FileName::Segment(number.into()), bytes),
        SIDECAR => (FileName::Sidecar(number.into()), bytes),
        MANIFEST => (FileName::Manifest, bytes.repeat(usize::from(number.min(2)))),
        _ => return None,
    })
}

/// Turns the differences from the right checksums into checksums, and the other way round.
fn toggle_checksums(kind: u8, file: &mut [u8]) {
    let end = if kind == SEGMENT { SEGMENT_HEADER_BYTES } else { file.len() };
    if !(4..=file.len()).contains(&end) {
        return;
    }
    toggle(file, end - 4, crc32c(&file[..end - 4]));
    if kind == SEGMENT {
        let (number, salt) = (u32_at(file, 12), u32_at(file, 48));
        for Range { start, end } in records(file) {
            let seed = salt ^ number ^ u32::try_from(start / 8).unwrap().rotate_left(4);
            toggle(file, start, crc32c_append(seed, &file[start + 4..end]));
        }
    }
}

/// The places in a segment whose length field fits a record.
fn records(segment: &[u8]) -> Vec<Range<usize>> {
    let (mut records, mut at) = (Vec::new(), SEGMENT_HEADER_BYTES);
    while at + RECORD_HEADER_BYTES <= segment.len() {
        let length = u32_at(segment, at + 4) as usize;
        if (RECORD_HEADER_BYTES..=segment.len() - at).contains(&length) && length.is_multiple_of(8)
        {
            records.push(at..at + length);
            at += length;
        } else {
            at += 8;
        }
    }
    records
}

fn toggle(bytes: &mut [u8], at: usize, checksum: u32) {
    let toggled = u32_at(bytes, at) ^ checksum;
    bytes[at..at + 4].copy_from_slice(&toggled.to_le_bytes());
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(*bytes[at..].first_chunk().unwrap())
}

fn run(input: &[u8]) {
    let mut disk = MemoryDisk::default();
    for (file, bytes) in inputs::split(input).into_iter().take(FILES_MAX).filter_map(file) {
        disk.perform(DiskOp::Create { file, bytes: 0 }).unwrap();
        disk.damage(file, |contents| *contents = bytes);
    }
    let mut node = Node::start(config(), disk, 1);
    if node.fatal.is_none() {
        read_everything(&mut node);
        node.put(&Key::plain("key0"), Some(b"new"));
        node.settle();
        // Long enough for the scrub to be due.
        node.pass(100_000);
    }
}

fn read_everything(node: &mut Node) {
    let mut entries = Vec::new();
    node.stores[0].page(Token(0), Token::MAX, usize::MAX / 2, &mut entries);
    for entry in &entries {
        while let (Some((_, Lookup::Cold)), _) = node.stores[0].read(entry) {
            node.fetch(0);
        }
    }
}
