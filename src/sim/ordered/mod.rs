//! Keys whose operations are ordered by a Paxos log, and the oracles that judge them.
//!
//! In primary-secondary mode that is every key. In masterless mode it is the keys whose names begin
//! with `log:` (an ordinary bucket, where plain reads and deletes bypass the log) or with `lin:` (a
//! linearizable bucket). The causal oracle does not see these keys.
//!
//! - L1: their history is linearizable, and a retry returns the first result.
//! - L2: a dot of a log names one write.
//! - L3: a replica accepts a slot only when its disk holds the earlier ones.

mod causal_keys;
mod client;
mod request;
mod workload;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;

pub use request::{Conditional, LogOptions, Verb};

use super::oracle::ledger::Event;
use super::oracle::linearizability::{self, Action, Call, Observed};
use super::oracle::write_observer::PutId;
use super::scenario::{self, Request};
use super::world::World;
use super::world::network::Place;
use crate::api::{BucketChange, Mode};
use crate::causality::Dot;
use crate::cluster;
use crate::hash::{BucketId, Key};
use crate::limits::CHANGE_TIMEOUT_MS;
use crate::shard::{ACCEPTOR_BUCKET, AcceptedEntry, RESULT_BUCKET, Record};
use client::Running;

/// The buckets of ordered keys in masterless mode. A key's name begins with that of its bucket.
const ORDINARY: &str = "log";
const LINEARIZABLE: &str = "lin";

const L1: &str = "L1 operations through the log are linearizable";

/// What the simulator knows about ordered keys.
#[derive(Debug, Default)]
pub(super) struct Ordered {
    /// Every operation that may have had an effect, or that returned a result.
    calls: Vec<Call>,
    /// Values that reads returned which promise no order, and when.
    glimpses: Vec<(Key, Bytes, u64)>,
    /// The operation of each client that is under way.
    running: BTreeMap<usize, Running>,
    /// The context token of each client's last read of a key, with the value read.
    tokens: BTreeMap<(usize, Key), (String, Option<Bytes>)>,
    /// The keys that clients have named, and the same as they are stored.
    pub(super) keys: BTreeSet<Key>,
    pub(super) stored_keys: BTreeSet<Key>,
    /// The key of each dot of a log, and its value once that was seen.
    decided: BTreeMap<Event, (Key, Option<Bytes>)>,
    /// Versions with an expiry. Each replica purges them in its own time.
    expiring: BTreeSet<(Key, Dot)>,
    /// Accepted slots that are not durable yet, each with the last dot before it.
    votes: BTreeMap<PutId, Event>,
    /// For each dot of a log on a key of the causal oracle, until it is stored: its slot.
    proposals: BTreeMap<Event, Rc<AcceptedEntry>>,
    /// Writes whose clients were told that they took effect.
    pub(super) acknowledged: usize,
}

impl Ordered {
    pub(super) fn expires(&self, key: &Key, dot: Dot) -> bool {
        self.expiring.contains(&(key.clone(), dot))
    }

    /// Notes a read between two times. Unless it `is_ordered`, it may return any older value.
    pub(super) fn note_read(
        &mut self,
        key: Key,
        value: Option<Bytes>,
        (began_us, ended_us): (u64, u64),
        is_ordered: bool,
    ) {
        if is_ordered {
            let result = Observed { existed: Some(value.is_some()), value, ..Observed::default() };
            let (ended, steps) = (Some((ended_us, vec![result])), vec![(key, Action::Read)]);
            self.calls.push(Call { began_us, ended, steps });
        } else {
            self.glimpses.extend(value.map(|value| (key, value, ended_us)));
        }
    }

    /// The keys whose stored values have all begun with this prefix.
    pub(super) fn keys_with_values_like(&self, prefix: &[u8]) -> BTreeSet<Key> {
        let mut keys = self.keys.clone();
        for (key, value) in self.decided.values() {
            if value.as_ref().is_some_and(|value| !value.starts_with(prefix)) {
                keys.remove(key);
            }
        }
        keys
    }
}

/// The bucket of an ordered key in masterless mode.
pub(super) fn bucket_of(key: &Key) -> Option<&'static str> {
    let begins_with = |name: &&str| {
        key.bytes.strip_prefix(name.as_bytes()).is_some_and(|rest| rest.starts_with(b":"))
    };
    [ORDINARY, LINEARIZABLE].into_iter().find(begins_with)
}

impl World {
    pub(super) fn has_primary(&self) -> bool {
        self.scenario.options.log.mode == Mode::PrimarySecondary
    }

    pub(super) fn is_ordered(&self, key: &Key) -> bool {
        self.has_primary() || bucket_of(key).is_some()
    }

