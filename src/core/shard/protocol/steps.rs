//! The steps of a transaction across partitions, which its coordinator sends to the leaders of
//! their logs. `consensus/intents/` describes the protocol. Every step may be sent again.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::consensus::Registration;
use super::encode;
use crate::api::collection::Kind;
use crate::api::collection::paged::{PageId, PageRecords, PageWrites};
use crate::api::transaction::Arrival;
use crate::api::{Fault, Page, Read, Reply, RequestId};
use crate::causality::{Actor, Dot};
use crate::hash::{Key, PartitionId, Token};
use crate::redis::notifications::KeyEvent;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Step {
    pub(crate) id: AttemptId,
    /// The keys that the step reads, checks or writes in this partition, each once.
    pub(crate) keys: Vec<Key>,
    /// The keys among `keys` that the client watches.
    pub(crate) watched: Vec<(Key, Version)>,
    /// The client's request, if it may write. A read step carries it only to the home partition.
    pub(crate) request: Option<RequestName>,
    /// A blocked client. A read waits for its turn, and a successful validation registers it.
    pub(crate) registration: Option<Registration>,
    /// How long others wait for the coordinator's next step, in milliseconds.
    pub(crate) patience_ms: u32,
    pub(crate) action: Action,
}

/// Names one attempt at a transaction. The next attempt begins only when this one cannot commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct AttemptId {
    /// When the transaction began, with a random serial. The older one wins a conflict.
    pub(crate) age: Arrival,
    /// Counts from 0.
    pub(crate) number: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Action {
    /// Reserves the keys, waits for older transactions, and returns [`StepReply::Fetched`].
    /// Without keys it only renews the reservation.
    Read { wanted: Wanted, is_read_only: bool },
    /// Ends a transaction that writes nothing, if the keys still have these versions.
    Validate(Vec<Version>),
    /// Checks the keys and stores an intent, which replaces that of an earlier attempt.
    Prepare { permit: Permit, home: Home, part: Part },
    /// Decides at the home. `part` is `None` if the home was prepared, as it must be if it has
    /// several keys that plain writes can reach. `result` is the client's encoded reply.
    Commit { permit: Permit, part: Option<Part>, others: Vec<PartitionId>, result: Bytes },
    /// Ends the attempt in one partition, whether that has an intent or only a reservation.
    Resolve(Resolution),
    /// Asks the home for its decision, and aborts the attempt if there is none.
    Decide { log: Actor },
    /// Tells the home that all other partitions have applied their intents.
    Forget,
}

/// What a read returns besides versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Wanted {
    Nothing,
    /// The values, and the pages that most commands on their collections need.
    Values,
    Pages(Vec<PageId>),
    /// What a `Get` of each key returns.
    Reads,
}

/// The versions of a key, in the form of `watched_versions`.
pub(crate) type Version = Vec<Dot>;

/// Lets one attempt prepare or commit at the leader that gave it out, until the attempt ends there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Permit(pub(crate) u64);

/// The log that decides a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Home {
    pub(crate) partition: PartitionId,
    /// The log's actor, which changes if the log loses a majority of its replicas.
    pub(crate) log: Actor,
}

