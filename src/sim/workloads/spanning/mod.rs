//! Redis clients that run transactions across partitions, beside plain reads and writes of the same
//! keys at `quorum`.
//!
//! - SP1: all their requests are strictly serializable, and a retry returns the first result.
//! - SP2: a healthy and fast cluster fails none of them, however they conflict.
//!
//! The clients start together in bursts, and soon move on to a new *round* of three keys, which
//! keeps histories short. `workload` draws each `operation`, and the replies are compared with
//! the [`model`]. Further clients write at `one` (`weak_writes`) or without a break (`heartbeats`),
//! take backups (`cuts`) and list keys in scripts (`listings`).

pub(crate) mod cuts;
pub(crate) mod heartbeats;
pub(crate) mod listings;
mod missed_deletes;
mod operation;
pub(crate) mod weak_writes;
mod workload;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use peerage_core::api::Subcode;
use peerage_core::hash::Key;
use rand::RngExt as _;

use super::buckets::create_bucket_with;
use super::final_reads::finish_reads;
use super::model::{Call, Redis, Role, WRONG_TYPE, as_result};
use super::verdict::judge;
use crate::clients::family::ClientFamily;
use crate::clients::io::Io;
use crate::clients::pace;
use crate::clients::resp::Poll;
use crate::clients::resp::replies::Reply;
use crate::machines::{Env, Family, SimEvent, SimRng};
use crate::oracle::clocks::Clocks;
use crate::scenario::Place;
use crate::world::World;
use operation::{Form, KEYS, LINEARIZABLE_BUCKET, Operation, Round};
use workload::Workload;

const SERIALIZABLE: &str = "SP1 transactions are strictly serializable";
const SERVED: &str = "SP2 a healthy cluster serves every transaction";
/// The verdicts that the floors count.
const SUCCEEDED: &str = "SP1 a transaction across partitions succeeded";
const FAILED: &str = "SP1 a transaction across partitions failed";
/// The most bursts on the keys of one round.
const BURSTS_MAX: u32 = 9;
/// Attempts of a write that has a request id.
const ATTEMPTS: usize = 3;
/// The pause of a client after a failure, because one more refusal shows nothing new.
const BACKOFF_US: u64 = 400_000;
/// The time that nodes get to recover from a fault.
const RECOVERY_US: u64 = 5_000_000;
/// If a message and a disk operation take longer, a queue of transactions may outlast a timeout.
const FAST_STEP_US: u64 = 12_000;

#[derive(Debug)]
pub(crate) struct SpanningClients {
    connections: Range<usize>,
    each: Vec<Client>,
    workload: Workload,
    bursts_left: u32,
    calls: BTreeMap<Round, Vec<Call>>,
    /// The final reads that have not succeeded and are not under way.
    last_reads: Vec<Operation>,
    is_finished: bool,
    acknowledged: usize,
}

#[derive(Debug, Default)]
struct Client {
    queue: VecDeque<Operation>,
    /// When the queue is due, or when a client that has backed off may have a new one.
    start_us: u64,
    /// The node for its next request, if that is not drawn at random.
    via: Option<usize>,
    sent: Option<Sent>,
    /// The WATCH of the next transaction, which joins the history together with that.
    watch: Option<Call>,
}

/// An operation that is under way, and what its earlier attempts were told.
#[derive(Debug)]
struct Sent {
    operation: Operation,
    began_us: u64,
    /// The node of each attempt.
    nodes: Vec<Place>,
    result: Option<(u64, Vec<String>)>,
    may_be_applied: bool,
}

impl SpanningClients {
    pub(crate) fn new(connections: Range<usize>, rng: &SimRng) -> Self {
        Self {
            each: connections.clone().map(|_| Client::default()).collect(),
            connections,
            workload: Workload::new(rng.at(Family::Wire, 0, 0, 59)),
            bursts_left: 0,
            calls: BTreeMap::new(),
            last_reads: Vec::new(),
            is_finished: false,
            acknowledged: 0,
        }
    }

    fn advance_all(&mut self, io: &mut Io<'_>) {
        (0..self.each.len()).for_each(|index| self.advance(io, index));
    }

    /// Makes an attempt through any node, or after a WATCH on the connection of that.
    fn send(&mut self, io: &mut Io<'_>, index: usize, mut sent: Sent) {
        let (client, operation) = (self.connections.start + index, &sent.operation);
        let via = if let Form::Commit(_) = operation.form {
            io.node(client)
        } else {
            let chosen = self.each[index].via.take();
            chosen.or_else(|| Some(self.workload.random.random_range(0..io.hosts.len())))
        };
        if let Some(via) = via
            && (!operation.round.is_linearizable || io.hosts[via].has_bucket(LINEARIZABLE_BUCKET))
            && io.send_resp(client, via, &operation.pipeline(sent.began_us))
        {
            sent.nodes.push(via);
            self.each[index].sent = Some(sent);
        } else {
            self.finish(io, index, sent);
        }
    }

