//! Redis clients on several nodes that race plain and log writes on the same keys, at `quorum`.
//!
//! Invariant K1: the replies and the final state of each key match a serial order that respects
//! real time. A write of unknown outcome may take effect at any time, except that the log must
//! have finished it once all nodes have been healthy for [`PENDING_US`].
//!
//! Beside random clock faults a SET uses `strict`, because no weaker level makes it win over an
//! earlier write whatever the clocks say.
//!
//! Racers start together in bursts, and move on to new keys often, which keeps histories short.
//!
//! A value may also expire early or late by twice the largest clock error in the life of its key.

mod command;
mod partitioner;
mod workload;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use peerage_core::hash::Key;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use super::final_reads::finish_reads;
use super::model::{Call, Redis, Role, WRONG_TYPE, describe};
use super::verdict::judge;
use crate::clients::family::ClientFamily;
use crate::clients::io::Io;
use crate::clients::resp::Poll;
use crate::clients::resp::replies::Reply;
use crate::machines::{Family, SimEvent, SimRng};
use crate::oracle::clocks::Clocks;
use crate::world::World;
use command::Command;
use partitioner::Partitioner;
use workload::{Form, Operation, RaceKey, Workload};

const ONE_ORDER: &str = "K1 the writes of a key have one order";
/// The name of every key in the model, which judges one key at a time.
const KEY: &str = "k";
/// Time for links to come up and for a pending slot to be decided.
const PENDING_US: u64 = 6_000_000;
/// The most bursts on the keys of one round.
const BURSTS_MAX: u32 = 12;

#[derive(Debug, Default)]
pub(crate) struct Races {
    pub(crate) connections: Range<usize>,
    racers: Vec<Racer>,
    workload: Option<Workload>,
    partitioner: Option<Partitioner>,
    round: u64,
    bursts_left: u32,
    /// The calls on each key, but for FLUSHDB, which has those of each database.
    calls: BTreeMap<RaceKey, Vec<Call>>,
    flushes: Vec<(u64, Call)>,
    /// Keys that have a write of unknown outcome.
    doubtful: Vec<RaceKey>,
    /// Writes through the log of unknown outcome: the key and index of the call, and when it ended.
    pending: Vec<(RaceKey, usize, u64)>,
    /// The final reads that have not succeeded and are not under way.
    last_reads: Vec<Operation>,
    is_finished: bool,
    /// Writes whose clients were told that they took effect.
    pub(crate) acknowledged: usize,
}

#[derive(Debug, Default)]
struct Racer {
    queue: VecDeque<Operation>,
    /// The operation that is under way, as the call that it will be.
    sent: Option<(Operation, Call)>,
    /// The WATCH of the transaction that is under way.
    watch: Option<Call>,
}

impl Races {
    pub(crate) fn new(connections: Range<usize>, partitioner: Option<usize>, rng: &SimRng) -> Self {
        let racers = connections.clone().map(|_| Racer::default()).collect();
        let workload = Some(Workload::new(rng.at(Family::Wire, 0, 0, 3), partitioner.is_some()));
        let partitioner = partitioner.map(|client| Partitioner { client, sent_us: None });
        Self { connections, racers, workload, partitioner, ..Self::default() }
    }

