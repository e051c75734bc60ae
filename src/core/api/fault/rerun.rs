//! The refusals of a script to which its coordinator or its connection responds by running the
//! script again in another way.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::api::coverage::Gap;
use crate::api::{Fault, Rejection};

/// Why a script must run again. Nothing was applied.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum Rerun {
    /// Pipelined scripts take too long to share a commit. A stored result holds this text.
    #[error("the scripts take too long to share a timeout")]
    RunTooLong,
    /// A script needs the numbers of subscribers of these channels.
    #[error("the subscribers of some channels must be counted first")]
    UncountedSubscribers(Vec<Bytes>),
    /// A script lists keys that no single log orders.
    #[error(
        "listing keys is not supported in a script, except with a primary or in a \
         single-partition bucket"
    )]
    CannotList,
    /// A script needs more keys than its coordinator has listed.
    #[error("more keys must be listed first")]
    Unlisted(Gap),
}

impl Rerun {
    pub(crate) fn of(fault: &Fault) -> Option<&Self> {
        if let Fault::Rejected(Rejection::Rerun(rerun)) = fault { Some(rerun) } else { None }
    }

    /// Whether a fault asks the coordinator to find something out before the next run.
    pub(crate) fn is_for_coordinator(fault: &Fault) -> bool {
        Self::of(fault).is_some_and(|rerun| *rerun != Self::RunTooLong)
    }

    pub(crate) fn into_fault(self) -> Fault {
        Rejection::Rerun(self).into()
    }
}
