//! The memory limit that Linux control groups put on this process.
//!
//! A limit applies to a group and everything below it, so the group of the process and all of its
//! visible ancestors are read, in version 1 and version 2. Source: cgroups(7), and the kernel's
//! cgroup documentation.

use std::path::{Path, PathBuf};

use procfs_core::process::MountInfo;
use procfs_core::{FromRead, ProcessCGroup, ProcessCGroups};

/// What differs between the two versions.
struct Version {
    /// The type of its file system.
    file_system: &'static str,
    /// The controller that names its hierarchy; version 2 has a single, unnamed one.
    controller: Option<&'static str>,
    /// Where it is usually mounted, relative to the root directory.
    usual_mount: &'static str,
    /// The files that hold limits. Above `memory.high` the kernel throttles the process.
    files: &'static [&'static str],
}

const VERSIONS: [Version; 2] = [
    Version {
        file_system: "cgroup",
        controller: Some("memory"),
        usual_mount: "sys/fs/cgroup/memory",
        files: &["memory.limit_in_bytes"],
    },
    Version {
        file_system: "cgroup2",
        controller: None,
        usual_mount: "sys/fs/cgroup",
        files: &["memory.max", "memory.high"],
    },
];

/// The lowest limit in bytes, if there is one. `root` is the root directory.
pub(crate) fn memory_limit(root: &Path) -> Option<u64> {
    let text = |path: &Path| std::fs::read_to_string(root.join(path)).unwrap_or_default();
    let groups = ProcessCGroups::from_file(root.join("proc/self/cgroup"));
    let groups = groups.map(|groups| groups.0).unwrap_or_default();
    let mounts = text(Path::new("proc/self/mountinfo"));
    let mounts: Vec<_> = mounts.lines().flat_map(MountInfo::from_line).collect();
    let mut limits = Vec::new();
    for version in &VERSIONS {
        for folder in version.folders(&groups, &mounts) {
            let files = version.files.iter().map(|file| text(&folder.join(file)));
            limits.extend(files.filter_map(|limit| limit.trim().parse::<u64>().ok()));
            // Version 1 also reports the limits of ancestors that are hidden from a container.
            limits.extend(text(&folder.join("memory.stat")).lines().find_map(|line| {
                line.strip_prefix("hierarchical_memory_limit ")?.parse::<u64>().ok()
            }));
        }
    }
    limits.into_iter().min()
}

impl Version {
    /// The folders of the process's group and of its ancestors, under every mount.
    fn folders(&self, groups: &[ProcessCGroup], mounts: &[MountInfo]) -> Vec<PathBuf> {
        let group = groups.iter().find(|group| match self.controller {
            Some(name) => group.controllers.iter().any(|it| it == name),
            None => group.controllers.is_empty(),
        });
        let group = Path::new(group.map_or("/", |group| &group.pathname));
        let mounts = mounts.iter().filter(|mount| {
            mount.fs_type == self.file_system
                && self.controller.is_none_or(|name| mount.super_options.contains_key(name))
        });
        let mounts =
            mounts.flat_map(|it| it.mount_point.strip_prefix("/").map(|at| (&*it.root, at)));
        let mut folders = Vec::new();
        for (top, mount) in mounts.chain([("/", Path::new(self.usual_mount))]) {
            if let Ok(below) = group.strip_prefix(top) {
                folders.extend(below.ancestors().map(|path| mount.join(path)));
            }
        }
        folders
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        let own = [("proc/self/cgroup", groups), ("proc/self/mountinfo", mounts)];
        for (path, text) in own.iter().chain(files) {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, format!("{text}\n")).unwrap();
        }
        memory_limit(root.path())
    }

    #[test]
    fn version_2_takes_the_lowest_of_max_and_high_over_all_ancestors() {
        let own = ("sys/fs/cgroup/a/b/memory.max", "max");
        let parent = ("sys/fs/cgroup/a/memory.max", "900");
        let high = ("sys/fs/cgroup/a/b/memory.high", "700");
        let other = ("sys/fs/cgroup/c/memory.max", "1");
        assert_eq!(limit("0::/a/b", "", &[own, other]), None);
        assert_eq!(limit("0::/a/b", "", &[own, parent, other]), Some(900));
        assert_eq!(limit("0::/a/b", "", &[own, parent, high]), Some(700));
    }

    #[test]
    fn version_1_is_read_on_a_hybrid_host_and_in_a_container() {
        let hybrid = "5:cpu,cpuacct:/c\n4:memory:/a/b\n0::/a/b";
        let top = ("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712");
        let parent = ("sys/fs/cgroup/memory/a/memory.limit_in_bytes", "900");
        assert_eq!(limit(hybrid, "", &[top, parent]), Some(900));
        let own = ("sys/fs/cgroup/memory/memory.limit_in_bytes", "800");
        assert_eq!(limit("4:memory:/docker/1f", "", &[own]), Some(800));
        let hidden = ("sys/fs/cgroup/memory/memory.stat", "rss 1\nhierarchical_memory_limit 600");
        assert_eq!(limit("4:memory:/docker/1f", "", &[top, hidden]), Some(600));
    }

    #[test]
    fn a_hierarchy_is_found_wherever_and_from_whichever_group_it_is_mounted() {
        let second = "30 24 0:26 /pod /groups rw shared:4 - cgroup2 cgroup2 rw,nsdelegate";
        assert_eq!(limit("0::/pod/a", second, &[("groups/a/memory.high", "500")]), Some(500));
        let first = "31 24 0:27 / /both rw - cgroup cgroup rw,cpu,memory";
        let file = ("both/a/memory.limit_in_bytes", "400");
        assert_eq!(limit("3:cpu,memory:/a", first, &[file]), Some(400));
    }
}
