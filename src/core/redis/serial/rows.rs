//! The rows of the command table that are drawn, and why the others are not.
//!
//! A new row with a handler is drawn by its usage. Any other served row must be listed here.

use crate::redis::commands::{self, Command, TABLE};

/// The served commands that are not drawn from their rows, after the reason.
const NOT_DRAWN: &[(&str, &str)] = &[
    (
        "the workload sends them around the drawn commands",
        "discard eval eval_ro evalsha evalsha_ro exec fcall fcall_ro function kv.bucket \
         kv.consistency kv.id multi script select",
    ),
    ("it only configures IDMP, which no drawn form of XADD has", "xcfgset"),
    ("they need two requests on one connection, which SP1 and K1 check", "unwatch watch"),
    (
        "they visit all keys of a database, and not at one instant",
        "dbsize flushall flushdb ft.aggregate ft.info ft.search keys kv.conflicts kv.search \
         kv.verify randomkey scan",
    ),
    (
        "they concern the definitions of indexes, which are part of the layout",
        "ft._list ft.aliasadd ft.aliasdel ft.aliasupdate ft.alter ft.create ft.dropindex",
    ),
    (
        "they show versions and replicas, which a serial run does not have",
        "kv.del kv.explain kv.get kv.outcome kv.put kv.session wait waitaof",
    ),
    (
        "messages are not stored, and U1 and U2 check their delivery",
        "psubscribe publish pubsub punsubscribe spublish ssubscribe subscribe sunsubscribe \
         unsubscribe",
    ),
    (
        "they concern a connection or a node, and no key",
        "acl asking auth client cluster command config hello info module monitor quit readonly \
         readwrite replconf reset role sentinel slowlog sync time",
    ),
];

/// The forms of the commands whose usage is too brief, or allows replies that depend on chance,
/// clocks or pages. ` / ` separates alternatives.
const FORMS: &[(&str, &str)] = &[
    ("expire", "key seconds [NX|XX|GT|LT]"),
    ("expireat", "key unix-time-seconds [NX|XX|GT|LT]"),
    ("pexpire", "key milliseconds [NX|XX]"),
    ("pexpireat", "key unix-time-milliseconds [NX|XX|GT|LT] / key 1"),
    ("getex", "key PERSIST / key EX seconds / key PX milliseconds / key PXAT 1"),
    (
        "set",
        "key value [NX|XX] [GET] [PX milliseconds] / key value [IFEQ|IFNE old] [GET] [KEEPTTL] / \
         key value EXAT unix-time-seconds / key value PXAT 1",
    ),
    ("hexpire", "key seconds [NX|XX|GT|LT] FIELDS 2 field field"),
    ("hexpireat", "key unix-time-seconds [NX|XX|GT|LT] FIELDS 2 field field"),
    (
        "hpexpire",
        "key milliseconds [NX|XX] FIELDS 2 field field / key milliseconds FIELDS 5 1 2 3 4 5",
    ),
    ("hpexpireat", "key unix-time-milliseconds|1 [NX|XX|GT|LT] FIELDS 2 field field"),
    ("hexpiretime hgetdel hpersist hpexpiretime hpttl httl", "key FIELDS 2 field field"),
    ("hgetex", "key PERSIST FIELDS 1 field / key PX milliseconds FIELDS 2 field field"),
    (
        "hsetex",
        "key [FNX|FXX] PX milliseconds FIELDS 2 field value field value / \
         key [KEEPTTL] FIELDS 1 field value / key PXAT 1 FIELDS 1 field value",
    ),
    ("json.set", "key $ document [NX|XX] / key path json [NX|XX]"),
    ("json.merge", "key path json / key $ document"),
    ("json.mset", "key $ document key $ document / key $ document key path json"),
    ("json.mget", "key key path"),
    ("json.get", "key [path] [path]"),
    ("json.strappend", "key path text"),
    ("json.debug", "MEMORY key [path]"),
    ("delex", "key [IFEQ|IFNE old]"),
    ("msetex", "2 key value key value [NX|XX] [PX milliseconds] / 1 key value KEEPTTL"),
    ("increx", "key [BYINT increment] [UBOUND old] [SATURATE] [PX milliseconds [ENX]]"),
    ("restore", "key 0|milliseconds payload [REPLACE]"),
    ("memory", "USAGE key"),
    ("object", "REFCOUNT key"),
    // A random choice of all members is no choice.
    ("spop srandmember hrandfield zrandmember", "key 100"),
    ("hscan sscan zscan", "key 0 [MATCH member]"),
    ("georadius", "key longitude latitude radius KM ASC [COUNT count] [STORE key]"),
    ("georadius_ro", "key longitude latitude radius KM DESC [WITHDIST]"),
    ("georadiusbymember", "key member radius KM ASC [STOREDIST key]"),
    ("georadiusbymember_ro", "key member radius KM [WITHCOORD]"),
    ("geosearch", "key FROMLONLAT longitude latitude BYBOX radius radius KM [COUNT count]"),
    ("geosearchstore", "destination key FROMMEMBER member BYRADIUS radius KM"),
    ("zrange", "key start stop [REV] [WITHSCORES] / key min max BYSCORE [LIMIT offset count]"),
    ("zrangestore", "destination source start stop [REV] / destination source min max BYSCORE"),
    ("xadd", "key [NOMKSTREAM] [MAXLEN count] 1-* field value"),
    ("xtrim", "key MAXLEN count [DELREF|ACKED] / key MINID id"),
    ("xdelex", "key [DELREF|ACKED] IDS 2 id id"),
    ("xackdel", "key group [DELREF|ACKED] IDS 2 id id"),
    ("xsetid", "key 1-9"),
    ("xrange", "key -|id + [COUNT count]"),
    ("xrevrange", "key +|id - [COUNT count]"),
    ("xread", "[COUNT count] [BLOCK 40] STREAMS key id / STREAMS key key id id"),
    // With BLOCK, the consumer would be created at one instant and served at another.
    (
        "xreadgroup",
        "GROUP group consumer [COUNT count] [NOACK] STREAMS key >|0 / \
         GROUP group consumer STREAMS key key > >",
    ),
    ("xclaim", "key group consumer 0 id [id] [RETRYCOUNT count] [FORCE] [JUSTID]"),
    ("xautoclaim", "key group consumer 0 id [COUNT count] [JUSTID]"),
    ("xpending", "key group"),
    ("xinfo", "GROUPS key"),
    (
        "xgroup",
        "CREATE key group id|$ [MKSTREAM] / CREATECONSUMER|DELCONSUMER key group consumer / \
         DESTROY key group / SETID key group id|$",
    ),
];

