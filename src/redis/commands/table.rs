//! The command table: the served commands, and a reason and alternative for every other one.
//!
//! To serve a command, replace its line with its name, verb, arity and group, followed by its key
//! positions and help text. All code that lists commands reads this table.

use super::{Command, Group, Verb, later, never, served, subcommands};

const SUBSTRING: &str = "it comes in a later version; GETRANGE and SETRANGE work on bytes";
const COPY: &str = "it comes in a later version; a script can copy a key within its partition";
const FIELD_TTL: &str = "fields have no TTL of their own; EXPIRE sets one for the whole hash";
const HYPERLOGLOG: &str = "it comes in a later version";
const SHARDED: &str = "use PUBLISH and SUBSCRIBE, which reach all nodes";
const ACL: &str =
    "access control lists come in a later version; tokens have roles (`peerage token --help`)";
const ADMIN: &str = "it comes in a later version; use INFO";
const SEARCH: &str = "use KV.SEARCH, which finds values by their words or meaning";
const OWN: &str = "it comes in a later version; use RING over newline-JSON on this port";
const LISTS: &str = "there are no lists; use one key per element, \
                     or store the list as one value";
const SORTED: &str = "it is not planned; keep scores in a hash, and sort in the client";
const STREAMS: &str = "it is not planned; use one key per entry";
const GEO: &str = "it is not planned; store positions in values";
const FUNCTIONS: &str = "there are no functions; use EVAL";
const SORT: &str = "it is not planned; sort in the client";
const DATABASES: &str = "databases are separate buckets, and keys do not move between them";

const REPLICATION: &str = "replication is automatic: each key is stored on its own replica set";
const DUMPS: &str = "use `peerage export` and `peerage import` to move data";
const PERSISTENCE: &str = "every acknowledged write is already in the log";
const PROCESS: &str = "the process is controlled by signals and flags, not by clients";
const MODULES: &str = "it belongs to a Redis module that has no equivalent here";

