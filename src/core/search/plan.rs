//! Works out what a search asks of the indexes.
//!
//! The meaning of `name:value` depends on the fields that the bucket has. So the coordinator first
//! looks up the [`field_names`] of a search, and then makes its [`Plan`].

use std::collections::BTreeSet;

use super::analyzer::text_hash;
use super::cursor;
use super::fields::{Schema, scalar};
use super::lexer::lex;
use super::query::{self, EVERYTHING};
use super::question::Question;
use super::selection::{Details, Position, Selection, most_frequent};
use crate::api::search::fields::{Counts, FieldChoice, Refinement};
use crate::api::search::{Goal, Language, Search, Subject, Syntax, TextQuery};
use crate::limits::{
    COUNTED_VALUES_MAX, FIELD_DEPTH_MAX, FIELD_NAMES_MAX, FIELD_VALUES_MAX, QUERY_BYTES_MAX,
    SEARCH_HITS_MAX,
};

/// A search whose query has been understood.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// The query by words and fields, if the goal has one.
    pub(crate) query: Option<TextQuery>,
    /// Whether that query has words that are scored.
    pub(crate) is_scored: bool,
    /// The text to embed, unless it is the value of a key.
    pub(crate) question: Option<String>,
    pub(crate) selection: Selection,
    pub(crate) warnings: Vec<String>,
    /// Identifies the search in its cursors; `None` = it has no pages.
    identity: Option<u64>,
}

/// The names that would change the meaning of a search if they were fields.
pub(crate) fn field_names(search: &Search) -> BTreeSet<String> {
    let text = match &search.goal {
        Goal::Text(TextQuery { syntax: Syntax::All | Syntax::Any, text })
        | Goal::Hybrid(text)
        | Goal::Meaning { subject: Subject::Text(text), .. } => Some(text),
        Goal::Text(_)
        | Goal::Meaning { .. }
        | Goal::TermFrequency(_)
        | Goal::Terms { .. }
        | Goal::Embedding(_)
        | Goal::Rebuild
        | Goal::Define(_) => None,
    };
    let Refinement { filter, sort, counted, .. } = &search.refinement;
    let texts = text.into_iter().chain(filter).filter(|text| text.len() <= QUERY_BYTES_MAX);
    let lexed = texts.filter_map(|text| lex(text, Language::default(), &Schema::new()).ok());
    let sorted = sort.iter().filter_map(|sort| sort.field.clone());
    lexed.flat_map(|it| it.names).chain(sorted).chain(counted.iter().cloned()).collect()
}

impl Plan {
    /// `found` has what the indexes know of the field names; `None` below feature level 3.
    pub(crate) fn new(
        search: &Search,
        (language, choice): (Language, FieldChoice),
        found: Option<Details>,
    ) -> Result<Self, String> {
        let Refinement { filter, sort, counted, cursor } = search.refinement.clone();
        let is_hybrid = matches!(search.goal, Goal::Hybrid(_));
        if is_hybrid && (sort.is_some() || cursor.is_some()) {
            return Err(
                "a hybrid search has one page in its own order; use the mode text, any or \
                        semantic with sort and cursor"
                    .to_owned(),
            );
        }
        let has_pages = found.is_some() && !is_hybrid;
        let identity = has_pages.then(|| identity(search));
        let beyond_limits = found.as_ref().map_or(0, |found| found.beyond_limits);
        let after = cursor.map(|text| identity.and_then(|it| cursor::decode(it, &text)));
        let after = after.map(|after| after.ok_or(BAD_CURSOR)).transpose()?;
        let (schema, filters) = (found.map(|found| found.schema), Vec::new());
        let selection = Selection { schema, choice, filters, sort, after, counted };
        let mut plan = Self { selection, identity, ..Self::default() };
        plan.read_goal(search, language)?;
        if let Some(text) = filter {
            let query = TextQuery { syntax: Syntax::All, text };
            let parsed = query::parse_with(&query, language, plan.selection.schema.as_ref());
            plan.warnings.extend(parsed.map_err(|error| format!("in the filter: {error}"))?.1);
            plan.selection.filters.push(query.text);
        }
        plan.check_fields(beyond_limits);
        Ok(plan)
    }

    /// The cursor of the page after this position.
    pub(crate) fn cursor(&self, position: &Position) -> Option<String> {
        Some(cursor::encode(self.identity?, position))
    }

    /// The counts to show. Warns if they are incomplete.
    pub(crate) fn counts(&mut self, mut details: Details) -> Vec<Counts> {
        if details.has_cut_counts {
            self.warnings.push(format!(
                "a counted field has more than {COUNTED_VALUES_MAX} values, so its counts may be \
                 too low"
            ));
        }
        let mut counts = Vec::new();
        for field in self.selection.counted.clone() {
            let tally = details.counts.remove(&field).unwrap_or_default();
            if tally.len() > SEARCH_HITS_MAX {
                self.warnings.push(format!(
                    "only the {SEARCH_HITS_MAX} most frequent values of {field} are listed"
                ));
            }
            let values = most_frequent(tally, SEARCH_HITS_MAX).into_iter();
            let values = values.map(|(value, count)| (scalar::shown(&value), count)).collect();
            counts.push(Counts { field, values });
        }
        counts
    }

