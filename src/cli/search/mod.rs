//! `search`, and the commands that manage what it needs: `index` and `model`.

#[cfg(feature = "semantic")]
mod download;
#[cfg(not(feature = "semantic"))]
#[path = "no_download.rs"]
mod download;
pub(super) mod index;
pub(super) mod model;

use std::ffi::OsString;
use std::io::{self, IsTerminal, Write};

use clap::{Args, ValueEnum};
use peerage_client::{Call, Hit, Hits};
use peerage_core::limits::{SEARCH_HITS_DEFAULT, SEARCH_HITS_MAX};

use super::client::{ClientFlags, ReadFlags};
use super::failure::Failure;
use super::output::{Cell, Format, Printer, text};

/// The default timeout, in milliseconds. A node may have to load its model first.
const TIMEOUT_MS: u32 = 10_000;
const COLUMNS: &[&str] = &["key", "score", "snippet", "highlights", "value"];

/// Arguments of `search`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
A bucket needs an index first: peerage bucket set default --search text

Examples:
  peerage search quick fox                     values with both words
  peerage search '(cat OR dog) NOT wolf'
  peerage search '\"brown fox\" jump*'           a phrase and a prefix
  peerage search 'city:London age:>=30'        JSON values and hashes, by their fields
  peerage search section:games --sort -size --all
  peerage search '*' --count-by section
  peerage search --mode semantic 'a tool to edit photos'
  peerage search --mode similar doc:17         values that resemble the value of this key

A search reflects every write that was acknowledged before it, unless you pass --stale.")]
#[expect(clippy::struct_excessive_bools, reason = "they are independent flags")]
pub(crate) struct Search {
    /// What to search for; several arguments are joined by spaces
    #[arg(required_unless_present_any = ["filter", "sort", "count_by"])]
    query: Vec<String>,
    /// How the query is read and hits are ranked
    #[arg(long, default_value = "text")]
    mode: Mode,
    /// Maximum number of hits, up to 1000 [default: 10]
    #[arg(long, value_name = "N")]
    limit: Option<u32>,
    /// Keep only the values that match this query too
    #[arg(long, value_name = "QUERY")]
    filter: Option<String>,
    /// Sort by a field, or by _key; -FIELD is descending
    #[arg(long, value_name = "FIELD", allow_hyphen_values = true)]
    sort: Option<String>,
    /// Count the matches for each value of these fields; only a table then shows the hits too
    #[arg(long, value_name = "FIELDS", value_delimiter = ',')]
    count_by: Vec<String>,
    /// Print all hits, in pages of --limit [default: 1000]; by key, unless sorted or by meaning
    #[arg(long)]
    all: bool,
    /// Continue after a page; a sorted search prints its cursor
    #[arg(long)]
    cursor: Option<String>,
    /// Lowest cosine that counts as a match by meaning, from -1 to 1
    #[arg(long, value_name = "COSINE", allow_negative_numbers = true)]
    threshold: Option<serde_json::Number>,
    /// Reflect every acknowledged write, or fail; this is the default
    #[arg(long)]
    fresh: bool,
    /// Take the indexes as they are, although they may lack recent writes
    #[arg(long, conflicts_with = "fresh")]
    stale: bool,
    /// Leave out what cannot be searched, instead of failing
    #[arg(long)]
    allow_partial: bool,
    #[command(flatten)]
    level: ReadFlags,
    #[command(flatten)]
    client: ClientFlags,
}

