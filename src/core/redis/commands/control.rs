//! The commands that the connection carries out itself: its settings, reports about the node, and
//! requests that are not about the values of named keys.

use super::{Command, Group, control, read, subcommands};
use crate::api::Role;
use crate::redis::eval::keyless;

/// What the connection does for a command. Each is named after its command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Control {
    Acl,
    Auth,
    Client,
    Cluster,
    Command,
    Config,
    Dbsize,
    Discard,
    Exec,
    Flushall,
    Flushdb,
    /// A command on a document index.
    Ft,
    Function,
    Hello,
    Info,
    Keys,
    KvBucket,
    KvConflicts,
    KvConsistency,
    KvDel,
    KvExplain,
    KvGet,
    KvId,
    KvOutcome,
    KvPut,
    KvSearch,
    KvSession,
    KvVerify,
    Module,
    Monitor,
    Multi,
    /// A command of cluster-aware clients that has nothing to do here.
    NoRedirect,
    Ping,
    Publish,
    Pubsub,
    Quit,
    Randomkey,
    Replconf,
    Reset,
    Role,
    Scan,
    Script,
    Select,
    Sentinel,
    Slowlog,
    Subscribe,
    Sync,
    Unsubscribe,
    Unwatch,
    Wait,
    Watch,
}

pub(super) const CONNECTION: &[Command] = &[
    control("asking", 1, Group::Connection, Control::NoRedirect)
        .says("", "returns OK; requests are never redirected"),
    control("auth", -2, Group::Connection, Control::Auth)
        .role(None)
        .says("[username] token", "authenticates the connection with a token"),
    control("client", -2, Group::Connection, Control::Client)
        .with(subcommands::CLIENT)
        .says("SUBCOMMAND [argument ...]", "manages this connection and the others of the node"),
    read("echo", 2, keyless::echo)
        .keys(0, 0, 0)
        .group(Group::Connection)
        .says("message", "returns the message"),
    control("hello", -1, Group::Connection, Control::Hello).role(None).says(
        "[version [AUTH username token] [SETNAME name]]",
        "negotiates the protocol version and returns node information",
    ),
    control("kv.bucket", 2, Group::Connection, Control::KvBucket)
        .says("name", "selects the bucket for this connection"),
    control("kv.consistency", -1, Group::Connection, Control::KvConsistency)
        .says("[LEVEL level]", "sets or returns the consistency level of this connection"),
    control("kv.id", -2, Group::Connection, Control::KvId)
        .says("id [FIRST]", "sets the next write's request id, which makes retries idempotent"),
    control("kv.session", -1, Group::Connection, Control::KvSession)
        .says("[token]", "returns or sets the session token, to continue a session on any node"),
    control("ping", -1, Group::Connection, Control::Ping)
        .in_transactions(keyless::ping)
        .says("[message]", "returns PONG, or the message"),
    control("quit", -1, Group::Connection, Control::Quit)
        .role(None)
        .says("[argument ...]", "closes the connection"),
    control("readonly", 1, Group::Connection, Control::NoRedirect)
        .says("", "returns OK; every node serves reads"),
    control("readwrite", 1, Group::Connection, Control::NoRedirect)
        .says("", "returns OK; every node accepts writes"),
    control("reset", 1, Group::Connection, Control::Reset)
        .role(None)
        .says("", "resets the connection's settings and remembered reads"),
    control("select", 2, Group::Connection, Control::Select)
        .says("index", "selects one of the databases 0 to 15"),
];

