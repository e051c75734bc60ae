//! What a read of one key contributes to a double collect (`wire/call/collect.rs`). None of it is
//! sent to other nodes.

/// Whether a read belongs to the first collect, which another one will confirm if need be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Collect {
    #[default]
    No,
    /// The local copy suffices, unless one step can read and confirm all keys of the command.
    First,
    /// The local copy suffices. The reads of the command are unlikely to share a step.
    FirstOfSeveral,
}

/// How the result of a read compares with others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Observation {
    /// A digest of the key's versions. For an absent key it is a digest of the context, which shows
    /// a value that has come and gone. `None` if the log has answered.
    pub(crate) versions: Option<u64>,
    /// When the result was the key's state, if that is known exactly.
    pub(crate) instant: Option<Moment>,
}

/// A point in the work of one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Moment {
    /// The only replica had made this put and no later one.
    AfterPut { shard: u16, seq: u64 },
    /// The shard made this round of shared reads.
    Round { shard: u16, number: u64 },
}

impl Moment {
    /// Whether this is known to be no later than `other`.
    pub(crate) fn is_at_or_before(self, other: Self) -> bool {
        match (self, other) {
            (Self::AfterPut { shard, seq }, Self::AfterPut { shard: same, seq: later })
            | (Self::Round { shard, number: seq }, Self::Round { shard: same, number: later }) => {
                shard == same && seq <= later
            }
            _ => false,
        }
    }
}
