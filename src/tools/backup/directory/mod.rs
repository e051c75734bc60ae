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
pub(crate) mod listing;
pub(super) mod merge;
pub(super) mod pages;
pub(super) mod records;
mod sort;
pub(super) mod state;

use std::io::{self, BufWriter, Seek};
use std::path::Path;

use super::verify::Contents;
use crate::tools::failure::Failure;
use crate::tools::host::{File, Host};
use crate::tools::text::{counted, utc};
use listing::{Listing, Point};

/// The last restore point up to a time, or else the newest, as an ordinary backup in a temporary
/// file. Also returns the time of that point.
pub(crate) fn open_at(
    host: &Host,
    folder: &Path,
    at_ms: Option<u64>,
    allows_partial: bool,
) -> Result<(File, u64), Failure> {
    let listing = Listing::read(host, folder)?.with_expired_chains();
    let chain = listing.chain_at(at_ms)?;
    let point = *chain.last().expect("a chain has a full backup");
    if point.number == listing.newest() && at_ms != Some(point.time_ms) {
        listing.check_end(host, allows_partial)?;
    }
    if listing.points.iter().any(|other| *other > point && other.time_ms < point.time_ms) {
        let text = "a clock was set back after this restore point, so its time may be wrong";
        host.note(&format!("restore: warning: {text}"));
    }
    let mut file = host.files.temporary(&host.files.temporary_folder()).map_err(no_scratch)?;
    merge::write(host, folder, chain, BufWriter::new(&file))?;
    file.rewind().map_err(no_scratch)?;
    Ok((file, point.time_ms))
}

/// Checks every file, and merges every chain. Returns what the newest restore point holds.
pub(crate) fn verify(
    host: &Host,
    folder: &Path,
    allows_partial: bool,
) -> Result<Contents, Failure> {
    let listing = Listing::read(host, folder)?;
    let check = |chain: &[Point]| merge::write(host, folder, chain, io::sink());
    // The first fault, and the index from which there is none.
    let (mut fault, mut intact_from) = (None, 0);
    for (index, _) in listing.points.iter().skip(1).enumerate().filter(|(_, next)| next.is_full) {
        let checked = listing.chain_to(index).and_then(check);
        if let Err(why) = checked.and_then(|_| listing.check_after(index)) {
            (fault, intact_from) = (fault.or(Some(why)), index + 1);
        }
    }
    let contents = listing.chain_at(None).and_then(check)?;
    let intact = &listing.points[intact_from..];
    let count = counted(intact.len(), "restore point");
    let (first, last) = (utc(intact[0].time_ms), utc(contents.header.started_ms));
    if let Some(why) = fault.or_else(|| listing.check_start().err()) {
        host.note(&format!("verify: the newest part is intact: {count} from {first} to {last}"));
        return Err(why);
    }
    host.note(&format!("verify: {count} from {first} to {last}"));
    listing.check_end(host, allows_partial).map(|()| contents)
}

#[expect(clippy::needless_pass_by_value, reason = "it takes the place of the error")]
fn no_scratch(error: io::Error) -> Failure {
    Failure::Failed(format!("cannot use a temporary file: {error}; check the room in TMPDIR"))
}
