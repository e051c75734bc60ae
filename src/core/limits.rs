//! All fixed limits of Peerage, each with its unit and what happens when it is reached.
//!
//! docs/limits.md is generated from the headings and comments here. At least one test reaches each
//! limit. Settings that an operator can change are in [`crate::config`].
//!
//! # Reaching a limit
//!
//! A limit cannot be changed, unless it is described as a default. Reaching one never loses an
//! acknowledged write, except that losing siblings are trimmed and evicting buckets drop keys.

// # Keys, values and requests

/// Longest key, in bytes. Longer ones are refused with `key_too_large`.
pub const KEY_BYTES_MAX: usize = 4 * 1024;
/// Longest value, element or message by default, in bytes; `--value-bytes-max` may lower it. Longer
/// ones are refused with `value_too_large`.
pub const VALUE_BYTES_MAX_DEFAULT: usize = 16 * 1024 * 1024;
/// The longest value that any setting may allow, in bytes. A record must fit a segment many times.
pub const VALUE_BYTES_CEILING: usize = 16 * 1024 * 1024;
/// Most keys of one `BULK_SET`, and most watched keys. More are refused with `batch_too_large`. It
/// also bounds `MSET`, `MULTI` and an atomic `DEL` in convergent buckets, and `MSET` with
/// `allow_mult`. Elsewhere a larger one needs a majority at any level.
pub const BATCH_KEYS_MAX: usize = 10_000;
/// The same for the bytes of keys and values.
pub const BATCH_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Bytes of keys and values that one reply may hold; larger results must be requested in parts.
pub const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Keys of one page of a scan.
pub const PAGE_KEYS_MAX: usize = 1_000;
/// Bytes of one page of a scan; a page ends after the token that reaches it.
pub const PAGE_BYTES_MAX: usize = 256 * 1024;
/// Most keys that one command or transaction may name. Beyond that, nothing is applied.
pub const COMMAND_KEYS_MAX: usize = 500_000;
/// Most expired keys of a shard that DBSIZE and KEYS delete first. With more, they ask every node.
pub(crate) const CUT_EXPIRED_KEYS_MAX: usize = 128;
/// Keys that newline-JSON's KEYS returns for a `cursor` without a `limit`.
pub const KEYS_LIMIT_DEFAULT: usize = 10_000;
/// Longest client context token, in bytes. A longer one is refused with `bad_context`.
pub const CONTEXT_BYTES_MAX: usize = 16 * 1024;
/// Most entries in a session's clock: one for each actor of each partition that it read. A larger
/// session is refused with `bad_session`.
pub const SESSION_ENTRIES_MAX: usize = 32 * 1024;
/// Most buckets besides `default`; every layout lists them all. More are refused with `bad_bucket`.
pub const BUCKETS_MAX: usize = 1_000;
/// Most merge rules for the concurrent values of a bucket. More are refused with `bad_bucket`.
pub const RULES_MAX: usize = 100;

// # Transactions, scripts and subscriptions

