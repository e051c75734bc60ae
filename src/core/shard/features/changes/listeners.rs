//! The requests that wait for a change on their coordinator's shard.
//!
//! The shard watches each prefix once, however many requests wait for it, and for a while after
//! the last of them. So a consumer sends nothing while it waits, or when it asks again.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::frontier::Frontiers;
use super::sharing::SharedPolls;
use super::watchers::RENEWAL_MS;
use crate::shard::calls::Context;
use crate::shard::protocol::changes::{Envelope, Prefix};
use crate::shard::protocol::{CallId, Seq};
use crate::time::Mono;

/// How long new prefixes are collected for one message, in milliseconds.
const DELAY_MS: u64 = 2;
/// How long a prefix or a frontier is kept after its last request, in milliseconds.
const KEPT_MS: u64 = 5_000;

#[derive(Debug, Default)]
pub(crate) struct Listeners {
    /// The requests that wait for each prefix, and when the last one ended.
    prefixes: BTreeMap<Prefix, (BTreeSet<CallId>, Mono)>,
    /// The prefixes that no replica has been told of, and when they are sent.
    new: Option<(Mono, Vec<Prefix>)>,
    /// `None` while the shard has no consumer.
    renew_at: Option<Mono>,
    last_round: Mono,
    pub(super) frontiers: Frontiers,
    pub(super) polls: SharedPolls,
}

impl Listeners {
    /// Makes every node keep a journal, so that any replica can take over a feed.
    pub(super) fn on_round(&mut self, cx: &mut Context<'_>, is_new_feed: bool) {
        self.last_round = cx.now.mono;
        if is_new_feed || self.renew_at.is_none() {
            watch(cx, &[]);
            self.renew_at.get_or_insert(cx.now.mono.plus_ms(RENEWAL_MS));
        }
    }

    pub(super) fn add(&mut self, (bucket, prefix): &Prefix, call: CallId, now: Mono) {
        // The original may be a slice that pins a whole request.
        let prefix = (*bucket, Bytes::copy_from_slice(prefix));
        if !self.prefixes.contains_key(&prefix) {
            let (_, new) = self.new.get_or_insert((now.plus_ms(DELAY_MS), Vec::new()));
            new.push(prefix.clone());
        }
        self.prefixes.entry(prefix).or_default().0.insert(call);
    }

    pub(super) fn remove(&mut self, prefix: &Prefix, call: CallId, now: Mono) {
        if let Some((calls, ended)) = self.prefixes.get_mut(prefix)
            && calls.remove(&call)
        {
            *ended = now;
        }
    }

    pub(super) fn wake(&self, cx: &mut Context<'_>, prefixes: &[Prefix]) {
        for (calls, _) in prefixes.iter().filter_map(|prefix| self.prefixes.get(prefix)) {
            for &call in calls {
                cx.send_local(Seq(0), Envelope::Woken { call }.into());
            }
        }
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        self.new.iter().map(|(at, _)| *at).chain(self.renew_at).min()
    }

    pub(super) fn on_timer(&mut self, cx: &mut Context<'_>) {
        let now = cx.now.mono;
        if let Some((_, new)) = self.new.take_if(|(at, _)| *at <= now) {
            watch(cx, &new);
        }
        if self.renew_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        let is_recent = |time: Mono| now < time.plus_ms(KEPT_MS);
        self.prefixes.retain(|_, (calls, ended)| !calls.is_empty() || is_recent(*ended));
        if self.prefixes.is_empty() && !is_recent(self.last_round) {
            self.frontiers.clear();
        } else {
            watch(cx, &self.prefixes.keys().cloned().collect::<Vec<_>>());
            self.renew_at = Some(now.plus_ms(RENEWAL_MS));
        }
    }
}

fn watch(cx: &mut Context<'_>, prefixes: &[Prefix]) {
    let view = cx.view;
    let members = view.layout().into_iter().flat_map(|layout| layout.roles.keys());
    for &node in members.filter(|&&node| view.reaches(node)) {
        cx.send(Seq(0), node, Envelope::Watch(cx.id, prefixes.to_vec()).into());
    }
}
