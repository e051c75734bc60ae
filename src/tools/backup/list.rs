//! Lists the restore points of a continuous backup, without reading their files.

use std::path::Path;

use super::directory::listing::{Listing, Point};
use crate::tools::failure::Failure;
use crate::tools::host::{FileKind, Host};

pub(crate) struct Listed {
    pub(crate) point: Point,
    pub(crate) bytes: u64,
    /// Whether its full backup and all increments since then are present.
    pub(crate) has_chain: bool,
}

/// The restore points, the oldest first, and their listing. There is at least one.
pub(crate) fn list(host: &Host, folder: &Path) -> Result<(Vec<Listed>, Listing), Failure> {
    let shown = folder.display();
    if host.files.kind(folder).is_some_and(|kind| kind != FileKind::Folder) {
        return Err(Failure::Usage(format!(
            "{shown} is not a directory; `peerage backup verify` describes a single backup"
        )));
    }
    let listing = Listing::read(host, folder)?.with_expired_chains();
    let mut listed: Vec<Listed> = Vec::new();
    let mut previous: Option<u64> = None;
    for &point in &listing.points {
        let has_chain = point.is_full || previous == Some(point.number - 1);
        previous = has_chain.then_some(point.number);
        // A running backup may have pruned the file since the directory was read.
        if let Some(FileKind::Regular { bytes }) = host.files.kind(&folder.join(point.name())) {
            listed.push(Listed { point, bytes, has_chain });
        }
    }
    if listed.is_empty() {
        return Err(Failure::Failed(format!(
            "{shown} has no restore point of a continuous backup"
        )));
    }
    Ok((listed, listing))
}
