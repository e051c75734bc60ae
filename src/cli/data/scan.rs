//! `scan`: lists the keys of the whole cluster in ring order.

use clap::Args;
use peerage_core::limits;

use super::filter::{self, Content, Filter};
use super::rows::Rows;
use crate::cli::client::{ClientFlags, ReadFlags};
use crate::cli::failure::Failure;
use crate::cli::output::Format;
use crate::cli::output::text::counted;
use crate::tools::json_lines::Record;
use crate::tools::pages::Large;
use crate::tools::parts::{self, Part};

/// Arguments of `scan`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Examples:
  peerage scan                              every key
  peerage scan --prefix user: --limit 20
  peerage scan --match 'user:*:name' --values -o csv
  peerage scan --cursor 2251799813685248    resume a scan, on any node

Keys are returned in ring order, which is the same on every node and unrelated to their names. A key
that exists throughout the scan is returned exactly once.")]
pub(crate) struct Scan {
    #[command(flatten)]
    filter: Filter,
    /// Maximum number of keys to show [default: all]
    #[arg(long, value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Resume from the cursor that an earlier scan printed
    #[arg(long, default_value_t = 0)]
    cursor: u64,
    /// Show values too
    #[arg(long)]
    values: bool,
    #[command(flatten)]
    level: ReadFlags,
    #[command(flatten)]
    client: ClientFlags,
}

impl Scan {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let mut client = self.client.client()?;
        let content = if self.values { Content::KeysAndValues } else { Content::Keys };
        let mut rows = Rows::new(self.client.format(), content);
        let (mut cursor, mut left, mut shown) = (self.cursor, self.limit.unwrap_or(u64::MAX), 0);
        let next = loop {
            let limit = left.min(limits::PAGE_KEYS_MAX as u64);
            let part = (cursor, limit);
            let page = filter::page(&mut client, &self.filter, &self.level, content, part)?;
            left = left.saturating_sub(page.records.len() as u64);
            for (index, record) in page.records.into_iter().enumerate() {
                let mut print = |part: Part, value| {
                    // A table stays in memory, and shows only the start of a value.
                    if !part.is_first() && self.client.format() == Format::Table {
                        return Ok(());
                    }
                    let row = Record { key: record.key.clone(), value };
                    shown += usize::from(part.is_first());
                    rows.add(row, record.shown.kind.as_deref(), part, record.shown.expires_ms)
                        .map_err(Failure::output)
                };
                if let Some(&Large::Shown(bytes)) = page.large.get(&index) {
                    let address = |call| self.level.apply(call);
                    parts::show(&mut client, (&record.key, bytes), &address, print)?;
                } else {
                    print(Part::ONLY, record.shown.value)?;
                }
            }
            match page.next {
                Some(next) if left > 0 => cursor = next,
                next => break next,
            }
        };
        rows.end().map_err(Failure::output)?;
        if let Some(next) = next {
            eprintln!(
                "peerage: {} shown; there may be more; continue with --cursor {next}",
                counted(shown, "key")
            );
        }
        Ok(())
    }
}
