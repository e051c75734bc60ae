//! The oracle of health checks. A client keeps sending a GET, a SET and an INCR through one node,
//! and compares what they get with that node's [`Readiness`]. It repeats them while they fail.
//!
//! - HC1: they do not fail for [`NOTICE_US`] while the node reports no failure at any time. A
//!   paused bucket must be reported within [`PAUSE_NOTICE_US`].
//! - HC2: once all nodes have been healthy for [`NOTICE_US`], a node that serves them reports no
//!   failure, unless a bucket is paused or a clock has been set wrong. An overdue lock is excused
//!   on a replica that still fills a gap in its clock with tiny comparison ranges.
//!
//! The oracle also stands in for the server's health watch: it reviews the shards, and tells each
//! node the conditions of the others. It does not time fsyncs, and no node can know of lost
//! messages, so HC1 excuses slow or damaged nodes and bad links, and counts that.

use std::collections::BTreeMap;
use std::ops::Range;

use peerage_core::api::Subcode;
use peerage_core::causality::NodeId;
use peerage_core::hash::PartitionId;
use peerage_core::limits::DISK_STALLED_MS;
use peerage_core::time::{Mono, Now};
use peerage_core::wire::{Condition, Conditions, Readiness};
use rand::RngExt as _;

use super::conversions::{BUCKET, is_converting};
use crate::clients::family::ClientFamily;
use crate::clients::io::Io;
use crate::clients::resp::replies::Reply;
use crate::clients::resp::{Poll, Words, words};
use crate::machines::{Family, Process};
use crate::scenario::Place;
use crate::scenario::hardware::SLOW_DISK_US;
use crate::trace::excuses::Cause;
use crate::trace::reasons::UNDETECTED;

const REPORTED: &str = "HC1 health fails when requests do";
const QUIET: &str = "HC2 a healthy cluster raises no alarm";
/// Time for a request and two probes of its log to time out, also between distant sites.
const NOTICE_US: u64 = 10_000_000;
const PAUSE_NOTICE_US: u64 = 1_000_000;
const REVIEW_EVERY_US: u64 = 500_000;
/// Clocks with no larger error cause no warning.
const CLOCK_ERROR_US_MAX: u64 = 2_000_000;
/// Enough keys to reach most partitions.
const KEYS: u32 = 8;

#[derive(Debug, Default)]
pub(crate) struct HealthChecks {
    connections: Range<usize>,
    next_review_us: u64,
    probe: Option<Probe>,
}

#[derive(Debug)]
struct Probe {
    via: Place,
    pid: u64,
    key: u32,
    is_waiting: bool,
    /// Since when the node has reported no failure, and the requests have not succeeded.
    unreported_since_us: u64,
    /// Since when every attempt has met a paused bucket.
    paused_since_us: Option<u64>,
}

impl HealthChecks {
    pub(crate) fn new(connections: Range<usize>) -> Self {
        Self { connections, ..Self::default() }
    }
}

impl ClientFamily for HealthChecks {
    fn connections(&self) -> Range<usize> {
        self.connections.clone()
    }

    fn advance(&mut self, io: &mut Io<'_>, _index: usize) {
        let Some(mut probe) = self.probe.take_if(|it| it.is_waiting) else { return };
        let goes_on = match io.poll_resp(self.connections.start) {
            Poll::Waiting => true,
            Poll::Lost => false,
            Poll::Answered(replies) => probe.judge(io, &replies),
        };
        self.probe = goes_on.then_some(probe);
    }

    fn tick(&mut self, io: &mut Io<'_>) {
        let (client, now_us) = (self.connections.start, io.env.now_us);
        if now_us < self.next_review_us {
            return;
        }
        self.next_review_us = now_us + REVIEW_EVERY_US;
        review(io);
        self.advance(io, 0);
        self.probe.take_if(|it| !io.hosts.is_alive(it.via, it.pid));
        if let Some(probe) = &mut self.probe
            && readiness(io, probe.via).is_none_or(|it| it.expects_failures())
        {
            probe.unreported_since_us = now_us;
        }
        let probe = self.probe.get_or_insert_with(|| Probe::draw(io, client));
        if !probe.is_waiting {
            probe.is_waiting = io.send_resp(client, probe.via, &probe.commands(io));
        }
        self.probe.take_if(|it| !it.is_waiting);
    }

    fn end(&mut self, _io: &mut Io<'_>) {
        self.probe = None;
    }
}

impl Probe {
    fn draw(io: &mut Io<'_>, client: usize) -> Self {
        io.hang_up(client);
        let mut random = io.env.rng_now(Family::Wire, client, 3);
        let via = random.random_range(0..io.hosts.len());
        Self {
            via,
            pid: io.hosts[via].pid,
            key: random.random_range(0..KEYS),
            is_waiting: false,
            unreported_since_us: io.env.now_us,
            paused_since_us: None,
        }
    }

    fn commands(&self, io: &Io<'_>) -> Vec<Words> {
        let (host, key) = (&io.hosts[self.via], format!("log:probe-health{}", self.key));
        let mut lines = Vec::new();
        if host.has_bucket(BUCKET) {
            lines.extend([format!("KV.BUCKET {BUCKET}"), format!("GET {key}")]);
        }
        if host.layout().is_some() {
            let set = format!("SET {key}s {}", io.env.now_us);
            lines.extend([String::from("SELECT 1"), set, format!("INCR {key}i")]);
        }
        lines.push(format!("GET {key}"));
        lines.iter().map(|line| words(line)).collect()
    }

