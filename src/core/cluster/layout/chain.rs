//! The hash chain of layouts that this node has adopted; each layout names the hash of the previous
//! one.
//!
//! Invariant: epochs in the chain are consecutive, and each link's `previous` is the hash of its
//! predecessor. The exception is a gap longer than the history that peers keep, which is skipped
//! and logged. Once a layout is on stable storage there always is one, so a member never appears
//! unjoined again.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::bounds::Bound;
use crate::causality::NodeId;
use crate::cluster::Layout;
use crate::cluster::journal::{CHAIN_LINKS_MAX, Journal};
use crate::cluster::layout::LayoutHash;
use crate::seq::Seq;
use crate::time::Mono;

/// One adopted layout.
#[derive(Clone, Debug)]
pub(crate) struct Link {
    pub(crate) layout: Arc<Layout>,
    pub(crate) hash: LayoutHash,
    pub(crate) seq: Seq,
    /// Every change that was proposed before this time is in the layout, or can never apply.
    pub(crate) settled_at: Option<Mono>,
}

/// The newest links; empty until the node joins a cluster.
#[derive(Debug, Default)]
pub(crate) struct Chain {
    links: VecDeque<Link>,
    /// The newest durable link that was evicted. With a slow disk, none of the retained links may
    /// be durable yet.
    dropped: Option<Link>,
}

impl Chain {
    pub(crate) fn recovered(layouts: Vec<Arc<Layout>>) -> Self {
        let link = |layout: Arc<Layout>| Link {
            hash: layout.hash(),
            layout,
            seq: Seq(0),
            settled_at: None,
        };
        Self { links: layouts.into_iter().map(link).collect(), dropped: None }
    }

    /// The newest layout, durable or not. The next epoch is decided on top of it.
    pub(crate) fn newest(&self) -> Option<&Link> {
        self.links.back()
    }

    pub(crate) fn layout(&self) -> Option<&Layout> {
        self.newest().map(|link| &*link.layout)
    }

    /// Whether the newest layout has this member.
    pub(crate) fn lists(&self, node: NodeId) -> bool {
        self.layout().is_some_and(|layout| layout.roles.contains_key(&node))
    }

    /// The newest durable layout, which is the one that may be announced.
    pub(crate) fn durable(&self, journal: &Journal) -> Option<&Link> {
        self.links.iter().rfind(|link| journal.is_durable(link.seq)).or(self.dropped.as_ref())
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.newest().map_or(0, |link| link.layout.epoch)
    }

    pub(crate) fn append(&mut self, layout: Arc<Layout>, seq: Seq, journal: &Journal) {
        let hash = layout.hash();
        self.links.push_back(Link { layout, hash, seq, settled_at: None });
        let kept = Bound::LayoutsKept.get().min(CHAIN_LINKS_MAX);
        while u64::try_from(self.links.len()).is_ok_and(|length| length > kept) {
            self.drop_oldest(1, journal);
        }
    }

    /// Sets [`Link::settled_at`] of the link that was just appended.
    pub(crate) fn set_settled_at(&mut self, at: Option<Mono>) {
        self.links.back_mut().expect("a link was appended").settled_at = at;
    }

    /// Whether no change that was proposed before `time` can apply after the newest layout.
    pub(crate) fn is_settled_since(&self, time: Mono) -> bool {
        self.newest().is_some_and(|link| link.settled_at >= Some(time))
    }

    /// Drops every link, because the next layout does not follow from them.
    pub(crate) fn forget(&mut self, journal: &Journal) {
        self.drop_oldest(self.links.len(), journal);
    }

    /// Whether only links before the newest list a node.
    pub(crate) fn has_removed(&self, node: NodeId) -> bool {
        !self.lists(node) && self.links.iter().any(|link| link.layout.roles.contains_key(&node))
    }

    /// Whether to believe a node's newest layout across a gap, where no hash can be checked.
    ///
    /// A member that joined during the gap counts too, because every earlier one may be gone. But
    /// if its layout lists a removed node, it is from the other side of a forced removal. That
    /// shows only while a link from before the removal is kept. So a chain that lacks its first
    /// link believes a stranger only if that `knows_later_state` of this node than its disk holds.
    pub(crate) fn may_skip_to(
        &self,
        layout: &Layout,
        from: NodeId,
        knows_later_state: bool,
    ) -> bool {
        let is_fork = layout.roles.keys().any(|&node| self.has_removed(node));
        let can_tell = self.hash_of(1).is_some() || knows_later_state;
        self.lists(from) || layout.roles.contains_key(&from) && !is_fork && can_tell
    }

    /// The links from `epoch` on, as far as they are kept.
    pub(crate) fn since(&self, epoch: u64) -> Vec<Arc<Layout>> {
        self.links
            .iter()
            .filter(|link| link.layout.epoch >= epoch)
            .map(|link| Arc::clone(&link.layout))
            .collect()
    }

    pub(crate) fn hash_of(&self, epoch: u64) -> Option<LayoutHash> {
        self.links.iter().find(|link| link.layout.epoch == epoch).map(|link| link.hash)
    }

    fn drop_oldest(&mut self, count: usize, journal: &Journal) {
        let durable = self.links.drain(..count).rfind(|link| journal.is_durable(link.seq));
        self.dropped = durable.or(self.dropped.take());
    }
}
