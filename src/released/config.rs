//! The node's configuration: each setting with its unit, default and range.

pub use peerage_core::config::{Config, Durability};
