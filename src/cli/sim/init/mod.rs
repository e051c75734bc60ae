//! `sim init`: describes a running cluster as a scenario, which has no address, credential, key or
//! value. On request it records the traffic and measures its keys, into files beside the scenario.

mod measure;
mod record;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use peerage_client::Call;
use peerage_core::ordering::OrderBy;
use peerage_sim::Scenario;
use peerage_sim::rehearsal::keys;
use serde_json::Value;

use super::files;
use super::run::print;
use crate::cli::client::ClientFlags;
use crate::cli::credentials::token;
use crate::cli::failure::Failure;
use crate::cli::host;
use crate::cli::host::tls::TlsFlags;
use crate::cli::output::text::counted;
use crate::tools::import::remote::{Login, Server};
use crate::tools::output_file::{self, Draft, Kind, PRIVATE, PUBLIC, Replace};

/// People edit these files, so none is ever replaced.
const SCENARIO: Kind =
    Kind { name: "a scenario", matches: |_| false, mode: PUBLIC, is_shared: false };
const RECORDING: Kind = Kind { name: "a recording", mode: PRIVATE, ..SCENARIO };
/// The settings of a bucket that a scenario takes as they are.
const POLICY: [&str; 11] = [
    "name",
    "level",
    "r",
    "w",
    "view",
    "value_bytes_max",
    "linearizable",
    "single_partition",
    "convergent",
    "evict",
    "allow_mult",
];
const EXAMPLES: &str = r#"
# Add your own requests and faults, such as these:
#
# [[step]]
# command = "HINCRBY cart:${n%100} items 1"
# rate = 20
#
# [[step]]
# at = "10s"
# do = "crash"
# node = "n1"
# for = "30s"
"#;

/// Arguments of `sim init`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
The scenario has the cluster's nodes, zones, sites, replication factors, latencies and bucket
policies. It has no address, secret, key or value.

--record needs the admin role. Beside mine.toml it writes mine.traffic, with the commands that all
nodes received, and mine.keys, with the types and sizes of their keys. Values, members, messages and
the text arguments of scripts are masked. Keys, fields, channels, patterns, scores, coordinates,
scripts, functions and other numbers are not. A recording ends early at 200,000 commands or 32 MiB.
The exit code is 1 if a node or a key is missing from the files.

Examples:
  peerage sim init --addr 127.0.0.1:6379 mine.toml
  peerage sim init --record 30s mine.toml                 with its traffic and keys
  peerage sim init --traffic monitor.txt > mine.toml      with a recording as its workload")]
#[command(mut_arg("bucket", |it| it.hide(true)), mut_arg("output", |it| it.hide(true)))]
pub(super) struct Init {
    /// The file to write, which must not exist [default: stdout]
    file: Option<PathBuf>,
    /// Let the scenario replay this saved output of `redis-cli monitor`; may be repeated
    #[arg(long, value_name = "FILE")]
    traffic: Vec<PathBuf>,
    /// Look up the types and sizes of that traffic's keys in the cluster, as --record does
    #[arg(long, requires_all = ["traffic", "file"])]
    measure_keys: bool,
    /// Record the cluster's traffic for this time, such as 30s
    #[arg(long, value_name = "TIME", value_parser = recording_time)]
    #[arg(requires = "file", conflicts_with = "traffic")]
    record: Option<Duration>,
    /// Record the real values, for scripts and merge rules that parse them
    #[arg(long, requires = "record")]
    keep_values: bool,
    #[command(flatten)]
    client: ClientFlags,
}

