//! Search requests, their results, and the search settings of a bucket (docs/search.md).
//!
//! The mode `hybrid` scales the best 100 scores by text (mode `any`) and by meaning to the range 0
//! to 1 and adds them. Meaning has a weight of 50 % with `sentence` and 15 % with `word`. A value
//! that matches the text gets 1 more, and the sum is halved. Operators affect only the text score.
//! A hybrid search has no `sort` and only one page.
//!
//! In both modes, conditions in the query filter the hits, and the other words are embedded:
//! `section:games a board game for two`. So OR and brackets cannot join a condition with words, and
//! such a query is a `bad_request`.
//!
//! In a sorted search, each key that does not change is listed once. Scores change with every write
//! to the bucket, so sort by `_key` to page through one that is being written.
//!
//! The order and the counts come from the index. A value that changes during the search, and still
//! matches, is shown at its old position.

pub mod documents;
pub mod fields;
pub mod schema;
pub mod vectors;

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::conversion::ConversionStep;
use super::redis_settings::RedisSettings;
use super::{BucketChange, Fault};
use crate::causality::{PartitionClock, has_expired};
use crate::hash::{BucketId, Fingerprint, Key, PartitionId};
use crate::limits::SEARCH_BUCKETS_MAX;
use documents::{DocumentChange, DocumentSearch, Documents, Row};
use fields::{Counts, FieldChange, Refinement};

/// The newline-JSON commands that read an index. They may carry a session.
pub const SEARCH_COMMANDS: [&str; 8] = [
    "SEARCH",
    "SEARCH_PHRASE",
    "SEARCH_PREFIX",
    "SEARCH_SEMANTIC",
    "FIND_SIMILAR",
    "TERM_FREQUENCY",
    "TERMS",
    "EMBEDDING",
];

/// The languages that have a stemmer.
pub(crate) const LANGUAGES: [&str; 18] = [
    "arabic",
    "danish",
    "dutch",
    "english",
    "finnish",
    "french",
    "german",
    "greek",
    "hungarian",
    "italian",
    "norwegian",
    "portuguese",
    "romanian",
    "russian",
    "spanish",
    "swedish",
    "tamil",
    "turkish",
];

/// A BM25 score or a cosine, in millionths. Integers rank the same on every machine.
pub type Score = i64;
/// The score 1.0.
pub const SCORE_ONE: Score = 1_000_000;

/// A request to the search index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Search {
    pub(crate) bucket: BucketId,
    pub(crate) goal: Goal,
    /// The most hits or terms to return.
    pub(crate) limit: usize,
    /// Whether every write that a GET at the same level would see must be searched.
    pub(crate) fresh: bool,
    /// Whether what cannot be searched is left out instead of failing the request.
    pub(crate) allow_partial: bool,
    /// The events that the client's session has seen and some replica may lack.
    pub(crate) seen: BTreeMap<PartitionId, PartitionClock>,
    /// Only the keys that begin with one of these are searched; empty = all keys. The node that a
    /// client has asked coordinates its search, so they are never encoded.
    #[serde(skip)]
    pub(crate) prefixes: Vec<Bytes>,
    #[serde(skip)]
    pub(crate) refinement: Refinement,
}

/// What a [`Search`] asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Goal {
    /// Values that match a query, ranked by BM25.
    Text(TextQuery),
    /// Values ranked by both BM25 and meaning.
    Hybrid(String),
    /// Values ranked by their cosine to the subject, if that is at least `threshold`.
    Meaning { subject: Subject, threshold: Option<Score> },
    /// The number of values that contain a word.
    TermFrequency(String),
    /// The indexed words that begin with `prefix` and sort after `after`.
    Terms { prefix: String, after: String },
    /// The vector of the subject.
    Embedding(Subject),
    /// Discards the index of this node and builds it again.
    Rebuild,
    /// Creates or changes a bucket, with its search settings. Answer: `Reply::Defined`.
    Define(Definition),
    /// A page of the matches in a document index. It has its own limit.
    Documents(Box<DocumentSearch>),
}

/// A query as the client wrote it. Each node parses it, so no tree is ever read from a peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TextQuery {
    pub syntax: Syntax,
    pub text: String,
}

