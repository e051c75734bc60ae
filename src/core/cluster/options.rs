//! Settings of the control plane beyond [`Settings`](super::Settings), all with defaults.

use crate::api::Mode;

/// How a node bootstraps or joins a cluster. See [`Cluster::with_options`](super::Cluster).
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent settings")]
pub struct Options {
    /// Whether the node takes its share of the data as soon as it has joined. Otherwise it owns
    /// nothing until an operator adds it. Default: true.
    pub auto_join: bool,
    /// Whether the node, if its data directory is empty, takes the place of the dead member of
    /// the same name. Default: false.
    pub replace: bool,
    /// Whether the node turns `replace` on by itself if it finds a cluster in which its name is
    /// taken. Otherwise it bootstraps or joins as usual. Default: false.
    pub auto_replace: bool,
    /// Whether the node, if its data directory is empty, may found a new cluster. Otherwise it
    /// waits for an existing one. Default: true.
    pub allow_bootstrap: bool,
    /// The number of nodes that a bootstrap waits for. Default: one for a node without seeds, else
    /// two.
    pub bootstrap_expect: Option<u16>,
    /// How long after its start a node with seeds does not bootstrap, in milliseconds, so that the
    /// members of an existing cluster have time to dial it. Default: 0.
    pub bootstrap_delay_ms: u64,
    /// The mode that the cluster must have. Default: that of the cluster which the node belongs to
    /// or joins, and masterless for a new one.
    pub mode: Option<Mode>,
    /// Whether the node wants to win the first election of a new primary-secondary cluster.
    pub prefers_primary: bool,
    /// The names of the other nodes of a new cluster. If several nodes have such a list, the lists
    /// must agree. Default: none.
    pub peer_names: Vec<String>,
    /// Whether a cluster that this node bootstraps stands in for one Redis server. Default: false.
    pub redis_standalone: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            auto_join: true,
            replace: false,
            auto_replace: false,
            allow_bootstrap: true,
            bootstrap_expect: None,
            bootstrap_delay_ms: 0,
            mode: None,
            prefers_primary: false,
            peer_names: Vec::new(),
            redis_standalone: false,
        }
    }
}

impl Options {
    /// Whether this node was told the names of all members of its new cluster.
    pub(super) fn has_peer_list(&self) -> bool {
        !self.peer_names.is_empty()
    }
}
