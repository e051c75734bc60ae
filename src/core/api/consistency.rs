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
//! whether or not either uses the consensus log. From feature level 4 on, these hold across sites
//! too:
//!
//! * **A delete stays.** While the log answers in time, the `DEL` of a counter or collection is
//!   ordered with its other writes. In a cut it succeeds within the site. If the other side has a
//!   majority and changes the value meanwhile, the changed value survives.
//! * **A change of expiry revives nothing.** If another site has deleted or replaced the value, a
//!   concurrent `EXPIRE` or `PERSIST` is dropped with it, except at level `one`. If the value has
//!   only expired there, it is back after the cut. So expired values are hidden, but not purged,
//!   while any site lacks a reachable majority.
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

use super::Level;

/// Consistency level: which replicas must take part in a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Consistency {
    /// See [`Level::One`].
    One,
    /// See [`Level::Sloppy`].
    Sloppy,
    /// See [`Level::Quorum`].
    Quorum,
    /// See [`Level::Strict`].
    #[default]
    Strict,
    /// See [`Level::All`].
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

    /// Every level but `available`, because its length cannot change. See [`Self::VARIANTS`].
    pub const ALL: [Self; 7] =
        [Self::One, Self::Sloppy, Self::Quorum, Self::Strict, Self::All, Self::Local, Self::Each];

    /// The name that clients use.
    pub fn name(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Each => "each",
            Self::Available => "available",
            Self::One | Self::Sloppy | Self::Quorum | Self::Strict | Self::All => {
                self.level().name()
            }
        }
    }

    /// Parses a level name, ignoring case.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::VARIANTS.iter().copied().find(|level| level.name().eq_ignore_ascii_case(name))
    }

    /// The level beside a number of replicas, if one is given. A number is exact, and counts the
    /// replicas of all sites.
    pub(crate) fn with_number(self, number: Option<u8>) -> Self {
        if number.is_some() { self.level().into() } else { self }
    }

    /// What the level means in a healthy cluster without sites.
    pub fn level(self) -> Level {
        match self {
            Self::One => Level::One,
            Self::Sloppy | Self::Available => Level::Sloppy,
            Self::Quorum | Self::Local | Self::Each => Level::Quorum,
            Self::Strict => Level::Strict,
            Self::All => Level::All,
        }
    }
}

impl From<Level> for Consistency {
    fn from(level: Level) -> Self {
        match level {
            Level::One => Self::One,
            Level::Sloppy => Self::Sloppy,
            Level::Quorum => Self::Quorum,
            Level::Strict => Self::Strict,
            Level::All => Self::All,
        }
    }
}
