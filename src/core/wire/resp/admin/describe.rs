//! Command introspection: COMMAND, its subcommands and HELP, all generated from the command table.

use bytes::Bytes;

use super::node::put_pair;
use crate::redis::commands::{self, Command, Subcommand, TABLE};
use crate::redis::{Arguments, Glob, Refusal, syntax_error, wrong_number};
use crate::wire::resp::answer::Body;
use crate::wire::resp::writer::Writer;

/// Longest part of an argument that an error quotes, in bytes.
const NAME_BYTES_MAX: usize = 128;

/// A command, or one of its subcommands.
pub(in crate::wire::resp) type Entry = (&'static Command, Option<&'static Subcommand>);

/// Looks up the subcommand in the second word, checks its arity and returns its name.
pub(in crate::wire::resp) fn subcommand(
    command: &Command,
    arguments: Arguments<'_>,
) -> Result<&'static str, Refusal> {
    let Some(sub) = command.subcommand(arguments.at(1)) else {
        return Err(unknown_subcommand(command, arguments));
    };
    if sub.takes(arguments.len()) {
        Ok(sub.name)
    } else {
        Err(wrong_number(&format!("{}|{}", command.name, sub.name)))
    }
}

/// The error in the wording of Redis, by which clients detect that a server lacks a feature.
pub(in crate::wire::resp) fn unknown_subcommand(
    command: &Command,
    arguments: Arguments<'_>,
) -> Refusal {
    let name = command.name.to_ascii_uppercase();
    Refusal::Text(format!(
        "ERR unknown subcommand '{}' of {name}: this version does not have it. Try {name} HELP.",
        arguments.shown(1, NAME_BYTES_MAX)
    ))
}

/// COMMAND and its subcommands.
pub(in crate::wire::resp) fn command(
    command: &'static Command,
    arguments: Arguments<'_>,
) -> Result<Body, Refusal> {
    let named = |arguments: Arguments<'_>| -> Vec<Option<Entry>> {
        if arguments.len() < 3 {
            return served().map(|it| Some((it, None))).collect();
        }
        arguments.bytes_from(2).map(|name| entry(&name)).collect()
    };
    if arguments.len() == 1 {
        return Ok(Body::Commands(named(arguments)));
    }
    let body = match subcommand(command, arguments)? {
        "info" => Body::Commands(named(arguments)),
        "docs" => Body::Manual(named(arguments).into_iter().flatten().collect()),
        "count" => Body::Number(count(served().count())),
        "list" => Body::Bulks(list(arguments)?),
        "getkeys" => return keys_of(arguments),
        _ => Body::Help(command),
    };
    Ok(body)
}

/// Finds `name` or `name|subcommand`.
fn entry(name: &[u8]) -> Option<Entry> {
    let mut words = name.splitn(2, |&byte| byte == b'|');
    let command = commands::find(words.next()?).filter(|it| it.is_served())?;
    let Some(word) = words.next() else { return Some((command, None)) };
    Some((command, Some(command.subcommand(word)?)))
}

/// COMMAND LIST, which includes subcommands.
fn list(arguments: Arguments<'_>) -> Result<Vec<Bytes>, Refusal> {
    let has_filter = arguments.len() == 5 && arguments.is(2, "filterby");
    let (pattern, category) = match &arguments.at(3).to_ascii_lowercase()[..] {
        _ if arguments.len() == 2 => (None, None),
        b"pattern" if has_filter => {
            (Some(Glob::new(&arguments.key(4)?.bytes.to_ascii_lowercase())), None)
        }
        b"aclcat" if has_filter => {
            (None, Some(format!("@{}", arguments.shown(4, NAME_BYTES_MAX).to_lowercase())))
        }
        b"module" if has_filter => return Ok(Vec::new()),
        _ => return Err(syntax_error()),
    };
    let mut names = Vec::new();
    for command in served() {
        if category.as_ref().is_none_or(|it| categories(command).contains(&it.as_str())) {
            names.push(Bytes::from(command.name));
            names.extend(command.subcommands.iter().map(|sub| full_name(command, sub).into()));
        }
    }
    names.retain(|name| pattern.as_ref().is_none_or(|it| it.matches(name)));
    Ok(names)
}

/// The ACL categories of a command: that of its group, and that of its type.
fn categories(command: &Command) -> Vec<&'static str> {
    let named = "@string @bitmap @hyperloglog @hash @list @set @stream @geo @json @search \
         @scripting @pubsub";
    let of_type = match command.topic {
        "generic" => Some("@keyspace"),
        "sorted-set" => Some("@sortedset"),
        "transactions" => Some("@transaction"),
        topic => named.split(' ').find(|it| it.strip_prefix('@') == Some(topic)),
    };
    let blocking = command.blocks.map(|_| "@blocking");
    [command.group.categories(), of_type.as_slice(), blocking.as_slice()].concat()
}

fn served() -> impl Iterator<Item = &'static Command> {
    TABLE.iter().filter(|command| command.is_served())
}

fn count(served: usize) -> i64 {
    i64::try_from(served).expect("there are a few hundred commands")
}

