//! What a search coordinator asks of the index of a node, and what the index answers.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::documents::{Show, Shown};
use super::selection::{Details, Selection};
use crate::api::search::{Embedder, IndexSettings, Language, Score, Snippet, TextQuery};
use crate::causality::{NodeId, PartitionClock};
use crate::hash::{BucketId, Key, PartitionId, Token};

/// The clocks of some partitions.
pub(crate) type Clocks = BTreeMap<PartitionId, PartitionClock>;

/// Who waits for an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Asker {
    pub(crate) node: NodeId,
    pub(crate) call: u64,
    /// The shard of this node that received the request, and relays the answer.
    pub(crate) via: u16,
}

/// A request to an index. All but `Read` go only to the coordinator's own node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum IndexRequest {
    Read(Box<IndexRead>),
    Embed(Embedder, String),
    Describe(Box<Describe>),
    Rebuild,
    Show(Box<Show>),
}

/// The answer to the [`IndexRequest`] in the same position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexAnswer {
    /// The findings cover exactly the partitions that were asked for and are not refused.
    Read {
        refused: Vec<(PartitionId, Refusal)>,
        findings: Box<Findings>,
    },
    /// The vector, or why this node has no model.
    Embedded(Result<Embedding, String>),
    /// For each candidate, a snippet of each of its values up to the first that is no hit.
    Described(Vec<Vec<Snippet>>),
    Rebuilding,
    /// For each candidate, its row if it still matches.
    Shown(Vec<Option<Shown>>),
}

/// Checks candidates against their current values, and makes snippets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Describe {
    pub(crate) query: Option<TextQuery>,
    pub(crate) language: Language,
    pub(crate) candidates: Vec<Current>,
    pub(crate) selection: Selection,
}

/// A task over some partitions of one bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IndexRead {
    pub(crate) scope: Scope,
    pub(crate) task: Task,
    /// Whether all changes that were queued before this request must be visible to it.
    pub(crate) fresh: bool,
    /// The events that the index must hold. The inbox leaves only those that it lacks.
    pub(crate) wanted: Clocks,
    /// Whether a partition is refused in which a value has no vector yet.
    pub(crate) needs_vectors: bool,
}

/// The documents that a task looks at.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scope {
    pub bucket: BucketId,
    pub settings: IndexSettings,
    /// In ascending order.
    pub partitions: Vec<PartitionId>,
    /// The coordinator's time, so that all nodes agree on what has expired.
    pub unix_ms: u64,
    /// Only the keys that begin with one of these; empty = all keys.
    pub prefixes: Vec<Bytes>,
    pub selection: Selection,
}

/// What an index does with the documents of a scope.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Task {
    /// Collects the statistics that BM25 needs for a query.
    Count(TextQuery),
    /// Finds the best `depth` documents by text, by meaning, or by each.
    Rank {
        text: Option<(TextQuery, Statistics)>,
        /// The vector of the query, and the lowest cosine that counts as a match.
        meaning: Option<(Embedding, Score)>,
        depth: usize,
    },
    /// Lists the first `limit` words that begin with `prefix` and sort after `after`.
    Terms { prefix: String, after: String, limit: usize },
    /// Finds out which of these names are fields.
    Fields(BTreeSet<String>),
    /// Finds `depth` neighbours of the vector in a query of a document index. They rank by meaning.
    /// With statistics, the ranking by text has their scores.
    Nearest { query: TextQuery, statistics: Option<Statistics>, depth: usize },
}

/// Why a node did not search a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// Its index of the partition is being built, or it has none.
    Indexing,
    /// It lacks events that the search must see.
    Stale,
    /// It has no embedding model, or another one than the coordinator.
    Model,
    /// Noted by the coordinator: the node did not answer in time.
    Silent,
    /// It cannot build its index for lack of disk space.
    DiskFull,
    /// Some of its values have no vector yet.
    Unembedded,
}

/// A unit vector, and the fingerprint of the model that made it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Embedding {
    pub model: u64,
    pub vector: Vec<Score>,
}

/// The result of a task. Findings over disjoint partitions add up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    pub statistics: Statistics,
    pub by_text: Ranking,
    pub by_meaning: Ranking,
    /// Values that are not UTF-8.
    pub skipped: u64,
    /// Texts that have no vector yet.
    pub unembedded: u64,
    /// The first key of a collection that is indexed only in part.
    pub cut: Option<Bytes>,
    pub details: Details,
}

/// Counts over live documents.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statistics {
    pub documents: u64,
    pub words: u64,
    /// The number of documents that contain each term.
    pub terms: BTreeMap<String, u64>,
}

/// The best matches, and the number of all matches.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ranking {
    pub best: Vec<Candidate>,
    pub total: u64,
}

/// A match in an index, not yet checked against the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Candidate {
    pub key: Key,
    pub score: Score,
    /// The hash of the value, or in a ranking by meaning of the text that was embedded.
    pub text_hash: u64,
    /// Whether the value matches the query by words.
    pub is_match: bool,
}

/// What GET shows of a candidate's key, now and as its values expire, and the candidate's hash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Current {
    pub(crate) text_hash: u64,
    pub(crate) values: Vec<Bytes>,
}

/// Asks a shard for the keys of a bucket in one partition, from a token on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageRequest {
    pub(crate) partition: PartitionId,
    pub(crate) bucket: BucketId,
    pub(crate) from: Token,
    /// Tells the answer from those to walks that were abandoned.
    pub(crate) serial: u64,
}

impl Findings {
    pub fn add(&mut self, other: Self) {
        let add = |sum: &mut u64, more: u64| *sum = sum.saturating_add(more);
        add(&mut self.statistics.documents, other.statistics.documents);
        add(&mut self.statistics.words, other.statistics.words);
        for (term, documents) in other.statistics.terms {
            add(self.statistics.terms.entry(term).or_default(), documents);
        }
        for (own, other) in
            [(&mut self.by_text, other.by_text), (&mut self.by_meaning, other.by_meaning)]
        {
            own.best.extend(other.best);
            add(&mut own.total, other.total);
        }
        add(&mut self.skipped, other.skipped);
        add(&mut self.unembedded, other.unembedded);
        self.cut = self.cut.take().into_iter().chain(other.cut).min();
        self.details.add(other.details);
    }
}

impl Ranking {
    /// Keeps the best `depth` candidates, best first. Ties go to the lower token.
    pub fn truncate(&mut self, depth: usize) {
        self.best.sort_by(|a, b| (Reverse(a.score), &a.key).cmp(&(Reverse(b.score), &b.key)));
        self.best.truncate(depth);
    }
}
