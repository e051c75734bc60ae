//! The options that all nodes of a cluster must agree on: its mode, its primary and its members.
//!
//! Nodes that are about to bootstrap or join tell one another how they were started. A bootstrap
//! needs the consent of all its nodes, and a node withholds it while another one differs. So a
//! wrong flag keeps a cluster from starting; it never produces two primaries.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::api::Mode;
use crate::causality::NodeId;
use crate::cluster::membership::site_checks::bootstrap_conflict;
use crate::cluster::message::CODE_MODE_DIFFERS;
use crate::cluster::{ClusterId, Context, Layout, Message, Refusal, Role};

/// How a node was started, as far as the others must agree.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intent {
    mode: Mode,
    prefers_primary: bool,
    /// The names of the node and of its peers; empty if it was given no peer list.
    members: BTreeSet<String>,
}

/// How the linked nodes that are about to bootstrap or join were started.
#[derive(Debug, Default)]
pub(crate) struct Intents(BTreeMap<NodeId, Intent>);

impl Intents {
    /// The first layout of a new cluster.
    pub(crate) fn first_layout(
        &self,
        cx: &Context,
        cluster: ClusterId,
        roles: BTreeMap<NodeId, Role>,
    ) -> Layout {
        let asked = roles.keys().copied().find(|&node| self.of(cx, node).prefers_primary);
        // Without a preferred node, the first election would wait for a primary that never was.
        let preferred = asked.or(cx.options.has_peer_list().then_some(cx.me));
        let (partitions, replicas) = (cx.settings.partitions, cx.settings.replicas);
        let mut layout = Layout::bootstrap(cluster, partitions, replicas, roles);
        layout.extension.mode = cx.options.mode.unwrap_or_default();
        layout.extension.first_primary = preferred;
        if cx.options.redis_standalone {
            layout.begin_standalone();
        }
        layout
    }

    /// Whether these nodes are exactly those of this node's peer list. A bootstrap then has nobody
    /// else to wait for.
    pub(crate) fn is_peer_list(&self, cx: &Context, nodes: &BTreeSet<NodeId>) -> bool {
        let names: BTreeSet<&str> = nodes.iter().map(|&node| name_of(cx, node)).collect();
        names.len() == nodes.len() && names.into_iter().eq(&self.of(cx, cx.me).members)
    }

    /// Whether this node and those of `peers` that share its list are a majority of the listed
    /// members of a primary-secondary cluster.
    pub(crate) fn is_majority(&self, cx: &Context, peers: impl Iterator<Item = NodeId>) -> bool {
        let Intent { mode, members, .. } = self.of(cx, cx.me);
        let agreeing = peers.chain([cx.me]).filter(|&node| self.of(cx, node).members == members);
        let names: BTreeSet<&str> = agreeing.map(|node| name_of(cx, node)).collect();
        let present = members.iter().filter(|name| names.contains(name.as_str())).count();
        mode == Mode::PrimarySecondary && present > members.len() / 2
    }

    /// Tells another node how this one was started, if it was given a mode.
    pub(crate) fn send_own(&self, cx: &mut Context, node: NodeId) {
        if cx.options.mode.is_some() {
            cx.send(node, Message::Intent(self.of(cx, cx.me)));
        }
    }

    pub(crate) fn on_intent(&mut self, from: NodeId, intent: Intent) {
        self.0.insert(from, intent);
    }

    pub(crate) fn on_link_down(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    /// Why these nodes, all linked to this one, cannot form a cluster as they were started.
    pub(crate) fn conflict(&self, cx: &Context, nodes: &BTreeSet<NodeId>) -> Option<String> {
        let (mine, me) = (self.of(cx, cx.me), &cx.settings.name);
        let mut primaries = Vec::new();
        for &node in nodes {
            let (theirs, name) = (self.of(cx, node), name_of(cx, node));
            if theirs.mode != mine.mode {
                return Some(format!(
                    "cannot bootstrap: {me} was started in {} mode and {name} in {} mode; restart \
                     one of them with the --mode of the other",
                    mine.mode.name(),
                    theirs.mode.name()
                ));
            }
            let has_lists = !mine.members.is_empty() && !theirs.members.is_empty();
            if has_lists && theirs.members != mine.members {
                return Some(format!(
                    "cannot bootstrap: the peer lists disagree. By --node-id and --peers, {me} \
                     expects the members {} and {name} expects {}; restart them with one list",
                    list(&mine.members),
                    list(&theirs.members)
                ));
            }
            primaries.extend(theirs.prefers_primary.then_some(name));
        }
        let two_primaries = (primaries.len() > 1).then(|| {
            format!(
                "cannot bootstrap: {} were all started with --primary; restart all but one of them \
                 without it",
                primaries.join(" and ")
            )
        });
        two_primaries.or_else(|| bootstrap_conflict(cx, nodes))
    }

    /// Why a node may not join this cluster, if it was started in another mode.
    pub(crate) fn mode_objection(&self, layout: &Layout, node: NodeId) -> Option<Refusal> {
        let wanted = self.0.get(&node)?.mode;
        (wanted != layout.mode()).then(|| mode_differs(wanted, "the cluster", layout))
    }

    fn of(&self, cx: &Context, node: NodeId) -> Intent {
        if node != cx.me {
            return self.0.get(&node).cloned().unwrap_or_default();
        }
        let mut members: BTreeSet<String> = cx.options.peer_names.iter().cloned().collect();
        if !members.is_empty() {
            members.insert(cx.settings.name.clone());
        }
        let mode = cx.options.mode.unwrap_or_default();
        Intent { mode, prefers_primary: cx.options.prefers_primary, members }
    }
}

/// Stops a node that was started in another mode than its cluster has.
pub(crate) fn check_mode(cx: &mut Context) {
    if let (Some(wanted), Some(layout)) = (cx.options.mode, cx.chain.layout())
        && wanted != layout.mode()
        && cx.refused.is_none()
    {
        let mut refusal = mode_differs(wanted, "the cluster of its data directory", layout);
        refusal.text += ". To join or form another cluster, use a new --data-dir; this one keeps \
                         its data";
        cx.refuse(refusal);
    }
}

fn name_of(cx: &Context, node: NodeId) -> &str {
    cx.links.peer(node).map_or(&cx.settings.name, |peer| &peer.hello.name)
}

fn mode_differs(wanted: Mode, whose: &str, layout: &Layout) -> Refusal {
    let text = format!(
        "this node was started in {} mode, but {whose} is in {} mode. The mode is fixed when a \
         cluster is created: start the node with --mode {1}",
        wanted.name(),
        layout.mode().name()
    );
    Refusal::new(CODE_MODE_DIFFERS, text)
}

fn list(names: &BTreeSet<String>) -> String {
    names.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
}
