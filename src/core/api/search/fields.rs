//! What searches and buckets say about the fields of values.

use serde::{Deserialize, Serialize};

use super::schema::IndexSchema;
use crate::api::Fault;
use crate::hash::Fingerprint;
use crate::limits::{FIELD_LIST_MAX, FIELD_PATH_BYTES_MAX};

/// The name by which a search is sorted by key.
const KEY: &str = "_key";

/// How a search narrows, orders, pages and counts its matches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Refinement {
    /// A query that every match must pass. It adds nothing to the score.
    pub(crate) filter: Option<String>,
    /// `None` = by score.
    pub(crate) sort: Option<Sort>,
    /// From the reply with the previous page.
    pub(crate) cursor: Option<String>,
    /// The fields whose values are counted.
    pub(crate) counted: Vec<String>,
}

/// An order of hits other than by score.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sort {
    /// `None` = the key.
    pub field: Option<String>,
    pub is_descending: bool,
}

/// The most frequent values of a field among the matches, each with its number of matches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) field: String,
    pub(crate) values: Vec<(String, u64)>,
}

/// What is indexed of a bucket: the fields whose words are searched, those that are embedded, and
/// the keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldChoice {
    /// Empty = all.
    pub(crate) searched: Vec<String>,
    /// Empty = those that are searched.
    pub(crate) embedded: Vec<String>,
    /// The keys begin with one of these; empty = all keys.
    pub(crate) prefixes: Vec<String>,
    /// Only a document index has one. It decides the fields instead.
    pub(crate) schema: Option<Box<IndexSchema>>,
}

/// A change of a [`FieldChoice`]. What is `None` stays as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FieldChange {
    pub(crate) searched: Option<Vec<String>>,
    pub(crate) embedded: Option<Vec<String>>,
    pub(crate) prefixes: Option<Vec<String>>,
}

impl Sort {
    /// Reads `size`, `-size`, `_key` or `-_key`.
    pub fn parse(text: &str) -> Result<Self, Fault> {
        let name = text.strip_prefix('-').unwrap_or(text);
        check_name("sort", name)?;
        let field = (name != KEY).then(|| name.to_owned());
        Ok(Self { field, is_descending: name.len() < text.len() })
    }
}

impl FieldChoice {
    pub fn of_schema(schema: IndexSchema) -> Self {
        Self {
            prefixes: schema.prefixes.clone(),
            schema: Some(Box::new(schema)),
            ..Self::default()
        }
    }

    /// The fields that are embedded; empty = all.
    pub(crate) fn embedded(&self) -> &[String] {
        if self.embedded.is_empty() { &self.searched } else { &self.embedded }
    }

    /// Whether a key is indexed.
    pub(crate) fn covers(&self, key: &[u8]) -> bool {
        self.prefixes.is_empty() || self.prefixes.iter().any(|it| key.starts_with(it.as_bytes()))
    }

    pub(crate) fn after(&self, change: &FieldChange) -> Self {
        Self {
            searched: change.searched.as_ref().unwrap_or(&self.searched).clone(),
            embedded: change.embedded.as_ref().unwrap_or(&self.embedded).clone(),
            prefixes: change.prefixes.as_ref().unwrap_or(&self.prefixes).clone(),
            schema: None,
        }
    }

    pub(crate) fn digest(&self) -> u64 {
        let mut digest = Fingerprint::default();
        for names in [&self.searched, &self.embedded, &self.prefixes] {
            digest.add(&(names.len() as u64).to_le_bytes());
            for name in names {
                digest.add(&(name.len() as u64).to_le_bytes());
                digest.add(name.as_bytes());
            }
        }
        digest.finish() ^ self.schema.as_ref().map_or(0, |schema| schema.digest)
    }
}

/// Checks the names that a client gave as the option `what`, and drops repeated ones.
pub(crate) fn field_list(what: &str, names: Vec<String>) -> Result<Vec<String>, Fault> {
    if names.len() > FIELD_LIST_MAX {
        let text = format!("{what} can have at most {FIELD_LIST_MAX} names");
        return Err(Fault::BadRequest { text });
    }
    let mut distinct = Vec::new();
    for name in names {
        check_name(what, &name)?;
        if !distinct.contains(&name) {
            distinct.push(name);
        }
    }
    Ok(distinct)
}

fn check_name(what: &str, name: &str) -> Result<(), Fault> {
    if (1..=FIELD_PATH_BYTES_MAX).contains(&name.len()) {
        return Ok(());
    }
    let text = format!("a name in {what} must have 1 to {FIELD_PATH_BYTES_MAX} bytes");
    Err(Fault::BadRequest { text })
}
