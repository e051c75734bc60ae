//! The benchmark environment: hardware and node configuration.

use std::fs;
use std::path::Path;

use peerage_client::{Call, Client};
use procfs_core::{CpuInfo, FromRead, LoadAverage, Meminfo, MountEntry};

/// Name-value pairs that describe the environment.
pub(crate) type Facts = Vec<(&'static str, String)>;

/// Describes the machine from `/proc`, omitting anything unavailable.
pub(crate) fn machine(data_dir: Option<&Path>) -> Facts {
    let cpus = CpuInfo::from_file("/proc/cpuinfo").ok();
    let model = cpus.and_then(|cpus| cpus.model_name(0).map(String::from));
    let cores = std::thread::available_parallelism().ok().map(|cores| cores.to_string());
    let memory = Meminfo::from_file("/proc/meminfo").ok();
    let memory = memory.map(|memory| format!("{} kB", memory.mem_total / 1_024));
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").ok().map(|it| it.trim().into());
    let load = LoadAverage::from_file("/proc/loadavg").ok().map(|load| format!("{:.2}", load.one));
    let disk = data_dir.and_then(|path| file_system(Vec::from_file("/proc/mounts").ok()?, path));
    let facts = [
        ("processor", model),
        ("cores", cores),
        ("memory", memory),
        ("kernel", kernel),
        ("file_system", disk),
        ("load_before", load),
    ];
    facts.into_iter().filter_map(|(name, fact)| Some((name, fact?))).collect()
}

/// The node configuration, as reported by the first node.
pub(crate) async fn set_up(addrs: &[String]) -> Facts {
    let info = Client::new(addrs).call(&Call::read("INFO")).await;
    let mut facts = vec![("nodes", addrs.len().to_string())];
    if let Ok(info) = info {
        let members = info.number("members").map(|members| members.to_string());
        let shards = info.number("shards").map(|shards| shards.to_string());
        let known = [
            ("members", members),
            ("shards", shards),
            ("durability", info.text("durability")),
            ("version", info.text("version")),
        ];
        facts.extend(known.into_iter().filter_map(|(name, fact)| Some((name, fact?))));
    }
    facts
}

/// Formats the facts as one line of `name: fact` pairs.
pub(crate) fn line(facts: &Facts) -> String {
    let words: Vec<String> = facts.iter().map(|(name, fact)| format!("{name}: {fact}")).collect();
    words.join("; ").replace('_', " ")
}

/// The facts as a JSON object.
pub(crate) fn json(facts: &Facts) -> serde_json::Value {
    facts.iter().map(|(name, fact)| (*name, fact.as_str())).collect()
}

/// The file system type of `path`, from the mount point that is its longest prefix.
fn file_system(mounts: Vec<MountEntry>, path: &Path) -> Option<String> {
    let above = mounts.into_iter().filter(|mount| path.starts_with(&mount.fs_file));
    above.max_by_key(|mount| mount.fs_file.len()).map(|mount| mount.fs_vfstype)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_system_of_a_path_is_that_of_its_nearest_mount() {
        let mounts = "/dev/vda / ext4 rw 0 0\ntmpfs /tmp tmpfs rw 0 0\n/dev/vdb /tm xfs rw 0 0\n";
        let of =
            |path: &str| file_system(Vec::from_read(mounts.as_bytes()).unwrap(), Path::new(path));
        assert_eq!(of("/tmp/x").as_deref(), Some("tmpfs"));
        assert_eq!(of("/var/x").as_deref(), Some("ext4"));
    }
}
