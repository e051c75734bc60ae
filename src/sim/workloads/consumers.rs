//! Consumers of the change feed, and their oracle: one that applies the feed ends equal to the
//! store.
//!
//! Each keeps a copy of a bucket. It changes nodes and limits at random, loses replies, and pauses
//! for long enough to fall out of a small journal. At the end its copy is compared with a scan of
//! all replicas.

use std::collections::BTreeMap;
use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use peerage_core::causality::Dot;
use peerage_core::hash::{BucketId, Key};
use peerage_core::shard::Record;
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;
use serde_json::{Value, json};

use crate::clients::family::ClientFamily;
use crate::clients::io::Io;
use crate::machines::clock::UNIX_MS_START;
use crate::machines::{Family, SimEvent, SimRng};
use crate::scenario::Place;
use crate::trace::reasons::MISJUDGED_EXPIRY;
use crate::world::World;

const INVARIANT: &str = "CF1 a consumer of the feed ends equal to the store";
const WELL_FORMED: &str = "CF2 the feed accepts its own cursors and keeps its limit";
/// The buckets that the last consumer may follow, if they exist.
const SPECIAL_BUCKETS: [&str; 2] = [super::convergent::BUCKET, super::cache::BUCKET];
/// Time limit for catching up. It is longer than an expired value waits for its purge.
const CATCH_UP_US: u64 = 90_000_000;
const POLL_US: u64 = 50_000;
const RETRY_US: u64 = 2_000_000;

#[derive(Debug)]
pub(crate) struct Consumers {
    pub(crate) connections: Range<usize>,
    each: Vec<Consumer>,
    /// The newest write of the log to each key, and when a replica first applied it.
    written: BTreeMap<Key, (Dot, u64)>,
    random: Xoshiro256PlusPlus,
}

#[derive(Debug, Default)]
struct Consumer {
    bucket: Option<&'static str>,
    cursor: Option<String>,
    /// The slot and the state of each key.
    copy: BTreeMap<String, (u64, Value)>,
    /// When it last got a value of each key.
    told_us: BTreeMap<String, u64>,
    via: Place,
    limit: usize,
    pauses_until_us: u64,
    /// When it sent the request that is under way.
    sent_us: Option<u64>,
    reply: Option<Value>,
}

impl Consumers {
    pub(crate) fn new(connections: Range<usize>, rng: &SimRng) -> Self {
        let each = connections.clone().map(|_| Consumer::default()).collect();
        Self { connections, each, written: BTreeMap::new(), random: rng.at(Family::Wire, 0, 0, 29) }
    }
}

impl ClientFamily for Consumers {
    fn connections(&self) -> Range<usize> {
        self.connections.clone()
    }

    /// Applies the reply of a consumer, unless it crashes before it has stored it.
    fn advance(&mut self, io: &mut Io<'_>, index: usize) {
        let consumer = &mut self.each[index];
        let Some(reply) = consumer.reply.take() else { return };
        consumer.sent_us = None;
        if !self.random.random_ratio(1, 20) {
            consumer.apply(io, &reply);
        }
    }

    /// Starts a request of every consumer that is neither waiting nor pausing.
    fn tick(&mut self, io: &mut Io<'_>) {
        for index in 0..self.each.len() {
            let (client, count) = (self.connections.start + index, self.each.len());
            let (consumer, random) = (&mut self.each[index], &mut self.random);
            if consumer.sent_us.is_some_and(|sent_us| io.keeps_waiting(client, sent_us)) {
                continue;
            }
            if consumer.sent_us.take().is_some() {
                io.hang_up(client);
            }
            // The first consumer never pauses.
            if index > 0 && random.random_ratio(1, 30) {
                let pause_us = random.random_range(0..3_000_000);
                consumer.pauses_until_us = consumer.pauses_until_us.max(io.env.now_us + pause_us);
            }
            if random.random_ratio(1, 4) {
                consumer.via = random.random_range(0..io.hosts.len());
            }
            if io.env.now_us < consumer.pauses_until_us || !io.connect(client, Some(consumer.via)) {
                continue;
            }
            let exists =
                |name: &&str| index + 1 == count && io.hosts[consumer.via].has_bucket(name);
            let special = SPECIAL_BUCKETS.into_iter().find(exists);
            consumer.bucket = consumer.bucket.or(special).or(Some("default"));
            let limit = [1, 3, 20, 1_000][random.random_range(0..4)];
            let request = consumer.request(limit, [0, 300, 2_500][random.random_range(0..3)]);
            consumer.send(io, client, &request);
        }
    }

