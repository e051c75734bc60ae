//! S3-compatible object storage, as a file system for backups. Other paths stay local.
//!
//! | in [`Files`] | in the bucket |
//! | --- | --- |
//! | a folder | the objects under a prefix |
//! | a file that is read | one download, from start to end |
//! | a draft | a local temporary file, which is uploaded when it is renamed |
//! | another file that is written | the same, but uploaded when it is synced |
//! | a lock | a lease |
//!
//! The tools take some errors of a disk for a missing or damaged file. So after a request has
//! failed for good, all others fail with its error, until [`Files::create_folder`] begins anew. An
//! outage therefore never passes for an empty folder whose backups may be replaced.

mod handle;
mod lease;
mod objects;
mod requests;
mod settings;

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use crate::cli::failure::Failure;
use crate::tools::host::{Access, File, FileKind, Files, Host};
use crate::tools::parts::cannot_keep;
use handle::Object;
use lease::Lease;
use requests::Requests;

const SCHEME: &str = "s3://";
/// A week of restore points takes 60 requests to list, which is too many for every new point.
const LISTING_LIFETIME: Duration = Duration::from_mins(5);

/// One bucket, over the local file system.
#[derive(Clone)]
struct ObjectFiles {
    requests: Requests,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    failure: Option<(ErrorKind, String)>,
    lease: Option<Lease>,
    /// By key.
    drafts: BTreeMap<String, Arc<Mutex<File>>>,
    listing: Option<Listing>,
}

/// The last folder that was listed, with the changes of this process since.
struct Listing {
    prefix: String,
    began: Duration,
    /// By key.
    sizes: BTreeMap<String, u64>,
}

pub(in crate::cli) fn is_url(path: &Path) -> bool {
    path.as_os_str().as_encoded_bytes().starts_with(SCHEME.as_bytes())
}

/// The files of a host, and those of the bucket that `url` names.
pub(in crate::cli) fn files(host: Host, url: &Path) -> Result<Arc<dyn Files>, Failure> {
    let rest = url.to_str().and_then(|it| it.strip_prefix(SCHEME)).unwrap_or_default();
    let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));
    let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    // HTTP libraries resolve such segments, and so would reach another object.
    let is_odd = |segment: &str| matches!(segment, "/" | "./" | "../" | "." | "..");
    if bucket.is_empty()
        || !bucket.bytes().all(is_name)
        || rest.split_inclusive('/').any(is_odd)
        || key.contains(|it: char| it == '?' || it.is_control())
    {
        return Err(Failure::Usage(String::from(
            "s3://... is a URL that must have the form s3://BUCKET/NAME, without a login, a query, \
             or parts that are empty or only dots; the AWS_* variables name the server and the \
             credentials",
        )));
    }
    let requests = Requests::new(host, bucket).map_err(Failure::Usage)?;
    Ok(Arc::new(ObjectFiles { requests, state: Arc::default() }))
}

impl ObjectFiles {
    fn local(&self) -> &dyn Files {
        &*self.requests.host.files
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread panics with the state")
    }

    /// Runs a step unless an earlier one has failed, and remembers its failure.
    fn unless_failed<T>(&self, step: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        if let Some((kind, why)) = self.state().failure.clone() {
            return Err(io::Error::new(kind, why));
        }
        step().inspect_err(|error| {
            if error.kind() != ErrorKind::NotFound {
                self.state().failure = Some((error.kind(), error.to_string()));
            }
        })
    }

    fn local_copy(&self) -> io::Result<File> {
        self.temporary(&self.temporary_folder()).map_err(|error| self.no_room(&error))
    }

    /// Without this, a full local disk would pass for a fault of the bucket.
    fn no_room(&self, error: &io::Error) -> io::Error {
        io::Error::other(cannot_keep(&self.requests.host, &self.temporary_folder(), error))
    }

    fn upload(&self, key: &str, file: &File) -> io::Result<()> {
        let lease = self.state().lease.clone();
        let is_allowed = || lease.as_ref().map_or(Ok(()), Lease::confirm);
        self.unless_failed(|| self.requests.upload(key, file, &is_allowed))?;
        if let Some(listing) = self.state().listing_of(key) {
            listing.sizes.insert(key.into(), file.size()?);
        }
        Ok(())
    }

    /// The names in a folder. The object that some tools create for the folder itself has none.
    fn names(&self, folder: &str) -> io::Result<Vec<String>> {
        let prefix = if folder.is_empty() { String::new() } else { format!("{folder}/") };
        let clock = &self.requests.host.clock;
        self.unless_failed(|| {
            let known = self.state().listing.take();
            let listing = match known {
                Some(it) if it.prefix == prefix && clock.since(it.began) < LISTING_LIFETIME => it,
                _ => Listing { began: clock.now(), sizes: self.requests.list(&prefix)?, prefix },
            };
            let names = listing.sizes.keys().filter_map(|key| key.strip_prefix(&listing.prefix));
            let names = names.filter(|name| !name.is_empty()).map(String::from).collect();
            self.state().listing = Some(listing);
            Ok(names)
        })
    }

