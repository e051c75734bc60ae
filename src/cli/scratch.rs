//! Free ports and temporary directories for short-lived local nodes.

use std::fs::{File, Permissions};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::failure::Failure;
use super::host;
use crate::tools::output_file::{self, cannot_create};

/// Offset from a node's client port to its cluster port.
const CLUSTER_PORT_OFFSET: u16 = 1_000;
/// A data directory, either given by the user or temporary.
#[derive(Debug)]
pub(crate) struct Directory {
    path: PathBuf,
    temporary: Option<TempDir>,
}

impl Directory {
    /// Creates the requested directory, or else a temporary one named after `command`.
    pub(crate) fn new(asked: Option<&Path>, command: &str) -> Result<Self, Failure> {
        let Some(path) = asked else { return Self::unused(None, command) };
        output_file::create_folder(&host::system(), path)?;
        Ok(Self { path: path.to_path_buf(), temporary: None })
    }

    /// Creates a private directory that did not exist. It is temporary unless `parent` is given.
    pub(crate) fn unused(parent: Option<&Path>, command: &str) -> Result<Self, Failure> {
        parent.map_or(Ok(()), |parent| output_file::create_folder(&host::system(), parent))?;
        let folder = parent.map_or_else(std::env::temp_dir, Path::to_path_buf);
        let created = tempfile::Builder::new()
            .prefix(&format!("peerage-{command}-"))
            .permissions(Permissions::from_mode(0o700))
            .disable_cleanup(parent.is_some())
            .tempdir_in(&folder)
            .map_err(|error| cannot_create(&folder, &error))?;
        Ok(Self { path: created.path().into(), temporary: parent.is_none().then_some(created) })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the directory is temporary.
    pub(crate) fn is_scratch(&self) -> bool {
        self.temporary.is_some()
    }

    /// Removes the directory and its contents, if it is temporary.
    pub(crate) fn remove(&mut self) {
        if let Some(Err(error)) = self.temporary.take().map(TempDir::close) {
            eprintln!("peerage: cannot remove {}: {error}", self.path.display());
        }
    }
}

/// Opens the log of a child process, which lies in an unused [`Directory`].
pub(crate) fn open_log(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).open(path)
}

/// Client and cluster port pairs: consecutive from `first`, or free ports if `first` is 0.
pub(crate) fn ports(first: u16, count: usize) -> Result<Vec<(u16, u16)>, Failure> {
    if first != 0 {
        let pair = |index: usize| {
            let port = u16::try_from(index).ok().and_then(|index| first.checked_add(index))?;
            Some((port, port.checked_add(CLUSTER_PORT_OFFSET)?))
        };
        return (0..count).map(pair).collect::<Option<Vec<_>>>().ok_or_else(|| {
            Failure::Usage(format!("not enough ports from {first} upwards; use a lower --port"))
        });
    }
    // Keep all listeners open until the end, so that no port is returned twice.
    let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let free = || TcpListener::bind(any).and_then(|held| Ok((held.local_addr()?.port(), held)));
    let held = (0..count * 2).map(|_| free()).collect::<Result<Vec<_>, _>>();
    let held = held.map_err(|error| Failure::Failed(format!("no free port: {error}")))?;
    Ok(held.chunks(2).map(|pair| (pair[0].0, pair[1].0)).collect())
}

/// The port `wanted` if it is free, or else any free one. It is none of `taken`.
pub(crate) fn spare_port(wanted: Option<u16>, taken: &[u16]) -> Result<u16, Failure> {
    // Each listener stays open, so that its port is not offered again.
    let mut held = Vec::new();
    for port in wanted.into_iter().chain(std::iter::repeat_n(0, taken.len() + 1)) {
        let Ok(listener) = TcpListener::bind((Ipv4Addr::LOCALHOST, port)) else { continue };
        match listener.local_addr() {
            Ok(addr) if !taken.contains(&addr.port()) => return Ok(addr.port()),
            Ok(_) | Err(_) => held.push(listener),
        }
    }
    Err(Failure::Failed(String::from("no free port")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_follow_the_first_or_are_free_and_different() {
        assert_eq!(ports(7001, 2).unwrap(), [(7001, 8001), (7002, 8002)]);
        assert_eq!(ports(64_534, 3).unwrap_err().code(), 2);
        let mut free: Vec<u16> =
            ports(0, 5).unwrap().into_iter().flat_map(|(a, b)| [a, b]).collect();
        free.sort_unstable();
        free.dedup();
        assert_eq!(free.len(), 10);
    }

    #[test]
    fn a_scratch_directory_is_new_and_goes_away_and_a_given_one_stays() {
        let mut one = Directory::new(None, "test").unwrap();
        let two = Directory::new(None, "test").unwrap();
        assert_ne!(one.path, two.path);
        let mut given = Directory::new(Some(&two.path), "test").unwrap();
        given.remove();
        assert!(two.path.is_dir());
        one.remove();
        assert!(!one.path.exists());
        let mut two = two;
        two.remove();
        assert!(!two.path.exists());
    }
}