    /// The replies that are under way are lost.
    fn end(&mut self, _io: &mut Io<'_>) {
        self.each.iter_mut().for_each(|it| (it.sent_us, it.reply) = (None, None));
    }

    /// Takes the bytes that a node writes to a connection, if that is a consumer's.
    fn receive(&mut self, io: &mut Io<'_>, client: usize, bytes: &[u8]) -> bool {
        if !self.connections.contains(&client) {
            return false;
        }
        let consumer = &mut self.each[client - self.connections.start];
        match serde_json::from_slice(bytes) {
            Ok(reply) => consumer.reply = consumer.sent_us.map(|_| reply),
            Err(error) => {
                io.truth.violate(WELL_FORMED, format!("{error}: {}", bytes.escape_ascii()));
            }
        }
        if io.env.elapsed_us() < io.env.options.duration_us {
            io.env.schedule(io.env.wire_us(client), SimEvent::Client { client });
        }
        true
    }

    fn observe(&mut self, record: &Record, now_us: u64) {
        for dot in record
            .object
            .dots()
            .filter(|dot| dot.actor.is_log() && !record.key.bucket.is_internal())
        {
            let newest = self.written.entry(record.key.clone()).or_default();
            if dot > newest.0 {
                *newest = (dot, now_us);
            }
        }
    }
}

impl Consumer {
    fn request(&mut self, limit: usize, wait_ms: u32) -> Value {
        self.limit = limit;
        json!({"cmd": "CHANGES", "bucket": self.bucket, "cursor": self.cursor, "snapshot": true,
            "limit": limit, "wait_ms": wait_ms, "encoding": "base64"})
    }

    fn send(&mut self, io: &mut Io<'_>, client: usize, request: &Value) {
        (self.sent_us, self.reply) = (Some(io.env.now_us), None);
        io.send(client, format!("{request}\n").into());
    }

    fn apply(&mut self, io: &mut Io<'_>, reply: &Value) {
        let events = reply["events"].as_array().map_or(&[][..], Vec::as_slice);
        if events.len() > self.limit || reply["code"] == "bad_cursor" {
            io.truth.violate(WELL_FORMED, format!("with the limit {}: {reply}", self.limit));
        }
        for mut event in events.iter().filter_map(Value::as_object).cloned() {
            let kind = event.remove("event").unwrap_or_default();
            let slot = event.remove("slot").and_then(|slot| slot.as_u64()).unwrap_or_default();
            let event = Value::from(event);
            if kind == "set" {
                self.told_us.insert(event["key"].to_string(), io.env.now_us);
                self.copy.insert(event["key"].to_string(), (slot, event));
            } else if kind == "delete" {
                self.copy.remove(&event["key"].to_string());
            } else {
                for range in event["slots"].as_array().into_iter().flatten() {
                    let slots = range[0].as_u64()..=range[1].as_u64();
                    self.copy.retain(|_, (slot, _)| !slots.contains(&Some(*slot)));
                }
            }
        }
        if let Some(cursor) = reply["cursor"].as_str() {
            self.cursor = Some(cursor.to_owned());
        }
    }
}

/// Lets every consumer catch up with the healed cluster, and compares its copy with the store.
pub(crate) fn check_at_rest(world: &mut World) {
    for index in 0..world.clients.family::<Consumers>().each.len() {
        world.env.books.check("CF1 CF2");
        let end_us = world.env.now_us + CATCH_UP_US;
        while let Err(text) = compare(world, index, end_us) {
            if world.env.now_us >= end_us {
                return world.truth.violate(INVARIANT, format!("consumer {index}: {text}"));
            }
            world.run_until(world.env.now_us + RETRY_US);
        }
    }
}

