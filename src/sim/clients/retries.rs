//! Client retries. A client sends a write several times under one request id, through successive
//! nodes and regardless of the replies. It then queries the outcome, or reuses the id for another
//! write. If the outcome is "never applied", it sends the write once more. Where replicas
//! soon forget ids, it also resends some acknowledged writes seconds later.
//!
//! A write counts as refused only if every attempt was, because a refusal covers only its own
//! attempt. Invariants: A1 (a coordinator executes a request once, and no read returns it twice)
//! and O2 (a reported outcome is true and stays true).

use std::collections::BTreeSet;

use bytes::Bytes;
use peerage_core::api::{Consistency, RequestId, Subcode};
use peerage_core::bounds::Bound;
use peerage_core::hash::Key;

use super::io::Io;
use super::json::bulk;
use super::workload::key_of_write;
use super::{Answer, Kind, Prepared, quoted};
use crate::machines::clock::UNIX_MS_START;
use crate::machines::{Env, Hosts};
use crate::oracle::late_replies::{IS_AVAILABLE, LATE, MAJORITY_IS_LIVE, SITE_IS_LIVE, watch_read};
use crate::oracle::{Claim, Fate, GroundTruth, WriteId};
use crate::scenario::Request;
use crate::scenario::hardware::SLOW_DISK_US;
use crate::trace::excuses::Cause;
use crate::trace::reasons::{LOST_WRITE, SLOW_MAJORITY, UNCERTAIN_ID};

/// The invariant that a false outcome violates.
const TRUE: &str = "O2 OUTCOME is correct";

/// A write that is sent more than once.
#[derive(Clone, Debug)]
pub(crate) struct Attempts {
    id: RequestId,
    /// Fingerprint of the request; it decides whether and how the id is reused.
    mark: u64,
    /// The request line, followed by its bookkeeping.
    request_line: String,
    kind: Kind,
    /// Attempts remaining.
    left: u8,
    /// The node of the last attempt.
    place: usize,
    fates: Vec<Fate>,
}

/// A write whose attempts have all finished.
#[derive(Clone, Debug)]
pub(crate) struct SentWrite {
    /// The write's key; for a batch, the first.
    pub(crate) key: Key,
    pub(crate) ids: Vec<WriteId>,
    /// The request line, for resending.
    pub(crate) request_line: String,
    /// Whether it is resent after OUTCOME has reported that it will never be applied.
    is_fenced: bool,
}

/// An acknowledged write that is sent again when its id may have been forgotten.
#[derive(Clone, Debug)]
pub(crate) struct LateRetry {
    write: SentWrite,
    place: usize,
    due_us: u64,
}

impl LateRetry {
    pub(super) fn is_due(&self, env: &Env) -> bool {
        self.due_us <= env.now_us && env.elapsed_us() < env.options.duration_us
    }

    pub(super) fn begin(self, io: &mut Io<'_>, client: usize) -> Option<Prepared> {
        io.hang_up(client);
        let line = self.write.request_line.clone();
        io.connect(client, Some(self.place)).then_some((Kind::Resend(self.write), line))
    }
}

/// The time-ordered id of a workload's request with this number.
pub(crate) fn dated_id(began_us: u64, workload: u8, number: u64) -> RequestId {
    let serial = u128::from(workload) << 64 | u128::from(number);
    RequestId::of_time(UNIX_MS_START + began_us / 1_000, serial)
}

impl Attempts {
    /// Records the first attempt of a write.
    pub(super) fn new(
        io: &mut Io<'_>,
        client: usize,
        (id, mark): (RequestId, u64),
        (kind, request_line): Prepared,
    ) -> Self {
        io.truth.history.named(kind.writes(), id);
        let (left, place) =
            (io.env.options.attempts.saturating_sub(1), io.node(client).unwrap_or(0));
        Self { id, mark, request_line, kind, left, place, fates: vec![] }
    }

    /// Whether no attempt has ended before the current one.
    pub(super) fn is_first(&self) -> bool {
        self.fates.is_empty()
    }

    /// The late retry of a `SET` that was just acknowledged, in a run that soon forgets ids.
    pub(super) fn late_retry(&self, now_us: u64) -> Option<LateRetry> {
        let Kind::Write { key, id, .. } = &self.kind else { return None };
        let forgets = [Bound::RequestIdMs, Bound::RequestIds].iter().any(|it| it.get() < it.real());
        (forgets && self.request_line.contains(r#""cmd":"SET""#)).then(|| {
            let (key, request_line) = (key.clone(), self.request_line.clone());
            let write = SentWrite { key, ids: vec![*id], request_line, is_fenced: false };
            LateRetry { write, place: self.place, due_us: now_us + (2 + self.mark % 7) * 1_000_000 }
        })
    }

