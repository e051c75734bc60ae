//! A newline-JSON client that copies a group of keys from a snapshot, while transactions
//! change them together.
//!
//! - M9: a copy shows a state that the group had while its snapshot was being opened, and a healed
//!   cluster serves one.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use rand::RngExt as _;
use serde_json::{Value, json};

use super::link::Link;
use super::oracle::{Collection, Snapshot};
use super::{FINAL_READ_US, Transactions, uploads, workload};
use crate::clients::family::ClientFamily;
use crate::clients::io::Io;
use crate::machines::Family;
use crate::world::{POLL_US, World};

const ONE_INSTANT: &str = "M9 a snapshot shows one instant";

pub(crate) const CONNECTIONS: usize = 1;
const GROUP: Collection = Collection::Group(0);
/// The longest pause before a snapshot is opened, and before it is read.
const PAUSE_US: u64 = 1_500_000;

#[derive(Debug, Default)]
pub(crate) struct Backups {
    link: Option<Link>,
    resume_us: u64,
    backup: Backup,
    complete: Vec<Snapshot>,
}

/// The copy in progress.
#[derive(Debug, Default)]
struct Backup {
    step: Step,
    id: Value,
    cursor: Option<Value>,
    /// When the snapshot was asked for, and when it was open.
    time_us: (u64, u64),
    /// The members or the number under each key; `None` for a collection that is yet to be read.
    values: BTreeMap<String, Option<Vec<u64>>>,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Step {
    #[default]
    Open,
    Scan,
    Changes,
    Parts(String),
    Close,
}

impl Backups {
    pub(crate) fn new(mut connections: Range<usize>) -> Self {
        Self { link: connections.next().map(Link::new), ..Self::default() }
    }

    fn on_reply(&mut self, io: &mut Io<'_>, reply: &Value) {
        let mut random = io.env.rng_now(Family::Wire, self.connections().start, 4);
        let backup = &mut self.backup;
        if matches!(backup.step, Step::Open | Step::Close) {
            self.resume_us = io.env.now_us + random.random_range(0..PAUSE_US);
        }
        if backup.step == Step::Close || reply["code"] == "bad_cursor" {
            *backup = Backup::default();
        } else if reply["ok"] == true || reply["code"] == "not_found" {
            backup.take(reply, io.env.now_us);
            if backup.step == Step::Close {
                self.complete.push(backup.judge(io));
            }
        }
    }
}

impl Backup {
    /// The next request, and its key.
    fn request(&mut self, now_us: u64) -> (String, Value) {
        let [mut key, ..] = workload::keys(GROUP);
        let mut request = match &self.step {
            Step::Open => {
                self.time_us.0 = now_us;
                json!({"cmd": "SNAPSHOT_PARTITION"})
            }
            Step::Scan => json!({
                "cmd": "SCAN", "prefix": "log:{group", "level": "quorum", "limit": 1_000,
                "values": true, "siblings": true, "summarize": true,
            }),
            Step::Changes => json!({"cmd": "SNAPSHOT_CHANGES", "snapshot": self.id}),
            Step::Parts(large) => {
                key.clone_from(large);
                json!({"cmd": "SNAPSHOT_PART", "snapshot": self.id})
            }
            Step::Close => json!({"cmd": "SNAPSHOT_CLOSE", "snapshot": self.id}),
        };
        if let Some(cursor) = &self.cursor {
            request["cursor"] = cursor.clone();
        }
        (key, request)
    }

