//! Parses the steps, requests and expectations of a scenario file.
//!
//! # Other settings
//!
//! | field | meaning |
//! | --- | --- |
//! | `name` | the scenario's title; required |
//! | `clients` | the only client names that steps may use; by default any |
//! | `planted` | a bug to plant, in a build with the feature `planted-bugs` |
//! | `level` in `[cluster]` | the consistency level of steps that name none; by default `strict` |
//! | `faults` in `[random]` | random faults by name, such as `["crash", "dup"]` |
//!
//! A fault that is only named in `faults` occurs every 5 s (`"crash"`) or in 1 % of messages
//! (`"dup"`).
//!
//! # Faults
//!
//! Each `[[step]]` has `do` and `at`, a time between bootstrap and `duration`. A field that takes
//! one of several words defaults to the first. `crash`, `stop`, `power_loss`, `partition`,
//! `one_way`, `clock` and `drift` take an optional `for`, after which they are undone.
//!
//! A fault is not injected if it would void the guarantees, if its node is down, or if nothing
//! triggers it before the run ends. The run warns of such steps.
//!
//! `groups` is a list such as `[[1, 2], [3]]`, which isolates each unlisted node, or a text such as
//! `"1,2 | 3"`, where the unlisted nodes form another group.
//!
//! # Requests
//!
//! | `do` | effect | fields |
//! | --- | --- | --- |
//! | `get` | reads a key | `key`, `siblings` |
//! | `set` | writes a key | `key`, `value`, `size`, `context`, `ttl` |
//! | `delete` | deletes a key | `key`, `context` |
//! | `expire` | changes a TTL, or without `ttl` removes it | `key`, `ttl`, `only_if` |
//! | `bulk` | writes an atomic batch | `items`, `isolated`, `ttl` |
//! | `scan` | scans all keys, each page through the next node | `limit`, by default 10 |
//! | `count` | counts the keys | |
//! | `explain` | shows the replicas of a key, and checks their report | `key` |
//! | `set_if_absent` | writes a key if it is absent | `key`, `value`, `ttl` |
//! | `set_if_match` | writes a key if it is as this client last read it | `key`, `value`, `ttl` |
//! | `delete_if_match` | deletes a key on the same condition | `key` |
//! | `getset` | writes a key and returns the old value | `key`, `value` |
//! | `getdel` | deletes a key and returns the old value | `key` |
//! | `incr` | adds one to a counter | `key` |
//! | `mget` | reads several keys at once | `keys` |
//!
//! `siblings = true` returns all values and a context. `size` pads a value with dots. `only_if` is
//! `"nx"`, `"xx"`, `"gt"`, `"lt"` or `"xx lt"`. `items` is a list such as `[["KEY", "VALUE"]]`,
//! where an item may add a size. With `isolated`, a batch that cannot be isolated is refused.
//!
//! These steps may set `client` (any name), `via` (the coordinator), `level` and `expect`. The
//! expected reply is `"ok"`, `"refused"` (and never applied), `"unknown"`, or for a read a list of
//! values, which is empty for an absent key. A client that is still waiting for a reply sends its
//! next request once it has one. Each write of a key must have a distinct value, which is how the
//! oracle identifies it.
//!
//! The steps from `set_if_absent` to `mget` are checked for linearizability in primary-secondary
//! mode, or if their key starts with `log:`, or with `lin:` to put it in a linearizable bucket. The
//! two `_if_match` steps need such a key. With any other key, the rest make the run a rehearsal.
//!
//! A write's `context` is `"absent"` (the default), `"empty"`, or `"last_read"`: the token of this
//! client's last read of the key with `siblings`, even if stale or used. Forged tokens are
//! `"other_cluster"`, `"other_key"`, `"future"` (for writes yet to happen) and `"damaged"` (one
//! character changed).
//!
//! Versions that a forged token covers may be lost. All other versions and keys are checked as
//! usual.
//!
//! # Expectations
//!
//! At the end the simulator repairs all links, clocks and disks, and starts every node. It lets
//! ring changes finish, and removed nodes join again as new ones. It then checks each `[[expect]]`.
//! `at = "end"` is optional and is the only time allowed.
//!
//! | `check` | passes if | fields |
//! | --- | --- | --- |
//! | `converged` | all replicas of every key agree within this time of the repair | `within` |
//! | `siblings` | the key holds exactly these values; `[]` means absent | `key`, `values` |

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use peerage_core::api::Consistency;
use peerage_core::hash::Key;
use peerage_core::planted::Bug;
use toml::de::{DeTable, DeValue};

