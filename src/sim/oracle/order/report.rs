//! Describes a history that has no order, in a few lines: the end of the longest order that fits,
//! and the calls that cannot follow it.
//!
//! A read is left out if the search gets stuck at the same call without it, so the reads that
//! remain are those that contradict each other. Writes are never left out of the search.

use super::Model;
use super::search::{Failure, Search};

/// The calls at the end of the order that a report considers, and the most that each part shows.
const CONSIDERED: usize = 40;
const SHOWN_MAX: usize = 10;
/// The states that all searches for a shorter report may visit together.
const SHORTENING_STATES_MAX: usize = 100_000;

pub(super) fn describe<M: Model>(search: &mut Search<'_, M>, mut failure: Failure) -> String {
    let (model, calls, stuck) = (search.model, search.calls, failure.stuck);
    let horizon_us = search.timings[stuck].span.1;
    let begun: Vec<usize> =
        (0..calls.len()).filter(|&call| search.timings[call].span.0 <= horizon_us).collect();
    let old = failure.order[..failure.order.len().saturating_sub(CONSIDERED)].to_vec();
    let is_read = |&call: &usize| {
        search.timings[call].is_completed && model.is_passive(&calls[call]) && !old.contains(&call)
    };
    let mut reads: Vec<usize> = begun.iter().copied().filter(is_read).collect();
    let left_out = shorten(search, &mut failure, &reads);
    reads.retain(|call| !left_out.contains(call));
    reads.push(stuck);

    let is_shown = |call: &usize| {
        !old.contains(call)
            && !left_out.contains(call)
            && reads.iter().any(|&read| model.are_related(&calls[read], &calls[*call]))
    };
    let line = |call: usize| {
        let timing = search.timings[call];
        let end = if timing.is_completed { seconds(timing.span.1) } else { String::from("?") };
        format!("{:>10} to {end:<10} {}", seconds(timing.span.0), model.describe(&calls[call]))
    };
    let part = |title: &str, calls: &[usize]| {
        let shown: Vec<usize> = calls.iter().copied().filter(is_shown).collect();
        let last = &shown[shown.len().saturating_sub(SHOWN_MAX)..];
        let lines: Vec<String> = last.iter().copied().map(line).collect();
        let more = if last.len() < shown.len() { " (the last ones)" } else { "" };
        (!lines.is_empty()).then(|| format!("{title}{more}:\n      {}", lines.join("\n      ")))
    };
    let rest = begun.into_iter().filter(|call| *call != stuck && !failure.order.contains(call));
    let (open, unknown): (Vec<_>, Vec<_>) = rest.partition(|&it| search.timings[it].is_completed);
    let verdict = if failure.gave_up { "the search gave up at" } else { "no order explains" };
    let store = model.describe_store(&search.stores[failure.store]);
    let parts = [
        Some(format!("{verdict} {}", model.describe(&calls[stuck]))),
        part("the longest order that fits ends with", &failure.order),
        store.map(|store| format!("that leaves {store}")),
        part("this call cannot follow", &[stuck]),
        part("these overlap it, and do not help", &open),
        part("neither do these unknown outcomes", &unknown),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("\n    ")
}

/// Returns the reads that the failure does not need, and replaces it with the one without them.
fn shorten<M: Model>(
    search: &mut Search<'_, M>,
    failure: &mut Failure,
    reads: &[usize],
) -> Vec<usize> {
    let (stuck, visits_max) = (failure.stuck, search.visits + SHORTENING_STATES_MAX);
    let mut left_out = Vec::new();
    let mut groups = vec![reads.iter().copied().filter(|&it| it != stuck).collect::<Vec<_>>()];
    while let Some(group) = groups.pop().filter(|_| search.visits < visits_max) {
        let without = [&left_out[..], &group].concat();
        match search.run(&without, (visits_max - search.visits).div_ceil(2)) {
            Err(other) if other.stuck == stuck && !other.gave_up => {
                left_out = without;
                *failure = other;
            }
            Ok(()) | Err(_) if group.len() > 1 => {
                let (earlier, later) = group.split_at(group.len() / 2);
                groups.extend([later.to_vec(), earlier.to_vec()]);
            }
            Ok(()) | Err(_) => {}
        }
    }
    left_out
}

fn seconds(at_us: u64) -> String {
    if at_us == u64::MAX {
        return String::from("any time");
    }
    format!("{}.{:06}", at_us / 1_000_000, at_us % 1_000_000)
}
