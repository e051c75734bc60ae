//! Selects the trace events that a report includes.
//!
//! A request names its key but a response does not, so a response inherits the keys of its request.
//! If there are too many events, the oldest that touch no version named by the violation are
//! dropped.

use std::collections::{BTreeMap, BTreeSet};

use peerage_core::causality::Dot;
use peerage_core::hash::Key;
use peerage_core::shard::message::CallId;

use super::names::Names;
use crate::run::Outcome;
use crate::scenario::Place;
use crate::trace::payload::Facts;
use crate::trace::{EventId, Lane, TraceEvent};

/// A report has every key of a scenario's steps, if there are no more than these.
const NAMED_KEYS_MAX: usize = 20;

/// The subject of a report.
#[derive(Clone, Debug)]
pub(super) struct Focus {
    pub(super) key: Key,
    /// The event in which the oracle detected the violation.
    pub(super) violation: Option<EventId>,
    /// The versions that the violation names.
    pub(super) dots: BTreeSet<Dot>,
    /// The keys of those versions, or else of the scenario's steps.
    pub(super) keys: BTreeSet<Key>,
    /// Their values, formatted as in request text.
    values: Vec<String>,
}

/// The selected events, and the number omitted.
#[derive(Clone, Debug)]
pub(super) struct Selection {
    pub(super) ids: Vec<EventId>,
    pub(super) left_out: usize,
    /// The keys that the report covers.
    pub(super) keys: BTreeSet<Key>,
}

impl Focus {
    /// The key of the first violation, or the most written key if there was none.
    pub(super) fn of(outcome: &Outcome, keys: &[Vec<Key>], names: &Names) -> Self {
        let events = outcome.trace.events();
        let found = (0..).zip(events).find(|(_, event)| event.kind == "violation");
        if let Some((index, event)) = found {
            let dots = names.named_in(&event.text);
            let named = event.keys.first().filter(|key| !key.bytes.is_empty());
            let named = named.map(|key| with_stored_bucket(events, key));
            let mut minted = minted_of(events, &dots);
            // Dots are unique only within a partition, so other keys may have equal ones.
            let is_own = |event: &TraceEvent| event.keys.first() == named;
            let own: Vec<Dot> = minted.iter().filter(|it| is_own(it.0)).map(|it| it.1).collect();
            minted.retain(|(event, dot, _)| is_own(event) || !own.contains(dot));
            let key = named
                .or_else(|| minted.first()?.0.keys.first())
                .cloned()
                .or_else(|| most_put(events, keys, &BTreeSet::new()))
                .unwrap_or_else(|| Key::plain(""));
            let keys = minted.iter().flat_map(|(event, ..)| event.keys.clone()).collect();
            let values = minted.iter().filter_map(|(.., value)| value.clone()).collect();
            return Self { key, violation: Some(EventId(index)), dots, keys, values };
        }
        let named: BTreeSet<&Key> =
            outcome.trace.journal.exchanges.iter().flat_map(|it| &it.keys).collect();
        let key = most_put(events, keys, &named).or_else(|| named.first().copied().cloned());
        let mut focus = Self::on(key.unwrap_or_else(|| Key::plain("")));
        if named.len() <= NAMED_KEYS_MAX {
            focus.keys = named.into_iter().cloned().collect();
        }
        focus
    }

    pub(super) fn on(key: Key) -> Self {
        let (dots, keys, values) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
        Self { key, violation: None, dots, keys, values }
    }
}

/// The key that a violation means. The oracles of Redis clients name it without its bucket.
fn with_stored_bucket<'a>(events: &'a [TraceEvent], named: &'a Key) -> &'a Key {
    let keys = events.iter().filter(|event| event.kind == "put").flat_map(|event| &event.keys);
    keys.filter(|&key| key == named || key.bytes == named.bytes && !key.bucket.is_internal())
        .min_by_key(|&key| key != named)
        .unwrap_or(named)
}

/// The events that minted these versions, with their dots and values.
fn minted_of<'a>(
    events: &'a [TraceEvent],
    dots: &BTreeSet<Dot>,
) -> Vec<(&'a TraceEvent, Dot, Option<String>)> {
    let mut found = Vec::new();
    for event in events {
        if let Facts::Put { minted: Some(dot), held, .. } = &event.facts
            && dots.contains(dot)
        {
            let value = held.iter().find(|(held, _)| held == dot);
            found.push((
                event,
                *dot,
                value.map(|(_, value)| format!("={} ", value.escape_ascii())),
            ));
        }
    }
    found
}

/// The most written key of clients; one of `among`, unless that is empty.
fn most_put(events: &[TraceEvent], keys: &[Vec<Key>], among: &BTreeSet<&Key>) -> Option<Key> {
    let mut puts: BTreeMap<&Key, usize> = BTreeMap::new();
    for (_, keys) in events.iter().zip(keys).filter(|(event, _)| event.kind == "put") {
        let counts =
            |key: &&Key| among.contains(key) || among.is_empty() && !key.bucket.is_internal();
        for key in keys.iter().filter(counts) {
            *puts.entry(key).or_default() += 1;
        }
    }
    puts.into_iter()
        .max_by_key(|(key, puts)| (*puts, std::cmp::Reverse(*key)))
        .map(|(key, _)| key)
        .cloned()
}

