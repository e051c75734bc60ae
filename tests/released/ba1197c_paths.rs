//! What release ba1197c made public beyond `paths.rs`: modules, types, constants and functions,
//! methods that can be named without type arguments, and the public members of types that are not
//! exhaustive. The list was taken from that release's rustdoc output, and is never changed.

#![allow(unused_imports, reason = "the imports are the test")]

macro_rules! items {
    ($($path:ident)::*: $($item:ident),+) => {
        const _: () = {
            use peerage$(::$path)*::{$($item),+};
        };
    };
}

macro_rules! methods {
    ($($path:ident)::+: $($method:ident),+) => {
        const _: () = {
            use peerage$(::$path)+ as T;
            $(let _ = || T::$method;)+
        };
    };
}

macro_rules! fields {
    ($($path:ident)::+: $($field:ident),+) => {
        const _: () = {
            use peerage$(::$path)+ as T;
            let _ = |T { $($field: _,)+ .. }| ();
        };
    };
}

items! { api: Broadcast, Command, Condition, Lag, Mode, Rejection, Replication, Search, Searched,
Transaction, collection }
items! { api::collection: Kind, shown }
items! { client: Hit, Hits, Tls }
items! { cluster: Extension, Intent, LEVEL_1, LEVEL_2, LEVEL_MAX, Options, ring }
items! { cluster::message: CODE_MODE_DIFFERS, CODE_UPGRADE_NEEDED }
items! { cluster::ring: CODE_BAD_REPLICAS, CODE_CANNOT_CANCEL, CODE_CHANGE_RUNNING, CODE_LAST_COPY,
CODE_MEMBER_ALIVE, CODE_MEMBER_DOWN, CODE_NOT_UPGRADED, CODE_NO_CLUSTER, CODE_NO_MAJORITY,
CODE_OLD_MEMBER, CODE_UNDECIDED, CODE_UNKNOWN_MEMBER, ChangeStatus, Command, JoinOptions,
MemberPlan, MemberStatus, Plan, Report, Status }
items! { limits: BROADCAST_PATIENCE_MS, COMMAND_KEYS_MAX, DATABASES, ELECTION_TIMEOUT_MS,
EMBEDDED_BYTES_MAX, FENCED_MESSAGES_MAX, FENCED_WAIT_MS, HEARTBEAT_MS, HTTP_BUFFER_BYTES_MAX,
HTTP_CONNECTIONS_MAX, HTTP_CONNECTIONS_PER_ADDRESS_MAX, HTTP_HEAD_BYTES_MAX, INDEXED_BYTES_MAX,
INDEX_COMMIT_CHANGES, INDEX_COMMIT_MS, INDEX_QUEUE_BYTES_MAX, INDEX_REQUESTS_MAX,
INDEX_SLICE_BYTES, INDEX_WALKS_MAX, INDEX_WRITER_BYTES, LOG_QUEUE_BYTES_MAX,
LOG_QUEUE_REQUESTS_MAX, LOG_RESULT_BYTES_MAX, LOG_RESULT_MS_MIN, LOG_SLOT_BYTES,
LOG_SLOT_REQUESTS_MAX, PRIMARY_SILENCE_MS, QUERY_BYTES_MAX, QUERY_DEPTH_MAX,
SCRIPT_CACHE_BYTES_MAX, SCRIPT_MEMORY_BYTES_MAX, SEARCH_BUCKETS_MAX, SEARCH_HITS_DEFAULT,
SEARCH_HITS_MAX, SEARCH_TIMEOUT_MS, SUBSCRIBER_BYTES_MAX, SUBSCRIPTION_BYTES_MAX,
TRANSACTION_COMMANDS_MAX, TRANSACTION_STEPS_MAX, TURN_STEPS, WORD_BYTES_MAX }
items! { shard: Envelope, SearchMessage }
items! { shard::message: RingMessage }
items! { sim: Conditional, LogOptions, RingStep, Verb }
methods! { api::Command: key, keys, values, bytes, is_write }
items! { api::Command: Set, Delete, Increment, IncrementFloat, Append, Expire, Get, GetMany,
SetMany, DeleteMany, SetCollection, Transaction, Broadcast }
items! { api::Condition: Always, Absent, Present, Version, Value }
fields! { api::Lag: node, writes, silent_ms }
methods! { api::Mode: name, from_name }
items! { api::Mode: Masterless, PrimarySecondary }
methods! { api::Rejection: code }
items! { api::Rejection: NotAnInteger, Overflow, NotAFloat, NotFinite, SeveralPartitions,
NotPrimary, WrongType, Aborted }
fields! { api::Replication: term, primary, secondaries }
fields! { api::Session: level, bucket, access, witnessed }
methods! { api::collection::Kind: of, name, from_name }
items! { api::collection::Kind: String, Hash, Set }
methods! { client::Answer: hits }
methods! { client::Call: incr, incr_float, append, delete_if_value, if_absent, if_present, if_match,
previous }
methods! { client::Client: search, search_phrase, search_prefix, search_semantic, search_hybrid,
with_tls }
methods! { client::Error: is_condition_failed }
fields! { client::Hit: key, value, score, snippet, highlights }
fields! { client::Hits: hits, total, skipped, unembedded, missing, warnings }
methods! { client::Tls: from_ca_pem }
methods! { cluster::Cluster: plan, submit, take_outcomes, ring_status, with_options }
methods! { cluster::Layout: at_level, has_level_2, successor, mode, is_linearizable, ring_epoch,
joint_row }
fields! { cluster::Options: bootstrap_level, auto_join, replace, bootstrap_expect,
bootstrap_delay_ms, mode, prefers_primary, peer_names }
fields! { cluster::ring::ChangeStatus: what, phase, done, total }
items! { cluster::ring::Command: Upgrade, Add, Remove, SetReplicas, Cancel, ForceRemove }
fields! { cluster::ring::MemberPlan: name, zone, before, after, receives }
fields! { cluster::ring::MemberStatus: name, zone, state, is_voter, partitions, rebuilding, leftover
}
fields! { cluster::ring::Plan: summary, is_noop, partitions, moves, members, copies, zones,
partitions_lost, partitions_at_risk, warnings }
fields! { cluster::ring::Status: feature_level, replicas, copies, zones, owners, change, queued,
waits_for, members, is_settled }
methods! { shard::Shard: set_redirect, replication, take_replication_news }
items! { shard::message::RingMessage: Fenced, AskClock, Clock, AskRequests, Requests }
methods! { sim::Conditional: new }
fields! { sim::Conditional: verb, keys, value, ttl_us }
fields! { sim::LogOptions: mode, conditional, transactions }
fields! { sim::Network: faults }
methods! { sim::Options: swarm_in }
items! { sim::RingStep: Join, Remove, Replace, SetReplicas, Cancel, ForceRemove }
fields! { sim::SimDisk: faults }
methods! { sim::Verb: ALL, word, has_value }
items! { sim::Verb: SetIfAbsent, SetIfMatch, DeleteIfMatch, GetSet, GetDelete, Increment, GetMany }
fields! { sim::oracle::History: now_us }
methods! { turn::Worker: take_replication_news }
