//! Opens stored backups, which may be encrypted or remote, and encrypts new ones.
//!
//! An encrypted backup is the whole of an ordinary one in the age format, so `age --decrypt` also
//! opens it. The same holds for each restore point of a directory.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Seek, Write};
use std::path::{Path, PathBuf};

use super::file::{AGE_SIGNATURE, Damage};
use crate::tools::failure::Failure;
use crate::tools::host::{Access, Cipher, File, Host, Input};
use crate::tools::parts::cannot_keep;

/// The frames of a stored backup.
pub(crate) struct Plain {
    pub(crate) bytes: Input,
    pub(crate) was_encrypted: bool,
}

impl Plain {
    /// Warns if the user has given a key, and so takes the backup for an encrypted one.
    pub(super) fn warn_if_unencrypted(&self, host: &Host, path: &Path) {
        if host.cipher.is_some() && !self.was_encrypted {
            host.note(&format!("warning: {} is not encrypted", path.display()));
        }
    }
}

/// Opens a backup as it is stored.
pub(crate) fn open(host: &Host, path: &Path) -> Result<File, Failure> {
    host.files.open(path, Access::Read).map_err(|error| {
        let text = format!("cannot open {}: {error}", path.display());
        if error.kind() == ErrorKind::Other { Failure::Failed(text) } else { Failure::Usage(text) }
    })
}

/// Decrypts a backup if it is encrypted.
pub(crate) fn plain(host: &Host, mut stored: Input) -> Result<Plain, Damage> {
    let mut start = Vec::new();
    stored.by_ref().take(AGE_SIGNATURE.len() as u64).read_to_end(&mut start)?;
    let was_encrypted = start == AGE_SIGNATURE;
    let whole = Box::new(io::Cursor::new(start).chain(stored));
    if !was_encrypted {
        return Ok(Plain { bytes: whole, was_encrypted });
    }
    let cipher = host.cipher.as_ref().ok_or(Damage::Encrypted)?;
    let mut bytes = BufReader::new(cipher.decrypt(whole)?);
    match bytes.fill_buf() {
        Err(error) if error.kind() == ErrorKind::InvalidInput => Err(Damage::WrongKey),
        Err(error) => Err(error.into()),
        Ok(_) => Ok(Plain { bytes: Box::new(bytes), was_encrypted }),
    }
}

/// Opens the frames of a backup for several passes. An encrypted or a remote one is copied into a
/// temporary file.
pub(crate) fn open_seekable(host: &Host, path: &Path) -> Result<File, Failure> {
    let damaged = |why: Damage| Failure::Failed(format!("{}: {why}", path.display()));
    let mut found = plain(host, Box::new(open(host, path)?)).map_err(damaged)?;
    found.warn_if_unencrypted(host, path);
    if !found.was_encrypted && !host.files.is_remote(path) {
        return open(host, path);
    }
    let folder = host.files.temporary_folder();
    let no_room = |error| cannot_keep(host, &folder, &error);
    let (mut copy, mut buffer) =
        (host.files.temporary(&folder).map_err(no_room)?, vec![0; 1 << 16]);
    while let count @ 1.. = found.bytes.read(&mut buffer).map_err(|error| damaged(error.into()))? {
        copy.write_all(&buffer[..count]).map_err(no_room)?;
    }
    copy.rewind().map_err(no_room)?;
    Ok(copy)
}

/// Writes all of a file to `out`, encrypted.
pub(super) fn encrypt(cipher: &dyn Cipher, mut plain: File, mut out: impl Write) -> io::Result<()> {
    plain.rewind()?;
    io::copy(&mut cipher.encrypt(Box::new(plain))?, &mut out)?;
    out.flush()
}

/// Where the temporary files of a backup in `folder` go. They are never encrypted.
pub(super) fn scratch_folder(host: &Host, folder: &Path) -> PathBuf {
    let is_unfit = host.cipher.is_some() || host.files.is_remote(folder);
    if is_unfit { host.files.temporary_folder() } else { folder.into() }
}
