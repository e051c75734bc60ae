//! Document indexes, which the `FT` commands of Redis create and search.
//!
//! The layout keeps each one as the arguments that defined it, so new options need no new format.
//! To the index of a node it is a bucket of its own, with an internal id. That bucket holds the
//! hashes or JSON documents of the source bucket that have one of its prefixes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::fields::Sort;
use super::schema::{IndexSchema, bad};
use super::{Definition, Score, Search};
use crate::api::{Fault, Op, Request};
use crate::hash::BucketId;
use crate::limits::{CHANGE_TIMEOUT_MS, DOCUMENT_DEFINITIONS_BYTES_MAX, DOCUMENT_INDEXES_MAX};

/// The document indexes of a cluster, by their bucket and name. A stored type.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DocumentIndexes(BTreeMap<(BucketId, String), DocumentIndex>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DocumentIndex {
    /// No two indexes have the same.
    number: u16,
    /// The arguments of `FT.CREATE` after the name, and then the fields of every `FT.ALTER`.
    pub(crate) words: Vec<String>,
    pub(crate) aliases: BTreeSet<String>,
}

/// A change of one index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DocumentChange {
    pub(crate) bucket: BucketId,
    /// The name of the index, or an alias of it.
    pub(crate) name: String,
    pub(crate) edit: Edit,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Edit {
    Create(Vec<String>),
    AddFields(Vec<String>),
    Drop,
    /// Drops every index of these buckets, whatever its name.
    DropAllOf(Vec<BucketId>),
    AddAlias(String),
    /// Like `AddAlias`, but takes the alias from any other index.
    MoveAlias(String),
    /// The name is the alias.
    DropAlias,
    /// Gives it this definition and these aliases, or removes it if the definition is empty.
    Restore(Vec<String>, BTreeSet<String>),
}

/// An index as `BUCKETS` lists it, a backup keeps it, and `BUCKET_SET` restores it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedIndex {
    pub name: String,
    /// The arguments of `FT.CREATE` after the name. Empty = there is to be no such index.
    pub definition: Vec<String>,
    pub aliases: BTreeSet<String>,
}

/// A search in a document index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DocumentSearch {
    /// The name of the index, or an alias of it.
    pub(crate) index: String,
    pub(crate) query: String,
    pub(crate) options: QueryOptions,
    pub(crate) sort: Option<Sort>,
    /// The matches to pass over, and the most to return after them.
    pub(crate) page: (usize, usize),
    pub(crate) projection: Projection,
    pub(crate) shows_scores: bool,
    /// Whether it is refused if the page cannot hold all matches.
    pub(crate) needs_all: bool,
}

/// What decides the meaning of a query in the language of Redis, besides its index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryOptions {
    pub(crate) dialect: u8,
    pub(crate) parameters: BTreeMap<String, Bytes>,
    /// Whether words are not stemmed.
    pub(crate) is_verbatim: bool,
    pub(crate) keeps_stop_words: bool,
}

/// What is returned of each match, besides its key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Projection {
    /// Whether it has the distance, if the query names one.
    pub(crate) has_distance: bool,
    /// Attributes, fields or paths, each with its name in the reply.
    pub(crate) fields: Vec<(String, String)>,
    /// Whether the whole document follows.
    pub(crate) is_whole: bool,
}

/// A page of matches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Documents {
    pub(crate) rows: Vec<Row>,
    pub(crate) total: u64,
    /// The documents that are not indexed, because a field has the wrong type or length.
    pub(crate) failures: u64,
    /// The field of the rows that has their distance, if any.
    pub(crate) distance: Option<String>,
    /// The index that was searched, and its name.
    pub(crate) schema: IndexSchema,
    pub(crate) name: String,
}

/// One match.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    pub(crate) key: Bytes,
    pub(crate) score: Score,
    pub(crate) fields: Vec<(Bytes, Bytes)>,
}

impl Row {
    pub(crate) fn bytes(&self) -> usize {
        let fields = self.fields.iter().map(|(name, value)| name.len() + value.len());
        self.key.len() + fields.sum::<usize>()
    }
}

impl DocumentIndex {
    /// Its bucket in the index of a node.
    pub(crate) fn id(&self) -> BucketId {
        BucketId::of_document_index(self.number)
    }

    pub(crate) fn schema(&self, source: BucketId) -> Result<IndexSchema, Fault> {
        IndexSchema::parse(source, &self.words)
    }
}