/// Most commands of one transaction, and most messages that it may publish. Beyond that, nothing is
/// applied.
pub const TRANSACTION_COMMANDS_MAX: usize = 500_000;
/// Most bytes of a Redis command or transaction, and of the values and pages that it writes: four
/// of the longest values with their keys. Beyond that, nothing is applied.
pub(crate) const TRANSACTION_BYTES_MAX: usize = 65 * 1024 * 1024;
/// Most bytes of the reply of a transaction that writes, and of the messages that it publishes.
pub(crate) const TRANSACTION_OUTPUT_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Memory that each key of a large transaction takes while it runs, in bytes, outside the budget.
/// One that would need more than the node has for data is refused.
pub(crate) const TRANSACTION_KEY_BYTES: usize = 1024;
/// Work after which a script or transaction is aborted, in Lua instructions: at most about 1 s.
/// Commands, library functions and slow instructions count as several.
pub const TRANSACTION_STEPS_MAX: u64 = 20_000_000;
/// Most commands of a transaction in which `COPY`, `SORT` and the `STORE` commands may do four
/// times that work. That is enough for about a million members of a sorted set.
pub(crate) const BULK_COMMANDS_MAX: usize = 16;
/// The memory from which a read of collections is large, counting 64 bytes for each element and
/// four times its size. It gets the time of a large script, and is not repeated on another
/// replica. A read or copy of over 16 MiB is refused if it would need more than half of the node's
/// memory for data; a copy needs six times its size.
pub(crate) const LARGE_READ_BYTES: usize = 16 * 1024 * 1024;
/// Memory for the keys of a bucket that a transaction or script lists, in bytes. A key takes 100
/// bytes besides its name. Across partitions only matching keys count, up to half of a shard's
/// memory. Beyond that, nothing is applied.
pub(crate) const LISTED_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The keys that a script may use, whether they exist or not. Beyond that, nothing is applied.
pub(crate) const SCRIPT_KEYS_MAX: usize = 750_000;
/// The time that a script gets once it uses more than [`BATCH_KEYS_MAX`] keys, in milliseconds.
/// Other requests of its shard wait, and may time out.
pub(crate) const LARGE_SCRIPT_TIMEOUT_MS: u64 = 30_000;
/// The further instructions that such a script gets for each key, and a `MULTI` for each command.
pub(crate) const LARGE_SCRIPT_KEY_STEPS: u64 = 300;
/// Memory that one run of a script may allocate, in bytes, or a quarter of the node's memory for
/// data if that is less. Beyond that, nothing is applied.
pub const SCRIPT_MEMORY_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Deepest nesting of tables in the result of a script. Beyond that, nothing is applied. It also
/// bounds the reply of `JSON.RESP`.
pub(crate) const SCRIPT_RESULT_DEPTH_MAX: usize = 64;
/// Deepest nesting that `cjson` and `cmsgpack` follow. Each level takes space on the stack.
pub(crate) const SCRIPT_NESTING_MAX: usize = 200;
/// Most values that a library function of a script returns; `struct` and `cmsgpack` return 500
/// fewer. Source: Lua's `LUAI_MAXCSTACK`.
pub(crate) const SCRIPT_VALUES_MAX: usize = 8_000;
/// Lua instructions, or the same work in commands, in one turn of a shard. Further transactions
/// wait for the next turn.
pub const TURN_STEPS: u64 = 2_000_000;
/// Bytes of scripts that a shard caches for `EVALSHA`. The oldest are dropped. The cache takes at
/// most 1/16 of the shard's memory.
pub const SCRIPT_CACHE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Bytes of all libraries of functions together. Each shard keeps a copy.
pub(crate) const FUNCTION_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Size of the value in a `RESTORE`, counting 64 more bytes for each string. Its strings may take
/// half of that after decompression.
pub(crate) const RESTORE_BYTES_MAX: usize = 48 * 1024 * 1024;
/// The time after which a blocked client looks at its keys again although nothing woke it, in
/// milliseconds. That renews its registration at the leader.
pub const BLOCKED_RENEWAL_MS: u32 = 3_000;
/// Bytes of later commands that are read ahead behind a blocking command. Beyond them it stops
/// waiting, because the node could not tell whether its client has gone.
pub const BLOCKED_INPUT_BYTES_MAX: usize = 1024 * 1024;
/// Most registrations of blocked clients in one partition, counting each key. Further clients are
/// not woken, and notice a write at their next renewal.
pub(crate) const BLOCKED_KEYS_MAX: usize = 65_536;
/// Unread bytes at which a subscriber is disconnected.
pub const SUBSCRIBER_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Memory for the subscriptions of one connection, in bytes: about 25,000 channels or 450 patterns.
/// A command that needs more subscribes to nothing.
pub const SUBSCRIPTION_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Memory of a shard for tracked keys, in bytes, or a sixteenth of its budget if that is less:
/// about 250,000 keys. Beyond it, keys are invalidated although they have not changed.
pub(crate) const TRACKING_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Memory for the prefixes that one connection tracks, in bytes: about 800. More are refused.
pub(crate) const TRACKED_PREFIX_BYTES_MAX: usize = 64 * 1024;
/// How long a node may be silent before tracking clients must flush their caches, in milliseconds.
pub(crate) const TRACKING_TIMEOUT_MS: u64 = 2_000;
/// Bytes of a command, or of the calls of a script, that MONITOR shows. The rest is cut off.
pub(crate) const MONITORED_COMMAND_BYTES_MAX: usize = 1024 * 1024;
/// Most bytes of the names that PUBSUB CHANNELS or NUMPAT collects, with 16 more for each name.
/// Beyond that, the command fails.
pub(crate) const TOPIC_LIST_BYTES_MAX: usize = 4 * 1024 * 1024;
/// How long `PUBLISH` waits for other nodes to count its receivers, in milliseconds.
pub const BROADCAST_TIMEOUT_MS: u32 = 500;
/// Most keyspace events that wait for the disk at one shard. Further ones are dropped, and
/// subscribers are disconnected.
pub(crate) const KEY_EVENTS_QUEUED_MAX: usize = 262_144;
/// The numbered databases of `SELECT`.
pub const DATABASES: usize = 16;

// # Collections

/// Bytes at which a page of a collection is split. A collection of up to two pages is one value.
pub(crate) const COLLECTION_PAGE_BYTES: usize = 2 * 1024;
/// Bytes of decoded pages that a shard keeps for the partitions that it leads. Pages that were not
/// used lately are dropped. The cache takes at most 1/32 of the shard's memory.
pub(crate) const PAGE_CACHE_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Bytes in which a shard keeps the sizes of large convergent collections for `SCARD` and `HLEN`,
/// and at most 1/32 of its memory. One takes up to 700 KiB, and the last one used always stays.
pub(crate) const MEMBER_COUNT_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Bytes of a collection that a read shows whole, where no command can ask for a range of it. A
/// larger collection must be read in parts.
pub const WHOLE_COLLECTION_BYTES_MAX: usize = ANSWER_BYTES_MAX / 2;
/// The size above which `summarize` leaves out a collection, unless values must be smaller.
pub(crate) const SUMMARY_THRESHOLD_BYTES: usize = 1024 * 1024;
/// The size of the parts in which a large collection is copied, unless values must be smaller.
pub const COLLECTION_PART_BYTES: usize = 256 * 1024;
/// The JSON text of one collection that `import` takes from Redis or from an RDB file. A larger
/// collection is listed as left out.
pub const IMPORTED_COLLECTION_BYTES_MAX: usize = 1024 * 1024 * 1024;
/// Memory for the names of the changed keys that `import --follow` has yet to copy. When it is
/// full, every key is copied again.
pub const FOLLOWED_KEYS_BYTES_MAX: usize = 256 * 1024 * 1024;
/// The writes of one convergent key in a MULTI, times the members in its own record. Beyond that,
/// the MULTI is aborted.
pub(crate) const CONVERGENT_BLOCK_WORK_MAX: usize = 1_000_000;
/// The records over which a large convergent set or hash is spread.
pub(crate) const CONVERGENT_CHUNKS: u16 = 16_384;
/// The time after its newest part at which an unfinished upload is dropped.
pub(crate) const UPLOAD_IDLE_MS: u64 = 600_000;
/// The former values and pages that the snapshots of a shard may hold, in bytes. They take at most
/// a quarter as much as the shard's memory, in place of cached values. At the limit the largest
/// snapshot fails, and so does its backup.
pub(crate) const SNAPSHOT_BYTES_MAX: usize = 1024 * 1024 * 1024;
/// Time without a request after which a snapshot is dropped, in milliseconds.
pub const SNAPSHOT_IDLE_MS: u64 = 120_000;
/// The open snapshots of one partition. Beyond that, the one that has been idle longest is dropped.
pub(crate) const SNAPSHOTS_MAX: usize = 16;
/// Time in which the leader of a partition must answer a read of pages, in milliseconds.
pub(crate) const PAGE_READ_TIMEOUT_MS: u32 = 5_000;

