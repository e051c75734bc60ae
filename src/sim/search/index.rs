//! A [`TextIndex`] that scans a map. Its scores depend on the statistics that it is given, as those
//! of BM25 do, and its vectors are hashes of words.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::api::search::{IndexSettings, Score, TextQuery};
use crate::hash::{Key, PartitionId};
use crate::search::analyzer::{indexed_text, text_hash, words};
use crate::search::protocol::{Candidate, Embedding, Findings, Ranking, Scope, Statistics, Task};
use crate::search::query::{self, Analyzed, Leaf, Query};
use crate::search::{Document, Slot, TextIndex};

/// The fingerprint of the one model that all simulated nodes have.
const MODEL: u64 = 1;

type Documents = BTreeMap<Key, (PartitionId, Arc<[Value]>)>;

/// An index in memory, which a crash empties.
#[derive(Debug, Default)]
pub(crate) struct NaiveIndex {
    pending: Documents,
    committed: Documents,
    /// The number of commits after which one fails.
    pub(super) fails_after: Option<u32>,
}

#[derive(Debug)]
struct Value {
    /// `None` = it is not UTF-8.
    text: Option<Text>,
    expiry_ms: u64,
}

#[derive(Debug)]
struct Text {
    analyzed: Analyzed,
    hash: u64,
    vector: Vec<Score>,
}

/// The vector of a text: one dimension for each byte of the hashes of its words.
pub(super) fn embed(text: &str) -> Embedding {
    let mut vector = vec![0; 8];
    for word in words(text) {
        let bytes = text_hash(&word.text).to_le_bytes();
        vector.iter_mut().zip(bytes).for_each(|(sum, byte)| *sum += Score::from(byte));
    }
    Embedding { model: MODEL, vector }
}

impl TextIndex for NaiveIndex {
    fn replace(
        &mut self,
        partition: PartitionId,
        settings: IndexSettings,
        document: &Document,
    ) -> Result<(), String> {
        let analyze = |text| Text {
            analyzed: Analyzed::new(text, settings.language),
            hash: text_hash(text),
            vector: embed(text).vector,
        };
        let values = document.values.iter();
        let values = values
            .map(|(value, at)| Value { text: indexed_text(value).map(analyze), expiry_ms: *at });
        self.pending.insert(document.key.clone(), (partition, values.collect()));
        Ok(())
    }

    fn clear(&mut self, slot: Slot) -> Result<(), String> {
        self.pending.retain(|key, (partition, _)| (*partition, key.bucket) != slot);
        Ok(())
    }

    fn commit(&mut self) -> Result<(), String> {
        if self.fails_after.take_if(|commits| *commits == 0).is_some() {
            return Err("a simulated error".to_owned());
        }
        self.fails_after = self.fails_after.map(|commits| commits - 1);
        self.committed.clone_from(&self.pending);
        Ok(())
    }

    fn reset(&mut self) {
        self.pending.clear();
        self.committed.clear();
    }

    fn has_model(&self, model: u64) -> bool {
        model == MODEL
    }

    fn read(&mut self, scope: &Scope, task: &Task) -> Result<Findings, String> {
        let (mut findings, mut texts) = (Findings::default(), Vec::new());
        for (key, (partition, values)) in &self.committed {
            let has_prefix = scope.prefixes.iter().any(|prefix| key.bytes.starts_with(prefix));
            if !has_prefix && !scope.prefixes.is_empty() {
                continue;
            }
            let is_visible = |value: &&Value| {
                let is_live = value.expiry_ms == 0 || value.expiry_ms > scope.unix_ms;
                is_live && key.bucket == scope.bucket && scope.partitions.contains(partition)
            };
            for value in values.iter().filter(is_visible) {
                findings.skipped += u64::from(value.text.is_none());
                texts.extend(value.text.iter().map(|text| (key, text)));
            }
        }
        let parse = |query: &TextQuery| query::parse(query, scope.settings.language).map(|it| it.0);
        match task {
            Task::Count(query) => findings.statistics = count(&texts, &parse(query)?),
            Task::Terms { prefix, after, limit } => {
                let mut terms = terms(&texts);
                terms.retain(|term, _| term.starts_with(prefix) && term > after);
                findings.statistics.terms = terms.into_iter().take(*limit).collect();
            }
            Task::Rank { text, meaning, depth } => {
                if let Some((query, statistics)) = text {
                    let query = parse(query)?;
                    findings.by_text = rank(&texts, *depth, |text| score(text, &query, statistics));
                }
                if let Some((embedding, threshold)) = meaning {
                    let dot = |text: &Text| {
                        text.vector.iter().zip(&embedding.vector).map(|(a, b)| a * b).sum()
                    };
                    let score =
                        |text: &Text| Some(dot(text)).filter(|score: &Score| score >= threshold);
                    findings.by_meaning = rank(&texts, *depth, score);
                }
            }
        }
        Ok(findings)
    }
}

fn count(texts: &[(&Key, &Text)], query: &Query) -> Statistics {
    let documents =
        |leaf: &Leaf| texts.iter().filter(|(_, text)| occurs(leaf, text)).count() as u64;
    let terms =
        query.scored_leaves().into_iter().map(|leaf| (format!("{leaf:?}"), documents(leaf)));
    Statistics {
        documents: texts.len() as u64,
        words: texts.iter().map(|(_, text)| text.analyzed.words.len() as u64).sum(),
        terms: terms.collect(),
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

fn rank(texts: &[(&Key, &Text)], depth: usize, score: impl Fn(&Text) -> Option<Score>) -> Ranking {
    let candidate = |&(key, text): &(&Key, &Text)| {
        Some(Candidate { score: score(text)?, key: key.clone(), text_hash: text.hash })
    };
    let best: Vec<Candidate> = texts.iter().filter_map(candidate).collect();
    let mut ranking = Ranking { total: best.len() as u64, best };
    ranking.truncate(depth);
    ranking
}
