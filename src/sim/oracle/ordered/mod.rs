//! Keys whose operations are ordered by a Paxos log, and the oracles that judge them.
//!
//! In primary-secondary mode that is every key. In masterless mode it is the keys whose names begin
//! with `log:` (an ordinary bucket, where plain reads and deletes bypass the log) or with `lin:` (a
//! linearizable bucket), and the hidden keys of uploads. The causal oracle does not see these keys.
//!
//! - L1: their history is linearizable, and a retry returns the first result.
//! - L2: a dot of a log names one write.
//! - L3: a replica accepts a slot only when its disk holds the earlier ones.

mod causal_keys;
mod provisional;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use peerage_core::api::{CHUNK_BUCKET, STAGING_BUCKET};
use peerage_core::causality::Dot;
use peerage_core::hash::{Key, PartitionId};
use peerage_core::shard::{
    ACCEPTOR_BUCKET, AcceptedEntry, LEDGER_BUCKET, PAGE_BUCKET, RESULT_BUCKET, Record, UNDO_BUCKET,
};

use super::clocks::Clocks;
use super::durable_output::excuse_lost_copy;
use super::ledger::Event;
use super::linearizability::{self, Action, Call, Observed};
use super::write_observer::PutId;
use super::{GroundTruth, History, WriteId};
use crate::scenario::keyspace::{VOTED_PREFIX, bucket_of};
use crate::scenario::{Place, Request};
use crate::trace::excuses::Cause;
use crate::trace::reasons::HIDDEN_DAMAGE;
pub(crate) use provisional::{void_forced_out_writes, void_lost_writes};

pub(crate) const L1: &str = "L1 operations through the log are linearizable";

/// The write that each value belongs to.
type Values = BTreeMap<(Key, Bytes), WriteId>;

/// What the simulator knows about ordered keys.
#[derive(Debug, Default)]
pub(crate) struct Ordered {
    pub(crate) has_primary: bool,
    /// Whether a user's commands run, whose keys the causal oracle cannot follow.
    pub(crate) has_user_keys: bool,
    /// Every operation that may have had an effect, or that returned a result.
    pub(crate) calls: Vec<Call>,
    /// Values that reads returned which promise no order, and when.
    pub(crate) unordered_reads: Vec<(Key, Bytes, u64)>,
    /// The keys that clients have named, and the same as they are stored.
    pub(crate) keys: BTreeSet<Key>,
    pub(crate) stored_keys: BTreeSet<Key>,
    /// The key of each dot of a log, and its value once that was seen.
    decided: BTreeMap<Event, (Key, Option<Bytes>)>,
    /// The dots that have been reported for naming two writes.
    forked: BTreeSet<Event>,
    /// The newest durable vote of each node in each log.
    last_votes: BTreeMap<(Place, PartitionId), Rc<AcceptedEntry>>,
    /// The dots of those votes at the time of a forced removal, and that removal.
    surviving_votes: BTreeMap<(Place, Event), Cause>,
    /// Versions with an expiry. Each replica purges them in its own time.
    expiring: BTreeSet<(Key, Dot)>,
    /// When the hidden keys of unfinished uploads expire.
    upload_expiries_ms: BTreeSet<u64>,
    /// The put that first stored each dot of a log, with its slot, until another one stores it.
    first_puts: BTreeMap<Event, (PutId, Option<Rc<AcceptedEntry>>)>,
    /// Accepted slots that are not durable yet.
    votes: BTreeMap<PutId, (PartitionId, Rc<AcceptedEntry>)>,
    /// The dots for which each node has stored a vote, with their keys.
    voted: BTreeMap<(Place, Event), Key>,
    /// The plain values that each node has stored inside votes, with the dots of those votes.
    written_back: BTreeMap<(Place, Event), Vec<Dot>>,
    /// For each dot of a log on a key of the causal oracle: its slot, and the vote for it.
    proposals: BTreeMap<Event, (Rc<AcceptedEntry>, PutId)>,
    /// Writes whose clients were told that they took effect.
    pub(crate) acknowledged: usize,
    /// The former pages that replicas have kept while they caught up.
    pub(crate) undo_records: usize,
    /// Whether any replica has stored a record of a transaction across partitions.
    pub(crate) has_seen_intents: bool,
}

