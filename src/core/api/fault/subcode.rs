//! The distinctions between errors that reach a client only as a phrase in their text. Clients and
//! command lines look for these phrases, so they never change.

use std::fmt;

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
    /// A leader does not know whether a watched key has come and gone.
    WatchForgotten,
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
            Self::IdTooOld => {
                "this attempt was not applied, but its request id is too old to rule out an \
                 earlier one (if the id is new, the client's clock is behind)"
            }
            Self::ResultsDropped => "the results of requests as old as this one were dropped",
            Self::NoBucket => "no such bucket; see `peerage bucket list`",
            Self::NotSupported => "not supported",
            Self::NothingApplied => "nothing was applied",
            Self::Outdated => "its first attempt was stored over a minute before",
            Self::OutOfScope => "no permission",
            Self::ResultForgotten => "an earlier attempt was applied, and",
            Self::TooFewReplicas => "too few replicas",
            Self::WatchForgotten => "it is not known whether a watched key has changed",
        }
    }
}

impl fmt::Display for Subcode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.phrase())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Fault, Rejection, RequestId};

    #[test]
    fn nobody_is_advised_to_resend_an_id_that_is_too_old() {
        let detail = Subcode::IdTooOld.to_string();
        let text = Fault::OutcomeUnknown { request_id: RequestId(7), detail }.to_string();
        assert!(text.contains("a new request id") && !text.contains("resend"), "{text}");
    }

    #[test]
    fn each_subcode_is_found_in_its_own_error_and_in_no_other() {
        let unsupported = Fault::NotSupported { what: "X".into(), instead: "use Y".into() };
        let errors: [(Subcode, &str); 9] = [
            (Subcode::BucketChangeTimedOut, "the change of the bucket timed out: too few voters"),
            (Subcode::BucketConverting, "bucket b is being converted; nothing was changed"),
            (
                Subcode::BucketNeedsConversion,
                "`peerage bucket set` and BUCKET_CONVERT move its keys",
            ),
            (Subcode::BucketNotEmpty, "bucket b is not empty, so it was not removed"),
            (Subcode::NoBucket, &Fault::NoBucket.to_string()),
            (Subcode::NotSupported, &unsupported.to_string()),
            (Subcode::OutOfScope, &Rejection::OutOfScope { action: "scan".into() }.to_string()),
            (Subcode::ResultForgotten, "an earlier attempt was applied, and has not fully arrived"),
            (Subcode::TooFewReplicas, "too few replicas answered (1 of 2 required)"),
        ];
        for (subcode, _) in errors {
            for (expected, text) in errors {
                assert_eq!(subcode.is_in(text), subcode == expected, "{subcode:?}: {text}");
            }
        }
    }
}
