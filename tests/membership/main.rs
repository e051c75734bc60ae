//! Real processes whose cluster changes: upgrades, seeds and addresses, and ring changes.

#[path = "../common/mod.rs"]
mod common;
mod compatibility;
mod load;
mod operator;
mod ring;
mod seeds;
mod tools;