// # JSON documents

/// Deepest nesting of arrays and objects in a document. A write beyond that fails. The text of a
/// document, without blanks, counts as one value for the limits on size.
pub(crate) const DOCUMENT_DEPTH_MAX: usize = 128;
/// Longest path into a document, in bytes. A command with a longer one fails.
pub(crate) const DOCUMENT_PATH_BYTES_MAX: usize = 4 * 1024;
/// Deepest nesting of brackets in such a path. A command beyond that fails.
pub(crate) const DOCUMENT_PATH_DEPTH_MAX: usize = 16;

// # Siblings, retries and expiry

/// Siblings of a key. A write that would make more is refused if it may drop none: it carries a
/// context, or its bucket has the view `siblings`, or a merge rule fits its key.
pub const SIBLINGS_MAX: usize = 64;
/// Bytes of siblings, the new value included, beyond which such a write is refused.
pub const SIBLING_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The deduplication window: how long a node remembers a client's request id, in milliseconds.
pub const REQUEST_MEMORY_MS: u64 = 600_000;
/// Most request ids that a node remembers across its shards: about 128 bytes each, 48 MiB. If more
/// arrive within ten minutes, the oldest are evicted. They take about 1/8 of a shard's memory.
/// The retry of a forgotten id has an unknown outcome, or is a new write if the id has no date.
pub const REQUESTS_REMEMBERED: usize = 384 * 1024;
/// The deduplication window for forwarded writes without a request id, in milliseconds: the longest
/// client timeout.
pub const FORWARDED_DEDUP_MS: u64 = TIMEOUT_MS_MAX as u64;
/// Most such forwarded writes that a node remembers across its shards: about 128 bytes each, 16
/// MiB. They take about 1/12 of a shard's memory.
pub const FORWARDED_DEDUP_MAX: usize = 128 * 1024;
/// Most refusal records per shard: requests that it must no longer coordinate, because a client
/// asked for their outcome. At the limit, an outcome is `unknown` instead of `not_applied`.
pub const REFUSAL_RECORDS_MAX: usize = 65_536;
/// Retry markers on a key beyond which its coordinator adds no more. A further retry with a dated
/// id at `quorum` needs every replica. Otherwise its first attempt can outlive a delete.
pub const RETRY_MARKERS_MAX: usize = 256;
/// Retry markers per partition that a replica checks for garbage collection at a time.
pub const RETRY_MARKERS_WATCHED_MAX: usize = 512;
/// How long a replica keeps an expired value before purging it, in milliseconds. It exceeds normal
/// clock skew, so that no replica purges a value that another one still serves.
pub const EXPIRED_KEPT_MS: u64 = 50_000;
/// Longest interval between checks for expired values, in milliseconds. With [`EXPIRED_KEPT_MS`],
/// every expired value is purged within a minute.
pub const EXPIRY_CHECK_MS: u64 = 5_000;
/// Most keys examined for expiry in one turn.
pub const EXPIRED_RECORDS_MAX: usize = 256;

// # Timeouts

/// Default read timeout, in milliseconds.
pub const READ_TIMEOUT_MS: u32 = 1_000;
/// Default timeout of a scan or count, in milliseconds. It waits for any unfinished transaction in
/// its bucket, so it must outlast one.
pub(crate) const SCAN_TIMEOUT_MS: u32 = 3_500;
/// Default write timeout, in milliseconds. A write that has started by then ends with
/// `outcome_unknown`.
pub const WRITE_TIMEOUT_MS: u32 = 2_000;
/// A request of more bytes, or of more than [`BATCH_KEYS_MAX`] keys, has a longer default timeout:
/// by a second for each MiB and for each 10,000 keys, up to [`TIMEOUT_MS_MAX`].
pub(crate) const LARGE_REQUEST_BYTES: usize = 2 * 1024 * 1024;
/// The most that the default read and write timeouts grow to between distant sites, in
/// milliseconds. The Rust client waits 4 s for a reply.
pub(crate) const DISTANT_TIMEOUT_MS_MAX: u32 = 3_500;
/// Longest timeout that a client may request, in milliseconds. A request beyond that gets
/// `bad_request`.
pub const TIMEOUT_MS_MAX: u32 = 60_000;
/// Longest wait for a replica that is not busy before the next one is tried, in milliseconds. A
/// `sloppy` write is then stored as a hint.
pub const REPLICA_TIMEOUT_MS: u64 = 200;
/// Longest wait before a hedged read is sent to another replica, in milliseconds.
pub const HEDGE_MS_MAX: u64 = 50;
/// How long a write that can be acknowledged without a majority of its replicas waits for one to
/// answer its pre-read, in milliseconds.
pub(crate) const PRE_READ_TIMEOUT_MS: u32 = 500;
/// Default timeout for a layout change, in milliseconds; its voters may need several attempts.
pub const CHANGE_TIMEOUT_MS: u32 = 10_000;
/// Default timeout for verifying replicas, in milliseconds.
pub const VERIFY_TIMEOUT_MS: u32 = 10_000;
/// How long a Redis command waits for a node that has just started, or for a bucket whose policy is
/// changing, in milliseconds. It is then refused with `UNAVAILABLE`.
pub(crate) const COMMAND_HOLD_MS: u64 = 4_000;

// # Protocol parsing

/// Deepest nesting of a JSON request. A request beyond that gets `bad_request`.
pub const JSON_DEPTH_MAX: usize = 32;
/// Bytes allowed in a JSON line for names and keys, on top of eight times the longest value
/// (escapes may need six). A longer line is refused, and the connection stays open.
pub const JSON_LINE_BYTES_EXTRA: usize = 64 * 1024;
/// Longest argument that a RESP client may announce and that is still read (and dropped) instead of
/// closing the connection, in bytes: the limit of Redis.
pub const RESP_BULK_BYTES_MAX: usize = 512 * 1024 * 1024;
/// Bytes of names and keys that a RESP command may have beside its values.
pub const RESP_NAMES_BYTES_MAX: usize = 64 * 1024;
/// Most elements of one RESP command. Beyond that, the connection closes.
pub const RESP_ARRAY_MAX: usize = 1024 * 1024;
/// Longest inline command (a line that is neither JSON nor a RESP array), in bytes. Beyond that,
/// the connection closes.
pub const INLINE_BYTES_MAX: usize = 64 * 1024;

