//! Holds a lease on every shard of every reachable node, while its shard has tracking connections.

use std::collections::BTreeMap;
use std::mem;

use rand::RngExt;

use super::readers::Readers;
use super::sequence::Sequence;
use super::{MESSAGE_KEYS_MAX, Peer, renewal_ms, send};
use crate::bounds::Bound;
use crate::causality::NodeId;
use crate::hash::Token;
use crate::limits::SHARDS_MAX;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::redis::tracking::{KeyChange, Prefixes};
use crate::redis::{Evaluated, Value};
use crate::shard::calls::Context;
use crate::shard::protocol::tracking::{Body, Report, Update};
use crate::shard::protocol::{Origin, Seq};
use crate::time::Mono;

#[derive(Debug, Default)]
pub(super) struct Listener {
    pub(super) readers: Readers,
    pub(super) due: Option<Mono>,
    generation: u64,
    /// The layout by which the keys are watched.
    epoch: u64,
    /// Empty between two generations.
    nodes: BTreeMap<NodeId, Node>,
    prefixes: Prefixes,
    renew_at: Mono,
    /// The requests that wait for the leases, with their deadlines.
    waiters: Vec<(Origin, Mono)>,
    /// Whether a follower of prefixes may have read while some lease did not cover them.
    has_gap: bool,
}

#[derive(Debug)]
struct Node {
    /// By shard. The first report of the first shard tells how many there are.
    leases: Vec<Lease>,
    /// The tokens that wait for that report.
    unsent: Vec<(Token, bool)>,
}

#[derive(Debug, Default)]
struct Lease {
    next: Update,
    /// The numbers of updates that were sent, that are in effect, and that were sent up to the last
    /// one with prefixes.
    sent: u64,
    confirmed: u64,
    required: u64,
    /// How many updates must be in effect, and by when.
    awaited: Option<(u64, Mono)>,
    reports: Sequence<Report>,
    first: Option<FirstReport>,
}

#[derive(Clone, Copy, Debug)]
struct FirstReport {
    lease: u64,
    /// By the reporter's clock.
    sent_us: u64,
    received_at: Mono,
}

impl Listener {
    pub(super) fn wake(&mut self) {
        self.due = Some(Mono(0));
    }

    pub(super) fn add_waiter(&mut self, origin: Origin, deadline: Mono) {
        self.waiters.push((origin, deadline));
        self.wake();
    }

    pub(super) fn on_view(&mut self, cx: &mut Context<'_>) {
        let is_same = cx.view.layout().is_some_and(|layout| layout.epoch == self.epoch)
            && self.nodes.keys().eq(&reporting_nodes(cx));
        if !is_same && !self.nodes.is_empty() {
            self.start_over(cx);
        }
        self.wake();
    }

    pub(super) fn on_report(&mut self, cx: &Context<'_>, from: Peer, number: u64, report: Report) {
        let ((id, shard, generation), now) = (from, cx.now.mono);
        let Some(node) = self.nodes.get_mut(&id).filter(|_| generation == self.generation) else {
            return;
        };
        if node.leases[0].first.is_none() {
            node.leases.resize_with(report.shards.clamp(1, SHARDS_MAX).into(), Lease::default);
        }
        let Some(lease) = node.leases.get_mut(usize::from(shard)) else { return };
        let first = FirstReport { lease: report.lease, sent_us: report.now_us, received_at: now };
        let first = *lease.first.get_or_insert(first);
        if first.lease != report.lease {
            return;
        }
        if lease.confirmed < lease.required {
            self.due = Some(now);
        }
        lease.reports.add(number, report);
        while let Some(report) = lease.reports.take() {
            lease.confirmed = report.updates;
            for (token, changed_us) in report.watched {
                let latest = if cx.view.is_me(id) {
                    Mono(changed_us)
                } else {
                    first.latest_local_time(changed_us, report.now_us, now)
                };
                if !planted(Bug::TrackingRaceIgnored) {
                    self.readers.invalidate(&KeyChange::of(token), latest);
                }
            }
            for change in &report.changes {
                self.readers.invalidate(change, Mono(u64::MAX));
            }
        }
        lease.awaited.take_if(|(count, _)| *count <= lease.confirmed);
    }

    pub(super) fn run(&mut self, cx: &mut Context<'_>) {
        let now = cx.now.mono;
        if self.due.take_if(|due| *due <= now).is_none() {
            return;
        }
        if self.readers.is_empty() || !cx.view.has_layout() {
            self.end_leases(cx);
            self.readers.unsent.clear();
            return self.answer_waiters(cx);
        }
        if self.timeout().is_some_and(|timeout| timeout <= now) {
            sometimes!("a lease of tracked keys timed out");
            self.start_over(cx);
        }
        if self.nodes.is_empty() {
            self.generation = cx.random.random();
            self.epoch = cx.view.layout().map_or(0, |layout| layout.epoch);
            let node = |id| (id, Node { leases: vec![Lease::default()], unsent: Vec::new() });
            self.nodes.extend(reporting_nodes(cx).into_iter().map(node));
        }
        let expiry =
            self.readers.expire(cx.now.unix_ms).map(|ms| now.plus_ms(ms.min(renewal_ms())));
        self.readers.evict(cx.memory.tracking_bytes());
        self.route_tokens(cx);
        self.send_updates(cx);
        self.answer_waiters(cx);
        let deadlines = self.waiters.iter().map(|(_, deadline)| *deadline);
        self.due = deadlines.chain(expiry).chain(self.timeout()).chain([self.renew_at]).min();
    }

