//! Layer 3: what one replica stores and knows. Nothing here sends a message.

mod account;
pub(crate) mod charged;
pub(crate) mod clocks;
mod forgotten;
pub(crate) mod forwards;
pub(crate) mod key_snapshots;
pub(crate) mod memory;
pub(crate) mod partition;
mod rate_limit;
pub(crate) mod repairs;
pub(crate) mod requests;
mod status;
mod stored_vote;
mod table;
mod write_clock;

pub use account::{Account, Category, Charge, Meter};
pub(crate) use charged::{ChargedMap, ChargedQueue, HeapBytes};
pub(crate) use clocks::Clocks;
pub(crate) use forwards::Forwards;
pub(crate) use memory::{MemoryBudget, MemoryUse};
pub(crate) use partition::doubt::{Doubt, HeldReads};
pub(crate) use partition::locks::Keys;
pub(crate) use partition::owned::Partitions;
pub(crate) use partition::{Minted, Partition, Seen, Write, WriteEffect};
pub(crate) use repairs::RepairSchedule;
pub(crate) use requests::{FencedRequest, RequestTable, WriteIdentity, identity};
pub(crate) use status::{Condition, Duty};
pub use stored_vote::StoredVote;
pub use table::{Batch, Group, HandMove, IndexEntry, Lookup, Pressure, Record, Records, Table};
pub(crate) use table::{has_records, is_in_index};
