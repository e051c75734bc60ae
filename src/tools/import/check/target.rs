//! Reads the cluster after an import from a server, and compares the numbers of keys.

use std::collections::BTreeMap;
use std::time::Duration;

use peerage_client::Call;
use peerage_core::api::{Level, Subcode};
use peerage_core::limits::PAGE_KEYS_MAX;

use crate::tools::client::{Client, ReadLevel, retry};
use crate::tools::failure::Failure;
use crate::tools::import::sink::Sink;
use crate::tools::text::counted;

/// How often a count that is too low is repeated, because replicas may lag, and the pause before.
const RECOUNTS_MAX: u32 = 10;
const RECOUNT_PAUSE: Duration = Duration::from_millis(300);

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
        let (mut next, mut kept, now) = (Some(0), 0, sink.progress.elapsed());
        while let Some(cursor) = next {
            let scan = Call::scan(cursor, PAGE_KEYS_MAX as u64).text("bucket", bucket);
            let answer =
                retry::call_unless(&mut self.client, &self.level.apply(scan), &["no_bucket"])?;
            let Some(answer) = answer else { break };
            let page = answer.page().map_err(Failure::unreadable)?;
            let keys = page.records.iter().map(|record| &record.key);
            kept += keys.filter(|key| sink.ledger.is_alive(bucket, key, now)).count() as u64;
            next = page.next;
        }
        Ok(kept)
    }

    /// `None` if the user lacks the permission.
    fn count(&mut self, bucket: &str) -> Result<Option<u64>, Failure> {
        let call = Call::read("COUNT").text("bucket", bucket).json("upper_bound", "true");
        let answer = match self.client.call(&self.level.apply(call.clone())) {
            Ok(answer) => Some(answer),
            Err(Failure::Failed(why)) if Subcode::OutOfScope.is_in(&why) => return Ok(None),
            // An import at a low level needs no majority.
            Err(_) => retry::call_unless(&mut self.client, &call.level(Level::One), &["no_bucket"])
                .map_err(|why| Failure::Failed(format!("cannot count the copied keys: {why}")))?,
        };
        Ok(Some(answer.and_then(|it| it.number("count")).unwrap_or(0)))
    }
}
