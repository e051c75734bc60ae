//! The commands of Redis and its modules that are not served, each with a reason or an alternative.
//!
//! # Unsupported commands
//!
//! These commands apply nothing, and reply `-ERR NAME is not supported` with a reason. If a plain
//! Redis 7.4 lacks it too, the error begins with `-ERR unknown command 'NAME'`, so that libraries
//! fall back.

use super::{Command, Route};

const COMPARISON: &str = "use DELEX with IFEQ, which compares the value itself";
const HYPERLOGLOG: &str = "it tests the internals of Redis; GET returns the registers";
const ADMIN: &str = "it comes in a later version; use INFO";
const SEARCH: &str = "use FT.SEARCH or KV.SEARCH, which find values by words, fields or vectors";
const OWN: &str = "it comes in a later version; use RING over newline-JSON on this port";
const DATABASES: &str = "databases are separate buckets, which keep their names; use MOVE";

const REPLICATION: &str = "replication is automatic: each key is stored on its own replica set";
const DUMPS: &str = "use DUMP and RESTORE, or `peerage export` and `peerage import`";
const PERSISTENCE: &str = "every acknowledged write is already in the log";
const PROCESS: &str = "the process is controlled by signals and flags, not by clients";
const MODULES: &str = "it belongs to a Redis module that has no equivalent here";

#[rustfmt::skip]
pub(super) const REFUSED: &[(&str, &[&str])] = &[
    (MODULES, &[
        "bf.add", "bf.exists", "cf.add", "cf.exists", "cms.initbydim", "graph.query",
        "tdigest.create", "topk.add", "ts.add", "ts.range",
    ]),
    (PERSISTENCE, &["bgrewriteaof", "bgsave", "lastsave", "save"]),
    (PROCESS, &["debug", "shutdown"]),
    (DUMPS, &["migrate"]),
    (REPLICATION, &["failover", "psync", "replicaof", "restore-asking", "slaveof"]),
    (SEARCH, &[
        "ft.config", "ft.cursor", "ft.dictadd", "ft.dictdel", "ft.dictdump",
        "ft.explain", "ft.hybrid", "ft.profile", "ft.spellcheck", "ft.sugadd", "ft.sugdel",
        "ft.sugget", "ft.suglen", "ft.syndump", "ft.synupdate", "ft.tagvals", "vadd", "vcard",
        "vdim", "vemb", "vgetattr", "vinfo", "vlinks", "vrandmember", "vrem", "vsetattr", "vsim",
    ]),
    (OWN, &["kv.ring"]),
    (COMPARISON, &["delifeq", "digest"]),
    (ADMIN, &["latency", "lolwut"]),
    (DATABASES, &["swapdb"]),
    (HYPERLOGLOG, &["pfdebug", "pfselftest"]),
];

/// Whether a command is refused, and a plain Redis of the reported version lacks it too. Libraries
/// probe for such commands, and fall back only on the error of Redis.
pub(crate) fn is_unknown_to_redis(command: &Command) -> bool {
    matches!(command.route, Route::Refused(COMPARISON | SEARCH | MODULES))
}
