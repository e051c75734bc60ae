//! Which members of a large convergent collection some commands need for their replies.

use super::Arguments;
use super::commands::{self, Group};
use super::eval::scans::wanted_page;
use crate::api::Transaction;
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
            "hexists" | "hget" | "hmget" | "hstrlen" | "sismember" | "smismember" => {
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
