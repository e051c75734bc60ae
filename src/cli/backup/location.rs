//! Where a backup is stored, and the key with which it is encrypted.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;

use crate::cli::failure::Failure;
use crate::cli::host::age::Age;
use crate::cli::host::{self, s3};
use crate::cli::settings::home;
use crate::tools::host::Host;

/// The flag of the commands that write or read the contents of a backup.
#[derive(Args, Debug)]
pub(super) struct KeyFlag {
    /// Secret key from `age-keygen`, with which the backup is encrypted; needs the program `age`
    #[arg(long, value_name = "FILE", value_parser = home::parser())]
    age_key_file: Option<PathBuf>,
}

impl KeyFlag {
    /// A host that reaches the backup at `path`, and has its key.
    pub(super) fn host_for(&self, path: &Path) -> Result<Host, Failure> {
        let mut host = host_for(path)?;
        if let Some(file) = &self.age_key_file {
            host.cipher = Some(Arc::new(Age::new(file)?));
        }
        Ok(host)
    }
}

/// A host that reaches the backup at `path`, which may be in object storage.
pub(super) fn host_for(path: &Path) -> Result<Host, Failure> {
    let mut host = host::system();
    if s3::is_url(path) {
        host.files = s3::files(host.clone(), path)?;
    }
    Ok(host)
}
