//! The values of the log protocol, and the messages that carry them.
//!
//! [`Ballot`], [`EntryId`], [`Head`], [`Window`] and [`LogEntry`] are stored types, as parts of
//! votes (`consensus/log/stored.rs`). Their fields cannot change.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::owners::OwnerMessage;
use super::steps::Step;
use super::{CallId, Copies, ReplicaItem, Route};
use crate::api::collection::Kind;
use crate::api::transaction::{Arrival, Wait};
use crate::api::{Command, Fault, Lag, Read, Reply, RequestId};
use crate::causality::{Actor, Dot, Dots, NodeId, Object, PartitionClock, RoundId, VersionVector};
use crate::hash::{Fingerprint, HashedKey, Key, PartitionId, Token};
use crate::redis::blocking::Takes;
use crate::redis::{Arguments, trace};

/// A Paxos ballot. Ballots are ordered field by field.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Ballot {
    /// The quorums that the ballot uses (see `consensus/quorums.rs`). A leader with an outdated
    /// ring cannot outbid one with a newer ring.
    pub(crate) epoch: u64,
    /// The term.
    pub(crate) round: u64,
    pub(crate) node: NodeId,
    /// The actor epoch of the node's process, so that a restart never reuses a ballot.
    pub(crate) incarnation: u32,
}

/// The identity of a proposed value. It stays the same when a later leader proposes it again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EntryId {
    /// The ballot in which the entry was first proposed.
    pub(crate) ballot: Ballot,
    /// The entry's position in the log. The position of a withdrawn entry is skipped.
    pub(crate) index: u64,
}

/// The description of an entry, without its writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Head {
    pub(crate) id: EntryId,
    /// The previous entry, which was decided before this one was proposed.
    pub(crate) parent: Option<EntryId>,
    /// The last dot of the earlier entries; its number is 0 if they have none.
    pub(crate) before: Dot,
    /// The last dot of this entry; equal to `before` if the entry is empty.
    pub(crate) last: Dot,
    pub(crate) window: Window,
}

/// The result records that exist once an entry is applied (see `consensus/results.rs`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Window {
    /// The number of the oldest record.
    pub(crate) oldest: u64,
    /// The number that the next record gets.
    pub(crate) next: u64,
    /// Results of request ids made up to this Unix time, in milliseconds, may have been dropped.
    pub(crate) forgotten_ms: u64,
    /// The time of the newest request id that was ever recorded.
    pub(crate) newest_ms: u64,
}

/// One entry of the log: a batch of writes with consecutive dots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogEntry {
    pub(crate) head: Head,
    /// One item for each key that the entry writes, and perhaps one for its results
    /// (`consensus/recent.rs`).
    pub(crate) items: Vec<ReplicaItem>,
    /// Whether the entry stores new values, which a full disk refuses.
    pub(crate) adds: bool,
}

/// An accepted entry, and the ballot in which it was accepted.
pub(crate) type Vote = (Ballot, Arc<LogEntry>);

pub(crate) type ReadSet = Arc<Vec<KeyRead>>;

/// A key of a majority read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyRead {
    pub(crate) key: Key,
    /// The dots of the values that the leader holds already.
    pub(crate) known: Vec<Dot>,
    /// The plain writes of the key that the round retries (`consensus/commands/retried_set.rs`).
    pub(crate) retries: Vec<RetryName>,
}

/// The id of a retried request, and the actor of its retry marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RetryName {
    pub(crate) id: RequestId,
    pub(crate) marker: Actor,
}

/// A message of the log of one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    pub(crate) partition: PartitionId,
    pub(crate) body: Body,
}

