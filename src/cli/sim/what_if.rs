//! `sim what-if`: runs a workload through the standard failures, and prints one table.

use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use clap::Args;
use peerage_sim::ParseError;
use peerage_sim::Scenario;
use peerage_sim::rehearsal::summary::span;
use peerage_sim::rehearsal::what_if::{Case, Finding, Stop};
use serde_json::json;

use super::run::{Shape, print};
use super::{clients, files, many, source, verdict};
use crate::cli::failure::Failure;
use crate::cli::output::progress::Progress;
use crate::cli::output::text::counted;

/// The width at which a list of commands goes on in the next line.
const COMMANDS_COLUMNS: usize = 36;
const SECOND_US: u64 = 1_000_000;

/// Arguments of `sim what-if`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Runs the requests of a scenario once without a fault, and then through the loss of each node, zone
and site, each cut between sites, a rolling restart, and each node being slow. It also loses each
node while the next one is slow, or lost too. The scenario's own faults and expectations are left
out. Without requests it sends five everyday commands.

Examples:
  peerage sim init --addr 127.0.0.1:6379 > mine.toml
  peerage sim what-if mine.toml
  peerage sim what-if mine.toml --traffic monitor.txt --at 5s --for 20s")]
pub(super) struct WhatIf {
    /// A scenario file
    file: PathBuf,
    /// Also replay this saved output of `redis-cli monitor`; repeat it to merge several by time
    #[arg(long, value_name = "FILE")]
    traffic: Vec<PathBuf>,
    /// When each fault begins [default: after a sixth of the workload]
    #[arg(long, value_name = "TIME", value_parser = microseconds)]
    at: Option<u64>,
    /// How long it lasts [default: half as long as the workload]
    #[arg(long = "for", value_name = "TIME", value_parser = microseconds)]
    span: Option<u64>,
    /// Run with this seed [default: the file's seed, else 1]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Number of threads; each needs the memory of one run [default: one per core, up to 4]
    #[arg(long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: Option<u16>,
    /// Output format
    #[arg(long, short, value_enum, default_value_t = Shape::Text)]
    output: Shape,
}

impl WhatIf {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let mut scenario = source::load(Some(&self.file), &self.traffic)?;
        scenario.use_redis().map_err(|errors| files::invalid(&self.file, &errors))?;
        scenario.keep_only_workload();
        let seed = self.seed.unwrap_or(scenario.options.seed);
        scenario.options.seed = seed;
        let during = self.during(&scenario.busy_us())?;
        let jobs = self.jobs.map_or_else(|| many::cores().min(4), usize::from);
        let findings = try_all(&scenario, &scenario.cases(&during), jobs)
            .map_err(|error| files::invalid(&self.file, &[error]))?;
        let (name, held) = (&scenario.name, findings.iter().all(|it| it.violations.is_empty()));
        print(&match self.output {
            Shape::Text => text(name, &during, &findings),
            Shape::Json => {
                let object = json!({
                    "name": name, "seed": seed, "held": held,
                    "from_us": during.start, "to_us": during.end, "cases": findings,
                });
                format!("{object}\n")
            }
        })?;
        if held { Ok(()) } else { Err(verdict::broken()) }
    }

    /// The time of each fault. It covers all of a workload that is too short to be divided.
    fn during(&self, busy: &Range<u64>) -> Result<Range<u64>, Failure> {
        let length = (busy.end - busy.start).next_multiple_of(SECOND_US);
        let (lead, span_us) =
            if length < 6 * SECOND_US { (0, 10 * SECOND_US) } else { (length / 6, length / 2) };
        let start = self.at.unwrap_or(busy.start + lead);
        let end = start + self.span.unwrap_or(span_us);
        if start == end || start > busy.end || end <= busy.start {
            let (first, last) = (span(busy.start), span(busy.end));
            return Err(Failure::Usage(format!(
                "no request would meet the fault: they are sent from {first} to {last}; change \
                 --at or --for"
            )));
        }
        Ok(start..end)
    }
}

fn microseconds(text: &str) -> Result<u64, String> {
    let time = humantime::parse_duration(text).ok();
    let us = time.and_then(|it| u64::try_from(it.as_micros()).ok());
    us.filter(|&us| us <= 3_600 * SECOND_US)
        .ok_or_else(|| String::from("a time needs a unit, as in 500ms or 20s, and is at most 1h"))
}

