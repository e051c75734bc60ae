//! The [`TextIndex`] of a real node: one tantivy index for all buckets, and the vectors.
//!
//! There is one document for each value. Text is analysed before tantivy sees it, because buckets
//! differ in language, and each term begins with its bucket, so that buckets share no postings.

use std::fs;
use std::path::{Path, PathBuf};

use peerage_core::api::search::fields::FieldChoice;
use peerage_core::api::search::{IndexKind, IndexSettings};
use peerage_core::hash::{BucketId, Fingerprint, Key, PartitionId};
use peerage_core::limits::{EMBEDDED_BYTES_MAX, INDEX_WRITER_BYTES};
use peerage_core::search::analyzer::{text_hash, truncated, words};
use peerage_core::search::fields::Record;
use peerage_core::search::protocol::{Findings, Scope, Task};
use peerage_core::search::query::Analyzed;
use peerage_core::search::{Checkpoint, Document, Slot, TextIndex};
use tantivy::indexer::IndexWriterOptions;
use tantivy::schema::{
    FAST, Field, INDEXED, IndexRecordOption, STORED, Schema, TextFieldIndexing, TextOptions,
};
use tantivy::{Index, IndexReader, IndexWriter, ReloadPolicy, Searcher, TantivyDocument, Term};

use super::columns::{COLUMNS, FieldId, KEYS, column_name};
use super::directory::{Folder, Space};
use super::overflow::Overflow;
use super::ranking::Reading;
use super::segment::Segment;
use super::vectors::Vectors;

/// Changes whenever the schema or the analysis of text does, so that older indexes are rebuilt.
const FORMAT: u8 = 3;

/// The index of a node. It takes no memory and no files until something is indexed.
pub(super) struct Engine {
    folder: PathBuf,
    open: Option<Open>,
    pub(super) space: Space,
    pub(super) overflow: Overflow,
    /// The vectors, once the model has been loaded.
    pub(super) vectors: Option<Vectors>,
}

/// An open tantivy index.
pub(super) struct Open {
    pub(super) fields: Fields,
    writer: IndexWriter,
    reader: IndexReader,
    /// The last commit.
    pub(super) searcher: Searcher,
    /// In the order of the searcher's segments.
    pub(super) segments: Vec<Segment>,
}

/// The schema. [`Segment`] describes the fast fields.
#[derive(Debug)]
pub(super) struct Fields {
    /// The token and mark of the key, to delete its documents.
    id: Field,
    /// Folded words with their positions.
    pub(super) words: Field,
    /// Their stems, if the bucket has a language.
    pub(super) stems: Field,
    /// The words and the stems of each field of the value.
    pub(super) field_words: Field,
    pub(super) field_stems: Field,
    /// Its fields, each with the kinds of its values.
    pub(super) kinds: Field,
    /// The values of its fields.
    values: [Field; COLUMNS],
    /// The name of the key. It is indexed for the searches that are limited to prefixes.
    pub(super) key: Field,
    /// In a semantic bucket: the beginning of the text, kept so that it can be embedded later.
    pub(super) text: Field,
    slot: Field,
    token: Field,
    expiry: Field,
    length: Field,
    hash: Field,
    embedder: Field,
    embedded: Field,
    exceeds: Field,
}

impl Engine {
    /// Opens the index in `folder`, with what it holds if the node stopped in order and the files
    /// are intact. Otherwise the index is emptied.
    pub(super) fn start(folder: &Path) -> (Self, Checkpoint) {
        let mut engine = Self {
            folder: folder.to_owned(),
            open: None,
            space: Space::default(),
            overflow: Overflow::default(),
            vectors: None,
        };
        let saved = fs::read_to_string(folder.join("checkpoint"));
        // From now on the files change. If it stays, its checksum will not match them.
        let _ = fs::remove_file(folder.join("checkpoint"));
        match saved.map(|saved| super::guarded(|| engine.resume(&saved))) {
            Ok(Ok(Some(checkpoint))) => return (engine, checkpoint),
            Ok(Ok(None)) => tracing::info!("the search index has an older format and is rebuilt"),
            Ok(Err(error)) => tracing::warn!("the search index is damaged and is rebuilt: {error}"),
            Err(_not_stopped_in_order) => {}
        }
        engine.reset();
        (engine, Checkpoint::default())
    }