/// How the text of a query is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Syntax {
    /// The query language; adjacent words must all occur.
    All,
    /// The query language; one of several adjacent words is enough.
    Any,
    /// The whole text is one phrase.
    Phrase,
    /// The text is the beginning of a word.
    Prefix,
    /// The language of `FT.SEARCH`.
    Redis,
}

/// The text to embed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Subject {
    Text(String),
    /// The value of this key.
    Key(Key),
}

/// The reply to a [`Search`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Searched {
    pub(crate) results: Results,
    /// Partitions that were left out, in order; empty unless the client allowed that.
    pub(crate) missing: Vec<PartitionId>,
    /// Whether some values were left out too. The warnings say why.
    pub(crate) has_gaps: bool,
    /// Mistakes in the query that were tolerated.
    pub(crate) warnings: Vec<String>,
}

/// What a search found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Results {
    Hits(Hits),
    Frequency(u64),
    /// Words with the number of values that contain each, and whether more words follow.
    Terms(Vec<(String, u64)>, bool),
    /// A unit vector.
    Vector(Vec<Score>),
    /// The key that was named as the subject does not exist.
    NoKey,
    /// The rebuild has begun.
    Rebuilding,
    Documents(Box<Documents>),
}

/// The best matches, best first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::struct_field_names, reason = "the fields are named as in the reply")]
pub(crate) struct Hits {
    pub(crate) hits: Vec<Hit>,
    /// Matches in the index, also beyond the limit.
    pub(crate) total: u64,
    /// Values that are not indexed because they are not UTF-8.
    pub(crate) skipped: u64,
    /// In a search by meaning: values that have no vector yet.
    pub(crate) unembedded: Option<u64>,
    /// Where the next page begins, if there may be one. Like a fallback, it is never encoded.
    #[serde(skip)]
    pub(crate) cursor: Option<String>,
    #[serde(skip)]
    pub(crate) counts: Vec<Counts>,
}

/// A match, with the value that a read returned during the search.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hit {
    pub(crate) key: Key,
    pub(crate) score: Score,
    pub(crate) value: Bytes,
    /// When the value expires, in Unix milliseconds; 0 = never.
    pub(crate) expiry_ms: u64,
    /// The number of concurrent values of the key, this one included.
    pub(crate) siblings: usize,
    pub(crate) snippet: Snippet,
    /// The next sibling if it matches, in case this one expires before the reply is written. Only
    /// the coordinator's own node sees a hit, so it is never encoded.
    #[serde(skip)]
    pub(crate) fallback: Option<Box<Self>>,
}

/// A short part of a value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snippet {
    pub(crate) text: String,
    /// The start and end of each match in `text`, counted in characters.
    pub(crate) highlights: Vec<(usize, usize)>,
}

/// Which index a bucket has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexKind {
    #[default]
    Off,
    Text,
    /// Text and vectors.
    Semantic,
}

/// How texts become vectors.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Embedder {
    /// The model reads the whole text.
    #[default]
    Sentence,
    /// A weighted mean of the model's vectors for single words: much faster and less accurate.
    Word,
}

/// The language by which words are stemmed: 0 for none, or 1 + its index in [`LANGUAGES`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Language(u8);

/// The search settings of one bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexSettings {
    pub kind: IndexKind,
    pub language: Language,
    pub embedder: Embedder,
}

/// A change of the search settings of a bucket. What is `None` stays as it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IndexChange {
    pub(crate) kind: Option<IndexKind>,
    pub(crate) language: Option<Language>,
    pub(crate) embedder: Option<Embedder>,
}

/// A change of a bucket: of its policy, and of its search settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    pub(crate) bucket: BucketChange,
    pub(crate) index: IndexChange,
    #[serde(skip)]
    pub(crate) fields: FieldChange,
    /// Whether all its keys are to lie in one partition. A change is never sent to another node.
    #[serde(skip)]
    pub(crate) single_partition: Option<bool>,
    /// Whether its counters, sets and hashes are to merge.
    #[serde(skip)]
    pub(crate) convergent: Option<bool>,
    /// Whether it is to evict keys.
    #[serde(skip)]
    pub(crate) evict: Option<bool>,
    /// Whether a write without a context is to become a sibling.
    #[serde(skip)]
    pub(crate) allow_mult: Option<bool>,
    /// Whether it is to be removed. Then only its name counts.
    #[serde(skip)]
    pub(crate) removes: bool,
    #[serde(skip)]
    pub(crate) step: Option<Step>,
    /// A change of the whole cluster. With it, no other field counts.
    #[serde(skip)]
    pub(crate) redis: Option<Box<RedisSettings>>,
    /// A change of a document index. With it, no other field counts.
    #[serde(skip)]
    pub(crate) documents: Option<Box<DocumentChange>>,
    /// With it, only the bucket's name counts.
    #[serde(skip)]
    pub(crate) conversion: Option<Box<ConversionStep>>,
    /// Whether it only asks the control plane to settle open ballots. Then no other field counts.
    #[serde(skip)]
    pub(crate) only_settles: bool,
}

