//! What newline-JSON and RESP share about search: the checks of a request, and the figures that
//! describe this node's index.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::api::Fault;
use crate::api::search::fields::{Refinement, Sort, field_list};
use crate::api::search::{Goal, Score, Search, Subject, Syntax, TextQuery};
use crate::causality::SessionToken;
use crate::hash::BucketId;
use crate::limits::{SEARCH_HITS_DEFAULT, SEARCH_HITS_MAX};

/// The state of a node's index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent conditions")]
pub struct IndexStatus {
    /// The partitions to index, each counted once for every bucket that has an index.
    pub partitions: usize,
    /// Those of them that can be searched.
    pub current: usize,
    pub values: usize,
    /// Values that are not UTF-8.
    pub skipped: usize,
    /// An upper bound on the values that wait for their vector.
    pub unembedded: usize,
    /// Whether some changes are queued or not yet committed.
    pub is_pending: bool,
    pub memory_bytes: usize,
    pub has_failed: bool,
    pub lacks_model: bool,
    /// Values of which some fields are not indexed.
    pub beyond_limits: usize,
    pub lacks_space: bool,
    /// The bytes of the changes that wait.
    pub queued_bytes: usize,
}

/// An [`IndexStatus`] that one thread sets and others read. A reading may mix two moments.
#[derive(Debug, Default)]
pub struct IndexGauges([AtomicUsize; NAMES.len()]);

const NAMES: [&str; 12] = [
    "partitions",
    "partitions_current",
    "values",
    "skipped",
    "unembedded",
    "pending",
    "memory_bytes",
    "failed",
    "model_missing",
    "beyond_limits",
    "disk_full",
    "queued_bytes",
];

impl IndexGauges {
    pub fn set(&self, status: IndexStatus) {
        let figures = [
            status.partitions,
            status.current,
            status.values,
            status.skipped,
            status.unembedded,
            usize::from(status.is_pending),
            status.memory_bytes,
            usize::from(status.has_failed),
            usize::from(status.lacks_model),
            status.beyond_limits,
            usize::from(status.lacks_space),
            status.queued_bytes,
        ];
        for (gauge, figure) in self.0.iter().zip(figures) {
            gauge.store(figure, Ordering::Relaxed);
        }
    }

    /// Each figure with its name.
    pub fn figures(&self) -> impl Iterator<Item = (&'static str, usize)> {
        NAMES.into_iter().zip(self.load())
    }

    /// What an operator should know about the index.
    pub(super) fn notes(&self) -> Vec<String> {
        let [partitions, current, values, _, unembedded, _, _, failed, model_missing, _, full, _] =
            self.load();
        let mut notes = Vec::new();
        if full > 0 {
            notes.push("the search index cannot be written, because the disk is full".to_owned());
        } else if failed > 0 {
            notes.push("the search index failed and is being rebuilt; the log says why".to_owned());
        }
        if current < partitions {
            notes.push(format!(
                "the search index is being built: {current} of {partitions} partitions, {values} \
                 values so far"
            ));
        }
        if model_missing > 0 {
            let advice = "run `peerage model fetch` with the node's --model-dir, or see its log";
            notes.push(format!("the embedding model is missing or unusable: {advice}"));
        } else if unembedded > 0 {
            notes.push(format!("{unembedded} values wait to be embedded for search by meaning"));
        }
        notes
    }

    fn load(&self) -> [usize; NAMES.len()] {
        self.0.each_ref().map(|gauge| gauge.load(Ordering::Relaxed))
    }
}

/// A search with the default options. `limit` is what the client gave, if anything.
pub(super) fn search(
    bucket: BucketId,
    goal: Goal,
    limit: Option<u32>,
    session: Option<&SessionToken>,
) -> Result<Search, Fault> {
    let default =
        if matches!(goal, Goal::Terms { .. }) { SEARCH_HITS_MAX } else { SEARCH_HITS_DEFAULT };
    let limit = limit.map_or(default, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
    if !(1..=SEARCH_HITS_MAX).contains(&limit) {
        return Err(bad(format!("limit must lie between 1 and {SEARCH_HITS_MAX}")));
    }
    let seen = session.map(SessionToken::seen).cloned().unwrap_or_default();
    Ok(Search {
        bucket,
        goal,
        limit,
        fresh: true,
        allow_partial: false,
        seen,
        prefixes: Vec::new(),
        refinement: Refinement::default(),
    })
}

/// The options of a search by field, as a client wrote them. An empty one counts as not given.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Options {
    pub(super) filter: String,
    pub(super) sort: String,
    pub(super) cursor: String,
    pub(super) count_by: Vec<String>,
}

impl Options {
    pub(super) fn checked(self) -> Result<Refinement, Fault> {
        let given = |text: String| Some(text).filter(|text| !text.trim().is_empty());
        Ok(Refinement {
            filter: given(self.filter),
            sort: given(self.sort).as_deref().map(Sort::parse).transpose()?,
            // A scan begins with the cursor 0.
            cursor: given(self.cursor).filter(|cursor| cursor != "0"),
            counted: field_list("count_by", self.count_by)?,
        })
    }
}

/// The goal of a query in the named mode.
pub(super) fn goal(mode: &str, text: String, threshold: Option<Score>) -> Result<Goal, Fault> {
    let syntax = match mode.to_ascii_lowercase().as_str() {
        "semantic" if text.trim().is_empty() => return Err(bad("the query is empty".to_owned())),
        "semantic" => return Ok(Goal::Meaning { subject: Subject::Text(text), threshold }),
        _ if threshold.is_some() => {
            return Err(bad("a threshold applies only to a search by meaning".to_owned()));
        }
        "hybrid" => return Ok(Goal::Hybrid(text)),
        "text" | "all" | "and" => Syntax::All,
        "any" | "or" => Syntax::Any,
        "phrase" => Syntax::Phrase,
        "prefix" => Syntax::Prefix,
        _ => {
            return Err(bad(
                "mode must be text, any, phrase, prefix, semantic or hybrid".to_owned()
            ));
        }
    };
    Ok(Goal::Text(TextQuery { syntax, text }))
}

/// The lowest cosine that counts as a match.
pub(super) fn threshold(text: &str) -> Result<Score, Fault> {
    let number = text.parse::<f64>().ok().filter(|number| (-1.0..=1.0).contains(number));
    let millionths = number.and_then(|number| format!("{:.0}", number * 1e6).parse().ok());
    millionths.ok_or_else(|| bad("threshold must be a number from -1 to 1".to_owned()))
}

/// A score as a decimal number.
pub(super) fn decimal(score: Score) -> String {
    let (sign, size) = (if score < 0 { "-" } else { "" }, score.unsigned_abs());
    format!("{sign}{}.{:06}", size / 1_000_000, size % 1_000_000)
}

fn bad(text: String) -> Fault {
    Fault::BadRequest { text }
}
