//! The values of fields, in tantivy's columns.
//!
//! Clients choose the names of fields, so a column for each name would have no bound. Instead a
//! hash of the name picks one of a fixed number of columns, and each value there begins with that
//! hash. A column numbers its distinct values in ascending order, so a field, and every range of
//! its values, is a range of such ordinals.

use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use peerage_core::hash::{BucketId, Fingerprint};
use peerage_core::search::fields::scalar::{self, Span};
use tantivy::columnar::{BytesColumn, ColumnType, TermOrdHit};
use tantivy::{DocId, SegmentReader, TantivyError};

/// The number of columns that the fields share.
pub(super) const COLUMNS: usize = 64;
/// The most columns of a segment that stay in memory.
const LOADED_MAX: usize = 16;
/// The name of the column of keys.
pub(super) const KEYS: &str = "key";

/// Stands for the path of a field in one bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FieldId(pub(super) u64);

/// The columns of a segment that were used last, the most recent first, with their sizes in bytes.
#[derive(Default)]
pub(super) struct Columns(Mutex<Vec<(String, Arc<Column>, usize)>>);

/// A column with its ordinals unpacked, because queries scan them and tantivy's encoding is several
/// times slower to read.
struct Column {
    packed: BytesColumn,
    /// Where the ordinals of each document begin, and where the last ones end.
    starts: Vec<u32>,
    ordinals: Vec<u32>,
}

/// The keys, or the numbers, dates and texts of one field, in one segment.
pub(super) struct Values {
    column: Arc<Column>,
    prefix: Vec<u8>,
    pub(super) ordinals: Range<u64>,
}

impl FieldId {
    pub(super) fn new(bucket: BucketId, path: &str) -> Self {
        let mut hash = Fingerprint::default();
        hash.add(&bucket.0.to_be_bytes());
        hash.add(path.as_bytes());
        Self(hash.finish())
    }

    pub(super) fn column(self) -> usize {
        usize::from(self.0.to_be_bytes()[0]) % COLUMNS
    }

    /// A value as its column holds it.
    pub(super) fn value(self, value: &[u8]) -> Vec<u8> {
        [&self.0.to_be_bytes(), value].concat()
    }

    /// The reverse of [`Self::value`].
    pub(super) fn split(stored: &[u8]) -> Option<(Self, &[u8])> {
        stored.split_first_chunk().map(|(id, value)| (Self(u64::from_be_bytes(*id)), value))
    }

    /// The term of a word or stem of this field.
    pub(super) fn term(self, word: &str) -> String {
        format!("{:x}:{word}", self.0)
    }
}

pub(super) fn column_name(number: usize) -> String {
    format!("values{number}")
}

impl Columns {
    pub(super) fn field(&self, reader: &SegmentReader, id: FieldId) -> tantivy::Result<Values> {
        let column = self.load(reader, column_name(id.column()))?;
        let mut values = Values { column, prefix: id.value(&[]), ordinals: 0..0 };
        values.ordinals = values.within(&scalar::scalars())?;
        Ok(values)
    }

    pub(super) fn keys(&self, reader: &SegmentReader) -> tantivy::Result<Values> {
        let column = self.load(reader, KEYS.to_owned())?;
        Ok(Values { ordinals: 0..column.packed.num_terms() as u64, column, prefix: Vec::new() })
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().map(|(.., bytes)| bytes).sum()
    }

    fn load(&self, reader: &SegmentReader, name: String) -> tantivy::Result<Arc<Column>> {
        let mut loaded = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let entry = if let Some(at) = loaded.iter().position(|(known, ..)| *known == name) {
            loaded.remove(at)
        } else {
            let handle = reader.fast_fields().dynamic_column_handle(&name, ColumnType::Bytes)?;
            let bytes = handle.map_or(0, |handle| handle.num_bytes().get_bytes());
            let column = reader.fast_fields().bytes(&name)?;
            let column = column.unwrap_or_else(|| BytesColumn::empty(reader.max_doc()));
            let column = Column::unpack(column)?;
            let unpacked = size_of_val(&column.starts[..]) + size_of_val(&column.ordinals[..]);
            (name, Arc::new(column), usize::try_from(bytes).unwrap_or(0) + unpacked)
        };
        loaded.truncate(LOADED_MAX - 1);
        loaded.insert(0, entry);
        Ok(Arc::clone(&loaded[0].1))
    }
}

