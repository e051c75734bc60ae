//! Two clients that race a transaction across partitions with a `SET` or `DEL` at level `one`.
//!
//! Each trial stores a new key on all replicas. The transaction then changes that key only if it
//! still has its first value, so in either order the write at `one` has the last word.
//!
//! - SP3: the transaction does not undo that write.
//!
//! A `DEL` at `one` removes only what its replica has heard of. So it is excused during a fault,
//! and if neither it nor the transaction knew of the other (`missed_deletes.rs`). A `SET` is
//! excused if it stays as a losing sibling, and clocks differ by more than the log backdates.

use std::collections::BTreeSet;
use std::ops::Range;

use peerage_core::bounds::Bound;
use peerage_core::hash::Key;
use peerage_core::shard::Record;
use rand::RngExt as _;

use super::missed_deletes::Witness;
use super::{RECOVERY_US, last_reply, may_begin, step_us};
use crate::clients::family::ClientFamily;
use crate::clients::io::Io;
use crate::clients::resp::replies::Reply;
use crate::clients::resp::{Words, words};
use crate::machines::process::rounds::Contact;
use crate::machines::{Family, SimEvent};
use crate::oracle::ledger::Event;
use crate::scenario::Place;
use crate::scenario::keyspace::WEAK_PREFIX;
use crate::trace::excuses::Cause;
use crate::trace::reasons::{INVERTED_TIMESTAMPS, LONE_DELETE, LOST_WRITE};
use crate::workloads::final_reads::finish_reads;
use crate::world::World;

const NOT_UNDONE: &str = "SP3 a transaction undoes no write at one";
pub(crate) const CONNECTIONS: usize = 2;
/// Ends the name of the transaction's first key.
const HOME: &str = ":home";
/// The value that the script writes.
const CHANGED: &str = "changed";
const SCRIPT: &str = "redis.call('incr', KEYS[1]) if redis.call('get', KEYS[2]) == 'first' then \
                      redis.call('set', KEYS[2], ARGV[1]) end";
/// A trial begins at one in so many ticks.
const TICKS_PER_TRIAL: u32 = 8;
/// The time in which all replicas of a healthy cluster hear of a write.
const HEARING_US: u64 = 1_000_000;

#[derive(Debug, Default)]
pub(crate) struct WeakWriters {
    connections: Range<usize>,
    /// What each client is doing for the last trial.
    steps: [Option<Step>; CONNECTIONS],
    trials: Vec<Trial>,
    final_values: Vec<Reply>,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Store,
    Transact,
    WaitUntil(u64),
    Write,
    ReadAll,
}

#[derive(Debug, Default)]
struct Trial {
    deletes: bool,
    began_us: u64,
    /// When the write at `one` was acknowledged.
    acknowledged_us: Option<u64>,
    /// When a replica first stored the transaction's value.
    changed_us: Option<u64>,
    /// The plain writes of the key.
    events: BTreeSet<Event>,
    is_committed: bool,
    /// Whether a replica has stored the transaction's value beside another.
    has_siblings: bool,
    witness: Option<Witness>,
}

impl WeakWriters {
    pub(crate) fn new(connections: Range<usize>) -> Self {
        Self { connections, ..Self::default() }
    }

    fn send(&mut self, io: &mut Io<'_>, index: usize, step: Step, level: &str, command: Words) {
        let client = self.connections.start + index;
        let via = io.env.rng_now(Family::Wire, client, 3).random_range(0..io.hosts.len());
        let pipeline =
            [words("SELECT 1"), words(&format!("KV.CONSISTENCY LEVEL {level}")), command];
        self.steps[index] = io.send_resp(client, via, &pipeline).then_some(step);
    }

    fn begin_race(&mut self, io: &mut Io<'_>, key: &str) {
        let command =
            ["EVAL", SCRIPT, "2", &format!("{key}{HOME}"), key, CHANGED].map(String::from);
        self.send(io, 0, Step::Transact, "quorum", command.to_vec());
        let client = self.connections.start + 1;
        let delay_us =
            io.env.rng_now(Family::Wire, client, 4).random_range(0..=8 * step_us(io.env));
        self.steps[1] = Some(Step::WaitUntil(io.env.now_us + delay_us));
        io.env.schedule(delay_us, SimEvent::Client { client });
    }
}

