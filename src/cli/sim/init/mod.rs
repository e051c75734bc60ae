//! `sim init`: describes a running cluster as a scenario. It asks only for STATUS and BUCKETS, and
//! copies no address, credential, key or value.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::path::PathBuf;

use clap::Args;
use peerage_client::Call;
use peerage_core::ordering::OrderBy;
use peerage_sim::rehearsal::Rehearsal;
use serde_json::Value;

use super::files;
use super::run::print;
use crate::cli::client::ClientFlags;
use crate::cli::failure::Failure;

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

Examples:
  peerage sim init --addr 127.0.0.1:6379 mine.toml
  peerage sim init --traffic monitor.txt > mine.toml      with a recording as its workload")]
#[command(mut_arg("bucket", |it| it.hide(true)), mut_arg("output", |it| it.hide(true)))]
pub(super) struct Init {
    /// The file to write, which must not exist [default: stdout]
    file: Option<PathBuf>,
    /// Let the scenario replay this saved output of `redis-cli monitor`
    #[arg(long, value_name = "FILE")]
    traffic: Option<PathBuf>,
    #[command(flatten)]
    client: ClientFlags,
}

impl Init {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let mut client = self.client.outside_buckets().client()?;
        let mut ask = |command| {
            let text = client.call(&Call::read(command))?.to_json();
            serde_json::from_str::<Value>(&text).map_err(|it| Failure::unreadable(it.to_string()))
        };
        let mut lines = cluster(&ask("STATUS")?);
        lines.extend(items(&ask("BUCKETS")?["buckets"]).flat_map(bucket));
        if let Some(path) = &self.traffic {
            files::load(None, Some(path))?;
            let path = std::path::absolute(path).unwrap_or_else(|_| path.clone());
            lines.push(format!("\n[traffic]\nfile = {}", Value::from(path.to_string_lossy())));
        }
        // JSON strings are TOML strings, except for this character.
        let text = format!("{}\n{EXAMPLES}", lines.join("\n")).replace('\u{7f}', "\\u007f");
        if let Err(errors) = Rehearsal::from_toml(&text) {
            let line = text.lines().nth(errors[0].line - 1).unwrap_or_default();
            return Err(Failure::Failed(format!(
                "the simulator cannot model this cluster, so nothing was written: `{line}`: {}",
                errors[0].text
            )));
        }
        let Some(path) = &self.file else { return print(&text) };
        File::create_new(path)
            .and_then(|mut file| file.write_all(text.as_bytes()))
            .map_err(|error| Failure::Usage(format!("cannot write {}: {error}", path.display())))
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> + Clone {
    list.as_array().into_iter().flatten()
}

fn cluster(status: &Value) -> Vec<String> {
    let (mut members, standbys): (Vec<_>, Vec<_>) =
        items(&status["members"]).partition(|it| it["partitions"] != 0);
    members.order_by_key(|it| (it["site"].as_str(), it["name"].as_str().map(|it| (it.len(), it))));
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
    let name = if Rehearsal::from_toml(&trial).is_ok() {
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
