//! Layer 3: what one replica stores and knows. Nothing here sends a message.

pub(crate) mod clocks;
pub(crate) mod forwards;
pub(crate) mod memory;
pub(crate) mod partition;
mod rate_limit;
pub(crate) mod repairs;
pub(crate) mod requests;
mod status;
mod table;
mod write_clock;

pub(crate) use partition::Partition;
pub(crate) use status::{Condition, Duty};
pub(crate) use table::is_in_index;
pub use table::{Batch, Group, HandMove, IndexEntry, Lookup, Pressure, Record, Records, Table};
