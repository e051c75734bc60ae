//! The subcommand tables, from which HELP and COMMAND replies are generated.

use super::Subcommand;

const fn sub(
    name: &'static str,
    arity: i8,
    usage: &'static str,
    summary: &'static str,
) -> Subcommand {
    Subcommand { name, arity, usage, summary }
}

const HELP: Subcommand = sub("help", 2, "", "prints this help");

pub(super) const ACL: &[Subcommand] =
    &[HELP, sub("whoami", 2, "", "returns the name of the connection's token, or default")];

pub(super) const CLIENT: &[Subcommand] = &[
    sub("caching", 3, "YES|NO", "chooses whether the keys of the next command are tracked"),
    sub("getname", 2, "", "returns the connection's name"),
    sub("getredir", 2, "", "returns the id of the connection that gets the invalidations"),
    HELP,
    sub("id", 2, "", "returns the connection's id"),
    sub("info", 2, "", "returns information about this connection"),
    sub(
        "kill",
        -3,
        "addr|filter [value ...]",
        "closes connections of this node, by ID, ADDR, LADDR, TYPE, USER, MAXAGE and SKIPME",
    ),
    sub("list", -2, "[TYPE type|ID id ...]", "lists the connections of this node"),
    sub("no-evict", 3, "ON|OFF", "accepted for compatibility; clients are never evicted"),
    sub("no-touch", 3, "ON|OFF", "accepted for compatibility; every read delays an eviction"),
    sub("reply", 3, "ON|OFF|SKIP", "turns replies on or off, or skips the next one"),
    sub("setinfo", 4, "LIB-NAME|LIB-VER value", "records the client library's name or version"),
    sub("setname", 3, "name", "sets the connection's name"),
    sub(
        "tracking",
        -3,
        "ON|OFF [REDIRECT id] [PREFIX prefix] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]",
        "reports changes of the keys that this connection reads, or that have a prefix",
    ),
    sub("trackinginfo", 2, "", "returns the connection's tracking options"),
    sub("unblock", -3, "id [TIMEOUT|ERROR]", "ends the wait of a blocked connection of this node"),
];

pub(super) const CLUSTER: &[Subcommand] = &[
    sub("countkeysinslot", 3, "slot", "returns the number of keys in a slot, across the cluster"),
    sub("getkeysinslot", 4, "slot count", "returns up to count keys in a slot"),
    HELP,
    sub("info", 2, "", "returns the cluster state, member count and epoch"),
    sub("keyslot", 3, "key", "returns the hash slot of a key"),
    sub("myid", 2, "", "returns this node's id, 40 hexadecimal digits"),
    sub("nodes", 2, "", "lists each member with the slots for which it is the preferred replica"),
    sub("shards", 2, "", "lists each replica set with its slots"),
    sub(
        "slots",
        2,
        "",
        "lists each slot range with its replicas, starting with the first reachable one",
    ),
];

pub(super) const COMMAND: &[Subcommand] = &[
    sub("count", 2, "", "returns the number of supported commands"),
    sub("docs", -2, "[name ...]", "returns documentation for commands"),
    sub("getkeys", -3, "command [argument ...]", "returns the keys in a full command"),
    HELP,
    sub("info", -2, "[name ...]", "returns the arity, flags and key positions of commands"),
    sub(
        "list",
        -2,
        "[FILTERBY MODULE|ACLCAT|PATTERN value]",
        "returns the names of the supported commands",
    ),
];

pub(super) const CONFIG: &[Subcommand] = &[
    sub("get", -3, "pattern [pattern ...]", "returns the settings whose names match"),
    HELP,
    sub(
        "set",
        -4,
        "name value [name value ...]",
        "changes the slow log of this node until it restarts, or a setting of the cluster",
    ),
];

