//! The released reply. It is also the form in which the log stores results for retries.
//!
//! | in the core | in the released reply |
//! | --- | --- |
//! | the result of Redis commands | bytes in `Written::previous`, or else in `Unchanged::shown` |
//! | the answer to a step of a transaction | bytes in `Unchanged::shown` |
//! | the keys of a script that needs other partitions | a page |
//! | the result of a sweep | `Unchanged` |
//! | an acknowledgement | a count of 0 |
//! | what the write of a convergent MULTI has found | bytes in `Written::previous` |
//! | a batch of the change feed | a page whose last key holds the cursor |
//!
//! All but the last look like ordinary replies, so only whoever knows the request can convert them
//! back: see [`decode_reply`], and `log_reply.rs` for the tasks of a consensus log.

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::api::changes::ChangeBatch;
use crate::api::value::Evaluated;
use crate::api::{
    self, Command, Conflicts, Explained, Fault, InternalReply, Page, Read, Searched, Settled,
    Verified, Written,
};
use crate::causality::{Dot, Entry};
use crate::hash::{BucketId, Key, PartitionId, Token};

/// Marks the last item of a page that is a batch. Nothing is stored in it.
const TRAILER_BUCKET: BucketId = BucketId(u32::MAX - 31);
/// Enough for the result of most writes.
const RESULT_BYTES: usize = 32;

/// The reply to a request. Every request gets exactly one, by its deadline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// Reply to `Op::Get`.
    Read(Read),
    /// Reply to `Op::Put`, `Op::Delete` and `Op::Expire`.
    Written(Written),
    /// Reply to `Op::Batch`.
    BatchWritten {
        /// Number of keys.
        count: u32,
        /// Whether the batch is isolated: a reader that saw one new value never sees an older value
        /// of another of its keys.
        isolated: bool,
        /// The dots of the writes, if the request carried a session. All are listed, because a
        /// replica may receive some of the writes without the others.
        events: Vec<(PartitionId, Dot)>,
    },
    /// Reply to `Op::Scan`.
    Page(Page),
    /// Reply to `Op::Count`.
    Count(u64),
    /// Reply to `Op::Explain`.
    Explained(Explained),
    /// Reply to `Op::Conflicts`.
    Conflicts(Conflicts),
    /// Reply to `Op::Outcome`.
    Outcome(Settled),
    /// The request failed. The fault says whether anything may have been applied.
    Fault(Fault),
    /// Reply to `Op::Expire` when the expiry did not change or the key does not exist.
    Unchanged {
        /// Whether the key has a value.
        existed: bool,
        /// The value, if requested.
        shown: Option<Bytes>,
    },
    /// Reply to `Op::Verify`.
    Verified(Verified),
    /// Reply to `Op::Define`: the change is in the layout as of this epoch.
    Defined {
        /// The layout epoch.
        epoch: u64,
    },
    /// Reply to `Op::Search`.
    Searched(Box<Searched>),
}

impl From<api::Reply> for Reply {
    fn from(reply: api::Reply) -> Self {
        match reply {
            api::Reply::Read(it) => Self::Read(it),
            api::Reply::Written(it) => Self::Written(it),
            api::Reply::Page(it) => Self::Page(it),
            api::Reply::Count(it) => Self::Count(it),
            api::Reply::Explained(it) => Self::Explained(it),
            api::Reply::Conflicts(it) => Self::Conflicts(it),
            api::Reply::Outcome(it) => Self::Outcome(it),
            api::Reply::Fault(it) => Self::Fault(it),
            api::Reply::Verified(it) => Self::Verified(it),
            api::Reply::Searched(it) => Self::Searched(it),
            api::Reply::BatchWritten { count, isolated, events } => {
                Self::BatchWritten { count, isolated, events }
            }
            api::Reply::Unchanged { existed, shown } => Self::Unchanged { existed, shown },
            api::Reply::Defined { epoch } => Self::Defined { epoch },
            api::Reply::Evaluated { result, written } => encode_result(&result, written),
            api::Reply::Internal(reply) => encode_internal(&reply),
            api::Reply::Degraded(reply) => (*reply).into(),
            api::Reply::Changes(batch) => Self::Page(encode_batch(*batch)),
        }
    }
}

impl From<Reply> for api::Reply {
    fn from(reply: Reply) -> Self {
        match reply {
            Reply::Read(it) => Self::Read(it),
            Reply::Written(it) => Self::Written(it),
            Reply::Page(it) => decode_page(it),
            Reply::Count(it) => Self::Count(it),
            Reply::Explained(it) => Self::Explained(it),
            Reply::Conflicts(it) => Self::Conflicts(it),
            Reply::Outcome(it) => Self::Outcome(it),
            Reply::Fault(it) => Self::Fault(it),
            Reply::Verified(it) => Self::Verified(it),
            Reply::Searched(it) => Self::Searched(it),
            Reply::BatchWritten { count, isolated, events } => {
                Self::BatchWritten { count, isolated, events }
            }
            Reply::Unchanged { existed, shown } => Self::Unchanged { existed, shown },
            Reply::Defined { epoch } => Self::Defined { epoch },
        }
    }
}

