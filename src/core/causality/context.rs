//! The causal context token, which tells a write the versions that its client has seen. Opaque to
//! clients.
//!
//! | bytes | meaning |
//! | --- | --- |
//! | 1 | format, 1 |
//! | 2 | partition, little-endian |
//! | varint n | number of entries |
//! | n x (8 + varint) | actor, little-endian; sequence number |
//! | 2 | CRC16/XMODEM of the preceding bytes, little-endian |
//!
//! The empty token is valid and covers no versions.
//!
//! An entry covers all earlier writes of its actor, which is too much for a client that has seen
//! only some siblings. So entries with the sequence number 0 may follow, whose first eight bytes
//! are read in pairs.
//!
//! | pair | meaning |
//! | --- | --- |
//! | actor, sequence number | this one write |
//! | name, 0 | every attempt of the request with this name (`retry.rs`) |
//! | 0, 0 | the vector only identifies the state of the key, for compare-and-set |
//!
//! A token is refused with `bad_context` if it is corrupt, belongs to another partition, or names
//! writes that its leader has not yet made. Other forgeries cannot be detected: the key may lose
//! the versions that the token claims to have seen. No other key is affected.
//!
//! Only a client's token names single dots. Stored contexts remain version vectors, so a leader
//! that lacks such a write fetches it first (`shard/replication/write/missing_write.rs`).

use super::{Actor, Dot, Entry, VersionVector};
use crate::encoding::put_varint;
use crate::hash::{PartitionId, crc16};
use crate::limits::{CONTEXT_BYTES_MAX, SIBLINGS_MAX};

const FORMAT: u8 = 1;

/// Why a context token is invalid. Nothing was changed; the client should read again to get a new
/// token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ContextError {
    /// The token is corrupt, truncated or not from Peerage.
    #[error("the context token is corrupt or was not issued by Peerage")]
    Malformed,
    /// The token is well-formed but belongs to another partition.
    #[error("the context token belongs to another key")]
    OtherKey,
    /// The token exceeds the maximum length.
    #[error("the context token is longer than {CONTEXT_BYTES_MAX} bytes")]
    TooLong,
}

/// The decoded contents of a context token.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CausalContext {
    pub(crate) vector: VersionVector,
    /// Single writes, the most recent first.
    pub(crate) dots: Vec<Dot>,
    /// The names of requests. All attempts of a request are one value.
    pub(crate) attempts: Vec<Actor>,
    /// Whether `vector` also covers siblings that the client was not shown.
    pub(crate) has_unseen: bool,
}

impl CausalContext {
    /// The context for a client that is shown one of the siblings that `vector` covers.
    pub(crate) fn of_one_sibling(vector: VersionVector, shown: &Entry) -> Self {
        let attempts = shown.name().into_iter().collect();
        Self { vector, dots: vec![shown.dot], attempts, has_unseen: true }
    }

    /// Adds a request that may have no dot yet. Its marker removes an attempt that arrives later.
    pub(crate) fn add_request(&mut self, name: Actor) {
        self.vector.add_retry_marker(name);
        self.attempts.insert(0, name);
        self.attempts.truncate(SIBLINGS_MAX);
    }

    /// Removes a request, and returns whether the client had seen it.
    pub(crate) fn remove_request(&mut self, name: Actor) -> bool {
        self.vector.drop_retry_markers(|marker| marker.actor == name);
        self.attempts.extract_if(.., |seen| *seen == name).count() > 0
    }

    /// Adds all that another client has seen. Neither context may have unseen siblings.
    pub(crate) fn join(&mut self, mut other: Self) {
        self.vector.join(&other.vector);
        other.dots.retain(|dot| !self.dots.contains(dot));
        other.attempts.retain(|name| !self.attempts.contains(name));
        self.dots.append(&mut other.dots);
        self.attempts.append(&mut other.attempts);
    }

    /// Whether the client has seen this sibling.
    pub(crate) fn covers(&self, entry: &Entry) -> bool {
        !self.has_unseen && self.vector.covers(entry.dot)
            || self.dots.contains(&entry.dot)
            || !self.attempts.is_empty()
                && !entry.is_part()
                && entry.name().is_some_and(|name| self.attempts.contains(&name))
    }

    /// This context without the part that only compare-and-set uses.
    pub(crate) fn only_seen(mut self) -> Self {
        if std::mem::take(&mut self.has_unseen) {
            self.vector.retain(|actor, _| self.attempts.contains(&actor));
        }
        self
    }

