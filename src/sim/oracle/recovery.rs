//! Crash recovery oracle, invariants W1 to W6.
//!
//! Recovery finds everything that was durable (W1). A crash or power loss never looks like
//! corruption (W2, W6): only a disk that lost stored data or misread it may be reported as corrupt.
//! A failed write or fsync stops the process (W4), but a full disk does not (W5), and neither does
//! a clone of the node (I1).

use std::collections::BTreeMap;

use peerage_core::causality::PartitionClock;
use peerage_core::cluster::message::CODE_IDENTITY_CLONED;
use peerage_core::hash::PartitionId;
use peerage_core::store::{Corruption, DiskError};

use super::GroundTruth;
use crate::machines::Hosts;
use crate::scenario::Place;
use crate::trace::reasons::HIDDEN_DAMAGE;

/// Checks the result of a process's log replay.
pub(crate) fn check_replay(
    truth: &mut GroundTruth,
    hosts: &Hosts,
    place: Place,
    damage: &Corruption,
    clocks: &BTreeMap<PartitionId, PartitionClock>,
) {
    let cause = truth.corruption(place).or(truth.misread(hosts, place));
    if cause.is_some() && !damage.is_none() {
        // The node has found the fault, and knows that it may lack data.
        return;
    }
    let missing = truth
        .ledger
        .held(place)
        .find(|(partition, dot)| clocks.get(partition).is_none_or(|clock| !clock.contains(*dot)));
    if let Some((_, dot)) = missing.copied()
        && !truth.history.excuses.grant(HIDDEN_DAMAGE, None, cause)
    {
        let text = format!("n{} did not recover {dot}, which was on its disk", place + 1);
        truth.violate("W1 recovery finds all durable data", text);
    }
    if !damage.is_none() {
        let text = format!("n{} found {damage:?}", place + 1);
        truth.violate("W2 a crash never looks like corruption", text);
    }
}

/// Reports a process that is still running after it handled a failed write or fsync.
pub(crate) fn report_survivor(truth: &mut GroundTruth, place: Place, what: &str) {
    let text = format!("n{} kept running after {what} failed", place + 1);
    truth.violate("W4 a failed write or fsync stops the process", text);
}

/// Checks the reason for which a process stopped itself.
pub(crate) fn check_exit(truth: &mut GroundTruth, hosts: &Hosts, place: Place, why: &str) {
    if why.starts_with(CODE_IDENTITY_CLONED) && hosts[place].original.is_none() {
        let text = format!("n{} is no clone, but ended: {why}", place + 1);
        truth.violate("I1 a clone never stops its original", text);
    }
    if why.contains(&DiskError::Full.to_string()) {
        let text = format!("n{} ended: {why}", place + 1);
        truth.violate("W5 a full disk stops no process", text);
    }
}