    /// Adds an operation to the history, unless it has neither a result nor possibly an effect.
    fn finish(&mut self, io: &mut Io<'_>, index: usize, sent: Sent) {
        let Sent { operation, began_us, nodes, result, may_be_applied } = sent;
        let (client, has_result) = (&mut self.each[index], result.is_some());
        self.workload.has_library |= has_result && matches!(operation.form, Form::Function { .. });
        // A transaction after a WATCH is meant to fail often.
        let is_counted = !self.is_finished && !nodes.is_empty() && client.watch.is_none();
        if is_counted && operation.spans_partitions(io.truth) {
            io.env.books.judge(if has_result { SUCCEEDED } else { FAILED });
        }
        let nodes: Vec<_> = nodes.iter().map(|place| format!("n{} ", place + 1)).collect();
        let mut calls = operation.calls(began_us, result, &nodes.concat());
        let (watch, is_write) = (client.watch.take(), !calls.iter().all(Call::is_read));
        if let Form::Watch(_) = operation.form {
            client.watch = calls.pop().filter(|_| has_result);
        } else if has_result || is_write && may_be_applied {
            self.calls.entry(operation.round).or_default().extend(calls.into_iter().chain(watch));
            self.acknowledged += usize::from(is_write && has_result);
            // Many calls of unknown outcome would slow the search.
            self.bursts_left = self.bursts_left.saturating_sub(u32::from(!has_result) * 3);
        }
        if !has_result {
            // The connection may still watch a key.
            io.hang_up(self.connections.start + index);
            client.queue.clear();
            if !self.is_finished && !nodes.is_empty() {
                client.start_us = io.env.now_us + BACKOFF_US;
            }
            self.last_reads.extend(self.is_finished.then_some(operation));
        }
    }
}

impl Sent {
    /// Takes the last reply of an attempt.
    fn on_reply(&mut self, io: &mut Io<'_>, reply: &Reply) {
        let operation = &self.operation;
        match (reply, operation.form) {
            (Reply::Null, Form::Commit(_)) | (Reply::Error(_), Form::AbortedScript(_)) => {}
            // The leader is new, or the seed lets it remember few deletes.
            (Reply::Error(error), Form::Commit(_)) if Subcode::WatchForgotten.is_in(error) => {}
            (Reply::Error(error), _) if as_result(error).is_none() => {
                self.may_be_applied |= error.starts_with("UNKNOWN");
                let is_fast = step_us(io.env) <= FAST_STEP_US && io.env.options.flooders == 0;
                let lacks_function = error.starts_with("ERR Function not found")
                    && matches!(operation.form, Form::Function { loads: false, .. });
                if error.starts_with("CROSSSLOT")
                    || lacks_function
                    || is_fast && is_calm_since(io, self.began_us)
                {
                    io.truth.violate(SERVED, format!("{self:?} got {error}"));
                }
            }
            _ => {
                let replies = operation.replies(reply);
                let (_, first) =
                    self.result.get_or_insert_with(|| (io.env.now_us, replies.clone()));
                if *first != replies {
                    io.truth.violate(SERIALIZABLE, format!("a retry of {self:?} got {replies:?}"));
                }
            }
        }
    }

    /// Some writes are repeated although they succeeded, as if the reply had been lost.
    fn is_repeated(&self) -> bool {
        let Some(id) = self.operation.id else { return false };
        match self.result {
            Some(_) => self.nodes.len() == 1 && id.is_multiple_of(3),
            None => self.may_be_applied && self.nodes.len() < ATTEMPTS,
        }
    }
}

impl ClientFamily for SpanningClients {
    fn connections(&self) -> Range<usize> {
        self.connections.clone()
    }

    /// Takes the reply of a client, and sends its next request.
    fn advance(&mut self, io: &mut Io<'_>, index: usize) {
        if let Some(mut sent) = self.each[index].sent.take() {
            let Some(reply) = last_reply(io, self.connections.start + index) else {
                return self.each[index].sent = Some(sent);
            };
            sent.on_reply(io, &reply);
            if sent.is_repeated() {
                return self.send(io, index, sent);
            }
            self.finish(io, index, sent);
        }
        let (client, began_us) = (&mut self.each[index], io.env.now_us);
        if client.start_us <= began_us
            && let Some(operation) = client.queue.pop_front()
        {
            let sent = Sent {
                operation,
                began_us,
                nodes: Vec::new(),
                result: None,
                may_be_applied: false,
            };
            self.send(io, index, sent);
        }
    }

