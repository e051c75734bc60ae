//! Settings of the control plane beyond [`Settings`](super::Settings), all with defaults.

use super::extension::LEVEL_MAX;

/// How a node bootstraps or joins a cluster. See [`Cluster::with_options`](super::Cluster).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// The feature level of a cluster that this node bootstraps. Default: the newest.
    pub bootstrap_level: u32,
    /// Whether the node takes its share of the data as soon as it has joined. Otherwise it owns
    /// nothing until an operator adds it. Default: true.
    pub auto_join: bool,
    /// Whether the node, if its data directory is empty, takes the place of the dead member of
    /// the same name. Default: false.
    pub replace: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self { bootstrap_level: LEVEL_MAX, auto_join: true, replace: false }
    }
}
