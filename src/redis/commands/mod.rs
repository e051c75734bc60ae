//! The command table: every Redis command and whether it is served, planned or never supported,
//! with the reason and an alternative.
//!
//! COMMAND, HELP, error messages and protocol detection are generated from this one table, and
//! tests check the documentation against it. Arities and key positions are those of Redis 7.4 (its
//! COMMAND reply), so that cluster-aware clients find the keys of a command.

mod subcommands;
mod table;

pub use table::TABLE;

use super::{Arguments, script};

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

/// The support status of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The command is supported.
    Served(Verb),
    /// Planned for a later version or another mode; the text says which, and gives an alternative.
    Later(&'static str),
    /// Not planned; the text gives the reason and an alternative.
    Never(&'static str),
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
        match self.verdict {
            Verdict::Served(_) => true,
            Verdict::Later(_) | Verdict::Never(_) => false,
        }
    }

    /// Whether it may have this number of words, its name included.
    pub(crate) fn takes(&self, words: usize) -> bool {
        fits(self.arity, words)
    }

    /// The positions of the keys among its words. Where their number is an argument, and that is
    /// wrong, there are none.
    pub(crate) fn key_indexes(
        &self,
        arguments: Arguments<'_>,
    ) -> impl Iterator<Item = usize> + use<> {
        let counted = |index: usize| {
            let count = arguments.number::<usize>(index).filter(|&it| it < arguments.len() - index);
            (index + 1..index + 1 + count.unwrap_or(0)).step_by(1)
        };
        let [first, last, step] =
            [self.keys.0, self.keys.1, self.keys.2].map(|it| usize::from(it.unsigned_abs()));
        match step {
            0 if script::is_call(self.name) => counted(2),
            0 if self.name == "sintercard" => counted(1),
            0 => (0..0).step_by(1),
            _ => (first..if self.keys.1 < 0 { arguments.len() } else { last + 1 }).step_by(step),
        }
    }

    /// Whether it needs the admin role.
    pub(crate) fn is_for_admins(&self) -> bool {
        matches!(self.name, "flushall" | "flushdb")
    }

    /// The subcommand of this name, in any case.
    pub(crate) fn subcommand(&self, name: &[u8]) -> Option<&'static Subcommand> {
        self.subcommands.iter().find(|sub| name.eq_ignore_ascii_case(sub.name.as_bytes()))
    }

    const fn keys(self, first: i8, last: i8, step: i8) -> Self {
        Self { keys: (first, last, step), ..self }
    }

    const fn with(self, subcommands: &'static [Subcommand]) -> Self {
        Self { subcommands, ..self }
    }

    const fn says(self, usage: &'static str, summary: &'static str) -> Self {
        Self { usage, summary, ..self }
    }
}

impl Subcommand {
    /// Whether it may have this number of words, both names included.
    pub(crate) fn takes(&self, words: usize) -> bool {
        fits(self.arity, words)
    }
}

impl Group {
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

    /// The documentation group, as Redis names it.
    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Read | Self::Write => "string",
            Self::Removal => "generic",
            Self::Connection => "connection",
            Self::Node | Self::Refused => "server",
        }
    }
}

fn fits(arity: i8, words: usize) -> bool {
    let bound = usize::from(arity.unsigned_abs());
    if arity < 0 { words >= bound } else { words == bound }
}

/// The command of this name, in any case.
pub fn find(name: &[u8]) -> Option<&'static Command> {
    let mut lower = [0; NAME_BYTES_MAX];
    let lower = lower.get_mut(..name.len())?;
    lower.copy_from_slice(name);
    lower.make_ascii_lowercase();
    let lower: &[u8] = lower;
    let index = TABLE.binary_search_by(|command| command.name.as_bytes().cmp(lower)).ok()?;
    TABLE.get(index)
}

/// Length of the longest name.
const NAME_BYTES_MAX: usize = 20;

const fn served(name: &'static str, verb: Verb, arity: i8, group: Group) -> Command {
    let verdict = Verdict::Served(verb);
    let (keys, usage, summary) = ((0, 0, 0), "", "");
    Command { name, verdict, arity, keys, group, usage, summary, subcommands: &[] }
}

const fn later(name: &'static str, why: &'static str) -> Command {
    refused(name, Verdict::Later(why))
}

const fn never(name: &'static str, why: &'static str) -> Command {
    refused(name, Verdict::Never(why))
}

const fn refused(name: &'static str, verdict: Verdict) -> Command {
    let (keys, usage, summary) = ((0, 0, 0), "", "");
    let (arity, group) = (0, Group::Refused);
    Command { name, verdict, arity, keys, group, usage, summary, subcommands: &[] }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sorted_and_every_name_is_found_in_any_case() {
        assert!(TABLE.is_sorted_by(|left, right| left.name < right.name));
        let longest = TABLE.iter().map(|command| command.name.len()).max();
        assert_eq!(longest, Some(NAME_BYTES_MAX));
        for command in TABLE {
            let found = find(command.name.to_ascii_uppercase().as_bytes()).unwrap();
            assert_eq!(found.name, command.name);
        }
        assert!(find(b"nonsense").is_none());
        assert!(find(b"").is_none());
        assert!(find(&[b'a'; 1_000]).is_none());
    }

    #[test]
    fn the_documentation_names_every_command_and_every_reason() {
        let document = include_str!("../../../docs/protocols.md");
        for command in TABLE {
            let name = format!("`{}`", command.name.to_ascii_uppercase());
            assert!(document.contains(&name), "{name}");
            if let Verdict::Later(why) | Verdict::Never(why) = command.verdict {
                let row = document.lines().find(|line| {
                    line.starts_with('|') && line.contains(&name) && line.contains(why)
                });
                assert!(row.is_some(), "{name}: {why}");
            }
        }
    }

    #[test]
    fn every_refusal_says_why_and_every_served_command_what_it_does() {
        for command in TABLE {
            match command.verdict {
                Verdict::Served(_) => {
                    assert_ne!(command.arity, 0, "{}", command.name);
                    assert_ne!(command.group, Group::Refused, "{}", command.name);
                    assert!(!command.summary.is_empty(), "{}", command.name);
                    let writes = matches!(command.group, Group::Write | Group::Removal);
                    let is_keyless = command.is_for_admins() || command.name == "publish";
                    let has_keys = command.keys.2 > 0 || script::is_call(command.name);
                    assert!(has_keys || is_keyless || !writes, "{}", command.name);
                }
                Verdict::Later(why) | Verdict::Never(why) => {
                    assert!(why.len() > 15, "{}", command.name);
                }
            }
        }
    }

    #[test]
    fn usage_and_arity_say_the_same() {
        let check = |name: &str, names: i8, arity: i8, usage: &str| {
            let needed = usage.split(' ').filter(|word| !word.is_empty());
            let mut depth = 0_usize;
            let mut least = names;
            for word in needed {
                least += i8::from(depth == 0 && !word.starts_with('['));
                depth += word.matches('[').count();
                depth -= word.matches(']').count();
            }
            assert_eq!(depth, 0, "{name}: {usage}");
            let open = usage.contains('[');
            assert_eq!(arity, if open { -least } else { least }, "{name}: {usage}");
        };
        for command in TABLE.iter().filter(|command| command.is_served()) {
            check(command.name, 1, command.arity, command.usage);
            for sub in command.subcommands {
                check(&format!("{} {}", command.name, sub.name), 2, sub.arity, sub.usage);
            }
        }
    }
}
