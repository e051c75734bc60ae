//! Reads the saved output of `redis-cli monitor` as a workload.
//!
//! Each recorded connection becomes a client that keeps its order and, if it can, its timing. A
//! script runs from its source if the recording has that anywhere. Otherwise a script that repeats
//! its recorded calls takes its place.
//!
//! A recording may have 64 MiB and one hour, and its last line may be cut short. Absolute expiry
//! times are moved, except in the arguments of a script that runs from its source. `AUTH` is left
//! out.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use super::Rehearsal;
use super::words::{self, Words};
use super::workload::{Origin, Request, Workload};
use crate::{ParseError, Place};

const CUT_TRANSACTIONS: &str = "transactions that the recording has only in part, left out";
const ERRORS_MAX: usize = 10;
const SPAN_US_MAX: u64 = 3_600_000_000;
const FORMAT: &str = "expected the output of `redis-cli monitor`, such as \
                      1700000000.123456 [0 127.0.0.1:50000] \"GET\" \"key\"";
/// Runs the calls in its arguments, each of which follows its number of words.
const REPEAT_CALLS: &str = "local at = 1 while at <= #ARGV do local last = at + ARGV[at] \
                            redis.call(unpack(ARGV, at + 1, last)) at = last + 1 end";

/// One recorded command.
#[derive(Debug)]
struct Line<'t> {
    number: usize,
    unix_us: u64,
    database: u8,
    client: &'t str,
    words: Words,
    /// What it called, if it is a script.
    calls: Vec<Words>,
}

/// Turns lines into requests.
#[derive(Debug, Default)]
struct Replay<'t> {
    start_us: u64,
    /// The nodes of each site that takes traffic.
    groups: Vec<Vec<Place>>,
    sources: BTreeMap<Vec<u8>, Bytes>,
    origins: BTreeMap<(usize, u8), Arc<Origin>>,
    /// The transaction that each client has begun.
    transactions: BTreeMap<&'t str, Vec<Words>>,
    /// How often each remark applies.
    remarks: BTreeMap<&'static str, usize>,
}

impl Rehearsal {
    /// Adds recorded traffic from the start of the run on, and lengthens the run if it is shorter.
    pub fn add_traffic(&mut self, text: &str) -> Result<(), Vec<ParseError>> {
        let groups = self.nodes_by_site(&self.traffic_via);
        let workload = Arc::make_mut(&mut self.workload);
        let lines = read_lines(text, &mut workload.notes)?;
        let sources = lines.iter().filter_map(|line| source(&line.words)).collect();
        let mut replay =
            Replay { start_us: lines[0].unix_us, groups, sources, ..Replay::default() };
        let mut at_us = 0;
        for line in lines {
            // The clock of the server may have been set back.
            at_us = line.unix_us.saturating_sub(replay.start_us).max(at_us);
            let number = line.number;
            replay
                .add(workload, line, at_us)
                .map_err(|text| vec![ParseError { line: number, text }])?;
        }
        for _ in 0..replay.transactions.len() {
            replay.remark(CUT_TRANSACTIONS);
        }
        workload
            .notes
            .extend(replay.remarks.iter().map(|(text, count)| format!("{text}: {count}")));
        let options = &mut self.scenario.options;
        options.duration_us = options.duration_us.max((at_us + 1).next_multiple_of(1_000_000));
        Ok(())
    }

    /// These nodes, or all if there are none, divided into their sites.
    pub(super) fn nodes_by_site(&self, places: &[Place]) -> Vec<Vec<Place>> {
        let (options, mut groups) = (&self.scenario.options, BTreeMap::<_, Vec<_>>::new());
        for place in (0..options.nodes).filter(|it| places.is_empty() || places.contains(it)) {
            groups.entry(options.sites().of(place)).or_default().push(place);
        }
        groups.into_values().collect()
    }
}

impl<'t> Replay<'t> {
    fn remark(&mut self, text: &'static str) {
        *self.remarks.entry(text).or_default() += 1;
    }

    fn add(&mut self, workload: &mut Workload, line: Line<'t>, at_us: u64) -> Result<(), String> {
        let Line { client, database, mut words, calls, .. } = line;
        if at_us > SPAN_US_MAX {
            return Err(String::from(
                "a recording may span at most one hour; cut it before this line",
            ));
        }
        if words::is(&words, "AUTH MONITOR") {
            self.remark("AUTH and MONITOR commands, left out");
            return Ok(());
        }
        let name = words::name(&words);
        if name == "HELLO" {
            // The rest holds credentials.
            words.truncate(2);
        } else if name.starts_with("EVALSHA") && words.len() > 2 {
            self.inline_script(&mut words, calls);
        }
        let ends = words::is(&words, "EXEC DISCARD");
        let begun = self.transactions.remove(client);
        if ends && begun.is_none() || name == "MULTI" && begun.is_some() {
            self.remark(CUT_TRANSACTIONS);
        }
        let mut commands = begun.filter(|_| name != "MULTI").unwrap_or_default();
        commands.push(words);
        if !ends && words::is(&commands[0], "MULTI") {
            self.transactions.insert(client, commands);
        } else if !ends || commands.len() > 1 {
            let origin = self.origin(workload, client, database, &commands[0]);
            let mut request = Request::new(at_us, commands, &origin);
            if name.starts_with("EVALSHA") {
                request.label = name;
            }
            workload.push(request)?;
        }
        Ok(())
    }