fn try_all(scenario: &Scenario, cases: &[Case], jobs: usize) -> Result<Vec<Finding>, ParseError> {
    let progress = Progress::of("sim", "runs", Some(cases.len() as u64));
    let (next, results) =
        (AtomicUsize::new(0), cases.iter().map(|_| OnceLock::new()).collect::<Vec<_>>());
    let work = || {
        while let Some((case, result)) =
            cases.iter().zip(&results).nth(next.fetch_add(1, Ordering::Relaxed))
        {
            let ending = catch_unwind(AssertUnwindSafe(|| scenario.try_case(case))).unwrap_or_else(
                |panic| {
                    let text = format!("the core panicked: {}", source::panic_text(panic.as_ref()));
                    Ok(Finding {
                        fault: case.name.clone(),
                        violations: vec![text],
                        ..Finding::default()
                    })
                },
            );
            if result.get_or_init(|| ending).is_err() {
                return;
            }
            progress.advance(1, 1);
        }
    };
    std::thread::scope(|scope| (0..jobs.min(cases.len())).for_each(|_| drop(scope.spawn(work))));
    progress.finish();
    results.into_iter().filter_map(OnceLock::into_inner).collect()
}

fn text(name: &str, during: &Range<u64>, findings: &[Finding]) -> String {
    let head = [
        "what if",
        "refused",
        "unknown",
        "aborted",
        "slowest",
        "what stops",
        "for",
        "what is lost",
    ];
    let mut rows = vec![head.map(String::from).to_vec()];
    rows.extend(findings.iter().flat_map(rows_of));
    clients::hide_if_zero(&mut rows, 3);
    let calm = &findings[0];
    let (requests, from, to) =
        (counted(calm.counts.sent, "request"), span(during.start), span(during.end));
    let mut text = format!("{name}: {requests}; each fault lasts from {from} to {to}\n");
    let errors =
        calm.errors.iter().map(|(name, error)| format!("{name} fails without any fault: {error}"));
    text +=
        &clients::remarks(&calm.unsupported, &errors.chain(calm.notes.clone()).collect::<Vec<_>>());
    text.extend(["\n", &clients::table(&rows, &[1, 2, 3, 4, 6]).concat()]);
    for finding in findings {
        text.extend(
            finding.violations.first().map(|it| format!("VIOLATED: {}: {it}\n", finding.fault)),
        );
    }
    text
}

fn rows_of(finding: &Finding) -> Vec<Vec<String>> {
    let (stops, losses) = (stops(finding), losses(finding));
    let mut first = Some([
        finding.fault.clone(),
        finding.counts.refused.to_string(),
        finding.counts.unknown.to_string(),
        finding.counts.aborted.to_string(),
        finding.slowest_us.map_or_else(|| "-".into(), span),
    ]);
    let row = |index: usize| {
        let none = || String::from(if index == 0 { "nothing" } else { "" });
        let mut row = first.take().unwrap_or_default().to_vec();
        row.extend(stops.get(index).cloned().unwrap_or_else(|| [none(), String::new()]));
        row.push(losses.get(index).cloned().unwrap_or_else(none));
        row
    };
    (0..stops.len().max(losses.len()).max(1)).map(row).collect()
}

/// Lines of commands and their longest outage. In each site, those that stop for less than half as
/// long as the worst are listed apart.
fn stops(finding: &Finding) -> Vec<[String; 2]> {
    let (mut groups, mut worst) = (BTreeMap::<_, Vec<&Stop>>::new(), BTreeMap::new());
    for stop in &finding.stops {
        let worst_us = *worst.entry(&stop.site).or_insert(stop.longest_outage_us);
        groups.entry((&stop.site, stop.longest_outage_us < worst_us / 2)).or_default().push(stop);
    }
    let mut lines = Vec::new();
    for ((site, _), stops) in groups {
        let mut names: Vec<&str> = stops.iter().map(|stop| stop.command.as_str()).collect();
        names.sort_unstable();
        if names.len() > 2 && names.len() == finding.commands[site].len() {
            names = vec!["every command"];
        }
        let site = if site.is_empty() { String::new() } else { format!("{site}: ") };
        let mut line = [site + names[0], span(stops[0].longest_outage_us)];
        for name in &names[1..] {
            line[0].push(',');
            if line[0].len() + name.len() >= COMMANDS_COLUMNS {
                lines.push(std::mem::replace(&mut line, [" ".into(), String::new()]));
            }
            line[0].extend([" ", name]);
        }
        lines.push(line);
    }
    lines
}

fn losses(finding: &Finding) -> Vec<String> {
    let exposed = finding
        .only_on
        .iter()
        .map(|(name, count)| format!("{} if {name} never returns", counted(count, "write")));
    let (lost, conflicts) = (finding.lost_writes, finding.keys_with_siblings);
    let lost = (lost > 0).then(|| counted(lost, "acknowledged write"));
    let lost = lost.or_else(|| finding.may_have_lost_writes.then(|| String::from("unknown")));
    let conflicts =
        (conflicts > 0).then(|| format!("{} left with siblings", counted(conflicts, "key")));
    lost.into_iter().chain(exposed).chain(conflicts).collect()
}
