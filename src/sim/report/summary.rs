//! What the clients of a run saw, by command, site and phase. The text, the JSON and the page all
//! show this one value.
//!
//! Clients never retry, and give up after 10 s unless the command blocks.
//!
//! * refused: no node or quorum could serve it, and nothing was applied.
//! * unknown: it may have been applied.
//! * error: a healthy cluster rejects it too, as with `WRONGTYPE`. Unsupported commands are also
//!   named.
//! * aborted: `EXEC` applied nothing, because a watched key had changed.
//! * p50, p99, max: the latency of successes.
//! * outage: from a refused or unknown request until that command is next served in that site and
//!   bucket. Other keys do not end it while failures are at most 2 s apart.
//! * final values: up to 1,000 keys after healing, those with siblings first.

use std::collections::BTreeMap;

use peerage_core::ordering::OrderBy;
use serde::Serialize;

use crate::run::Outcome;
use crate::scenario::faults::{Fault, Kind, Part};
use crate::scenario::redis::reply::Verdict;
use crate::scenario::sites::Sites;
use crate::scenario::{Action, Place};
pub use crate::text::span;
use crate::trace::journal::{Exchange, FinalValue};

/// Failures that are at most this far apart may belong to one outage.
const OUTAGE_GAP_US: u64 = 2_000_000;

#[derive(Debug, Serialize)]
pub struct Summary<'a> {
    pub total: Counts,
    pub phases: Vec<Phase>,
    /// In the order of phase, site and command.
    pub groups: Vec<Group<'a>>,
    /// The longest of each command in each site, the longest first.
    pub outages: Vec<Outage<'a>>,
    pub unsupported: &'a BTreeMap<String, u64>,
    pub notes: &'a [String],
    /// The keys that exist in the end.
    pub keys: usize,
    pub keys_with_siblings: usize,
    /// The acknowledged writes that no disk has. `None` if they were not counted, or if the count
    /// is 0 although `may_have_lost_writes`.
    pub lost_writes: Option<usize>,
    /// Whether a violation or an excuse shows that more may be lost than the disks reveal.
    pub may_have_lost_writes: bool,
    pub values: &'a [FinalValue],
    /// In the order in which they were sent.
    pub requests: Vec<Sent<'a>>,
}

#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Counts {
    pub sent: usize,
    pub ok: usize,
    pub refused: usize,
    pub unknown: usize,
    pub error: usize,
    pub aborted: usize,
    /// The latency of those that succeeded.
    pub p50_us: Option<u64>,
    pub p99_us: Option<u64>,
    pub max_us: Option<u64>,
}

/// The time from one fault, or the end of one, to the next.
#[derive(Debug, Serialize)]
pub struct Phase {
    pub from_us: u64,
    pub to_us: u64,
    pub name: String,
}

#[derive(Debug, Serialize)]
pub struct Group<'a> {
    pub phase: usize,
    pub site: &'a str,
    pub command: &'a str,
    #[serde(flatten)]
    pub counts: Counts,
}

/// The time from a failed request to the next reply that is not a failure, or to the last failure.
#[derive(Debug, Serialize)]
pub struct Outage<'a> {
    pub site: &'a str,
    pub command: &'a str,
    pub from_us: u64,
    pub span_us: u64,
    /// Whether a later request was served.
    pub ended: bool,
}

#[derive(Debug, Serialize)]
pub struct Sent<'a> {
    /// Its number, for `--request`.
    pub id: usize,
    pub node: String,
    pub site: &'a str,
    pub phase: usize,
    #[serde(flatten)]
    pub exchange: &'a Exchange,
}

impl<'a> Summary<'a> {
    /// `None` if the scenario has neither requests of its own nor anything to note.
    pub fn of(outcome: &'a Outcome) -> Option<Self> {
        let (journal, sites) = (&outcome.trace.journal, outcome.scenario.options.sites());
        if journal.exchanges.is_empty() && journal.notes.is_empty() {
            return None;
        }
        let phases = phases(outcome);
        let may_have_lost_writes = super::verdict::may_have_lost_writes(outcome);
        let sent = |(exchange, id): (&'a Exchange, usize)| Sent {
            id,
            node: format!("n{}", exchange.place + 1),
            site: if sites.is_empty() { "" } else { sites.name(sites.of(exchange.home)) },
            phase: phases.partition_point(|phase| phase.from_us <= exchange.sent_us) - 1,
            exchange,
        };
        let mut requests: Vec<_> = journal.exchanges.iter().zip(1..).map(sent).collect();
        requests.order_by_key(|it| it.exchange.sent_us);
        let (mut groups, mut rows) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, Vec<_>>::new());
        for &Sent { site, phase, exchange, .. } in &requests {
            groups.entry((phase, site, exchange.command.as_str())).or_default().push(exchange);
            rows.entry((site, &exchange.command)).or_default().push(exchange);
        }
        let mut outages: Vec<_> =
            rows.iter().filter_map(|((site, _), row)| longest_outage(site, row)).collect();
        outages.order_by_key(|outage| std::cmp::Reverse(outage.span_us));
        let group =
            |((phase, site, command), all)| Group { phase, site, command, counts: Counts::of(all) };
        Some(Self {
            total: Counts::of(&journal.exchanges),
            phases,
            groups: groups.into_iter().map(group).collect(),
            outages,
            unsupported: &journal.unsupported,
            notes: &journal.notes,
            keys: journal.keys,
            keys_with_siblings: journal.keys_with_siblings,
            lost_writes: journal.lost.filter(|&lost| lost > 0 || !may_have_lost_writes),
            may_have_lost_writes,
            values: &journal.values,
            requests,
        })
    }
}