impl Column {
    fn unpack(packed: BytesColumn) -> tantivy::Result<Self> {
        let narrow = |number: u64| {
            u32::try_from(number).map_err(|error| TantivyError::InternalError(error.to_string()))
        };
        let (mut starts, mut ordinals) = (vec![0], Vec::new());
        starts.reserve_exact(packed.num_rows() as usize);
        for doc in 0..packed.num_rows() {
            for ordinal in packed.term_ords(doc) {
                ordinals.push(narrow(ordinal)?);
            }
            starts.push(narrow(ordinals.len() as u64)?);
        }
        ordinals.shrink_to_fit();
        Ok(Self { packed, starts, ordinals })
    }

    fn of(&self, doc: usize) -> impl Iterator<Item = u64> + '_ {
        let own = self.starts[doc] as usize..self.starts[doc + 1] as usize;
        self.ordinals[own].iter().copied().map(u64::from)
    }
}

impl Values {
    /// The ordinals of a document's values. One may be repeated.
    pub(super) fn of(&self, doc: DocId) -> impl Iterator<Item = u64> + '_ {
        self.column.of(doc as usize).filter(|ordinal| self.ordinals.contains(ordinal))
    }

    /// Sets for each document whether it has a value in a span. O(values of the column).
    pub(super) fn mark(&self, span: &Span, found: &mut [bool]) -> tantivy::Result<()> {
        let Range { start, end } = self.within(span)?;
        let length = end.saturating_sub(start);
        // Without a branch on the outcome, which would be unpredictable.
        let add = |any: bool, ordinal: u64| any | (ordinal.wrapping_sub(start) < length);
        for (doc, found) in found.iter_mut().enumerate() {
            *found = self.column.of(doc).fold(false, add);
        }
        Ok(())
    }

    /// The same for any test. It also reads each distinct value of the field.
    pub(super) fn mark_where(
        &self,
        admits: impl Fn(&[u8]) -> bool,
        found: &mut [bool],
    ) -> tantivy::Result<()> {
        let (all, mut admitted): (Vec<u64>, _) = (self.ordinals.clone().collect(), Vec::new());
        let mut ordinals = all.iter().copied();
        self.read(&all, |value| admitted.extend(ordinals.next().filter(|_| admits(value))))?;
        for (doc, found) in found.iter_mut().enumerate() {
            *found = self.column.of(doc).any(|ordinal| admitted.binary_search(&ordinal).is_ok());
        }
        Ok(())
    }

    /// The first ordinal whose value is not below this one, and whether the two are equal.
    pub(super) fn find(&self, value: &[u8]) -> tantivy::Result<(u64, bool)> {
        Ok(
            match self
                .column
                .packed
                .dictionary()
                .term_ord_or_next([&self.prefix, value].concat())?
            {
                TermOrdHit::Exact(ordinal) => (ordinal, true),
                TermOrdHit::Next(ordinal) => {
                    (ordinal.min(self.column.packed.num_terms() as u64), false)
                }
            },
        )
    }

    /// Visits the values of ascending ordinals.
    pub(super) fn read(
        &self,
        ordinals: &[u64],
        mut visit: impl FnMut(&[u8]),
    ) -> tantivy::Result<()> {
        let visit = |value: &[u8]| visit(&value[self.prefix.len()..]);
        self.column.packed.dictionary().sorted_ords_to_term_cb(ordinals, visit)?;
        Ok(())
    }

    fn within(&self, span: &Span) -> tantivy::Result<Range<u64>> {
        Ok(self.find(&span.start)?.0..self.find(&span.end)?.0)
    }
}
