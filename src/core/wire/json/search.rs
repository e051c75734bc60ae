//! The search commands of newline-JSON, and their replies (docs/search.md).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::BytesMut;

use super::fields::{Field, Fields, bad};
use super::text::put_string;
use crate::api::Fault;
use crate::api::search::documents::{DocumentChange, Edit, ListedIndex};
use crate::api::search::fields::{Counts, FieldChange, Refinement, field_list};
use crate::api::search::{
    Embedder, Goal, Hit, Hits, IndexChange, IndexKind, Language, Results, Search, Searched, Subject,
};
use crate::causality::SessionToken;
use crate::hash::{BucketId, Key};
use crate::limits::QUERY_BYTES_MAX;
use crate::wire::search::{self, decimal};

/// Reads one of [`SEARCH_COMMANDS`](crate::api::search::SEARCH_COMMANDS), or `INDEX_REBUILD`.
pub(super) fn parse(
    command: &str,
    fields: &Fields<'_>,
    (bucket, key): (BucketId, Option<Key>),
    session: Option<&SessionToken>,
) -> Result<Search, Fault> {
    let required = |field, name: &str| match fields.text(field)? {
        Some(text) => Ok(text.into_owned()),
        None => Err(bad(format!("Missing {name}"))),
    };
    let optional = |field| match fields.text(field)?.unwrap_or_default() {
        text if text.len() <= QUERY_BYTES_MAX => Ok(text.into_owned()),
        _ => Err(bad(format!("prefix and after have at most {QUERY_BYTES_MAX} bytes"))),
    };
    let threshold = fields.raw(Field::Threshold).map(search::threshold).transpose()?;
    let has_hits = command.starts_with("SEARCH") || command == "FIND_SIMILAR";
    let refinement = if has_hits { refinement(fields)? } else { Refinement::default() };
    let goal = match (command, key) {
        ("SEARCH", _) => {
            let mode = fields.text(Field::Mode)?.unwrap_or("text".into());
            let is_optional = refinement != Refinement::default();
            let is_left_out = is_optional && fields.raw(Field::Query).is_none();
            let query = if is_left_out { String::new() } else { required(Field::Query, "query")? };
            search::goal(&mode, query, threshold)?
        }
        ("SEARCH_PHRASE", _) => {
            search::goal("phrase", required(Field::Phrase, "phrase")?, threshold)?
        }
        ("SEARCH_PREFIX", _) => {
            search::goal("prefix", required(Field::Prefix, "prefix")?, threshold)?
        }
        ("SEARCH_SEMANTIC", _) => {
            search::goal("semantic", required(Field::Query, "query")?, threshold)?
        }
        ("FIND_SIMILAR", Some(key)) => Goal::Meaning { subject: Subject::Key(key), threshold },
        ("FIND_SIMILAR", None) => return Err(bad("Missing key".to_owned())),
        ("TERM_FREQUENCY", _) => Goal::TermFrequency(required(Field::Term, "term")?),
        ("TERMS", _) => {
            Goal::Terms { prefix: optional(Field::Prefix)?, after: optional(Field::After)? }
        }
        ("EMBEDDING", Some(_)) if fields.raw(Field::Text).is_some() => {
            return Err(bad("give a key or a text, not both".to_owned()));
        }
        ("EMBEDDING", Some(key)) => Goal::Embedding(Subject::Key(key)),
        ("EMBEDDING", None) => {
            Goal::Embedding(Subject::Text(required(Field::Text, "key or text")?))
        }
        ("INDEX_REBUILD", _) => Goal::Rebuild,
        _ => unreachable!("the caller matched a search command"),
    };
    Ok(Search {
        fresh: fields.switch(Field::Fresh)?.unwrap_or(true),
        allow_partial: fields.flag(Field::AllowPartial)?,
        refinement,
        ..search::search(bucket, goal, fields.count(Field::Limit)?, session)?
    })
}

fn refinement(fields: &Fields<'_>) -> Result<Refinement, Fault> {
    let text = |field| fields.text(field).map(|text| text.unwrap_or_default().into_owned());
    let is_start = fields.raw(Field::Cursor) == Some("0");
    let options = search::Options {
        filter: text(Field::Filter)?,
        sort: text(Field::Sort)?,
        cursor: if is_start { String::new() } else { text(Field::Cursor)? },
        count_by: fields.names(Field::CountBy)?.unwrap_or_default(),
    };
    options.checked()
}

/// The fields to search and to embed that a `BUCKET_CREATE` or `BUCKET_SET` names.
pub(super) fn field_change(fields: &Fields<'_>) -> Result<FieldChange, Fault> {
    let list = |field, what| fields.names(field)?.map(|names| field_list(what, names)).transpose();
    Ok(FieldChange {
        searched: list(Field::SearchFields, "search_fields")?,
        embedded: list(Field::EmbedFields, "embed_fields")?,
        prefixes: list(Field::SearchPrefixes, "search_prefixes")?,
    })
}

/// The document index that a `BUCKET_SET` restores. Such a request changes nothing else.
pub(super) fn restored_index(
    fields: &Fields<'_>,
    bucket: &str,
) -> Result<Option<DocumentChange>, Fault> {
    let Some(text) = fields.raw(Field::FtIndex) else { return Ok(None) };
    let ListedIndex { name, definition, aliases } = serde_json::from_str(text)
        .map_err(|error| bad(format!("ft_index is not as BUCKETS lists one: {error}")))?;
    let (bucket, edit) = (BucketId::named(bucket), Edit::Restore(definition, aliases));
    Ok(Some(DocumentChange { bucket, name, edit }))
}

