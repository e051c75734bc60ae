//! The result of a command, independent of the version of the Redis protocol.
//!
//! [`Value`] and [`Evaluated`] are stored types, as results for retries (`reply/stored.rs`). Their
//! variants and fields keep their positions.

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::api::scored::Scored;
use crate::api::transaction::{Statement, Wait};
use crate::api::{Reply, Written, nesting};
use crate::causality::Dot;
use crate::hash::PartitionId;
use crate::limits::SCRIPT_RESULT_DEPTH_MAX;

/// The bytes that an element of a reply counts as, besides its own.
pub(crate) const ELEMENT_BYTES: usize = 16;
/// Deepest nesting that is decoded. Scripts make the deepest values, and EXEC and the types of
/// RESP3 add a few levels.
const DEPTH_MAX: usize = 2 * SCRIPT_RESULT_DEPTH_MAX;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub(crate) enum Value {
    Null,
    /// The result of an EXEC whose watched keys have changed.
    NullArray,
    Integer(i64),
    Bulk(Bytes),
    Simple(String),
    /// The whole error line.
    Error(String),
    Array(#[serde(deserialize_with = "nested")] Vec<Self>),
    Set(#[serde(deserialize_with = "nested")] Vec<Self>),
    Map(#[serde(deserialize_with = "nested")] Vec<(Self, Self)>),
    /// An array of pairs in RESP3, and a flat array in RESP2.
    Pairs(#[serde(deserialize_with = "nested")] Vec<(Self, Self)>),
    /// The receivers of the published message with this index, which are counted after the commit.
    Receivers(usize),
    /// A type that only RESP3 has, with the value that RESP2 shows instead.
    Typed(Type, #[serde(deserialize_with = "nested")] Box<Self>),
    /// A map in RESP3, and an array of pairs in RESP2.
    NestedMap(#[serde(deserialize_with = "nested")] Vec<(Self, Self)>),
    /// A blocking command has found nothing yet, and is to run again in this form. It is shown as
    /// a null array if its client does not wait any longer.
    Blocked(Box<Statement>, Wait),
    /// What RESP2 shows, and what RESP3 shows instead.
    ByVersion(#[serde(deserialize_with = "nested")] Box<(Self, Self)>),
    /// A compact form of `Pairs` of a name and a double, as which it is stored and sent.
    #[serde(skip)]
    Scored(Box<Scored>),
}

// With `remote = "Self"`, the derived code becomes the inherent functions that these call.
impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if let Self::Scored(scored) = self {
            return Self::serialize(&scored.expanded(), serializer);
        }
        Self::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::deserialize(deserializer)
    }
}

fn nested<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<T, D::Error> {
    nesting::within::<DEPTH_MAX, D, T>(deserializer)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Type {
    Boolean,
    Double,
    BigNumber,
    /// Text with a format such as `txt`.
    Verbatim([u8; 3]),
}

/// What a transaction returns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evaluated {
    pub(crate) value: Value,
    /// The channels and messages that are still to be published.
    pub(crate) published: Vec<(Bytes, Bytes)>,
    /// The dots of the writes, for the client's session.
    pub(crate) events: Vec<(PartitionId, Dot)>,
    /// Whether it ran scripts that can never use an undeclared key.
    #[serde(skip)]
    pub(crate) is_confined: bool,
    /// For each command of a traced transaction, a line for each call that its script has made.
    #[serde(skip)]
    pub(crate) trace: Vec<String>,
}

impl Value {
    pub(crate) fn ok() -> Self {
        Self::Simple(String::from("OK"))
    }

    pub(crate) fn count(count: usize) -> Self {
        Self::Integer(i64::try_from(count).unwrap_or(i64::MAX))
    }

    pub(crate) fn flag(is_set: bool) -> Self {
        Self::Integer(is_set.into())
    }

    pub(crate) fn bulk(bytes: &Bytes) -> Self {
        Self::Bulk(bytes.clone())
    }

    pub(crate) fn optional(bytes: Option<&Bytes>) -> Self {
        bytes.map_or(Self::Null, Self::bulk)
    }

    pub(crate) fn typed(kind: Type, plain: Self) -> Self {
        Self::Typed(kind, Box::new(plain))
    }

    pub(crate) fn by_version(two: Self, three: Self) -> Self {
        Self::ByVersion(Box::new((two, three)))
    }

    /// Visits each of its bulk strings.
    pub(crate) fn for_each_bulk(&mut self, visit: fn(&mut Bytes)) {
        match self {
            Self::Bulk(bytes) => visit(bytes),
            Self::Scored(scored) => scored.names_mut().for_each(visit),
            Self::Typed(_, plain) => plain.for_each_bulk(visit),
            Self::ByVersion(both) => {
                both.0.for_each_bulk(visit);
                both.1.for_each_bulk(visit);
            }
            Self::Array(items) | Self::Set(items) => {
                for item in items {
                    item.for_each_bulk(visit);
                }
            }
            Self::Map(pairs) | Self::Pairs(pairs) | Self::NestedMap(pairs) => {
                for (name, value) in pairs {
                    name.for_each_bulk(visit);
                    value.for_each_bulk(visit);
                }
            }
            Self::Null
            | Self::NullArray
            | Self::Blocked(..)
            | Self::Integer(_)
            | Self::Receivers(_)
            | Self::Simple(_)
            | Self::Error(_) => {}
        }
    }

    /// About the bytes that it takes in a reply.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        // A long reply consists of these, and is measured several times on its way.
        if let Self::Bulk(bytes) = self {
            ELEMENT_BYTES + bytes.len()
        } else if let Self::Typed(_, plain) = self
            && let Self::Bulk(bytes) = &**plain
        {
            2 * ELEMENT_BYTES + bytes.len()
        } else {
            self.bytes_of_any()
        }
    }

    #[inline(never)]
    fn bytes_of_any(&self) -> usize {
        let own = match self {
            Self::Null | Self::NullArray | Self::Integer(_) | Self::Receivers(_) => 0,
            Self::Bulk(bytes) => bytes.len(),
            Self::Blocked(statement, _) => statement.frame.len(),
            Self::Typed(_, plain) => plain.bytes(),
            Self::ByVersion(both) => both.0.bytes() + both.1.bytes(),
            Self::Scored(scored) => scored.bytes(),
            Self::Simple(text) | Self::Error(text) => text.len(),
            Self::Array(items) | Self::Set(items) => items.iter().map(Self::bytes).sum(),
            Self::Map(pairs) | Self::Pairs(pairs) | Self::NestedMap(pairs) => {
                pairs.iter().map(|(name, value)| name.bytes() + value.bytes()).sum()
            }
        };
        ELEMENT_BYTES + own
    }
}

impl Evaluated {
    /// A result without writes or messages.
    pub(crate) fn of(value: Value) -> Self {
        Self {
            value,
            published: Vec::new(),
            events: Vec::new(),
            is_confined: false,
            trace: Vec::new(),
        }
    }

    /// The result in a reply; `None` if the reply is a fault.
    pub fn in_reply(reply: &Reply) -> Option<&Self> {
        if let Reply::Evaluated { result, .. } = reply { Some(result) } else { None }
    }

    /// The reply that carries it, which is that of a write if there are events.
    pub(crate) fn into_reply(self) -> Reply {
        let written = self.events.last().map(|&(_, dot)| Written {
            dot,
            existed: false,
            context: Bytes::new(),
            acks_home: 0,
            acks_fallback: 0,
            siblings: 0,
            previous: None,
        });
        Reply::Evaluated { result: Box::new(self), written }
    }

    /// A result that is to list the receivers of so many messages.
    pub(crate) fn for_receivers(messages: usize) -> Self {
        Self::of(Value::Array((0..messages).map(Value::Receivers).collect()))
    }

    /// The receivers in a result that [`Self::for_receivers`] has made.
    pub(crate) fn receivers(&self) -> Vec<i64> {
        let Value::Array(counts) = &self.value else { return Vec::new() };
        counts.iter().map(|it| if let Value::Integer(count) = it { *count } else { 0 }).collect()
    }

    /// Fills in the receivers of the published messages, as far as they are known.
    pub(crate) fn count_receivers(&mut self, receivers: &[i64]) {
        let Value::Array(results) = &mut self.value else { return };
        for result in results {
            if let Value::Receivers(index) = result {
                *result = Value::Integer(receivers.get(*index).copied().unwrap_or(0));
            }
        }
    }
}