// # Client connections

/// Default limit on a node's client connections. A further client gets an error and is
/// disconnected.
pub const CONNECTIONS_MAX_DEFAULT: usize = 10_000;
/// Most connections that any setting may allow.
pub const CONNECTIONS_CEILING: usize = 100_000;
/// Default limit on connections per address (per /64 for IPv6); loopback is exempt.
pub const CONNECTIONS_PER_ADDRESS_MAX: usize = 1_000;
/// Extra connections reserved for loopback, so that an operator can always connect.
pub const CONNECTIONS_RESERVED: usize = 16;
/// Clients over the connection limit that are sent an error at one time; further ones are closed
/// silently.
pub const REFUSALS_MAX: usize = 64;
/// Timeouts for a rejected client to reveal its protocol and to read the error, in milliseconds
/// each.
pub const REFUSAL_MS: u64 = 500;
/// Requests of one connection that may be in flight. The connection is then not read until some are
/// answered.
pub const CONNECTION_REQUESTS_MAX: usize = 1_024;
/// Bytes of the requests of one class that a shard has in flight before further ones wait.
pub(crate) const STARTED_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// Small commands that a client may send at once and still go before the others under overload.
pub(crate) const LIGHT_COMMANDS_MAX: u64 = 8;
/// How long a client may wait for its turn under overload, in milliseconds, unless it has chosen a
/// timeout. Its next command is then refused with `overloaded`.
pub const START_WAIT_MS_MAX: u32 = 10_000;
/// Most pipelined commands that share one commit.
pub(crate) const RUN_COMMANDS_MAX: usize = 128;
/// Most bytes of those commands, and of their replies.
pub(crate) const RUN_BYTES_MAX: usize = 1024 * 1024;
/// Unread reply bytes of one connection before it is no longer read from.
pub const CONNECTION_REPLY_BYTES_MAX: usize = 1024 * 1024;
/// Unsent reply bytes that the kernel buffers per connection, on top of those in flight. It is
/// small because all connections share the kernel's memory.
pub const UNSENT_BYTES_MAX: u32 = 64 * 1024;
/// Default memory limit for a node's client buffers (partial requests, unread replies), in bytes.
pub const CLIENT_BYTES_MAX_DEFAULT: usize = 256 * 1024 * 1024;
/// Smallest configurable memory limit for client buffers, in bytes.
pub const CLIENT_BYTES_MIN: usize = 16 * 1024 * 1024;
/// Under memory pressure, connections that hold buffers and have stalled for this many milliseconds
/// are closed, largest first.
pub const PRESSURE_STALL_MS: u64 = 1_000;
/// Size of one socket read under memory pressure, in bytes.
pub const PRESSURE_READ_BYTES: usize = 4 * 1024;
/// Default authentication timeout, in milliseconds.
pub const AUTH_MS_DEFAULT: u64 = 10_000;
/// Default timeout from a request's first byte to its last, in milliseconds. It also applies
/// between the commands of an open MULTI above 4 KiB, and to the TLS handshake, headers and body of
/// an HTTP request.
pub const REQUEST_MS_DEFAULT: u64 = 30_000;
/// Default timeout for a client to read its replies, in milliseconds.
pub const UNREAD_MS_DEFAULT: u64 = 30_000;
/// Longest configurable client timeout, in milliseconds: a day.
pub const CLIENT_TIMEOUT_MS_CEILING: u64 = 24 * 3600 * 1000;
/// Minimum client transfer rate: each time this many bytes move, a request or read timeout is
/// extended by one millisecond.
pub const SLOW_BYTES_PER_MS: u64 = 16;
/// Interval between sweeps of the connection reaper, in milliseconds.
pub const SWEEP_MS: u64 = 250;
/// Idle time before TCP keepalive probes a client, in milliseconds. Without a response, the
/// connection closes after the same time again.
pub const KEEPALIVE_MS: u64 = 300_000;
/// Most arguments in a command from an unauthenticated client, if a token is required. Beyond that,
/// the connection closes.
pub const UNAUTHENTICATED_ARGUMENTS_MAX: usize = 10;
/// Longest argument, line or inline command from an unauthenticated client, in bytes.
pub const UNAUTHENTICATED_BYTES_MAX: usize = 16 * 1024;
/// Unread reply bytes of an unauthenticated client before it is no longer read from.
pub const UNAUTHENTICATED_REPLY_BYTES_MAX: usize = 1024;
/// Bytes of the buckets, prefixes and channels of one token, as the tokens file spells them.
pub const SCOPE_BYTES_MAX: usize = 4 * 1024;
/// Cluster secrets that a node accepts at once: the old one and the new one. More are an error.
pub const CLUSTER_SECRETS_MAX: usize = 2;
/// How long a link stays open to a peer that has only a retired cluster secret, in milliseconds.
pub const RETIRED_SECRET_MS: u64 = 5_000;
/// Wrong tokens from one address within [`AUTH_FAILURES_MS`] before it is locked out. A token that
/// the node has already refused or revoked does not count.
pub const AUTH_FAILURES_MAX: u32 = 5;
/// The window for counting failed authentications, and the lockout time, in milliseconds.
pub const AUTH_FAILURES_MS: u64 = 60_000;
/// Bytes of the entries in the slow log of a node, whatever number its setting allows. The oldest
/// are dropped.
pub(crate) const SLOW_LOG_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Sampled keys, and sampled commands, that a node keeps of one window for `peerage top`. At the
/// limit, the sampling rate is halved.
pub(crate) const TOP_SAMPLES_MAX: usize = 2_048;
/// Bytes of the keys or names in those samples.
pub(crate) const TOP_SAMPLE_BYTES_MAX: usize = 512 * 1024;

