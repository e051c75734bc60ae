//! The event trace: a rolling hash for comparing runs and, on demand, a list of events with their
//! causes.
//!
//! The hash covers the time, lane, kind and payload of every event, so two runs that diverge
//! anywhere differ from there on. A checkpoint of the hash every 1,024 events lets a comparison
//! find the block of the first difference without keeping the events.
//!
//! Happened-before order (Lamport, "Time, Clocks, and the Ordering of Events in a Distributed
//! System", CACM 1978): the events of one lane are ordered, even across restarts, because a node's
//! disk outlives its processes. Each event also follows its cause on another lane, which the event
//! queue carries beside the message bytes, never in them. World events are not ordered: one fault
//! does not cause another. Invariant: a cause has a smaller id than its effect.

pub(crate) mod account;
pub(crate) mod excuses;
pub(crate) mod journal;
pub(crate) mod payload;
pub(crate) mod reasons;
pub(crate) mod tally;

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;

use peerage_core::hash::Key;
use peerage_core::ordering::OrderBy;

use crate::scenario::Place;
use journal::Journal;
use payload::{Details, Facts};

/// Number of events between hash checkpoints.
pub const MARK_EVENTS: u64 = 1_024;

/// The index of a kept event, in chronological order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EventId(pub usize);

/// The participant at which an event happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// At a node.
    Node(Place),
    /// At a client.
    Client(usize),
    /// The network or the whole cluster; also used for violations.
    World,
}

/// One event of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceEvent {
    /// Virtual microseconds since the start.
    pub at_us: u64,
    /// Where the event happened.
    pub lane: Lane,
    /// The kind of event, from a fixed list of names.
    pub kind: &'static str,
    /// A human-readable description.
    pub text: String,
    /// The keys involved.
    pub keys: Vec<Key>,
    /// The event's cause, if that is not simply the previous event of its lane.
    pub cause: Option<EventId>,
    /// Structured details.
    pub facts: Facts,
}

/// The event trace of a run.
#[derive(Clone, Debug)]
pub struct Trace {
    hash: u128,
    events: u64,
    marks: Vec<u128>,
    kept: Option<Vec<TraceEvent>>,
    /// The cause of the next event.
    cause: Option<EventId>,
    pub(crate) journal: Journal,
    /// If set, the only times whose events are kept, the earliest last.
    windows: Option<Vec<Range<u64>>>,
    /// Whether the last event fell outside them.
    has_skipped: bool,
}

impl Trace {
    /// An empty trace. With `keep`, it stores the events as well as their hash.
    pub fn new(keep: bool) -> Self {
        let kept = keep.then(Vec::new);
        Self {
            hash: OFFSET,
            events: 0,
            marks: Vec::new(),
            kept,
            cause: None,
            journal: Journal::default(),
            windows: None,
            has_skipped: false,
        }
    }

    /// Keeps only faults, violations, and what diagrams show of these times.
    pub(crate) fn keep_only(&mut self, mut windows: Vec<Range<u64>>) {
        windows.order_by_key(|window| std::cmp::Reverse(window.start));
        self.windows = Some(windows);
    }

    /// Hashes and records one event. `text` is called only if events are kept.
    pub fn note(
        &mut self,
        at_us: u64,
        lane: impl Into<Lane>,
        kind: &'static str,
        payload: &[u8],
        text: impl FnOnce() -> String,
    ) {
        let lane = lane.into();
        self.mix(u128::from(lane.word()) << 64 | u128::from(at_us));
        self.mix_bytes(kind.as_bytes());
        self.mix_bytes(payload);
        self.events += 1;
        if self.events.is_multiple_of(MARK_EVENTS) {
            self.marks.push(self.hash);
        }
        self.keep(at_us, lane, kind, || Details::text(text()));
    }

    /// Stores an event, if events are kept, without hashing it. It must be determined by hashed
    /// events.
    pub(crate) fn keep(
        &mut self,
        at_us: u64,
        lane: Lane,
        kind: &'static str,
        details: impl FnOnce() -> Details,
    ) {
        let Some(kept) = &mut self.kept else { return };
        if let Some(windows) = &mut self.windows {
            while windows.pop_if(|window| window.end <= at_us).is_some() {}
            let is_inside = windows.last().is_some_and(|window| window.start <= at_us);
            let is_incident = lane == Lane::World || matches!(kind, "start" | "stop");
            self.has_skipped = !is_incident && (!is_inside || matches!(kind, "turn" | "disk"));
            if self.has_skipped {
                self.cause = None;
                return;
            }
        }
        let id = EventId(kept.len());
        let Details { text, keys, facts } = details();
        kept.push(TraceEvent { at_us, lane, kind, text, keys, cause: self.cause, facts });
        self.cause = Some(id);
    }

    /// Replaces the details of the last kept event.
    pub(crate) fn explain(&mut self, details: impl FnOnce() -> Details) {
        let kept = self.kept.as_mut().filter(|_| !self.has_skipped);
        let Some(last) = kept.and_then(|kept| kept.last_mut()) else { return };
        let Details { text, keys, facts } = details();
        *last = TraceEvent { text, keys, facts, ..last.clone() };
    }

    /// The cause of the next event.
    pub(crate) fn cause(&self) -> Option<EventId> {
        self.cause
    }

    /// Sets the cause of the next event.
    pub(crate) fn resume(&mut self, cause: Option<EventId>) {
        self.cause = cause;
    }

