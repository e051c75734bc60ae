//! The fixtures that seeds are made from, and inputs that have several pieces.

use std::fs;
use std::path::{Path, PathBuf};

/// Unlike a length, a separator stays valid when a mutation inserts or removes bytes.
const SEPARATOR: &[u8] = b"<~|~>";

pub(crate) fn join(pieces: &[Vec<u8>]) -> Vec<u8> {
    pieces.join(SEPARATOR)
}

pub(crate) fn split(mut input: &[u8]) -> Vec<&[u8]> {
    let mut pieces = Vec::new();
    let is_separator = |window: &[u8]| window[0] == SEPARATOR[0] && window == SEPARATOR;
    while let Some(at) = input.windows(SEPARATOR.len()).position(is_separator) {
        pieces.push(&input[..at]);
        input = &input[at + SEPARATOR.len()..];
    }
    pieces.push(input);
    pieces
}

/// The contents of the files in `tests/fixtures/` whose paths have this ending.
pub(crate) fn fixtures(ending: &str) -> Vec<Vec<u8>> {
    let mut paths = files_in(&fixtures_folder());
    paths.retain(|path| path.to_string_lossy().ends_with(ending));
    assert!(!paths.is_empty(), "no fixture ends with {ending}");
    paths.sort();
    paths.iter().map(|path| fs::read(path).unwrap()).collect()
}

pub(crate) fn fixtures_folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../fixtures")
}

pub(crate) fn files_in(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files_in(&path) } else { vec![path] }).collect()
}
