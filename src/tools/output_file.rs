//! The one way in which a command writes a file.
//!
//! * **Atomic and durable.** The bytes go to a draft, `FILE.peerage-part`, which is synced and then
//!   renamed. A failure or a crash leaves the former file whole.
//! * **Locked.** The draft is also the lock. The next writer deletes one that a crash has left.
//! * **Private,** unless its [`Kind`] says otherwise.
//! * **Nothing else is lost.** A file of another kind is replaced only if the user asks for that.
//!   A symbolic link stays, and its target is replaced.
//!
//! A pipe, a character device or an open descriptor such as `/dev/stdout` is written directly. A
//! URL is refused, unless the host has made it a part of its files.

use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::failure::Failure;
use super::host::{Access, File, FileKind, Host};

/// The mode of a file that only its owner can read.
pub(crate) const PRIVATE: u32 = 0o600;
/// The mode of a file that holds neither data nor secrets, and that other users need.
pub(crate) const PUBLIC: u32 = 0o644;
/// How much of a file [`Kind::matches`] sees.
pub(crate) const START_BYTES: u64 = 64 * 1024;
/// What is added to the name of a draft. No other program's file has this extension.
const DRAFT_EXTENSION: &str = "peerage-part";

/// How long a writer of a shared file waits for the lock, and how often it tries.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);
const LOCK_INTERVAL: Duration = Duration::from_millis(5);

/// A file that is being written. Dropping it leaves the former file as it was.
pub(crate) struct Draft {
    host: Host,
    /// The name that the user gave.
    path: PathBuf,
    kind: Kind,
    replace: Replace,
    file: File,
    /// `None` for a stream, and after the rename.
    target: Option<PathBuf>,
}

/// A kind of file that a command writes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Kind {
    /// Its name with an article, such as "a backup".
    pub(crate) name: &'static str,
    /// Whether a file that starts with these bytes is of this kind.
    pub(crate) matches: fn(&[u8]) -> bool,
    /// The permissions of a new file.
    pub(crate) mode: u32,
    /// Whether several processes use the file, as they do a certificate or a session. Its writers
    /// then wait for each other, and always keep its owner and its permissions.
    pub(crate) is_shared: bool,
}

/// Which existing file may be replaced. An empty file is of every kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Replace {
    Anything,
    /// The command has the flag `--replace`, which was not given.
    OwnKind,
    /// The command has no such flag.
    OwnKindOnly,
    /// The command has the flag `--replace`, and cannot tell its own files from others.
    EmptyOnly,
    Nothing,
}

impl Replace {
    pub(crate) fn from_flag(is_given: bool) -> Self {
        if is_given { Self::Anything } else { Self::OwnKind }
    }
}

impl Draft {
    /// Fails if the file may not be replaced. No other command changes it while the draft exists.
    pub(crate) fn begin(
        host: &Host,
        path: &Path,
        kind: &Kind,
        replace: Replace,
    ) -> Result<Self, Failure> {
        check(host, path, kind, replace)?;
        let cannot = |error| cannot_create(path, &error);
        let (file, target) = if host.files.is_stream(path) {
            (host.files.open(path, Access::Stream).map_err(cannot)?, None)
        } else {
            let target = host.files.resolve(path).map_err(cannot)?;
            (lock(host, &draft_of(&target), kind).map_err(cannot)?, Some(target))
        };
        Ok(Self { host: host.clone(), path: path.to_owned(), kind: *kind, replace, file, target })
    }

    pub(crate) fn file(&self) -> &File {
        &self.file
    }

    /// The file that it will replace, with links resolved; `None` for a stream.
    pub(crate) fn target(&self) -> Option<&Path> {
        self.target.as_deref()
    }

    /// Whether the bytes go straight to their reader, so that none can be taken back.
    pub(crate) fn is_stream(&self) -> bool {
        self.target.is_none()
    }

    /// Whether a commit would replace a file that is not empty.
    pub(crate) fn replaces_data(&self) -> bool {
        let kind = self.target().and_then(|target| self.host.files.kind(target));
        matches!(kind, Some(FileKind::Regular { bytes: 1.. }))
    }

    /// Also syncs the bytes, so that a full disk shows before any of several drafts is committed.
    pub(crate) fn write_all(&self, bytes: &[u8]) -> Result<(), Failure> {
        self.file().write_all(bytes).map_err(|error| self.cannot_write(&error))?;
        self.target.as_ref().map_or(Ok(()), |target| self.prepare(target))
    }

    /// Gives the file its name, durably.
    pub(crate) fn commit(self) -> Result<(), Failure> {
        let Some(target) = self.target.clone() else { return Ok(()) };
        self.commit_as(&target)
    }

    /// Like [`Self::commit`], but under another name in the same folder. The former file stays.
    pub(crate) fn commit_as(mut self, name: &Path) -> Result<(), Failure> {
        let Some(draft) = self.target.as_deref().map(draft_of) else { return Ok(()) };
        self.prepare(name)?;
        // Another program may have put a file there meanwhile.
        check(&self.host, name, &self.kind, self.replace)?;
        self.host.files.rename(&draft, name).map_err(|error| self.cannot_write(&error))?;
        // The name of the draft now belongs to the next writer.
        self.target = None;
        let folder = name.parent().expect("the path of a file has a parent");
        self.host.files.sync_folder(folder).map_err(|error| self.cannot_write(&error))
    }

    /// Does all that may fail before the draft can replace the file `name`.
    fn prepare(&self, name: &Path) -> Result<(), Failure> {
        let kept = self.file.keep_access_of(name, self.kind.is_shared);
        kept.and_then(|()| self.file.sync()).map_err(|error| self.cannot_write(&error))
    }

