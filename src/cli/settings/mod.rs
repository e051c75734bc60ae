//! Settings as people write them: units, `~`, small text files, and the `config` command.

pub(super) mod choices;
pub(super) mod command;
pub(super) mod home;
pub(super) mod text_file;
pub(super) mod units;
