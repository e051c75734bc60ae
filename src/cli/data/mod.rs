//! Commands that read and write keys.

pub(super) mod argument;
pub(super) mod bulk;
pub(super) mod conditional;
pub(super) mod filter;
pub(super) mod keys;
pub(super) mod outcome;
pub(super) mod request_id;
mod rows;
pub(super) mod salvage;
pub(super) mod scan;
pub(super) mod watch;
