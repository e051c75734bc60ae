//! Runs the task of a search over the visible documents of the last commit.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use peerage_core::api::search::{SCORE_ONE, Score, TextQuery};
use peerage_core::hash::{Key, PartitionId};
use peerage_core::search::documents::Parsed;
use peerage_core::search::fields::scalar::Kind;
use peerage_core::search::protocol::{Candidate, Findings, Ranking, Scope, Statistics, Task};
use peerage_core::search::query::Query;
use peerage_core::search::selection::{Details, Selection, Tally};
use tantivy::query::EnableScoring;
use tantivy::schema::{IndexRecordOption, Value};
use tantivy::{DocAddress, DocSet, TERMINATED, TantivyDocument, TantivyError, Term};

use super::collector::Collector;
use super::columns::FieldId;
use super::engine::word_term;
use super::filter::{Matcher, combine, marked};
use super::neighbours;
use super::scoring::{self, ClusterStatistics};
use super::segment::{Segment, Visible};
use super::snapshot::{Commit, Limit};
use super::to_score;
use super::vectors::{SharedVectors, Vector, VectorId, Vectors};

/// The index as one scope sees it.
pub(super) struct Reading<'a> {
    commit: &'a Commit,
    limit: Limit,
    scope: &'a Scope,
    /// For each segment.
    visible: Vec<Arc<Visible>>,
}

impl<'a> Reading<'a> {
    pub(super) fn new(commit: &'a Commit, scope: &'a Scope, limit: Limit) -> tantivy::Result<Self> {
        limit.check()?;
        let visible = commit.segments.iter().map(|segment| segment.visible(scope, limit));
        let visible = visible.collect::<tantivy::Result<_>>()?;
        Ok(Self { commit, limit, scope, visible })
    }

    /// The documents that lack their vector.
    pub(super) fn unembedded(
        &self,
        vectors: &SharedVectors,
    ) -> Vec<(VectorId, PartitionId, DocAddress)> {
        let (vectors, mut lacking) = (vectors.read(), Vec::new());
        for (number, segment, visible) in self.segments() {
            for doc in marked(&visible.documents) {
                let is_lacking =
                    |&id: &VectorId| vectors.as_ref().is_none_or(|it| !it.contains(id));
                let id = segment.vector_id(doc).filter(is_lacking);
                lacking.extend(
                    id.map(|id| (id, segment.partition(doc), DocAddress::new(number, doc))),
                );
            }
        }
        lacking
    }

    pub(super) fn run(&self, task: &Task, vectors: &SharedVectors) -> tantivy::Result<Findings> {
        let skipped = self.visible.iter().map(|visible| visible.skipped).sum();
        let cut =
            self.segments().find_map(|(number, _, it)| Some(DocAddress::new(number, it.cut?)));
        let cut = cut.map(|address| self.key_at(address)).transpose()?;
        let mut findings = Findings { skipped, cut, ..Findings::default() };
        match task {
            Task::Count(query) => findings.statistics = self.count(query)?,
            Task::Terms { prefix, after, limit } => {
                findings.statistics.terms = self.terms(prefix, after, *limit)?;
            }
            Task::Fields(names) => findings.details = self.fields(names)?,
            Task::Nearest { query, statistics, depth } => {
                self.nearest((query, statistics.as_ref()), *depth, &mut findings)?;
            }
            Task::Rank { text, meaning, depth } => {
                let filter = self.scope.selection.filter(self.scope.settings.language);
                let allowed =
                    self.allowed(filter.map_err(TantivyError::InvalidArgument)?.as_ref())?;
                let (details, mut matches) = (&mut findings.details, BTreeMap::new());
                if let Some((query, statistics)) = text {
                    let (query, mut found) = (self.parse(query)?, self.collectors(*depth)?);
                    self.match_text(&query, statistics, &allowed, &mut found)?;
                    let identify = |segment: &Segment, at: DocAddress| {
                        (segment.hashes.get_val(at.doc_id), true)
                    };
                    findings.by_text = self.ranking(&found, *depth, details, identify)?;
                    for (number, segment, _) in self.segments().filter(|_| meaning.is_some()) {
                        matches.insert(number, self.matches(segment, &query)?);
                    }
                }
                if let Some((embedding, threshold)) = meaning
                    && let Some(vectors) = &*vectors.read()
                {
                    let query = (&Vector::quantized(&embedding.vector), *threshold);
                    let mut found = self.collectors(*depth)?;
                    findings.unembedded =
                        self.scan_vectors(vectors, query, &allowed, (&mut found, *depth))?;
                    let identify = |segment: &Segment, at: DocAddress| {
                        let is_match =
                            matches.get(&at.segment_ord).map(|it| it[at.doc_id as usize]);
                        (segment.embedded.get_val(at.doc_id), is_match == Some(true))
                    };
                    findings.by_meaning = self.ranking(&found, *depth, details, identify)?;
                }
            }
        }
        Ok(findings)
    }

