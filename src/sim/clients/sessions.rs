//! Clients that carry a session: each request has the token of the last answer, whichever node it
//! goes to.
//!
//! The world keeps beside each token the exact events that it stands for. Invariant S1: who carries
//! it reads its own writes, and never anything that it was shown to be gone.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Answer, Kind};
use crate::hash::Key;
use crate::sim::oracle::Witnessed;
use crate::sim::world::World;

/// What a client carries from node to node.
#[derive(Debug, Default)]
pub(in crate::sim) struct Carried {
    token: String,
    keys: BTreeMap<Key, Witnessed>,
}

impl World {
    /// A request as its client sends it, if clients carry sessions. Judges do not: of what they
    /// were shown some may be left at a replica only that cannot vouch for it yet.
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

    /// A client has an answer, and goes on from there.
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
            | Kind::Verdict { .. } => {}
        }
        self.clients[client].carried = carried;
    }
}
