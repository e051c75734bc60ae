//! The arguments that only a handler parses, such as JSON documents, their paths and field TTLs.
//!
//! Each line of an input is a command, whose words are separated by tabs. The commands run in turn
//! on an empty database.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use peerage_core::redis::serial::{Grammar, SerialStore, rows};
use rand::SeedableRng as _;
use rand::rngs::Xoshiro256PlusPlus;

use crate::Target;

pub(crate) const TARGET: Target = Target { seeds, run };

const UNIX_MS: u64 = 1_000_000;
/// A command can take a whole budget of steps, so a longer input would look like a hang.
const COMMANDS_MAX: usize = 8;

/// The commands that have a handler. The codec runs the others, and the target `resp` fuzzes that.
static NAMES: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
    let mut grammar = grammar();
    rows().map(|row| grammar.command(&row).swap_remove(0)).collect()
});

fn grammar() -> Grammar {
    Grammar::new(Xoshiro256PlusPlus::seed_from_u64(1), UNIX_MS)
}

/// Every command that simulations draw, after those that fill its keys.
fn seeds() -> Vec<Vec<u8>> {
    let (mut grammar, mut seeds) = (grammar(), Vec::new());
    for row in rows().chain(rows()) {
        let mut lines = grammar.fill(row.topic, 1);
        lines.truncate(COMMANDS_MAX - 2);
        lines.extend([grammar.command(&row), grammar.command(&row)]);
        let lines: Vec<String> = lines.iter().map(|words| words.join("\t")).collect();
        seeds.push(lines.join("\n").into_bytes());
    }
    seeds
}

fn run(input: &[u8]) {
    let (text, mut store) = (String::from_utf8_lossy(input), SerialStore::default());
    for (line, unix_ms) in text.lines().take(COMMANDS_MAX).zip(UNIX_MS..) {
        let words: Vec<String> = line.split('\t').map(String::from).collect();
        if NAMES.contains(&words[0]) {
            store.run(0, &words, unix_ms);
        }
    }
}
