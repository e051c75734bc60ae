//! The storage interface that a shard needs. The store implements it.

use smallvec::SmallVec;

use super::StoredVote;
use crate::api::Cause;
use crate::causality::{Dot, Dots, Object, PartitionClock};
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::shard::protocol::{Seq, Stamp};

/// The storage of one shard. A put is readable at once and reported durable later.
pub trait Table {
    /// The latest stored (stripped) object of a key, and the put that the result depends on.
    ///
    /// `Cold` starts a disk read. When the record is in memory, or known to be corrupt, the shell
    /// passes `Fetched` with the key's token, and the same call in that step is not `Cold`.
    fn get(&mut self, key: &Key) -> (Lookup, Seq);

    /// The origin of a key's newest record. Call it right after `get` has found the object.
    fn cause(&mut self, key: &Key) -> Cause;

    /// The dot of a key's value, if the index knows without reading the record that `get` would
    /// find a [plain](Object::plain) object, apart from a context that the partition's clock
    /// covers. `None` implies nothing.
    fn plain_event(&mut self, key: &Key) -> Option<Dot>;

    /// Tells the index what `plain_event` may return for a key that was read in this step.
    fn learn_plain_event(&mut self, _key: &Key, _dot: Dot) {}

    /// Like `plain_event`, but the value may also be a collection that has no pages.
    fn sole_event(&mut self, key: &Key) -> Option<Dot> {
        self.plain_event(key)
    }

    /// Like `sole_event` for an entry from `page`, with its key's fingerprint. `None` if the
    /// key may belong to one of the `excluded` buckets.
    fn sole_version(&self, _entry: &IndexEntry, _excluded: &[BucketId]) -> Option<(u64, Dot)> {
        None
    }

    /// Stores the records atomically, even across a crash. They are readable at once.
    fn put(&mut self, batch: Batch) -> Seq;

    /// Stores an acceptor's state, atomically with `records`, which may be none. The votes of one
    /// turn may share a record on disk.
    fn put_vote(&mut self, vote: StoredVote<'_>, records: Records) -> Seq {
        self.put(vote.batch(records))
    }

    /// Lets the put that was just made wait for a later one, unless some output depends on it.
    fn allow_delay(&mut self) {}

    /// Makes the put that was just made wait for an fsync at every durability level.
    fn require_sync(&mut self) {}

    /// Persists a partition's whole clock, including events that none of its records carry.
    fn adopt(&mut self, partition: PartitionId, clock: &PartitionClock) -> Seq;

    /// Appends to `out` about `max` entries with tokens in `from..=to`, in token order, never
    /// splitting the entries of one token. Served from memory; includes tombstones.
    fn page(&mut self, from: Token, to: Token, max: usize, out: &mut Vec<IndexEntry>);

    /// The key and object of an entry from `page`; `Cold` as in `get`. For `Cold` and `Unknown`,
    /// only the key's token is known. `None` means that the record has since been replaced, and the
    /// caller must page again from its token.
    fn read(&mut self, entry: &IndexEntry) -> (Option<(Key, Lookup)>, Seq);

    /// Starts to read the cold records of the first entries as one batch, which bypasses the cache.
    /// With `values`, that includes the values that are stored apart from their keys.
    ///
    /// Returns how many entries the batch covers: at least those of one token. If any is cold, it
    /// also returns a token that the shell will pass with `Fetched`. In that turn `get` and `read`
    /// find the records, except those that have moved or failed verification.
    fn load(&mut self, entries: &[IndexEntry], _values: bool) -> (usize, Option<Token>) {
        (entries.len(), None)
    }

    /// Applies `test` to the bucket and name of an entry from `page`, if that is cheaper than
    /// `read`.
    fn test_name(
        &mut self,
        _entry: &IndexEntry,
        _test: &dyn Fn(BucketId, &[u8]) -> bool,
    ) -> Option<bool> {
        None
    }

    /// Whether the index knows that an entry from `page` is the current record of a key outside
    /// `bucket`. `false` implies nothing.
    fn is_outside(&self, _entry: &IndexEntry, _bucket: BucketId) -> bool {
        false
    }

    /// Like `get`, but a value that is stored apart from its key is not read. Its entry is then
    /// shortened (`Entry::shorten`), so the object must not be stored again.
    fn get_outline(&mut self, key: &Key) -> (Lookup, Seq) {
        self.get(key)
    }

    /// Like `read`, but skips large values as `get_outline` does.
    fn read_outline(&mut self, entry: &IndexEntry) -> (Option<(Key, Lookup)>, Seq) {
        self.read(entry)
    }

    /// Whether a range of tokens has a corrupt record that [`Table::count`] does not include.
    fn has_lost_records(&self, _tokens: (Token, Token)) -> bool {
        false
    }

    /// The corrupt records at a token that [`Table::count`] includes for a bucket.
    fn count_corrupt(&self, _token: Token, _bucket: BucketId) -> u64 {
        0
    }

    /// Tokens whose records were found corrupt since the last call, or at startup.
    fn take_damaged(&mut self) -> Vec<Token>;

    /// Number of keys with at least one sibling.
    fn count(&self, partition: PartitionId, bucket: BucketId) -> u64;