// # HTTP

/// Connections to the HTTP port, besides those reserved for loopback. They take at most a quarter
/// of the descriptors for clients. Further ones get status 503.
pub const HTTP_CONNECTIONS_MAX: usize = 1_024;
/// Connections to the HTTP port from one address.
pub const HTTP_CONNECTIONS_PER_ADDRESS_MAX: usize = 256;
/// Bytes of an HTTP request line and its headers: room for the longest key and context, encoded.
/// Beyond that or 100 headers, the status is 431.
pub const HTTP_HEAD_BYTES_MAX: usize = 64 * 1024;
/// Bytes of all HTTP bodies that are being received or wait to be read. They take the place of
/// cached values. Further requests get status 503. One body may be as long as the largest value,
/// and that of a batch eight times as long, up to 64 MiB.
pub const HTTP_BUFFER_BYTES_MAX: usize = 128 * 1024 * 1024;

// # Shards and memory

/// Shards of one node: a call id holds the shard in eight bits, and 64 cores are served.
pub const SHARDS_MAX: u16 = 64;
/// Inputs that one turn of a shard takes at most; more wait for the next turn.
pub const TURN_INPUTS_MAX: usize = 1_024;
/// Inputs that wait at a shard before connections stop being read.
pub const INBOX_INPUTS_MAX: usize = 8_192;
/// Bytes that wait at a shard before connections stop being read.
pub const INBOX_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Bytes put by one shard that are not yet durable. Plain writes wait from three quarters of it,
/// or an eighth of the shard's memory, and are refused above it if the disk hangs.
pub const UNDURABLE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Bytes of plain writes that wait for the disk at one shard, capped at a quarter of its memory.
/// More may be refused with `overloaded`.
pub(crate) const DISK_QUEUE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Inputs of one shard that wait for a disk read or for a key locked by a batch. More are refused
/// with `overloaded`.
pub const PARKED_INPUTS_MAX: usize = 1_024;
/// Total bytes of the batches that one shard runs at a time: its clients', replicated ones, and
/// forwarded ones that it coordinates. More are refused with `overloaded`; one batch always fits.
pub const BATCHES_BYTES_MAX: usize = 4 * BATCH_BYTES_MAX;
/// Default memory budget, as a percentage of the machine's memory or the cgroup limit;
/// `--memory-bytes` overrides it.
pub const MEMORY_PERCENT: u64 = 60;
/// Smallest memory budget, in bytes.
pub const MEMORY_BYTES_MIN: u64 = 64 * 1024 * 1024;
/// By default, a node runs at most one shard for this many bytes of its budget.
pub const SHARD_MEMORY_BYTES: usize = 128 * 1024 * 1024;
/// How full the memory for keys is, in percent, when a node starts to warn.
pub const MEMORY_WARNING_PERCENT: u64 = 85;
/// How full a node's memory for keys is, in percent, when it starts to delete expired keys instead
/// of waiting for their purge.
pub(crate) const EXPIRED_MEMORY_PERCENT: usize = 75;
/// The same for the live data, in percent of the disk space that the log can use. With a cache it
/// starts shortly before eviction.
pub(crate) const EXPIRED_DISK_PERCENT: u64 = 60;
/// How full a node's memory for keys is, in percent, when it starts to evict.
pub(crate) const EVICTION_MEMORY_PERCENT: usize = 80;
/// The same when writes start to wait for evictions.
pub(crate) const EVICTION_URGENT_PERCENT: usize = 88;
/// The live data at which eviction starts, in percent of the disk space that the log can use.
pub(crate) const EVICTION_DISK_PERCENT: u64 = 40;
/// Evictions that one shard has under way.
pub(crate) const EVICTIONS_MAX: usize = 512;
/// Writes that wait for evictions at one shard. Further ones do not wait, and may be refused.
pub(crate) const EVICTION_HELD_WRITES_MAX: usize = 16_384;
/// Time without a turn or a sweep after which a shard counts as stuck, in milliseconds.
pub const SHARD_STUCK_MS: u64 = 10_000;
/// Duration of one read, write or fsync after which the disk is reported as stalled, in
/// milliseconds.
pub const DISK_STALLED_MS: u64 = 5_000;
/// Duration of every recent fsync from which the disk is reported as slow, in milliseconds.
pub const DISK_SLOW_MS: u64 = 200;
/// How full a disk is, in percent, when its node starts to warn.
pub const DISK_WARNING_PERCENT: u64 = 85;
/// There is no such warning while more bytes are free than this, and than the node's log takes.
pub const DISK_AMPLE_BYTES: u64 = 4 * 1024 * 1024 * 1024;
/// Value caches take at most 1/`CACHE_SHARE` of the stores' memory budget.
pub const CACHE_SHARE: usize = 4;
/// Longest record that a cache takes, in bytes.
pub const CACHED_RECORD_BYTES_MAX: usize = 4 * 1024;
/// Bytes of records read from disk that a shard pins outside its cache while more reads are in
/// flight; the previous generation may hold as much again. All records that one peer message needs
/// should fit.
pub const HELD_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Log lines that wait for stderr, and status lines that wait for stdout. More are dropped.
pub const OUTPUT_LINES_MAX: usize = 1_024;

// # Cluster

