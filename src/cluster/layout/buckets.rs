//! Commits bucket changes to the layout. The member that a client asked proposes the change as the
//! next layout, and retries whenever another proposal wins, until it is committed or the client
//! times out.

use std::sync::Arc;

use crate::api::search::{Definition, IndexChange};
use crate::api::{BucketChange, Fault};
use crate::cluster::{Cluster, Layout, Output};
use crate::hash::BucketId;
use crate::time::Mono;

/// Pending bucket changes, each with its client's deadline.
#[derive(Debug, Default)]
pub(crate) struct Wishes(Vec<(Definition, Mono)>);

impl Wishes {
    /// The next timer. `next_attempt` is when this node may propose, or `None` if it must wait for
    /// another event.
    pub(crate) fn deadline(&self, next_attempt: Option<Mono>) -> Option<Mono> {
        let first = self.0.iter().map(|(_, until)| *until).min()?;
        Some(next_attempt.map_or(first, |next| next.min(first)))
    }
}

impl Layout {
    /// Applies a bucket change to this layout, and returns whether it changed anything. A refused
    /// one changes nothing.
    pub(crate) fn define(
        &mut self,
        Definition { bucket, index }: &Definition,
    ) -> Result<bool, Fault> {
        if *index != IndexChange::default() && !self.has_level_2() {
            let text =
                "search needs feature level 2; run `peerage cluster upgrade` first".to_owned();
            return Err(Fault::BadBucket { text });
        }
        let mut indexes = self.extension.indexes.clone();
        let id = BucketId::named(&bucket.name);
        let has_new_index = indexes.change(id, *index)?;
        if has_new_index && bucket.creates && self.buckets.has(id) {
            let text = format!(
                "the bucket {} exists already, with other search settings; \
                 `bucket set` changes them",
                bucket.name
            );
            return Err(Fault::BadBucket { text });
        }
        let has_new_policy = self.change_bucket(bucket)?;
        self.extension.indexes = indexes;
        Ok(has_new_index || has_new_policy)
    }
}

impl Cluster {
    /// Queues a client's bucket change with its timeout.
    pub(crate) fn on_change(&mut self, change: BucketChange, left_ms: u32) {
        self.define(change.into(), self.now.mono.plus_ms(u64::from(left_ms)));
    }

    /// Queues a bucket change that may have search settings. The next step proposes it.
    pub(crate) fn define(&mut self, definition: Definition, until: Mono) {
        self.wishes.0.push((definition, until));
    }

    /// Proposes the changes that are not in the layout yet.
    pub(crate) fn wishes_on_time(&mut self, out: &mut Output) {
        if self.wishes.0.is_empty() {
            return;
        }
        let now = self.now.mono;
        self.wishes.0.retain(|(_, until)| now < *until);
        let Some(layout) = self.chain.newest().map(|link| Arc::clone(&link.layout)) else { return };
        let changes = self.wishes.0.iter().map(|(change, _)| change);
        let Some(next) = layout.with_bucket_changes(changes) else {
            // The remaining changes are invalid, and the clients' shards have already refused them.
            return self.wishes.0.clear();
        };
        if self.attempts.is_idle(now) && !self.amnesia.is_on_trial() {
            self.propose_change(next, out);
        }
    }
}
