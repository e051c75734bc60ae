//! No code looks for a phrase in a text, because a rewording would break it.

use crate::source::{File, tree};

const SEARCHES: [&str; 5] =
    [".contains(", ".starts_with(", ".ends_with(", ".strip_prefix(", ".strip_suffix("];

const ALLOWED: &[&str] = &[
    // The words of the TOML parser, of the operating system and of the program `age`.
    "duplicate key",
    "unknown field `",
    "efused (os error",
    "no identity matched",
    // A reply whose words Redis has fixed.
    "ERR Function not found",
    // Further phrases of a `Subcode`.
    "unknown subcommand",
    "nothing was changed",
    // These only choose the events that a report shows.
    "log request",
    "log reply",
];

/// The literals of several words that a file searches for.
fn phrases(file: &File) -> Vec<&str> {
    let has_words = |literal: &&str| {
        literal.split(' ').filter(|word| word.starts_with(char::is_alphabetic)).count() > 1
    };
    // Sources are ASCII, so a position in the blanked code is the same in the text.
    let calls = SEARCHES.iter().flat_map(|&search| file.shipped.match_indices(search));
    let arguments = calls.map(|(at, search)| file.text[at + search.len()..].trim_start());
    let literals = arguments.filter_map(|text| text.strip_prefix('"')?.split('"').next());
    literals.filter(has_words).collect()
}

#[test]
fn no_code_looks_for_a_phrase_in_an_error() {
    let mut complaints = Vec::new();
    for file in tree().iter().filter(|file| file.path.starts_with("src/")) {
        let found = phrases(file).into_iter().filter(|phrase| !ALLOWED.contains(phrase));
        complaints.extend(found.map(|phrase| format!("{} looks for {phrase:?}", file.path)));
    }
    assert!(complaints.is_empty(), "use a type, a code or a Subcode:\n{}", complaints.join("\n"));
}

#[test]
fn a_phrase_is_found_but_a_code_or_a_comment_is_not() {
    let text = r#"why.contains("not empty") || why.starts_with("OOM ") // .contains("a b")"#;
    assert_eq!(phrases(&File::new("src/lib.rs", text)), ["not empty"]);
}
