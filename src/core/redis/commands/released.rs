//! The command table in its released, public form. It is derived from the private one.

pub use super::{Group, Subcommand, Verdict};

/// Every command, sorted by name.
pub static TABLE: &[Command] = &{
    let mut table = [const { Command::of(&super::TABLE[0]) }; super::COUNT];
    let mut index = 0;
    while index < table.len() {
        table[index] = Command::of(&super::TABLE[index]);
        index += 1;
    }
    table
};

/// One command.
#[derive(Debug)]
pub struct Command {
    /// The command name in lower case.
    pub name: &'static str,
    /// Whether the command is supported.
    pub verdict: Verdict,
    /// The number of words including the name; negative = at least that many; 0 = not served.
    pub arity: i8,
    /// The index of the first key, the index of the last (from the end if negative), and the step
    /// between keys; zeros if there are no keys.
    pub keys: (i8, i8, i8),
    /// The command's category.
    pub group: Group,
    /// The argument syntax, with optional parts in brackets.
    pub usage: &'static str,
    /// A one-line description.
    pub summary: &'static str,
    /// The command's subcommands.
    pub subcommands: &'static [Subcommand],
}

/// Commands that are served; several names may share one.
#[expect(missing_docs, reason = "each is the command of its name")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    Get,
    Getdel,
    Set,
    Del,
    Exists,
    Mget,
    Mset,
    Strlen,
    Type,
    Dbsize,
    Scan,
    Keys,
    Expire,
    Pexpire,
    Expireat,
    Pexpireat,
    Persist,
    Ttl,
    Pttl,
    Expiretime,
    Pexpiretime,
    Getex,
    Setex,
    Psetex,
    Ping,
    Echo,
    Quit,
    Select,
    Reset,
    Hello,
    Auth,
    Client,
    Command,
    Info,
    Config,
    Time,
    Cluster,
    NoRedirect,
    KvBucket,
    KvGet,
    KvPut,
    KvDel,
    KvConsistency,
    KvExplain,
    KvVerify,
    KvConflicts,
    KvId,
    KvOutcome,
    KvSession,
    /// A command that came after the first release, and is told from the others by its name.
    ByName,
    KvSearch,
}

impl Command {
    /// Whether it is served.
    pub fn is_served(&self) -> bool {
        matches!(self.verdict, Verdict::Served(_))
    }

    const fn of(command: &super::Command) -> Self {
        let super::Command { name, arity, keys, group, usage, summary, subcommands, .. } = *command;
        let verdict = match command.route {
            super::Route::Refused(verdict) => verdict,
            super::Route::Transaction | super::Route::Shortcut(_) | super::Route::Control(_) => {
                Verdict::Served(verb(name))
            }
        };
        Self { name, verdict, arity, keys, group, usage, summary, subcommands }
    }
}

/// The command of this name, in any case.
pub fn find(name: &[u8]) -> Option<&'static Command> {
    TABLE.get(super::find(name)?.index())
}

const fn verb(name: &str) -> Verb {
    match name.as_bytes() {
        b"asking" | b"readonly" | b"readwrite" => Verb::NoRedirect,
        b"auth" => Verb::Auth,
        b"client" => Verb::Client,
        b"cluster" => Verb::Cluster,
        b"command" => Verb::Command,
        b"config" => Verb::Config,
        b"dbsize" => Verb::Dbsize,
        b"del" | b"unlink" => Verb::Del,
        b"echo" => Verb::Echo,
        b"exists" | b"touch" => Verb::Exists,
        b"expire" => Verb::Expire,
        b"expireat" => Verb::Expireat,
        b"expiretime" => Verb::Expiretime,
        b"get" => Verb::Get,
        b"getdel" => Verb::Getdel,
        b"getex" => Verb::Getex,
        b"hello" => Verb::Hello,
        b"info" => Verb::Info,
        b"keys" => Verb::Keys,
        b"kv.bucket" => Verb::KvBucket,
        b"kv.conflicts" => Verb::KvConflicts,
        b"kv.consistency" => Verb::KvConsistency,
        b"kv.del" => Verb::KvDel,
        b"kv.explain" => Verb::KvExplain,
        b"kv.get" => Verb::KvGet,
        b"kv.id" => Verb::KvId,
        b"kv.outcome" => Verb::KvOutcome,
        b"kv.put" => Verb::KvPut,
        b"kv.search" => Verb::KvSearch,
        b"kv.session" => Verb::KvSession,
        b"kv.verify" => Verb::KvVerify,
        b"mget" => Verb::Mget,
        b"mset" => Verb::Mset,
        b"persist" => Verb::Persist,
        b"pexpire" => Verb::Pexpire,
        b"pexpireat" => Verb::Pexpireat,
        b"pexpiretime" => Verb::Pexpiretime,
        b"ping" => Verb::Ping,
        b"psetex" => Verb::Psetex,
        b"pttl" => Verb::Pttl,
        b"quit" => Verb::Quit,
        b"reset" => Verb::Reset,
        b"scan" => Verb::Scan,
        b"select" => Verb::Select,
        b"set" => Verb::Set,
        b"setex" => Verb::Setex,
        b"strlen" => Verb::Strlen,
        b"time" => Verb::Time,
        b"ttl" => Verb::Ttl,
        b"type" => Verb::Type,
        _ => Verb::ByName,
    }
}
