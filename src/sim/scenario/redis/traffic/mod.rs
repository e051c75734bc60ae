//! Reads the saved output of `redis-cli monitor` as a workload.
//!
//! Each recorded connection becomes a client that keeps its order and, if it can, its timing. A
//! script runs from its source if the recording has that anywhere. Otherwise a script that repeats
//! its recorded calls takes its place.
//!
//! All recordings together may have 64 MiB and span one hour. Absolute expiry times are moved,
//! except in the arguments of a script that runs from its source. Credentials are left out.

mod lines;
mod masking;
pub(crate) mod recording;
mod stand_ins;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use peerage_core::hash::BucketId;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use super::words::{self, Words};
use super::workload::{Origin, Request, Workload};
use crate::scenario::Place;
use crate::scenario::Scenario;
use crate::scenario::file::ParseError;
use lines::{ClientId, Line};

const CUT_TRANSACTIONS: &str = "transactions that the recording has only in part, left out";
/// The client whose FUNCTION commands run before the start.
const SETUP_CLIENT: &str = "setup";
const SPAN_US_MAX: u64 = 3_600_000_000;
/// Runs the calls in its arguments, each of which follows its number of words.
const REPEAT_CALLS: &str = "local at = 1 while at <= #ARGV do local last = at + ARGV[at] \
                            redis.call(unpack(ARGV, at + 1, last)) at = last + 1 end";

/// The index of a recording, and its errors.
type TrafficErrors = (usize, Vec<ParseError>);

/// Turns lines into requests.
#[derive(Debug, Default)]
struct Replay<'t> {
    start_us: u64,
    /// The nodes of each site that takes traffic.
    groups: Vec<Vec<Place>>,
    sources: BTreeMap<Vec<u8>, Bytes>,
    /// The command that chooses each database and named bucket.
    choices: BTreeMap<u32, Words>,
    origins: BTreeMap<(usize, u32), Arc<Origin>>,
    /// The transaction that each client has begun.
    transactions: BTreeMap<ClientId<'t>, Vec<Words>>,
    /// How often each remark applies.
    remarks: BTreeMap<&'static str, usize>,
}

impl Scenario {
    /// Adds recorded traffic from the start of the run on, and lengthens the run if it is shorter.
    pub fn add_traffic(&mut self, texts: &[String]) -> Result<(), TrafficErrors> {
        let groups = self.nodes_by_site(&self.traffic.via);
        let workload = Arc::make_mut(&mut self.workload);
        let lines = lines::read(texts, &mut workload.notes)?;
        let (loads, lines): (Vec<_>, Vec<_>) = lines
            .into_iter()
            .partition(|it| it.client.1 == SETUP_CLIENT && words::is(&it.words, "FUNCTION"));
        workload.libraries.extend(loads.into_iter().map(|it| it.words));
        let start_us = lines.first().map_or(0, |it| it.unix_us);
        let sources = lines.iter().filter_map(|line| source(&line.words)).collect();
        let mut replay = Replay { start_us, groups, sources, ..Replay::default() };
        for number in 0..16_u32 {
            replay.choices.insert(number, words::of(&["SELECT", &number.to_string()]));
        }
        for name in self.cluster.bucket_changes.iter().filter_map(|it| it.1["bucket"].as_str()) {
            let choice = replay.choices.entry(BucketId::named(name).0);
            choice.or_insert_with(|| words::of(&["KV.BUCKET", name]));
        }
        let mut at_us = 0;
        for line in lines {
            at_us = line.unix_us - replay.start_us;
            let (file, number) = (line.file, line.number);
            replay
                .add(workload, line, at_us)
                .map_err(|text| (file, vec![ParseError { line: number, text }]))?;
        }
        for _ in 0..replay.transactions.len() {
            replay.remark(CUT_TRANSACTIONS);
        }
        workload
            .notes
            .extend(replay.remarks.iter().map(|(text, count)| format!("{text}: {count}")));
        let options = &mut self.options;
        options.duration_us = options.duration_us.max((at_us + 1).next_multiple_of(1_000_000));
        Ok(())
    }