    fn origin(
        &mut self,
        workload: &mut Workload,
        client: &str,
        database: u8,
        command: &Words,
    ) -> Arc<Origin> {
        // All connections to a Unix socket have one name. One that waits must not stall the rest.
        let sender = match client.starts_with("unix:") {
            true if words::blocks(command) => workload.sender(&format!("{client} blocked"), true),
            true if words::name(command).ends_with("SUBSCRIBE") => {
                workload.sender(&format!("{client} subscribed"), false)
            }
            true | false => {
                workload.sender(&words::printable(client.as_bytes(), words::TEXT_CHARS_MAX), false)
            }
        };
        Arc::clone(self.origins.entry((sender, database)).or_insert_with(|| {
            Arc::new(Origin {
                sender,
                via: self.groups[sender % self.groups.len()].clone(),
                setup: vec![words::of(&["SELECT", &database.to_string()])],
                recorded_ms: Some(self.start_us / 1_000),
                ..Origin::default()
            })
        }))
    }

    /// Turns EVALSHA into EVAL, so that no node can answer NOSCRIPT.
    fn inline_script(&mut self, words: &mut Words, calls: Vec<Words>) {
        words[0] = words::name(words).replace("SHA", "").into();
        if let Some(source) = self.sources.get(&words[1].to_ascii_lowercase()) {
            words[1] = source.clone();
            return;
        }
        self.remark("scripts without a source in the recording, replayed as the calls they made");
        words[1] = REPEAT_CALLS.into();
        words.truncate(words::number::<usize>(&words[2]).unwrap_or(0).saturating_add(3));
        for call in calls {
            words.push(call.len().to_string().into());
            words.extend(call);
        }
    }
}

/// Moves the absolute expiry times of a recorded command, or of the calls that it repeats.
pub(super) fn shift_expiries(command: &mut [Bytes], by_ms: i64) {
    if command.get(1).is_none_or(|source| source != REPEAT_CALLS.as_bytes()) {
        return words::shift_expiry(command, by_ms);
    }
    let keys = command.get(2).and_then(|it| words::number::<usize>(it)).unwrap_or(0);
    let mut at = keys.saturating_add(3);
    while let Some(count) = command.get(at).and_then(|it| words::number::<usize>(it))
        && let Some(call) = command[at + 1..].get_mut(..count)
    {
        words::shift_expiry(call, by_ms);
        at += 1 + count;
    }
}

/// The digest and the source of the script that a command sends.
fn source(words: &Words) -> Option<(Vec<u8>, Bytes)> {
    let loads = words::is(words, "SCRIPT") && words::is(&words[1..], "LOAD");
    let source = if loads {
        words.get(2)
    } else {
        words.get(1).filter(|_| words::is(words, "EVAL EVAL_RO"))
    }?;
    let sum = digest(&SHA1_FOR_LEGACY_USE_ONLY, source);
    Some((
        sum.as_ref().iter().flat_map(|byte| format!("{byte:02x}").into_bytes()).collect(),
        source.clone(),
    ))
}

/// The commands that clients sent; there is at least one.
fn read_lines<'t>(
    text: &'t str,
    notes: &mut Vec<String>,
) -> Result<Vec<Line<'t>>, Vec<ParseError>> {
    let (mut lines, mut errors) = (Vec::<Line<'_>>::new(), Vec::new());
    // The index of each client's last line.
    let mut last = BTreeMap::new();
    let end = if text.contains('\n') { '\n' } else { '\r' };
    for (whole, number) in text.split_inclusive(end).zip(1..) {
        let text = whole.trim().trim_start_matches('+').trim_end_matches("^C");
        if ["", "OK"].contains(&text) || text.starts_with('#') || text.starts_with("Error: ") {
            continue;
        }
        let is_cut = !whole.ends_with(end) && !lines.is_empty();
        match parse(text, number) {
            parsed
                if is_cut
                    && !parsed.as_ref().is_ok_and(|it| words::has_its_arguments(&it.words)) =>
            {
                notes
                    .push(format!("line {number} of the recording is cut short, and was left out"));
            }
            Ok(line) if line.client == "lua" => {
                if let Some(script) = lines.last_mut() {
                    script.calls.push(line.words);
                }
            }
            Ok(line) => {
                if let Some(index) = last.insert(line.client, lines.len())
                    && got_noscript(&lines[index], &line)
                {
                    lines[index].words.clear();
                }
                lines.push(line);
            }
            Err(text) => errors.push(ParseError { line: number, text }),
        }
        if errors.len() == ERRORS_MAX {
            break;
        }
    }
    lines.retain(|line| !line.words.is_empty());
    if lines.is_empty() && errors.is_empty() {
        errors.push(ParseError { line: 1, text: format!("there is no command; {FORMAT}") });
    }
    if errors.is_empty() { Ok(lines) } else { Err(errors) }
}

/// Whether a script did not run, as the next command of its client shows by sending the source.
fn got_noscript(line: &Line<'_>, next: &Line<'_>) -> bool {
    words::is(&line.words, "EVALSHA EVALSHA_RO")
        && line.calls.is_empty()
        && source(&next.words)
            .zip(line.words.get(1))
            .is_some_and(|((sum, _), it)| it.eq_ignore_ascii_case(&sum))
}

fn parse(text: &str, number: usize) -> Result<Line<'_>, String> {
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
    let Ok(database @ 0..16) = u8::try_from(database) else {
        return Err(format!("there is no database {database}; Peerage has 0 to 15"));
    };
    Ok(Line { number, unix_us, database, client, words: words::split(command)?, calls: Vec::new() })
}