    /// Number of keys in the bucket and partition that have a TTL, for statistics only: after a
    /// restart it may include keys whose TTL was removed. 0 if the table does not count them.
    fn count_with_ttl(&self, _partition: PartitionId, _bucket: BucketId) -> u64 {
        0
    }

    /// Bytes put and not yet durable.
    fn undurable_bytes(&self) -> usize;

    /// Whether only deletes are allowed because the disk is full except for its reserve.
    fn is_full(&self) -> bool;

    /// The bytes that may still be put without using the space that deletes and compaction need.
    /// `None` = more than any request writes.
    fn headroom(&self) -> Option<usize> {
        None
    }

    /// Whether only deletes are allowed because the memory budget is used up.
    fn is_out_of_memory(&self) -> bool {
        false
    }

    /// What eviction should free.
    fn pressure(&self) -> Pressure {
        Pressure::default()
    }

    /// The bytes that the record of an entry from `page` and its values take on the disk.
    fn stored_bytes(&self, _entry: &IndexEntry) -> u64 {
        0
    }

    /// Counts a use of the keys with this token, which delays their eviction.
    fn touch(&mut self, _token: Token) {}

    /// Moves the hand of the eviction clock over a few of these tokens. Each key of `buckets` that
    /// the hand passes loses one use, and the hand stops at a key with no uses left. Rarely, that
    /// key belongs to another bucket.
    fn move_hand(&mut self, _tokens: (Token, Token), _buckets: &[BucketId]) -> HandMove {
        HandMove::default()
    }
}

/// What a table asks eviction to free.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pressure {
    /// The number of keys to evict to relieve the memory.
    pub(crate) keys: u64,
    /// The live bytes to evict to relieve the disk.
    pub(crate) bytes: u64,
    /// Whether writes will soon be refused.
    pub(crate) is_urgent: bool,
    /// Whether room is too short to keep expired keys until their purge.
    pub(crate) is_short: bool,
    /// Whether other shards of the node have such keys.
    pub(crate) has_expired_elsewhere: bool,
}

/// The result of [`Table::move_hand`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HandMove {
    /// The key at which the hand stopped, and the bytes of its record.
    pub(crate) cold: Option<(IndexEntry, u64)>,
    /// Where the hand continues; `None` at the end of the tokens.
    pub(crate) next: Option<Token>,
}

/// The result of looking up a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// The key's stripped object.
    Found(Object),
    /// The key is not stored.
    Absent,
    /// The record is corrupt, so its contents are unknown.
    Unknown,
    /// The record is not in memory; a disk read has been started.
    Cold,
}

/// The records of one put. There is nearly always one; boxing keeps it in place until it is
/// durable.
pub type Records = SmallVec<[Box<Record>; 1]>;

/// Records that are committed to the WAL atomically.
#[derive(Clone, Debug)]
pub struct Batch {
    /// At least one; no key twice.
    pub records: Records,
    /// Set where the batch spans shards: the WAL waits until every part is there, and commits them
    /// together.
    pub group: Option<Group>,
}

/// An atomic batch that spans several shards of one node.
///
/// Two shards may see two groups in opposite orders, because nothing orders their `Apply` messages.
/// A WAL that waited for the first group before considering the next would deadlock. Instead it
/// commits the largest closed set of puts at once: with every put, all earlier puts of that shard,
/// and with every part, all parts of its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Group {
    /// Identifies the batch within this process. All its parts have the same id.
    pub id: u64,
    /// Number of parts, one per shard that takes part.
    pub parts: u16,
}

/// One change of one key. Clocks are a fold over these.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The changed key.
    pub key: Key,
    /// The partition in which its dots were minted.
    pub partition: PartitionId,
    /// The whole object, stripped. If it is void, the key no longer needs to be stored.
    pub object: Object,
    /// Every dot that the clock of the partition gains.
    pub dots: Dots,
    /// The siblings that this change removed.
    pub removed: Dots,
    /// The write's idempotency record, if the client gave a request id.
    pub stamp: Option<Stamp>,
    /// How the change reached this replica, for EXPLAIN.
    pub cause: Cause,
}

impl Record {
    /// A record that rewrites a key's object without a new dot.
    pub(crate) fn without_event(key: Key, partition: PartitionId, object: Object) -> Self {
        let (dots, removed) = (Dots::new(), Dots::new());
        Self { key, partition, object, dots, removed, stamp: None, cause: Cause::Unsaid }
    }
}

/// An entry of the index; opaque except for its token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexEntry {
    /// The token of the key.
    pub token: Token,
    /// The record's location in the store.
    pub place: u64,
}

/// Whether there is a record at a token. This reads nothing from the disk.
pub(crate) fn is_in_index(table: &mut dyn Table, token: Token) -> bool {
    has_records(table, (token, token))
}

/// Whether a range of tokens has any record, of whatever bucket and however corrupt.
pub(crate) fn has_records(table: &mut dyn Table, (first, last): (Token, Token)) -> bool {
    let mut found = Vec::new();
    table.page(first, last, 1, &mut found);
    !found.is_empty()
}
