//! Coverage points (marks): "sometimes" assertions that record that the core reached a rare state.
//!
//! A passing simulation proves little if it never reached the states in which things break. So the
//! core has marks such as `sometimes!("a dead link was closed", condition)`, each at the line where
//! the event happens, and a set of seeds is adequate when it hits all of them.
//!
//! [`NAMES`] lists all marks, so they are known without running. The macro resolves a name to its
//! index at compile time, so an unlisted name does not compile, and a tidy test finds unused
//! entries.
//!
//! Marks run in production as well as in simulation. A hit sets one bit in a thread-local word that
//! only the simulator reads. That costs under a nanosecond, only on rare paths, and a switch to
//! disable it would cost as much. A condition must use only values that the code already has, and
//! no decision may depend on a mark.
//!
//! Source: the `sometimes` assertions of Antithesis, and the `TEST` macro of `FoundationDB`.

use std::cell::Cell;
use std::fmt;
use std::ops::{BitOr, BitOrAssign};

/// The name of every coverage point, grouped by area.
pub const NAMES: &[&str] = &[
    // Reads.
    "a read repaired a stale replica",
    "a strict read waited for its read repair",
    "a read was hedged because an answer was late",
    "a read repaired a replica that had lost the record",
    "a read failed because a record is corrupt",
    "a response arrived for a finished operation",
    "a value was over when it was shown",
    "a read in a session was satisfied by a later answer",
    "a read in a session waited until a replica had caught up",
    "a read was refused because every replica was behind its session",
    "a first collect took the local copy",
    "a double collect fell back to a transaction",
    "a read waited for an intent",
    "the acknowledgement of a write waited for an intent",
    // The change feed.
    "the journal of the change feed dropped an entry",
    "a poll of the change feed stopped within the journal",
    "a replica was behind a cursor of the change feed",
    "a change feed went on in another journal",
    "a waiting change feed was woken",
    "a change feed was reset",
    "a replica lacked writes that a change feed had to report",
    "a change feed went on without a poll",
    "a journal of the change feed had no reader left",
    // Writes.
    "a write left three siblings or more",
    "a write from another site was passed on",
    "a write bypassed a silent relay",
    "the token of a stale reader was merged",
    "a retry found the value of its earlier attempt",
    "a retry was answered from memory",
    "the log wrote the retry of a plain SET",
    "a retry found that its value was already replaced",
    "a slow leader was asked again with the retry flag",
    "a retry marker deleted a leftover attempt",
    "a retry marker was settled",
    "a request id was reused for another request",
    "a request was remembered through a restart",
    "a replica could not fence a request id",
    "a replica fenced a request id",
    "a write was found never to have been applied",
    "a write was refused because its id was fenced",
    "a write came before the epoch of its leader was durable",
    "a replica that could not lead a write forwarded it",
    "a forwarded write was retried by another leader",
    "a forwarded write got no answer in time",
    "a replica with a stalled disk declined to lead a write",
    "a batch became a transaction because its leader had refused it",
    "the leader of a write that returns the old value became unreachable",
    "a node with a suspect clock did not lead a write with a TTL",
    "the expiry of a value was changed",
    "the expiry of a value was left unchanged",
    "a pre-read found a value that the leader lacked",
    "a write went ahead after its pre-read found no majority",
    "a late write was applied after no replica reported it",
    "a late write had been applied by another replica",
    "a request id was too old to lead its write",
    "a write was too old to be ordered with the log",
    "a replica could not confirm that an old write was new",
    "a request id was dropped from a full table",
    "a request id expired",
    "a forwarded id was dropped from a full table",
    "a forwarded id expired",
    "a retry needed every replica because its key was full of markers",
    "a hint dropped its oldest writes",
    "a log dropped a stored result",
    "a result that was only in memory expired",
    "a request was older than the results of its log",
    "a counter went on from the share of an earlier actor",
    "the oldest runs of a counter were added up",
    "a counter kept its oldest runs for a replica's resets",
    "a counter had forgotten its total at a delete",
    "a convergent write found its key expired",
    "a convergent write added to chunks",
    "a read of chunks waited for its read repair",
    "the sweeper removed deleted members from chunks",
    "the sweeper found that concurrent removals had emptied a collection",
    "a delete stayed in its site because the log did not answer",
    "a strict read had the log delete an expired value",
    "a purge waited for the writes of other replicas",
    "a purge gave up waiting for a write that was reported",
    "a majority allowed a full replica to purge a key",
    "the retry of a convergent write was answered from memory",
    "the retry of a convergent write was applied behind a fence",
    "the retry of a convergent write could not rule out an earlier attempt",
    "a flush met a key that was written after it began",
    "a read met a flush, and was passed to the log",
    "a key was evicted",
    "an expired key was deleted to make room",
    "an eviction failed",
    "a write waited for evictions",
    "a write was unknown at its deadline",
    "a write was unknown when too few replicas were left",
    "a repeated acknowledgement counted once",
    "a repeated forward was ignored",
    "a write was refused because its record is corrupt",
    "a full disk refused a write",
    "a full disk refused a replicated write",
    "a hint was sent for a replica that did not acknowledge a write",
    "a sloppy write was acknowledged with the help of hints",
    "a refused request at available was tried again with one replica",
    "a request at available succeeded without a majority",
    // Hints.
    "a hint was merged with an earlier one of its key",
    "a hint was refused because there were too many",
    "a hint was recovered after a restart",
    "a hint had to be read from the disk to be handed off",
    "a hint was lost to corruption",
    "a handoff delivered all hints of a replica",
    "a write was deferred because no replica could take it",
    "a read was served from deferred writes",
    "a replica led a deferred write",
    // Replicas.
    "a replica merged siblings",
    "a plain write was too old to win against the log",
    "old actors were retired",
    "the actors of a departed member were retired",
    "a rebuild waited for every holder",
    "a restart skipped a rebuild that was done",
    "a full replica caught up from its reserve",
    "a full owner lacked writes of an old owner",
    "a replicated write changed nothing",
    "anti-entropy pushed missed writes to a replica",
    "a gateway repaired another site",
    "gossiped digests showed that replicas are equal",
    "a replica compared its keys with another one",
    "a key was put while it was compared",
    "a replica finished rebuilding after data loss",
    "a content check found a range equal",
    "a content check left a difference to writes in flight",
    "a content check repaired a key",
    "a corrupt token was repaired from all other replicas",
    "the dot log evicted events that a replica lacked",
    "a corrupt record was repaired from other replicas",
    "a corrupt record was reported as unknown",
    "a rebuilding replica merged a write",
    "a deleted key's metadata was dropped",
    "a timestamp too far ahead was not adopted",
    "a tentative write was outranked",
    "a SET was stamped again",
    "a peer had a SET on disk before its leader",
    "a run of SETs was withdrawn",
    "a read waited for a tentative write",
    "a tentative write was left unconfirmed",
    "a read wrote an unconfirmed value back and read again",
    "an expired key was announced",
    "keyspace events were published",
    "a published message skipped a node without subscribers",
    "a change of a tracked key was reported",
    "a tracked key was invalidated during its read",
    "a lease of tracked keys timed out",
    "a lease of functions had ended",
    "a lease of subscriptions had ended",
    "an expired value was purged",
    "a sibling outlived an expired one",
    "a purge was postponed because its key was in use",
    "an expired value was read from the disk to be purged",
    // Batches.
    "a batch was written by several shards",
    "a batch was refused because no node replicates all its keys",
    "a batch that was refused locally was forwarded",
    "a batch waited for a key",
    "a batch released its locks at its deadline",
    "a batch timed out before it was durable",
    "a replicated batch was merged",
    "a batch was written in parts",
    // Pipelines.
    "a pipelined command waited for an earlier one",
    "pipelined commands shared a commit",
    "pipelined SETs were one plain write",
    "the commands of a refused run were sent again",
    "a pipelined command was refused behind a write of unknown outcome",
    // The log of a partition.
    "several requests shared a log entry",
    "a leader read open intents from its ledger",
    "a plain write came between a prepare and its lock",
    "a plain write was ordered after a locked read",
    "a reader gave up its lock for a write",
    "a transaction across partitions had locked all its keys",
    "a replica applied an intent for its coordinator",
    "a replica aborted a transaction across partitions",
    "a replica heard that the owner of a lock was gone",
    "a command waited for a transaction across partitions",
    "a transaction across partitions waited for its keys",
    "scripts of several clients shared a commit",
    "the scripts of a refused group ran alone",
    "a transaction left its group",
    "a transaction with an id shared a commit",
    "a partition was prepared without a read",
    "a watched key had changed",
    "a leader forgot a delete that WATCH may need",
    "an unused permit expired",
    "a permit was dropped at the limit",
    "a script waited for the next round to read its keys",
    "a blocked client was served",
    "a blocking command waited for its turn",
    "a collection was written in pages",
    "a request waited for a page while others ran",
    "requests that had waited for pages kept their majority read",
    "a range of pages was left to the collector",
    "the collector deleted pages",
    "the collector checked a collection as soon as its head was dropped",
    "a snapshot kept a page",
    "an unused snapshot was closed",
    "a part found its upload expired or incomplete",
    "a snapshot was moved to a cut",
    "a replica was repaired for a backup",
    "a change of a page was written as a patch",
    "the collector deleted stale names",
    "a replica kept a former page while it caught up",
    "torn trees were rolled back after a forced removal",
    "a log waited for a silent survivor",
    "a script read a key that it had not declared at once",
    "a read waited for the fate of a vote",
    "a replica took over a log to settle its vote",
    "a log entry was decided in one round",
    "a leader synced its vote because the second one was late",
    "the votes of several partitions shared a record",
    "a record referred to the value of an earlier one",
    "an applied log entry waited for the next batch",
    "a leader withdrew a log entry",
    "a delete of an absent key was only a read",
    "a replica asked for the source of a script",
    "a replica restored a value that a log entry had omitted",
    "a replica lacked a value that a log entry had omitted",
    "a lone replica wrote a log entry without a vote",
    "a connection read a key directly",
    "a connection wrote keys directly",
    "a pipeline was split among shards",
    "several reads were confirmed by one message",
    "one message reported on several partitions",
    "a quorum read needed no value",
    "the leader of a log listed the keys of a bucket",
    "a coordinator listed keys for a script",
    "a bucket changed its partitioning",
    "a conversion moved keys",
    "a conversion copied a collection in parts",
    "a conversion was interrupted amid its keys",
    "the leader of a log was outbid",
    "a new leader of a log had to catch up",
    "a new leader recovered a log entry",
    "a replica asked for log entries that it had missed",
    "a replica that had lost its log record got its vote back",
    "a retry through the log returned the first result",
    "the outcome of a write through the log was unknown",
    "a coordinator's retry through the log returned the first result",
    "the leader of a log read a key a second time",
    "the leader of a log read from a bare majority",
    "a replica requested a ballot for a pending log entry",
    "a stopping node handed a log over",
    "a full node handed a log over",
    "a log followed its requests to another replica",
    "a node with a stalled disk handed a log over",
    "a secondary stood for election after a failure",
    // Freshness.
    "requests shared a round for their freshness",
    "a report of clocks waited for a vote or a lock",
    // Search.
    "a search was answered",
    "a search looked up its fields",
    "a search dropped a candidate that was deleted",
    "a search gave up on a silent node",
    "a partial search left a partition out",
    "a replica lacked writes that a search had to see",
    "a search index caught up by walking a partition",
    "a search index failed and was rebuilt",
    "the queue of a search index overflowed",
    // Steps and turns.
    "a cold record was fetched and its parked inputs resumed",
    "a walk read several records from disk at once",
    "a parked input timed out",
    "a message crossed to another shard of its node",
    "a loopback message waited for the disk",
    "a reply or message was held back until durable",
    // The log.
    "a segment was sealed",
    "an append waited for a segment with room",
    "a part of a group waited for the others",
    "a put was overtaken by a newer one of its key",
    "the disk was full",
    "a full disk had room again",
    "a disk error stopped the process",
    "a record that did not verify was read again",
    // Sidecars and scrub.
    "recovery used a sidecar",
    "a sidecar was rejected",
    "a scrub found corruption before any read",
    "a scrub quarantined a record",
    // Compaction.
    "a compaction moved a live record",
    "a compaction dropped a dead record",
    "a compaction kept the id of a request",
    "a compaction kept a needed tombstone",
    "kept tombstones were examined again",
    "the live bitmap showed a record as dead",
    "a compaction skipped dead records",
    "a record changed while a compaction moved it",
    "a compaction abandoned a corrupt segment",
    // Recovery.
    "a torn tail was cut off",
    "a flipped bit in the last commit group was repaired",
    "recovery rewrote the last group",
    "a lost WAL tail had been partly compacted",
    "a stray file was removed",
    "a suspicious segment was read again",
    "recovery identified every corrupt key",
    "recovery found corruption of unknown keys",
    // Cluster.
    "a layout was sent for the vote",
    "a layout ballot timed out",
    "a member began to settle an open ballot",
    "a proposal for a decided epoch was refused",
    "recovery found a layout promise",
    "a rollback was detected at startup",
    "a rolled-back node recovered its vote",
    "corruption of unknown records cost a node its vote",
    "a rollback was detected after the startup check",
    "a node switched to a new epoch",
    "the rollback check timed out",
    "a node that no member had answered went on alone",
    "a peer's position waited to be stored",
    "a restored node rebuilt although no member had revealed its loss",
    "a restored node completed its recovery",
    "a node learned that a member had admitted its clone",
    "a node skipped layouts that no member had kept",
    "a suspected member answered again",
    "a paused node extended its peers' timeouts",
    "a dead link was closed",
    "an indirect probe reached a member",
    "a node refuted a suspicion",
    "a suspected node began a new incarnation",
    "a node was declared down",
    "a frame was refused by its checksum",
    // Ring changes.
    "a message waited for the layout of its sender",
    "a read waited for the ring epoch of its session",
    "a write in flight went on with other replicas",
    "a read in flight started again with other replicas",
    "a new owner received a partition",
    "a request id moved with its partition",
    "an old owner had writes that a new owner lacked",
    "an old owner deleted a partition",
    "an old owner knew events that no owner knew",
];

