//! Decides which lines of the prompt go to the command line, and with which arguments.
//!
//! The prompt has short forms of `get`, `set`, `del`, `search`, `explain` and `status`, in which
//! every word is data. Such a line goes to the command line only if it has an option of its
//! command, or begins with `peerage`.

use clap::ValueEnum;

use super::words::{self, Word};
use crate::cli::client::Level;
use crate::cli::parser::Grammar;

/// The commands that always have a short form. That of `status` shows all nodes.
const SHORT_FORMS: [&str; 7] = ["get", "set", "put", "del", "delete", "search", "explain"];

/// The steps of scenarios that the command line has under another name.
const STEPS: [(&str, &str); 9] = [
    ("set_if_absent", "set --if-absent"),
    ("set_if_match", "set --if-match last_read"),
    ("delete_if_match", "del --if-match last_read"),
    ("getset", "set --get"),
    ("getdel", "del --get"),
    ("set_replicas", "cluster set-replicas --yes"),
    ("cancel", "cluster cancel --yes"),
    ("force_remove", "cluster force-remove --yes"),
    ("remove_site", "cluster remove-site --yes"),
];

/// The arguments that follow `peerage`, or `None` if the line is the prompt's own.
pub(super) fn of(grammar: Grammar, line: &str, names_node: bool) -> Option<Vec<String>> {
    let words = words::split(line);
    let (name, rest) = words.split_first()?;
    let name = name.text.to_ascii_lowercase();
    if name == "peerage" {
        return Some(texts(rest).collect());
    }
    if name == "help" {
        grammar.definition().find_subcommand(&rest.first()?.text)?;
        return Some(texts(rest).chain([String::from("-h")]).collect());
    }
    if let ("set" | "put", [_key, _value, more @ ..]) = (name.as_str(), rest)
        && let Some((word, option)) = intended_option(more)
    {
        eprintln!("peerage: warning: {name} stores {word} as part of the value; try {option}");
    }
    let has_short_form = SHORT_FORMS.contains(&name.as_str()) || name == "status" && !names_node;
    if has_short_form && rest.iter().all(|word| word.flag.is_none()) {
        return None;
    }
    let start = STEPS.iter().find(|(step, _)| *step == name).map_or(name.as_str(), |step| step.1);
    let mut arguments: Vec<String> = start.split(' ').map(String::from).collect();
    let definition = grammar.definition();
    let command = definition.find_subcommand(&arguments[0])?;
    let is_set = command.get_name() == "set";
    let data = rest.iter().position(|word| is_option(command, word)).unwrap_or(rest.len());
    let (data, options) = rest.split_at(data);
    match data {
        // A value of several words ends at the first option. A mistyped option is left to fail.
        [key, first, .., last] if is_set && !data.iter().any(is_long_flag) => {
            arguments.extend([key.text.clone(), line[first.span.start..last.span.end].to_owned()]);
        }
        _ => arguments.extend(texts(data)),
    }
    arguments.extend(texts(options));
    if !has_short_form || matches!(rest, [only] if matches!(&*only.text, "-h" | "--help")) {
        return Some(arguments);
    }
    // In `set job grep -w tea` and `set flag --get`, what looks like an option is data.
    let has_long = options.iter().any(|word| is_long_flag(word) && is_option(command, word));
    let has_operands = rest.len() > 1 + usize::from(is_set);
    if has_long && has_operands || !options.is_empty() && grammar.matches(&arguments).is_ok() {
        return Some(arguments);
    }
    if let Some(word) = rest.iter().find(|word| is_long_flag(word) && name != "status") {
        eprintln!("peerage: warning: {name} takes {} as data, not as an option", word.text);
    }
    None
}

/// A word of a value that reads like an option of Redis or of a scenario, and the option here.
fn intended_option(words: &[Word]) -> Option<(&str, &'static str)> {
    let mut words = words.iter().take_while(|word| word.flag.is_none()).peekable();
    while let Some(word) = words.next() {
        let next = words.peek().map_or("", |next| next.text.as_str());
        let option = match word.text.to_ascii_lowercase().as_str() {
            "ex" | "px" | "exat" | "pxat" | "ttl" if next.starts_with(char::is_numeric) => {
                "--ttl SECONDS"
            }
            "level" if Level::from_str(next, true).is_ok() => "--level LEVEL",
            "nx" => "--if-absent",
            _ => continue,
        };
        return Some((&word.text, option));
    }
    None
}

fn texts(words: &[Word]) -> impl Iterator<Item = String> {
    words.iter().map(|word| word.text.clone())
}

fn is_long_flag(word: &Word) -> bool {
    let name = word.flag.as_deref().and_then(|flag| flag.strip_prefix("--"));
    name.is_some_and(|name| name.starts_with(char::is_alphabetic))
}

fn is_option(command: &clap::Command, word: &Word) -> bool {
    let Some(flag) = &word.flag else { return false };
    command.get_arguments().any(|option| match flag.strip_prefix("--") {
        Some(long) => option.get_long() == Some(long),
        None => option.get_short().is_some_and(|short| flag[1..].starts_with(short)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_without_dashes_are_told_from_ordinary_words() {
        for (text, option) in [
            ("EX 10", Some("--ttl SECONDS")),
            ("and more level one", Some("--level LEVEL")),
            ("NX --ttl 5", Some("--if-absent")),
            ("my ex lives on level 3", None),
            ("--bucket nx", None),
        ] {
            assert_eq!(intended_option(&words::split(text)).map(|found| found.1), option, "{text}");
        }
    }
}
