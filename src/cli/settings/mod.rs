//! Settings as people write them: units, `~` and small text files.

pub(super) mod home;
pub(super) mod text_file;
pub(super) mod units;
