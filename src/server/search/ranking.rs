//! Runs the task of a search over the visible documents of the last commit.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

use bytes::Bytes;
use tantivy::query::EnableScoring;
use tantivy::schema::{IndexRecordOption, Value};
use tantivy::{DocAddress, DocId, DocSet, TERMINATED, TantivyDocument, TantivyError};

use super::engine::{Open, word_term};
use super::scoring::{self, ClusterStatistics};
use super::segment::{Segment, Visible};
use super::to_score;
use super::vectors::{Vector, Vectors};
use crate::api::search::{Score, TextQuery};
use crate::hash::{Key, Token};
use crate::search::protocol::{Candidate, Findings, Ranking, Scope, Statistics, Task};
use crate::search::query::{self, Query};

/// The index as one scope sees it.
pub(super) struct Reading<'a> {
    open: &'a Open,
    scope: &'a Scope,
    /// For each segment.
    visible: Vec<Arc<Visible>>,
}

/// The best documents so far, by score and then by token, with the worst on top.
struct Best {
    heap: BinaryHeap<(Reverse<Score>, Token, DocAddress)>,
    depth: usize,
    total: u64,
}

impl<'a> Reading<'a> {
    pub(super) fn new(open: &'a mut Open, scope: &'a Scope) -> tantivy::Result<Self> {
        let visible = open.segments.iter_mut().map(|segment| segment.visible(scope));
        let visible = visible.collect::<tantivy::Result<_>>()?;
        Ok(Self { open, scope, visible })
    }

    pub(super) fn run(&self, task: &Task, vectors: Option<&Vectors>) -> tantivy::Result<Findings> {
        let skipped = self.visible.iter().map(|visible| visible.skipped).sum();
        let mut findings = Findings { skipped, ..Findings::default() };
        match task {
            Task::Count(query) => findings.statistics = self.count(query)?,
            Task::Terms { prefix, after, limit } => {
                findings.statistics.terms = self.terms(prefix, after, *limit)?;
            }
            Task::Rank { text, meaning, depth } => {
                if let Some((query, statistics)) = text {
                    findings.by_text = self.rank_by_text(query, statistics, *depth)?;
                }
                if let Some(((embedding, threshold), vectors)) = meaning.as_ref().zip(vectors) {
                    let query = Vector::quantized(&embedding.vector);
                    let mut best = Best::new(*depth);
                    findings.unembedded = self.scan_vectors(vectors, &query, *threshold, &mut best);
                    findings.by_meaning = self.ranking(best)?;
                }
            }
        }
        Ok(findings)
    }

    fn count(&self, query: &TextQuery) -> tantivy::Result<Statistics> {
        let mut statistics = Statistics {
            documents: self.visible.iter().map(|visible| visible.count).sum(),
            words: self.visible.iter().map(|visible| visible.words).sum(),
            terms: BTreeMap::new(),
        };
        let query = self.parse(query)?;
        let terms = |leaf| scoring::terms(self.open.fields, self.scope.bucket, leaf);
        for term in query.scored_leaves().into_iter().flat_map(terms) {
            let name = scoring::name(&term);
            if statistics.terms.contains_key(&name) {
                continue;
            }
            let mut documents = 0;
            for (_, segment, visible) in self.segments() {
                documents += if visible.count == u64::from(segment.reader.max_doc())
                    && !name.ends_with('*')
                {
                    u64::from(segment.reader.inverted_index(term.field())?.doc_freq(&term)?)
                } else {
                    let found = scoring::occurrences(&segment.reader, &term)?;
                    found.iter().filter(|&&(doc, _)| visible.contains(doc)).count() as u64
                };
            }
            statistics.terms.insert(name, documents);
        }
        Ok(statistics)
    }

    fn rank_by_text(
        &self,
        query: &TextQuery,
        statistics: &Statistics,
        depth: usize,
    ) -> tantivy::Result<Ranking> {
        let query = scoring::translate(self.open.fields, self.scope.bucket, &self.parse(query)?);
        let statistics = ClusterStatistics(statistics);
        let scoring =
            EnableScoring::enabled_from_statistics_provider(&statistics, &self.open.searcher);
        let weight = query.weight(scoring)?;
        let mut best = Best::new(depth);
        for (number, segment, visible) in self.segments() {
            weight.for_each(&segment.reader, &mut |doc, score| {
                if visible.contains(doc) {
                    best.offer(to_score(score), segment, DocAddress::new(number, doc));
                }
            })?;
        }
        self.ranking(best)
    }

