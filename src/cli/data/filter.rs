//! The flags that choose keys for `scan` and `export`, and a page of the keys that they choose.

use std::collections::BTreeMap;
use std::ffi::OsString;

use clap::Args;
use peerage_client::Call;

use super::argument;
use crate::cli::client::{Client, ReadFlags};
use crate::cli::failure::Failure;
use crate::tools::pages::{self, FullPage, Stored, Version};

/// Key filter flags.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Filter {
    /// Only keys with this prefix
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<OsString>,
    #[arg(
        long = "match",
        value_name = "GLOB",
        help = r"Only keys that match this glob: * ? [abc] [a-z] [^a] and \ before any of them"
    )]
    pattern: Option<OsString>,
    /// PREFIX and GLOB are in base64
    #[arg(long)]
    base64: bool,
}

/// Whether a page includes values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    Keys,
    KeysAndValues,
}

/// Fetches the page at `cursor`, with up to about `limit` keys.
pub(crate) fn page(
    client: &mut Client,
    filter: &Filter,
    level: &ReadFlags,
    content: Content,
    (cursor, limit): (u64, u64),
) -> Result<FullPage, Failure> {
    let mut call = level.apply(Call::scan(cursor, limit));
    if content == Content::KeysAndValues {
        // Only this form of the reply has the expiry times.
        call = pages::with_siblings(call);
    }
    call = filter.apply(call)?;
    let answer = client.call(&call)?;
    if content == Content::KeysAndValues {
        return FullPage::of(&answer);
    }
    let page = answer.page().map_err(Failure::unreadable)?;
    let shown = Version { kind: None, expires_ms: None, value: Vec::new() };
    let stored = |key| Stored { key, shown: shown.clone(), siblings: Vec::new() };
    let records = page.records.into_iter().map(|record| stored(record.key)).collect();
    Ok(FullPage { records, large: BTreeMap::new(), next: page.next })
}

impl Filter {
    /// `call` with the prefix and the pattern that were given.
    pub(crate) fn apply(&self, call: Call) -> Result<Call, Failure> {
        let decoded = |argument: &Option<OsString>| {
            argument.as_ref().map(|argument| argument::bytes(argument, self.base64)).transpose()
        };
        let (prefix, pattern) = (decoded(&self.prefix)?, decoded(&self.pattern)?);
        let fields = [("prefix", &prefix), ("pattern", &pattern)];
        let given = fields.iter().filter_map(|(name, bytes)| Some((*name, bytes.as_deref()?)));
        Ok(call.bytes(&given.collect::<Vec<_>>()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_binary_filter_puts_both_in_base64() {
        let filter = Filter {
            prefix: Some(OsString::from("/w==")),
            pattern: Some(OsString::from("Kg==")),
            base64: true,
        };
        let line = filter.apply(Call::read("SCAN")).unwrap().line();
        assert_eq!(
            line,
            "{\"cmd\":\"SCAN\",\"encoding\":\"base64\",\"prefix\":\"/w==\",\"pattern\":\"Kg==\"}\n"
        );
        let plain = Filter { pattern: Some(OsString::from("a*")), ..Filter::default() };
        let line = plain.apply(Call::read("SCAN")).unwrap().line();
        assert_eq!(line, "{\"cmd\":\"SCAN\",\"pattern\":\"a*\"}\n");
    }
}
