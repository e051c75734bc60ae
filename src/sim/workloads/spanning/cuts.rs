//! A client that reads counters of several partitions while it holds a cut, as `backup create`
//! does, while the transactions of another raise them together.
//!
//! - SP5: the counters of a copy are equal, and no older than the copy. A healed cluster serves
//!   one.

use std::collections::VecDeque;
use std::ops::Range;

use rand::RngExt as _;
use serde_json::{Value, json};

use super::{last_reply, may_begin};
use crate::clients::family::ClientFamily;
use crate::clients::io::Io;
use crate::clients::resp::replies::Reply;
use crate::clients::resp::words;
use crate::machines::{Family, SimEvent};
use crate::workloads::final_reads::finish_reads;
use crate::workloads::transactions::link::Link;
use crate::world::World;

const WHOLE: &str = "SP5 a backup has a transaction whole or not at all";
pub(crate) const CONNECTIONS: usize = 2;
const PREFIX: &str = "log:whole";
const KEYS: [&str; 3] = ["log:whole{a}", "log:whole{b}", "log:whole{c}"];
/// A copy begins at one in so many ticks, or in four times as many if clients are frugal.
const TICKS_PER_COPY: u32 = 8;
const COPIES_PER_REPAIR: u32 = 3;

#[derive(Debug)]
pub(crate) struct Cuts {
    connections: Range<usize>,
    link: Link,
    backup: Backup,
    complete: usize,
    is_writing: bool,
    /// The highest count that a transaction has returned.
    count: u64,
}

#[derive(Debug, Default)]
struct Backup {
    /// The first is under way, or is the next.
    steps: VecDeque<Step>,
    name: String,
    has_retried: bool,
    has_failed: bool,
    count_before: u64,
    /// The ids of the snapshot of pages and of the held cut.
    snapshot: Option<Value>,
    held: Option<Value>,
    values: [u64; KEYS.len()],
    cursor: Option<Value>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Join,
    Hold,
    Align,
    Scan,
    Release,
    Close,
    /// What a backup asks for while a feed is behind. It comes last, so that it hides no fault of
    /// the copy.
    Repair,
}

impl Cuts {
    pub(crate) fn new(connections: Range<usize>) -> Self {
        let (link, backup) = (Link::new(connections.start), Backup::default());
        Self { connections, link, backup, complete: 0, is_writing: false, count: 0 }
    }

    fn begin(&mut self, now_us: u64) {
        let steps = [Step::Join, Step::Hold, Step::Align, Step::Scan, Step::Release].into();
        let (name, count_before) = (now_us.to_string(), self.count);
        self.backup = Backup { steps, name, count_before, ..Backup::default() };
    }

    /// Takes the result of a transaction, and sends the next while a copy has not been scanned.
    fn write(&mut self, io: &mut Io<'_>) {
        let client = self.connections.start + 1;
        if self.is_writing {
            let Some(reply) = last_reply(io, client) else { return };
            self.count = reply.items().iter().filter_map(Reply::number).fold(self.count, u64::max);
            self.is_writing = false;
        } else if self.backup.steps.contains(&Step::Scan) {
            let mut pipeline =
                ["SELECT 1", "KV.CONSISTENCY LEVEL strict", "MULTI"].map(words).to_vec();
            pipeline.extend(KEYS.map(|key| words(&format!("INCR {key}"))));
            pipeline.push(words("EXEC"));
            let via = io.env.rng_now(Family::Wire, client, 3).random_range(0..io.hosts.len());
            self.is_writing = io.send_resp(client, via, &pipeline);
        }
    }

    fn on_reply(&mut self, io: &mut Io<'_>, reply: &Value) {
        let backup = &mut self.backup;
        let step = backup.steps.pop_front().expect("a step was sent");
        if step == Step::Close || step == Step::Repair || step == Step::Release && backup.has_failed
        {
            return;
        }
        // Between distant sites a lock can outlast a scan. `backup create` then asks again too.
        if step == Step::Scan && reply["ok"] != true && !backup.has_retried {
            backup.has_retried = true;
            return backup.steps.push_front(step);
        }
        if reply["ok"] == true {
            backup.take(step, reply);
            if !backup.steps.is_empty() {
                return;
            }
            self.complete += 1;
            io.env.books.check("SP5");
            if backup.values.iter().any(|&it| it != backup.values[0] || it < backup.count_before) {
                io.truth.violate(WHOLE, format!("a copy ends as {backup:?}"));
            }
        }
        backup.has_failed = reply["ok"] != true;
        backup.cursor = None;
        backup.steps.retain(|&it| it == Step::Release && backup.held.is_some());
        backup.steps.extend(backup.snapshot.is_some().then_some(Step::Close));
        if io.env.rng_now(Family::Wire, self.link.client, 5).random_ratio(1, COPIES_PER_REPAIR) {
            backup.steps.push_back(Step::Repair);
        }
    }
}