    fn read_goal(&mut self, search: &Search, language: Language) -> Result<(), String> {
        let query = |syntax, text: &str| Some(TextQuery { syntax, text: text.to_owned() });
        let is_refined = search.refinement != Refinement::default();
        self.query = match &search.goal {
            Goal::Text(given) if is_refined && given.text.trim().is_empty() => {
                query(Syntax::All, EVERYTHING)
            }
            Goal::Text(given) => Some(given.clone()),
            Goal::TermFrequency(text) => query(Syntax::Phrase, text),
            Goal::Hybrid(text) => query(Syntax::Any, self.read_question(text, language)?),
            Goal::Meaning { subject: Subject::Text(text), .. } => {
                self.read_question(text, language)?;
                None
            }
            Goal::Embedding(Subject::Text(text)) => {
                self.question = Some(text.clone());
                None
            }
            Goal::Meaning { .. }
            | Goal::Terms { .. }
            | Goal::Embedding(_)
            | Goal::Rebuild
            | Goal::Define(_) => None,
        };
        if let Some(query) = &self.query {
            let (parsed, warnings) =
                query::parse_with(query, language, self.selection.schema.as_ref())?;
            self.is_scored = !parsed.scored_leaves().is_empty();
            self.warnings.extend(warnings);
        }
        Ok(())
    }

    /// Makes a filter of the conditions in a search by meaning, and returns the other words.
    fn read_question(&mut self, text: &str, language: Language) -> Result<&str, String> {
        let mut words = text.to_owned();
        match &self.selection.schema {
            Some(schema) if text.len() <= QUERY_BYTES_MAX => {
                let question = Question::new(text, language, schema)?;
                self.warnings.extend(question.warnings);
                self.selection.filters.extend(Some(question.filter).filter(|it| !it.is_empty()));
                // An index must never get a filter that it cannot parse.
                self.selection.filter(language)?;
                words = question.words;
            }
            Some(_) if text.contains(':') => self.warnings.push(format!(
                "a query of more than {QUERY_BYTES_MAX} bytes has no conditions; use a filter"
            )),
            Some(_) | None => {}
        }
        Ok(self.question.insert(words))
    }

    /// Warns about fields that cannot be sorted or counted, and about values that lack some fields.
    fn check_fields(&mut self, beyond_limits: u64) {
        let Selection { schema: Some(schema), sort, counted, .. } = &self.selection else { return };
        let sorted = sort.iter().filter_map(|it| Some((it.field.as_ref()?, "sorted")));
        for (field, verb) in sorted.chain(counted.iter().map(|field| (field, "counted"))) {
            let problem = match schema.get(field) {
                None => format!("no value has a field {field}"),
                Some(kinds) if kinds.has_scalars() => continue,
                Some(_) => format!("{field} has only nested fields"),
            };
            self.warnings.push(format!("{problem}, so nothing is {verb} by it"));
        }
        let lacks_field = self.warnings.iter().any(|it| it.starts_with("no value has a field"));
        if beyond_limits > 0 && (lacks_field || !schema.is_empty()) {
            self.warnings.push(format!(
                "{beyond_limits} value(s) exceed the limits on fields ({FIELD_NAMES_MAX} names, \
                 {FIELD_VALUES_MAX} values, {FIELD_DEPTH_MAX} levels), so some of their fields \
                 are not indexed"
            ));
        }
        self.warnings.sort();
        self.warnings.dedup();
    }
}

const BAD_CURSOR: &str = "the cursor is not one of this search; repeat the query, mode, filter \
                          and sort of the previous page";

/// A hash of everything that decides the order of the matches.
fn identity(search: &Search) -> u64 {
    let Refinement { filter, sort, .. } = &search.refinement;
    let (mode, subject) = match &search.goal {
        Goal::Text(query) => (query.syntax as u8, query.text.as_bytes()),
        Goal::Meaning { subject: Subject::Text(text), .. } => (b't', text.as_bytes()),
        Goal::Meaning { subject: Subject::Key(key), .. } => (b'k', &key.bytes[..]),
        Goal::Hybrid(_)
        | Goal::TermFrequency(_)
        | Goal::Terms { .. }
        | Goal::Embedding(_)
        | Goal::Rebuild
        | Goal::Define(_) => (0, &[][..]),
    };
    let sort = sort.as_ref().map(|sort| (&sort.field, sort.is_descending));
    let (bucket, subject) = (search.bucket.0, subject.escape_ascii());
    text_hash(&format!("{bucket} {mode} {filter:?} {sort:?} {subject}"))
}