    /// Ranks by meaning the documents that are nearest to the vector of a query, among those that
    /// match the rest of it. With statistics, the same documents are also ranked by text.
    fn nearest(
        &self,
        (query, statistics): (&TextQuery, Option<&Statistics>),
        depth: usize,
        findings: &mut Findings,
    ) -> tantivy::Result<()> {
        let parsed = self.scope.selection.parse_with_vector(query);
        let Parsed { query, nearest } = parsed.map_err(TantivyError::InvalidArgument)?;
        let Some(nearest) = nearest else { return Ok(()) };
        let wanted =
            (neighbours::field_id(self.scope.bucket, &nearest.field, nearest.of), &nearest);
        let (mut allowed, mut bounds) = (self.allowed(Some(&query))?, Vec::new());
        for ((_, segment, _), allowed) in self.segments().zip(&allowed) {
            bounds.push(segment.sketches.bounds(wanted, (allowed, depth), self.limit)?);
        }
        let radius = neighbours::radius(&nearest, &bounds, depth);
        let mut found = self.collectors(depth)?;
        for (((_, segment, _), bounds), found) in self.segments().zip(&bounds).zip(&mut found) {
            segment.sketches.offer(&segment.reader, wanted, (bounds, radius), found, self.limit)?;
        }
        let identify =
            |segment: &Segment, at: DocAddress| (segment.hashes.get_val(at.doc_id), true);
        findings.by_meaning = self.ranking(&found, depth, &mut findings.details, identify)?;
        let Some(statistics) = statistics else { return Ok(()) };
        for (allowed, found) in allowed.iter_mut().zip(&found) {
            let allowed = allowed.to_mut();
            allowed.fill(false);
            found.first()?.into_iter().for_each(|(_, doc, _)| allowed[doc as usize] = true);
        }
        let (mut scored, mut details) = (self.collectors(usize::MAX)?, Details::default());
        self.match_text(&query, statistics, &allowed, &mut scored)?;
        findings.by_text = self.ranking(&scored, usize::MAX, &mut details, identify)?;
        findings.by_text.best.extend(details.sorted.into_iter().map(|(_, candidate)| candidate));
        Ok(())
    }

    /// The kinds of values that visible documents have in these fields.
    fn fields(&self, names: &BTreeSet<String>) -> tantivy::Result<Details> {
        let beyond_limits = self.visible.iter().map(|visible| visible.beyond_limits).sum();
        let mut details = Details { beyond_limits, ..Details::default() };
        for (name, kind) in names.iter().flat_map(|name| Kind::ALL.map(|kind| (name, kind))) {
            let term = FieldId::new(self.scope.bucket, name).value(&[kind as u8]);
            let term = Term::from_field_bytes(self.commit.fields.kinds, &term);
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
        let terms = |leaf| scoring::terms(&self.commit.fields, self.scope.bucket, leaf);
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
                    let found = scoring::occurrences(&segment.reader, &term, self.limit)?;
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
        Matcher { commit: self.commit, limit: self.limit, segment, bucket: self.scope.bucket }
            .matches(query)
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
            EnableScoring::enabled_from_statistics_provider(&statistics, &self.commit.searcher);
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
            let scope = (self.scope.bucket, self.limit);
            let query = scoring::translate(&self.commit.fields, scope, query, &matching)?;
            let (mut scorer, mut step) = (query.weight(scoring)?.scorer(&segment.reader, 1.0)?, 0);
            while scorer.doc() != TERMINATED {
                self.limit.check_at(step)?;
                if allowed[scorer.doc() as usize] {
                    found.offer(scorer.doc(), to_score(scorer.score()));
                }
                scorer.advance();
                step += 1;
            }
        }
        Ok(())
    }