use super::fields::{Fields, Parser, Value};
use super::literals::{self, TIME_US_MAX};
use super::nodes::{NodeNames, listed};
use super::prompt::{RESUME, SYNONYMS};
use super::{ParseError, bounds, check, commands, settings, sites, spans};
use crate::scenario::faults::{Area, CATALOGUE, Fault, Kind, Part, Shape};
use crate::scenario::options::Options;
use crate::scenario::ordered::{Conditional, Verb};
use crate::scenario::outage::Outage;
use crate::scenario::redis::workload::Workload;
use crate::scenario::rehearsal::{Cluster, Lines, Traffic, Warning};
use crate::scenario::sites::Sites;
use crate::scenario::{
    Action, Answered, Context, Expectation, ONLY_IF, Operation, Place, Request, Scenario, Step,
};

/// The kinds of client request.
const QUESTIONS: [&str; 8] = ["get", "set", "delete", "expire", "bulk", "scan", "count", "explain"];
/// Default page size of a scan.
pub(super) const PAGE_KEYS: u32 = 10;
/// The expected outcomes, apart from a read's list of values.
const ANSWERS: [&str; 3] = ["ok", "refused", "unknown"];
/// Maximum `size` of a value, in bytes.
const SIZE_MAX: u64 = 1024 * 1024;
/// The kinds of final expectation.
const CHECKS: [&str; 2] = ["converged", "siblings"];

/// The valid values of a step's `do`.
pub(super) fn words() -> Vec<&'static str> {
    CATALOGUE
        .iter()
        .map(|kind| kind.name)
        .chain(QUESTIONS)
        .chain(Verb::ALL.map(|(word, _)| word))
        .chain(SYNONYMS.map(|(word, _)| word))
        .chain([RESUME])
        .collect()
}

pub(super) fn is_request(word: &str) -> bool {
    QUESTIONS.contains(&word) || verb(word).is_some()
}

