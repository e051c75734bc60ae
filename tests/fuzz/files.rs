//! JSON and CSV files for an import, with the detection of their format. An input is a file.

use std::io::Cursor;

use super::input::Input;
use super::samples::SAMPLES;
use super::source::{Format, Options};
use crate::Target;

pub(crate) const TARGET: Target = Target { seeds, run };

/// No file has more entries than bytes, and gzip shrinks a file by less than this factor.
const ENTRIES_PER_BYTE_MAX: usize = 1_100;

fn seeds() -> Vec<Vec<u8>> {
    let wide = |text: &&str| {
        "\u{feff}".encode_utf16().chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect()
    };
    SAMPLES.map(Vec::from).into_iter().chain(SAMPLES.iter().map(wide)).collect()
}

fn run(file: &[u8]) {
    for has_header in [true, false] {
        let options = Options { has_header, ..Options::DEFAULT };
        let Ok(mut input) = Input::of(Box::new(Cursor::new(file.to_vec())), None) else { return };
        let Ok(format) = Format::of(&mut input, options) else { continue };
        let (mut source, mut entries) = (format.read(input), 0);
        while let Ok(Some(_)) = source.next() {
            entries += 1;
            assert!(entries <= ENTRIES_PER_BYTE_MAX * file.len(), "the reader does not advance");
        }
    }
}
