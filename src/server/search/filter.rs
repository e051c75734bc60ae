//! Finds the documents of a segment that match a query, without scores.

use peerage_core::hash::BucketId;
use peerage_core::search::fields::condition::Condition;
use peerage_core::search::query::Query;
use tantivy::query::{EnableScoring, Query as _};
use tantivy::{DocId, Term};

use super::columns::FieldId;
use super::scoring::{self, LeafQuery};
use super::segment::Segment;
use super::snapshot::{Commit, Limit};

/// Matches queries in one bucket of one segment.
pub(super) struct Matcher<'a> {
    pub(super) commit: &'a Commit,
    pub(super) limit: Limit,
    pub(super) segment: &'a Segment,
    pub(super) bucket: BucketId,
}

impl Matcher<'_> {
    /// For each document, whether it matches. Those that are deleted or foreign may match too.
    pub(super) fn matches(&self, query: &Query) -> tantivy::Result<Vec<bool>> {
        let (reader, fields) = (&self.segment.reader, &self.commit.fields);
        self.limit.check()?;
        let mut found = vec![matches!(query, Query::All { .. }); reader.max_doc() as usize];
        match query {
            Query::Leaf(leaf) => {
                self.mark(scoring::terms(fields, self.bucket, leaf), &mut found)?;
            }
            Query::Field(path, Condition::Words(leaf)) => {
                let id = FieldId::new(self.bucket, path);
                self.mark(scoring::field_terms(fields, id, leaf), &mut found)?;
            }
            Query::Field(path, Condition::Within(span)) => {
                let values = self.segment.columns.field(reader, FieldId::new(self.bucket, path))?;
                values.mark(span, &mut found)?;
            }
            Query::Field(path, test @ (Condition::EndsWith(_) | Condition::Contains(_))) => {
                let values = self.segment.columns.field(reader, FieldId::new(self.bucket, path))?;
                values.mark_where(|value| test.admits(value), &mut found)?;
            }
            Query::All { include, exclude } => {
                for part in include {
                    combine(&mut found, &self.matches(part)?, |all, one| all & one);
                }
                for part in exclude {
                    combine(&mut found, &self.matches(part)?, |all, one| all && !one);
                }
            }
            Query::Any(parts) => {
                for part in parts {
                    combine(&mut found, &self.matches(part)?, |any, one| any | one);
                }
            }
        }
        Ok(found)
    }

    fn mark(&self, terms: Vec<Term>, found: &mut [bool]) -> tantivy::Result<()> {
        let scoring = EnableScoring::disabled_from_searcher(&self.commit.searcher);
        LeafQuery(terms, self.limit).weight(scoring)?.for_each_no_score(
            &self.segment.reader,
            &mut |docs| {
                for &doc in docs {
                    found[doc as usize] = true;
                }
            },
        )
    }
}

/// The documents that are marked.
pub(super) fn marked(marks: &[bool]) -> Vec<DocId> {
    // Every document is written, and only the marked ones are kept, to avoid a branch.
    let (mut documents, mut count) = (vec![0; marks.len()], 0);
    for (doc, &is_marked) in (0..).zip(marks) {
        documents[count] = doc;
        count += usize::from(is_marked);
    }
    documents.truncate(count);
    documents
}

pub(super) fn combine(into: &mut [bool], other: &[bool], operation: impl Fn(bool, bool) -> bool) {
    for (own, &other) in into.iter_mut().zip(other) {
        *own = operation(*own, other);
    }
}
