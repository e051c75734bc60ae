//! Dissemination that needs no consensus: layouts to lagging nodes, the view to the shards, and the
//! addresses to dial to the shell.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Cluster, Health, Hello, Member, Message, Output, Phase, Severity, View};
use crate::causality::{Actor, NodeId};
use crate::planted::{Bug, planted};

impl Cluster {
    pub(crate) fn on_pull(&mut self, from: NodeId, from_epoch: u64, out: &mut Output) {
        let chain = self.chain.since(from_epoch);
        if !chain.is_empty() {
            let asked_from = Some(from_epoch);
            self.tell(from, Message::LayoutPush { asked_from, chain }, out);
        }
    }

    /// Publishes a view if it differs from the last one.
    pub(crate) fn publish(&mut self, out: &mut Output) {
        let link = self.chain.durable(&self.journal);
        let phase = match (&self.refused, link) {
            (Some(refusal), _) => Phase::Refused(refusal.to_string()),
            (None, Some(_)) => Phase::Member,
            (None, None) => Phase::Unborn(self.unborn_text() + &self.seed_problems()),
        };
        let durable = self.may_send_hello() || planted(Bug::EpochNotDurable);
        let recall = self.amnesia.recall();
        if durable && !self.amnesia.is_on_trial() {
            let is_kept = planted(Bug::CounterResumed) || planted(Bug::ActorKept);
            self.minting = Some(if is_kept { 1 } else { self.generation });
        }
        let view = View {
            me: self.me,
            name: self.name().to_owned(),
            actor: self.minting.map(|epoch| Actor::new(self.me.tag(), epoch)),
            phase,
            recall,
            layout: link.map(|link| Arc::clone(&link.layout)),
            members: self.members(),
        };
        if self.published.as_deref() != Some(&view) {
            self.note_reachability(&view, out);
            let view = Arc::new(view);
            self.published = Some(Arc::clone(&view));
            out.view = Some(view);
        }
    }

    fn unborn_text(&self) -> String {
        if self.unborn.text.is_empty() {
            if self.settings.seeds.is_empty() {
                return String::from("bootstrapping a new single-node cluster");
            }
            let seeds = self.settings.seeds.join(", ");
            return format!("no contact yet with {seeds} (a seed of {})", self.settings.name);
        }
        self.unborn.text.clone()
    }

    fn members(&self) -> BTreeMap<NodeId, Member> {
        let known = |node: NodeId, name: &str, cluster_addr: &str, client_addr: &str| {
            let reachable = self.links.reaches(node);
            let before = self.published.as_ref().and_then(|view| view.members.get(&node));
            let since = before.filter(|before| before.reachable == reachable);
            let told = self.facts.addresses(node);
            let (cluster_addr, client_addr) = told.unwrap_or((cluster_addr, client_addr));
            let member = Member {
                name: name.to_owned(),
                cluster_addr: cluster_addr.to_owned(),
                client_addr: client_addr.to_owned(),
                reachable,
                health: self.health(node),
                since_unix_ms: since.map_or(self.now.unix_ms, |before| before.since_unix_ms),
            };
            (node, member)
        };
        if let Some(link) = self.chain.durable(&self.journal) {
            let others = link.layout.roles.iter().filter(|&(&node, _)| node != self.me);
            return others
                .map(|(&node, role)| {
                    let (cluster_addr, client_addr) = self.addresses_of(node, role);
                    known(node, &role.name, cluster_addr, client_addr)
                })
                .collect();
        }
        let met = self.links.iter().map(|(_, peer)| &peer.hello);
        met.map(|hello: &Hello| {
            known(hello.node, &hello.name, &hello.cluster_addr, &hello.client_addr)
        })
        .collect()
    }

    fn note_reachability(&self, view: &View, out: &mut Output) {
        let Some(before) = &self.published else { return };
        for (node, member) in &view.members {
            let was = before.members.get(node).is_some_and(|before| before.reachable);
            if was && !member.reachable {
                let text = format!("{} at {} cannot be reached", member.name, member.cluster_addr);
                out.notices.push((Severity::Warning, text));
            } else if member.reachable && !was {
                let text = format!("{} at {} is reachable", member.name, member.cluster_addr);
                out.notices.push((Severity::Info, text));
            }
            let was_down = before.members.get(node).is_some_and(|it| it.health == Health::Down);
            if member.health == Health::Down && !was_down {
                let text = format!("{} is marked down: no member can reach it", member.name);
                out.notices.push((Severity::Warning, text));
            }
        }
    }

    /// Publishes the addresses to keep links to: the seeds and every known node. Nothing is dialled
    /// until the epoch of this start is durable.
    pub(crate) fn dial(&mut self, out: &mut Output) {
        if !self.may_send_hello() {
            return;
        }
        let seeds = self.seed_addrs();
        let mut addrs: BTreeSet<&str> =
            seeds.filter(|addr| self.seed_node(addr) != Some(self.me)).collect();
        if let Some(link) = self.chain.newest() {
            for (&node, role) in &link.layout.roles {
                if node != self.me {
                    addrs.insert(self.addresses_of(node, role).0);
                }
            }
        } else {
            for (node, addr) in self.unborn.neighbor_addrs() {
                if node != self.me {
                    addrs.insert(addr);
                }
            }
        }
        addrs.remove(self.settings.cluster_addr.as_str());
        if self.stopping {
            addrs.clear();
        }
        if !addrs.iter().eq(&self.dialed) {
            self.dialed = addrs.into_iter().map(str::to_owned).collect();
            out.dial = Some(self.dialed.clone());
        }
    }
}