    /// Adds an operation to the history.
    fn record(&mut self, racer: usize, operation: &Operation, mut call: Call, now_us: u64) {
        if operation.form == Form::Undeclared {
            // Its last command is on the other key.
            let mut second = call.clone();
            second.commands = call.commands.split_off(call.commands.len() - 1);
            if let Some(replies) = &mut call.replies {
                second.replies = Some(replies.pop().into_iter().collect());
            }
            for (key, call) in [(operation.key, call), (operation.key.other(), second)] {
                let part = Operation { key, form: Form::Script, commands: Vec::new() };
                self.record(racer, &part, call, now_us);
            }
            return;
        }
        let is_write = !call.is_read();
        let is_unknown = call.replies.is_none();
        if is_unknown && !is_write || operation.form == Form::AbortedScript {
            return;
        }
        call.ended_us = if is_unknown { u64::MAX } else { now_us };
        self.acknowledged += usize::from(is_write && !is_unknown);
        let (key, watch) = (operation.key, self.racers[racer].watch.take());
        if is_unknown {
            self.doubtful.push(key);
            // Further writes would finish a pending slot, and many unknown calls slow the search.
            self.bursts_left = self.bursts_left.saturating_sub(BURSTS_MAX / 3);
            self.racers[racer].queue.clear();
        }
        let calls = self.calls.entry(key).or_default();
        if operation.form == Form::Flush {
            self.flushes.push((key.database(), call));
        } else if operation.form == Form::Mset {
            let second = Call { commands: call.commands.split_off(1), ..call.clone() };
            calls.push(call);
            self.calls.entry(key.other()).or_default().push(second);
        } else {
            let may_be_plain = matches!(
                (operation.form, operation.commands.first()),
                (
                    Form::Single,
                    Some(
                        Command::Set(..) | Command::Delete | Command::Expire(..) | Command::Persist
                    )
                )
            );
            self.pending.extend((is_unknown && !may_be_plain).then_some((
                key,
                calls.len(),
                now_us,
            )));
            calls.push(call);
            calls.extend(watch.filter(|_| matches!(operation.form, Form::Commit(_))));
        }
    }

    /// Every call that may have affected a key.
    fn history(&self, key: RaceKey) -> Vec<Call> {
        let own = &self.calls[&key];
        let first_us = own.iter().map(|call| call.began_us).min().unwrap_or(u64::MAX);
        let flushes = self.flushes.iter().filter(|(database, _)| *database == key.database());
        let flushes = flushes.map(|(_, call)| call).filter(|call| call.ended_us >= first_us);
        own.iter().chain(flushes).cloned().collect()
    }

    fn advance_all(&mut self, io: &mut Io<'_>) {
        (0..self.racers.len()).for_each(|racer| self.advance(io, racer));
        if let Some(partitioner) = &mut self.partitioner {
            partitioner.tick(io, (!self.is_finished).then_some(self.round));
        }
    }

    fn send(&mut self, io: &mut Io<'_>, racer: usize, operation: Operation) {
        let client = self.connections.start + racer;
        let mut random = io.env.rng_now(Family::Wire, client, 3);

        let via = match (operation.form, io.node(client)) {
            (Form::Commit(_), None) => return,
            (Form::Commit(_), Some(place)) => place,
            (_, Some(place)) if random.random() => place,
            (_, _) => random.random_range(0..io.hosts.len()),
        };
        let has_clock_faults = io.env.options.clock_every_us > 0;
        if !io.send_resp(client, via, &operation.pipeline(has_clock_faults)) {
            return self.last_reads.extend(self.is_finished.then_some(operation));
        }
        let is_plain_read = operation.form == Form::Single && operation.commands[0].is_read();
        let lines = operation.commands.iter().map(|command| command.line(KEY)).collect();
        let (role, commands) = match (operation.form, is_plain_read && !io.env.has_primary()) {
            (Form::Watch(number), _) => (Role::Watch(number), vec![format!("WATCH {KEY}")]),
            (Form::Commit(number), _) => (Role::Commit(number), lines),
            (_, true) => (Role::Plain, lines),
            (_, false) => (Role::Atomic, lines),
        };
        let (began_us, label) = (io.env.now_us, format!("n{} {:?}", via + 1, operation.form));
        let call = Call { commands, began_us, role, label, ..Call::default() };
        self.racers[racer].sent = Some((operation, call));
    }

