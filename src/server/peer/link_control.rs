//! Simulated network partitions, latency and pauses of the nodes of one process.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::woken::when_woken;
use crate::threads::pause::Pauses;

/// Controls which nodes of a local cluster can reach each other. Clones share one state, and a
/// change takes effect at once on all nodes started with them.
#[derive(Clone, Debug, Default)]
pub struct LinkControl {
    groups: watch::Sender<Groups>,
    /// The senders and receivers between which nothing passes in that direction.
    one_way: watch::Sender<BTreeSet<(String, String)>>,
    sites: watch::Sender<Groups>,
    /// The one-way delay between sites.
    latency: watch::Sender<Duration>,
    pub(crate) pauses: Arc<Pauses>,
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
        self.one_way.send_replace(BTreeSet::new());
    }

    /// The one-way delay between two nodes, if they are in different sites.
    pub(crate) fn delay(&self, one: &str, other: &str) -> Option<watch::Receiver<Duration>> {
        (!self.sites.borrow().connects(one, other)).then(|| self.latency.subscribe())
    }

    /// Whether no one-way cut prevents a handshake.
    pub(crate) fn is_two_way(&self, one: &str, other: &str) -> bool {
        let mut pairs = [(one, other), (other, one)].into_iter();
        !pairs.any(|(from, to)| self.one_way.borrow().contains(&(from.to_owned(), to.to_owned())))
    }

    /// Runs the writer of a link, but not while its direction is cut.
    pub(crate) async fn unless_cut<T>(
        &self,
        from: &str,
        to: &str,
        writer: impl Future<Output = T>,
    ) -> T {
        let (mut cuts, mut writer) = (self.one_way.subscribe(), pin!(writer));
        let direction = (from.to_owned(), to.to_owned());
        loop {
            let is_open = !cuts.borrow_and_update().contains(&direction);
            tokio::select! {
                biased;
                _ = when_woken(cuts.changed()) => {}
                result = &mut writer, if is_open => return result,
            }
        }
    }

    /// Subscribes to changes of the partition.
    pub(crate) fn watch(&self) -> watch::Receiver<Groups> {
        self.groups.subscribe()
    }

    /// Delays everything between sites. A link keeps the sites that it began with.
    pub fn set_latency(&self, sites: &[Vec<String>], one_way: Duration) {
        self.sites.send_replace(Groups::new(sites));
        self.latency.send_replace(one_way);
    }

    /// Holds back what one node sends to another, until the network is healed.
    pub fn cut_one_way(&self, from: &str, to: &str) {
        self.one_way.send_modify(|cuts| _ = cuts.insert((from.to_owned(), to.to_owned())));
    }

    /// Stops the control thread and the shards of a node. It must be resumed before it can end.
    pub fn pause(&self, node: &str, shards: u16) {
        self.pauses.pause(node, usize::from(shards) + 1);
    }

    pub fn resume(&self, node: &str) {
        self.pauses.resume(node);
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
