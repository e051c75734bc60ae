//! What release afe88a1 made public beyond the earlier two, in the form of `ba1197c_paths.rs`. It
//! added no exhaustive type, so `ba1197c_types.rs` covers this release too. The list was taken from
//! that release's rustdoc output, and is never changed.

#![allow(unused_imports, reason = "the imports are the test")]

items! { api: Changes, Consistency, ConvergentWrite, Download, Upload }
items! { client: Change, ChangeBatch, Changes, Consistency, TypedSiblings, TypedValue, ValueCount,
ValueType }
items! { cluster: AuthError, AuthMessage, RollbackStatus }
items! { cluster::message: BootstrapInfo, GossipDelta, GossipVersion, NodePosition, WalPosition }
items! { cluster::ring: CODE_UNKNOWN_SITE, SitePlan, SiteStatus }
items! { limits: BROADCAST_TIMEOUT_MS, CLIENT_TIMEOUT_MS_CEILING, COMPACTION_IDLE_MS,
CONVERGENT_ENTRIES_MAX, CONVERGENT_RESTORED_ENTRIES_MAX, DOT_LOG_ENTRIES_MAX, DOT_LOG_ENTRIES_MIN,
EXPIRY_CHECK_MS, FORWARDED_DEDUP_MAX, FORWARDED_DEDUP_MS, HINT_BYTES_MIN, LOGGED_BATCH_DEDUP_MS,
PENDING_HANDSHAKES_MAX, PRESSURE_READ_BYTES, PRESSURE_STALL_MS, REFUSAL_RECORDS_MAX,
REPLICA_TIMEOUT_MS, RETRY_MARKERS_MAX, RETRY_MARKERS_WATCHED_MAX, SCOPE_BYTES_MAX,
UNAUTHENTICATED_ARGUMENTS_MAX, UNAUTHENTICATED_BYTES_MAX, UNAUTHENTICATED_REPLY_BYTES_MAX }
items! { shard: ChangesMessage, HandMove, Pressure }
items! { shard::message: Relay }
items! { sim: BadWrite, CrashKind, DirectoryOps, ParseError, RotTarget, WriteTarget }
items! { sim::oracle: Scan }
items! { store: CorruptRegion, Corruption, Wal, WalBatch, WalConfig, WalError, WalNotification,
WalStatus }
items! { store::inspect: decode_unverified }
methods! { api::Access: is_authenticated }
methods! { api::BucketChange: consistency, set_consistency, numbers, set_numbers }
items! { api::Command: GetContents, GetSearchable, GetPart, SetPart, Convergent, Changes }
methods! { api::Consistency: ALL, name, from_name, level }
items! { api::Consistency: One, Sloppy, Quorum, Strict, All, Local, Each }
methods! { api::Policy: consistency, set_consistency, numbers }
items! { api::Rejection: OutOfScope }
methods! { api::Request: consistency, set_consistency, numbers, set_numbers }
methods! { causality::Actor: of_attempts }
methods! { causality::Dot: is_retry_marker }
methods! { causality::Entry: is_expired, fingerprint }
methods! { causality::Object: visible, has_expiry }
methods! { causality::SessionToken: is_too_large, record }
methods! { causality::VersionVector: retry_markers, has_retry_markers, add_retry_marker }
methods! { client::Call: consistency }
items! { client::Change: Set, Delete, Reset }
fields! { client::ChangeBatch: changes, cursor, is_caught_up }
methods! { client::Changes: with_snapshot, limit, wait, next }
methods! { client::Client: changes }
methods! { client::Error: is_unauthenticated }
fields! { client::Hits: cursor, counts }
methods! { client::Scan: consistency }
fields! { client::TypedSiblings: values, context }
fields! { client::TypedValue: value_type, bytes }
fields! { client::ValueCount: value, count }
items! { client::ValueType: List, SortedSet, Stream }
methods! { cluster::Claim: matches }
methods! { cluster::Cluster: may_send_hello, wal_position, peer_wal_position }
methods! { cluster::ClusterId: cursor_tag }
methods! { cluster::Exchange: receive }
methods! { cluster::Layout: bootstrap, with_new_members, replica_set, joint_replica_set }
fields! { cluster::Options: auto_replace }
methods! { cluster::View: status_line }
items! { cluster::ring::Command: SetSiteReplicas, RemoveSite }
fields! { cluster::ring::MemberPlan: site }
fields! { cluster::ring::MemberStatus: site }
fields! { cluster::ring::Plan: sites }
fields! { cluster::ring::SitePlan: name, before, after }
fields! { cluster::ring::SiteStatus: name, replicas, members, reachable, voters, copies, if_lost,
advice }
fields! { cluster::ring::Status: sites }
methods! { hash::BucketId: is_internal }
methods! { hash::Token: with_cluster_tag, cluster_tag }
methods! { shard::Shard: take_non_replica_requests, take_replication_changed, take_hint_update }
methods! { shard::Stamp: fingerprint, in_logged_batch }
items! { shard::message::RingMessage: AskDigests, Relay, Used, Changes }
methods! { sim::Outcome: to_scenario }
items! { sim::RingStep: Stop, FullMemory, LoseSite, RemoveSite }
methods! { sim::SimDisk: heal, misdirect }
methods! { sim::application::Question: with_ttl }
methods! { sim::application::Trial: passed }
methods! { sim::oracle::History: check_unexpired, partial_batch }
methods! { sim::oracle::Scan: push }
methods! { store::Log: submit, submit_control, is_synced }
methods! { store::Store: on_notification, corrupt_reads, has_found_corruption }
methods! { turn::Worker: take_replication_update, take_hint_update, take_non_replica_requests,
on_notification }
methods! { wire::Connection: is_authenticated }

// The length of an array is part of its type.
const _: [peerage::api::Consistency; 7] = peerage::api::Consistency::ALL;

// The type of these fields has no public path, so `public_items.txt` lacks its methods.
const _: fn(peerage::sim::oracle::Seen, peerage::causality::Dot) = |seen, dot| {
    let (mut dots, others) = (seen.surely, seen.at_most);
    dots.insert(dot);
    dots.join(&others);
    dots.retain(|it| others.contains(it));
    let _ = (dots.len(), dots.is_empty(), dots.iter(), dots.difference(&others));
    dots.extend(&others);
    dots.extend(others);
};
