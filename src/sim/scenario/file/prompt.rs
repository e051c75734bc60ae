//! Rewrites a step in the words of the `dev` prompt as the ordinary steps that it stands for.
//!
//! # Words of the `dev` prompt
//!
//! `do` may be a line as at the prompt of `peerage dev`. The step takes its other fields as usual.
//!
//! | `do` | stands for |
//! | --- | --- |
//! | `"kill 2"`, `"restart 2"` | `crash` and `start`; a list or a site stands for all its nodes |
//! | `"pause 2"`, `"resume 2"` | a `pause` that lasts until the `resume`, unless it has `for` |
//! | `"remove 2"` and so on | any fault with that `node` |
//! | `"partition 1,2 \| 3"` | `partition`, where the unlisted nodes form another group |
//! | `"cut 1 -> 2,3"` | `one_way` for each pair |
//! | `"set KEY VALUE"`, `"put KEY VALUE"` | `set` |
//! | `"get KEY"`, `"del KEY"` and so on | any request with that `key` |
//!
//! A request may begin with its node, and end with `--level`, `--context`, `--ttl` or `--siblings`,
//! as in `"@2 get cart --level one"`. Requests that name no `client` share one for each node.
//! A request that names no node goes to its client's current node, or else to n1, even if n1 is
//! down.
//!
//! These words also work with fields, as in `do = "kill"` and `node = 2`.

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::fields::{Fields, Parser, Value};
use super::nodes::listed;
use super::steps::{self, Reader};
use crate::scenario::faults::{Fault, Kind};
use crate::scenario::rehearsal::Warning;
use crate::scenario::{Action, Step};

/// The words of the prompt, and those of scenarios that they stand for.
pub(super) const SYNONYMS: [(&str, &str); 5] = [
    ("kill", "crash"),
    ("restart", "start"),
    ("cut", "one_way"),
    ("put", "set"),
    ("del", "delete"),
];
pub(super) const RESUME: &str = "resume";
/// The commands of the prompt that are no steps, and what a scenario does instead.
const NO_STEPS: [(&str, &str); 5] = [
    ("wait", "give the next step a later `at`"),
    ("latency", "set `delay` in [network], or `latency` in a [[site]]"),
    ("level", "give the request a `level`, or set `level` in [cluster]"),
    ("status", "`explain KEY` shows which replicas answer"),
    ("search", "use `command = \"KV.SEARCH ...\"`"),
];
const OPTIONS: &str = "--level, --context, --ttl and --siblings";
/// Words that look like an option when they follow a value, and how a step gives that option.
const OPTION_WORDS: [(&[&str], &str); 4] = [
    (&["ex", "px", "ttl"], "a TTL is written as in `--ttl 10s`"),
    (&["level"], "a level is written as in `--level one`"),
    (&["context"], "a context is written as in `--context last_read`"),
    (&["nx", "xx", "get", "exat", "pxat", "keepttl"], "the options of Redis need `command`"),
];
/// The length of a pause until its `resume` has been found.
const UNTIL_RESUMED: u64 = u64::MAX;

/// A line of the prompt, as the `do` and the other fields of a step.
struct Line {
    word: String,
    fields: Vec<(&'static str, DeValue<'static>)>,
}