    /// Closes the index, and writes the checkpoint that lets the next start keep it.
    pub(super) fn stop(&mut self, checkpoint: &Checkpoint) -> Result<(), String> {
        let Some(open) = self.open.take() else { return Ok(()) };
        open.writer.wait_merging_threads().map_err(text)?;
        self.overflow.flush().map_err(text)?;
        let body = serde_json::to_string(checkpoint).map_err(text)?;
        let saved = format!("{}\n{body}", self.checksum(FORMAT, &body)?);
        fs::write(self.folder.join("checkpoint"), saved).map_err(text)
    }

    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    /// The committed documents and the vectors, if there are both.
    pub(super) fn with_vectors(&mut self) -> Option<(&mut Open, &mut Vectors)> {
        self.open.as_mut().zip(self.vectors.as_mut())
    }

    pub(super) fn segments(&self) -> &[Segment] {
        self.open.as_ref().map_or(&[], |open| &open.segments)
    }

    /// The approximate memory of the index and its vectors.
    pub(super) fn memory_bytes(&self) -> usize {
        let writer = if self.open.is_some() { INDEX_WRITER_BYTES } else { 0 };
        let segments: usize = self.segments().iter().map(Segment::memory_bytes).sum();
        let vectors = self.vectors.as_ref().map_or(0, Vectors::memory_bytes);
        writer + segments + vectors + self.overflow.memory_bytes()
    }

    /// `None` if the index is intact, but has an older format.
    fn resume(&mut self, saved: &str) -> Result<Option<Checkpoint>, String> {
        let (checksum, body) = saved.split_once('\n').unwrap_or_default();
        if checksum != self.checksum(FORMAT, body)? {
            if (1..FORMAT).any(|older| self.checksum(older, body).is_ok_and(|it| it == checksum)) {
                return Ok(None);
            }
            return Err("its checkpoint does not match its files".to_owned());
        }
        let index =
            Index::open(Folder::new(&self.folder.join("text"), &self.space, &self.overflow))
                .map_err(text)?;
        if let Some(file) = index.validate_checksum().map_err(text)?.iter().min() {
            return Err(format!("{} has a wrong checksum", file.display()));
        }
        self.open = Some(Open::new(&index).map_err(text)?);
        serde_json::from_str(body).map(Some).map_err(text)
    }

    /// Covers the checkpoint, and the two files of tantivy that have no checksum of their own.
    fn checksum(&self, format: u8, body: &str) -> Result<String, String> {
        let mut sum = Fingerprint::default();
        sum.add(format.to_string().as_bytes());
        sum.add(body.as_bytes());
        for name in ["text/meta.json", "text/.managed.json"] {
            sum.add(&fs::read(self.folder.join(name)).map_err(|error| format!("{name}: {error}"))?);
        }
        Ok(format!("{:016x}", sum.finish()))
    }

    fn opened(&mut self) -> Result<&mut Open, String> {
        if self.open.is_none() {
            let path = self.folder.join("text");
            // Left over if it could not be removed before.
            remove(&path);
            let created = self.space.watch(fs::create_dir_all(&path));
            created.map_err(|error| format!("{}: {error}", path.display()))?;
            let settings = tantivy::IndexSettings::default();
            let folder = Folder::new(&path, &self.space, &self.overflow);
            let index = Index::create(folder, Fields::new().0, settings).map_err(text)?;
            self.open = Some(Open::new(&index).map_err(text)?);
        }
        Ok(self.open.as_mut().expect("it was just opened"))
    }
}

impl TextIndex for Engine {
    fn replace(
        &mut self,
        partition: PartitionId,
        (settings, choice): (IndexSettings, &FieldChoice),
        document: &Document,
    ) -> Result<(), String> {
        let Open { fields, writer, .. } = self.opened()?;
        let Document { key, values, .. } = document;
        writer.delete_term(Term::from_field_bytes(fields.id, &id_of(key)));
        for (value, expiry_ms) in values {
            let mut document = fields.document(key, settings, Record::new(value, choice).as_ref());
            document.add_u64(fields.slot, slot_number((partition, key.bucket)));
            document.add_u64(fields.expiry, *expiry_ms);
            writer.add_document(document).map_err(text)?;
        }
        Ok(())
    }

