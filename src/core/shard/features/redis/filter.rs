//! A Bloom filter of subscriptions, with one hash function. It never misses a subscribed channel.
//!
//! A channel sets the bit of its name. A pattern stands for all names that begin with its literal
//! prefix. It sets the bit of that prefix, and among the first bits the one for the prefix's
//! length. Peers exchange the bytes, so the size and the hash (FNV-1a) are part of their protocol.

use bytes::Bytes;

use crate::redis::literal_bytes;
use crate::redis::pubsub::Topic;

const BYTES: usize = 4 * 1024;
/// The bits that stand for lengths. A longer prefix is cut.
const LENGTHS: u16 = 64;
/// The other bits.
const HASHES: u32 = 32 * 1024 - 64;
const HASH_START: u32 = 0x811c_9dc5;

/// The bits of the filter. The vector is empty until a bit is set.
#[derive(Clone, Debug, Default)]
pub(super) struct Filter(Vec<u8>);

/// The bits that a subscription sets.
pub(super) fn bits(topic: &Topic) -> impl Iterator<Item = u16> + use<> {
    let name = topic.name();
    let literal = || u16::try_from(literal_bytes(name)).unwrap_or(LENGTHS).min(LENGTHS - 1);
    let length = topic.is_pattern().then(literal);
    let hashed = &name[..length.map_or(name.len(), usize::from)];
    length.into_iter().chain([bit_of(hashed.iter().copied().fold(HASH_START, mix))])
}

fn mix(hash: u32, byte: u8) -> u32 {
    (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
}

fn bit_of(hash: u32) -> u16 {
    LENGTHS + u16::try_from(hash % HASHES).expect("the remainder has 15 bits")
}

impl Filter {
    /// `None` if the bytes have the wrong length.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        (bytes.is_empty() || bytes.len() == BYTES).then(|| Self(bytes.to_vec()))
    }

    pub(super) fn encode(self) -> Bytes {
        self.0.into()
    }

    /// A bit beyond the end is ignored.
    pub(super) fn set(&mut self, bit: u16, is_set: bool) {
        self.0.resize(BYTES, 0);
        if let Some(byte) = self.0.get_mut(usize::from(bit / 8)) {
            let mask = 1 << (bit % 8);
            *byte = if is_set { *byte | mask } else { *byte & !mask };
        }
    }

    pub(super) fn merge(&mut self, other: &Self) {
        self.0.resize(self.0.len().max(other.0.len()), 0);
        self.0.iter_mut().zip(&other.0).for_each(|(own, other)| *own |= other);
    }

    pub(super) fn may_match(&self, channel: &[u8]) -> bool {
        let (mut hash, mut length) = (HASH_START, 0);
        for &byte in channel {
            if length < LENGTHS {
                if self.has(length) && self.has(bit_of(hash)) {
                    return true;
                }
                length += 1;
            }
            hash = mix(hash, byte);
        }
        self.has(bit_of(hash))
    }

    fn has(&self, bit: u16) -> bool {
        self.0.get(usize::from(bit / 8)).is_some_and(|byte| byte & (1 << (bit % 8)) != 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::Glob;

    fn filter_of(topic: &Topic) -> Filter {
        let mut filter = Filter::default();
        bits(topic).for_each(|bit| filter.set(bit, true));
        filter
    }

    #[test]
    fn every_channel_that_a_subscription_matches_passes() {
        let ends = ["", "a", "ab", "*", "a*", "*b", "a?", "[ab]b", "\\a", "a\\*", "a]", "a\\", "["];
        let names = [0, 61, 62, 63, 64, 200].map(|it| ends.map(|end| "x".repeat(it) + end));
        for name in names.as_flattened() {
            assert!(filter_of(&Topic::Channel(name.clone().into())).may_match(name.as_bytes()));
            let filter = filter_of(&Topic::Pattern(name.clone().into()));
            let glob = Glob::new(name.as_bytes());
            for channel in names.as_flattened().iter().filter(|it| glob.matches(it.as_bytes())) {
                assert!(filter.may_match(channel.as_bytes()), "{name} misses {channel}");
            }
        }
    }

    #[test]
    fn other_channels_do_not_pass() {
        let mut filter = filter_of(&Topic::Channel("news".into()));
        filter.merge(&filter_of(&Topic::Pattern("room:*".into())));
        let passed = ["news", "room:7", "new", "newsroom", "roof:7", ""]
            .map(|channel| filter.may_match(channel.as_bytes()));
        assert_eq!(passed, [true, true, false, false, false, false]);
    }
}