/// The keys that each event is about.
pub(super) fn keys_of(events: &[TraceEvent]) -> Vec<Vec<Key>> {
    let mut asked: BTreeMap<usize, Vec<Key>> = BTreeMap::new();
    let mut calls: BTreeMap<(Place, CallId), Vec<Key>> = BTreeMap::new();
    let mut found: Vec<Vec<Key>> = Vec::with_capacity(events.len());
    for event in events {
        let keys = match (&event.facts, event.lane) {
            (Facts::Asked { .. }, Lane::Client(client)) => {
                asked.insert(client, event.keys.clone());
                event.keys.clone()
            }
            (Facts::Heard { .. }, _) if event.keys.is_empty() => event
                .cause
                .filter(|it| events[it.0].kind == "ask")
                .map(|it| found[it.0].clone())
                .unwrap_or_default(),
            (Facts::Answered { client, .. }, _) => asked.get(client).cloned().unwrap_or_default(),
            (Facts::Sent { to, parcel: Some(parcel), .. }, Lane::Node(place)) => {
                match parcel.call {
                    Some(call) if parcel.answers => {
                        calls.get(&(*to, call)).cloned().unwrap_or_default()
                    }
                    Some(call) => {
                        calls.insert((place, call), event.keys.clone());
                        event.keys.clone()
                    }
                    None => event.keys.clone(),
                }
            }
            (Facts::Arrived { .. }, _) => {
                event.cause.and_then(|sent| found.get(sent.0)).cloned().unwrap_or_default()
            }
            (Facts::Durable(puts), _) => {
                puts.iter().filter_map(|put| found.get(put.0)).flatten().cloned().collect()
            }
            _ => event.keys.clone(),
        };
        found.push(keys);
    }
    found
}

/// Selects at most `rows_max` events.
pub(super) fn select(
    events: &[TraceEvent],
    keys: &[Vec<Key>],
    focus: &Focus,
    born_us: u64,
    rows_max: usize,
) -> Selection {
    let end = focus.violation.map_or(events.len(), |violation| violation.0 + 1);
    let wanted = wanted(&events[..end], keys, focus, rows_max);
    let (mut must, mut may) = (Vec::new(), Vec::new());
    let mut vital = BTreeSet::new();
    // Clients waiting for the outcome of a write that the violation names.
    let mut writers = BTreeSet::new();
    for (index, event) in events.iter().enumerate().take(end) {
        let id = EventId(index);
        let is_told = match event.kind {
            "violation" => Some(id) == focus.violation,
            _ => keys[index].iter().any(|key| wanted.contains(key)) || befalls(event),
        };
        if !is_told {
            continue;
        }
        let writes = match (&event.facts, event.lane) {
            (Facts::Asked { .. }, Lane::Client(client)) => {
                let text = format!("{} ", event.text);
                let writes = focus.values.iter().any(|value| text.contains(value));
                writes && writers.insert(client)
            }
            (Facts::Answered { client, .. }, Lane::Client(_)) => writers.remove(client),
            _ => false,
        };
        let arrives = matches!(event.facts, Facts::Arrived { .. })
            && event.cause.is_some_and(|sent| vital.contains(&sent));
        if event.at_us < born_us {
            // Omit cluster bootstrap.
        } else if arrives || writes || befalls(event) || is_vital(&event.facts, focus) {
            vital.insert(id);
            must.push(id);
        } else {
            may.push(id);
        }
    }
    let told = must.len() + may.len();
    let newest_first = must.into_iter().rev().chain(may.into_iter().rev());
    let mut ids: Vec<EventId> = newest_first.take(rows_max).collect();
    ids.sort_unstable();
    let keys = wanted.into_iter().cloned().collect();
    Selection { left_out: told - ids.len(), ids, keys }
}

/// The focus key, and other keys whose events fit within the row limit. A violation gets all of
/// those or none, because an arbitrary few would only hide its own events.
fn wanted<'a>(
    events: &[TraceEvent],
    keys: &'a [Vec<Key>],
    focus: &'a Focus,
    rows_max: usize,
) -> BTreeSet<&'a Key> {
    let mut counts: BTreeMap<&Key, usize> = BTreeMap::new();
    for key in keys.iter().take(events.len()).flatten() {
        *counts.entry(key).or_default() += 1;
    }
    let mut room = rows_max.saturating_sub(events.iter().filter(|event| befalls(event)).count());
    room = room.saturating_sub(counts.remove(&focus.key).unwrap_or_default());
    let mut wanted: BTreeSet<&Key> = focus.keys.iter().chain([&focus.key]).collect();
    if focus.violation.is_some() && counts.values().sum::<usize>() > room {
        return wanted;
    }
    for (key, count) in counts {
        if count <= room {
            room -= count;
            wanted.insert(key);
        }
    }
    wanted
}

/// Whether the event affects a node or the network, regardless of key.
pub(super) fn befalls(event: &TraceEvent) -> bool {
    matches!(event.kind, "start" | "stop" | "fault" | "cuts" | "ended" | "damage" | "disk error")
}

/// Whether the event is the violation or touches a version that it names.
fn is_vital(facts: &Facts, focus: &Focus) -> bool {
    let touches =
        |mut dots: Box<dyn Iterator<Item = &Dot> + '_>| dots.any(|dot| focus.dots.contains(dot));
    match facts {
        Facts::Violation(_) => true,
        Facts::Sent { parcel: Some(parcel), .. } => {
            touches(Box::new(parcel.carries.iter().map(|(_, dot, _)| dot)))
        }
        Facts::Put { minted, learnt, replaced, held } => touches(Box::new(
            minted.iter().chain(learnt).chain(replaced).chain(held.iter().map(|(dot, _)| dot)),
        )),
        Facts::Nothing
        | Facts::Asked { .. }
        | Facts::Answered { .. }
        | Facts::Heard { .. }
        | Facts::Sent { parcel: None, .. }
        | Facts::Arrived { .. }
        | Facts::Durable(_)
        | Facts::Cuts(_)
        | Facts::Fault(_) => false,
    }
}
