//! The on-disk formats: records, commits, segments and sidecars (see docs/file-format.md).

pub(super) mod bit_repair;
pub(super) mod codec;
pub(super) mod commit;
pub(super) mod location;
pub(super) mod record;
pub(super) mod segment;
pub(super) mod segment_reader;
pub(super) mod sidecar;
