//! Sends the state of the log to the replicas: entries, reads, decisions, polls and heartbeats.

use std::sync::Arc;

use super::polls::Polls;
use super::term::Term;
use crate::causality::NodeId;
use crate::limits::HEARTBEAT_MS;
use crate::shard::calls::Work;
use crate::shard::consensus::env::Env;
use crate::shard::consensus::leader::POLL_MS;
use crate::shard::consensus::leader::offer::Offer;
use crate::shard::consensus::leader::round::RoundState;
use crate::shard::consensus::unchanged::AbridgedEntry;
use crate::shard::protocol::consensus::{Abridged, Append, Body, EntryId, LogEntry, Phase};
use crate::time::{Mono, earliest};

/// The shortest time after which an entry or a read is sent again, in milliseconds.
const RESEND_MS: u64 = 100;
/// The resend timeout grows by one millisecond per this many bytes, and by one per
/// `RESEND_KEYS_PER_MS` keys.
const RESEND_BYTES_PER_MS: usize = 16 * 1024;
const RESEND_KEYS_PER_MS: usize = 50;
/// The longest that load postpones the first poll for an entry, in milliseconds.
const SLACK_MS_MAX: u64 = 200;
/// Answers to this many of the last broadcasts are timed.
const TIMED_BROADCASTS: usize = 4;

#[derive(Debug)]
pub(crate) struct Broadcaster {
    /// The number of the last broadcast.
    pub(super) serial: u64,
    /// When news is to be sent, or a campaign asks again.
    due: Option<Mono>,
    next_poll: Option<Mono>,
    /// How much load has postponed that poll, in milliseconds.
    pub(super) slack_ms: u64,
    /// `None` until the ballot has sent something.
    pub(super) polls: Option<Polls>,
    /// When the last broadcasts left, the newest first; `None` if one had to wait for the disk.
    sent: [Option<Mono>; TIMED_BROADCASTS],
    next_heartbeat: Mono,
    /// A decided entry that the other replicas have yet to be told about.
    pub(super) notice: Option<EntryId>,
    /// The number of the last dot before the last proposal, against which lags are measured.
    pub(super) lag_base: u64,
    /// The shorter form of the proposed entry, if it has one.
    pub(super) abridged: Option<AbridgedEntry>,
}

/// What a leader is doing, which decides whether it polls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Activity {
    Idle,
    /// The leader's requests wait for its own disk or for their turn, and no answer would help
    /// them.
    Local,
    AwaitingReplicas,
}

/// The broadcast that last took the current entry or read to a replica.
#[derive(Clone, Copy, Debug)]
pub(super) struct SentPayload {
    serial: u64,
    at: Mono,
    /// The time that the payload's size adds to the timeout, in milliseconds.
    work_ms: u64,
}

/// What a broadcast carries: the newest entry, its phase, and the round's read or offer.
type Content<'a> = (&'a Arc<LogEntry>, Phase, &'a RoundState);

impl Broadcaster {
    pub(super) fn new(now: Mono) -> Self {
        Self {
            serial: 0,
            due: None,
            next_poll: None,
            slack_ms: 0,
            polls: None,
            sent: [None; TIMED_BROADCASTS],
            next_heartbeat: now,
            notice: None,
            lag_base: 0,
            abridged: None,
        }
    }

    pub(crate) fn due(&self) -> Option<Mono> {
        self.due
    }

    pub(super) fn deadline(&self, has_heartbeats: bool) -> Option<Mono> {
        let heartbeat = has_heartbeats.then_some(self.next_heartbeat);
        earliest([self.due, self.next_poll, heartbeat])
    }

    /// When a recent broadcast left.
    pub(super) fn sent_at(&self, serial: u64) -> Option<Mono> {
        *self.sent.get(usize::try_from(self.serial.checked_sub(serial)?).ok()?)?
    }

    pub(super) fn begin_campaign(&mut self, now: Mono) {
        (self.next_poll, self.polls) = (None, None);
        self.restart_at(now);
    }