    /// Takes a reply in, and goes on to the next step after its last page.
    fn take(&mut self, reply: &Value, now_us: u64) {
        let list = |field: &str| reply[field].as_array().into_iter().flatten();
        for key in workload::keys(GROUP) {
            if list("absent").any(|it| *it == key) {
                self.values.remove(&key);
            } else if let Some(item) = list("items").find(|it| it["key"] == key) {
                self.values.insert(key, item["bytes"].is_null().then(|| numbers(item)));
            }
        }
        if let Step::Parts(key) = &self.step {
            self.values
                .entry(key.clone())
                .or_default()
                .get_or_insert_default()
                .extend(numbers(reply));
        }
        self.cursor = reply.get("cursor").filter(|it| **it != 0 && **it != "0").cloned();
        let large = self.values.iter().find(|(_, value)| value.is_none());
        self.step = match self.step {
            _ if self.cursor.is_some() => return,
            Step::Open => {
                (self.id, self.time_us.1) = (reply["snapshot"].clone(), now_us);
                Step::Scan
            }
            Step::Scan => Step::Changes,
            Step::Changes | Step::Parts(_) | Step::Close => {
                large.map_or(Step::Close, |(key, _)| Step::Parts(key.clone()))
            }
        };
    }

    /// Checks that its keys agree. Its members are checked at the end, with those of other reads.
    fn judge(&mut self, io: &mut Io<'_>) -> Snapshot {
        let [fields, members, count] = workload::keys(GROUP).map(|key| {
            let mut numbers = self.values.remove(&key).flatten().unwrap_or_default();
            numbers.sort_unstable();
            numbers
        });
        if fields != members || count.iter().sum::<u64>() != members.len() as u64 {
            let text =
                format!("one of {:?} us has {fields:?}, {members:?} and {count:?}", self.time_us);
            io.truth.violate(ONE_INSTANT, text);
        }
        Snapshot { collection: GROUP, time_us: self.time_us, members: BTreeSet::from_iter(members) }
    }
}

impl ClientFamily for Backups {
    fn connections(&self) -> Range<usize> {
        self.link.as_ref().map_or(0..0, |it| it.client..it.client + CONNECTIONS)
    }

    fn tick(&mut self, io: &mut Io<'_>) {
        if let Some(reply) = self.link.as_mut().and_then(|link| link.poll(io)) {
            self.on_reply(io, &reply);
        }
        if let Some(link) = self.link.as_mut().filter(|it| it.sent_us.is_none())
            && io.env.now_us >= self.resume_us
        {
            let (key, request) = self.backup.request(io.env.now_us);
            link.send(io, &key, request);
        }
    }

    fn receive(&mut self, _io: &mut Io<'_>, client: usize, bytes: &[u8]) -> bool {
        let link = self.link.as_mut().filter(|it| it.client == client);
        link.map(|link| link.received.extend(bytes)).is_some()
    }
}

/// The members of a collection, or the value of a counter.
fn numbers(item: &Value) -> Vec<u64> {
    let counter = item["value"].as_str().and_then(|it| it.parse().ok());
    let members = uploads::shown(item).into_iter().map(|[_, name, _]| name.parse().unwrap_or(0));
    members.chain(counter).collect()
}

/// Waits for a new copy from the healed cluster, and checks the members of all copies.
pub(super) fn check(world: &mut World) {
    let backups = world.clients.family_mut::<Backups>();
    let mut complete = std::mem::replace(backups, Backups::new(backups.connections())).complete;
    let (client, end_us) = (backups.connections().start, world.env.now_us + FINAL_READ_US);
    world.with_clients(|_, io| io.hang_up(client));
    while world.clients.family::<Backups>().complete.is_empty() {
        if world.env.now_us >= end_us {
            let text = format!(
                "stuck at {:?}: {}",
                world.clients.family::<Backups>().backup,
                world.hosts.states()
            );
            return world.truth.violate(ONE_INSTANT, text);
        }
        world.clients.family_mut::<Backups>().resume_us = 0;
        world.with_family(|backups: &mut Backups, io| backups.tick(io));
        world.run_until(world.env.now_us + POLL_US);
    }
    complete.append(&mut world.clients.family_mut::<Backups>().complete);
    let facts = &world.clients.family::<Transactions>().facts;
    if let Some(text) = complete.iter().find_map(|it| facts.contradiction(it)) {
        world.truth.violate(ONE_INSTANT, text);
    }
}
