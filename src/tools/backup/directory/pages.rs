//! Copies of the pages of large collections, in a temporary file.
//!
//! The body of a `Page` record has three varints: the number of the page, its version, and the
//! number of a *base*. Then comes the difference from that base (`delta.rs`), which counts as empty
//! if the copy lacks it.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::ops::RangeInclusive;
use std::path::Path;

use peerage_core::encoding::put_varint;
use peerage_core::limits::FRAME_BYTES_MAX;

use super::delta;
use crate::tools::backup::keys::take_number;
use crate::tools::host::{File, Host};

pub(crate) struct PageFile {
    file: File,
    end: u64,
    /// The bytes of the pages that have not been forgotten.
    used: u64,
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
        Ok(Self { file: host.files.temporary(folder)?, end: 0, used: 0 })
    }

    /// Gives up all pages, so that their space is used again.
    pub(super) fn clear(&mut self) {
        (self.end, self.used) = (0, 0);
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

    /// Stores the page of a record, and returns it; `None` if the record does not fit its base.
    pub(crate) fn apply(
        &mut self,
        pages: &mut Pages,
        mut body: &[u8],
    ) -> io::Result<Option<Vec<u8>>> {
        let [Some(number), Some(version), Some(base)] = [(); 3].map(|()| take_number(&mut body))
        else {
            return Ok(None);
        };
        let Some(page) = delta::apply(&self.read(pages, base)?, body, FRAME_BYTES_MAX) else {
            return Ok(None);
        };
        let place = pages.0.entry(number).or_default();
        if place.capacity < page.len() {
            // Only a page that has grown gets room to grow again.
            (place.offset, place.capacity) = (self.end, page.len() + place.capacity / 2);
            self.end += place.capacity as u64;
        }
        self.used = self.used + page.len() as u64 - place.bytes as u64;
        (place.bytes, place.version) = (page.len(), version);
        self.file.write_all_at(&page, place.offset)?;
        Ok(Some(page))
    }

    /// Gives up some pages. Their space is freed by the next compaction.
    pub(crate) fn forget(&mut self, pages: &mut Pages, numbers: RangeInclusive<u64>) {
        for (_, place) in pages.0.extract_if(numbers, |_, _| true) {
            self.used -= place.bytes as u64;
        }
    }

    /// Once a third of the file is unused, moves all pages to its front and cuts off the rest.
    pub(crate) fn compact(&mut self, all: &mut dyn Iterator<Item = &mut Pages>) -> io::Result<()> {
        if self.end <= self.used + self.used / 2 {
            return Ok(());
        }
        let mut places: Vec<&mut Place> = all.flat_map(|pages| pages.0.values_mut()).collect();
        places.sort_unstable_by_key(|place| place.offset);
        let (mut end, mut page) = (0, Vec::new());
        for place in places {
            if place.offset != end {
                page.resize(place.bytes, 0);
                self.file.reader_at(place.offset).read_exact(&mut page)?;
                self.file.write_all_at(&page, end)?;
            }
            (place.offset, place.capacity) = (end, place.bytes);
            end += place.bytes as u64;
        }
        self.end = end;
        self.file.truncate(end)
    }
}
