//! Planted bugs: mutation testing that measures whether the simulator finds real mistakes.
//!
//! Each bug is written as `if planted(Bug::...)` at the line where a
//! programmer would make it. In the default build `planted` is a constant false, so the core's
//! machine code is unaffected. With the Cargo feature `planted-bugs`, a simulated run can enable
//! one bug. This is the only file whose code depends on a feature, which `tests/tidy` enforces.
//!
//! Source: the idea of mutation testing; bugs taken from the literature cite their source.

/// Declares a list of bugs with their names.
macro_rules! bugs {
    (
        $(#[doc = $doc:literal])+ $vis:vis enum $list:ident;
        $($(#[doc = $about:literal])+ $bug:ident = $name:literal,)*
    ) => {
        $(#[doc = $doc])+
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        $vis enum $list {
            $($(#[doc = $about])+ $bug,)*
        }

        impl $list {
            /// Every bug of this list.
            $vis const ALL: &[Self] = &[$(Self::$bug),*];

            /// The bug's name on the command line and in scenario files.
            $vis const fn name(self) -> &'static str {
                match self {
                    $(Self::$bug => $name,)*
                }
            }

            /// A description of the bug, and the oracles that should detect it.
            $vis const fn about(self) -> &'static str {
                match self {
                    $(Self::$bug => concat!($($about),+),)*
                }
            }
        }
    };
}

bugs! {
    /// A bug that can be planted.
    pub enum Bug;

    /// Objects are filled with each actor's highest event in the clock, ignoring gaps, so a write
    /// still in flight counts as seen and is dropped on arrival. D1.
    FillBeyondBase = "fill-beyond-base",
    /// Only the sibling with the latest timestamp is kept, as in last-writer-wins stores that rely
    /// on the wall clock. D1 and Q1.
    LastWriterWins = "last-writer-wins",
    /// A write replaces all siblings at its coordinator, ignoring the client's context, so a
    /// concurrent write is lost. D2.
    ContextIgnored = "context-ignored",
    /// A read fills an object with a newer clock than it was read under, so it claims to have seen
    /// an intervening write, and read repair removes that write from all replicas. D1.
    TornFill = "torn-fill",
    /// A replica merges an incoming object with its stored one without filling from the clock, so a
    /// superseded value is treated as new. T1.
    ReceiveWithoutFill = "receive-without-fill",
    /// A replica overwrites its object with an incoming one instead of merging them. D1.
    ReplicaOverwrites = "replica-overwrites",
    /// Read repair overwrites a replica's object, although a write may have arrived since the
    /// replica was read. D1.
    ReadRepairDowngrades = "read-repair-downgrades",
    /// A coordinator acknowledges with one replica fewer than the consistency level requires. Q1.
    QuorumOneShort = "quorum-one-short",
    /// A read does not check that its replicas cover the client's session, so a client that writes
    /// through one node and reads through another sees a stale value. S1.
    SessionIgnored = "session-ignored",
    /// A coordinator counts fallback nodes that hold a hint as members of the replica set, and
    /// reports them so to the client. O1.
    SloppyCountedAsHome = "sloppy-counted-as-home",
    /// A node acknowledges a hint before the hint is durable. O1.
    HintNotDurable = "hint-not-durable",
    /// A hint is deleted when it is sent to its replica, instead of when the replica has it. H1.
    HintDeletedWhenSent = "hint-deleted-when-sent",
    /// A node drops a write that it has accepted at `available` when it finds no replica to hand it
    /// to. D1.
    DeferredWriteDropped = "deferred-write-dropped",
    /// A delete covers only the values at its coordinator, not those of a majority, so a value that
    /// has not reached the coordinator survives. T2.
    DeletedUnheard = "deleted-unheard",
    /// A retry leaves no retry marker on its key, so an attempt on a partitioned replica survives
    /// the deletion of the other attempt. T2.
    RetryNotNoted = "retry-not-noted",
    /// A coordinator does not deduplicate requests, so a retry writes again. A1.
    RetryMakesASibling = "retry-makes-a-sibling",
    /// A coordinator that times out waiting for replicas reports that nothing was applied, although
    /// it wrote the value locally. V1. Seen in Aerospike by Jepsen, 2018.
    RefusedButApplied = "refused-but-applied",
    /// A replica that lost a record still trusts its clock for that key, so it treats the repair
    /// that it receives as already deleted. D1. A bug that this store once had.
    HealedByClock = "healed-by-clock",
    /// A replica with unidentified data loss keeps answering for its keys as usual. D1, Q1.
    RebuildingAnswers = "rebuilding-answers",
    /// The coordinator of a write treats a corrupt record as absent. D1.
    DamageTakenForAbsent = "damage-taken-for-absent",
    /// In a key comparison, a replica adopts the peer's clock first and then skips the keys, so the
    /// writes it missed count as deleted. D1, C1.
    ClockBeforeData = "clock-before-data",
    /// Anti-entropy does not send deletes, because they carry no value. T1, C1.
    DeletesNotSent = "deletes-not-sent",
    /// In a key comparison, a replica claims the peer's knowledge of all keys before merging them,
    /// so it treats the values it then receives as deleted. D1, C1.
    ComparedTooEarly = "compared-too-early",
    /// A key comparison ignores the context that a key has beyond all clocks, so a delete on one
    /// side of a network partition, of a value read on the other, is lost. T1, C1.
    ResidueNotCompared = "residue-not-compared",
    /// Startup drops retired actors from the clocks, so a deleted value is resurrected when a
    /// replica that still has it returns. T1.
    SealedActorDropped = "sealed-actor-dropped",
    /// Reads return expired values. E1.
    ExpiredShown = "expired-shown",
    /// A strict read only hides an expired value, which returns when the clocks go back. E3.
    ExpiryNotDurable = "expiry-not-durable",
    /// A shard sets and judges TTLs by its own wall clock. E1.
    TtlByOwnClock = "ttl-by-own-clock",
    /// A replica that receives a value with a TTL does not check its clock for an earlier purge, so
    /// read repair resurrects the value. E2 and T1.
    ExpiryResurrected = "expiry-resurrected",
    /// Client replies do not wait until the puts they depend on are durable. O1, D1 and Q1.
    ReplyBeforeDurable = "reply-before-durable",
    /// A node keeps one actor forever and resumes its counter from the log, so lost dots are reused
    /// for other writes. D3. Source: Riak, issue `riak_kv` 679, 2013.
    CounterResumed = "counter-resumed",
    /// A node keeps one actor forever and skips its counter far ahead at every start, so its next
    /// context covers lost writes that other replicas hold. D1. Source: the first fix proposed for
    /// the issue above.
    ActorKept = "actor-kept",
    /// A node issues dots before its new epoch is durable, so after a crash the next start may
    /// reuse the epoch. D3.
    EpochNotDurable = "epoch-not-durable",
    /// A node whose disk was rolled back or wiped carries on as usual, so its responses count
    /// although it lost acknowledged writes. Q1, D1.
    ZombieIncarnation = "zombie-incarnation",
    /// A node accepts a handshake with the identity of a peer that is still linked, so a clone of a
    /// live node takes its place.
    CopyAdmitted = "copy-admitted",
    /// A Paxos acceptor that has forgotten its promises votes at once. Two layouts of one epoch may
    /// be decided.
    VoteForgotten = "vote-forgotten",
    /// A Paxos acceptor promises without making the promise durable. P1.
    PromiseNotDurable = "promise-not-durable",
    /// The parts of a cross-shard batch are logged as they arrive, not in one commit group. B1.
    BulkHalfApplied = "bulk-half-applied",
    /// At `strict`, `MSET` stays a plain batch and `DEL` deletes its keys one by one. SP1.
    StrictWritesNotIsolated = "strict-writes-not-isolated",
    /// A commit group is reported durable when it is written, before the fsync. W1, D1.
    AckBeforeSync = "ack-before-sync",
    /// A failed fsync is retried and its success trusted, although the pages were dropped. W1.
    /// Source: "fsyncgate", 2018.
    SyncRetried = "sync-retried",
    /// A file is renamed without an fsync of the directory. W6.
    DirectoryNotSynced = "directory-not-synced",
    /// A record's checksum does not cover its header: length, LSN and token. W3.
    CrcNotOverLength = "crc-not-over-length",
    /// A gap in the log is treated as a torn tail, although a later record proves an fsync. W3, D1.
    DamageTakenForTornTail = "damage-taken-for-torn-tail",
    /// The newest segment's sidecar is written before the segment is durable, and recovery trusts
    /// it, so after a power loss the sidecar is ahead of the log. D1, O1.
    CheckpointNewerThanLog = "checkpoint-newer-than-log",
    /// A compaction enters MANIFEST before the records it relies on are proved durable. Corruption
    /// in them then passes for a torn tail, and the older versions are gone too. D1.
    CompactionNotProved = "compaction-not-proved",
    /// Recovery removes unlisted files before MANIFEST is known to be durable. A power loss
    /// restores the older MANIFEST, whose files are gone. D1.
    StraysRemovedFirst = "strays-removed-first",
    /// One failed verification counts as corruption, even after a transient read error, so the only
    /// copy of a write is replaced from other replicas. D1.
    DamageReadOnce = "damage-read-once",
    /// A compaction drops its first live record: an off-by-one error. D1.
    CompactionDropsLive = "compaction-drops-live",
    /// A replica whose disk is full drops a replicated write but acknowledges it. D1 and Q1.
    DiskFullAcknowledged = "disk-full-acknowledged",
    /// A write with a TTL supersedes only the value that its connection was shown, or what its
    /// coordinator holds: the overwritten value reappears when the new one expires. N1.
    OverwrittenReturns = "overwritten-returns",
    /// The pipelined commands of a connection all start at once, also where their keys overlap. N1.
    PipelineUnordered = "pipeline-unordered",
    /// A new leader of a log continues after what its clock has, although a slot may have reached
    /// it only in part. L1, L2.
    LogContinuedFromClock = "log-continued-from-clock",
    /// A new leader of a log ignores the slot that the promises report. L1, L2.
    LogSlotNotRecovered = "log-slot-not-recovered",
    /// A new leader of a log serves requests before it has the earlier slots. L1.
    LogLeadsWithoutCatchUp = "log-leads-without-catch-up",
    /// The leader of a log applies a slot when it proposes it. L1, L2.
    LogAppliedBeforeDecided = "log-applied-before-decided",
    /// A replica accepts a slot although it lacks earlier ones, so that a majority may not hold
    /// them. L3.
    LogAcceptWithGap = "log-accept-with-gap",
    /// A replica forgets its promise to the leader of a log when it restarts. L1, L2.
    LogPromiseVolatile = "log-promise-volatile",
    /// A replica that lost its disk goes on voting in the log. L1, L2.
    LogVoteAfterLoss = "log-vote-after-loss",
    /// A primary answers reads without asking whether it still is the primary. L1.
    LogBallotNotConfirmed = "log-ballot-not-confirmed",
    /// A conditional write is evaluated on its leader's copy alone, which may lack a plain write.
    /// L1.
    LogWithoutMajorityRead = "log-without-majority-read",
    /// A conditional write is acknowledged before a majority has applied it, so that a plain delete
    /// can miss it. L1.
    LogReplyBeforeApplied = "log-reply-before-applied",
    /// A failed condition reports a state that only a minority holds. L1.
    LogReadNotWrittenBack = "log-read-not-written-back",
    /// The log evaluates a retry again instead of returning the first result. L1.
    LogResultForgotten = "log-result-forgotten",
    /// A shard handles messages from a later ring epoch, so a coordinator that missed a ring change
    /// still completes quorums of the old replicas. Q2.
    NoFence = "no-fence",
    /// A new owner serves reads without having copied its partition. Q2.
    UnsyncedReplicaRead = "unsynced-replica-read",
    /// A new owner copies from one old owner fewer than meet every majority. Q2.
    OneSourceTooFew = "one-source-too-few",
    /// An old owner deletes a partition when the change begins, while it still serves reads. Q1.
    DroppedTooEarly = "dropped-too-early",
    /// A search checks its hits on one replica, whatever its level: it shows a value that a
    /// majority knows to be deleted or replaced. Q1, T2, S1.
    HitCheckedOnOneReplica = "hit-checked-on-one-replica",
    /// An index answers a fresh search without committing what it has been fed. Q1, S1.
    FreshSearchUncommitted = "fresh-search-uncommitted",
    /// A replica searches a partition although it lacks writes that the search must see. Q1, S1.
    SearchIgnoresClocks = "search-ignores-clocks",
    /// A search or a change feed trusts the replica that it reads, without asking a quorum. FR1.
    FreshnessWithoutQuorum = "freshness-without-quorum",
    /// A replica reports its clock without the writes that it has only voted for or locked. FR1.
    FreshnessIgnoresVotes = "freshness-ignores-votes",
    /// A search adds the late answer of a node whose partitions it has given to another. F1.
    SearchCountsTwice = "search-counts-twice",
    /// A full index queue drops changes without having their partition walked again. F2.
    IndexOverflowForgotten = "index-overflow-forgotten",
    /// The journal of the change feed drops its oldest entries without noting that, so a slow
    /// consumer misses changes and gets no reset. CF1.
    FeedGap = "feed-gap",
    /// When a site's replication factor falls, its remaining owners copy only if the whole replica
    /// set tolerates fewer failures, so a write at `local` ends up on a minority of the site. Q2.
    ShrunkSiteNotCopied = "shrunk-site-not-copied",
    /// A ring change settles when half of an old replica set know of the move, although none of
    /// them is in the site whose owners changed. Q1.
    MoveConfirmedByOtherSite = "move-confirmed-by-other-site",
    /// A dead member is given up although its site keeps too few replicas to copy from. D1.
    SiteMajorityGivenUp = "site-majority-given-up",
    /// The plan of a forced removal does not count the partitions that lose a majority in one site.
    SiteLossNotCounted = "site-loss-not-counted",
    /// After a site is forced out, the survivors do not copy from one another. Q2.
    SurvivorsNotReconciled = "survivors-not-reconciled",
    /// After a majority was forced out, the log reuses the dots that only that majority knew. L2.
    LogContinuesAfterLoss = "log-continues-after-loss",
    /// A site that is being removed still acknowledges writes at `local` by itself. Q1.
    LeavingSiteWritesAlone = "leaving-site-writes-alone",
    /// A request at `available` fails without a majority, like one at `sloppy`. V6.
    AvailableNeedsMajority = "available-needs-majority",
    /// A restored node ends its rollback check when only other sites have answered. Q1.
    RollbackCheckedByOtherSite = "rollback-checked-by-other-site",
    /// Any majority of the members clears a restored node, even without its fellow replicas. Q1.
    RollbackClearedByWrongMajority = "rollback-cleared-by-wrong-majority",
    /// A node that was started with `--restored` trusts its disk when its peers are silent. Q1.
    RestoredFlagIgnored = "restored-flag-ignored",
    /// A node that has served from a restored disk names no partitions at risk. I2.
    LateRollbackUnreported = "late-rollback-unreported",
    /// The leader of a forked log issues dots that its replica has from the other branch. L1.
    LeaderReusesDots = "leader-reuses-dots",
    /// The leader of a log keeps the lead although its disk is full or stalled. V2.
    LogLeaderNeverYields = "log-leader-never-yields",
    /// A new leader does not look for the result of a coordinator's first attempt. L1.
    LogRetryAppliedTwice = "log-retry-applied-twice",
    /// Recovery discards the last commit group for one flipped bit, and a vote with it. L1 and L2.
    RotTakenForTornTail = "rot-taken-for-torn-tail",
    /// DEL and EXPIRE take the plain path, and are not ordered with conditional writes. K1.
    DeleteBypassesLog = "delete-bypasses-log",
    /// A write of the log is timestamped now, and hides a plain write that it did not see. K1.
    LogWriteTakesOwnTimestamp = "log-write-takes-own-timestamp",
    /// The leader of a log trusts answers that were given at different moments. K1.
    LogReadsOnce = "log-reads-once",
    /// The leader of a log replies while the old replica set can still serve a stale read. Q2.
    LogIgnoresFormerReplicas = "log-ignores-former-replicas",
    /// A log needs a majority of its new replica set while a new owner is still copying. R4.
    JointBallotBeforeCopy = "joint-ballot-before-copy",
    /// RENAME does not tell the directory of pages, so the collector takes them for garbage. G1.
    RenameKeepsPageOwner = "rename-keeps-page-owner",
    /// A script lists keys without its own writes. SP9.
    ListingHidesOwnWrites = "listing-hides-own-writes",
    /// A key that a script lists and then overwrites counts as set blindly. K1.
    ListingIsNoRead = "listing-is-no-read",
    /// The collector of pages deletes no leaves. G2.
    CollectorSkipsLeaves = "collector-skips-leaves",
    /// A key that a script did not declare is taken to be absent. M1.
    ScriptKeyNotRead = "script-key-not-read",
    /// A change to a collection that has pages removes its TTL. CT1.
    PagedWriteDropsTtl = "paged-write-drops-ttl",
    /// The pipelined commands of a run whose outcome is unknown are sent again. N1.
    UnknownRunRepeated = "unknown-run-repeated",
    /// Reads that share a message are answered whatever the other replica says. K1.
    SharedReadNotConfirmed = "shared-read-not-confirmed",
    /// A read of several keys at `strict` shows its first collect, without comparing it.
    CollectedOnce = "collected-once",
    /// At `strict`, a pipelined command waits only for the earlier commands on its keys.
    OrderedOnlyByKey = "ordered-only-by-key",
    /// A scan skips a partition in which just one replica of its quorum has no keys. Q1.
    ScanTrustsEmptyReplica = "scan-trusts-empty-replica",
    /// A cut does not check that its reports are of one instant.
    CutCollectsOnce = "cut-collects-once",
    /// KEYS lists the keys that its pages find, instead of those at its cut.
    ListingIgnoresSnapshot = "listing-ignores-snapshot",
    /// A flush commits although a key has been created since its cut.
    FlushNotConfirmed = "flush-not-confirmed",
    /// A script commits although the keys that it has listed have changed.
    ListingNotConfirmed = "listing-not-confirmed",
    /// A read shows a key that a committed flush has yet to delete.
    FlushedKeyShown = "flushed-key-shown",
    /// A flush deletes a string that was set after it began.
    FlushDeletesLaterSet = "flush-deletes-later-set",
    /// A flush spares an old value that was changed after it began. K1.
    FlushSparesChangedValue = "flush-spares-changed-value",
    /// A read without values shows the first answer, whatever the other replicas say.
    OutlinesNotCompared = "outlines-not-compared",
    /// A leader votes for its entry before another replica has checked what it read. K1.
    LeaderVotesFirst = "leader-votes-first",
    /// A replica votes for an entry without checking what its leader read. K1.
    FollowerSkipsCheck = "follower-skips-check",
    /// The entry that replaces a withdrawn one does not outrank it. L2.
    SecondAttemptSameBallot = "second-attempt-same-ballot",
    /// A replica answers a quorum read without settling its vote. K1.
    ReadIgnoresVote = "read-ignores-vote",
    /// A plain delete is undone by a write of the log that was undecided when it began. X3.
    DeleteIgnoresOpenVote = "delete-ignores-open-vote",
    /// The same, but only if the entry of that write has not reached the delete's site. X3.
    DeleteKnowsOnlyVotes = "delete-knows-only-votes",
    /// A delete of an absent key is a read, although too few replicas know that it is absent. T2.
    AbsentDeleteNeverWritten = "absent-delete-never-written",
    /// A replica votes for an abridged entry whose value it could not restore. L2.
    VoteWithoutValue = "vote-without-value",
    /// A leader runs an EVALSHA without the source, if its own cache lacks the script. K1.
    ScriptMissIgnored = "script-miss-ignored",
    /// A leader replies on the vote of one other replica, before its own is durable. K1.
    ReplyBeforeLeaderVotes = "reply-before-leader-votes",
    /// A value from the log reappears when the plain write that hid it expires. K1.
    LogLoserOutlivesExpiry = "log-loser-outlives-expiry",
    /// A slot whose leader failed waits for the next write of its partition. K1.
    LogSlotLeftPending = "log-slot-left-pending",
    /// A coordinator does not say that it cannot reach the leader of a log, so the replicas that
    /// can keep referring it there. V2.
    CutOffLeaderKept = "cut-off-leader-kept",
    /// A replica outbids a leader that it cannot reach without leaving it any time. V2.
    OutbidsAtOnce = "outbids-at-once",
    /// A node that has lost unknown records votes on layouts as if it had all its promises. P1.
    CorruptPromiseForgotten = "corrupt-promise-forgotten",
    /// A node that has lost its layouts to corruption founds a new cluster. P2.
    CorruptNodeBootstraps = "corrupt-node-bootstraps",
    /// A key that is corrupt on every replica is repaired as absent. W7.
    LostKeyRepairedAsAbsent = "lost-key-repaired-as-absent",
    /// Recovery skips the votes that share a record. L1.
    SharedVotesNotRecovered = "shared-votes-not-recovered",
    /// A large value is freed with its vote, although the applied write refers to it. W2.
    ValueFreedWithVote = "value-freed-with-vote",
    /// A plain write is timestamped by its leader's own wall clock, however slow. K1.
    SetTrustsOwnClock = "set-trusts-own-clock",
    /// A peer accepts a tentative write that loses against its own version. K1.
    OutrankedWriteAccepted = "outranked-write-accepted",
    /// The leader of a tentative write shows it before a peer has accepted it. K1.
    TentativeWriteShown = "tentative-write-shown",
    /// The retry of a SET at `strict` is a plain write, beside a hidden first attempt. K1.
    SetHasTwoPlainAttempts = "set-has-two-plain-attempts",
    /// A SET is acknowledged before its leader has it on disk. O1.
    ReplyBeforeLeaderSyncs = "reply-before-leader-syncs",
    /// A SET leaves its leader before the earlier ones of its partition are durable there. O1.
    EarlyWriteOvertakes = "early-write-overtakes",
    /// A peer accepts pipelined SETs although one of them loses there, or its key is locked. SS1.
    RunAcceptedUnchecked = "run-accepted-unchecked",
    /// The health of a node ignores that a bucket is paused. HC1.
    HealthIgnoresPause = "health-ignores-pause",
    /// A write does not wake the clients that are blocked on its key. M6.
    WriteWakesNobody = "write-wakes-nobody",
    /// Only the gateways of two sites repair each other, even if they cannot. C1.
    OnlyGatewaysRepair = "only-gateways-repair",
    /// A write waits until its deadline for replicas that its relay cannot reach. V2.
    RelayNeverBypassed = "relay-never-bypassed",
    /// The acknowledgement of a relay counts for the replicas that it passes the write on to. O1.
    RelayVouchesForSite = "relay-vouches-for-site",
    /// Level `each` counts its answers without regard to their sites. Q2.
    EachIgnoresSites = "each-ignores-sites",
    /// The read before a write at `local` asks a majority of all replicas. V3.
    PreReadLeavesSite = "pre-read-leaves-site",
    /// DEL and EXPIRE at `local` go through the log, which needs the other sites. V3.
    LocalDeleteUsesLog = "local-delete-uses-log",
    /// The leader of a log reads a majority that misses the coordinator's site. L1.
    LogReadSkipsSite = "log-read-skips-site",
    /// The leader of a log replies before the coordinator's site has applied the write. L1.
    LogReplySkipsSite = "log-reply-skips-site",
    /// A partition is copied from a majority that misses a site's writes at `local`. Q2.
    CopyIgnoresSites = "copy-ignores-sites",
    /// The leader of an increment folds the shares of all nodes into its own, so two leaders count
    /// them twice. X1.
    CounterTakesAllShares = "counter-takes-all-shares",
    /// After a restart, a node replaces its share of a counter without going on from it. X1.
    RestartForgetsShare = "restart-forgets-share",
    /// The retry of a convergent write is applied without fencing the other replicas. X1.
    ConvergentRetryNotFenced = "convergent-retry-not-fenced",
    /// The coordinator of a convergent write fails over from a silent leader. X1.
    ConvergentWriteFailsOver = "convergent-write-fails-over",
    /// A convergent write acts on its leader's copy alone, so a removal misses an add. X2.
    ConvergentWriteReadsNothing = "convergent-write-reads-nothing",
    /// Adding a member that exists makes no new entry, so a concurrent removal wins. X2.
    AddKeepsOldDot = "add-keeps-old-dot",
    /// A read shows a member before its quorum holds it, so the next removal misses it. X2.
    MemberShownBeforeRepair = "member-shown-before-repair",
    /// A delete removes the shares of a counter without recording how far it has seen them. X1, X3.
    ResetNotRecorded = "reset-not-recorded",
    /// The delete of a split collection leaves no cut, so a concurrent add revives members. X2, X3.
    SpanNotCut = "span-not-cut",
    /// A node that has restarted drops its earlier adds to a split collection with the next. X2.
    RestartForgetsSpan = "restart-forgets-span",
    /// An EXPIRE writes a convergent value again, so it outlives a concurrent delete. X3.
    ExpireRewritesParts = "expire-rewrites-parts",
    /// An EXPIRE does not name the origin of its value, and revives it after a cut. X3.
    RenewalRevives = "renewal-revives",
    /// The loser of two plain writes returns when the winner expires. K1.
    LoserOutlivesExpiry = "loser-outlives-expiry",
    /// A replica stores a removal that no event accounts for, and mints none, so the result depends
    /// on the order of merges. C1.
    RemovalWithoutEvent = "removal-without-event",
    /// A value is purged although a site that is cut off may have extended it. X3.
    PurgeIgnoresSites = "purge-ignores-sites",
    /// A replica that is cut off purges an overwrite, so the value that lost against it returns.
    PurgeForgetsLoser = "purge-forgets-loser",
    /// A delete at `local` never uses the log, so a write that overlaps it undoes it. X3.
    LocalDeleteBypassesLog = "local-delete-bypasses-log",
    /// A SET in a MULTI is backdated, and loses against an earlier SET of another site. X3.
    BlindSetBackdated = "blind-set-backdated",
    /// The context that a write returns covers the earlier siblings from its leader. D6.
    WriteContextCoversSiblings = "write-context-covers-siblings",
    /// An eviction deletes only the versions that its own replica has. Y1.
    EvictionAsksOneReplica = "eviction-asks-one-replica",
    /// A write to an evicting bucket is acknowledged by a minority, which an eviction can miss. Y1.
    EvictingWriteNotRaised = "evicting-write-not-raised",
    /// A snapshot keeps what the last write of a key replaced, and not the first. M9.
    SnapshotKeepsLaterValue = "snapshot-keeps-later-value",
    /// A backup neither pauses the writers nor checks that nothing has changed. SP5.
    BackupIgnoresWriters = "backup-ignores-writers",
    /// The survivor of a forced removal goes on with the pages of an unfinished catch-up. G3.
    TornTreesKept = "torn-trees-kept",
    /// The patch of a page stays when the page is deleted. G2.
    PatchOutlivesPage = "patch-outlives-page",
    /// A replica keeps its count of the members in a chunk that has changed. X2.
    MemberCountNotUpdated = "member-count-not-updated",
    /// A leader keeps its decoded pages although the log has gone on without them. G1.
    StalePagesKept = "stale-pages-kept",
    /// A name that a large removal has left in a sorted set passes for a member. G3.
    StaleNameCounts = "stale-name-counts",
    /// A conversion copies only the first part of a large collection. Z1.
    ConversionCopiesOnePart = "conversion-copies-one-part",
    /// The upload of a conversion expires while its next part is under way. Z2.
    ConversionOutlastsItsUpload = "conversion-outlasts-its-upload",
    /// A conversion resumes after the keys whose copy was interrupted. Z1.
    ConversionSkipsFailedBatch = "conversion-skips-failed-batch",
    /// A write that replaces a retried one leaves the attempts that it has not seen. K1.
    FirstAttemptSurvives = "first-attempt-survives",
    /// A replica takes a request id that it has forgotten for a new one. A1.
    ForgottenIdIsNew = "forgotten-id-is-new",
    /// A majority acknowledges a retry although its key has no room for the marker. T2.
    RetryWithoutMarker = "retry-without-marker",
    /// A rebuild ends without asking every holder what a surviving version had replaced. C1.
    RebuildKeepsOrphans = "rebuild-keeps-orphans",
    /// The content check merges the copies, so a value that one has lost goes everywhere. C2, C3.
    RepairSpreadsLoss = "repair-spreads-loss",
    /// The content check repairs a key without waiting for the events of other replicas. C3.
    LagTakenForDivergence = "lag-taken-for-divergence",
    /// A replica whose disk hangs keeps leading writes. V5.
    StalledReplicaLeads = "stalled-replica-leads",
    /// A node reports that it is settled before it has caught up with its logs. V4.
    SettledWhileBehind = "settled-while-behind",
    /// The members leave the ballot of a crashed proposer open until the next change. V1.
    BallotLeftOpen = "ballot-left-open",
    /// A full replica refuses to catch up with a log that has no majority without it. Expected
    /// replies.
    FullReplicaStaysBehind = "full-replica-stays-behind",
    /// An old owner waits until full owners have stored the writes that they lack. R3.
    JoinWaitsForFullOwners = "join-waits-for-full-owners",
    /// A node copies a partition back from replicas that lack writes which it has purged. D1.
    RegainedCopyIncomplete = "regained-copy-incomplete",
    /// A replica takes over the retirement of actors although it lacks some of their events. D1.
    ActorsRetiredAlone = "actors-retired-alone",
    /// The actors of a departed member are retired while a hint has one of their writes. D1.
    DepartedRetiredEarly = "departed-retired-early",
    /// The evaluator counts the fields that HSET has changed instead of those that it has added.
    /// K1.
    HashWriteMiscounted = "hash-write-miscounted",
    /// An insertion into a B+tree leaves the counts in its root as they were. M2.
    TreeCountNotUpdated = "tree-count-not-updated",
    /// A repair that finds a corrupt record still in the cache concludes that no replica has its
    /// key, so later scans leave it out. Q1.
    CachedRotTakenForAbsent = "cached-rot-taken-for-absent",
    /// A node starts every request at once, however many are in flight. OL1.
    AdmissionUnlimited = "admission-unlimited",
    /// A subscription is confirmed while other nodes still believe that its node has none. U2.
    SubscriptionNotAnnounced = "subscription-not-announced",
    /// A change between the read of a tracked key and the start of its watch is not reported. U4.
    TrackingRaceIgnored = "tracking-race-ignored",
    /// A replica acknowledges a plain write while its key has an intent.
    WritePassesIntent = "write-passes-intent",
    /// A replica answers a quorum read while its key has an intent.
    ReadPassesIntent = "read-passes-intent",
    /// A key that a transaction across partitions only reads is checked, but not locked.
    NoIntentForReads = "no-intent-for-reads",
    /// A partition prepares a transaction although a key has changed since it was read.
    NoVersionCheck = "no-version-check",
    /// Each transaction in line for a key takes its own commit.
    CommitsNotShared = "commits-not-shared",
    /// WATCH misses the write of an earlier transaction that shares the commit.
    GroupHidesWrites = "group-hides-writes",
    /// The home commits a transaction before the other partitions have prepared it.
    CommitBeforePrepare = "commit-before-prepare",
    /// An old intent is dropped without asking its home.
    IntentTimesOut = "intent-times-out",
    /// A node never says that the owner of a lock is gone, as after a restart.
    LockOutlivesOwner = "lock-outlives-owner",
    /// The value of an intent takes the time at which it is applied as its timestamp.
    FreshTimestamp = "fresh-timestamp",
    /// The keys of an intent are not checked again once they are locked.
    PrepareNotRechecked = "prepare-not-rechecked",
    /// A transaction that has read its keys under its locks still conflicts with plain writes.
    LockedReadNotPinned = "locked-read-not-pinned",
    /// Such a transaction replaces the plain writes that have arrived since its read.
    LockedWriteReplacesAll = "locked-write-replaces-all",
    /// A transaction that only reads keeps its locks while a write runs out of time.
    ReaderKeepsLock = "reader-keeps-lock",
    /// The home commits a transaction that it has reported as aborted.
    CommitAfterAbort = "commit-after-abort",
    /// No replica locks the keys of a transaction within one partition.
    RoundNotGuarded = "round-not-guarded",
}

impl Bug {
    /// The names of all bugs.
    pub fn names() -> Vec<&'static str> {
        Self::ALL.iter().map(|bug| bug.name()).collect()
    }

    /// The bug of this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|bug| bug.name() == name)
    }
}

/// Whether bugs can be planted in this build.
pub const AVAILABLE: bool = cfg!(feature = "planted-bugs");

/// Whether `bug` is enabled on this thread.
#[cfg(not(feature = "planted-bugs"))]
#[inline]
pub(crate) const fn planted(_bug: Bug) -> bool {
    false
}

/// Whether `bug` is enabled on this thread.
#[cfg(feature = "planted-bugs")]
pub(crate) fn planted(bug: Bug) -> bool {
    active::holds(bug)
}

/// Runs `act` with a bug planted in this thread, or with none.
///
/// # Panics
/// When a bug is named in a build that cannot plant it: the run would prove nothing.
pub fn with<T>(bug: Option<Bug>, act: impl FnOnce() -> T) -> T {
    assert!(AVAILABLE || bug.is_none(), "this build has no planted bugs; see AVAILABLE");
    #[cfg(feature = "planted-bugs")]
    let _guard = active::plant(bug);
    act()
}

/// The bug planted on this thread.
#[cfg(feature = "planted-bugs")]
mod active {
    use std::cell::Cell;

    use crate::planted::Bug;

    thread_local! {
        static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
    }

    /// Removes the bug on drop, even if the run panics.
    pub(super) struct Guard(Option<Bug>);

    pub(super) fn plant(bug: Option<Bug>) -> Guard {
        Guard(PLANTED.replace(bug))
    }

    pub(super) fn holds(bug: Bug) -> bool {
        PLANTED.get() == Some(bug)
    }

    impl Drop for Guard {
        fn drop(&mut self) {
            PLANTED.set(self.0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique_and_round_trip() {
        for bug in Bug::ALL.iter().copied() {
            assert_eq!(Bug::from_name(bug.name()), Some(bug));
            assert!(bug.about().trim().ends_with('.'), "{} is described", bug.name());
        }
        assert_eq!(Bug::from_name("none"), None);
    }

    #[test]
    fn a_bug_is_planted_only_during_its_run() {
        let bug = Bug::TornFill;
        let planted_inside = with(AVAILABLE.then_some(bug), || planted(bug));
        assert_eq!(planted_inside, AVAILABLE);
        assert!(!planted(bug));
    }
}
