//! `bench throughput`: closed-loop load for each data set size, operation and protocol.
//!
//! The columns of the result:
//!
//! * `keys`: keys loaded beforehand and chosen uniformly; with 0, requests choose from a million
//!   absent keys.
//! * `ops_per_s`, `keys_per_s`: requests and keys per second; they differ for batches.
//! * `p50_us` to `max_us`: latency in microseconds, to three significant digits.
//! * `server_cpu_us`: CPU time per request over all nodes, from `/proc`; empty if that is
//!   unavailable.
//! * `generator`: utilisation of the single-threaded load generator; near 100 % it is the
//!   bottleneck.
//! * `absent`, `failed`: reads that found nothing, and requests that failed.

use std::io::{self, Write};
use std::time::Duration;

use clap::{Args, ValueEnum};
use peerage_client::{Call, Client, Kind};
use tokio::time::interval;

use super::nodes::{NodeFlags, Nodes};
use super::{TICK, machine};
use crate::cli::failure::Failure;
use crate::cli::output::progress::Progress;
use crate::cli::output::text::counted;
use crate::cli::output::{Cell, Format, Printer};
use crate::load::{self, Count, Json, Mix, Plan, Resp, Tally, Wire};
use crate::tools::client::{failure, parse_addr};

/// Pipeline depth while preloading keys.
const FILL_PIPELINE: usize = 64;
/// Timeout for preloading.
const FILL_WITHIN: Duration = Duration::from_mins(10);
/// Timeout for counting the keys of a running cluster.
const COUNT_WITHIN: Duration = Duration::from_mins(1);
/// Size of the key space when no keys are preloaded.
const UNFILLED_KEYS: u64 = 1_000_000;
/// Seed for key selection, the same in every run.
const SEED: u64 = 1;

