//! The command table: every Redis command, with its handler or the reason why it is refused.
//!
//! A command on the values of keys is one row and one handler, side by side in the file of its type
//! under `eval/`. Direct calls, MULTI and Lua all run that handler. COMMAND, HELP, access control,
//! metrics and protocol detection read the same rows. Arities and key positions are those of Redis
//! 7.4, so that cluster-aware clients find the keys of a command.
//!
//! # Using the commands
//!
//! A connection starts in RESP2, and `HELLO 3` switches to RESP3. Options and numbers are parsed as
//! in Redis. `INFO` and `HELLO` report `peerage_version`, and `redis_version:7.4.0` for clients
//! that detect features by it.
//!
//! A write that depends on the old value needs a majority of each key's replicas. The commands that
//! begin with `KV.` are Peerage's own.

mod control;
mod refused;
pub(super) mod subcommands;
mod table;

use std::ops::Range;

use super::blocking::Blocks;
use super::eval::Handler;
use super::eval::keys::listing;
use super::{Arguments, Refusal, Value, error, wrong_number};
use crate::api::convergent::Edit;
use crate::api::{PlacedBucket, Role};
pub(crate) use control::Control;
pub(crate) use refused::is_unknown_to_redis;
pub use table::{TABLE, find};

type EditParser = fn(Arguments<'_>) -> Result<Edit, Refusal>;
type KeyFinder = fn(Arguments<'_>) -> Range<usize>;

/// One row of the table.
#[derive(Clone, Copy, Debug)]
pub struct Command {
    /// In lower case.
    pub name: &'static str,
    /// The number of words including the name; negative = at least that many; 0 = not served.
    pub arity: i8,
    /// The index of the first key, the index of the last (from the end if negative), and the step
    /// between keys; zeros if the keys have no fixed positions.
    pub keys: (i8, i8, i8),
    /// The index of an argument that says how many keys follow it.
    key_count_at: Option<usize>,
    /// Whether a value follows each of those keys.
    counts_pairs: bool,
    /// Finds the keys of a command that has them after a keyword.
    key_finder: Option<KeyFinder>,
    pub group: Group,
    /// The role that it needs; `None` = it needs no authentication.
    pub(crate) role: Option<Role>,
    /// Whether it runs a script, which may use any key.
    pub(crate) is_script: bool,
    /// Whether it reads only the existence, the type and the expiry of its keys.
    pub(crate) ignores_values: bool,
    /// How it waits, if it may.
    pub(crate) blocks: Option<Blocks>,
    /// What it does in a transaction; `None` = it may not be in one.
    pub(in crate::redis) handler: Option<Handler>,
    /// What it does in a convergent bucket; `None` = it needs an order, unless it has a shortcut.
    pub(crate) edit: Option<EditParser>,
    pub(crate) route: Route,
    /// The documentation group, as Redis names it.
    pub(crate) topic: &'static str,
    /// The argument syntax, with optional parts in brackets.
    pub usage: &'static str,
    pub summary: &'static str,
    pub subcommands: &'static [Subcommand],
}

/// How a command is served outside a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// As a transaction of one command.
    Transaction,
    Shortcut(Shortcut),
    Control(Control),
    /// It is not served. The text gives the reason or an alternative.
    Refused(&'static str),
}

/// A request of [`crate::api`] that does what a command does. These commands need one, because they
/// work without a majority, or because a retry may come through newline-JSON and must be the same
/// request. A new command needs none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shortcut {
    Get,
    Mget,
    Set,
    Setex,
    Getset,
    Mset,
    Del,
    Getdel,
    Expire,
    Getex,
    Setnx,
    Increment,
    IncrementFloat,
    Append,
}

/// A subcommand, selected by a command's second word.
#[derive(Debug)]
pub struct Subcommand {
    /// The subcommand name in lower case, without the command name.
    pub name: &'static str,
    /// The number of words including both names; negative = at least that many.
    pub arity: i8,
    /// The argument syntax.
    pub usage: &'static str,
    /// A one-line description.
    pub summary: &'static str,
}

/// A command's category, which determines its flags and ACL categories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Group {
    /// Reads keys.
    Read,
    /// Writes keys, and may be refused when the disk or memory is full.
    Write,
    /// Deletes keys, which is allowed even when the disk or memory is full.
    Removal,
    /// Manages the connection.
    Connection,
    /// Reports on the node, its cluster or the commands.
    Node,
    /// Not served.
    Refused,
}

