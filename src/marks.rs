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
    "a strict read waited for what it repaired",
    "a read was hedged because an answer was late",
    "a read healed who had lost the record",
    "a read failed because a record is damaged",
    "an answer came for a question that was over",
    "a value was over when it was shown",
    "a read in a session was shown what a later answer knew",
    "a read in a session waited until a replica had caught up",
    "a read was refused because no replica knew what its session had seen",
    // Writes.
    "a write left three siblings or more",
    "a loser was dropped at the cap",
    "the token of a stale reader was merged",
    "a retry met its own earlier try",
    "a retry was answered from memory",
    "a retry found that its value had come and gone",
    "a slow leader was told that another one had been asked too",
    "a try that was left behind met its deletion",
    "the note of a retry was settled",
    "an id came a second time for another request",
    "a request was remembered through a restart",
    "a member could not say that a write never was",
    "a member noted that it leads a write no more",
    "a write was found never to have been applied",
    "a write came after its outcome had been asked for",
    "a write came before the epoch of its leader was durable",
    "a leader that could not lead passed the write on",
    "a forwarded write was retried by another leader",
    "a forwarded write got no answer in time",
    "a leader was lost that was to show what it replaced",
    "a node with a suspect clock did not lead a write with a TTL",
    "a value got another end",
    "a value kept its end",
    "a leader learned of a value before it gave it another end",
    "a write went ahead after its pre-read found no majority",
    "a write that came late was led all the same",
    "a write that came late had been led by another member",
    "a write was unknown at its deadline",
    "a write was unknown when too few members were left",
    "a repeated acknowledgement counted once",
    "a repeated forward was ignored",
    "a write was refused because its record is damaged",
    "a full disk refused a write",
    "a full disk refused what another replica sent",
    "a write was kept for a member that did not acknowledge it",
    "a write was acknowledged by fewer members than a majority",
    // Hints.
    "a hint was merged with an earlier one of its key",
    "a hint was refused because there were too many",
    "a hint was found in the log after a restart",
    "a hint had to be read from the disk to be handed off",
    "a hint was lost to damage",
    "the members of a row were given all that was kept",
    // Replicas.
    "a replica merged siblings",
    "a replica was told nothing new",
    "a replica was sent what it had missed",
    "replicas found out by gossip that they are equal",
    "a replica compared its keys with another one",
    "a key was put while it was compared",
    "a replica that had lost something is whole again",
    "a damaged token was made good by all other members",
    "the oldest events were forgotten before everybody had them",
    "a damaged record was healed from the others",
    "a damaged record was answered as unknown",
    "a replica that is being rebuilt took in an event",
    "a deleted key's metadata was dropped",
    "a timestamp too far ahead was not adopted",
    "what was over was taken away",
    "a sibling stayed when another was over",
    "what is over stayed because its key was in use",
    "what is over had to be read from the disk to be taken away",
    // Batches.
    "a batch was written by several shards",
    "a batch was refused because no node owns all of it",
    "a batch that was refused here went elsewhere",
    "a batch waited for a key",
    "a batch was let go at its deadline",
    "a batch was answered before its fate was known",
    "a replicated batch was merged",
    "a batch was logged because no node owns all of it",
    "a part of a logged batch was written again",
    "a logged batch was unknown at its deadline",
    "a part of a logged batch was owed under a used id",
    "the log of a batch kept its place from another one",
    "a batch was found in the log after a restart",
    "a batch was finished in place of its coordinator",
    "who was to finish a batch found it done",
    // Pipelines.
    "a pipelined command waited for an earlier one",
    "a pipelined command was refused behind a write of unknown outcome",
    // The log of a partition.
    "several requests shared a slot of a log",
    "a watched key had changed",
    "a transaction deleted across partitions",
    "the leader of a log was outbid",
    "a new leader of a log had to catch up",
    "a new leader recovered a slot",
    "a replica asked for slots that it had missed",
    "a replica that had lost its log record got its vote back",
    "a retry through the log returned the first result",
    "the outcome of a write through the log was unknown",
    "a coordinator's retry through the log returned the first result",
    "the leader of a log read a key a second time",
    "a replica asked for the fate of a pending slot",
    "a stopping node handed a log over",
    "a full node handed a log over",
    "a node with a stalled disk handed a log over",
    "a secondary stood for election after a failure",
    // Search.
    "a search was answered",
    "a search dropped a candidate that was deleted",
    "a search gave up on a silent node",
    "a partial search left a partition out",
    "a replica lacked writes that a search had to see",
    "a search index caught up by walking a partition",
    "a search index failed and was rebuilt",
    "the queue of a search index overflowed",
    // Steps and turns.
    "a cold record came and its inputs went on",
    "a parked input died with its deadline",
    "a message crossed to another shard of its node",
    "a message to oneself waited for the disk",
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
    "a layout ballot timed out",
    "a proposal for a decided epoch was refused",
    "recovery found a layout promise",
    "a rollback was detected at startup",
    "a rolled-back node recovered its vote",
    "a rollback was detected after the startup check",
    "a node switched to a new epoch",
    "the rollback check timed out",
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
    "a write in flight went on with other replicas",
    "a read in flight started again with other replicas",
    "a new owner received a partition",
    "a request id moved with its partition",
    "an old owner had writes that a new owner lacked",
    "an old owner deleted a partition",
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
        if equal(NAMES[place].as_bytes(), name.as_bytes()) {
            return place;
        }
        place += 1;
    }
    panic!("this mark is not in the table of names")
}

const fn equal(one: &[u8], other: &[u8]) -> bool {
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
    fn a_mark_is_hit_where_its_condition_holds_and_taken_once() {
        take();
        sometimes!("a dead link was closed");
        sometimes!("the disk was full", NAMES.is_empty());
        assert_eq!(take().hit().collect::<Vec<_>>(), ["a dead link was closed"]);
        assert_eq!(take(), Marks::default());
    }

    #[test]
    fn sets_are_united_and_know_what_is_missing() {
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
    fn no_name_stands_twice_in_the_table() {
        for (index, name) in NAMES.iter().enumerate() {
            assert_eq!(place(name), index, "{name}");
        }
    }
}