impl Init {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let [traffic_file, keys_file] = self.side_files()?;
        let mut client = self.client.outside_buckets().client()?;
        let mut ask = |command| {
            let text = client.call(&Call::read(command))?.to_json();
            serde_json::from_str::<Value>(&text).map_err(|it| Failure::unreadable(it.to_string()))
        };
        let status = ask("STATUS")?;
        let mut lines = cluster(&status);
        lines.extend(items(&ask("BUCKETS")?["buckets"]).flat_map(bucket));
        let beside =
            |path: &Path| Value::from(path.file_name().unwrap_or_default().to_string_lossy());
        let absolute = |path: &PathBuf| {
            Value::from(
                std::path::absolute(path).unwrap_or_else(|_| path.clone()).to_string_lossy(),
            )
        };
        let traffic = match self.traffic.as_slice() {
            [] => traffic_file.as_deref().map(beside),
            [path] => Some(absolute(path)),
            paths => Some(paths.iter().map(absolute).collect()),
        };
        lines.extend(traffic.map(|it| format!("\n[traffic]\nfile = {it}")));
        lines.extend(keys_file.as_deref().map(|it| format!("keys = {}", beside(it))));
        // JSON strings are TOML strings, except for this character.
        let text = format!("{}\n{EXAMPLES}", lines.join("\n")).replace('\u{7f}', "\\u007f");
        let mut scenario = Scenario::from_toml(&text).map_err(|errors| {
            let line = text.lines().nth(errors[0].line - 1).unwrap_or_default();
            Failure::Failed(format!(
                "the simulator cannot model this cluster, so nothing was written: `{line}`: {}",
                errors[0].text
            ))
        })?;
        let members = self.members(&status);
        let mut is_complete = true;
        if let Some((path, time)) = traffic_file.zip(self.record) {
            is_complete &= self.write_traffic(&path, &members, time)?;
            files::add_traffic(&mut scenario, &[path])?;
        } else if !self.traffic.is_empty() {
            files::add_traffic(&mut scenario, &self.traffic)?;
        }
        if let Some(path) = keys_file {
            is_complete &= self.write_keys(&path, &members, &scenario)?;
        }
        self.file.as_ref().map_or_else(|| print(&text), |path| create(path, &text, &SCENARIO))?;
        let text = "the files were written, but lack what the warnings above name";
        if is_complete { Ok(()) } else { Err(Failure::Failed(String::from(text))) }
    }

    /// The files for the traffic and the keys. All files are tried now, not after a long recording.
    fn side_files(&self) -> Result<[Option<PathBuf>; 2], Failure> {
        let records = self.record.is_some();
        let Some(file) = self.file.as_ref().filter(|_| records || self.measure_keys) else {
            return Ok([None, None]);
        };
        let paths =
            [records.then(|| file.with_extension("traffic")), Some(file.with_extension("keys"))];
        if paths.contains(&self.file) {
            return Err(Failure::Usage("give the scenario a name such as mine.toml".into()));
        }
        for path in std::iter::once(file).chain(paths.iter().flatten()) {
            Draft::begin(&host::system(), path, &RECORDING, Replace::Nothing)?;
        }
        Ok(paths)
    }

    fn members(&self, status: &Value) -> Vec<record::Member> {
        let addr = |member: &Value| match self.client.addr.as_slice() {
            // A single node may not know the address at which its clients reach it.
            [given] if items(&status["members"]).count() == 1 => Some(given.clone()),
            _ if member["reachable"] == true => member["client_addr"].as_str().map(String::from),
            _ => None,
        };
        let ((owners, standbys), mut members) = (owners_and_standbys(status), Vec::new());
        for (prefix, group) in [("n", owners), ("standby", standbys)] {
            for (index, member) in group.into_iter().enumerate() {
                members.push((format!("{prefix}{}", index + 1), addr(member)));
            }
        }
        members
    }

    fn login(&self) -> Result<Login, Failure> {
        let password = token::to_show(self.client.token_file.as_deref())?.map(String::into_bytes);
        let tls = self.client.tls_ca_file.as_deref().map(TlsFlags::trusting).transpose()?;
        Ok(Login { host: host::system(), user: None, password, tls })
    }

    /// Returns whether every node was recorded to the end.
    fn write_traffic(
        &self,
        path: &Path,
        members: &[record::Member],
        time: Duration,
    ) -> Result<bool, Failure> {
        let (recording, is_complete) =
            record::record(members, &self.login()?, time, self.keep_values)?;
        let commands = recording.commands();
        if commands == 0 {
            return Err(Failure::Failed("no client sent a command, so nothing was written".into()));
        }
        create(path, &recording.into_text(), &RECORDING)?;
        eprintln!("wrote {} to {}", counted(commands, "command"), path.display());
        Ok(is_complete)
    }

    /// Returns whether every key was measured.
    fn write_keys(
        &self,
        path: &Path,
        members: &[record::Member],
        scenario: &Scenario,
    ) -> Result<bool, Failure> {
        let (login, needed, mut shapes) = (self.login()?, scenario.needed_keys(), Vec::new());
        let mut addrs =
            self.client.addr.iter().chain(members.iter().filter_map(|it| it.1.as_ref()));
        if let Some(mut server) = addrs.find_map(|addr| Server::open(addr, &login).ok())
            && let Err(error) = measure::measure(&mut server, &needed, &mut shapes)
        {
            eprintln!("warning: {error}");
        }
        let unread = needed.values().map(Vec::len).sum::<usize>() - shapes.len();
        if unread > 0 {
            eprintln!("warning: {} could not be measured", counted(unread, "key"));
        }
        let lines: Vec<String> = shapes.iter().map(ToString::to_string).collect();
        create(path, &format!("{}\n{}\n", keys::HEADER, lines.join("\n")), &RECORDING)?;
        let absent = shapes.iter().filter(|it| !it.exists()).count();
        eprintln!(
            "wrote {} to {}, {absent} of them absent",
            counted(shapes.len(), "key"),
            path.display()
        );
        Ok(unread == 0)
    }
}

