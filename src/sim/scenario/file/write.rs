//! Serialises a scenario as TOML.

use std::fmt::Write as _;

use bytes::Bytes;
use peerage_core::api::Consistency;
use peerage_core::hash::Key;

use super::literals::{jump_text, quoted, time_text};
use super::steps::PAGE_KEYS;
use super::{settings, sites};
use crate::scenario::faults::{Fault, Kind, Part};
use crate::scenario::ordered::{Conditional, Verb};
use crate::scenario::{
    Action, Answered, Context, Expectation, Operation, Place, Request, Scenario, Step,
};

/// A value with at least this many trailing periods is written with `size` instead.
const DOTS_MIN: usize = 40;

/// The text of a scenario.
pub(super) fn scenario(scenario: &Scenario) -> String {
    let mut text = format!("name = {}\n", quoted(&scenario.name));
    let settings = settings::written(&scenario.options);
    for line in settings.get("").into_iter().flatten() {
        writeln!(text, "{line}").expect("writing to a String cannot fail");
    }
    if let Some(bug) = scenario.options.planted {
        writeln!(text, "planted = {}", quoted(bug.name()))
            .expect("writing to a String cannot fail");
    }
    if !scenario.clients.is_empty() {
        let clients = list(scenario.clients.iter().map(|name| quoted(name)));
        writeln!(text, "clients = {clients}").expect("writing to a String cannot fail");
    }
    if let Some(pin) = scenario.options.pin() {
        let (key, replicas) = (bytes(&pin.key.bytes), nodes(&pin.replicas));
        writeln!(text, "pin = {{key = {key}, replicas = {replicas}}}")
            .expect("writing to a String cannot fail");
    }
    for section in settings::SECTIONS {
        if let Some(lines) = settings.get(section) {
            write!(text, "\n[{section}]\n{}\n", lines.join("\n"))
                .expect("writing to a String cannot fail");
        }
    }
    let bounds = scenario.options.small_bounds();
    if !bounds.is_empty() {
        write!(text, "\n[bounds]\n{}\n", bounds.join("\n"))
            .expect("writing to a String cannot fail");
    }
    text.push_str(&sites::written(scenario.options.sites()));
    for step in &scenario.steps {
        write!(text, "\n[[step]]\n{}", step_lines(step, scenario))
            .expect("writing to a String cannot fail");
    }
    for expectation in &scenario.expects {
        let lines = match expectation {
            Expectation::Converged(us) => {
                format!("check = \"converged\"\nwithin = {}\n", quoted(&time_text(*us)))
            }
            Expectation::Values(key, values) => {
                let values = list(values.iter().map(bytes));
                format!("check = \"siblings\"\nkey = {}\nvalues = {values}\n", bytes(&key.bytes))
            }
        };
        write!(text, "\n[[expect]]\nat = \"end\"\n{lines}")
            .expect("writing to a String cannot fail");
    }
    text
}

fn step_lines(step: &Step, scenario: &Scenario) -> String {
    let mut lines = format!("at = {}\n", quoted(&time_text(step.at_us)));
    let (word, fields) = match &step.action {
        Action::Fault(fault) => fault_fields(fault, &scenario.clients),
        Action::Ask(operation) => operation_fields(operation, scenario),
    };
    writeln!(lines, "do = {}", quoted(word)).expect("writing to a String cannot fail");
    for (name, value) in fields {
        writeln!(lines, "{name} = {value}").expect("writing to a String cannot fail");
    }
    lines
}

/// The name and fields of a fault.
fn fault_fields(fault: &Fault, clients: &[String]) -> (&'static str, Vec<(&'static str, String)>) {
    let (word, parts) = fault.parts();
    let kind = Kind::of(word).expect("every fault is in the catalogue");
    let texts = parts.into_iter().map(|part| match part {
        Part::Node(place) => node(place),
        Part::Client(client) => quoted(clients.get(client).map_or("", String::as_str)),
        Part::Nodes(places) => nodes(&places),
        Part::Groups(groups) => list(groups.iter().map(|group| nodes(group))),
        Part::Time(us) => quoted(&time_text(us)),
        Part::Jump(ms) => quoted(&jump_text(ms)),
        Part::Number(number) => number.to_string(),
        Part::Word(word) => quoted(word),
    });
    (word, kind.fields.iter().map(|(name, _)| *name).zip(texts).collect())
}

