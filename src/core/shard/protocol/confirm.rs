//! The message that confirms the reads of one turn (`replication/read/confirm.rs`).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::ShardId;
use super::message::{CallId, Route};
use crate::causality::{Actor, Dot, Dots, Object};
use crate::hash::{BucketId, Key, Token, fold};

/// The room for a typical key with one version, in bytes.
const PACKED_BYTES_LIKELY: usize = 80;

/// A request to confirm versions, or its response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Confirmation {
    pub(crate) call: CallId,
    pub(crate) body: Body,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Body {
    /// A request for the shard that is expected to own these keys.
    Ask(ShardId, PackedVersions),
    /// Whether the replica has the same versions of each key, and how many shards its node has.
    Answer(Vec<bool>, u16),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Versions(pub(crate) Key, pub(crate) Dots);

/// A list of [`Versions`]. Most of its numbers are hashes, which are long and slow as varints.
///
/// Each key has its token (8 bytes), fingerprint (8), bucket (4), length (4), number of dots (4)
/// and name, and then the actor (8) and counter (8) of each dot. Numbers are little-endian.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PackedVersions(Bytes);

impl Confirmation {
    pub(crate) fn route(&self) -> Route {
        match self.body {
            Body::Ask(shard, _) => Route::Shard(shard),
            Body::Answer(..) => Route::Shard(self.call.shard()),
        }
    }
}

impl PackedVersions {
    pub(crate) fn of<'a>(keys: impl ExactSizeIterator<Item = (&'a Key, Dots)>) -> Self {
        let count = |count: usize| u32::try_from(count).expect("a record is below 2 GiB");
        let mut out = Vec::with_capacity(keys.len() * PACKED_BYTES_LIKELY);
        for (key, dots) in keys {
            let counts = [key.bucket.0, count(key.bytes.len()), count(dots.len())];
            out.extend_from_slice([key.token.0, key.mark].map(u64::to_le_bytes).as_flattened());
            out.extend_from_slice(counts.map(u32::to_le_bytes).as_flattened());
            out.extend_from_slice(&key.bytes);
            for Dot { actor, seq } in dots {
                out.extend_from_slice([actor.0, seq].map(u64::to_le_bytes).as_flattened());
            }
        }
        Self(out.into())
    }

    /// Ends before a key that is cut short, which then stays unconfirmed.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Versions> {
        let mut rest = &self.0[..];
        std::iter::from_fn(move || {
            let rest = &mut rest;
            let [token, mark] = [take(rest)?, take(rest)?].map(u64::from_le_bytes);
            let [bucket, length, count] =
                [take(rest)?, take(rest)?, take(rest)?].map(u32::from_le_bytes);
            let name = rest.split_off(..usize::try_from(length).ok()?)?;
            let mut dots = Dots::new();
            for _ in 0..count {
                let [actor, seq] = [take(rest)?, take(rest)?].map(u64::from_le_bytes);
                dots.push(Dot { actor: Actor(actor), seq });
            }
            let bytes = self.0.slice_ref(name);
            Some(Versions(Key { token: Token(token), bucket: BucketId(bucket), bytes, mark }, dots))
        })
    }
}

/// Stands for the context of a key without versions: a digest of it, with the counter 0, which no
/// write has.
pub(crate) fn absence(object: &Object) -> Dot {
    let digest = object.ctx.iter().fold(0, |digest, (actor, seq)| fold(fold(digest, actor.0), seq));
    Dot { actor: Actor(digest), seq: 0 }
}

/// A digest of the versions of a key, or else of its context.
#[inline]
pub(crate) fn version_digest(object: &Object) -> u64 {
    if object.entries.is_empty() {
        return absence(object).actor.0;
    }
    object.dots().fold(1, |digest, dot| fold(fold(digest, dot.actor.0), dot.seq))
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packed_versions_that_are_cut_short_yield_only_whole_keys() {
        let version = |seq| Object::of_event(Dot { actor: Actor(u64::MAX - seq), seq }).entries;
        let keys = [("", 1), ("absent", 0), ("siblings", 3)].map(|(name, count)| {
            let entries = (1..=count).flat_map(version).collect();
            (Key::new(BucketId(7), name.into()), Object { entries, ..Object::default() })
        });
        let packed =
            PackedVersions::of(keys.iter().map(|(key, object)| (key, object.dots().collect())));
        let expected = keys.map(|(key, object)| Versions(key, object.dots().collect()));
        assert_eq!(packed.iter().collect::<Vec<_>>(), expected);
        for length in 0..packed.0.len() {
            let found: Vec<_> = PackedVersions(packed.0.slice(..length)).iter().collect();
            assert!(expected[..2].starts_with(&found), "{length} bytes");
        }
    }
}