impl ClientFamily for WeakWriters {
    fn connections(&self) -> Range<usize> {
        self.connections.clone()
    }

    fn advance(&mut self, io: &mut Io<'_>, index: usize) {
        let Some(step) = self.steps[index] else { return };
        let number = self.trials.len() - 1;
        let (trial, key) = (&mut self.trials[number], key(number));
        if let Step::WaitUntil(at_us) = step {
            if at_us <= io.env.now_us {
                let line =
                    if trial.deletes { format!("DEL {key}") } else { format!("SET {key} last") };
                self.send(io, index, Step::Write, "one", words(&line));
            }
        } else if let Some(reply) = last_reply(io, self.connections.start + index) {
            self.steps[index] = None;
            match (step, reply) {
                (Step::Store, Reply::Text(_)) => self.begin_race(io, &key),
                (Step::Write, Reply::Text(_)) => trial.acknowledged_us = Some(io.env.now_us),
                (Step::ReadAll, Reply::Array(values)) => self.final_values = values,
                _ => {}
            }
        }
    }

    fn tick(&mut self, io: &mut Io<'_>) {
        (0..CONNECTIONS).for_each(|index| self.advance(io, index));
        let mut random = io.env.rng_now(Family::Wire, self.connections.start, 4);
        if self.steps.iter().all(Option::is_none)
            && may_begin(io)
            && random.random_ratio(1, TICKS_PER_TRIAL)
        {
            let command = words(&format!("SET {} first", key(self.trials.len())));
            self.trials.push(Trial {
                deletes: random.random(),
                began_us: io.env.now_us,
                ..Trial::default()
            });
            self.send(io, 0, Step::Store, "all", command);
        }
    }

    fn end(&mut self, _io: &mut Io<'_>) {
        self.steps = [None; CONNECTIONS];
    }

    fn on_put(&mut self, place: Place, records: &[Box<Record>], now_us: u64) {
        let Some(last) = self.trials.len().checked_sub(1) else { return };
        for record in records {
            let named = trial_of(&record.key).filter(|it| it.0 <= last);
            // A vote matters only until both clients have replies, and the next trial begins.
            let trial = &mut self.trials[named.map_or(last, |it| it.0)];
            match named {
                Some((_, true)) => trial.on_home_put(record),
                Some((_, false)) => trial.on_key_put(record, now_us),
                None => {}
            }
            if let Some(witness) = &mut trial.witness {
                witness.on_put(place, record, now_us);
            }
        }
    }

    fn on_contact(&mut self, place: Place, contact: Contact, now_us: u64) {
        if let Some(witness) = self.trials.last_mut().and_then(|it| it.witness.as_mut()) {
            witness.on_contact(place, contact, now_us);
        }
    }
}

impl Trial {
    fn on_key_put(&mut self, record: &Record, now_us: u64) {
        let plain = record.dots.iter().filter(|dot| !dot.actor.is_log());
        self.events.extend(plain.map(|&dot| (record.partition, dot)));
        if record.object.entries.iter().any(|it| it.payload == CHANGED) {
            self.changed_us.get_or_insert(now_us);
            self.has_siblings |= record.object.entries.len() > 1;
        }
        if self.deletes {
            self.witness.get_or_insert_with(|| Witness::of(record));
        }
    }

    fn on_home_put(&mut self, record: &Record) {
        if !record.object.entries.is_empty()
            && !std::mem::replace(&mut self.is_committed, true)
            && let Some(witness) = &mut self.witness
        {
            witness.on_commit(record.partition);
        }
    }

