//! The operations of the transaction clients: their commands, and what their replies mean.

use std::collections::BTreeSet;

use peerage_core::api::RequestId;
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

use super::oracle::{ATOMIC, Collection, Facts, Fate, Member, NOTHING_LOST, Snapshot};
use super::queue::{self, NO_JOB_LOST};
use crate::clients::dated_id;
use crate::clients::resp::replies::Reply;

const COLLECTIONS: [Collection; 4] =
    [Collection::Group(0), Collection::Group(1), Collection::Hash, Collection::Set];
/// The counter that is raised with WATCH.
const COUNTER: &str = "log:watched";
/// Adds a member to a group, and reports as the MULTI block does. Its three keys come first among
/// its arguments, whether they are declared or not.
const ADD: &str = "local w = KEYS for _, word in ipairs(ARGV) do w[#w + 1] = word end \
                   return {redis.call('hset', w[1], w[4], 'v'), redis.call('sadd', w[2], w[4]), \
                   redis.call('incr', w[3])}";
/// Writes, and is then aborted for a command that scripts may not use.
const ABORT: &str =
    "redis.call('hset', KEYS[1] or ARGV[1], ARGV[#ARGV], 'v') redis.pcall('flushall')";
/// Attempts of a write that has a request id.
const ATTEMPTS: u8 = 3;
/// The kinds of write at the end: with WATCH, across partitions, by a script and by MULTI.
pub(super) const LAST_WRITES: usize = 4;
/// Batches that one of the last reads covers.
const BATCHES_PER_READ: usize = 20;

#[derive(Clone, Debug)]
pub(super) enum Operation {
    Change(Change),
    Read(Collection),
    /// The three steps of an increment: WATCH, GET, and a transaction that writes this value.
    Watch,
    ReadCounter,
    Commit(u64),
    /// The two steps of a transaction across partitions: it deletes the key that the first writes.
    Prepare(u64),
    Batch(u64),
    Produce(u64),
    Consume,
    /// Makes or discards pages of a list that only the oracle of pages looks at.
    Scratch(u64),
    LastQueue,
    LastCount,
    LastBatches(Vec<u64>),
}

/// Adds or removes one member.
#[derive(Clone, Copy, Debug)]
pub(super) struct Change {
    collection: Collection,
    number: u64,
    method: Method,
    id: Option<RequestId>,
    attempt: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Method {
    Add,
    AddByScript,
    AbortedScript,
    Remove,
}

/// What a client does after the replies.
#[derive(Debug)]
pub(super) enum Next {
    Done,
    /// It gives up, and closes its connection, which may still watch a key.
    Failed,
    /// It goes on, on the same connection.
    Continue(Operation),
    Retry(Operation),
}

impl Operation {
    /// A random operation. A write is noted as unknown until its replies say more.
    pub(super) fn draw(random: &mut Xoshiro256PlusPlus, facts: &mut Facts, now_us: u64) -> Self {
        let collection = COLLECTIONS[random.random_range(0..COLLECTIONS.len())];
        let is_group = matches!(collection, Collection::Group(_));
        let fresh = facts.next_number();
        let is_removable = |member: &Member| {
            member.collection == collection
                && matches!(member.added, Fate::Applied(_))
                && member.removed.is_none()
        };
        let old = facts.members.iter_mut().filter(|(_, member)| is_removable(member)).nth(2);
        let (method, number) = match (random.random_range(0..28), old) {
            (0..4, _) => return Self::Read(collection),
            (4..7, _) => return Self::Watch,
            (7..10, _) => return Self::Prepare(fresh),
            (20..22, _) => {
                facts.queue.jobs.insert(fresh, Fate::Unknown);
                return Self::Produce(fresh);
            }
            (25.., _) => return Self::Scratch(random.random_range(0..1_000)),
            (22..25, _) => {
                facts.queue.unanswered += 1;
                return Self::Consume;
            }
            (10..13, Some((number, member))) => {
                member.removed = Some((now_us, Fate::Unknown));
                (Method::Remove, *number)
            }
            (13, _) if is_group => (Method::AbortedScript, fresh),
            (14..16, _) if is_group => (Method::AddByScript, fresh),
            _ => (Method::Add, fresh),
        };
        let added = if method == Method::AbortedScript { Fate::Refused } else { Fate::Unknown };
        facts.members.entry(number).or_insert(Member { collection, added, removed: None });
        let id = random.random::<bool>().then(|| dated_id(now_us, 0x7a, fresh));
        Self::Change(Change { collection, number, method, id, attempt: 1 })
    }

    /// A write of one of [`LAST_WRITES`] kinds that a healed cluster must commit.
    pub(super) fn last_write(kind: usize, facts: &mut Facts) -> Self {
        let (collection, number) = (Collection::Group(0), facts.next_number());
        let method = match kind {
            0 => return Self::Watch,
            1 => return Self::Prepare(number),
            2 => Method::AddByScript,
            _ => Method::Add,
        };
        facts.members.insert(number, Member { collection, added: Fate::Unknown, removed: None });
        Self::Change(Change { collection, number, method, id: None, attempt: 1 })
    }