    fn kind_of(&self, key: &str) -> io::Result<Option<FileKind>> {
        let regular = |bytes| FileKind::Regular { bytes };
        if let Some(listing) = self.state().listing_of(key) {
            return Ok(listing.sizes.get(key).copied().map(regular));
        }
        if !self.names(key)?.is_empty() || key.is_empty() {
            return Ok(Some(FileKind::Folder));
        }
        self.unless_failed(|| self.requests.get(key)).map(|it| Some(regular(it.bytes)))
    }
}

impl State {
    /// The listing, if it is that of the folder which has this key.
    fn listing_of(&mut self, key: &str) -> Option<&mut Listing> {
        let listing = self.listing.as_mut()?;
        let name = key.strip_prefix(&listing.prefix)?;
        (!name.is_empty() && !name.contains('/')).then_some(listing)
    }
}

impl Files for ObjectFiles {
    fn open(&self, path: &Path, access: Access) -> io::Result<File> {
        let Some(key) = key_of(path) else { return self.local().open(path, access) };
        let temporary =
            || self.unless_failed(|| self.local_copy()).map(|file| Arc::new(Mutex::new(file)));
        let object = match access {
            Access::Read => {
                let download = self.unless_failed(|| self.requests.get(key))?;
                Object::Download(self.clone(), Box::new(Mutex::new(download)))
            }
            Access::Draft { .. } => {
                let file = temporary()?;
                self.state().drafts.insert(key.into(), file.clone());
                Object::Draft(self.clone(), file)
            }
            Access::Private => Object::Upload(self.clone(), key.into(), temporary()?),
            Access::Lock => {
                let (lease, renewal) = self.unless_failed(|| Lease::take(&self.requests, key))?;
                let mut state = self.state();
                state.lease = Some(lease);
                // The former holder may have added files meanwhile.
                state.listing = None;
                Object::Lock { _renewal: renewal }
            }
            Access::Overwrite | Access::Stream => return Err(ErrorKind::Unsupported.into()),
        };
        Ok(File(Box::new(object)))
    }

    fn piped_input(&self) -> Box<dyn Read + Send> {
        self.local().piped_input()
    }

    fn temporary(&self, folder: &Path) -> io::Result<File> {
        self.local().temporary(folder)
    }

    fn temporary_folder(&self) -> PathBuf {
        self.local().temporary_folder()
    }

    fn kind(&self, path: &Path) -> Option<FileKind> {
        key_of(path).map_or_else(|| self.local().kind(path), |key| self.kind_of(key).ok()?)
    }

    fn is_stream(&self, path: &Path) -> bool {
        !is_url(path) && self.local().is_stream(path)
    }

    fn is_remote(&self, path: &Path) -> bool {
        is_url(path)
    }

    fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        if is_url(path) { Ok(path.into()) } else { self.local().resolve(path) }
    }

    fn list(&self, folder: &Path) -> io::Result<Vec<String>> {
        let Some(key) = key_of(folder) else { return self.local().list(folder) };
        // Only the holder of the lock knows that nobody else adds files.
        if self.state().lease.is_none() {
            self.state().listing = None;
        }
        self.names(key)
    }

    fn create_folder(&self, folder: &Path, mode: u32) -> io::Result<()> {
        let Some(key) = key_of(folder) else { return self.local().create_folder(folder, mode) };
        *self.state() = State::default();
        match self.kind_of(key) {
            Ok(Some(FileKind::Regular { .. })) => {
                Err(io::Error::new(ErrorKind::AlreadyExists, "an object has that name"))
            }
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    fn sync_folder(&self, folder: &Path) -> io::Result<()> {
        if is_url(folder) {
            self.unless_failed(|| Ok(()))
        } else {
            self.local().sync_folder(folder)
        }
    }

    /// An object is copied and then deleted, so a crash may leave it under both names.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let Some((old, new)) = key_of(from).zip(key_of(to)) else {
            return self.local().rename(from, to);
        };
        let draft = self.state().drafts.remove(old);
        if let Some(draft) = draft {
            return self.upload(new, &handle::locked(&draft));
        }
        let mut copy = self.local_copy()?;
        io::copy(&mut self.open(from, Access::Read)?, &mut copy)?;
        self.upload(new, &copy).and_then(|()| self.remove(from))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let Some(key) = key_of(path) else { return self.local().remove(path) };
        if self.state().drafts.remove(key).is_some() {
            return Ok(());
        }
        if self.state().listing_of(key).is_some_and(|it| it.sizes.remove(key).is_none()) {
            return Err(ErrorKind::NotFound.into());
        }
        self.unless_failed(|| self.requests.delete(key))
    }
}

impl std::fmt::Debug for ObjectFiles {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.requests.fmt(out)
    }
}

/// The key in a URL, without a final slash; `None` for a local path.
fn key_of(path: &Path) -> Option<&str> {
    let rest = path.to_str()?.strip_prefix(SCHEME)?;
    Some(rest.split_once('/').map_or("", |(_, key)| key.trim_end_matches('/')))
}