    /// Postpones the next requests of a campaign, if they are due but not worth repeating yet.
    pub(super) fn pace_campaign(&mut self, env: &mut Env<'_, '_>, term: &Term) {
        let Some(polls) = &mut self.polls else {
            self.polls = Some(Polls::new(env.now()));
            return;
        };
        let is_due = self.due.is_none_or(|due| due <= env.now());
        if is_due && !polls.try_send(env, |node| term.member(node).heard.is_some(), false) {
            self.restart_at(env.cx.recheck_at());
        }
    }

    pub(super) fn schedule_by(&mut self, at: Mono) {
        self.due = Some(self.due.map_or(at, |due| due.min(at)));
    }

    /// Replaces whatever is scheduled with one broadcast at the given time.
    pub(crate) fn restart_at(&mut self, at: Mono) {
        (self.due, self.notice) = (Some(at), None);
    }

    /// Sends what is due, and schedules a poll if the leader waits for answers.
    pub(super) fn advance(
        &mut self,
        env: &mut Env<'_, '_>,
        term: &mut Term,
        content: Content<'_>,
        activity: Activity,
    ) {
        let ((entry, phase, _), now) = (content, env.now());
        // A newer entry implies the decision, so it makes the notice unnecessary.
        if let Some(id) = self.notice.take().filter(|_| phase == Phase::Decided) {
            let (view, me) = (env.cx.view, env.me);
            for node in env.quorums.members().filter(|&node| node != me && view.reaches(node)) {
                env.send(node, Body::Decided(id));
            }
            self.due.take_if(|_| activity == Activity::Idle);
            self.next_poll.take_if(|_| activity != Activity::AwaitingReplicas);
        }
        let is_heartbeat = env.quorums.has_primary && now >= self.next_heartbeat;
        if is_heartbeat || self.due.is_some_and(|due| due <= now) {
            self.polls = Some(Polls::new(now));
            self.send(env, term, content);
        } else if self.next_poll.is_some_and(|due| due <= now) {
            self.poll(env, term, content);
        }
        let is_up_to_date = |node| {
            let member = term.member(node);
            member.confirmed.max(member.skipped) == self.serial
                && member.applied >= entry.head.last.seq
        };
        if activity == Activity::AwaitingReplicas {
            if self.next_poll.is_none() {
                self.schedule_poll(env, content);
            }
        } else if self.next_poll.is_some()
            && !env.quorums.has_primary
            && env.quorums.members().all(is_up_to_date)
        {
            // A poll would cost a quiet log one more round trip per write.
            self.next_poll = None;
        }
    }

    fn schedule_poll(&mut self, env: &Env<'_, '_>, (_, phase, round): Content<'_>) {
        // A poll may repeat the offer.
        let work_ms = (round.offer().map_or(0, Offer::key_count) / RESEND_KEYS_PER_MS) as u64;
        // A busy shard would wake each of its leaders only to find that the silence is excused.
        self.slack_ms = if phase == Phase::Proposed && !env.quorums.has_primary {
            (2 * env.cx.common_delay_ms(Work::Vote)).saturating_sub(POLL_MS).min(SLACK_MS_MAX)
        } else {
            0
        };
        let wait_ms = POLL_MS + env.round_trip_ms() + work_ms + self.slack_ms;
        self.next_poll = Some(env.now().plus_ms(wait_ms));
    }

    fn poll(&mut self, env: &mut Env<'_, '_>, term: &mut Term, content: Content<'_>) {
        let has_answered = |node| term.member(node).answered >= self.serial;
        let is_news = term.members.iter().any(|(_, member)| member.skipped == self.serial);
        if self.polls.as_mut().is_none_or(|polls| polls.try_send(env, has_answered, is_news)) {
            self.send(env, term, content);
        } else {
            self.next_poll = Some(env.cx.recheck_at());
        }
    }

