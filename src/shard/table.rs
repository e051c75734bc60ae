//! What a shard needs of its storage. Implemented by the store; the consumer owns the interface.

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::api::{Cause, RequestId};
use crate::causality::{Dot, Dots, Object, PartitionClock};
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::seq::Seq;

/// Storage of one shard: reads what was put at once, and says later when it is durable.
pub trait Table {
    /// The object of a key as it was last put (stripped), and the put that the answer rests on.
    ///
    /// `Cold` asks the disk for the record; when it is in memory (or known to be damaged) the
    /// shell passes `Fetched` with the token of the key, and the same call right then is not
    /// `Cold`.
    fn get(&mut self, key: &Key) -> (Lookup, Seq);

    /// How the newest record of a key came, of which `get` has just found the object.
    fn cause(&mut self, key: &Key) -> Cause;

    /// The event of the value of a key, where that is known without its record: `get` would find an
    /// object that is [plain](Object::plain). `None` says nothing.
    fn plain_event(&mut self, key: &Key) -> Option<Dot>;

    /// Stores the records, all or none of them through any crash. Readable at once.
    fn put(&mut self, batch: Batch) -> Seq;

    /// Stores all that the clock of a partition knows, beyond the events of its records.
    fn adopt(&mut self, partition: PartitionId, clock: &PartitionClock) -> Seq;

    /// Appends to `out` at most `max` entries with tokens in `from..=to`, in token order, and
    /// never ends between two entries of one token. From memory; keys without siblings included.
    fn page(&mut self, from: Token, to: Token, max: usize, out: &mut Vec<IndexEntry>);

    /// The key and object of an entry of `page`; `Cold` as in `get`. Of a key that is `Cold` or
    /// `Unknown` only the token is known. `None` = it was replaced since, and the caller pages
    /// again from its token.
    fn read(&mut self, entry: &IndexEntry) -> (Option<(Key, Lookup)>, Seq);

    /// Tokens whose records were found damaged since the last call, or at the start.
    fn take_damaged(&mut self) -> Vec<Token>;

    /// Number of keys with at least one sibling.
    fn count(&self, partition: PartitionId, bucket: BucketId) -> u64;

    /// Bytes put and not yet durable.
    fn undurable_bytes(&self) -> usize;

    /// Whether there is room only for deletes now: the disk is full but for its reserve.
    fn is_full(&self) -> bool;

    /// Whether there is room only for deletes now: the memory budget is used up.
    fn is_out_of_memory(&self) -> bool {
        false
    }
}

/// What a table knows of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// Its object, stripped.
    Found(Object),
    /// It holds nothing.
    Absent,
    /// Its record is damaged: what it said is not known.
    Unknown,
    /// It must be read from the disk first, which has been asked.
    Cold,
}

/// The records of one put: nearly always one, which stays where it was made until it is durable.
pub type Records = SmallVec<[Box<Record>; 1]>;

/// Records that stand in the log as one.
#[derive(Clone, Debug)]
pub struct Batch {
    /// At least one; no key twice.
    pub records: Records,
    /// Set where the batch spans shards: the log waits until every part is there, and commits
    /// them together.
    pub group: Option<Group>,
}

/// A batch of several shards of one node.
///
/// Two groups may stand in opposite orders at two shards, for nothing orders their `Apply`s. So a
/// log that waited for the first group before it looked at the next would wait for ever: it commits
/// at once the largest set of puts that is closed, which is to say that with every put it has all
/// earlier ones of that shard, and with every part all parts of its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Group {
    /// The same in every part, and in no other batch of this process.
    pub id: u64,
    /// Number of parts, one per shard that takes part.
    pub parts: u16,
}

/// One change of one key. Clocks are a fold over these.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Which key.
    pub key: Key,
    /// The partition in which its dots were minted.
    pub partition: PartitionId,
    /// The whole object, stripped; void = the key need not be stored any more.
    pub object: Object,
    /// Every dot that the clock of the partition gains.
    pub dots: Dots,
    /// Siblings that this change took away.
    pub removed: Dots,
    /// The request that it carries out, where the client gave that an id.
    pub stamp: Option<Stamp>,
    /// How it came here, for people.
    pub cause: Cause,
}

impl Record {
    /// What a key holds, put again though no event has changed it.
    pub(super) fn without_event(key: Key, partition: PartitionId, object: Object) -> Self {
        let (dots, removed) = (Dots::new(), Dots::new());
        Self { key, partition, object, dots, removed, stamp: None, cause: Cause::Unsaid }
    }
}

/// What became of a request that its client gave an id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "StampParts", into = "StampParts")]
pub struct Stamp {
    /// Its id.
    pub id: RequestId,
    /// When its leader wrote it, in milliseconds since the Unix epoch: tells old from new in a log.
    pub at_ms: u64,
    /// The event that it became.
    pub dot: Dot,
    /// What tells it from another request under the same id.
    pub print: u64,
    /// Whether there was a live value before.
    pub existed: bool,
    /// Whether it is a part of a logged batch: who finishes that may come with it much later.
    pub owed: bool,
}

impl Stamp {
    /// What is true of it, as bits of a byte.
    pub fn flags(&self) -> u8 {
        u8::from(self.existed) | u8::from(self.owed) << 1
    }

    /// The same, read again: whether there was a value, and whether it is owed.
    pub fn of_flags(flags: u8) -> Option<(bool, bool)> {
        (flags < 4).then_some((flags & 1 != 0, flags & 2 != 0))
    }
}

/// A stamp in hints and sidecars. Its flags share a byte, so what was stored when there was only
/// one of them is still read.
type StampParts = (RequestId, u64, Dot, u64, u8);

impl From<Stamp> for StampParts {
    fn from(stamp: Stamp) -> Self {
        (stamp.id, stamp.at_ms, stamp.dot, stamp.print, stamp.flags())
    }
}

impl TryFrom<StampParts> for Stamp {
    type Error = &'static str;

    fn try_from((id, at_ms, dot, print, flags): StampParts) -> Result<Self, Self::Error> {
        let (existed, owed) = Self::of_flags(flags).ok_or("a stamp has unknown flags")?;
        Ok(Self { id, at_ms, dot, print, existed, owed })
    }
}

/// A place of the index; opaque but for its token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexEntry {
    /// The token of the key.
    pub token: Token,
    /// Where the store finds it.
    pub place: u64,
}
