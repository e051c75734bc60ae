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
use crate::hash::Token;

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

/// What a blocking command waits for.
#[derive(Debug)]
pub(crate) struct Awaited {
    /// The keys whose change may end the wait.
    pub(crate) tokens: Vec<Token>,
    /// Whether it takes nothing from other waiting clients, so that every write wakes it.
    pub(crate) is_reader: bool,
    /// Whether it keeps its turn among woken clients. XREAD competes with nobody.
    pub(crate) is_ordered: bool,
}

impl Awaited {
    pub(crate) fn of(transaction: &Transaction) -> Result<Self, Fault> {
        let arguments = Arguments::of(&transaction.statements[0], transaction.bucket);
        let command = commands::find(arguments.at(0)).expect("a blocking command is in the table");
        let keys = command.key_indexes(arguments).map(|index| arguments.key(index));
        let mut tokens = keys.map(|key| Ok(key?.token)).collect::<Result<Vec<_>, Fault>>()?;
        if command.blocks == Some(Blocks::Move) {
            // Only the source can end the wait.
            tokens.truncate(1);
        }
        let is_reader = command.blocks == Some(Blocks::Stream);
        Ok(Self { tokens, is_reader, is_ordered: command.name != "xread" })
    }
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