/// The row of a command that reads the key in its first argument.
pub(super) const fn read(name: &'static str, arity: i8, handler: Handler) -> Command {
    Command::new(name, arity, Route::Transaction).keys(1, 1, 1).in_transactions(handler)
}

/// The row of a command that writes the key in its first argument.
pub(super) const fn write(name: &'static str, arity: i8, handler: Handler) -> Command {
    read(name, arity, handler).group(Group::Write)
}

/// Like [`write()`], for a command that only frees space.
pub(super) const fn removal(name: &'static str, arity: i8, handler: Handler) -> Command {
    read(name, arity, handler).group(Group::Removal)
}

const fn control(name: &'static str, arity: i8, group: Group, control: Control) -> Command {
    Command::new(name, arity, Route::Control(control)).group(group)
}

impl Command {
    const fn new(name: &'static str, arity: i8, route: Route) -> Self {
        Self {
            name,
            arity,
            keys: (0, 0, 0),
            key_count_at: None,
            counts_pairs: false,
            key_finder: None,
            group: Group::Read,
            role: Some(Role::Read),
            is_script: false,
            ignores_values: false,
            blocks: None,
            handler: None,
            edit: None,
            route,
            topic: "",
            usage: "",
            summary: "",
            subcommands: &[],
        }
    }

    pub fn is_served(&self) -> bool {
        !matches!(self.route, Route::Refused(_))
    }

    /// Whether MULTI and scripts accept it.
    pub(crate) fn has_handler(&self) -> bool {
        self.handler.is_some()
    }

    /// The same in this bucket. A single-partition bucket also has the commands that list keys.
    pub(crate) fn runs_in(&self, bucket: PlacedBucket) -> bool {
        self.has_handler() || bucket.is_single_partition() && self.script_handler().is_some()
    }

    /// Its handler in a script.
    pub(in crate::redis) fn script_handler(&self) -> Option<Handler> {
        self.handler.or_else(|| listing::handler(self))
    }

    pub(crate) fn is(&self, control: Control) -> bool {
        self.route == Route::Control(control)
    }

    /// Its position in [`TABLE`].
    pub(crate) fn index(&self) -> usize {
        TABLE.element_offset(self).expect("every command is a row of the table")
    }

    /// Whether it may have this number of words, its name included.
    pub(crate) fn takes(&self, words: usize) -> bool {
        fits(self.arity, words)
    }

    /// Whether [`Self::keys`] does not describe all its keys, so that clients must ask for them.
    pub(crate) fn has_movable_keys(&self) -> bool {
        self.key_count_at.is_some() || self.key_finder.is_some()
    }

    /// The positions of the keys among its words. Where their number is an argument, and that is
    /// wrong, only those with fixed positions remain.
    pub(crate) fn key_indexes(
        &self,
        arguments: Arguments<'_>,
    ) -> impl Iterator<Item = usize> + use<> {
        let [first, last, step] =
            [self.keys.0, self.keys.1, self.keys.2].map(|it| usize::from(it.unsigned_abs()));
        let fixed = if step == 0 {
            0..0
        } else {
            let end = if self.keys.1 < 0 { arguments.len() + 1 - last } else { last + 1 };
            first..end.min(arguments.len())
        };
        let found = self.key_finder.map_or(0..0, |find| find(arguments));
        let width = 1 + usize::from(self.counts_pairs);
        let counted = self.key_count_at.map_or(found, |index| {
            let words = arguments.number::<usize>(index).map(|count| count.saturating_mul(width));
            index + 1..index + 1 + words.filter(|&it| it < arguments.len() - index).unwrap_or(0)
        });
        fixed.step_by(step.max(1)).chain(counted.step_by(width))
    }

