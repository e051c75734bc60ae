//! The exhaustive public types of release ba1197c. Each enum is matched without a wildcard, and
//! each struct is built by a literal, so a new variant or field stops this file from compiling, as
//! it would somebody's program. The list was taken from that release's rustdoc output, and is never
//! changed.

macro_rules! variants {
    ($($path:ident)::+: $($name:ident $({ $($field:ident),* })? $(($($blank:tt),*))?),+) => {
        const _: () = {
            use peerage$(::$path)+ as T;
            let _ = |value| match value {
                $(T::$name $({ $($field: _),* })? $(($($blank),*))? => stringify!($name),)+
            };
        };
    };
}

macro_rules! literal {
    ($($path:ident)::+: $($field:ident),+) => {
        const _: () = {
            use peerage$(::$path)+ as T;
            let _ = |T { $($field),+ }| T { $($field),+ };
        };
    };
    ($($path:ident)::+($($field:ident),+)) => {
        const _: () = {
            use peerage$(::$path)+ as T;
            let _ = |T($($field),+)| T($($field),+);
        };
    };
}

variants! { api::Attempt: First, Again }
literal! { api::BadTokens: line, what }
variants! { api::BatchKind: Any, Isolated, Part, Finish(_) }
literal! { api::Bucket: name, policy, rules }
literal! { api::BucketChange: name, creates, level, r, w, view, value_bytes_max, rule, linearizable
}
variants! { api::Cause: Unsaid, Led, Write, ReadRepair, Sync, Comparison, Expiry, Hint, Notes }
literal! { api::Compared: partition, equal_ms, replicas }
variants! { api::Concurrent: Winner, Siblings }
literal! { api::Conflicts: items, next }
variants! { api::Denial: NotAuthenticated, WrongToken, TooManyFailures { retry_after_ms },
NotPermitted { name, role, needed }, NoTokens }
variants! { api::Expiry: Never, Kept, After(_), At(_) }
literal! { api::Explained: key, slot, partition, epoch, replicas }
variants! { api::Fate: Shown, Sibling, Replaced }
variants! { api::Fault: BadRequest { text }, NotSupported { what, instead }, KeyTooLarge { bytes },
ValueTooLarge { bytes, max }, BatchTooLarge { keys, bytes }, DuplicateKey { key }, NotOneGroup,
BadContext { text }, BadSession { text }, Stale { detail }, BadLevel { which, number, row },
BadCursor { text }, RequestIdReused { request_id }, RequestIdRefused { request_id },
Unavailable { needed, answered, detail }, NoCluster { detail }, Overloaded { what,
retry_after_ms }, DiskFull, OutOfMemory, Damaged { damaged }, TooManySiblings { siblings },
NoBucket, BadBucket { text }, TimedOut, ShuttingDown, OutcomeUnknown { request_id, detail },
Denied(_), Rejected(_) }
literal! { api::Grant: digest, role, name }
variants! { api::Holding: Unknown, Versions { siblings, vector_clock, cause } }
literal! { api::Item: key, value, expiry }
variants! { api::Known: Applied, NotApplied, Unknown }
variants! { api::Level: One, Sloppy, Quorum, Strict, All }
variants! { api::Merge: Union, Json, Max, Min }
literal! { api::OnlyIf: ends, later }
variants! { api::Op: Get { key }, Put { key, value, context, expiry }, Delete { key, context },
Batch { items, kind }, Scan(_), Count { bucket }, Explain { key }, Outcome { id, key },
Conflicts { bucket, cursor, limit }, Expire { key, expiry, only_if }, Verify { from, limit,
keys }, Define(_), Conditional(_), Search(_) }
variants! { api::Outcome: Refused, Unknown }
literal! { api::Page: items, next }
literal! { api::Policy: level, r, w, view, value_bytes_max }
literal! { api::Read: siblings, context, vector_clock, unsettled, merge }
literal! { api::Replica: node, name, holds }
variants! { api::Reply: Read(_), Written(_), BatchWritten { count, isolated, events }, Page(_),
Count(_), Explained(_), Conflicts(_), Outcome(_), Fault(_), Unchanged { existed, shown },
Verified(_), Defined { epoch }, Searched(_) }
literal! { api::Request: op, level, by_policy, r, w, left_ms, request_id, attempt, previous,
context, session }
literal! { api::RequestId(a) }
variants! { api::Role: Read, Write, Admin }
literal! { api::Scan: bucket, cursor, limit, prefix, pattern, values }
literal! { api::Settled: known, detail }
variants! { api::Standing: Equal, Behind(_), Rebuilding, Silent }
literal! { api::Verified: partitions, next }
literal! { api::Version: dot, hlc, leader, held_by, fate, why }
variants! { api::WriteContext: Known, Shown(_), Token(_) }
literal! { api::Written: dot, existed, context, acks_home, acks_fallback, siblings, previous }
literal! { causality::Actor(a) }
variants! { causality::ContextError: Malformed, OtherKey, TooLong }
literal! { causality::Dot: actor, seq }
literal! { causality::Entry: dot, hlc, expiry_ms, rid, tag, path, payload }
literal! { causality::NodeId(a) }
literal! { causality::NodeTag(a) }
literal! { causality::Object: entries, ctx }
literal! { causality::Put: object, gone }
literal! { causality::Ring: cluster, partitions }
literal! { causality::SessionPart: ring, seen }
literal! { client::Deleted: existed, acks }
variants! { client::Error: Refused(_), Unknown(_) }
variants! { client::Kind: Read, Write }
literal! { client::Page: records, next }
literal! { client::Reason: node, code, text, retry_after_ms }
literal! { client::Record: key, value }
literal! { client::Refused: reasons, is_final }
literal! { client::Siblings: values, context }
literal! { client::Unknown: node, text }
literal! { client::Written: acks, context }
literal! { cluster::Claim: node, cluster }
literal! { cluster::ClusterId(a) }
literal! { cluster::ControlRecord: slot, body }
variants! { cluster::Health: Alive, Suspect, Down, Left }
literal! { cluster::Hello: node, public_key, name, zone, generation, cluster_addr, client_addr,
cluster, layout_epoch, layout_hash, partitions, replicas }
variants! { cluster::Input: Tick, LinkUp { hello, dialed }, LinkDown { node }, NotAdmitted { hello,
dialed }, Refused { dialed, refusal }, DialFailed { addr, reason }, Peer { from, message },
Durable { upto }, Digests(_), Stored { records }, Rebuilt { shard, since }, Change { change,
left_ms }, Stop }
literal! { cluster::Layout: epoch, previous, cluster, feature_level, partitions, replicas, roles,
voters, table, buckets, extension }
literal! { cluster::Member: name, cluster_addr, client_addr, reachable, health, since_unix_ms }
variants! { cluster::Message: Ping { seq }, Ack { seq }, PingReq { seq, node }, PingReqAck { seq,
is_heard }, Leaving, GossipSyn { epoch, hash, sum }, GossipSynAck { known }, GossipAck { news,
behind }, LayoutPull { from_epoch }, LayoutPush { asked_from, chain }, PaxPrepare { instance,
ballot, fresh_birth }, PaxPromise { instance, ballot, accepted }, PaxAccept { ballot, layout },
PaxAccepted { instance, ballot }, PaxReject { instance, ballot, promised }, BirthSeeds(_),
Belongs { cluster }, JoinRequest, JoinPending { text }, JoinRefused { refusal }, Holds(_),
Remembers(_), Intent(_), JoinAs(_), ClockQuestion { asked }, ClockAnswer { asked, unix_ms } }
literal! { cluster::Next: say, proven }
literal! { cluster::Nonce(a) }
variants! { cluster::NotProven: Reflected, WrongProof, OutOfTurn, OtherNode }
literal! { cluster::Output: messages, records, view, digests, dial, reset, notices }
variants! { cluster::Phase: Unborn(_), Member, Refused(_) }
literal! { cluster::Proof: claim, tag }
variants! { cluster::Recall: Asking, Whole, Lost { since } }
literal! { cluster::Refusal: code, text }
literal! { cluster::Role: name, public_key, zone, capacity, cluster_addr, client_addr }
variants! { cluster::Said: Challenge(_), Proof(_) }
literal! { cluster::Settings: public_key, name, zone, cluster_addr, client_addr, seeds, partitions,
replicas, shards, gossip_ms, seed }
variants! { cluster::Severity: Info, Warning }
literal! { cluster::View: me, name, actor, phase, recall, layout, members }
literal! { cluster::message::Ballot: round, node, generation }
literal! { cluster::message::BirthSeeds: seeds, neighbors, claim }
literal! { cluster::message::Extent: since, records }
variants! { cluster::message::Fact: Addresses { cluster_addr, client_addr }, Layout { epoch, hash },
Incarnation(_), Left, Suspects { node, generation, incarnation }, Digest { partition, clock },
Ring(_) }
literal! { cluster::message::Known: node, generation, version }
literal! { cluster::message::Neighbor: node, cluster_addr }
literal! { cluster::message::News: node, generation, after, upto, facts }
literal! { cluster::message::Remembered: generation, extent }
literal! { cluster::message::Seed: addr, node }
literal! { config::Config: node_id, data_dir, host, advertise_host, port, cluster_port, seeds,
cluster_secret_file, tokens_file, insecure_i_know, zone, shards, durability, replicas,
partitions, value_bytes_max, segment_bytes, sync_bytes_per_s, connections_max,
connections_per_address_max, first_request_ms, auth_ms, request_ms, unread_ms, client_bytes_max,
memory_bytes, hint_bytes_max, allow_fault_injection }
variants! { config::Durability: Always, Interval, Os }
literal! { hash::BucketId(a) }
literal! { hash::Key: token, bucket, bytes, mark }
literal! { hash::PartitionId(a) }
literal! { hash::Token(a) }
variants! { load::Mix: Get, Set, Mixed, Bulk(_), Fill }
variants! { load::Operation: Get { key }, Set { key, value }, Bulk { keys, value } }
variants! { load::Outcome: Done, Absent, Failed(_) }
literal! { load::Plan: addrs, clients, pipeline, time, mix, keys, value_bytes, seed }
literal! { load::Tally: done, absent, failed, first_failure, elapsed, latency }
variants! { planted::Bug: FillBeyondBase, LastWriterWins, ContextIgnored, TornFill,
ReceiveWithoutFill, ReplicaOverwrites, ReadRepairDowngrades, QuorumOneShort, SessionIgnored,
SloppyCountedAsHome, HintNotDurable, HintDeletedWhenSent, DeletedUnheard, RetryNotNoted,
RetryMakesASibling, RefusedButApplied, HealedByClock, RebuildingAnswers, DamageTakenForAbsent,
ClockBeforeData, DeletesNotSent, ComparedTooEarly, ResidueNotCompared, SealedActorDropped,
ExpiredShown, ExpiryResurrected, ReplyBeforeDurable, CounterResumed, ActorKept, EpochNotDurable,
ZombieIncarnation, CopyAdmitted, VoteForgotten, PromiseNotDurable, BulkHalfApplied,
BatchLeftHalf, BatchLogForgotten, BatchLogOfOne, OwedPartRefused, OwedPartForgotten,
AckBeforeSync, SyncRetried, DirectoryNotSynced, CrcNotOverLength, DamageTakenForTornTail,
CheckpointNewerThanLog, CompactionNotProved, StraysRemovedFirst, DamageReadOnce,
CompactionDropsLive, DiskFullAcknowledged, OverwrittenReturns, PipelineUnordered,
LogContinuedFromClock, LogSlotNotRecovered, LogLeadsWithoutCatchUp, LogAppliedBeforeDecided,
LogAcceptWithGap, LogPromiseVolatile, LogVoteAfterLoss, LogBallotNotConfirmed,
LogWithoutMajorityRead, LogReplyBeforeApplied, LogReadNotWrittenBack, LogResultForgotten,
NoFence, UnsyncedReplicaRead, OneSourceTooFew, DroppedTooEarly, HitCheckedOnOneReplica,
FreshSearchUncommitted, SearchIgnoresClocks, SearchCountsTwice, IndexOverflowForgotten }
variants! { server::DirectoryError: File { path, source }, InUse { path, holder }, Foreign { path },
NoIdentity { path }, Other { path, holds, asked }, Identity(_) }
literal! { server::Failure: text, exit_code }
variants! { server::IdentityError: File { path, source }, Newer { path, format }, Damaged { path,
what }, NoRandomness }
literal! { server::Metrics: turns, inputs, cold_reads, connections, connections_refused,
connections_overdue, connections_pressed_out, detours, links, links_damaged, strangers,
strangers_pushed_out, messages_dropped }
literal! { server::NodeOptions: links, secret, tokens }
variants! { server::StartError: Exposed { host, missing }, BadConfig { text }, Listen { whom, addr,
source }, Directory(_), Log { path, source }, Refused { text }, System { what, source } }
literal! { shard::Batch: records, group }
literal! { shard::Counters: conflicts_dropped, read_repairs, synced, hedges, clock_skews, expired }
literal! { shard::Divergence: partitions, events, healed_per_s }
literal! { shard::Group: id, parts }
literal! { shard::HintBytes(a) }
literal! { shard::HintsHeld: hints, bytes, delivered, per_s }
literal! { shard::IndexEntry: token, place }
variants! { shard::Input: Tick, Client { ticket, request }, Peer { from, message },
Fetched { token }, Durable { upto }, View(_), Digests { node, digests } }
variants! { shard::Late: TimedOut, Unknown(_) }
variants! { shard::Lookup: Found(_), Absent, Unknown, Cold }
variants! { shard::Message: Forward { call, partition, request }, ForwardReply { call, reply },
Replicate { call, partition, left_ms, items, repair, cause }, ReplicateBatch { call, partition,
left_ms, items }, ReplicateAck { call, refusal }, Read { call, partition, key, full_up_to,
left_ms, session, write }, ReadReply { call, answer, witness }, Page { call, partition, scan,
of, left_ms }, PageReply { call, items, known, next, refusal }, Count { call, partition,
bucket }, CountReply { call, count, events }, Outcome { call, partition, key, id, deny,
left_ms }, OutcomeReply { call, answer }, Explain { call, partition, key }, ExplainReply { call,
holding }, Hold { call, partition, batch, work }, Held { call, partition, refusal },
Apply { call, partition, batch, parts }, Applied { call, items }, Release { partition, batch },
ClockSummary { partition, clock, wants_answer }, CompareKeys { partition }, Verify { call,
partition }, VerifyReply { call, clock, equal_ms }, Hint { call, partition, left_ms, target,
item }, Consensus(_), Ring(_), Search(_) }
literal! { shard::Output: replies, late, messages, digests, rebuilt, changes }
literal! { shard::Record: key, partition, object, dots, removed, stamp, cause }
literal! { shard::Recovered: clocks, rebuilding, hlc, stamps, expiring, refused, is_complete }
literal! { shard::Seq(a) }
literal! { shard::ShardConfig: shard, shards, seed, sync, recovered, hint_bytes }
literal! { shard::ShardId(a) }
literal! { shard::Stamp: id, at_ms, dot, print, existed, owed }
literal! { shard::SyncConfig: dots_named, range_keys, bytes_per_s }
literal! { shard::Ticket(a) }
literal! { shard::message::CallId(a) }
variants! { shard::message::HoldWork: Put { rid, given, attempt, kind, items }, Merge(_) }
variants! { shard::message::Nack: Overloaded, DiskFull, Rebuilding, NotOwner, Expired, Stopping,
HintsFull, Done }
variants! { shard::message::PageOf: Bucket, Conflicts, Replica, Remains, Token }
variants! { shard::message::ReadAnswer: Object(_), Digest(_), Unknown(_), Refused(_) }
variants! { shard::message::Recollection: Applied, Denied, Unheard, Unsure }
literal! { shard::message::ReplicaItem: key, object, dots, stamp }
variants! { shard::message::Route: Partition(_), Shard(_) }
literal! { shard::message::Witness: known, unsettled }
variants! { sim::Action: Fault(_), Ask(_) }
variants! { sim::Answered: Ok, Refused, Unknown, Values(_) }
variants! { sim::Area: Network, Process, Disk, Operator, Client }
variants! { sim::Astray: Lost, Misdirected }
variants! { sim::ClientFault: HalfRequest, Silence }
literal! { sim::Complaint: line, text }
variants! { sim::Context: Absent, Empty, LastRead, Forged(_) }
literal! { sim::Copy: delay_us, flipped_bit, cut_short }
literal! { sim::Damage: file, offset, bytes }
literal! { sim::Death: after, of, how, back_us }
variants! { sim::DiskFault: Rot(_), Error(_), Death(_), Astray(_), LoseFile, Full { room, span_us },
Slow { longest_us, span_us }, Stuck(_) }
literal! { sim::DiskFaults: read_error, write_error, sync_error, read_flip, open_error,
names_reorder, capacity }
variants! { sim::Dying: Crash, PowerLoss, Rot }
literal! { sim::EventId(a) }
variants! { sim::Expectation: Converged(_), Values(_, _) }
variants! { sim::Facts: Nothing, Asked { place, verdict }, Heard { client }, Answered { client,
outcome, values }, Sent { to, copies, cut, parcel }, Arrived { from, heard }, Put { minted,
learnt, replaced, held }, Durable(_), Cuts(_), Fault(_), Violation(_) }
variants! { sim::Fault: Start(_), Crash(_), PowerLoss(_, _), Partition(_), OneWay(_, _), Heal,
Pause(_, _), Clock(_, _), Disk(_, _), Link(_, _, _), Node(_, _), Client(_, _) }
variants! { sim::Forgery: OtherCluster, Future, OtherKey, Damaged }
variants! { sim::Instead: Nowhere, At(_) }
literal! { sim::Kind: name, area, does, fields }
variants! { sim::Lane: Node(_), Client(_), World }
variants! { sim::LinkFault: Clog(_), CutShort }
variants! { sim::Names: Any, Manifest }
literal! { sim::NetworkFaults: delay_min_us, delay_max_us, straggler, straggler_factor, loss, dup,
corrupt, stale, queue }
variants! { sim::NodeFault: Slow { factor, span_us }, Drift(_), Freeze(_), Reshard(_), Bucket(_),
Wipe, Backup, Restore, Clone(_), Ring(_) }
literal! { sim::Operation: client, via, request, level, expect }
literal! { sim::Options: seed, nodes, shards, partitions, replicas, gossip_us, segment_bytes,
cache_bytes, dots_named, range_keys, hint_bytes, duration_us, clients, ops_per_s, roams, keys,
regrets, skewed, moves_on, bulks, hasty, ends, ttl_us, tries, sessions, network, disk, disk_us,
core_first, birth_crashes, crash_every_us, power_every_us, partition_every_us, pause_every_us,
clock_every_us, clock_jump_ms, planted, link_every_us, slow_node_every_us, settings_every_us,
operator_every_us, layout_every_us, birth_trouble_us, rot_every_us, disk_error_every_us,
astray_every_us, disk_full_every_us, slow_disk_every_us, client_every_us, forgeries, looks,
large, newcomers, ring_every_us, pipelines, log, search }
literal! { sim::Outcome: scenario, recorded, violations, tally, acknowledged, contended, marks,
trace, born_us, ended_us }
literal! { sim::Parcel: name, call, answers, carries }
variants! { sim::Part: Node(_), Nodes(_), Groups(_), Time(_), Client(_), Jump(_), Number(_), Word(_)
}
literal! { sim::Progress: runs, faults, operations, nodes }
variants! { sim::Request: Get { key, siblings }, Set { key, value, context, ttl_us }, Delete { key,
context }, Expire { key, ttl_us, only_if }, Bulk { items, isolated, ttl_us }, Scan { limit },
Count, Explain { key }, Conditional(_) }
variants! { sim::Rotting: Anywhere, Record, Newest, Header, Sector, Sealed, Last }
literal! { sim::Scenario: name, options, clients, steps, expects }
variants! { sim::Shape: Node, Nodes, Groups, Time, Client, Jump, Number, Word(_) }
literal! { sim::Shrunk: scenario, violation, progress }
literal! { sim::Step: at_us, action }
literal! { sim::Tally: events, operations, ok, refused, unknown, not_applied, crashes, ended,
power_losses, partitions, pauses, clock_jumps, clogs, cut_short, slow_nodes, disks_replaced,
rotten_bits, disk_errors, writes_astray, disks_full, disks_slow, half_requests, session_reads,
walks, spared, excused_keys, messages, bytes }
variants! { sim::Told: Ok, Refused, Unknown }
literal! { sim::TraceEvent: at_us, lane, kind, text, keys, cause, facts }
variants! { sim::Unsynced: Random, None, All }
variants! { sim::application::Answer: Values(_), Done, Refused(_), Unknown }
variants! { sim::application::Next: Ask(_), Wait(_), Stop }
literal! { sim::application::Trial: seed, verdict, outcome }
variants! { sim::oracle::Claim: Known, Seen(_), Shown(_), Forged(_) }
variants! { sim::oracle::Fate: Open, Acknowledged, Refused }
literal! { sim::oracle::Mint: place, partition, dot, key, value, expiry_ms, replaced, at_the_cap,
request, write }
literal! { sim::oracle::Reader: began_us, majority }
literal! { sim::oracle::Seen: surely, at_most }
literal! { sim::oracle::Violation: invariant, key, text, at_us }
literal! { sim::oracle::WriteId(a) }
literal! { sim::report::Cut: from_us, to_us, pairs, title }
literal! { sim::report::Gap: lane, from_us, to_us, paused }
literal! { sim::report::Lane: name, kind }
variants! { sim::report::LaneKind: World, Client, Judge, Node }
literal! { sim::report::Past: row, past }
literal! { sim::report::Row: id, at_us, lane, kind, tone, title, notes, keys, parents, from, to,
lost, until }
variants! { sim::report::RowKind: Ask, Question, Reply, Answer, Send, Arrive, Unheard, Put, Durable,
Start, Stop, Fault, Violation }
literal! { sim::report::Story: format, version, name, seed, replay, hash, held, verdict, options,
tally, key, keys, lanes, rows, left_out, cuts, gaps, versions, violation }
variants! { sim::report::Tone: Plain, Ok, Refused, Unknown, Born, Siblings, Bad }
literal! { sim::report::Version: name, dot, value, row, replaces, state }
variants! { sim::report::VersionState: Live, Replaced, Wronged, Unseen }
literal! { sim::strength::Measured: tried, found, first, broken }
literal! { store::Damage: regions, keys, partitions, slots, unnamed }
literal! { store::DamagedRegion: file, offset, length, reason }
variants! { store::DiskDone: Files(_), Bytes(_), Space { free, total }, Done }
variants! { store::DiskError: Full, NotFound, Failed(_) }
variants! { store::DiskOp: List, Create { file, bytes }, Reserve { file, bytes }, Write { file,
offset, parts }, Read { file, offset, length }, Sync { file }, Rename { from, to },
Remove { file }, SyncDir, Space }
variants! { store::Event: Recovered(_), Note { shard, note }, ControlDurable { upto },
Stored { lsn }, Notice(_), Fatal(_) }
variants! { store::FileName: Segment(_), Prepared(_), Sidecar(_), Manifest, ManifestNew }
literal! { store::IoId(a) }
literal! { store::LogConfig: node, shards, segment_bytes, durability, cache_bytes, memory_bytes,
scrub_ms, calm_ms, seed }
variants! { store::LogError: OtherNode { file }, NewerFormat { file, found, known },
OlderFormat { file, found, known }, Io { doing, file, error }, NoRoom { bytes }, Worn }
variants! { store::LogNote: Placed(_), Space { full }, Segment(_), Ask(_), Moved(_),
Release { segment }, Rotten(_) }
literal! { store::LogStatus: segments, file_bytes, live_bytes, groups, records, syncs, compactions,
appended_bytes, moved_bytes, is_compacting, sidecars, sidecars_due, surveyed_bytes, scrubs,
damaged_regions, full }
literal! { store::ReadId(a) }
literal! { store::ReadRequest: id, file, offset, length }
literal! { store::Recovered: shards, control, hlc, lsn, records, torn_bytes, damage }
literal! { store::RecoveredShard: store, clocks, stamps, expiring, refused, is_complete }
literal! { store::inspect::Inspected: offset, length, lsn, group, after_sync, contents }
variants! { store::inspect::InspectedKind: Key(_), Clock(_, _), Control, Request(_), Commit, Noop }
literal! { time::Hlc(a) }
literal! { time::Mono(a) }
literal! { time::Now: mono, unix_ms }
literal! { turn::Turn: batch, reads, messages, replies, digests, rebuilt, changes }
literal! { wire::Facts: now, view, config, host, port, cluster_port, started_unix_ms, connection,
connections, shards, detours, debug_writes, write_seq, gauges }
literal! { wire::commands::Command: name, verdict, arity, keys, group, usage, summary, subcommands }
variants! { wire::commands::Group: Read, Write, Removal, Connection, Node, Refused }
literal! { wire::commands::Subcommand: name, arity, usage, summary }
variants! { wire::commands::Verb: Get, Getdel, Set, Del, Exists, Mget, Mset, Strlen, Type, Dbsize,
Scan, Keys, Expire, Pexpire, Expireat, Pexpireat, Persist, Ttl, Pttl, Expiretime, Pexpiretime,
Getex, Setex, Psetex, Ping, Echo, Quit, Select, Reset, Hello, Auth, Client, Command, Info,
Config, Time, Cluster, NoRedirect, KvBucket, KvGet, KvPut, KvDel, KvConsistency, KvExplain,
KvVerify, KvConflicts, KvId, KvOutcome, KvSession, ByName, KvSearch }
variants! { wire::commands::Verdict: Served(_), Later(_), Never(_) }
variants! { wire::peer::Entry: Said(_), Refused(_) }
variants! { wire::peer::Frame: Hello(_), HelloAck(_), Refusal(_), Cluster(_), Shard(_) }
variants! { wire::peer::FrameError: TooLong { bytes }, TooShort { bytes }, Checksum,
UnknownKind { kind }, UnknownVersion { version }, NoCommonVersion { min, max }, SecretAsked,
Malformed { kind } }
literal! { wire::peer::Greeting: protocol_min, protocol_max, link, hello }
variants! { wire::peer::Link: Control, Data(_) }
