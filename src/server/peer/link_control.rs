//! Simulated network partitions and latency between the nodes of one process.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::watch;

/// Controls which nodes of a local cluster can reach each other. Clones share one state, and a
/// change takes effect at once on all nodes started with them.
#[derive(Clone, Debug, Default)]
pub struct LinkControl {
    groups: watch::Sender<Groups>,
    /// The nodes of each site, and the one-way delay between sites.
    latency: watch::Sender<(Groups, Duration)>,
}

/// The partition group of each named node; all unnamed nodes form one more group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Groups(BTreeMap<String, usize>);

impl LinkControl {
    /// Partitions the network into groups of node names, replacing any previous partition. Nodes in
    /// none of the groups stay connected to each other.
    pub fn partition(&self, groups: &[Vec<String>]) {
        self.groups.send_replace(Groups::new(groups));
    }

    /// Heals the partition, so that all nodes can reach each other again.
    pub fn heal(&self) {
        self.groups.send_replace(Groups::default());
    }

    /// The one-way delay between two nodes.
    pub(crate) fn delay(&self, one: &str, other: &str) -> Duration {
        let (sites, one_way) = &*self.latency.borrow();
        if sites.connects(one, other) { Duration::ZERO } else { *one_way }
    }

    /// Subscribes to changes of the partition.
    pub(crate) fn watch(&self) -> watch::Receiver<Groups> {
        self.groups.subscribe()
    }
}

#[easy_ext::ext(LinkControlExt)]
pub impl LinkControl {
    /// Delays everything between nodes of different sites, on the links that come up from now on.
    fn set_latency(&self, sites: &[Vec<String>], one_way: Duration) {
        self.latency.send_replace((Groups::new(sites), one_way));
    }
}

impl Groups {
    fn new(groups: &[Vec<String>]) -> Self {
        let members = groups
            .iter()
            .enumerate()
            .flat_map(|(index, names)| names.iter().map(move |name| (name.clone(), index)));
        Self(members.collect())
    }

    /// Whether two nodes can talk.
    pub(crate) fn connects(&self, one: &str, other: &str) -> bool {
        self.0.get(one) == self.0.get(other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_nodes_of_one_group_can_talk_until_it_is_healed() {
        let links = LinkControl::default();
        let watch = links.watch();
        links.clone().partition(&[vec!["a".into(), "b".into()], vec!["c".into()]]);
        let check = |one, other, expected| {
            assert_eq!(watch.borrow().connects(one, other), expected, "{one} {other}");
            assert_eq!(watch.borrow().connects(other, one), expected, "{other} {one}");
        };
        check("a", "b", true);
        check("a", "c", false);
        check("c", "d", false);
        check("d", "e", true);
        links.heal();
        check("a", "c", true);
    }
}
