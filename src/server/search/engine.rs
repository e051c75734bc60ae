//! The [`TextIndex`] of a real node: one tantivy index for all buckets, and the vectors.
//!
//! There is one document for each value that GET may show. Text is analysed before tantivy sees it,
//! because buckets differ in language, and each term begins with its bucket, so that buckets share
//! no postings.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use peerage_core::api::search::fields::FieldChoice;
use peerage_core::api::search::{IndexKind, IndexSettings};
use peerage_core::hash::{BucketId, Fingerprint, Key, PartitionId};
use peerage_core::limits::{EMBEDDED_BYTES_MAX, INDEX_WRITER_BYTES};
use peerage_core::search::analyzer::{Stemmed, stemmed, text_hash, truncated, words};
use peerage_core::search::fields::Record;
use peerage_core::search::{
    Checkpoint, Document, Inventory, KeyId, Slot, Snapshot, TextIndex, key_id,
};
use tantivy::indexer::{IndexWriterOptions, LogMergePolicy};
use tantivy::schema::{
    FAST, Field, INDEXED, IndexRecordOption, STORED, Schema, TextFieldIndexing, TextOptions,
};
use tantivy::{Index, IndexReader, IndexWriter, ReloadPolicy, TantivyDocument, Term};

use super::columns::{COLUMNS, FieldId, KEYS, column_name};
use super::directory::{Folder, Space};
use super::neighbours::{self, HAS_VECTORS};
use super::overflow::Overflow;
use super::segment::Segment;
use super::snapshot::{Commit, CommitSnapshot, Hurry, Limit};
use super::vectors::{SharedVectors, Vectors};

/// The name of the column of digests. It ends in the format of the index, which changes whenever
/// the schema or the analysis of text does, so that older indexes are rebuilt.
pub(super) const DIGEST: &str = "digest4";

/// Segments of up to about this many documents are merged with each other every few commits. A
/// search after a write forces a commit, so such a merge must be cheap, and must build no graph.
const SMALL_SEGMENT_DOCUMENTS: u32 = 512;
/// A segment is rewritten once this share of its documents has been deleted or replaced.
const DELETED_SHARE_MAX: f32 = 0.5;

/// The index of a node. It takes no memory and no files until something is indexed.
pub(super) struct Engine {
    folder: PathBuf,
    open: Option<Open>,
    pub(super) space: Space,
    pub(super) overflow: Overflow,
    pub(super) vectors: SharedVectors,
    pub(super) hurry: Option<Hurry>,
}

/// An open tantivy index.
struct Open {
    writer: IndexWriter,
    reader: IndexReader,
    last: Arc<Commit>,
}

/// The schema. [`Segment`] describes the fast fields.
#[derive(Clone, Debug)]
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
    /// In a document index: the vectors of its fields.
    pub(super) vectors: Field,
    slot: Field,
    token: Field,
    mark: Field,
    digest: Field,
    cut: Field,
    start: Field,
    expiry: Field,
    length: Field,
    hash: Field,
    embedder: Field,
    embedded: Field,
    exceeds: Field,
}