    /// The reads that end a run.
    pub(super) fn last_reads(facts: &Facts) -> Vec<Self> {
        let batches: Vec<u64> = facts.batches.keys().copied().collect();
        let batches = batches.chunks(BATCHES_PER_READ).map(|it| Self::LastBatches(it.to_vec()));
        batches
            .chain(COLLECTIONS.map(Self::Read))
            .chain([Self::LastCount, Self::LastQueue])
            .collect()
    }

    /// Its commands, as inline RESP.
    pub(super) fn lines(&self) -> Vec<String> {
        match self {
            Self::Change(change) => change.lines(),
            Self::Read(collection) => {
                let [hash, set, count] = keys(*collection);
                let reads =
                    [format!("HKEYS {hash}"), format!("SMEMBERS {set}"), format!("GET {count}")];
                within(*collection, reads)
            }
            Self::Produce(job) => block(queue::produce(*job)),
            Self::Consume => vec![queue::consume()],
            Self::LastQueue => block(queue::read_all()),
            Self::Scratch(choice) => vec![scratch(*choice)],
            Self::Watch => vec![format!("WATCH {COUNTER}")],
            Self::ReadCounter | Self::LastCount => vec![format!("GET {COUNTER}")],
            Self::Commit(value) => {
                block([format!("SET {COUNTER} {value}"), "PUBLISH counter up".into()])
            }
            Self::Prepare(number) => vec![format!("SETNX {} v", batch_keys(*number)[2])],
            Self::Batch(number) => {
                let [first, second, old] = batch_keys(*number);
                block([format!("MSET {first} v {second} v"), format!("DEL {old}")])
            }
            Self::LastBatches(numbers) => {
                let keys: Vec<String> = numbers.iter().flat_map(|&it| batch_keys(it)).collect();
                vec![format!("MGET {}", keys.join(" "))]
            }
        }
    }

    /// No node could be reached to send it to.
    pub(super) fn on_unsent(&self, facts: &mut Facts) {
        if let Self::Change(change) = self {
            change.note(Fate::Refused, facts);
        }
    }

    /// Takes the replies, or none if the connection was lost. `time_us` is when it was sent and
    /// when it ended.
    pub(super) fn on_replies(
        self,
        replies: &[Reply],
        time_us: (u64, u64),
        facts: &mut Facts,
    ) -> Next {
        let (fate, result) = match replies.last() {
            None => (Fate::Unknown, None),
            Some(Reply::Error(line)) if line.starts_with("UNKNOWN") => (Fate::Unknown, None),
            Some(Reply::Error(line)) => {
                let defects = ["CROSSSLOT", "WRONGTYPE", "EXECABORT"];
                let is_defect = defects.iter().any(|it| line.starts_with(it))
                    && !matches!(self, Self::Scratch(_));
                facts.expect(!is_defect, ATOMIC, || format!("{self:?} got {line}"));
                (Fate::Refused, None)
            }
            Some(result) => (Fate::Applied(time_us.1), Some(result)),
        };
        match (self, result) {
            (Self::Change(change), _) => return change.on_result(fate, result, facts),
            (Self::Batch(number), _) => {
                facts.batches.insert(number, fate);
                let passed =
                    result.is_none_or(|it| it.items().get(1).and_then(Reply::number) == Some(1));
                facts.expect(passed, ATOMIC, || format!("batch {number} got {result:?}"));
            }
            (Self::Produce(job), _) => drop(facts.queue.jobs.insert(job, fate)),
            (Self::Consume, _) => {
                facts.queue.unanswered -= usize::from(fate != Fate::Unknown);
                facts
                    .queue
                    .received
                    .extend(result.filter(|it| **it != Reply::Null).and_then(Reply::number));
            }
            (_, None) => return Next::Failed,
            (Self::LastQueue, Some(result)) => {
                let text = facts.queue.contradiction(result.items());
                facts.expect(text.is_none(), NO_JOB_LOST, || text.unwrap_or_default());
            }
            (Self::Read(collection), Some(result)) => on_read(collection, result, time_us, facts),
            (Self::Watch, _) => return Next::Continue(Self::ReadCounter),
            (Self::ReadCounter, Some(value)) => {
                return Next::Continue(Self::Commit(value.number().unwrap_or(0) + 1));
            }
            (Self::Scratch(_), _) | (Self::Commit(_), Some(Reply::Null)) => {}
            (Self::Commit(value), _) => facts.on_increment(value),
            (Self::Prepare(number), _) => {
                facts.batches.insert(number, Fate::Unknown);
                return Next::Continue(Self::Batch(number));
            }
            (Self::LastCount, Some(value)) => facts.on_last_count(value.number().unwrap_or(0)),
            (Self::LastBatches(numbers), Some(values)) => {
                for (number, [first, second, old]) in
                    numbers.into_iter().zip(values.items().as_chunks().0)
                {
                    let applied =
                        [*first != Reply::Null, *second != Reply::Null, *old == Reply::Null];
                    facts.on_last_batch(number, applied);
                }
            }
        }
        Next::Done
    }
}

impl Change {
    fn lines(&self) -> Vec<String> {
        let ([hash, set, count], number) = (keys(self.collection), self.number);
        let declared = (number % 4).max(self.id.is_some().into());
        let script =
            |source| vec![format!("EVAL \"{source}\" {declared} {hash} {set} {count} {number}")];
        let commands = match self.method {
            Method::AddByScript => script(ADD),
            Method::AbortedScript => script(ABORT),
            Method::Add => within(
                self.collection,
                [
                    format!("HSET {hash} {number} v"),
                    format!("SADD {set} {number}"),
                    format!("INCR {count}"),
                ],
            ),
            Method::Remove => within(
                self.collection,
                [
                    format!("HDEL {hash} {number}"),
                    format!("SREM {set} {number}"),
                    format!("DECR {count}"),
                ],
            ),
        };
        self.id.map(|id| format!("KV.ID {id}")).into_iter().chain(commands).collect()
    }

