//! Joining a running cluster. The member that a new node contacts stages it, and commits all staged
//! nodes as the next layout two seconds after the last one arrived.
//!
//! A new node owns no partitions; the partition table is unchanged. It must keep repeating its
//! request, so a node that has given up is not added.

use std::collections::BTreeMap;

use super::site_checks::join_objection;
use crate::causality::NodeId;
use crate::cluster::bootstrap::intent::Intents;
use crate::cluster::message::{CODE_CLUSTER_FULL, CODE_NAME_TAKEN, CODE_REMOVED};
use crate::cluster::ring::{JoinOptions, RingView};
use crate::cluster::{Context, Layout, Message, Refusal, Role};
use crate::limits;
use crate::time::Mono;

/// Quiet period after the last new node before the staged ones are committed, in milliseconds.
const QUIET_MS: u64 = 2_000;
/// Maximum time that a staged node waits for further joiners, in milliseconds.
const WAIT_MS_MAX: u64 = 10_000;
/// Time after its last request at which a staged node is dropped, in milliseconds.
const FORGET_MS: u64 = 5_000;

/// The nodes staged to join.
#[derive(Debug, Default)]
pub(crate) struct Joins {
    staged: BTreeMap<NodeId, Newcomer>,
}

#[derive(Debug)]
struct Newcomer {
    role: Role,
    options: JoinOptions,
    since: Mono,
    last_request: Mono,
}

impl Joins {
    /// When to commit the staged nodes.
    fn due(&self) -> Option<Mono> {
        let first = self.staged.values().map(|newcomer| newcomer.since).min()?;
        let last = self.staged.values().map(|newcomer| newcomer.since).max()?;
        Some(last.plus_ms(QUIET_MS).min(first.plus_ms(WAIT_MS_MAX)))
    }

    /// The next timer. `next_attempt` is when this node may propose, or `None` if it must wait for
    /// another event.
    pub(crate) fn deadline(&self, next_attempt: Option<Mono>) -> Option<Mono> {
        if self.staged.is_empty() {
            return None;
        }
        let forgotten =
            self.staged.values().map(|newcomer| newcomer.last_request.plus_ms(FORGET_MS));
        let due = self.due().zip(next_attempt).map(|(due, next)| due.max(next));
        due.into_iter().chain(forgotten).min()
    }

    /// Stages a node that is not a member, unless it cannot join. Returns the answer.
    pub(crate) fn on_request(
        &mut self,
        view: &RingView<'_>,
        intents: &Intents,
        from: NodeId,
        options: JoinOptions,
    ) -> Option<Message> {
        let (layout, now) = (view.cx.chain.layout()?, view.cx.now.mono);
        let role = view.cx.links.peer(from)?.hello.role();
        let since = self.staged.get(&from).map_or(now, |newcomer| newcomer.since);
        let newcomer = Newcomer { role, options, since, last_request: now };
        if let Some(answer) = self.rejection(view, intents, layout, from, &newcomer) {
            self.staged.remove(&from);
            return Some(answer);
        }
        self.staged.insert(from, newcomer);
        Some(Message::JoinPending { text: pending_text(view.cx, layout) })
    }

    /// The layout to propose, once the staged nodes have waited long enough.
    pub(crate) fn on_tick(
        &mut self,
        view: &RingView<'_>,
        intents: &Intents,
        may_propose: bool,
    ) -> Option<Layout> {
        if self.staged.is_empty() {
            return None;
        }
        let now = view.cx.now;
        self.staged.retain(|_, newcomer| now.mono < newcomer.last_request.plus_ms(FORGET_MS));
        if now.mono < self.due()? || !may_propose {
            return None;
        }
        let layout = view.cx.chain.layout().expect("only members stage newcomers");
        let mut next = layout.successor();
        for (&id, newcomer) in &self.staged {
            // Judged against `next`, because two replacements together may be one too many.
            if self.rejection(view, intents, &next, id, newcomer).is_none() {
                next.admit((id, newcomer.role.clone()), newcomer.options, now.unix_ms);
            }
        }
        if next.roles.len() == layout.roles.len() {
            self.staged.clear();
            return None;
        }
        Some(next)
    }

    /// Unstages the nodes that have joined, and those that now conflict. Returns the answers to the
    /// latter.
    pub(crate) fn on_adopted(
        &mut self,
        view: &RingView<'_>,
        intents: &Intents,
        layout: &Layout,
    ) -> Vec<(NodeId, Message)> {
        self.staged.retain(|id, _| !layout.roles.contains_key(id));
        let answer =
            |(&id, newcomer)| Some((id, self.rejection(view, intents, layout, id, newcomer)?));
        let answers: Vec<_> = self.staged.iter().filter_map(answer).collect();
        for (id, _) in &answers {
            self.staged.remove(id);
        }
        answers
    }

    /// The answer to a node that cannot be admitted, for now or for good.
    fn rejection(
        &self,
        view: &RingView<'_>,
        intents: &Intents,
        layout: &Layout,
        id: NodeId,
        newcomer: &Newcomer,
    ) -> Option<Message> {
        let objection =
            removal_objection(view.cx, id).or_else(|| intents.mode_objection(layout, id));
        let objection =
            objection.or_else(|| join_objection(layout, &newcomer.role, newcomer.options.replace));
        let verdict = match objection.or_else(|| self.objection(layout, id, newcomer)) {
            Some(refusal) => Err(refusal),
            None if layout.needs_upgrade() => Ok(Some(view.describe_upgrade())),
            None if newcomer.options.replace => view.judge_replacement(layout, &newcomer.role.name),
            None => Ok(None),
        };
        match verdict {
            Ok(wait) => wait.map(|text| Message::JoinPending { text }),
            Err(refusal) => Some(Message::JoinRefused { refusal }),
        }
    }

    /// The reason why a node cannot join with this id and role, if any.
    fn objection(&self, layout: &Layout, id: NodeId, newcomer: &Newcomer) -> Option<Refusal> {
        let Newcomer { role, options, .. } = newcomer;
        let staged = self.staged.iter().map(|(&id, newcomer)| (id, &newcomer.role));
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
        let members = layout.roles.len() + self.staged.len();
        let full = members >= limits::NODES_MAX && !self.staged.contains_key(&id);
        full.then(|| {
            let text =
                format!("cluster {} already has the maximum of {members} members", layout.cluster);
            Refusal::new(CODE_CLUSTER_FULL, text)
        })
    }
}

/// Refuses a node that was admitted and removed before it heard of either. It would stop at the
/// layout that removed it, and leave a member that never runs.
fn removal_objection(cx: &Context, id: NodeId) -> Option<Refusal> {
    let text = "this node was removed while it was joining; to rejoin, start it with an empty data \
                directory and a --seed";
    cx.chain.has_removed(id).then(|| Refusal::new(CODE_REMOVED, text))
}

/// The status message for a joining node.
fn pending_text(cx: &Context, layout: &Layout) -> String {
    let needed = layout.voters.len() / 2 + 1;
    let (up, down): (Vec<NodeId>, Vec<NodeId>) =
        layout.voters.iter().partition(|&&id| cx.is_up(id));
    if up.len() >= needed {
        return format!(
            "{} will add this node to cluster {} in the next layout change, two seconds after \
             the last join request",
            cx.settings.name, layout.cluster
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
