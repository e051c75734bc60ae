//! An operator that converts a bucket to and from a single partition and sometimes cancels that,
//! and Redis clients that write, delete and read keys of every type in it meanwhile.
//!
//! - Z1: every key keeps its contents and its expiry time, and no deleted key returns.
//! - Z2: a conversion ends by itself once the cluster is healed, and leaves no key behind.

mod model;
mod opening;

use std::collections::BTreeSet;
use std::ops::Range;

use peerage_core::api::PlacedBucket;
use peerage_core::cluster::Layout;
use peerage_core::hash::{BucketId, Key};
use peerage_core::shard::Record;
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

use super::final_reads::finish_reads;
use crate::clients::family::ClientFamily;
use crate::clients::io::Io;
use crate::clients::resp::{Poll, words};
use crate::machines::{Family, SimRng};
use crate::oracle::ledger::Event;
use crate::scenario::keyspace::MIXED;
use crate::trace::reasons::LOST_WRITE;
use crate::world::World;
use model::{Subject, flatten};
pub(crate) use opening::open;

pub(super) const BUCKET: &str = "moved";
const KEPT: &str = "Z1 a conversion keeps every key";
const ENDS: &str = "Z2 a conversion ends and leaves nothing behind";
/// The keys that each client begins with, and how often it gets another.
const FIRST_KEYS: usize = 5;
const KEY_EVERY_US: u64 = 2_000_000;
/// Time limit for the last conversion.
const ENDING_US: u64 = 120_000_000;

#[derive(Debug)]
pub(crate) struct Converters {
    /// The operator has the last one.
    connections: Range<usize>,
    /// The request that each client has under way.
    sent: Vec<Option<(Subject, Action)>>,
    random: Xoshiro256PlusPlus,
    /// By subject.
    histories: Vec<History>,
    next_command_us: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Write,
    Delete,
    Read,
    LastRead,
}

#[derive(Debug, Default)]
struct History {
    /// `None` after a write or a delete that was not acknowledged.
    is_present: Option<bool>,
    is_read: bool,
    events: BTreeSet<Event>,
    wrong_read: Option<String>,
}

impl Converters {
    pub(crate) fn new(connections: Range<usize>, rng: &SimRng) -> Self {
        Self {
            sent: vec![None; connections.len().saturating_sub(1)],
            connections,
            random: rng.at(Family::Wire, 0, 0, 41),
            histories: Vec::new(),
            next_command_us: 0,
        }
    }

    fn send(
        &mut self,
        io: &mut Io<'_>,
        index: usize,
        via: usize,
        (subject, action): (Subject, Action),
    ) {
        let level = if action == Action::LastRead { "all" } else { "strict" };
        let mut lines =
            vec![format!("KV.BUCKET {BUCKET}"), format!("KV.CONSISTENCY LEVEL {level}")];
        lines.extend(match action {
            Action::Write => subject.write(),
            Action::Delete => vec![format!("DEL {}", subject.key())],
            Action::Read | Action::LastRead => subject.read(),
        });
        let commands: Vec<_> = lines.iter().map(|line| words(line)).collect();
        if io.hosts[via].has_bucket(BUCKET)
            && io.send_resp(self.connections.start + index, via, &commands)
        {
            self.sent[index] = Some((subject, action));
            match action {
                Action::Write => self.histories.push(History::default()),
                Action::Delete => self.histories[subject.0].is_present = None,
                Action::Read | Action::LastRead => {}
            }
        }
    }

    /// Draws a request. Each key has at most one under way.
    fn draw(&mut self, io: &Io<'_>, via: usize) -> Option<(Subject, Action)> {
        let each = FIRST_KEYS + 1 + usize::try_from(io.env.elapsed_us() / KEY_EVERY_US).ok()?;
        let is_open = !io.hosts[via].layout()?.is_converting(BucketId::named(BUCKET));
        // Most keys are saved for the moments in which a conversion begins.
        let is_urgent = io.env.elapsed_us() >= self.next_command_us;
        if self.histories.len() < each * self.sent.len()
            && (is_open && is_urgent || self.random.random_ratio(1, 40))
        {
            return Some((Subject(self.histories.len()), Action::Write));
        }
        let subject = Subject(self.random.random_range(0..=self.histories.len()));
        self.histories.get(subject.0)?.is_present?;
        let deletes = is_open && !subject.is_pair() && self.random.random_ratio(1, 20);
        let is_free = self.sent.iter().flatten().all(|(other, _)| other.0 != subject.0);
        is_free.then_some((subject, if deletes { Action::Delete } else { Action::Read }))
    }

