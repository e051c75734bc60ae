//! What refines a search: fields, filters, other orders, paging and counts.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::documents::{self, Parsed};
use super::fields::Schema;
use super::protocol::{Candidate, Ranking};
use super::query::{self, Query};
use crate::api::search::documents::QueryOptions;
use crate::api::search::fields::{FieldChoice, Sort};
use crate::api::search::{Language, Score, Syntax, TextQuery};
use crate::hash::Token;
use crate::limits::COUNTED_VALUES_MAX;
use crate::ordering::OrderBy;

/// The number of matches with each encoded value of a field.
pub type Tally = BTreeMap<Bytes, u64>;

/// Which matches an index returns, and in what order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    /// The fields that the query and the filters may name.
    pub schema: Schema,
    pub choice: FieldChoice,
    /// Queries that every match must pass. They add nothing to its score.
    pub filters: Vec<String>,
    /// `None` = by score.
    pub sort: Option<Sort>,
    /// Only the matches after this one are returned, but all are counted.
    pub after: Option<Position>,
    /// The fields whose values are counted.
    pub counted: Vec<String>,
    /// For the query of a document index.
    pub options: QueryOptions,
}

/// Where a match lies in the order of a search.
pub type Position = (Place, Token);

/// What a match is ordered by. Lower ones come first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Place {
    Score(Reverse<Score>),
    Ascending(Bytes),
    Descending(Reverse<Bytes>),
    /// It lacks the field.
    Last,
}

/// The findings about fields, orders and counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Details {
    pub schema: Schema,
    /// In a sorted search these take the place of the best candidates of a ranking.
    pub sorted: Vec<(Place, Candidate)>,
    pub counts: BTreeMap<String, Tally>,
    /// Whether an index has left rare values out of its counts.
    pub has_cut_counts: bool,
    /// The searched values that have fields beyond the limits.
    pub beyond_limits: u64,
}

impl Selection {
    pub fn parse(&self, query: &TextQuery, language: Language) -> Result<Query, String> {
        if query.syntax == Syntax::Redis {
            return self.parse_with_vector(query).map(|parsed| parsed.query);
        }
        query::parse_with(query, language, &self.schema).map(|(query, _)| query)
    }

    /// Parses the query of a document index.
    pub fn parse_with_vector(&self, query: &TextQuery) -> Result<Parsed, String> {
        let schema = self.choice.schema.as_ref().ok_or("the index has no schema")?;
        documents::parse(&query.text, schema, &self.options)
    }

    /// All filters as one query.
    pub fn filter(&self, language: Language) -> Result<Option<Query>, String> {
        let parse = |text: &String| {
            self.parse(&TextQuery { syntax: Syntax::All, text: text.clone() }, language)
        };
        let include = self.filters.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
        Ok((!include.is_empty()).then(|| Query::all(include, Vec::new())))
    }

    /// The ranking of an index with these first matches. If they are sorted, they go to `details`.
    pub fn ranking(
        &self,
        mut first: Vec<(Place, Candidate)>,
        total: u64,
        details: &mut Details,
    ) -> Ranking {
        if let Some(schema) = &self.choice.schema {
            for (_, Candidate { key, .. }) in &mut first {
                *key = key.moved_to(schema.source);
            }
        }
        if self.sort.is_some() {
            details.sorted = std::mem::take(&mut first);
        }
        Ranking { best: first.into_iter().map(|(_, candidate)| candidate).collect(), total }
    }
}

impl Place {
    /// The place of an encoded value or a key.
    pub fn of(sort: &Sort, value: Option<&[u8]>) -> Self {
        match value.map(Bytes::copy_from_slice) {
            None => Self::Last,
            Some(value) if sort.is_descending => Self::Descending(Reverse(value)),
            Some(value) => Self::Ascending(value),
        }
    }
}

impl Details {
    pub(crate) fn add(&mut self, other: Self) {
        for (field, kinds) in other.schema {
            self.schema.entry(field).or_default().extend(kinds);
        }
        self.sorted.extend(other.sorted);
        for (field, tally) in other.counts {
            let sums = self.counts.entry(field).or_default();
            for (value, count) in tally {
                let sum = sums.entry(value).or_default();
                *sum = sum.saturating_add(count);
            }
        }
        self.has_cut_counts |= other.has_cut_counts;
        self.beyond_limits = self.beyond_limits.saturating_add(other.beyond_limits);
    }

    /// Records the counts of one index, without the rarest values if there are too many.
    pub fn set_counts(&mut self, field: &str, mut tally: Tally) {
        if tally.len() > COUNTED_VALUES_MAX {
            self.has_cut_counts = true;
            tally = most_frequent(tally, COUNTED_VALUES_MAX).into_iter().collect();
        }
        self.counts.insert(field.to_owned(), tally);
    }
}

/// The most frequent values first, and equally frequent ones in ascending order.
pub(crate) fn most_frequent(tally: Tally, limit: usize) -> Vec<(Bytes, u64)> {
    let mut counts: Vec<(Bytes, u64)> = tally.into_iter().collect();
    counts.order_by_key(|&(_, count)| Reverse(count));
    counts.truncate(limit);
    counts
}
