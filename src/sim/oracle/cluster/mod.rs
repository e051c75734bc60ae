//! The checks of layouts, Paxos, ring changes and sites.

pub(super) mod layouts;
pub(crate) mod levels;
pub(super) mod paxos;
pub(crate) mod ring_watch;
pub(crate) mod sites;