/// The context in which steps are parsed.
#[derive(Default)]
pub(super) struct Reader {
    pub(super) nodes: usize,
    pub(super) duration_us: u64,
    pub(super) sites: Sites,
    level: Consistency,
    /// The level that `[cluster]` names.
    pub(super) given_level: Option<Consistency>,
    /// The same for the end of each fault with `for`.
    ends: BTreeMap<usize, u64>,
    /// The offset of each `resume`, by its node and time.
    pub(super) resumes: BTreeMap<(Place, u64), usize>,
    pub(super) warnings: Vec<Warning>,
    pub(super) clients: Vec<String>,
    /// Whether the file lists its clients, so that no step may name another.
    listed: bool,
    pub(super) cluster: Cluster,
    pub(super) workload: Workload,
    /// The offsets of what only a run with Redis commands can do, and of what it cannot.
    pub(super) needs_redis: Vec<usize>,
    pub(super) obstacles: Vec<(usize, &'static str)>,
}

/// Parses a file, reporting errors to `parser`. Also returns the first line that needs a run with
/// Redis commands.
pub(super) fn scenario<'t>(
    table: &'t DeTable<'t>,
    parser: &Parser<'t>,
) -> (Scenario, Option<usize>) {
    let mut top = Fields::new("the file", 0, table);
    let name = top.need(parser, "name").and_then(|value| parser.name(value)).unwrap_or_default();
    let mut options = settings::silent();
    settings::read(parser, "", &mut top, &mut options);
    let bug = top.take("planted").and_then(|value| parser.word(value, "mistake", &Bug::names()));
    options.planted = bug.and_then(Bug::from_name);
    options.bounds = bounds::read(parser, &mut top);
    let level = sections(parser, &mut top, &mut options);
    let mut reader = Reader::new(parser, &mut top, &mut options, level);
    let traffic = top.take("traffic").and_then(|it| reader.traffic(parser, it));
    reader.list_clients(parser, top.take("clients"));
    let mut steps: Vec<(usize, Step)> =
        tables(parser, top.take("step")).flat_map(|value| reader.steps(parser, value)).collect();
    reader.end_pauses(parser, &mut steps);
    let expects: Vec<(usize, Expectation)> =
        tables(parser, top.take("expect")).filter_map(|value| expectation(parser, value)).collect();
    top.end(parser);
    reader.needs_redis.extend(check::first_ordinary_conditional(options.mode, &steps));
    let needs = reader.needs_redis.iter().map(|&at| parser.line(at));
    let first_need = needs.chain(reader.cluster.factors.iter().map(|it| it.0)).min();
    if first_need.is_none() {
        let (ordered, plain) = check::split_ordered(parser, options.mode, &steps);
        check::contradictions(parser, options.clients == 0 && !ordered, &plain, &expects);
    }
    let (lines, steps): (Vec<_>, Vec<_>) = steps
        .into_iter()
        .map(|(at, step)| (parser.line(at), (step, reader.ends.get(&at).copied())))
        .unzip();
    let (steps, step_lines) = spans::with_endings(&steps)
        .into_iter()
        .map(|(step, index)| (step, index.map(|index| lines[index])))
        .unzip();
    let (expects, expect_lines) =
        expects.into_iter().map(|(at, expectation)| (expectation, parser.line(at))).unzip();
    let cause = first_need.map(|line| format!(", which line {line} needs")).unwrap_or_default();
    let obstacles = reader.obstacles.into_iter().map(|(at, what)| ParseError {
        line: parser.line(at),
        text: format!("{what} cannot be in a run with Redis commands{cause}"),
    });
    let scenario = Scenario {
        name: name.into(),
        options,
        clients: reader.clients,
        steps,
        expects,
        traffic: traffic.unwrap_or_default(),
        uses_redis: false,
        cluster: reader.cluster,
        workload: reader.workload.into(),
        obstacles: obstacles.collect(),
        lines: Lines { steps: step_lines, expects: expect_lines },
        warnings: reader.warnings,
    };
    (scenario, first_need)
}

/// Parses the settings tables and returns the default consistency level, if they give one.
fn sections<'t>(
    parser: &Parser<'t>,
    top: &mut Fields<'t>,
    options: &mut Options,
) -> Option<Consistency> {
    let mut usual = None;
    for section in settings::SECTIONS {
        let value = top.take(section);
        let fields = value.and_then(|value| Fields::of(parser, format!("[{section}]"), value));
        let Some(mut fields) = fields else { continue };
        settings::read(parser, section, &mut fields, options);
        if section == "cluster" {
            usual = level(parser, fields.take("level"));
            if !options.partitions.is_power_of_two() {
                let text = "`partitions` must be a power of two, such as 16";
                parser.error(fields.at, text);
            }
        }
        if section == "random"
            && let Some(names) = fields.take("faults")
        {
            settings::named_faults(parser, names, options);
        }
        fields.end(parser);
    }
    usual
}

/// The tables of an optional array.
fn tables<'t>(
    parser: &Parser<'t>,
    list: Option<&'t Value<'t>>,
) -> impl Iterator<Item = &'t Value<'t>> + use<'t> {
    list.and_then(|list| parser.list(list)).unwrap_or_default().iter()
}

pub(super) fn level<'t>(parser: &Parser<'t>, value: Option<&'t Value<'t>>) -> Option<Consistency> {
    let names: Vec<_> = Consistency::VARIANTS.iter().map(|level| level.name()).collect();
    value.and_then(|value| parser.word(value, "level", &names)).and_then(Consistency::from_name)
}