impl DocumentIndexes {
    /// Every index with its bucket and name.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (BucketId, &String, &DocumentIndex)> {
        self.0.iter().map(|((bucket, name), index)| (*bucket, name, index))
    }

    /// The index with this name or alias, and its name.
    pub(crate) fn find(&self, bucket: BucketId, name: &str) -> Option<(&String, &DocumentIndex)> {
        let own = self.iter().filter(|(source, ..)| *source == bucket).map(|it| (it.1, it.2));
        own.into_iter().find(|(own, index)| *own == name || index.aliases.contains(name))
    }

    pub(crate) fn listed(&self, bucket: BucketId) -> Vec<ListedIndex> {
        let own = self.iter().filter(|(source, ..)| *source == bucket);
        let list = |(_, name, index): (_, &String, &DocumentIndex)| ListedIndex {
            name: name.clone(),
            definition: index.words.clone(),
            aliases: index.aliases.clone(),
        };
        own.map(list).collect()
    }

    pub(crate) fn remove_bucket(&mut self, bucket: BucketId) {
        self.0.retain(|(source, _), _| *source != bucket);
    }

    /// Applies a change, and returns whether it was not in effect yet. A refused one changes
    /// nothing.
    pub(crate) fn change(&mut self, change: &DocumentChange) -> Result<bool, Fault> {
        let mut changed = self.clone();
        changed.apply(change)?;
        let texts = changed.iter().flat_map(|(_, name, index)| {
            index.words.iter().chain(&index.aliases).chain([name]).map(|text| text.len() + 1)
        });
        if texts.sum::<usize>() > DOCUMENT_DEFINITIONS_BYTES_MAX {
            return Err(bad(format!(
                "the definitions of all indexes may have {DOCUMENT_DEFINITIONS_BYTES_MAX} bytes"
            )));
        }
        Ok(std::mem::replace(self, changed) != *self)
    }

    fn apply(&mut self, change: &DocumentChange) -> Result<(), Fault> {
        let DocumentChange { bucket, name, edit } = change;
        let found = self.find(*bucket, name).map(|(own, it)| ((*bucket, own.clone()), it.clone()));
        let (key, mut index) = match (found, edit) {
            (_, Edit::DropAllOf(buckets)) => {
                self.0.retain(|(source, _), _| !buckets.contains(source));
                return Ok(());
            }
            (Some(found), _) => found,
            (None, Edit::Drop | Edit::DropAlias) => return Ok(()),
            (None, Edit::Restore(words, _)) if words.is_empty() => return Ok(()),
            (None, Edit::Create(words) | Edit::Restore(words, _)) => {
                ((*bucket, name.clone()), self.new_index(words)?)
            }
            (None, Edit::AddFields(_) | Edit::AddAlias(_) | Edit::MoveAlias(_)) => {
                return Err(unknown_index(name));
            }
        };
        let owner = |alias| self.find(*bucket, alias).map(|(own, _)| (*bucket, own.clone()));
        match edit {
            Edit::Create(words) if *words == index.words => {}
            Edit::AddFields(words) if index.words.ends_with(words) => {}
            Edit::AddFields(words) => index.words.extend_from_slice(words),
            Edit::Restore(words, aliases) if !words.is_empty() => {
                (index.words, index.aliases) = (words.clone(), aliases.clone());
            }
            Edit::Drop | Edit::DropAllOf(_) | Edit::Restore(..) => {
                self.0.remove(&key);
                return Ok(());
            }
            Edit::AddAlias(alias) | Edit::MoveAlias(alias)
                if self.0.contains_key(&(*bucket, alias.clone())) =>
            {
                return Err(bad(format!("the alias {alias} is the name of an index")));
            }
            Edit::AddAlias(alias) if owner(alias).is_none_or(|owner| owner == key) => {
                index.aliases.insert(alias.clone());
            }
            Edit::MoveAlias(alias) => {
                owner(alias).and_then(|it| self.0.get_mut(&it)).map(|it| it.aliases.remove(alias));
                index.aliases.insert(alias.clone());
            }
            Edit::DropAlias => _ = index.aliases.remove(name),
            Edit::Create(_) | Edit::AddAlias(_) => return change.check_repeated(),
        }
        index.schema(*bucket)?;
        self.0.insert(key, index);
        Ok(())
    }

    fn new_index(&self, words: &[String]) -> Result<DocumentIndex, Fault> {
        let is_free = |number: &u16| self.0.values().all(|index| index.number != *number);
        let number = (0..DOCUMENT_INDEXES_MAX).find(is_free).ok_or_else(|| {
            bad(format!("a cluster can have at most {DOCUMENT_INDEXES_MAX} indexes"))
        })?;
        Ok(DocumentIndex { number, words: words.to_vec(), aliases: BTreeSet::new() })
    }
}

impl DocumentChange {
    pub(crate) fn into_request(self) -> Request {
        let op = Op::Search(Box::new(Search::defining(Definition::of_documents(self))));
        Request { left_ms: CHANGE_TIMEOUT_MS, ..Request::new(op) }
    }

    /// The answer of Redis if the change was in effect before it was asked for. Libraries look for
    /// these words.
    pub(crate) fn check_repeated(&self) -> Result<(), Fault> {
        Err(match &self.edit {
            Edit::Create(_) => bad("Index already exists".to_owned()),
            Edit::AddFields(words) => bad(format!("Duplicate field in schema - {}", words[0])),
            Edit::Drop => unknown_index(&self.name),
            Edit::AddAlias(_) => bad("Alias already exists".to_owned()),
            Edit::DropAllOf(_) | Edit::MoveAlias(_) | Edit::Restore(..) => return Ok(()),
            Edit::DropAlias => bad("Alias does not exist".to_owned()),
        })
    }
}

/// It has the words of both older and newer versions of Redis.
pub(crate) fn unknown_index(name: &str) -> Fault {
    bad(format!("Unknown index name {name}: no such index"))
}
