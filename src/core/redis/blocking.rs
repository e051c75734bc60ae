//! What the blocking commands wait for.
//!
//! Their handlers never wait, as inside MULTI. A direct call that finds nothing gets the result
//! [`Value::Blocked`], and is run again when a key changes; see `shard/features/redis/blocking.rs`.
//!
//! The longest waiter is served first, whichever node it uses. Waiting times are compared by the
//! nodes' clocks, to the millisecond. A client loses its turn if the leader changes at that moment
//! or its node takes over 100 ms to respond, so one that has gone delays the others once by 100 ms.
//! A command that does not block, such as `LPOP`, can come first.
//!
//! * A wait survives a new leader or ring. After a lost wake-up, the client notices the write at
//!   its next renewal.
//! * Below feature level 5, pops try keys of several partitions one at a time, and clients may be
//!   served in any order. `BLMOVE`, `XREADGROUP` and `XREAD BLOCK` then reply `CROSSSLOT`.
//! * A key that changes its type ends the wait with `WRONGTYPE`; after a plain `SET`, at the next
//!   renewal.
//! * A graceful stop, a revoked token or too many queued commands end it as a timeout does.
//! * A blocking command takes no request id. After an unknown outcome the element may have been
//!   popped; `BLMOVE` and consumer groups lose nothing then.

use super::commands::{self, Command};
use super::eval::Keyspace;
use super::eval::streams::reads::{ReadRequest, last_id};
use super::{Arguments, Value, numbers};
use crate::api::Fault;
use crate::api::transaction::{Statement, Transaction, Wait};
use crate::hash::{Key, Token};

/// More bytes than the name, the timeout and the options of any pop need.
const OPTIONS_BYTES_MAX: usize = 256;

/// The shape of a blocking command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Blocks {
    /// `NAME key [key ...] timeout` takes from the first key that has something.
    Pop,
    /// `NAME timeout numkeys key [key ...] ...` does the same.
    PopMany,
    /// `NAME source destination ... timeout`.
    Move,
    /// `NAME ... [BLOCK ms] ... STREAMS key [key ...] id [id ...]`.
    Stream,
}

/// One attempt of a blocking command, on all its keys or on one.
#[derive(Debug)]
pub(crate) struct Part {
    pub(crate) transaction: Transaction,
    /// The keys whose change may end the wait.
    pub(crate) tokens: Vec<Token>,
    /// Whether it takes nothing from other waiting clients, so that every write wakes it.
    pub(crate) is_reader: bool,
    /// Whether it keeps its turn among woken clients. XREAD competes with nobody. A client with
    /// several parts may have been served by another partition, so nobody should wait for it.
    pub(crate) is_ordered: bool,
}

/// The wait that a command asks for. One with a bad timeout has none; its handler reports that.
pub(crate) fn wait_of(command: &Command, arguments: Arguments<'_>) -> Option<Wait> {
    let timeout_ms = match command.blocks? {
        Blocks::Pop | Blocks::Move => numbers::timeout_ms(arguments.at(arguments.len() - 1)).ok(),
        Blocks::PopMany => numbers::timeout_ms(arguments.at(1)).ok(),
        Blocks::Stream => ReadRequest::parse(arguments).ok()?.block_ms,
    };
    Some(Wait { timeout_ms: timeout_ms?, began: None })
}

/// The attempts to make, in order. A pop that `must_split` has one for each key.
pub(crate) fn parts(transaction: &Transaction, must_split: bool) -> Result<Vec<Part>, Fault> {
    let arguments = Arguments::of(&transaction.statements[0], transaction.bucket);
    let command = commands::find(arguments.at(0)).expect("a blocking command is in the table");
    let indexes: Vec<usize> = command.key_indexes(arguments).collect();
    let keys = indexes.iter().map(|&index| arguments.key(index)).collect::<Result<Vec<_>, _>>()?;
    let is_reader = command.blocks == Some(Blocks::Stream);
    let is_pop = matches!(command.blocks, Some(Blocks::Pop | Blocks::PopMany));
    if !is_pop || !must_split {
        let awaited = if command.blocks == Some(Blocks::Move) { 1 } else { keys.len() };
        let tokens = keys.iter().take(awaited).map(|key| key.token).collect();
        let is_ordered = command.name != "xread";
        return Ok(vec![Part { transaction: transaction.clone(), tokens, is_reader, is_ordered }]);
    }
    let before = [arguments.at(0), arguments.at(1), b"1"];
    let before = &before[..if command.blocks == Some(Blocks::Pop) { 1 } else { 3 }];
    let after = indexes.last().map_or(0, |last| last + 1)..arguments.len();
    // Each part has a copy of these words, and the right ones are short.
    if before
        .iter()
        .copied()
        .chain(after.clone().map(|it| arguments.at(it)))
        .map(|it| it.len() + 1)
        .sum::<usize>()
        > OPTIONS_BYTES_MAX
    {
        return Err(Fault::BadRequest { text: String::from("syntax error") });
    }
    let empty = Transaction { statements: Vec::new(), keys: Vec::new(), ..transaction.clone() };
    let part = |key: Key| {
        let words = before.iter().copied().chain([&key.bytes[..]]);
        let statements =
            vec![Statement::new(words.chain(after.clone().map(|it| arguments.at(it))))];
        let tokens = vec![key.token];
        Part {
            transaction: Transaction { statements, keys: vec![key], ..empty.clone() },
            tokens,
            is_reader,
            is_ordered: false,
        }
    };
    Ok(keys.into_iter().map(part).collect())
}

/// The result of a blocking command that has found nothing. In its next attempt each `$` is the
/// last id that the stream has now.
pub(super) fn blocked(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Value {
    let mut words: Vec<_> = arguments.bytes_from(0).collect();
    let request = arguments.is(0, "xread").then(|| ReadRequest::parse(arguments).ok()).flatten();
    for (key, id) in request.into_iter().flat_map(|request| request.keys.zip(request.ids)) {
        if matches!(arguments.at(id), b"$" | b"+")
            && let Ok(key) = arguments.key(key)
            && let Ok(last) = last_id(keyspace, &key)
        {
            words[id] = last.into();
        }
    }
    Value::Blocked(Box::new(Statement::new(words.iter())), Wait::default())
}