/// What a transaction has read and writes in one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Part {
    /// One for each key of the step.
    pub(crate) uses: Vec<KeyUse>,
    pub(crate) pages: PageWrites,
    pub(crate) key_events: Vec<KeyEvent>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyUse {
    /// `None` if the transaction does not depend on what the key holds.
    pub(crate) version: Option<Version>,
    pub(crate) change: Option<Change>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Change {
    Delete,
    Store { value: KeyValue, keeps_value: bool },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyValue {
    pub(crate) kind: Kind,
    pub(crate) payload: Bytes,
    /// The expiry time; 0 means never.
    pub(crate) expiry_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Resolution {
    Commit,
    Abort,
    /// Aborts, but keeps the reservation for the next attempt.
    Retry,
    /// Aborts, and records that other partitions may have committed.
    Lost,
}

/// Identifies the stored result of a request (`consensus::request_name`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RequestName {
    pub(crate) id: RequestId,
    /// The token of its first key.
    pub(crate) token: Token,
    pub(crate) fingerprint: u64,
    /// Whether the client has sent the request before.
    pub(crate) is_retry: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum StepReply {
    Fetched(Fetched),
    /// A read still waits for other transactions. It keeps its place if it is sent again. The
    /// reply names the oldest intent on its keys.
    Queued(Option<AttemptId>),
    /// The step has succeeded, with the dots of the keys that it wrote.
    Done(Vec<(PartitionId, Dot)>),
    /// The attempt must be aborted, and another one may succeed.
    Conflict,
    /// A watched key has changed. The attempt must be aborted.
    WatchFailed,
    /// The client gets this reply, because of its request id. The attempt must be aborted.
    FirstResult(Box<Reply>),
    /// The decision, and after a commit the other partitions. A forgotten commit reads as an abort.
    Decided(Resolution, Vec<PartitionId>),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fetched {
    pub(crate) permit: Permit,
    /// The actor of the log.
    pub(crate) log: Actor,
    /// The leader's clock.
    pub(crate) unix_ms: u64,
    /// One for each key, or for the first ones if their values are long.
    pub(crate) keys: Vec<(Version, Option<KeyValue>)>,
    pub(crate) pages: PageRecords,
    pub(crate) reads: Vec<Read>,
}

impl Step {
    /// A step without keys.
    pub(crate) fn new(id: AttemptId, action: Action) -> Self {
        let (keys, watched) = (Vec::new(), Vec::new());
        Self { id, keys, watched, request: None, registration: None, patience_ms: 0, action }
    }

    /// Whether the step usually needs a log entry.
    pub(crate) fn is_write(&self) -> bool {
        matches!(self.action, Action::Prepare { .. } | Action::Commit { .. } | Action::Resolve(_))
    }

    /// Bytes of its keys, values and pages.
    pub(crate) fn bytes(&self) -> usize {
        let carried = if let Action::Prepare { part, .. } = &self.action {
            part.bytes()
        } else if let Action::Commit { part, result, .. } = &self.action {
            part.as_ref().map_or(0, Part::bytes) + result.len()
        } else {
            0
        };
        carried + self.keys.iter().map(|key| key.bytes.len()).sum::<usize>()
    }
}

impl Part {
    /// Bytes of its values and pages.
    pub(crate) fn bytes(&self) -> usize {
        let bytes = |it: &KeyUse| match &it.change {
            Some(Change::Store { value, .. }) => value.payload.len(),
            Some(Change::Delete) | None => 0,
        };
        self.pages.bytes() + self.uses.iter().map(bytes).sum::<usize>()
    }
}

impl StepReply {
    pub(crate) fn into_reply(self) -> Reply {
        Reply::Unchanged { existed: false, shown: Some(encode(&self)) }
    }

    pub(crate) fn from_reply(reply: Reply) -> Result<Self, Fault> {
        if let Reply::Fault(fault) = reply {
            return Err(fault);
        }
        let bytes = if let Reply::Unchanged { shown, .. } = reply { shown } else { None };
        bytes.and_then(|it| postcard::from_bytes(&it).ok()).ok_or_else(|| Fault::OutcomeUnknown {
            request_id: RequestId(0),
            detail: String::from("the answer of a partition's leader cannot be read"),
        })
    }
}

/// A leader's reply to a script that needs keys of other partitions. It lists all known keys.
pub(crate) fn spanning_reply(keys: impl Iterator<Item = Key>) -> Reply {
    Reply::Page(Page { items: keys.map(|key| (key, None)).collect(), next: Token(0) })
}

/// The keys, if the reply to a transaction is a [`spanning_reply`].
pub(crate) fn spanning_keys(reply: &Reply) -> Option<Vec<Key>> {
    let Reply::Page(page) = reply else { return None };
    Some(page.items.iter().map(|(key, _)| key.clone()).collect())
}
