//! The commands that create the first keys and libraries of a run.
//!
//! All contents are digits, so that counters and JSON readers accept them. A key with a TTL gets
//! one that outlasts the run, because it was measured after its traffic. The largest keys are
//! scaled down until all fit into a budget.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::KeyShape;
use crate::scenario::Place;
use crate::scenario::redis::words::{self, Words};
use crate::scenario::redis::workload::{Origin, Request, Workload};

/// The budget of one key and of all, in which an element counts as at least so many bytes.
const KEY_BYTES_MAX: usize = 1 << 20;
const TOTAL_BYTES_MAX: usize = 16 << 20;
const ELEMENT_BYTES_MIN: usize = 64;
const REQUEST_BYTES: usize = 64 * 1024;
const FIELD_BYTES_MAX: usize = 16;
const CLIENTS: usize = 64;
const TTL_S: &str = "864000";

/// A workload that creates these keys through these nodes.
pub(crate) fn workload(shapes: &[KeyShape], via: &[Place]) -> Workload {
    let shapes = shapes.iter().filter(|it| it.exists());
    let (mut workload, mut budget) = (Workload::default(), KEY_BYTES_MAX);
    while shapes.clone().map(|it| it.cost().min(budget)).sum::<usize>() > TOTAL_BYTES_MAX {
        budget /= 2;
    }
    for (index, shape) in shapes.clone().enumerate() {
        let origin = Arc::new(Origin {
            sender: workload.sender(&format!("setup {}", index % CLIENTS), false),
            via: via.to_vec(),
            setup: vec![words::of(&["KV.BUCKET", &shape.bucket])],
            ..Origin::default()
        });
        let requests = shape.requests(budget).into_iter();
        workload.requests.extend(requests.map(|it| Request::new(0, it, &origin)));
    }
    let shrunk = shapes.clone().filter(|it| it.cost() > budget).count();
    workload.notes.push(format!("keys at the start, with made-up contents: {}", shapes.count()));
    if shrunk > 0 {
        workload.notes.push(format!("large keys, scaled down to at most {budget} bytes: {shrunk}"));
    }
    workload
}

/// Adds the commands that load libraries of functions.
pub(crate) fn add_libraries(workload: &mut Workload, loads: &[Words], via: &[Place]) {
    if loads.is_empty() {
        return;
    }
    let origin = Arc::new(Origin {
        sender: workload.sender("setup libraries", false),
        via: via.to_vec(),
        setup: vec![words::of(&["SELECT", "0"])],
        ..Origin::default()
    });
    workload.requests.extend(loads.iter().map(|it| Request::new(0, vec![it.clone()], &origin)));
    workload.notes.push(format!("libraries of functions at the start: {}", loads.len()));
}

impl KeyShape {
    fn cost(&self) -> usize {
        self.bytes.max(self.elements.saturating_mul(ELEMENT_BYTES_MIN))
    }

    fn requests(&self, budget: usize) -> Vec<Vec<Words>> {
        let elements = if self.kind == "string" { 1 } else { self.elements.max(1) };
        let size = (self.bytes / elements).min(budget);
        let fitting = |bytes: usize| (bytes / size.max(ELEMENT_BYTES_MIN)).max(1);
        let (count, step) = (elements.min(fitting(budget)), fitting(REQUEST_BYTES));
        let parts = (0..count).step_by(step).map(|it| self.adding(it..count.min(it + step), size));
        let mut requests: Vec<_> = parts.collect();
        if self.kind == "stream" && self.elements == 0 {
            requests.push(vec![self.command(&["XTRIM"], words::of(&["MAXLEN", "0"]))]);
        }
        for group in &self.groups {
            requests
                .push(vec![self.command(&["XGROUP", "CREATE"], vec![group.clone(), "$".into()])]);
        }
        if self.expires {
            requests.push(vec![self.command(&["EXPIRE"], words::of(&[TTL_S]))]);
        }
        requests
    }

    /// The request that adds these elements, each of this size.
    fn adding(&self, indexes: Range<usize>, size: usize) -> Vec<Words> {
        let field_bytes = (size / 2).min(FIELD_BYTES_MAX);
        let pair = |index: usize| [member(index, field_bytes), value(size - field_bytes)];
        let members = indexes.clone().map(|it| member(it, size));
        let (name, arguments): (&str, Words) = match self.kind {
            "hash" => ("HSET", indexes.flat_map(pair).collect()),
            "list" => ("RPUSH", indexes.map(|_| value(size)).collect()),
            "set" => ("SADD", members.collect()),
            "hyperloglog" => ("PFADD", members.collect()),
            "zset" => ("ZADD", indexes.flat_map(|it| [member(it, 0), member(it, size)]).collect()),
            "stream" => {
                let mut commands = vec![words::of(&["MULTI"])];
                for index in indexes {
                    let (id, [field, value]) = (format!("0-{}", index + 1), pair(0));
                    commands.push(self.command(&["XADD"], vec![id.into(), field, value]));
                }
                commands.push(words::of(&["EXEC"]));
                return commands;
            }
            _ => ("SET", vec![value(size)]),
        };
        vec![self.command(&[name], arguments)]
    }

    fn command(&self, name: &[&str], arguments: Words) -> Words {
        words::of(name).into_iter().chain([self.key.clone()]).chain(arguments).collect()
    }
}

/// The index, padded with zeros.
fn member(index: usize, size: usize) -> Bytes {
    let digits = index.to_string();
    ["0".repeat(size.saturating_sub(digits.len())), digits].concat().into()
}

fn value(size: usize) -> Bytes {
    vec![b'1'; size].into()
}
