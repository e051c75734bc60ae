//! Seeded fuzzing of the readers of files.

use std::io::{Cursor, Write};

use flate2::Compression;
use flate2::write::GzEncoder;
use rand::RngExt;

use super::input::Input;
use super::samples::SAMPLES;
use super::source::{Format, Options};
use crate::fuzz::{self, mutate};

#[test]
fn a_corrupt_file_yields_records_or_an_error() {
    let (mut random, rounds) = fuzz::start(1_000, 100_000);
    let mut records = 0;
    for _ in 0..rounds {
        let mut bytes = mutate(&mut random, &SAMPLES);
        let most = bytes.len() + 2_000;
        match random.random_range(0..6) {
            0 => {
                let text = String::from_utf8_lossy(&bytes).into_owned();
                let wide: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
                bytes = mutate(&mut random, &[wide]);
            }
            1 => {
                let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
                encoder.write_all(&bytes).unwrap();
                bytes = mutate(&mut random, &[encoder.finish().unwrap()]);
            }
            _ => {}
        }
        let options = Options { has_header: random.random_ratio(7, 8), ..Options::DEFAULT };
        let Ok(mut input) = Input::of(Box::new(Cursor::new(bytes.clone())), None) else { continue };
        let Ok(format) = Format::of(&mut input, options) else { continue };
        let (mut source, mut entries) = (format.read(input), 0);
        while let Ok(Some(entry)) = source.next() {
            (entries, records) = (entries + 1, records + usize::from(entry.line.is_ok()));
            assert!(entries <= most, "the reader does not advance in {}", bytes.escape_ascii());
        }
    }
    assert!(records > rounds / 4, "only {records} records were read");
}
