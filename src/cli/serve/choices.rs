//! Settings that take one of a few words, which a file may write in either case, like a flag.

use std::collections::BTreeMap;

use clap::{Args, Command};
use toml::{Spanned, Value};

use super::settings::Settings;
use crate::cli::parser::is_choice;

/// A settings file with those words in lower case. Text that is not TOML is left as it is.
pub(crate) fn resolve(text: &str) -> String {
    let table: BTreeMap<String, Spanned<Value>> = toml::from_str(text).unwrap_or_default();
    let mut text = text.to_owned();
    let flags = Settings::augment_args(Command::new("serve"));
    for flag in flags.get_arguments().filter(|flag| is_choice(flag)) {
        if let Some(value) = table.get(flag.get_id().as_str()) {
            text[value.span()].make_ascii_lowercase();
        }
    }
    text
}