impl Ordered {
    pub(crate) fn is_ordered(&self, key: &Key) -> bool {
        self.has_primary
            || bucket_of(key).is_some()
            || crate::scenario::keyspace::holds_functions(key)
            || [STAGING_BUCKET, CHUNK_BUCKET].contains(&key.bucket)
            || self.has_user_keys && !key.bucket.is_internal()
    }

    /// Whether the linearizability oracle judges a request.
    pub(crate) fn is_ordered_request(&self, request: &Request) -> bool {
        self.has_primary
            || matches!(request, Request::Conditional(_))
            || request.keys().into_iter().any(|key| self.is_ordered(key))
    }

    /// Remembers the last vote of each node, which it may apply once the others are gone.
    pub(crate) fn note_forced_removal(&mut self, now_us: u64) {
        for (&(place, partition), slot) in &self.last_votes {
            let cause = Cause::new("force_remove", now_us..=now_us);
            let dots = slot.items.iter().flat_map(|item| &item.dots);
            self.surviving_votes.extend(dots.map(|&dot| ((place, (partition, dot)), cause)));
        }
    }

    /// Checks a record that a node puts. Returns whether it belongs to the log's oracles.
    pub(crate) fn observe(
        &mut self,
        history: &mut History,
        values: &Values,
        put: PutId,
        record: &Record,
    ) -> bool {
        let (key, partition) = (&record.key, record.partition);
        if key.bucket == UNDO_BUCKET {
            self.undo_records += record.object.entries.len();
            return true;
        }
        if key.bucket == ACCEPTOR_BUCKET {
            if let Some(slot) = AcceptedEntry::of(record).map(Rc::new) {
                self.on_proposal(history, partition, &slot, put);
                self.votes.insert(put, (partition, slot));
            }
            return true;
        }
        let dots = record.dots.iter().copied().chain(record.object.dots());
        for dot in dots.filter(|dot| dot.actor.is_log()) {
            let entry = record.object.entries.iter().find(|entry| entry.dot == dot);
            let value = entry.map(|entry| &entry.payload);
            let known = self.decided.entry((partition, dot));
            let (first_key, first_value) = known.or_insert_with(|| (key.clone(), None));
            let first_value = value.map(|value| &*first_value.get_or_insert_with(|| value.clone()));
            if (first_key != key || first_value != value) && self.forked.insert((partition, dot)) {
                let node = put.0 + 1;
                let text = format!("n{node} stores another write as {dot} than was stored before");
                history.violate("L2 a dot of a log names one write", key, text);
            }
        }
        let is_upload = key.bucket == STAGING_BUCKET;
        if is_upload {
            self.upload_expiries_ms.extend(record.object.entries.iter().map(|it| it.expiry_ms));
        }
        let is_ordered = is_upload
            || key.bucket == CHUNK_BUCKET
            || !key.bucket.is_internal() && self.is_ordered(key);
        if is_ordered {
            self.stored_keys.insert(key.clone());
            let expiring = record.object.entries.iter().filter(|entry| entry.expiry_ms != 0);
            self.expiring.extend(expiring.map(|entry| (key.clone(), entry.dot)));
        }
        if !is_ordered {
            self.observe_decided(history, values, put.0, record);
        }
        self.has_seen_intents |= key.bucket == LEDGER_BUCKET;
        is_ordered || [RESULT_BUCKET, PAGE_BUCKET, LEDGER_BUCKET].contains(&key.bucket)
    }

    /// Judges the whole history of the ordered keys.
    pub(crate) fn check(&mut self, history: &mut History, clocks: &Clocks) {
        let Self { calls, unordered_reads, .. } = self;
        let mut found = linearizability::check(calls, clocks, history);
        for (key, value, at_us) in unordered_reads.iter() {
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
            history.violate(L1, &key, text);
        }
    }