/// Nodes of one cluster.
pub const NODES_MAX: usize = 1_000;
/// Nodes that vote on the next layout.
pub const VOTERS_MAX: usize = 7;
/// Default replication factor, chosen at cluster bootstrap.
pub const REPLICAS_DEFAULT: u8 = 3;
/// Largest replication factor.
pub const REPLICAS_MAX: u8 = 7;
/// The most replicas of a partition in all sites together: five sites of three, or three of five.
pub(crate) const REPLICA_SET_MAX: u8 = 15;
/// The most sites of a cluster.
pub(crate) const SITES_MAX: usize = 15;
/// Longest name of a site, in bytes.
pub(crate) const SITE_NAME_BYTES_MAX: usize = 32;
/// Default number of ring partitions, chosen at cluster bootstrap.
pub const PARTITIONS_DEFAULT: u16 = 1_024;
/// Most partitions: one for each Redis hash slot.
pub const PARTITIONS_MAX: u16 = 16_384;
/// Longest frame between nodes, in bytes. A key is always sent whole, including the siblings that
/// all of its replicas accepted concurrently.
pub const FRAME_BYTES_MAX: usize = 128 * 1024 * 1024;
/// The same for replica sets that span several sites, which are larger. Links accept this much.
pub(crate) const LINK_FRAME_BYTES_MAX: usize = 2 * FRAME_BYTES_MAX;
/// Bytes queued for one peer link above which new writes of clients wait.
pub const LINK_BACKPRESSURE_BYTES: usize = 8 * 1024 * 1024;
/// How far a link or a peer's disk may be behind and still slow down senders, in milliseconds.
pub const BACKPRESSURE_MS_MAX: u64 = 250;
/// Bytes queued for any peer link, capped at 1/32 of the memory budget but at least 32 MiB. Further
/// messages are dropped.
pub const LINK_BURST_BYTES_MAX: usize = 128 * 1024 * 1024;
/// Bytes queued for a peer link that is more than [`WRITE_TIMEOUT_MS`] behind. Further messages are
/// dropped, and requests that need them time out.
pub const LINK_QUEUE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Messages from other nodes that wait at a shard for the layout of their sender. Further ones are
/// dropped.
pub const FENCED_MESSAGES_MAX: usize = 4_096;
/// How long such a message waits, in milliseconds. A layout usually arrives within a few.
pub const FENCED_WAIT_MS: u64 = 1_000;
/// Most connections to the cluster port that have not finished the handshake. The oldest from the
/// address with the most is then closed.
pub const PENDING_HANDSHAKES_MAX: usize = 256;
/// Default limit on a node's stored hints (hinted handoff), in bytes. Further hints are refused, so
/// a write that needs them is not acknowledged. The setting 0 disables hints.
pub const HINT_BYTES_DEFAULT: u64 = 256 * 1024 * 1024;
/// Minimum bytes charged per hint: about the memory of a short key. The list of hints takes at
/// most a quarter of a shard's memory.
pub const HINT_BYTES_MIN: u64 = 256;
/// Distance between two members' clocks beyond which they warn, in milliseconds.
pub(crate) const CLOCK_WARNING_MS: u64 = 5_000;
/// Distance from the clocks of a majority beyond which a node's clock is suspect, in milliseconds.
pub(crate) const CLOCK_SKEW_MS_MAX: u64 = EXPIRED_KEPT_MS;
/// Most entries in a node's dot log, about 100 bytes each. Anti-entropy uses it to send a replica
/// only the keys that it missed; older writes need a key-by-key comparison. There is at most one
/// entry for each 2 KiB of the memory budget, and a long key counts as several.
pub const DOT_LOG_ENTRIES_MAX: usize = 256 * 1024;
/// Minimum size of one partition's dot log, however many partitions there are.
pub const DOT_LOG_ENTRIES_MIN: usize = 64;
/// Most entries that one partition's dot log borrows from the other partitions of its shard.
pub(crate) const DOT_LOG_BORROWED_MAX: usize = 32 * 1024;
/// Default anti-entropy rate limit, in bytes per second.
pub const SYNC_BYTES_PER_S_DEFAULT: u64 = 16 * 1024 * 1024;
/// Lowest configurable anti-entropy rate, in bytes per second. Below it, a cluster under write load
/// might never converge.
pub const SYNC_BYTES_PER_S_MIN: u64 = 64 * 1024;
/// Most keys whose contents a shard compares with another replica at a time.
pub(crate) const CONTENT_CHECK_KEYS_MAX: u16 = 256;
/// Pause between two such comparisons, in milliseconds.
pub const CONTENT_CHECK_PAUSE_MS: u64 = 5_000;

// # Consensus log

/// Requests that share one entry of a partition's consensus log.
pub const LOG_SLOT_REQUESTS_MAX: usize = 1_024;
/// Bytes of keys and values after which an entry takes no request for a further key.
pub const LOG_SLOT_BYTES: usize = 1024 * 1024;
/// Requests that wait at the leader of one consensus log. More are refused with `overloaded`.
pub const LOG_QUEUE_REQUESTS_MAX: usize = 65_536;
/// Bytes of those requests.
pub const LOG_QUEUE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Memory for the results that the logs of one shard keep for retries, in bytes. They take at most
/// 1/8 of the shard's memory. Large replies are dropped first, and then the oldest ids; their
/// retries have an unknown outcome.
pub const LOG_RESULT_BYTES_MAX: usize = 48 * 1024 * 1024;
/// How long a log keeps an id without a date although other logs need the memory, in milliseconds.
pub const LOG_RESULT_MS_MIN: u64 = 10_000;
/// How long replicas keep the result of a write without a request id, in milliseconds. A
/// coordinator's later retry has an unknown outcome.
pub(crate) const LOG_RECENT_MS: u64 = WRITE_TIMEOUT_MS as u64 + 1_000;
/// Most bytes of such results in one shard.
pub(crate) const LOG_RECENT_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Time without a new entry after which a replica drops the values of its last one, or asks for its
/// fate, in milliseconds.
pub(crate) const LOG_QUIET_MS: u64 = 700;
/// Time after which a leader whose put is not durable takes its disk for stalled, in milliseconds.
/// The node then hands over its consensus logs.
pub(crate) const LOG_DISK_STALL_MS: u64 = 500;
/// The deletes that the leaders of all partitions together remember for WATCH. A leader also
/// follows up to so many absent keys for five seconds. Beyond both, EXEC returns an error.
pub(crate) const LOG_DELETIONS_MAX: usize = 65_536;
/// How long the coordinator of a small transaction across partitions may be silent, in
/// milliseconds. Then other nodes finish or abort the transaction, and free its keys.
pub(crate) const INTENT_PATIENCE_MS: u32 = 750;
/// How long a transaction may lock a key before health checks report that, in milliseconds.
pub(crate) const LOCK_OVERDUE_MS: u64 = 5_000;
/// Most transactions across partitions that share one commit. Further ones take the next.
pub(crate) const GROUP_MEMBERS_MAX: usize = 256;
/// Most keys that those transactions name together.
pub(crate) const GROUP_KEYS_MAX: usize = 4_096;
/// How long a transaction across partitions may wait in a line that moves, in milliseconds, unless
/// its client chose a timeout.
pub const SPANNING_QUEUE_MS_MAX: u64 = 120_000;
/// How long it may wait for one other transaction, or try in vain, in milliseconds. A large one
/// gets up to 150 seconds more.
pub const SPANNING_TIMEOUT_MS: u64 = 10_000;
/// Bytes of keys, values and pages that a transaction across partitions may read. The collections
/// that it moves to another partition may have [`TRANSACTION_BYTES_MAX`].
pub(crate) const SPANNING_READ_BYTES_MAX: usize = 2 * ANSWER_BYTES_MAX;
/// The unfinished transactions across partitions that one partition records. Further ones are
/// refused as overloaded.
pub(crate) const INTENTS_MAX: usize = 1_024;
/// Time between two heartbeats of a primary, in milliseconds.
pub const HEARTBEAT_MS: u64 = 100;
/// Silence of the primary after which a secondary seeks an election, in milliseconds.
pub const ELECTION_TIMEOUT_MS: u64 = 700;
/// Time without an answer from a majority after which a primary steps down, in milliseconds.
pub const PRIMARY_SILENCE_MS: u64 = 2_000;