    /// Begins a conversion or cancels one. The operator reads the layout, and not the reply.
    fn operate(&mut self, io: &mut Io<'_>, via: usize, name: &str) {
        let bucket = BucketId::named(name);
        let Some(layout) = io.hosts[via].layout() else { return };
        let was_converting = layout.is_converting(bucket);
        let is_single = layout.extension.partitioning().single.contains(&bucket);
        let field = if was_converting {
            String::from(r#""cancel":true"#)
        } else {
            format!(r#""single_partition":{}"#, !is_single)
        };
        let client = self.connections.end - 1;
        io.hang_up(client);
        if (!was_converting || self.random.random_ratio(1, 8)) && io.connect(client, Some(via)) {
            let line = format!(r#"{{"cmd":"BUCKET_CONVERT","bucket":"{name}",{field}}}"#);
            io.send(client, (line + "\n").into());
        }
    }
}

impl ClientFamily for Converters {
    fn connections(&self) -> Range<usize> {
        self.connections.clone()
    }

    fn advance(&mut self, io: &mut Io<'_>, index: usize) {
        let Some(&Some((subject, action))) = self.sent.get(index) else { return };
        let replies = match io.poll_resp(self.connections.start + index) {
            Poll::Waiting => return,
            Poll::Answered(replies) => replies,
            Poll::Lost => Vec::new(),
        };
        self.sent[index] = None;
        let Some(found) = replies.get(2..).and_then(flatten).map(|it| it.join(" ")) else { return };
        let history = &mut self.histories[subject.0];
        if matches!(action, Action::Write | Action::Delete) {
            return history.is_present = Some(action == Action::Write);
        }
        history.is_read = action == Action::LastRead;
        let expected =
            subject.expected(history.is_present.unwrap_or(found != subject.expected(false)));
        if found != expected {
            history.wrong_read.get_or_insert(format!(
                "a read at {} us found '{found}' instead of '{expected}'",
                io.env.elapsed_us()
            ));
        }
    }

    fn tick(&mut self, io: &mut Io<'_>) {
        for index in 0..self.sent.len() {
            self.advance(io, index);
            let via = self.random.random_range(0..io.hosts.len());
            if self.sent[index].is_none()
                && let Some(request) = self.draw(io, via)
            {
                self.send(io, index, via, request);
            }
        }
        if io.env.elapsed_us() >= self.next_command_us {
            self.next_command_us = io.env.elapsed_us() + self.random.random_range(0..2_000_000);
            let via = self.random.random_range(0..io.hosts.len());
            let is_mixed = io.hosts[via].has_bucket(MIXED) && self.random.random();
            self.operate(io, via, if is_mixed { MIXED } else { BUCKET });
        }
    }

    fn end(&mut self, _io: &mut Io<'_>) {
        self.sent.fill(None);
    }

    fn receive(&mut self, _io: &mut Io<'_>, client: usize, _bytes: &[u8]) -> bool {
        client + 1 == self.connections.end
    }

    fn observe(&mut self, record: &Record, _now_us: u64) {
        if let Some(history) =
            Subject::of_key(&record.key.bytes).and_then(|it| self.histories.get_mut(it.0))
        {
            history.events.extend(record.dots.iter().map(|&dot| (record.partition, dot)));
        }
    }

    fn acknowledged(&self) -> usize {
        self.histories.iter().filter(|it| it.is_present.is_some()).count()
    }
}

/// Whether one of the operator's conversions is under way.
pub(super) fn is_converting(layout: &Layout) -> bool {
    [BUCKET, MIXED].into_iter().any(|name| layout.is_converting(BucketId::named(name)))
}

fn is_over(world: &World) -> bool {
    !world.hosts.iter().any(|host| host.layout().is_some_and(|layout| is_converting(layout)))
}

/// Waits for the last conversion in the healed cluster.
pub(crate) fn await_end(world: &mut World) {
    if !world.wait_long(ENDING_US, is_over) {
        world.truth.violate(ENDS, world.hosts.states());
    }
}

/// Reads every key from all replicas, and looks for others on the disks.
pub(crate) fn check_final_state(world: &mut World) {
    if world.clients.family::<Converters>().connections.is_empty() {
        return;
    }
    let is_read = finish_reads(world, |converters: &mut Converters, io| {
        converters.advance(io, 0);
        let subject = Subject(converters.histories.iter().position(|it| !it.is_read)?);
        if converters.sent[0].is_none() {
            let via = converters.random.random_range(0..io.hosts.len());
            converters.send(io, 0, via, (subject, Action::LastRead));
        }
        Some(subject.key())
    });
    for (number, history) in world.clients.family::<Converters>().histories.iter().enumerate() {
        let Some(text) = history.wrong_read.clone() else { continue };
        let key = Key::plain(Subject(number).key());
        let loss = world.truth.history.loss_among(history.events.iter().copied());
        if !world.env.books.excuse(LOST_WRITE, &key, loss) {
            world.truth.history.violate(KEPT, &key, text);
        }
    }
    if is_read {
        world.env.books.check("Z1 Z2");
    }
    // A compaction may remove the file with a delete just before the one with the old value.
    let any_stray = |world: &World| (0..world.hosts.len()).find_map(|place| stray(world, place));
    world.wait(|world| any_stray(world).is_none());
    if let Some(text) = any_stray(world) {
        world.truth.violate(ENDS, text);
    }
}

/// Describes a key that a node stores where the policy does not look for it.
fn stray(world: &World, place: usize) -> Option<String> {
    let (host, id) = (&world.hosts[place], BucketId::named(BUCKET));
    let layout = host.layout()?;
    let bucket = PlacedBucket::new(id, layout.extension.partitioning().single.contains(&id));
    let record = world.truth.ledger.current(place).into_iter().find(|it| {
        it.key.bucket == id
            && !it.object.entries.is_empty()
            && it.key != bucket.key(it.key.bytes.clone())
            && layout.replica_set(it.partition).contains(&host.node)
    })?;
    Some(format!("n{} has {} under its other token", place + 1, record.key.bytes.escape_ascii()))
}