impl Serialize for api::Reply {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if let Self::Written(written) = self {
            return serializer.serialize_newtype_variant("Reply", 1, "Written", written);
        }
        // A result may be large, so it is not copied first.
        let released = if let Self::Evaluated { result, written } = self {
            encode_result(result, written.clone())
        } else if let Self::Internal(reply) = self {
            encode_internal(reply)
        } else {
            self.clone().into()
        };
        released.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for api::Reply {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Reply::deserialize(deserializer).map(Self::from)
    }
}

/// Whether a command is answered with [`api::Reply::Evaluated`], unless it fails.
pub fn has_result(command: &Command) -> bool {
    if let Command::Convergent(write) = command {
        return write.edit.has_result();
    }
    matches!(command, Command::Transaction(_) | Command::Broadcast(_))
}

/// Completes the conversion of the reply to `command`. A reply that was never encoded stays as it
/// is.
#[inline]
pub(crate) fn decode_reply(command: &Command, reply: &mut api::Reply) {
    if let (Command::Transaction(_), api::Reply::Page(page)) = (command, &mut *reply) {
        let keys = page.items.drain(..).map(|(key, _)| key).collect();
        *reply = api::Reply::Internal(InternalReply::NeedsPartitions(keys));
    } else if has_result(command) {
        decode_result(reply);
    }
}

/// Completes the conversion of a reply to a command that [has a result](has_result). A reply that
/// was never encoded, or whose result cannot be read, stays as it is.
pub fn decode_result(reply: &mut api::Reply) {
    let (api::Reply::Written(Written { previous: Some(bytes), .. })
    | api::Reply::Unchanged { shown: Some(bytes), .. }) = reply
    else {
        return;
    };
    let Ok(result) = postcard::from_bytes(bytes) else { return };
    let written =
        reply.written().map(|it| Written { previous: None, context: it.context.clone(), ..*it });
    *reply = api::Reply::Evaluated { result, written };
}

fn encode_result(result: &Evaluated, written: Option<Written>) -> Reply {
    let bytes = postcard::to_extend(result, Vec::with_capacity(RESULT_BYTES));
    let bytes = Some(bytes.expect("it is encoded into memory").into());
    match written {
        None => Reply::Unchanged { existed: false, shown: bytes },
        Some(written) => Reply::Written(Written { previous: bytes, ..written }),
    }
}

fn encode_internal(reply: &InternalReply) -> Reply {
    match reply {
        InternalReply::Step(step) => {
            let bytes = postcard::to_stdvec(step).expect("it is encoded into memory");
            Reply::Unchanged { existed: false, shown: Some(bytes.into()) }
        }
        InternalReply::NeedsPartitions(keys) => {
            let items = keys.iter().map(|key| (key.clone(), None)).collect();
            Reply::Page(Page { items, next: Token(0) })
        }
        InternalReply::Swept(swept) => {
            Reply::Unchanged { existed: swept.found_garbage, shown: swept.next.clone() }
        }
        InternalReply::EarlierBatch { is_applied } => Reply::Count((*is_applied).into()),
        InternalReply::FlushFailed { fault, .. } => Reply::Fault((**fault).clone()),
        InternalReply::Ack => Reply::Count(0),
    }
}

/// What a leader returns for its write of one key of a convergent MULTI.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BlockWritten {
    /// The value before the write.
    pub(crate) found: Option<Entry>,
    pub(crate) events: Vec<(PartitionId, Dot)>,
}

impl BlockWritten {
    /// The contents of `Written::previous`.
    pub(crate) fn encode(&self) -> Bytes {
        postcard::to_stdvec(self).expect("it is encoded into memory").into()
    }

    /// `None` if the write was a retry, whose leader no longer knows the old value.
    pub(crate) fn decode(written: &Written) -> Option<Self> {
        postcard::from_bytes(written.previous.as_ref()?).ok()
    }
}

/// The keys of a batch, and then one key of an internal bucket that holds the rest.
fn encode_batch(ChangeBatch { resets, mut items, cursor, is_caught_up }: ChangeBatch) -> Page {
    let rest = postcard::to_stdvec(&(resets, cursor, is_caught_up));
    let bytes = rest.expect("it is encoded into memory").into();
    items.push((Key { token: Token(0), bucket: TRAILER_BUCKET, bytes, mark: 0 }, None));
    Page { items, next: Token(0) }
}

fn decode_page(mut page: Page) -> api::Reply {
    let trailer = page.items.last().filter(|(key, _)| key.bucket == TRAILER_BUCKET);
    let rest = trailer.and_then(|(key, _)| postcard::from_bytes(&key.bytes).ok());
    let Some((resets, cursor, is_caught_up)) = rest else { return api::Reply::Page(page) };
    page.items.pop();
    api::Reply::Changes(Box::new(ChangeBatch { resets, items: page.items, cursor, is_caught_up }))
}
