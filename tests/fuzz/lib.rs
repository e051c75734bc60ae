//! Targets for fuzzing with coverage guidance; `run.sh` runs them. A panic, a hang or a huge
//! allocation is a finding. Each target repairs checksums, so that mutations reach the parser.
//!
//! The tools and the helpers of the unit tests are private, so this crate compiles their files
//! again. The product thus needs no code for fuzzing, and the server need not be built.

#![allow(dead_code, unused_imports, reason = "the targets use only a part of the shared files")]
#![allow(clippy::unwrap_used, reason = "this is test code")]

mod clients;
mod commands;
mod inputs;
mod peer;
mod queries;
mod wal;

#[path = "../../src/tools"]
mod tools {
    mod client;
    #[path = "tests/disk.rs"]
    mod disk;
    mod failure;
    mod host;
    mod json_lines;
    #[path = "tests/machine.rs"]
    mod machine;
    mod output_file;
    mod pages;
    mod parts;
    mod redaction;
    mod spreadsheet;
    mod text;

    pub(crate) mod backup {
        mod bucket;
        mod directory;
        mod file;
        mod keys;
        mod omission;
        mod output;
        mod storage;
        mod verify;

        #[path = "../../../tests/fuzz/backup.rs"]
        pub(crate) mod target;
    }

    pub(crate) mod import {
        mod databases;
        mod file;
        mod input;
        mod rdb;
        mod record;
        mod samples;
        mod shape;
        mod source;
        mod spool;
        mod table;

        #[path = "../../../tests/fuzz/files.rs"]
        pub(crate) mod files;
        #[path = "../../../tests/fuzz/rdb.rs"]
        pub(crate) mod target;
    }
}

// The helpers of the core's tests import these from `crate`.
use peerage_core::{api, causality, cluster, config, hash, shard, store, time};

/// A parser to fuzz.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// Makes the first inputs, from the fixtures and helpers of the other tests.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Parses one input.
    pub run: fn(&[u8]),
}

impl Target {
    /// The target of this name in `run.sh`.
    pub fn named(name: &str) -> Option<Self> {
        Some(match name {
            "resp" => clients::RESP,
            "json" => clients::JSON,
            "commands" => commands::TARGET,
            "queries" => queries::TARGET,
            "peer" => peer::TARGET,
            "wal" => wal::TARGET,
            "rdb" => tools::import::target::TARGET,
            "files" => tools::import::files::TARGET,
            "backup" => tools::backup::target::TARGET,
            _ => return None,
        })
    }
}