    /// Offers every document whose cosine reaches the threshold. Returns how many have no vector.
    fn scan_vectors(
        &self,
        vectors: &Vectors,
        query: &Vector,
        threshold: Score,
        best: &mut Best,
    ) -> u64 {
        let mut unembedded = 0;
        for (number, segment, visible) in self.segments() {
            for doc in (0..segment.reader.max_doc()).filter(|&doc| visible.contains(doc)) {
                match segment.vector_id(doc).map(|id| vectors.cosine(id, query)) {
                    Some(Some(score)) if score >= threshold => {
                        best.offer(score, segment, DocAddress::new(number, doc));
                    }
                    Some(None) => unembedded += 1,
                    Some(Some(_)) | None => {}
                }
            }
        }
        unembedded
    }

    /// The first `limit` words of the scope, each with its number of documents. A word among them
    /// is also among the first `limit` of every segment that has it.
    fn terms(
        &self,
        prefix: &str,
        after: &str,
        limit: usize,
    ) -> tantivy::Result<BTreeMap<String, u64>> {
        let term = |word| word_term(self.scope.bucket, word);
        let (bucket_bytes, prefix, after) = (term("").len(), term(prefix), term(after));
        let mut terms: BTreeMap<String, u64> = BTreeMap::new();
        for (_, segment, visible) in self.segments() {
            let index = segment.reader.inverted_index(self.open.fields.words)?;
            let range = index.terms().range();
            let range = if after < prefix { range.ge(&prefix) } else { range.gt(&after) };
            let (mut stream, mut found) = (range.into_stream()?, 0);
            while found < limit && stream.advance() && stream.key().starts_with(prefix.as_bytes()) {
                let mut postings =
                    index.read_postings_from_terminfo(stream.value(), IndexRecordOption::Basic)?;
                let mut documents = 0;
                while postings.doc() != TERMINATED {
                    documents += u64::from(visible.contains(postings.doc()));
                    postings.advance();
                }
                if documents > 0 {
                    let word = String::from_utf8_lossy(&stream.key()[bucket_bytes..]).into_owned();
                    *terms.entry(word).or_default() += documents;
                    found += 1;
                }
            }
        }
        Ok(terms.into_iter().take(limit).collect())
    }

    /// Looks up the keys of the best documents.
    fn ranking(&self, best: Best) -> tantivy::Result<Ranking> {
        let candidate = |(Reverse(score), token, address): (Reverse<Score>, Token, DocAddress)| {
            let stored: TantivyDocument = self.open.searcher.doc(address)?;
            let key = stored.get_first(self.open.fields.key).and_then(|key| key.as_bytes());
            let key =
                Key::at(token, self.scope.bucket, Bytes::copy_from_slice(key.unwrap_or_default()));
            let segment = &self.open.segments[address.segment_ord as usize];
            Ok(Candidate { key, score, text_hash: segment.hashes.get_val(address.doc_id) })
        };
        let candidates = best.heap.into_sorted_vec().into_iter().map(candidate);
        Ok(Ranking { best: candidates.collect::<tantivy::Result<_>>()?, total: best.total })
    }

    /// The coordinator has parsed the same text, so this fails only if its version differs.
    fn parse(&self, query: &TextQuery) -> tantivy::Result<Query> {
        let parsed = query::parse(query, self.scope.settings.language);
        parsed.map(|(query, _)| query).map_err(TantivyError::InvalidArgument)
    }

    /// The segments that have visible documents, with their numbers.
    fn segments(&self) -> impl Iterator<Item = (u32, &Segment, &Visible)> {
        let all = (0..).zip(&self.open.segments).zip(&self.visible);
        let all = all.map(|((number, segment), visible)| (number, segment, &**visible));
        all.filter(|(.., visible)| visible.count > 0)
    }
}

impl Best {
    fn new(depth: usize) -> Self {
        Self { heap: BinaryHeap::new(), depth, total: 0 }
    }

    fn offer(&mut self, score: Score, segment: &Segment, address: DocAddress) {
        self.total += 1;
        let entry = |doc: DocId| (Reverse(score), Token(segment.tokens.get_val(doc)), address);
        if self.heap.len() < self.depth {
            self.heap.push(entry(address.doc_id));
        } else if let Some(mut worst) = self.heap.peek_mut()
            && Reverse(score) <= worst.0
            && entry(address.doc_id) < *worst
        {
            *worst = entry(address.doc_id);
        }
    }
}