    /// Handles the end of an attempt. Returns the next one, if any is left.
    pub(super) fn retry(&mut self, io: &mut Io<'_>, client: usize, fate: Fate) -> Option<Prepared> {
        self.fates.push(fate);
        io.connect_for_retry(client, &mut self.left, &mut self.place)
            .then(|| (self.kind.clone(), self.request_line.clone()))
    }

    /// After the last attempt, queries the outcome or reuses the id.
    pub(super) fn finish(self, io: &mut Io<'_>, client: usize) -> Option<Prepared> {
        let best = [Fate::Acknowledged, Fate::Open].into_iter().find(|it| self.fates.contains(it));
        let (fate, kind) = (best.unwrap_or(Fate::Refused), &self.kind);
        if fate != Fate::Acknowledged {
            for &id in kind.writes() {
                io.truth.history.told(id, fate, io.env.now_us, false);
            }
        }
        // A batch without an acknowledgement may be half way through, so reuse its id more often.
        let is_open_batch = matches!(kind, Kind::Bulk { .. }) && fate != Fate::Acknowledged;
        let share = if is_open_batch { 2 } else { 5 };
        if self.mark.is_multiple_of(share) {
            return self.reuse(io, client);
        }
        let Self { id, request_line, kind, place, .. } = self;
        io.connect_after(client, place).then_some(())?;
        let key = kind.key();
        let name = quoted(&key.bytes);
        let line = format!("{{\"cmd\":\"OUTCOME\",\"key\":{name},\"request_id\":\"{id}\"}}\n");
        let late = SentWrite { key, ids: kind.writes().to_vec(), request_line, is_fenced: true };
        Some((Kind::Outcome { late, fate }, line))
    }

    /// Reuses a write's id for a different write, at the node of the last attempt. The reply is a
    /// refusal if the coordinator remembers the id.
    fn reuse(&self, io: &mut Io<'_>, client: usize) -> Option<Prepared> {
        let Self { id, mark, kind, place, .. } = self;
        let &first = kind.writes().first().filter(|_| io.connect(client, Some(*place)))?;
        let level = Consistency::Quorum;
        let fields = format!("\"level\":\"quorum\",\"request_id\":\"{id}\"");
        let (kind, request_line) = if let Kind::Bulk { .. } = kind {
            // Use other keys, whose coordinators need not know the id, and in half of the cases one
            // of the original keys. Use no randomness, so that a recorded scenario replays
            // identically.
            let keys = io.env.options.keys;
            let others = (0..2 + (mark >> 4) % 5).map(|at| key_of_write((mark >> 8) + at, keys));
            let same = (mark >> 7 & 1 == 0).then(|| kind.key());
            let all: BTreeSet<Key> = others.chain(same).collect();
            let items: Vec<_> = all.into_iter().zip((0..).map(|at| again(first, at))).collect();
            let (kind, request_line) = bulk(io, &items, 0, &fields, level);
            io.truth.batches.push(kind.writes().to_vec());
            (kind, request_line)
        } else {
            let key = kind.key();
            let value = again(first, 0);
            let write = io.truth.begin_write(&key, Some(&value), Claim::Known);
            let (name, value) = (quoted(&key.bytes), quoted(&value));
            let request_line =
                format!("{{\"cmd\":\"SET\",\"key\":{name},\"value\":{value},{fields}}}\n");
            (Kind::Write { key, id: write, level, is_foreign: false }, request_line)
        };
        io.truth.history.named(kind.writes(), *id);
        Some((kind, request_line))
    }
}

impl SentWrite {
    /// Checks an OUTCOME reply. If the write will never be applied, returns it for resending.
    pub(super) fn on_outcome(
        self,
        io: &mut Io<'_>,
        client: usize,
        fate: Fate,
        known: &str,
    ) -> Option<Prepared> {
        let Self { key, ids, .. } = &self;
        if known == "not_applied" && !self.excuse(io.truth) {
            io.env.tally.not_applied += 1;
            if fate == Fate::Acknowledged {
                let text = String::from("an acknowledged write is reported as never applied");
                io.truth.history.violate(TRUE, key, text);
            }
            for &id in ids {
                io.truth.history.told(id, Fate::Refused, io.env.now_us, false);
            }
            let (request_line, here) = (self.request_line.clone(), io.node(client).unwrap_or(0));
            return io.connect_after(client, here).then_some((Kind::Resend(self), request_line));
        }
        if known == "applied" && fate == Fate::Refused {
            let text = String::from("every attempt was refused, but the write was applied");
            io.truth.history.violate(TRUE, key, text);
        }
        None
    }

