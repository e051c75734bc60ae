//! Reconciles the survivors of a lost majority before their log goes on.
//!
//! The survivors may hold different pages of the last entries, and a page that arrived later would
//! tear the trees again. So a candidate waits until all hold the same pages. The replica whose
//! trees were whole last then leads, because it has every write that a level has promised.
//!
//! Silence says nothing about pages, so a survivor is awaited until it answers or is removed.

use std::collections::BTreeMap;

use crate::causality::NodeId;
use crate::marks::sometimes;
use crate::shard::consensus::env::Env;
use crate::shard::protocol::PAGE_BUCKET;
use crate::shard::protocol::consensus::{Ballot, Body, Survivor};
use crate::shard::replication::ring::transfer::is_dead;
use crate::shard::view::Quorum;

/// The reports of the other survivors.
#[derive(Debug, Default)]
pub(super) struct Survivors(BTreeMap<NodeId, Survivor>);

/// `None` until this replica knows whether its trees are whole.
pub(crate) fn own_report(env: &Env<'_, '_>) -> Option<Survivor> {
    let undo = &env.owned().undo;
    (!undo.is_unread()).then(|| Survivor {
        events: env.owned().clock().clone().of_logs(),
        whole: (undo.whole_position().unwrap_or(env.position()), !undo.is_torn()),
        has_pages: undo.is_torn() || env.cx.table.count(env.partition, PAGE_BUCKET) > 0,
        is_full: env.is_full(),
    })
}

impl Survivors {
    pub(super) fn on_report(&mut self, from: NodeId, survivor: Survivor) {
        self.0.insert(from, survivor);
    }

    /// Whether the log may go on. If not and a poll `is_due`, exchanges the missing writes.
    pub(super) fn reconcile(&self, env: &mut Env<'_, '_>, ballot: Ballot, is_due: bool) -> bool {
        let Some(own) = own_report(env) else { return false };
        let has_pages = own.has_pages || self.0.values().any(|survivor| survivor.has_pages);
        // A survivor that promised may have crashed since. If the first entry needs its vote, wait
        // for it now, because no later ballot reconciles the survivors.
        if has_pages && !Quorum::majority(env.quorums.current).is_reachable(env.cx.view) {
            return false;
        }
        let is_awaited = |node: &NodeId| {
            let differs = |other: &Survivor| {
                !own.is_full && !own.events.includes(&other.events)
                    || !other.is_full && !other.events.includes(&own.events)
            };
            has_pages
                && *node != env.me
                && !is_dead(env.cx.view, *node)
                && self.0.get(node).is_none_or(differs)
        };
        let awaited: Vec<NodeId> = env.quorums.current.iter().copied().filter(is_awaited).collect();
        for &node in awaited.iter().filter(|_| is_due) {
            sometimes!("a log waited for a silent survivor", !self.0.contains_key(&node));
            let clock = env.owned().clock().clone();
            env.send(node, Body::CatchUp { clock });
            env.send(node, Body::Prepare { ballot });
        }
        awaited.is_empty() && (own.is_full || self.merge_deletions(env))
    }

    /// A torn replica may have the deletion of a page without its event, so that equal clocks do
    /// not show equal pages. Compares keys with each torn replica, and returns `true` when done.
    fn merge_deletions(&self, env: &mut Env<'_, '_>) -> bool {
        self.0.iter().all(|(&node, Survivor { whole: (_, is_whole), .. })| {
            *is_whole
                || node == env.me
                || is_dead(env.cx.view, node)
                || env.cx.view.reaches(node)
                    && env.anti_entropy.merge_keys(env.cx, (env.partition, node))
        })
    }

    /// The replica that should lead instead, if this one would have to roll back further.
    pub(super) fn better_leader(&self, env: &Env<'_, '_>) -> Option<NodeId> {
        let own = (env.owned().undo.whole_position()?, false);
        let fit = self
            .0
            .iter()
            .filter(|(node, survivor)| !survivor.is_full && !is_dead(env.cx.view, **node));
        let (&node, best) = fit.max_by_key(|(_, survivor)| survivor.whole)?;
        (best.whole > own && node != env.me).then_some(node)
    }
}
