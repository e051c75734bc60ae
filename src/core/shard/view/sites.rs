//! What a shard needs to know about sites. A cluster without sites is one site.

use super::ShardView;
use crate::api::Fault;
use crate::causality::NodeId;
use crate::cluster::ring::Stage;
use crate::cluster::{SiteId, View};
use crate::hash::PartitionId;
use crate::planted::{Bug, planted};

/// The site of every member, for lookups on the request path.
#[derive(Debug, Default)]
pub(crate) struct SiteIndex {
    /// Sorted by node, and empty without sites.
    members: Vec<(NodeId, SiteId)>,
    own: SiteId,
}

impl SiteIndex {
    pub(crate) fn of(view: &View) -> Self {
        let Some(layout) = view.layout.as_deref().filter(|layout| layout.has_sites()) else {
            return Self::default();
        };
        let members = layout.roles.keys().map(|&node| (node, layout.site_of(node))).collect();
        Self { members, own: layout.site_of(view.me) }
    }
}

impl ShardView {
    #[inline]
    pub(crate) fn has_sites(&self) -> bool {
        !self.sites().members.is_empty()
    }

    pub(crate) fn own_site(&self) -> SiteId {
        self.sites().own
    }

    pub(crate) fn own_site_name(&self) -> &str {
        self.layout().map_or("", |layout| layout.site_name(self.own_site()))
    }

    pub(crate) fn site_of(&self, node: NodeId) -> SiteId {
        let members = &self.sites().members;
        match members.binary_search_by_key(&node, |&(member, _)| member) {
            Ok(index) => members[index].1,
            Err(_) => self.layout().map_or_else(SiteId::default, |layout| layout.site_of(node)),
        }
    }

    /// Whether a node is in this node's site.
    #[inline]
    pub(crate) fn is_near(&self, node: NodeId) -> bool {
        !self.has_sites() || self.site_of(node) == self.own_site()
    }

    /// Whether a hint may stand in for a replica. Anti-entropy repairs those of other sites, so
    /// that a long network partition between sites fills no disk with hints.
    pub(crate) fn may_hint_for(&self, replica: NodeId) -> bool {
        self.is_near(replica)
    }

    /// The sites of those of `replicas` that are not being removed as dead, each once.
    pub(crate) fn living_sites(&self, replicas: &[NodeId]) -> impl Iterator<Item = SiteId> {
        self.layout().into_iter().flat_map(move |layout| {
            layout.sites().filter(move |&site| {
                replicas.iter().any(|&node| self.site_of(node) == site && !layout.is_given_up(node))
            })
        })
    }

    /// Whether this node's site is being removed, and its data is being copied to the others.
    pub(crate) fn is_losing_replicas(&self) -> bool {
        let Some(layout) = self.layout().filter(|_| self.has_sites()) else { return false };
        // A site has replicas of every partition or of none.
        let target = layout.joint_replica_set(PartitionId(0));
        if planted(Bug::LeavingSiteWritesAlone) {
            return false;
        }
        layout.stage() == Some(Stage::Joint)
            && target.is_some_and(|target| !target.iter().any(|&node| self.is_near(node)))
    }

    /// The refusal of a request at `local` through a site that stores nothing.
    pub(crate) fn no_local_replicas(&self) -> Fault {
        let site = self.own_site_name();
        let detail = format!(
            "the site {site} has no replicas, which the level local needs; nothing was applied; \
             use a node of another site or the level quorum, or run `peerage cluster set-replicas \
             N --site {site}` and wait for it"
        );
        Fault::Unavailable { needed: 1, answered: 0, detail }
    }
}
