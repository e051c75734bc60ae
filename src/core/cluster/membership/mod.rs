//! What a node knows about itself and the other members: identity, handshakes, gossip, failure
//! detection, joins, clock comparison, and the detection of rollbacks and strays.

pub(super) mod clearance;
pub(super) mod clocks;
pub(super) mod facts;
pub(super) mod failure;
pub(super) mod gossip;
pub(super) mod handshake;
pub(super) mod identity;
pub(super) mod join;
pub(super) mod links;
pub(super) mod restored;
pub(super) mod rollback;
pub(super) mod round_trips;
pub(super) mod secret;
pub(super) mod site_checks;
mod slowness;
pub(super) mod stray;
pub(super) mod witnesses;
