//! The compared systems, run as local processes on free ports with temporary data directories.

use std::cell::Cell;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use peerage::load::{self, Json};
use peerage::load::{Count, Mix, Plan, Tally, Wire};
use tokio::time::{Instant, interval};

use crate::commands::{Commands, Template};
use crate::etcd::Grpc;
use crate::paced;
use crate::skewed::Skew;
use crate::wait_aof::WaitAof;

/// Timeout for a system to accept writes.
const READY_WITHIN: Duration = Duration::from_secs(30);

/// A system's wire protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Json,
    Resp,
    /// RESP, with `WAITAOF` after each write.
    WaitAof,
    Grpc,
}

/// How requests are chosen and timed, beyond what a [`Plan`] says.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Shape<'a> {
    /// Chooses the keys and commands instead of the plan.
    pub(crate) skew: Option<&'a Skew>,
    /// What is sent in place of each SET.
    pub(crate) template: Option<Template>,
    /// Arrivals per second; without it the load is a closed loop.
    pub(crate) rate: Option<u32>,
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
pub(crate) const SYSTEMS: [System; 11] = [
    System::new("peerage", "fdatasync", Protocol::Resp, Program::Peerage),
    System::new("peerage (JSON)", "fdatasync", Protocol::Json, Program::Peerage),
    System::new("primary-secondary", "fdatasync", Protocol::Resp, Program::PrimarySecondary),
    System::new("redis", "appendfsync always", Protocol::Resp, Program::Redis),
    System::new("valkey", "appendfsync always", Protocol::Resp, Program::Valkey),
    System::new("redis", "appendfsync always, WAITAOF", Protocol::WaitAof, Program::Redis),
    System::new("etcd", "fdatasync", Protocol::Grpc, Program::Etcd),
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

    /// Whether the system can run with this number of nodes.
    pub(crate) fn runs_on(self, nodes: usize) -> bool {
        match self.program {
            Program::Redis | Program::Valkey => (self.protocol == Protocol::WaitAof) == (nodes > 1),
            Program::Peerage | Program::PrimarySecondary | Program::Etcd => true,
        }
    }

    /// Whether a write is on disk when it is acknowledged.
    pub(crate) fn is_durable(self) -> bool {
        self.durability == "fdatasync" || self.durability.contains("always")
    }

    /// The version of the installed program, such as `7.2.4`.
    pub(crate) fn version(self) -> Option<String> {
        let output = Command::new(self.program()?).arg("--version").output().ok()?;
        let text = String::from_utf8_lossy(&output.stdout);
        let is_version = |word: &&str| word.starts_with(|first: char| first.is_ascii_digit());
        text.split([' ', '=', '\n']).find(is_version).map(String::from)
    }

    /// Why the system cannot be measured on this machine, if it cannot.
    pub(crate) fn obstacle(self) -> Option<String> {
        let Some(version) = self.version() else { return Some("it is not installed".into()) };
        let numbers: Vec<u32> = version.split('.').map_while(|part| part.parse().ok()).collect();
        (self.protocol == Protocol::WaitAof && numbers < vec![7, 2])
            .then(|| format!("WAITAOF needs version 7.2, and this is {version}"))
    }

    /// The path of the executable, if it is installed.
    fn program(self) -> Option<PathBuf> {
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
        // Of Redis only the primary takes writes, and only its reads are current.
        let serving = if self.protocol == Protocol::WaitAof { &ports[..1] } else { &ports[..] };
        let addrs = serving.iter().map(|(port, _)| format!("127.0.0.1:{port}")).collect();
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
                let mut words =
                    format!("--bind 127.0.0.1 --port {port} --repl-diskless-sync-delay 0");
                if let Some(mode) = self.durability.split([' ', ',']).nth(1) {
                    words.extend([" --appendonly yes --appendfsync ", mode]);
                }
                if index > 0 {
                    words.extend([" --replicaof 127.0.0.1 ", &ports[0].0.to_string()]);
                }
                words.split(' ').chain(["--save", ""]).map(String::from).collect()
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
    /// Runs the plan against all nodes that serve clients.
    pub(crate) async fn run(&self, plan: &Plan, shape: Shape<'_>) -> Result<Tally, String> {
        let plan = Plan { addrs: self.addrs.clone(), ..plan.clone() };
        self.run_at(&plan, shape, self.children.len() / 2).await
    }

    /// `replicas` is the number of Redis replicas that must have each write on disk.
    async fn run_at(
        &self,
        plan: &Plan,
        shape: Shape<'_>,
        replicas: usize,
    ) -> Result<Tally, String> {
        let commands = Commands(shape.template);
        match self.system.protocol {
            Protocol::Json | Protocol::Grpc if shape.template.is_some() => {
                Err(format!("{} has no Redis commands; leave it out with --only", self.system.name))
            }
            Protocol::Json => drive(plan, || Json, shape).await,
            Protocol::Resp => drive(plan, || commands, shape).await,
            Protocol::WaitAof => drive(plan, || WaitAof::new(commands, replicas), shape).await,
            Protocol::Grpc => drive(plan, Grpc::default, shape).await,
        }
    }

    /// Total CPU time of all nodes.
    pub(crate) fn cpu(&self) -> Option<Duration> {
        self.children.iter().map(|child| load::cpu_time(child.id())).sum()
    }

    /// Waits until every node accepts a write, or as a replica of Redis stores one.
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
            let write = || self.run_at(&plan, Shape::default(), self.children.len() - 1);
            while write().await.map_or(0, |tally| tally.done) == 0 {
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

async fn drive<W: Wire>(
    plan: &Plan,
    wire: impl Fn() -> W,
    shape: Shape<'_>,
) -> Result<Tally, String> {
    let seed = Cell::new(plan.seed);
    match shape.skew {
        None => pace(plan, wire, shape.rate).await,
        Some(skew) => {
            pace(plan, || skew.wrap(wire(), seed.replace(seed.get() + 1)), shape.rate).await
        }
    }
}

async fn pace<W: Wire>(
    plan: &Plan,
    wire: impl Fn() -> W,
    rate: Option<u32>,
) -> Result<Tally, String> {
    match rate {
        None => load::run(plan, wire, &Count::default()).await,
        Some(rate) => paced::run(plan, wire, rate),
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
