//! Every public module, type, variant, constant and function of release e919b45, and every method
//! that can be named without type arguments. The list was taken from that release's rustdoc output.
//! Lines are only ever added: a path that stops resolving breaks somebody's program.

#![allow(unused_imports, reason = "the imports are the test")]

const _: () = {
    use peerage::{
        api, causality, cli, client, cluster, config, hash, limits, load, marks, planted, server,
        shard, sim, store, time, turn, wire,
    };
};
const _: () = {
    use peerage::api::{
        Access, Attempt, BUCKET_NAME_BYTES_MAX, BadTokens, BatchKind, Bucket, BucketChange,
        Buckets, Cause, Compared, Concurrent, Conflicts, Denial, ENDS, EXPIRY_MS_MAX, Expiry,
        Explained, Fate, Fault, Grant, Holding, IN_SESSION, Item, Known, Level, Merge, OnlyIf, Op,
        Outcome, Page, Policy, Read, Replica, Reply, Request, RequestId, Role, SEVERAL_KEYS, Scan,
        Session, Settled, Standing, TOKEN_BYTES, TTL_WORDS, Tokens, VERIFIED_MAX, Verified,
        Version, WriteContext, Written, is_bucket_name, is_name, may_have_more_keys, print_of_part,
    };
};
const _: () = {
    use peerage::api::Attempt::{Again, First};
};
const _: () = {
    use peerage::api::BatchKind::{Any, Finish, Isolated, Part};
};
const _: () = {
    use peerage::api::Cause::{
        Comparison, Expiry, Hint, Led, Notes, ReadRepair, Sync, Unsaid, Write,
    };
};
const _: () = {
    use peerage::api::Concurrent::{Siblings, Winner};
};
const _: () = {
    use peerage::api::Denial::{
        NoTokens, NotAuthenticated, NotPermitted, TooManyFailures, WrongToken,
    };
};
const _: () = {
    use peerage::api::Expiry::{After, At, Kept, Never};
};
const _: () = {
    use peerage::api::Fate::{Replaced, Shown, Sibling};
};
const _: () = {
    use peerage::api::Fault::{
        BadBucket, BadContext, BadCursor, BadLevel, BadRequest, BadSession, BatchTooLarge, Damaged,
        Denied, DiskFull, DuplicateKey, KeyTooLarge, NoBucket, NoCluster, NotOneGroup,
        NotSupported, OutOfMemory, OutcomeUnknown, Overloaded, RequestIdRefused, RequestIdReused,
        ShuttingDown, Stale, TimedOut, TooManySiblings, Unavailable, ValueTooLarge,
    };
};
const _: () = {
    use peerage::api::Holding::{Unknown, Versions};
};
const _: () = {
    use peerage::api::Known::{Applied, NotApplied, Unknown};
};
const _: () = {
    use peerage::api::Level::{All, One, Quorum, Sloppy, Strict};
};
const _: () = {
    use peerage::api::Merge::{Json, Max, Min, Union};
};
const _: () = {
    use peerage::api::Op::{
        Batch, Conflicts, Count, Define, Delete, Expire, Explain, Get, Outcome, Put, Scan, Verify,
    };
};
const _: () = {
    use peerage::api::Outcome::{Refused, Unknown};
};
const _: () = {
    use peerage::api::Reply::{
        BatchWritten, Conflicts, Count, Defined, Explained, Fault, Outcome, Page, Read, Unchanged,
        Verified, Written,
    };
};
const _: () = {
    use peerage::api::Role::{Admin, Read, Write};
};
const _: () = {
    use peerage::api::Standing::{Behind, Equal, Rebuilding, Silent};
};
const _: () = {
    use peerage::api::WriteContext::{Known, Shown, Token};
};
const _: () = {
    use peerage::causality::{
        Actor, ContextError, Dot, Dots, Entry, NodeId, NodeTag, Object, PartitionClock, Put, Ring,
        SessionPart, SessionToken, VersionVector, decode_context, encode_context, fill,
        fill_from_siblings, merge, put, strip,
    };
};
const _: () = {
    use peerage::causality::ContextError::{Malformed, OtherKey, TooLong};
};
const _: () = {
    use peerage::cli::main;
};
const _: () = {
    use peerage::client::{
        Answer, Call, Client, Context, Deleted, Error, Item, Kind, Known, Level, Page, Reason,
        Record, Refused, Request, RequestId, Scan, Siblings, Unknown, Written, new_request_id,
    };
};
const _: () = {
    use peerage::client::Error::{Refused, Unknown};
};
const _: () = {
    use peerage::client::Kind::{Read, Write};
};
const _: () = {
    use peerage::client::Known::{Applied, NotApplied, Unknown};
};
const _: () = {
    use peerage::client::Level::{All, One, Quorum, Sloppy, Strict};
};
const _: () = {
    use peerage::cluster::{
        CAPACITY_DEFAULT, Claim, Cluster, ClusterId, ControlRecord, Digests, Exchange,
        GOSSIP_MS_DEFAULT, Health, Hello, Input, Layout, LayoutHash, Member, Message, Next, Nonce,
        NotProven, Output, Owners, Phase, Proof, Recall, Refusal, Role, SECRET_BYTES, Said, Secret,
        Settings, Severity, View, message, node_id, place,
    };
};
const _: () = {
    use peerage::cluster::Health::{Alive, Down, Left, Suspect};
};
const _: () = {
    use peerage::cluster::Input::{
        Change, DialFailed, Digests, Durable, LinkDown, LinkUp, NotAdmitted, Peer, Rebuilt,
        Refused, Stop, Stored, Tick,
    };
};
const _: () = {
    use peerage::cluster::Message::{
        Ack, Belongs, BirthSeeds, GossipAck, GossipSyn, GossipSynAck, Holds, JoinPending,
        JoinRefused, JoinRequest, LayoutPull, LayoutPush, Leaving, PaxAccept, PaxAccepted,
        PaxPrepare, PaxPromise, PaxReject, Ping, PingReq, PingReqAck, Remembers,
    };
};
const _: () = {
    use peerage::cluster::NotProven::{OtherNode, OutOfTurn, Reflected, WrongProof};
};
const _: () = {
    use peerage::cluster::Phase::{Member, Refused, Unborn};
};
const _: () = {
    use peerage::cluster::Recall::{Asking, Lost, Whole};
};
const _: () = {
    use peerage::cluster::Said::{Challenge, Proof};
};
const _: () = {
    use peerage::cluster::Severity::{Info, Warning};
};
const _: () = {
    use peerage::cluster::message::{
        Ballot, BirthSeeds, CODE_BAD_HELLO, CODE_CLUSTER_FULL, CODE_IDENTITY_CLONED,
        CODE_IDENTITY_IN_USE, CODE_MEMORY_LOST, CODE_NAME_TAKEN, CODE_OTHER_CLUSTER, CODE_REMOVED,
        CODE_SEED_IS_SELF, CODE_STARTING, CODE_STOPPING, Extent, Fact, Hello, Known, Message,
        Neighbor, News, Refusal, Remembered, Seed,
    };
};
const _: () = {
    use peerage::cluster::message::Fact::{Addresses, Digest, Incarnation, Layout, Left, Suspects};
};
const _: () = {
    use peerage::cluster::message::Message::{
        Ack, Belongs, BirthSeeds, GossipAck, GossipSyn, GossipSynAck, Holds, JoinPending,
        JoinRefused, JoinRequest, LayoutPull, LayoutPush, Leaving, PaxAccept, PaxAccepted,
        PaxPrepare, PaxPromise, PaxReject, Ping, PingReq, PingReqAck, Remembers,
    };
};
const _: () = {
    use peerage::config::{Config, Durability};
};
const _: () = {
    use peerage::config::Durability::{Always, Interval, Os};
};
const _: () = {
    use peerage::hash::{
        BucketId, CURSOR_MARKS, DEFAULT_BUCKET, Fingerprint, Key, PartitionId, SLOTS, Token, crc16,
        digest, equal, fold, slot,
    };
};
const _: () = {
    use peerage::limits::{
        ANSWER_BYTES_MAX, AUTH_FAILURES_MAX, AUTH_FAILURES_MS, AUTH_MS_DEFAULT, BATCH_BYTES_MAX,
        BATCH_KEYS_MAX, BATCHES_BYTES_MAX, BUCKETS_MAX, CACHE_SHARE, CACHED_RECORD_BYTES_MAX,
        CALM_MS, CHANGE_TIMEOUT_MS, CLIENT_BYTES_MAX_DEFAULT, CLIENT_BYTES_MIN,
        CONNECTION_REPLY_BYTES_MAX, CONNECTION_REQUESTS_MAX, CONNECTIONS_CEILING,
        CONNECTIONS_MAX_DEFAULT, CONNECTIONS_PER_ADDRESS_MAX, CONNECTIONS_RESERVED,
        CONTEXT_BYTES_MAX, DENIALS_MAX, DOTS_NAMED_MAX, DOTS_NAMED_MIN, EXPIRED_KEPT_MS,
        EXPIRED_LOOK_MS, EXPIRED_RECORDS_MAX, FIRST_REQUEST_MS_DEFAULT, FRAME_BYTES_MAX,
        HEDGE_MS_MAX, HELD_BYTES_MAX, HINT_BYTES_DEFAULT, HINT_BYTES_LEAST, INBOX_BYTES_MAX,
        INBOX_INPUTS_MAX, INLINE_BYTES_MAX, JSON_DEPTH_MAX, JSON_LINE_BYTES_EXTRA, KEEPALIVE_MS,
        KEY_BYTES_MAX, KEYS_LIMIT_DEFAULT, LINK_QUEUE_BYTES_MAX, LOSER_AGE_MS_MAX, LOSER_BYTES_MAX,
        LOSERS_MAX, MEMBER_PATIENCE_MS, MEMORY_BYTES_MIN, MEMORY_PERCENT, NODES_MAX,
        OWED_MEMORY_MS, PAGE_BYTES_MAX, PAGE_KEYS_MAX, PARKED_INPUTS_MAX, PARTITIONS_DEFAULT,
        PARTITIONS_MAX, PASSED_ON_MEMORY_MS, PASSED_ON_REMEMBERED, PATIENCE_MS_CEILING, PRESSED_MS,
        PRESSED_READ_BYTES, READ_TIMEOUT_MS, REFUSAL_MS, REFUSALS_MAX, REPLICAS_DEFAULT,
        REPLICAS_MAX, REQUEST_MEMORY_MS, REQUEST_MS_DEFAULT, REQUESTS_REMEMBERED, RESERVE_SEGMENTS,
        RESP_ARRAY_MAX, RESP_BULK_BYTES_MAX, RESP_NAMES_BYTES_MAX, RETRY_NOTES_MAX,
        RETRY_NOTES_WATCHED_MAX, RULES_MAX, SCRUB_MS, SEGMENT_BYTES, SEGMENT_BYTES_CEILING,
        SEGMENT_BYTES_FIRST, SEGMENT_BYTES_MIN, SESSION_ENTRIES_MAX, SESSION_SHOWN_KEYS_MAX,
        SESSION_SHOWN_MS, SHARDS_MAX, SIBLING_BYTES_MAX, SIBLINGS_MAX, SLOW_BYTES_PER_MS,
        STRANGER_ARGUMENTS_MAX, STRANGER_BYTES_MAX, STRANGER_REPLY_BYTES_MAX, STRANGERS_MAX,
        SWEEP_MS, SYNC_BYTES_MAX, SYNC_BYTES_PER_S_DEFAULT, SYNC_BYTES_PER_S_MIN, SYNC_INTERVAL_MS,
        TAIL_BYTES_MAX, TIMEOUT_MS_MAX, TURN_INPUTS_MAX, UNDURABLE_BYTES_MAX, UNREAD_MS_DEFAULT,
        UNSENT_BYTES_MAX, VALUE_BYTES_CEILING, VALUE_BYTES_MAX_DEFAULT, VERIFY_TIMEOUT_MS,
        VOTERS_MAX, WRITE_TIMEOUT_MS,
    };
};
const _: () = {
    use peerage::load::{
        Count, Json, Mix, Operation, Outcome, Plan, Resp, Tally, Wire, bulk_keys, cpu_time, key,
        listener, run, value,
    };
};
const _: () = {
    use peerage::load::Mix::{Bulk, Fill, Get, Mixed, Set};
};
const _: () = {
    use peerage::load::Operation::{Bulk, Get, Set};
};
const _: () = {
    use peerage::load::Outcome::{Absent, Done, Failed};
};
const _: () = {
    use peerage::marks::{Marks, NAMES, take};
};
const _: () = {
    use peerage::planted::{AVAILABLE, Bug};
};
const _: () = {
    use peerage::planted::Bug::{
        AckBeforeSync, ActorKept, BatchLeftHalf, BatchLogForgotten, BatchLogOfOne, BulkHalfApplied,
        CheckpointNewerThanLog, ClockBeforeData, CompactionDropsLive, CompactionNotProved,
        ComparedTooEarly, ContextIgnored, CopyAdmitted, CounterResumed, CrcNotOverLength,
        DamageReadOnce, DamageTakenForAbsent, DamageTakenForTornTail, DeletedUnheard,
        DeletesNotSent, DirectoryNotSynced, DiskFullAcknowledged, EpochNotDurable, ExpiredShown,
        ExpiryResurrected, FillBeyondBase, HealedByClock, HintDeletedWhenSent, HintNotDurable,
        LastWriterWins, OwedPartForgotten, OwedPartRefused, PromiseNotDurable, QuorumOneShort,
        ReadRepairDowngrades, RebuildingAnswers, ReceiveWithoutFill, RefusedButApplied,
        ReplicaOverwrites, ReplyBeforeDurable, ResidueNotCompared, RetryMakesASibling,
        RetryNotNoted, SealedActorDropped, SessionIgnored, SloppyCountedAsHome, StraysRemovedFirst,
        SyncRetried, TornFill, VoteForgotten, ZombieIncarnation,
    };
};
const _: () = {
    use peerage::server::{
        Counter, DirectoryError, Failure, IdentityError, LinkControl, Metrics, Node, NodeOptions,
        StartError,
    };
};
const _: () = {
    use peerage::server::DirectoryError::{File, Foreign, Identity, InUse, NoIdentity, Other};
};
const _: () = {
    use peerage::server::IdentityError::{Damaged, File, Newer, NoRandomness};
};
const _: () = {
    use peerage::server::StartError::{
        BadConfig, Directory, Exposed, Listen, Log, Refused, System,
    };
};
const _: () = {
    use peerage::shard::{
        BATCH_LOG_BUCKET, Batch, Counters, Divergence, Group, HINT_BUCKET, HintBytes, HintsHeld,
        IndexEntry, Input, Late, Lookup, Message, Output, REFUSED_BUCKET, Record, Records,
        Recovered, Seq, Shard, ShardConfig, ShardId, Stamp, SyncConfig, Table, Ticket, hinted,
        message,
    };
};
const _: () = {
    use peerage::shard::Input::{Client, Digests, Durable, Fetched, Peer, Tick, View};
};
const _: () = {
    use peerage::shard::Late::{TimedOut, Unknown};
};
const _: () = {
    use peerage::shard::Lookup::{Absent, Cold, Found, Unknown};
};
const _: () = {
    use peerage::shard::Message::{
        Applied, Apply, ClockSummary, CompareKeys, Count, CountReply, Explain, ExplainReply,
        Forward, ForwardReply, Held, Hint, Hold, Outcome, OutcomeReply, Page, PageReply, Read,
        ReadReply, Release, Replicate, ReplicateAck, ReplicateBatch, Verify, VerifyReply,
    };
};
const _: () = {
    use peerage::shard::message::{
        CallId, HoldWork, Message, Nack, PageOf, ReadAnswer, Recollection, ReplicaItem, Route,
        Witness,
    };
};
const _: () = {
    use peerage::shard::message::HoldWork::{Merge, Put};
};
const _: () = {
    use peerage::shard::message::Message::{
        Applied, Apply, ClockSummary, CompareKeys, Count, CountReply, Explain, ExplainReply,
        Forward, ForwardReply, Held, Hint, Hold, Outcome, OutcomeReply, Page, PageReply, Read,
        ReadReply, Release, Replicate, ReplicateAck, ReplicateBatch, Verify, VerifyReply,
    };
};
const _: () = {
    use peerage::shard::message::Nack::{
        DiskFull, Done, Expired, HintsFull, NotOwner, Overloaded, Rebuilding, Stopping,
    };
};
const _: () = {
    use peerage::shard::message::PageOf::{Bucket, Conflicts, Remains, Replica, Token};
};
const _: () = {
    use peerage::shard::message::ReadAnswer::{Digest, Object, Refused, Unknown};
};
const _: () = {
    use peerage::shard::message::Recollection::{Applied, Denied, Unheard, Unsure};
};
const _: () = {
    use peerage::shard::message::Route::{Partition, Shard};
};
const _: () = {
    use peerage::sim::{
        Action, Answered, Area, Astray, CATALOGUE, ClientFault, Complaint, Context, Copy, Damage,
        Death, DiskFault, DiskFaults, Dying, EventId, Expectation, Facts, Fault, Forgery, Instead,
        Kind, Lane, LinkFault, MARK_EVENTS, Names, Network, NetworkFaults, NodeFault, ONLY_IF,
        Operation, Options, Outcome, Parcel, Part, Place, Progress, Request, Rotting, SECTOR_BYTES,
        Scenario, Shape, Shrunk, SimDisk, Step, Tally, Told, Trace, TraceEvent, Unsynced, World,
        application, oracle, report, run, shrink, strength,
    };
};
const _: () = {
    use peerage::sim::Action::{Ask, Fault};
};
const _: () = {
    use peerage::sim::Answered::{Ok, Refused, Unknown, Values};
};
const _: () = {
    use peerage::sim::Area::{Client, Disk, Network, Operator, Process};
};
const _: () = {
    use peerage::sim::Astray::{Lost, Misdirected};
};
const _: () = {
    use peerage::sim::ClientFault::{HalfRequest, Silence};
};
const _: () = {
    use peerage::sim::Context::{Absent, Empty, Forged, LastRead};
};
const _: () = {
    use peerage::sim::DiskFault::{Astray, Death, Error, Full, LoseFile, Rot, Slow, Stuck};
};
const _: () = {
    use peerage::sim::Dying::{Crash, PowerLoss, Rot};
};
const _: () = {
    use peerage::sim::Expectation::{Converged, Values};
};
const _: () = {
    use peerage::sim::Facts::{
        Answered, Arrived, Asked, Cuts, Durable, Fault, Heard, Nothing, Put, Sent, Violation,
    };
};
const _: () = {
    use peerage::sim::Fault::{
        Client, Clock, Crash, Disk, Heal, Link, Node, OneWay, Partition, Pause, PowerLoss, Start,
    };
};
const _: () = {
    use peerage::sim::Forgery::{Damaged, Future, OtherCluster, OtherKey};
};
const _: () = {
    use peerage::sim::Instead::{At, Nowhere};
};
const _: () = {
    use peerage::sim::Lane::{Client, Node, World};
};
const _: () = {
    use peerage::sim::LinkFault::{Clog, CutShort};
};
const _: () = {
    use peerage::sim::Names::{Any, Manifest};
};
const _: () = {
    use peerage::sim::NodeFault::{
        Backup, Bucket, Clone, Drift, Freeze, Reshard, Restore, Slow, Wipe,
    };
};
const _: () = {
    use peerage::sim::Part::{Client, Groups, Jump, Node, Nodes, Number, Time, Word};
};
const _: () = {
    use peerage::sim::Request::{Bulk, Count, Delete, Expire, Explain, Get, Scan, Set};
};
const _: () = {
    use peerage::sim::Rotting::{Anywhere, Header, Last, Newest, Record, Sealed, Sector};
};
const _: () = {
    use peerage::sim::Shape::{Client, Groups, Jump, Node, Nodes, Number, Time, Word};
};
const _: () = {
    use peerage::sim::Told::{Ok, Refused, Unknown};
};
const _: () = {
    use peerage::sim::Unsynced::{All, None, Random};
};
const _: () = {
    use peerage::sim::application::{
        Answer, Application, Draws, End, Next, Question, Trial, first_failure, try_once,
    };
};
const _: () = {
    use peerage::sim::application::Answer::{Done, Refused, Unknown, Values};
};
const _: () = {
    use peerage::sim::application::Next::{Ask, Stop, Wait};
};
const _: () = {
    use peerage::sim::oracle::{
        Claim, Fate, History, Mint, Reader, Seen, Violation, Walk, Witnessed, WriteId,
    };
};
const _: () = {
    use peerage::sim::oracle::Claim::{Forged, Known, Seen, Shown};
};
const _: () = {
    use peerage::sim::oracle::Fate::{Acknowledged, Open, Refused};
};
const _: () = {
    use peerage::sim::report::{
        Cut, FORMAT, Gap, Lane, LaneKind, Past, Row, RowKind, Story, Tone, VERSION, Version,
        VersionState, html, json, shiviz, story, timeline,
    };
};
const _: () = {
    use peerage::sim::report::LaneKind::{Client, Judge, Node, World};
};
const _: () = {
    use peerage::sim::report::RowKind::{
        Answer, Arrive, Ask, Durable, Fault, Put, Question, Reply, Send, Start, Stop, Unheard,
        Violation,
    };
};
const _: () = {
    use peerage::sim::report::Tone::{Bad, Born, Ok, Plain, Refused, Siblings, Unknown};
};
const _: () = {
    use peerage::sim::report::VersionState::{Live, Replaced, Unseen, Wronged};
};
const _: () = {
    use peerage::sim::strength::{ASSERTION, Measured, measure, mix, try_seed};
};
const _: () = {
    use peerage::store::{
        Damage, DamagedRegion, Disk, DiskDone, DiskError, DiskOp, Event, FileName, IoId, Log,
        LogBatch, LogConfig, LogError, LogNote, LogStatus, ReadId, ReadRequest, Recovered,
        RecoveredShard, Store, disk, inspect,
    };
};
const _: () = {
    use peerage::store::DiskDone::{Bytes, Done, Files, Space};
};
const _: () = {
    use peerage::store::DiskError::{Failed, Full, NotFound};
};
const _: () = {
    use peerage::store::DiskOp::{
        Create, List, Read, Remove, Rename, Reserve, Space, Sync, SyncDir, Write,
    };
};
const _: () = {
    use peerage::store::Event::{ControlDurable, Fatal, Note, Notice, Recovered, Stored};
};
const _: () = {
    use peerage::store::FileName::{Manifest, ManifestNew, Prepared, Segment, Sidecar};
};
const _: () = {
    use peerage::store::LogError::{Io, NewerFormat, NoRoom, OlderFormat, OtherNode, Worn};
};
const _: () = {
    use peerage::store::LogNote::{Ask, Moved, Placed, Release, Rotten, Segment, Space};
};
const _: () = {
    use peerage::store::disk::{Disk, DiskDone, DiskError, DiskOp, FileName, IoId};
};
const _: () = {
    use peerage::store::disk::DiskDone::{Bytes, Done, Files, Space};
};
const _: () = {
    use peerage::store::disk::DiskError::{Failed, Full, NotFound};
};
const _: () = {
    use peerage::store::disk::DiskOp::{
        Create, List, Read, Remove, Rename, Reserve, Space, Sync, SyncDir, Write,
    };
};
const _: () = {
    use peerage::store::disk::FileName::{Manifest, ManifestNew, Prepared, Segment, Sidecar};
};
const _: () = {
    use peerage::store::inspect::{
        Inspected, InspectedKind, InspectedSegment, decode_unproven, encode_record,
    };
};
const _: () = {
    use peerage::store::inspect::InspectedKind::{Clock, Commit, Control, Key, Noop, Request};
};
const _: () = {
    use peerage::time::{Hlc, HlcClock, Mono, Now, SKEW_MS_MAX};
};
const _: () = {
    use peerage::turn::{Turn, Worker};
};
const _: () = {
    use peerage::wire::{
        Call, Connection, Facts, Gauges, commands, detach, peer, reply_bytes, too_many_clients,
        too_many_of_address,
    };
};
const _: () = {
    use peerage::wire::commands::{Command, Group, Subcommand, TABLE, Verb, Verdict, find};
};
const _: () = {
    use peerage::wire::commands::Group::{Connection, Node, Read, Refused, Removal, Write};
};
const _: () = {
    use peerage::wire::commands::Verb::{
        Auth, Client, Cluster, Command, Config, Dbsize, Del, Echo, Exists, Expire, Expireat,
        Expiretime, Get, Getdel, Getex, Hello, Info, Keys, KvBucket, KvConflicts, KvConsistency,
        KvDel, KvExplain, KvGet, KvId, KvOutcome, KvPut, KvSession, KvVerify, Mget, Mset,
        NoRedirect, Persist, Pexpire, Pexpireat, Pexpiretime, Ping, Psetex, Pttl, Quit, Reset,
        Scan, Select, Set, Setex, Strlen, Time, Ttl, Type,
    };
};
const _: () = {
    use peerage::wire::commands::Verdict::{Later, Never, Served};
};
const _: () = {
    use peerage::wire::peer::{
        Entry, Frame, FrameError, Greeting, Link, PROTOCOL_MAX, PROTOCOL_MIN, Refusal, agree,
        decode, decode_entry, decode_greeting, encode, encode_entry,
    };
};
const _: () = {
    use peerage::wire::peer::Entry::{Refused, Said};
};
const _: () = {
    use peerage::wire::peer::Frame::{Cluster, Hello, HelloAck, Refusal, Shard};
};
const _: () = {
    use peerage::wire::peer::FrameError::{
        Checksum, Malformed, NoCommonVersion, SecretAsked, TooLong, TooShort, UnknownKind,
        UnknownVersion,
    };
};
const _: () = {
    use peerage::wire::peer::Link::{Control, Data};
};
const _: () = {
    use peerage::api::Access as T;
    let _ = (T::new, T::is_let_in, T::require, T::authenticate, T::forget);
    let _ = (T::take_failures, T::deny_for);
};
const _: () = {
    use peerage::api::BatchKind as T;
    let _ = T::is_owed;
};
const _: () = {
    use peerage::api::Buckets as T;
    let _ = (T::by_name, T::has, T::policy, T::rule, T::change, T::apply);
};
const _: () = {
    use peerage::api::Cause as T;
    let _ = (T::code, T::of, T::name);
};
const _: () = {
    use peerage::api::Compared as T;
    let _ = T::is_equal;
};
const _: () = {
    use peerage::api::Concurrent as T;
    let _ = (T::name, T::from_name);
};
const _: () = {
    use peerage::api::Denial as T;
    let _ = T::code;
};
const _: () = {
    use peerage::api::Expiry as T;
    let _ = (T::after_seconds, T::at_leader);
};
const _: () = {
    use peerage::api::Explained as T;
    let _ = T::versions;
};
const _: () = {
    use peerage::api::Fate as T;
    let _ = T::name;
};
const _: () = {
    use peerage::api::Fault as T;
    let _ = (T::code, T::outcome);
};
const _: () = {
    use peerage::api::Grant as T;
    let _ = (T::of, T::line);
};
const _: () = {
    use peerage::api::Item as T;
    let _ = T::bytes;
};
const _: () = {
    use peerage::api::Known as T;
    let _ = T::name;
};
const _: () = {
    use peerage::api::Level as T;
    let _ = (T::ALL, T::required, T::name, T::from_name);
};
const _: () = {
    use peerage::api::Merge as T;
    let _ = (T::ALL, T::name, T::from_name);
};
const _: () = {
    use peerage::api::OnlyIf as T;
    let _ = T::allows;
};
const _: () = {
    use peerage::api::Op as T;
    let _ = (T::print, T::key, T::bucket, T::bytes, T::is_write, T::expiry);
};
const _: () = {
    use peerage::api::Read as T;
    let _ = T::of;
};
const _: () = {
    use peerage::api::Request as T;
    let _ = (T::new, T::takes);
};
const _: () = {
    use peerage::api::RequestId as T;
    let _ = (T::of_node, T::of_time, T::is_given, T::unix_ms, T::unix_ms_of_node);
    let _ = (T::from_text, T::mark);
};
const _: () = {
    use peerage::api::Role as T;
    let _ = (T::ALL, T::name, T::parse);
};
const _: () = {
    use peerage::api::Session as T;
    let _ = (T::note_call, T::note_answer, T::note_shown, T::take_context);
    let _ = (T::note_written, T::part, T::new, T::reset);
};
const _: () = {
    use peerage::api::Standing as T;
    let _ = (T::name, T::lacks);
};
const _: () = {
    use peerage::api::Tokens as T;
    let _ = (T::parse, T::is_empty, T::grants);
};
const _: () = {
    use peerage::causality::Actor as T;
    let _ = (T::new, T::tag, T::epoch, T::of_tries);
};
const _: () = {
    use peerage::causality::Dot as T;
    let _ = T::is_note;
};
const _: () = {
    use peerage::causality::Entry as T;
    let _ = (T::register, T::is_over, T::mark, T::name, T::leave_out_value);
};
const _: () = {
    use peerage::causality::NodeId as T;
    let _ = T::tag;
};
const _: () = {
    use peerage::causality::Object as T;
    let _ = (T::of_event, T::supersedes, T::is_void, T::plain, T::winner, T::shown);
    let _ = (T::ends, T::hide_expired, T::dots, T::cover, T::vector_clock);
};
const _: () = {
    use peerage::causality::PartitionClock as T;
    let _ = (T::new, T::upto, T::contains, T::base_of, T::add, T::add_run, T::join);
    let _ = (T::bases, T::is_within, T::is_empty, T::actors, T::scattered);
    let _ = (T::events, T::digest, T::lacks, T::common);
};
const _: () = {
    use peerage::causality::SessionToken as T;
    let _ = (T::is_new, T::is_overgrown, T::part, T::note, T::settle, T::join);
    let _ = (T::encode, T::decode);
};
const _: () = {
    use peerage::causality::VersionVector as T;
    let _ = (T::new, T::get, T::covers, T::raise, T::raise_to, T::join);
    let _ = (T::dominates, T::iter, T::len, T::is_empty, T::notes, T::has_notes);
    let _ = (T::note_retry, T::deletes);
};
const _: () = {
    use peerage::client::Answer as T;
    let _ = (T::to_json, T::is_ok, T::is_not_found, T::claim, T::raw, T::text);
    let _ = (T::number, T::list, T::objects, T::bytes, T::decoded, T::value);
    let _ = (T::values, T::optional_values, T::acks, T::page);
};
const _: () = {
    use peerage::client::Call as T;
    let _ = (T::read, T::write, T::get, T::siblings, T::set, T::delete, T::scan);
    let _ = (T::is_in_session, T::kind, T::outcome, T::request_id, T::first_try);
    let _ = (T::id, T::ttl, T::text, T::number, T::json, T::bytes, T::level);
    let _ = (T::replicas, T::line);
};
const _: () = {
    use peerage::client::Client as T;
    let _ = (T::ping, T::count, T::scan, T::session, T::with_timeout);
    let _ = (T::starting_at, T::call, T::pipeline);
};
const _: () = {
    use peerage::client::Context as T;
    let _ = (T::nothing_seen, T::token);
};
const _: () = {
    use peerage::client::Error as T;
    let _ = (T::code, T::text, T::retry_after_ms, T::is_unknown);
};
const _: () = {
    use peerage::client::Known as T;
    let _ = T::name;
};
const _: () = {
    use peerage::client::Level as T;
    let _ = (T::ALL, T::required, T::name, T::from_name);
};
const _: () = {
    use peerage::client::RequestId as T;
    let _ = (T::of_node, T::of_time, T::is_given, T::unix_ms, T::unix_ms_of_node);
    let _ = (T::from_text, T::mark);
};
const _: () = {
    use peerage::client::Scan as T;
    let _ = (T::with_values, T::level, T::from_cursor, T::page_keys, T::cursor);
    let _ = (T::next, T::next_page);
};
const _: () = {
    use peerage::cluster::Claim as T;
    let _ = T::is_of;
};
const _: () = {
    use peerage::cluster::Cluster as T;
    let _ = (T::remembers, T::extent, T::hello, T::may_greet, T::admit, T::new);
    let _ = (T::step, T::deadline, T::promised);
};
const _: () = {
    use peerage::cluster::ClusterId as T;
    let _ = T::cursor_mark;
};
const _: () = {
    use peerage::cluster::Exchange as T;
    let _ = (T::dial, T::answer, T::hear);
};
const _: () = {
    use peerage::cluster::Health as T;
    let _ = T::name;
};
const _: () = {
    use peerage::cluster::Layout as T;
    let _ = (T::born, T::with_newcomers, T::hash, T::row, T::ring, T::fallbacks);
    let _ = T::owned_by;
};
const _: () = {
    use peerage::cluster::Recall as T;
    let _ = T::text;
};
const _: () = {
    use peerage::cluster::Secret as T;
    let _ = (T::new, T::parse, T::to_hex);
};
const _: () = {
    use peerage::cluster::Settings as T;
    let _ = T::node;
};
const _: () = {
    use peerage::cluster::View as T;
    let _ = (T::reaches, T::standing);
};
const _: () = {
    use peerage::hash::BucketId as T;
    let _ = (T::named, T::is_own);
};
const _: () = {
    use peerage::hash::Fingerprint as T;
    let _ = (T::add, T::finish);
};
const _: () = {
    use peerage::hash::Key as T;
    let _ = (T::new, T::at);
};
const _: () = {
    use peerage::hash::PartitionId as T;
    let _ = T::tokens;
};
const _: () = {
    use peerage::hash::Token as T;
    let _ = (T::MAX, T::partition, T::of_slot, T::block, T::with_mark, T::mark);
    let _ = (T::cursor, T::at_cursor, T::slot);
};
const _: () = {
    use peerage::load::Count as T;
    let _ = T::now;
};
const _: () = {
    use peerage::marks::Marks as T;
    let _ = (T::hit, T::missed);
};
const _: () = {
    use peerage::planted::Bug as T;
    let _ = (T::ALL, T::name, T::about, T::from_name);
};
const _: () = {
    use peerage::server::Counter as T;
    let _ = T::count;
};
const _: () = {
    use peerage::server::LinkControl as T;
    let _ = (T::partition, T::heal);
};
const _: () = {
    use peerage::server::Node as T;
    let _ = (T::start, T::client_addr, T::cluster_addr, T::name, T::id, T::view);
    let _ = (T::views, T::failed, T::failures, T::metrics, T::log_status);
    let _ = (T::shutdown, T::kill);
};
const _: () = {
    use peerage::server::StartError as T;
    let _ = T::exit_code;
};
const _: () = {
    use peerage::shard::HintsHeld as T;
    let _ = T::and;
};
const _: () = {
    use peerage::shard::Input as T;
    let _ = T::key;
};
const _: () = {
    use peerage::shard::Late as T;
    let _ = T::fault;
};
const _: () = {
    use peerage::shard::Message as T;
    let _ = (T::left_ms, T::set_left_ms, T::route);
};
const _: () = {
    use peerage::shard::Shard as T;
    let _ = (T::take_detours, T::hints, T::take_hint_news, T::divergence, T::new);
    let _ = (T::deadline, T::has_work, T::counters, T::logged_batches, T::waiting);
};
const _: () = {
    use peerage::shard::Stamp as T;
    let _ = (T::flags, T::of_flags);
};
const _: () = {
    use peerage::shard::message::CallId as T;
    let _ = (T::new, T::shard);
};
const _: () = {
    use peerage::shard::message::Message as T;
    let _ = (T::left_ms, T::set_left_ms, T::route);
};
const _: () = {
    use peerage::sim::Area as T;
    let _ = T::name;
};
const _: () = {
    use peerage::sim::Context as T;
    let _ = T::ALL;
};
const _: () = {
    use peerage::sim::Fault as T;
    let _ = (T::word, T::parts, T::of_parts, T::places);
};
const _: () = {
    use peerage::sim::Kind as T;
    let _ = T::of;
};
const _: () = {
    use peerage::sim::Network as T;
    let _ = (T::send, T::clog, T::cut_short, T::passes, T::cut_one_way, T::cut);
    let _ = (T::partition, T::heal, T::cuts);
};
const _: () = {
    use peerage::sim::Options as T;
    let _ = (T::calm, T::swarm);
};
const _: () = {
    use peerage::sim::Outcome as T;
    let _ = T::written_down;
};
const _: () = {
    use peerage::sim::Progress as T;
    let _ = T::size;
};
const _: () = {
    use peerage::sim::Request as T;
    let _ = T::keys;
};
const _: () = {
    use peerage::sim::Scenario as T;
    let _ = (T::from_toml, T::to_toml, T::random, T::faults, T::operations);
};
const _: () = {
    use peerage::sim::SimDisk as T;
    let _ = (T::perform, T::lose_power, T::rot, T::blank, T::mend, T::fail_call);
    let _ = (T::lead_astray, T::stable, T::used, T::list);
};
const _: () = {
    use peerage::sim::Trace as T;
    let _ = (T::new, T::causal_past, T::hash, T::len, T::is_empty, T::events);
    let _ = T::first_difference;
};
const _: () = {
    use peerage::sim::World as T;
    let _ = (T::new, T::run_until);
};
const _: () = {
    use peerage::sim::application::Draws as T;
    let _ = T::below;
};
const _: () = {
    use peerage::sim::application::End as T;
    let _ = (T::values, T::keys);
};
const _: () = {
    use peerage::sim::application::Question as T;
    let _ = (T::with_context, T::ending_after, T::at);
};
const _: () = {
    use peerage::sim::application::Trial as T;
    let _ = T::is_right;
};
const _: () = {
    use peerage::sim::oracle::History as T;
    let _ = (T::excused, T::note_time, T::check_living, T::replaced, T::begin);
    let _ = (T::batch, T::minted, T::stored, T::copied, T::forgot, T::told);
    let _ = (T::seen_by, T::shown, T::settled, T::half_done, T::keys);
    let _ = (T::acknowledged, T::contended, T::violations, T::violate);
};
const _: () = {
    use peerage::sim::oracle::Walk as T;
    let _ = (T::new, T::comes_by, T::keys);
};
const _: () = {
    use peerage::sim::report::Story as T;
    let _ = (T::clocks, T::past);
};
const _: () = {
    use peerage::sim::strength::Measured as T;
    let _ = (T::join, T::finder);
};
const _: () = {
    use peerage::store::Damage as T;
    let _ = T::is_none;
};
const _: () = {
    use peerage::store::Log as T;
    let _ = (T::new, T::hand, T::hand_control, T::on_io, T::take_events);
    let _ = (T::deadline, T::is_idle, T::flush, T::is_at_rest, T::need_percent);
    let _ = T::status;
};
const _: () = {
    use peerage::store::LogBatch as T;
    let _ = (T::bytes, T::puts);
};
const _: () = {
    use peerage::store::Store as T;
    let _ = (T::take_batch, T::on_note, T::take_reads, T::on_read, T::keys);
    let _ = (T::memory_bytes, T::damaged_reads, T::has_found_damage);
};
const _: () = {
    use peerage::store::inspect::Inspected as T;
    let _ = (T::header_bytes, T::touches);
};
const _: () = {
    use peerage::store::inspect::InspectedSegment as T;
    let _ = (T::header_bytes, T::of, T::is_cold, T::records);
};
const _: () = {
    use peerage::time::Hlc as T;
    let _ = (T::unix_ms, T::from_unix_ms);
};
const _: () = {
    use peerage::time::HlcClock as T;
    let _ = (T::tick, T::observe);
};
const _: () = {
    use peerage::time::Mono as T;
    let _ = (T::plus_ms, T::ms_since);
};
const _: () = {
    use peerage::turn::Worker as T;
    let _ = (T::new, T::observed, T::take_observed, T::logged_batches, T::hints);
    let _ = (T::take_hint_news, T::take_detours, T::durable, T::on_note, T::on_read);
    let _ = (T::turn, T::step_ahead, T::divergence, T::memory_bytes, T::deadline);
    let _ = T::has_work;
};
const _: () = {
    use peerage::wire::Call as T;
    let _ = (T::next_request, T::is_ready, T::closes);
};
const _: () = {
    use peerage::wire::Connection as T;
    let _ = (T::new, T::with_tokens, T::is_let_in, T::take_failures, T::deny_for);
    let _ = (T::decode, T::is_inside, T::awaited_bytes, T::put_farewell, T::encode);
};
const _: () = {
    use peerage::wire::Facts as T;
    let _ = T::first_write_seq;
};
const _: () = {
    use peerage::wire::Gauges as T;
    let _ = (T::set, T::set_divergence, T::change_hints);
};
const _: () = {
    use peerage::wire::commands::Command as T;
    let _ = T::is_served;
};
const _: () = {
    use peerage::wire::peer::Greeting as T;
    let _ = T::new;
};
