//! Pagination in token order, shared by `scan`, `export` and `backup`.

use std::collections::{BTreeMap, BTreeSet};

use peerage_client::{Answer, Call};
use peerage_core::hash::DEFAULT_BUCKET;
use serde::Deserialize;

use super::failure::Failure;
use super::text;

/// The number of Redis databases, of which the first is the bucket `default`.
pub(crate) const DATABASES: u8 = 16;

/// Everything that is stored under a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Stored {
    pub(crate) key: Vec<u8>,
    /// What a plain read returns.
    pub(crate) shown: Version,
    /// The siblings, the winner first, if there are several.
    pub(crate) siblings: Vec<Version>,
}

/// One value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Version {
    /// The name of its type; `None` means a string.
    pub(crate) kind: Option<String>,
    /// Its expiry time, in milliseconds since the Unix epoch.
    pub(crate) expires_ms: Option<u64>,
    pub(crate) value: Vec<u8>,
}

/// The reply to a scan [with siblings](with_siblings).
#[derive(Debug)]
pub(crate) struct FullPage {
    pub(crate) records: Vec<Stored>,
    /// The records that lack the value of a large collection, by their index.
    pub(crate) large: BTreeMap<usize, Large>,
    pub(crate) next: Option<u64>,
}

/// Which value of a key a scan has left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Large {
    /// The one that a read shows, with its size.
    Shown(u64),
    /// A sibling that loses. It is missing among the siblings.
    Sibling,
}

/// An item of such a reply, or one of its siblings.
#[derive(Deserialize)]
struct Item {
    #[serde(default)]
    key: String,
    value: String,
    #[serde(rename = "type")]
    kind: Option<String>,
    /// Only in place of a large collection.
    bytes: Option<u64>,
    expires_ms: Option<u64>,
    #[serde(default)]
    siblings: Vec<Self>,
}

/// Makes a scan return everything that is stored under its keys, but for large collections.
pub(crate) fn with_siblings(scan: Call) -> Call {
    scan.json("values", "true").json("siblings", "true").json("summarize", "true")
}

/// The partitions in the reply to a request with `occupied`; `None` from a node that ignores it.
pub(crate) fn occupied(answer: &Answer) -> Option<BTreeSet<u64>> {
    serde_json::from_str(answer.raw("occupied")?.get()).ok()
}

/// The buckets of the Redis databases, which exist without being listed.
pub(crate) fn databases() -> impl Iterator<Item = String> {
    (1..DATABASES).map(|number| format!("db{number}"))
}

/// A warning, if the name of a new bucket looks like that of a Redis database and is not.
pub(crate) fn mistaken_database(name: &str) -> Option<String> {
    let folded = name.to_ascii_lowercase();
    let digits = folded.strip_prefix("db").unwrap_or(&folded).trim_start_matches(['-', '_']);
    let number: usize = digits.parse().ok()?;
    let meant = std::iter::once(String::from(DEFAULT_BUCKET)).chain(databases()).nth(number)?;
    (meant != name).then(|| {
        format!("the bucket {name} is not Redis database {number}, which is the bucket {meant}")
    })
}

impl Stored {
    /// A key without siblings.
    pub(crate) fn of(key: &[u8], shown: Version) -> Self {
        Self { key: key.to_vec(), shown, siblings: Vec::new() }
    }

    /// Whether it has siblings, of which one is not a string.
    pub(crate) fn has_typed_sibling(&self) -> bool {
        self.siblings.iter().any(|sibling| sibling.kind.is_some())
    }
}

impl FullPage {
    pub(crate) fn of(answer: &Answer) -> Result<Self, Failure> {
        let is_base64 = answer.text("encoding").as_deref() == Some("base64");
        let bytes =
            |it: String| if is_base64 { text::from_base64(&it) } else { Ok(it.into_bytes()) };
        let version = |Item { value, kind, expires_ms, .. }| {
            bytes(value).map(|value| Version { kind, expires_ms, value })
        };
        let stored = |mut item: Item| -> Result<Stored, String> {
            let key = bytes(std::mem::take(&mut item.key))?;
            item.siblings.retain(|it| it.bytes.is_none());
            if item.siblings.len() == 1 && item.bytes.is_none() {
                item.siblings.clear();
            }
            let siblings = item.siblings.drain(..).map(version).collect::<Result<_, _>>()?;
            Ok(Stored { key, siblings, shown: version(item)? })
        };
        let read = || -> Result<Self, String> {
            let items = answer.raw("items").ok_or("missing `items`")?.get();
            let items: Vec<Item> =
                serde_json::from_str(items).map_err(|error| error.to_string())?;
            let large = |(index, item): (usize, &Item)| {
                let is_loser = item.siblings.iter().any(|it| it.bytes.is_some());
                Some((index, item.bytes.map(Large::Shown).or(is_loser.then_some(Large::Sibling))?))
            };
            Ok(Self {
                large: items.iter().enumerate().filter_map(large).collect(),
                records: items.into_iter().map(stored).collect::<Result<_, _>>()?,
                next: Some(answer.number("cursor").ok_or("missing `cursor`")?)
                    .filter(|&it| it != 0),
            })
        };
        read().map_err(Failure::unreadable)
    }
}
