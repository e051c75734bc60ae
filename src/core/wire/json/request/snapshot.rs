//! The commands that open, read and close a snapshot.
//!
//! A snapshot shows what the log of one partition had written when it was opened. It needs a
//! majority. Every command has a `key`, which selects the partition and need not exist; the last
//! three also have the `snapshot` that was returned.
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
//!
//! A backup reads the change feed instead, and the last changes at a cut. Two commands find that
//! instant. They have no key, and must use one connection.
//!
//! * `SNAPSHOT_HOLD`: pauses the writers for less than a second, and returns a `snapshot` when the
//!   writes under way have ended. Convergent buckets are left out.
//! * `SNAPSHOT_RELEASE`: with that `snapshot`, resumes the writers. It fails unless the buckets
//!   have stayed the same since, so that all reads in between are of one instant.
//!
//! A backup sends `"summarize":"head"` with CHANGES, which then gives the stored `head` of each
//! paged collection, in base64. It reads the pages later, from snapshots. The client chooses a
//! random number for those, and sends it as the string `snapshot`. The last three commands have no
//! key.
//!
//! * `SNAPSHOT_JOIN`: opens a snapshot of the pages in the partition of the key.
//! * `SNAPSHOT_PAGE`: like `SNAPSHOT_PART`, for the stored page that `cursor` names.
//! * `SNAPSHOT_BARRIER`: lists their ids in `snapshots`, and in `reports` what each shard has seen.
//! * `SNAPSHOT_ALIGN`: the same, but first moves the snapshots to the present. Each moves only
//!   once.
//! * `SNAPSHOT_REPAIR`: like the barrier, and makes the replicas send each other what they lack.

use super::{Parser, unknown_command};
use crate::api::collection::paged::PageId;
use crate::api::transaction::{Broadcast, Notice, Scope};
use crate::api::{Command, CutQuestion, CutStep, Fault, SnapshotAction, SnapshotRequest};
use crate::wire::call::Call;
use crate::wire::check;
use crate::wire::json::fields::{Field, bad};
use crate::wire::json::reply::Body;

impl Parser<'_> {
    pub(super) fn snapshot(&self, command: &str) -> Result<Call, Fault> {
        let key = self.required_key()?;
        self.session.access.scope().map_or(Ok(()), |scope| scope.check_key(&key))?;
        let (action, body) = match command {
            "SNAPSHOT_KEY" => (SnapshotAction::Open { is_one_key: true }, Body::Snapshot),
            "SNAPSHOT_PARTITION" => (SnapshotAction::Open { is_one_key: false }, Body::Snapshot),
            "SNAPSHOT_JOIN" => (SnapshotAction::Join { cut: self.snapshot_id()? }, Body::Snapshot),
            "SNAPSHOT_CHANGES" => {
                let (id, skipped) = (self.snapshot_id()?, self.fields.cursor()?);
                (SnapshotAction::Changes { id, skipped }, Body::FormerValues)
            }
            "SNAPSHOT_PART" => (
                SnapshotAction::Part { id: self.snapshot_id()?, download: self.download()? },
                Body::Part,
            ),
            "SNAPSHOT_PAGE" => {
                let page =
                    PageId::decode(&self.download()?.cursor).ok_or_else(check::bad_cursor)?;
                (SnapshotAction::Page { id: self.snapshot_id()?, page }, Body::Part)
            }
            "SNAPSHOT_CLOSE" => (SnapshotAction::Close { id: self.snapshot_id()? }, Body::Snapshot),
            _ => return Err(unknown_command(command)),
        };
        self.part_call(Command::Snapshot(Box::new(SnapshotRequest { key, action })), body)
    }

    pub(super) fn cut(&self, command: &str) -> Result<Call, Fault> {
        let (step, scope) = match command {
            "SNAPSHOT_HOLD" => (CutStep::Hold, Scope::Shard),
            "SNAPSHOT_RELEASE" => (CutStep::Release, Scope::Shard),
            "SNAPSHOT_ALIGN" => (CutStep::Align, Scope::Cluster),
            "SNAPSHOT_BARRIER" => (CutStep::Barrier, Scope::Cluster),
            "SNAPSHOT_REPAIR" => (CutStep::Repair, Scope::Cluster),
            _ => return Err(unknown_command(command)),
        };
        let cut = if step == CutStep::Hold { 0 } else { self.snapshot_id()? };
        let broadcast = Broadcast { scope, notices: vec![Notice::Cut(CutQuestion { cut, step })] };
        self.part_call(Command::Broadcast(broadcast), Body::Snapshot)
    }

    fn snapshot_id(&self) -> Result<u64, Fault> {
        let id = self.fields.text(Field::Snapshot)?.and_then(|text| text.parse().ok());
        id.ok_or_else(|| bad(String::from("snapshot must be the string that opening it returned")))
    }
}