    fn clear(&mut self, slot: Slot) -> Result<(), String> {
        if let Some(Open { fields, writer, .. }) = &self.open {
            writer.delete_term(Term::from_field_u64(fields.slot, slot_number(slot)));
        }
        Ok(())
    }

    fn commit(&mut self) -> Result<(), String> {
        let Some(open) = &mut self.open else { return Ok(()) };
        open.writer.commit().and_then(|_opstamp| open.reload()).map_err(text)
    }

    fn reset(&mut self) {
        self.open = None;
        self.overflow = Overflow::default();
        remove(&self.folder.join("text"));
    }

    fn has_model(&self, model: u64) -> bool {
        self.vectors.as_ref().is_some_and(|vectors| vectors.model() == model)
    }

    fn lacks_space(&self) -> bool {
        self.space.is_lacking()
    }

    fn read(&mut self, scope: &Scope, task: &Task) -> Result<Findings, String> {
        let Some(open) = &mut self.open else { return Ok(Findings::default()) };
        Reading::new(open, scope).map_err(text)?.run(task, self.vectors.as_ref()).map_err(text)
    }
}

impl Open {
    fn new(index: &Index) -> tantivy::Result<Self> {
        let options = IndexWriterOptions::builder()
            .memory_budget_per_thread(INDEX_WRITER_BYTES)
            .num_worker_threads(1)
            .num_merge_threads(1);
        let writer = index.writer_with_options(options.build())?;
        let reader: IndexReader =
            index.reader_builder().reload_policy(ReloadPolicy::Manual).try_into()?;
        let (fields, searcher) = (Fields::new().1, reader.searcher());
        let mut open = Self { fields, writer, reader, searcher, segments: Vec::new() };
        open.reload()?;
        Ok(open)
    }

    /// Makes the last commit visible. Segments that are still there keep what they have loaded.
    fn reload(&mut self) -> tantivy::Result<()> {
        self.reader.reload()?;
        self.searcher = self.reader.searcher();
        let mut old = std::mem::take(&mut self.segments);
        for reader in self.searcher.segment_readers() {
            let known = old.iter().position(|segment| segment.is(reader));
            self.segments.push(match known {
                Some(position) => old.swap_remove(position).with_deletes_of(reader),
                None => Segment::new(reader, &self.fields)?,
            });
        }
        Ok(())
    }
}

impl Fields {
    fn new() -> (Schema, Self) {
        let terms = |option| {
            let indexing = TextFieldIndexing::default().set_tokenizer("whitespace");
            TextOptions::default().set_indexing_options(indexing.set_index_option(option))
        };
        let mut schema = Schema::builder();
        let fields = Self {
            id: schema.add_bytes_field("id", INDEXED),
            words: schema.add_text_field("words", terms(IndexRecordOption::WithFreqsAndPositions)),
            stems: schema.add_text_field("stems", terms(IndexRecordOption::WithFreqs)),
            field_words: schema
                .add_text_field("field_words", terms(IndexRecordOption::WithFreqsAndPositions)),
            field_stems: schema.add_text_field("field_stems", terms(IndexRecordOption::Basic)),
            kinds: schema.add_bytes_field("kinds", INDEXED),
            values: std::array::from_fn(|at| schema.add_bytes_field(&column_name(at), FAST)),
            key: schema.add_bytes_field(KEYS, INDEXED | STORED | FAST),
            text: schema.add_text_field("text", STORED),
            slot: schema.add_u64_field("slot", INDEXED | FAST),
            token: schema.add_u64_field("token", FAST),
            expiry: schema.add_u64_field("expiry", FAST),
            length: schema.add_u64_field("length", FAST),
            hash: schema.add_u64_field("hash", FAST),
            embedder: schema.add_u64_field("embedder", FAST),
            embedded: schema.add_u64_field("embedded", FAST),
            exceeds: schema.add_u64_field("exceeds", FAST),
        };
        (schema.build(), fields)
    }