/// Sorted by name.
pub static TABLE: &[Command] = &[
    later("acl", ACL),
    served("append", Verb::ByName, 3, Group::Write)
        .keys(1, 1, 1)
        .says("key value", "appends to a value; returns its new length"),
    served("asking", Verb::NoRedirect, 1, Group::Connection)
        .says("", "returns OK; requests are never redirected"),
    served("auth", Verb::Auth, -2, Group::Connection)
        .says("[username] token", "authenticates the connection with a token"),
    never("bf.add", MODULES),
    never("bf.exists", MODULES),
    never("bgrewriteaof", PERSISTENCE),
    never("bgsave", PERSISTENCE),
    later("bitcount", SUBSTRING),
    later("bitfield", SUBSTRING),
    later("bitfield_ro", SUBSTRING),
    later("bitop", SUBSTRING),
    later("bitpos", SUBSTRING),
    never("blmove", LISTS),
    never("blmpop", LISTS),
    never("blpop", LISTS),
    never("brpop", LISTS),
    never("brpoplpush", LISTS),
    never("bzmpop", SORTED),
    never("bzpopmax", SORTED),
    never("bzpopmin", SORTED),
    never("cf.add", MODULES),
    never("cf.exists", MODULES),
    served("client", Verb::Client, -2, Group::Connection)
        .with(subcommands::CLIENT)
        .says("SUBCOMMAND [argument ...]", "reads and sets properties of this connection"),
    served("cluster", Verb::Cluster, -2, Group::Node)
        .with(subcommands::CLUSTER)
        .says("SUBCOMMAND [argument ...]", "returns the slot map and cluster membership"),
    never("cms.initbydim", MODULES),
    served("command", Verb::Command, -1, Group::Node).with(subcommands::COMMAND).says(
        "[SUBCOMMAND [argument ...]]",
        "describes the supported commands and their key positions",
    ),
    served("config", Verb::Config, -2, Group::Node)
        .with(subcommands::CONFIG)
        .says("SUBCOMMAND [argument ...]", "returns the equivalents of common Redis settings"),
    later("copy", COPY),
    served("dbsize", Verb::Dbsize, 1, Group::Read)
        .says("", "returns the number of keys in the whole cluster"),
    never("debug", PROCESS),
    served("decr", Verb::ByName, 2, Group::Write)
        .keys(1, 1, 1)
        .says("key", "subtracts 1 from a counter; returns its new value"),
    served("decrby", Verb::ByName, 3, Group::Write)
        .keys(1, 1, 1)
        .says("key decrement", "subtracts from a counter; returns its new value"),
    served("del", Verb::Del, -2, Group::Removal)
        .keys(1, -1, 1)
        .says("key [key ...]", "deletes keys with all their siblings; returns how many existed"),
    served("discard", Verb::ByName, 1, Group::Connection)
        .says("", "drops the queued commands and the watched keys"),
    never("dump", DUMPS),
    served("echo", Verb::Echo, 2, Group::Connection).says("message", "returns the message"),
    served("eval", Verb::ByName, -3, Group::Write).says(
        "script numkeys [key ...] [argument ...]",
        "runs a Lua script on keys of one partition",
    ),
    served("eval_ro", Verb::ByName, -3, Group::Read)
        .says("script numkeys [key ...] [argument ...]", "like EVAL, for a script that only reads"),
    served("evalsha", Verb::ByName, -3, Group::Write)
        .says("sha1 numkeys [key ...] [argument ...]", "runs a cached script"),
    served("evalsha_ro", Verb::ByName, -3, Group::Read).says(
        "sha1 numkeys [key ...] [argument ...]",
        "like EVALSHA, for a script that only reads",
    ),
    served("exec", Verb::ByName, 1, Group::Connection)
        .says("", "runs the queued commands as one transaction"),
    served("exists", Verb::Exists, -2, Group::Read)
        .keys(1, -1, 1)
        .says("key [key ...]", "returns how many of the keys exist"),
    served("expire", Verb::Expire, -3, Group::Write).keys(1, 1, 1).says(
        "key seconds [option]",
        "sets a key's TTL in seconds; a time in the past deletes the key",
    ),
    served("expireat", Verb::Expireat, -3, Group::Write)
        .keys(1, 1, 1)
        .says("key unix-time-seconds [option]", "sets a key's expiry time as a Unix timestamp"),
    served("expiretime", Verb::Expiretime, 2, Group::Read)
        .keys(1, 1, 1)
        .says("key", "returns a key's expiry time as a Unix timestamp"),
    never("failover", REPLICATION),
    never("fcall", FUNCTIONS),
    never("fcall_ro", FUNCTIONS),
    served("flushall", Verb::ByName, -1, Group::Removal)
        .says("[ASYNC|SYNC]", "deletes the keys of databases 0 to 15"),
    served("flushdb", Verb::ByName, -1, Group::Removal)
        .says("[ASYNC|SYNC]", "deletes the keys of the selected database or bucket"),
    later("ft._list", SEARCH),
    later("ft.aggregate", SEARCH),
    later("ft.aliasadd", SEARCH),
    later("ft.aliasdel", SEARCH),
    later("ft.aliasupdate", SEARCH),
    later("ft.alter", SEARCH),
    later("ft.config", SEARCH),
    later("ft.create", SEARCH),
    later("ft.cursor", SEARCH),
    later("ft.dictadd", SEARCH),
    later("ft.dictdel", SEARCH),
    later("ft.dictdump", SEARCH),
    later("ft.dropindex", SEARCH),
    later("ft.explain", SEARCH),
    later("ft.info", SEARCH),
    later("ft.profile", SEARCH),
    later("ft.search", SEARCH),
    later("ft.spellcheck", SEARCH),
    later("ft.sugadd", SEARCH),
    later("ft.sugdel", SEARCH),
    later("ft.sugget", SEARCH),
    later("ft.suglen", SEARCH),
    later("ft.syndump", SEARCH),
    later("ft.synupdate", SEARCH),
    later("ft.tagvals", SEARCH),
    served("function", Verb::ByName, -2, Group::Node)
        .with(subcommands::FUNCTION)
        .says("SUBCOMMAND [argument ...]", "reports that there are no functions"),
    never("geoadd", GEO),
    never("geodist", GEO),
    never("geohash", GEO),
    never("geopos", GEO),
    never("georadius", GEO),
    never("georadius_ro", GEO),
    never("georadiusbymember", GEO),
    never("georadiusbymember_ro", GEO),
    never("geosearch", GEO),
    never("geosearchstore", GEO),
    served("get", Verb::Get, 2, Group::Read)
        .keys(1, 1, 1)
        .says("key", "returns a key's value (the winner among siblings), or null"),
    later("getbit", SUBSTRING),
    served("getdel", Verb::Getdel, 2, Group::Removal)
        .keys(1, 1, 1)
        .says("key", "returns a key's value and deletes what was read"),
    served("getex", Verb::Getex, -2, Group::Write)
        .keys(1, 1, 1)
        .says("key [option ...]", "returns a key's value and changes its expiry time"),
    served("getrange", Verb::ByName, 4, Group::Read)
        .keys(1, 1, 1)
        .says("key start end", "returns a part of a value"),
    served("getset", Verb::ByName, 3, Group::Write)
        .keys(1, 1, 1)
        .says("key value", "writes a key; returns the value that it replaced"),
    never("graph.query", MODULES),
    served("hdel", Verb::ByName, -3, Group::Removal)
        .keys(1, 1, 1)
        .says("key field [field ...]", "deletes fields; returns how many existed"),
    served("hello", Verb::Hello, -1, Group::Connection).says(
        "[version [AUTH username token] [SETNAME name]]",
        "negotiates the protocol version and returns node information",
    ),
    served("hexists", Verb::ByName, 3, Group::Read)
        .keys(1, 1, 1)
        .says("key field", "returns whether a field exists"),
    later("hexpire", FIELD_TTL),
    later("hexpireat", FIELD_TTL),
    later("hexpiretime", FIELD_TTL),
    served("hget", Verb::ByName, 3, Group::Read)
        .keys(1, 1, 1)
        .says("key field", "returns the value of a field, or null"),
    served("hgetall", Verb::ByName, 2, Group::Read)
        .keys(1, 1, 1)
        .says("key", "returns all fields with their values"),
    served("hincrby", Verb::ByName, 4, Group::Write)
        .keys(1, 1, 1)
        .says("key field increment", "adds to a field; returns its new value"),
    served("hincrbyfloat", Verb::ByName, 4, Group::Write)
        .keys(1, 1, 1)
        .says("key field increment", "adds a floating-point number to a field"),
    served("hkeys", Verb::ByName, 2, Group::Read).keys(1, 1, 1).says("key", "returns all fields"),
    served("hlen", Verb::ByName, 2, Group::Read)
        .keys(1, 1, 1)
        .says("key", "returns the number of fields"),
    served("hmget", Verb::ByName, -3, Group::Read)
        .keys(1, 1, 1)
        .says("key field [field ...]", "returns the values of fields"),
    served("hmset", Verb::ByName, -4, Group::Write)
        .keys(1, 1, 1)
        .says("key field value [field value ...]", "like HSET, but returns OK"),
    later("hpersist", FIELD_TTL),
    later("hpexpire", FIELD_TTL),
    later("hpexpireat", FIELD_TTL),
    later("hpexpiretime", FIELD_TTL),
    later("hpttl", FIELD_TTL),
    served("hrandfield", Verb::ByName, -2, Group::Read)
        .keys(1, 1, 1)
        .says("key [count [WITHVALUES]]", "returns random fields"),
    served("hscan", Verb::ByName, -3, Group::Read).keys(1, 1, 1).says(
        "key cursor [MATCH pattern] [COUNT count] [NOVALUES]",
        "returns all matching fields in one page",
    ),
    served("hset", Verb::ByName, -4, Group::Write)
        .keys(1, 1, 1)
        .says("key field value [field value ...]", "writes fields; returns how many are new"),
    served("hsetnx", Verb::ByName, 4, Group::Write)
        .keys(1, 1, 1)
        .says("key field value", "writes a field that does not exist"),
    served("hstrlen", Verb::ByName, 3, Group::Read)
        .keys(1, 1, 1)
        .says("key field", "returns the length of a field's value"),
    later("httl", FIELD_TTL),
    served("hvals", Verb::ByName, 2, Group::Read)
        .keys(1, 1, 1)
        .says("key", "returns the values of all fields"),
    served("incr", Verb::ByName, 2, Group::Write)
        .keys(1, 1, 1)
        .says("key", "adds 1 to a counter; returns its new value"),
    served("incrby", Verb::ByName, 3, Group::Write)
        .keys(1, 1, 1)
        .says("key increment", "adds to a counter; returns its new value"),
    served("incrbyfloat", Verb::ByName, 3, Group::Write)
        .keys(1, 1, 1)
        .says("key increment", "adds to a floating-point number; returns its new value"),
    served("info", Verb::Info, -1, Group::Node)
        .says("[section ...]", "returns information about this node and its cluster"),
    never("json.del", MODULES),
    never("json.get", MODULES),
    never("json.mget", MODULES),
    never("json.mset", MODULES),
    never("json.set", MODULES),
    never("json.type", MODULES),
    served("keys", Verb::Keys, 2, Group::Read)
        .says("pattern", "returns the keys that match a pattern"),
    served("kv.bucket", Verb::KvBucket, 2, Group::Connection)
        .says("name", "selects the bucket for this connection"),
    served("kv.conflicts", Verb::KvConflicts, -1, Group::Read).says(
        "[cursor [COUNT count]]",
        "returns a page of keys that have siblings, with their values",
    ),
    served("kv.consistency", Verb::KvConsistency, -1, Group::Connection)
        .says("[LEVEL level]", "sets or returns the consistency level of this connection"),
    served("kv.del", Verb::KvDel, -2, Group::Removal).keys(1, 1, 1).says(
        "key [CONTEXT context] [LEVEL level] [W replicas]",
        "deletes the versions that the context covers, or all without a context",
    ),
    served("kv.explain", Verb::KvExplain, 2, Group::Read)
        .keys(1, 1, 1)
        .says("key", "returns a key's placement and the versions on each replica"),
    served("kv.get", Verb::KvGet, -2, Group::Read)
        .keys(1, 1, 1)
        .says("key [LEVEL level] [R replicas]", "returns a key's context and all its siblings"),
    served("kv.id", Verb::KvId, -2, Group::Connection)
        .says("id [FIRST]", "sets the next write's request id, which makes retries idempotent"),
    served("kv.outcome", Verb::KvOutcome, 3, Group::Read)
        .keys(2, 2, 1)
        .says("id key", "returns the outcome of a request id: applied, not_applied or unknown"),
    served("kv.put", Verb::KvPut, -3, Group::Write).keys(1, 1, 1).says(
        "key value [CONTEXT context] [LEVEL level] [W replicas]",
        "writes a key, replacing the versions that the context covers; others become siblings",
    ),
    later("kv.ring", OWN),
    served("kv.search", Verb::KvSearch, -2, Group::Read).says(
        "query [MODE mode] [LIMIT count] [THRESHOLD cosine] [LEVEL level] [FRESH] [PARTIAL]",
        "finds values by their words or their meaning",
    ),
    served("kv.session", Verb::KvSession, -1, Group::Connection)
        .says("[token]", "returns or sets the session token, to continue a session on any node"),
    served("kv.verify", Verb::KvVerify, -1, Group::Read).says(
        "[cursor [COUNT count]] [KEYS]",
        "checks whether the replicas of each partition are equal",
    ),
    never("lastsave", PERSISTENCE),
    later("latency", ADMIN),
    later("lcs", SUBSTRING),
    never("lindex", LISTS),
    never("linsert", LISTS),
    never("llen", LISTS),
    never("lmove", LISTS),
    never("lmpop", LISTS),
    later("lolwut", ADMIN),
    never("lpop", LISTS),
    never("lpos", LISTS),
    never("lpush", LISTS),
    never("lpushx", LISTS),
    never("lrange", LISTS),
    never("lrem", LISTS),
    never("lset", LISTS),
    never("ltrim", LISTS),
    later("memory", ADMIN),
    served("mget", Verb::Mget, -2, Group::Read)
        .keys(1, -1, 1)
        .says("key [key ...]", "returns the values of keys"),
    never("migrate", DUMPS),
    never("module", PROCESS),
    later("monitor", ADMIN),
    never("move", DATABASES),
    served("mset", Verb::Mset, -3, Group::Write)
        .keys(1, -1, 2)
        .says("key value [key value ...]", "writes keys, all or nothing"),
    served("msetnx", Verb::ByName, -3, Group::Write)
        .keys(1, -1, 2)
        .says("key value [key value ...]", "writes keys of one partition if none of them exists"),
    served("multi", Verb::ByName, 1, Group::Connection)
        .says("", "starts queueing the commands of a transaction"),
    later("object", ADMIN),
    served("persist", Verb::Persist, 2, Group::Write)
        .keys(1, 1, 1)
        .says("key", "removes a key's expiry time"),
    served("pexpire", Verb::Pexpire, -3, Group::Write)
        .keys(1, 1, 1)
        .says("key milliseconds [option]", "like EXPIRE, in milliseconds"),
    served("pexpireat", Verb::Pexpireat, -3, Group::Write)
        .keys(1, 1, 1)
        .says("key unix-time-milliseconds [option]", "like EXPIREAT, in milliseconds"),
    served("pexpiretime", Verb::Pexpiretime, 2, Group::Read)
        .keys(1, 1, 1)
        .says("key", "like EXPIRETIME, in milliseconds"),
    later("pfadd", HYPERLOGLOG),
    later("pfcount", HYPERLOGLOG),
    later("pfdebug", HYPERLOGLOG),
    later("pfmerge", HYPERLOGLOG),
    later("pfselftest", HYPERLOGLOG),
    served("ping", Verb::Ping, -1, Group::Connection)
        .says("[message]", "returns PONG, or the message"),
    served("psetex", Verb::Psetex, 4, Group::Write)
        .keys(1, 1, 1)
        .says("key milliseconds value", "like SETEX, in milliseconds"),
    served("psubscribe", Verb::ByName, -2, Group::Connection)
        .says("pattern [pattern ...]", "receives the messages of matching channels"),
    never("psync", REPLICATION),
    served("pttl", Verb::Pttl, 2, Group::Read)
        .keys(1, 1, 1)
        .says("key", "like TTL, in milliseconds"),
    served("publish", Verb::ByName, 3, Group::Write)
        .says("channel message", "sends a message to the subscribers on all nodes"),
    served("pubsub", Verb::ByName, -2, Group::Node)
        .with(subcommands::PUBSUB)
        .says("SUBCOMMAND [argument ...]", "counts subscribers"),
    served("punsubscribe", Verb::ByName, -1, Group::Connection)
        .says("[pattern ...]", "ends subscriptions to patterns"),
    served("quit", Verb::Quit, -1, Group::Connection)
        .says("[argument ...]", "closes the connection"),
    served("randomkey", Verb::ByName, 1, Group::Read).says("", "returns a random key, or null"),
    served("readonly", Verb::NoRedirect, 1, Group::Connection)
        .says("", "returns OK; every node serves reads"),
    served("readwrite", Verb::NoRedirect, 1, Group::Connection)
        .says("", "returns OK; every node accepts writes"),
    served("rename", Verb::ByName, 3, Group::Write)
        .keys(1, 2, 1)
        .says("key newkey", "renames a key within its partition"),
    served("renamenx", Verb::ByName, 3, Group::Write)
        .keys(1, 2, 1)
        .says("key newkey", "like RENAME, unless the new key exists"),
    never("replconf", REPLICATION),
    never("replicaof", REPLICATION),
    served("reset", Verb::Reset, 1, Group::Connection)
        .says("", "resets the connection's settings and remembered reads"),
    never("restore", DUMPS),
    never("restore-asking", REPLICATION),
    later("role", ADMIN),
    never("rpop", LISTS),
    never("rpoplpush", LISTS),
    never("rpush", LISTS),
    never("rpushx", LISTS),
    served("sadd", Verb::ByName, -3, Group::Write)
        .keys(1, 1, 1)
        .says("key member [member ...]", "adds members; returns how many are new"),
    never("save", PERSISTENCE),
    served("scan", Verb::Scan, -2, Group::Read).says(
        "cursor [MATCH pattern] [COUNT count] [TYPE type]",
        "returns a page of keys from the whole cluster",
    ),
    served("scard", Verb::ByName, 2, Group::Read)
        .keys(1, 1, 1)
        .says("key", "returns the number of members"),
    served("script", Verb::ByName, -2, Group::Node)
        .with(subcommands::SCRIPT)
        .says("SUBCOMMAND [argument ...]", "manages the cache of scripts"),
    served("sdiff", Verb::ByName, -2, Group::Read)
        .keys(1, -1, 1)
        .says("key [key ...]", "returns the members of the first set that the others lack"),
    served("sdiffstore", Verb::ByName, -3, Group::Write)
        .keys(1, -1, 1)
        .says("destination key [key ...]", "stores the result of SDIFF, within a partition"),
    served("select", Verb::Select, 2, Group::Connection)
        .says("index", "selects one of the databases 0 to 15"),
    served("set", Verb::Set, -3, Group::Write).keys(1, 1, 1).says(
        "key value [NX] [XX] [GET] [EX seconds] [PX ms] [EXAT second] [PXAT ms] [KEEPTTL]",
        "writes a key, replacing the versions that this connection read, or else all",
    ),
    later("setbit", SUBSTRING),
    served("setex", Verb::Setex, 4, Group::Write)
        .keys(1, 1, 1)
        .says("key seconds value", "writes a key with a TTL in seconds"),
    served("setnx", Verb::ByName, 3, Group::Write)
        .keys(1, 1, 1)
        .says("key value", "writes a key that does not exist; returns whether it did"),
    served("setrange", Verb::ByName, 4, Group::Write)
        .keys(1, 1, 1)
        .says("key offset value", "overwrites a part of a value; returns its new length"),
    never("shutdown", PROCESS),
    served("sinter", Verb::ByName, -2, Group::Read)
        .keys(1, -1, 1)
        .says("key [key ...]", "returns the members that all sets have"),
    served("sintercard", Verb::ByName, -3, Group::Read)
        .says("numkeys key [key ...] [LIMIT limit]", "counts the members that all sets have"),
    served("sinterstore", Verb::ByName, -3, Group::Write)
        .keys(1, -1, 1)
        .says("destination key [key ...]", "stores the result of SINTER, within a partition"),
    served("sismember", Verb::ByName, 3, Group::Read)
        .keys(1, 1, 1)
        .says("key member", "returns whether a set has a member"),
    never("slaveof", REPLICATION),
    later("slowlog", ADMIN),
    served("smembers", Verb::ByName, 2, Group::Read)
        .keys(1, 1, 1)
        .says("key", "returns all members"),
    served("smismember", Verb::ByName, -3, Group::Read)
        .keys(1, 1, 1)
        .says("key member [member ...]", "like SISMEMBER, for several members"),
    served("smove", Verb::ByName, 4, Group::Write)
        .keys(1, 2, 1)
        .says("source destination member", "moves a member to a set of the same partition"),
    never("sort", SORT),
    never("sort_ro", SORT),
    served("spop", Verb::ByName, -2, Group::Removal)
        .keys(1, 1, 1)
        .says("key [count]", "removes random members and returns them"),
    later("spublish", SHARDED),
    served("srandmember", Verb::ByName, -2, Group::Read)
        .keys(1, 1, 1)
        .says("key [count]", "returns random members"),
    served("srem", Verb::ByName, -3, Group::Removal)
        .keys(1, 1, 1)
        .says("key member [member ...]", "removes members; returns how many existed"),
    served("sscan", Verb::ByName, -3, Group::Read).keys(1, 1, 1).says(
        "key cursor [MATCH pattern] [COUNT count]",
        "returns all matching members in one page",
    ),
    later("ssubscribe", SHARDED),
    served("strlen", Verb::Strlen, 2, Group::Read)
        .keys(1, 1, 1)
        .says("key", "returns a value's length in bytes, or 0 for a missing key"),
    served("subscribe", Verb::ByName, -2, Group::Connection)
        .says("channel [channel ...]", "receives the messages of channels"),
    served("substr", Verb::ByName, 4, Group::Read)
        .keys(1, 1, 1)
        .says("key start end", "like GETRANGE"),
    served("sunion", Verb::ByName, -2, Group::Read)
        .keys(1, -1, 1)
        .says("key [key ...]", "returns the members of any of the sets"),
    served("sunionstore", Verb::ByName, -3, Group::Write)
        .keys(1, -1, 1)
        .says("destination key [key ...]", "stores the result of SUNION, within a partition"),
    later("sunsubscribe", SHARDED),
    never("swapdb", DATABASES),
    never("sync", REPLICATION),
    never("tdigest.create", MODULES),
    served("time", Verb::Time, 1, Group::Node)
        .says("", "returns this node's Unix time as seconds and microseconds"),
    never("topk.add", MODULES),
    served("touch", Verb::Exists, -2, Group::Read)
        .keys(1, -1, 1)
        .says("key [key ...]", "like EXISTS; keys are never evicted"),
    never("ts.add", MODULES),
    never("ts.range", MODULES),
    served("ttl", Verb::Ttl, 2, Group::Read)
        .keys(1, 1, 1)
        .says("key", "returns a key's TTL in seconds; -1 if it has none, -2 if the key is missing"),
    served("type", Verb::Type, 2, Group::Read)
        .keys(1, 1, 1)
        .says("key", "returns string, hash or set, or none for a missing key"),
    served("unlink", Verb::Del, -2, Group::Removal)
        .keys(1, -1, 1)
        .says("key [key ...]", "like DEL"),
    served("unsubscribe", Verb::ByName, -1, Group::Connection)
        .says("[channel ...]", "ends subscriptions to channels"),
    served("unwatch", Verb::ByName, 1, Group::Connection).says("", "forgets the watched keys"),
    later("vadd", SEARCH),
    later("vcard", SEARCH),
    later("vdim", SEARCH),
    later("vemb", SEARCH),
    later("vgetattr", SEARCH),
    later("vinfo", SEARCH),
    later("vlinks", SEARCH),
    later("vrandmember", SEARCH),
    later("vrem", SEARCH),
    later("vsetattr", SEARCH),
    later("vsim", SEARCH),
    later("wait", ADMIN),
    later("waitaof", ADMIN),
    served("watch", Verb::ByName, -2, Group::Read)
        .keys(1, -1, 1)
        .says("key [key ...]", "makes the next EXEC fail if one of the keys changes"),
    never("xack", STREAMS),
    never("xadd", STREAMS),
    never("xautoclaim", STREAMS),
    never("xclaim", STREAMS),
    never("xdel", STREAMS),
    never("xgroup", STREAMS),
    never("xinfo", STREAMS),
    never("xlen", STREAMS),
    never("xpending", STREAMS),
    never("xrange", STREAMS),
    never("xread", STREAMS),
    never("xreadgroup", STREAMS),
    never("xrevrange", STREAMS),
    never("xsetid", STREAMS),
    never("xtrim", STREAMS),
    never("zadd", SORTED),
    never("zcard", SORTED),
    never("zcount", SORTED),
    never("zdiff", SORTED),
    never("zdiffstore", SORTED),
    never("zincrby", SORTED),
    never("zinter", SORTED),
    never("zintercard", SORTED),
    never("zinterstore", SORTED),
    never("zlexcount", SORTED),
    never("zmpop", SORTED),
    never("zmscore", SORTED),
    never("zpopmax", SORTED),
    never("zpopmin", SORTED),
    never("zrandmember", SORTED),
    never("zrange", SORTED),
    never("zrangebylex", SORTED),
    never("zrangebyscore", SORTED),
    never("zrangestore", SORTED),
    never("zrank", SORTED),
    never("zrem", SORTED),
    never("zremrangebylex", SORTED),
    never("zremrangebyrank", SORTED),
    never("zremrangebyscore", SORTED),
    never("zrevrange", SORTED),
    never("zrevrangebylex", SORTED),
    never("zrevrangebyscore", SORTED),
    never("zrevrank", SORTED),
    never("zscan", SORTED),
    never("zscore", SORTED),
    never("zunion", SORTED),
    never("zunionstore", SORTED),
];