fn key<'t>(parser: &Parser<'t>, value: Option<&'t Value<'t>>) -> Option<Key> {
    value
        .and_then(|value| parser.name(value))
        .map(|name| Key::plain(Bytes::copy_from_slice(name.as_bytes())))
}

fn bytes<'t>(parser: &Parser<'t>, value: &'t Value<'t>) -> Option<Bytes> {
    parser.text(value).map(|text| Bytes::copy_from_slice(text.as_bytes()))
}

/// A list of distinct values.
fn values<'t>(parser: &Parser<'t>, value: &'t Value<'t>) -> Option<Vec<Bytes>> {
    let mut seen = BTreeSet::new();
    let mut values = Vec::new();
    for item in parser.list(value)? {
        let text = bytes(parser, item)?;
        if !seen.insert(text.clone()) {
            parser.error(item.span().start, format!("\"{}\" is listed twice", text.escape_ascii()));
        }
        values.push(text);
    }
    Some(values)
}

/// One `[[expect]]`, with its byte offset.
fn expectation<'t>(parser: &Parser<'t>, value: &'t Value<'t>) -> Option<(usize, Expectation)> {
    let mut fields = Fields::of(parser, "the expectation", value)?;
    if let Some(at) = fields.take("at") {
        parser.word(at, "time of an expectation", &["end"]);
    }
    let check = fields.need(parser, "check").and_then(|v| parser.word(v, "check", &CHECKS))?;
    fields.what = format!("`{check}`");
    let expectation = if check == "converged" {
        let within = fields.need(parser, "within");
        within.and_then(|v| parser.time(v, TIME_US_MAX)).map(Expectation::Converged)
    } else {
        let key = key(parser, fields.need(parser, "key"));
        let values = fields.need(parser, "values").and_then(|v| values(parser, v));
        key.zip(values).map(|(key, values)| Expectation::Values(key, values))
    };
    let at = fields.at;
    fields.end(parser);
    expectation.map(|expectation| (at, expectation))
}

