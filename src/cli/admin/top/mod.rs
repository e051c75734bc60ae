//! `top`: the hottest keys, the busiest clients, the largest keys and the sizes of the buckets.

mod activity;
mod largest;
mod shares;
mod sizes;

use std::io::{self, Write};
use std::time::Duration;

use clap::{Args, ValueEnum};

use crate::cli::client::ClientFlags;
use crate::cli::failure::Failure;
use crate::cli::output::text::counted;
use crate::cli::output::{Cell, Format, Printer};
use activity::Activity;
use largest::Largest;
use sizes::Scan;

/// Default request timeout, in milliseconds.
const TIMEOUT_MS: u32 = 5_000;
/// How long the scan for large keys runs unless that list was asked for by name.
const SCAN_TIME: Duration = Duration::from_secs(5);
/// The columns of the formats for programs, which have the rows of all lists in one sequence.
const ALL_COLUMNS: &[&str] = &[
    "list",
    "bucket",
    "key",
    "per_second",
    "reads",
    "writes",
    "requests",
    "host",
    "name",
    "user",
    "connections",
    "type",
    "bytes",
    "length",
    "node",
    "keys",
];

/// Arguments of `top`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Examples:
  peerage top                            hot, clients and largest; scans for at most 5 s
  peerage top largest --bucket sessions  scans every key of one bucket
  peerage top buckets                    keys and bytes by bucket and node
  watch peerage top hot -o table         follows the hottest keys

Hot keys and clients are estimated from samples of the last 10 to 20 seconds, which every member is
asked for. It needs the admin role.
Exit codes: 1 a member did not answer or the scan did not end; what was found is still shown.")]
pub(crate) struct Top {
    /// Show only this list
    list: Option<List>,
    /// Rows of each list, except that of the buckets
    #[arg(long, value_name = "N", default_value_t = 10)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=10_000))]
    limit: u16,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum List {
    /// The keys that are read and written most often
    Hot,
    /// The clients that send the most commands
    Clients,
    /// The keys that take the most bytes; reads every key
    Largest,
    /// The keys and bytes of each bucket, and each node's share by the ring; reads every key
    Buckets,
}

/// One list, ready to be shown.
struct Ranking {
    name: &'static str,
    title: String,
    columns: &'static [&'static str],
    rows: Vec<Vec<Cell>>,
}

impl Top {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let (flags, limit) = (self.client.outside_buckets(), usize::from(self.limit));
        let mut client = flags.client_with_timeout(TIMEOUT_MS)?;
        let buckets = sizes::buckets(&mut client, self.client.bucket.as_deref())?;
        let wants = |list| self.list.is_none_or(|wanted| wanted == list);
        let (mut rankings, mut problems) = (Vec::new(), Vec::new());
        if wants(List::Hot) || wants(List::Clients) {
            let activity = Activity::of_cluster(&mut client, &flags, &mut problems)?;
            rankings.extend(wants(List::Hot).then(|| activity.hottest(&buckets, limit)));
            rankings.extend(wants(List::Clients).then(|| activity.busiest(limit)));
        }
        if self.list == Some(List::Buckets) {
            rankings.push(shares::ranking(&mut client, buckets)?);
        } else if wants(List::Largest) {
            let time = self.list.is_none().then_some(SCAN_TIME);
            let (mut scan, mut largest) = (Scan::new(buckets), Largest::new(limit));
            match scan.run(&mut client, time, |key| largest.add(key)) {
                Err(failure) if rankings.is_empty() && scan.keys == 0 => return Err(failure),
                Err(failure) => problems.push(format!("the scan failed: {failure}")),
                Ok(()) if !scan.is_complete() => problems.push(format!(
                    "the scan stopped after {}; `peerage top largest` reads all keys",
                    counted(scan.keys, "key")
                )),
                Ok(()) => {}
            }
            rankings.push(largest.into_ranking(&scan));
        }
        show(&rankings, self.client.format(), &mut io::stdout().lock()).map_err(Failure::output)?;
        if problems.is_empty() {
            return Ok(());
        }
        Err(Failure::Failed(format!("the lists are incomplete:\n  {}", problems.join("\n  "))))
    }
}

fn show(rankings: &[Ranking], format: Format, out: &mut impl Write) -> io::Result<()> {
    if format == Format::Table {
        for (index, ranking) in rankings.iter().enumerate() {
            let gap = if index == 0 { "" } else { "\n" };
            let ending = if ranking.rows.is_empty() { ": none" } else { "" };
            writeln!(out, "{gap}{}{ending}", ranking.title)?;
            let mut printer = Printer::new(format, ranking.columns, &mut *out);
            ranking.rows.iter().try_for_each(|row| printer.row(row))?;
            printer.end()?;
        }
        return Ok(());
    }
    let mut printer = Printer::new(format, ALL_COLUMNS, out);
    for ranking in rankings {
        for row in &ranking.rows {
            let cell = |column: &&str| match ranking.columns.iter().position(|it| it == column) {
                Some(index) => row[index].clone(),
                None if *column == "list" => Cell::Text(ranking.name.to_owned()),
                None => Cell::Nothing,
            };
            printer.row(&ALL_COLUMNS.iter().map(cell).collect::<Vec<_>>())?;
        }
    }
    printer.end().map(|_rows| ())
}