/// A step in changing `single_partition` or `convergent` of a bucket that exists. One with an epoch
/// applies only to the layout of that epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Makes the bucket refuse requests.
    Close { epoch: u64 },
    /// Applies the definition to the closed bucket, and opens it.
    Switch { epoch: u64 },
    /// Opens it unchanged.
    Reopen,
}

/// The search settings of all buckets, as the layout holds them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Indexes(BTreeMap<BucketId, IndexSettings>);

impl IndexKind {
    pub const ALL: [Self; 3] = [Self::Off, Self::Text, Self::Semantic];

    pub fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Text => "text",
            Self::Semantic => "semantic",
        }
    }
}

impl Embedder {
    pub const ALL: [Self; 2] = [Self::Sentence, Self::Word];

    pub fn name(self) -> &'static str {
        match self {
            Self::Sentence => "sentence",
            Self::Word => "word",
        }
    }
}

impl Language {
    /// Every language, beginning with `none`.
    pub fn all() -> impl Iterator<Item = Self> + Clone {
        (0..).map(Self).take(1 + LANGUAGES.len())
    }

    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::all().find(|language| language.name().eq_ignore_ascii_case(name))
    }

    /// Its index in [`LANGUAGES`]; `None` = words are not stemmed.
    pub(crate) fn index(self) -> Option<usize> {
        usize::from(self.0).checked_sub(1).filter(|&index| index < LANGUAGES.len())
    }

    pub fn name(self) -> &'static str {
        self.index().map_or("none", |index| LANGUAGES[index])
    }
}

impl IndexSettings {
    pub(crate) fn digest(self) -> u64 {
        let mut digest = Fingerprint::default();
        digest.add(&[self.kind as u8, self.language.0, self.embedder as u8]);
        digest.finish()
    }
}

impl Indexes {
    pub fn of(&self, bucket: BucketId) -> IndexSettings {
        self.0.get(&bucket).copied().unwrap_or_default()
    }

    /// The buckets that have an index.
    pub(crate) fn enabled(&self) -> impl Iterator<Item = (BucketId, IndexSettings)> + '_ {
        let all = self.0.iter().map(|(&bucket, &settings)| (bucket, settings));
        all.filter(|(_, settings)| settings.kind != IndexKind::Off)
    }

    pub(crate) fn remove(&mut self, bucket: BucketId) {
        self.0.remove(&bucket);
    }

    /// Applies a change and returns whether it changed anything. A refused one changes nothing. A
    /// bucket's first index stems English words, unless the change names a language.
    pub(crate) fn change(&mut self, bucket: BucketId, change: IndexChange) -> Result<bool, Fault> {
        let old = self.of(bucket);
        let is_first =
            change.kind.is_some_and(|kind| kind != IndexKind::Off) && !self.0.contains_key(&bucket);
        let english = Language::named("english").filter(|_| is_first);
        let new = IndexSettings {
            kind: change.kind.unwrap_or(old.kind),
            language: change.language.or(english).unwrap_or(old.language),
            embedder: change.embedder.unwrap_or(old.embedder),
        };
        let is_added = old.kind == IndexKind::Off && new.kind != IndexKind::Off;
        if is_added && self.enabled().count() >= SEARCH_BUCKETS_MAX {
            let text = format!("at most {SEARCH_BUCKETS_MAX} buckets can have a search index");
            return Err(Fault::BadBucket { text });
        }
        if new != old {
            self.0.insert(bucket, new);
        }
        Ok(new != old)
    }
}

impl Goal {
    /// The key whose value is embedded, if it has one.
    pub(crate) fn subject_key(&self) -> Option<&Key> {
        let (Self::Meaning { subject, .. } | Self::Embedding(subject)) = self else { return None };
        if let Subject::Key(key) = subject { Some(key) } else { None }
    }
}