/// The name and fields of a request.
fn operation_fields(
    operation: &Operation,
    Scenario { clients, .. }: &Scenario,
) -> (&'static str, Vec<(&'static str, String)>) {
    let client = clients.get(operation.client).map_or("", String::as_str);
    let mut fields = vec![("client", quoted(client))];
    fields.extend(operation.via.map(|place| ("via", node(place))));
    let (word, rest) = match &operation.request {
        Request::Get { key, siblings } => {
            let flag = siblings.then(|| ("siblings", siblings.to_string()));
            ("get", [named(key)].into_iter().chain(flag).collect::<Vec<_>>())
        }
        Request::Set { key, value, context, ttl_us } => {
            let (value, size) = sized(value);
            let written = [named(key), ("value", value)];
            let size = size.map(|size| ("size", size));
            let rest = context_field(*context).into_iter().chain(ttl_field(*ttl_us));
            ("set", written.into_iter().chain(size).chain(rest).collect())
        }
        Request::Delete { key, context } => {
            ("delete", [named(key)].into_iter().chain(context_field(*context)).collect())
        }
        Request::Expire { key, ttl_us, only_if } => {
            let only_if = (!only_if.is_empty()).then(|| ("only_if", quoted(only_if)));
            let rest = ttl_field(*ttl_us).into_iter().chain(only_if);
            ("expire", [named(key)].into_iter().chain(rest).collect())
        }
        Request::Bulk { items, isolated, ttl_us } => {
            let pairs = items.iter().map(|(key, value)| {
                let (value, size) = sized(value);
                list([bytes(&key.bytes), value].into_iter().chain(size))
            });
            let flag = isolated.then(|| ("isolated", isolated.to_string()));
            let rest = flag.into_iter().chain(ttl_field(*ttl_us));
            ("bulk", [("items", list(pairs))].into_iter().chain(rest).collect())
        }
        Request::Scan { limit } => {
            let field = (*limit != PAGE_KEYS).then(|| ("limit", limit.to_string()));
            ("scan", field.into_iter().collect())
        }
        Request::Count => ("count", Vec::new()),
        Request::Conditional(request) => (request.verb.word(), conditional_fields(request)),
        Request::Explain { key } => ("explain", vec![named(key)]),
    };
    fields.extend(rest);
    if operation.level != Consistency::default() {
        fields.push(("level", quoted(operation.level.name())));
    }
    fields.extend(operation.expect.as_ref().map(|answer| {
        let text = match answer {
            Answered::Ok => quoted("ok"),
            Answered::Refused => quoted("refused"),
            Answered::Unknown => quoted("unknown"),
            Answered::Values(values) => list(values.iter().map(bytes)),
        };
        ("expect", text)
    }));
    (word, fields)
}

fn conditional_fields(request: &Conditional) -> Vec<(&'static str, String)> {
    if request.verb == Verb::GetMany {
        return vec![("keys", list(request.keys.iter().map(|key| bytes(&key.bytes))))];
    }
    let mut fields: Vec<_> = request.keys.iter().map(named).collect();
    if request.verb.has_value() {
        let (value, size) = sized(&request.value);
        fields.push(("value", value));
        fields.extend(size.map(|size| ("size", size)).into_iter().chain(ttl_field(request.ttl_us)));
    }
    fields
}

/// Splits a heavily padded value into its unpadded text and its full size.
fn sized(value: &Bytes) -> (String, Option<String>) {
    let dots = value.iter().rev().take_while(|byte| **byte == b'.').count();
    if dots < DOTS_MIN {
        return (bytes(value), None);
    }
    (bytes(&value.slice(..value.len() - dots)), Some(value.len().to_string()))
}

fn ttl_field(ttl_us: u64) -> Option<(&'static str, String)> {
    (ttl_us != 0).then(|| ("ttl", quoted(&time_text(ttl_us))))
}

fn context_field(context: Context) -> Option<(&'static str, String)> {
    let (word, ..) = Context::ALL.into_iter().find(|(_, other, _)| *other == context)?;
    (context != Context::Absent).then(|| ("context", quoted(word)))
}

fn named(key: &Key) -> (&'static str, String) {
    ("key", bytes(&key.bytes))
}

fn bytes(bytes: &Bytes) -> String {
    quoted(&String::from_utf8_lossy(bytes))
}

fn node(place: Place) -> String {
    quoted(&format!("n{}", place + 1))
}

pub(super) fn nodes(places: &[Place]) -> String {
    list(places.iter().map(|place| node(*place)))
}

fn list(items: impl IntoIterator<Item = String>) -> String {
    format!("[{}]", items.into_iter().collect::<Vec<_>>().join(", "))
}
