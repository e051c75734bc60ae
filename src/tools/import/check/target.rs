//! Compares the keys of the cluster with those that were read from a server.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use peerage_client::Call;
use peerage_core::limits::PAGE_KEYS_MAX;

use super::ExtraKeys;
use crate::tools::client::{Client, ReadLevel, retry};
use crate::tools::failure::Failure;
use crate::tools::import::sink::Sink;
use crate::tools::json_lines::Line;
use crate::tools::text::counted;

/// How often a count that is too low is repeated, because replicas may lag, and the pause before.
const RECOUNTS_MAX: u32 = 10;
const RECOUNT_PAUSE: Duration = Duration::from_millis(300);
/// The errors of a bucket in which the user has no keys.
const NO_KEYS: [&str; 2] = ["no_bucket", "not_permitted"];

/// The number of keys that the source has for each bucket.
pub(in crate::tools::import) type Counts = BTreeMap<String, u64>;

/// The cluster that is imported into.
pub(in crate::tools::import) struct Target {
    pub(in crate::tools::import) client: Client,
    pub(in crate::tools::import) level: ReadLevel,
}

impl Target {
    /// Shows the counts, and reports a bucket with fewer keys than were stored in it.
    pub(in crate::tools::import) fn reconcile(
        &mut self,
        counts: &Counts,
        sink: &mut Sink<'_, '_>,
    ) -> Result<(), Failure> {
        let failed = sink.failed();
        for (bucket, &in_source) in counts {
            let missing = |count: u64| {
                let alive = sink.ledger.count_alive(bucket, sink.progress.elapsed());
                alive.saturating_sub(count.saturating_add(failed))
            };
            let mut count = self.count(bucket)?;
            for _ in 0..RECOUNTS_MAX {
                if count.is_none_or(|count| missing(count) == 0) {
                    break;
                }
                self.client.pause(RECOUNT_PAUSE);
                count = self.count(bucket)?;
            }
            // In a cache, older keys can make up for the copied ones that it has evicted.
            let kept =
                if self.evicts(bucket) { Some(self.count_kept(bucket, sink)?) } else { count };
            let missing = kept.map_or(0, missing);
            sink.say(&format!(
                "{bucket}: {} in the source, {} read, {}",
                counted(in_source, "key"),
                sink.ledger.count(bucket),
                count.map_or(
                    String::from("and this token may not count those in Peerage"),
                    |it| format!("{it} in Peerage")
                )
            ));
            if missing > 0 {
                let keys = counted(missing, "stored key");
                sink.put(Err(format!(
                    "{keys} that the bucket {bucket} has evicted or deleted since"
                )));
            }
        }
        Ok(())
    }

    fn evicts(&mut self, bucket: &str) -> bool {
        let all =
            self.client.call(&Call::read("BUCKETS")).ok().and_then(|it| it.objects("buckets"));
        all.iter()
            .flatten()
            .any(|it| it.text("name").as_deref() == Some(bucket) && it.claim("evict"))
    }

    /// The number of copied keys that the bucket still has, without those that may expire soon.
    fn count_kept(&mut self, bucket: &str, sink: &Sink<'_, '_>) -> Result<u64, Failure> {
        let (mut kept, now) = (0, sink.progress.elapsed());
        self.for_each_key(bucket, |key| {
            kept += u64::from(sink.ledger.is_alive(bucket, &key, now));
        })?;
        Ok(kept)
    }

    /// Gives the sink a deletion for each key of these buckets that was not read from the source.
    pub(in crate::tools::import) fn delete_extra(
        &mut self,
        buckets: &BTreeSet<String>,
        sink: &mut Sink<'_, '_>,
    ) -> Result<(), Failure> {
        if sink.failed() > 0 {
            // The source may have keys that could not be listed.
            sink.warn("the copy is incomplete, so keys that the source lacks were not looked for");
            return Ok(());
        }
        let is_refused = sink.existing().policy.extra == ExtraKeys::Delete
            && buckets.iter().all(|bucket| sink.ledger.count(bucket) == 0);
        for bucket in buckets {
            let mut has_keys = false;
            self.for_each_key(bucket, |key| {
                has_keys = true;
                if !is_refused && !sink.ledger.has(bucket, &key) {
                    sink.put(Ok(Line::deletion(Some(bucket.clone()), key)));
                }
            })?;
            if is_refused && has_keys {
                return Err(Failure::Failed(String::from(
                    "the source has no keys, so it may be the wrong one or have lost its data, and \
                     --delete-extra deleted nothing. To empty Peerage, use FLUSHALL or FLUSHDB.",
                )));
            }
        }
        Ok(())
    }

    /// Visits the keys of a bucket that the user may see.
    pub(super) fn for_each_key(
        &mut self,
        bucket: &str,
        mut visit: impl FnMut(Vec<u8>),
    ) -> Result<(), Failure> {
        // The scan of an empty bucket would still read the keys of all others.
        let mut next = (self.count(bucket)? != Some(0)).then_some(0);
        while let Some(cursor) = next {
            let scan = Call::scan(cursor, PAGE_KEYS_MAX as u64).text("bucket", bucket);
            let answer = retry::call_unless(&mut self.client, &self.level.apply(scan), &NO_KEYS)?;
            let Some(answer) = answer else { break };
            let page = answer.page().map_err(Failure::unreadable)?;
            for record in page.records {
                visit(record.key);
            }
            next = page.next;
        }
        Ok(())
    }

    /// `None` if the user lacks the permission.
    fn count(&mut self, bucket: &str) -> Result<Option<u64>, Failure> {
        let call = Call::read("COUNT").text("bucket", bucket).json("upper_bound", "true");
        let answer = retry::call_or_code(&mut self.client, &self.level.apply(call), &NO_KEYS)
            .map_err(|why| Failure::Failed(format!("cannot count the copied keys: {why}")))?;
        Ok(match answer {
            Ok(answer) => Some(answer.number("count").unwrap_or(0)),
            Err("no_bucket") => Some(0),
            Err(_) => None,
        })
    }
}
