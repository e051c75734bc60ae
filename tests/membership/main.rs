//! Real processes whose cluster changes: upgrades, seeds and addresses, and ring changes.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking, in its helpers too")]

#[path = "../common/mod.rs"]
mod common;
mod compatibility;
mod load;
mod operator;
mod ring;
mod seeds;
mod sites;
mod strays;
mod tools;
