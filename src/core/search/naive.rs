//! A [`TextIndex`] that scans a map. Its scores depend on the statistics that it is given, as those
//! of BM25 do, and its vectors are hashes of words.
//!
//! The other oracles need the plain values that the random clients write, like `w17`. So this index
//! gives such a value the fields `n`, here 17, and `odd`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use crate::api::search::fields::{FieldChoice, Sort};
use crate::api::search::vectors::closeness;
use crate::api::search::{IndexSettings, Score, TextQuery};
use crate::causality::has_expired;
use crate::hash::{Key, PartitionId};
use crate::ordering::{CollectMap, OrderBy};
use crate::search::analyzer::{text_hash, words};
use crate::search::documents::Parsed;
use crate::search::fields::Record;
use crate::search::protocol::{Candidate, Embedding, Findings, Ranking, Scope, Statistics, Task};
use crate::search::query::{Analyzed, Leaf, Query};
use crate::search::selection::{Details, Place, Selection, Tally};
use crate::search::{Document, Inventory, KeyId, Slot, Snapshot, TextIndex};

/// The fingerprint of the one model that all simulated nodes have.
const MODEL: u64 = 1;

#[derive(Clone, Debug, Default)]
struct Documents(BTreeMap<Key, Arc<Indexed>>);

#[derive(Debug)]
struct Indexed {
    id: KeyId,
    partition: PartitionId,
    digest: u64,
    is_cut: bool,
    values: Vec<Value>,
}

/// An index in memory, which a crash empties.
#[derive(Debug, Default)]
pub struct NaiveIndex {
    pending: Documents,
    committed: Arc<Documents>,
    /// The number of commits after which one fails.
    pub fails_after: Option<u32>,
}

#[derive(Debug)]
struct Value {
    /// `None` = it is not UTF-8.
    text: Option<Text>,
    from_ms: u64,
    expiry_ms: u64,
}

#[derive(Debug)]
struct Text {
    analyzed: Analyzed,
    record: Record,
    vector: Vec<Score>,
}

/// The vector of a text: one dimension for each byte of the hashes of its words.
pub fn embed(text: &str) -> Embedding {
    let mut vector = vec![0; 8];
    for word in words(text) {
        let bytes = text_hash(&word.text).to_le_bytes();
        vector.iter_mut().zip(bytes).for_each(|(sum, byte)| *sum += Score::from(byte));
    }
    Embedding { model: MODEL, vector }
}

/// The number in a value of a random client.
pub fn number_in(value: &[u8]) -> Option<u64> {
    let digits = value.strip_prefix(b"w")?.split(|byte| !byte.is_ascii_digit()).next()?;
    str::from_utf8(digits).ok()?.parse().ok()
}

