//! Joining a running cluster. The member that a new node contacts stages it, and commits all staged
//! nodes as the next layout two seconds after the last one arrived.
//!
//! A new node owns no partitions; the partition table is unchanged. It must keep repeating its
//! request, so a node that has given up is not added.

use std::collections::BTreeMap;

use crate::causality::NodeId;
use crate::cluster::message::{CODE_CLUSTER_FULL, CODE_NAME_TAKEN};
use crate::cluster::ring::JoinOptions;
use crate::cluster::{Cluster, Layout, Message, Output, Refusal, Role};
use crate::limits;
use crate::time::Mono;

/// Quiet period after the last new node before the staged ones are committed, in milliseconds.
const CALM_MS: u64 = 2_000;
/// Maximum time that a staged node waits for further joiners, in milliseconds.
const WAIT_MS_MAX: u64 = 10_000;
/// Time after its last request at which a staged node is dropped, in milliseconds.
const FORGET_MS: u64 = 5_000;

/// The nodes staged to join.
#[derive(Debug, Default)]
pub(crate) struct Newcomers {
    staged: BTreeMap<NodeId, Newcomer>,
}

#[derive(Debug)]
struct Newcomer {
    role: Role,
    options: JoinOptions,
    since: Mono,
    heard: Mono,
}

impl Newcomers {
    /// When to commit the staged nodes.
    fn due(&self) -> Option<Mono> {
        let first = self.staged.values().map(|newcomer| newcomer.since).min()?;
        let last = self.staged.values().map(|newcomer| newcomer.since).max()?;
        Some(last.plus_ms(CALM_MS).min(first.plus_ms(WAIT_MS_MAX)))
    }

    /// The next timer. `next_attempt` is when this node may propose, or `None` if it must wait for
    /// another event.
    pub(crate) fn deadline(&self, next_attempt: Option<Mono>) -> Option<Mono> {
        if self.staged.is_empty() {
            return None;
        }
        let forgotten = self.staged.values().map(|newcomer| newcomer.heard.plus_ms(FORGET_MS));
        let due = self.due().zip(next_attempt).map(|(due, next)| due.max(next));
        due.into_iter().chain(forgotten).min()
    }
}

impl Cluster {
    pub(crate) fn on_join_request(&mut self, from: NodeId, options: JoinOptions, out: &mut Output) {
        let Some(link) = self.chain.newest() else { return };
        let Some(role) = self.links.peer(from).map(|peer| peer.hello.role()) else { return };
        if link.layout.roles.contains_key(&from) {
            self.tell_standing(from, out);
            return;
        }
        if let Some(answer) = self.hindrance(&link.layout, from, &role, options) {
            self.newcomers.staged.remove(&from);
            Self::tell_at_once(from, answer, out);
            return;
        }
        let now = self.now.mono;
        let since = self.newcomers.staged.get(&from).map_or(now, |newcomer| newcomer.since);
        self.newcomers.staged.insert(from, Newcomer { role, options, since, heard: now });
        let text = self.join_text();
        Self::tell_at_once(from, Message::JoinPending { text }, out);
    }

    /// Proposes the staged nodes once they have waited long enough.
    pub(crate) fn newcomers_on_time(&mut self, out: &mut Output) {
        if self.newcomers.staged.is_empty() {
            return;
        }
        let now = self.now.mono;
        self.newcomers.staged.retain(|_, newcomer| now < newcomer.heard.plus_ms(FORGET_MS));
        let due = self.newcomers.due().is_some_and(|due| now >= due);
        if !due || !self.attempts.is_idle(now) {
            return;
        }
        let layout = &self.chain.newest().expect("only members stage newcomers").layout;
        let mut next = layout.successor();
        for (&id, Newcomer { role, options, .. }) in &self.newcomers.staged {
            // Judged against `next`, because two replacements together may be one too many.
            if self.hindrance(&next, id, role, *options).is_none() {
                next.admit((id, role.clone()), *options, self.now.unix_ms);
            }
        }
        if next.roles.len() == layout.roles.len() {
            return self.newcomers.staged.clear();
        }
        self.propose_change(next, out);
    }

