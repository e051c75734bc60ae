//! Benchmarks Peerage against Redis, Valkey and etcd in one run, with the same load generator,
//! payload and connection count.
//!
//! All systems are started first and then measured in interleaved time slices, in rotating order,
//! so that background noise affects them equally. Each figure is the median of its slices.
//! `benches/peers/run.sh` fetches any missing systems and runs this.

mod commands;
mod etcd;
mod paced;
mod servers;
mod skewed;
mod wait_aof;

use std::time::Duration;

use clap::{Parser, ValueEnum};
use peerage::load::{Mix, Plan};

use commands::Template;
use servers::{Protocol, Running, SYSTEMS, Shape, System};
use skewed::Skew;

/// Pipeline depth while preloading keys, if the protocol supports pipelining.
const FILL_PIPELINE: usize = 16;
/// Timeout for preloading.
const FILL_WITHIN: Duration = Duration::from_mins(5);

#[derive(Parser, Debug)]
#[command(about = "Peerage beside Redis, Valkey and etcd, driven alike")]
struct Arguments {
    /// Number of connections
    #[arg(long, default_value_t = 50)]
    clients: usize,
    /// Pipeline depth of each connection; always 1 for etcd and at a fixed rate
    #[arg(long, default_value_t = 1)]
    pipeline: usize,
    /// Value size in bytes
    #[arg(long, default_value_t = 100)]
    value_bytes: usize,
    /// Number of keys, all preloaded
    #[arg(long, default_value_t = 10_000)]
    keys: u64,
    /// Duration of a time slice in seconds
    #[arg(long, default_value_t = 2)]
    seconds: u64,
    /// Time slices per system and operation
    #[arg(long, default_value_t = 5)]
    slices: usize,
    /// Also measure each load at these fixed rates, in requests per second
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..))]
    rates: Vec<u32>,
    /// Nodes per cluster; above 1, Redis has replicas and waits for a majority with WAITAOF
    #[arg(long, default_value_t = 1)]
    nodes: usize,
    /// Only the systems with these names
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Only the systems that acknowledge a write once it is on disk
    #[arg(long)]
    durable: bool,
    /// The loads to measure
    #[arg(long, value_enum, value_delimiter = ',', default_value = "set,get,a,b")]
    loads: Vec<Load>,
    /// Passed by `cargo bench`
    #[arg(long, hide = true)]
    bench: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Load {
    /// Writes of uniformly chosen keys
    Set,
    /// Reads of uniformly chosen keys
    Get,
    /// Half reads, half writes, of skewed keys (YCSB A)
    A,
    /// 95 % reads, 5 % writes, of skewed keys (YCSB B)
    B,
    /// INCR of uniformly chosen keys
    Incr,
    /// HSET of uniformly chosen keys
    Hset,
    /// LPUSH to one list
    Lpush,
    /// ZINCRBY of uniformly chosen members of one sorted set
    Zincrby,
}

impl Load {
    fn template(self) -> Option<Template> {
        match self {
            Self::Set | Self::Get | Self::A | Self::B => None,
            Self::Incr => Some(&["INCR", "counter:{key}"]),
            Self::Hset => Some(&["HSET", "hash:{key}", "field", "{value}", "seen", "{count}"]),
            Self::Lpush => Some(&["LPUSH", "list", "{value}"]),
            Self::Zincrby => Some(&["ZINCRBY", "scores", "1", "{key}"]),
        }
    }
}

/// The results of one time slice.
#[derive(Clone, Copy, Debug)]
struct Slice {
    ops_per_s: u64,
    p50_us: u64,
    p99_us: u64,
    /// CPU time per request, in hundredths of a microsecond; 0 if unavailable.
    cpu: u64,
}

fn main() -> Result<(), String> {
    let arguments = Arguments::parse();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| error.to_string())?.block_on(compare(&arguments))
}