/// A command that is drawn.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    pub(super) name: &'static str,
    /// The documentation group, which says on what type the command works.
    pub topic: &'static str,
    pub(super) forms: &'static str,
}

/// Every command that is drawn.
pub fn rows() -> impl Iterator<Item = Row> {
    TABLE.iter().filter(|command| command.has_handler() && !is_left_out(command)).map(|command| {
        let own = FORMS.iter().find(|(names, _)| lists(names, command));
        let forms = own.map_or(command.usage, |(_, forms)| forms);
        Row { name: command.name, topic: command.topic, forms }
    })
}

/// Whether the command of this name never writes.
pub fn is_read(name: &str) -> bool {
    commands::find(name.as_bytes()).is_some_and(|command| !command.group.is_write())
}

fn is_left_out(command: &Command) -> bool {
    NOT_DRAWN.iter().any(|(_, names)| lists(names, command))
}

fn lists(names: &str, command: &Command) -> bool {
    names.split(' ').any(|name| name == command.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_served_command_is_drawn_or_left_out_with_a_reason() {
        let drawn: Vec<&str> = rows().map(|row| row.name).collect();
        let needed = TABLE.iter().filter(|command| command.is_served() && !is_left_out(command));
        let missing: Vec<&str> =
            needed.map(|command| command.name).filter(|name| !drawn.contains(name)).collect();
        assert!(missing.is_empty(), "list {missing:?} in NOT_DRAWN");
        for name in NOT_DRAWN.iter().flat_map(|(_, names)| names.split(' ')) {
            assert!(commands::find(name.as_bytes()).is_some_and(Command::is_served), "{name}");
        }
        for name in FORMS.iter().flat_map(|(names, _)| names.split(' ')) {
            assert!(drawn.contains(&name), "{name}");
        }
    }
}
