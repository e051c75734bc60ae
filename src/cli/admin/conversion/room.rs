//! Estimates what the copies of a conversion need, and refuses it if some node lacks that.

use std::collections::BTreeMap;

use bytes::Bytes;
use indicatif::HumanBytes;
use peerage_client::{Answer, Call};
use peerage_core::api::PlacedBucket;
use peerage_core::hash::{BucketId, SLOTS};
use serde_json::Value;

use crate::cli::client::{Client, ClientFlags};
use crate::cli::failure::Failure;
use crate::tools::client::retry;

/// What a record takes in memory, with a TTL, and on the disk besides its key and value.
const RECORD_MEMORY_BYTES: u64 = 60;
const RECORD_DISK_BYTES: u64 = 80;
/// About the bytes in each record of a large collection.
const PAGE_BYTES: u64 = 1_500;

/// What a bucket holds.
#[derive(Debug, Default)]
pub(super) struct Size {
    pub(super) keys: u64,
    pub(super) bytes: u64,
    records: u64,
}

impl Size {
    pub(super) fn of(client: &mut Client, bucket: &str) -> Result<Self, Failure> {
        #[derive(serde::Deserialize)]
        struct KeySize<'a> {
            r#type: &'a str,
            bytes: u64,
        }
        let mut size = Self::default();
        let count = Call::read("COUNT").text("bucket", bucket).json("upper_bound", "true");
        let mut next = (client.call(&count)?.number("count") != Some(0)).then_some(0);
        while let Some(cursor) = next {
            let call = Call::read("KEY_SIZES").text("bucket", bucket).text("level", "one");
            let page = retry::call(client, &call.text("cursor", &cursor.to_string()))?;
            let keys: Vec<KeySize<'_>> =
                serde_json::from_str(page.raw("keys").map_or("", |it| it.get()))
                    .map_err(|error| Failure::unreadable(error.to_string()))?;
            for key in keys {
                size.keys += 1;
                size.bytes += key.bytes;
                size.records += 1 + if key.r#type == "string" { 0 } else { key.bytes / PAGE_BYTES };
            }
            next = page.number("cursor").filter(|&it| it != 0);
        }
        Ok(size)
    }
}

/// The nodes that get the keys of a bucket, each with its share of the slots.
pub(super) fn targets(
    client: &mut Client,
    bucket: &str,
    to_single: bool,
) -> Result<BTreeMap<String, u64>, Failure> {
    let slot = PlacedBucket::new(BucketId::named(bucket), true).key(Bytes::new()).token.slot();
    let (ring, mut shares) = (json(&client.call(&Call::read("RING"))?), BTreeMap::new());
    for arc in ring["arcs"].as_array().into_iter().flatten() {
        let [first, last] = [0, 1].map(|end| arc["slots"][end].as_u64().unwrap_or(0));
        if to_single && !(first..=last).contains(&slot.into()) {
            continue;
        }
        for name in arc["owners"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            *shares.entry(name.to_owned()).or_default() +=
                if to_single { SLOTS.into() } else { last + 1 - first };
        }
    }
    Ok(shares)
}

/// Fails unless every node is up, and has room for its part of the copies.
pub(super) fn check(
    client: &mut Client,
    flags: &ClientFlags,
    moves: &[super::Move],
    to_single: bool,
) -> Result<(), Failure> {
    let refuse = |text: String| Err(Failure::Failed(format!("{text}; nothing was changed")));
    for member in client.call(&Call::read("STATUS"))?.objects("members").unwrap_or_default() {
        let name = member.text("name").unwrap_or_default();
        if !member.claim("reachable") {
            return refuse(format!("a conversion needs every node, and {name} cannot be reached"));
        }
        let conditions = json(&member)["conditions"].clone();
        if conditions.as_array().into_iter().flatten().any(|it| it == "disk_stalled") {
            return refuse(format!("a conversion needs every node, and the disk of {name} hangs"));
        }
        let own = ClientFlags {
            addr: Vec::from_iter(member.text("client_addr")),
            ..flags.outside_buckets()
        };
        let info = own.client().and_then(|mut it| it.call(&Call::read("INFO"))).ok();
        let Some(info) = info.filter(|it| it.text("id") == member.text("id")) else {
            eprintln!("peerage: warning: {name} could not be asked whether it has room");
            continue;
        };
        let (mut records, mut bytes) = (0, 0);
        for it in moves {
            let share = |all: u64| {
                all.saturating_mul(it.targets.get(&name).copied().unwrap_or(0)) / u64::from(SLOTS)
            };
            records += share(it.size.records);
            bytes += share(it.size.bytes);
        }
        if let Some(lack) = lack(&json(&info), records, bytes, to_single) {
            return refuse(format!("the keys do not fit: {name} {lack}"));
        }
    }
    Ok(())
}

/// What the node with this INFO lacks for further records, if anything.
fn lack(info: &Value, records: u64, bytes: u64, is_one_shard: bool) -> Option<String> {
    // Clients may take a quarter of the budget, and each shard has an equal part of the rest.
    let stores = info["memory"]["budget_bytes"].as_u64()? / 4 * 3;
    let shards = if is_one_shard { info["shards"].as_u64()?.max(1) } else { 1 };
    let free_percent = 100_u64.saturating_sub(info["memory"]["fill_percent"].as_u64()?);
    let needs = [
        ("memory", records * RECORD_MEMORY_BYTES, stores / shards / 100 * free_percent),
        // The log has each copy twice until it is compacted.
        (
            "disk space",
            2 * (bytes + records * RECORD_DISK_BYTES),
            info["disk_free_bytes"].as_u64().unwrap_or(u64::MAX),
        ),
    ];
    let (what, needed, free) = needs.into_iter().find(|(_, needed, free)| needed > free)?;
    Some(format!("needs {} of {what} for them, and has {}", HumanBytes(needed), HumanBytes(free)))
}

fn json(answer: &Answer) -> Value {
    serde_json::from_str(&answer.to_json()).unwrap_or_default()
}