    /// Whether the vector alone says what the client has seen.
    pub(crate) fn is_vector(&self) -> bool {
        self.dots.is_empty() && self.attempts.is_empty() && !self.has_unseen
    }

    pub(crate) fn encode(&self, partition: PartitionId) -> Vec<u8> {
        if self.is_vector() {
            return encode_context(partition, &self.vector);
        }
        let mut pairs: Vec<_> = self.dots.iter().map(|dot| [dot.actor.0, dot.seq]).collect();
        pairs.extend(self.attempts.iter().map(|name| [name.0, 0]));
        pairs.extend(self.has_unseen.then_some([0, 0]));
        encode(partition, &self.vector, pairs.as_flattened())
    }

    pub(crate) fn decode(partition: PartitionId, token: &[u8]) -> Result<Self, ContextError> {
        let (vector, words) = decode(partition, token)?;
        let mut context = Self { vector, ..Self::default() };
        for pair in words.as_chunks().0 {
            match *pair {
                [0, 0] => context.has_unseen = true,
                [name, 0] => context.attempts.push(Actor(name)),
                [actor, seq] => context.dots.push(Dot { actor: Actor(actor), seq }),
            }
        }
        Ok(context)
    }

    /// Decodes a token of any partition. `None` if it is empty or invalid.
    pub(crate) fn with_partition(token: &[u8]) -> Option<(Self, PartitionId)> {
        let [_, low, high] = *token.first_chunk()?;
        let partition = PartitionId(u16::from_le_bytes([low, high]));
        Some((Self::decode(partition, token).ok()?, partition))
    }
}

/// Whether two tokens stand for the same state of a key, whichever siblings their clients saw.
pub fn is_same_version(one: &[u8], other: &[u8]) -> bool {
    let version = |token| {
        let (mut context, partition) = CausalContext::with_partition(token)?;
        context.vector.drop_retry_markers(|_| true);
        (context.has_unseen || context.dots.is_empty()).then_some((context.vector, partition))
    };
    version(one).is_some_and(|first| Some(first) == version(other))
}

/// The token for `seen`, valid for keys of `partition`.
pub fn encode_context(partition: PartitionId, seen: &VersionVector) -> Vec<u8> {
    encode(partition, seen, &[])
}

#[inline]
fn encode(partition: PartitionId, seen: &VersionVector, words: &[u64]) -> Vec<u8> {
    let count = u64::try_from(seen.len() + words.len()).expect("a length fits 64 bits");
    let entries: usize = seen.iter().map(|(_, seq)| 8 + varint_bytes(seq)).sum();
    // Allocate the exact size: a vector without spare capacity converts to `Bytes` for free, and
    // every read and write builds a token.
    let length = 1 + 2 + varint_bytes(count) + entries + 9 * words.len() + 2;
    let mut token = Vec::with_capacity(length);
    token.push(FORMAT);
    token.extend_from_slice(&partition.0.to_le_bytes());
    put_varint(&mut token, count);
    for (actor, seq) in seen.iter() {
        token.extend_from_slice(&actor.0.to_le_bytes());
        put_varint(&mut token, seq);
    }
    for word in words {
        token.extend_from_slice(&word.to_le_bytes());
        token.push(0);
    }
    let sum = crc16(&token);
    token.extend_from_slice(&sum.to_le_bytes());
    debug_assert_eq!(token.len(), length, "the length was counted");
    token
}

/// Decodes the version vector of a token that was issued for a key of `partition`.
///
/// # Errors
/// [`ContextError`]; no part of a token that fails verification is trusted.
pub fn decode_context(partition: PartitionId, token: &[u8]) -> Result<VersionVector, ContextError> {
    decode(partition, token).map(|(vector, _)| vector)
}