/// The search settings that a `BUCKET_CREATE` or `BUCKET_SET` names.
pub(super) fn index_change(fields: &Fields<'_>) -> Result<IndexChange, Fault> {
    Ok(IndexChange {
        kind: choice(fields, (Field::Search, "search"), IndexKind::ALL, IndexKind::name)?,
        language: choice(fields, (Field::Language, "language"), Language::all(), Language::name)?,
        embedder: choice(fields, (Field::Embedder, "embedder"), Embedder::ALL, Embedder::name)?,
    })
}

fn choice<T: Copy>(
    fields: &Fields<'_>,
    (field, what): (Field, &str),
    all: impl IntoIterator<Item = T> + Clone,
    name: fn(T) -> &'static str,
) -> Result<Option<T>, Fault> {
    let Some(word) = fields.text(field)? else { return Ok(None) };
    let found = all.clone().into_iter().find(|&one| name(one).eq_ignore_ascii_case(&word));
    let names = || all.into_iter().map(name).collect::<Vec<_>>().join(", ");
    found.map(Some).ok_or_else(|| bad(format!("{what} must be one of {}", names())))
}

/// Writes a successful reply but for its closing brace. Keys and values are in base64 if `base64`
/// is set; snippets are always text.
pub(super) fn put(out: &mut BytesMut, searched: &Searched, base64: bool) {
    raw(out, r#"{"ok":true"#);
    match &searched.results {
        Results::Hits(Hits { hits, total, skipped, unembedded, cursor, counts }) => {
            list(out, "hits", hits, |out, hit| put_hit(out, hit, base64));
            raw(out, &format!(r#","total":{total}"#));
            if *skipped > 0 {
                raw(out, &format!(r#","skipped":{skipped}"#));
            }
            if let Some(unembedded) = unembedded {
                raw(out, &format!(r#","unembedded":{unembedded}"#));
            }
            if let Some(cursor) = cursor {
                raw(out, &format!(r#","cursor":"{cursor}""#));
            }
            put_counts(out, counts);
        }
        Results::Frequency(count) => raw(out, &format!(r#","count":{count}"#)),
        Results::Terms(terms, more) => {
            list(out, "terms", terms, |out, (term, count)| {
                raw(out, r#"{"term":"#);
                put_string(out, term);
                raw(out, &format!(r#","count":{count}}}"#));
            });
            raw(out, &format!(r#","more":{more}"#));
        }
        Results::Vector(vector) => {
            list(out, "embedding", vector, |out, &it| raw(out, &decimal(it)));
        }
        Results::NoKey | Results::Rebuilding | Results::Documents(_) => {}
    }
    if !searched.missing.is_empty() || searched.has_gaps {
        raw(out, r#","partial":true"#);
        list(out, "missing", &searched.missing, |out, id| raw(out, &id.0.to_string()));
    }
    if !searched.warnings.is_empty() {
        list(out, "warnings", &searched.warnings, |out, warning| put_string(out, warning));
    }
}

fn put_counts(out: &mut BytesMut, counts: &[Counts]) {
    for (index, Counts { field, values }) in counts.iter().enumerate() {
        raw(out, if index == 0 { r#","counts":{"# } else { "," });
        put_string(out, field);
        raw(out, ":[");
        for (index, (value, count)) in values.iter().enumerate() {
            raw(out, if index == 0 { r#"{"value":"# } else { r#",{"value":"# });
            put_string(out, value);
            raw(out, &format!(r#","count":{count}}}"#));
        }
        raw(out, if index + 1 == counts.len() { "]}" } else { "]" });
    }
}

fn put_hit(out: &mut BytesMut, hit: &Hit, base64: bool) {
    let put_bytes = |out: &mut BytesMut, bytes: &[u8]| {
        let text =
            if base64 { STANDARD.encode(bytes).into() } else { String::from_utf8_lossy(bytes) };
        put_string(out, &text);
    };
    raw(out, r#"{"key":"#);
    put_bytes(out, &hit.key.bytes);
    raw(out, &format!(r#","score":{},"snippet":"#, decimal(hit.score)));
    put_string(out, &hit.snippet.text);
    list(out, "highlights", &hit.snippet.highlights, |out, (start, end)| {
        raw(out, &format!("[{start},{end}]"));
    });
    raw(out, r#","value":"#);
    put_bytes(out, &hit.value);
    if hit.siblings > 1 {
        raw(out, &format!(r#","siblings":{}"#, hit.siblings));
    }
    raw(out, "}");
}

fn list<T>(out: &mut BytesMut, name: &str, items: &[T], put_item: impl Fn(&mut BytesMut, &T)) {
    raw(out, &format!(r#","{name}":["#));
    for (index, item) in items.iter().enumerate() {
        raw(out, if index == 0 { "" } else { "," });
        put_item(out, item);
    }
    raw(out, "]");
}

fn raw(out: &mut BytesMut, text: &str) {
    out.extend_from_slice(text.as_bytes());
}
