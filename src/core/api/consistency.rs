//! Every consistency level, including the two that count replicas by site.

use super::Level;

/// Consistency level: which replicas must take part in a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Consistency {
    /// See [`Level::One`].
    One,
    /// See [`Level::Sloppy`].
    #[default]
    Sloppy,
    /// See [`Level::Quorum`].
    Quorum,
    /// See [`Level::Strict`].
    Strict,
    /// See [`Level::All`].
    All,
    /// A majority of the replicas in the coordinator's site. Without sites, the same as `quorum`.
    Local,
    /// A majority of the replicas in every site. Without sites, the same as `quorum`.
    Each,
}

impl Consistency {
    /// Every level.
    pub const ALL: [Self; 7] =
        [Self::One, Self::Sloppy, Self::Quorum, Self::Strict, Self::All, Self::Local, Self::Each];

    /// The name that clients use.
    pub fn name(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Each => "each",
            Self::One | Self::Sloppy | Self::Quorum | Self::Strict | Self::All => {
                self.level().name()
            }
        }
    }

    /// Parses a level name, ignoring case.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|level| level.name().eq_ignore_ascii_case(name))
    }

    /// The level beside a number of replicas, if one is given. A number is not counted by site.
    pub(crate) fn with_number(self, number: Option<u8>) -> Self {
        if number.is_some() { self.level().into() } else { self }
    }

    /// What the level means in a cluster without sites.
    pub fn level(self) -> Level {
        match self {
            Self::One => Level::One,
            Self::Sloppy => Level::Sloppy,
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
