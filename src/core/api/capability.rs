//! Capabilities: what a cluster may do, and the feature level from which it may do so.
//!
//! Each release that adds messages or stored data has a new feature level. A cluster stays at its
//! level until the operator upgrades it, and until then no node may write or send anything that the
//! release of that level cannot read. Code asks for the capability that it needs, and
//! [`Capability::level`] holds the numbers. Redis commands have theirs in the command table.
//!
//! Members adopt a layout at different times, so a node checks its own layout before it stores
//! something new, even if a peer has sent it.

use super::Fault;

/// Something that a cluster may do only when all its members understand it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Capability {
    /// A layout has an extension, with the mode and the state of the ring.
    LayoutExtension,
    /// Nodes tell each other which mode they were started in.
    Modes,
    /// Members can be added, removed and replaced, and partitions move between them.
    RingChanges,
    /// Members report which of their partitions are incomplete.
    RingReports,
    /// A replica copies a partition in bulk, with its request ids.
    BulkTransfers,
    /// Members compare their wall clocks.
    ClockChecks,
    /// The journal keeps the addresses of members that have moved.
    StoredAddresses,
    /// Each partition has a log, for conditional writes, transactions and linearizable buckets.
    Consensus,
    /// A value may be a hash or a set.
    HashesAndSets,
    /// The numbered databases 1 to 15 take writes.
    Databases,
    /// Published messages and loaded scripts reach every node.
    Broadcasts,
    /// A bucket may have a search index.
    Search,

    /// Nodes belong to sites, and a bucket may have the consistency level `local` or `each`.
    Sites,
    /// A bucket may be single-partition or convergent.
    BucketKinds,
    /// A bucket may evict keys.
    Eviction,
    /// A bucket can be removed.
    BucketRemoval,
    /// Shards confirm that they have adopted a change to a bucket.
    BucketPropagation,
    /// The plain and the conditional writes of a key are put into one order.
    OrderedWrites,
    /// A value may be a list, a sorted set or a stream.
    OrderedCollections,
    /// A large collection is stored in pages, and can be read and written in parts.
    PagedCollections,
    /// A log keeps recent results under ids that nodes assign, so a node can retry any command.
    RecentResults,
    /// A leader names its successor to the other replicas.
    LeaderHandOff,
    /// A layout records the partitions that lost a majority of their replicas.
    MajorityLosses,
    /// `WATCH` records when it found a key absent.
    WatchedAbsence,
    /// A script carries the access scope of its user.
    ScopedScripts,
    /// The result of a script may hold types that only RESP3 has.
    Resp3Results,
    /// Nodes list their subscribed channels and patterns.
    ChannelListing,
    /// Changes to keys are published.
    KeyspaceNotifications,
    /// Replicas serve the change feed.
    ChangeFeed,
    /// A search may use fields, filters, sorting, cursors, counts and key prefixes.
    SearchFields,
    /// Replicas answer `verify` with digests.
    VerifyDigests,
    /// Nodes tell their peers that they are sick, full or nearly full.
    HealthReports,
    /// A node can ask its peers for their usage.
    UsageReports,
    /// Nodes tell each other where members can be reached.
    PeerLocations,

    /// A layout holds Redis settings, such as the standalone mode.
    RedisSettings,
    /// A bucket that has keys can change its partitioning.
    BucketConversion,
    /// Clocks drop the entries of actors that write no more.
    ActorRetirement,
    /// A member reports that its replicas are behind.
    LagReports,
    /// In a cluster with sites, a change of expiry names the version that it renews.
    SiteRenewals,
    /// A member that is not a voter answers the ballots of a forced removal.
    NonVoterBallots,
    /// The survivors of a lost majority reconcile their data, and can undo changes to pages.
    SurvivorReconciliation,
    /// A leader announces that it runs a large script, and extends the script's deadline.
    BusyLeaders,
    /// A log with a stable replica set decides in fewer steps.
    ConsensusShortcuts,
    /// A small change to a page is stored as a patch.
    PagePatches,
    /// A sorted set may keep the names of removed members for a while.
    StaleNames,
    /// A leader serves a snapshot of its partition.
    Snapshots,
    /// A request can ask a replica to wait for the outcome of its open vote.
    SettledRequests,
    /// A delete at `local` goes through the log if the log may have written its key.
    LoggedLocalDeletes,
    /// One message to a peer confirms many reads.
    SharedReads,
    /// Pipelined commands of a connection can share one request.
    SharedCalls,
    /// A session token carries the ring epoch.
    SessionEpochs,
    /// `SPUBLISH` reaches other nodes.
    ShardedChannels,
    /// A convergent bucket accepts TTLs and `MULTI`.
    ConvergentExpiry,
    /// A large convergent collection is stored in chunks, and is read and written in parts.
    ConvergentChunks,
    /// A convergent counter stores runs of increments, so a reset removes only those that it saw.
    CounterRuns,

    /// A bucket may keep all siblings, and a conditional write keeps those that it has not seen.
    AllowMult,
    /// All losing siblings expire with the value that overwrote them.
    LosersExpire,
    /// A value names the round of the log that wrote it, so that a plain write can outlast it.
    NamedRounds,
    /// A change that shortens an expiry names the version that it applies to.
    ShortenedExpiry,
    /// A delete of an absent key is answered as a read, and writes nothing.
    AbsentDeletes,
    /// A transaction may lock and commit keys of several partitions.
    SpanningTransactions,
    /// A transaction may be larger than a batch.
    LargeTransactions,
    /// In a linearizable bucket, a connection's commands take effect in order across keys.
    OrderedPipelines,
    /// The snapshots of all partitions can be taken at one consistent point.
    Cuts,
    /// `COPY` may name another database.
    CopyAcrossDatabases,
    /// The cluster stores libraries of Redis functions.
    Functions,
    /// A script travels to its leader without its source.
    ScriptDigests,
    /// A command that is sent to a leader again says how long it has waited.
    Resubmission,
    /// Votes, entries and results refer to a large value instead of repeating it.
    SharedPayloads,
    /// The consensus messages of one turn travel to a peer as one frame.
    Bundles,
    /// Nodes send invalidations for `CLIENT TRACKING`.
    ClientTracking,
    /// A publisher knows which nodes have subscribers, and skips the others.
    SubscriptionLeases,
    /// `PUBLISH` in a transaction counts its receivers.
    ReceiverCounts,
    /// The partitions in a cursor of the change feed share one list of actors.
    CompactCursors,
    /// Replicas compare their contents in the background.
    ContentCheck,
    /// Replicas count the members of a chunked collection instead of sending them.
    ChunkCounts,
    /// A read can ask for versions without their values.
    OutlineReads,
    /// A request about the whole ring asks each shard once, instead of each partition.
    Surveys,
    /// Members report how much room they have.
    RoomReports,
    /// A handover does not wait for a full owner if another owner has room.
    HandoverSkipsFullOwners,
    /// The copy of a returning partition includes the events that the receiver's WAL claims.
    ClaimedEvents,
    /// Nodes tell each other their additional client ports.
    PortAdvertisements,

    /// A bucket may have the consistency level `available`.
    AvailableBuckets,
    /// The versions of shared reads travel in fields of fixed width.
    PackedVersions,
    /// A leader returns the commands that a script has called, for `MONITOR`.
    ScriptTraces,
    /// An intent holds the results of transactions that share its commit.
    GroupResults,
    /// A transaction prepares the keys that it only overwrites without reading them first.
    UnreadPrepares,
    /// A member reports which replicas lack writes from an outage.
    LaggingReplicas,
    /// A key comparison lists only the dots of the keys on which the replicas probably agree.
    AbridgedListings,
    /// A member reports the partitions that it served before it learned of its rollback.
    RollbackReports,
    /// A voter that has lost its promises answers a ballot that needs every acceptor.
    UnanimousBallots,
    /// Replicas ask whether the owner of a lock is gone, and name it to the readers that it delays.
    LockOwners,
    /// A replica that has lost its locks treats every key as locked until it has recovered them.
    UntimedLockRecovery,
    /// Plain writes cannot invalidate what a transaction has read under its locks, and a write can
    /// take a lock from a transaction that only reads.
    LockedReads,
    /// A flush spares the strings that are set after it began, and a start reports a broken one.
    FlushCutoffs,
}

