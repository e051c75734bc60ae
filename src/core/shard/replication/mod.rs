//! Layer 5: reads and writes that need no consensus, and the repair and transfer of their data.

pub(crate) mod anti_entropy;
pub(crate) mod batch;
pub(crate) mod content_check;
pub(crate) mod convergent;
pub(crate) mod cut;
pub(crate) mod dedup;
pub(crate) mod expiry;
pub(crate) mod hints;
pub(crate) mod holds;
pub(crate) mod key_events;
pub(crate) mod ownership;
pub(crate) mod read;
pub(crate) mod relay;
pub(crate) mod ring;
pub(crate) mod serve;
pub(crate) mod undo;
pub(crate) mod write;

pub(crate) use self::ring::{ConsensusLogs, Rebuilds, Ring};
pub(crate) use anti_entropy::{AntiEntropy, SiteLag, SiteLags};
pub(crate) use batch::locks::BatchLocks;
pub(crate) use content_check::ContentCheck;
pub(crate) use convergent::chunks::sweeper::Sweeper;
pub(crate) use hints::Hints;
pub(crate) use ownership::Ownership;
pub(crate) use read::ReadOp;
pub(crate) use read::confirm::SharedReads;
pub(crate) use read::count::CountOp;
pub(crate) use read::scan::ScanOp;
pub(crate) use serve::range_read::{Pages, full_page};
