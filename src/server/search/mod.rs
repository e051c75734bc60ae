//! The search index of a node: tantivy for words, scans and graphs of vectors for meaning, and the
//! threads that run them.
//!
//! | entry under `index/` in the data directory | content |
//! | --- | --- |
//! | `text/` | tantivy's files |
//! | `text/graphs/` | the graphs of its vectors |
//! | `checkpoint` | the clocks of what `text/` holds; it exists only after an orderly stop |
//! | `vectors` | the embeddings, by the hash of their texts |
//!
//! All of it is derived from the store, so none of it is synced, and any of it may be deleted.
//!
//! After a crash, a ring change or an overflow of the queue, a partition is compared with the store
//! and only the keys that differ are indexed, while other replicas answer for it. All is indexed
//! again if a checksum is wrong, as it may be after a power loss, or if a new version has another
//! index format. Vectors survive all of these, and `peerage index rebuild` too; delete
//! `index/vectors` to embed again. Words of a deleted value stay in the index files until tantivy
//! merges them, and so does the beginning of its text in a semantic bucket.
//!
//! The index counts towards the memory budget: tantivy's writer, 48 bytes a value, the values of
//! recently queried fields, the queue, a byte for each number of a vector and about 340 more, and
//! the model with its tokenizer, which is 95 MB for the default one. A range or an exact match
//! scans one column. The object `search` in STATUS has the current figures.

mod collector;
mod columns;
mod directory;
mod embedder;
mod engine;
mod filter;
mod graph;
#[cfg(feature = "semantic")]
mod model;
#[cfg(not(feature = "semantic"))]
#[path = "no_model.rs"]
mod model;
mod neighbours;
mod overflow;
mod queries;
mod ranking;
mod scoring;
mod segment;
mod snapshot;
#[cfg(test)]
mod tests;
mod thread;
mod vectors;

pub use embedder::default_model_dir;
pub(super) use thread::{IndexQueue, run};

/// Rounds a float to a score in millionths.
#[expect(clippy::cast_possible_truncation, reason = "scores are far below the limit")]
fn to_score(number: f32) -> peerage_core::api::search::Score {
    (f64::from(number) * 1e6).round() as i64
}

/// Runs library code that may panic on damaged input, and turns a panic into an error.
fn guarded<T>(work: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
    result.unwrap_or_else(|_panic| Err("it panicked, see the log".to_owned()))
}
