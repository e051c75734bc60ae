//! `search`, and the commands that manage what it needs: `index` and `model`.

#[cfg(feature = "semantic")]
mod download;
#[cfg(not(feature = "semantic"))]
#[path = "no_download.rs"]
mod download;
pub(super) mod index;
pub(super) mod model;
#[cfg(feature = "semantic")]
mod proxy;

use std::io::{self, IsTerminal, Write};

use clap::{Args, ValueEnum};

use super::client::{ClientFlags, ReadLevel};
use super::failure::Failure;
use super::output::{Cell, Format, Printer, text};
use crate::client::{Call, Hit, Hits};

/// The default timeout, in milliseconds. A node may have to load its model first.
const TIMEOUT_MS: u32 = 10_000;

/// Arguments of `search`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
A bucket needs an index first: peerage bucket set default --search text --language english

Examples:
  peerage search quick fox                     values with both words
  peerage search '(cat OR dog) NOT wolf'
  peerage search '\"brown fox\" jump*'           a phrase and a prefix
  peerage search --mode semantic 'a tool to edit photos'
  peerage search --mode similar doc:17         values that resemble the value of this key

A write is found after about a second, or at once with --fresh.")]
pub(crate) struct Search {
    /// What to search for; several arguments are joined by spaces
    #[arg(required = true)]
    query: Vec<String>,
    /// How the query is read and hits are ranked
    #[arg(long, default_value = "text")]
    mode: Mode,
    /// Maximum number of hits, up to 1000
    #[arg(long, value_name = "N", default_value_t = 10)]
    limit: u32,
    /// Lowest cosine that counts as a match by meaning, from -1 to 1
    #[arg(long, value_name = "COSINE", allow_negative_numbers = true)]
    threshold: Option<serde_json::Number>,
    /// Also find what was written a moment ago
    #[arg(long)]
    fresh: bool,
    /// Leave out partitions that cannot be searched, instead of failing
    #[arg(long)]
    allow_partial: bool,
    #[command(flatten)]
    level: ReadLevel,
    #[command(flatten)]
    client: ClientFlags,
}

/// Values of `--mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Mode {
    /// All words; with OR, NOT, brackets, "phrases" and prefix*
    Text,
    /// The same, but any of the words is enough
    Any,
    /// Exactly these words in this order
    Phrase,
    /// A word that begins with the query
    Prefix,
    /// By meaning
    Semantic,
    /// By words and meaning together
    Hybrid,
    /// By meaning, like the value of the key that is given as the query
    Similar,
}

impl Search {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let answer = self.client.client_with_timeout(TIMEOUT_MS)?.call(&self.call())?;
        if answer.is_not_found() {
            return Err(Failure::Failed(format!("there is no key {}", self.query.join(" "))));
        }
        let found = answer.hits().map_err(Failure::unreadable)?;
        let format = self.client.format();
        let printed = if format == Format::Table {
            io::stdout().write_all(listing(&found).as_bytes())
        } else {
            print_rows(&found, format)
        };
        printed.map_err(Failure::output)?;
        print_notes(&found);
        Ok(())
    }

    fn call(&self) -> Call {
        let query = self.query.join(" ");
        let mode = self.mode.to_possible_value().expect("no mode is hidden");
        let call = if self.mode == Mode::Similar {
            Call::read("FIND_SIMILAR").text("key", &query)
        } else {
            Call::read("SEARCH").text("query", &query).text("mode", mode.get_name())
        };
        let call =
            call.number("limit", u64::from(self.limit)).json("fresh", &self.fresh.to_string());
        let call = call.json("allow_partial", &self.allow_partial.to_string());
        let call =
            self.threshold.iter().fold(call, |call, it| call.json("threshold", &it.to_string()));
        self.level.apply(call)
    }
}

/// For people: each key with its score, and below it the snippet.
pub(super) fn listing(found: &Hits) -> String {
    let is_styled = io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    let marks = if is_styled { ("\x1b[1m", "\x1b[0m") } else { ("[", "]") };
    let entry = |hit: &Hit| {
        format!("{}  {:.3}\n    {}\n", text::printable(&hit.key), hit.score, marked(hit, marks))
    };
    let summary = format!("{} of {} matches\n", found.hits.len(), found.total);
    found.hits.iter().map(entry).chain([summary]).collect()
}

/// The snippet on one line, without control characters and with marks around its highlights.
fn marked(hit: &Hit, (open, close): (&str, &str)) -> String {
    let mut line = String::new();
    for (at, character) in hit.snippet.chars().enumerate() {
        line.extend(hit.highlights.iter().filter(|(start, _)| *start == at).map(|_| open));
        line.push(if character.is_control() { ' ' } else { character });
        line.extend(hit.highlights.iter().filter(|(_, end)| *end == at + 1).map(|_| close));
    }
    line
}

fn print_rows(found: &Hits, format: Format) -> io::Result<()> {
    let columns = &["key", "score", "snippet", "highlights", "value"];
    let mut printer = Printer::new(format, columns, io::stdout().lock());
    for hit in &found.hits {
        printer.row(&[
            Cell::Bytes(hit.key.clone()),
            Cell::Json(hit.score.to_string()),
            Cell::Text(hit.snippet.clone()),
            Cell::Json(serde_json::to_string(&hit.highlights)?),
            Cell::Bytes(hit.value.clone()),
        ])?;
    }
    printer.end().map(drop)
}

/// Tells on stderr why the results may not be what the user expects.
fn print_notes(found: &Hits) {
    for warning in &found.warnings {
        eprintln!("peerage: warning: {warning}");
    }
    let notes = [
        (
            found.missing.len() as u64,
            "partitions could not be searched; the results are incomplete",
        ),
        (found.unembedded, "values are not embedded yet, so they cannot be found by meaning"),
        (found.skipped, "values are not UTF-8, so they are not indexed"),
    ];
    for (count, note) in notes.into_iter().filter(|(count, _)| *count > 0) {
        eprintln!("peerage: note: {count} {note}");
    }
}