// Messages are moved often, and a larger value is moved by a call to `memcpy`.
const _: () = assert!(size_of::<Envelope>() <= 128);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Body {
    /// Coordinator to replica: a request for the leader.
    Submit { call: CallId, left_ms: u32, avoid: Vec<NodeId>, job: Box<Job> },
    /// The answer to a `Submit`.
    Done { call: CallId, result: Done },
    /// A pre-vote: would the receiver support an election? `position` is the sender's position in
    /// the log.
    Poll { position: Dot },
    /// The answer to a `Poll`: the sender would support an election.
    Support,
    /// Paxos phase 1a.
    Prepare { ballot: Ballot },
    /// Paxos phase 1b. The promise of a replica that lost its record is not `is_trusted`.
    Promise { ballot: Ballot, vote: Option<Vote>, is_trusted: bool },
    /// Paxos phase 2a; also the commit notice, the heartbeat and the majority read.
    Append(Box<Append>),
    /// The answer to an `Append`.
    Progress(FollowerProgress),
    /// The answer to a `Prepare` or an `Append` whose ballot is too low.
    Outbid { by: Ballot },
    /// A new leader asks for the decided writes that it lacks.
    CatchUp { clock: PartitionClock },
    /// The leader of this ballot has stepped down in favour of `successor`.
    HandOff { ballot: Ballot, successor: NodeId },
    /// A `Progress` of a replica whose disk has only this many bytes of headroom.
    ProgressWithHeadroom(Box<FollowerProgress>, usize),
    /// A leader asks a former replica for its ring epoch.
    AskRingEpoch,
    /// The answer to an `AskRingEpoch`.
    RingEpoch(u32),
    /// An `Append` of a round that was evaluated without a majority read. Its entry is accepted
    /// only if the receiver agrees with what was read.
    Offer(Box<Append>, Arc<Basis>),
    /// Whether the receiver of an `Offer` agrees. A vote says so too, and is sent instead.
    Verdict { ballot: Ballot, serial: u64, agrees: bool },
    /// An entry is decided. There is no answer.
    Decided(EntryId),
    /// A leader's message to itself, which arrives when a put is durable.
    Wake,
    /// Precedes a `Promise` after a majority was removed by force.
    Survivor(Box<Survivor>),
    /// The leader of this ballot runs a large script, and may be silent for seconds.
    Busy(Ballot),
    /// An `Append` or an `Offer` without the values that the receiver should have.
    Abridged(Abridged),
    /// The receiver of an `Abridged` lacks one of those values.
    NeedsValues,
    /// A broadcast whose receiver first locks the keys of its read or basis, under the guard with
    /// this number (`consensus/leader/guard.rs`). It need not omit any value.
    Guarded(u64, Abridged),
    /// A guarded round has written nothing. There is no answer.
    GuardEnded(EmptyRound),
    /// A `Submit` of a write whose earlier attempts have taken `waited_ms`.
    Resubmit { call: CallId, left_ms: u32, waited_ms: u32, avoid: Vec<NodeId>, job: Box<Job> },
    /// A message about the owner of a lock. It concerns no log.
    Owner(OwnerMessage),
}

/// Names the guard of a round. A later round has a greater id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct GuardId {
    pub(crate) ballot: Ballot,
    pub(crate) number: u64,
}

/// A guarded round that has read a majority, and has written nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EmptyRound {
    pub(crate) guard: GuardId,
    /// The index that its entry would have had.
    pub(crate) index: u64,
    /// The first broadcast of its last read.
    pub(crate) serial: u64,
}

/// A broadcast whose entry lacks some payloads (see `consensus/unchanged/`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Abridged {
    pub(crate) append: Box<Append>,
    /// Set if the broadcast is an offer.
    pub(crate) basis: Option<Arc<Basis>>,
    pub(crate) omitted: Vec<OmittedValue>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OmittedValue {
    /// The value's position among the items of the entry, and among the siblings of that item.
    pub(crate) item: usize,
    pub(crate) sibling: usize,
    /// The version of the same key that has the payload, and the payload's CRC-32C.
    pub(crate) source: Dot,
    pub(crate) checksum: u32,
}

/// A request as the leader sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub(crate) struct Job {
    pub(crate) task: Task,
    /// The id under which its result is remembered.
    pub(crate) id: Option<RequestId>,
    /// Whether an earlier attempt may have been applied.
    pub(crate) is_retry: bool,
    /// Whether the reply shows the old value.
    pub(crate) previous: bool,
    /// Whether the client carries a session, which needs to know what the reply depends on.
    pub(crate) has_session: bool,
    /// Whether its changes of expiry give way to a concurrent delete (`causality/renewal.rs`).
    pub(crate) names_origins: bool,
    pub(crate) copies: Copies,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Task {
    Run(Command),
    /// Looks up the result of a request id, and fences the id if it has none.
    Outcome {
        key: Key,
        id: RequestId,
    },
    /// Does nothing, but waits as any other request does.
    Barrier,
    /// Runs a blocking command, and registers its client if it finds nothing.
    RunOrRegister(Command, Box<Registration>),
    /// Looks for pages that no key owns, or deletes some.
    Sweep(Sweep),
    /// Runs a command unless this time has come, in milliseconds since the Unix epoch.
    RunBefore(Command, u64),
    /// A step of a transaction across partitions.
    Step(Box<Step>),
}