    /// Whether this is the hidden key of an upload, and no clock has reached the expiry of any.
    /// Replicas must then keep it like a key without a TTL.
    pub(crate) fn is_live_upload(&self, key: &Key, history: &History) -> bool {
        key.bucket == STAGING_BUCKET
            && self.upload_expiries_ms.first().is_none_or(|&it| it > history.highest_unix_ms)
    }

    /// Whether the disk of a node has held a vote with this write of a key.
    pub(super) fn has_voted(&self, place: Place, event: Event, key: &Key) -> bool {
        self.voted.get(&(place, event)) == Some(key)
    }

    /// Whether the disk of a node has held a plain value in a vote that has been decided.
    pub(super) fn has_written_back(&self, place: Place, event: Event) -> bool {
        let mut votes = self.written_back.get(&(place, event)).into_iter().flatten();
        votes.any(|&dot| self.decided.contains_key(&(event.0, dot)))
    }

    /// The writes of a key for which a disk has held a vote, each with its node.
    pub(crate) fn votes_on(&self, key: &[u8]) -> impl Iterator<Item = (Place, Dot)> {
        let votes = self.voted.iter().filter(move |(_, it)| it.bytes == key);
        votes.map(|(&(place, (_, dot)), _)| (place, dot))
    }

    /// Whether a node has put a vote with this write, and has not been told that it is durable.
    pub(super) fn has_unreported_vote(&self, place: Place, (partition, dot): Event) -> bool {
        let mut votes = self.votes.iter().filter(|(put, it)| (put.0, it.0) == (place, partition));
        votes.any(|(_, (_, slot))| slot.items.iter().any(|item| item.dots.contains(&dot)))
    }

    pub(crate) fn expires(&self, key: &Key, dot: Dot) -> bool {
        self.expiring.contains(&(key.clone(), dot))
    }

    /// Notes a read between two times. Unless it `is_ordered`, it may return any older value.
    pub(crate) fn note_read(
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
            self.unordered_reads.extend(value.map(|value| (key, value, ended_us)));
        }
    }

    /// The keys whose stored values have all begun with this prefix.
    pub(crate) fn keys_with_values_like(&self, prefix: &[u8]) -> BTreeSet<Key> {
        let mut keys = self.keys.clone();
        for (key, value) in self.decided.values() {
            if value.as_ref().is_some_and(|value| !value.starts_with(prefix)) {
                keys.remove(key);
            }
        }
        keys
    }
}

/// Checks the vote in a put that has become durable.
pub(super) fn check_vote(truth: &mut GroundTruth, put: PutId) {
    let place: Place = put.0;
    let Some((partition, slot)) = truth.ordered.votes.remove(&put) else { return };
    truth.ordered.last_votes.insert((place, partition), Rc::clone(&slot));
    let is_followed =
        |key: &Key| truth.history.has_key(key) || key.bytes.starts_with(VOTED_PREFIX.as_bytes());
    for item in slot.items.iter().filter(|item| is_followed(&item.key)) {
        truth
            .ordered
            .voted
            .extend(item.dots.iter().map(|&dot| ((place, (partition, dot)), item.key.clone())));
        for plain in item.object.dots().filter(|dot| !dot.actor.is_log()) {
            let votes = truth.ordered.written_back.entry((place, (partition, plain)));
            votes.or_default().extend(&item.dots);
        }
    }
    let event = (partition, slot.before);
    if slot.before.seq > 0
        && !truth.has_stored(place, event)
        && !excuse_lost_copy(truth, None, event)
    {
        let cause = truth.unrepaired(place);
        if truth.history.excuses.grant(HIDDEN_DAMAGE, None, cause) {
            return;
        }
        let text = format!("n{} accepted the slot after {}, which it lacks", place + 1, event.1);
        truth.violate("L3 a replica accepts slots without gaps", text);
    }
}
