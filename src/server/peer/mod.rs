//! Connections between nodes: handshake, authentication and links.

pub(super) mod advertisements;
pub(super) mod auth;
mod delay;
pub(super) mod handshake;
pub(super) mod link_control;
pub(super) mod links;
pub(super) mod locations;
pub(super) mod pending;
pub(super) mod publications;
pub(super) mod queue;
mod rotation;
pub(super) mod seeds;
mod transport;
mod woken;