/// What a leader needs to wake a blocked client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Registration {
    /// Where the coordinator expects the wake-up.
    pub(crate) call: CallId,
    /// When the client began to wait.
    pub(crate) since: Arrival,
    /// How long the registration is of use, in milliseconds.
    pub(crate) lease_ms: u32,
    pub(crate) tokens: Vec<Token>,
    /// The type that the client waits for. Every write wakes one that reads a stream.
    pub(crate) kind: Kind,
    /// Whether an earlier attempt has found nothing.
    pub(crate) has_waited: bool,
    /// Whether the client is served in the order of `since` when several clients are woken.
    pub(crate) is_ordered: bool,
    /// Set if the commands that do not block must wait for the client too, once it is woken.
    pub(crate) takes: Option<Takes>,
    /// A hash of the name of the client's consumer group. The leader takes the name from the
    /// command.
    #[serde(skip)]
    pub(crate) group: Option<u64>,
}

/// What became of one attempt at a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Done {
    /// The final result, which holds for every attempt.
    Reply(Box<Reply>),
    /// This attempt was not applied.
    Refused(Fault),
    /// This attempt was not applied, and another node should be asked: this one, if known.
    Elsewhere(Option<NodeId>),
    /// This attempt was proposed, and may yet be decided.
    Unknown,
    /// The request is a large script, and its answer follows later.
    Prolonged,
    /// This attempt was not applied, because the receiver lacks one of its scripts (`scripts.rs`).
    NeedsSource,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Append {
    pub(crate) ballot: Ballot,
    /// Counts the leader's broadcasts. An answer confirms the ballot as of this broadcast.
    pub(crate) serial: u64,
    /// The newest entry.
    pub(crate) head: Head,
    pub(crate) phase: Phase,
    /// The entry with its writes, if the receiver is to accept it.
    pub(crate) entry: Option<Arc<LogEntry>>,
    /// Whether to accept on a full disk, because no quorum has room.
    pub(crate) must_accept: bool,
    /// The tickets that the leader had seen before this ballot began, from replicas that lost their
    /// acceptor records. Those replicas may vote again.
    pub(crate) readmitted: Vec<u64>,
    /// Whether a majority of the new replica set of a ring change holds the log.
    pub(crate) is_handed_over: bool,
    /// A majority read, with the serial at which it began.
    pub(crate) read: Option<(u64, ReadSet)>,
    /// Set in heartbeats.
    pub(crate) lags: Option<Vec<Lag>>,
}

/// How far the leader is with its newest entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Phase {
    /// The entry is the first of its ballot, and not decided yet.
    Establishing,
    /// The entry follows the first of its ballot, and is not decided yet.
    Proposed,
    Decided,
}

/// What a replica needs in order to store new values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Resource {
    /// Space for the log.
    Disk,
    /// Memory for keys.
    Memory,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FollowerProgress {
    pub(crate) ballot: Ballot,
    pub(crate) serial: u64,
    pub(crate) status: VoterStatus,
    /// The index of the newest entry accepted in this ballot.
    pub(crate) accepted: Option<u64>,
    /// Every dot of the log up to this number is applied and durable.
    pub(crate) applied: u64,
    pub(crate) full: Option<Resource>,
    /// Set if the replica lacks decided writes, so that the leader sends them.
    pub(crate) clock: Option<Box<PartitionClock>>,
    /// The answer to a read: one object for each key, without the values that the leader holds.
    pub(crate) objects: Option<Box<(u64, Vec<Object>)>>,
}

/// Whether a replica's answers count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum VoterStatus {
    Voter,
    /// The replica lost its acceptor record and cannot vote. A leader that has seen the random
    /// `ticket` readmits the replica by starting a new ballot and sending `ticket` back.
    Lost {
        ticket: u64,
    },
    /// The replica is starting or being rebuilt.
    #[default]
    NotReady,
}

impl Registration {
    /// The wait as a leader knows it. Only the coordinator times it.
    pub(crate) fn wait(&self) -> Wait {
        Wait { timeout_ms: 0, began: self.has_waited.then_some((0, self.since)) }
    }
}

