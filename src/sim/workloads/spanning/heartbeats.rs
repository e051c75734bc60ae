//! One transaction at a time, on keys that two other clients keep setting until it has ended.
//!
//! One writer counts up at `quorum`, on the keys `a` and `b` in turn. The other sets `c` and `d` at
//! `one` or `local`, so no lock slows it down. Each trial has new keys. On a healthy cluster:
//!
//! - SP2: the transaction succeeds, and if it only reads, so does every write at `quorum`.
//! - SP1: it sees two consecutive counts, and the last two counts remain after it.

use std::ops::Range;

use rand::RngExt as _;

use super::{
    FAST_STEP_US, RECOVERY_US, SERIALIZABLE, SERVED, is_calm_since, last_reply, may_begin, step_us,
};
use crate::clients::family::ClientFamily;
use crate::clients::io::Io;
use crate::clients::resp::replies::Reply;
use crate::clients::resp::words;
use crate::machines::{Family, SimEvent};
use crate::workloads::final_reads::finish_reads;
use crate::world::World;

pub(crate) const CONNECTIONS: usize = 3;
const TRANSACTOR: usize = 0;
const COUNTER: usize = 1;
const WEAK_WRITER: usize = 2;
const JUDGED: &str = "SP2 a transaction succeeded beside steady writes";
/// A trial begins at one in so many ticks.
const TICKS_PER_TRIAL: u32 = 16;
/// The most writes of a client in a trial that faults may prolong.
const UNJUDGED_WRITES_MAX: u64 = 12;
/// Between sites that are farther apart, a transaction may outlast its client's patience.
pub(crate) const SITE_LATENCY_US_MAX: u64 = 75_000;
/// The shortest average pause between two writes.
const PAUSE_US_MIN: u64 = 1_000;

#[derive(Debug, Default)]
pub(crate) struct Heartbeats {
    connections: Range<usize>,
    states: [State; CONNECTIONS],
    trial: Trial,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Idle,
    PausingUntil(u64),
    Writing,
    Transacting,
    ReadingBack,
}

#[derive(Debug, Default)]
struct Trial {
    number: u64,
    began_us: u64,
    only_reads: bool,
    /// The node of each client, and the writes that the client has sent.
    nodes: [usize; CONNECTIONS],
    writes: [u64; CONNECTIONS],
}

impl Heartbeats {
    pub(crate) fn new(connections: Range<usize>) -> Self {
        Self { connections, ..Self::default() }
    }

    fn is_idle(&self) -> bool {
        self.states == [State::Idle; CONNECTIONS]
    }

    fn begin_trial(&mut self, io: &mut Io<'_>, only_reads: bool) {
        let mut random = io.env.rng_now(Family::Wire, self.connections.start, 6);
        let work = match (only_reads, random.random::<bool>()) {
            (true, _) => "MGET @c @d",
            (false, true) => "APPEND @a +, APPEND @b +, APPEND @c +, GET @d",
            (false, false) => "APPEND @b +, SET @c 0, GETDEL @d",
        };
        self.trial = Trial {
            number: self.trial.number + 1,
            began_us: io.env.now_us,
            only_reads,
            nodes: std::array::from_fn(|_| random.random_range(0..io.hosts.len())),
            writes: [0; CONNECTIONS],
        };
        let commands = format!("MULTI, GET @a, GET @b, {work}, EXEC");
        self.send(io, TRANSACTOR, State::Transacting, &commands);
        self.pause(io, COUNTER);
        self.pause(io, WEAK_WRITER);
    }

    /// Sends commands that are separated by commas. An `@` stands for the prefix of the keys.
    fn send(&mut self, io: &mut Io<'_>, index: usize, state: State, commands: &str) {
        let has_sites = io.env.options.sites().latency_max_us() > 0;
        let level = match index {
            WEAK_WRITER if has_sites && self.trial.number.is_multiple_of(2) => "local",
            WEAK_WRITER => "one",
            _ => "quorum",
        };
        let commands = commands.replace('@', &format!("log:beat{}:", self.trial.number));
        let text = format!("SELECT 1, KV.CONSISTENCY LEVEL {level}, {commands}");
        let pipeline: Vec<_> = text.split(", ").map(words).collect();
        let client = self.connections.start + index;
        let is_sent = io.send_resp(client, self.trial.nodes[index], &pipeline);
        self.states[index] = if is_sent { state } else { State::Idle };
    }

    fn pause(&mut self, io: &mut Io<'_>, index: usize) {
        let (client, unit_us) = (self.connections.start + index, step_us(io.env).max(PAUSE_US_MIN));
        // A quick counter would already wait for the lock when the transaction reads.
        let steps = if index == COUNTER && !self.trial.only_reads { 12 } else { 2 };
        let pause_us = io.env.rng_now(Family::Wire, client, 5).random_range(0..=steps * unit_us);
        self.states[index] = State::PausingUntil(io.env.now_us + pause_us);
        io.env.schedule(pause_us, SimEvent::Client { client });
    }

