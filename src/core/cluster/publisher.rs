//! Publishes the view to the shards, and the addresses to dial to the shell.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::bootstrap::Bootstrap;
use super::membership::failure::detector::FailureDetector;
use super::membership::gossip::Gossip;
use super::membership::rollback::RollbackDetector;
use super::membership::stray::StrayDetector;
use super::ring::RingView;
use super::{Context, Health, Hello, Member, Phase, RollbackStatus, View};
use crate::causality::{Actor, NodeId};
use crate::ordering::CollectMap;
use crate::planted::{Bug, planted};

/// What was last published.
#[derive(Debug, Default)]
pub(crate) struct Publisher {
    /// The epoch that writes are minted under, once there is one.
    minting: Option<u32>,
    published: Option<Arc<View>>,
    dialed: BTreeSet<String>,
}

impl Publisher {
    /// Publishes a view if it differs from the last one.
    pub(crate) fn publish(
        &mut self,
        cx: &mut Context,
        bootstrap: &Bootstrap,
        stray: &StrayDetector,
        rollback: &RollbackDetector,
        gossip: &Gossip,
        detector: &FailureDetector,
    ) {
        let link = cx.chain.durable(&cx.journal);
        let phase = match (&cx.refused, link) {
            (Some(refusal), _) => Phase::Refused(refusal.to_string()),
            (None, Some(link)) if link.layout.needs_upgrade() => {
                Phase::Upgrading(RingView::new(cx, gossip, detector, rollback).describe_upgrade())
            }
            (None, Some(_)) => stray.remedy(cx).map_or(Phase::Member, Phase::Unborn),
            (None, None) => Phase::Unborn(bootstrap.status(cx)),
        };
        let mut durable = cx.may_send_hello();
        if planted(Bug::EpochNotDurable) {
            durable = true;
        }
        // Until the upgrade the shards count as starting, so they leave their recovered data alone.
        let is_upgrading = link.is_some_and(|link| link.layout.needs_upgrade());
        let link = link.filter(|_| !is_upgrading);
        let recall = if is_upgrading { RollbackStatus::Asking } else { rollback.status() };
        if durable && !is_upgrading && !rollback.is_checking() && cx.refused.is_none() {
            self.minting = Some(cx.generation);
            if planted(Bug::CounterResumed) || planted(Bug::ActorKept) {
                self.minting = Some(1);
            }
        }
        let view = View {
            me: cx.me,
            name: cx.name().to_owned(),
            actor: self.minting.map(|epoch| Actor::new(cx.me.tag(), epoch)),
            phase,
            recall,
            layout: link.map(|link| Arc::clone(&link.layout)),
            settled_at: link.and_then(|link| link.settled_at),
            members: self.members(cx, gossip, detector),
        };
        if self.published.as_deref() != Some(&view) {
            self.log_changes(cx, &view);
            let had_layout = self.published.as_ref().is_some_and(|before| before.layout.is_some());
            if view.layout.is_some() && !had_layout {
                gossip.pass_on_known_digests(cx);
            }
            let view = Arc::new(view);
            self.published = Some(Arc::clone(&view));
            cx.out.view = Some(view);
        }
    }

    fn members(
        &self,
        cx: &Context,
        gossip: &Gossip,
        detector: &FailureDetector,
    ) -> BTreeMap<NodeId, Member> {
        // A disk from a backup may have forgotten a layout that moved keys. A request under the old
        // one would find them absent, so it must not go to a member that had a newer layout.
        let own = cx.chain.durable(&cx.journal).map_or(u64::MAX, |link| link.layout.epoch);
        let is_ahead = |node| cx.links.peer(node).is_some_and(|peer| peer.hello.layout_epoch > own);
        let known = |node: NodeId, name: &str, cluster_addr: &str, client_addr: &str| {
            let reachable = cx.links.reaches(node) && !is_ahead(node);
            let before = self.published.as_ref().and_then(|view| view.members.get(&node));
            let since = before.filter(|before| before.reachable == reachable);
            let told = gossip.facts.addresses(node);
            let (cluster_addr, client_addr) = told.unwrap_or((cluster_addr, client_addr));
            let member = Member {
                name: name.to_owned(),
                cluster_addr: cluster_addr.to_owned(),
                client_addr: client_addr.to_owned(),
                reachable,
                health: detector.health(cx, &gossip.facts, node),
                since_unix_ms: since.map_or(cx.now.unix_ms, |before| before.since_unix_ms),
            };
            (node, member)
        };
        if let Some(link) = cx.chain.durable(&cx.journal) {
            let others = link.layout.roles.iter().filter(|&(&node, _)| node != cx.me);
            return others
                .map(|(&node, role)| {
                    let (cluster_addr, client_addr) = gossip.addresses_of(node, role);
                    known(node, &role.name, cluster_addr, client_addr)
                })
                .collect_map();
        }
        let met = cx.links.iter().map(|(_, peer)| &peer.hello);
        met.map(|hello: &Hello| {
            known(hello.node, &hello.name, &hello.cluster_addr, &hello.client_addr)
        })
        .collect_map()
    }

    fn log_changes(&self, cx: &mut Context, view: &View) {
        let Some(before) = &self.published else { return };
        for (node, member) in &view.members {
            let was = before.members.get(node).is_some_and(|before| before.reachable);
            if was && !member.reachable {
                let text = format!("{} at {} cannot be reached", member.name, member.cluster_addr);
                cx.out.warn(text);
            } else if member.reachable && !was {
                let text = format!("{} at {} is reachable", member.name, member.cluster_addr);
                cx.out.info(text);
            }
            let was_down =
                before.members.get(node).is_some_and(|member| member.health == Health::Down);
            if member.health == Health::Down && !was_down {
                let text = format!("{} is marked down: no member can reach it", member.name);
                cx.out.warn(text);
            }
        }
    }

    /// Publishes the addresses to keep links to: the seeds and every known node. Nothing is dialled
    /// until the epoch of this start is durable.
    pub(crate) fn dial(
        &mut self,
        cx: &mut Context,
        bootstrap: &Bootstrap,
        stray: &StrayDetector,
        gossip: &Gossip,
    ) {
        if !cx.may_send_hello() {
            return;
        }
        let seeds = bootstrap.seeds.addrs(cx);
        let mut addrs: BTreeSet<&str> =
            seeds.filter(|addr| bootstrap.seeds.node_at(cx, addr) != Some(cx.me)).collect();
        if let Some(link) = cx.chain.newest() {
            for (&node, role) in &link.layout.roles {
                if node != cx.me {
                    addrs.insert(gossip.addresses_of(node, role).0);
                }
            }
        } else {
            for (node, addr) in bootstrap.neighbor_addrs() {
                if node != cx.me {
                    addrs.insert(addr);
                }
            }
        }
        addrs.extend(stray.addrs_to_dial());
        addrs.remove(cx.settings.cluster_addr.as_str());
        if cx.stopping {
            addrs.clear();
        }
        if !addrs.iter().eq(&self.dialed) {
            self.dialed = addrs.into_iter().map(str::to_owned).collect();
            cx.out.dial = Some(self.dialed.clone());
        }
    }
}
