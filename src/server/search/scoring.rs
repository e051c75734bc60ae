//! Translates a parsed query into a tantivy query whose scores are the same on every node.
//!
//! Two things would make a score depend on where a document lies. tantivy's own statistics count
//! deleted documents and other partitions, so the coordinator's sums replace them. And a sum of
//! floats depends on its order, which differs between segments, so each addend is rounded to a
//! multiple of 2^-14: such sums are exact up to 1,024.

use std::sync::Arc;

use peerage_core::hash::BucketId;
use peerage_core::search::protocol::Statistics;
use peerage_core::search::query::{Leaf, Query};
use tantivy::postings::Postings;
use tantivy::query::{
    Bm25StatisticsProvider, Bm25Weight, BooleanQuery, EnableScoring, Explanation, Occur,
    PhraseQuery, Query as TantivyQuery, Scorer, TermQuery, Weight,
};
use tantivy::schema::{Field, IndexRecordOption};
use tantivy::{DocId, DocSet, Score, SegmentReader, TERMINATED, TantivyError, Term};

use super::columns::FieldId;
use super::engine::{Fields, stem_term, word_term};
use super::snapshot::Limit;

/// The reciprocal of the step to which the score of a leaf is rounded.
const STEPS: Score = 16_384.0;

/// The terms of a leaf in the index of a bucket. A prefix is one term that ends in `*`.
pub(super) fn terms(fields: &Fields, bucket: BucketId, leaf: &Leaf) -> Vec<Term> {
    let word = |word: &str| Term::from_field_text(fields.words, &word_term(bucket, word));
    leaf_terms(leaf, word, |stem| Term::from_field_text(fields.stems, &stem_term(bucket, stem)))
}

/// The same for a leaf that looks at one field.
pub(super) fn field_terms(fields: &Fields, id: FieldId, leaf: &Leaf) -> Vec<Term> {
    let word = |word: &str| Term::from_field_text(fields.field_words, &id.term(word));
    leaf_terms(leaf, word, |stem| Term::from_field_text(fields.field_stems, &id.term(stem)))
}

fn leaf_terms(leaf: &Leaf, word: impl Fn(&str) -> Term, stem: impl Fn(&str) -> Term) -> Vec<Term> {
    match leaf {
        Leaf::Stem(text) => vec![stem(text)],
        Leaf::Phrase(words) => words.iter().map(|text| word(text)).collect(),
        Leaf::Prefix(prefix) => vec![word(&format!("{prefix}*"))],
    }
}

/// The name of a term in [`Statistics`].
pub(super) fn name(term: &Term) -> String {
    String::from_utf8_lossy(term.serialized_value_bytes()).into_owned()
}

/// The query for one segment, in which `matching` finds the documents of the unscored parts.
pub(super) fn translate(
    fields: &Fields,
    (bucket, limit): (BucketId, Limit),
    query: &Query,
    matching: &impl Fn(&Query) -> tantivy::Result<Vec<DocId>>,
) -> tantivy::Result<Box<dyn TantivyQuery>> {
    let clauses = |occur: Occur, parts: &[Query]| -> tantivy::Result<Vec<_>> {
        parts
            .iter()
            .map(|part| Ok((occur, translate(fields, (bucket, limit), part, matching)?)))
            .collect()
    };
    let is_scored = !query.scored_leaves().is_empty();
    Ok(match query {
        Query::Leaf(leaf) => Box::new(LeafQuery(terms(fields, bucket, leaf), limit)),
        Query::Any(parts) if is_scored => {
            Box::new(BooleanQuery::new(clauses(Occur::Should, parts)?))
        }
        Query::All { include, exclude } if is_scored => {
            let mut all = clauses(Occur::Must, include)?;
            all.extend(clauses(Occur::MustNot, exclude)?);
            Box::new(BooleanQuery::new(all))
        }
        Query::Field(..) | Query::Any(_) | Query::All { .. } => {
            Box::new(Unscored(matching(query)?.into_iter().map(|doc| (doc, 0.0)).collect()))
        }
    })
}

/// The documents of a segment that contain a term, in order, each with its number of occurrences.
/// All words that a prefix stands for count as one term.
pub(super) fn occurrences(
    reader: &SegmentReader,
    term: &Term,
    limit: Limit,
) -> tantivy::Result<Vec<(DocId, u32)>> {
    let index = reader.inverted_index(term.field())?;
    let mut found = Vec::new();
    let mut read = |info: &tantivy::postings::TermInfo| -> tantivy::Result<()> {
        limit.check()?;
        let mut postings = index.read_postings_from_terminfo(info, IndexRecordOption::WithFreqs)?;
        while postings.doc() != TERMINATED {
            found.push((postings.doc(), postings.term_freq()));
            postings.advance();
        }
        Ok(())
    };
    let Some(prefix) = prefix_of(term) else {
        index.get_term_info(term)?.iter().try_for_each(read)?;
        return Ok(found);
    };
    let mut stream = index.terms().range().ge(prefix).into_stream()?;
    while stream.advance() && stream.key().starts_with(prefix) {
        read(stream.value())?;
    }
    found.sort_unstable();
    found.dedup_by(|next, kept| {
        kept.1 += if next.0 == kept.0 { next.1 } else { 0 };
        next.0 == kept.0
    });
    Ok(found)
}