impl Reader {
    /// The steps that one `[[step]]` stands for, each with its byte offset.
    pub(super) fn steps<'t>(
        &mut self,
        parser: &Parser<'t>,
        value: &'t Value<'t>,
    ) -> Vec<(usize, Step)> {
        let Some(fields) = Fields::of(parser, "the step", value) else { return Vec::new() };
        let Some((at, line)) = prompt_line(fields.table) else {
            return self.step(parser, fields).into_iter().collect();
        };
        let Some(line) = parser.read(at, Line::parse(line)) else { return Vec::new() };
        self.warnings
            .extend(line.doubt().map(|text| Warning { line: Some(parser.line(at)), text }));
        let mut table = fields.table.clone();
        insert(&mut table, at, "do", text(&line.word));
        for (name, value) in line.fields {
            if insert(&mut table, at, name, value) {
                parser.error(at, format!("`do` already gives `{name}`; give it only once"));
            }
        }
        if steps::is_request(&line.word) && !table.contains_key("client") {
            let via = self.node(parser, table.get("via"));
            let client = via.map_or_else(|| "client".into(), |place| format!("@{}", place + 1));
            insert(&mut table, at, "client", text(&client));
        }
        let names: &[_] = match line.word.as_str() {
            "one_way" => &["from", "to"],
            "crash" | "stop" | "start" | "pause" | RESUME => &["node"],
            _ => &[],
        };
        self.step_for_each_node(parser, fields.at, &mut table, names)
    }

    /// Reads the step once for each combination of the nodes in the fields with these names.
    fn step_for_each_node(
        &mut self,
        parser: &Parser<'_>,
        at: usize,
        table: &mut DeTable<'_>,
        names: &[&'static str],
    ) -> Vec<(usize, Step)> {
        let next = names.first().and_then(|&name| Some((name, table.remove(name)?)));
        let Some((name, value)) = next else {
            return self.step(parser, Fields::new("the step", at, table)).into_iter().collect();
        };
        let (mut steps, start) = (Vec::new(), value.span().start);
        for place in self.names().list(parser, &value).unwrap_or_default() {
            insert(table, start, name, text(&listed(&[place])));
            steps.extend(self.step_for_each_node(parser, at, table, &names[1..]));
        }
        insert(table, start, name, value.into_inner());
        steps
    }

    /// A `pause` without `for`.
    pub(super) fn open_pause<'t>(
        &self,
        parser: &Parser<'t>,
        fields: &mut Fields<'t>,
    ) -> Option<Fault> {
        let place = self.node(parser, fields.need(parser, "node"))?;
        Some(Fault::Pause(place, UNTIL_RESUMED))
    }

    /// Ends each such pause at the next `resume` of its node.
    pub(super) fn end_pauses(&self, parser: &Parser<'_>, steps: &mut [(usize, Step)]) {
        let mut unused = self.resumes.clone();
        for (at, Step { at_us, action }) in steps {
            let Action::Fault(Fault::Pause(place, span_us @ UNTIL_RESUMED)) = action else {
                continue;
            };
            match self.resumes.range((*place, *at_us + 1)..=(*place, u64::MAX)).next() {
                Some((resume @ (_, end_us), _)) => {
                    *span_us = end_us - *at_us;
                    unused.remove(resume);
                }
                None => parser.error(*at, "`pause` is missing `for`, or a later `resume`"),
            }
        }
        for ((place, _), at) in unused {
            let text = format!("`resume` needs an earlier `pause` of n{} without `for`", place + 1);
            parser.error(at, text);
        }
    }
}

impl Line {
    fn parse(line: &str) -> Result<Self, String> {
        let (via, line) = match line.trim_start().strip_prefix('@').map(first_word) {
            Some((via, rest)) => (Some(via), rest),
            None => (None, line),
        };
        let (given, rest) = first_word(line);
        let given = given.to_ascii_lowercase();
        if let Some((_, instead)) = NO_STEPS.iter().find(|(word, _)| *word == given) {
            return Err(format!("a scenario has no step `{given}`; {instead}"));
        }
        let synonym = SYNONYMS.iter().find(|(word, _)| *word == given);
        let word = synonym.map_or(given, |(_, word)| (*word).to_owned());
        let fields = via.map(|via| ("via", text(via))).into_iter().collect();
        let mut line = Self { word, fields };
        // An unknown word is reported with the step.
        if !rest.is_empty() && steps::words().contains(&line.word.as_str()) {
            line.add_arguments(rest)?;
        }
        Ok(line)
    }