impl Reader {
    /// Reads the sites, zones and buckets, which steps refer to.
    fn new<'t>(
        parser: &Parser<'t>,
        top: &mut Fields<'t>,
        options: &mut Options,
        given_level: Option<Consistency>,
    ) -> Self {
        let (nodes, duration_us) = (options.nodes, options.duration_us);
        let mut reader = Self { nodes, duration_us, given_level, ..Self::default() };
        reader.sites = sites::read(parser, top.take("site"), nodes, &mut reader.cluster);
        options.sites = reader.sites;
        reader.level = given_level.unwrap_or_default();
        let (zones, buckets) = (top.take("zone"), top.take("bucket"));
        tables(parser, zones).for_each(|it| reader.cluster.read_zone(parser, it, options));
        tables(parser, buckets).for_each(|it| reader.cluster.read_bucket(parser, it));
        options.pin =
            top.take("pin").and_then(|value| reader.cluster.read_pin(parser, value, options));
        reader.needs_redis.extend(zones.iter().chain(&buckets).map(|it| it.span().start));
        let given = top.table.get("cluster").and_then(|it| it.get_ref().as_table());
        reader
            .cluster
            .given
            .extend(given.into_iter().flatten().map(|it| it.0.get_ref().to_string()));
        if let Some(random) = top.table.get("random").filter(|_| options.has_random_clients()) {
            reader.obstacles.push((random.span().start, "random clients"));
        }
        let has_outage = options.outage != Outage::default();
        if let Some(random) = top.table.get("random").filter(|_| has_outage) {
            reader.obstacles.push((random.span().start, "an outage"));
        }
        reader
    }

    /// The files and the nodes that `[traffic]` names.
    fn traffic<'t>(&mut self, parser: &Parser<'t>, value: &'t Value<'t>) -> Option<Traffic> {
        let mut fields = Fields::of(parser, "[traffic]", value)?;
        self.needs_redis.push(fields.at);
        let files = fields.take("file").into_iter().flat_map(commands::one_or_more);
        let files = files.filter_map(|it| parser.name(it)).map(String::from).collect();
        let keys_file = fields.take("keys").and_then(|it| parser.name(it)).map(String::from);
        let via = self.via(parser, fields.take("via"));
        fields.end(parser);
        Some(Traffic { files, keys_file, via })
    }

    fn list_clients<'t>(&mut self, parser: &Parser<'t>, value: Option<&'t Value<'t>>) {
        let Some(list) = value.and_then(|value| parser.list(value)) else { return };
        self.listed = true;
        for value in list {
            let Some(name) = parser.name(value) else { continue };
            if self.clients.iter().any(|known| known == name) {
                parser.error(value.span().start, format!("client {name:?} is listed twice"));
            } else {
                self.clients.push(String::from(name));
            }
        }
    }

    /// One step, with its byte offset.
    pub(super) fn step<'t>(
        &mut self,
        parser: &Parser<'t>,
        mut fields: Fields<'t>,
    ) -> Option<(usize, Step)> {
        let kind = fields.table.get("do").and_then(|it| it.get_ref().as_str());
        if kind == Some(commands::REDIS) || fields.table.contains_key("command") {
            self.command_step(parser, fields);
            return None;
        }
        let at_us = fields.need(parser, "at").and_then(|value| self.moment(parser, value));
        let word =
            fields.need(parser, "do").and_then(|value| parser.word(value, "step", &words()))?;
        fields.what = format!("`{word}`");
        let action = match word {
            RESUME => {
                let place = self.node(parser, fields.need(parser, "node"));
                self.resumes.extend(place.zip(at_us).map(|resume| (resume, fields.at)));
                fields.end(parser);
                return None;
            }
            "pause" if !fields.table.contains_key("for") => {
                self.open_pause(parser, &mut fields).map(Action::Fault)
            }
            word if is_request(word) => self.operation(parser, word, &mut fields).map(Action::Ask),
            _ => self.fault(parser, word, &mut fields).map(Action::Fault),
        };
        let (at, start_us) = (fields.at, at_us.unwrap_or(0));
        match &action {
            Some(Action::Ask(operation)) => self.mirror(parser, &fields, start_us, operation),
            Some(Action::Fault(Fault::Client(..))) => {
                self.obstacles.push((at, "a fault of a client"));
            }
            Some(Action::Fault(fault)) if !spans::undoing(fault).is_empty() => {
                // A node that stops gracefully may take over a second to end.
                let min_us = if word == "stop" { 2_000_000 } else { 1 };
                let end_us =
                    fields.take("for").and_then(|it| self.end(parser, it, start_us, min_us));
                self.ends.extend(end_us.map(|end_us| (at, end_us)));
            }
            // Whether an invalid step takes it is not known.
            None if fields.table.contains_key("for") => _ = fields.take("for"),
            Some(Action::Fault(_)) | None => {}
        }
        fields.end(parser);
        let (at_us, action) = at_us.zip(action)?;
        Some((at, Step { at_us, action }))
    }

    /// A time within the run.
    pub(super) fn moment<'t>(&self, parser: &Parser<'t>, value: &'t Value<'t>) -> Option<u64> {
        let at_us = parser.time(value, TIME_US_MAX)?;
        if at_us > self.duration_us {
            let (at, end) = (literals::time_text(at_us), literals::time_text(self.duration_us));
            let text = format!("{at} is after the end: the run lasts {end} (`duration`)");
            parser.error(value.span().start, text);
        }
        Some(at_us)
    }

    /// The end of something that lasts for this long, which must be within the run.
    pub(super) fn end<'t>(
        &self,
        parser: &Parser<'t>,
        span: &'t Value<'t>,
        start_us: u64,
        min_us: u64,
    ) -> Option<u64> {
        let end_us = start_us + parser.time(span, TIME_US_MAX)?;
        let [end, min, duration] = [end_us, min_us, self.duration_us].map(literals::time_text);
        let checked = if end_us < start_us + min_us {
            Err(format!("the minimum is {min}"))
        } else if end_us > self.duration_us {
            Err(format!("it would end at {end}, but the run lasts {duration} (`duration`)"))
        } else {
            Ok(end_us)
        };
        parser.read(span.span().start, checked)
    }

    fn fault<'t>(
        &mut self,
        parser: &Parser<'t>,
        word: &str,
        fields: &mut Fields<'t>,
    ) -> Option<Fault> {
        let kind = Kind::of(word)?;
        // Read all fields before returning early, so that all errors are reported at once.
        let mut parts = Vec::new();
        for (name, shape) in kind.fields {
            let part = match (fields.take(name), shape) {
                (Some(value), _) => self.part(parser, *shape, value),
                (None, Shape::Word(words)) if *name != "point" => Some(Part::Word(words[0])),
                (None, _) => fields.need(parser, name).and(None),
            };
            parts.push(part);
        }
        let parts: Vec<Part> = parts.into_iter().collect::<Option<_>>()?;
        if let [Part::Node(from), Part::Node(to)] = parts.as_slice()
            && from == to
        {
            let (name, _) = kind.fields[1];
            let at = fields.take(name).map_or(fields.at, |value| value.span().start);
            parser.error(at, "the two nodes must be different");
        }
        let fault = Fault::of_parts(word, &parts)?;
        let doubt = self.doubt(kind, &fault, fields);
        self.warnings
            .extend(doubt.map(|text| Warning { line: Some(parser.line(fields.at)), text }));
        Some(fault)
    }

    /// Why a valid fault probably does not do what its author means.
    fn doubt(&self, kind: &Kind, fault: &Fault, fields: &Fields<'_>) -> Option<String> {
        if let Fault::Partition(groups) = fault {
            if groups.iter().any(|group| group.len() == self.nodes) {
                return Some("`partition` cuts no link, because one group has every node".into());
            }
            let unlisted = self.names().unlisted(groups);
            return (unlisted.len() > 1).then(|| {
                format!(
                    "{} are in no group, so each of them is alone; list them to keep them together",
                    listed(&unlisted)
                )
            });
        }
        // An operator asks one node of a site on purpose.
        let named = kind
            .fields
            .iter()
            .filter(|(_, shape)| *shape == Shape::Node && kind.area != Area::Operator);
        named.filter_map(|(field, _)| fields.table.get(*field)?.get_ref().as_str()).find_map(
            |name| {
                let places = self.sites.places(self.sites.named(name)?);
                let (word, first) = (kind.name, listed(&places[..1]));
                (places.len() > 1)
                    .then(|| format!("`{word}` affects only {first}, the first node of {name}"))
            },
        )
    }

    fn part<'t>(
        &mut self,
        parser: &Parser<'t>,
        shape: Shape,
        value: &'t Value<'t>,
    ) -> Option<Part> {
        match shape {
            Shape::Node => self.node(parser, Some(value)).map(Part::Node),
            Shape::Nodes => self.names().list(parser, value).map(Part::Nodes),
            Shape::Groups => self.names().groups(parser, value).map(Part::Groups),
            Shape::Time => parser.time(value, TIME_US_MAX).map(Part::Time),
            Shape::Jump => {
                let text = parser.text(value)?;
                parser.read(value.span().start, literals::jump_ms(text)).map(Part::Jump)
            }
            Shape::Client => self.client(parser, value).map(Part::Client),
            Shape::Number => parser.number(value, 0, u64::MAX).map(Part::Number),
            Shape::Word(words) => {
                let word = parser.word(value, "word", words)?;
                words.iter().find(|known| **known == word).copied().map(Part::Word)
            }
        }
    }

    fn operation<'t>(
        &mut self,
        parser: &Parser<'t>,
        word: &str,
        fields: &mut Fields<'t>,
    ) -> Option<Operation> {
        let client = fields.need(parser, "client").and_then(|value| self.client(parser, value));
        let via = fields.take("via");
        let place = self.node(parser, via);
        let level = level(parser, fields.take("level")).unwrap_or(self.level);
        let request = match word {
            "get" => {
                let key = key(parser, fields.need(parser, "key"));
                let siblings = fields.take("siblings").and_then(|value| parser.flag(value));
                key.map(|key| Request::Get { key, siblings: siblings.unwrap_or(false) })
            }
            "set" => {
                let key = key(parser, fields.need(parser, "key"));
                let value = fields.need(parser, "value").and_then(|value| bytes(parser, value));
                let value = sized(parser, value, fields.take("size"));
                let context = context(parser, fields.take("context"));
                let ttl_us = ttl(parser, fields.take("ttl"));
                key.zip(value).map(|(key, value)| Request::Set { key, value, context, ttl_us })
            }
            "delete" => {
                let key = key(parser, fields.need(parser, "key"));
                let context = context(parser, fields.take("context"));
                key.map(|key| Request::Delete { key, context })
            }
            "expire" => {
                let key = key(parser, fields.need(parser, "key"));
                let ttl_us = ttl(parser, fields.take("ttl"));
                let word =
                    fields.take("only_if").and_then(|v| parser.word(v, "condition", &ONLY_IF));
                let only_if = ONLY_IF.into_iter().find(|known| Some(*known) == word);
                key.map(|key| Request::Expire { key, ttl_us, only_if: only_if.unwrap_or("") })
            }
            "scan" => {
                let limit = fields.take("limit").and_then(|value| parser.number(value, 1, 1_000));
                let limit = limit.and_then(|limit| u32::try_from(limit).ok());
                Some(Request::Scan { limit: limit.unwrap_or(PAGE_KEYS) })
            }
            "count" => Some(Request::Count),
            _ if verb(word).is_some() => {
                conditional(parser, word, fields).map(Request::Conditional)
            }
            "explain" => {
                key(parser, fields.need(parser, "key")).map(|key| Request::Explain { key })
            }
            _ => {
                let isolated = fields.take("isolated").and_then(|value| parser.flag(value));
                let isolated = isolated.unwrap_or(false);
                let ttl_us = ttl(parser, fields.take("ttl"));
                let items = fields.need(parser, "items").and_then(|value| bulk(parser, value));
                items.map(|items| Request::Bulk { items, isolated, ttl_us })
            }
        };
        let expect = fields.take("expect").and_then(|value| {
            let answer = answer(parser, value)?;
            check::answer_fits(parser, value.span().start, word, request.as_ref(), &answer);
            Some(answer)
        });
        let (client, request) = client.zip(request)?;
        Some(Operation { client, via: place, request, level, expect })
    }

    pub(super) fn client<'t>(
        &mut self,
        parser: &Parser<'t>,
        value: &'t Value<'t>,
    ) -> Option<usize> {
        let name = parser.name(value)?;
        let known = self.clients.iter().position(|known| known == name);
        if known.is_none() && self.listed {
            let names: Vec<&str> = self.clients.iter().map(String::as_str).collect();
            let hint = literals::hint(name, &names);
            parser.error(value.span().start, format!("`clients` does not list {name:?}{hint}"));
        }
        known.or_else(|| {
            self.clients.push(String::from(name));
            Some(self.clients.len() - 1)
        })
    }

    /// The index of a node such as `n1`. A site stands for its first node.
    pub(super) fn node<'t>(
        &self,
        parser: &Parser<'t>,
        value: Option<&'t Value<'t>>,
    ) -> Option<Place> {
        self.names().one(parser, value?)?.first().copied()
    }

    pub(super) fn names(&self) -> NodeNames<'_> {
        NodeNames { count: self.nodes, sites: &self.sites }
    }
}

