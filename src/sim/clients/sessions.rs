//! Client sessions: each request carries the session token of the last reply, to any node.
//!
//! The simulator tracks the exact events that each token stands for. Invariant S1: a session reads
//! its own writes, and never reads a value that it has seen superseded (monotonic reads).

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Answer, Kind};
use crate::hash::Key;
use crate::sim::oracle::Witnessed;
use crate::sim::world::World;

/// A client's session token, and what the session has seen of each key.
#[derive(Debug, Default)]
pub(in crate::sim) struct Carried {
    token: String,
    keys: BTreeMap<Key, Witnessed>,
}

impl Carried {
    /// The token, and what it stands for.
    pub(in crate::sim) fn snapshot(&self) -> (String, BTreeMap<Key, Witnessed>) {
        (self.token.clone(), self.keys.clone())
    }
}

impl World {
    /// Adds the session token to a request if sessions are enabled. Checker clients use none: a
    /// value that they saw may survive only on a replica that cannot serve it yet.
    pub(in crate::sim) fn in_session(&self, client: usize, kind: &Kind, line: String) -> String {
        let takes_part = matches!(kind, Kind::Read { .. } | Kind::Write { .. } | Kind::Bulk { .. })
            && !self.judges().contains(&client);
        match line.strip_suffix("}\n") {
            Some(open) if takes_part && self.scenario.options.sessions => {
                format!("{open},\"session\":\"{}\"}}\n", self.clients[client].carried.token)
            }
            Some(_) | None => line,
        }
    }

    /// Updates a client's session from a reply, and checks reads against it.
    pub(in crate::sim) fn on_session(&mut self, client: usize, kind: &Kind, answer: &Answer) {
        let Some(token) = &answer.session else { return };
        let mut carried = std::mem::take(&mut self.clients[client].carried);
        carried.token.clone_from(token);
        match kind {
            Kind::Read { key, siblings, .. } => {
                self.tally.session_reads += 1;
                let values: Vec<Bytes> =
                    answer.values.iter().chain(&answer.value).cloned().map(Bytes::from).collect();
                let (partition, has_all) = (self.partition(key), *siblings || values.is_empty());
                let witnessed = carried.keys.entry(key.clone()).or_default();
                self.note_time();
                self.history.witness_read(partition, key, &values, has_all, witnessed);
            }
            Kind::Write { .. } | Kind::Bulk { .. } if answer.ok => {
                for &id in kind.writes() {
                    if let Some((key, dots)) = self.history.write(id) {
                        carried.keys.entry(key).or_default().note_written(&dots);
                    }
                }
            }
            Kind::Write { .. }
            | Kind::Bulk { .. }
            | Kind::Look(_)
            | Kind::Outcome { .. }
            | Kind::Late(_)
            | Kind::Ordered(_)
            | Kind::Verdict { .. } => {}
        }
        self.clients[client].carried = carried;
    }
}
