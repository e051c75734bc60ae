//! The consistency that the user has chosen. Without a choice, the bucket's level applies.

use peerage_client::Call;
use peerage_core::api::Consistency;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReadLevel {
    pub(crate) level: Option<Consistency>,
    /// The number of replicas that must answer, overriding the level.
    pub(crate) r: Option<u8>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct WriteLevel {
    pub(crate) level: Option<Consistency>,
    /// The number of replicas that must store the write, overriding the level.
    pub(crate) w: Option<u8>,
}

impl ReadLevel {
    /// This choice, with `default` as the level unless one was given.
    pub(crate) fn or(&self, default: Consistency) -> Self {
        Self { level: self.level.or(Some(default)), r: self.r }
    }

    /// Whether a read is sure to ask a majority of all replicas.
    pub(crate) fn reads_majority(&self) -> bool {
        self.r.is_none()
            && matches!(
                self.level,
                Some(
                    Consistency::Quorum
                        | Consistency::Strict
                        | Consistency::Each
                        | Consistency::All
                )
            )
    }

    /// Whether a read is sure to find every write that a site has acknowledged at `local`.
    pub(crate) fn meets_every_site(&self) -> bool {
        self.r.is_none() && matches!(self.level, Some(Consistency::Each | Consistency::All))
    }

    /// `call` with the level, if one was given.
    pub(crate) fn apply(&self, call: Call) -> Call {
        with_level(call, self.level, self.r)
    }
}

impl WriteLevel {
    /// This choice, with `default` as the level unless one was given.
    pub(crate) fn or(&self, default: Consistency) -> Self {
        Self { level: self.level.or(Some(default)), w: self.w }
    }

    /// The same choice for a read.
    pub(crate) fn as_read(&self) -> ReadLevel {
        ReadLevel { level: self.level, r: self.w }
    }

    /// The level of a read that precedes these writes: `local` if they stay in the site, and
    /// a majority if they need not reach every site.
    pub(crate) fn to_read_first(&self, otherwise: Consistency) -> ReadLevel {
        let level = match self.level {
            Some(level @ (Consistency::Local | Consistency::Strict)) => level,
            Some(Consistency::Each | Consistency::All) | None => otherwise,
            Some(_) => Consistency::Quorum,
        };
        ReadLevel { level: Some(level), r: None }
    }

    /// `call` with the level, if one was given.
    pub(crate) fn apply(&self, call: Call) -> Call {
        with_level(call, self.level, self.w)
    }
}

fn with_level(call: Call, level: Option<Consistency>, replicas: Option<u8>) -> Call {
    let call = level.into_iter().fold(call, Call::level);
    replicas.into_iter().fold(call, Call::replicas)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_read_before_a_write_needs_no_site_that_the_write_does_without() {
        for (level, read) in [
            (None, Consistency::Each),
            (Some(Consistency::Strict), Consistency::Strict),
            (Some(Consistency::Quorum), Consistency::Quorum),
            (Some(Consistency::Local), Consistency::Local),
        ] {
            assert_eq!(
                WriteLevel { level, w: None }.to_read_first(Consistency::Each).level,
                Some(read)
            );
        }
    }
}