fn verb(word: &str) -> Option<Verb> {
    Verb::ALL.into_iter().find(|(known, _)| *known == word).map(|(_, verb)| verb)
}

fn conditional<'t>(
    parser: &Parser<'t>,
    word: &str,
    fields: &mut Fields<'t>,
) -> Option<Conditional> {
    let verb = verb(word)?;
    let keys: Option<Vec<Key>> = if verb == Verb::GetMany {
        let list = fields.need(parser, "keys").and_then(|value| parser.list(value));
        list.and_then(|list| list.iter().map(|value| key(parser, Some(value))).collect())
    } else {
        key(parser, fields.need(parser, "key")).map(|key| vec![key])
    };
    let (mut value, mut ttl_us) = (Some(Bytes::new()), 0);
    if verb.has_value() {
        value = fields.need(parser, "value").and_then(|value| bytes(parser, value));
        value = sized(parser, value, fields.take("size"));
        ttl_us = ttl(parser, fields.take("ttl"));
    }
    if keys.as_ref().is_some_and(Vec::is_empty) {
        parser.error(fields.at, "`keys` must name at least one key");
    }
    Some(Conditional { verb, keys: keys.filter(|keys| !keys.is_empty())?, value: value?, ttl_us })
}

fn context<'t>(parser: &Parser<'t>, value: Option<&'t Value<'t>>) -> Context {
    let words = Context::ALL.map(|(word, _, _)| word);
    let word = value.and_then(|value| parser.word(value, "context", &words));
    let known = Context::ALL.into_iter().find(|(known, _, _)| Some(*known) == word);
    known.map_or(Context::Absent, |(_, context, _)| context)
}

