//! The rules for the command line and for the library of tools below it.

use crate::cycles::{cycles, imports};
use crate::scan::{has_word, paths_after};
use crate::source::{File, tree};

/// What reaches a terminal, a clock, a file or a node without the library's interfaces. The table
/// of crates in `rules.rs` also keeps out clap, indicatif, tokio, rand and tracing.
const FORBIDDEN_WORDS: &str = "print! println! eprint! eprintln! stdin stdout stderr IsTerminal \
    Instant SystemTime Timestamp::now TimeZone::get try_system park_timeout wait_timeout \
    wait_timeout_while recv_timeout exists() try_exists() is_file() is_dir() metadata() \
    canonicalize() read_dir()";
const FORBIDDEN_PATHS: [(&str, &[&str]); 2] = [
    ("std", &["env", "fs", "net", "os", "process"]),
    ("peerage_client", &["Client", "new_request_id"]),
];

fn impurities(file: &File) -> Vec<String> {
    let words = FORBIDDEN_WORDS.split(' ').filter(|word| has_word(&file.shipped, word));
    let mut found: Vec<String> = words.map(String::from).collect();
    for (root, names) in FORBIDDEN_PATHS {
        let paths = paths_after(&file.shipped, root).into_iter();
        found.extend(
            paths.filter(|path| names.contains(&path.split("::").next().unwrap_or_default())),
        );
    }
    found.iter().map(|name| format!("{} names {name}", file.path)).collect()
}

#[test]
fn the_tools_reach_the_outside_only_through_their_interfaces() {
    let mut files = tree();
    files.retain(|file| file.module() == "tools");
    assert!(files.len() > 50, "the walk found {} files", files.len());
    let complaints: Vec<_> = files.iter().flat_map(impurities).collect();
    assert!(complaints.is_empty(), "\n{}", complaints.join("\n"));
}

#[test]
fn each_way_around_the_interfaces_is_found() {
    for text in [
        "fn f() { eprintln!(); }",
        "use std::{io, fs::File};",
        "fn f() { std::process::exit(1) }",
        "fn f(path: &Path) -> bool { path.exists() }",
        "fn f() { Instant::now(); }",
        "use peerage_client::{Call, Client};",
    ] {
        assert_eq!(impurities(&File::new("src/tools/a.rs", text)).len(), 1, "{text}");
    }
}

#[test]
fn no_cycle_joins_the_modules_of_the_command_line_or_of_the_tools() {
    let files = tree();
    let complaints = [cycles(&files, "src/cli"), cycles(&files, "src/tools")].concat();
    assert!(complaints.is_empty(), "\n{}", complaints.join("\n"));
    assert!(imports(&files, "src/tools")["restore"].contains_key("backup"));
}
