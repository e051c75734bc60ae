//! Redis clients that write counters, sets and hashes of a convergent bucket, at mixed levels.
//!
//! `workload` says what they send, and `oracle` what must hold. This file carries the requests.
//! Their keys are named like those of the log's oracles, so the causal oracle leaves them alone.

mod chunks;
pub(crate) mod cut;
mod open_votes;
mod oracle;
mod workload;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use peerage_core::api::{RequestId, chunk_owner};
use peerage_core::causality::Dot;
use peerage_core::hash::{BucketId, Key, PartitionId};
use peerage_core::shard::Record;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use super::buckets::create_bucket_with;
use super::final_reads::finish_reads;
use crate::clients::family::ClientFamily;
use crate::clients::io::Io;
use crate::clients::resp::{Poll, Words, words};
use crate::machines::clock::UNIX_MS_START;
use crate::machines::{Family, SimRng};
use crate::scenario::Place;
use crate::trace::excuses::Cause;
use crate::trace::reasons::{FORGOTTEN_TOTAL, LOST_WRITE};
use crate::world::World;
use oracle::{Call, Fate, History, Scope};
use workload::{Action, Subject, Workload};

pub(super) const BUCKET: &str = "merging";
/// Attempts of a write that has a request id.
const ATTEMPTS: u8 = 4;

#[derive(Debug)]
pub(crate) struct Mergers {
    pub(crate) connections: Range<usize>,
    /// The request that each client has under way.
    sent: Vec<Option<Sent>>,
    workload: Workload,
    histories: BTreeMap<Subject, History>,
    /// The events of each key, to tell whether a fault has destroyed the last copy of one.
    events: BTreeMap<Bytes, BTreeSet<(PartitionId, Dot)>>,
    /// The last reads that have not succeeded yet.
    last_reads: Vec<Subject>,
    /// Writes whose clients were told that they took effect.
    pub(crate) acknowledged: usize,
}

#[derive(Debug)]
struct Sent {
    subject: Subject,
    /// Its index in the history of its subject.
    call: usize,
    id: Option<RequestId>,
    attempt: u8,
}

impl Mergers {
    pub(crate) fn new(connections: Range<usize>, rng: &SimRng) -> Self {
        Self {
            sent: connections.clone().map(|_| None).collect(),
            connections,
            workload: Workload::new(rng.at(Family::Wire, 0, 0, 9)),
            histories: BTreeMap::new(),
            events: BTreeMap::new(),
            last_reads: Vec::new(),
            acknowledged: 0,
        }
    }

    fn begin(&mut self, io: &mut Io<'_>, index: usize, to: (Subject, Scope), action: Action) {
        let ((subject, scope), now_us) = (to, io.env.now_us);
        let random = &mut self.workload.random;
        let has_id = !action.is_read() && action != Action::Clear && random.random_ratio(2, 3);
        let id =
            has_id.then(|| RequestId::of_time(UNIX_MS_START + now_us / 1_000, random.random()));
        let history = self.histories.entry(subject).or_insert_with(|| History::new(subject));
        let call = history.begin(action, scope, now_us);
        self.send(io, index, Sent { subject, call, id, attempt: 1 });
    }

    /// Sends an attempt through any node of its scope.
    fn send(&mut self, io: &mut Io<'_>, index: usize, sent: Sent) {
        let history = self.histories.get_mut(&sent.subject).expect("the call was recorded");
        let call = &mut history.calls[sent.call];
        let places: Vec<Place> = if let Scope::Local(site) = call.scope {
            io.env.options.sites().places(site)
        } else {
            (0..io.hosts.len()).collect()
        };
        let via = *places.choose(&mut self.workload.random).expect("a site has nodes");
        let first = if sent.attempt == 1 { " FIRST" } else { "" };
        let lines = [
            Some(format!("KV.BUCKET {BUCKET}")),
            Some(format!(
                "KV.CONSISTENCY LEVEL {}",
                call.scope.level(io.env.options.sloppy_level())
            )),
            sent.id.map(|id| format!("KV.ID {id}{first}")),
        ];
        let lines =
            lines.into_iter().flatten().chain(sent.subject.commands(&call.action, sent.call));
        let commands: Vec<Words> = lines.map(|line| words(&line)).collect();
        let has_bucket = io.hosts[via].has_bucket(BUCKET);
        if has_bucket && io.send_resp(self.connections.start + index, via, &commands) {
            self.sent[index] = Some(sent);
        } else if sent.attempt == 1 {
            call.fate = Fate::Refused;
        }
    }
}

impl ClientFamily for Mergers {
    fn connections(&self) -> Range<usize> {
        self.connections.clone()
    }

