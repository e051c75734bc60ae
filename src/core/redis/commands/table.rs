//! Joins the rows of all families into one sorted table, at compile time.

use super::refused::REFUSED;
use super::{Command, Group, Route, control};
use crate::redis::eval::keys::{self, inspection};
use crate::redis::eval::{
    bits, hashes, hyperloglog, increx, json, lcs, lists, sets, sorted_sets, streams, strings,
};
use crate::redis::script;

/// The served commands, by the documentation groups of Redis.
const FAMILIES: &[(&str, &[Command])] = &[
    ("string", strings::COMMANDS),
    ("string", lcs::COMMANDS),
    ("string", increx::COMMANDS),
    ("bitmap", bits::COMMANDS),
    ("hyperloglog", hyperloglog::COMMANDS),
    ("hash", hashes::COMMANDS),
    ("hash", hashes::ttls::COMMANDS),
    ("list", lists::COMMANDS),
    ("list", lists::BLOCKING),
    ("set", sets::COMMANDS),
    ("sorted-set", sorted_sets::COMMANDS),
    ("sorted-set", sorted_sets::BLOCKING),
    ("stream", streams::COMMANDS),
    ("geo", sorted_sets::geo::COMMANDS),
    ("json", json::COMMANDS),
    ("generic", keys::sort::COMMANDS),
    ("generic", keys::COMMANDS),
    ("generic", keys::dumps::COMMANDS),
    ("generic", inspection::COMMANDS),
    ("generic", control::KEYSPACE),
    ("search", control::SEARCH),
    ("scripting", script::COMMANDS),
    ("transactions", control::TRANSACTIONS),
    ("pubsub", control::PUBSUB),
    ("connection", control::CONNECTION),
    ("server", control::SERVER),
];

const COUNT: usize = count(FAMILIES) + count(REFUSED);

/// Length of the longest name.
const NAME_BYTES_MAX: usize = 20;

/// Every command, sorted by name.
pub static TABLE: [Command; COUNT] = {
    let mut table = [FAMILIES[0].1[0]; COUNT];
    let mut length = 0;
    while length < COUNT {
        let (command, mut index) = (unsorted(length), length);
        while index > 0 && precedes(command.name.as_bytes(), table[index - 1].name.as_bytes()) {
            table[index] = table[index - 1];
            index -= 1;
        }
        table[index] = command;
        length += 1;
    }
    table
};

/// The command of this name, in any case.
pub fn find(name: &[u8]) -> Option<&'static Command> {
    let mut lower = [0; NAME_BYTES_MAX];
    let lower = lower.get_mut(..name.len())?;
    lower.copy_from_slice(name);
    lower.make_ascii_lowercase();
    let wanted = prefix(lower);
    let first = PREFIXES.partition_point(|&it| it < wanted);
    let candidates =
        TABLE[first..].iter().zip(&PREFIXES[first..]).take_while(|(_, it)| **it == wanted);
    candidates.map(|(command, _)| command).find(|command| command.name.as_bytes() == lower)
}

/// The [`prefix`] of each command's name. Numbers are quicker to compare than names.
static PREFIXES: [u64; TABLE.len()] = {
    let (mut prefixes, mut index) = ([0; TABLE.len()], 0);
    while index < TABLE.len() {
        prefixes[index] = prefix(TABLE[index].name.as_bytes());
        index += 1;
    }
    prefixes
};

/// The first eight bytes of a name, as a number that sorts like them.
const fn prefix(name: &[u8]) -> u64 {
    let (mut bytes, mut index) = ([0; 8], 0);
    while index < bytes.len() && index < name.len() {
        bytes[index] = name[index];
        index += 1;
    }
    u64::from_be_bytes(bytes)
}

const fn count<A, B>(lists: &[(A, &[B])]) -> usize {
    if let [(_, first), rest @ ..] = lists { first.len() + count(rest) } else { 0 }
}

/// The row at `index`, counting the served commands first.
const fn unsorted(index: usize) -> Command {
    if let Some(index) = index.checked_sub(count(FAMILIES)) {
        let (why, name) = nth(REFUSED, index);
        return Command::new(name, 0, Route::Refused(why)).group(Group::Refused);
    }
    let (topic, command) = nth(FAMILIES, index);
    Command { topic, ..command }
}

/// The item at `index` of all lists, with the label of its list.
const fn nth<A: Copy, B: Copy>(lists: &[(A, &[B])], index: usize) -> (A, B) {
    let [(label, first), rest @ ..] = lists else { panic!("the index is below the count") };
    if index < first.len() { (*label, first[index]) } else { nth(rest, index - first.len()) }
}

const fn precedes(left: &[u8], right: &[u8]) -> bool {
    match (left, right) {
        ([a, left @ ..], [b, right @ ..]) if *a == *b => precedes(left, right),
        ([a, ..], [b, ..]) => *a < *b,
        (_, right) => !right.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::transaction::Statement;
    use crate::hash::BucketId;
    use crate::redis::Arguments;
    use crate::redis::commands::Control;

    #[test]
    fn the_table_is_sorted_and_every_name_is_found_in_any_case() {
        assert!(TABLE.is_sorted_by(|left, right| left.name < right.name));
        let longest = TABLE.iter().map(|command| command.name.len()).max();
        assert_eq!(longest, Some(NAME_BYTES_MAX));
        for command in &TABLE {
            let found = find(command.name.to_ascii_uppercase().as_bytes()).unwrap();
            assert_eq!(found.name, command.name);
        }
        assert!(find(b"nonsense").is_none());
        assert!(find(b"").is_none());
        assert!(find(&[b'a'; 1_000]).is_none());
    }

    #[test]
    fn every_refusal_says_why_and_every_served_command_what_it_does() {
        for command in &TABLE {
            if let Route::Refused(why) = command.route {
                assert!(why.len() > 15, "{}", command.name);
                continue;
            }
            assert_ne!(command.arity, 0, "{}", command.name);
            assert!(!command.summary.is_empty(), "{}", command.name);
            let keyless = [Control::Flushall, Control::Flushdb, Control::Ft, Control::Publish];
            let is_keyless = keyless.into_iter().any(|control| command.is(control));
            let has_keys = command.keys.2 > 0
                || command.key_count_at.is_some()
                || command.key_finder.is_some();
            assert!(has_keys || is_keyless || !command.group.is_write(), "{}", command.name);
        }
    }

    #[test]
    fn keys_are_found_before_a_timeout_and_on_both_sides_of_their_count() {
        for (line, keys, is_movable) in [
            ("BLPOP a b 0", &[1, 2][..], false),
            ("BLMPOP 0 2 a b LEFT", &[3, 4], true),
            ("ZUNIONSTORE d 2 a b WEIGHTS 1 2", &[1, 3, 4], true),
            ("ZUNIONSTORE d 3 a b", &[1], true),
            ("MSETEX 2 a 1 b 2 EX 9", &[2, 4], true),
            ("MSETEX 2 a 1 b", &[], true),
        ] {
            let statement = Statement::new(line.split(' '));
            let arguments = Arguments::of(&statement, BucketId::default());
            let command = find(arguments.at(0)).unwrap();
            assert_eq!(command.key_indexes(arguments).collect::<Vec<_>>(), keys, "{line}");
            assert_eq!(command.has_movable_keys(), is_movable, "{line}");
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
