//! Code asks for a named capability, and never for the number of a feature level.

use crate::scan::is_ident;
use crate::source::File;

/// The files whose subject is the levels themselves.
const ABOUT_LEVELS: &[&str] = &[
    // These define and export the constants.
    "src/core/cluster/layout/extension.rs",
    "src/core/cluster/mod.rs",
    "src/released/cluster.rs",
    // These map levels to the versions of records and of the peer protocol.
    "src/core/cluster/journal.rs",
    "src/core/cluster/membership/versions.rs",
];

pub(crate) fn no_level_numbers(file: &File) -> Vec<String> {
    if !file.path.starts_with("src/") || ABOUT_LEVELS.contains(&file.path.as_str()) {
        return Vec::new();
    }
    // A coverage point only observes a level.
    let lines = file.shipped.lines().filter(|line| !line.contains("sometimes!"));
    lines
        .filter(|line| names_a_level(line) || compares_a_level(line))
        .map(|line| format!("has `{}`; ask for a Capability", line.trim()))
        .collect()
}

/// Finds names such as `has_level_5`. Level 1 is allowed, because it has no capabilities.
fn names_a_level(line: &str) -> bool {
    let mut suffixes = line.split("level_").skip(1).chain(line.split("LEVEL_").skip(1));
    suffixes.any(|suffix| suffix.starts_with(|c| matches!(c, '2'..='9')))
}

/// Finds a comparison of `feature_level` with a number, or with a constant other than `LEVEL_MAX`.
fn compares_a_level(line: &str) -> bool {
    line.split("feature_level").skip(1).any(|rest| {
        let mut words = rest.trim_start_matches("()").split_whitespace();
        let is_comparison = matches!(words.next(), Some("<" | "<=" | "==" | "!=" | ">=" | ">"));
        let operand = words.next().unwrap_or_default().trim_start_matches("Some(");
        let name = operand.split(|c| !is_ident(c)).next().unwrap_or_default();
        is_comparison && name != "LEVEL_MAX" && !name.contains(char::is_lowercase)
    })
}

#[test]
fn a_level_may_be_compared_only_with_another_level() {
    let passes = |code| no_level_numbers(&File::new("src/core/shard/a.rs", code)).is_empty();
    assert!(!passes("layout.feature_level >= 5"));
    assert!(!passes("keyspace.feature_level() < TYPES_LEVEL"));
    assert!(!passes("ring.feature_level == Some(1)"));
    assert!(passes("before.feature_level < now.feature_level"));
    assert!(passes("next.feature_level == LEVEL_MAX"));
}
