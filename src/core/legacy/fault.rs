//! The distinctions between faults that only their texts can carry, because the variants, fields
//! and codes of [`Fault`] are frozen.
//!
//! Released nodes and command lines look for these phrases, so they never change.

use std::fmt;

use bytes::Bytes;

use crate::api::coverage::Gap;
use crate::api::{Fault, Rejection, RequestId};
use crate::encoding::Hex;

/// Follows the name of the node.
const DISK_STALLED: &str = " has a disk that does not respond";
const ID_TOO_OLD: &str = "this attempt was not applied, but its request id is too old to rule out \
    an earlier one (if the id is new, the client's clock is behind)";
const KEY_IN_USE: &str =
    "a key is in use by unfinished transactions across partitions; nothing was applied; retry";
const RUN_TOO_LONG: &str = "the scripts take too long to share a timeout";
/// The channels follow in hexadecimal, separated by commas.
const UNCOUNTED: &str = "the subscribers of these channels must be counted first: ";
const CANNOT_LIST: &str = "listing keys is not supported in a script, except with a primary or in \
                           a single-partition bucket";
/// The encoded gap follows in hexadecimal.
const UNLISTED: &str = "these keys must be listed first: ";

/// A refusal to which a coordinator or a connection responds by trying something else.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FaultReason {
    /// A replica declines to lead a write while its disk hangs, and may soon accept.
    DiskStalled { node: String },
    /// A replica has applied nothing, but may have forgotten an earlier attempt under this id.
    IdTooOld(RequestId),
    /// A request has waited too long for a locked or reserved key.
    KeyInUse,
    /// Pipelined scripts take too long to share a commit. No client sees this.
    RunTooLong,
    /// A script needs the numbers of subscribers of these channels. No client sees this.
    UncountedSubscribers(Vec<Bytes>),
    /// A script lists keys that no single log orders. Clients see this below feature level 5.
    CannotList,
    /// A script needs more than its coordinator has listed. No client sees this.
    Unlisted(Gap),
}

/// Tells apart errors that reach a client with one code, or in the Redis protocol with one prefix.
/// It is displayed as the phrase that the error's text must contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subcode {
    /// The write with an unknown outcome is a change of a bucket, and has no key.
    BucketChangeTimedOut,
    BucketConverting,
    /// A conversion can make the change that the bucket's keys prevent.
    BucketNeedsConversion,
    BucketNotEmpty,
    /// The replicas have dropped request ids that are as new as this one.
    IdTooOld,
    /// The same, for the results that a consensus log keeps.
    ResultsDropped,
    NoBucket,
    /// The command, or this form of it, is not served.
    NotSupported,
    /// The text itself says that the request had no effect.
    NothingApplied,
    /// The first attempt of a write is too old to be ordered with the consensus log.
    Outdated,
    /// The token has the role, but its scope excludes the request.
    OutOfScope,
    /// A retry is known to have been applied, but cannot get its first reply.
    ResultForgotten,
    /// The cause of `unavailable` is a missing replica.
    TooFewReplicas,
}

impl FaultReason {
    pub(crate) fn of(fault: &Fault) -> Option<Self> {
        if let Fault::Unavailable { detail, .. } = fault {
            if detail == KEY_IN_USE {
                return Some(Self::KeyInUse);
            }
            let (node, _) = detail.split_once(DISK_STALLED)?;
            return Some(Self::DiskStalled { node: node.to_owned() });
        }
        if let Fault::OutcomeUnknown { request_id, detail } = fault {
            return (detail == ID_TOO_OLD).then_some(Self::IdTooOld(*request_id));
        }
        let Fault::Rejected(Rejection::Aborted { reason }) = fault else { return None };
        if reason == RUN_TOO_LONG {
            return Some(Self::RunTooLong);
        }
        if reason == CANNOT_LIST {
            return Some(Self::CannotList);
        }
        if let Some(digits) = reason.strip_prefix(UNLISTED) {
            return postcard::from_bytes(&from_hex(digits)?).ok().map(Self::Unlisted);
        }
        let channels = reason.strip_prefix(UNCOUNTED)?.split(',').map(from_hex);
        channels.collect::<Option<_>>().map(Self::UncountedSubscribers)
    }

    /// Whether a fault only asks the coordinator to find something out, and to run a script again.
    pub(crate) fn asks_for_rerun(fault: &Fault) -> bool {
        let reason = Self::of(fault);
        matches!(reason, Some(Self::UncountedSubscribers(_) | Self::CannotList | Self::Unlisted(_)))
    }

    pub(crate) fn into_fault(self) -> Fault {
        let unavailable = |detail| Fault::Unavailable { needed: 1, answered: 0, detail };
        let aborted = |reason| Fault::Rejected(Rejection::Aborted { reason });
        match self {
            Self::DiskStalled { node } => {
                unavailable(format!("{node}{DISK_STALLED}; nothing was applied; retry shortly"))
            }
            Self::IdTooOld(request_id) => {
                Fault::OutcomeUnknown { request_id, detail: ID_TOO_OLD.to_owned() }
            }
            Self::KeyInUse => unavailable(KEY_IN_USE.to_owned()),
            Self::RunTooLong => aborted(RUN_TOO_LONG.to_owned()),
            Self::CannotList => aborted(CANNOT_LIST.to_owned()),
            Self::Unlisted(gap) => {
                let encoded = postcard::to_stdvec(&gap).expect("it is encoded into memory");
                aborted(format!("{UNLISTED}{}", Hex(&encoded)))
            }
            Self::UncountedSubscribers(channels) => {
                let names: Vec<_> = channels.iter().map(|name| Hex(name).to_string()).collect();
                aborted(format!("{UNCOUNTED}{}", names.join(",")))
            }
        }
    }
}

fn from_hex(digits: &str) -> Option<Bytes> {
    let byte = |pair: &[u8]| u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok();
    digits.as_bytes().chunks(2).map(byte).collect()
}

impl Subcode {
    /// Whether an error with this text has the subcode.
    pub fn is_in(self, text: &str) -> bool {
        // The Redis protocol refuses a subcommand in the words of Redis.
        text.contains(self.phrase())
            || self == Self::NotSupported && text.contains("unknown subcommand")
            || self == Self::NothingApplied && text.contains("nothing was changed")
    }

    fn phrase(self) -> &'static str {
        match self {
            Self::BucketChangeTimedOut => "the change of the bucket timed out",
            Self::BucketConverting => "is being converted",
            Self::BucketNeedsConversion => "BUCKET_CONVERT",
            Self::BucketNotEmpty => "is not empty",
            Self::IdTooOld => ID_TOO_OLD,
            Self::ResultsDropped => "the results of requests as old as this one were dropped",
            Self::NoBucket => "no such bucket; see `peerage bucket list`",
            Self::NotSupported => "not supported",
            Self::NothingApplied => "nothing was applied",
            Self::Outdated => "its first attempt was stored over a minute before",
            Self::OutOfScope => "no permission",
            Self::ResultForgotten => "an earlier attempt was applied, and",
            Self::TooFewReplicas => "too few replicas",
        }
    }
}

impl fmt::Display for Subcode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.phrase())
    }
}