/// Arguments of `bench throughput`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Without --addr, the benchmark starts temporary nodes for each size and removes them afterwards. With
--addr, it measures the given nodes as they are; the keys that it adds are not removed. They begin
with key:0 or {key:0, and a cluster that already has such keys needs --replace.

Each connection sends --pipeline requests, waits for all replies, and repeats. SERVER_CPU_US is the
CPU time per operation across all nodes, if the operating system reports it. GENERATOR is the CPU
usage of this process: near 100 %, the load generator is the bottleneck.

Examples:
  peerage bench throughput
  peerage bench throughput --sizes 0,1000 --operations get,set --protocols resp --pipeline 16
  peerage bench throughput --nodes 3 --clients 16 --durability interval -o json")]
pub(crate) struct Throughput {
    /// Measure these running nodes instead of starting new ones
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', value_parser = parse_addr)]
    #[arg(conflicts_with_all = ["nodes", "shards", "durability", "data_dir"])]
    addr: Vec<String>,
    /// With --addr, overwrite keys that have the benchmark's names, such as those of an earlier run
    #[arg(long, requires = "addr")]
    replace: bool,
    /// Number of nodes to start
    #[arg(long, value_name = "N", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: u16,
    #[command(flatten)]
    setup: NodeFlags,
    /// Numbers of keys to preload and then access; 0 accesses a million absent keys
    #[arg(long, value_name = "KEYS", value_delimiter = ',')]
    #[arg(default_values_t = [0, 1_000, 10_000, 100_000, 1_000_000])]
    sizes: Vec<u64>,
    /// Operations to measure
    #[arg(long, value_name = "OPERATION", value_delimiter = ',')]
    #[arg(default_values = ["get", "set", "mixed", "bulk"])]
    operations: Vec<Operation>,
    /// Protocols to use
    #[arg(long, value_name = "PROTOCOL", value_delimiter = ',')]
    #[arg(default_values = ["json", "resp"])]
    protocols: Vec<Protocol>,
    /// Number of connections
    #[arg(long, value_name = "N", default_value_t = 50)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=10_000))]
    clients: u16,
    /// Pipeline depth of each connection
    #[arg(long, value_name = "N", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=1_000))]
    pipeline: u16,
    /// Value size in bytes
    #[arg(long, value_name = "N", default_value_t = 100)]
    value_bytes: usize,
    /// Keys per batch
    #[arg(long, value_name = "N", default_value_t = 100)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=10_000))]
    bulk_keys: u16,
    /// Duration of each measurement in seconds
    #[arg(long, value_name = "S", default_value_t = 2)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=3_600))]
    seconds: u64,
    /// Output format [default: table on a terminal, jsonl elsewhere]
    #[arg(long, short, value_name = "FORMAT")]
    output: Option<Format>,
}

/// Values of `--operations`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Operation {
    /// Reads
    Get,
    /// Writes
    Set,
    /// Half reads, half writes
    Mixed,
    /// Atomic batches
    Bulk,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Protocol {
    /// Newline-JSON
    Json,
    /// RESP2, the Redis protocol
    Resp,
}

const COLUMNS: [&str; 16] = [
    "keys",
    "operation",
    "protocol",
    "clients",
    "pipeline",
    "ops_per_s",
    "keys_per_s",
    "p50_us",
    "p90_us",
    "p99_us",
    "p999_us",
    "max_us",
    "server_cpu_us",
    "generator",
    "absent",
    "failed",
];

/// One measurement and its CPU cost.
struct Measured {
    tally: Tally,
    /// CPU time summed over all nodes, if available.
    server_cpu: Option<Duration>,
    generator_cpu: Option<Duration>,
}

impl Throughput {
    pub(crate) async fn run(&self) -> Result<(), Failure> {
        if !self.addr.is_empty() && !self.replace {
            self.refuse_existing_keys().await?;
        }
        let runs = self.sizes.len() * self.operations.len() * self.protocols.len();
        let length_ms = runs as u64 * self.seconds * 1_000;
        let progress = Progress::of("bench", "requests", Some(length_ms));
        let format = self.output.unwrap_or_else(Format::default_for_stdout);
        let mut printer = Printer::new(format, &COLUMNS, Vec::new());
        let mut facts = None;
        let mut nothing_done = None;
        for &keys in &self.sizes {
            let nodes = if self.addr.is_empty() {
                Some(Nodes::start(usize::from(self.nodes), &self.setup).await?)
            } else {
                None
            };
            let addrs = nodes.as_ref().map_or_else(|| self.addr.clone(), Nodes::addrs);
            let pids = nodes.as_ref().map_or_else(|| pids_of(&addrs), Nodes::pids);
            if facts.is_none() {
                let machine = machine::machine(nodes.as_ref().map(Nodes::data_dir));
                facts = Some((machine, machine::set_up(&addrs).await));
            }
            self.fill(&addrs, keys, &progress).await?;
            for &operation in &self.operations {
                for &protocol in &self.protocols {
                    let plan = self.plan(&addrs, keys, operation);
                    let measured = measure(&plan, protocol, &pids, &progress).await?;
                    if measured.tally.done == 0 {
                        nothing_done.clone_from(&measured.tally.first_failure);
                    }
                    let row = self.row(keys, operation, protocol, &measured);
                    printer.row(&row).map_err(Failure::output)?;
                    warn(&measured.tally, &progress);
                }
            }
        }
        eprintln!("bench: {}", progress.finish());
        let (machine, set_up) = facts.unwrap_or_default();
        show(printer, format, &machine, &set_up).map_err(Failure::output)?;
        match nothing_done {
            None => Ok(()),
            Some(why) => Err(Failure::Failed(format!("no request succeeded: {why}"))),
        }
    }

    /// Fails if the running cluster has a key that the benchmark might overwrite.
    async fn refuse_existing_keys(&self) -> Result<(), Failure> {
        let only_reads = self.operations.iter().all(|it| *it == Operation::Get);
        if only_reads && self.sizes.iter().all(|&keys| keys == 0) {
            return Ok(());
        }
        let last = load::key(self.sizes.iter().copied().fold(UNFILLED_KEYS, u64::max) - 1);
        let common = last.bytes().zip(load::key(0).bytes()).take_while(|(a, b)| a == b).count();
        let mut client = Client::new(&self.addr).with_timeout(COUNT_WITHIN);
        for prefix in [last[..common].to_owned(), format!("{{{}", &last[..common])] {
            let answer = client.call(&Call::read("COUNT").text("prefix", &prefix)).await;
            let answer = answer.map_err(|error| failure(&error, Kind::Read))?;
            if let Some(count @ 1..) = answer.number("count") {
                return Err(Failure::Usage(format!(
                    "the benchmark writes keys with the prefix {prefix}, and the cluster has {} \
                     with it; nothing was written. Add --replace to overwrite them",
                    counted(count, "key")
                )));
            }
        }
        Ok(())
    }

    async fn fill(&self, addrs: &[String], keys: u64, progress: &Progress) -> Result<(), Failure> {
        if keys == 0 {
            return Ok(());
        }
        progress.set_status(format!("loading {}", counted(keys, "key")));
        let plan = Plan {
            addrs: addrs.to_vec(),
            clients: usize::from(self.clients),
            pipeline: FILL_PIPELINE,
            time: FILL_WITHIN,
            mix: Mix::Fill,
            keys,
            value_bytes: self.value_bytes,
            seed: SEED,
        };
        let tally = watched(&plan, || Resp, progress, 0).await?;
        if tally.done == keys {
            return Ok(());
        }
        let why = tally.first_failure.unwrap_or_else(|| String::from("timed out"));
        Err(Failure::Failed(format!("only {} of {keys} keys could be loaded: {why}", tally.done)))
    }

    fn plan(&self, addrs: &[String], keys: u64, operation: Operation) -> Plan {
        let keys = if keys == 0 { UNFILLED_KEYS } else { keys };
        let bulk_keys = usize::from(self.bulk_keys);
        let (mix, keys) = match operation {
            Operation::Get => (Mix::Get, keys),
            Operation::Set => (Mix::Set, keys),
            Operation::Mixed => (Mix::Mixed, keys),
            Operation::Bulk => (Mix::Bulk(bulk_keys), keys.div_ceil(u64::from(self.bulk_keys))),
        };
        Plan {
            addrs: addrs.to_vec(),
            clients: usize::from(self.clients),
            pipeline: usize::from(self.pipeline),
            time: Duration::from_secs(self.seconds),
            mix,
            keys,
            value_bytes: self.value_bytes,
            seed: SEED,
        }
    }

    fn row(
        &self,
        keys: u64,
        operation: Operation,
        protocol: Protocol,
        measured: &Measured,
    ) -> [Cell; 16] {
        let tally = &measured.tally;
        let per_second = |count: u64| Cell::Number(per_second(count, tally.elapsed));
        let latency = |share: f64| micros(tally.latency.value_at_quantile(share));
        let keys_of_one = if operation == Operation::Bulk { u64::from(self.bulk_keys) } else { 1 };
        let cpu = measured.server_cpu.and_then(|cpu| cpu_of_one(cpu, tally.done));
        let busy = measured.generator_cpu.map(|cpu| percent(cpu, tally.elapsed));
        [
            Cell::Number(keys),
            Cell::Text(word(&operation)),
            Cell::Text(word(&protocol)),
            Cell::Number(u64::from(self.clients)),
            Cell::Number(u64::from(self.pipeline)),
            per_second(tally.done),
            per_second(tally.done * keys_of_one),
            latency(0.5),
            latency(0.9),
            latency(0.99),
            latency(0.999),
            micros(tally.latency.max()),
            cpu.map_or(Cell::Nothing, Cell::Json),
            busy.map_or(Cell::Nothing, Cell::Text),
            Cell::Number(tally.absent),
            Cell::Number(tally.failed),
        ]
    }
}

async fn measure(
    plan: &Plan,
    protocol: Protocol,
    pids: &[u32],
    progress: &Progress,
) -> Result<Measured, Failure> {
    progress.set_status(format!("{:?} {}, {} keys", plan.mix, word(&protocol), plan.keys));
    let own = std::process::id();
    let before = (cpu_of(pids), load::cpu_time(own));
    let time_ms = u64::try_from(plan.time.as_millis()).unwrap_or(u64::MAX);
    let tally = match protocol {
        Protocol::Json => watched(plan, || Json, progress, time_ms).await?,
        Protocol::Resp => watched(plan, || Resp, progress, time_ms).await?,
    };
    let between = |before: Option<Duration>, after: Option<Duration>| after?.checked_sub(before?);
    Ok(Measured {
        tally,
        server_cpu: between(before.0, cpu_of(pids)),
        generator_cpu: between(before.1, load::cpu_time(own)),
    })
}

/// Runs the load while advancing the progress bar by `units` in total.
async fn watched<W: Wire>(
    plan: &Plan,
    wire: impl Fn() -> W,
    progress: &Progress,
    units: u64,
) -> Result<Tally, Failure> {
    let count = Count::default();
    let loops = load::run(plan, wire, &count);
    tokio::pin!(loops);
    let mut ticks = interval(TICK);
    let (mut seen, mut shown) = (0, 0);
    let tick_units = u64::try_from(TICK.as_millis()).unwrap_or(u64::MAX);
    loop {
        let done = tokio::select! {
            done = &mut loops => Some(done.map_err(Failure::Failed)?),
            _ = ticks.tick() => None,
        };
        let now = count.now();
        let step = if done.is_some() { units - shown } else { tick_units.min(units - shown) };
        progress.advance(now - seen, step);
        (seen, shown) = (now, shown + step);
        if let Some(tally) = done {
            return Ok(tally);
        }
    }
}

/// The local processes that listen on these addresses; empty if any of them is unknown.
fn pids_of(addrs: &[String]) -> Vec<u32> {
    let port = |addr: &String| addr.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
    let pids: Option<Vec<u32>> =
        addrs.iter().map(|addr| port(addr).and_then(load::listener)).collect();
    pids.unwrap_or_default()
}

fn cpu_of(pids: &[u32]) -> Option<Duration> {
    if pids.is_empty() {
        return None;
    }
    pids.iter().map(|pid| load::cpu_time(*pid)).sum()
}

fn per_second(count: u64, time: Duration) -> u64 {
    let us = u64::try_from(time.as_micros()).unwrap_or(u64::MAX).max(1);
    count.saturating_mul(1_000_000) / us
}

fn percent(part: Duration, whole: Duration) -> String {
    format!("{} %", part.as_micros() * 100 / whole.as_micros().max(1))
}

/// CPU time per operation, in microseconds with two decimals.
fn cpu_of_one(cpu: Duration, count: u64) -> Option<String> {
    let hundredths = u64::try_from(cpu.as_nanos()).ok()?.checked_div(count)? / 10;
    Some(format!("{}.{:02}", hundredths / 100, hundredths % 100))
}

fn micros(ns: u64) -> Cell {
    Cell::Number(ns / 1_000)
}

fn word(value: &impl ValueEnum) -> String {
    value.to_possible_value().map_or_else(String::new, |word| word.get_name().to_owned())
}

fn warn(tally: &Tally, progress: &Progress) {
    if let Some(why) = tally.first_failure.as_ref().filter(|_| tally.failed > 0) {
        progress.suspend(|| eprintln!("bench: {} of the requests failed: {why}", tally.failed));
    }
}

fn show(
    printer: Printer<Vec<u8>>,
    format: Format,
    machine: &machine::Facts,
    set_up: &machine::Facts,
) -> io::Result<()> {
    let rows = printer.finish()?;
    let mut out = io::stdout().lock();
    match format {
        Format::Json => {
            let (machine, set_up) = (machine::json(machine), machine::json(set_up));
            let rows = String::from_utf8_lossy(&rows);
            write!(
                out,
                "{{\"machine\":{machine},\n\"set_up\":{set_up},\n\"results\":{}}}\n",
                rows.trim_end()
            )
        }
        Format::Table => {
            writeln!(out, "{}\n{}\n", machine::line(machine), machine::line(set_up))?;
            out.write_all(&rows)
        }
        Format::Jsonl | Format::Csv | Format::Excel => {
            eprintln!("{}\n{}", machine::line(machine), machine::line(set_up));
            out.write_all(&rows)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cost_per_operation_is_rounded_down_to_hundredths() {
        assert_eq!(cpu_of_one(Duration::from_micros(25), 3).as_deref(), Some("8.33"));
        assert_eq!(cpu_of_one(Duration::from_nanos(1_059), 1).as_deref(), Some("1.05"));
        assert_eq!(cpu_of_one(Duration::from_secs(1), 0), None);
        assert_eq!(per_second(10, Duration::from_millis(500)), 20);
        assert_eq!(percent(Duration::from_millis(1), Duration::from_millis(3)), "33 %");
    }
}
