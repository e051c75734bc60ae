//! Clients that choose nothing, and expect search and the change feed to be as right as GET.
//!
//! FR1: a search, and a consumer's copy once it has caught up, reflect every write that was
//! acknowledged before the request began. Nothing excuses a violation.
//!
//! Each client writes its own keys one at a time, so their writes are in a known order. A write of
//! unknown outcome may take effect at any later time, or never. Right after a write the client
//! searches or follows the feed, through any node.

use std::collections::BTreeMap;
use std::ops::Range;

use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;
use serde_json::{Value, json};

use super::buckets::create_bucket_with;
use crate::clients::family::ClientFamily;
use crate::clients::io::Io;
use crate::clients::pace;
use crate::machines::{Env, SimEvent};
use crate::scenario::keyspace::ORDINARY;
use crate::world::World;

const INVARIANT: &str = "FR1 a search or a feed reflects every acknowledged write";
const BUCKET: &str = "notes";
const KEYS: usize = 3;

#[derive(Debug)]
pub(crate) struct Followers {
    connections: Range<usize>,
    each: Vec<Follower>,
    /// The writes of each key, in the order in which they were sent.
    writes: BTreeMap<String, Vec<Write>>,
    serial: u64,
    random: Xoshiro256PlusPlus,
}

#[derive(Debug, Default)]
struct Follower {
    /// The request that is under way, and when it was sent.
    sent: Option<(Request, u64)>,
    reply: Option<Value>,
    cursor: Option<String>,
    /// The slot and the value of each key, by the feed.
    copy: BTreeMap<String, (u64, String)>,
}

#[derive(Debug)]
enum Request {
    Write(Vec<String>),
    Search,
    Changes,
}

#[derive(Debug)]
struct Write {
    /// `None` = a delete.
    value: Option<String>,
    acknowledged_us: Option<u64>,
}

impl Followers {
    pub(crate) fn new(connections: Range<usize>, env: &Env) -> Self {
        let each = connections.clone().map(|_| Follower::default()).collect();
        let random = env.rng.stream("followers");
        Self { connections, each, writes: BTreeMap::new(), serial: 0, random }
    }

    /// A plain write, one through the log, a delete, or a transaction.
    fn write(&mut self, index: usize) -> (Request, Value) {
        self.serial += 1;
        let mut keys: Vec<String> =
            (0..KEYS).map(|number| format!("{ORDINARY}:note{index}.{number}")).collect();
        keys.rotate_left(self.random.random_range(0..KEYS));
        let (kind, mut value) = (self.random.random_range(0..6), Some(format!("w{}", self.serial)));
        keys.truncate(if kind == 0 { KEYS } else { 1 });
        let line = match kind {
            0 => {
                let items: Vec<Value> = keys.iter().map(|key| json!([key, value])).collect();
                json!({"cmd": "BULK_SET", "items": items})
            }
            1 => {
                value = None;
                json!({"cmd": "DELETE", "key": keys[0]})
            }
            2 | 3 => json!({"cmd": "SET", "key": keys[0], "value": value, "previous": true}),
            _ => json!({"cmd": "SET", "key": keys[0], "value": value}),
        };
        for key in &keys {
            let write = Write { value: value.clone(), acknowledged_us: None };
            self.writes.entry(key.clone()).or_default().push(write);
        }
        (Request::Write(keys), line)
    }

    fn read(&mut self, index: usize) -> (Request, Value) {
        if self.random.random() {
            return (Request::Search, json!({"cmd": "SEARCH_PREFIX", "prefix": "w", "limit": 100}));
        }
        let (cursor, wait_ms) =
            (&self.each[index].cursor, [0, 0, 200][self.random.random_range(0..3)]);
        let line =
            json!({"cmd": "CHANGES", "cursor": cursor, "snapshot": true, "wait_ms": wait_ms});
        (Request::Changes, line)
    }

    fn send(&mut self, io: &mut Io<'_>, index: usize, writes: bool) {
        let client = self.connections.start + index;
        if io.connect(client, Some(self.random.random_range(0..io.hosts.len()))) {
            let (request, mut line) = if writes { self.write(index) } else { self.read(index) };
            line["bucket"] = BUCKET.into();
            (self.each[index].sent, self.each[index].reply) =
                (Some((request, io.env.now_us)), None);
            io.send(client, format!("{line}\n").into());
        }
    }

