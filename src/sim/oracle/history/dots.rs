//! A set of dots stored as a sorted vector. A write's causal past is copied and merged for every
//! later write, which takes several times as long with a tree.

use std::fmt;

use peerage_core::causality::Dot;

/// A set of events.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Dots(Vec<Dot>);

impl Dots {
    /// Number of events.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the set is empty.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the set contains `dot`.
    pub(crate) fn contains(&self, dot: &Dot) -> bool {
        self.0.binary_search(dot).is_ok()
    }

    /// The events in ascending order.
    pub(crate) fn iter(&self) -> std::slice::Iter<'_, Dot> {
        self.0.iter()
    }

    /// The events that are not in `others`.
    pub(crate) fn difference<'a>(&'a self, others: &'a Self) -> impl Iterator<Item = &'a Dot> {
        let mut others = others.iter().peekable();
        self.iter().filter(move |dot| {
            while others.next_if(|other| other < dot).is_some() {}
            others.peek() != Some(dot)
        })
    }

    /// Adds an event.
    pub(crate) fn insert(&mut self, dot: Dot) {
        if let Err(index) = self.0.binary_search(&dot) {
            self.0.insert(index, dot);
        }
    }

    /// Set union. Nearly always, one of the two sets contains the other.
    pub(crate) fn join(&mut self, others: &Self) {
        let before = self.len();
        let new: Vec<Dot> = others.difference(self).copied().collect();
        self.0.extend(new);
        if before < self.len() {
            // The sort merges the two sorted runs.
            self.0.sort();
        }
    }

    /// Keeps only the events for which `keeps` returns `true`.
    pub(crate) fn retain(&mut self, keeps: impl FnMut(&Dot) -> bool) {
        self.0.retain(keeps);
    }
}

impl Extend<Dot> for Dots {
    fn extend<I: IntoIterator<Item = Dot>>(&mut self, dots: I) {
        self.join(&dots.into_iter().collect());
    }
}

impl<'a> Extend<&'a Dot> for Dots {
    fn extend<I: IntoIterator<Item = &'a Dot>>(&mut self, dots: I) {
        self.extend(dots.into_iter().copied());
    }
}

impl FromIterator<Dot> for Dots {
    fn from_iter<I: IntoIterator<Item = Dot>>(dots: I) -> Self {
        let mut dots: Vec<Dot> = dots.into_iter().collect();
        dots.sort_unstable();
        dots.dedup();
        Self(dots)
    }
}

impl<const N: usize> From<[Dot; N]> for Dots {
    fn from(dots: [Dot; N]) -> Self {
        dots.into_iter().collect()
    }
}

impl<'a> IntoIterator for &'a Dots {
    type Item = &'a Dot;
    type IntoIter = std::slice::Iter<'a, Dot>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl IntoIterator for Dots {
    type Item = Dot;
    type IntoIter = std::vec::IntoIter<Dot>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl fmt::Debug for Dots {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self).finish()
    }
}

#[cfg(test)]
mod tests {
    use peerage_core::causality::Actor;

    use super::*;

    fn dots(numbers: &[u64]) -> Dots {
        numbers.iter().map(|&seq| Dot { actor: Actor(seq % 2), seq }).collect()
    }

    #[test]
    fn sets_join_and_differ_as_sets_do() {
        let mut joined = dots(&[5, 2, 2, 9]);
        assert_eq!(joined.len(), 3);
        joined.join(&dots(&[2, 4, 9]));
        assert_eq!(joined, dots(&[2, 4, 5, 9]));
        joined.extend(&dots(&[1]));
        joined.insert(Dot { actor: Actor(1), seq: 1 });
        assert_eq!(joined, dots(&[1, 2, 4, 5, 9]));
        let rest: Dots = joined.difference(&dots(&[1, 2, 3, 9])).copied().collect();
        assert_eq!(rest, dots(&[4, 5]));
        assert!(rest.contains(&Dot { actor: Actor(0), seq: 4 }) && !rest.is_empty());
    }
}