    fn leases(&self) -> impl Iterator<Item = &Lease> {
        self.nodes.values().flat_map(|node| &node.leases)
    }

    fn timeout(&self) -> Option<Mono> {
        self.leases().filter_map(|lease| lease.awaited).map(|(_, deadline)| deadline).min()
    }

    fn start_over(&mut self, cx: &mut Context<'_>) {
        self.end_leases(cx);
        self.readers.flush();
        self.has_gap = true;
    }

    fn end_leases(&mut self, cx: &mut Context<'_>) {
        for (id, node) in mem::take(&mut self.nodes) {
            for (shard, lease) in (0..).zip(node.leases) {
                send(cx, (id, shard, self.generation), lease.sent, Body::End);
            }
        }
    }

    /// Adds the new and the dropped tokens to the next updates of their replicas.
    fn route_tokens(&mut self, cx: &Context<'_>) {
        let partitions = cx.view.layout().map_or(1, |layout| layout.partitions);
        for (token, is_watched) in mem::take(&mut self.readers.unsent) {
            let mut is_covered = false;
            for holder in cx.view.holders(token.partition(partitions)) {
                let Some(node) = self.nodes.get_mut(&holder) else { continue };
                node.unsent.push((token, is_watched));
                is_covered = true;
            }
            if !is_covered {
                self.readers.invalidate_token(token);
            }
        }
        for node in self.nodes.values_mut().filter(|node| node.leases[0].first.is_some()) {
            for (token, is_watched) in mem::take(&mut node.unsent) {
                let shard = usize::from(token.partition(partitions).0) % node.leases.len();
                node.leases[shard].next.tokens.push((token, is_watched));
            }
        }
    }

    fn send_updates(&mut self, cx: &mut Context<'_>) {
        let is_renewal = self.renew_at <= cx.now.mono;
        if is_renewal {
            self.renew_at = cx.now.mono.plus_ms(renewal_ms());
        }
        let has_new_prefixes = mem::take(&mut self.readers.has_new_prefixes)
            && mem::replace(&mut self.prefixes, self.readers.prefixes()) != self.prefixes;
        for (&id, node) in &mut self.nodes {
            for (shard, lease) in (0..).zip(&mut node.leases) {
                if has_new_prefixes || lease.sent == 0 {
                    lease.next.prefixes = Some(self.prefixes.clone());
                    lease.required = lease.sent + 1;
                }
                if is_renewal || lease.next.prefixes.is_some() || !lease.next.tokens.is_empty() {
                    lease.send(cx, (id, shard, self.generation));
                }
            }
        }
    }

    fn answer_waiters(&mut self, cx: &mut Context<'_>) {
        let is_covered = self.leases().all(|lease| lease.confirmed >= lease.required);
        if is_covered && mem::take(&mut self.has_gap) {
            self.readers.flush_followers();
        }
        let now = cx.now.mono;
        for (origin, _) in
            self.waiters.extract_if(.., |(_, deadline)| is_covered || *deadline <= now)
        {
            self.has_gap |= !is_covered;
            cx.answer(origin, Seq(0), Evaluated::of(Value::ok()).into_reply());
        }
    }
}

impl Lease {
    fn send(&mut self, cx: &mut Context<'_>, to: Peer) {
        let Update { tokens, mut prefixes } = mem::take(&mut self.next);
        let renewal = tokens.is_empty().then_some(tokens.as_slice());
        for tokens in tokens.chunks(MESSAGE_KEYS_MAX).chain(renewal) {
            let update = Update { tokens: tokens.to_vec(), prefixes: prefixes.take() };
            send(cx, to, self.sent, Body::Update(update));
            self.sent += 1;
        }
        self.awaited
            .get_or_insert((self.sent, cx.now.mono.plus_ms(Bound::TrackingTimeoutMs.get())));
    }
}

impl FirstReport {
    /// An upper bound on this node's time when the reporter's was `then_us`, given a report that
    /// was sent at `sent_us`. The clocks' rates may differ by a tenth.
    fn latest_local_time(self, then_us: u64, sent_us: u64, now: Mono) -> Mono {
        let age_us = sent_us.saturating_sub(then_us);
        let latest = Mono(now.0.saturating_sub(age_us / 10 * 9));
        if then_us <= self.sent_us { latest.min(self.received_at) } else { latest }
    }
}

/// In ascending order.
fn reporting_nodes(cx: &Context<'_>) -> Vec<NodeId> {
    let members = cx.view.layout().into_iter().flat_map(|layout| layout.roles.keys());
    members.copied().filter(|&node| cx.view.is_me(node) || cx.view.reaches(node)).collect()
}
