//! Every consistency level, including the two that count replicas by site.
//!
//! Neither `local` nor `each` uses hints. At their edges:
//!
//! * `r` and `w` override these levels like any other, and then count the replicas of all sites.
//! * `local` is refused with `unavailable` through a site that has no replicas, such as one that is
//!   still being added or has handed its replicas over. From the start of its removal until then,
//!   its writes at `local` are carried out at `each`.
//! * `each` does not wait for a site whose replicas are all being removed as dead.
//! * Both levels mean `quorum` in a cluster with one site, in primary-secondary mode, and in
//!   linearizable and single-partition buckets.
//!
//! At `local`, a request sees every write that was acknowledged through its site before it began,
//! whether or not either uses the consensus log. These hold across sites too:
//!
//! * **A delete stays.** While the log answers in time, the `DEL` of a counter or collection is
//!   ordered with its other writes. In a cut it succeeds within the site. If the other side has a
//!   majority and changes the value meanwhile, the changed value survives.
//! * **A change of expiry revives nothing.** If another site has deleted or replaced the value, a
//!   concurrent `EXPIRE` or `PERSIST` is dropped with it, except at level `one`. If the value has
//!   only expired there, it is back after the cut. So expired values are hidden, but not purged,
//!   while any site lacks a reachable majority. But an expiry that a strict read or event has
//!   reported is final, and acts as a delete.
//! * **A `SET` in a `MULTI` ranks like any `SET`**, unless the transaction has read or watched the
//!   key.
//!
//! The forced removal of a site loses the writes that had reached no other:
//!
//! * Writes at `each` and `all` survive if another site had replicas.
//! * Those at `quorum` or `strict`, or through the log, survive if the lost site had at most half
//!   of the replicas.
//! * Those at `local`, `sloppy` and `one` survive once they have crossed: normally after the
//!   one-way delay, but not during a cut.

use serde::{Deserialize, Serialize};

/// Consistency level: which replicas must take part in a request.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Consistency {
    /// One replica.
    One,
    /// Sloppy quorum. Like `quorum`, but a write also succeeds if at least one replica has it and
    /// fallback nodes store hints for the replicas that did not acknowledge.
    Sloppy,
    /// A majority of the replica set.
    Quorum,
    /// Like `quorum`, and a read makes its result durable on a majority before it replies.
    #[default]
    Strict,
    /// Every replica.
    All,
    /// A majority of the replicas in the coordinator's site. Without sites, the same as `quorum`.
    Local,
    /// A majority of the replicas in every site. Without sites, the same as `quorum`.
    Each,
    /// Like `sloppy` while a majority of the replicas can serve the request. Otherwise reads, plain
    /// writes and deletes use the replicas that can be reached, at least one.
    Available,
}

impl Consistency {
    /// Every level.
    pub const VARIANTS: &[Self] = &[
        Self::One,
        Self::Sloppy,
        Self::Quorum,
        Self::Strict,
        Self::All,
        Self::Local,
        Self::Each,
        Self::Available,
    ];

    /// The name that clients use.
    pub fn name(self) -> &'static str {
        match self {
            Self::One => "one",
            Self::Sloppy => "sloppy",
            Self::Quorum => "quorum",
            Self::Strict => "strict",
            Self::All => "all",
            Self::Local => "local",
            Self::Each => "each",
            Self::Available => "available",
        }
    }

    /// Parses a level name, ignoring case.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::VARIANTS.iter().copied().find(|level| level.name().eq_ignore_ascii_case(name))
    }

    /// The level beside a number of replicas, if one is given. A number is exact, and counts the
    /// replicas of all sites.
    pub(crate) fn with_number(self, number: Option<u8>) -> Self {
        if number.is_some() { self.basic() } else { self }
    }

    /// What the level means in a healthy cluster without sites.
    #[must_use]
    pub fn basic(self) -> Self {
        match self {
            Self::Available => Self::Sloppy,
            Self::Local | Self::Each => Self::Quorum,
            Self::One | Self::Sloppy | Self::Quorum | Self::Strict | Self::All => self,
        }
    }

    /// How many of a key's `replicas` must take part, in a healthy cluster without sites.
    pub fn required(self, replicas: usize) -> usize {
        match self {
            Self::One => 1,
            Self::Sloppy
            | Self::Quorum
            | Self::Strict
            | Self::Local
            | Self::Each
            | Self::Available => replicas / 2 + 1,
            Self::All => replicas,
        }
    }
}