    /// Takes the reply of a client, and sends what follows from it.
    fn advance(&mut self, io: &mut Io<'_>, index: usize) {
        let Some(sent) = self.sent[index].take() else { return };
        let replies = match io.poll_resp(self.connections.start + index) {
            Poll::Waiting => return self.sent[index] = Some(sent),
            Poll::Answered(replies) => replies,
            Poll::Lost => Vec::new(),
        };
        let history = self.histories.get_mut(&sent.subject).expect("the call was recorded");
        let fate = history.on_reply(sent.call, replies.last(), sent.attempt > 1, io.env.now_us);
        let Call { action, scope, shown, .. } = history.calls[sent.call].clone();
        let is_done = matches!(fate, Fate::Done(_));
        let random = &mut self.workload.random;
        if !action.is_read() {
            self.acknowledged += usize::from(is_done);
            // Some writes are repeated although they succeeded, as if the reply had been lost.
            let repeats = fate == Fate::Unknown || is_done && random.random_ratio(1, 8);
            if repeats && sent.id.is_some() && sent.attempt < ATTEMPTS {
                return self.send(io, index, Sent { attempt: sent.attempt + 1, ..sent });
            }
        }
        if scope == Scope::Final && is_done && action == Action::Read && !sent.subject.is_counter()
        {
            self.begin(io, index, (sent.subject, scope), Action::Count);
        } else if scope == Scope::Final {
            self.last_reads.pop_if(|_| is_done);
        } else if is_done && !sent.subject.is_counter() {
            let other = self.workload.draw_scope(io.env.options.sites().len());
            if let Some((scope, next)) = self.workload.follow_up(&action, &shown, (scope, other)) {
                self.begin(io, index, (sent.subject, scope), next);
            }
        }
    }

    /// Starts a request of every idle client.
    fn tick(&mut self, io: &mut Io<'_>) {
        for index in 0..self.sent.len() {
            self.advance(io, index);
            if self.sent[index].is_none() {
                let scope = self.workload.draw_scope(io.env.options.sites().len());
                let (subject, action) = self.workload.draw(scope);
                self.begin(io, index, (subject, scope), action);
            }
        }
    }

    fn end(&mut self, _io: &mut Io<'_>) {
        self.sent.fill_with(|| None);
    }

    /// Notes the events in a record that a node puts.
    fn observe(&mut self, record: &Record, _now_us: u64) {
        let owner = chunk_owner(&record.key);
        let key = owner.as_ref().unwrap_or(&record.key);
        if !self.connections.is_empty() && key.bucket == BucketId::named(BUCKET) {
            let events = self.events.entry(Bytes::copy_from_slice(&key.bytes)).or_default();
            events.extend(record.dots.iter().map(|&dot| (record.partition, dot)));
        }
    }

    fn acknowledged(&self) -> usize {
        self.acknowledged
    }
}

/// Creates the bucket, if the scenario has such clients.
pub(crate) fn create_bucket(world: &mut World) {
    let Some(client) = world.clients.family::<Mergers>().connections.clone().next() else { return };
    create_bucket_with(world, client, (BUCKET, r#""convergent":true"#));
}

/// Reads every key from all replicas of the healed cluster, and judges its history.
pub(crate) fn check_final_state(world: &mut World) {
    let mergers = world.clients.family_mut::<Mergers>();
    mergers.last_reads = mergers.histories.keys().copied().collect();
    let is_read = finish_reads(world, |mergers: &mut Mergers, io| {
        let subject = *mergers.last_reads.last()?;
        match mergers.sent[0] {
            None => mergers.begin(io, 0, (subject, Scope::Final), Action::Read),
            Some(_) => mergers.advance(io, 0),
        }
        Some(subject.key())
    });
    for (subject, history) in &mut world.clients.family_mut::<Mergers>().histories {
        let cause = history.excuse_forgotten_totals();
        world.env.books.excuse(FORGOTTEN_TOTAL, &Key::plain(subject.key()), cause);
    }
    let Mergers { histories, .. } = world.clients.family();
    for (subject, history) in histories.iter().filter(|_| is_read) {
        world.env.books.check("X1 X2");
        let key = Key::plain(subject.key());
        if history.check(&[]).is_ok() {
            continue;
        }
        let losses = losses(world, &key);
        if let Err((invariant, text)) = history.check(&losses) {
            world.truth.history.violate(invariant, &key, text);
        } else {
            world.env.books.excuse(LOST_WRITE, &key, losses.first().copied());
        }
    }
    chunks::await_sweeps(world);
}

/// The faults that have destroyed the last copy of an event of a key or its chunks.
fn losses(world: &World, key: &Key) -> Vec<Cause> {
    let events = world.clients.family::<Mergers>().events.get(&key.bytes).into_iter().flatten();
    events.filter_map(|&event| world.truth.history.loss_among([event])).collect()
}
