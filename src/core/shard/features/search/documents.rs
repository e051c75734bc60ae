//! What the coordinator does for `FT.SEARCH` beyond any other search: it finds the index, and
//! collects the rows of the page.

use std::collections::BTreeMap;

use crate::api::Fault;
use crate::api::search::documents::{DocumentSearch, Documents, Row, unknown_index};
use crate::api::search::schema::{IndexSchema, bad};
use crate::api::search::{Goal, Hits, Score, Search};
use crate::hash::{BucketId, Key};
use crate::ordering::OrderBy;
use crate::search::documents::{Reach, Show, Shown};
use crate::search::plan::Plan;
use crate::search::protocol::{Current, Findings};
use crate::shard::view::ShardView;

/// A search in a document index.
#[derive(Debug)]
pub(super) struct Listing {
    search: DocumentSearch,
    name: String,
    /// Its bucket in the index of a node.
    pub(super) id: BucketId,
    pub(super) schema: IndexSchema,
    pub(super) rows: BTreeMap<Key, Shown>,
    /// In a search for neighbours, their scores by text.
    scores: BTreeMap<Key, Score>,
}

impl Listing {
    /// `None` if the search has another goal.
    pub(super) fn of(view: &ShardView, search: &Search) -> Result<Option<Box<Self>>, Fault> {
        let (Goal::Documents(search), bucket) = (&search.goal, search.bucket) else {
            return Ok(None);
        };
        let layout = view.require_layout()?;
        let Some((name, index)) = layout.extension.documents.find(bucket, &search.index) else {
            if layout.has_majority(|node| view.reaches(node)) {
                return Err(unknown_index(&search.index));
            }
            let detail = "this node is cut off, so it may have missed a new index".to_owned();
            return Err(Fault::Unavailable { needed: 1, answered: 0, detail });
        };
        let (search, name, schema) = ((**search).clone(), name.clone(), index.schema(bucket)?);
        Ok(Some(Box::new(Self {
            search,
            name,
            id: index.id(),
            schema,
            rows: BTreeMap::new(),
            scores: BTreeMap::new(),
        })))
    }

    /// The matches to pass over, and those to check after them. The nearest neighbours are all
    /// checked, because the page may have another order.
    pub(super) fn candidates(&self, reach: Option<Reach>) -> (usize, usize) {
        if let Some(Reach::Count(count)) = reach { (0, count) } else { self.search.page }
    }

    /// Takes the scores of neighbours out of a ranking, and fails if it has too many matches.
    pub(super) fn on_ranked(
        &mut self,
        findings: &mut Findings,
        reach: Option<Reach>,
    ) -> Result<(), Fault> {
        if reach.is_some() {
            let scored = std::mem::take(&mut findings.by_text).best;
            self.scores.extend(scored.into_iter().map(|it| (it.key, it.score)));
        }
        let (total, most) =
            (findings.by_text.total + findings.by_meaning.total, self.search.page.1);
        if self.search.needs_all && total > most as u64 && !matches!(reach, Some(Reach::Count(_))) {
            return Err(bad(format!(
                "the query has {total} matches, and {most} can be aggregated"
            )));
        }
        Ok(())
    }

    pub(super) fn request(&self, candidates: Vec<Current>) -> Show {
        Show { search: self.search.clone(), schema: self.schema.clone(), candidates }
    }

    pub(super) fn finish(&mut self, found: Hits, plan: &Plan) -> Documents {
        let mut shown = Vec::new();
        for hit in found.hits {
            let Shown { row, neighbour, .. } =
                self.rows.remove(&hit.key).expect("a hit has its row");
            let by_text = self.scores.get(&hit.key).copied().unwrap_or(0);
            let score = if neighbour.is_some() { by_text } else { hit.score };
            shown.push((neighbour, Row { key: hit.key.bytes, score, ..row }));
        }
        let mut total = found.total;
        if let Some(Reach::Count(_)) = plan.reach {
            total = shown.len() as u64;
            shown.order_by_key(|(it, _)| it.clone().map(|(closeness, place)| (place, -closeness)));
            shown = shown.into_iter().skip(self.search.page.0).take(self.search.page.1).collect();
        }
        let rows = shown.into_iter().map(|(_, row)| row).collect();
        let (schema, name) = (self.schema.clone(), self.name.clone());
        Documents {
            rows,
            total,
            failures: found.skipped,
            distance: plan.alias.clone(),
            schema,
            name,
        }
    }
}
