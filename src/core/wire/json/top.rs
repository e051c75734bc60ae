//! The JSON replies to TOP and `KEY_SIZES`, from which `peerage top` makes its lists.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::{Bytes, BytesMut};
use serde_json::{Value, json};

use super::cluster::put;
use crate::api::collection::{self, Kind};
use crate::api::{Page, databases};
use crate::causality::Entry;
use crate::hash::BucketId;
use crate::ordering::CollectMap;
use crate::wire::Facts;
use crate::wire::diagnostics::span_ms;

/// They need the admin role.
pub(super) const COMMANDS: [&str; 2] = ["TOP", "KEY_SIZES"];

/// TOP: the keys and the connections in the samples of this node, with their estimated counts.
pub(super) fn put_activity(out: &mut BytesMut, facts: &Facts<'_>) {
    let (activity, now) = (&facts.gauges.activity, facts.now.mono);
    let mut uses: BTreeMap<(BucketId, Bytes), (u64, u64)> = BTreeMap::new();
    for (used, count) in activity.keys.estimates(now) {
        let (reads, writes) = uses.entry((used.bucket, used.key)).or_default();
        *(if used.is_write { writes } else { reads }) += count;
    }
    let names = bucket_names(facts);
    let keys = uses.into_iter().filter_map(|((bucket, key), (reads, writes))| {
        let fields = json!({ "bucket": names.get(&bucket)?, "reads": reads, "writes": writes });
        Some(with_key(fields, &key))
    });
    let clients = activity.clients.estimates(now).into_iter().map(|(sender, requests)| {
        json!({
            "addr": sender.addr.map(|addr| addr.to_string()),
            "name": String::from_utf8_lossy(&sender.name),
            "user": sender.user,
            "requests": requests,
        })
    });
    let reply = json!({
        "ok": true,
        "node": facts.view.name,
        "span_ms": span_ms(now),
        "keys": keys.collect::<Vec<_>>(),
        "clients": clients.collect::<Vec<_>>(),
    });
    put(out, &reply);
}

/// `KEY_SIZES`: a page of a scan, with the size of each key in place of its value.
pub(super) fn put_sizes(out: &mut BytesMut, page: &Page) {
    let keys = page.items.iter().filter_map(|(key, read)| {
        let siblings = &read.as_ref()?.siblings;
        let winner = siblings.first()?;
        let bytes = |entry: &Entry| collection::bytes(Kind::of(entry), &entry.payload);
        let fields = json!({
            "type": Kind::of(winner).name(),
            "bytes": key.bytes.len() + siblings.iter().map(bytes).sum::<usize>(),
            "length": collection::length(winner),
        });
        Some(with_key(fields, &key.bytes))
    });
    let cursor = page.next.cursor().to_string();
    put(out, &json!({ "ok": true, "keys": keys.collect::<Vec<_>>(), "cursor": cursor }));
}

/// Adds a key to an object: as text if it is UTF-8, and otherwise in base64.
fn with_key(mut object: Value, key: &[u8]) -> Value {
    if let Some(fields) = object.as_object_mut() {
        if let Ok(text) = str::from_utf8(key) {
            fields.insert("key".into(), text.into());
        } else {
            fields.insert("key".into(), STANDARD.encode(key).into());
            fields.insert("encoding".into(), "base64".into());
        }
    }
    object
}

pub(in crate::wire) fn bucket_names(facts: &Facts<'_>) -> BTreeMap<BucketId, String> {
    let numbered = databases().iter().enumerate().map(|(number, id)| (*id, format!("db{number}")));
    let named = facts.view.layout.iter().flat_map(|layout| layout.buckets.by_name().into_keys());
    // Database 0 is among the named buckets, so it ends up as `default`.
    numbered.chain(named.map(|name| (BucketId::named(&name), name))).collect_map()
}
