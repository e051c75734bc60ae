//! The levels `local`, `each` and `available` in released types.
//!
//! [`Level`] is released and cannot gain variants. So `local` and `each` are stored and sent as
//! [`Level::Quorum`] with a reserved value, above any replica count, in place of `r` and `w`. A
//! real number in one of the two overrides the level for reads or for writes, as at other levels.
//! `available` is [`Level::Sloppy`] with a reserved value.

use super::Request;
use crate::api::{BucketChange, Consistency, Level, Policy};

/// The values of `r` and `w` that stand for `local` and `each` beside [`Level::Quorum`].
pub(crate) const LOCAL: u8 = u8::MAX;
pub(crate) const EACH: u8 = u8::MAX - 1;
/// The same in a [`BucketChange`] that also removes the number. A change is never stored or sent.
const LOCAL_AND_ZERO: u8 = u8::MAX - 2;
const EACH_AND_ZERO: u8 = u8::MAX - 3;
/// Beside [`Level::Sloppy`], the values of `local` stand for `available`.
const AVAILABLE: u8 = LOCAL;
const AVAILABLE_AND_ZERO: u8 = LOCAL_AND_ZERO;

/// The released `level`, `r` and `w` for a level and the numbers that override it.
pub(crate) fn encode(level: Consistency, numbers: [Option<u8>; 2]) -> (Level, [Option<u8>; 2]) {
    // Beside `all`, a reserved value stays a number.
    let level = if has_reserved(numbers) { Consistency::All } else { level };
    (level.level(), numbers.map(|number| level.encode(number)))
}

impl Consistency {
    /// The level that `level` and one of `r` and `w` stand for, and the number if it is a real one.
    fn decode(level: Level, number: Option<u8>) -> (Self, Option<u8>) {
        match (level, number) {
            (Level::Quorum, Some(LOCAL)) => (Self::Local, None),
            (Level::Quorum, Some(EACH)) => (Self::Each, None),
            (Level::Sloppy, Some(AVAILABLE)) => (Self::Available, None),
            _ => (level.into(), number),
        }
    }

    fn of(level: Level, numbers: [Option<u8>; 2]) -> Self {
        let [reads, writes] = numbers.map(|number| Self::decode(level, number).0);
        reads.max(writes)
    }

    /// The value of `r` or `w` at this level, given the real number if there is one.
    fn encode(self, number: Option<u8>) -> Option<u8> {
        number.or(match self {
            Self::Local => Some(LOCAL),
            Self::Each => Some(EACH),
            Self::Available => Some(AVAILABLE),
            Self::One | Self::Sloppy | Self::Quorum | Self::Strict | Self::All => None,
        })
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
        let [(reads, _), (writes, _)] = self.decode();
        self.level.map(|_| reads.max(writes))
    }

    /// Chooses the new default consistency level. Keeps the numbers.
    pub fn set_consistency(&mut self, consistency: Consistency) {
        self.encode(consistency, self.numbers());
        self.level = Some(consistency.level());
    }

    /// The new numbers: `r` and `w` without the reserved values.
    pub fn numbers(&self) -> [Option<u8>; 2] {
        self.decode().map(|(_, number)| number)
    }

    /// Like [`Request::set_numbers`].
    pub fn set_numbers(&mut self, numbers: [Option<u8>; 2]) {
        if numbers.iter().any(|&number| number >= Some(EACH_AND_ZERO)) {
            self.set_consistency(Consistency::All);
        }
        self.encode(self.consistency().unwrap_or_default(), numbers);
    }

    fn encode(&mut self, consistency: Consistency, numbers: [Option<u8>; 2]) {
        [self.r, self.w] = numbers.map(|number| match (consistency, number) {
            (Consistency::Local, Some(0)) => Some(LOCAL_AND_ZERO),
            (Consistency::Each, Some(0)) => Some(EACH_AND_ZERO),
            (Consistency::Available, Some(0)) => Some(AVAILABLE_AND_ZERO),
            _ => consistency.encode(number),
        });
    }

    fn decode(&self) -> [(Consistency, Option<u8>); 2] {
        [self.r, self.w].map(|number| match (self.level.unwrap_or_default(), number) {
            (Level::Quorum, Some(LOCAL_AND_ZERO)) => (Consistency::Local, Some(0)),
            (Level::Quorum, Some(EACH_AND_ZERO)) => (Consistency::Each, Some(0)),
            (Level::Sloppy, Some(AVAILABLE_AND_ZERO)) => (Consistency::Available, Some(0)),
            (level, number) => Consistency::decode(level, number),
        })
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
        for level in Consistency::VARIANTS.iter().copied().chain([Consistency::Quorum]) {
            request.set_consistency(level);
            assert_eq!((request.consistency(), request.numbers()), (level, [Some(1), None]));
            assert_eq!(Consistency::from_name(level.name()), Some(level));
        }
        request.set_numbers([Some(LOCAL), Some(EACH)]);
        assert_eq!(request.numbers(), [Some(LOCAL), Some(EACH)]);
    }

    /// A restore sets every part of a policy in one change.
    #[test]
    fn one_change_sets_a_level_and_removes_numbers() {
        for &level in Consistency::VARIANTS {
            for (given, kept) in [([0, 0], [None; 2]), ([1, 0], [Some(1), None])] {
                let (mut buckets, name) = (Buckets::default(), String::from("db1"));
                let mut change =
                    BucketChange { name, r: Some(2), w: Some(2), ..BucketChange::default() };
                buckets.change(&change, 3).unwrap();
                change.set_numbers([None; 2]);
                change.set_consistency(level);
                change.set_numbers(given.map(Some));
                buckets.change(&change, 3).unwrap();
                let policy = buckets.policy(BucketId::named("db1")).unwrap();
                assert_eq!((policy.consistency(), policy.numbers()), (level, kept));
            }
        }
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
