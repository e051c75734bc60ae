//! Generates the reference pages under docs/, and fails if one is stale. This rewrites them:
//!
//! ```sh
//! UPDATE_DOCS=1 cargo test --test reference
//! ```
//!
//! A page consists of what the binary says about itself and of comments in the source, including
//! whole sections of module headers. To change a sentence, change it there. The generator adds only
//! titles and the names of columns, and nothing that depends on the machine.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking, in its helpers too")]

mod command_line;
mod commands;
mod errors;
#[path = "../harness/rust/mod.rs"]
mod harness;
mod help;
mod limits;
mod metrics;
mod page;
mod protocol_examples;
mod scenario_fields;
mod settings;
mod source;