impl Ballot {
    /// The id of the round that broadcast number `serial` shows.
    pub(crate) fn round_id(self, serial: u64) -> RoundId {
        let process = Actor::new(self.node.tag(), self.incarnation);
        RoundId::new([self.epoch, self.round, process.0], serial)
    }
}

impl Envelope {
    #[inline(always)]
    pub(crate) fn boxed(partition: PartitionId, body: Body) -> Box<Self> {
        Box::new(Self { partition, body })
    }

    /// The shard that this message is for.
    pub(crate) fn route(&self) -> Route {
        if let Body::Done { call, .. } = &self.body {
            Route::Shard(call.shard())
        } else {
            Route::Partition(self.partition)
        }
    }

    /// The kind of message, for traces.
    pub fn name(&self) -> &'static str {
        match self.body {
            Body::Submit { .. } | Body::Resubmit { .. } => "log request",
            Body::Done { .. } => "log reply",
            Body::Poll { .. } => "pre-vote",
            Body::Support => "support",
            Body::Prepare { .. } => "log prepare",
            Body::Promise { .. } => "log promise",
            Body::Append(_) => "log append",
            Body::Progress(_) | Body::ProgressWithHeadroom(..) => "log progress",
            Body::Outbid { .. } => "outbid",
            Body::CatchUp { .. } => "log catch-up",
            Body::HandOff { .. } => "log handoff",
            Body::AskRingEpoch => "log epoch request",
            Body::RingEpoch(_) => "log epoch",
            Body::Offer(..) => "log offer",
            Body::Verdict { .. } => "log verdict",
            Body::Decided(_) => "log decision",
            Body::Wake => "log wake-up",
            Body::Survivor(_) => "log survivor",
            Body::Busy(_) => "log busy",
            Body::Abridged(_) => "log abridged entry",
            Body::NeedsValues => "log value request",
            Body::Guarded(..) => "log guarded round",
            Body::GuardEnded(_) => "log guard end",
            Body::Owner(_) => "lock owner",
        }
    }
}

impl Append {
    /// The last dot that is known to be decided.
    pub(crate) fn decided(&self) -> Dot {
        if self.phase == Phase::Decided { self.head.last } else { self.head.before }
    }
}

impl LogEntry {
    /// Whether the entry writes any key.
    pub(crate) fn has_events(&self) -> bool {
        self.items.iter().any(|item| !item.dots.is_empty())
    }

    /// A replica writes an entry twice: as its vote, and when it applies it.
    pub(crate) const WRITES: usize = 2;

    /// Whether a replica can store the entry within `headroom` bytes.
    pub(crate) fn fits(&self, headroom: usize) -> bool {
        Self::WRITES * self.bytes() <= headroom
    }

    /// A copy of this decided entry without its writes. The copy counts them as writes of earlier
    /// entries, so a leader that recovers the copy, and every replica that accepts it, must have
    /// applied them.
    #[inline(always)]
    pub(crate) fn without_values(&self) -> Self {
        Self { head: Head { before: self.head.last, ..self.head }, items: Vec::new(), adds: false }
    }

    /// Bytes of the entry's keys and values.
    pub(crate) fn bytes(&self) -> usize {
        self.items.iter().map(|item| item.key.bytes.len() + payload_bytes(&item.object)).sum()
    }
}

impl Job {
    /// Whether a reply to it has messages that only the leader who runs it may publish. The
    /// coordinator publishes those of a request that may run twice.
    #[inline]
    pub(crate) fn has_messages(&self, reply: &Reply) -> bool {
        let is_ordered = || match self.task.command() {
            Some(Command::Transaction(own)) => own.orders_messages && self.id.is_some(),
            _ => self.task.step().is_some(),
        };
        matches!(reply, Reply::Evaluated { result, .. }
            if result.published.len() > usize::from(self.is_traced()) && is_ordered())
    }

    #[inline]
    pub(crate) fn take_messages(&self, reply: &mut Reply) -> Option<Vec<(Bytes, Bytes)>> {
        if self.has_messages(reply)
            && let Reply::Evaluated { result, .. } = reply
        {
            return Some(trace::take_messages(&mut result.published, self.is_traced()));
        }
        None
    }

    fn is_traced(&self) -> bool {
        matches!(self.task.command(), Some(Command::Transaction(own)) if own.is_traced)
    }