    fn on_result(self, fate: Fate, result: Option<&Reply>, facts: &mut Facts) -> Next {
        if let Some(result) = result {
            // The member was absent before it was added, and present before it was removed.
            let counts = result.items().get(..2).unwrap_or(std::slice::from_ref(result));
            let passed = counts.iter().all(|count| count.number() == Some(1));
            facts.expect(passed, NOTHING_LOST, || format!("{self:?} got {result:?}"));
        }
        self.note(fate, facts);
        // Some writes are repeated although they succeeded, as if the reply had been lost.
        let repeats = fate == Fate::Unknown || self.attempt == 1 && self.number.is_multiple_of(5);
        if self.id.is_some() && repeats && self.attempt < ATTEMPTS {
            if fate == Fate::Refused {
                self.set(Fate::Unknown, facts);
            }
            return Next::Retry(Operation::Change(Self { attempt: self.attempt + 1, ..self }));
        }
        Next::Done
    }

    /// Notes the fate of one attempt. The refusal of a retry says nothing about earlier ones.
    fn note(&self, fate: Fate, facts: &mut Facts) {
        if self.attempt == 1 || matches!(fate, Fate::Applied(_)) {
            self.set(fate, facts);
        }
    }

    fn set(&self, fate: Fate, facts: &mut Facts) {
        let member = facts.members.get_mut(&self.number).expect("it was noted when it was drawn");
        let known = match (self.method, &mut member.removed) {
            (Method::AbortedScript, _) => return,
            (Method::Remove, Some((_, removed))) => removed,
            _ => &mut member.added,
        };
        if !matches!(known, Fate::Applied(_)) {
            *known = fate;
        }
    }
}

fn on_read(collection: Collection, result: &Reply, time_us: (u64, u64), facts: &mut Facts) {
    let numbers = |reply: &Reply| -> BTreeSet<u64> {
        reply.items().iter().map(|it| it.number().unwrap_or(0)).collect()
    };
    let members =
        if let (Collection::Group(_), [fields, members, count]) = (collection, result.items()) {
            let (fields, members) = (numbers(fields), numbers(members));
            let agree = fields == members && count.number() == Some(members.len() as u64);
            let text = || format!("{collection:?} has {fields:?}, {members:?} and {count:?}");
            facts.expect(agree, ATOMIC, text);
            members
        } else {
            numbers(result)
        };
    facts.snapshots.push(Snapshot { collection, time_us, members });
}

/// The hash, the set and the counter of a collection.
pub(super) fn keys(collection: Collection) -> [String; 3] {
    ["hash", "set", "count"].map(|kind| match collection {
        Collection::Group(group) => format!("log:{{group{group}}}{kind}"),
        Collection::Hash | Collection::Set => format!("log:{kind}"),
    })
}

/// Of the commands for a hash, a set and a counter, those that apply to a collection.
fn within(collection: Collection, [hash, set, count]: [String; 3]) -> Vec<String> {
    match collection {
        Collection::Group(_) => block([hash, set, count]),
        Collection::Hash => vec![hash],
        Collection::Set => vec![set],
    }
}

fn block(commands: impl IntoIterator<Item = String>) -> Vec<String> {
    [String::from("MULTI")].into_iter().chain(commands).chain([String::from("EXEC")]).collect()
}

/// One of the ways in which pages come and go.
fn scratch(choice: u64) -> String {
    let [key, other] =
        [0, 1].map(|offset| format!("log:{{scratch}}{}", (choice / 10 + offset) % 3));
    match choice % 10 {
        0 | 1 => format!("RENAME {key} {other}"),
        2 => format!("LTRIM {key} 1 2"),
        3 => format!("SET {key} plain PX 300"),
        4 => format!("PEXPIRE {key} 300"),
        5 => format!("DEL {key}"),
        6 => format!("COPY {key} {other} REPLACE"),
        _ => format!("RPUSH {key}{}", " element".repeat(12)),
    }
}

/// The two keys that a batch writes, and the one that it deletes.
fn batch_keys(number: u64) -> [String; 3] {
    ["first", "second", "old"].map(|name| format!("log:{name}{number}"))
}