fn recording_time(text: &str) -> Result<Duration, &'static str> {
    let time = humantime::parse_duration(text).ok();
    time.filter(|it| (1..=1_800).contains(&it.as_secs())).ok_or("expected 1s to 30m, such as 30s")
}

fn create(path: &Path, text: &str, kind: &Kind) -> Result<(), Failure> {
    output_file::write(&host::system(), path, kind, Replace::Nothing, text.as_bytes())
}

fn items(list: &Value) -> impl Iterator<Item = &Value> + Clone {
    list.as_array().into_iter().flatten()
}

/// The members that store data, in the order of the scenario's nodes, and the others.
fn owners_and_standbys(status: &Value) -> (Vec<&Value>, Vec<&Value>) {
    let (mut members, standbys): (Vec<_>, Vec<_>) =
        items(&status["members"]).partition(|it| it["partitions"] != 0);
    members.order_by_key(|it| (it["site"].as_str(), it["name"].as_str().map(|it| (it.len(), it))));
    (members, standbys)
}

fn cluster(status: &Value) -> Vec<String> {
    let (members, standbys) = owners_and_standbys(status);
    let mut lines = vec![String::from("name = \"my cluster\""), String::from("duration = \"60s\"")];
    lines.push(format!("nodes = {}", members.len()));
    let (mut sites, mut zones) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, Vec<_>>::new());
    for (member, number) in members.iter().zip(1..) {
        let name = format!("n{number}");
        // A node without a name of its own is named by its address.
        if member["name"].as_str().is_some_and(|it| it != name && !it.contains(':')) {
            lines.push(format!("# {name} is {}", member["name"]));
        }
        sites.entry(member["site"].as_str()).or_default().push(name.clone());
        zones.entry(member["zone"].to_string()).or_default().push(name);
    }
    if !standbys.is_empty() {
        lines.push(format!("# Nodes that store no data, left out: {}", standbys.len()));
    }
    lines.push(String::from("\n[cluster]"));
    if status["mode"] == "primary-secondary" {
        lines.push(format!("mode = {}", status["mode"]));
    } else {
        let factors = items(&status["sites"])
            .filter_map(|it| Some(site_factor(it, sites.get(&it["name"].as_str())?)));
        let factor = factors.max();
        lines.extend(factor.or(status["replicas"].as_u64()).map(|factor| format!("n = {factor}")));
        lines.push(format!("partitions = {}", status["partitions"]));
    }
    for (it, number) in items(&status["sites"]).zip(1..).filter(|_| sites.len() > 1) {
        lines.extend(
            sites.get(&it["name"].as_str()).into_iter().flat_map(|nodes| site(it, number, nodes)),
        );
    }
    for (name, nodes) in zones.iter().filter(|_| zones.len() > 1) {
        lines.push(format!("\n[[zone]]\nname = {name}\nnodes = {nodes:?}"));
    }
    lines
}

/// The copies that a site keeps when all its nodes are up. Its `copies` counts only reachable ones.
fn site_factor(site: &Value, nodes: &[String]) -> u64 {
    site["replicas"].as_u64().unwrap_or(0).min(nodes.len() as u64)
}

fn site(site: &Value, number: usize, nodes: &[String]) -> Vec<String> {
    let name = &site["name"];
    let trial = format!("name = 'x'\nnodes = 1\nsite = [{{name = {name}, nodes = ['n1']}}]");
    let name = if Scenario::from_toml(&trial).is_ok() {
        name.to_string()
    } else {
        format!("\"site-{number}\" # {name}")
    };
    let mut lines = vec![format!("\n[[site]]\nname = {name}\nnodes = {nodes:?}")];
    lines.push(format!("replicas = {}", site_factor(site, nodes)));
    if let Some(ms) = site["round_trip_ms"].as_u64() {
        lines.push(format!(
            "latency = \"{}ms\" # one way, from the node that was asked",
            ms.div_ceil(2)
        ));
    } else if site["me"] != true {
        eprintln!(
            "peerage: the round trip to site {} is not known; set its `latency`",
            site["name"]
        );
        lines.push(String::from("latency = \"0ms\" # not measured"));
    }
    lines
}

fn bucket(policy: &Value) -> Vec<String> {
    let mut lines = vec![String::from("\n[[bucket]]")];
    let is_set = |value: &Value| !value.is_null() && *value != false;
    lines.extend(
        POLICY.iter().filter(|&it| is_set(&policy[it])).map(|it| format!("{it} = {}", policy[it])),
    );
    if policy["search"].as_str().is_some_and(|kind| kind != "off") {
        lines.push(String::from("search = \"text\""));
    }
    lines.extend(
        items(&policy["rules"]).map(|it| format!("merge.{} = {}", it["prefix"], it["merge"])),
    );
    lines
}