// # Search

/// Most buckets with a search index. More are refused with `bad_bucket`.
pub const SEARCH_BUCKETS_MAX: usize = 64;
/// Hits that a search returns by default.
pub const SEARCH_HITS_DEFAULT: usize = 10;
/// Most hits or terms in one reply. A request beyond that gets `bad_request`.
pub const SEARCH_HITS_MAX: usize = 1_000;
/// Default timeout of a search, in milliseconds. It is below what clients wait for a reply.
pub const SEARCH_TIMEOUT_MS: u32 = 3_000;
/// Longest query, in bytes. A request beyond that gets `bad_request`.
pub const QUERY_BYTES_MAX: usize = 4 * 1024;
/// Deepest nesting of brackets in a query. A request beyond that gets `bad_request`.
pub const QUERY_DEPTH_MAX: usize = 32;
/// Most indexes that `FT.CREATE` can make in a cluster.
pub(crate) const DOCUMENT_INDEXES_MAX: u16 = 64;
/// Most bytes of their names, definitions and aliases together.
pub(crate) const DOCUMENT_DEFINITIONS_BYTES_MAX: usize = 128 * 1024;
/// Most matches that `FT.SEARCH` passes over and returns, that `FT.AGGREGATE` reads, or that `KNN`
/// asks for.
pub(crate) const DOCUMENT_HITS_MAX: usize = 10_000;
/// Most bytes of all arguments of `FT.SEARCH` or `FT.AGGREGATE`, with the vector.
pub(crate) const DOCUMENT_QUERY_BYTES_MAX: usize = 256 * 1024;
/// Most bytes of the steps of `FT.AGGREGATE`.
pub(crate) const AGGREGATION_BYTES_MAX: usize = 16 * 1024;
/// Most dimensions of a `VECTOR` field.
pub(crate) const VECTOR_DIMENSIONS_MAX: usize = 16_384;
/// Most conditions on fields in a query. A request beyond that gets `bad_request`.
pub(crate) const QUERY_CONDITIONS_MAX: usize = 64;
/// Most names in one list: the fields or key prefixes of an index, or those that a search counts. A
/// request beyond that gets `bad_request`.
pub(crate) const FIELD_LIST_MAX: usize = 32;
/// Most field names of one value that are indexed. Beyond it, a search by fields is refused.
pub(crate) const FIELD_NAMES_MAX: usize = 256;
/// Most values of all fields of one value. Beyond it, a search by fields is refused.
pub(crate) const FIELD_VALUES_MAX: usize = 4_096;
/// Deepest nesting of objects and arrays whose contents are indexed as fields.
/// Beyond it, a search by fields is refused.
pub(crate) const FIELD_DEPTH_MAX: usize = 16;
/// Longest path of a field, in bytes.
pub(crate) const FIELD_PATH_BYTES_MAX: usize = 255;
/// Bytes at the start of a string by which it is sorted and compared in ranges.
pub(crate) const FIELD_TEXT_BYTES_MAX: usize = 128;
/// Most values of a field whose counts one node reports to the coordinator. The rarest are left
/// out, with a warning.
pub(crate) const COUNTED_VALUES_MAX: usize = 10_000;
/// Bytes of text that are indexed of one collection. A search that would miss the rest is refused,
/// unless it allows a partial answer. A string is indexed whole.
pub const INDEXED_BYTES_MAX: usize = 1024 * 1024;
/// Bytes at the start of a value that are embedded: more than the model's 256 tokens.
pub const EMBEDDED_BYTES_MAX: usize = 2 * 1024;
/// Bytes at the start of a paged collection from which its indexed text is taken.
pub(crate) const INDEXED_PAGES_BYTES_MAX: usize = 4 * INDEXED_BYTES_MAX;
/// Bytes of a paged collection that a hit shows. A sorted set stores each member twice. A larger
/// collection is shown as `null`, and a larger hash makes `FT.SEARCH` in its index fail.
pub(crate) const HIT_COLLECTION_BYTES_MAX: usize = 2 * INDEXED_BYTES_MAX;
/// Time from a write to a paged collection until the index reads it, in milliseconds.
pub(crate) const INDEX_COLLECTION_DELAY_MS: u64 = 500;
/// Failed attempts to read a paged collection after which searches skip it.
pub(crate) const INDEX_COLLECTION_ATTEMPTS_MAX: u32 = 60;
/// Changed paged collections that wait for a node's index. After an overflow, the affected
/// partitions are compared with the store.
pub(crate) const INDEX_COLLECTIONS_MAX: usize = 32 * 1024;
/// Bytes at the start of a word that are indexed.
pub const WORD_BYTES_MAX: usize = 128;
/// Bytes of changes that wait for a node's index, capped at an eighth of its store memory. After an
/// overflow, the affected partitions of that bucket are compared with the store.
pub const INDEX_QUEUE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Requests that wait for a node's index. Further ones go to another replica.
pub const INDEX_REQUESTS_MAX: usize = 1_024;
/// Longest time from indexing a change to committing it, in milliseconds.
pub const INDEX_COMMIT_MS: u64 = 1_000;
/// Changes after which the index commits early; tantivy keeps each delete in memory until then.
pub const INDEX_COMMIT_CHANGES: usize = 5_000;
/// Bytes of changes that are indexed before waiting requests are answered.
pub const INDEX_SLICE_BYTES: usize = 128 * 1024;
/// Partitions that a node's index walks at once.
pub const INDEX_WALKS_MAX: usize = 8;
/// Memory of tantivy's writer, in bytes.
pub const INDEX_WRITER_BYTES: usize = 16 * 1024 * 1024;
/// Bytes of the index files that stay in memory while the disk is full. If a commit does not fit,
/// the index is rebuilt once there is space.
pub const INDEX_OVERFLOW_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Bytes of one such file. A larger merge is put off.
pub const INDEX_OVERFLOW_FILE_BYTES_MAX: usize = 8 * 1024 * 1024;