    fn after_pause(&mut self, io: &mut Io<'_>, index: usize) {
        let count = self.trial.writes[index] + 1;
        if self.states[TRANSACTOR] == State::Idle && index == COUNTER {
            self.send(io, index, State::ReadingBack, "MGET @a @b");
        } else if self.states[TRANSACTOR] == State::Idle
            || count > UNJUDGED_WRITES_MAX && !self.is_judged(io)
        {
            self.states[index] = State::Idle;
        } else {
            self.trial.writes[index] = count;
            let keys = if index == COUNTER { ["a", "b"] } else { ["c", "d"] };
            let key = keys[usize::from(count.is_multiple_of(2))];
            self.send(io, index, State::Writing, &format!("SET @{key} {count}"));
        }
    }

    /// Whether the cluster has been healthy and below its capacity throughout the trial.
    fn is_judged(&self, io: &mut Io<'_>) -> bool {
        let latency_us = io.env.options.sites().latency_max_us();
        latency_us <= SITE_LATENCY_US_MAX
            && step_us(io.env) - latency_us <= FAST_STEP_US
            && io.env.options.flooders == 0
            && is_calm_since(io, self.trial.began_us)
    }

    /// Judges the reply to the transaction or to the last read, or the failure of a write.
    fn judge(&self, io: &mut Io<'_>, index: usize, state: State, reply: &Reply) {
        let (trial, count) = (&self.trial, last_count(reply));
        let has_failed = matches!(reply, Reply::Error(_));
        let (invariant, holds) = match state {
            State::Transacting if has_failed => (SERVED, false),
            State::Transacting => {
                io.env.books.judge(JUDGED);
                (SERIALIZABLE, count.is_some())
            }
            State::ReadingBack => (SERIALIZABLE, has_failed || count == Some(trial.writes[index])),
            State::Writing | State::Idle | State::PausingUntil(_) => {
                (SERVED, index != COUNTER || !trial.only_reads)
            }
        };
        if !holds {
            let text = format!("beside steady writes, {state:?} got {reply:?} in {trial:?}");
            io.truth.violate(invariant, text);
        }
    }
}

/// The higher count in a reply that begins with `a` and `b`, if they ever had these values at once.
fn last_count(reply: &Reply) -> Option<u64> {
    let Reply::Array(values) = reply else { return None };
    let count = |index: usize| match values.get(index)? {
        Reply::Null => Some(0),
        Reply::Text(text) => format!("0{text}").trim_end_matches('+').parse::<u64>().ok(),
        Reply::Error(_) | Reply::Array(_) => None,
    };
    let (a, b) = (count(0)?, count(1)?);
    (a.abs_diff(b) <= 1).then(|| a.max(b))
}

impl ClientFamily for Heartbeats {
    fn connections(&self) -> Range<usize> {
        self.connections.clone()
    }

    fn advance(&mut self, io: &mut Io<'_>, index: usize) {
        match self.states[index] {
            State::PausingUntil(at_us) if at_us <= io.env.now_us => self.after_pause(io, index),
            State::Idle | State::PausingUntil(_) => {}
            state @ (State::Writing | State::Transacting | State::ReadingBack) => {
                let Some(reply) = last_reply(io, self.connections.start + index) else { return };
                self.states[index] = State::Idle;
                if state == State::Writing && matches!(reply, Reply::Text(_)) {
                    self.pause(io, index);
                } else if self.is_judged(io) {
                    self.judge(io, index, state, &reply);
                }
            }
        }
    }

    fn tick(&mut self, io: &mut Io<'_>) {
        (0..CONNECTIONS).for_each(|index| self.advance(io, index));
        let mut random = io.env.rng_now(Family::Wire, self.connections.start, 5);
        if self.is_idle() && may_begin(io) && random.random_ratio(1, TICKS_PER_TRIAL) {
            self.begin_trial(io, random.random());
        }
    }

    fn end(&mut self, _io: &mut Io<'_>) {
        self.states = [State::Idle; CONNECTIONS];
    }
}

/// Runs a trial of each kind on the healed cluster, because few seeds are calm for long before.
pub(crate) fn check_at_rest(world: &mut World) {
    if world.clients.family::<Heartbeats>().connections.is_empty() {
        return;
    }
    world.truth.sample_health(&world.env, &world.hosts);
    if !world.truth.health.is_calm_since(world.env.now_us) {
        return;
    }
    world.run_until(world.env.now_us.max(world.truth.health.steady_since_us + RECOVERY_US));
    for only_reads in [true, false] {
        world.with_family(|beats: &mut Heartbeats, io| beats.begin_trial(io, only_reads));
        finish_reads(world, |beats: &mut Heartbeats, io| {
            (0..CONNECTIONS).for_each(|index| beats.advance(io, index));
            (!beats.is_idle()).then(|| String::from("a key with steady writes"))
        });
    }
}
