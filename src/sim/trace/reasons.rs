//! Every kind of excuse, each with the reason why no store could do better.
//!
//! An outcome that the manual describes as the product's policy is no excuse. The oracle that meets
//! it accepts it as a rule. Every entry here has a ceiling in `.ci/floors.py`.

use super::excuses::Reason;

// Losses by faults.

/// Data that is on no disk any more cannot be recovered.
pub(crate) const LOST_WRITE: Reason =
    Reason::loss("a disk lost a write unnoticed, or its only copy");
/// If every copy of a record is unreadable, not even its key can be named.
pub(crate) const UNNAMED_LOSS: Reason =
    Reason::loss("every copy was corrupt, and a node reported unknown losses");
/// Once no disk says that one version replaced another, the two look concurrent.
pub(crate) const FORGOTTEN_PAST: Reason =
    Reason::loss("damaged disks forgot what a write had replaced");
/// While its witnesses are away, nothing tells a copy of a disk from the original.
pub(crate) const COPY_VOTED: Reason = Reason::loss("an unannounced copy of a disk voted");

// Losses by choices.

/// A reply that does not wait for the disk cannot outlast a loss of power.
pub(crate) const UNSYNCED: Reason =
    Reason::loss("a majority lost power before a lax durability had synced");
/// A context says what to replace, and a client that may write may replace anything.
pub(crate) const FORGED_CONTEXT: Reason = Reason::loss("a forged context removed a value");
/// A write that does not ask a majority for its timestamp can be ordered only by a wall clock.
pub(crate) const INVERTED_TIMESTAMPS: Reason =
    Reason::loss("a wrong clock gave a later write an earlier timestamp");
/// A replica that answers alone cannot delete a write that it has not heard of.
pub(crate) const LONE_DELETE: Reason = Reason::loss("a delete at one missed a write of the log");
/// Bounded memory cannot name every attempt that a minority may still hold.
pub(crate) const MARKER_LIMIT: Reason =
    Reason::loss("an old value returned at the limit on retry markers");
/// Bounded memory cannot keep every total that a delayed delete may have seen.
pub(crate) const FORGOTTEN_TOTAL: Reason =
    Reason::loss("a field had forgotten its total at a delete");

// Anomalies.

/// A node must believe a disk that has confirmed a write.
pub(crate) const LOST_COPY: Reason =
    Reason::anomaly("an acknowledgement counted a write that a disk lost");
/// The same holds for the disk that stores a hint, and for the one that receives it.
pub(crate) const LOST_HINT: Reason = Reason::anomaly("a disk lost a hint, or its delivered write");
/// A replica acts on what its disk shows until something reveals the damage.
pub(crate) const HIDDEN_DAMAGE: Reason =
    Reason::anomaly("a damaged replica acted before it knew of its loss");
/// A copy of a disk has the identity of the original, so only a meeting with a witness exposes it.
pub(crate) const COPY_ANSWERED: Reason = Reason::anomaly("an unannounced copy of a disk answered");
/// To a starting node, a clone that has run ahead looks the same as its own lost past.
pub(crate) const CLONE_OR_ROLLBACK: Reason =
    Reason::anomaly("a starting node took its clone for a rollback");
/// A survivor cannot learn what a majority decided if that majority is lost.
pub(crate) const OUTVOTED: Reason =
    Reason::anomaly("a survivor kept a vote that a lost majority had replaced");
/// A write that is accepted without asking a majority cannot know of its earlier attempt.
pub(crate) const WEAK_RETRY: Reason = Reason::anomaly("a write at a weak level was applied again");
/// Only its date tells a forgotten request id from a new one.
pub(crate) const SLOW_CLOCK: Reason =
    Reason::anomaly("a slow clock hid the age of a forgotten request id");
/// A TTL can be no more exact than the clocks that measure it.
pub(crate) const MISJUDGED_EXPIRY: Reason =
    Reason::anomaly("a wrong clock expired a value early or late");

// Failed or late requests.

/// A majority must remember its promises and know its layout, or it could overrule another one.
pub(crate) const NO_SOUND_MAJORITY: Reason =
    Reason::delay("a further fault struck before a rebuild or ring change had ended");
/// No answer can be faster than the disks and links of the majority that it needs.
pub(crate) const SLOW_MAJORITY: Reason =
    Reason::delay("slow disks, distant sites or a catch-up held up a majority");
/// A write whose id may have been forgotten must end as unknown, or it could be applied twice.
pub(crate) const UNCERTAIN_ID: Reason =
    Reason::delay("a tiny table or fast clocks made a request id look forgotten");
/// Nobody can tell whether a silent node has applied an increment, so it must not be repeated.
pub(crate) const STALLED: Reason =
    Reason::delay("a sick node stalled with a convergent write in flight");
/// Unreadable bytes may have been anything, so a node must assume the worst until it is told more.
pub(crate) const UNREADABLE: Reason =
    Reason::delay("a node could not tell what its corrupt bytes had held");
/// A failure detector cannot tell slow from healthy, or see a fault that its own probes miss.
pub(crate) const UNDETECTED: Reason =
    Reason::delay("health missed a bad link, or a slow or damaged node");