/// A bit for each mark.
type Words = [u64; NAMES.len().div_ceil(64)];

/// A set of coverage points.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Marks(Words);

thread_local! {
    /// The marks that this thread has hit since [`take`].
    static HIT: Cell<Words> = const { Cell::new([0; _]) };
}

/// Records a hit of the named coverage point if `holds`, or always if there is no condition.
macro_rules! sometimes {
    ($name:literal) => {
        $crate::marks::hit(const { $crate::marks::place($name) })
    };
    ($name:literal, $holds:expr) => {
        if $holds {
            $crate::marks::sometimes!($name);
        }
    };
}
pub(crate) use sometimes;

/// Returns and clears the coverage points that this thread has hit.
pub fn take() -> Marks {
    Marks(HIT.take())
}

/// Runs `act`, and returns the indexes in [`NAMES`] of the coverage points that it has hit.
pub fn during(act: impl FnOnce()) -> Vec<usize> {
    let before = take();
    act();
    hits_since(before)
}

/// Lists what was hit since `before` was taken, and puts `before` back.
fn hits_since(before: Marks) -> Vec<usize> {
    let reached = take();
    HIT.set((before | reached).0);
    let mut indexes = Vec::new();
    for (word, mut bits) in reached.0.into_iter().enumerate() {
        while bits != 0 {
            indexes.push(word * 64 + bits.trailing_zeros() as usize);
            bits &= bits - 1;
        }
    }
    indexes
}

