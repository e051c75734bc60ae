//! A user's Redis commands as input: their words, their expected replies, recorded traffic, and
//! the keys that exist at the start.

pub mod keys;
pub(crate) mod reply;
pub(crate) mod traffic;
pub(crate) mod words;
pub(crate) mod workload;
