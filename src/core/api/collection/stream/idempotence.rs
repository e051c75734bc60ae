//! What a stream remembers of idempotent producers, as further pairs of its metadata tree.
//!
//! The first byte of a key says what the pair is. A stream has none of these pairs until it uses
//! `IDMP`, `IDMPAUTO` or `XCFGSET`. Producers and message ids are stored as the first 16 bytes of
//! their SHA-256, so all pairs are small. Messages are numbered in the order of their arrival.
//!
//! | key | value |
//! | --- | --- |
//! | 0 | duration in seconds, most messages of a producer, producers, messages ever added |
//! | 1, number | producer, message id, id of the entry, time of arrival |
//! | 2, producer, number | the message's key that starts with 1 |
//! | 3, producer, message id | the same |

use bytes::{Buf, Bytes};
use sha2::{Digest, Sha256};

use super::{Id, Pair, encode_fields, encode_numbers, take_number};
use crate::ordering::OrderBy;

const BY_AGE: u8 = 1;
const BY_PRODUCER: u8 = 2;
const BY_MESSAGE: u8 = 3;

/// The settings and counters of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Idempotence {
    pub(crate) duration_seconds: u64,
    /// The most messages that are remembered of one producer.
    pub(crate) messages_max: u64,
    /// The producers of which a message is remembered.
    pub(crate) producers: u64,
    /// The messages that were ever remembered.
    pub(crate) added: u64,
}

/// Identifies a message and its retries.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Message {
    producer: u128,
    id: u128,
}

/// A message that has added an entry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Remembered {
    pub(crate) number: u64,
    pub(crate) message: Message,
    pub(crate) entry: Id,
    pub(crate) added_ms: u64,
}

impl Idempotence {
    pub(crate) const KEY: &[u8] = &[0];
    /// The defaults of Redis.
    pub(crate) const DEFAULT: Self =
        Self { duration_seconds: 100, messages_max: 100, producers: 0, added: 0 };

    pub(crate) fn decode(mut value: &[u8]) -> Self {
        let [duration_seconds, messages_max, producers, added] =
            std::array::from_fn(|_| take_number(&mut value));
        Self { duration_seconds, messages_max, producers, added }
    }

    pub(crate) fn encode(self) -> Pair {
        let numbers = [self.duration_seconds, self.messages_max, self.producers, self.added];
        (Bytes::from_static(Self::KEY), encode_numbers(&numbers).into())
    }
}

impl Message {
    pub(crate) fn with_id(producer: &[u8], id: &[u8]) -> Self {
        Self { producer: digest(producer), id: digest(id) }
    }

    /// A message that is identified by its fields and their values, in any order.
    pub(crate) fn with_fields(producer: &[u8], fields: impl Iterator<Item = Pair>) -> Self {
        let mut fields: Vec<Pair> = fields.collect();
        fields.order_by(Pair::cmp);
        let content = encode_fields(fields.into_iter().flat_map(|(name, value)| [name, value]));
        Self::with_id(producer, &digest(&content).to_be_bytes())
    }

    /// The key whose value is the key of the [`Remembered`] message.
    pub(crate) fn key(self) -> Bytes {
        [&[BY_MESSAGE][..], &self.encode()].concat().into()
    }

    /// The start of the keys that list the messages of its producer, oldest first.
    pub(crate) fn producer_prefix(self) -> Vec<u8> {
        [&[BY_PRODUCER][..], &self.producer.to_be_bytes()].concat()
    }

    fn encode(self) -> Vec<u8> {
        [self.producer, self.id].map(u128::to_be_bytes).concat()
    }
}

impl Remembered {
    /// The rank of the oldest message, which follows the metadata and the [`Idempotence`].
    pub(crate) const FIRST_RANK: usize = 2;
    /// The pairs that one message takes.
    pub(crate) const PAIRS: usize = 3;

    /// Reads the first of its pairs.
    pub(crate) fn decode((key, value): &Pair) -> Self {
        let number = take_number(&mut key.get(1..).unwrap_or_default());
        let mut rest = &value[..];
        let [producer, id] = std::array::from_fn(|_| rest.try_get_u128().unwrap_or(0));
        let entry = Id::take(&mut rest);
        Self { number, message: Message { producer, id }, entry, added_ms: take_number(&mut rest) }
    }

    pub(crate) fn encode(&self) -> [Pair; Self::PAIRS] {
        let Self { number, message, entry, added_ms } = *self;
        let numbered = |prefix: &[u8]| Bytes::from([prefix, &number.to_be_bytes()].concat());
        let key = numbered(&[BY_AGE]);
        let value = [message.encode(), encode_numbers(&[entry.ms, entry.sequence, added_ms])];
        [
            (key.clone(), value.concat().into()),
            (numbered(&message.producer_prefix()), key.clone()),
            (message.key(), key),
        ]
    }
}

fn digest(bytes: &[u8]) -> u128 {
    Sha256::digest(bytes).as_slice().get_u128()
}
