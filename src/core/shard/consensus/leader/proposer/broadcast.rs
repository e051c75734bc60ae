//! Sends the state of the log to the replicas: entries, reads, decisions, polls and heartbeats.

use std::sync::Arc;

use super::term::{Member, Term};
use crate::causality::NodeId;
use crate::limits::HEARTBEAT_MS;
use crate::shard::consensus::env::Env;
use crate::shard::consensus::leader::POLL_MS;
use crate::shard::consensus::leader::offer::Offer;
use crate::shard::consensus::leader::round::RoundState;
use crate::shard::protocol::consensus::{Append, Body, EntryId, LogEntry, Phase};
use crate::time::Mono;

/// Time after which an entry or a read is sent again, in milliseconds, ...
const RESEND_MS: u64 = 100;
/// ... plus one millisecond for so many bytes, and one for so many keys.
const RESEND_BYTES_PER_MS: usize = 16 * 1024;
const RESEND_KEYS_PER_MS: usize = 50;

#[derive(Debug)]
pub(crate) struct Broadcaster {
    /// The number of the last broadcast.
    pub(super) serial: u64,
    due: Option<Mono>,
    next_heartbeat: Mono,
    /// A decided entry that the other replicas have yet to be told about.
    pub(super) notice: Option<EntryId>,
    /// The number of the last dot before the last proposal, against which lags are measured.
    pub(super) lag_base: u64,
}

/// What a broadcast carries: the newest entry, its phase, and the round's read or offer.
type Content<'a> = (&'a Arc<LogEntry>, Phase, &'a RoundState);

impl Broadcaster {
    pub(super) fn new(now: Mono) -> Self {
        Self { serial: 0, due: None, next_heartbeat: now, notice: None, lag_base: 0 }
    }

    pub(crate) fn due(&self) -> Option<Mono> {
        self.due
    }

    pub(super) fn deadline(&self, has_heartbeats: bool) -> Option<Mono> {
        self.due.into_iter().chain(has_heartbeats.then_some(self.next_heartbeat)).min()
    }

    pub(super) fn schedule_by(&mut self, at: Mono) {
        self.due = Some(self.due.map_or(at, |due| due.min(at)));
    }

    /// Replaces whatever is scheduled with one broadcast at the given time.
    pub(crate) fn restart_at(&mut self, at: Mono) {
        (self.due, self.notice) = (Some(at), None);
    }

    /// Sends what is due, and schedules a poll unless the leader is idle.
    pub(super) fn advance(
        &mut self,
        env: &mut Env<'_, '_>,
        term: &mut Term,
        content: Content<'_>,
        is_idle: bool,
    ) {
        let ((entry, phase, round), now) = (content, env.now());
        // A newer entry implies the decision, so it makes the notice unnecessary.
        if let Some(id) = self.notice.take().filter(|_| phase == Phase::Decided) {
            let (view, me) = (env.cx.view, env.me);
            for node in env.quorums.members().filter(|&node| node != me && view.reaches(node)) {
                env.send(node, Body::Decided(id));
            }
            self.due.take_if(|_| is_idle);
        }
        if self.deadline(env.quorums.has_primary).is_some_and(|due| due <= now) {
            self.send(env, term, content);
        }
        let is_up_to_date = |node| {
            let member = term.member(node);
            member.confirmed.max(member.skipped) == self.serial
                && member.applied >= entry.head.last.seq
        };
        if !is_idle {
            // A poll may repeat the offer.
            let work_ms = (round.offer().map_or(0, Offer::key_count) / RESEND_KEYS_PER_MS) as u64;
            self.schedule_by(now.plus_ms(POLL_MS + env.round_trip_ms() + work_ms));
        } else if !env.quorums.has_primary && env.quorums.members().all(is_up_to_date) {
            // Only a poll can be left, and it would cost a quiet log one more round trip per write.
            self.due = None;
        }
    }

    fn send(&mut self, env: &mut Env<'_, '_>, term: &mut Term, content: Content<'_>) {
        let ((entry, phase, round), now) = (content, env.now());
        let is_heartbeat = env.quorums.has_primary && now >= self.next_heartbeat;
        if is_heartbeat {
            self.next_heartbeat = now.plus_ms(HEARTBEAT_MS);
        }
        self.serial += 1;
        self.due = None;
        let append = Append {
            ballot: term.ballot,
            serial: self.serial,
            head: entry.head,
            phase,
            entry: None,
            must_accept: term.must_accept(env, entry),
            readmitted: term.tickets.values().copied().collect(),
            is_handed_over: term.is_handed_over,
            read: None,
            lags: is_heartbeat.then(|| term.lags(env, self.lag_base)),
        };
        for node in env.quorums.members() {
            if env.cx.view.reaches(node) && term.member(node).skipped != self.serial {
                let (member, mut append) = (term.member_mut(node), append.clone());
                if now >= member.resend {
                    member.resend = add_unanswered(env, (node, member), content, &mut append);
                }
                match round.offer() {
                    Some(offer) => offer.send(env, node, append),
                    None => env.send(node, Body::Append(append)),
                }
            }
        }
    }
}

/// Adds the entry and the read, unless the replica has answered them. Returns when to resend them.
fn add_unanswered(
    env: &Env<'_, '_>,
    (node, member): (NodeId, &Member),
    (entry, phase, round): Content<'_>,
    append: &mut Append,
) -> Mono {
    let (mut bytes, mut keys) = (0, round.offer().map_or(0, Offer::key_count));
    if phase != Phase::Decided && !member.has_accepted(entry) {
        (bytes, keys) = (entry.bytes(), keys + entry.items.len());
        append.entry = Some(Arc::clone(entry));
    }
    append.read = round.majority_read().and_then(|read| read.for_replica(node));
    keys += append.read.as_ref().map_or(0, |(_, read)| read.len());
    let work_ms = bytes / RESEND_BYTES_PER_MS + keys / RESEND_KEYS_PER_MS;
    env.cx.latency.earliest_answer(node, env.now()).plus_ms(RESEND_MS + work_ms as u64)
}