    /// Starts a burst of the clients that are idle.
    fn tick(&mut self, io: &mut Io<'_>) {
        self.advance_all(io);
        let Self { each, workload, bursts_left, connections, .. } = self;
        if !may_begin(io) {
            return;
        }
        if *bursts_left == 0 {
            *bursts_left = workload.random.random_range(3..=BURSTS_MAX);
            workload.begin_round(io.env.has_primary());
        }
        *bursts_left -= 1;
        let via = workload.node_for_group(*bursts_left, io.hosts.len());
        for (state, client) in each.iter_mut().zip(connections.clone()) {
            if state.sent.is_none() && state.queue.is_empty() && state.start_us <= io.env.now_us {
                // A plain request matters most when a transaction is half done.
                let is_plain = client != connections.start && workload.random.random_ratio(2, 3);
                let (queue, steps) = if via.is_some() {
                    (workload.group_member(), 1)
                } else if is_plain {
                    (workload.series(), 8)
                } else {
                    (workload.transaction(), 2)
                };
                let delay_us = workload.random.random_range(0..=steps * step_us(io.env));
                (state.queue, state.start_us) = (queue.into(), io.env.now_us + delay_us);
                state.via = via;
                io.env.schedule(delay_us, SimEvent::Client { client });
            }
        }
    }

    fn end(&mut self, io: &mut Io<'_>) {
        for index in 0..self.each.len() {
            if let Some(sent) = self.each[index].sent.take() {
                self.finish(io, index, Sent { may_be_applied: true, ..sent });
            }
            self.each[index] = Client::default();
        }
        self.is_finished = true;
    }

    fn acknowledged(&self) -> usize {
        self.acknowledged
    }
}

/// The last reply to a client's pipeline, once that has ended.
fn last_reply(io: &mut Io<'_>, client: usize) -> Option<Reply> {
    match io.poll_resp(client) {
        Poll::Waiting => None,
        Poll::Answered(mut replies) => replies.pop(),
        Poll::Lost => Some(Reply::Error(String::from("UNKNOWN no reply came"))),
    }
}

fn may_begin(io: &Io<'_>) -> bool {
    !pace::is_resting(io.env)
}

/// The longest time for a message and a disk operation, without faults.
fn step_us(env: &Env) -> u64 {
    env.options.network.delay_max_us + env.options.disk_us + env.options.sites().latency_max_us()
}

/// Whether all nodes had recovered from the last fault by this time, and are still healthy.
fn is_calm_since(io: &mut Io<'_>, at_us: u64) -> bool {
    io.truth.sample_health(io.env, io.hosts);
    io.truth.health.is_calm_since(at_us.saturating_sub(RECOVERY_US))
}

/// A plain read may return a plain `SET` that is still in flight and that a later read misses. A
/// read of what a transaction wrote gets no such allowance.
pub(super) fn model(clocks: &Clocks) -> Redis<'_> {
    let may_show_early = |read: &Call, write: &Call| {
        let mut words = write.commands[0].split(' ');
        write.role == Role::Plain
            && words.next() == Some("SET")
            && words.next() == read.commands[0].split(' ').nth(1)
            && words.chain([WRONG_TYPE]).any(|it| read.replies.iter().any(|told| *told == [it]))
    };
    Redis { clocks: Some(clocks), may_show_early, watches_values: false }
}

/// Creates the linearizable bucket, if the scenario has such clients.
pub(crate) fn create_bucket(world: &mut World) {
    let client = world.clients.family::<SpanningClients>().connections().next();
    if let Some(client) = client.filter(|_| !world.env.has_primary()) {
        create_bucket_with(world, client, (LINEARIZABLE_BUCKET, r#""linearizable":true"#));
    }
}

/// Reads the keys of every round on the healed cluster, and judges its history.
pub(crate) fn check_final_state(world: &mut World) {
    let spanning = world.clients.family_mut::<SpanningClients>();
    spanning.last_reads = spanning.calls.keys().copied().map(Operation::last_read).collect();
    finish_reads(world, |spanning: &mut SpanningClients, io| {
        for client in spanning.each.iter_mut().filter(|it| it.sent.is_none()) {
            client.queue.extend(spanning.last_reads.pop());
        }
        spanning.advance_all(io);
        let sent = spanning.each.iter().find_map(|client| Some(&client.sent.as_ref()?.operation));
        sent.or(spanning.last_reads.last()).map(|read| read.round.key("a"))
    });
    for (round, calls) in std::mem::take(&mut world.clients.family_mut::<SpanningClients>().calls) {
        world.env.books.check("SP1 SP2");
        let key = Key::plain(round.key("a"));
        if let Err(text) = judge(&mut world.env, &world.truth.clocks, &key, &calls, model) {
            let partitions = KEYS.map(|it| world.truth.partition(&Key::plain(round.key(it))).0);
            let text = format!("in {round:?} on partitions {partitions:?}, {text}");
            world.truth.history.violate(SERIALIZABLE, &key, text);
        }
    }
    weak_writes::check_final_state(world);
    cuts::check_final_state(world);
}

#[cfg(test)]
mod tests {
    use crate::run::run;
    use crate::scenario::Scenario;

    /// With a primary one log orders everything, so this tests the model against the evaluator.
    #[test]
    fn the_model_agrees_with_a_primary() {
        let text = "name = 'model'\nduration = '10s'\n\
                    cluster.mode = 'primary-secondary'\nrandom.spanning = 4\n";
        let outcome = run(Scenario::from_toml(text).unwrap(), false);
        assert_eq!(outcome.violations, []);
        assert!(outcome.acknowledged > 150, "{}", outcome.acknowledged);
    }
}