    /// The subcommand of this name, in any case.
    pub(crate) fn subcommand(&self, name: &[u8]) -> Option<&'static Subcommand> {
        self.subcommands.iter().find(|sub| name.eq_ignore_ascii_case(sub.name.as_bytes()))
    }

    /// The name of the subcommand in the second word, if that exists and has its arguments.
    pub(crate) fn checked_subcommand(
        &self,
        arguments: Arguments<'_>,
    ) -> Result<&'static str, Refusal> {
        match self.subcommand(arguments.at(1)) {
            Some(sub) if sub.takes(arguments.len()) => Ok(sub.name),
            Some(sub) => Err(wrong_number(&format!("{}|{}", self.name, sub.name))),
            None => {
                let (sub, name) = (arguments.shown(1, 128), self.name.to_ascii_uppercase());
                Err(error(&format!("unknown subcommand '{sub}'. Try {name} HELP.")))
            }
        }
    }

    /// The reply to its HELP subcommand.
    pub(crate) fn help(&self) -> Value {
        let line = |sub: &Subcommand| {
            let name = format!("{} {}", self.name, sub.name).to_ascii_uppercase();
            let blank = if sub.usage.is_empty() { "" } else { " " };
            Value::Simple(format!("{name}{blank}{}: {}", sub.usage, sub.summary))
        };
        Value::Array(self.subcommands.iter().map(line).collect())
    }

    pub(super) const fn keys(self, first: i8, last: i8, step: i8) -> Self {
        Self { keys: (first, last, step), ..self }
    }

    /// Replaces the fixed positions. Call [`Self::keys`] afterwards if it has some as well.
    pub(super) const fn counted_keys(self, index: usize) -> Self {
        Self { key_count_at: Some(index), ..self.keys(0, 0, 0) }
    }

    /// The same for a command that has a value after each key.
    pub(super) const fn counted_pairs(self, index: usize) -> Self {
        Self { counts_pairs: true, ..self.counted_keys(index) }
    }

    pub(super) const fn found_keys(self, find: KeyFinder) -> Self {
        Self { key_finder: Some(find), ..self.keys(0, 0, 0) }
    }

    pub(super) const fn blocks(self, blocks: Blocks) -> Self {
        Self { blocks: Some(blocks), ..self }
    }

    pub(super) const fn script(self) -> Self {
        Self { is_script: true, ..self.counted_keys(2) }
    }

    pub(super) const fn shortcut(self, shortcut: Shortcut) -> Self {
        Self { route: Route::Shortcut(shortcut), ..self }
    }

    pub(super) const fn ignoring_values(self) -> Self {
        Self { ignores_values: true, ..self }
    }

    /// For a write whose effect merges, so that convergent buckets accept it.
    pub(super) const fn merges(self, edit: EditParser) -> Self {
        Self { edit: Some(edit), ..self }
    }

    pub(super) const fn says(self, usage: &'static str, summary: &'static str) -> Self {
        Self { usage, summary, ..self }
    }

    const fn group(self, group: Group) -> Self {
        let role = if group.is_write() { Role::Write } else { Role::Read };
        Self { group, role: Some(role), ..self }
    }

    const fn role(self, role: Option<Role>) -> Self {
        Self { role, ..self }
    }

    const fn in_transactions(self, handler: Handler) -> Self {
        Self { handler: Some(handler), ..self }
    }

    pub(super) const fn with(self, subcommands: &'static [Subcommand]) -> Self {
        Self { subcommands, ..self }
    }
}

impl Subcommand {
    /// Whether it may have this number of words, both names included.
    pub(crate) fn takes(&self, words: usize) -> bool {
        fits(self.arity, words)
    }
}

impl Group {
    pub(crate) const fn is_write(self) -> bool {
        matches!(self, Self::Write | Self::Removal)
    }

    /// The flags by which clients choose where to send a command, as Redis names them.
    pub(crate) fn flags(self) -> &'static [&'static str] {
        match self {
            Self::Read => &["readonly", "fast"],
            Self::Write => &["write", "denyoom"],
            Self::Removal => &["write"],
            Self::Connection | Self::Node | Self::Refused => &["loading", "stale", "fast"],
        }
    }

    /// The ACL categories, as Redis names them.
    pub(crate) fn categories(self) -> &'static [&'static str] {
        match self {
            Self::Read => &["@read"],
            Self::Write | Self::Removal => &["@write"],
            Self::Connection => &["@connection"],
            Self::Node | Self::Refused => &["@admin"],
        }
    }
}

fn fits(arity: i8, words: usize) -> bool {
    let bound = usize::from(arity.unsigned_abs());
    if arity < 0 { words >= bound } else { words == bound }
}
