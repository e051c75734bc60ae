//! Warns of an output file whose name promises another format.

use std::path::Path;

/// What a command writes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Content {
    JsonLines,
    Csv,
    Rdb,
    Backup,
}

pub(super) fn warn_if_misleading(command: &str, path: &Path, content: Content) {
    let extension = path.extension().unwrap_or_default().to_string_lossy().to_ascii_lowercase();
    let (promised, advice) = match extension.as_str() {
        "json" | "jsonl" | "ndjson" => {
            (Some(Content::JsonLines), "for JSON Lines, use `peerage export FILE`")
        }
        "csv" | "tsv" | "xls" | "xlsx" => {
            (Some(Content::Csv), "for a table, use `peerage export FILE.csv -o csv`")
        }
        "rdb" => (Some(Content::Rdb), "for a file that Redis loads, use `peerage export --rdb`"),
        "aof" => (None, "for a file that Redis loads, use `peerage export dump.rdb --rdb`"),
        "backup" => (Some(Content::Backup), "for a backup, use `peerage backup create`"),
        "gz" | "tgz" | "zst" | "xz" | "bz2" | "zip" => {
            (None, "to compress it, write to - and pipe that into a compressor")
        }
        _ => return,
    };
    let held = match content {
        Content::JsonLines => "JSON Lines",
        Content::Csv => "CSV",
        Content::Rdb => "the RDB format of Redis",
        Content::Backup => "a Peerage backup",
    };
    if promised != Some(content) {
        eprintln!("{command}: warning: despite its name, the file holds {held}; {advice}");
    }
}
