//! Refuses requests that were made under another single-partition or convergent policy than the
//! current one, and those for a bucket whose policy is changing (`features/admin/partitioning.rs`).
//!
//! The coordinator checks every request. Whoever gives a write its dot checks it again, because the
//! coordinator may not have had the newest layout.

use super::{ShardView, conversion};
use crate::api::{Command, Fault, Op, PlacedBucket};
use crate::cluster::Layout;
use crate::hash::{BucketId, Key};

impl ShardView {
    #[inline(always)]
    pub(crate) fn check_placement(&self, op: &Op) -> Result<(), Fault> {
        let Some(layout) = self.layout_with_changes() else { return Ok(()) };
        self.check_changed_placement(layout, op)
    }

    fn check_changed_placement(&self, layout: &Layout, op: &Op) -> Result<(), Fault> {
        if let Op::Conditional(command) = op {
            // Each write of such a MULTI is checked by its leader. Reading members needs no log.
            let is_exempt = is_block(op) || reads_members(command);
            if is_exempt && op.bucket().is_some_and(|bucket| layout.is_convergent(bucket)) {
                return Ok(());
            }
            return self.check_command_placement(command);
        }
        let items = if let Op::Batch { items, .. } = op { items.as_slice() } else { &[] };
        let mut keys = op.key().into_iter().chain(items.iter().map(|item| &item.key));
        let is_foreign = matches!(op, Op::Expire { .. });
        let fits = |key: &Key| !layout.is_convergent(key.bucket) || !is_foreign;
        keys.try_for_each(|key| {
            check(layout, key.bucket, |placed| placed.has_placed(key) && fits(key))
        })
    }

    pub(crate) fn check_command_placement(&self, command: &Command) -> Result<(), Fault> {
        let Some(layout) = self.layout_with_changes() else { return Ok(()) };
        if let Some(verdict) = conversion::check_command(layout, command) {
            return verdict;
        }
        if let Command::Transaction(transaction) = command {
            check(layout, transaction.bucket.id(), |placed| placed == transaction.bucket)?;
        }
        let merges = matches!(command, Command::Convergent(_));
        let fits = |key: &Key| layout.is_convergent(key.bucket) == merges;
        command.keys().try_for_each(|key| {
            check(layout, key.bucket, |placed| placed.has_placed(key) && fits(key))
        })
    }

    /// Checks the placement of the keys of a transaction across partitions.
    pub(crate) fn check_step_placement(&self, keys: &[Key]) -> Result<(), Fault> {
        let Some(layout) = self.layout_with_changes() else { return Ok(()) };
        keys.iter().try_for_each(|key| {
            check(layout, key.bucket, |placed| {
                placed.has_placed(key) && !layout.is_convergent(key.bucket)
            })
        })
    }

    /// Whether a key lies where the current policy of its bucket does not look for it.
    pub(crate) fn is_misplaced(&self, key: &Key) -> bool {
        self.layout().is_some_and(|layout| {
            layout.extension.partitioning.changed.contains(&key.bucket)
                && !(layout.buckets.exists(key.bucket) && layout.placed(key.bucket).has_placed(key))
        })
    }

    /// Whether only the log has ever written these keys, so that its leader's copies are current.
    pub(crate) fn are_single_partition<'a>(&self, mut keys: impl Iterator<Item = &'a Key>) -> bool {
        let is_single = |key: &Key| {
            self.layout().is_some_and(|layout| {
                layout.is_single_partition(key.bucket) && layout.conversion(key.bucket).is_none()
            })
        };
        keys.next().is_some_and(is_single) && keys.all(is_single)
    }

    /// The numbers of the partitions that may have keys of a bucket.
    pub(crate) fn partitions_of(&self, bucket: BucketId) -> std::ops::Range<u32> {
        let Some(layout) = self.layout() else { return 0..0 };
        if !layout.is_single_partition(bucket) {
            return 0..layout.partitions.into();
        }
        let token = layout.placed(bucket).confine(crate::hash::Token(0));
        let number = u32::from(token.partition(layout.partitions).0);
        number..number + 1
    }

    /// The partitions that may have keys of any of these buckets.
    pub(crate) fn partitions_of_all(&self, buckets: &[BucketId]) -> std::ops::Range<u32> {
        let used = buckets.iter().map(|&bucket| self.partitions_of(bucket));
        used.reduce(|all, one| all.start.min(one.start)..all.end.max(one.end)).unwrap_or(0..0)
    }

    fn layout_with_changes(&self) -> Option<&Layout> {
        self.layout().filter(|layout| !layout.extension.partitioning.changed.is_empty())
    }
}

fn check(
    layout: &Layout,
    bucket: BucketId,
    agrees: impl FnOnce(PlacedBucket) -> bool,
) -> Result<(), Fault> {
    let partitioning = &layout.extension.partitioning;
    if partitioning.changed.contains(&bucket) && !layout.buckets.exists(bucket) {
        return Err(Fault::NoBucket);
    }
    let detail = if partitioning.closed.contains(&bucket) {
        "the bucket's policy is changing; nothing was applied; retry shortly, and \
         if this lasts, repeat the `peerage bucket set` or `remove` command"
    } else if partitioning.changed.contains(&bucket) && !agrees(layout.placed(bucket)) {
        "the bucket's policy has just changed; nothing was applied; retry"
    } else {
        return Ok(());
    };
    Err(Fault::Unavailable { needed: 1, answered: 0, detail: detail.to_owned() })
}

/// Whether an operation is a MULTI with keys.
fn is_block(op: &Op) -> bool {
    let Op::Conditional(command) = op else { return false };
    let Command::Transaction(transaction) = &**command else { return false };
    transaction.is_block && !transaction.keys.is_empty()
}

/// Whether a command reads the members of a collection, which needs no log if that is convergent.
pub(crate) fn reads_members(command: &Command) -> bool {
    matches!(
        command,
        Command::GetMembers(_)
            | Command::GetContents { .. }
            | Command::GetSearchable { .. }
            | Command::GetPart(_)
    )
}