// # Change feed

/// Events in one reply of the change feed by default.
pub(crate) const CHANGES_EVENTS_DEFAULT: u32 = 1_000;
/// Most events in one such reply.
pub(crate) const CHANGES_EVENTS_MAX: u32 = 10_000;
/// The bytes of keys and values after which a shard ends its part of such a reply.
pub(crate) const CHANGES_BYTES_MAX: usize = 1024 * 1024;
/// Longest wait for a change, in milliseconds. A request beyond that gets `bad_request`.
pub(crate) const CHANGES_WAIT_MS_MAX: u32 = 30_000;
/// Memory of a node for the journals of the change feed, in bytes. They take at most 1/8 of the
/// shards' memory, at about 190 bytes a write. A consumer that needs a dropped change continues on
/// another replica, or gets a `reset`.
pub(crate) const JOURNAL_BYTES_MAX: usize = 128 * 1024 * 1024;
/// How long a journal is kept after the last request of any feed, in milliseconds.
pub(crate) const JOURNAL_KEPT_MS: u64 = 3_600_000;
/// Bytes of the id of a server-sent event. Proxies usually allow 8 KiB for all headers together. A
/// longer cursor is replaced by a summary.
pub const EVENT_ID_BYTES_MAX: usize = 6 * 1024;
/// How long a feed waits for replicas that are behind its cursor before it resets their partition,
/// in milliseconds. Anti-entropy runs several rounds in that time.
pub(crate) const FEED_STALL_MS: u64 = 3_000;

// # Storage

/// Bytes to which WAL segments grow with the store, unless `--segment-bytes` says otherwise.
pub const SEGMENT_BYTES: u64 = 64 * 1024 * 1024;
/// Smallest segment size in bytes; headers and directory fsyncs would dominate smaller ones.
pub const SEGMENT_BYTES_MIN: u64 = 1024 * 1024;
/// Largest segment size in bytes. Record offsets have 28 bits in units of 8 bytes, and recovery
/// reads the newest segment whole.
pub const SEGMENT_BYTES_CEILING: u64 = 1024 * 1024 * 1024;
/// Segment size of a small store in bytes, unless `--segment-bytes` is smaller.
pub const SEGMENT_BYTES_FIRST: u64 = 8 * 1024 * 1024;
/// Most bytes in one group commit.
pub const SYNC_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Interval between fsyncs at the durability level `interval`, in milliseconds.
pub const SYNC_INTERVAL_MS: u64 = 50;
/// Segments that are kept in reserve so that deletes and compaction work on a full disk. The
/// reserve is 5 % of the file system, up to 1 GiB, if that is more. New values are refused with
/// `disk_full` when only the reserve is free.
pub const RESERVE_SEGMENTS: u64 = 2;
/// A full node may store one part in this many of a segment to catch up with logs that need it.
pub(crate) const CATCH_UP_SEGMENT_SHARE: u64 = 2;
/// Disk space that is enough for the largest write, both as a vote and when it is applied.
pub(crate) const HEADROOM_BYTES_AMPLE: usize = 4 * TRANSACTION_BYTES_MAX;
/// Interval between scrub rounds, which read every sealed segment, in milliseconds: a week.
pub const SCRUB_MS: u64 = 7 * 24 * 3600 * 1000;
/// Write-idle time after which non-urgent compactions run, in milliseconds.
pub const COMPACTION_IDLE_MS: u64 = 10_000;

const _: () = {
    assert!(EXPIRED_KEPT_MS + EXPIRY_CHECK_MS < 60_000);
    assert!(VALUE_BYTES_MAX_DEFAULT <= VALUE_BYTES_CEILING);
    assert!(TRANSACTION_BYTES_MAX < FRAME_BYTES_MAX);
    // Each replica may accept this much before it hears from the others.
    assert!(VALUE_BYTES_CEILING <= SIBLING_BYTES_MAX);
    assert!(SIBLING_BYTES_MAX < FRAME_BYTES_MAX / (REPLICAS_MAX as usize));
    assert!(SIBLING_BYTES_MAX < LINK_FRAME_BYTES_MAX / REPLICA_SET_MAX as usize);
    assert!(COMMAND_KEYS_MAX * 2 < RESP_ARRAY_MAX);
    assert!(HEDGE_MS_MAX < REPLICA_TIMEOUT_MS);
    assert!(PARTITIONS_DEFAULT.is_power_of_two() && PARTITIONS_MAX.is_power_of_two());
};
