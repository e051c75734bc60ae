//! Seeded fuzzing of queries, with the texts that they are matched against.

use rand::seq::IndexedRandom;

use super::query::{Analyzed, parse_with};
use super::rewrite::rewrite;
use super::snippet::snippet;
use super::tests::{record, schema_of};
use crate::api::search::{Language, Syntax, TextQuery};
use crate::fuzz::{self, mutate};

const SAMPLES: [&str; 8] = [
    "!a:1 or b.c:-'y z' || b.c:(x and not \u{201c}y\u{201d})",
    "a:>=1.5e3 -b.c:(x OR \"y z\") d:[2024-03 TO *} a:1..9 b:*",
    "a:!=-7 OR d:<2024-02-29T10:30:05.25+01:00 b.c:=x*",
    r#"{"a":[1,-2.5e3,"x\u00e9"],"b":{"c":"y z"},"d":"2024-02-29 10:30Z"}"#,
    "(quick OR \"brown fox\") AND NOT dog* -cat",
    "NOT (a (b OR -c)) \"open",
    "Caf\u{e9} e\u{301} \u{6771}\u{4eac}* \u{130}\u{df}\u{fb01} \u{ff76}\u{ff9e}",
    "The quick brown foxes ran to the caf\u{e9} in \u{6771}\u{4eac}.",
];

#[test]
fn a_damaged_query_is_parsed_or_refused() {
    let languages: Vec<Language> = Language::all().collect();
    let (mut random, rounds) = fuzz::start(500, 50_000);
    let (mut parsed, schema) = (0, schema_of(&[SAMPLES[2]]));
    for _ in 0..rounds {
        let [query, text] =
            [(); 2].map(|()| String::from_utf8_lossy(&mutate(&mut random, &SAMPLES)).into_owned());
        let syntax = *[Syntax::All, Syntax::Any].choose(&mut random).unwrap();
        let language = *languages.choose(&mut random).unwrap();
        let query =
            TextQuery { syntax, text: rewrite(&query, &schema, syntax == Syntax::Any).text };
        let Ok((query, _)) = parse_with(&query, language, &schema) else { continue };
        parsed += 1;
        let record = record(&text);
        query.matches(&Analyzed::of(&record, language));
        let snippet = snippet(&record, Some(&query), language);
        let length = snippet.text.chars().count();
        assert!(record.text.contains(&snippet.text), "{text:?}");
        assert!(snippet.highlights.iter().all(|&(start, end)| start < end && end <= length));
    }
    assert!(parsed > rounds / 4, "only {parsed} queries were parsed");
}
