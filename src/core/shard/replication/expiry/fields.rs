//! Has the log remove the expired fields of hashes that no client touches.
//!
//! Every replica has such a hash in its purge schedule. The first reachable one has the log read
//! the key, which removes its due fields (`api/collection/hash.rs`). Every replica asks again while
//! it still has them, so the fields go even if the first one fails.

use crate::api::collection::hash::{Summary, next_field_expiry_ms};
use crate::causality::Object;
use crate::hash::Key;
use crate::shard::calls::{Context, Event, Next, Operation, log_requests};
use crate::shard::replica::partition::expiry::field_check_ms;
use crate::time::Mono;

/// The pause before a replica asks about fields that it still has, in milliseconds.
const RETRY_MS: u64 = 1_000;
/// The keys that a shard asks about at a time, so that a mass expiry leaves the logs to clients.
const ASKED_MAX: usize = 256;

/// A read through the log that has no answer yet. It exists to be counted.
#[derive(Debug)]
struct FieldExpiry {
    until: Mono,
}

/// Asks about a key whose fields are due, and schedules its next examination.
pub(super) fn examine(cx: &mut Context<'_>, key: &Key, object: &Object) {
    if key.bucket.is_internal() || object.entries.iter().all(|it| Summary::of(it).is_none()) {
        return;
    }
    let unix_ms = cx.now.unix_ms;
    // If the hash has gone with its last field, the log deletes it and announces that.
    let shown = object.live_winner(unix_ms).or_else(|| object.winner());
    let Some(due_ms) = shown.and_then(next_field_expiry_ms).map(field_check_ms) else { return };
    let own_ms = if cx.view.is_first_replica(key.token) { due_ms } else { due_ms + RETRY_MS };
    if own_ms > unix_ms {
        return cx.partitions.expiring.schedule_expiry(key.token, own_ms);
    }
    cx.partitions.expiring.schedule_expiry(key.token, unix_ms + RETRY_MS);
    if cx.operations.iter::<FieldExpiry>().count() < ASKED_MAX {
        let id = cx.operations.open();
        let is_sent = log_requests::read_in_log(cx, cx.origin_of(id, 0), key.clone()).is_ok();
        cx.wait(
            id,
            is_sent.then(|| Box::new(FieldExpiry { until: cx.now.mono.plus_ms(RETRY_MS) })),
        );
    }
}

impl Operation for FieldExpiry {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.until
    }

    fn step(self: Box<Self>, _: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        matches!(event, Event::ViewChange | Event::RingChange).then_some(self)
    }
}
