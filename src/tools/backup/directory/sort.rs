//! An external merge sort, which brings the records of each key together.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};
use std::path::Path;

use crate::tools::host::{File, Host, ReaderAt};

/// The memory that an item takes besides its contents.
const ITEM_BYTES: usize = 96;

/// The bytes to sort by, and a payload.
pub(super) type Item = [Vec<u8>; 2];

/// Equal items keep their order.
pub(super) struct Sorter {
    /// The sorted runs, and where each ends.
    file: File,
    ends: Vec<u64>,
    items: Vec<Item>,
    bytes: usize,
    run_bytes: usize,
}

pub(super) struct Sorted<'a> {
    runs: Vec<BufReader<io::Take<ReaderAt<'a>>>>,
    /// The sort key of the next item of each run.
    next: BinaryHeap<Reverse<(Vec<u8>, usize)>>,
}

impl Sorter {
    pub(super) fn new(host: &Host, folder: &Path, run_bytes: usize) -> io::Result<Self> {
        let file = host.files.temporary(folder)?;
        Ok(Self { file, ends: Vec::new(), items: Vec::new(), bytes: 0, run_bytes })
    }

    pub(super) fn push(&mut self, item: Item) -> io::Result<()> {
        self.bytes += ITEM_BYTES + item[0].len() + item[1].len();
        self.items.push(item);
        if self.bytes < self.run_bytes { Ok(()) } else { self.end_run() }
    }

    pub(super) fn finish(&mut self) -> io::Result<Sorted<'_>> {
        self.end_run()?;
        let (mut sorted, mut offset) = (Sorted { runs: Vec::new(), next: BinaryHeap::new() }, 0);
        for (index, &end) in self.ends.iter().enumerate() {
            sorted.runs.push(BufReader::new(self.file.reader_at(offset).take(end - offset)));
            sorted.advance(index)?;
            offset = end;
        }
        Ok(sorted)
    }

    fn end_run(&mut self) -> io::Result<()> {
        self.items.sort_by(|left, right| left[0].cmp(&right[0]));
        let mut out = BufWriter::new(&self.file);
        for bytes in self.items.drain(..).flatten() {
            out.write_all(&bytes.len().to_le_bytes())?;
            out.write_all(&bytes)?;
        }
        out.flush()?;
        self.ends.push(out.stream_position()?);
        self.bytes = 0;
        Ok(())
    }
}

impl Sorted<'_> {
    pub(super) fn pop(&mut self) -> io::Result<Option<Item>> {
        let Some(Reverse((key, run))) = self.next.pop() else { return Ok(None) };
        let payload = self.read_bytes(run)?;
        self.advance(run)?;
        Ok(Some([key, payload]))
    }

    /// Whether the next item has this sort key.
    pub(super) fn has_more_of(&self, key: &[u8]) -> bool {
        self.next.peek().is_some_and(|Reverse((next, _))| next == key)
    }

    fn advance(&mut self, run: usize) -> io::Result<()> {
        if !self.runs[run].fill_buf()?.is_empty() {
            let key = self.read_bytes(run)?;
            self.next.push(Reverse((key, run)));
        }
        Ok(())
    }

    fn read_bytes(&mut self, run: usize) -> io::Result<Vec<u8>> {
        let mut length = [0; size_of::<usize>()];
        self.runs[run].read_exact(&mut length)?;
        let mut bytes = vec![0; usize::from_le_bytes(length)];
        self.runs[run].read_exact(&mut bytes)?;
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::tests::test_host;

    #[test]
    fn many_runs_give_the_order_of_a_stable_sort() {
        let mut items: Vec<Item> = (0..250_u8).rev().map(|it| [vec![it % 7], vec![it]]).collect();
        let host = test_host();
        let mut sorter = Sorter::new(&host, &host.files.temporary_folder(), 1_000).unwrap();
        for item in &items {
            sorter.push(item.clone()).unwrap();
        }
        assert!(sorter.ends.len() > 10);
        let mut merged = sorter.finish().unwrap();
        items.sort_by_key(|it| it[0][0]);
        assert_eq!(std::iter::from_fn(|| merged.pop().unwrap()).collect::<Vec<_>>(), items);
    }
}
