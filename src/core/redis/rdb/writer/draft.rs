//! The bytes of a value in the order in which they were made, which is not that of the format.

use std::ops::Range;

use super::put_length;

#[derive(Debug, Default)]
pub(super) struct Draft {
    bytes: Vec<u8>,
    /// The number of earlier bytes, which the caller keeps.
    taken: usize,
    /// The ranges of all bytes, in the order of the format.
    pub(super) order: Vec<Range<usize>>,
}

/// Items that the format has in a row, behind their number.
#[derive(Debug, Default)]
pub(super) struct Section {
    pub(super) items: usize,
    ranges: Vec<Range<usize>>,
}

impl Draft {
    pub(super) fn take(&mut self) -> Vec<u8> {
        self.taken += self.bytes.len();
        std::mem::take(&mut self.bytes)
    }

    /// Adds one item to a section.
    pub(super) fn add(&mut self, section: &mut Section, write: impl FnOnce(&mut Vec<u8>)) {
        section.items += 1;
        join(&mut section.ranges, self.append(write));
    }

    /// Writes what comes next in the format.
    pub(super) fn put(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let range = self.append(write);
        join(&mut self.order, range);
    }

    pub(super) fn put_section(&mut self, section: Section) {
        self.put(|out| put_length(out, section.items));
        self.order.extend(section.ranges);
    }

    fn append(&mut self, write: impl FnOnce(&mut Vec<u8>)) -> Range<usize> {
        let start = self.taken + self.bytes.len();
        write(&mut self.bytes);
        start..self.taken + self.bytes.len()
    }
}

fn join(ranges: &mut Vec<Range<usize>>, next: Range<usize>) {
    match ranges.last_mut() {
        Some(last) if last.end == next.start => last.end = next.end,
        Some(_) | None => ranges.push(next),
    }
}
