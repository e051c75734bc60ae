//! Oracles: invariant checkers that use the simulator's global view, which no node has.
//!
//! Each oracle has its own file. It reads the hosts and the `GroundTruth`, and reports the id and
//! name of a violated invariant to the history. The oracles in this folder only watch. Those that
//! drive the cluster are in `checks/`, and those of one workload are beside it in `workloads/`.
//!
//! # Invariants
//!
//! A violation is reported with one of these ids. "The log" is a partition's consensus log.
//!
//! * D1: no acknowledged write is lost.
//! * D2: a write replaces what its writer had seen, and nothing else.
//! * D3: a dot names one write, none is issued before its epoch is durable, and each is stored.
//! * D4: contexts name only writes that happened.
//! * D5: the previous value that a write returns is one that it replaced.
//! * D6: the context that a write returns replaces that write and nothing unseen; with
//!   `allow_mult`, a write without a context replaces nothing.
//! * S1: a session reads its own writes, and never a version that it saw replaced.
//! * T1: a replaced value never returns.
//! * T2: a write acknowledged before a delete began is gone after it, even if two leaders wrote it;
//!   below `quorum`, a key at its limit of retry markers is excused.
//! * E1 to E4: an expired value is never returned, by cluster time. It never returns to a replica
//!   that purged it, nor after a strict read has missed it. Cluster time follows the clocks.
//! * C1: replicas converge within 30 s of the last fault without reads, and stay equal; counts and
//!   scans are then exact.
//! * C4: where all replicas have the same events, a node keeps at most two clock entries for its
//!   earlier starts. Once no member holds a hint, the actors of departed members are retired.
//! * C2, C3: a replica restores a value that it has silently lost or altered; the content check
//!   repairs nothing else.
//! * Q1: a majority read sees what a majority acknowledged; a scan lists each key once.
//! * Q2: during and after ring changes, every majority read that any coordinator could make meets
//!   every write that a majority acknowledged, of all replicas or of one site.
//! * R1: a node deletes the partitions that it no longer owns.
//! * R2: every rebuild ends.
//! * R3: a join completes, and R1 holds, while the disks or the memory of the old nodes are full.
//! * R4: during a ring change, one dead or paused node fails no request once it has been noticed.
//! * B1: a batch is atomic; a reader that saw part of an isolated batch sees no older value (with
//!   several replicas, once it is acknowledged).
//! * N1, N2: a pipeline is answered like a sequence of commands; what overlaps a write of unknown
//!   outcome is refused.
//! * M1 to M5: a transaction applies once and completely, or not at all; no acknowledged member or
//!   job is lost, and no job taken twice; of two that watched one value at most one commits; a
//!   healed cluster commits every kind.
//! * M6: on a healed cluster, a push of one job for each blocked consumer wakes them all within 1
//!   s, and each gets a job or, on disks of 100 ms, a timeout.
//! * M7, M8: a complete read in parts shows one whole upload: the last that was acknowledged, a
//!   later one, or one of unknown outcome; no upload is lost between its parts; a healed cluster
//!   serves an upload and a read.
//! * M9: a copy from a snapshot shows a state that its keys had when the snapshot was opened.
//! * G1, G2: a replica has every page of its collections and unfinished uploads, and soon no other
//!   page, undo record or stale name; if a fast clock has purged a collection early, G2 waits for
//!   its real expiry.
//! * G3: after a forced removal during a catch-up, a collection is a state that it once had, with
//!   every write at `all`.
//! * X1, X2: a convergent counter counts every acknowledged increment once, none twice, and none
//!   that a reset must have seen; a member is there unless a removal may have seen its add, and
//!   gone once one must have.
//! * X3: across a cut between sites, a delete stays, a change of expiry revives nothing and is not
//!   lost, and a reset is exact.
//! * X4: the chunks of a deleted convergent collection go, and so does a head whose chunks are
//!   empty.
//! * Y1: an eviction reveals no older value.
//! * Z1: a conversion keeps every key with its contents and TTL, and no deleted key returns.
//! * Z2: a conversion ends by itself, and leaves no key under its other token.
//! * CF1, CF2: a consumer that applies the change feed ends equal to a scan of all replicas; the
//!   feed accepts its own cursors and keeps its limit.
//! * FR1: at the default level, a search and a feed that has caught up reflect every write that was
//!   acknowledged before they began, without any excuse.
//! * K1: plain and log writes of a key have one order.
//! * SP1, SP2: transactions across partitions are strictly serializable, together with plain reads
//!   and writes at `quorum`; a healthy and fast cluster fails none of them.
//! * SP3, SP4: such a transaction undoes no write at `one`, and leaves no intent or decision.
//! * SP5: a backup at a cut has each such transaction whole or not at all.
//! * SP7: once majorities are back, no lock outlives its owner by more than 3 s.
//! * SP9: a script lists the keys that earlier scripts have left, with its own changes.
//! * SS1, SS2: at the default level, all commands are strictly serializable, without any excuse;
//!   enough of them succeed.
//! * CT1: commands from the whole table answer as in a serial run, also in `MULTI` and scripts.
//! * U1, U2: a subscriber gets only what was published, at most once; a message reaches as many
//!   subscribers as `PUBLISH` reports, and in a healthy cluster all.
//! * U3: a key with a TTL has only the keyspace events `set`, `expire` and `expired`, and in a
//!   healthy cluster with right clocks each once.
//! * U4: if a quorum read contradicts what a tracking client has cached, that is soon invalidated.
//! * U5: acknowledged messages reach a connected subscriber in the order of their replies.
//! * W1: recovery finds everything that was durable.
//! * W2: a log torn at any byte is not reported as corrupt.
//! * W3: a corrupt value is never returned or replicated.
//! * W4: a failed write or fsync stops the process, and nothing after it is acknowledged.
//! * W5: a full disk stops no process; reads and deletes continue.
//! * W6: no subset of unsynced directory changes loses data after a power loss.
//! * W7: corruption of any record, even of the last copy, is repaired, refused or reported.
//! * W8: durability `interval` or `os` loses only plain writes, and only if a majority loses power.
//! * V1: every request gets one reply in time, and every ballot and ring change ends; a refused
//!   request, a partial request and one with another key's token are never applied.
//! * V2: a healthy majority serves writes through the log within 8 s, whatever the minority does.
//! * V3: a healthy site serves reads, writes and deletes at `local`, even if it is cut off.
//! * V4: a restarted node is settled only once it can vote in every log.
//! * V5: one sick replica fails no request.
//! * V6: once failures are detected, one healthy replica serves requests at `available`, and any
//!   node with room accepts a SET.
//! * OL1, OL2: under any load, a healthy cluster reports no unknown outcome and keeps answering.
//! * HC1, HC2: health reports requests that keep failing, and nothing in a healthy cluster.
//! * A1: a leader applies a request once, and no other request under its id; no reader sees it
//!   twice.
//! * O1: no message or reply leaves a node before the writes that it depends on are durable, at
//!   `local` and `each` on a majority of each site concerned.
//! * O2: OUTCOME never says `not_applied` of a write that was or will be applied.
//! * H1: a hint is delivered once its replica is reachable, and deleted only when all replicas have
//!   it.
//! * F1, F2, F3: a search covers each partition once, and at rest finds, counts and pages through
//!   what a scan would; hits pass the conditions of the query and come in its order.
//! * L1: operations through the log are linearizable, and a retry returns the first result.
//! * L2, L3: a dot of a log names one write, unless a crash took that before it reached any disk; a
//!   replica accepts an entry only when its disk holds the earlier ones.
//! * I1: a clone never stops its original.
//! * I2: a node that has served from a restored or copied disk reports that once a witness is back.
//! * P1: a Paxos acceptor keeps its promises across restarts.
//! * P2: each epoch has one layout, and a later layout keeps the buckets of earlier ones.
//! * IN1 to IN5: each node's own state is sound; see [`peerage_core::invariants`]. These are
//!   reported at the end of the run, after the findings of the oracles.
//!
//! Some checks have further rules:
//!
//! * C1 allows more time with sites, and ignores expired values and excused keys. Until it is read,
//!   it also ignores a key that only corrupt disks may hold. Each replica purges the metadata of an
//!   absent convergent key at its own time, so such a key gets 30 s more, which is counted.
//! * A healed majority may answer a quorum read late if the key has an open vote and a replica is
//!   catching up. The read then has the time limit of a request to the log, which is counted.
//! * After a forced removal, Q2 checks majorities of all replicas only once the survivors have
//!   reconciled.
//! * O1 counts the retry of a write whose value is gone by the empty event that answers it. In a
//!   reply to a client, it also counts a hint that was durable until a fault destroyed it.
//! * Search hits must pass the checks of reads (L1 with a primary), and so must the keys that a
//!   fresh search or a session leaves out.
//!
//! A new oracle is called from `world/mod.rs` on an event or from `run/mod.rs` at the end, and has
//! its id in `run/account.rs`. `report/verdict.rs` lists the invariants about progress. An oracle
//! lets a violation pass only with an excuse (`trace/excuses.rs`); `clocks.rs` and `damage.rs` know
//! when a fault can justify one.

mod budget;
pub(crate) mod catch_up;
pub(crate) mod clocks;
pub(crate) mod cluster;
mod damage;
pub(crate) mod durable_output;
pub(crate) mod health;
mod hints;
mod history;
pub(crate) mod late_replies;
pub(crate) mod ledger;
pub(crate) mod linearizability;
pub(crate) mod lock_lifetime;
pub(crate) mod majority;
pub(crate) mod order;
pub(crate) mod ordered;
pub(crate) mod quorums;
pub(crate) mod recovery;
pub(crate) mod repairs;
pub(crate) mod rollbacks;
mod truth;
pub(crate) mod write_observer;

pub(crate) use cluster::layouts::Layouts;
pub(crate) use cluster::paxos::Promises;
pub(crate) use durable_output::Acks;
pub use history::Violation;
pub(crate) use history::{Claim, Fate, History, Mint, Reader, Scan, Seen, Witnessed, WriteId};
pub(crate) use history::{Hidden, Reach, Read};
pub(crate) use truth::GroundTruth;
