//! Warns about names in `--search-fields` and `--embed-fields` that a bucket's values do not have.
//!
//! The index is being rebuilt at that moment, so this looks at a sample of the values.

use std::collections::BTreeSet;

use peerage_client::Call;
use peerage_core::api::search::fields::FieldChoice;
use peerage_core::search::fields::Record;

use crate::cli::client::ClientFlags;

const SAMPLED_VALUES: u64 = 1_000;
/// A page may be short or empty.
const PAGES_MAX: usize = 16;
const TIMEOUT_MS: u32 = 10_000;
/// The most fields that a warning lists.
const LISTED_MAX: usize = 20;

/// Checks lists of names with commas. A bucket that is empty or cannot be read gets no warning.
pub(super) fn warn_of_absent<'a>(flags: &ClientFlags, lists: impl Iterator<Item = &'a String>) {
    let names = lists.flat_map(|list| list.split(',')).map(str::trim);
    let names: BTreeSet<&str> = names.filter(|name| !name.is_empty()).collect();
    if names.is_empty() {
        return;
    }
    let Some((count @ 1.., fields)) = sample(flags) else { return };
    let listed: Vec<&String> = fields.iter().take(LISTED_MAX).collect();
    for name in names.into_iter().filter(|&name| !fields.contains(name)) {
        eprintln!(
            "peerage: warning: the setting was applied, but none of {count} sampled value(s) has \
             a field {name}; their fields include {listed:?}"
        );
    }
}

/// The number of values that were read, and their fields.
fn sample(flags: &ClientFlags) -> Option<(u64, BTreeSet<String>)> {
    let mut client = flags.client_with_timeout(TIMEOUT_MS).ok()?;
    let (mut cursor, mut count, mut fields) = (0, 0, BTreeSet::new());
    for _ in 0..PAGES_MAX {
        let scan = Call::scan(cursor, SAMPLED_VALUES - count).json("values", "true");
        let page = client.call(&scan.json("summarize", "true")).ok()?;
        for item in page.objects("items")?.iter().filter(|it| it.raw("length").is_none()) {
            let record =
                Record::new(&page.decoded(item.raw("value")?).ok()?, &FieldChoice::default());
            fields.extend(record.into_iter().flat_map(|it| it.parts).map(|part| part.path));
            count += 1;
        }
        cursor = page.number("cursor")?;
        if cursor == 0 || count >= SAMPLED_VALUES {
            break;
        }
    }
    Some((count, fields))
}