    /// Warns of a value that seems to include an option, as in `set k v EX 10`.
    fn doubt(&self) -> Option<String> {
        let value = self.fields.iter().find(|(name, _)| *name == "value")?.1.as_str()?;
        value.split_whitespace().skip(1).find_map(|word| {
            let name = word.trim_start_matches('-').split('=').next()?.to_ascii_lowercase();
            let (_, advice) =
                OPTION_WORDS.iter().find(|(names, _)| names.contains(&name.as_str()))?;
            Some(format!("all of {value:?} is stored as the value; {advice}"))
        })
    }

    fn add_arguments(&mut self, rest: &str) -> Result<(), String> {
        let first_field = Kind::of(&self.word).and_then(|kind| kind.fields.first());
        match (self.word.as_str(), first_field) {
            (word, _) if steps::is_request(word) => self.add_request(rest)?,
            (RESUME, _) => self.fields.push(("node", text(rest))),
            (_, Some(("from", _))) => {
                let (from, to) = rest
                    .split_once("->")
                    .or_else(|| rest.split_once(' ').filter(|_| !rest.contains(',')))
                    .ok_or("expected a direction, such as: cut 1 -> 2,3")?;
                self.fields.extend([("from", text(from)), ("to", text(to))]);
            }
            (_, Some(&(name, _))) => self.fields.push((name, text(rest))),
            (word, None) => return Err(format!("nothing may follow `{word}` in `do`")),
        }
        Ok(())
    }

    fn add_request(&mut self, rest: &str) -> Result<(), String> {
        let mut parts = rest.split(" --");
        let (key, value) = first_word(parts.next().unwrap_or_default());
        if rest.starts_with("--") || !self.word.contains("set") && !value.is_empty() {
            return Err(format!("`{}` takes one key, and its options come last", self.word));
        }
        if [key, value].iter().any(|word| word.starts_with(['"', '\''])) {
            return Err("`do` takes no quotes; leave them out, or use `key` and `value`".into());
        }
        self.fields.push(("key", text(key)));
        self.fields.extend((!value.is_empty()).then(|| ("value", text(value))));
        for option in parts {
            let field = match option.split_once('=').unwrap_or_else(|| first_word(option)) {
                ("level", level) => ("level", text(level)),
                ("context", context) => ("context", text(context)),
                ("ttl", ttl) => ("ttl", text(ttl)),
                ("siblings", "") => ("siblings", DeValue::Boolean(true)),
                _ => return Err(format!("--{option} is not one of {OPTIONS}")),
            };
            if self.fields.iter().any(|(name, _)| *name == field.0) {
                return Err(format!("--{} is given twice", field.0));
            }
            self.fields.push(field);
        }
        Ok(())
    }
}

/// The offset and the text of a step's `do`, unless it is an ordinary step.
fn prompt_line<'t>(table: &'t DeTable<'t>) -> Option<(usize, &'t str)> {
    let value = table.get("do").filter(|_| !table.contains_key("command"))?;
    let line = value.get_ref().as_str()?;
    let is_fault = Kind::of(line).is_some() && (line != "pause" || table.contains_key("for"));
    let is_request = steps::is_request(line) && table.contains_key("client");
    (!is_fault && !is_request).then_some((value.span().start, line))
}

fn first_word(line: &str) -> (&str, &str) {
    let line = line.trim();
    line.split_once(char::is_whitespace).map_or((line, ""), |(word, rest)| (word, rest.trim()))
}

fn text(text: &str) -> DeValue<'static> {
    DeValue::String(text.trim().to_owned().into())
}

/// Sets a field as if it stood at offset `at`. Returns whether the table had that field already.
fn insert<'t>(table: &mut DeTable<'t>, at: usize, name: &'static str, value: DeValue<'t>) -> bool {
    table.insert(Spanned::new(at..at, name.into()), Spanned::new(at..at, value)).is_some()
}