impl Engine {
    /// Opens the index in `folder`, with what it holds if its files are intact. Otherwise the index
    /// is emptied.
    pub(super) fn start(folder: &Path) -> (Self, Checkpoint) {
        let mut engine = Self {
            folder: folder.to_owned(),
            open: None,
            space: Space::default(),
            overflow: Overflow::default(),
            vectors: SharedVectors::default(),
            hurry: None,
        };
        let saved = fs::read_to_string(folder.join("checkpoint")).ok();
        // From now on the files change. If it stays, its checksum will not match them.
        let _ = fs::remove_file(folder.join("checkpoint"));
        if saved.is_some() || folder.join("text/meta.json").exists() {
            match super::guarded(|| engine.resume(saved.as_deref())) {
                Ok(Some(checkpoint)) => return (engine, checkpoint),
                Ok(None) => tracing::info!("the search index has an older format and is rebuilt"),
                Err(error) => tracing::warn!("the search index is damaged and is rebuilt: {error}"),
            }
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
        let saved = format!("{}\n{body}", self.checksum(&body)?);
        fs::write(self.folder.join("checkpoint"), saved).map_err(text)
    }

    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    pub(super) fn last_commit(&self) -> Option<Arc<Commit>> {
        self.open.as_ref().map(|open| Arc::clone(&open.last))
    }

    pub(super) fn segments(&self) -> &[Segment] {
        self.open.as_ref().map_or(&[], |open| &open.last.segments)
    }

    /// The approximate memory of the index and its vectors.
    pub(super) fn memory_bytes(&self) -> usize {
        let writer = if self.open.is_some() { INDEX_WRITER_BYTES } else { 0 };
        let segments: usize = self.segments().iter().map(Segment::memory_bytes).sum();
        let vectors = self.vectors.read().as_ref().map_or(0, Vectors::memory_bytes);
        writer + segments + vectors + self.overflow.memory_bytes()
    }

    /// `None` if the index is intact, but has an older format.
    fn resume(&mut self, saved: Option<&str>) -> Result<Option<Checkpoint>, String> {
        let folder = Folder::new(&self.folder.join("text"), &self.space, &self.overflow);
        let index = Index::open(folder).map_err(text)?;
        if index.schema() != Fields::new().0 {
            return Ok(None);
        }
        let saved = saved.map(|saved| saved.split_once('\n').unwrap_or_default());
        if let Some((checksum, body)) = saved
            && checksum != self.checksum(body)?
        {
            return Err("its checkpoint does not match its files".to_owned());
        }
        // tantivy would check only the files in a list that may be older than the commit.
        for file in BTreeSet::from_iter(index.load_metas().map_err(text)?.list_segment_files()) {
            let exists = self.folder.join("text").join(&file).exists();
            if exists && !index.directory().validate_checksum(&file).map_err(text)? {
                return Err(format!("{} has a wrong checksum", file.display()));
            }
        }
        let open = self.open.insert(Open::new(&index).map_err(text)?);
        if let Some((_, body)) = saved {
            return serde_json::from_str(body).map(Some).map_err(text);
        }
        // The files of a commit that never ended may have the names of those of the next.
        open.writer.garbage_collect_files().wait().map_err(text)?;
        let mut slots = BTreeSet::new();
        slots.extend(self.segments().iter().flat_map(Segment::slots));
        Ok(Some(Checkpoint(slots.into_iter().map(|slot| (slot, None)).collect())))
    }

    /// Covers the checkpoint, and the two files of tantivy that have no checksum of their own.
    fn checksum(&self, body: &str) -> Result<String, String> {
        let mut sum = Fingerprint::default();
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
        self.remove(document.id());
        if document.values.is_empty() {
            return Ok(());
        }
        let Open { writer, last, .. } = self.opened()?;
        let (fields, key) = (&last.fields, &document.key);
        let digest = document.digest((settings, choice));
        for (value, start_ms, expiry_ms) in document.spans() {
            let mut added = fields.document(key, settings, Record::new(value, choice).as_ref());
            added.add_u64(fields.slot, slot_number((partition, key.bucket)));
            added.add_u64(fields.digest, digest);
            added.add_u64(fields.cut, document.is_cut.into());
            added.add_u64(fields.start, start_ms);
            added.add_u64(fields.expiry, expiry_ms);
            writer.add_document(added).map_err(text)?;
        }
        Ok(())
    }

    fn remove(&mut self, key: KeyId) {
        if let Some(Open { writer, last, .. }) = &self.open {
            writer.delete_term(Term::from_field_bytes(last.fields.id, &key.to_be_bytes()));
        }
    }

    fn inventory(&self, slot: Slot) -> Result<Inventory, String> {
        let mut keys = Inventory::new();
        if let Some(Open { last, .. }) = &self.open {
            let term = Term::from_field_u64(last.fields.slot, slot_number(slot));
            let add = |segment: &Segment| segment.add_inventory(&term, &mut keys);
            last.segments.iter().try_for_each(add).map_err(text)?;
        }
        Ok(keys)
    }

    fn clear(&mut self, slot: Slot) -> Result<(), String> {
        if let Some(Open { writer, last, .. }) = &self.open {
            writer.delete_term(Term::from_field_u64(last.fields.slot, slot_number(slot)));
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
        self.vectors.read().as_ref().is_some_and(|vectors| vectors.model() == model)
    }

    fn lacks_space(&self) -> bool {
        self.space.is_lacking()
    }

    fn snapshot(&self, left_ms: u64) -> Box<dyn Snapshot> {
        let limit = Limit::after_ms(left_ms);
        let (vectors, hurry) = (self.vectors.clone(), self.hurry.clone());
        Box::new(CommitSnapshot { commit: self.last_commit(), vectors, hurry, limit })
    }
}

impl Open {
    fn new(index: &Index) -> tantivy::Result<Self> {
        let options = IndexWriterOptions::builder()
            .memory_budget_per_thread(INDEX_WRITER_BYTES)
            .num_worker_threads(1)
            .num_merge_threads(1);
        let writer = index.writer_with_options(options.build())?;
        let mut merges = LogMergePolicy::default();
        merges.set_min_layer_size(SMALL_SEGMENT_DOCUMENTS);
        merges.set_del_docs_ratio_before_merge(DELETED_SHARE_MAX);
        writer.set_merge_policy(Box::new(merges));
        let reader: IndexReader =
            index.reader_builder().reload_policy(ReloadPolicy::Manual).try_into()?;
        let (fields, searcher) = (Fields::new().1, reader.searcher());
        let last = Arc::new(Commit { fields, searcher, segments: Vec::new() });
        let mut open = Self { writer, reader, last };
        open.reload()?;
        Ok(open)
    }

    /// Makes the last commit visible. Segments that are still there keep what they have loaded.
    fn reload(&mut self) -> tantivy::Result<()> {
        self.reader.reload()?;
        let (fields, searcher) = (self.last.fields.clone(), self.reader.searcher());
        let segments = searcher.segment_readers().iter().map(|reader| {
            match self.last.segments.iter().find(|segment| segment.is(reader)) {
                Some(known) => Ok(known.clone().with_deletes_of(reader)),
                None => Segment::new(reader, &fields),
            }
        });
        let segments = segments.collect::<tantivy::Result<_>>()?;
        self.last = Arc::new(Commit { fields, searcher, segments });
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
            vectors: schema.add_bytes_field("vectors", STORED),
            slot: schema.add_u64_field("slot", INDEXED | FAST),
            token: schema.add_u64_field("token", FAST),
            mark: schema.add_u64_field("mark", FAST),
            digest: schema.add_u64_field(DIGEST, FAST),
            cut: schema.add_u64_field("cut", FAST),
            start: schema.add_u64_field("start", FAST),
            expiry: schema.add_u64_field("expiry", FAST),
            length: schema.add_u64_field("length", FAST),
            hash: schema.add_u64_field("hash", FAST),
            embedder: schema.add_u64_field("embedder", FAST),
            embedded: schema.add_u64_field("embedded", FAST),
            exceeds: schema.add_u64_field("exceeds", FAST),
        };
        (schema.build(), fields)
    }

    /// The document of one value, but for its slot and its times; without a record it is not UTF-8.
    fn document(
        &self,
        key: &Key,
        settings: IndexSettings,
        record: Option<&Record>,
    ) -> TantivyDocument {
        let mut document = TantivyDocument::new();
        document.add_bytes(self.id, &key_id(key.token, key.mark).to_be_bytes());
        document.add_bytes(self.key, &key.bytes);
        document.add_u64(self.token, key.token.0);
        document.add_u64(self.mark, key.mark);
        let (mut length, mut embedded) = (0, None);
        if let Some(record) = record {
            let starts = [word_term(key.bucket, ""), stem_term(key.bucket, "")];
            length = 1;
            for piece in record.pieces() {
                let (to, words) = ([self.words, self.stems], stemmed(piece, settings.language));
                length += add_words(&mut document, to, [&starts[0], &starts[1]], words);
            }
            self.add_parts(&mut document, key.bucket, settings, record);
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
            let (start, words) = (id.term(""), part.words(settings.language));
            add_words(document, [self.field_words, self.field_stems], [&start; 2], words);
        }
        for &(ref name, field, ref vector) in &record.vectors {
            let stored =
                neighbours::encode(neighbours::field_id(bucket, name, field), field, vector);
            document.add_bytes(self.vectors, &stored);
            document.add_bytes(self.kinds, HAS_VECTORS);
        }
    }
}

/// Adds the words of one piece and their stems, each after the start of its term, and returns their
/// number. tantivy leaves a gap between the texts of a field, so no phrase matches across pieces.
fn add_words(
    document: &mut TantivyDocument,
    to: [Field; 2],
    starts: [&str; 2],
    words: impl Iterator<Item = Stemmed>,
) -> u64 {
    let (mut terms, mut count) = ([String::new(), String::new()], 0);
    for (word, stems) in words {
        terms[0].extend([starts[0], &word.text, " "]);
        terms[1].extend(stems.iter().flat_map(|stem| [starts[1], stem, " "]));
        count += 1;
    }
    for (field, text) in to.into_iter().zip(terms).filter(|(_, text)| !text.is_empty()) {
        document.add_text(field, text);
    }
    count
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

#[expect(clippy::cast_possible_truncation, reason = "it takes a slot's number apart")]
pub(super) fn slot_of(number: u64) -> Slot {
    (PartitionId(number as u16), BucketId((number >> 16) as u32))
}

/// Removes a folder, or a file in its place. A failure shows when the folder is created again.
fn remove(path: &Path) {
    let _ = fs::remove_dir_all(path).or_else(|_| fs::remove_file(path));
}

#[expect(clippy::needless_pass_by_value, reason = "it is passed to map_err")]
pub(super) fn text(error: impl ToString) -> String {
    error.to_string()
}

#[cfg(test)]
mod tests {
    use tantivy::index::SegmentId;

    use super::*;

    /// The number of documents that the next merges rewrite. Each segment is given by its documents
    /// and by how many of them are deleted.
    fn rewritten(segments: &[(u32, u32)]) -> u32 {
        let index = Index::create_in_ram(Fields::new().0);
        let meta = |&(all, deleted): &(u32, u32)| {
            index.new_segment_meta(SegmentId::generate_random(), all).with_delete_meta(deleted, 0)
        };
        let metas: Vec<_> = segments.iter().map(meta).collect();
        let policy = Open::new(&index).unwrap().writer.get_merge_policy();
        let merges = policy.compute_merge_candidates(&metas);
        let merged = metas.iter().filter(|it| merges.iter().any(|ids| ids.0.contains(&it.id())));
        merged.map(tantivy::SegmentMeta::num_docs).sum()
    }

    #[test]
    fn a_segment_is_rewritten_for_its_garbage_but_not_for_a_few_writes() {
        let with_writes = |large| rewritten(&[&[large][..], &[(1, 0); 8]].concat());
        assert_eq!(with_writes((2_000, 8)), 8);
        assert_eq!(with_writes((100_000, 60_000)), 40_008);
    }
}
