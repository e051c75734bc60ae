//! Works out what a search asks of the indexes.
//!
//! The meaning of `name:value` depends on the fields that the bucket has. So the coordinator first
//! looks up the [`field_names`] of a search, and then makes its [`Plan`].

use std::collections::BTreeSet;

use super::analyzer::text_hash;
use super::cursor;
use super::documents::Reach;
use super::fields::Schema;
use super::fields::scalar::{self, Kind};
use super::lexer::lex;
use super::query::{self, EVERYTHING};
use super::question::Question;
use super::rewrite::rewrite;
use super::selection::{Details, Position, Selection, most_frequent};
use super::warning::Warning;
use crate::api::search::documents::DocumentSearch;
use crate::api::search::fields::{Counts, FieldChoice, Refinement, Sort};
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
    /// Which neighbours match, if the query of a document index has a vector.
    pub(crate) reach: Option<Reach>,
    /// The name of their distance, if it has one.
    pub(crate) alias: Option<String>,
    pub(crate) selection: Selection,
    pub(crate) warnings: Vec<String>,
    /// Why the indexes cannot answer it completely.
    pub(crate) gap: Option<String>,
    /// Whether a warning is about a field that no value has.
    lacks_field: bool,
    /// Identifies the search in its cursors; `None` = it has no pages.
    identity: Option<u64>,
}

/// The names to look up as fields: those in a search, and those that its bucket has chosen.
pub(crate) fn field_names(search: &Search, choice: &FieldChoice) -> BTreeSet<String> {
    let mut names = names_in(search);
    names.extend(chosen_names(&search.goal, choice).map(|(_, name)| name.clone()));
    names
}

/// The chosen fields on which a goal depends, each with its setting.
fn chosen_names<'a>(
    goal: &Goal,
    choice: &'a FieldChoice,
) -> impl Iterator<Item = (&'static str, &'a String)> + use<'a> {
    let embeds = matches!(goal, Goal::Hybrid(_) | Goal::Meaning { .. });
    let searches =
        matches!(goal, Goal::Hybrid(_) | Goal::Text(_)) || embeds && choice.embedded.is_empty();
    let searched = choice.searched.iter().filter(move |_| searches).map(|it| ("search_fields", it));
    searched.chain(choice.embedded.iter().filter(move |_| embeds).map(|it| ("embed_fields", it)))
}

/// The names that would change the meaning of a search if they were fields.
fn names_in(search: &Search) -> BTreeSet<String> {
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
        | Goal::Define(_)
        | Goal::Documents(_) => None,
    };
    let Refinement { filter, sort, counted, .. } = &search.refinement;
    let texts = text.into_iter().chain(filter).filter(|text| text.len() <= QUERY_BYTES_MAX);
    let names = texts.flat_map(|text| {
        let rewritten = rewrite(text, &Schema::new(), false);
        let lexed = lex(&rewritten.text, Language::default(), &Schema::new());
        lexed.unwrap_or_default().names.into_iter().chain(rewritten.names)
    });
    let sorted = sort.iter().filter_map(|sort| sort.field.clone());
    names.chain(sorted).chain(counted.iter().cloned()).collect()
}

impl Plan {
    /// The details have what the indexes know of the field names.
    pub(crate) fn new(
        search: &Search,
        (language, choice): (Language, FieldChoice),
        Details { schema, beyond_limits, .. }: Details,
    ) -> Result<Self, String> {
        if let Goal::Documents(wanted) = &search.goal {
            return Self::of_documents(wanted, choice);
        }
        let Refinement { filter, sort, counted, cursor } = search.refinement.clone();
        let is_hybrid = matches!(search.goal, Goal::Hybrid(_));
        if is_hybrid && (sort.is_some() || cursor.is_some()) {
            return Err(
                "a hybrid search has one page in its own order; use the mode text, any or \
                        semantic with sort and cursor"
                    .to_owned(),
            );
        }
        let identity = (!is_hybrid).then(|| identity(search));
        let after = cursor.map(|text| identity.and_then(|it| cursor::decode(it, &text)));
        let after = after.map(|after| after.ok_or(BAD_CURSOR)).transpose()?;
        let selection = Selection { schema, choice, sort, after, counted, ..Selection::default() };
        let mut plan = Self { selection, identity, ..Self::default() };
        plan.read_goal(search, language)?;
        if let Some(text) = filter {
            let query = plan.rewritten(TextQuery { syntax: Syntax::All, text });
            let parsed = query::parse_typed(&query, language, &plan.selection.schema);
            plan.warn(parsed.map_err(|error| format!("in the filter: {error}"))?.1);
            plan.selection.filters.push(query.text);
        }
        plan.check_choice(search);
        plan.check_fields(beyond_limits);
        Ok(plan)
    }