/// Pads a value with periods to `size` bytes.
fn sized<'t>(
    parser: &Parser<'t>,
    value: Option<Bytes>,
    size: Option<&'t Value<'t>>,
) -> Option<Bytes> {
    let Some(size) = size else { return value };
    let (at, size) = (size.span().start, parser.number(size, 1, SIZE_MAX)?);
    let (mut value, size) = (value?.to_vec(), usize::try_from(size).ok()?);
    if size < value.len() {
        parser.error(at, "the value is longer than this size");
    }
    value.resize(size.max(value.len()), b'.');
    Some(Bytes::from(value))
}

/// Parses a TTL; 0 means no expiry.
fn ttl<'t>(parser: &Parser<'t>, value: Option<&'t Value<'t>>) -> u64 {
    let Some(value) = value else { return 0 };
    let us = parser.time(value, TIME_US_MAX).unwrap_or_default();
    if us == 0 || !us.is_multiple_of(1_000) {
        parser.error(
            value.span().start,
            "`ttl` must be a whole number of milliseconds, such as \"1.5s\"",
        );
    }
    us
}

/// The items of a batch: key-value pairs with distinct keys.
fn bulk<'t>(parser: &Parser<'t>, value: &'t Value<'t>) -> Option<Vec<(Key, Bytes)>> {
    let list = parser.list(value)?;
    let mut items: Vec<(Key, Bytes)> = Vec::new();
    for pair in list {
        let (name, value, size) = match parser.list(pair)? {
            [name, value] => (name, value, None),
            [name, value, size] => (name, value, Some(size)),
            _ => {
                parser.error(pair.span().start, "an item must be [\"KEY\", \"VALUE\"]");
                continue;
            }
        };
        let value = sized(parser, bytes(parser, value), size);
        let Some((key, bytes)) = key(parser, Some(name)).zip(value) else { continue };
        if items.iter().any(|(known, _)| *known == key) {
            let text = format!("key \"{}\" is listed twice", key.bytes.escape_ascii());
            parser.error(name.span().start, text);
        }
        items.push((key, bytes));
    }
    if list.is_empty() {
        parser.error(value.span().start, "a bulk needs at least one item, [\"KEY\", \"VALUE\"]");
    }
    Some(items)
}

/// The expected reply: an outcome, or the values that a read returns.
fn answer<'t>(parser: &Parser<'t>, value: &'t Value<'t>) -> Option<Answered> {
    if matches!(value.get_ref(), DeValue::Array(_)) {
        return values(parser, value).map(Answered::Values);
    }
    let answer = match parser.text(value)? {
        "ok" => Ok(Answered::Ok),
        "refused" => Ok(Answered::Refused),
        "unknown" => Ok(Answered::Unknown),
        text => Err(format!(
            "{text:?} is not a known answer (to expect this value, write `expect = [{text:?}]`){}",
            literals::hint(text, &ANSWERS)
        )),
    };
    parser.read(value.span().start, answer)
}