impl Definition {
    pub(crate) fn of_conversion(name: String, step: ConversionStep) -> Self {
        Self {
            conversion: Some(Box::new(step)),
            ..BucketChange { name, ..BucketChange::default() }.into()
        }
    }

    pub(crate) fn of_redis(change: RedisSettings) -> Self {
        Self { redis: Some(Box::new(change)), ..Self::of_cluster() }
    }

    pub(crate) fn of_documents(change: DocumentChange) -> Self {
        Self { documents: Some(Box::new(change)), ..Self::of_cluster() }
    }

    /// Changes nothing, and names a bucket that always exists.
    fn of_cluster() -> Self {
        let name = crate::hash::DEFAULT_BUCKET.to_owned();
        BucketChange { name, ..BucketChange::default() }.into()
    }

    pub(crate) fn settling() -> Self {
        Self { only_settles: true, ..BucketChange::default().into() }
    }

    /// Whether it names nothing but its [`BucketChange`].
    pub(crate) fn is_plain(&self) -> bool {
        *self == self.bucket.clone().into()
    }

    /// Whether it names something that may need the steps of [`Step`].
    pub(crate) fn may_close_bucket(&self) -> bool {
        self.removes || self.single_partition.or(self.convergent).or(self.evict).is_some()
    }
}

impl From<BucketChange> for Definition {
    fn from(bucket: BucketChange) -> Self {
        Self {
            bucket,
            index: IndexChange::default(),
            fields: FieldChange::default(),
            single_partition: None,
            convergent: None,
            evict: None,
            allow_mult: None,
            removes: false,
            step: None,
            redis: None,
            documents: None,
            conversion: None,
            only_settles: false,
        }
    }
}

impl Search {
    /// The request that changes a bucket.
    pub(crate) fn defining(definition: Definition) -> Self {
        let (bucket, goal) = (BucketId::named(&definition.bucket.name), Goal::Define(definition));
        let (seen, prefixes, refinement) = Default::default();
        Self {
            bucket,
            goal,
            limit: 0,
            fresh: false,
            allow_partial: false,
            seen,
            prefixes,
            refinement,
        }
    }

    /// The bucket that must exist for it.
    pub(crate) fn bucket(&self) -> Option<BucketId> {
        (!matches!(self.goal, Goal::Rebuild | Goal::Define(_))).then_some(self.bucket)
    }
}

impl Searched {
    /// The hits, if it is a reply that has some.
    pub(crate) fn hits(&self) -> &[Hit] {
        if let Results::Hits(hits) = &self.results { &hits.hits } else { &[] }
    }

    /// The same for the rows of `FT.SEARCH`.
    pub(crate) fn rows(&self) -> &[Row] {
        if let Results::Documents(found) = &self.results { &found.rows } else { &[] }
    }

    /// Removes the hits whose matching values have all expired since they were read.
    pub(crate) fn hide_expired(&mut self, unix_ms: u64) {
        if let Results::Hits(Hits { hits, total, .. }) = &mut self.results {
            hits.retain_mut(|hit| {
                while let Some(next) = hit.fallback.take_if(|_| has_expired(hit.expiry_ms, unix_ms))
                {
                    *hit = Hit { siblings: hit.siblings - 1, ..*next };
                }
                let is_live = !has_expired(hit.expiry_ms, unix_ms);
                *total = total.saturating_sub(u64::from(!is_live));
                is_live
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_stays_a_hit_until_all_its_matching_siblings_have_expired() {
        let hit = |value: &'static str, expiry_ms, fallback: Option<Hit>| Hit {
            key: Key::plain("k"),
            score: 1,
            value: value.into(),
            expiry_ms,
            siblings: 2,
            snippet: Snippet::default(),
            fallback: fallback.map(Box::new),
        };
        let hits = vec![hit("brief", 10, Some(hit("long", 20, None)))];
        let results = Results::Hits(Hits { hits, total: 1, ..Hits::default() });
        let mut searched =
            Searched { results, missing: Vec::new(), has_gaps: false, warnings: Vec::new() };
        let shown = [9, 10, 20].map(|unix_ms| {
            searched.hide_expired(unix_ms);
            searched.hits().first().map(|hit| (hit.value.clone(), hit.siblings))
        });
        assert_eq!(shown, [Some(("brief".into(), 2)), Some(("long".into(), 1)), None]);
    }
}
