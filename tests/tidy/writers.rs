//! The rule that commands write files only through `src/tools/output_file.rs`.
//!
//! A node's data directory has its own rules of durability, so the node is exempt.

use crate::scan::{has_word, paths_after};
use crate::source::File;

/// The items of `std::fs` that create or change something.
const FS_ITEMS: &str = "write copy rename hard_link create_dir create_dir_all set_permissions \
    remove_file OpenOptions DirBuilder";
/// The other ways to do so, with the standard library, another library or the host of the tools.
const WORDS: &str = "File::create File::create_new File::options generate_to save_history \
    Access::Overwrite Access::Private Access::Stream Access::Draft files.rename files.remove";
const WRITERS: [&str; 5] = [
    "src/tools/output_file.rs",
    // The file systems below it.
    "src/cli/host/files.rs",
    "src/cli/host/s3/mod.rs",
    // A restore point and its state are committed together.
    "src/tools/backup/follow/keeper.rs",
    // New directories for short-lived nodes, and their logs.
    "src/cli/scratch.rs",
];

pub(crate) fn one_writer(file: &File) -> Vec<String> {
    let is_node = file.is_pure() || file.module() == "server";
    if !file.path.starts_with("src/") || is_node || WRITERS.contains(&file.path.as_str()) {
        return vec![];
    }
    let imported = paths_after(&file.shipped, "std");
    let is_used = |path: &String| has_word(&file.shipped, path) || imported.contains(path);
    let items = FS_ITEMS.split(' ').map(|item| format!("fs::{item}")).filter(is_used);
    let words = WORDS.split(' ').map(String::from).filter(is_used);
    items.chain(words).map(|name| format!("names {name}")).collect()
}

#[test]
fn each_way_to_write_a_file_is_found() {
    for text in [
        "use std::fs::{self, OpenOptions};",
        "use std::{fs::write, io};",
        "fn f() { fs::rename(from, to); }",
        "fn f() { File::create(path); }",
        "fn f() { host.files.open(path, Access::Private); }",
    ] {
        assert_eq!(one_writer(&File::new("src/cli/a.rs", text)).len(), 1, "{text}");
    }
    assert_eq!(one_writer(&File::new("src/cli/a.rs", "fn f() { fs::read(path); }")), [""; 0]);
}
