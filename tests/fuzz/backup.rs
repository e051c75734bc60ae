//! Backup files, and the directories of continuous backups.
//!
//! Each piece of an input is one frame of a file: its kind and its payload. If the first byte is
//! [`DIRECTORY`], each later piece is a record instead: its operation, the length of its key in one
//! byte, the key and the body. An `End` record then ends a restore point.

use std::collections::BTreeMap;
use std::fs;
use std::hint::black_box;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use peerage_core::api::collection;

use super::directory::listing::{Listing, Point};
use super::directory::records::{Op, Record, link, read_chain};
use super::file::{FrameReader, FrameWriter, Kind};
use super::verify::{Block, Reader};
use super::{directory, keys};
use crate::tools::disk::Disk;
use crate::tools::import::target::convert;
use crate::tools::machine::Machine;
use crate::{Target, inputs};

pub(crate) const TARGET: Target = Target { seeds, run };

const DIRECTORY: u8 = 0;
const FOLDER: &str = "/backup";
const KINDS: [Kind; 8] = [
    Kind::Header,
    Kind::Bucket,
    Kind::Keys,
    Kind::OrderedKeys,
    Kind::Part,
    Kind::Continuous,
    Kind::Omission,
    Kind::FieldTtls,
];

fn seeds() -> Vec<Vec<u8>> {
    let files = inputs::fixtures("/backup");
    let mut seeds: Vec<_> = files.iter().flat_map(|file| seeds_of_file(file)).collect();
    seeds.extend(seeds_of_directory());
    seeds.extend(files);
    seeds
}

/// A small backup for each key of a file.
fn seeds_of_file(file: &[u8]) -> Vec<Vec<u8>> {
    let piece = |kind: Kind, payload: &[u8]| [&[kind as u8], payload].concat();
    let (mut frames, mut seeds) = (FrameReader::new(file).unwrap(), Vec::new());
    let (mut header, mut bucket) = (Vec::new(), Vec::new());
    loop {
        let (kind, payload) = frames.read().unwrap();
        let payloads = match kind {
            Kind::End => return seeds,
            Kind::Header | Kind::Bucket => {
                *if kind == Kind::Header { &mut header } else { &mut bucket } =
                    piece(kind, &payload);
                continue;
            }
            Kind::Keys | Kind::OrderedKeys => {
                keys::decode(&payload).unwrap().chunks(1).map(keys::encode).collect()
            }
            Kind::Part | Kind::Continuous | Kind::Omission | Kind::FieldTtls => vec![payload],
        };
        for payload in payloads {
            seeds.push(inputs::join(&[header.clone(), bucket.clone(), piece(kind, &payload)]));
        }
    }
}

/// A small chain for each key of the recorded directory.
fn seeds_of_directory() -> Vec<Vec<u8>> {
    let disk = Disk::default();
    for path in inputs::files_in(&inputs::fixtures_folder().join("7550ea5/continuous")) {
        let name = path.file_name().unwrap().display();
        disk.put(&format!("{FOLDER}/{name}"), &fs::read(&path).unwrap());
    }
    let (host, folder) = (Arc::new(Machine::default()).host(&disk), Path::new(FOLDER));
    let (mut common, mut bucket) = (vec![vec![DIRECTORY]], Vec::new());
    let mut chains: BTreeMap<_, Vec<Vec<u8>>> = BTreeMap::new();
    let mut take = |Record { op, key, body }: Record<'_>| {
        let piece = [&[op as u8, u8::try_from(key.len()).unwrap()], key, body].concat();
        match op {
            Op::Bucket => bucket = piece,
            Op::Header => common.push(piece),
            Op::Cut | Op::End => chains.values_mut().for_each(|chain| chain.push(piece.clone())),
            Op::Buckets | Op::Reset | Op::Change | Op::Correction | Op::NewPages | Op::Page => {
                let chain = chains.entry((bucket.clone(), key.to_vec()));
                chain.or_insert_with(|| [&common[..], &[bucket.clone()]].concat()).push(piece);
            }
        }
        Ok(())
    };
    read_chain(&host, folder, &Listing::read(&host, folder).unwrap().points, &mut take).unwrap();
    chains.values().map(|pieces| inputs::join(pieces)).collect()
}

fn run(input: &[u8]) {
    // Unsealed, the input tests the framing itself.
    read(input);
    let pieces = inputs::split(input);
    if input.first() == Some(&DIRECTORY) {
        return merge(&pieces[1..]);
    }
    let frames = pieces.iter().filter_map(|piece| {
        let (&code, payload) = piece.split_first()?;
        Some((KINDS.into_iter().find(|kind| *kind as u8 == code)?, payload))
    });
    read(&seal(frames)[..]);
}

fn seal<'a>(frames: impl IntoIterator<Item = (Kind, &'a [u8])>) -> Vec<u8> {
    let mut file = Vec::new();
    let mut writer = FrameWriter::new(&mut file).unwrap();
    for (kind, payload) in frames {
        writer.write(kind, payload).unwrap();
    }
    writer.finish().unwrap();
    file
}

fn read(file: impl Read) {
    let Ok(mut reader) = Reader::new(file) else { return };
    while let Ok(Some(Block { records, .. })) = reader.next() {
        for version in records.iter().map(|record| &record.shown) {
            if let Some(kind) = version.kind.as_deref().and_then(collection::Kind::from_name) {
                convert(kind, &version.value);
            }
        }
        assert_eq!(keys::decode(&keys::encode(&records)), Some(records));
    }
    black_box(reader.contents.summary());
}

/// Writes records as a chain of restore points, and reads the newest as a restore does.
fn merge(records: &[&[u8]]) {
    let (disk, mut before) = (Disk::default(), None);
    let is_end = |record: &&[u8]| record.first() == Some(&(Op::End as u8));
    for (number, records) in (1..).zip(records.split(is_end)) {
        let (point, mut payload) =
            (Point { number, time_ms: number, is_full: number == 1 }, vec![]);
        let end = [&[Op::End as u8, 0], &link(point, before)[..]].concat();
        for record in records.iter().chain([&&end[..]]) {
            let [op, key_bytes, rest @ ..] = record else { continue };
            let (key, body) = rest.split_at(rest.len().min(usize::from(*key_bytes)));
            payload.push(*op);
            keys::put_bytes(&mut payload, key);
            keys::put_bytes(&mut payload, body);
        }
        disk.put(&format!("{FOLDER}/{}", point.name()), &seal([(Kind::Continuous, &payload[..])]));
        before = Some(point);
    }
    let host = Arc::new(Machine::default()).host(&disk);
    if let Ok((file, _)) = directory::open_at(&host, Path::new(FOLDER), None, true) {
        read(file);
    }
}