    /// Takes the last reply of a pipeline, or none if it was lost. Returns whether it is a result.
    fn on_reply(
        &mut self,
        now_us: u64,
        racer: usize,
        operation: &Operation,
        mut call: Call,
        reply: Option<&Reply>,
    ) -> bool {
        let describe = |replies: &[Reply]| {
            call.commands
                .iter()
                .cycle()
                .zip(replies)
                .map(|(it, reply)| describe(it, reply))
                .collect()
        };
        call.replies = match (reply, operation.form) {
            (Some(Reply::Error(error)), _) if error.starts_with("UNKNOWN") => None,
            // A FLUSHDB that fails may have deleted some keys.
            (None, _) | (Some(Reply::Error(_)), Form::Flush) => None,
            (Some(Reply::Error(error)), _) if !error.starts_with(WRONG_TYPE) => return false,
            (Some(Reply::Null), Form::Commit(_)) => return true,
            (Some(_), Form::Mset | Form::Flush | Form::Watch(_)) => Some(Vec::new()),
            (Some(Reply::Array(replies)), form) if !matches!(form, Form::Single | Form::Strict) => {
                Some(describe(replies))
            }
            (Some(reply), _) => Some(describe(std::slice::from_ref(reply))),
        };
        let is_result = call.replies.is_some();
        if let Form::Watch(number) = operation.form
            && is_result
        {
            let racer = &mut self.racers[racer];
            racer.watch = Some(Call { ended_us: now_us, ..call });
            racer.queue.push_front(Operation { form: Form::Commit(number), ..operation.clone() });
        } else {
            self.record(racer, operation, call, now_us);
        }
        is_result
    }
}

impl ClientFamily for Races {
    fn connections(&self) -> Range<usize> {
        self.connections.clone()
    }

    /// Takes the replies of a racer, and sends its next operation.
    fn advance(&mut self, io: &mut Io<'_>, racer: usize) {
        let client = self.connections.start + racer;
        if let Some((operation, call)) = self.racers[racer].sent.take() {
            let reply = match io.poll_resp(client) {
                Poll::Waiting => return self.racers[racer].sent = Some((operation, call)),
                Poll::Answered(mut replies) => replies.pop(),
                Poll::Lost => None,
            };
            if !self.on_reply(io.env.now_us, racer, &operation, call, reply.as_ref()) {
                // The connection may still watch a key.
                io.hang_up(client);
                if self.is_finished {
                    return self.last_reads.insert(0, operation);
                }
            }
        }
        let Self { racers, last_reads, .. } = self;
        if let Some(operation) = racers[racer].queue.pop_front().or_else(|| last_reads.pop()) {
            self.send(io, racer, operation);
        }
    }

    /// Starts a burst of the racers that are idle, at every other tick on average.
    fn tick(&mut self, io: &mut Io<'_>) {
        self.advance_all(io);
        let Self { racers, workload, round, bursts_left, doubtful, connections, .. } = self;
        let Some(workload) = workload.as_mut() else { return };
        if workload.random.random() {
            return;
        }
        if *bursts_left == 0 {
            (*round, *bursts_left) = (*round + 1, workload.random.random_range(2..=BURSTS_MAX));
        }
        *bursts_left -= 1;
        let key = RaceKey { round: *round, is_second: workload.random.random_ratio(1, 4) };
        let spread_us = 4 * io.env.options.network.delay_max_us;

        for (racer, client) in racers.iter_mut().zip(connections.clone()) {
            if racer.sent.is_none() && racer.queue.is_empty() {
                for _ in 0..workload.random.random_range(1..=3) {
                    racer.queue.push_back(workload.draw(key));
                }
                let looks_back = workload.random.random_ratio(1, 4);
                let old = doubtful.choose(&mut workload.random).filter(|_| looks_back);
                racer.queue.extend(old.copied().map(Operation::plain_read));
                let delay_us = workload.random.random_range(0..=spread_us);
                io.env.schedule(delay_us, SimEvent::Client { client });
            }
        }
    }

    fn end(&mut self, io: &mut Io<'_>) {
        let now_us = io.env.now_us;
        for racer in 0..self.racers.len() {
            self.racers[racer].queue.clear();
            if let Some((operation, call)) = self.racers[racer].sent.take() {
                self.record(racer, &operation, call, now_us);
            }
        }
        self.is_finished = true;
    }

