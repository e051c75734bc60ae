//! The meaning of queries, on documents that are matched without an index.

use super::samples::{DOCUMENTS, QUERIES, SCHEMA};
use super::{parse, record};
use crate::api::search::documents::QueryOptions;
use crate::api::search::schema::IndexSchema;
use crate::fuzz::{self, mutate};
use crate::hash::BucketId;
use crate::search::query::Analyzed;

fn schema(text: &str) -> Result<IndexSchema, String> {
    let words: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
    IndexSchema::parse(BucketId(0), &words).map_err(|fault| fault.to_string())
}

fn find(text: &str, dialect: u8) -> Result<String, String> {
    let schema = schema(SCHEMA).unwrap();
    let parameters = [("colour", "Blue"), ("five", "5"), ("v", "\0\0")];
    let parameters = parameters.map(|(name, value)| (name.to_owned(), value.into())).into();
    let parsed =
        parse(text, &schema, &QueryOptions { dialect, parameters, ..QueryOptions::default() })?;
    let is_match = |document: &str| {
        record(document.as_bytes(), &schema).is_some_and(|record| {
            parsed.query.matches(&Analyzed::of(&record, schema.language))
                && parsed.nearest.as_ref().is_none_or(|it| it.distance(&record).is_some())
        })
    };
    Ok(('0'..).zip(DOCUMENTS).filter(|(_, it)| is_match(it)).map(|(name, _)| name).collect())
}

#[test]
fn a_query_finds_the_documents_that_it_describes() {
    for (query, expected) in QUERIES {
        assert_eq!(find(query, 2).as_deref(), Ok(expected), "{query}");
    }
}

#[test]
fn adjacent_words_belong_together_in_the_first_dialect() {
    for (query, expected) in [("-dog fox", ["01", "0"]), ("@title:fox running", ["0", "02"])] {
        assert_eq!([1, 2].map(|dialect| find(query, dialect).unwrap()), expected, "{query}");
    }
    assert!(find("@price:[1 9] dog | fox", 1).unwrap_err().contains("DIALECT 2"));
}

#[test]
fn a_query_that_cannot_be_answered_is_refused_with_its_cause() {
    let cases = [
        ("@size:[1 2]", "Unknown field"),
        ("@tags:red", "@tags:{tag}"),
        ("@price:[1 x]", "x is not a number"),
        ("@price:[1 2 3 km]", "two numbers"),
        ("(dog", ") is expected"),
        ("%dog%", "fuzzy"),
        ("dog \u{1f600}", "not indexed"),
        ("*og", "end or middle"),
        ("dog=>{$weight: 2}", "weight is not supported"),
        ("@tags:{$size}", "No such parameter"),
        ("*=>[KNN 3 @v $five]", "2 finite numbers in 2 bytes"),
        ("*=>[KNN 3 @price $v]", "not a VECTOR field"),
        ("dog | @v:[VECTOR_RANGE 1 $v]", "beside |"),
        (&"(".repeat(1_000), "nests"),
        (&"-".repeat(1_000), "nests"),
    ];
    for (query, cause) in cases {
        let error = find(query, 2).unwrap_err();
        assert!(error.contains(cause), "{query}: {error}");
    }
}

#[test]
fn a_damaged_query_or_schema_is_parsed_or_refused() {
    let (mut random, rounds) = fuzz::start(500, 50_000);
    let mut parsed = [0, 0];
    for (_, dialect) in (0..rounds).zip([1, 2].into_iter().cycle()) {
        let query = mutate(&mut random, &QUERIES.map(|(query, _)| query));
        parsed[0] += usize::from(find(&String::from_utf8_lossy(&query), dialect).is_ok());
        let definition = mutate(&mut random, &[SCHEMA]);
        if let Ok(schema) = schema(&String::from_utf8_lossy(&definition)) {
            parsed[1] += 1;
            record(&mutate(&mut random, &DOCUMENTS), &schema);
        }
    }
    assert!(parsed[0] > 0 && parsed[1] > 0, "{parsed:?} of {rounds} were parsed");
}
