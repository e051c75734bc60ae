//! Finds mistyped environment variables.

use peerage_server::logging;

use crate::cli::credentials::{secret, token};
use crate::cli::parser::Grammar;

/// Environment variables without a flag: the log filter, test settings and credentials.
const OWN_VARIABLES: [&str; 7] = [
    "PEERAGE_LOG",
    "PEERAGE_MEDIUM",
    "PEERAGE_FULL",
    "PEERAGE_KEEP",
    "PEERAGE_TEST_SEED",
    secret::VARIABLE,
    token::VARIABLE,
];

/// Warns about unknown `PEERAGE_*` variables, because a typo would otherwise go unnoticed.
pub(super) fn warn_of_unknown(grammar: Grammar) {
    let known = known(grammar);
    for (name, _) in std::env::vars_os() {
        let Some(name) = name.to_str().filter(|name| name.starts_with("PEERAGE_")) else {
            continue;
        };
        if !known.iter().any(|known| known == name) {
            logging::warning(&format!("ignoring unknown environment variable {name}"));
        }
    }
}

pub(crate) fn known(grammar: Grammar) -> Vec<String> {
    let mut known = OWN_VARIABLES.map(String::from).to_vec();
    for command in grammar.definition().get_subcommands() {
        let variables = command.get_arguments().filter_map(clap::Arg::get_env);
        known.extend(variables.map(|name| name.to_string_lossy().into_owned()));
    }
    known
}