    /// Excuses a wrong outcome if a fault has destroyed an event of the write.
    fn excuse(&self, truth: &mut GroundTruth) -> bool {
        let cause = self.ids.iter().find_map(|&id| truth.history.loss_of_write(id));
        truth.history.excuse(LOST_WRITE, &self.key, cause)
    }

    /// Checks the reply to such a resend. The history already has the write as refused, and checks
    /// that its value never appears.
    pub(super) fn on_resent(&self, truth: &mut GroundTruth, fate: Fate) {
        if self.is_fenced && fate == Fate::Acknowledged && !self.excuse(truth) {
            let text = String::from("a write was reported as never applied, and was applied later");
            truth.history.violate(TRUE, &self.key, text);
        }
    }
}

/// Checks that a read returns no value twice; every write has a unique value.
pub(super) fn check_doubles(truth: &mut GroundTruth, key: &Key, values: &[Bytes]) {
    let twice = values.iter().enumerate().find(|(at, value)| values[..*at].contains(value));
    if let Some((_, value)) = twice {
        let write = truth.values.get(&(key.clone(), value.clone())).copied();
        let batch = write.filter(|id| truth.batches.iter().any(|batch| batch.contains(id)));
        if batch.is_some_and(|id| truth.history.excuse_both_paths(id)) {
            return;
        }
        let text = format!("{} was returned twice", value.escape_ascii());
        truth.history.violate("A1 a read returns a write once", key, text);
    }
}

/// The value of a write that reuses the request id of `first`.
fn again(first: WriteId, at: u64) -> Bytes {
    Bytes::from(format!("again{}.{at}", first.0))
}

/// The request field that asks for the previous value. Every fourth write has it, chosen by write
/// number so that a recorded run replays identically.
pub(crate) fn asks_for_previous(id: WriteId) -> &'static str {
    if id.0.is_multiple_of(4) { ",\"previous\":true" } else { "" }
}

/// Excuses an unknown outcome on one side of a split, if at least half of the clocks were far
/// ahead. A log then took their time for the present, and a side may be too small to correct that.
pub(crate) fn is_behind_fast_clocks(
    io: &mut Io<'_>,
    invariant: &str,
    kind: &Kind,
    reply: &[u8],
) -> bool {
    let is_dropped = Subcode::ResultsDropped.is_in(&String::from_utf8_lossy(reply));
    let cause = io.truth.history.fast_majority(io.env.now_us);
    invariant == IS_AVAILABLE && is_dropped && io.env.books.excuse(UNCERTAIN_ID, &kind.key(), cause)
}

/// Queues a retry of a checker request that timed out on slow disks or behind a log, if time
/// remains. Returns whether it did.
pub(crate) fn retry_if_delayed(
    env: &mut Env,
    (hosts, truth): (&Hosts, &mut GroundTruth),
    invariant: &str,
    kind: &Kind,
    answer: &Answer,
) -> bool {
    let is_late = answer.code.as_deref().is_some_and(|code| LATE.contains(&code));
    let is_slow = env.options.disk_us >= SLOW_DISK_US;
    let is_of_checker = [MAJORITY_IS_LIVE, SITE_IS_LIVE, IS_AVAILABLE].contains(&invariant);
    if !is_of_checker || !is_late || env.now_us >= truth.retries.until_us {
        return false;
    }
    let cause = Cause::new("a catch-up after healing", env.now_us..=truth.retries.until_us);
    let mut waits = |key: &Key| {
        watch_read(truth, hosts, key, env.now_us);
        let was_held = truth.retries.was_just_held(key, env.now_us);
        env.books.excuse(SLOW_MAJORITY, key, was_held.then_some(cause))
    };
    if !is_slow && !matches!(kind, Kind::Read { key, .. } if waits(key)) {
        return false;
    }
    let request = match kind {
        Kind::Read { key, siblings, .. } => Request::Get { key: key.clone(), siblings: *siblings },
        Kind::Write { key, .. } => truth.retries.another_probe(key.clone()),
        Kind::Bulk { .. }
        | Kind::Query(_)
        | Kind::Outcome { .. }
        | Kind::Resend(_)
        | Kind::Ordered(_)
        | Kind::FinalRead { .. } => return false,
    };
    let disks = Cause::new("disks of 100 ms", env.now_us..=truth.retries.until_us);
    env.books.excuse(SLOW_MAJORITY, &kind.key(), is_slow.then_some(disks));
    truth.retries.requests.push(request);
    true
}