    /// Offers every document whose cosine reaches the threshold, or those that a graph proposes if
    /// only the first `depth` of all matter. Returns how many have no vector.
    fn scan_vectors(
        &self,
        vectors: &Vectors,
        (query, threshold): (&Vector, Score),
        allowed: &[Cow<'_, [bool]>],
        (found, depth): (&mut [Collector<'_>], usize),
    ) -> tantivy::Result<u64> {
        let Selection { sort, after, counted, .. } = &self.scope.selection;
        let needs_all =
            threshold >= -SCORE_ONE || sort.is_some() || after.is_some() || !counted.is_empty();
        let mut unembedded = 0;
        for (((_, segment, _), allowed), found) in self.segments().zip(allowed).zip(found) {
            let graph = segment.graphs.get(&self.scope.bucket).filter(|_| !needs_all);
            let documents = match graph.and_then(|it| it.search(&query.point(0), depth, allowed)) {
                Some((near, total)) => {
                    found.total += (total - near.len()) as u64;
                    near.into_iter().map(|(_, doc)| doc).collect()
                }
                None => marked(allowed),
            };
            for (step, doc) in (0..).zip(documents) {
                self.limit.check_at(step)?;
                match segment.vector_id(doc).map(|id| vectors.cosine(id, query)) {
                    Some(Some(score)) if score >= threshold => found.offer(doc, score),
                    Some(None) => unembedded += 1,
                    Some(Some(_)) | None => {}
                }
            }
        }
        Ok(unembedded)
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
            let index = segment.reader.inverted_index(self.commit.fields.words)?;
            let range = index.terms().range();
            let range = if after < prefix { range.ge(&prefix) } else { range.gt(&after) };
            let (mut stream, mut found) = (range.into_stream()?, 0);
            while found < limit && stream.advance() && stream.key().starts_with(prefix.as_bytes()) {
                self.limit.check()?;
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
    /// and the candidates of a sorted search, replace those in `details`. `identify` gives the hash
    /// of a candidate, and whether it matches by words.
    fn ranking(
        &self,
        found: &[Collector<'_>],
        depth: usize,
        details: &mut Details,
        identify: impl Fn(&Segment, DocAddress) -> (u64, bool),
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
            let key = Key::at(token, self.scope.bucket, self.key_at(address)?);
            let segment = &self.commit.segments[address.segment_ord as usize];
            let (text_hash, is_match) = identify(segment, address);
            candidates.push((place, Candidate { key, score, text_hash, is_match }));
        }
        Ok(selection.ranking(candidates, found.iter().map(|it| it.total).sum(), details))
    }

    fn key_at(&self, address: DocAddress) -> tantivy::Result<Bytes> {
        let stored: TantivyDocument = self.commit.searcher.doc(address)?;
        let key = stored.get_first(self.commit.fields.key).and_then(|key| key.as_bytes());
        Ok(Bytes::copy_from_slice(key.unwrap_or_default()))
    }

    /// The coordinator has parsed the same text, so this fails only if its version differs.
    fn parse(&self, query: &TextQuery) -> tantivy::Result<Query> {
        let parsed = self.scope.selection.parse(query, self.scope.settings.language);
        parsed.map_err(TantivyError::InvalidArgument)
    }

    /// The segments that have visible documents, with their numbers.
    fn segments(&self) -> impl Iterator<Item = (u32, &Segment, &Visible)> {
        let all = (0..).zip(&self.commit.segments).zip(&self.visible);
        let all = all.map(|((number, segment), visible)| (number, segment, &**visible));
        all.filter(|(.., visible)| visible.count > 0)
    }
}