    /// These nodes, or all if there are none, divided into their sites.
    pub(crate) fn nodes_by_site(&self, places: &[Place]) -> Vec<Vec<Place>> {
        let (options, mut groups) = (&self.options, BTreeMap::<_, Vec<_>>::new());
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

    /// The line as it is replayed, unless it is left out.
    fn admit(&mut self, mut line: Line<'t>) -> Option<Line<'t>> {
        if words::is(&line.words, "FUNCTION") && !self.choices.contains_key(&line.database) {
            // Peerage shows the bucket in which it keeps the libraries.
            line.database = 0;
        }
        let is_redacted = line.words.get(1).is_some_and(|it| it == "(redacted)");
        if words::is(&line.words, "AUTH MONITOR") {
            self.remark("AUTH and MONITOR commands, left out");
            return None;
        } else if is_redacted && words::is(&line.words, "HELLO KV.SESSION") {
            self.remark("HELLO and KV.SESSION commands with hidden arguments, left out");
            return None;
        } else if !self.choices.contains_key(&line.database) {
            self.remark("warning: commands in buckets that the scenario lacks, left out");
            return None;
        } else if stand_ins::is_needed(&line.words) {
            let Some(words) = stand_ins::of(&line.words) else {
                self.remark("JSON and HTTP requests such as STATUS, SCAN and SEARCH, left out");
                return None;
            };
            self.remark(
                "warning: JSON and HTTP requests, replayed without values, conditions and levels",
            );
            line.words = words;
        }
        Some(line)
    }

    fn add(&mut self, workload: &mut Workload, line: Line<'t>, at_us: u64) -> Result<(), String> {
        if at_us > SPAN_US_MAX {
            return Err(String::from(
                "this line is more than an hour after the earliest; recordings may span one hour",
            ));
        }
        let Some(Line { client, database, mut words, calls, .. }) = self.admit(line) else {
            return Ok(());
        };
        let name = words::name(&words);
        if name == "HELLO" {
            // The rest holds credentials.
            words.truncate(2);
        } else if name.starts_with("EVALSHA") && words.len() > 2 {
            self.inline_script(&mut words, calls);
        }
        let ends = words::is(&words, "EXEC DISCARD");
        let begun = self.transactions.remove(&client);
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
        (server, name): ClientId<'_>,
        database: u32,
        command: &Words,
    ) -> Arc<Origin> {
        let client = if server == 0 { name.to_owned() } else { format!("{name} #{}", server + 1) };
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
                via: nodes_of(&self.groups, sender, name),
                setup: vec![self.choices[&database].clone()],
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
        self.remark(if calls.is_empty() {
            "warning: scripts with no source or calls in the recording, replayed as empty scripts"
        } else {
            "scripts without a source in the recording, replayed as the calls they made"
        });
        words[1] = REPEAT_CALLS.into();
        words.truncate(words::number::<usize>(&words[2]).unwrap_or(0).saturating_add(3));
        for call in calls {
            words.push(call.len().to_string().into());
            words.extend(call);
        }
    }
}

/// The nodes that a client may use. One with a name such as `n2/17` prefers that node.
fn nodes_of(groups: &[Vec<Place>], sender: usize, name: &str) -> Vec<Place> {
    let node = name.split_once('/').and_then(|it| it.0.strip_prefix('n')?.parse::<usize>().ok());
    for group in groups {
        if let Some(index) = group.iter().position(|place| Some(place + 1) == node) {
            // A sender begins at the position that its index gives.
            let mut nodes = group.clone();
            nodes.swap(index, sender % group.len());
            return nodes;
        }
    }
    groups[sender % groups.len()].clone()
}

/// Moves the absolute expiry times of a recorded command, or of the calls that it repeats.
pub(crate) fn shift_expiries(command: &mut [Bytes], by_ms: i64) {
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
    Some((hex::encode(sum).into(), source.clone()))
}
