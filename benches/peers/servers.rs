//! The compared systems, run as local processes on free ports with temporary data directories.

use std::cell::Cell;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use peerage::load::{self, Json, Resp};
use peerage::load::{Count, Mix, Plan, Tally, Wire};
use tokio::time::{Instant, interval};

use crate::etcd::Gateway;
use crate::skewed::Skew;

/// Timeout for a system to accept writes.
const READY_WITHIN: Duration = Duration::from_secs(30);

/// A system's wire protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Json,
    Resp,
    Gateway,
}

/// A system and its durability mode.
#[derive(Clone, Copy, Debug)]
pub(crate) struct System {
    pub(crate) name: &'static str,
    /// The durability mode, in the system's own terms.
    pub(crate) durability: &'static str,
    pub(crate) protocol: Protocol,
    program: Program,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Program {
    Peerage,
    PrimarySecondary,
    Redis,
    Valkey,
    Etcd,
}

/// The running nodes of a system.
pub(crate) struct Running {
    pub(crate) system: System,
    pub(crate) addrs: Vec<String>,
    children: Vec<Child>,
    directory: PathBuf,
}

/// All configurations that can be compared.
pub(crate) const SYSTEMS: [System; 10] = [
    System::new("peerage", "fdatasync", Protocol::Resp, Program::Peerage),
    System::new("peerage (JSON)", "fdatasync", Protocol::Json, Program::Peerage),
    System::new("primary-secondary", "fdatasync", Protocol::Resp, Program::PrimarySecondary),
    System::new("redis", "appendfsync always", Protocol::Resp, Program::Redis),
    System::new("valkey", "appendfsync always", Protocol::Resp, Program::Valkey),
    System::new("etcd", "fdatasync", Protocol::Gateway, Program::Etcd),
    System::new("peerage", "interval, 50 ms", Protocol::Resp, Program::Peerage),
    System::new("redis", "appendfsync everysec", Protocol::Resp, Program::Redis),
    System::new("redis", "none", Protocol::Resp, Program::Redis),
    System::new("valkey", "none", Protocol::Resp, Program::Valkey),
];

impl System {
    const fn new(
        name: &'static str,
        durability: &'static str,
        protocol: Protocol,
        program: Program,
    ) -> Self {
        Self { name, durability, protocol, program }
    }

    /// Whether the system can run as a replicated cluster.
    pub(crate) fn is_cluster(self) -> bool {
        !matches!(self.program, Program::Redis | Program::Valkey)
    }

    /// The path of the executable, if it is installed.
    pub(crate) fn program(self) -> Option<PathBuf> {
        let name = match self.program {
            Program::Peerage | Program::PrimarySecondary => {
                let built = || env!("CARGO_BIN_EXE_peerage").into();
                return Some(std::env::var_os("PEERAGE").unwrap_or_else(built).into());
            }
            Program::Redis => "redis-server",
            Program::Valkey => "valkey-server",
            Program::Etcd => "etcd",
        };
        let paths = std::env::var_os("PATH")?;
        std::env::split_paths(&paths).map(|folder| folder.join(name)).find(|path| path.is_file())
    }

    /// Starts the system and waits until it accepts writes.
    pub(crate) async fn start(self, nodes: usize) -> Result<Running, String> {
        let program = self.program().ok_or("it is not installed")?;
        let ports = free_ports(nodes)?;
        let name = format!("peers-{}-{}", std::process::id(), ports[0].0);
        let directory = std::env::temp_dir().join(name);
        fs::create_dir_all(&directory).map_err(|error| error.to_string())?;
        let addrs = ports.iter().map(|(port, _)| format!("127.0.0.1:{port}")).collect();
        let mut running = Running { system: self, addrs, children: Vec::new(), directory };
        for index in 0..nodes {
            let data = running.directory.join(format!("n{index}"));
            fs::create_dir_all(&data).map_err(|error| error.to_string())?;
            let mut command = Command::new(&program);
            command.args(self.arguments(&ports, index, &data));
            command.current_dir(&data);
            command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
            running.children.push(command.spawn().map_err(|error| error.to_string())?);
        }
        running.wait_ready().await?;
        Ok(running)
    }

