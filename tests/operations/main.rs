//! Real processes on imperfect hosts, with imperfect files: logs, limits, clocks, settings, imports
//! and backups.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking, in its helpers too")]

mod available;
mod backup;
mod buckets;
mod changes;
mod clocks;
#[path = "../common/mod.rs"]
mod common;
mod dev;
mod eviction;
mod habits;
mod hosts;
mod import;
mod large_collections;
mod memory;
mod migration;
#[path = "../redis/reference.rs"]
mod reference;
mod settings;
mod spanning;

use std::process::{Child, Command, Output};

use common::{Node, cli, printed};

/// A process that a test starts in its own way. It is killed when this is dropped.
struct Process(Child);

impl Process {
    fn start(command: &mut Command) -> Self {
        Self(command.spawn().unwrap())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have exited already; either way it is gone after this.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs a client command against a node.
fn run(node: &Node, args: &[&str]) -> Output {
    cli(&[args, &["--addr", &node.addr()]].concat())
}

/// What a command printed, if it ended with `code`.
#[track_caller]
fn expect_exit(code: i32, output: &Output) -> String {
    assert_eq!(output.status.code(), Some(code), "{}", printed(output));
    printed(output)
}

/// Asserts that `text` contains `part`.
#[track_caller]
fn has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in: {text}");
}