    fn cannot_write(&self, error: &io::Error) -> Failure {
        Failure::Failed(format!("cannot write {}: {error}", self.path.display()))
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        if let Some(target) = &self.target {
            // The next writer deletes what cannot be deleted now.
            let _ = self.host.files.remove(&draft_of(target));
        }
    }
}

/// Writes a whole file.
pub(crate) fn write(
    host: &Host,
    path: &Path,
    kind: &Kind,
    replace: Replace,
    bytes: &[u8],
) -> Result<(), Failure> {
    let draft = Draft::begin(host, path, kind, replace)?;
    draft.file().write_all(bytes).map_err(|error| draft.cannot_write(&error))?;
    draft.commit()
}

/// Fails if `path` may not be written. A command calls this before work that a refusal would waste.
pub(crate) fn check(
    host: &Host,
    path: &Path,
    kind: &Kind,
    replace: Replace,
) -> Result<(), Failure> {
    require_reachable(host, path)?;
    let is_folder_name = path.file_name().is_none() || path.to_string_lossy().ends_with('/');
    let bytes = match host.files.kind(path) {
        _ if host.files.is_stream(path) => return Ok(()),
        None if !is_folder_name => return Ok(()),
        None | Some(FileKind::Folder) => return Err(refusal(path, "it names a directory")),
        Some(FileKind::Special) => return Err(refusal(path, "it is a disk or a socket")),
        Some(FileKind::Regular { bytes }) => bytes,
    };
    let name = path.display();
    let remedy = match replace {
        Replace::Anything => return Ok(()),
        Replace::Nothing => return Err(refusal(path, "it exists already")),
        Replace::OwnKind | Replace::EmptyOnly => "add --replace",
        Replace::OwnKindOnly => "delete the file",
    };
    let mut start = Vec::new();
    let file = host.files.open(path, Access::Read);
    let why = match file.and_then(|file| file.take(START_BYTES).read_to_end(&mut start)) {
        _ if bytes == 0 => return Ok(()),
        _ if replace == Replace::EmptyOnly => String::from("is not empty"),
        Ok(_) if (kind.matches)(&start) => return Ok(()),
        Ok(_) => format!("is not {}", kind.name),
        Err(error) => format!("cannot be read ({error})"),
    };
    Err(Failure::Usage(format!(
        "{name} exists and {why}, so it was not changed; choose another name, or {remedy}"
    )))
}

/// Fails if `path` is a URL. The message has only its scheme, as the rest may hold a password.
pub(crate) fn refuse_url(path: &Path) -> Result<(), Failure> {
    let is_scheme = |text: &str| {
        text.starts_with(|first: char| first.is_ascii_alphabetic())
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte))
    };
    match path.to_string_lossy().split_once("://") {
        Some((scheme, _)) if is_scheme(scheme) => Err(Failure::Usage(format!(
            "{scheme}://... is a URL, and only a local path is supported here; give a path, and \
             copy the files with another tool"
        ))),
        Some(_) | None => Ok(()),
    }
}

/// Creates a private folder and its missing parents, durably.
pub(crate) fn create_folder(host: &Host, path: &Path) -> Result<(), Failure> {
    require_reachable(host, path)?;
    host.files.create_folder(path, 0o700).map_err(|error| cannot_create(path, &error))
}

/// The same for a folder of [`PUBLIC`] files.
pub(crate) fn create_public_folder(host: &Host, path: &Path) -> Result<(), Failure> {
    refuse_url(path)?;
    host.files.create_folder(path, 0o755).map_err(|error| cannot_create(path, &error))
}

/// The folder of `path` if that is a file, or else the one for temporary files.
pub(crate) fn scratch_folder(host: &Host, path: &Path) -> PathBuf {
    let is_stream = path == Path::new("-") || host.files.is_stream(path);
    let file = host.files.resolve(path).ok().filter(|_| !is_stream);
    file.and_then(|it| it.parent().map(PathBuf::from))
        .unwrap_or_else(|| host.files.temporary_folder())
}

fn require_reachable(host: &Host, path: &Path) -> Result<(), Failure> {
    if host.files.is_remote(path) { Ok(()) } else { refuse_url(path) }
}

fn draft_of(target: &Path) -> PathBuf {
    target.with_added_extension(DRAFT_EXTENSION)
}

fn lock(host: &Host, draft: &Path, kind: &Kind) -> io::Result<File> {
    let began = host.clock.now();
    loop {
        match host.files.open(draft, Access::Draft { mode: kind.mode }) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            opened => return opened,
        }
        if !kind.is_shared || host.clock.since(began) >= LOCK_TIMEOUT {
            return Err(io::Error::other("another command is writing it"));
        }
        host.clock.pause(LOCK_INTERVAL);
    }
}

fn refusal(path: &Path, why: &str) -> Failure {
    Failure::Usage(format!("cannot create {}: {why}", path.display()))
}

/// A wrong path is a mistake in the command. Other errors, such as a full disk, may pass.
pub(crate) fn cannot_create(path: &Path, error: &io::Error) -> Failure {
    let is_wrong_path = matches!(
        error.kind(),
        ErrorKind::NotFound
            | ErrorKind::PermissionDenied
            | ErrorKind::AlreadyExists
            | ErrorKind::NotADirectory
            | ErrorKind::IsADirectory
            | ErrorKind::ReadOnlyFilesystem
            | ErrorKind::InvalidFilename
            | ErrorKind::InvalidInput
    );
    let text = format!("cannot create {}: {error}", path.display());
    if is_wrong_path { Failure::Usage(text) } else { Failure::Failed(text) }
}