    /// Returns whether the requests are to be repeated.
    fn judge(&mut self, io: &mut Io<'_>, replies: &[Reply]) -> bool {
        self.is_waiting = false;
        let Some(health) = readiness(io, self.via) else { return false };
        io.env.books.check("HC1 HC2");
        // A node that sheds load is healthy.
        let error = replies.iter().find_map(|reply| match reply {
            Reply::Error(error) if !error.starts_with("OVERLOADED") => Some(error),
            Reply::Error(_) | Reply::Null | Reply::Text(_) | Reply::Array(_) => None,
        });
        match error {
            None => self.judge_success(io, &health),
            Some(_) if health.expects_failures() => {
                io.env.books.judge("HC1 requests failed, and health said so");
            }
            Some(error) => return self.judge_unreported(io, &health, error),
        }
        false
    }

    /// Returns whether the node still has time to notice.
    fn judge_unreported(&mut self, io: &mut Io<'_>, health: &Readiness, error: &str) -> bool {
        let (now_us, since_us) =
            (io.env.now_us, self.unreported_since_us.max(io.env.outage_us.end));
        let is_paused = Subcode::BucketConverting.is_in(error);
        self.paused_since_us = is_paused.then(|| self.paused_since_us.unwrap_or(now_us));
        let due_us = match self.paused_since_us {
            Some(paused_us) => since_us.max(paused_us) + PAUSE_NOTICE_US,
            None => since_us.max(io.truth.health.steady_since_us) + NOTICE_US,
        };
        if now_us < due_us {
            io.env.books.judge("HC1 requests failed, and health had time left to notice");
            return true;
        }
        let cause = hidden_fault(io, since_us).filter(|_| !is_paused);
        if !io.env.books.excuse_keyless(UNDETECTED, cause) {
            let (node, summary) = (self.via + 1, &health.summary);
            io.truth
                .violate(REPORTED, format!("n{node} keeps replying {error}; it says: {summary}"));
        }
        false
    }

    fn judge_success(&self, io: &mut Io<'_>, health: &Readiness) {
        let Some(layout) = io.hosts[self.via].layout() else { return };
        let since_us = io.env.now_us.saturating_sub(NOTICE_US);
        let is_calm = io.truth.health.is_calm_since(since_us)
            && io.truth.clocks.wall_error_us(since_us..=io.env.now_us) <= CLOCK_ERROR_US_MAX
            && io.hosts.lost_members(layout).next().is_none()
            && !is_converting(layout)
            && layout.extension.partitioning().closed.is_empty();
        if is_calm && (io.env.options.has_real_repair_speed() || !names_lagging_lock(io, health)) {
            io.env.books.judge("HC2 a healthy cluster served requests");
            if health.expects_failures() {
                io.truth.violate(QUIET, format!("n{} says: {}", self.via + 1, health.summary));
            }
        }
    }
}

/// Whether a health check reports an overdue lock on a node that is still catching up.
fn names_lagging_lock(io: &Io<'_>, health: &Readiness) -> bool {
    io.hosts.iter().any(|host| {
        let has_gap = |id| {
            let replica = host.process.as_ref().and_then(|it| it.ready_replica(id));
            replica.is_some_and(|(_, clock)| clock.scattered() > 0)
        };
        health.summary.contains(&format!("lock is overdue on node {},", host.settings.name))
            && host.layout().is_some_and(|it| (0..it.partitions).map(PartitionId).any(has_gap))
    })
}

/// A fault that fails requests without changing the status of any replica.
fn hidden_fault(io: &Io<'_>, since_us: u64) -> Option<Cause> {
    let now_us = io.env.now_us;
    if !io.env.network.is_reliable(now_us, None) {
        return Some(Cause::new("a bad link", since_us..=now_us));
    }
    io.hosts.iter().enumerate().find_map(|(place, host)| {
        let disk = &host.disk_faults;
        let is_slow = io.env.options.disk_us >= SLOW_DISK_US
            || host.slow.0 > now_us
            || disk.settled_us(now_us) > now_us.max(disk.stuck_until_us);
        let slow =
            is_slow.then(|| Cause::new("slow_node or slow_disk", since_us..=now_us).at(place));
        slow.or(io.truth.unrepaired(place)).or(io.truth.misread(io.hosts, place))
    })
}

/// Reviews the shards of every running node, and publishes their conditions on all nodes.
fn review(io: &mut Io<'_>) {
    let (now_us, mut all) = (io.env.now_us, BTreeMap::<NodeId, Conditions>::new());
    for place in 0..io.hosts.len() {
        let host = &mut io.hosts[place];
        let now = Now { mono: Mono(now_us), unix_ms: host.clock.unix_ms(now_us) };
        let is_running = host.paused_until_us <= now_us;
        let Some(process) = host.process.as_mut().filter(|_| is_running) else { continue };
        let mut own = Conditions::default();
        for status in process.review(now) {
            let waited_ms = status.disk_wait.map_or(0, |(_, since)| now.mono.ms_since(since));
            let is_stalled = waited_ms > DISK_STALLED_MS;
            own.0 |= Conditions::of(&status).with(Condition::DiskStalled, is_stalled).0;
        }
        if let Some(gauges) = process.gauges() {
            gauges.set_conditions(own);
        }
        if own.0 != 0 && host.original.is_none() {
            all.insert(host.node, own);
        }
        io.hosts.plan_wake(io.env, place);
    }
    for gauges in io.hosts.processes().filter_map(Process::gauges) {
        gauges.set_member_conditions(all.clone());
    }
}

/// What a node would answer to a health check; `None` if it would not answer.
fn readiness(io: &Io<'_>, place: Place) -> Option<Readiness> {
    let host = &io.hosts[place];
    let process = host.process.as_ref().filter(|_| host.paused_until_us <= io.env.now_us)?;
    Some(Readiness::of(process.view()?, process.gauges()?, process.ring_status().as_ref()))
}
