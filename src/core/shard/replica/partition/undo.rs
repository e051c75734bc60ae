//! The state of a partition's undo log, which `replication/undo.rs` describes.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::api::collection::paged::Head;
use crate::causality::{Dot, Object};
use crate::hash::Token;
use crate::shard::protocol::{PAGE_BUCKET, ReplicaItem};

/// The undo log of one partition.
#[derive(Debug, Default)]
pub(crate) struct UndoLog {
    /// The number of stored records.
    pub(crate) length: u64,
    /// No stray record has a lower number.
    pub(crate) searched: u64,
    pub(crate) state: State,
    /// The keys that have gained a record since the trees were torn or the node was started.
    pub(crate) kept: BTreeSet<(Token, u64)>,
    /// The last dot of an entry that is partly applied, if nothing else has torn the trees.
    pub(crate) partial: Option<Dot>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum State {
    #[default]
    Whole,
    /// The record with this number, the newest at startup, tells whether the trees are torn.
    Unread(u64),
    Torn(Span),
    /// The trees may be torn, and nothing is kept.
    GivenUp,
}

/// The part of the log over which the trees are torn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Span {
    /// How far the log was applied before the trees were torn.
    pub(crate) whole: Dot,
    /// The newest state from which a deletion has come. The clock may lack its dot.
    pub(crate) newest: Dot,
}

impl UndoLog {
    pub(crate) fn is_torn(&self) -> bool {
        matches!(self.state, State::Unread(_) | State::Torn(_))
    }

    /// Whether the trees are whole, except for parts of the entry with this last dot.
    pub(crate) fn is_whole_before(&self, last: Dot) -> bool {
        !self.is_torn() || self.partial == Some(last)
    }

    /// The position of the consensus log that the undo log can restore, if the trees are torn.
    pub(crate) fn whole_position(&self) -> Option<Dot> {
        match self.state {
            State::Unread(_) => Some(Dot::default()),
            State::Torn(span) => Some(span.whole),
            State::Whole | State::GivenUp => None,
        }
    }

    pub(crate) fn is_unread(&self) -> bool {
        matches!(self.state, State::Unread(_))
    }

    pub(crate) fn length(&self) -> u64 {
        self.length
    }

    /// Whether the undo log needs the old value when `item` is applied out of log order. If so, the
    /// caller must read that value even if the index shows that `item` supersedes it.
    pub(crate) fn needs_former(&self, item: &ReplicaItem) -> bool {
        if item.key.bucket == PAGE_BUCKET {
            self.state != State::GivenUp && !self.kept.contains(&(item.key.token, item.key.mark))
        } else {
            has_head(&item.object)
        }
    }
}

#[inline]
pub(crate) fn has_head(object: &Object) -> bool {
    object.entries.iter().any(|entry| entry.tag != 0 && Head::of(entry).is_some())
}
