//! The state of a bucket's conversion to or from a single partition, and the steps that change it.

use serde::{Deserialize, Serialize};

use crate::hash::Token;

/// The current or last conversion of a bucket. The layout holds it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Conversion {
    pub(crate) stage: Stage,
    /// The epoch of the layout that began the stage. Requests and steps of any other are void.
    pub(crate) epoch: u64,
    pub(crate) to_single_partition: bool,
    pub(crate) progress: ConversionProgress,
    /// Why the bucket keeps its old policy, if it does.
    pub(crate) failure: Option<String>,
    /// How often the keys of the bucket have moved.
    pub(crate) switches: u64,
    /// When its writes last ended for a conversion, in milliseconds since the Unix epoch.
    pub(crate) drained_ms: u64,
}

/// In every stage but the last, coordinators refuse the requests of clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stage {
    /// The requests that have begun finish, batches and hints too.
    Draining,
    /// The bucket is closed, and its keys are copied to their new tokens.
    Copying,
    /// The policy is final, and the keys that it does not look for are deleted.
    Cleaning,
    #[default]
    Done,
}

/// How far a stage has come.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ConversionProgress {
    pub(crate) cursor: Token,
    pub(crate) keys: u64,
    /// What it is waiting for.
    pub(crate) obstacle: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ConversionStep {
    Begin {
        to_single_partition: bool,
    },
    /// Gives it up, if the keys are not all copied yet. Without an epoch it applies in any stage.
    Cancel {
        epoch: Option<u64>,
        why: String,
    },
    Checkpoint {
        epoch: u64,
        progress: ConversionProgress,
    },
    EndStage {
        epoch: u64,
        unix_ms: u64,
    },
}

impl Stage {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Draining => "draining",
            Self::Copying => "copying",
            Self::Cleaning => "cleaning",
            Self::Done => "done",
        }
    }
}
