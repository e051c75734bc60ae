//! The replies of the `FT` commands that read. They have other shapes in RESP2 and RESP3.

use crate::api::collection::Kind;
use crate::api::search::Searched;
use crate::api::search::documents::{Documents, Row};
use crate::api::search::schema::{Attribute, IndexSchema};
use crate::hash::BucketId;
use crate::redis::{Type, Value};
use crate::search::documents::aggregate::{Aggregation, Cells};
use crate::wire::Facts;
use crate::wire::check::length;
use crate::wire::resp::Version;
use crate::wire::resp::answer::Body;
use crate::wire::resp::writer::Writer;
use crate::wire::search::decimal;

/// `FT._LIST`.
pub(in crate::wire::resp) fn put_names(
    writer: &mut Writer<'_>,
    bucket: BucketId,
    facts: &Facts<'_>,
) {
    let all = facts.view.layout.iter().flat_map(|it| it.extension.documents.listed(bucket));
    writer.value(&Value::Set(all.map(|index| text(&index.name)).collect()));
}

/// The reply of a command that has searched an index.
pub(in crate::wire::resp) fn put(
    writer: &mut Writer<'_>,
    body: &Body,
    (searched, found): (&Searched, &Documents),
    facts: &Facts<'_>,
) {
    if let Body::Rows { has_fields, shows_scores } = *body {
        put_rows(writer, found, has_fields, shows_scores);
    } else if let Body::Aggregated { plan, has_cursor } = body {
        put_aggregated(writer, found, plan, *has_cursor);
    } else if let Body::IndexInfo = body {
        put_info(writer, (searched, found), facts);
    } else {
        unreachable!("{body:?} searches no document index");
    }
}

/// `FT.SEARCH`.
fn put_rows(
    writer: &mut Writer<'_>,
    Documents { rows, total, .. }: &Documents,
    has_fields: bool,
    shows_scores: bool,
) {
    let parts = |Row { key, score, fields }: &Row| {
        let fields = fields.iter().map(|(name, value)| (Value::bulk(name), Value::bulk(value)));
        let score = shows_scores.then(|| ("score", double(&decimal(*score))));
        let fields = has_fields.then(|| ("extra_attributes", Value::Map(fields.collect())));
        [Some(("id", Value::bulk(key))), score, fields].into_iter().flatten()
    };
    writer.value(&results(writer.version, *total, rows.iter().map(parts)));
}

/// `FT.AGGREGATE`. The first reply has all rows, so its cursor is always 0.
fn put_aggregated(
    writer: &mut Writer<'_>,
    found: &Documents,
    plan: &Aggregation,
    has_cursor: bool,
) {
    let (total, rows) = match plan.run(found) {
        Ok(result) => result,
        Err(why) => return writer.error(&format!("ERR {why}")),
    };
    let parts = |row: Cells| {
        let shown = row.into_iter().map(|(name, it)| (Value::Bulk(name), it.shown()));
        let shown = shown.map(|(name, value)| (name, Value::optional(value.as_ref())));
        [("extra_attributes", Value::Map(shown.collect()))]
    };
    let reply = results(writer.version, length(total), rows.into_iter().map(parts));
    writer.value(&if has_cursor { Value::Array(vec![reply, number(0)]) } else { reply });
}

/// RESP2 leaves out the names of the parts of a row.
fn results<Parts: IntoIterator<Item = (&'static str, Value)>>(
    version: Version,
    total: u64,
    rows: impl Iterator<Item = Parts>,
) -> Value {
    if version == Version::Two {
        let parts = rows.flatten().map(|(_, part)| part);
        return Value::Array(std::iter::once(number(total)).chain(parts).collect());
    }
    let row = |parts: Parts| map(parts.into_iter().chain([("values", Value::Array(Vec::new()))]));
    map([
        ("attributes", Value::Array(Vec::new())),
        ("format", text("STRING")),
        ("results", Value::Array(rows.map(row).collect())),
        ("total_results", number(total)),
        ("warning", Value::Array(Vec::new())),
    ])
}

/// `FT.INFO`. The counts are those of the partitions that can be searched.
fn put_info(
    writer: &mut Writer<'_>,
    (searched, found): (&Searched, &Documents),
    facts: &Facts<'_>,
) {
    let Documents { schema, name, .. } = found;
    let partitions = facts.view.layout.as_ref().map_or(1, |layout| layout.partitions);
    let missing = u16::try_from(searched.missing.len()).unwrap_or(partitions);
    let indexed = 1.0 - f64::from(missing) / f64::from(partitions);
    let attributes = schema.attributes.iter().map(|it| describe(it, writer.version)).collect();
    let stop_words = schema.stop_words.as_ref().map(|words| ("stopwords_list", texts(words)));
    let info = [
        ("index_name", text(name)),
        ("index_options", Value::Array(Vec::new())),
        ("index_definition", definition(schema)),
        ("attributes", Value::Array(attributes)),
        ("num_docs", number(found.total)),
        ("hash_indexing_failures", number(found.failures)),
        ("indexing", number((missing > 0).into())),
        ("percent_indexed", double(&indexed.to_string())),
    ];
    writer.value(&map(info.into_iter().chain(stop_words)));
}

fn definition(schema: &IndexSchema) -> Value {
    let prefixes = if schema.prefixes.is_empty() { &[String::new()] } else { &schema.prefixes[..] };
    map([
        ("key_type", text(if schema.kind == Kind::Json { "JSON" } else { "HASH" })),
        ("prefixes", texts(prefixes)),
        ("default_language", text(schema.language.name())),
        ("default_score", double("1")),
    ])
}

fn describe(attribute: &Attribute, version: Version) -> Value {
    let Attribute { identifier, name, kind, properties, flags } = attribute;
    let head = [("identifier", &**identifier), ("attribute", name), ("type", kind.name())];
    let properties = properties.iter().map(|(name, value)| match value.parse() {
        Ok(count) if !["WEIGHT", "SEPARATOR"].contains(&name.as_str()) => (&**name, number(count)),
        Ok(_) | Err(_) => (&**name, text(value)),
    });
    let pairs = head.into_iter().map(|(name, value)| (name, text(value))).chain(properties);
    if version == Version::Two {
        let words = pairs.flat_map(|(name, value)| [text(name), value]);
        Value::Array(words.chain(flags.iter().map(|flag| text(flag))).collect())
    } else {
        map(pairs.chain([("flags", texts(flags))]))
    }
}

fn map<'a>(pairs: impl IntoIterator<Item = (&'a str, Value)>) -> Value {
    Value::Map(pairs.into_iter().map(|(name, value)| (text(name), value)).collect())
}

fn text(text: &str) -> Value {
    Value::Bulk(text.to_owned().into())
}

fn texts(all: &[String]) -> Value {
    Value::Array(all.iter().map(|it| text(it)).collect())
}

fn number(number: u64) -> Value {
    Value::Integer(number.try_into().unwrap_or(i64::MAX))
}

fn double(digits: &str) -> Value {
    Value::typed(Type::Double, text(digits))
}
