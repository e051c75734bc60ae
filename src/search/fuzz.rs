//! Seeded fuzzing of queries, with the texts that they are matched against.

use rand::seq::IndexedRandom;

use super::query::{Analyzed, parse};
use super::snippet::snippet;
use crate::api::search::{Language, Syntax, TextQuery};
use crate::fuzz::{self, mutate};

const SAMPLES: [&str; 4] = [
    "(quick OR \"brown fox\") AND NOT dog* -cat",
    "NOT (a (b OR -c)) \"open",
    "Caf\u{e9} e\u{301} \u{6771}\u{4eac}* \u{130}\u{df}\u{fb01} \u{ff76}\u{ff9e}",
    "The quick brown foxes ran to the caf\u{e9} in \u{6771}\u{4eac}.",
];

#[test]
fn a_damaged_query_is_parsed_or_refused() {
    let languages: Vec<Language> = Language::all().collect();
    let (mut random, rounds) = fuzz::start(500, 50_000);
    let mut parsed = 0;
    for _ in 0..rounds {
        let [query, text] =
            [(); 2].map(|()| String::from_utf8_lossy(&mutate(&mut random, &SAMPLES)).into_owned());
        let syntax = *[Syntax::All, Syntax::Any].choose(&mut random).unwrap();
        let language = *languages.choose(&mut random).unwrap();
        let Ok((query, _)) = parse(&TextQuery { syntax, text: query }, language) else { continue };
        parsed += 1;
        query.matches(&Analyzed::new(&text, language));
        let snippet = snippet(&text, Some(&query), language);
        let length = snippet.text.chars().count();
        assert!(text.contains(&snippet.text), "{text:?}");
        assert!(snippet.highlights.iter().all(|&(start, end)| start < end && end <= length));
    }
    assert!(parsed > rounds / 4, "only {parsed} queries were parsed");
}
