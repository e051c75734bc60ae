//! Members with their printed scores, which as single values would cost an allocation each.

use bytes::Bytes;

use super::value::{ELEMENT_BYTES, Type, Value};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Scored {
    /// Each name, and where its score ends in `scores`.
    members: Vec<(Bytes, usize)>,
    scores: Vec<u8>,
    name_bytes: usize,
}

impl Scored {
    pub(crate) fn with_capacity(members: usize) -> Self {
        let scores = Vec::with_capacity(8 * members);
        Self { members: Vec::with_capacity(members), scores, name_bytes: 0 }
    }

    #[inline]
    pub(crate) fn push(&mut self, name: Bytes, put_score: impl FnOnce(&mut Vec<u8>)) {
        put_score(&mut self.scores);
        self.name_bytes += name.len();
        self.members.push((name, self.scores.len()));
    }

    pub(crate) fn pairs(&self) -> impl ExactSizeIterator<Item = (&Bytes, &[u8])> {
        let mut start = 0;
        self.members
            .iter()
            .map(move |(name, end)| (name, &self.scores[std::mem::replace(&mut start, *end)..*end]))
    }

    pub(super) fn names_mut(&mut self) -> impl Iterator<Item = &mut Bytes> {
        self.members.iter_mut().map(|(name, _)| name)
    }

    /// What the elements of [`Self::expanded`] count as in a reply.
    pub(super) fn bytes(&self) -> usize {
        3 * ELEMENT_BYTES * self.members.len() + self.name_bytes + self.scores.len()
    }

    /// The value that it stands for.
    pub(crate) fn expanded(&self) -> Value {
        let mut scores = Bytes::copy_from_slice(&self.scores);
        let pairs = self.pairs().map(|(name, score)| {
            (
                Value::bulk(name),
                Value::typed(Type::Double, Value::Bulk(scores.split_to(score.len()))),
            )
        });
        Value::Pairs(pairs.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_stored_and_measured_as_pairs() {
        let (mut scored, mut pairs) = (Scored::with_capacity(0), Vec::new());
        for (name, score) in [("ada", "1.5"), ("", "-inf")] {
            scored.push(name.into(), |out| out.extend(score.bytes()));
            let score = Value::typed(Type::Double, Value::Bulk(score.into()));
            pairs.push((Value::Bulk(name.into()), score));
        }
        let packed = Value::Array(vec![Value::Scored(Box::new(scored))]);
        let read: Value = postcard::from_bytes(&postcard::to_stdvec(&packed).unwrap()).unwrap();
        assert_eq!(read, Value::Array(vec![Value::Pairs(pairs)]));
        assert_eq!(packed.bytes(), read.bytes());
    }
}
