//! Large convergent sets and hashes. `api/convergent/chunks.rs` has their stored form.
//!
//! | where | what |
//! | --- | --- |
//! | `loader` | reads a head and some chunks from this replica, as of one instant |
//! | `serving` | a replica's answer to a request for them |
//! | `gather`, `progress` | reads them from a quorum, a page at a time; what that has found |
//! | `reading`, `writing` | what a read and a write gather, and what they make of it |
//! | `counting` | the number of members, from the counts that replicas keep |
//! | `editing` | which record each new entry of a write goes to |
//! | `survey` | finds the collections that have chunks on a shard |
//! | `sweeper` | removes their deleted members |

mod counting;
mod editing;
pub(crate) mod gather;
pub(crate) mod loader;
mod progress;
pub(crate) mod reading;
pub(crate) mod serving;
mod survey;
pub(crate) mod sweeper;
pub(crate) mod writing;