    /// A job that does not come from a client.
    pub(crate) fn internal(task: Task, copies: u8) -> Box<Self> {
        let copies = Copies::Any(copies);
        Box::new(Self {
            task,
            id: None,
            is_retry: false,
            previous: false,
            has_session: false,
            names_origins: false,
            copies,
        })
    }

    /// Whether the job's id was made by a node, and so is not sent again after the request's
    /// deadline.
    pub(crate) fn has_node_id(&self) -> bool {
        self.id.is_some_and(|id| !id.is_given())
    }
}

impl Task {
    /// Notes the consumer group of a blocking command in its registration.
    pub(crate) fn find_group(&mut self) {
        if let Self::RunOrRegister(Command::Transaction(transaction), registration) = self
            && let Some(statement) = transaction.statements.first()
        {
            let arguments = Arguments::of(statement, transaction.bucket);
            let is_grouped = arguments.is(0, "xreadgroup") && arguments.is(1, "group");
            registration.group = is_grouped.then(|| {
                let mut name = Fingerprint::default();
                name.add(arguments.at(2));
                name.finish()
            });
        }
    }

    pub(crate) fn has_script(&self) -> bool {
        matches!(self.command(), Some(Command::Transaction(transaction)) if transaction.has_script)
    }

    /// Whether the task is a step of a copy or of the collector, which may read many pages from
    /// disk.
    pub(crate) fn is_bulk(&self) -> bool {
        matches!(self, Self::Sweep(_) | Self::Run(Command::GetPart(_)))
            || matches!(self, Self::Run(Command::Transaction(transaction))
                if transaction.relocation.is_some())
    }

    pub(crate) fn command(&self) -> Option<&Command> {
        if let Self::Run(command) | Self::RunOrRegister(command, _) | Self::RunBefore(command, _) =
            self
        {
            Some(command)
        } else {
            None
        }
    }

    pub(crate) fn step(&self) -> Option<&Step> {
        if let Self::Step(step) = self { Some(step) } else { None }
    }

    /// The keys that are read before the task is evaluated.
    #[inline]
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        let others = if let Self::Sweep(sweep) = self {
            &sweep.keys[..]
        } else if let Self::Step(step) = self {
            &step.keys[..]
        } else {
            &[]
        };
        self.command().map_or_else(|| others.into(), Command::key_iter)
    }

    pub(crate) fn is_write(&self) -> bool {
        self.command().is_some_and(Command::is_write) || self.step().is_some_and(Step::is_write)
    }
}

/// What a reply says of each key that was read, in order.
pub(crate) fn reads(reply: &mut Reply) -> Vec<&mut Read> {
    if let Reply::Page(page) = reply {
        page.items.iter_mut().filter_map(|(_, read)| read.as_mut()).collect()
    } else {
        reply.read_mut().into_iter().collect()
    }
}

/// Bytes of the values of an object.
pub(crate) fn payload_bytes(object: &Object) -> usize {
    object.entries.iter().map(|entry| entry.payload.len()).sum()
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Basis {
    /// The first broadcast that carries this basis.
    pub(crate) serial: u64,
    pub(crate) keys: Vec<KeyBasis>,
}

/// What the leader held of one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyBasis {
    #[serde(with = "HashedKey")]
    pub(crate) key: Key,
    pub(crate) dots: Dots,
    pub(crate) ctx: VersionVector,
    /// Whether the entry has the key, and so brings a replica that is behind up to date.
    pub(crate) is_written: bool,
}

impl KeyBasis {
    pub(crate) fn new(key: &Key, object: &Object) -> Self {
        let mut dots = Dots::new();
        object.dots().for_each(|dot| dots.push(dot));
        Self { key: key.clone(), dots, ctx: object.ctx.clone(), is_written: false }
    }
}

/// One request of the collector.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sweep {
    /// The position in the page directory at which the sweep starts.
    pub(crate) from: Bytes,
    /// The keys to check. Without any, the leader looks up the owners starting at `from`.
    pub(crate) keys: Vec<Key>,
}

/// What a survivor has of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Survivor {
    pub(crate) events: PartitionClock,
    /// The last position at which its trees were whole, and whether they still are.
    pub(crate) whole: (Dot, bool),
    pub(crate) has_pages: bool,
    /// Whether the survivor is full, and so cannot catch up.
    pub(crate) is_full: bool,
}
