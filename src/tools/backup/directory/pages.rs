//! Copies of the pages of large collections, in a temporary file.
//!
//! The body of a `Page` record has three varints: the number of the page, its version, and the
//! number of a *base*. Then comes the difference from that base (`delta.rs`), which counts as empty
//! if the copy lacks it.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::Path;

use peerage_core::encoding::put_varint;
use peerage_core::limits::FRAME_BYTES_MAX;

use super::delta;
use crate::tools::backup::keys::take_number;
use crate::tools::host::{File, Host};

pub(crate) struct PageFile {
    file: File,
    end: u64,
}

/// Where the pages of one collection are, by their numbers.
#[derive(Debug, Default)]
pub(crate) struct Pages(BTreeMap<u64, Place>);

#[derive(Clone, Copy, Debug, Default)]
struct Place {
    offset: u64,
    bytes: usize,
    capacity: usize,
    version: u64,
}

/// The numbers that begin a `Page` record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Label {
    pub(crate) number: u64,
    pub(crate) version: u64,
    pub(crate) base: u64,
}

impl Pages {
    pub(crate) fn version_of(&self, number: u64) -> Option<u64> {
        self.0.get(&number).map(|it| it.version)
    }
}

impl PageFile {
    pub(crate) fn new(host: &Host, folder: &Path) -> io::Result<Self> {
        Ok(Self { file: host.files.temporary(folder)?, end: 0 })
    }

    /// Gives up all pages, so that their space is used again.
    pub(super) fn clear(&mut self) {
        self.end = 0;
    }

    /// A missing page is empty.
    pub(super) fn read(&self, pages: &Pages, number: u64) -> io::Result<Vec<u8>> {
        let place = pages.0.get(&number).copied().unwrap_or_default();
        let mut page = vec![0; place.bytes];
        self.file.reader_at(place.offset).read_exact(&mut page)?;
        Ok(page)
    }

    /// The body of the record that stores a page; `None` if the copy has that page already.
    pub(crate) fn encode(
        &self,
        pages: &Pages,
        Label { number, version, base }: Label,
        page: &[u8],
    ) -> io::Result<Option<Vec<u8>>> {
        let (old, mut body) = (self.read(pages, base)?, Vec::new());
        if base == number && pages.version_of(number) == Some(version) && old == page {
            return Ok(None);
        }
        for field in [number, version, base] {
            put_varint(&mut body, field);
        }
        body.extend(delta::between(&old, page));
        Ok(Some(body))
    }

    /// Stores the page of a record.
    pub(crate) fn apply(&mut self, pages: &mut Pages, mut body: &[u8]) -> io::Result<()> {
        let malformed = || io::Error::other("a page of a collection is malformed");
        let mut field = || take_number(&mut body).ok_or_else(malformed);
        let (number, version, base) = (field()?, field()?, field()?);
        let page = delta::apply(&self.read(pages, base)?, body, FRAME_BYTES_MAX);
        let page = page.ok_or_else(malformed)?;
        let place = pages.0.entry(number).or_default();
        if place.capacity < page.len() {
            (place.offset, place.capacity) = (self.end, page.len() + page.len() / 2);
            self.end += place.capacity as u64;
        }
        (place.bytes, place.version) = (page.len(), version);
        self.file.write_all_at(&page, place.offset)
    }
}
