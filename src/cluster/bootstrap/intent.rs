//! The mode of a cluster and its linearizable buckets, both of which are part of the layout.
//!
//! Nodes that are about to bootstrap or join tell one another how they were started. A bootstrap
//! needs the consent of all its nodes, and a node withholds it while another one differs. So a
//! wrong flag keeps a cluster from starting; it never produces two primaries.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::api::{BucketChange, Fault, Mode};
use crate::causality::NodeId;
use crate::cluster::message::CODE_MODE_DIFFERS;
use crate::cluster::{Cluster, ClusterId, LEVEL_2, Layout, Message, Output, Refusal, Role};
use crate::hash::BucketId;

/// How a node was started, as far as the others must agree.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intent {
    mode: Mode,
    prefers_primary: bool,
    /// The names of the node and of its peers; empty if it was given no peer list.
    members: BTreeSet<String>,
}

impl Layout {
    /// The mode of the cluster.
    pub fn mode(&self) -> Mode {
        self.extension.mode
    }

    /// Whether every read and write of a bucket goes through the log of its partition.
    pub fn is_linearizable(&self, bucket: BucketId) -> bool {
        self.extension.linearizable.contains(&bucket)
    }

    /// Applies a bucket change, and returns whether anything changed. After an error nothing has.
    pub(crate) fn change_bucket(&mut self, change: &BucketChange) -> Result<bool, Fault> {
        let id = BucketId::named(&change.name);
        let was = self.is_linearizable(id);
        let wanted = change.linearizable.unwrap_or(was && !change.creates);
        if wanted && !self.has_level_2() {
            let text = String::from("a linearizable bucket needs `peerage cluster upgrade` first");
            return Err(Fault::BadBucket { text });
        }
        if change.creates && wanted != was && self.buckets.has(id) {
            let text = format!(
                "the bucket {} exists already, with another policy; `bucket set` changes that",
                change.name
            );
            return Err(Fault::BadBucket { text });
        }
        let has_changed = self.buckets.change(change, self.replicas)?;
        if wanted {
            self.extension.linearizable.insert(id);
        } else {
            self.extension.linearizable.remove(&id);
        }
        Ok(has_changed || wanted != was)
    }
}

impl Cluster {
    /// The first layout of a new cluster.
    pub(crate) fn first_layout(
        &self,
        cluster: ClusterId,
        roles: BTreeMap<NodeId, Role>,
        level: u32,
    ) -> Layout {
        let asked = roles.keys().copied().find(|&node| self.intent_of(node).prefers_primary);
        // Without a preferred node, the first election would wait for a primary that never was.
        let preferred = asked.or(self.has_peer_list().then_some(self.me));
        let (partitions, replicas) = (self.settings.partitions, self.settings.replicas);
        let mut layout = Layout::born(cluster, partitions, replicas, roles).at_level(level);
        if layout.has_level_2() {
            layout.extension.mode = self.options.mode.unwrap_or_default();
            layout.extension.first_primary = preferred;
        }
        layout
    }

    /// Whether this node was told the names of all members of its new cluster.
    pub(crate) fn has_peer_list(&self) -> bool {
        !self.options.peer_names.is_empty()
    }

    /// Whether these nodes are exactly those of this node's peer list. A bootstrap then has nobody
    /// else to wait for.
    pub(crate) fn is_peer_list(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let names: BTreeSet<&str> = nodes.iter().map(|&node| self.name_of(node)).collect();
        names.len() == nodes.len() && names.into_iter().eq(&self.intent_of(self.me).members)
    }

    /// Tells another node how this one was started, if it was given a mode.
    pub(crate) fn tell_intent(&mut self, node: NodeId, out: &mut Output) {
        if self.options.mode.is_some() && self.highest_level_of(node) >= Some(LEVEL_2) {
            self.tell(node, Message::Intent(self.intent_of(self.me)), out);
        }
    }

    pub(crate) fn on_intent(&mut self, from: NodeId, intent: Intent) {
        self.intents.insert(from, intent);
    }

    /// Why these nodes, all linked to this one, cannot form a cluster as they were started.
    pub(crate) fn conflict_of_intents(&self, nodes: &BTreeSet<NodeId>) -> Option<String> {
        let (mine, me) = (self.intent_of(self.me), &self.settings.name);
        let mut primaries = Vec::new();
        for &node in nodes {
            let (theirs, name) = (self.intent_of(node), self.name_of(node));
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
        (primaries.len() > 1).then(|| {
            format!(
                "cannot bootstrap: {} were all started with --primary; restart all but one of them \
                 without it",
                primaries.join(" and ")
            )
        })
    }

    /// Why a node may not join this cluster, if it was started in another mode.
    pub(crate) fn mode_objection(&self, layout: &Layout, node: NodeId) -> Option<Refusal> {
        let wanted = self.intents.get(&node)?.mode;
        (wanted != layout.mode()).then(|| mode_differs(wanted, "the cluster", layout))
    }

    /// Stops a node that was started in another mode than its cluster has.
    pub(crate) fn check_mode(&mut self) {
        if let (Some(wanted), Some(link)) = (self.options.mode, self.chain.newest())
            && wanted != link.layout.mode()
            && self.refused.is_none()
        {
            self.refuse(mode_differs(wanted, "the cluster of its data directory", &link.layout));
        }
    }

    fn intent_of(&self, node: NodeId) -> Intent {
        if node != self.me {
            return self.intents.get(&node).cloned().unwrap_or_default();
        }
        let mut members: BTreeSet<String> = self.options.peer_names.iter().cloned().collect();
        if !members.is_empty() {
            members.insert(self.settings.name.clone());
        }
        let mode = self.options.mode.unwrap_or_default();
        Intent { mode, prefers_primary: self.options.prefers_primary, members }
    }

    fn name_of(&self, node: NodeId) -> &str {
        self.links.peer(node).map_or(&self.settings.name, |peer| &peer.hello.name)
    }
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
