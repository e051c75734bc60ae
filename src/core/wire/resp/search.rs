//! `KV.SEARCH query [MODE mode] [LIMIT count] [THRESHOLD cosine] [LEVEL level] [FRESH|STALE]
//! [PARTIAL] [FILTER query] [SORTBY field [ASC|DESC]] [CURSOR cursor] [COUNTBY field]...`.
//!
//! `KV.SEARCH` returns a map of `total`, `skipped`, `unembedded`, `missing`, `warnings` and `hits`.
//! With one of its last four options, `cursor` and `counts` may follow. `CURSOR 0` is the first
//! page, `COUNTBY` may be repeated, and in the mode `similar` the query is a key.

use super::answer::Body;
use super::plan::request;
use super::writer::Writer;
use crate::api::search::fields::Counts;
use crate::api::search::{Goal, Results, Search, Searched, Subject};
use crate::api::{Fault, Op, Request, Session};
use crate::redis::{Arguments, Refusal, not_an_integer, syntax_error};
use crate::wire::check::{self, length};
use crate::wire::search::{self, decimal};

/// The longest option value that is looked at, in bytes.
const OPTION_BYTES_MAX: usize = 64;

/// In the mode `similar` the query is a key.
pub(super) fn plan(
    arguments: Arguments<'_>,
    session: &Session,
) -> Result<(Request, Body), Refusal> {
    let (mut mode, mut limit, mut threshold, mut level) = ("text".to_owned(), None, None, None);
    let (mut fresh, mut allow_partial) = (true, false);
    let mut options = search::Options::default();
    let mut indexes = 2..arguments.len();
    while let Some(name) = indexes.next() {
        let mut next = || indexes.next().ok_or_else(syntax_error);
        let mut value = || next().map(|at| arguments.shown(at, OPTION_BYTES_MAX));
        match arguments.shown(name, OPTION_BYTES_MAX).to_ascii_lowercase().as_str() {
            "fresh" => fresh = true,
            "stale" => fresh = false,
            "partial" => allow_partial = true,
            "mode" => mode = value()?,
            "limit" => limit = Some(value()?.parse().map_err(|_not_a_number| not_an_integer())?),
            "threshold" => threshold = Some(search::threshold(&value()?)?),
            "level" => level = Some(check::level(&value()?)?),
            "filter" => options.filter = text(arguments.at(next()?))?,
            "sortby" => options.sort = text(arguments.at(next()?))?,
            "asc" if is_ascending(&options.sort) => {}
            "desc" if is_ascending(&options.sort) => options.sort.insert(0, '-'),
            "cursor" => options.cursor = text(arguments.at(next()?))?,
            "countby" => options.count_by.push(text(arguments.at(next()?))?),
            _ => return Err(syntax_error()),
        }
    }
    let goal = if mode.eq_ignore_ascii_case("similar") {
        Goal::Meaning { subject: Subject::Key(arguments.key(1)?), threshold }
    } else {
        search::goal(&mode, text(arguments.at(1))?, threshold)?
    };
    let defaults =
        search::search(arguments.bucket.id(), goal, limit, session.witnessed.as_deref())?;
    // RESP2 clients may read the map by position, so only the newer options make it longer.
    let shows_cursor = options != search::Options::default();
    let search = Search { fresh, allow_partial, refinement: options.checked()?, ..defaults };
    let mut request = request(Op::Search(Box::new(search)), session);
    if let Some(level) = level {
        request.set_consistency(level);
    }
    Ok((request, Body::Searched { shows_cursor }))
}

fn text(bytes: &[u8]) -> Result<String, Fault> {
    let text = String::from_utf8(bytes.to_vec());
    text.map_err(|_bytes| Fault::BadRequest { text: "the query is not UTF-8".into() })
}

fn is_ascending(sort: &str) -> bool {
    !sort.is_empty() && !sort.starts_with('-')
}

/// A map with the fields of the newline-JSON reply, or null if the key to compare with is absent.
pub(super) fn put(writer: &mut Writer<'_>, searched: &Searched, shows_cursor: bool) {
    let Results::Hits(found) = &searched.results else { return writer.null() };
    let cursor = found.cursor.as_ref().filter(|_| shows_cursor);
    writer.map(6 + usize::from(cursor.is_some()) + usize::from(!found.counts.is_empty()));
    let counts = [("total", found.total), ("skipped", found.skipped)];
    for (name, count) in counts.into_iter().chain([("unembedded", found.unembedded.unwrap_or(0))]) {
        writer.bulk(name.as_bytes());
        writer.number(count);
    }
    writer.bulk(b"missing");
    writer.array(searched.missing.len());
    for partition in &searched.missing {
        writer.number(u64::from(partition.0));
    }
    writer.bulk(b"warnings");
    writer.array(searched.warnings.len());
    for warning in &searched.warnings {
        writer.bulk(warning.as_bytes());
    }
    writer.bulk(b"hits");
    writer.array(found.hits.len());
    for hit in &found.hits {
        writer.map(5);
        let score = decimal(hit.score);
        let fields: [(&str, &[u8]); 4] = [
            ("key", &hit.key.bytes),
            ("score", score.as_bytes()),
            ("value", &hit.value),
            ("snippet", hit.snippet.text.as_bytes()),
        ];
        for (name, bytes) in fields {
            writer.bulk(name.as_bytes());
            writer.bulk(bytes);
        }
        writer.bulk(b"highlights");
        writer.array(hit.snippet.highlights.len());
        for &(start, end) in &hit.snippet.highlights {
            writer.array(2);
            writer.number(length(start));
            writer.number(length(end));
        }
    }
    if let Some(cursor) = cursor {
        writer.bulk(b"cursor");
        writer.bulk(cursor.as_bytes());
    }
    if !found.counts.is_empty() {
        writer.bulk(b"counts");
        writer.map(found.counts.len());
    }
    for Counts { field, values } in &found.counts {
        writer.bulk(field.as_bytes());
        writer.array(values.len());
        for (value, count) in values {
            writer.array(2);
            writer.bulk(value.as_bytes());
            writer.number(*count);
        }
    }
}
