//! Shard tests in a world with message loss, duplication, reordering, slow disks and crashes.

#![expect(clippy::wildcard_enum_match_arm, reason = "a test names what it is about, and no more")]

mod available;
mod blocked_clients;
mod buckets;
mod bulk_repair;
mod collector;
mod content_check;
mod cost;
mod cut;
mod disk_queue;
mod expired;
mod expired_events;
mod feed;
pub(super) mod harness;
mod hints;
mod large;
mod left_behind;
mod levels;
mod lost_disks;
mod plan;
mod publishing;
mod redis;
mod resends;
mod retirement;
mod ring;
mod scan;
mod scenarios;
mod sessions;
mod sites;
mod status;
mod sync;
mod tentative;
mod verify;
mod watches;
mod writes;

use crate::api::Consistency;
use crate::api::Consistency::{All, One, Quorum, Sloppy, Strict};

/// The levels that differ in a cluster without sites.
const LEVELS: [Consistency; 5] = [One, Sloppy, Quorum, Strict, All];