#[inline]
pub(crate) fn hit(place: usize) {
    let mut words = HIT.get();
    words[place / 64] |= 1 << (place % 64);
    HIT.set(words);
}

/// The index of a mark in [`NAMES`], evaluated at compile time.
pub(crate) const fn place(name: &str) -> usize {
    let mut place = 0;
    while place < NAMES.len() {
        if bytes_eq(NAMES[place].as_bytes(), name.as_bytes()) {
            return place;
        }
        place += 1;
    }
    panic!("this mark is not in the table of names")
}

const fn bytes_eq(one: &[u8], other: &[u8]) -> bool {
    let mut at = 0;
    while at < one.len() && at < other.len() && one[at] == other[at] {
        at += 1;
    }
    at == one.len() && at == other.len()
}

impl Marks {
    /// Names of the marks that were hit, in the order of [`NAMES`].
    pub fn hit(self) -> impl Iterator<Item = &'static str> {
        self.names(true)
    }

    /// Names of the marks that were not hit, in the order of [`NAMES`].
    pub fn missed(self) -> impl Iterator<Item = &'static str> {
        self.names(false)
    }

    fn names(self, wanted: bool) -> impl Iterator<Item = &'static str> {
        let is_wanted = move |place: usize| (self.0[place / 64] >> (place % 64) & 1 == 1) == wanted;
        NAMES.iter().enumerate().filter(move |(place, _)| is_wanted(*place)).map(|(_, name)| *name)
    }
}

impl BitOr for Marks {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(std::array::from_fn(|word| self.0[word] | other.0[word]))
    }
}

impl BitOrAssign for Marks {
    fn bitor_assign(&mut self, other: Self) {
        *self = *self | other;
    }
}

impl fmt::Debug for Marks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.hit()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_is_hit_if_its_condition_holds_and_cleared_when_taken() {
        take();
        sometimes!("a dead link was closed");
        sometimes!("the disk was full", NAMES.is_empty());
        assert_eq!(take().hit().collect::<Vec<_>>(), ["a dead link was closed"]);
        assert_eq!(take(), Marks::default());
    }

    #[test]
    fn a_union_lists_its_hit_and_missed_marks() {
        take();
        sometimes!("a dead link was closed");
        let one = take();
        sometimes!("the disk was full");
        let both = one | take();
        assert_eq!(both.hit().count(), 2);
        assert_eq!(both.missed().count(), NAMES.len() - 2);
        assert!(both.missed().all(|name| !both.hit().any(|hit| hit == name)));
    }

    #[test]
    fn names_are_unique() {
        for (index, name) in NAMES.iter().enumerate() {
            assert_eq!(place(name), index, "{name}");
        }
    }
}
