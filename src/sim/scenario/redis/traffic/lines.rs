//! Reads the lines of recordings, and merges them by time.
//!
//! Each file is the recording of one server. So is each part of a file that begins with `OK`, as
//! `cat` leaves them. The last line of a file may be cut short.

use std::collections::BTreeMap;

use peerage_core::ordering::OrderBy;

use super::{TrafficErrors, source};
use crate::scenario::file::ParseError;
use crate::scenario::redis::words::{self, TEXT_CHARS_MAX, Words};
use crate::scenario::redis::workload::WORDS_MAX;

const ERRORS_MAX: usize = 10;
/// A client whose time goes back by more than this shows that the server's clock was set back.
const JITTER_US: u64 = 100_000;
/// Peerage shows a named bucket by its 31-bit id. Lower numbers are taken for databases.
const BUCKET_ID_MIN: u32 = 4_096;
const FORMAT: &str = "expected the output of `redis-cli monitor`, such as \
                      1700000000.123456 [0 127.0.0.1:50000] \"GET\" \"key\"";

/// The index of a server, and the name of a connection to it.
pub(super) type ClientId<'t> = (usize, &'t str);

/// One recorded command.
#[derive(Debug, Default)]
pub(super) struct Line<'t> {
    pub(super) file: usize,
    pub(super) number: usize,
    pub(super) unix_us: u64,
    /// The number of a database, or the id of a named bucket.
    pub(super) database: u32,
    pub(super) client: ClientId<'t>,
    pub(super) words: Words,
    /// What it called, if it is a script.
    pub(super) calls: Vec<Words>,
}

#[derive(Debug, Default)]
struct Reader<'t> {
    lines: Vec<Line<'t>>,
    words: usize,
    server: usize,
    /// The index of the last line of each client of that server.
    last: BTreeMap<&'t str, usize>,
    /// How far its clock was set back.
    set_back_us: u64,
}

/// The commands that clients sent, in the order of time; there is at least one.
pub(super) fn read<'t>(
    texts: &'t [String],
    notes: &mut Vec<String>,
) -> Result<Vec<Line<'t>>, TrafficErrors> {
    let mut reader = Reader::default();
    for (file, text) in texts.iter().enumerate() {
        reader.begin_server();
        let errors = reader.read_file(file, text, notes);
        if !errors.is_empty() {
            return Err((file, errors));
        }
    }
    let mut lines = reader.lines;
    lines.retain(|line| !line.words.is_empty());
    if lines.is_empty() {
        let text = format!("there is no command; {FORMAT}");
        return Err((0, vec![ParseError { line: 1, text }]));
    }
    lines.order_by_key(|line| line.unix_us);
    Ok(lines)
}

impl<'t> Reader<'t> {
    fn begin_server(&mut self) {
        self.server += usize::from(!self.last.is_empty());
        self.last.clear();
        self.set_back_us = 0;
    }

    fn read_file(
        &mut self,
        file: usize,
        text: &'t str,
        notes: &mut Vec<String>,
    ) -> Vec<ParseError> {
        let mut errors = Vec::new();
        let end = if text.contains('\n') { '\n' } else { '\r' };
        for (whole, number) in text.split_inclusive(end).zip(1..) {
            let text = whole.trim().trim_start_matches('+').trim_end_matches("^C");
            if text == "OK" {
                self.begin_server();
            } else if text.starts_with("# warning: ") {
                notes.push(words::printable(&text.as_bytes()[2..], TEXT_CHARS_MAX));
            }
            if ["", "OK"].contains(&text) || text.starts_with('#') || text.starts_with("Error: ") {
                continue;
            }
            let parsed = parse(text);
            let is_whole = |line: &Line<'_>| words::has_its_arguments(&line.words);
            if !whole.ends_with(end)
                && !self.last.is_empty()
                && !parsed.as_ref().is_ok_and(is_whole)
            {
                notes
                    .push(format!("line {number} of the recording is cut short, and was left out"));
            } else if let Err(text) = parsed.and_then(|it| self.add(Line { file, number, ..it })) {
                errors.push(ParseError { line: number, text });
            }
            if errors.len() == ERRORS_MAX || self.words > WORDS_MAX {
                break;
            }
        }
        errors
    }

    fn add(&mut self, mut line: Line<'t>) -> Result<(), String> {
        self.words += line.words.len();
        if self.words > WORDS_MAX {
            return Err(format!(
                "a run takes at most {WORDS_MAX} arguments; cut the recording here"
            ));
        }
        if line.client.1 == "lua" {
            if let Some(script) = self.lines.last_mut().filter(|it| it.client.0 == self.server) {
                script.calls.push(line.words);
            }
            return Ok(());
        }
        line.client.0 = self.server;
        line.unix_us = line.unix_us.saturating_add(self.set_back_us);
        if let Some(index) = self.last.insert(line.client.1, self.lines.len()) {
            if self.lines[index].unix_us.saturating_sub(line.unix_us) > JITTER_US {
                let newest_us = self.lines[self.lines.len() - 1].unix_us;
                let step_us = newest_us.saturating_sub(line.unix_us);
                self.set_back_us += step_us;
                line.unix_us += step_us;
            }
            let previous = &mut self.lines[index];
            line.unix_us = line.unix_us.max(previous.unix_us);
            if got_noscript(previous, &line) {
                previous.words.clear();
            }
        }
        self.lines.push(line);
        Ok(())
    }
}

/// Whether a script did not run, as the next command of its client shows by sending the source.
fn got_noscript(line: &Line<'_>, next: &Line<'_>) -> bool {
    words::is(&line.words, "EVALSHA EVALSHA_RO")
        && line.calls.is_empty()
        && source(&next.words)
            .zip(line.words.get(1))
            .is_some_and(|((sum, _), it)| it.eq_ignore_ascii_case(&sum))
}

pub(super) fn parse(text: &str) -> Result<Line<'_>, String> {
    let head = || {
        let (time, rest) = text.split_once('[')?;
        let (seconds, micros) = time.trim_end().split_once('.').filter(|it| it.1.len() == 6)?;
        let unix_us = format!("{seconds}{micros}").parse::<u64>().ok()?;
        let (place, command) = rest.split_at(rest.find('"')?);
        let (database, client) =
            place.trim_end().strip_suffix(']')?.split_once(char::is_whitespace)?;
        Some((unix_us, database.parse::<u32>().ok()?, client.trim(), command))
    };
    let (unix_us, database, client, command) = head().ok_or(FORMAT)?;
    if (16..BUCKET_ID_MIN).contains(&database) {
        return Err(format!("there is no database {database}; Peerage has 0 to 15"));
    }
    let words = words::split(command)?;
    Ok(Line { unix_us, database, client: (0, client), words, ..Line::default() })
}
