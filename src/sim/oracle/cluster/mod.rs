//! The checks of layouts, Paxos, ring changes and sites.

pub(crate) mod layouts;
pub(crate) mod paxos;
pub(crate) mod ring_watch;
