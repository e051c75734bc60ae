//! Real file systems for tests: a small one that fills up, and one that simulates power loss. Both
//! need root.

use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

/// A small tmpfs, unmounted on drop.
pub(crate) struct SmallDisk(TempDir);

impl SmallDisk {
    /// Mounts the file system; `None` if this user may not.
    pub(crate) fn mount(megabytes: usize) -> Option<Self> {
        let folder = super::folder();
        let size = format!("size={megabytes}m");
        let mounted = run("mount", &["-t", "tmpfs", "-o", &size, "tmpfs", text(folder.path())]);
        mounted.ok().map(|_| Self(folder))
    }

    /// The mount point.
    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        run("umount", &["-l", text(self.0.path())]).expect("the small disk can be unmounted");
    }
}

/// An XFS file system on an image file. A simulated power loss drops unsynced data: the file system
/// shuts down at once, writes nothing more, and discards its pages on unmount.
pub(crate) struct PoweredDisk {
    folder: TempDir,
    device: String,
}

impl PoweredDisk {
    /// Mounts the file system; the error says why this machine cannot.
    pub(crate) fn mount() -> Result<Self, String> {
        let folder = super::folder();
        let image = folder.path().join("image");
        run("truncate", &["-s", "4G", text(&image)])?;
        run("mkfs.xfs", &["-q", text(&image)])?;
        std::fs::create_dir(folder.path().join("disk")).map_err(|error| error.to_string())?;
        let device = run("losetup", &["--find", "--show", text(&image)])?;
        let disk = Self { folder, device };
        run("mount", &[&disk.device, text(&disk.path())])?;
        Ok(disk)
    }

    /// The mount point.
    pub(crate) fn path(&self) -> PathBuf {
        self.folder.path().join("disk")
    }

    /// Simulates a power loss: every later operation fails, and unsynced data is lost.
    pub(crate) fn cut_power(&self) {
        run("xfs_io", &["-x", "-c", "shutdown", text(&self.path())]).expect("the power can be cut");
    }

    /// Remounts the file system, which replays its own journal. No process may be using it.
    pub(crate) fn restore_power(&self) {
        run("umount", &[text(&self.path())]).expect("a disk that nobody uses can be unmounted");
        run("mount", &[&self.device, text(&self.path())]).expect("xfs recovers by itself");
    }
}

impl Drop for PoweredDisk {
    fn drop(&mut self) {
        // Either step may have been done already; any leftovers show up in the next test run.
        let _ = run("umount", &["-l", text(&self.path())]);
        let _ = run("losetup", &["--detach", &self.device]);
    }
}

fn run(program: &str, arguments: &[&str]) -> Result<String, String> {
    let output = Command::new(program).args(arguments).output();
    let output = output.map_err(|error| format!("{program}: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    let printed = String::from_utf8_lossy(&output.stderr);
    Err(format!("{program} {arguments:?}: {printed}"))
}

fn text(path: &Path) -> &str {
    path.to_str().expect("folders of tests are UTF-8")
}