fn prefix_of(term: &Term) -> Option<&[u8]> {
    term.serialized_value_bytes().strip_suffix(b"*")
}

/// The statistics of the whole bucket. They were counted a moment ago, so they are clamped to what
/// the formula accepts.
pub(super) struct ClusterStatistics<'a>(pub(super) &'a Statistics);

impl Bm25StatisticsProvider for ClusterStatistics<'_> {
    fn total_num_tokens(&self, _field: Field) -> tantivy::Result<u64> {
        Ok(self.0.words.max(1))
    }

    fn total_num_docs(&self) -> tantivy::Result<u64> {
        Ok(self.0.documents.max(1))
    }

    fn doc_freq(&self, term: &Term) -> tantivy::Result<u64> {
        Ok(self.0.terms.get(&name(term)).map_or(0, |&count| count.min(self.0.documents)))
    }
}

/// The [`terms`] of one leaf.
#[derive(Clone, Debug)]
pub(super) struct LeafQuery(pub(super) Vec<Term>, pub(super) Limit);

/// The documents of one segment that match conditions.
#[derive(Clone, Debug)]
struct Unscored(Arc<[(DocId, Score)]>);

enum LeafWeight {
    Words(Box<dyn Weight>),
    Prefix(Term, Bm25Weight, Limit),
    Unscored(Unscored),
}

impl TantivyQuery for Unscored {
    fn weight(&self, _scoring: EnableScoring<'_>) -> tantivy::Result<Box<dyn Weight>> {
        Ok(Box::new(LeafWeight::Unscored(self.clone())))
    }
}

impl TantivyQuery for LeafQuery {
    fn weight(&self, scoring: EnableScoring<'_>) -> tantivy::Result<Box<dyn Weight>> {
        let weight = match self.0.as_slice() {
            [term] if prefix_of(term).is_some() => {
                let bm25 = match scoring {
                    EnableScoring::Enabled { statistics_provider, .. } => {
                        Bm25Weight::for_terms(statistics_provider, &self.0)?
                    }
                    // An excluded prefix is not scored.
                    EnableScoring::Disabled { .. } => Bm25Weight::for_one_term(1, 1, 1.0),
                };
                LeafWeight::Prefix(term.clone(), bm25, self.1)
            }
            [term] => {
                let query = TermQuery::new(term.clone(), IndexRecordOption::WithFreqs);
                LeafWeight::Words(query.weight(scoring)?)
            }
            terms => LeafWeight::Words(PhraseQuery::new(terms.to_vec()).weight(scoring)?),
        };
        Ok(Box::new(weight))
    }
}

impl Weight for LeafWeight {
    fn scorer(&self, reader: &SegmentReader, boost: Score) -> tantivy::Result<Box<dyn Scorer>> {
        match self {
            Self::Words(weight) => Ok(Box::new(Rounded(weight.scorer(reader, boost)?))),
            Self::Unscored(found) => Ok(Box::new(Listed { scores: Arc::clone(&found.0), at: 0 })),
            Self::Prefix(term, bm25, limit) => {
                let norms = reader.get_fieldnorms_reader(term.field())?;
                let score = |(doc, count)| (doc, round(bm25.score(norms.fieldnorm_id(doc), count)));
                let scores = occurrences(reader, term, *limit)?.into_iter().map(score).collect();
                Ok(Box::new(Listed { scores, at: 0 }))
            }
        }
    }

    fn explain(&self, _reader: &SegmentReader, _doc: DocId) -> tantivy::Result<Explanation> {
        Err(TantivyError::InvalidArgument("scores are not explained".to_owned()))
    }
}

fn round(score: Score) -> Score {
    (score * STEPS).ceil() / STEPS
}

/// A scorer with rounded scores.
struct Rounded(Box<dyn Scorer>);

impl DocSet for Rounded {
    fn advance(&mut self) -> DocId {
        self.0.advance()
    }

    fn seek(&mut self, target: DocId) -> DocId {
        if self.0.doc() < target { self.0.seek(target) } else { self.0.doc() }
    }

    fn doc(&self) -> DocId {
        self.0.doc()
    }

    fn size_hint(&self) -> u32 {
        self.0.size_hint()
    }
}

impl Scorer for Rounded {
    fn score(&mut self) -> Score {
        round(self.0.score())
    }
}

/// A scorer over scores that were computed in advance.
struct Listed {
    scores: Arc<[(DocId, Score)]>,
    at: usize,
}

impl DocSet for Listed {
    fn advance(&mut self) -> DocId {
        self.at += 1;
        self.doc()
    }

    fn doc(&self) -> DocId {
        self.scores.get(self.at).map_or(TERMINATED, |&(doc, _)| doc)
    }

    fn size_hint(&self) -> u32 {
        u32::try_from(self.scores.len()).unwrap_or(u32::MAX)
    }
}

impl Scorer for Listed {
    fn score(&mut self) -> Score {
        self.scores.get(self.at).map_or(0.0, |&(_, score)| score)
    }
}
