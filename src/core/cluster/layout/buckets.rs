//! Commits bucket changes to the layout. The member that a client asked proposes the change as the
//! next layout, and retries whenever another proposal wins, until it is committed or the client
//! times out.

use crate::api::search::Definition;
use crate::api::search::fields::FieldChoice;
use crate::api::{BucketChange, Concurrent, Fault, Mode};
use crate::cluster::{Context, Layout};
use crate::hash::{BucketId, Key};
use crate::time::Mono;

/// Pending bucket changes, each with its client's deadline.
#[derive(Debug, Default)]
pub(crate) struct BucketChanges(Vec<(Definition, Mono)>);

impl BucketChanges {
    pub(crate) fn push(&mut self, definition: Definition, until: Mono) {
        self.0.push((definition, until));
    }

    /// The layout to propose for the changes that are not in the current one yet.
    pub(crate) fn on_tick(&mut self, cx: &Context) -> Option<Layout> {
        if self.0.is_empty() {
            return None;
        }
        self.0.retain(|(_, until)| cx.now.mono < *until && !cx.is_upgrading());
        let layout = cx.chain.layout()?;
        // A change that has taken effect, or was refused, must not undo a later one.
        self.0.retain(|(change, _)| layout.clone().define(change) == Ok(true));
        layout.with_bucket_changes(self.0.iter().map(|(change, _)| change))
    }

    /// The next timer. `next_attempt` is when this node may propose, or `None` if it must wait for
    /// another event.
    pub(crate) fn deadline(&self, next_attempt: Option<Mono>) -> Option<Mono> {
        let first = self.0.iter().map(|(_, until)| *until).min()?;
        Some(next_attempt.map_or(first, |next| next.min(first)))
    }
}

impl Layout {
    /// The mode of the cluster.
    pub fn mode(&self) -> Mode {
        self.extension.mode
    }

    /// Whether every read and write of a bucket goes through the log of its partition.
    pub fn is_linearizable(&self, bucket: BucketId) -> bool {
        self.extension.linearizable.contains(&bucket) || self.is_single_partition(bucket)
    }

    /// Tells the operator which buckets had the default level of an earlier release.
    pub(crate) fn note_on_old_defaults(&self) -> Option<String> {
        let names = self.buckets.with_old_default().filter(|_| self.mode() == Mode::Masterless)?;
        let old = if self.has_sites() { "local" } else { "sloppy" };
        Some(format!(
            "the default consistency level is now strict, also in the existing buckets that had \
             sloppy or local: {}; `peerage bucket set NAME --level {old}` restores that, and any \
             change of a bucket ends this message",
            names.join(", ")
        ))
    }

    /// Whether a key's siblings are kept until a write supersedes them.
    #[inline]
    pub(crate) fn keeps_losers(&self, key: &Key) -> bool {
        self.buckets.policy(key.bucket).is_some_and(|policy| policy.view == Concurrent::Siblings)
            || self.buckets.rule(key).is_some()
    }

    /// Whether the plain and the conditional writes of a key are put into one order: in a bucket of
    /// a masterless cluster that shows one winner and has no merge rule for the key.
    #[inline]
    pub(crate) fn orders_writes(&self, key: &Key) -> bool {
        self.has_plain_writes(key.bucket)
            && !self.is_convergent(key.bucket)
            && !self.keeps_losers(key)
    }

    /// Whether clients can write a bucket without the log.
    #[inline]
    pub(crate) fn has_plain_writes(&self, bucket: BucketId) -> bool {
        !bucket.is_internal()
            && self.mode() != Mode::PrimarySecondary
            && !self.is_linearizable(bucket)
    }

    /// The keys and fields of a bucket that are searched and embedded.
    pub(crate) fn field_choice(&self, bucket: BucketId) -> FieldChoice {
        let (searched, embedded) = self.extension.fields.get(&bucket).cloned().unwrap_or_default();
        let prefixes = self.extension.search_prefixes.get(&bucket).cloned().unwrap_or_default();
        FieldChoice { searched, embedded, prefixes, schema: None }
    }

    /// Applies a bucket change, and returns whether anything changed. After an error nothing has.
    pub(crate) fn change_bucket(&mut self, change: &BucketChange) -> Result<bool, Fault> {
        let id = BucketId::named(&change.name);
        let was = self.extension.linearizable.contains(&id);
        let wanted = change.linearizable.unwrap_or(was && !change.creates);
        if change.creates && wanted != was && self.buckets.has(id) {
            let text = format!(
                "the bucket {} exists already, with another policy; `bucket set` changes that",
                change.name
            );
            return Err(Fault::BadBucket { text });
        }
        let has_changed = self.buckets.change(change, self.replicas)?;
        if wanted {
            self.extension.linearizable.insert(id);
        } else {
            self.extension.linearizable.remove(&id);
        }
        Ok(has_changed || wanted != was)
    }

    /// Applies all of a bucket change but `single_partition` and `convergent`, and returns whether
    /// it changed anything. A refused change changes nothing.
    pub(super) fn change_settings(
        &mut self,
        Definition { bucket, index, fields, .. }: &Definition,
    ) -> Result<bool, Fault> {
        let mut indexes = self.extension.indexes.clone();
        let id = BucketId::named(&bucket.name);
        let choice = self.field_choice(id).after(fields);
        let has_new_fields = choice != self.field_choice(id);
        let has_new_index = indexes.change(id, *index)? || has_new_fields;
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
        self.extension.fields.insert(id, (choice.searched, choice.embedded));
        self.extension.fields.retain(|_, lists| !lists.0.is_empty() || !lists.1.is_empty());
        self.extension.search_prefixes.insert(id, choice.prefixes);
        self.extension.search_prefixes.retain(|_, prefixes| !prefixes.is_empty());
        Ok(has_new_index || has_new_policy)
    }
}
