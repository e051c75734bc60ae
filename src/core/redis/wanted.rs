//! Which members of a large collection some commands need for their replies.

use super::Arguments;
use super::commands::{self, Group};
use super::eval::scans::wanted_page;
use crate::api::Transaction;
use crate::api::collection::Kind;
use crate::api::convergent::chunks::Wanted;

/// What the reads of a transaction need of each of its keys; `None` if the head is enough.
pub(crate) fn wanted_members(transaction: &Transaction) -> Vec<Option<Wanted>> {
    let mut all = vec![None; transaction.keys.len()];
    for statement in &transaction.statements {
        let arguments = Arguments::of(statement, transaction.bucket);
        let command = commands::find(arguments.at(0));
        let Some(command) = command.filter(|it| it.group == Group::Read) else { continue };
        let wanted = match command.name {
            "exists" | "expiretime" | "get" | "memory" | "mget" | "object" | "pexpiretime"
            | "pttl" | "strlen" | "touch" | "ttl" | "type" => continue,
            "hexists" | "hexpiretime" | "hget" | "hmget" | "hpexpiretime" | "hpttl" | "hstrlen"
            | "httl" | "sismember" | "smismember" => {
                Wanted::Names(arguments.bytes_from(2).collect())
            }
            "hlen" | "scard" => Wanted::Length,
            "hscan" | "sscan" if !transaction.is_block => wanted_page(arguments),
            _ => Wanted::All,
        };
        let keys = command.key_indexes(arguments).filter_map(|at| arguments.key(at).ok());
        for index in keys.filter_map(|key| transaction.keys.binary_search(&key).ok()) {
            match (&mut all[index], wanted.clone()) {
                (Some(Wanted::Names(names)), Wanted::Names(more)) => names.extend(more),
                (Some(earlier), _) => *earlier = Wanted::All,
                (none, wanted) => *none = Some(wanted),
            }
        }
    }
    all
}

/// Whether a transaction is a common read that the head of such a collection never answers. That
/// saves trying it on the head. `false` implies nothing.
pub(crate) fn surely_reads_pages(transaction: &Transaction, kind: Kind) -> bool {
    let [statement] = &transaction.statements[..] else { return false };
    let arguments = Arguments::of(statement, transaction.bucket);
    let includes_first = || {
        arguments.at(2) == b"0"
            && arguments.number::<i64>(3).is_some_and(|last| last >= -1)
            && (4..arguments.len()).all(|index| arguments.is(index, "withscores"))
    };
    match (kind, commands::find(arguments.at(0)).map_or("", |command| command.name)) {
        (Kind::Hash, "hexists" | "hget" | "hgetall" | "hmget")
        | (Kind::Set, "sismember" | "smembers" | "smismember")
        | (Kind::SortedSet, "zmscore" | "zscore") => true,
        (Kind::List, "lrange") | (Kind::SortedSet, "zrange" | "zrevrange") => includes_first(),
        _ => false,
    }
}
