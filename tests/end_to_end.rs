//! Tests of the real binary, with one module for each subject. They are one program, so that the
//! harness is compiled and linked once. `cargo test --test end_to_end backup::` runs one subject.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking, in its helpers too")]

#[path = "harness/rust/mod.rs"]
mod harness;

mod backup;
mod change_feed;
mod command_line;
mod compatibility;
mod consensus;
mod deployment;
mod membership;
mod migration;
mod protocols;
mod redis;
mod search;
mod simulator;
mod storage;
