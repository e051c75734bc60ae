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
//! data: it may lag or be discarded, because coordinators check every hit against the store.

pub(crate) mod analyzer;
mod collections;
pub(crate) mod cursor;
pub(crate) mod fields;
#[cfg(test)]
mod fuzz;
mod inbox;
mod indexer;
mod lexer;
pub(crate) mod plan;
pub(crate) mod protocol;
pub(crate) mod query;
mod question;
pub(crate) mod selection;
pub(crate) mod snippet;
#[cfg(test)]
mod tests;

pub(crate) use inbox::{Ask, Document, Feed, Inbox, Job, Slot, Work};
pub(crate) use indexer::{Checkpoint, Indexer, Outgoing, TextIndex};