    /// The causal past of `event`, including itself.
    pub fn causal_past(&self, event: EventId) -> BTreeSet<EventId> {
        let before = self.before_on_lane();
        let mut past = BTreeSet::new();
        let mut open = vec![event];
        while let Some(id) = open.pop() {
            let Some(found) = self.events().get(id.0) else { continue };
            if past.insert(id) {
                open.extend(found.cause);
                open.extend(before[id.0]);
            }
        }
        past
    }

    /// Each event's predecessor on its lane.
    fn before_on_lane(&self) -> Vec<Option<EventId>> {
        let mut last = std::collections::BTreeMap::new();
        let before = (0..).zip(self.events()).map(|(index, event)| match event.lane {
            Lane::Node(_) | Lane::Client(_) => last.insert(event.lane, EventId(index)),
            Lane::World => None,
        });
        before.collect()
    }

    /// The hash of everything so far.
    pub fn hash(&self) -> u128 {
        self.hash
    }

    /// Number of events so far.
    pub fn len(&self) -> u64 {
        self.events
    }

    /// Whether the trace has no events.
    pub fn is_empty(&self) -> bool {
        self.events == 0
    }

    /// The kept events; empty if events are not kept.
    pub fn events(&self) -> &[TraceEvent] {
        self.kept.as_deref().unwrap_or_default()
    }

    /// The index of the first differing event if both traces keep their events, else the start of
    /// the first differing block of [`MARK_EVENTS`]. `None` if they are equal.
    pub fn first_difference(&self, other: &Self) -> Option<u64> {
        if self.hash == other.hash && self.events == other.events {
            return None;
        }
        if let (Some(ours), Some(theirs)) = (&self.kept, &other.kept) {
            let equal = ours.iter().zip(theirs).take_while(|(a, b)| a == b).count();
            return Some(equal as u64);
        }
        let equal = self.marks.iter().zip(&other.marks).take_while(|(a, b)| a == b).count();
        Some(equal as u64 * MARK_EVENTS)
    }

    fn mix(&mut self, word: u128) {
        self.hash = (self.hash ^ word).wrapping_mul(PRIME);
        // Multiplication only carries upwards: bring the high half back down.
        self.hash ^= self.hash >> 71;
    }

    fn mix_bytes(&mut self, bytes: &[u8]) {
        self.mix(bytes.len() as u128);
        let (words, rest) = bytes.as_chunks::<16>();
        for word in words {
            self.mix(u128::from_le_bytes(*word));
        }
        if !rest.is_empty() {
            let mut word = [0; 16];
            word[..rest.len()].copy_from_slice(rest);
            self.mix(u128::from_le_bytes(word));
        }
    }
}

impl Lane {
    fn word(self) -> u64 {
        match self {
            Self::Node(place) => place as u64,
            Self::Client(client) => u64::MAX - 1 - client as u64,
            Self::World => u64::MAX,
        }
    }
}

impl From<Option<Place>> for Lane {
    fn from(place: Option<Place>) -> Self {
        place.map_or(Self::World, Self::Node)
    }
}

/// Nodes and clients are numbered from 1; the world lane has no name.
impl fmt::Display for Lane {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(place) => f.pad(&format!("n{}", place + 1)),
            Self::Client(client) => f.pad(&format!("c{}", client + 1)),
            Self::World => f.pad(""),
        }
    }
}

/// Offset and prime of the 128-bit FNV hash. Unlike FNV, the trace mixes words instead of bytes.
const OFFSET: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
const PRIME: u128 = 0x0000_0000_0100_0000_0000_0000_0000_013b;

#[cfg(test)]
mod tests {
    use super::*;

    fn run(keep: bool, odd_one: Option<u64>) -> Trace {
        let mut trace = Trace::new(keep);
        for index in 0..5_000 {
            let payload = if odd_one == Some(index) { b"other".as_slice() } else { b"same" };
            trace.note(index, Lane::Node(1), "deliver", payload, || format!("{payload:?}"));
        }
        trace
    }

    #[test]
    fn traces_report_their_first_difference() {
        assert_eq!(run(true, None).first_difference(&run(true, None)), None);
        assert_eq!(run(false, None).hash(), run(true, None).hash());
        assert_eq!(run(true, Some(2_500)).first_difference(&run(true, None)), Some(2_500));
        assert_eq!(run(false, Some(2_500)).first_difference(&run(false, None)), Some(2_048));
    }

    #[test]
    fn a_causal_past_follows_lanes_and_messages() {
        let mut trace = Trace::new(true);
        let mut dispatch = |lane, cause: Option<usize>| {
            trace.resume(cause.map(EventId));
            trace.keep(0, lane, "event", Details::default);
            trace.cause().expect("it was kept").0
        };
        let (one, two) = (Lane::Node(0), Lane::Node(1));
        let sent = dispatch(one, None);
        let unheard = dispatch(Lane::Node(2), None);
        let fault = dispatch(Lane::World, None);
        let earlier = dispatch(two, None);
        let arrived = dispatch(two, Some(sent));
        let later_at_sender = dispatch(one, None);
        let stopped = dispatch(one, Some(fault));
        let other_fault = dispatch(Lane::World, None);
        let past = |event| -> Vec<usize> {
            trace.causal_past(EventId(event)).into_iter().map(|id| id.0).collect()
        };
        assert_eq!(past(arrived), [sent, earlier, arrived]);
        assert_eq!(past(stopped), [sent, fault, later_at_sender, stopped]);
        assert_eq!(past(other_fault), [other_fault]);
        assert_eq!(past(unheard), [unheard]);
    }
}