impl Capability {
    /// The first feature level that has this capability. A released level never changes.
    #[inline]
    #[expect(clippy::too_many_lines, reason = "one table, with a line for each capability")]
    pub const fn level(self) -> u32 {
        match self {
            Self::LayoutExtension
            | Self::Modes
            | Self::RingChanges
            | Self::RingReports
            | Self::BulkTransfers
            | Self::ClockChecks
            | Self::StoredAddresses
            | Self::Consensus
            | Self::HashesAndSets
            | Self::Databases
            | Self::Broadcasts
            | Self::Search => 2,
            Self::Sites
            | Self::BucketKinds
            | Self::Eviction
            | Self::BucketRemoval
            | Self::BucketPropagation
            | Self::OrderedWrites
            | Self::OrderedCollections
            | Self::PagedCollections
            | Self::RecentResults
            | Self::LeaderHandOff
            | Self::MajorityLosses
            | Self::WatchedAbsence
            | Self::ScopedScripts
            | Self::Resp3Results
            | Self::ChannelListing
            | Self::KeyspaceNotifications
            | Self::ChangeFeed
            | Self::SearchFields
            | Self::VerifyDigests
            | Self::HealthReports
            | Self::UsageReports
            | Self::PeerLocations => 3,
            Self::RedisSettings
            | Self::BucketConversion
            | Self::ActorRetirement
            | Self::LagReports
            | Self::SiteRenewals
            | Self::NonVoterBallots
            | Self::SurvivorReconciliation
            | Self::BusyLeaders
            | Self::ConsensusShortcuts
            | Self::PagePatches
            | Self::StaleNames
            | Self::Snapshots
            | Self::SettledRequests
            | Self::LoggedLocalDeletes
            | Self::SharedReads
            | Self::SharedCalls
            | Self::SessionEpochs
            | Self::ShardedChannels
            | Self::ConvergentExpiry
            | Self::ConvergentChunks
            | Self::CounterRuns => 4,
            Self::AllowMult
            | Self::LosersExpire
            | Self::NamedRounds
            | Self::ShortenedExpiry
            | Self::AbsentDeletes
            | Self::SpanningTransactions
            | Self::LargeTransactions
            | Self::OrderedPipelines
            | Self::Cuts
            | Self::CopyAcrossDatabases
            | Self::Functions
            | Self::ScriptDigests
            | Self::Resubmission
            | Self::SharedPayloads
            | Self::Bundles
            | Self::ClientTracking
            | Self::SubscriptionLeases
            | Self::ReceiverCounts
            | Self::CompactCursors
            | Self::ContentCheck
            | Self::ChunkCounts
            | Self::OutlineReads
            | Self::Surveys
            | Self::RoomReports
            | Self::HandoverSkipsFullOwners
            | Self::ClaimedEvents
            | Self::PortAdvertisements => 5,
            Self::AvailableBuckets
            | Self::PackedVersions
            | Self::LaggingReplicas
            | Self::AbridgedListings
            | Self::ScriptTraces
            | Self::GroupResults
            | Self::UnreadPrepares
            | Self::FlushCutoffs
            | Self::RollbackReports
            | Self::LockedReads
            | Self::UnanimousBallots
            | Self::LockOwners
            | Self::UntimedLockRecovery => 6,
        }
    }

    /// Whether a cluster at `feature_level` has this capability.
    #[inline]
    pub fn exists_at(self, feature_level: impl Into<u64>) -> bool {
        feature_level.into() >= u64::from(self.level())
    }

    /// The refusal of `what`, which needs this capability, by a cluster that lacks it.
    pub(crate) fn refusal(self, what: &str) -> Fault {
        needs_level(what.to_owned(), self.level())
    }
}

/// The refusal of something that needs a higher feature level than the cluster has.
pub(crate) fn needs_level(what: String, level: u32) -> Fault {
    let instead = format!(
        "it needs feature level {level}; upgrade every node, then run `peerage cluster upgrade`"
    );
    Fault::NotSupported { what, instead }
}
