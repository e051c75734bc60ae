//! Large convergent sets and hashes. `api/convergent/chunks.rs` has their stored form.
//!
//! | where | what |
//! | --- | --- |
//! | `loader` | reads a head and some chunks from this replica, as of one instant |
//! | `serving` | a replica's answer to a request for them |
//! | `gather`, `progress` | reads them from a quorum, a page at a time; what that has found |
//! | `reading`, `writing` | what a read and a write gather, and what they make of it |
//! | `editing` | which record each new entry of a write goes to |
//! | `owners`, `survey` | the collections that have chunks on a shard |
//! | `sweeper` | removes their deleted members |

mod editing;
pub(in crate::shard) mod gather;
pub(in crate::shard) mod loader;
pub(in crate::shard) mod owners;
mod progress;
pub(in crate::shard) mod reading;
pub(in crate::shard) mod serving;
mod survey;
pub(in crate::shard) mod sweeper;
pub(in crate::shard) mod writing;