/// COMMAND GETKEYS: the keys of the command that follows.
fn keys_of(arguments: Arguments<'_>) -> Result<Body, Refusal> {
    let refuse = |text: &str| Err(Refusal::Text(format!("ERR {text}")));
    let words = arguments.len() - 2;
    let command = commands::find(arguments.at(2)).filter(|command| command.is_served());
    let Some(command) = command else { return refuse("Invalid command specified") };
    if !command.takes(words) {
        return refuse("Invalid number of arguments specified for command");
    }
    let inner = Arguments { marks: arguments.marks.get(2..).unwrap_or_default(), ..arguments };
    let keys: Vec<Bytes> = command.key_indexes(inner).map(|index| inner.bytes(index)).collect();
    if keys.is_empty() && !command.is_script {
        return refuse("The command has no key arguments");
    }
    Ok(Body::Bulks(keys))
}

/// The reply to COMMAND and COMMAND INFO.
pub(in crate::wire::resp) fn put_commands(writer: &mut Writer<'_>, commands: &[Option<Entry>]) {
    writer.array(commands.len());
    for command in commands {
        let Some((command, sub)) = command else {
            writer.null();
            continue;
        };
        if let Some(sub) = sub {
            put_entry(writer, command, &full_name(command, sub), sub.arity);
            writer.array(0);
            continue;
        }
        put_entry(writer, command, command.name, command.arity);
        writer.array(command.subcommands.len());
        for sub in command.subcommands {
            put_entry(writer, command, &full_name(command, sub), sub.arity);
            writer.array(0);
        }
    }
}

/// Writes a COMMAND entry, except for its subcommands.
fn put_entry(writer: &mut Writer<'_>, command: &Command, name: &str, arity: i8) {
    // Cluster-aware clients route a shard channel as they route a key.
    let (first, last, step) = match name {
        "spublish" => (1, 1, 1),
        "ssubscribe" | "sunsubscribe" => (1, -1, 1),
        _ => command.keys,
    };
    writer.array(10);
    writer.bulk(name.as_bytes());
    writer.signed(i64::from(arity));
    let movable = command.has_movable_keys().then_some("movablekeys");
    let blocking = command.blocks.map(|_| "blocking");
    put_words(writer, &[command.group.flags(), blocking.as_slice(), movable.as_slice()].concat());
    writer.signed(i64::from(first));
    writer.signed(i64::from(last));
    writer.signed(i64::from(step));
    put_words(writer, &categories(command));
    // No tips or key specifications: the key positions above are sufficient.
    writer.set(0);
    writer.set(0);
}

fn put_words(writer: &mut Writer<'_>, words: &[&str]) {
    writer.set(words.len());
    for word in words {
        writer.simple(word);
    }
}

/// The reply to COMMAND DOCS, from which redis-cli makes its hints.
pub(in crate::wire::resp) fn put_manual(writer: &mut Writer<'_>, commands: &[Entry]) {
    writer.map(commands.len());
    for (command, sub) in commands {
        if let Some(sub) = sub {
            writer.bulk(full_name(command, sub).as_bytes());
            put_page(writer, command, sub.summary, sub.usage, 0);
            continue;
        }
        let has_more = !command.subcommands.is_empty();
        writer.bulk(command.name.as_bytes());
        put_page(writer, command, command.summary, command.usage, usize::from(has_more));
        if has_more {
            writer.bulk(b"subcommands");
            writer.map(command.subcommands.len());
            for sub in command.subcommands {
                writer.bulk(full_name(command, sub).as_bytes());
                put_page(writer, command, sub.summary, sub.usage, 0);
            }
        }
    }
}

/// Writes the documentation of a command or subcommand, as a map with room for `more` further
/// pairs.
fn put_page(writer: &mut Writer<'_>, command: &Command, summary: &str, usage: &str, more: usize) {
    let arguments = top_level(usage);
    writer.map(3 + usize::from(!arguments.is_empty()) + more);
    put_pair(writer, "summary", summary);
    put_pair(writer, "since", env!("CARGO_PKG_VERSION"));
    put_pair(writer, "group", command.topic);
    if arguments.is_empty() {
        return;
    }
    writer.bulk(b"arguments");
    writer.array(arguments.len());
    for argument in arguments {
        let inner = argument.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        writer.map(3 + usize::from(inner.is_some()));
        let name = inner.unwrap_or(argument);
        put_pair(writer, "name", name);
        put_pair(writer, "type", "string");
        put_pair(writer, "display_text", name);
        if inner.is_some() {
            writer.bulk(b"flags");
            put_words(writer, &["optional"]);
        }
    }
}

/// Splits a usage string into its top-level words and bracketed groups.
fn top_level(usage: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    let (mut start, mut depth) = (0, 0_usize);
    for (index, letter) in usage.char_indices() {
        match letter {
            '[' => depth += 1,
            ']' => depth = depth.saturating_sub(1),
            ' ' if depth == 0 => {
                parts.push(usage.get(start..index).unwrap_or_default());
                start = index + 1;
            }
            _ => {}
        }
    }
    parts.push(usage.get(start..).unwrap_or_default());
    parts.retain(|part| !part.is_empty());
    parts
}

fn full_name(command: &Command, sub: &Subcommand) -> String {
    format!("{}|{}", command.name, sub.name)
}

#[cfg(test)]
mod tests {
    use super::top_level;

    #[test]
    fn a_usage_falls_into_words_and_whole_brackets() {
        assert_eq!(top_level("key [key ...] [A b [c]]"), ["key", "[key ...]", "[A b [c]]"]);
        assert!(top_level("").is_empty());
    }
}