    /// Whether the transaction's value may be the key's last.
    fn may_stay_changed(&self, world: &mut World, key: &Key) -> bool {
        let Some(changed_us) = self.acknowledged_us.and(self.changed_us) else {
            return self.acknowledged_us.is_none();
        };
        let World { truth, env, .. } = world;
        let (from_us, to_us) = (self.began_us.saturating_sub(RECOVERY_US), changed_us + HEARING_US);
        let was_calm = truth.health.after_calm(from_us, to_us - from_us) == Some(to_us);
        let cause = Cause::new("level one", self.began_us..=changed_us);
        let is_unaware = self.witness.as_ref().is_some_and(Witness::missed_each_other);
        let period_us = self.began_us..=changed_us.max(self.acknowledged_us.unwrap_or(0));
        let skew_ms = 2 * truth.clocks.wall_error_us(period_us.clone()) / 1_000;
        let is_outdated = !self.deletes && self.has_siblings && skew_ms > Bound::BackdatingMs.get();
        let clock = truth.clocks.wall_wrong_during(period_us).filter(|_| is_outdated);
        let is_missed = is_unaware || self.deletes && !was_calm;
        env.books.excuse(LONE_DELETE, key, is_missed.then_some(cause))
            || env.books.excuse(INVERTED_TIMESTAMPS, key, clock)
            || env.books.excuse(
                LOST_WRITE,
                key,
                truth.history.loss_among(self.events.iter().copied()),
            )
    }
}

fn key(trial: usize) -> String {
    format!("{WEAK_PREFIX}{trial}")
}

/// The number of the trial that uses a key, and whether that is the transaction's first key.
fn trial_of(key: &Key) -> Option<(usize, bool)> {
    let name =
        key.bytes.strip_prefix(WEAK_PREFIX.as_bytes()).filter(|_| !key.bucket.is_internal())?;
    let name = str::from_utf8(name).ok()?;
    Some((name.trim_end_matches(HOME).parse().ok()?, name.ends_with(HOME)))
}

/// Reads the key of every trial from the healed cluster.
pub(super) fn check_final_state(world: &mut World) {
    finish_reads(world, |writers: &mut WeakWriters, io| {
        let is_unread = writers.final_values.len() < writers.trials.len();
        if writers.steps[0].is_some() {
            writers.advance(io, 0);
        } else if is_unread {
            let command = words("MGET").into_iter().chain((0..writers.trials.len()).map(key));
            writers.send(io, 0, Step::ReadAll, "all", command.collect());
        }
        is_unread.then(|| key(0))
    });
    let WeakWriters { trials, final_values, .. } = world.clients.family_mut();
    let trials = std::mem::take(trials).into_iter().zip(std::mem::take(final_values));
    for (number, (trial, value)) in trials.enumerate() {
        if trial.acknowledged_us.is_some() {
            world.env.books.check("SP3");
        }
        let key = Key::plain(key(number));
        if matches!(value, Reply::Text(text) if text == CHANGED)
            && !trial.may_stay_changed(world, &key)
        {
            let text = format!("the transaction's value remains after {trial:?}");
            world.truth.history.violate(NOT_UNDONE, &key, text);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::run::run;
    use crate::scenario::Scenario;
    use crate::trace::reasons::LONE_DELETE;

    /// Two replicas decide a round long before the third hears of it. Most seeds have such a trial.
    #[test]
    fn a_far_replica_misses_a_transaction_without_any_fault() {
        let text = "name = 'far'\nnodes = 3\nduration = '40s'\n\
                    cluster.partitions = 1\nrandom.spanning = 1\n\
                    [[site]]\nname = 'eu'\nnodes = ['n1', 'n2']\nlatency = '20ms'\n\
                    [[site]]\nname = 'us'\nnodes = ['n3']\nlatency = '20ms'\n";
        assert!((2..30).any(|seed| {
            let scenario = Scenario::from_toml(&format!("seed = {seed}\n{text}")).unwrap();
            let outcome = run(scenario, false);
            assert_eq!(outcome.violations, []);
            outcome.account.exemptions.contains_key(LONE_DELETE.text)
        }));
    }
}