    /// Checks what a request that was sent at `sent_us` shows of every key.
    fn check(&self, io: &mut Io<'_>, what: &str, sent_us: u64, shown: &BTreeMap<&str, &str>) {
        io.env.books.check("FR1");
        for (key, writes) in &self.writes {
            let last =
                writes.iter().rposition(|it| it.acknowledged_us.is_some_and(|at| at <= sent_us));
            let value = shown.get(key.as_str()).copied();
            let may_show = |(index, write): (usize, &Write)| {
                write.value.as_deref() == value
                    && (Some(index) >= last || write.acknowledged_us.is_none())
            };
            let is_untouched = last.is_none() && value.is_none();
            if !is_untouched && !writes.iter().enumerate().any(may_show) {
                let last = last.map(|index| &writes[index]);
                let text =
                    format!("{what} of {sent_us} us shows {key} as {value:?} after {last:?}");
                io.truth.violate(INVARIANT, text);
            }
        }
    }
}

impl ClientFamily for Followers {
    fn connections(&self) -> Range<usize> {
        self.connections.clone()
    }

    fn advance(&mut self, io: &mut Io<'_>, index: usize) {
        let follower = &mut self.each[index];
        let Some(reply) = follower.reply.take() else { return };
        let Some((request, sent_us)) = follower.sent.take() else { return };
        let is_ok = reply["ok"] == true;
        match request {
            Request::Write(keys) => {
                for writes in self.writes.iter_mut().filter(|it| keys.contains(it.0)).map(|it| it.1)
                {
                    if let Some(write) = writes.last_mut().filter(|_| is_ok) {
                        write.acknowledged_us = Some(io.env.now_us);
                    } else if reply["outcome"] == "refused" {
                        writes.pop();
                    }
                }
                self.send(io, index, false);
            }
            Request::Search if is_ok => {
                let hits = reply["hits"].as_array().into_iter().flatten();
                let shown = hits.filter_map(|hit| hit["key"].as_str().zip(hit["value"].as_str()));
                self.check(io, "a search", sent_us, &shown.collect());
            }
            Request::Changes if is_ok => {
                follower.apply(&reply);
                let copy = self.each[index].copy.iter();
                let shown = copy.map(|(key, (_, value))| (key.as_str(), value.as_str()));
                if reply["caught_up"] == true {
                    self.check(io, "the feed", sent_us, &shown.collect());
                }
            }
            Request::Search | Request::Changes => {}
        }
    }

    fn tick(&mut self, io: &mut Io<'_>) {
        for (index, client) in self.connections.clone().enumerate() {
            let sent = &mut self.each[index].sent;
            if sent.take_if(|(_, sent_us)| !io.keeps_waiting(client, *sent_us)).is_some() {
                io.hang_up(client);
            }
            if sent.is_none() && !pace::is_resting(io.env) && self.random.random() {
                let writes = self.random.random_ratio(3, 4);
                self.send(io, index, writes);
            }
        }
    }

    fn end(&mut self, _io: &mut Io<'_>) {
        self.each.iter_mut().for_each(|follower| follower.sent = None);
    }

    fn receive(&mut self, io: &mut Io<'_>, client: usize, bytes: &[u8]) -> bool {
        let index = client.checked_sub(self.connections.start);
        let follower = index.and_then(|index| self.each.get_mut(index));
        let Some(follower) = follower.filter(|it| it.sent.is_some()) else { return false };
        follower.reply = Some(serde_json::from_slice(bytes).expect("a node writes whole replies"));
        io.env.schedule(io.env.wire_us(client), SimEvent::Client { client });
        true
    }
}

impl Follower {
    fn apply(&mut self, reply: &Value) {
        for event in reply["events"].as_array().into_iter().flatten() {
            let key = event["key"].as_str().unwrap_or_default().to_owned();
            match event["slot"].as_u64().zip(event["value"].as_str()) {
                Some((slot, value)) => self.copy.insert(key, (slot, value.to_owned())),
                None => self.copy.remove(&key),
            };
            for range in event["slots"].as_array().into_iter().flatten() {
                let slots = range[0].as_u64()..=range[1].as_u64();
                self.copy.retain(|_, (slot, _)| !slots.contains(&Some(*slot)));
            }
        }
        self.cursor = reply["cursor"].as_str().map(str::to_owned);
    }
}

/// Creates the searchable bucket, if the scenario has followers.
pub(crate) fn create_bucket(world: &mut World) {
    if let Some(client) = world.clients.family::<Followers>().connections().next() {
        create_bucket_with(world, client, (BUCKET, r#""search":"text""#));
    }
}
