//! The diagrams of single requests: which requests get one, and the events that belong to each.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use peerage_core::hash::Key;
use peerage_core::ordering::OrderBy;

use super::build::Kept;
use super::select::{Focus, Selection, befalls};
use super::story::{LaneKind, RowKind, Story};
use super::summary::Summary;
use crate::run::Outcome;
use crate::scenario::redis::reply::Verdict;
use crate::trace::journal::Exchange;
use crate::trace::payload::{self, Facts};
use crate::trace::{EventId, Lane, TraceEvent};

/// The most diagrams of a page, besides those that were asked for, and the most rows of each.
const DIAGRAMS_MAX: usize = 150;
const ROWS_MAX: usize = 160;
/// A diagram has so much of the beginning of a slow request, and as much of its end.
const EDGE_US: u64 = 400_000;
/// Time after the reply in which the other replicas of a site get a write.
const TAIL_US: u64 = 5_000;

/// The numbers of the requests that get a diagram. If not all can, the first of each command, site,
/// phase and outcome does, and failures go first.
fn chosen(outcome: &Outcome) -> BTreeSet<usize> {
    let Some(summary) = Summary::of(outcome) else { return BTreeSet::new() };
    let (journal, mut seen) = (&outcome.trace.journal, BTreeSet::new());
    let mut ranked = Vec::new();
    for it in &summary.requests {
        let kind = (it.site, &it.exchange.command, it.exchange.verdict);
        let (is_new, is_first) = (seen.insert((kind, None)), seen.insert((kind, Some(it.phase))));
        if is_first || summary.requests.len() <= DIAGRAMS_MAX {
            ranked.push((!is_new, kind.2 == Verdict::Ok, it.id));
        }
    }
    ranked.order_by(Ord::cmp);
    let ids = journal
        .unexpected
        .iter()
        .copied()
        .chain(ranked.into_iter().map(|it| it.2))
        .take(DIAGRAMS_MAX);
    ids.chain(journal.wanted.iter().copied())
        .filter(|id| (1..=journal.exchanges.len()).contains(id))
        .collect()
}

fn window(outcome: &Outcome, exchange: &Exchange) -> Range<u64> {
    let tail_us = TAIL_US + outcome.scenario.options.sites().latency_max_us();
    outcome.born_us + exchange.sent_us..outcome.born_us + exchange.ended_us() + tail_us
}

/// The times whose events the diagrams need.
pub(crate) fn windows(outcome: &Outcome) -> Vec<Range<u64>> {
    let edges = |id: usize| {
        let exchange = &outcome.trace.journal.exchanges[id - 1];
        let Range { start, end } = window(outcome, exchange);
        [start..end.min(start + EDGE_US), start + exchange.latency_us.saturating_sub(EDGE_US)..end]
    };
    chosen(outcome).into_iter().flat_map(edges).collect()
}

/// The diagrams, by the number of their request.
pub(super) fn diagrams(kept: &Kept<'_>, replay: &str) -> BTreeMap<usize, Story> {
    let events = kept.outcome.trace.events();
    let incidents: Vec<usize> = (0..events.len()).filter(|&it| befalls(&events[it])).collect();
    let diagram = |id: usize| {
        let exchange = &kept.outcome.trace.journal.exchanges[id - 1];
        let key = exchange.keys.first().cloned().unwrap_or_else(|| Key::plain(""));
        let mut story = kept.story(replay, Focus::on(key), select(kept, &incidents, exchange));
        for lane in story.lanes.iter_mut().filter(|it| it.kind == LaneKind::Client) {
            lane.name.clone_from(&exchange.client);
        }
        for row in
            story.rows.iter_mut().filter(|it| matches!(it.kind, RowKind::Ask | RowKind::Question))
        {
            row.title.clone_from(&exchange.text);
        }
        (id, story)
    };
    chosen(kept.outcome).into_iter().map(diagram).collect()
}

/// The request and its reply, the faults in force, and what happened meanwhile to its keys and in
/// the logs of their partitions.
fn select(kept: &Kept<'_>, incidents: &[usize], exchange: &Exchange) -> Selection {
    let (outcome, events) = (kept.outcome, kept.outcome.trace.events());
    let window = window(outcome, exchange);
    let [first, end] =
        [window.start, window.end].map(|us| events.partition_point(|it| it.at_us < us));
    let partitions =
        exchange.keys.iter().map(|key| key.token.partition(outcome.scenario.options.partitions));
    let logs: BTreeSet<String> = partitions.map(payload::partition_suffix).collect();
    let is_in_its_log = |text: &str| logs.iter().any(|it| text.ends_with(it));
    let is_its = |key: &Key| {
        !key.bucket.is_internal() && exchange.keys.iter().any(|it| it.bytes == key.bytes)
    };
    let (mut own, mut others) = (in_force(events, incidents, first), BTreeSet::new());
    let (mut is_asked, mut is_answered, mut log_reply) = (false, false, None);
    for (index, event) in events.iter().enumerate().take(end).skip(first) {
        let cause = event.cause.map(|it| it.0);
        if let Some(client) = client_of(event) {
            is_asked |= client == exchange.connection && event.kind == "ask";
            if client == exchange.connection && is_asked && !is_answered {
                own.insert(index);
                is_answered = event.lane == Lane::Client(client)
                    && event.kind != "ask"
                    && event.at_us >= outcome.born_us + exchange.ended_us();
                // The reply of a log's leader names no partition, but the client's follows it.
                own.extend(
                    log_reply.take().filter(|_| event.kind == "reply").into_iter().flatten(),
                );
            }
        } else if befalls(event) {
            own.insert(index);
        } else if let (Facts::Arrived { .. }, Some(sent)) = (&event.facts, cause) {
            let has_asked =
                || others.iter().any(|&it: &usize| events[it].text.contains("log request"));
            if others.contains(&sent) {
                others.insert(index);
            } else if event.lane == Lane::Node(exchange.place)
                && events[sent].text.contains("log reply")
                && exchange.verdict == Verdict::Ok
                && has_asked()
            {
                log_reply = Some([sent, index]);
            }
        } else if kept.keys[index].iter().any(is_its)
            || event.text.split(payload::MESSAGE_SEPARATOR).any(is_in_its_log)
        {
            others.insert(index);
        }
    }
    let left_out = others.len().saturating_sub(ROWS_MAX);
    own.extend(others.into_iter().take(ROWS_MAX));
    Selection { ids: own.into_iter().map(EventId).collect(), left_out, keys: BTreeSet::new() }
}

fn client_of(event: &TraceEvent) -> Option<usize> {
    if let (Facts::Heard { client } | Facts::Answered { client, .. }, _)
    | (_, Lane::Client(client)) = (&event.facts, &event.lane)
    {
        Some(*client)
    } else {
        None
    }
}

/// The events before `first` that began the present cuts, and stopped the nodes that are down.
fn in_force(events: &[TraceEvent], incidents: &[usize], first: usize) -> BTreeSet<usize> {
    let mut last = BTreeMap::new();
    for &index in incidents.iter().take_while(|&&index| index < first) {
        match events[index].kind {
            "cuts" | "stop" => last.insert(events[index].lane, index),
            "start" => last.remove(&events[index].lane),
            _ => None,
        };
    }
    last.into_values().collect()
}
