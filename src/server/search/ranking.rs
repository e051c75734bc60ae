//! Runs the task of a search over the visible documents of the last commit.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use peerage_core::api::search::{Score, TextQuery};
use peerage_core::hash::Key;
use peerage_core::search::fields::scalar::Kind;
use peerage_core::search::protocol::{Candidate, Findings, Ranking, Scope, Statistics, Task};
use peerage_core::search::query::Query;
use peerage_core::search::selection::{Details, Tally};
use tantivy::query::EnableScoring;
use tantivy::schema::{IndexRecordOption, Value};
use tantivy::{DocAddress, DocSet, TERMINATED, TantivyDocument, TantivyError, Term};

use super::collector::Collector;
use super::columns::FieldId;
use super::engine::{Open, word_term};
use super::filter::{Matcher, combine, marked};
use super::scoring::{self, ClusterStatistics};
use super::segment::{Segment, Visible};
use super::to_score;
use super::vectors::{Vector, Vectors};

/// The index as one scope sees it.
pub(super) struct Reading<'a> {
    open: &'a Open,
    scope: &'a Scope,
    /// For each segment.
    visible: Vec<Arc<Visible>>,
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
            Task::Fields(names) => findings.details = self.fields(names)?,
            Task::Rank { text, meaning, depth } => {
                let filter = self.scope.selection.filter(self.scope.settings.language);
                let allowed =
                    self.allowed(filter.map_err(TantivyError::InvalidArgument)?.as_ref())?;
                if let Some((query, statistics)) = text {
                    let mut found = self.collectors(*depth)?;
                    self.match_text(&self.parse(query)?, statistics, &allowed, &mut found)?;
                    findings.by_text = self.ranking(&found, *depth, &mut findings.details)?;
                }
                if let Some(((embedding, threshold), vectors)) = meaning.as_ref().zip(vectors) {
                    let query = (&Vector::quantized(&embedding.vector), *threshold);
                    let mut found = self.collectors(*depth)?;
                    findings.unembedded = self.scan_vectors(vectors, query, &allowed, &mut found);
                    findings.by_meaning = self.ranking(&found, *depth, &mut findings.details)?;
                }
            }
        }
        Ok(findings)
    }

    /// The kinds of values that visible documents have in these fields.
    fn fields(&self, names: &BTreeSet<String>) -> tantivy::Result<Details> {
        let beyond_limits = self.visible.iter().map(|visible| visible.beyond_limits).sum();
        let mut details = Details { beyond_limits, ..Details::default() };
        for (name, kind) in names.iter().flat_map(|name| Kind::ALL.map(|kind| (name, kind))) {
            let term = FieldId::new(self.scope.bucket, name).value(&[kind as u8]);
            let term = Term::from_field_bytes(self.open.fields.kinds, &term);
            for (_, segment, visible) in self.segments() {
                let index = segment.reader.inverted_index(term.field())?;
                let postings = index.read_postings(&term, IndexRecordOption::Basic)?;
                let Some(mut postings) = postings else { continue };
                while postings.doc() != TERMINATED && !visible.contains(postings.doc()) {
                    postings.advance();
                }
                if postings.doc() != TERMINATED {
                    details.schema.entry(name.clone()).or_default().insert(kind);
                    break;
                }
            }
        }
        Ok(details)
    }

    fn count(&self, query: &TextQuery) -> tantivy::Result<Statistics> {
        let mut statistics = Statistics {
            documents: self.visible.iter().map(|visible| visible.count).sum(),
            words: self.visible.iter().map(|visible| visible.words).sum(),
            terms: BTreeMap::new(),
        };
        let query = self.parse(query)?;
        let terms = |leaf| scoring::terms(&self.open.fields, self.scope.bucket, leaf);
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

    /// For each of [`Reading::segments`], its visible documents that pass the filter.
    fn allowed(&self, filter: Option<&Query>) -> tantivy::Result<Vec<Cow<'_, [bool]>>> {
        let mut allowed = Vec::new();
        for (_, segment, visible) in self.segments() {
            let mut documents = Cow::Borrowed(&visible.documents[..]);
            if let Some(filter) = filter {
                combine(documents.to_mut(), &self.matches(segment, filter)?, |a, b| a & b);
            }
            allowed.push(documents);
        }
        Ok(allowed)
    }

    fn matches(&self, segment: &Segment, query: &Query) -> tantivy::Result<Vec<bool>> {
        Matcher { open: self.open, segment, bucket: self.scope.bucket }.matches(query)
    }

    fn collectors(&self, depth: usize) -> tantivy::Result<Vec<Collector<'_>>> {
        self.segments().map(|(_, segment, _)| Collector::new(segment, self.scope, depth)).collect()
    }

    fn match_text(
        &self,
        query: &Query,
        statistics: &Statistics,
        allowed: &[Cow<'_, [bool]>],
        found: &mut [Collector<'_>],
    ) -> tantivy::Result<()> {
        let statistics = ClusterStatistics(statistics);
        let scoring =
            EnableScoring::enabled_from_statistics_provider(&statistics, &self.open.searcher);
        for (((_, segment, _), allowed), found) in self.segments().zip(allowed).zip(found) {
            let matching = |query: &Query| {
                let mut matches = self.matches(segment, query)?;
                combine(&mut matches, allowed, |a, b| a & b);
                Ok(marked(&matches))
            };
            if query.scored_leaves().is_empty() {
                matching(query)?.into_iter().for_each(|doc| found.offer(doc, 0));
                continue;
            }
            let query = scoring::translate(&self.open.fields, self.scope.bucket, query, &matching)?;
            query.weight(scoring)?.for_each(&segment.reader, &mut |doc, score| {
                if allowed[doc as usize] {
                    found.offer(doc, to_score(score));
                }
            })?;
        }
        Ok(())
    }

    /// Offers every document whose cosine reaches the threshold. Returns how many have no vector.
    fn scan_vectors(
        &self,
        vectors: &Vectors,
        (query, threshold): (&Vector, Score),
        allowed: &[Cow<'_, [bool]>],
        found: &mut [Collector<'_>],
    ) -> u64 {
        let mut unembedded = 0;
        for (((_, segment, _), allowed), found) in self.segments().zip(allowed).zip(found) {
            for doc in (0..segment.reader.max_doc()).filter(|&doc| allowed[doc as usize]) {
                match segment.vector_id(doc).map(|id| vectors.cosine(id, query)) {
                    Some(Some(score)) if score >= threshold => found.offer(doc, score),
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

    /// Merges the matches of the segments, and looks up the keys of the first `depth`. The counts,
    /// and the candidates of a sorted search, replace those in `details`.
    fn ranking(
        &self,
        found: &[Collector<'_>],
        depth: usize,
        details: &mut Details,
    ) -> tantivy::Result<Ranking> {
        let selection = &self.scope.selection;
        let (mut first, mut tallies) = (Vec::new(), vec![Tally::new(); selection.counted.len()]);
        for ((number, ..), found) in self.segments().zip(found) {
            found.add_counts(&mut tallies)?;
            let own = found.first()?.into_iter();
            first.extend(own.map(|(at, doc, score)| (at, DocAddress::new(number, doc), score)));
        }
        for (field, tally) in selection.counted.iter().zip(tallies) {
            details.set_counts(field, tally);
        }
        first.sort_unstable();
        let mut candidates = Vec::new();
        for ((place, token), address, score) in first.into_iter().take(depth) {
            let stored: TantivyDocument = self.open.searcher.doc(address)?;
            let key = stored.get_first(self.open.fields.key).and_then(|key| key.as_bytes());
            let key =
                Key::at(token, self.scope.bucket, Bytes::copy_from_slice(key.unwrap_or_default()));
            let segment = &self.open.segments[address.segment_ord as usize];
            let text_hash = segment.hashes.get_val(address.doc_id);
            candidates.push((place, Candidate { key, score, text_hash }));
        }
        Ok(selection.ranking(candidates, found.iter().map(|it| it.total).sum(), details))
    }

    /// The coordinator has parsed the same text, so this fails only if its version differs.
    fn parse(&self, query: &TextQuery) -> tantivy::Result<Query> {
        let parsed = self.scope.selection.parse(query, self.scope.settings.language);
        parsed.map_err(TantivyError::InvalidArgument)
    }

    /// The segments that have visible documents, with their numbers.
    fn segments(&self) -> impl Iterator<Item = (u32, &Segment, &Visible)> {
        let all = (0..).zip(&self.open.segments).zip(&self.visible);
        let all = all.map(|((number, segment), visible)| (number, segment, &**visible));
        all.filter(|(.., visible)| visible.count > 0)
    }
}
