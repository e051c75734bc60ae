//! Records, conditions and their mistakes.

use proptest::prelude::*;

use super::{Record, scalar};
use crate::api::search::fields::FieldChoice;
use crate::api::search::{Language, Syntax, TextQuery};
use crate::limits::{FIELD_NAMES_MAX, FIELD_VALUES_MAX, QUERY_CONDITIONS_MAX};
use crate::search::query::{Analyzed, parse_with};
use crate::search::question::Question;
use crate::search::tests::{record, schema_of};

const VALUES: [&str; 4] = [
    r#"{"size":9,"date":"2024-02-29","city":"New York","tags":["red fox","dog"],"ok":true}"#,
    r#"{"size":"900","date":"2024-03-01T00:30:00+01:00","city":"York","address":{"zip":"007"}}"#,
    r#"{"size":1.5e3,"date":"2024-03-31 23:59","note":"C++ and\nC#","parts":[{"n":-2},{"n":5}]}"#,
    "size 900 of C at http://example.org",
];

/// The numbers of the matching values and the warnings, or the error.
fn outcome(syntax: Syntax, text: &str) -> String {
    let (query, language) = (TextQuery { syntax, text: text.to_owned() }, Language::default());
    match parse_with(&query, language, &schema_of(&VALUES)) {
        Ok((query, warnings)) => {
            let matches = |&at: &usize| query.matches(&Analyzed::of(&record(VALUES[at]), language));
            let found = (0..VALUES.len()).filter(matches).map(|at| at.to_string());
            [found.collect()]
                .into_iter()
                .chain(warnings)
                .collect::<Vec<String>>()
                .join(" warning: ")
        }
        Err(error) => format!("error: {error}"),
    }
}

#[test]
fn conditions_match_what_they_say() {
    let cases = "size:900 => 1; size:==9 => 0; size:!=900 => 02; size:>9 => 12; size:1500 => 2; \
        size:1..1000 => 01; size:{9 TO 1500] => 12; size:(9 OR 900) => 01; size:9* => 01; \
        date:>=2024-03 => 2; date:2024-02-29 => 01; date:2024 => 012; date:>2024-03 => ; \
        city:york => 01; city:=York => 1; city:\"new york\" => 0; city:=New* => 0; -city:* => 23; \
        address:* => 1; address.zip:007 => 1; parts.n:<0 => 2; ok:true => 0; tags:dog => 0; \
        tags:\"fox dog\" => ; \"fox dog\" => ; fox OR size:>1000 => 02; york -size:9 => 1; \
        size => 3; * => 0123; http://example.org => 3; c => 3; C++ => 2; note:c# => 2";
    for (query, expected) in cases.split("; ").map(|case| case.split_once(" => ").unwrap()) {
        assert_eq!(outcome(Syntax::All, query), expected, "{query}");
    }
    assert_eq!(outcome(Syntax::Any, "size:<1000 fox and"), "0");
    assert_eq!(outcome(Syntax::Any, "size:9 OR size:900"), "01");
}

#[test]
fn a_mistyped_condition_gives_an_error_or_a_warning() {
    for (query, expected) in [
        ("size:=>9", "error: in the condition `size:=>9`, => is none of"),
        ("size:>1,000", "error: in the condition `size:>1,000`, 1,000 is neither"),
        ("size:1,000", "error: in the condition `size:1,000`, 1,000 is neither"),
        ("size:> 9", "error: in the condition `size:>`, the value is missing"),
        ("size:9..1", "error: in the condition `size:9..1`, the lower bound"),
        ("date:>2024-13-45", "error: in the condition `date:>2024-13-45`, 2024-13-45 is neither"),
        ("size: 900", "3 warning: size was searched as a word"),
        ("size>900", "3 warning: size was searched as a word"),
        ("city:>5", " warning: `city:>5` matches nothing, as city has only text"),
        ("of:c", "3 warning: no value has a field of"),
        ("york -cty:x", "01 warning: no value has a field cty"),
        ("-cty:*", "0123 warning: no value has a field cty"),
        ("-cty:true", "0123 warning: no value has a field cty"),
        (&"size:9 ".repeat(QUERY_CONDITIONS_MAX + 1), "error: the query has more than 64"),
    ] {
        let outcome = outcome(Syntax::All, query);
        assert!(outcome.starts_with(expected), "{query}: {outcome}");
    }
}

#[test]
fn a_byte_order_mark_does_not_hide_the_fields() {
    assert!(schema_of(&["\u{feff}{\"n\":77}"]).contains_key("n"));
}

#[test]
fn the_conditions_of_a_question_become_its_filter() {
    let ask = |text| Question::new(text, Language::default(), &schema_of(&VALUES));
    let question = ask("a (size:9 OR size:900) fast -city:* animal cty:x").unwrap();
    assert_eq!(question.words, "a fast animal cty:x");
    assert_eq!(question.filter, "(size:9 OR size:900) -city:*");
    assert!(question.warnings[0].text().starts_with("no value has a field cty"));
    for text in ["size:9 OR fox", "fox OR size:9", "(fox size:9) dog", "size:9"] {
        assert!(ask(text).is_err(), "{text}");
    }
}

#[test]
fn a_bucket_chooses_the_fields_to_search_and_to_embed() {
    let names = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect();
    let choice = FieldChoice {
        schema: None,
        searched: names(&["a", "c"]),
        embedded: names(&["c", "ab"]),
        prefixes: Vec::new(),
    };
    let record = Record::new(br#"{"a":{"x":"one"},"ab":"two","c":["three",4]}"#, &choice).unwrap();
    assert_eq!((record.text.as_str(), record.embedded()), ("one\nthree\n4", "three\ntwo"));
    assert_eq!(record.scalars("ab").count(), 1);
}

#[test]
fn fields_beyond_the_limits_are_left_out_and_their_words_are_kept() {
    let names: Vec<String> = (0..5_000).map(|number| format!(r#""f{number}":"w""#)).collect();
    for (value, parts) in [
        (format!(r#"{{{},"z":"last"}}"#, names.join(",")), FIELD_NAMES_MAX),
        (format!(r#"{{"a":[{}"last"]}}"#, "1,".repeat(5_000)), FIELD_VALUES_MAX),
        (format!(r#"{}"last"{}"#, r#"{"a":"#.repeat(50_000), "}".repeat(50_000)), 15),
        (format!(r#"{{"{}":"last"}}"#, "n".repeat(256)), 0),
    ] {
        let record = record(&value);
        assert!(record.exceeds_limits && record.text.ends_with("last"), "{value:.40}");
        assert_eq!(record.parts.len(), parts, "{value:.40}");
    }
}

proptest! {
    #[test]
    fn encoded_numbers_sort_as_numbers_and_keep_their_value(
        a in -1e6..1e6_f64, b in -1e6..1e6_f64, power in -30..30,
    ) {
        let (a, b) = (a.round() * 10_f64.powi(power), b);
        let [left, right] = [format!("{a:e}"), b.to_string()].map(|it| scalar::of_number(&it));
        prop_assert_eq!(Some(left.cmp(&right)), a.partial_cmp(&b));
        prop_assert_eq!(scalar::shown(&left).parse::<f64>(), Ok(a));
    }
}
