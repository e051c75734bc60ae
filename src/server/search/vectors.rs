//! Embeddings as 8-bit numbers, in memory and in an append-only file.
//!
//! A vector is named by the hash of its text, not by a key. So it outlives a rebuild of the text
//! index, which costs far less than embedding again, and equal values share one vector.
//!
//! The file is the fingerprint of the model, then records: an id, the numbers, and a checksum of
//! both. All integers are 8 bytes, little-endian. A record with a wrong checksum is skipped.

use std::collections::HashMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use peerage_core::api::search::{Embedder, Score};
use peerage_core::hash::Fingerprint;
use tantivy::DocId;

use super::graph::Point;
use super::to_score;

/// Names the vector of a text under one embedder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct VectorId(u64);

/// A vector, scaled so that its largest number is 127 or -127.
#[derive(Debug)]
pub(super) struct Vector {
    numbers: Arc<[i8]>,
    length: f32,
}

/// All vectors of a node.
pub(super) struct Vectors {
    path: PathBuf,
    model: u64,
    dimensions: usize,
    by_id: HashMap<VectorId, Vector>,
    /// `None` after a write has failed: the vectors are then kept in memory only.
    file: Option<File>,
}

/// The vectors once the model has been loaded, for the index thread and the queries.
#[derive(Clone, Default)]
pub(super) struct SharedVectors(Arc<RwLock<Option<Vectors>>>);

impl SharedVectors {
    pub(super) fn read(&self) -> RwLockReadGuard<'_, Option<Vectors>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn write(&self) -> RwLockWriteGuard<'_, Option<Vectors>> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl VectorId {
    pub(super) fn new(embedder: Embedder, text_hash: u64) -> Self {
        Self(text_hash << 1 | embedder as u64)
    }

    pub(super) fn embedder(self) -> Embedder {
        Embedder::ALL[usize::from(self.0 & 1 == 1)]
    }
}

impl Vector {
    pub(super) fn quantized(vector: &[Score]) -> Self {
        let largest =
            vector.iter().map(|&number| i128::from(number).abs()).max().unwrap_or(0).max(1);
        let scale = |&number: &Score| {
            let rounded = (254 * i128::from(number) + largest).div_euclid(2 * largest);
            i8::try_from(rounded).expect("it is scaled to the range of a byte")
        };
        Self::new(vector.iter().map(scale).collect())
    }

    /// Its length does not matter to a cosine.
    pub(super) fn point(&self, doc: DocId) -> Point {
        Point::new(doc, 1.0, Arc::clone(&self.numbers))
    }

    fn new(numbers: Arc<[i8]>) -> Self {
        Self { length: dot(&numbers, &numbers).sqrt(), numbers }
    }
}

impl Vectors {
    /// Loads the vectors that this model has made. Any others are discarded.
    pub(super) fn open(folder: &Path, model: u64, dimensions: usize) -> Self {
        let path = folder.join("vectors");
        let mut vectors = Self { path, model, dimensions, by_id: HashMap::new(), file: None };
        let is_intact = vectors.load().unwrap_or(false);
        let append = || OpenOptions::new().append(true).open(&vectors.path);
        let file = if is_intact { append() } else { vectors.rewrite() };
        vectors.keep(file);
        vectors
    }

    pub(super) fn model(&self) -> u64 {
        self.model
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.by_id.len() * self.dimensions + self.by_id.capacity() * size_of::<(VectorId, Vector)>()
    }

    pub(super) fn contains(&self, id: VectorId) -> bool {
        self.by_id.contains_key(&id)
    }

    pub(super) fn get(&self, id: VectorId) -> Option<&Vector> {
        self.by_id.get(&id)
    }

    /// `None` = there is no such vector yet.
    pub(super) fn cosine(&self, id: VectorId, query: &Vector) -> Option<Score> {
        let vector = self.by_id.get(&id)?;
        let lengths = (vector.length * query.length).max(1.0);
        Some(to_score((dot(&vector.numbers, &query.numbers) / lengths).clamp(-1.0, 1.0)))
    }