fn compare(world: &mut World, index: usize, end_us: u64) -> Result<(), String> {
    loop {
        let consumer = &mut world.clients.family_mut::<Consumers>().each[index];
        consumer.bucket = consumer.bucket.or(Some("default"));
        let request = consumer.request(1_000, 0);
        let reply = call(world, index, &request)?;
        world.with_family(|consumers: &mut Consumers, io| consumers.each[index].apply(io, &reply));
        if reply["caught_up"] == true {
            break;
        } else if world.env.now_us >= end_us {
            return Err(format!("it does not catch up: {reply}"));
        }
    }
    let now_us = world.env.now_us;
    let stored = scan(world, index)?;
    let copy = &world.clients.family::<Consumers>().each[index].copy;
    // A clock that was ahead has reported a value as expired that is visible again, or purged it.
    let (clocks, highest_ms) = (&world.truth.clocks, world.truth.history.highest_unix_ms);
    let expired_early = |state: &Value| {
        let siblings = state["siblings"].as_array().into_iter().flatten();
        siblings.chain([state]).find_map(|value| {
            let expiry_ms = value["expires_ms"].as_u64().filter(|&ms| ms <= highest_ms)?;
            let due_us = expiry_ms.saturating_sub(UNIX_MS_START).saturating_mul(1_000);
            clocks.reached_early(0, due_us).filter(|_| now_us <= due_us)
        })
    };
    for key in stored.keys().chain(copy.keys()) {
        let (held, stored) = (copy.get(key).map(|(_, state)| state), stored.get(key));
        let cause = stored.or(held).and_then(expired_early);
        if held != stored
            && !world.env.books.excuse(MISJUDGED_EXPIRY, &Key::plain(key.clone()), cause)
        {
            return Err(format!("it holds {} and the store {}", json!(held), json!(stored)));
        }
    }
    Ok(())
}

/// The keys of a consumer's bucket, from all replicas.
fn scan(world: &mut World, index: usize) -> Result<BTreeMap<String, Value>, String> {
    let bucket = world.clients.family::<Consumers>().each[index].bucket;
    let mut request = json!({"cmd": "SCAN", "bucket": bucket, "values": true, "siblings": true,
        "level": "all", "encoding": "base64"});
    let mut stored = BTreeMap::new();
    while request["cursor"] != "0" {
        let page = call(world, index, &request)?;
        let items = page["items"].as_array().into_iter().flatten();
        stored.extend(items.map(|item| (item["key"].to_string(), item.clone())));
        request["cursor"] = page["cursor"].clone();
    }
    // While its leader is away, the feed gives only the size of a paged collection. A consumer then
    // reads the members itself, so they must not have changed since.
    let Consumers { each, written, .. } = world.clients.family();
    let Consumer { copy, told_us, .. } = &each[index];
    for (key, (_, written_us)) in written {
        let name = json!(BASE64.encode(&key.bytes)).to_string();
        if let Some(((_, head), state)) = copy.get(&name).zip(stored.get_mut(&name))
            && bucket.map(BucketId::named) == Some(key.bucket)
            && is_head_of(head, state)
            && *written_us <= told_us[&name]
        {
            state.clone_from(head);
        }
    }
    Ok(stored)
}

/// Whether an event gives the type, expiry and size of a collection that a scan shows whole.
fn is_head_of(event: &Value, whole: &Value) -> bool {
    let text = whole["value"].as_str().map(|it| BASE64.decode(it));
    let members = text.and_then(|text| serde_json::from_slice::<Value>(&text.ok()?).ok());
    let members = members.unwrap_or_default();
    let members = if whole["type"] == "stream" { &members["entries"] } else { &members };
    let length = members.as_array().map(Vec::len).or(members.as_object().map(serde_json::Map::len));
    event["length"].as_u64().is_some_and(|it| Some(it) == length.map(|length| length as u64))
        && ["type", "expires_ms"].iter().all(|field| event[field] == whole[field])
}

/// Sends a request through any node, and returns its reply if it succeeds.
fn call(world: &mut World, index: usize, request: &Value) -> Result<Value, String> {
    let client = world.clients.family::<Consumers>().connections.start + index;
    let sent_us = world.env.now_us;
    world.with_family(|consumers: &mut Consumers, io| {
        let via = consumers.random.random_range(0..io.hosts.len());
        if io.connect(client, Some(via)) {
            consumers.each[index].send(io, client, request);
        }
    });
    loop {
        world.run_until(world.env.now_us + POLL_US);
        if let Some(reply) = world.clients.family_mut::<Consumers>().each[index].reply.take() {
            return if reply["ok"] == true { Ok(reply) } else { Err(reply.to_string()) };
        }
        if !world.with_clients(|_, io| io.keeps_waiting(client, sent_us)) {
            world.with_clients(|_, io| io.hang_up(client));
            return Err(format!("no reply to {}", request["cmd"]));
        }
    }
}
