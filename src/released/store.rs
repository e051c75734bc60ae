//! The log-structured storage engine: the WAL is the data, and an in-memory index points into it.

pub use peerage_core::store::{
    CorruptRegion, Corruption, Disk, DiskDone, DiskError, DiskOp, Event, FileName, IoId, ReadId,
    ReadRequest, Recovered, RecoveredShard, Store, Wal, WalBatch, WalConfig, WalError,
    WalNotification, WalStatus,
};
#[doc(hidden)]
pub use peerage_core::store::{
    Damage, DamagedRegion, Log, LogBatch, LogConfig, LogError, LogNote, LogStatus,
};

/// The asynchronous disk interface: the store submits file operations and receives completions.
pub mod disk {
    pub use peerage_core::store::disk::{Disk, DiskDone, DiskError, DiskOp, FileName, IoId};
}

/// Segment file inspection, independent of the running WAL.
pub mod inspect {
    #[doc(hidden)]
    pub use peerage_core::store::inspect::decode_unproven;
    pub use peerage_core::store::inspect::{
        Inspected, InspectedKind, InspectedSegment, decode_unverified, encode_record,
    };
}
