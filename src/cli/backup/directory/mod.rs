//! The directory of a continuous backup, and the data at each of its restore points.
//!
//! A *chain* is a full backup with the increments that follow it. Each of those files is a restore
//! point, and never changes once it has its name.
//!
//! | where | what |
//! | --- | --- |
//! | `listing` | the names of the files, and which of them a time needs |
//! | `state` | where the change feeds go on |
//! | `records` | the format of a restore point |
//! | `pages`, `delta` | copies of large collections; the difference between two pages |
//! | `merge`, `sort` | turning a chain into an ordinary backup |

mod delta;
pub(super) mod listing;
mod merge;
pub(super) mod pages;
pub(super) mod records;
mod sort;
pub(super) mod state;

use std::fs::File;
use std::io::{self, BufWriter, Seek};
use std::path::Path;

use super::verify::Contents;
use crate::cli::data::parts::temporary_file;
use crate::cli::failure::Failure;
use crate::cli::output::text::{counted, utc};
use listing::Listing;

/// The last restore point up to a time, or else the newest, as an ordinary backup in a temporary
/// file. Also returns what that point holds.
pub(super) fn open_at(folder: &Path, at_ms: Option<u64>) -> Result<(File, Contents), Failure> {
    let listing = Listing::read(folder)?;
    let chain = listing.chain_at(at_ms.unwrap_or(u64::MAX))?;
    let mut file = temporary_file(&std::env::temp_dir()).map_err(no_scratch)?;
    let contents = merge::write(folder, chain, BufWriter::new(&file))?;
    file.rewind().map_err(no_scratch)?;
    Ok((file, contents))
}

/// Checks every file, and merges every chain. Returns what the newest restore point holds.
pub(super) fn verify(folder: &Path) -> Result<Contents, Failure> {
    let listing = Listing::read(folder)?;
    let check = |at_ms: u64| merge::write(folder, listing.chain_at(at_ms)?, io::sink());
    for point in listing.points.iter().skip(1).filter(|it| it.is_full) {
        check(point.time_ms.saturating_sub(1))?;
    }
    let contents = check(u64::MAX)?;
    listing.check_start()?;
    let count = counted(listing.points.len(), "restore point");
    let (first, last) = (utc(listing.points[0].time_ms), utc(contents.header.started_ms));
    eprintln!("verify: {count} from {first} to {last}");
    Ok(contents)
}

#[expect(clippy::needless_pass_by_value, reason = "it takes the place of the error")]
fn no_scratch(error: io::Error) -> Failure {
    Failure::Failed(format!("cannot use a temporary file: {error}; check the room in TMPDIR"))
}
