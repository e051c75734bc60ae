//! The events that a node publishes as a Sentinel. They go straight to its own connections, and
//! never through the channels of applications.
//!
//! Most libraries wait for `+switch-master`. node-redis does not hear that, but asks again after
//! any of the others. It subscribes only after it has asked, so a last event comes a little later.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::{Discovery, master};
use crate::causality::NodeId;
use crate::cluster::Layout;
use crate::redis::sentinel::{DOWN, RECONFIGURED, REPLICA, SWITCH_MASTER, UP};
use crate::time::Mono;
use crate::wire::Facts;
use crate::wire::status::replication::Roles;

/// The time in which the other nodes notice the same change, in milliseconds.
const SETTLE_MS: u64 = 1_000;

/// What one thread has told its connections so far.
#[derive(Debug, Default)]
pub struct SentinelWatch {
    /// The last master, with its host and port.
    master: Option<(NodeId, [String; 2])>,
    is_master_down: bool,
    secondaries_down: BTreeSet<NodeId>,
    /// When the last event of a switch is due, and its message.
    reminder: Option<(Mono, String)>,
    /// The last time at which the node was not cut off, until it has dismissed its subscribers.
    connected_at: Option<Mono>,
}

/// What a thread has to tell each of its connections.
#[derive(Debug, Default)]
pub struct SentinelNews {
    /// Channels and messages.
    pub(super) events: Vec<(&'static str, Bytes)>,
    /// See [`super::Advertisement::was_asked`].
    pub(super) was_asked: bool,
    /// Set when the node has been cut off. Subscribers send nothing, so they would not notice.
    pub(super) cut_off_in: Option<Arc<Layout>>,
}

impl SentinelWatch {
    /// The news since the last call, if there is any. Call it a few times a second.
    pub fn review(&mut self, facts: &Facts<'_>) -> Option<SentinelNews> {
        let (now, mut news) = (facts.now.mono, SentinelNews::default());
        self.review_master(facts, &mut news);
        self.review_secondaries(facts, &mut news);
        if let Some((_, message)) = self.reminder.take_if(|(due, _)| *due <= now) {
            news.add(RECONFIGURED, message);
        }
        if !master::is_cut_off(facts.view) {
            self.connected_at = Some(now);
        }
        let is_lasting = self.connected_at.take_if(|at| now.ms_since(*at) > SETTLE_MS).is_some();
        let discovery = Discovery::of(facts.gauges);
        news.was_asked = discovery.own.was_asked;
        if is_lasting && discovery.has_sentinel_clients() {
            news.cut_off_in.clone_from(&facts.view.layout);
        }
        (news.cut_off_in.is_some() || !news.events.is_empty()).then_some(news)
    }

    fn review_master(&mut self, facts: &Facts<'_>, news: &mut SentinelNews) {
        let chosen = master::choose(facts).map(|node| (node, master::address(facts, node)));
        let Some((former, old)) = &self.master else {
            self.master = chosen;
            return;
        };
        let is_down = chosen.is_none() || !facts.view.reaches(*former);
        if std::mem::replace(&mut self.is_master_down, is_down) != is_down {
            let message = format!("master {} {}", master::name(facts), old.join(" "));
            news.add(if is_down { DOWN } else { UP }, message);
        }
        let Some((node, next)) = chosen else { return };
        if next != *old {
            let message = format!("{} {} {}", master::name(facts), old.join(" "), next.join(" "));
            news.add(SWITCH_MASTER, message);
            let message = describe_replica(facts, old, &next);
            news.add(REPLICA, message.clone());
            self.reminder = Some((facts.now.mono.plus_ms(SETTLE_MS), message));
        }
        (self.master, self.is_master_down) = (Some((node, next)), false);
    }

    fn review_secondaries(&mut self, facts: &Facts<'_>, news: &mut SentinelNews) {
        let (Some((primary, address)), Some(_)) = (&self.master, Roles::of(facts)) else { return };
        let secondaries = facts.view.members.iter().filter(|(node, _)| *node != primary);
        for (&node, member) in secondaries {
            let (channel, has_changed) = if member.reachable {
                (UP, self.secondaries_down.remove(&node))
            } else {
                (DOWN, self.secondaries_down.insert(node))
            };
            if has_changed {
                news.add(channel, describe_replica(facts, &master::address(facts, node), address));
            }
        }
    }
}

impl SentinelNews {
    fn add(&mut self, channel: &'static str, message: String) {
        self.events.push((channel, message.into()));
    }
}

fn describe_replica(facts: &Facts<'_>, [host, port]: &[String; 2], of: &[String; 2]) -> String {
    format!("slave {host}:{port} {host} {port} @ {} {}", master::name(facts), of.join(" "))
}
