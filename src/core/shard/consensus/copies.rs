//! The replicas that a request through the log needs besides a majority of all of them.
//!
//! A plain write at `local` may be on a majority of one site only, and a read at `local` asks no
//! other. A majority of all replicas can miss both. So for such a request the leader also reads a
//! majority of the coordinator's site, and replies only when that site has applied the log. At
//! `each` it does so for every site.

use serde::{Deserialize, Serialize};

use crate::api::{Consistency, Level};
use crate::causality::NodeId;
use crate::shard::{Demand, Quorum, ShardView};

/// The number of replicas that must have applied the log before the reply, with 0 for "a majority
/// has accepted it". `local` and `each` are the reserved values that `w` has for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Copies(pub(super) u8);

impl Copies {
    /// What a request needs; `number` applies unless it counts replicas by site.
    pub(super) fn of(demand: Demand, number: u8) -> Self {
        Self(demand.level.encode(None).unwrap_or(number))
    }

    /// The number of replicas, whatever their sites.
    pub(super) fn number(self) -> usize {
        Consistency::decode(Level::Quorum, Some(self.0)).1.map_or(1, usize::from)
    }

    /// The quorum by site that a request from `caller` needs, if any.
    pub(super) fn by_site<'a>(
        self,
        view: &'a ShardView,
        caller: NodeId,
        replicas: &'a [NodeId],
    ) -> Option<Quorum<'a>> {
        let level = Consistency::decode(Level::Quorum, Some(self.0)).0;
        if level == Consistency::Local {
            Some(Quorum::near(view, caller, replicas))
        } else {
            (level == Consistency::Each).then(|| Quorum::each(view, replicas))
        }
    }
}