async fn compare(arguments: &Arguments) -> Result<(), String> {
    let wanted = |system: &&System| {
        let named = arguments.only.is_empty() || arguments.only.iter().any(|n| n == system.name);
        named && system.runs_on(arguments.nodes) && (system.is_durable() || !arguments.durable)
    };
    let mut running = Vec::new();
    for system in SYSTEMS.iter().filter(wanted) {
        if let Some(why) = system.obstacle() {
            eprintln!("{} is left out: {why}", system.name);
            continue;
        }
        let started = system.start(arguments.nodes).await;
        let started = started.map_err(|why| format!("{}: {why}", system.name))?;
        let plan = plan(arguments, system, Mix::Fill);
        let pipeline = plan.pipeline.max(fill_pipeline(system));
        let plan = Plan { time: FILL_WITHIN, pipeline, ..plan };
        let filled = started.run(&plan, Shape::default()).await?;
        if filled.done != arguments.keys {
            return Err(format!("{}: {:?}", system.name, filled.first_failure));
        }
        let version = system.version().unwrap_or_default();
        println!("{} {version} ({}) is filled", system.name, system.durability);
        running.push(started);
    }
    println!(
        "{} nodes each, {} connections, pipeline {}, {} keys, values of {} bytes, \
         {} slices of {} s",
        arguments.nodes,
        arguments.clients,
        arguments.pipeline,
        arguments.keys,
        arguments.value_bytes,
        arguments.slices,
        arguments.seconds
    );
    for load in &arguments.loads {
        let (name, mix, skew) = match load {
            Load::Set => ("SET", Mix::Set, None),
            Load::Get => ("GET", Mix::Get, None),
            Load::A => ("YCSB A", Mix::Set, Some(Skew::new(arguments.keys, 50))),
            Load::B => ("YCSB B", Mix::Set, Some(Skew::new(arguments.keys, 95))),
            Load::Incr => ("INCR", Mix::Set, None),
            Load::Hset => ("HSET", Mix::Set, None),
            Load::Lpush => ("LPUSH, one key", Mix::Set, None),
            Load::Zincrby => ("ZINCRBY, one key", Mix::Set, None),
        };
        for rate in std::iter::once(None).chain(arguments.rates.iter().copied().map(Some)) {
            let name = rate.map_or_else(|| name.to_owned(), |rate| format!("{name} at {rate}/s"));
            let shape = Shape { skew: skew.as_ref(), template: load.template(), rate };
            show(&name, &running, &alternate(arguments, &running, mix, shape).await?);
        }
    }
    Ok(())
}

/// The slices of each system, measured in rotating order.
async fn alternate(
    arguments: &Arguments,
    running: &[Running],
    mix: Mix,
    shape: Shape<'_>,
) -> Result<Vec<Vec<Slice>>, String> {
    let mut slices = vec![Vec::new(); running.len()];
    for turn in 0..arguments.slices {
        for step in 0..running.len() {
            let index = (turn + step) % running.len();
            let plan = plan(arguments, &running[index].system, mix);
            slices[index].push(measure(&running[index], &plan, shape).await?);
        }
    }
    Ok(slices)
}

fn fill_pipeline(system: &System) -> usize {
    if system.protocol == Protocol::Grpc { 1 } else { FILL_PIPELINE }
}

fn plan(arguments: &Arguments, system: &System, mix: Mix) -> Plan {
    let pipeline = if system.protocol == Protocol::Grpc { 1 } else { arguments.pipeline };
    Plan {
        addrs: Vec::new(),
        clients: arguments.clients,
        pipeline,
        time: Duration::from_secs(arguments.seconds),
        mix,
        keys: arguments.keys,
        value_bytes: arguments.value_bytes,
        seed: 1,
    }
}

async fn measure(running: &Running, plan: &Plan, shape: Shape<'_>) -> Result<Slice, String> {
    let before = running.cpu();
    let tally = running.run(plan, shape).await?;
    let cpu = running.cpu().zip(before).and_then(|(after, before)| after.checked_sub(before));
    if tally.failed > 0 {
        return Err(format!("{}: {:?}", running.system.name, tally.first_failure));
    }
    // A closed loop sends nothing after its time is up. The wait for its last replies does not
    // count, because a `WAITAOF` that no other write follows can take Redis a second.
    let elapsed = if shape.rate.is_some() { tally.elapsed } else { plan.time };
    let us = u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX).max(1);
    let cpu_ns = cpu.map_or(0, |cpu| u64::try_from(cpu.as_nanos()).unwrap_or(u64::MAX));
    Ok(Slice {
        ops_per_s: tally.done.saturating_mul(1_000_000) / us,
        p50_us: tally.latency.value_at_quantile(0.5) / 1_000,
        p99_us: tally.latency.value_at_quantile(0.99) / 1_000,
        cpu: cpu_ns / 10 / tally.done.max(1),
    })
}

/// Prints a Markdown table; ratios are relative to the first system.
fn show(name: &str, running: &[Running], slices: &[Vec<Slice>]) {
    let median = |slices: &[Slice], figure: fn(&Slice) -> u64| {
        let mut figures: Vec<u64> = slices.iter().map(figure).collect();
        figures.sort_unstable();
        figures[figures.len() / 2]
    };
    let hundredths = |number: u64| format!("{}.{:02}", number / 100, number % 100);
    let ratio = |part: u64, whole: u64| hundredths(part * 100 / whole.max(1));
    println!("\n| {name} | durability | ops/s | ratio | CPU us/op | ratio | p50 us | p99 us |");
    println!("| --- | --- | --- | --- | --- | --- | --- | --- |");
    let ops = |slices: &[Slice]| median(slices, |slice| slice.ops_per_s);
    let cpu = |slices: &[Slice]| median(slices, |slice| slice.cpu);
    for (one, figures) in running.iter().zip(slices) {
        println!(
            "| {} | {} | {} | {} | {} | {} | {} | {} |",
            one.system.name,
            one.system.durability,
            ops(figures),
            ratio(ops(figures), ops(&slices[0])),
            hundredths(cpu(figures)),
            ratio(cpu(figures), cpu(&slices[0])),
            median(figures, |slice| slice.p50_us),
            median(figures, |slice| slice.p99_us),
        );
    }
}
