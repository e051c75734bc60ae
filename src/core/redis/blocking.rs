//! What the blocking commands wait for.
//!
//! Their handlers never wait, as inside MULTI. A direct call that finds nothing gets the result
//! [`Value::Blocked`], and is run again when a key changes; see `shard/features/redis/blocking.rs`.
//!
//! The longest waiter is served first, whichever node it uses. Waiting times are compared by the
//! nodes' clocks, to the millisecond. A client loses its turn if the leader changes at that moment
//! or its node takes over 100 ms to respond, so one that has gone delays the others once by 100 ms.
//!
//! At `strict`, the other commands on a key also wait for its woken clients, unless they cannot
//! change what those get ([`Takes`]). At a weaker level a command such as `LPOP` can come first.
//!
//! * A wait survives a new leader or ring. After a lost wake-up, the client notices the write at
//!   its next renewal.
//! * A key that gets another type does not end the wait, except that of `XREADGROUP`, whose group
//!   is then gone. After a plain `SET`, that client notices at its next renewal.
//! * A graceful stop, a revoked token or too many queued commands end it as a timeout does.
//! * A blocking command takes no request id. After an unknown outcome the element may have been
//!   popped; `BLMOVE` and consumer groups lose nothing then.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::commands::{self, Command, Group, Route};
use super::eval::Keyspace;
use super::eval::streams::reads::{ReadRequest, last_id};
use super::{Arguments, Value, numbers};
use crate::api::Fault;
use crate::api::collection::Kind;
use crate::api::transaction::{Statement, Transaction, Wait};
use crate::hash::{Key, Token};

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

/// The part of a key that a blocked client takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Takes {
    Head,
    Tail,
    /// The next entries of a stream, for a consumer group.
    Entries,
    /// The lowest or highest members of a sorted set, which any write may change.
    Members,
}

impl Takes {
    pub(crate) const ALL: [Self; 4] = [Self::Head, Self::Tail, Self::Entries, Self::Members];

    fn of(command: &Command, arguments: Arguments<'_>) -> Option<Self> {
        let end = |index: usize| {
            let is_left = index < arguments.len() && arguments.is(index, "left");
            if is_left { Self::Head } else { Self::Tail }
        };
        Some(match command.name {
            "xread" => return None,
            "xreadgroup" => Self::Entries,
            "blpop" => Self::Head,
            "brpop" | "brpoplpush" => Self::Tail,
            "blmove" => end(3),
            "blmpop" => end(arguments.number::<usize>(2)?.saturating_add(3)),
            _ => Self::Members,
        })
    }

    /// Whether the client gets the same elements if this command runs before it. Producers would
    /// otherwise add only one element in each round of the log while any worker is idle.
    fn is_unaffected_by(self, command: &Command) -> bool {
        matches!(
            (self, command.name),
            (Self::Head, "rpush" | "rpushx")
                | (Self::Tail, "lpush" | "lpushx")
                | (Self::Entries, "xadd" | "xack")
        )
    }

    /// Whether a transaction that has this key must wait for such a client.
    pub(crate) fn is_affected_by(self, transaction: &Transaction, token: Token) -> bool {
        transaction.has_script
            || commands_of(transaction).any(|(command, arguments)| {
                !self.is_unaffected_by(command)
                    && tokens_of(command, arguments).any(|named| named == token)
            })
    }
}

/// The blocked clients that one command of a run may wake and a later one would overtake. Unlike
/// the commands of a MULTI block, those of a run must let such a client come between them.
pub(crate) fn overtaken_by_run(transaction: &Transaction) -> Vec<(Token, Takes)> {
    let (mut filled, mut overtaken) = (BTreeSet::new(), BTreeSet::new());
    for (command, arguments) in commands_of(transaction).take_while(|_| transaction.is_run()) {
        if !filled.is_empty() {
            for token in tokens_of(command, arguments).filter(|token| filled.contains(token)) {
                let affected = Takes::ALL.into_iter().filter(|it| !it.is_unaffected_by(command));
                overtaken.extend(affected.map(|takes| (token, takes)));
            }
        }
        if command.group == Group::Write && !matches!(command.route, Route::Shortcut(_)) {
            filled.extend(tokens_of(command, arguments));
        }
    }
    overtaken.into_iter().collect()
}

fn commands_of(
    transaction: &Transaction,
) -> impl Iterator<Item = (&'static Command, Arguments<'_>)> {
    transaction.statements.iter().filter_map(|statement| {
        let arguments = Arguments::of(statement, transaction.bucket);
        Some((commands::find(arguments.at(0))?, arguments))
    })
}

fn tokens_of<'a>(
    command: &Command,
    arguments: Arguments<'a>,
) -> impl Iterator<Item = Token> + use<'a> {
    command.key_indexes(arguments).filter_map(move |index| Some(arguments.key(index).ok()?.token))
}

/// What a blocking command waits for.
#[derive(Debug)]
pub(crate) struct Awaited {
    /// The keys whose change may end the wait.
    pub(crate) tokens: Vec<Token>,
    /// The type that one of them must have.
    pub(crate) kind: Kind,
    /// Whether it keeps its turn among woken clients. XREAD competes with nobody.
    pub(crate) is_ordered: bool,
    pub(crate) takes: Option<Takes>,
}

impl Awaited {
    pub(crate) fn of(transaction: &Transaction) -> Result<Self, Fault> {
        let arguments = Arguments::of(&transaction.statements[0], transaction.bucket);
        let command = commands::find(arguments.at(0)).expect("a blocking command is in the table");
        let tokens = awaited_keys(command, arguments).map(|key| Ok(key?.token));
        let tokens = tokens.collect::<Result<_, Fault>>()?;
        let takes = Takes::of(command, arguments);
        Ok(Self { tokens, kind: awaited_kind(takes), is_ordered: command.name != "xread", takes })
    }
}

fn awaited_keys<'a>(
    command: &Command,
    arguments: Arguments<'a>,
) -> impl Iterator<Item = Result<Key, Fault>> + use<'a> {
    // Only the source of a move can end the wait.
    let count = if command.blocks == Some(Blocks::Move) { 1 } else { usize::MAX };
    command.key_indexes(arguments).take(count).map(move |index| arguments.key(index))
}

fn awaited_kind(takes: Option<Takes>) -> Kind {
    match takes {
        Some(Takes::Head | Takes::Tail) => Kind::List,
        Some(Takes::Members) => Kind::SortedSet,
        Some(Takes::Entries) | None => Kind::Stream,
    }
}

/// Whether a client that is already blocked stays so without running its command, because none of
/// its keys has the type that it waits for.
pub(super) fn stays_blocked(
    keyspace: &mut Keyspace<'_>,
    command: &Command,
    arguments: Arguments<'_>,
) -> bool {
    let takes = Takes::of(command, arguments);
    let mut keys = awaited_keys(command, arguments).flatten();
    takes != Some(Takes::Entries)
        && !keys.any(|key| keyspace.kind(&key) == Some(awaited_kind(takes)))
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
