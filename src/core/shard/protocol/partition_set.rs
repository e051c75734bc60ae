//! A set of partitions, as one bit for each.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::hash::PartitionId;

/// The partitions of one word.
pub(crate) const WORD: usize = u64::BITS as usize;

/// Words that are left out at the end are zero.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PartitionSet(Vec<u64>);

impl PartitionSet {
    pub(crate) fn of_range(range: Range<usize>) -> Self {
        let below = |end: usize, index: usize| match end.saturating_sub(index * WORD) {
            WORD.. => u64::MAX,
            count => (1 << count) - 1,
        };
        let word = |index| below(range.end, index) & !below(range.start, index);
        Self((0..range.end.div_ceil(WORD)).map(word).collect())
    }

    #[inline]
    pub(crate) fn contains(&self, id: PartitionId) -> bool {
        let number = usize::from(id.0);
        self.word(number / WORD) >> (number % WORD) & 1 == 1
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.iter().all(|&word| word == 0)
    }

    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    /// In ascending order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = PartitionId> {
        self.words().flat_map(|(index, word)| members(index, word))
    }

    /// Each word with its index.
    pub(crate) fn words(&self) -> impl Iterator<Item = (usize, u64)> {
        self.0.iter().copied().enumerate()
    }

    #[inline]
    pub(crate) fn word(&self, index: usize) -> u64 {
        self.0.get(index).copied().unwrap_or(0)
    }

    #[inline]
    pub(crate) fn insert(&mut self, id: PartitionId) {
        let number = usize::from(id.0);
        self.insert_word(number / WORD, 1 << (number % WORD));
    }

    #[inline]
    pub(crate) fn insert_word(&mut self, index: usize, bits: u64) {
        match self.0.get_mut(index) {
            Some(word) => *word |= bits,
            None => self.append(index, bits),
        }
    }

    pub(crate) fn set(&mut self, id: PartitionId, is_member: bool) {
        let number = usize::from(id.0);
        if is_member {
            self.insert(id);
        } else if let Some(word) = self.0.get_mut(number / WORD) {
            *word &= !(1 << (number % WORD));
        }
    }

    pub(crate) fn add(&mut self, other: &Self) {
        other.words().for_each(|(index, word)| self.insert_word(index, word));
    }

    pub(crate) fn intersection(&self, other: &Self) -> Self {
        Self(self.0.iter().zip(&other.0).map(|(own, other)| own & other).collect())
    }

    pub(crate) fn difference(&self, other: &Self) -> Self {
        Self(self.words().map(|(index, word)| word & !other.word(index)).collect())
    }

    pub(crate) fn symmetric_difference(&self, other: &Self) -> Self {
        let indexes = 0..self.0.len().max(other.0.len());
        Self(indexes.map(|index| self.word(index) ^ other.word(index)).collect())
    }

    #[cold]
    fn append(&mut self, index: usize, bits: u64) {
        self.0.resize(index, 0);
        self.0.push(bits);
    }
}

/// The partitions in the word with this index.
pub(crate) fn members(index: usize, mut word: u64) -> impl Iterator<Item = PartitionId> {
    std::iter::from_fn(move || {
        let bit = (word != 0).then(|| word.trailing_zeros() as usize)?;
        word &= word - 1;
        u16::try_from(index * WORD + bit).ok().map(PartitionId)
    })
}

impl PartialEq for PartitionSet {
    fn eq(&self, other: &Self) -> bool {
        (0..self.0.len().max(other.0.len())).all(|index| self.word(index) == other.word(index))
    }
}

impl Eq for PartitionSet {}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn sets_of_any_two_lengths_combine_like_sorted_sets() {
        let ranges = [0..0, 0..1, 0..64, 1..65, 63..64, 64..128, 5..200, 199..200];
        let listed = |set: PartitionSet| set.iter().map(|id| id.0.into()).collect::<BTreeSet<_>>();
        for (one, other) in ranges.iter().flat_map(|one| ranges.iter().map(move |it| (one, it))) {
            let [left, right] = [one, other].map(|it| it.clone().collect::<BTreeSet<usize>>());
            let [mut set, second] = [one, other].map(|it| PartitionSet::of_range(it.clone()));
            assert_eq!((set.len(), set.is_empty()), (left.len(), left.is_empty()));
            assert_eq!(listed(set.intersection(&second)), &left & &right);
            assert_eq!(listed(set.difference(&second)), &left - &right);
            assert_eq!(listed(set.symmetric_difference(&second)), &left ^ &right);
            set.add(&second);
            assert_eq!(listed(set.clone()), &left | &right);
            (0..300).map(PartitionId).for_each(|id| set.set(id, second.contains(id)));
            assert_eq!(set, second);
        }
    }
}