    fn of_documents(search: &DocumentSearch, choice: FieldChoice) -> Result<Self, String> {
        let query = TextQuery { syntax: Syntax::Redis, text: search.query.clone() };
        let options = search.options.clone();
        let mut selection = Selection { choice, options, ..Selection::default() };
        let parsed = selection.parse_with_vector(&query)?;
        let (reach, alias) = parsed.nearest.map_or((None, None), |it| (Some(it.reach), it.alias));
        if let Some(sort @ Sort { field: Some(field), .. }) = &search.sort {
            let attribute = selection.choice.schema.as_ref().and_then(|it| it.attribute(field));
            match (alias.as_ref() == Some(field), reach) {
                (true, Some(Reach::Radius(_))) if sort.is_descending => {
                    return Err("VECTOR_RANGE cannot be sorted by descending distance".to_owned());
                }
                (false, _) if attribute.is_none() => {
                    return Err(format!("Property `{field}` not loaded nor in schema"));
                }
                (true, _) | (false, Some(Reach::Count(_))) => {}
                (false, Some(Reach::Radius(_)) | None) => selection.sort = Some(sort.clone()),
            }
        }
        let ranks_by_score = reach.is_none() && search.sort.is_none();
        let is_scored =
            (ranks_by_score || search.shows_scores) && !parsed.query.scored_leaves().is_empty();
        Ok(Self { query: Some(query), is_scored, reach, alias, selection, ..Self::default() })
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

    fn warn(&mut self, warnings: Vec<Warning>) {
        for warning in warnings {
            self.lacks_field |= matches!(warning, Warning::MissingField(_));
            self.warnings.push(warning.text().to_owned());
        }
    }

    fn read_goal(&mut self, search: &Search, language: Language) -> Result<(), String> {
        let query = |syntax, text: &str| Some(TextQuery { syntax, text: text.to_owned() });
        let is_refined = search.refinement != Refinement::default();
        self.query = match &search.goal {
            Goal::Text(given) if is_refined && given.text.trim().is_empty() => {
                query(Syntax::All, EVERYTHING)
            }
            Goal::Text(given) => Some(self.rewritten(given.clone())),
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
            | Goal::Define(_)
            | Goal::Documents(_) => None,
        };
        if let Some(query) = &self.query {
            let (parsed, warnings) = query::parse_typed(query, language, &self.selection.schema)?;
            self.is_scored = !parsed.scored_leaves().is_empty();
            self.warn(warnings);
        }
        Ok(())
    }

    /// A query as it was typed, in the syntax that the indexes read.
    fn rewritten(&mut self, mut query: TextQuery) -> TextQuery {
        if matches!(query.syntax, Syntax::All | Syntax::Any) && query.text.len() <= QUERY_BYTES_MAX
        {
            let schema = &self.selection.schema;
            let rewritten = rewrite(&query.text, schema, query.syntax == Syntax::Any);
            self.warnings.extend(rewritten.warnings);
            query.text = rewritten.text;
        }
        query
    }

    /// Makes a filter of the conditions in a search by meaning, and returns the other words.
    fn read_question(&mut self, text: &str, language: Language) -> Result<&str, String> {
        let mut words = text.to_owned();
        if text.len() <= QUERY_BYTES_MAX {
            let schema = &self.selection.schema;
            let rewritten = rewrite(text, schema, true);
            self.warnings.extend(rewritten.warnings);
            let text = if rewritten.has_conditions { &rewritten.text } else { text };
            let question = Question::new(text, language, schema)?;
            self.warn(question.warnings);
            self.selection.filters.extend(Some(question.filter).filter(|it| !it.is_empty()));
            // An index must never get a filter that it cannot parse.
            self.selection.filter(language)?;
            words = question.words;
        } else if text.contains(':') {
            self.warnings.push(format!(
                "a query of more than {QUERY_BYTES_MAX} bytes has no conditions; use a filter"
            ));
        }
        Ok(self.question.insert(words))
    }

    /// Warns about chosen fields that no value has, and takes the others out of the schema.
    fn check_choice(&mut self, search: &Search) {
        let Selection { schema, choice, .. } = &mut self.selection;
        if choice.searched.is_empty() && choice.embedded.is_empty() {
            return;
        }
        let has_words = self.is_scored || !matches!(search.goal, Goal::Text(_));
        for (setting, name) in chosen_names(&search.goal, choice) {
            if has_words && !schema.contains_key(name) {
                self.lacks_field = true;
                self.warnings.push(format!(
                    "no value has a field {name}, which is in the bucket's {setting}"
                ));
            }
        }
        let names = names_in(search);
        schema.retain(|name, _| names.contains(name));
    }

    /// Warns about fields that cannot be sorted or counted, and about values that lack some fields.
    fn check_fields(&mut self, beyond_limits: u64) {
        let Selection { schema, sort, counted, .. } = &self.selection;
        let sorted = sort.iter().filter_map(|it| Some((it.field.as_ref()?, "sorted")));
        for (field, kinds) in sorted.clone().filter_map(|(field, _)| schema.get_key_value(field)) {
            let mixed = Kind::ALL.map(|kind| kinds.mixed_warning(field, kind, "are not sorted"));
            self.warnings.extend(mixed.into_iter().flatten());
        }
        for (field, verb) in sorted.chain(counted.iter().map(|field| (field, "counted"))) {
            let problem = match schema.get(field) {
                None => {
                    self.lacks_field = true;
                    format!("no value has a field {field}")
                }
                Some(kinds) if kinds.has_scalars() => continue,
                Some(_) => format!("{field} has only nested fields"),
            };
            self.warnings.push(format!("{problem}, so nothing is {verb} by it"));
        }
        if beyond_limits > 0 && (self.lacks_field || !schema.is_empty()) {
            self.gap = Some(format!(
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
        | Goal::Define(_)
        | Goal::Documents(_) => (0, &[][..]),
    };
    let sort = sort.as_ref().map(|sort| (&sort.field, sort.is_descending));
    let (bucket, subject) = (search.bucket.0, subject.escape_ascii());
    text_hash(&format!("{bucket} {mode} {filter:?} {sort:?} {subject}"))
}
