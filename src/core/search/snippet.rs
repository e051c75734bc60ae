//! Checks a candidate against the values that its key holds now, and cuts a snippet from the match.

use std::ops::Range;

use super::fields::Record;
use super::protocol::{Current, Description};
use super::query::{Analyzed, Query};
use crate::api::search::fields::FieldChoice;
use crate::api::search::{Language, Snippet};
use crate::ordering::OrderBy;

/// The length of a snippet, in bytes.
const SNIPPET_BYTES: usize = 200;
/// How much text a snippet shows before its first match, in bytes.
const LEAD_BYTES: usize = 40;

/// The siblings that make a candidate a hit: first the one that was indexed, then those that match
/// the query too, so that a key which changes all the time is still found.
pub(crate) fn describe(
    current: &Current,
    (query, filter): (Option<&Query>, Option<&Query>),
    (language, choice): (Language, &FieldChoice),
) -> Vec<Description> {
    let values = current.values.iter().enumerate();
    let (indexed, others): (Vec<_>, Vec<_>) = values
        .filter_map(|(sibling, value)| Some((sibling, Record::new(value, choice)?)))
        .partition(|(_, record)| record.hash == current.text_hash);
    let matches = |(_, record): &(usize, Record)| {
        query.is_some_and(|query| {
            let analyzed = Analyzed::of(record, language);
            query.matches(&analyzed) && filter.is_none_or(|filter| filter.matches(&analyzed))
        })
    };
    let hits = indexed.into_iter().chain(others.into_iter().filter(matches));
    hits.map(|(sibling, it)| Description { sibling, snippet: snippet(&it, query, language) })
        .collect()
}

/// The part of a record's text with the most matches, or its beginning if there are none.
pub(super) fn snippet(record: &Record, query: Option<&Query>, language: Language) -> Snippet {
    let (text, analyzed) = (record.text.as_str(), Analyzed::words_of(record, language));
    let leaves = query.map(Query::scored_leaves).unwrap_or_default();
    let matches = merged(leaves.iter().flat_map(|leaf| leaf.occurrences(&analyzed)).collect());
    let density = |&first: &usize| {
        let end = matches[first].start + SNIPPET_BYTES - LEAD_BYTES;
        matches[first..].partition_point(|other| other.start < end)
    };
    // The last maximum wins, so the search runs backwards to prefer the earliest.
    let best = (0..matches.len()).rev().max_by_key(density).map(|first| &matches[first]);
    let window = window(text, &analyzed, best.map_or(0, |best| best.start));
    let offset = |at: usize| text[window.start..at.min(window.end)].chars().count();
    let shown = matches.iter().filter(|found| window.contains(&found.start));
    let highlights = shown.map(|found| (offset(found.start), offset(found.end))).collect();
    Snippet { text: text[window].to_owned(), highlights }
}

/// The range of a snippet whose first match is at `anchor`. It begins and ends with whole words.
fn window(text: &str, analyzed: &Analyzed, anchor: usize) -> Range<usize> {
    let ranges = || analyzed.words.iter().map(|word| &word.range);
    let from = anchor.saturating_sub(LEAD_BYTES).min(text.len().saturating_sub(SNIPPET_BYTES));
    let first = ranges().map(|range| range.start).find(|&start| start >= from);
    let start = if from == 0 { 0 } else { first.unwrap_or(anchor) };
    let limit = text.floor_char_boundary(start + SNIPPET_BYTES);
    let last = ranges().map(|range| range.end).rfind(|&end| end > anchor && end <= limit);
    start..last.filter(|_| limit < text.len()).unwrap_or(limit)
}

/// Sorts ranges, and joins those that overlap or touch.
fn merged(mut ranges: Vec<Range<usize>>) -> Vec<Range<usize>> {
    ranges.order_by_key(|range| range.start);
    ranges.dedup_by(|next, kept| {
        let touches = next.start <= kept.end;
        if touches {
            kept.end = kept.end.max(next.end);
        }
        touches
    });
    ranges
}
