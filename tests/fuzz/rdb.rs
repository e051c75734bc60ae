//! RDB files, replies to DUMP, and the parser of collections that both feed. An input is a file.
//! The seeds have the checksum 0, which turns the check off.

#[path = "../../src/tools/import/rdb/samples.rs"]
mod samples;

use std::hint::black_box;
use std::io::{Cursor, Read};
use std::sync::Arc;

use peerage_core::api::collection::Kind;
use peerage_core::redis::rdb::{Value, ValueWriter, has_field_ttls};

use super::databases::Databases;
use super::rdb::Rdb;
use super::source::Source;
use crate::tools::disk::Disk;
use crate::tools::host::Host;
use crate::tools::machine::Machine;
use crate::{Target, inputs};

pub(crate) const TARGET: Target = Target { seeds, run };

const CHECKSUM_BYTES: usize = 8;

fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = inputs::fixtures(".rdb");
    for file in &mut seeds {
        file.last_chunk_mut::<CHECKSUM_BYTES>().unwrap().fill(0);
    }
    seeds.extend(samples::RECORDS.map(|(record, _)| samples::file_of(record)));
    seeds.push(samples::ARRIVING.to_vec());
    seeds
}

fn run(input: &[u8]) {
    let host = Arc::new(Machine::default()).host(&Disk::default());
    // An import stores nothing of a file that fails the check, so it must not fail later.
    let checked = Rdb::check(&host, Box::new(Cursor::new(input.to_vec())));
    assert_eq!(checked, read(&host, input));
    // Without the header and a key of one byte, a file begins like a reply to DUMP.
    if let Some([encoding, _, _, value @ ..]) = input.get(9..) {
        drop(black_box(Value::of_dump([*encoding].chain(value), 0)));
    }
}

fn read(host: &Host, input: &[u8]) -> Result<(), String> {
    let mut file = Rdb::new(host, Box::new(Cursor::new(input.to_vec())), Databases::default());
    while let Some(entry) = file.next()? {
        if let Ok(line) = entry.line
            && let Some(kind) = line.kind.and_then(Kind::from_name)
        {
            convert(kind, &line.record.value);
        }
    }
    Ok(())
}

/// Parses the text of a collection as a node does, and writes it as an export does.
pub(crate) fn convert(kind: Kind, text: &[u8]) {
    let mut writer = ValueWriter::new(kind).with_field_ttls(has_field_ttls(text));
    if writer.add_shown(text).is_ok() {
        black_box(writer.finish());
    }
}
