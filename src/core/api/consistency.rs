//! Every consistency level, including the two that count replicas by site.
//!
//! [`Level`] is released and cannot gain variants. So `local` and `each` are stored and sent as
//! [`Level::Quorum`] with a reserved value, above any replica count, in place of `r` and `w`. A
//! real number in one of the two overrides the level for reads or for writes, as at other levels.

use super::{BucketChange, Level, Policy, Request};

/// The values of `r` and `w` that stand for `local` and `each` beside [`Level::Quorum`].
const LOCAL: u8 = u8::MAX;
const EACH: u8 = u8::MAX - 1;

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

    /// The level that `level` and one of `r` and `w` stand for, and the number if it is a real one.
    pub(crate) fn decode(level: Level, number: Option<u8>) -> (Self, Option<u8>) {
        match (level, number) {
            (Level::Quorum, Some(LOCAL)) => (Self::Local, None),
            (Level::Quorum, Some(EACH)) => (Self::Each, None),
            _ => (level.into(), number),
        }
    }

    fn of(level: Level, numbers: [Option<u8>; 2]) -> Self {
        let [reads, writes] = numbers.map(|number| Self::decode(level, number).0);
        reads.max(writes)
    }

    /// The value of `r` or `w` at this level, given the real number if there is one.
    pub(crate) fn encode(self, number: Option<u8>) -> Option<u8> {
        number.or(match self {
            Self::Local => Some(LOCAL),
            Self::Each => Some(EACH),
            Self::One | Self::Sloppy | Self::Quorum | Self::Strict | Self::All => None,
        })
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

impl Request {
    /// The request's consistency level.
    pub fn consistency(&self) -> Consistency {
        Consistency::of(self.level, [self.r, self.w])
    }

    /// Chooses the consistency level, so that the bucket's no longer applies. Keeps the numbers.
    pub fn set_consistency(&mut self, consistency: Consistency) {
        [self.r, self.w] = self.numbers().map(|number| consistency.encode(number));
        (self.level, self.by_policy) = (consistency.level(), false);
    }

    /// The numbers that override the level: `r` and `w` without the reserved values.
    pub fn numbers(&self) -> [Option<u8>; 2] {
        [self.r, self.w].map(|number| Consistency::decode(self.level, number).1)
    }

    /// Sets the `r` and `w` that a user gave. Call it after [`Self::set_consistency`]. A number
    /// that equals a reserved value stays a number, and so fails with `bad_level`.
    pub fn set_numbers(&mut self, numbers: [Option<u8>; 2]) {
        if has_reserved(numbers) {
            self.set_consistency(Consistency::All);
        }
        [self.r, self.w] = numbers.map(|number| self.consistency().encode(number));
    }
}

impl Policy {
    /// The bucket's default consistency level.
    pub fn consistency(&self) -> Consistency {
        Consistency::of(self.level, [self.r, self.w])
    }

    /// Chooses the default consistency level. Keeps the numbers.
    pub fn set_consistency(&mut self, consistency: Consistency) {
        [self.r, self.w] = self.numbers().map(|number| consistency.encode(number));
        self.level = consistency.level();
    }

    /// The numbers that override the level: `r` and `w` without the reserved values.
    pub fn numbers(&self) -> [Option<u8>; 2] {
        [self.r, self.w].map(|number| Consistency::decode(self.level, number).1)
    }
}

impl BucketChange {
    /// The new default consistency level, if the change has one.
    pub fn consistency(&self) -> Option<Consistency> {
        Some(Consistency::of(self.level?, [self.r, self.w]))
    }

    /// Chooses the new default consistency level. Keeps the numbers.
    pub fn set_consistency(&mut self, consistency: Consistency) {
        [self.r, self.w] = self.numbers().map(|number| consistency.encode(number));
        self.level = Some(consistency.level());
    }

    /// The new numbers: `r` and `w` without the reserved values.
    pub fn numbers(&self) -> [Option<u8>; 2] {
        let level = self.level.unwrap_or_default();
        [self.r, self.w].map(|number| Consistency::decode(level, number).1)
    }

    /// Like [`Request::set_numbers`].
    pub fn set_numbers(&mut self, numbers: [Option<u8>; 2]) {
        if has_reserved(numbers) {
            self.set_consistency(Consistency::All);
        }
        let consistency = self.consistency().unwrap_or_default();
        [self.r, self.w] = numbers.map(|number| consistency.encode(number));
    }
}

fn has_reserved(numbers: [Option<u8>; 2]) -> bool {
    numbers.iter().any(|number| matches!(number, Some(LOCAL | EACH)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Buckets, Fault, Op};
    use crate::hash::{BucketId, Key};

    #[test]
    fn a_request_keeps_its_level_and_its_numbers_apart() {
        let mut request = Request::new(Op::Get { key: Key::plain("key") });
        request.set_numbers([Some(1), None]);
        for level in Consistency::ALL.into_iter().chain([Consistency::Quorum]) {
            request.set_consistency(level);
            assert_eq!((request.consistency(), request.numbers()), (level, [Some(1), None]));
            assert_eq!(Consistency::from_name(level.name()), Some(level));
        }
        request.set_numbers([Some(LOCAL), Some(EACH)]);
        assert_eq!(request.numbers(), [Some(LOCAL), Some(EACH)]);
    }

    #[test]
    fn a_bucket_keeps_its_level_when_a_number_is_set_and_removed() {
        let (mut buckets, id) = (Buckets::default(), BucketId::named("db1"));
        let mut change = |level: Option<Consistency>, r| {
            let mut change = BucketChange { name: String::from("db1"), ..BucketChange::default() };
            if let Some(level) = level {
                change.set_consistency(level);
            }
            change.set_numbers([r, None]);
            buckets.change(&change, 3)?;
            let policy = buckets.policy(id).unwrap();
            Ok::<_, Fault>((policy.consistency(), policy.numbers()[0]))
        };
        assert_eq!(change(Some(Consistency::Local), None), Ok((Consistency::Local, None)));
        assert_eq!(change(None, Some(1)), Ok((Consistency::Local, Some(1))));
        assert_eq!(change(Some(Consistency::Each), None), Ok((Consistency::Each, Some(1))));
        assert_eq!(change(None, Some(0)), Ok((Consistency::Each, None)));
        assert_eq!(change(Some(Consistency::Quorum), None), Ok((Consistency::Quorum, None)));
        assert!(matches!(change(None, Some(LOCAL)), Err(Fault::BadLevel { number: LOCAL, .. })));
    }
}
