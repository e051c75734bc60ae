//! Watches a cluster that began at an old feature level.
//!
//! - P3: until the upgrade, no shard sends a kind of message that the release of that level cannot
//!   decode.

use bytes::BytesMut;
use peerage_core::cluster::LEVEL_MAX;
use peerage_core::wire::peer::{self, Frame};

use crate::machines::{Hosts, Process};
use crate::oracle::GroundTruth;
use crate::scenario::Place;

/// Checks a frame that a node sends.
pub(crate) fn check_frame(truth: &mut GroundTruth, place: Place, bytes: &[u8]) {
    let level = truth.feature_level();
    if level == LEVEL_MAX {
        return;
    }
    if level < 5 && peer::bundle_len(bytes).is_some() {
        let text = format!("at level {level}, n{} sent a bundle", place + 1);
        truth.violate("P3 nothing new is sent before the upgrade", text);
    }
    let Ok(Some(Frame::Shard(message))) = peer::decode(&mut BytesMut::from(bytes)) else { return };
    let needed = peer::level_of_message(&message);
    if needed > level {
        let (node, message) = (place + 1, format!("{message:?}"));
        let text = format!("at level {level}, n{node} sent this of level {needed}: {message:.200}");
        truth.violate("P3 nothing new is sent before the upgrade", text);
    }
}

/// Notes the level of a node's shards, and tells the history when no node is behind any more.
pub(crate) fn observe(
    truth: &mut GroundTruth,
    hosts: &mut Hosts,
    place: Place,
    now_us: u64,
    is_removed: impl Fn(Place) -> bool,
) {
    let Some(old) = &mut truth.history.old_level else { return };
    let Some(level) = hosts[place].process.as_ref().and_then(Process::feature_level) else {
        return;
    };
    hosts[place].has_old_level = level < LEVEL_MAX;
    let is_over = (0..hosts.len()).all(|it| !hosts[it].has_old_level || is_removed(it));
    old.until_us = is_over.then(|| old.until_us.unwrap_or(now_us));
}