/// The vector of a token, and the words of its pairs.
fn decode(partition: PartitionId, token: &[u8]) -> Result<(VersionVector, Vec<u64>), ContextError> {
    if token.is_empty() {
        return Ok(Default::default());
    }
    if token.len() > CONTEXT_BYTES_MAX {
        return Err(ContextError::TooLong);
    }
    let (body, sum) = token.split_last_chunk::<2>().ok_or(ContextError::Malformed)?;
    if crc16(body).to_le_bytes() != *sum {
        return Err(ContextError::Malformed);
    }
    let mut rest = body;
    let [format, low, high] = *take::<3>(&mut rest)?;
    if format != FORMAT {
        return Err(ContextError::Malformed);
    }
    if u16::from_le_bytes([low, high]) != partition.0 {
        return Err(ContextError::OtherKey);
    }
    let count = take_varint(&mut rest)?;
    let (mut seen, mut words) = (VersionVector::new(), Vec::new());
    for _ in 0..count {
        let actor = Actor(u64::from_le_bytes(*take::<8>(&mut rest)?));
        match take_varint(&mut rest)? {
            0 => words.push(actor.0),
            seq => seen.raise(actor, seq),
        }
    }
    if rest.is_empty() { Ok((seen, words)) } else { Err(ContextError::Malformed) }
}

/// The length of a varint: seven bits per byte, at least one byte.
fn varint_bytes(value: u64) -> usize {
    let mut bytes = 1;
    let mut left = value >> 7;
    while left > 0 {
        bytes += 1;
        left >>= 7;
    }
    bytes
}

pub(super) fn take<'a, const N: usize>(rest: &mut &'a [u8]) -> Result<&'a [u8; N], ContextError> {
    let (head, tail) = rest.split_first_chunk::<N>().ok_or(ContextError::Malformed)?;
    *rest = tail;
    Ok(head)
}

pub(super) fn take_varint(rest: &mut &[u8]) -> Result<u64, ContextError> {
    let mut value = 0_u64;
    for shift in (0..64).step_by(7) {
        let [byte] = *take::<1>(rest)?;
        let part = u64::from(byte & 0x7f);
        if part != 0 && part.leading_zeros() < shift {
            return Err(ContextError::Malformed);
        }
        value |= part << shift;
        if byte & 0x80 == 0 {
            return Ok(value);
        }
    }
    Err(ContextError::Malformed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::Hlc;

    #[test]
    fn the_token_of_one_sibling_covers_only_it_and_keeps_the_version_of_the_key() {
        let entry = |actor, seq, rid| Entry {
            rid,
            ..Entry::register(Dot { actor: Actor(actor), seq }, Hlc(1), "v".into())
        };
        let (loser, winner, attempt) = (entry(7, 1, 1), entry(7, 2, 2), entry(8, 1, 2));
        let (id, all) = (PartitionId(5), VersionVector::from_iter([winner.dot]));
        let context = CausalContext::of_one_sibling(all.clone(), &winner);
        let token = context.encode(id);
        assert_eq!(CausalContext::decode(id, &token).as_ref(), Ok(&context));
        assert_eq!([loser, winner, attempt].map(|it| context.covers(&it)), [false, true, true]);
        assert!(is_same_version(&token, &encode_context(id, &all)));
        assert_eq!(decode_context(id, &token), Ok(all));
        let forwarded = context.only_seen().encode(id);
        assert_eq!(decode_context(id, &forwarded), Ok(VersionVector::new()));
        assert!(!is_same_version(&token, &forwarded));
    }

    #[test]
    fn a_token_is_allocated_at_its_exact_size() {
        for seq in [0, 1, 127, 128, 16_383, 16_384, u64::MAX] {
            let seen: VersionVector = [(Actor(7), seq), (Actor(8), 1)].into_iter().collect();
            let token = encode_context(PartitionId(5), &seen);
            assert_eq!(token.capacity(), token.len(), "{seq}");
        }
    }

    #[test]
    fn a_token_round_trips_and_a_forged_one_is_refused() {
        let seen: VersionVector =
            [(Actor(7), 1), (Actor(u64::MAX), u64::MAX), (Actor(9), 300)].into_iter().collect();
        let token = encode_context(PartitionId(5), &seen);
        assert_eq!(decode_context(PartitionId(5), &token), Ok(seen));
        assert_eq!(decode_context(PartitionId(6), &token), Err(ContextError::OtherKey));
        assert_eq!(decode_context(PartitionId(5), b""), Ok(VersionVector::new()));
        for index in 0..token.len() {
            let mut forged = token.clone();
            forged[index] ^= 0x10;
            assert!(decode_context(PartitionId(5), &forged).is_err(), "byte {index}");
            assert!(index == 0 || decode_context(PartitionId(5), &token[..index]).is_err());
        }
        let long = vec![0; CONTEXT_BYTES_MAX + 1];
        assert_eq!(decode_context(PartitionId(5), &long), Err(ContextError::TooLong));
    }
}