pub(super) const FUNCTION: &[Subcommand] = &[
    sub("delete", 3, "library", "deletes a library"),
    sub("dump", 2, "", "returns all libraries in the format of Redis"),
    sub("flush", -2, "[ASYNC|SYNC]", "deletes all libraries"),
    HELP,
    sub("kill", 2, "", "returns NOTBUSY: a function ends at its instruction limit"),
    sub("list", -2, "[LIBRARYNAME pattern] [WITHCODE]", "describes the libraries"),
    sub("load", -3, "[REPLACE] code", "stores a library for the whole cluster; returns its name"),
    sub("restore", -3, "payload [FLUSH|APPEND|REPLACE]", "loads what FUNCTION DUMP returned"),
    sub("stats", 2, "", "counts the libraries and their functions"),
];

pub(in crate::redis) const JSON_DEBUG: &[Subcommand] =
    &[HELP, sub("memory", -3, "key [path]", "returns the bytes of the stored text of values")];

pub(in crate::redis) const MEMORY: &[Subcommand] = &[
    HELP,
    sub("usage", -3, "key [SAMPLES count]", "returns the stored bytes of a key and its value"),
];

pub(super) const MODULE: &[Subcommand] =
    &[HELP, sub("list", 2, "", "names the modules of Redis whose commands are built in")];

pub(in crate::redis) const OBJECT: &[Subcommand] = &[
    sub("encoding", 3, "key", "returns the encoding of Redis that is most like that of a value"),
    sub("freq", 3, "key", "fails: accesses are not counted"),
    HELP,
    sub("idletime", 3, "key", "fails: accesses are not recorded"),
    sub("refcount", 3, "key", "returns 1: values are not shared"),
];

pub(super) const PUBSUB: &[Subcommand] = &[
    sub("channels", -2, "[pattern]", "lists the subscribed channels, across the cluster"),
    HELP,
    sub("numpat", 2, "", "returns the number of subscribed patterns, across the cluster"),
    sub("numsub", -2, "[channel ...]", "returns the subscribers of channels, across the cluster"),
    sub("shardchannels", -2, "[pattern]", "like CHANNELS, for shard channels"),
    sub("shardnumsub", -2, "[shardchannel ...]", "like NUMSUB, for shard channels"),
];

pub(super) const SCRIPT: &[Subcommand] = &[
    sub("exists", -3, "sha1 [sha1 ...]", "returns whether scripts are cached"),
    sub("flush", -2, "[ASYNC|SYNC]", "empties the cache of every node"),
    HELP,
    sub("kill", 2, "", "returns NOTBUSY: a script ends at its instruction limit"),
    sub("load", 3, "script", "caches a script on every node; returns its digest"),
];

pub(super) const SENTINEL: &[Subcommand] = &[
    sub("ckquorum", 3, "name", "fails unless this node can name a master"),
    sub("get-master-addr-by-name", 3, "name", "returns the host and port of the master"),
    HELP,
    sub("master", 3, "name", "describes the master"),
    sub("masters", 2, "", "lists the one master"),
    sub("myid", 2, "", "returns this node's id"),
    sub("replicas", 3, "name", "lists the secondaries"),
    sub("sentinels", 3, "name", "lists the other nodes"),
    sub("slaves", 3, "name", "like REPLICAS"),
];

pub(super) const SLOWLOG: &[Subcommand] = &[
    sub("get", -2, "[count]", "returns the newest entries: 10 by default, all for -1"),
    HELP,
    sub("len", 2, "", "returns the number of entries"),
    sub("reset", 2, "", "removes all entries"),
    sub("waits", -2, "[count]", "like GET, and adds what each command waited for"),
];

pub(in crate::redis) const XGROUP: &[Subcommand] = &[
    sub("create", -5, "key group id|$ [MKSTREAM] [ENTRIESREAD count]", "creates a consumer group"),
    sub("createconsumer", 5, "key group consumer", "creates a consumer"),
    sub("delconsumer", 5, "key group consumer", "deletes a consumer and its pending entries"),
    sub("destroy", 4, "key group", "deletes a group"),
    HELP,
    sub("setid", -5, "key group id|$ [ENTRIESREAD count]", "sets the id after which a group reads"),
];

pub(in crate::redis) const XINFO: &[Subcommand] = &[
    sub("consumers", 4, "key group", "lists the consumers of a group"),
    sub("groups", 3, "key", "lists the groups of a stream"),
    HELP,
    sub("stream", -3, "key [FULL [COUNT count]]", "describes a stream"),
];