impl Backup {
    fn request(&self, step: Step) -> Value {
        let of_cut = |command: &str| json!({"cmd": command, "snapshot": self.name});
        match step {
            Step::Join => of_cut("SNAPSHOT_JOIN"),
            Step::Hold => json!({"cmd": "SNAPSHOT_HOLD"}),
            Step::Align => of_cut("SNAPSHOT_ALIGN"),
            Step::Scan => json!({
                "cmd": "SCAN", "prefix": PREFIX, "level": "strict", "limit": 1_000, "values": true,
                "cursor": self.cursor.clone().unwrap_or(json!(0)),
            }),
            Step::Release => json!({"cmd": "SNAPSHOT_RELEASE", "snapshot": self.held}),
            Step::Close => json!({"cmd": "SNAPSHOT_CLOSE", "snapshot": self.snapshot}),
            Step::Repair => of_cut("SNAPSHOT_REPAIR"),
        }
    }

    /// Takes a reply in, and puts back a scan that has not ended.
    fn take(&mut self, step: Step, reply: &Value) {
        match step {
            Step::Join => self.snapshot = Some(reply["snapshot"].clone()),
            Step::Hold => self.held = Some(reply["snapshot"].clone()),
            Step::Scan => {
                let items = || reply["items"].as_array().into_iter().flatten();
                for (key, value) in KEYS.into_iter().zip(&mut self.values) {
                    if let Some(item) = items().find(|it| it["key"] == key) {
                        *value = item["value"].as_str().and_then(|it| it.parse().ok()).unwrap_or(0);
                    }
                }
                self.cursor = reply.get("cursor").filter(|it| **it != 0 && **it != "0").cloned();
                if self.cursor.is_some() {
                    self.steps.push_front(step);
                }
            }
            Step::Align | Step::Release | Step::Close | Step::Repair => {}
        }
    }
}

impl ClientFamily for Cuts {
    fn connections(&self) -> Range<usize> {
        self.connections.clone()
    }

    fn advance(&mut self, io: &mut Io<'_>, _index: usize) {
        self.write(io);
        if let Some(reply) = self.link.poll(io) {
            self.on_reply(io, &reply);
        }
        if let Some(&step) = self.backup.steps.front().filter(|_| self.link.sent_us.is_none()) {
            self.link.send(io, KEYS[0], self.backup.request(step));
            // Only the connection that holds a cut can release it.
            self.link.stays_open = matches!(step, Step::Hold | Step::Align | Step::Scan);
        }
    }

    fn tick(&mut self, io: &mut Io<'_>) {
        let ticks = TICKS_PER_COPY * if io.env.options.frugal { 4 } else { 1 };
        let is_due = io.env.rng_now(Family::Wire, self.link.client, 4).random_ratio(1, ticks);
        if is_due && self.backup.steps.is_empty() && may_begin(io) {
            self.begin(io.env.now_us);
        }
        self.advance(io, 0);
    }

    fn end(&mut self, _io: &mut Io<'_>) {
        *self = Self { count: self.count, ..Self::new(self.connections()) };
    }

    fn receive(&mut self, io: &mut Io<'_>, client: usize, bytes: &[u8]) -> bool {
        if client == self.link.client {
            self.link.received.extend(bytes);
            io.env.schedule(io.env.wire_us(client), SimEvent::Client { client });
        }
        client == self.link.client
    }
}

/// Waits for a new copy from the healed cluster.
pub(super) fn check_final_state(world: &mut World) {
    if world.clients.family::<Cuts>().connections.is_empty() {
        return;
    }
    finish_reads(world, |cuts: &mut Cuts, io| {
        if cuts.backup.steps.is_empty() && cuts.complete == 0 {
            cuts.begin(io.env.now_us);
        }
        cuts.advance(io, 0);
        let is_busy = cuts.complete == 0 || cuts.is_writing || !cuts.backup.steps.is_empty();
        is_busy.then(|| format!("{:?}", cuts.backup))
    });
}
