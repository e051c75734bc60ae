//! The steps of a transaction across partitions, which its coordinator sends to the leaders of
//! their logs. `consensus/intents/` describes the protocol. Every step may be sent again.
//!
//! [`Home`] and [`RequestName`] are stored types, as parts of intents.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::consensus::Registration;
use super::ledger::FlushIntent;
use crate::api::RequestId;
use crate::api::collection::paged::{PageId, PageWrites};
pub(crate) use crate::api::internal::{
    AttemptId, Fetched, KeyValue, Permit, Resolution, StepReply, Version,
};
use crate::causality::Actor;
use crate::hash::{Key, PartitionId, Token};
use crate::redis::blocking::Takes;
use crate::redis::notifications::KeyEvent;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Step {
    pub(crate) id: AttemptId,
    /// The keys that the step reads, checks or writes in this partition, each once.
    pub(crate) keys: Vec<Key>,
    /// The keys among `keys` that the client watches.
    pub(crate) watched: Vec<(Key, Version)>,
    /// The channels and messages that the home publishes if this step commits. It then replies with
    /// the numbers of their receivers.
    pub(crate) messages: Vec<(Bytes, Bytes)>,
    /// The client's request, if it may write. A read step carries it only to the home partition.
    pub(crate) request: Option<RequestName>,
    /// The results to store with the step's part. They need a `request`.
    pub(crate) results: Vec<MemberResult>,
    /// A blocked client. A read waits for its turn, and a successful validation registers it.
    pub(crate) registration: Option<Registration>,
    /// A read is refused if one of these clients is blocked, because the transaction is a run that
    /// would overtake it.
    pub(crate) overtaken: Vec<(Token, Takes)>,
    /// How long others wait for the coordinator's next step, in milliseconds.
    pub(crate) patience_ms: u32,
    pub(crate) action: Action,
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
    /// several keys that plain writes can reach. `result` is the client's stored reply.
    Commit { permit: Permit, part: Option<Part>, others: Vec<PartitionId>, result: Bytes },
    /// Ends the attempt in one partition, whether that has an intent or only a reservation.
    Resolve(Resolution),
    /// Asks the home for its decision, and aborts the attempt if there is none.
    Decide { log: Actor },
    /// Tells the home that all other partitions have applied their intents.
    Forget,
    /// Takes these keys from transactions that only read, for a write that is short of time. It
    /// belongs to no attempt.
    PreemptReaders(Vec<Token>),
    /// Deletes the versions of the keys that a committed flush removes. The last one ends the
    /// intent. Without the values, a key that has to be stored again is a conflict.
    DeleteFlushed { reads_values: bool, is_last: bool },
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
    /// A flush has no keys.
    pub(crate) flush: Option<Box<FlushIntent>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyUse {
    /// `None` if the transaction does not depend on what the key holds.
    pub(crate) version: Option<Version>,
    pub(crate) change: Option<Change>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Change {
    Delete { was_set: bool },
    Store { value: KeyValue, keeps_value: bool },
}

/// Identifies the stored result of a request (`consensus::request_name`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RequestName {
    pub(crate) id: RequestId,
    /// The token of the request's first key.
    pub(crate) token: Token,
    pub(crate) fingerprint: u64,
    /// Whether the client has sent the request before.
    pub(crate) is_retry: bool,
}

/// The request of a group's member, and its stored reply.
pub(crate) type MemberResult = (RequestName, Bytes);

impl Step {
    /// A step without keys.
    pub(crate) fn new(id: AttemptId, action: Action) -> Self {
        let (keys, watched) = (Vec::new(), Vec::new());
        Self {
            id,
            keys,
            watched,
            messages: Vec::new(),
            request: None,
            results: Vec::new(),
            registration: None,
            overtaken: Vec::new(),
            patience_ms: 0,
            action,
        }
    }

    /// Whether the step usually needs a log entry.
    pub(crate) fn is_write(&self) -> bool {
        matches!(
            self.action,
            Action::Prepare { .. }
                | Action::Commit { .. }
                | Action::Resolve(_)
                | Action::PreemptReaders(_)
                | Action::DeleteFlushed { .. }
        )
    }

    pub(crate) fn reads_values(&self) -> bool {
        !matches!(self.action, Action::DeleteFlushed { reads_values: false, .. })
    }

    /// Whether the step is a first attempt's read that only reserves its keys and gets a permit.
    pub(crate) fn only_reserves(&self) -> bool {
        self.id.number == 0 && matches!(self.action, Action::Read { wanted: Wanted::Nothing, .. })
    }

    /// Whether the step places an intent that neither checks nor changes its keys.
    pub(crate) fn only_locks(&self) -> bool {
        matches!(&self.action, Action::Prepare { part, .. }
            if !part.uses.is_empty() && part.uses.iter().all(|used| *used == KeyUse::default()))
    }

    /// Bytes of the step's keys, values and pages.
    pub(crate) fn bytes(&self) -> usize {
        let carried = if let Action::Prepare { part, .. } = &self.action {
            part.bytes()
        } else if let Action::Commit { part, result, .. } = &self.action {
            part.as_ref().map_or(0, Part::bytes) + result.len()
        } else {
            0
        };
        let results = self.results.iter().map(|(_, reply)| reply.len()).sum::<usize>();
        let messages = self.messages.iter().map(|(_, message)| message.len()).sum::<usize>();
        carried + results + messages + self.keys.iter().map(|key| key.bytes.len()).sum::<usize>()
    }
}

impl Part {
    /// Bytes of the part's values and pages.
    pub(crate) fn bytes(&self) -> usize {
        let bytes = |used: &KeyUse| match &used.change {
            Some(Change::Store { value, .. }) => value.payload.len(),
            Some(Change::Delete { .. }) | None => 0,
        };
        self.pages.bytes() + self.uses.iter().map(bytes).sum::<usize>()
    }
}