impl Counts {
    pub(crate) fn of<'a>(exchanges: impl IntoIterator<Item = &'a Exchange>) -> Self {
        let (mut counts, mut latencies) = (Self::default(), Vec::new());
        for exchange in exchanges {
            counts.sent += 1;
            match exchange.verdict {
                Verdict::Ok => latencies.push(exchange.latency_us),
                Verdict::Refused => counts.refused += 1,
                Verdict::Unknown => counts.unknown += 1,
                Verdict::Error => counts.error += 1,
                Verdict::Aborted => counts.aborted += 1,
            }
        }
        latencies.sort_unstable();
        let ok = latencies.len();
        let rank =
            |percent: usize| (ok * percent).div_ceil(100).checked_sub(1).map(|it| latencies[it]);
        Self { ok, p50_us: rank(50), p99_us: rank(99), max_us: rank(100), ..counts }
    }
}

/// Buckets differ in their policies, so a success in one does not end an outage of another.
fn longest_outage<'a>(site: &'a str, row: &[&'a Exchange]) -> Option<Outage<'a>> {
    let mut buckets = BTreeMap::<_, Vec<_>>::new();
    for &exchange in row {
        buckets.entry(exchange.keys.first().map(|key| key.bucket)).or_default().push(exchange);
    }
    let outages = buckets.values().filter_map(|row| longest_in_bucket(site, &deciding(row)));
    outages.max_by_key(|outage| outage.span_us)
}

/// Leaves out the successes of other keys between two close failures: some keys are still down.
fn deciding<'a>(row: &[&'a Exchange]) -> Vec<&'a Exchange> {
    let mut kept: Vec<&Exchange> = Vec::new();
    for piece in row.split_inclusive(|it| it.verdict.is_outage()) {
        let Some((&last, served)) = piece.split_last() else { continue };
        let goes_on = last.verdict.is_outage()
            && kept.last().is_some_and(|failed| {
                last.sent_us <= failed.sent_us + OUTAGE_GAP_US
                    && served.iter().all(|it| it.keys != failed.keys)
            });
        if !goes_on {
            kept.extend(served);
        }
        kept.push(last);
    }
    kept
}

fn longest_in_bucket<'a>(site: &'a str, row: &[&'a Exchange]) -> Option<Outage<'a>> {
    // Each piece is some failures, and then the request that ends them.
    let outages = row.split_inclusive(|it| !it.verdict.is_outage()).filter_map(|piece| {
        let (first, last) = (piece.first().filter(|it| it.verdict.is_outage())?, piece.last()?);
        let ended = !last.verdict.is_outage();
        // The time for which a blocking command waits is no outage.
        let from_us = if first.blocks { first.ended_us() } else { first.sent_us };
        let to_us = if last.blocks && ended { last.sent_us } else { last.ended_us() };
        Some(Outage {
            site,
            command: &first.command,
            from_us,
            span_us: to_us.saturating_sub(from_us),
            ended,
        })
    });
    outages.max_by_key(|outage| outage.span_us)
}

fn phases(outcome: &Outcome) -> Vec<Phase> {
    let (options, exchanges) = (&outcome.scenario.options, &outcome.trace.journal.exchanges);
    let mut starts = BTreeMap::<u64, Vec<String>>::new();
    for step in &outcome.recorded {
        let Action::Fault(fault) = &step.action else { continue };
        let (name, span_us) = describe(fault, options.sites());
        if let Some(end_us) =
            span_us.map(|it| step.at_us + it).filter(|&it| it < options.duration_us)
        {
            starts.entry(end_us).or_default().push(format!("end of {name}"));
        }
        starts.entry(step.at_us).or_default().push(name);
    }
    // A request counts for the phase in which it was sent, even if a later fault hits it.
    let first = if starts.is_empty() { "no fault" } else { "before faults" };
    starts.entry(0).or_insert_with(|| vec![String::from(first)]);
    let end_us = exchanges.iter().map(|it| it.sent_us).fold(options.duration_us, u64::max);
    if end_us > options.duration_us {
        starts.entry(options.duration_us).or_default().push(String::from("after the end"));
    }
    let ends = starts.keys().copied().skip(1).chain([end_us]);
    starts
        .iter()
        .zip(ends)
        .map(|((&from_us, names), to_us)| Phase { from_us, to_us, name: names.join(", ") })
        .collect()
}

/// A fault in the words of a scenario file, and how long it lasts if it ends by itself.
fn describe(fault: &Fault, sites: &Sites) -> (String, Option<u64>) {
    let named = |places: &[Place]| match (0..sites.len()).find(|&it| sites.places(it) == places) {
        Some(site) => sites.name(site).to_owned(),
        None => places.iter().map(|it| format!("n{}", it + 1)).collect::<Vec<_>>().join(" "),
    };
    let (word, parts) = fault.parts();
    let nodes = if let Fault::Partition(groups) = fault {
        groups.iter().map(|group| named(group)).collect::<Vec<_>>().join(" | ")
    } else {
        named(&fault.places())
    };
    let mut fields = Kind::of(word).into_iter().flat_map(|kind| kind.fields).zip(parts);
    let span_us =
        fields.find_map(|it| if let (("for", _), Part::Time(us)) = it { Some(us) } else { None });
    (format!("{word} {nodes}").trim_end().to_owned(), span_us)
}