fn record(value: &[u8], choice: &FieldChoice) -> Option<Record> {
    let mut record = Record::new(value, choice)?;
    if let Some(n) = number_in(value) {
        let fields = format!(r#"{{"n":{n},"odd":{}}}"#, n % 2 == 1);
        record.parts = Record::new(fields.as_bytes(), choice)?.parts;
    }
    Some(record)
}

impl TextIndex for NaiveIndex {
    fn replace(
        &mut self,
        partition: PartitionId,
        (settings, choice): (IndexSettings, &FieldChoice),
        document: &Document,
    ) -> Result<(), String> {
        let analyze = |record: Record| Text {
            analyzed: Analyzed::of(&record, settings.language),
            vector: embed(record.embedded()).vector,
            record,
        };
        let values = document.spans().map(|(value, from_ms, expiry_ms)| Value {
            text: record(value, choice).map(analyze),
            from_ms,
            expiry_ms,
        });
        let (id, digest) = (document.id(), document.digest((settings, choice)));
        let indexed =
            Indexed { id, partition, digest, is_cut: document.is_cut, values: values.collect() };
        if indexed.values.is_empty() {
            self.pending.0.remove(&document.key);
        } else {
            self.pending.0.insert(document.key.clone(), Arc::new(indexed));
        }
        Ok(())
    }

    fn remove(&mut self, key: KeyId) {
        self.pending.0.retain(|_, indexed| indexed.id != key);
    }

    fn inventory(&self, slot: Slot) -> Result<Inventory, String> {
        let own = self.committed.0.iter().filter(|(key, it)| (it.partition, key.bucket) == slot);
        Ok(own.map(|(_, indexed)| (indexed.id, indexed.digest)).collect_map())
    }

    fn clear(&mut self, slot: Slot) -> Result<(), String> {
        self.pending.0.retain(|key, indexed| (indexed.partition, key.bucket) != slot);
        Ok(())
    }

    fn commit(&mut self) -> Result<(), String> {
        if self.fails_after.take_if(|commits| *commits == 0).is_some() {
            return Err("a simulated error".to_owned());
        }
        self.fails_after = self.fails_after.map(|commits| commits - 1);
        self.committed = Arc::new(self.pending.clone());
        Ok(())
    }

    fn reset(&mut self) {
        (self.pending, self.committed) = Default::default();
    }

    fn has_model(&self, model: u64) -> bool {
        model == MODEL
    }

    fn lacks_space(&self) -> bool {
        false
    }

    fn snapshot(&self, _left_ms: u64) -> Box<dyn Snapshot> {
        Box::new(Arc::clone(&self.committed))
    }
}

impl Snapshot for Arc<Documents> {
    fn await_vectors(&self, _scope: &Scope) -> Result<BTreeSet<PartitionId>, String> {
        Ok(BTreeSet::new())
    }

    fn read(&self, scope: &Scope, task: &Task) -> Result<Findings, String> {
        let (mut findings, mut texts) = (Findings::default(), Vec::new());
        for (key, indexed) in &self.0 {
            let Indexed { partition, is_cut, values, .. } = &**indexed;
            let has_prefix = scope.prefixes.iter().any(|prefix| key.bytes.starts_with(prefix));
            if !has_prefix && !scope.prefixes.is_empty() {
                continue;
            }
            let is_visible = |value: &&Value| {
                let is_live =
                    value.from_ms <= scope.unix_ms && !has_expired(value.expiry_ms, scope.unix_ms);
                is_live && key.bucket == scope.bucket && scope.partitions.contains(partition)
            };
            for value in values.iter().filter(is_visible) {
                findings.cut = findings.cut.or(is_cut.then(|| key.bytes.clone()));
                findings.skipped += u64::from(value.text.is_none());
                texts.extend(value.text.iter().map(|text| (key, text)));
            }
        }
        let (selection, language) = (&scope.selection, scope.settings.language);
        let parse = |query: &TextQuery| selection.parse(query, language);
        match task {
            Task::Count(query) => findings.statistics = count(&texts, &parse(query)?),
            Task::Terms { prefix, after, limit } => {
                let mut terms = terms(&texts);
                terms.retain(|term, _| term.starts_with(prefix) && term > after);
                findings.statistics.terms = terms.into_iter().take(*limit).collect();
            }
            Task::Fields(names) => findings.details = fields(&texts, names),
            Task::Nearest { query, statistics, depth } => {
                let Parsed { query, nearest } = selection.parse_with_vector(query)?;
                texts.retain(|(_, text)| query.matches(&text.analyzed));
                if let Some(statistics) = statistics {
                    let score = |text: &Text| score(text, &query, statistics);
                    let (all, details) = ((selection, usize::MAX), &mut Details::default());
                    findings.by_text = rank(&texts, all, details, score, |it| (it.hash, true));
                }
                let score = |text: &Text| nearest.as_ref()?.distance(&text.record).map(closeness);
                let (wanted, details) = ((selection, *depth), &mut findings.details);
                findings.by_meaning = rank(&texts, wanted, details, score, |it| (it.hash, true));
            }
            Task::Rank { text, meaning, depth } => {
                let filter = selection.filter(language)?;
                texts.retain(|(_, text)| filter.iter().all(|it| it.matches(&text.analyzed)));
                let (wanted, details) = ((selection, *depth), &mut findings.details);
                if let Some((query, statistics)) = text {
                    let query = parse(query)?;
                    let score = |text: &Text| score(text, &query, statistics);
                    findings.by_text = rank(&texts, wanted, details, score, |it| (it.hash, true));
                }
                if let Some((embedding, threshold)) = meaning {
                    let dot = |text: &Text| {
                        text.vector.iter().zip(&embedding.vector).map(|(a, b)| a * b).sum()
                    };
                    let score =
                        |text: &Text| Some(dot(text)).filter(|score: &Score| score >= threshold);
                    let query = text.as_ref().map(|(query, _)| parse(query)).transpose()?;
                    let identify = |record: &Record| {
                        let matches =
                            |query: &Query| query.matches(&Analyzed::of(record, language));
                        (text_hash(record.embedded()), query.as_ref().is_some_and(matches))
                    };
                    findings.by_meaning = rank(&texts, wanted, details, score, identify);
                }
            }
        }
        Ok(findings)
    }
}

fn fields(texts: &[(&Key, &Text)], names: &BTreeSet<String>) -> Details {
    let mut details = Details::default();
    for (_, Text { record, .. }) in texts {
        details.beyond_limits += u64::from(record.exceeds_limits);
        for part in record.parts.iter().filter(|part| names.contains(&part.path)) {
            details.schema.entry(part.path.clone()).or_default().insert(part.kind());
        }
    }
    details
}

fn count(texts: &[(&Key, &Text)], query: &Query) -> Statistics {
    let documents =
        |leaf: &Leaf| texts.iter().filter(|(_, text)| occurs(leaf, text)).count() as u64;
    let terms =
        query.scored_leaves().into_iter().map(|leaf| (format!("{leaf:?}"), documents(leaf)));
    Statistics {
        documents: texts.len() as u64,
        words: texts.iter().map(|(_, text)| text.analyzed.words.len() as u64).sum(),
        terms: terms.collect_map(),
    }
}

fn terms(texts: &[(&Key, &Text)]) -> BTreeMap<String, u64> {
    let mut terms = BTreeMap::new();
    for (_, text) in texts {
        let mut words: Vec<&String> = text.analyzed.words.iter().map(|word| &word.text).collect();
        words.sort();
        words.dedup();
        for word in words {
            *terms.entry(word.clone()).or_default() += 1;
        }
    }
    terms
}

fn score(text: &Text, query: &Query, statistics: &Statistics) -> Option<Score> {
    let weight = |leaf: &Leaf| {
        let documents = statistics.terms.get(&format!("{leaf:?}")).copied().unwrap_or(0);
        (1_000 * statistics.documents + statistics.words) * 1_000 / (documents + 1)
    };
    let leaves = || query.scored_leaves().into_iter().filter(|leaf| occurs(leaf, text));
    query.matches(&text.analyzed).then(|| leaves().map(weight).sum::<u64>().cast_signed())
}

fn occurs(leaf: &Leaf, text: &Text) -> bool {
    leaf.occurrences(&text.analyzed).next().is_some()
}

fn rank(
    texts: &[(&Key, &Text)],
    (selection, depth): (&Selection, usize),
    details: &mut Details,
    score: impl Fn(&Text) -> Option<Score>,
    identify: impl Fn(&Record) -> (u64, bool),
) -> Ranking {
    let mut found = Vec::new();
    let mut tallies = vec![Tally::new(); selection.counted.len()];
    for &(key, text @ Text { record, .. }) in texts {
        let Some(score) = score(text) else { continue };
        for (field, tally) in selection.counted.iter().zip(&mut tallies) {
            for value in record.scalars(field).collect::<BTreeSet<_>>() {
                *tally.entry(Bytes::copy_from_slice(value)).or_default() += 1;
            }
        }
        let place = match &selection.sort {
            None => Place::Score(Reverse(score)),
            Some(sort @ Sort { field: None, .. }) => Place::of(sort, Some(&key.bytes)),
            Some(sort @ Sort { field: Some(it), .. }) => {
                Place::of(sort, record.sort_value(it, sort))
            }
        };
        let (text_hash, is_match) = identify(record);
        found.push((place, Candidate { score, key: key.clone(), text_hash, is_match }));
    }
    for (field, tally) in selection.counted.iter().zip(tallies) {
        details.set_counts(field, tally);
    }
    let position = |(place, it): &(Place, Candidate)| (place.clone(), it.key.token);
    let total = found.len() as u64;
    found.retain(|it| selection.after.as_ref().is_none_or(|after| position(it) > *after));
    found.order_by_key(position);
    found.truncate(depth);
    selection.ranking(found, total, details)
}