    /// Whether the linearizability oracle judges a request.
    pub(super) fn is_ordered_request(&self, request: &Request) -> bool {
        self.has_primary()
            || matches!(request, Request::Conditional(_))
            || request.keys().into_iter().any(|key| self.is_ordered(key))
    }

    /// Creates the buckets of ordered keys, if the scenario uses any.
    pub(super) fn create_ordered_buckets(&mut self) {
        let is_named = self.scenario.steps.iter().any(|step| {
            let scenario::Action::Ask(ask) = &step.action else { return false };
            self.is_ordered_request(&ask.request)
        });
        if self.has_primary() || !is_named && self.scenario.options.log.conditional == 0 {
            return;
        }
        let are_known = |world: &Self| {
            world.machines[..world.founders()].iter().all(|machine| {
                let layout = machine.process.as_ref().and_then(|it| it.view()?.layout.as_ref());
                layout.is_some_and(|layout| {
                    [ORDINARY, LINEARIZABLE]
                        .iter()
                        .all(|it| layout.buckets.has(BucketId::named(it)))
                })
            })
        };
        for place in (0..self.founders()).cycle().take(5) {
            for name in [ORDINARY, LINEARIZABLE] {
                let change = BucketChange {
                    name: name.to_owned(),
                    creates: true,
                    linearizable: Some(name == LINEARIZABLE),
                    ..BucketChange::default()
                };
                let input = cluster::Input::Change { change, left_ms: CHANGE_TIMEOUT_MS };
                self.with(place, |process, now, out| process.on_control(now, input, out));
            }
            if self.wait(are_known) {
                return;
            }
        }
        self.complain("V1 a cluster creates a bucket", self.states());
    }

    /// Checks a record that a node puts. Returns whether it belongs to the log's oracles.
    pub(super) fn observe_ordered(&mut self, put: PutId, record: &Record) -> bool {
        let (key, partition) = (&record.key, record.partition);
        if key.bucket == ACCEPTOR_BUCKET {
            if let Some(slot) = AcceptedEntry::of(record) {
                let before = Some(slot.before).filter(|before| before.seq > 0);
                self.ordered.votes.extend(before.map(|before| (put, (partition, before))));
                self.on_proposal(partition, slot);
            }
            return true;
        }
        let dots = record.dots.iter().copied().chain(record.object.dots());
        for dot in dots.filter(|dot| dot.actor.is_log()) {
            let entry = record.object.entries.iter().find(|entry| entry.dot == dot);
            let value = entry.map(|entry| &entry.payload);
            let known = self.ordered.decided.entry((partition, dot));
            let (first_key, first_value) = known.or_insert_with(|| (key.clone(), None));
            let first_value = value.map(|value| &*first_value.get_or_insert_with(|| value.clone()));
            if first_key != key || first_value != value {
                let text =
                    format!("n{} stores another write as {dot} than was stored before", put.0 + 1);
                self.history.violate("L2 a dot of a log names one write", key, text);
            }
        }
        let is_ordered = !key.bucket.is_own() && self.is_ordered(key);
        if is_ordered {
            self.ordered.stored_keys.insert(key.clone());
            let expiring = record.object.entries.iter().filter(|entry| entry.expiry_ms != 0);
            self.ordered.expiring.extend(expiring.map(|entry| (key.clone(), entry.dot)));
        }
        if !is_ordered {
            self.observe_decided(put.0, record);
        }
        is_ordered || key.bucket == RESULT_BUCKET
    }

    /// Checks the vote in a put that has become durable.
    pub(super) fn check_vote(&mut self, put: PutId) {
        let place: Place = put.0;
        if let Some(event) = self.ordered.votes.remove(&put)
            && !self.budget.damaged.contains(&place)
            && !self.is_on_disk(place, event)
        {
            let text =
                format!("n{} accepted the slot after {}, which it lacks", place + 1, event.1);
            self.complain("L3 a replica accepts slots without gaps", text);
        }
    }

    /// Judges the whole history of the ordered keys.
    pub(super) fn check_linearizability(&mut self) {
        let Ordered { calls, glimpses, running, .. } = &mut self.ordered;
        calls.extend(std::mem::take(running).into_values().flat_map(Running::into_calls));
        let mut found = linearizability::check(calls, self.tally.clock_jumps == 0);
        for (key, value, at_us) in glimpses.iter() {
            let mut steps =
                calls.iter().filter(|call| call.began_us <= *at_us).flat_map(|it| &it.steps);
            let is_written = steps.any(|(other, action)| {
                let is_its = matches!(action, Action::Write { value: Some(it), .. } if it == value);
                other == key && (is_its || *action == Action::Increment)
            });
            if !is_written {
                let text =
                    format!("{} was read, but no write can have stored it", value.escape_ascii());
                found.push((key.clone(), text));
            }
        }
        for (key, text) in found {
            self.history.violate(L1, &key, text);
        }
    }
}
