//! The wording of the refusals that all features share.

use super::message::Nack;
use crate::api::Fault;

/// About the time of a few fsyncs, after which some of the backlog has drained.
const RETRY_AFTER_MS: u32 = 50;

/// Builds the fault for too few replicas, listing the problem with each missing one.
pub(crate) fn unavailable(needed: usize, answered: usize, problems: &[String]) -> Fault {
    let mut detail = problems.join(", ");
    if !detail.is_empty() {
        detail.push_str("; ");
    }
    detail.push_str(if needed > 1 {
        "nothing was applied; retry, or let plain reads and writes go on without a majority: \
         `--level available`, or `KV.CONSISTENCY LEVEL available`"
    } else {
        "nothing was applied; retry when a replica is available"
    });
    // Enough answers in all may still be too few in one site, or in one set of a joint quorum.
    let needed = needed.max(answered + 1);
    Fault::Unavailable { needed: byte(needed), answered: byte(answered), detail }
}

/// Builds the fault for load shedding.
pub(crate) fn overloaded(what: &str) -> Fault {
    Fault::Overloaded { what: String::from(what), retry_after_ms: RETRY_AFTER_MS }
}

/// Describes a refusal as a phrase to follow a node name.
pub(crate) fn describe_refusal(why: Nack) -> &'static str {
    match why {
        Nack::Overloaded => "is overloaded",
        Nack::DiskFull => "has a full disk",
        Nack::MemoryFull => "has no memory for more keys",
        Nack::Rebuilding => "is starting, or has lost data that is not repaired yet",
        Nack::CorruptRecord => "has a corrupt record that the request needs",
        Nack::Outranked(_) => "has a later write of the key",
        Nack::NotOwner => "is not a replica of the key in its layout",
        Nack::Expired => "received the request too late, by its deadline or its timestamp",
        Nack::Stopping => "is shutting down",
        Nack::HintsFull => "has reached its hint limit",
        Nack::AlreadyApplied | Nack::Locked => "has seen an earlier attempt",
    }
}

/// Converts a replica count, which is at most 7.
pub(crate) fn byte(count: usize) -> u8 {
    u8::try_from(count).unwrap_or(u8::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_running_replica_is_not_said_to_be_starting() {
        assert!(describe_refusal(Nack::CorruptRecord).contains("corrupt"));
        for why in [Nack::CorruptRecord, Nack::Outranked(crate::time::Hlc(1))] {
            assert!(!describe_refusal(why).contains("starting"), "{why:?}");
        }
    }
}
