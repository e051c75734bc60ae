//! Detects contradictions within a scenario file.

use std::collections::BTreeMap;

use bytes::Bytes;
use peerage_core::api::Mode;
use peerage_core::hash::Key;

use super::fields::Parser;
use crate::scenario::keyspace::bucket_of;
use crate::scenario::{Action, Answered, Expectation, Operation, Request, Step};

/// A write step of the file.
struct Write {
    at_us: u64,
    refused: bool,
}

/// Checks that the expected reply is possible for the request.
pub(super) fn answer_fits(
    parser: &Parser<'_>,
    at: usize,
    word: &str,
    request: Option<&Request>,
    answer: &Answered,
) {
    let Answered::Values(values) = answer else { return };
    match request {
        Some(Request::Get { siblings: false, .. }) if values.len() > 1 => {
            parser.error(at, "a plain read returns one value; use `siblings = true`");
        }
        Some(Request::Get { .. } | Request::Conditional(_)) | None => {}
        Some(
            Request::Set { .. }
            | Request::Delete { .. }
            | Request::Expire { .. }
            | Request::Bulk { .. }
            | Request::Scan { .. }
            | Request::Count
            | Request::Explain { .. },
        ) => {
            parser.error(at, format!("`{word}` returns no values; expect ok, refused or unknown"));
        }
    }
}

/// The offset of the first conditional request that only a Redis command can make, because the
/// linearizability oracle does not follow its key.
pub(super) fn first_ordinary_conditional(mode: Mode, steps: &[(usize, Step)]) -> Option<usize> {
    steps.iter().filter(|_| mode != Mode::PrimarySecondary).find_map(|(at, step)| {
        let Action::Ask(Operation { request: request @ Request::Conditional(it), .. }) =
            &step.action
        else {
            return None;
        };
        let is_ordinary = it.keys.iter().all(|key| bucket_of(key).is_none());
        (is_ordinary && super::typed::obstacle(request).is_none()).then_some(*at)
    })
}

/// Checks the steps on keys that a log orders. Returns whether there are any, and the other steps:
/// only those need values of their own.
pub(super) fn split_ordered(
    parser: &Parser<'_>,
    mode: Mode,
    steps: &[(usize, Step)],
) -> (bool, Vec<(usize, Step)>) {
    let is_ordered = |key: &Key| mode == Mode::PrimarySecondary || bucket_of(key).is_some();
    let is_plain = |(at, step): &&(usize, Step)| {
        let Action::Ask(Operation { request, .. }) = &step.action else { return true };
        let keys = request.keys();
        let has_ordered = keys.iter().any(|key| is_ordered(key));
        let is_mixed = mode != Mode::PrimarySecondary
            && keys.iter().any(|key| bucket_of(key) != bucket_of(keys[0]));
        if is_mixed || !has_ordered && matches!(request, Request::Conditional(_)) {
            parser
                .error(*at, "the keys of this step must all begin with `log:`, or all with `lin:`");
        }
        if has_ordered && matches!(request, Request::Expire { only_if, .. } if !only_if.is_empty())
        {
            parser.error(*at, "`only_if` is not supported on a key that a log orders");
        }
        !has_ordered
    };
    let plain: Vec<_> = steps.iter().filter(is_plain).cloned().collect();
    (plain.len() < steps.len(), plain)
}

/// Reports contradictory steps and expectations. `is_told` means that there are no random clients,
/// so a value that no step writes cannot be read.
pub(super) fn contradictions(
    parser: &Parser<'_>,
    is_told: bool,
    steps: &[(usize, Step)],
    expects: &[(usize, Expectation)],
) {
    let writes = writes(parser, steps);
    if is_told {
        for (at, step) in steps {
            let Action::Ask(operation) = &step.action else { continue };
            let (Request::Get { key, .. }, Some(Answered::Values(values))) =
                (&operation.request, &operation.expect)
            else {
                continue;
            };
            for value in values {
                let write = writes.get(&(key, value));
                if write.is_none_or(|write| write.at_us > step.at_us) {
                    let text = format!(
                        "this read cannot return what it expects: no earlier step writes {}",
                        named(key, value)
                    );
                    parser.error(*at, text);
                }
            }
        }
    }
    ends(parser, is_told, &writes, expects);
}

/// Collects the writes, and checks that no value is written twice to one key.
fn writes<'s>(
    parser: &Parser<'_>,
    steps: &'s [(usize, Step)],
) -> BTreeMap<(&'s Key, &'s Bytes), Write> {
    let mut writes = BTreeMap::new();
    for (at, step) in steps {
        let Action::Ask(operation) = &step.action else { continue };
        let items: Vec<(&Key, &Bytes)> = match &operation.request {
            Request::Set { key, value, .. } => vec![(key, value)],
            Request::Bulk { items, .. } => items.iter().map(|(key, value)| (key, value)).collect(),
            Request::Get { .. }
            | Request::Delete { .. }
            | Request::Expire { .. }
            | Request::Scan { .. }
            | Request::Count
            | Request::Conditional(_)
            | Request::Explain { .. } => Vec::new(),
        };
        for item in items {
            let refused = operation.expect == Some(Answered::Refused);
            if writes.insert(item, Write { at_us: step.at_us, refused }).is_some() {
                let text = format!(
                    "two steps write {}; each write needs a unique value",
                    named(item.0, item.1)
                );
                parser.error(*at, text);
            }
        }
    }
    writes
}

/// Checks the final expectations against each other and against the writes.
fn ends(
    parser: &Parser<'_>,
    is_told: bool,
    writes: &BTreeMap<(&Key, &Bytes), Write>,
    expects: &[(usize, Expectation)],
) {
    let mut converged = false;
    let mut expected: BTreeMap<&Key, Vec<&Bytes>> = BTreeMap::new();
    for (at, expectation) in expects {
        match expectation {
            Expectation::Converged(_) if converged => {
                parser.error(*at, "`converged` is already expected");
            }
            Expectation::Converged(_) => converged = true,
            Expectation::Values(key, values) => {
                let mut sorted: Vec<&Bytes> = values.iter().collect();
                sorted.sort();
                match expected.insert(key, sorted.clone()) {
                    Some(before) if before == sorted => parser.error(*at, "duplicate expectation"),
                    Some(_) => {
                        let name = key.bytes.escape_ascii();
                        parser.error(
                            *at,
                            format!("different values of \"{name}\" are already expected"),
                        );
                    }
                    None => {}
                }
                for value in values {
                    match writes.get(&(key, value)) {
                        Some(write) if write.refused => {
                            let text = format!(
                                "the write of {} is expected to be refused, so it can never be \
                                 read",
                                named(key, value)
                            );
                            parser.error(*at, text);
                        }
                        None if is_told => {
                            parser.error(*at, format!("no step writes {}", named(key, value)));
                        }
                        Some(_) | None => {}
                    }
                }
            }
        }
    }
}

fn named(key: &Key, value: &Bytes) -> String {
    format!("\"{}\" to the key \"{}\"", value.escape_ascii(), key.bytes.escape_ascii())
}
