//! Benchmark nodes: child processes of this binary, with data in a temporary directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use clap::Args;
use peerage_client::{Client, Level};
use tokio::time::{interval, timeout};

use super::TICK;
use crate::cli::failure::Failure;
use crate::cli::scratch::{Directory, open_log, ports};

/// Timeout for the nodes to become ready.
const READY_WITHIN: Duration = Duration::from_secs(30);
/// Key of the readiness probe; it is never written.
const PROBE_KEY: &str = "peerage:bench:probe";

/// Settings of the benchmark nodes.
#[derive(Args, Clone, Debug)]
pub(crate) struct NodeFlags {
    /// Shard threads per node [default: same as serve]
    #[arg(long, value_name = "S")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=64))]
    shards: Option<u16>,
    /// Durability mode: always, interval or os
    #[arg(long, value_name = "MODE", default_value = "always")]
    #[arg(value_parser = ["always", "interval", "os"])]
    durability: String,
    /// Keep the nodes' data in a new folder in this directory [default: a temporary one, removed on
    /// exit]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

impl NodeFlags {
    /// The durability mode.
    pub(crate) fn durability(&self) -> &str {
        &self.durability
    }
}

/// The nodes of one cluster. Dropping this kills them and removes a temporary data directory.
pub(crate) struct Nodes {
    directory: Directory,
    nodes: Vec<Process>,
}

struct Process {
    addr: String,
    arguments: Vec<String>,
    log: PathBuf,
    child: Option<Child>,
}

impl Nodes {
    /// Starts `count` nodes and waits until all are ready.
    pub(crate) async fn start(count: usize, flags: &NodeFlags) -> Result<Self, Failure> {
        let ports = ports(0, count)?;
        let directory = Directory::unused(flags.data_dir.as_deref(), "bench")?;
        let nodes = (0..count).map(|index| Process::new(index, &ports, flags, &directory));
        let mut nodes = Self { nodes: nodes.collect(), directory };
        for index in 0..count {
            nodes.restart(index)?;
        }
        nodes.wait_ready().await?;
        Ok(nodes)
    }

    /// The nodes' client addresses.
    pub(crate) fn addrs(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.addr.clone()).collect()
    }

    /// Process ids of the running nodes.
    pub(crate) fn pids(&self) -> Vec<u32> {
        self.nodes.iter().filter_map(|node| node.child.as_ref()).map(Child::id).collect()
    }

    /// Parent of the nodes' data directories.
    pub(crate) fn data_dir(&self) -> &Path {
        self.directory.path()
    }

    /// Kills a node with `kill -9`.
    pub(crate) fn kill(&mut self, index: usize) {
        self.nodes[index].kill();
    }

    /// Starts a stopped node on its existing data.
    pub(crate) fn restart(&mut self, index: usize) -> Result<(), Failure> {
        let node = &mut self.nodes[index];
        let failed = |error| Failure::Failed(format!("cannot start a node: {error}"));
        let program = std::env::current_exe().map_err(failed)?;
        let mut command = Command::new(program);
        command.args(&node.arguments);
        // Do not inherit settings that are meant for the user's own nodes.
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("PEERAGE_") {
                command.env_remove(name);
            }
        }
        let log = open_log(&node.log).map_err(failed)?;
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        node.child = Some(command.spawn().map_err(failed)?);
        Ok(())
    }

    /// Waits until every node serves a read at consistency level `all`.
    pub(crate) async fn wait_ready(&mut self) -> Result<(), Failure> {
        let all = async {
            for node in &mut self.nodes {
                let mut client = Client::new([node.addr.clone()]);
                let mut ticks = interval(TICK);
                while client.get(PROBE_KEY).level(Level::All).await.is_err() {
                    if let Some(ended) = node.ended() {
                        return Err(ended);
                    }
                    ticks.tick().await;
                }
            }
            Ok(())
        };
        let late = || Failure::Failed(format!("the nodes did not answer within {READY_WITHIN:?}"));
        timeout(READY_WITHIN, all).await.map_err(|_elapsed| late())?
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.nodes.iter_mut().for_each(Process::kill);
        self.directory.remove();
    }
}

impl Process {
    fn new(index: usize, ports: &[(u16, u16)], flags: &NodeFlags, directory: &Directory) -> Self {
        let (port, cluster_port) = ports[index];
        let (_, seed) = ports[(index + 1) % ports.len()];
        let name = format!("n{}", index + 1);
        let path = directory.path().join(&name);
        let mut arguments = vec![
            String::from("serve"),
            format!("--port={port}"),
            format!("--cluster-port={cluster_port}"),
            format!("--node-id={name}"),
            format!("--data-dir={}", path.display()),
            format!("--durability={}", flags.durability),
        ];
        if ports.len() > 1 {
            arguments.push(format!("--seed=127.0.0.1:{seed}"));
        }
        arguments.extend(flags.shards.map(|shards| format!("--shards={shards}")));
        let log = directory.path().join(format!("{name}.log"));
        Self { addr: format!("127.0.0.1:{port}"), arguments, log, child: None }
    }

    fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // The process may have exited already, in which case it only needs reaping.
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Why the node exited, if it did.
    fn ended(&mut self) -> Option<Failure> {
        let status = self.child.as_mut()?.try_wait().ok()??;
        let log = fs::read_to_string(&self.log).unwrap_or_default();
        let said = log.lines().last().unwrap_or("no output");
        Some(Failure::Failed(format!("a node exited ({status}): {said}")))
    }
}
