//! The access tokens that a node has ever accepted, so that it can tell a revoked one from a guess.
//!
//! The file holds their SHA-256 digests, 32 bytes each, the most recently valid first. It grants
//! nothing, and has no checksum and no fsync: a token whose digest is lost counts as one guess.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use peerage_core::api::Tokens;

use super::Directory;

/// The most digests that are kept: twice as many as fit into a tokens file.
const DIGESTS_MAX: usize = 32_768;

#[derive(Debug, Default)]
pub(crate) struct TokenHistory {
    path: PathBuf,
    digests: Mutex<Vec<[u8; 32]>>,
}

impl TokenHistory {
    /// Reads the history and adds the current tokens. A node without tokens has none.
    pub(crate) fn open(directory: &Directory, tokens: Option<&Tokens>) -> Self {
        let Some(tokens) = tokens else { return Self::default() };
        let (path, mut bytes) = (directory.wal.with_file_name("token-history"), Vec::new());
        let read = |file: File| file.take(32 * DIGESTS_MAX as u64).read_to_end(&mut bytes);
        if let Err(error) = File::open(&path).and_then(read)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(
                "cannot read {}, so old tokens count as guesses: {error}",
                path.display()
            );
        }
        let history = Self { path, digests: Mutex::new(bytes.as_chunks::<32>().0.to_vec()) };
        history.add(tokens);
        history
    }

    pub(crate) fn contains(&self, digest: &[u8; 32]) -> bool {
        self.digests.lock().unwrap_or_else(PoisonError::into_inner).contains(digest)
    }

    /// Adds the tokens that are valid from now on.
    pub(crate) fn add(&self, tokens: &Tokens) {
        let valid: BTreeSet<[u8; 32]> = tokens.grants().map(|grant| grant.digest).collect();
        let mut digests = self.digests.lock().unwrap_or_else(PoisonError::into_inner);
        let revoked = digests.iter().filter(|it| !valid.contains(*it));
        let all: Vec<[u8; 32]> = valid.iter().chain(revoked).take(DIGESTS_MAX).copied().collect();
        if all == *digests {
            return;
        }
        digests.clone_from(&all);
        // Shards take this lock, and must not wait for the disk.
        drop(digests);
        if let Err(error) = replace(&self.path, all.as_flattened()) {
            let path = self.path.display();
            tracing::warn!("cannot write {path}, so old tokens may count as guesses: {error}");
        }
    }
}

fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let next = path.with_extension("next");
    let mut file =
        OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&next)?;
    file.write_all(bytes)?;
    fs::rename(&next, path)
}
