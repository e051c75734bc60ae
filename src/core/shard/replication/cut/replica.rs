//! What every shard does for a cut: it reports, keeps a snapshot, and pauses its writes.

use super::expired::Expired;
use crate::causality::{Dot, Object};
use crate::hash::{Key, Token};
use crate::limits::PAGE_BYTES_MAX;
use crate::planted::{Bug, planted};
use crate::shard::calls::Context;
use crate::shard::protocol::cut::{Collect, Contents, CutNotice, ExpiryState, bucket_bit};
use crate::shard::protocol::survey::Body;
use crate::shard::protocol::{CallId, Nack, Seq};
use crate::shard::replica::key_snapshots::KeySnapshot;
use crate::shard::replica::{Keys, Partition};
use crate::shard::replication::serve::survey::live_keys;
use crate::shard::replication::{AntiEntropy, holds};

/// Accounted size of a listed key besides its name.
const KEY_OVERHEAD_BYTES: usize = 64;

/// Does what a collect asks for besides the reports. Returns `None` if it must get no answer,
/// because that would not describe the snapshot.
pub(crate) fn prepare(
    cx: &mut Context<'_>,
    anti_entropy: &mut AntiEntropy,
    asked: &Collect,
) -> Option<Expired> {
    for &partition in &asked.stuck {
        holds::postpones(cx, partition, Keys::All);
        anti_entropy.catch_up(cx, partition);
    }
    let expired = Expired::find(cx, asked);
    let (now, unix_ms) = (cx.now.mono, expired.hidden_upto_ms.unwrap_or(0));
    let Some(id) = asked.snapshot else { return Some(expired) };
    let snapshot = KeySnapshot::new(id, asked.buckets.clone(), unix_ms, cx.view.ring_epoch(), now);
    cx.cuts.plan_cleanup(now);
    cx.partitions.key_snapshots.bytes_max = cx.memory.snapshot_bytes();
    cx.partitions.key_snapshots.open(asked.cut, snapshot).then_some(expired)
}

pub(crate) fn contents(
    cx: &Context<'_>,
    owned: &Partition,
    tokens: (Token, Token),
    asked: &Collect,
    expired: &Expired,
) -> Contents {
    let (mut version, mut stored) = (cx.cuts.first_version, 0);
    let mut keys = 0;
    for (index, &bucket) in asked.buckets.iter().enumerate() {
        version = version.wrapping_add(owned.writes_to(bucket));
        if cx.table.count(owned.id(), bucket) > 0 {
            keys += live_keys(cx, owned.id(), bucket);
            stored |= bucket_bit(index);
        }
    }
    let keys = u64::saturating_add_signed(keys, expired.correction(owned.id()));
    let is_damaged = cx.table.has_lost_records(tokens);
    let clock = (stored != 0 || is_damaged).then(|| owned.clock().digest());
    let expiry = if stored == 0 { ExpiryState::Settled } else { expired.state(owned.id()) };
    let is_exact =
        expired.hidden_upto_ms.is_none() && expiry == ExpiryState::Settled && !is_damaged;
    let is_flushing = asked.buckets.iter().any(|&bucket| owned.locks.has_flush(bucket));
    Contents { version, clock, keys, is_exact, stored, is_damaged, is_flushing, expiry }
}

/// Whether a client may have seen a write to the buckets that this replica has yet to apply.
pub(crate) fn is_in_doubt(owned: &Partition, asked: &Collect) -> bool {
    let is_locked = |&bucket| match asked.own {
        // A guard or a tentative write only delays what is stored, and nothing new is.
        Some(own) => owned.locks.has_intent_besides(Keys::Of(bucket), own),
        None => holds::delays_read(owned, Keys::Of(bucket)),
    };
    owned.doubt.concerns_buckets(owned, &asked.buckets) || asked.buckets.iter().any(is_locked)
}

/// The first shard of a node gets a notice without a `shard`, and passes it on.
pub(crate) fn on_notice(cx: &mut Context<'_>, cut: CallId, shard: Option<u16>, notice: CutNotice) {
    for other in (1..cx.partitions.shards()).filter(|_| shard.is_none()) {
        let body = Body::Notice { shard: Some(other), notice: notice.clone() };
        cx.send_local(Seq(0), body.into_message(cut));
    }
    if matches!(notice, CutNotice::Resume | CutNotice::Close) {
        cx.cuts.drain.end(cut, cx.now.mono);
    }
    match notice {
        CutNotice::Drain => cx.cuts.drain.begin(cut, cx.now.mono),
        CutNotice::Pause { buckets, ms } => cx.cuts.pause.begin(cut, buckets, ms, cx.now.mono),
        CutNotice::Extend { ms } => cx.cuts.pause.extend(cut, ms, cx.now.mono),
        CutNotice::Resume => resume(cx, Some(cut)),
        CutNotice::Close => {
            resume(cx, Some(cut));
            cx.partitions.key_snapshots.close(cut);
        }
    }
}

/// Ends a pause and closes the snapshots whose coordinators have gone silent.
pub(crate) fn on_timer(cx: &mut Context<'_>) {
    let now = cx.now.mono;
    if cx.cuts.pause.end().is_some_and(|end| end <= now) {
        resume(cx, None);
    }
    cx.available.retries.extend(cx.cuts.pause.take_urgent(now));
    if cx.cuts.next_cleanup.take_if(|due| *due <= now).is_some() {
        cx.partitions.key_snapshots.close_idle(now);
        if cx.cuts.drop_idle_listings(now) || !cx.partitions.key_snapshots.is_empty() {
            cx.cuts.plan_cleanup(now);
        }
    }
}

fn resume(cx: &mut Context<'_>, cut: Option<CallId>) {
    cx.available.retries.extend(cx.cuts.pause.resume(cut, cx.now.mono));
}

/// Turns the current `items` from the token `first` to before `next`, or else up to `last`, into
/// the keys of a snapshot. Returns the token after the page, which may now end earlier.
pub(crate) fn restore_page(
    snapshot: &KeySnapshot,
    items: &mut Vec<(Key, Object)>,
    (first, last): (Token, Token),
    mut next: Option<Token>,
    is_wanted: impl Fn(&Key) -> bool,
) -> Result<Option<Token>, Nack> {
    if planted(Bug::ListingIgnoresSnapshot) {
        return Ok(next);
    }
    items.retain(|(key, object)| snapshot.has_unchanged(key, object));
    let (mut bytes, mut newest) = (0, first);
    for (key, existed) in snapshot.changed_from(first) {
        if key.token > last || next.is_some_and(|next| key.token >= next) {
            break;
        }
        if bytes >= PAGE_BYTES_MAX && key.token != newest {
            items.retain(|(other, _)| other.token < key.token);
            next = Some(key.token);
            break;
        }
        if is_wanted(key) && existed.ok_or(Nack::CorruptRecord)? {
            items.push((key.clone(), Object::default()));
            bytes += KEY_OVERHEAD_BYTES + key.bytes.len();
            newest = key.token;
        }
    }
    // The coordinator must not judge their expiry again, at a later time.
    for (_, object) in items {
        *object = Object::of_event(Dot::default());
    }
    Ok(next)
}