pub(super) const SERVER: &[Command] = &[
    control("acl", -2, Group::Node, Control::Acl)
        .with(subcommands::ACL)
        .says("SUBCOMMAND [argument ...]", "names the user of this connection"),
    control("cluster", -2, Group::Node, Control::Cluster)
        .with(subcommands::CLUSTER)
        .says("SUBCOMMAND [argument ...]", "returns the slot map and cluster membership"),
    control("command", -1, Group::Node, Control::Command).with(subcommands::COMMAND).says(
        "[SUBCOMMAND [argument ...]]",
        "describes the supported commands and their key positions",
    ),
    control("config", -2, Group::Node, Control::Config)
        .with(subcommands::CONFIG)
        .says("SUBCOMMAND [argument ...]", "returns the equivalents of common Redis settings"),
    control("dbsize", 1, Group::Read, Control::Dbsize)
        .says("", "returns the number of keys in the whole cluster"),
    control("flushall", -1, Group::Removal, Control::Flushall)
        .role(Some(Role::Admin))
        .says("[ASYNC|SYNC]", "deletes the keys of databases 0 to 15"),
    control("flushdb", -1, Group::Removal, Control::Flushdb)
        .role(Some(Role::Admin))
        .says("[ASYNC|SYNC]", "deletes the keys of the selected database or bucket"),
    control("function", -2, Group::Node, Control::Function)
        .with(subcommands::FUNCTION)
        .says("SUBCOMMAND [argument ...]", "manages the stored libraries of functions"),
    control("info", -1, Group::Node, Control::Info)
        .says("[section ...]", "returns information about this node and its cluster"),
    control("module", -2, Group::Node, Control::Module)
        .with(subcommands::MODULE)
        .says("SUBCOMMAND [argument ...]", "tells clients that no module is loaded"),
    control("monitor", 1, Group::Node, Control::Monitor)
        .role(Some(Role::Admin))
        .says("", "streams the commands that this node receives, without credentials"),
    control("replconf", -1, Group::Node, Control::Replconf)
        .role(Some(Role::Admin))
        .says("[CAPA capability] [RDB-ONLY 1]", "prepares SYNC, as redis-cli --rdb does"),
    control("role", 1, Group::Node, Control::Role)
        .says("", "returns whether this node is a master or a replica"),
    control("sentinel", -2, Group::Node, Control::Sentinel)
        .with(subcommands::SENTINEL)
        .says("SUBCOMMAND [argument ...]", "tells Sentinel clients which node to use"),
    control("script", -2, Group::Node, Control::Script)
        .with(subcommands::SCRIPT)
        .says("SUBCOMMAND [argument ...]", "manages the cache of scripts"),
    // The entries show the keys and values of all users.
    control("slowlog", -2, Group::Node, Control::Slowlog)
        .role(Some(Role::Admin))
        .with(subcommands::SLOWLOG)
        .says("SUBCOMMAND [argument ...]", "reports the slow commands of this node"),
    control("sync", 1, Group::Node, Control::Sync)
        .role(Some(Role::Admin))
        .says("", "sends the whole cluster as an RDB file to redis-cli --rdb; refuses a replica"),
    read("time", 1, keyless::time)
        .keys(0, 0, 0)
        .group(Group::Node)
        .says("", "returns the cluster's Unix time as seconds and microseconds"),
];

pub(super) const SEARCH: &[Command] = &[
    control("ft._list", 1, Group::Read, Control::Ft).says("", "returns the names of the indexes"),
    control("ft.aggregate", -3, Group::Read, Control::Ft).says(
        "index query [ADDSCORES] [LOAD count field ...] \
         [GROUPBY count field ... [REDUCE function count [field] [AS name]]] \
         [APPLY expression AS name] [FILTER expression] [SORTBY count field [ASC|DESC] ...] \
         [LIMIT offset count] [WITHCURSOR] [PARAMS count name value ...] [DIALECT dialect]",
        "groups, transforms and sorts the matches of a query",
    ),
    control("ft.aliasadd", 3, Group::Write, Control::Ft)
        .says("alias index", "gives an index a further name"),
    control("ft.aliasdel", 2, Group::Removal, Control::Ft).says("alias", "removes an alias"),
    control("ft.aliasupdate", 3, Group::Write, Control::Ft)
        .says("alias index", "like FT.ALIASADD, but takes the alias from any other index"),
    control("ft.alter", -6, Group::Write, Control::Ft)
        .says("index SCHEMA ADD field [AS name] type [option ...]", "adds fields to an index"),
    control("ft.create", -5, Group::Write, Control::Ft).says(
        "index [ON HASH|JSON] [PREFIX count prefix ...] [LANGUAGE language] \
         [STOPWORDS count word ...] SCHEMA field [AS name] TEXT|TAG|NUMERIC|VECTOR [option ...]",
        "indexes fields of hashes or JSON documents",
    ),
    control("ft.dropindex", -2, Group::Removal, Control::Ft)
        .says("index [DD]", "removes an index, and with DD its documents"),
    control("ft.info", 2, Group::Read, Control::Ft)
        .says("index", "returns the definition of an index and its number of documents"),
    control("ft.search", -3, Group::Read, Control::Ft).says(
        "index query [NOCONTENT] [VERBATIM] [NOSTOPWORDS] [WITHSCORES] [RETURN count field ...] \
         [SORTBY field [ASC|DESC]] [LIMIT offset count] [PARAMS count name value ...] \
         [DIALECT dialect]",
        "finds the documents of an index by words, tags, numbers or vectors",
    ),
];

