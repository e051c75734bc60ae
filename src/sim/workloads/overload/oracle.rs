//! What a healthy cluster promises under any load. It is checked in runs with flooders.
//!
//! - OL1: no client, heavy or light, is told that an outcome is unknown. A refusal is allowed.
//! - OL2: no flooder waits longer for its next reply than a command may wait for its turn, plus the
//!   time of a transaction if its pipeline is ordered.
//!
//! A busy node counts as healthy. Nothing is demanded until all nodes and links have been healthy
//! for [`RECOVERY_US`] before a request can have started.
//!
//! Some clients repeat a write that has succeeded. If it returns old values, the repeat ends as
//! unknown on an idle cluster too. Nodes never repeat such a write themselves.
//!
//! Between distant sites, a transaction can hold a key for longer than a write may take. That
//! write is stored, and cannot be acknowledged before the transaction ends.

use peerage_core::api::{RequestId, Subcode};
use peerage_core::bounds::Bound;
use peerage_core::limits::{SPANNING_TIMEOUT_MS, START_WAIT_MS_MAX, WRITE_TIMEOUT_MS};

use crate::clients::io::Io;
use crate::machines::clock::UNIX_MS_START;
use crate::trace::excuses::Cause;
use crate::trace::reasons::{SLOW_MAJORITY, UNCERTAIN_ID};
use crate::workloads::spanning::heartbeats::SITE_LATENCY_US_MAX;

const NO_UNKNOWN: &str = "OL1 load alone causes no unknown outcome";
const NO_STARVATION: &str = "OL2 an overloaded cluster keeps answering";
/// What the error of such a write says.
const LOCKED_DETAIL: &str = "a transaction that may use the same key did not finish in time";
/// The time that nodes get to find each other after a fault.
const RECOVERY_US: u64 = 5_000_000;

/// Checks the replies that a node writes to any client.
pub(crate) fn check_replies(io: &mut Io<'_>, client: usize, bytes: &[u8]) {
    if !io.env.is_working() {
        return;
    }
    let started_us = io.env.now_us.saturating_sub(u64::from(WRITE_TIMEOUT_MS) * 1_000);
    if !is_promised(io, started_us) {
        return;
    }
    io.env.books.check("OL1 OL2");
    let text = String::from_utf8_lossy(bytes);
    let is_unknown =
        |line: &&str| line.starts_with("-UNKNOWN") || line.contains(r#""code":"outcome_unknown""#);
    for line in text.lines().filter(is_unknown) {
        // This error says that the write was applied, and only its first reply is unknown.
        if Subcode::ResultForgotten.is_in(line) {
            continue;
        }
        let tiny = [Bound::RequestIds, Bound::RequestIdMs]
            .into_iter()
            .find(|bound| bound.get() < bound.real() && Subcode::IdTooOld.is_in(line));
        let tiny = tiny.or_else(|| outlived_bound(line, io.env.now_us));
        let cause = tiny.map(|bound| Cause::new(bound.name(), started_us..=io.env.now_us));
        if io.env.books.excuse_keyless(UNCERTAIN_ID, cause) {
            continue;
        }
        let is_far = io.env.options.sites().latency_max_us() > SITE_LATENCY_US_MAX;
        let cause = (is_far && line.contains(LOCKED_DETAIL))
            .then(|| Cause::new("the distance between sites", started_us..=io.env.now_us));
        if io.env.books.excuse_keyless(SLOW_MAJORITY, cause) {
            continue;
        }
        io.truth.sample_health(io.env, io.hosts);
        // The first of a flood says all.
        let is_first = io.truth.history.violations().iter().all(|it| it.invariant != NO_UNKNOWN);
        if is_first && is_promised(io, started_us) {
            io.truth.violate(NO_UNKNOWN, format!("client {client} got {line}"));
        }
    }
}

/// The bound that has let a log drop the result which an error misses.
fn outlived_bound(line: &str, now_us: u64) -> Option<Bound> {
    let id = line.split(['"', ' ', ':']).find(|word| word.len() == 32)?;
    let id = RequestId(u128::from_str_radix(id, 16).ok()?);
    let bound = if id.is_given() { Bound::LogResultMs } else { Bound::LogRecentMs };
    let created_ms = id.unix_ms().or(id.unix_ms_of_node())?;
    let is_older = created_ms + bound.get() <= UNIX_MS_START + now_us / 1_000;
    (Subcode::ResultsDropped.is_in(line) && bound.get() < bound.real() && is_older).then_some(bound)
}

/// How long a flooder waits for its next reply.
pub(super) fn silence_us_max(io: &Io<'_>) -> u64 {
    let transaction_ms = if io.env.options.floods_at_quorum { 0 } else { SPANNING_TIMEOUT_MS };
    (u64::from(START_WAIT_MS_MAX) + transaction_ms) * 1_000
}

/// Judges a flooder that gives up, having had no reply since this time.
pub(super) fn on_silence(io: &mut Io<'_>, client: usize, since_us: u64) {
    if let Some(place) = io.node(client).filter(|_| is_promised(io, since_us)) {
        let seconds = (io.env.now_us - since_us) / 1_000_000;
        let text = format!("client {client} got no reply from n{} for {seconds} s", place + 1);
        io.truth.violate(NO_STARVATION, text);
    }
}

/// Whether the cluster had recovered by this time, and was healthy at the last sample.
fn is_promised(io: &Io<'_>, at_us: u64) -> bool {
    at_us >= io.env.bootstrapped_us + RECOVERY_US
        && io.truth.health.is_calm_since(at_us - RECOVERY_US)
}

#[cfg(test)]
mod tests {
    use peerage_core::bounds;

    use super::*;

    #[test]
    fn only_a_request_that_is_older_than_a_tiny_bound_may_lose_its_result() {
        let id = RequestId::of_time(UNIX_MS_START + 1_000, 7);
        let line = format!("-UNKNOWN request id {id}: ({})", Subcode::ResultsDropped);
        assert_eq!(outlived_bound(&line, 3_600_000_000), None);
        bounds::with(&[(Bound::LogResultMs, 3_000)], || {
            assert_eq!(outlived_bound(&line, 3_999_000), None);
            assert_eq!(outlived_bound(&line, 4_000_000), Some(Bound::LogResultMs));
            assert_eq!(
                outlived_bound(&format!("-UNKNOWN request id {id}: other"), 4_000_000),
                None
            );
        });
    }
}