    /// Takes the reply to the partitioner's command, if this is its connection.
    fn receive(&mut self, _io: &mut Io<'_>, client: usize, _bytes: &[u8]) -> bool {
        let partitioner = self.partitioner.as_mut().filter(|it| it.client == client);
        partitioner.map(|it| it.sent_us = None).is_some()
    }

    fn acknowledged(&self) -> usize {
        self.acknowledged
    }
}

/// Reads every key on the healed cluster, first plainly and then through the log, which would
/// decide a slot that is still pending. Then judges each key's history.
pub(crate) fn check_final_state(world: &mut World) {
    let keys: Vec<RaceKey> = world.clients.family::<Races>().calls.keys().copied().collect();
    if !world.clients.family::<Races>().pending.is_empty() {
        world.truth.sample_health(&world.env, &world.hosts);
        world.run_until(world.env.now_us + PENDING_US);
        world.truth.sample_health(&world.env, &world.hosts);
    }
    for read in [Operation::plain_read, Operation::full_read] {
        world.clients.family_mut::<Races>().last_reads = keys.iter().copied().map(read).collect();
        if !finish_last_reads(world) {
            return;
        }
    }
    for (key, index, ended_us) in std::mem::take(&mut world.clients.family_mut::<Races>().pending) {
        let call =
            world.clients.family_mut::<Races>().calls.get_mut(&key).map(|calls| &mut calls[index]);
        call.expect("it was recorded").ended_us =
            world.truth.health.after_calm(ended_us, PENDING_US).unwrap_or(u64::MAX);
    }
    for key in keys {
        world.env.books.check("K1");
        let (calls, name) = (world.clients.family::<Races>().history(key), Key::plain(key.name()));
        if let Err(text) = judge(&mut world.env, &world.truth.clocks, &name, &calls, model) {
            world.truth.history.violate(ONE_ORDER, &name, text);
        }
    }
}

/// A plain read may return any write that is still in flight and that a later read misses. It still
/// must not return anything that was replaced before it began.
pub(super) fn model(clocks: &Clocks) -> Redis<'_> {
    Redis { clocks: Some(clocks), may_show_early: |_, _| true, watches_values: true }
}

fn finish_last_reads(world: &mut World) -> bool {
    finish_reads(world, |races: &mut Races, io| {
        races.advance_all(io);
        let sent = races.racers.iter().find_map(|racer| Some(&racer.sent.as_ref()?.0));
        sent.or(races.last_reads.last()).map(|read| read.key.name())
    })
}

#[cfg(test)]
mod tests {
    use super::Races;
    use crate::run::run_phases;
    use crate::scenario::Scenario;
    use crate::world::World;

    /// With a primary the log orders everything, so this tests the model against the server.
    #[test]
    fn racers_agree_with_a_primary() {
        let text = "name = \"races\"\nduration = \"10s\"\n\
                    [cluster]\nmode = \"primary-secondary\"\n[random]\nracers = 4\n";
        let mut world = World::new(Scenario::from_toml(text).unwrap(), false);
        run_phases(&mut world);
        assert_eq!(world.truth.history.violations(), []);
        let Races { acknowledged, .. } = *world.clients.family();
        assert!(acknowledged > 150, "{acknowledged}");
    }

    #[test]
    fn racers_run_undeclared_scripts_in_single_partition_databases() {
        let text = "name = \"races\"\nduration = \"10s\"\n\
                    [random]\nracers = 4\nsingle_partition = true\n";
        let mut world = World::new(Scenario::from_toml(text).unwrap(), false);
        run_phases(&mut world);
        assert_eq!(world.truth.history.violations(), []);
        let calls = world.clients.family::<Races>().calls.values().flatten();
        assert!(calls.filter(|call| call.label.ends_with("Undeclared")).count() > 10);
    }
}