/// Values of `--mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Mode {
    /// All words; with OR, NOT, brackets, "phrases", prefix* and field:value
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
        if self.all && self.mode == Mode::Hybrid {
            return Err(Failure::Usage("a hybrid search has one page; use --limit".to_owned()));
        }
        let mut client = self.client.client_with_timeout(TIMEOUT_MS)?;
        let mut page = |cursor: Option<&String>| {
            let call = cursor.iter().fold(self.call(), |call, it| call.text("cursor", it));
            let answer = client.call(&call)?;
            if answer.is_not_found() {
                return Err(Failure::Failed(format!("there is no key {}", self.query.join(" "))));
            }
            let hits = answer.hits();
            hits.map_err(Failure::unreadable)
        };
        let mut found = page(self.cursor.as_ref())?;
        let format = self.client.format();
        let mut rows = (format != Format::Table && self.count_by.is_empty())
            .then(|| Printer::new(format, COLUMNS, io::stdout().lock()));
        let mut shown = 0;
        loop {
            shown += found.hits.len();
            let printed = match &mut rows {
                Some(rows) => found.hits.iter().try_for_each(|hit| print_row(rows, hit)),
                None if format == Format::Table => write!(io::stdout(), "{}", entries(&found)),
                None => Ok(()),
            };
            printed.map_err(Failure::output)?;
            let Some(cursor) = found.cursor.as_ref().filter(|_| self.all) else { break };
            found = page(Some(cursor))?;
        }
        let printed = match rows {
            Some(rows) => rows.end().map(drop),
            None if format == Format::Table => write!(io::stdout(), "{}", summary(shown, &found)),
            None => Ok(()),
        };
        printed.and_then(|()| print_counts(&found, format)).map_err(Failure::output)?;
        print_notes(&found);
        if let Some(cursor) = found.cursor.filter(|_| self.sort.is_some() || self.cursor.is_some())
        {
            eprintln!("peerage: note: --all prints the rest, and --cursor {cursor} the next page");
        } else if self.count_by.is_empty()
            && format != Format::Table
            && self.limit.is_none()
            && self.cursor.is_none()
            && (shown as u64) < found.total
        {
            eprintln!("peerage: note: {shown} of {} matches; see --limit and --all", found.total);
        }
        Ok(())
    }

    /// The order to ask for. Scores change with every write, so pages by score could miss hits.
    fn order(&self) -> Option<&str> {
        let is_by_meaning = matches!(self.mode, Mode::Semantic | Mode::Similar);
        let by_key = (self.all && self.cursor.is_none() && !is_by_meaning).then_some("_key");
        self.sort.as_deref().map(str::trim_start).or(by_key)
    }

    fn call(&self) -> Call {
        let query = self.query.join(" ");
        let mode = self.mode.to_possible_value().expect("no mode is hidden");
        let call = if self.mode == Mode::Similar {
            Call::read("FIND_SIMILAR").text("key", &query)
        } else {
            Call::read("SEARCH").text("query", &query).text("mode", mode.get_name())
        };
        let default = if self.all { SEARCH_HITS_MAX } else { SEARCH_HITS_DEFAULT };
        let call = call.number("limit", self.limit.map_or(default as u64, u64::from));
        let call = self.filter.iter().fold(call, |call, it| call.text("filter", it));
        let call = self.order().iter().fold(call, |call, it| call.text("sort", it));
        let call = call.json("count_by", &serde_json::json!(self.count_by).to_string());
        let call = call.json("fresh", &(self.fresh || !self.stale).to_string());
        let call = call.json("allow_partial", &self.allow_partial.to_string());
        let call =
            self.threshold.iter().fold(call, |call, it| call.json("threshold", &it.to_string()));
        self.level.apply(call)
    }
}

/// For people: each key with its score, and below it the snippet.
pub(super) fn listing(found: &Hits) -> String {
    entries(found) + &summary(found.hits.len(), found)
}

fn summary(shown: usize, found: &Hits) -> String {
    format!("{shown} of {} matches\n", found.total)
}

fn entries(found: &Hits) -> String {
    let is_styled = io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    let marks = if is_styled { ("\x1b[1m", "\x1b[0m") } else { ("[", "]") };
    let entry = |hit: &Hit| {
        format!("{}  {:.3}\n    {}\n", text::printable(&hit.key), hit.score, marked(hit, marks))
    };
    found.hits.iter().map(entry).collect()
}

/// The snippet on one line, without control characters and with marks around its highlights.
fn marked(hit: &Hit, (open, close): (&str, &str)) -> String {
    let mut line = String::new();
    for (at, character) in hit.snippet.chars().enumerate() {
        line.extend(hit.highlights.iter().filter(|(start, _)| *start == at).map(|_| open));
        line.push(if text::is_unprintable(character) { ' ' } else { character });
        line.extend(hit.highlights.iter().filter(|(_, end)| *end == at + 1).map(|_| close));
    }
    line
}

fn print_row(printer: &mut Printer<impl Write>, hit: &Hit) -> io::Result<()> {
    printer.row(&[
        Cell::Bytes(hit.key.clone()),
        Cell::Json(hit.score.to_string()),
        Cell::Text(hit.snippet.clone()),
        Cell::Json(serde_json::to_string(&hit.highlights)?),
        Cell::Bytes(hit.value.clone()),
    ])
}

fn print_counts(found: &Hits, format: Format) -> io::Result<()> {
    if found.counts.is_empty() {
        return Ok(());
    }
    let mut printer = Printer::new(format, &["field", "value", "count"], io::stdout().lock());
    for (field, counts) in &found.counts {
        for it in counts {
            let (field, value) = (Cell::Text(field.clone()), Cell::Text(it.value.clone()));
            printer.row(&[field, value, Cell::Number(it.count)])?;
        }
    }
    printer.end().map(drop)
}

/// Puts a space before each negated condition of a search, like `-city:*`, which would otherwise be
/// read as short flags.
pub(super) fn protect_conditions(args: &mut [OsString]) {
    if args.get(1).is_none_or(|command| command != "search") {
        return;
    }
    for arg in args.iter_mut().take_while(|arg| *arg != "--") {
        let negated = arg.to_str().and_then(|arg| arg.strip_prefix('-'));
        if let Some(rest) = negated.filter(|rest| !rest.starts_with('-') && rest.contains(':')) {
            *arg = format!(" -{rest}").into();
        }
    }
}

/// Tells on stderr why the results may not be what the user expects.
fn print_notes(found: &Hits) {
    for warning in &found.warnings {
        eprintln!("peerage: warning: {}", text::printable_text(warning));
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
