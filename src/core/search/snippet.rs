//! Checks a candidate against the values that its key holds now, and cuts a snippet from the match.

use std::ops::Range;

use super::analyzer::{text_hash, truncated};
use super::fields::Record;
use super::protocol::{Current, Describe};
use super::query::{Analyzed, Leaf, Query};
use crate::api::search::{Language, Snippet};
use crate::ordering::OrderBy;

/// The length of a snippet, in bytes.
const SNIPPET_BYTES: usize = 200;
/// How much text a snippet shows before its first match, in bytes.
const LEAD_BYTES: usize = 40;
/// The most text that is analysed for a snippet, in bytes.
const SECTION_BYTES: usize = 128 * 1024;

/// The snippets of each candidate. A value is a hit if it is the one that was indexed. So is one
/// that has changed but still matches, so that a key which changes all the time is still found.
pub(super) fn describe_all(request: &Describe) -> Vec<Vec<Snippet>> {
    let Describe { query, language, candidates, selection } = request;
    let query = query.as_ref().and_then(|query| selection.parse(query, *language).ok());
    let filter = selection.filter(*language).ok().flatten();
    let is_hit = |record: &Record, indexed: u64| {
        record.hash == indexed || {
            let analyzed = Analyzed::of(record, *language);
            let matches = |query: &Query| query.matches(&analyzed);
            (text_hash(record.embedded()) == indexed || query.as_ref().is_some_and(matches))
                && filter.as_ref().is_none_or(matches)
        }
    };
    let describe = |Current { text_hash, values }: &Current| {
        let records = values.iter().map_while(|value| Record::new(value, &selection.choice));
        let hits = records.take_while(|record| is_hit(record, *text_hash));
        hits.map(|record| snippet(&record, query.as_ref(), *language)).collect()
    };
    candidates.iter().map(describe).collect()
}

/// The part of a record's text with the most matches, or its beginning if there are none.
pub(super) fn snippet(record: &Record, query: Option<&Query>, language: Language) -> Snippet {
    let leaves = query.map(Query::scored_leaves).unwrap_or_default();
    if record.text.len() <= SECTION_BYTES {
        return excerpt(&record.text, &Analyzed::words_of(record, language), &leaves);
    }
    let section = promising_section(&record.text, &leaves);
    excerpt(section, &Analyzed::of_text(section, language), &leaves)
}

/// The section of a long text in which one of the words first occurs as it is spelled.
fn promising_section<'a>(text: &'a str, leaves: &[&Leaf]) -> &'a str {
    let lower = text.to_ascii_lowercase();
    let spellings = leaves.iter().filter_map(|leaf| match leaf {
        // A stemmer may change the last letter.
        Leaf::Stem(stem) if !lower.contains(stem) => Some(truncated(stem, stem.len() - 1)),
        Leaf::Stem(word) | Leaf::Prefix(word) => Some(word),
        Leaf::Phrase(words) => words.first().map(String::as_str),
    });
    let first = spellings.filter_map(|word| lower.find(word)).min().unwrap_or(0);
    let from = text.floor_char_boundary(first.saturating_sub(SNIPPET_BYTES));
    truncated(&text[from..], SECTION_BYTES)
}

fn excerpt(text: &str, analyzed: &Analyzed, leaves: &[&Leaf]) -> Snippet {
    let matches = merged(leaves.iter().flat_map(|leaf| leaf.occurrences(analyzed)).collect());
    let density = |&first: &usize| {
        let end = matches[first].start + SNIPPET_BYTES - LEAD_BYTES;
        matches[first..].partition_point(|other| other.start < end)
    };
    // The last maximum wins, so the search runs backwards to prefer the earliest.
    let best = (0..matches.len()).rev().max_by_key(density).map(|first| &matches[first]);
    let window = window(text, analyzed, best.map_or(0, |best| best.start));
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
