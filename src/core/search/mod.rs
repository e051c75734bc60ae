//! The pure part of search: words, queries, and the state of a node's index.
//!
//! ```text
//! shards --Job--> Inbox --> Indexer --> TextIndex (tantivy; a scanned map in the simulator)
//!    ^                         |
//!    +--------Outgoing---------+
//! ```
//!
//! Shards feed every durable change into the [`Inbox`] before they tell anybody about it, and
//! requests of search coordinators (`shard::search`) join the same queue. The index is derived
//! data: it may be discarded, and coordinators check every hit against the store.

pub mod analyzer;
mod collections;
pub(crate) mod cursor;
mod document;
pub mod documents;
pub mod fields;
#[cfg(test)]
mod fuzz;
mod inbox;
mod indexer;
mod inquiry;
mod lexer;
pub mod naive;
pub(crate) mod plan;
pub mod protocol;
pub mod query;
mod question;
mod rewrite;
pub mod selection;
pub(crate) mod snippet;
#[cfg(test)]
mod tests;
mod warning;

pub use document::{Document, KeyId, key_id};
pub(crate) use inbox::{Ask, Feed, Indexing};
pub use inbox::{Inbox, Job, Slot, Work};
pub use indexer::{Checkpoint, Indexer, Inventory, Outgoing, TextIndex};
pub use inquiry::{Inquiry, Snapshot};