    fn arguments(self, ports: &[(u16, u16)], index: usize, data: &Path) -> Vec<String> {
        let (port, peer_port) = ports[index];
        let data = data.display();
        match self.program {
            Program::Peerage | Program::PrimarySecondary => {
                let mode = if self.durability == "fdatasync" { "always" } else { "interval" };
                let seed = ports[(index + 1) % ports.len()].1;
                let mut words = format!(
                    "serve --port {port} --cluster-port {peer_port} --data-dir {data} \
                     --durability {mode}"
                );
                if self.program == Program::PrimarySecondary {
                    words.push_str(" --mode primary-secondary");
                }
                if ports.len() > 1 {
                    words.extend([" --seed 127.0.0.1:", &seed.to_string()]);
                }
                words.split(' ').map(String::from).collect()
            }
            Program::Redis | Program::Valkey => {
                let mut words = vec!["--port".into(), port.to_string(), "--save".into()];
                words.push(String::new());
                match self.durability.strip_prefix("appendfsync ") {
                    None => words.extend(["--appendonly", "no"].map(String::from)),
                    Some(mode) => words
                        .extend(["--appendonly", "yes", "--appendfsync", mode].map(String::from)),
                }
                words
            }
            Program::Etcd => {
                let member = |index: usize| format!("n{index}=http://127.0.0.1:{}", ports[index].1);
                let members: Vec<String> = (0..ports.len()).map(member).collect();
                let (clients, peers) =
                    (format!("http://127.0.0.1:{port}"), format!("http://127.0.0.1:{peer_port}"));
                let words = format!(
                    "--name n{index} --data-dir {data} --listen-client-urls {clients} \
                     --advertise-client-urls {clients} --listen-peer-urls {peers} \
                     --initial-advertise-peer-urls {peers} --initial-cluster {} \
                     --quota-backend-bytes 8589934592 --log-level error",
                    members.join(",")
                );
                words.split(' ').map(String::from).collect()
            }
        }
    }
}

impl Running {
    /// Runs the plan against all nodes. A skew chooses the keys and commands instead of the plan.
    pub(crate) async fn run(&self, plan: &Plan, skew: Option<&Skew>) -> Result<Tally, String> {
        self.run_at(&Plan { addrs: self.addrs.clone(), ..plan.clone() }, skew).await
    }

    async fn run_at(&self, plan: &Plan, skew: Option<&Skew>) -> Result<Tally, String> {
        match self.system.protocol {
            Protocol::Json => drive(plan, Json, skew).await,
            Protocol::Resp => drive(plan, Resp, skew).await,
            Protocol::Gateway => drive(plan, Gateway, skew).await,
        }
    }

    /// Total CPU time of all nodes.
    pub(crate) fn cpu(&self) -> Option<Duration> {
        self.children.iter().map(|child| load::cpu_time(child.id())).sum()
    }

    /// Waits until every node accepts a write.
    async fn wait_ready(&self) -> Result<(), String> {
        let deadline = Instant::now() + READY_WITHIN;
        let mut ticks = interval(Duration::from_millis(200));
        for addr in &self.addrs {
            let plan = Plan {
                addrs: vec![addr.clone()],
                clients: 1,
                pipeline: 1,
                time: READY_WITHIN,
                mix: Mix::Fill,
                keys: 1,
                value_bytes: 1,
                seed: 0,
            };
            while self.run_at(&plan, None).await.map_or(0, |tally| tally.done) == 0 {
                if Instant::now() >= deadline {
                    return Err(format!("{} takes no writes", self.system.name));
                }
                ticks.tick().await;
            }
        }
        Ok(())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        for child in &mut self.children {
            // Ignore errors: the process may have exited already.
            let _ = child.kill();
            let _ = child.wait();
        }
        if let Err(error) = fs::remove_dir_all(&self.directory) {
            eprintln!("{} was not removed: {error}", self.directory.display());
        }
    }
}

async fn drive<W: Wire + Copy>(plan: &Plan, wire: W, skew: Option<&Skew>) -> Result<Tally, String> {
    let (count, seed) = (Count::default(), Cell::new(plan.seed));
    match skew {
        None => load::run(plan, || wire, &count).await,
        Some(skew) => {
            load::run(plan, || skew.wrap(wire, seed.replace(seed.get() + 1)), &count).await
        }
    }
}

/// Client and peer port pairs. All listeners stay open until the end, so that no port repeats.
fn free_ports(nodes: usize) -> Result<Vec<(u16, u16)>, String> {
    let free = || {
        let held = TcpListener::bind("127.0.0.1:0")?;
        Ok((held.local_addr()?.port(), held))
    };
    let held: Result<Vec<_>, std::io::Error> = (0..nodes * 2).map(|_| free()).collect();
    let held = held.map_err(|error| error.to_string())?;
    Ok(held.chunks(2).map(|pair| (pair[0].0, pair[1].0)).collect())
}
