//! Document indexes. The pieces of an input are the arguments of `FT.CREATE`, a query and a
//! document.

#[path = "../../src/core/search/documents/samples.rs"]
mod samples;

use std::hint::black_box;

use peerage_core::api::search::fields::FieldChoice;
use peerage_core::api::search::schema::IndexSchema;
use peerage_core::api::search::{Syntax, TextQuery};
use peerage_core::hash::BucketId;
use peerage_core::search::fields::Record;
use peerage_core::search::selection::Selection;
use serde_json::json;

use crate::{Target, inputs};
use samples::{DOCUMENTS, QUERIES, SCHEMA};

pub(crate) const TARGET: Target = Target { seeds, run };

fn seeds() -> Vec<Vec<u8>> {
    let samples = QUERIES.iter().zip(DOCUMENTS.iter().cycle());
    let seed = |(&(query, _), &document)| inputs::join(&[SCHEMA, query, document].map(Vec::from));
    samples.map(seed).collect()
}

fn run(input: &[u8]) {
    let [definition, query, document, ..] = inputs::split(input)[..] else { return };
    let definition = String::from_utf8_lossy(definition);
    let words: Vec<String> = definition.split_whitespace().map(String::from).collect();
    let Ok(schema) = IndexSchema::parse(BucketId::default(), &words) else { return };
    let choice = FieldChoice::of_schema(schema);
    black_box(Record::new(document, &choice));
    let query = TextQuery { syntax: Syntax::Redis, text: String::from_utf8_lossy(query).into() };
    for dialect in [1, 2] {
        let options = json!({
            "dialect": dialect,
            "parameters": {"colour": "Blue", "five": "5", "v": "\0\0"},
            "is_verbatim": false,
            "keeps_stop_words": false,
        });
        let options = serde_json::from_value(options).unwrap();
        let selection = Selection { choice: choice.clone(), options, ..Selection::default() };
        if let Ok(parsed) = selection.parse_with_vector(&query) {
            black_box(parsed.query.scored_leaves());
        }
    }
}
