//! The chain of layouts that this node has adopted: each link names the hash of the one before.
//!
//! Invariant: epochs in the chain are consecutive, and each link's `previous` is the hash of its
//! predecessor, except that a gap longer than what others keep is bridged (and said). Once a
//! layout is on stable storage, there always is one: a member does not pass for unborn again.

use std::collections::VecDeque;
use std::sync::Arc;

use super::Layout;
use super::journal::{CHAIN_LINKS_MAX, Journal};
use super::layout::LayoutHash;
use crate::seq::Seq;

/// One adopted layout.
#[derive(Clone, Debug)]
pub(super) struct Link {
    pub(super) layout: Arc<Layout>,
    pub(super) hash: LayoutHash,
    pub(super) seq: Seq,
}

/// The newest links; empty before birth.
#[derive(Debug, Default)]
pub(super) struct Chain {
    links: VecDeque<Link>,
    /// The newest link that was on stable storage when it was dropped: a slow disk may have none of
    /// those that are kept.
    dropped: Option<Link>,
}

impl Chain {
    pub(super) fn recovered(layouts: Vec<Arc<Layout>>) -> Self {
        let link = |layout: Arc<Layout>| Link { hash: layout.hash(), layout, seq: Seq(0) };
        Self { links: layouts.into_iter().map(link).collect(), dropped: None }
    }

    /// The newest layout, durable or not: what the next epoch is decided upon.
    pub(super) fn newest(&self) -> Option<&Link> {
        self.links.back()
    }

    /// The newest layout on stable storage: what others may hear of.
    pub(super) fn durable(&self, journal: &Journal) -> Option<&Link> {
        self.links.iter().rfind(|link| journal.is_durable(link.seq)).or(self.dropped.as_ref())
    }

    pub(super) fn epoch(&self) -> u64 {
        self.newest().map_or(0, |link| link.layout.epoch)
    }

    pub(super) fn append(&mut self, layout: Arc<Layout>, seq: Seq, journal: &Journal) {
        let hash = layout.hash();
        self.links.push_back(Link { layout, hash, seq });
        while u64::try_from(self.links.len()).is_ok_and(|length| length > CHAIN_LINKS_MAX) {
            self.drop_oldest(1, journal);
        }
    }

    /// Drops every link: what comes next does not follow from what is known.
    pub(super) fn forget(&mut self, journal: &Journal) {
        self.drop_oldest(self.links.len(), journal);
    }

    /// The links from `epoch` on, as far as they are kept.
    pub(super) fn since(&self, epoch: u64) -> Vec<Arc<Layout>> {
        self.links
            .iter()
            .filter(|link| link.layout.epoch >= epoch)
            .map(|link| Arc::clone(&link.layout))
            .collect()
    }

    pub(super) fn hash_of(&self, epoch: u64) -> Option<LayoutHash> {
        self.links.iter().find(|link| link.layout.epoch == epoch).map(|link| link.hash)
    }

    fn drop_oldest(&mut self, count: usize, journal: &Journal) {
        let durable = self.links.drain(..count).rfind(|link| journal.is_durable(link.seq));
        self.dropped = durable.or(self.dropped.take());
    }
}