    /// After a layout change, unstages the nodes that joined and refuses those that now conflict.
    pub(crate) fn settle_newcomers(&mut self, out: &mut Output) {
        let Some(link) = self.chain.newest() else { return };
        let layout = std::sync::Arc::clone(&link.layout);
        self.newcomers.staged.retain(|id, _| !layout.roles.contains_key(id));
        let hindered = self.newcomers.staged.iter().filter_map(|(&id, each)| {
            Some((id, self.hindrance(&layout, id, &each.role, each.options)?))
        });
        for (id, answer) in hindered.collect::<Vec<_>>() {
            self.newcomers.staged.remove(&id);
            Self::tell_at_once(id, answer, out);
        }
    }

    /// The answer to a node that cannot be admitted, for now or for good.
    fn hindrance(
        &self,
        layout: &Layout,
        id: NodeId,
        role: &Role,
        options: JoinOptions,
    ) -> Option<Message> {
        let verdict = match self.objection(layout, id, role, options) {
            Some(refusal) => Err(refusal),
            None if options.replace => self.judge_replacement(layout, &role.name),
            None => Ok(None),
        };
        match verdict {
            Ok(wait) => wait.map(|text| Message::JoinPending { text }),
            Err(refusal) => Some(Message::JoinRefused { refusal }),
        }
    }

    /// The reason why a node cannot join with this id and role, if any.
    fn objection(
        &self,
        layout: &Layout,
        id: NodeId,
        role: &Role,
        options: JoinOptions,
    ) -> Option<Refusal> {
        if let Some(refusal) = self.mode_objection(layout, id) {
            return Some(refusal);
        }
        let staged = self.newcomers.staged.iter().map(|(&id, newcomer)| (id, &newcomer.role));
        let mut others = layout
            .roles
            .iter()
            .map(|(&id, role)| (id, role))
            .filter(|(_, member)| !options.replace || member.name != role.name)
            .chain(staged)
            .filter(|other| other.0 != id);
        let same =
            others.find(|(other, member)| member.name == role.name || other.tag() == id.tag());
        if let Some((_, member)) = same {
            let text = if member.name == role.name {
                format!(
                    "{} at {} is already a member of cluster {}; if this node is that member \
                     and has lost its data, start it with --replace, otherwise with an empty \
                     data directory and a different --node-id",
                    member.name, member.cluster_addr, layout.cluster
                )
            } else {
                format!(
                    "the node ids of this node and {} have the same prefix; clear this node's \
                     data directory and restart it",
                    member.name
                )
            };
            return Some(Refusal::new(CODE_NAME_TAKEN, text));
        }
        let members = layout.roles.len() + self.newcomers.staged.len();
        let full = members >= limits::NODES_MAX && !self.newcomers.staged.contains_key(&id);
        full.then(|| {
            let text =
                format!("cluster {} already has the maximum of {members} members", layout.cluster);
            Refusal::new(CODE_CLUSTER_FULL, text)
        })
    }

    /// The status message for a joining node.
    fn join_text(&self) -> String {
        let layout = &self.chain.newest().expect("only members stage newcomers").layout;
        let needed = layout.voters.len() / 2 + 1;
        let (up, down): (Vec<NodeId>, Vec<NodeId>) =
            layout.voters.iter().partition(|&&id| id == self.me || self.links.reaches(id));
        if up.len() >= needed {
            return format!(
                "{} will add this node to cluster {} in the next layout change, two seconds after \
                 the last join request",
                self.settings.name, layout.cluster
            );
        }
        let names: Vec<&str> = down.iter().map(|id| layout.roles[id].name.as_str()).collect();
        format!(
            "needs a quorum of voters ({} of {}) in cluster {}, but can reach only {}; waiting \
             for {}",
            needed,
            layout.voters.len(),
            layout.cluster,
            up.len(),
            names.join(", ")
        )
    }
}
