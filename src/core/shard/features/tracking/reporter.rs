//! Grants leases to listeners, and reports the changes of its shard that they cover.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use rand::RngExt;

use super::sequence::Sequence;
use super::{MESSAGE_KEYS_MAX, Peer, renewal_ms, send};
use crate::bounds::Bound;
use crate::hash::Token;
use crate::marks::sometimes;
use crate::redis::tracking::{KeyChange, Prefixes};
use crate::shard::calls::Context;
use crate::shard::protocol::tracking::{Body, Report, Update};
use crate::shard::replica::partition::recent::RecentChanges;
use crate::time::Mono;

/// The memory of a watched token, in bytes.
const TOKEN_BYTES: usize = 20;

#[derive(Debug, Default)]
pub(super) struct Reporter {
    grants: BTreeMap<Peer, Grant>,
    /// The tokens of all grants.
    watched: usize,
    /// When the reporter looks for expired leases. Changes are recorded for as long as this is set.
    pub(super) due: Option<Mono>,
}

#[derive(Debug, Default)]
struct Grant {
    id: u64,
    until: Mono,
    updates: Sequence<Update>,
    reports: u64,
    tokens: BTreeSet<Token>,
    prefixes: Prefixes,
}

impl Reporter {
    pub(super) fn memory_bytes(&self) -> usize {
        self.due.map_or(0, |_| RecentChanges::BYTES + self.watched * TOKEN_BYTES)
    }

    pub(super) fn on_update(
        &mut self,
        cx: &mut Context<'_>,
        from: Peer,
        number: u64,
        update: Update,
    ) {
        let (now, watched_max) = (cx.now.mono, cx.memory.tracking_bytes() / TOKEN_BYTES);
        let until = now.plus_ms(2 * (renewal_ms() + Bound::TrackingTimeoutMs.get()));
        self.due.get_or_insert(until);
        let new = || Grant { id: cx.random.random(), until, ..Grant::default() };
        let grant = self.grants.entry(from).or_insert_with(new);
        grant.updates.add(number, update);
        let mut has_new_prefixes = false;
        while let Some(Update { tokens, prefixes }) = grant.updates.take() {
            let (recent, mut report) = (recent(cx), Report::default());
            for (token, is_watched) in tokens {
                if grant.tokens.remove(&token) {
                    recent.count_watcher(token, false);
                    self.watched -= 1;
                }
                if is_watched && self.watched < watched_max {
                    grant.tokens.insert(token);
                    recent.count_watcher(token, true);
                    self.watched += 1;
                    report.watched.push((token, recent.last_change(token, now).0));
                } else if is_watched {
                    report.changes.push(KeyChange::of(token));
                }
            }
            if let Some(prefixes) = prefixes.filter(|prefixes| *prefixes != grant.prefixes) {
                (grant.prefixes, has_new_prefixes) = (prefixes, true);
            }
            grant.until = until;
            grant.send(cx, from, report);
        }
        if has_new_prefixes {
            self.merge_prefixes(cx);
        }
    }

    pub(super) fn end(&mut self, cx: &mut Context<'_>, listener: Peer) {
        let Some(grant) = self.grants.remove(&listener) else { return };
        self.watched -= grant.tokens.len();
        for token in grant.tokens {
            recent(cx).count_watcher(token, false);
        }
        if !grant.prefixes.is_empty() {
            self.merge_prefixes(cx);
        }
    }

    pub(super) fn run(&mut self, cx: &mut Context<'_>) {
        let (Some(due), now) = (self.due, cx.now.mono) else { return };
        recent(cx).date(now);
        for changes in mem::take(&mut recent(cx).wanted).chunks(MESSAGE_KEYS_MAX) {
            for (&listener, grant) in &mut self.grants {
                let changes: Vec<_> =
                    changes.iter().filter(|change| grant.covers(change)).cloned().collect();
                if !changes.is_empty() {
                    sometimes!("a change of a tracked key was reported");
                    grant.send(cx, listener, Report { changes, ..Report::default() });
                }
            }
        }
        if due <= now {
            while let Some((&listener, _)) =
                self.grants.iter().find(|(_, grant)| grant.until <= now)
            {
                self.end(cx, listener);
            }
            self.due = self.grants.values().map(|grant| grant.until).min();
            cx.partitions.recent.take_if(|_| self.due.is_none());
        }
    }

    fn merge_prefixes(&self, cx: &mut Context<'_>) {
        let all = self.grants.values().flat_map(|grant| grant.prefixes.as_slice());
        recent(cx).prefixes = Prefixes::new(all.cloned().collect());
    }
}

impl Grant {
    fn covers(&self, change: &KeyChange) -> bool {
        self.tokens.contains(&change.token)
            || change.name.as_ref().is_some_and(|(_, name)| self.prefixes.matches(name))
    }

    fn send(&mut self, cx: &mut Context<'_>, listener: Peer, mut report: Report) {
        (report.lease, report.shards) = (self.id, cx.partitions.shards());
        (report.updates, report.now_us) = (self.updates.taken, cx.now.mono.0);
        send(cx, listener, self.reports, Body::Report(report));
        self.reports += 1;
    }
}

fn recent<'a>(cx: &'a mut Context<'_>) -> &'a mut RecentChanges {
    let now = cx.now.mono;
    cx.partitions.recent.get_or_insert_with(|| Box::new(RecentChanges::new(now)))
}