pub(super) const KEYSPACE: &[Command] = &[
    control("keys", 2, Group::Read, Control::Keys)
        .says("pattern", "returns the keys that match a pattern"),
    control("kv.conflicts", -1, Group::Read, Control::KvConflicts).says(
        "[cursor [COUNT count]]",
        "returns a page of keys that have siblings, with their values",
    ),
    control("kv.del", -2, Group::Removal, Control::KvDel).keys(1, 1, 1).says(
        "key [CONTEXT context] [LEVEL level] [W replicas]",
        "deletes the versions that the context covers, or all without a context",
    ),
    control("kv.explain", 2, Group::Read, Control::KvExplain)
        .keys(1, 1, 1)
        .says("key", "returns a key's placement and the versions on each replica"),
    control("kv.get", -2, Group::Read, Control::KvGet)
        .keys(1, 1, 1)
        .says("key [LEVEL level] [R replicas]", "returns a key's context and all its siblings"),
    // Asking about a write that is not applied yet blocks it for good.
    control("kv.outcome", 3, Group::Read, Control::KvOutcome)
        .keys(2, 2, 1)
        .role(Some(Role::Write))
        .says("id key", "returns the outcome of a request id: applied, not_applied or unknown"),
    control("kv.put", -3, Group::Write, Control::KvPut).keys(1, 1, 1).says(
        "key value [CONTEXT context] [EX seconds|PX ms|EXAT time|PXAT time|KEEPTTL] \
         [LEVEL level] [W replicas]",
        "writes a key, replacing the versions that the context covers; others become siblings",
    ),
    control("kv.search", -2, Group::Read, Control::KvSearch).says(
        "query [MODE mode] [LIMIT count] [THRESHOLD cosine] [LEVEL level] [FRESH|STALE] [PARTIAL] \
         [FILTER query] [SORTBY field [ASC|DESC]] [CURSOR cursor] [COUNTBY field]",
        "finds values by their words, their fields or their meaning",
    ),
    control("kv.verify", -1, Group::Read, Control::KvVerify).says(
        "[cursor [COUNT count]] [KEYS]",
        "checks whether the replicas of each partition are equal",
    ),
    control("randomkey", 1, Group::Read, Control::Randomkey)
        .says("", "returns a random key, or null"),
    control("scan", -2, Group::Read, Control::Scan).says(
        "cursor [MATCH pattern] [COUNT count] [TYPE type]",
        "returns a page of keys from the whole cluster",
    ),
    control("waitaof", 4, Group::Connection, Control::Wait).says(
        "numlocal numreplicas timeout",
        "like WAIT, for the copies that are known to be fsynced",
    ),
    control("wait", 3, Group::Connection, Control::Wait).says(
        "numreplicas timeout",
        "returns how many further nodes are known to hold this connection's writes",
    ),
];

pub(super) const TRANSACTIONS: &[Command] = &[
    control("discard", 1, Group::Connection, Control::Discard)
        .says("", "drops the queued commands and the watched keys"),
    control("exec", 1, Group::Connection, Control::Exec)
        .says("", "runs the queued commands as one transaction"),
    control("multi", 1, Group::Connection, Control::Multi)
        .says("", "starts queueing the commands of a transaction"),
    control("unwatch", 1, Group::Connection, Control::Unwatch)
        .in_transactions(keyless::unwatch)
        .says("", "forgets the watched keys"),
    control("watch", -2, Group::Read, Control::Watch)
        .keys(1, -1, 1)
        .says("key [key ...]", "makes the next EXEC fail if one of the keys changes"),
];

pub(super) const PUBSUB: &[Command] = &[
    control("psubscribe", -2, Group::Connection, Control::Subscribe)
        .says("pattern [pattern ...]", "receives the messages of matching channels"),
    control("publish", 3, Group::Write, Control::Publish)
        .in_transactions(keyless::publish)
        .says("channel message", "sends a message to the subscribers on all nodes"),
    control("pubsub", -2, Group::Node, Control::Pubsub)
        .with(subcommands::PUBSUB)
        .says("SUBCOMMAND [argument ...]", "reports on the subscriptions of all nodes"),
    control("punsubscribe", -1, Group::Connection, Control::Unsubscribe)
        .says("[pattern ...]", "ends subscriptions to patterns"),
    control("spublish", 3, Group::Write, Control::Publish)
        .in_transactions(keyless::publish)
        .says("shardchannel message", "like PUBLISH, for a shard channel"),
    control("ssubscribe", -2, Group::Connection, Control::Subscribe)
        .says("shardchannel [shardchannel ...]", "receives the messages of shard channels"),
    control("sunsubscribe", -1, Group::Connection, Control::Unsubscribe)
        .says("[shardchannel ...]", "ends subscriptions to shard channels"),
    control("subscribe", -2, Group::Connection, Control::Subscribe)
        .says("channel [channel ...]", "receives the messages of channels"),
    control("unsubscribe", -1, Group::Connection, Control::Unsubscribe)
        .says("[channel ...]", "ends subscriptions to channels"),
];