    /// The document of one value, but for its slot and expiry; without a record it is not UTF-8.
    fn document(
        &self,
        key: &Key,
        settings: IndexSettings,
        record: Option<&Record>,
    ) -> TantivyDocument {
        let mut document = TantivyDocument::new();
        document.add_bytes(self.id, &id_of(key));
        document.add_bytes(self.key, &key.bytes);
        document.add_u64(self.token, key.token.0);
        let (mut length, mut embedded) = (0, None);
        if let Some(record) = record {
            let analyzed = Analyzed::words_of(record, settings.language);
            let starts = [word_term(key.bucket, ""), stem_term(key.bucket, "")];
            add_words(&mut document, [self.words, self.stems], [&starts[0], &starts[1]], &analyzed);
            self.add_parts(&mut document, key.bucket, settings, record);
            length = analyzed.words.len() as u64 + 1;
            let is_embedded = |text: &&str| words(text).next().is_some();
            embedded = Some(record.embedded())
                .filter(|text| settings.kind == IndexKind::Semantic && is_embedded(text));
        }
        document.add_u64(self.length, length);
        document.add_u64(self.hash, record.map_or(0, |record| record.hash));
        document.add_u64(self.exceeds, record.is_some_and(|it| it.exceeds_limits).into());
        document.add_u64(self.embedder, embedded.map_or(0, |_| 1 + settings.embedder as u64));
        document.add_u64(self.embedded, embedded.map_or(0, text_hash));
        if let Some(text) = embedded {
            document.add_text(self.text, truncated(text, EMBEDDED_BYTES_MAX));
        }
        document
    }

    fn add_parts(
        &self,
        document: &mut TantivyDocument,
        bucket: BucketId,
        settings: IndexSettings,
        record: &Record,
    ) {
        for part in &record.parts {
            let id = FieldId::new(bucket, &part.path);
            document.add_bytes(self.kinds, &id.value(&[part.kind() as u8]));
            document.add_bytes(self.values[id.column()], &id.value(&part.value));
            let (start, analyzed) = (id.term(""), Analyzed::of_part(part, settings.language));
            add_words(document, [self.field_words, self.field_stems], [&start; 2], &analyzed);
        }
    }
}

/// Adds words and their stems, each after the start of its term. tantivy leaves a gap between the
/// texts of a field, so no phrase matches across two pieces.
fn add_words(document: &mut TantivyDocument, to: [Field; 2], starts: [&str; 2], text: &Analyzed) {
    let mut words = text.words.iter();
    for piece in text.pieces.chunk_by(|a, b| a == b) {
        let terms = words.by_ref().take(piece.len()).flat_map(|word| [starts[0], &word.text, " "]);
        document.add_text(to[0], terms.collect::<String>());
    }
    let stems = text.stems.iter().flatten().flat_map(|stem| [starts[1], stem, " "]);
    document.add_text(to[1], stems.collect::<String>());
}

/// The term of a folded word in the field `words`.
pub(super) fn word_term(bucket: BucketId, word: &str) -> String {
    format!("{:x}:{word}", bucket.0)
}

/// The term of a stem in the field `stems`.
pub(super) fn stem_term(bucket: BucketId, stem: &str) -> String {
    format!("{:x}~{stem}", bucket.0)
}

/// A slot as one number: the bucket, and below it 16 bits for the partition.
pub(super) fn slot_number((partition, bucket): Slot) -> u64 {
    u64::from(bucket.0) << 16 | u64::from(partition.0)
}

fn id_of(key: &Key) -> [u8; 16] {
    (u128::from(key.token.0) << 64 | u128::from(key.mark)).to_be_bytes()
}

/// Removes a folder, or a file in its place. A failure shows when the folder is created again.
fn remove(path: &Path) {
    let _ = fs::remove_dir_all(path).or_else(|_| fs::remove_file(path));
}

#[expect(clippy::needless_pass_by_value, reason = "it is passed to map_err")]
pub(super) fn text(error: impl ToString) -> String {
    error.to_string()
}