    fn send(&mut self, env: &mut Env<'_, '_>, term: &mut Term, content: Content<'_>) {
        let ((entry, phase, round), now) = (content, env.now());
        let is_heartbeat = env.quorums.has_primary && now >= self.next_heartbeat;
        if is_heartbeat {
            self.next_heartbeat = now.plus_ms(HEARTBEAT_MS);
        }
        self.serial += 1;
        (self.due, self.next_poll) = (None, None);
        self.sent.copy_within(..TIMED_BROADCASTS - 1, 1);
        self.sent[0] = round.offer().is_none_or(|offer| !offer.is_held_back(env)).then_some(now);
        // The leader's own replica is not sent the first read, but its deletes must know the round.
        if let Some(read) = round.majority_read().filter(|read| read.serial == self.serial)
            && let Some(open) = env.open_rounds()
        {
            open.on_majority_read((term.ballot, entry.head.id.index), read.serial, &read.keys);
        }
        let must_accept = term.must_accept(env, entry);
        for node in env.quorums.members() {
            if !env.cx.view.reaches(node) {
                continue;
            }
            let member = term.member_mut(node);
            if member.skipped == self.serial {
                continue;
            }
            member.asked = self.serial;
            let (mut has_entry, mut read) = (false, None);
            if member.payload.is_none_or(|payload| payload.seems_lost(env, node, member.answered)) {
                has_entry = phase != Phase::Decided && !member.has_accepted(entry);
                read = round.majority_read().and_then(|read| read.for_replica(node));
                let keys = round.offer().map_or(0, Offer::key_count)
                    + read.as_ref().map_or(0, |(_, keys)| keys.len());
                let work_ms = work_ms(has_entry.then_some(&**entry), keys);
                member.payload = Some(SentPayload { serial: self.serial, at: now, work_ms });
            }
            if has_entry && round.offer().is_some() && !Offer::is_for(env, node) {
                continue;
            }
            let may_abridge = node != env.me && now >= member.needs_values_until;
            let lags = is_heartbeat.then(|| term.lags(env, self.lag_base));
            let mut append = Box::new(Append {
                ballot: term.ballot,
                serial: self.serial,
                head: entry.head,
                phase,
                entry: has_entry.then(|| Arc::clone(entry)),
                must_accept,
                readmitted: Vec::new(),
                is_handed_over: term.is_handed_over,
                read,
                lags,
            });
            if !term.tickets.is_empty() {
                append.readmitted.extend(term.tickets.values());
            }
            let abridged = self.abridged.as_ref().filter(|it| may_abridge && it.is_in(&append));
            send_to(env, node, append, round, abridged);
        }
    }
}

impl SentPayload {
    /// Whether to send the payload again. A large payload may take long on a slow link, so
    /// resending it needs proof: the replica has `answered` a broadcast that was not sent before
    /// the payload.
    fn seems_lost(self, env: &Env<'_, '_>, node: NodeId, answered: u64) -> bool {
        let due = env.cx.latency.earliest_answer(node, self.at).plus_ms(RESEND_MS + self.work_ms);
        env.now() >= due
            && (self.work_ms == 0 || answered >= self.serial)
            && !env.cx.is_busy(Work::Vote, node, self.at)
    }
}

/// Sends a broadcast in the form that its round needs.
fn send_to(
    env: &mut Env<'_, '_>,
    node: NodeId,
    append: Box<Append>,
    round: &RoundState,
    abridged: Option<&AbridgedEntry>,
) {
    match (round.offer(), abridged) {
        (Some(offer), Some(entry)) => offer.send_abridged(env, node, append, entry),
        (Some(offer), None) => offer.send(env, node, append),
        (None, Some(entry)) => env.send(node, Body::Abridged(entry.message(append, None))),
        (None, None)
            if let Some(id) = round.guard_of_read()
                && append.read.is_some() =>
        {
            let abridged = Abridged { append, basis: None, omitted: Vec::new() };
            env.send(node, Body::Guarded(id.number, abridged));
        }
        (None, None) => env.send(node, Body::Append(append)),
    }
}

/// The time that a replica needs for an entry and for reading so many keys, in milliseconds.
fn work_ms(entry: Option<&LogEntry>, read_keys: usize) -> u64 {
    let bytes = entry.map_or(0, LogEntry::bytes);
    let keys = read_keys + entry.map_or(0, |entry| entry.items.len());
    (bytes / RESEND_BYTES_PER_MS + keys / RESEND_KEYS_PER_MS) as u64
}
