//! The commands of Redis and its modules that are not served, each with a reason or an alternative.

use super::Verdict::{self, Later, Never};

const SUBSTRING: &str = "it comes in a later version; GETRANGE and SETRANGE work on bytes";
const FIELD_TTL: &str = "fields have no TTL of their own; EXPIRE sets one for the whole hash";
const HYPERLOGLOG: &str = "it tests the internals of Redis; GET returns the registers";
const SHARDED: &str = "use PUBLISH and SUBSCRIBE, which reach all nodes";
const ACL: &str = "users and their permissions are in the tokens file (`peerage token --help`)";
const ADMIN: &str = "it comes in a later version; use INFO";
const SEARCH: &str = "use KV.SEARCH, which finds values by their words or meaning";
const OWN: &str = "it comes in a later version; use RING over newline-JSON on this port";
const GEO: &str = "it is not planned; store positions in values";
const FUNCTIONS: &str = "there are no functions; use EVAL";
const SORT: &str = "it is not planned; sort in the client";
const DATABASES: &str = "databases are separate buckets, and keys do not move between them";

const REPLICATION: &str = "replication is automatic: each key is stored on its own replica set";
const DUMPS: &str = "use `peerage export` and `peerage import` to move data";
const PERSISTENCE: &str = "every acknowledged write is already in the log";
const PROCESS: &str = "the process is controlled by signals and flags, not by clients";
const MODULES: &str = "it belongs to a Redis module that has no equivalent here";

#[rustfmt::skip]
pub(super) const REFUSED: &[(Verdict, &[&str])] = &[
    (Later(ACL), &["acl"]),
    (Never(MODULES), &[
        "bf.add", "bf.exists", "cf.add", "cf.exists", "cms.initbydim", "graph.query", "json.del",
        "json.get", "json.mget", "json.mset", "json.set", "json.type", "tdigest.create", "topk.add",
        "ts.add", "ts.range",
    ]),
    (Never(PERSISTENCE), &["bgrewriteaof", "bgsave", "lastsave", "save"]),
    (Later(SUBSTRING), &["lcs"]),
    (Never(PROCESS), &["debug", "module", "shutdown"]),
    (Never(DUMPS), &["dump", "migrate", "restore"]),
    (Never(REPLICATION), &[
        "failover", "psync", "replconf", "replicaof", "restore-asking", "slaveof", "sync",
    ]),
    (Never(FUNCTIONS), &["fcall", "fcall_ro"]),
    (Later(SEARCH), &[
        "ft._list", "ft.aggregate", "ft.aliasadd", "ft.aliasdel", "ft.aliasupdate", "ft.alter",
        "ft.config", "ft.create", "ft.cursor", "ft.dictadd", "ft.dictdel", "ft.dictdump",
        "ft.dropindex", "ft.explain", "ft.info", "ft.profile", "ft.search", "ft.spellcheck",
        "ft.sugadd", "ft.sugdel", "ft.sugget", "ft.suglen", "ft.syndump", "ft.synupdate",
        "ft.tagvals", "vadd", "vcard", "vdim", "vemb", "vgetattr", "vinfo", "vlinks", "vrandmember",
        "vrem", "vsetattr", "vsim",
    ]),
    (Never(GEO), &[
        "geoadd", "geodist", "geohash", "geopos", "georadius", "georadius_ro", "georadiusbymember",
        "georadiusbymember_ro", "geosearch", "geosearchstore",
    ]),
    (Later(FIELD_TTL), &[
        "hexpire", "hexpireat", "hexpiretime", "hpersist", "hpexpire", "hpexpireat", "hpexpiretime",
        "hpttl", "httl",
    ]),
    (Later(OWN), &["kv.ring"]),
    (Later(ADMIN), &["latency", "lolwut", "monitor", "role", "waitaof"]),
    (Never(DATABASES), &["move", "swapdb"]),
    (Never(HYPERLOGLOG), &["pfdebug", "pfselftest"]),
    (Never(SORT), &["sort", "sort_ro"]),
    (Later(SHARDED), &["spublish", "ssubscribe", "sunsubscribe"]),
];
