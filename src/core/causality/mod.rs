//! Causality tracking: dots, partition clocks and objects with siblings. All are pure values.
//!
//! Dots are minted per (partition, actor). Each replica keeps one clock per partition. Each key
//! keeps its siblings and only the part of its causal context that the partition clock does not
//! already cover. Source: Goncalves, Almeida, Baquero, Fonte, "DottedDB: Anti-Entropy without
//! Merkle Trees, Deletes without Tombstones", SRDS 2017, scoped to a partition instead of a node.
//!
//! Versions are compared by causality, with dotted version vectors, because last-writer-wins loses
//! acknowledged writes when clients write concurrently or a clock is wrong. A hybrid timestamp only
//! picks the sibling that plain reads return, the *winner* (`visibility.rs`).
//!
//! A partition's clock shows which writes its replica lacks, and a short dot log maps those writes
//! to keys. So anti-entropy needs no Merkle trees, and costs in proportion to what was missed. Keys
//! are compared one by one only if the dot log does not reach back far enough. The clock also
//! covers the writes of a deleted key, which therefore needs no lasting tombstone.

#![warn(clippy::indexing_slicing, clippy::as_conversions)]

mod backdating;
mod clock;
mod context;
mod copies;
mod cutoff;
mod dot;
mod object;
mod overwrite;
mod parts;
mod renewal;
mod retirement;
mod retry;
mod rounds;
mod session;
mod visibility;

pub(crate) use backdating::{backdated, written_ms};
pub use clock::PartitionClock;
pub(crate) use context::CausalContext;
pub use context::{ContextError, decode_context, encode_context, is_same_version};
pub(crate) use copies::reconcile;
pub(crate) use cutoff::Cutoff;
pub use dot::{Actor, Dot, Dots, NodeId, NodeTag, VersionVector};
pub use object::{Entry, Object, Put, fill, fill_from_siblings, merge, put, strip};
pub(crate) use object::{FIELD_TTLS_TAG, PART_TAG_MIN};
pub(crate) use overwrite::Overwrite;
pub(crate) use parts::{CUT_TAG, EXPIRY_TAG, RESET_TAG, TALLY_TAG};
pub(crate) use rounds::RoundId;
pub use session::{Ring, SessionPart, SessionToken};
pub(crate) use visibility::{has_expired, lasts_until_ms};