    pub(super) fn extend(&mut self, vectors: Vec<(VectorId, Vector)>) {
        let records: Vec<u8> =
            vectors.iter().flat_map(|(id, vector)| record(*id, vector)).collect();
        if let Some(mut file) = self.file.take() {
            self.keep(file.write_all(&records).map(|()| file));
        }
        self.by_id.extend(vectors);
    }

    /// Drops the vectors that are not in use, if they are a quarter of all.
    pub(super) fn sweep(&mut self, in_use: impl Iterator<Item = VectorId>) {
        let mut in_use: Vec<VectorId> = in_use.filter(|&id| self.contains(id)).collect();
        in_use.sort_unstable();
        in_use.dedup();
        if 4 * in_use.len() < 3 * self.by_id.len() {
            self.by_id.retain(|id, _| in_use.binary_search(id).is_ok());
            self.by_id.shrink_to_fit();
            let file = self.rewrite();
            self.keep(file);
        }
    }

    /// Writes the file again if a write to it has failed.
    pub(super) fn save(&mut self) {
        if self.file.is_none() {
            self.keep(self.rewrite());
        }
    }

    /// Reads the file, and returns whether all of it was valid.
    fn load(&mut self) -> io::Result<bool> {
        let file = File::open(&self.path)?;
        let (bytes, mut reader) = (file.metadata()?.len(), BufReader::new(file));
        let mut model = [0; 8];
        reader.read_exact(&mut model)?;
        if u64::from_le_bytes(model) != self.model {
            return Ok(false);
        }
        let mut stored = vec![0; 8 + self.dimensions + 8];
        let mut valid_bytes = 8;
        while reader.read_exact(&mut stored).is_ok() {
            let (id, rest) = stored.split_first_chunk().expect("a record begins with its id");
            let id = VectorId(u64::from_le_bytes(*id));
            let vector =
                Vector::new(rest[..self.dimensions].iter().map(|it| it.cast_signed()).collect());
            if record(id, &vector) == stored {
                valid_bytes += stored.len() as u64;
                self.by_id.insert(id, vector);
            }
        }
        Ok(valid_bytes == bytes)
    }

    /// Replaces the file by one that holds what is in memory.
    fn rewrite(&self) -> io::Result<File> {
        self.path.parent().map(fs::create_dir_all).transpose()?;
        let draft = self.path.with_added_extension("new");
        let mut writer = BufWriter::new(File::create(&draft)?);
        writer.write_all(&self.model.to_le_bytes())?;
        self.by_id.iter().try_for_each(|(&id, vector)| writer.write_all(&record(id, vector)))?;
        let file = writer.into_inner()?;
        fs::rename(draft, &self.path).map(|()| file)
    }

    fn keep(&mut self, file: io::Result<File>) {
        let warn = |error| tracing::warn!("cannot write {}: {error}", self.path.display());
        self.file = file.map_err(warn).ok();
        if self.file.is_none() {
            // A draft would keep a full disk full. There may be none.
            let _ = fs::remove_file(self.path.with_added_extension("new"));
        }
    }
}

fn record(id: VectorId, vector: &Vector) -> Vec<u8> {
    let mut record = id.0.to_le_bytes().to_vec();
    record.extend(vector.numbers.iter().map(|number| number.cast_unsigned()));
    let mut sum = Fingerprint::default();
    sum.add(&record);
    record.extend(sum.finish().to_le_bytes());
    record
}

/// Integer arithmetic gives the same sum on every machine. It wraps, so that it is vectorised; it
/// cannot overflow below 130,000 dimensions.
#[expect(clippy::cast_precision_loss, reason = "seven digits are enough")]
pub(super) fn dot(left: &[i8], right: &[i8]) -> f32 {
    let products = left.iter().zip(right).map(|(&a, &b)| i32::from(a).wrapping_mul(i32::from(b)));
    products.fold(0, i32::wrapping_add) as f32
}
