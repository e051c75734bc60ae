//! The commands that open, read and close a snapshot.
//!
//! A snapshot shows what the log of one partition had written when it was opened. It needs a
//! majority and feature level 4. Every command has a `key`, which selects the partition and need
//! not exist; the last three also have the `snapshot` that was returned.
//!
//! * `SNAPSHOT_KEY`: opens a snapshot of the key, and returns `{"ok":true,"snapshot":ID}`.
//! * `SNAPSHOT_PARTITION`: the same for its bucket's keys in that partition, or with a primary for
//!   all keys.
//! * `SNAPSHOT_CHANGES`: lists the bucket's keys that have changed since, with a `cursor`: their
//!   former values in `items`, as in a summarised SCAN with siblings, and the new keys in `absent`.
//! * `SNAPSHOT_PART`: like `GET_PART`, for the former value.
//! * `SNAPSHOT_CLOSE`: frees it.
//!
//! To copy a partition, open it, scan it at `quorum`, and then apply the changes. A snapshot that
//! has expired or lost its leader gives `bad_cursor`, and one that has outgrown its memory gives
//! `aborted`. A token with a scope can open only single keys.

use super::{AccessExt, Parser, unknown_command};
use crate::api::{Command, Fault, SnapshotAction, SnapshotRequest};
use crate::wire::call::Call;
use crate::wire::json::fields::{Field, bad};
use crate::wire::json::reply::Body;

impl Parser<'_> {
    pub(super) fn snapshot(&self, command: &str) -> Result<Call, Fault> {
        let key = self.required_key()?;
        self.session.access.scope().map_or(Ok(()), |scope| scope.check_key(&key))?;
        let (action, body) = match command {
            "SNAPSHOT_KEY" => (SnapshotAction::Open { is_one_key: true }, Body::Snapshot),
            "SNAPSHOT_PARTITION" => (SnapshotAction::Open { is_one_key: false }, Body::Snapshot),
            "SNAPSHOT_CHANGES" => {
                let (id, skipped) = (self.snapshot_id()?, self.fields.cursor()?);
                (SnapshotAction::Changes { id, skipped }, Body::FormerValues)
            }
            "SNAPSHOT_PART" => (
                SnapshotAction::Part { id: self.snapshot_id()?, download: self.download()? },
                Body::Part,
            ),
            "SNAPSHOT_CLOSE" => (SnapshotAction::Close { id: self.snapshot_id()? }, Body::Snapshot),
            _ => return Err(unknown_command(command)),
        };
        self.part_call(Command::Snapshot(Box::new(SnapshotRequest { key, action })), body)
    }

    fn snapshot_id(&self) -> Result<u64, Fault> {
        let id = self.fields.text(Field::Snapshot)?.and_then(|text| text.parse().ok());
        id.ok_or_else(|| bad(String::from("snapshot must be the string that opening it returned")))
    }
}
