//! Client sessions: each request carries the session token of the last reply, to any node.
//!
//! The simulator tracks the exact events that each token stands for. Invariant S1: a session reads
//! its own writes, and never reads a value that it has seen superseded (monotonic reads).

use std::collections::BTreeMap;

use bytes::Bytes;
use peerage_core::hash::Key;

use super::io::Io;
use super::{Answer, Kind, Prepared};
use crate::oracle::Witnessed;

/// A client's session token, and what the session has seen of each key.
#[derive(Debug, Default)]
pub(crate) struct Session {
    /// Checker clients use no session: a value that they saw may survive only on a replica that
    /// cannot serve it yet.
    pub(super) is_enabled: bool,
    token: String,
    keys: BTreeMap<Key, Witnessed>,
}

impl Session {
    pub(super) fn new(is_enabled: bool) -> Self {
        Self { is_enabled, ..Self::default() }
    }

    /// Adds the token to a read or write.
    pub(super) fn attach(&self, kind: Kind, line: String) -> Prepared {
        let takes_part = matches!(kind, Kind::Read { .. } | Kind::Write { .. } | Kind::Bulk { .. });
        match line.strip_suffix("}\n").filter(|_| takes_part && self.is_enabled) {
            Some(open) => (kind, format!("{open},\"session\":\"{}\"}}\n", self.token)),
            None => (kind, line),
        }
    }

    /// Updates the session from a reply, and checks reads against it.
    pub(super) fn on_answer(&mut self, io: &mut Io<'_>, kind: &Kind, answer: &Answer) {
        let Some(token) = &answer.session else { return };
        // A late retry carries the token of its first attempt, so its reply lacks all later events.
        if matches!(kind, Kind::Resend(_)) {
            return;
        }
        self.token.clone_from(token);
        match kind {
            Kind::Read { key, siblings, .. } => {
                io.env.tally.session_reads += 1;
                let values: Vec<Bytes> =
                    answer.values.iter().chain(&answer.value).cloned().map(Bytes::from).collect();
                let (partition, has_all) =
                    (io.truth.partition(key), *siblings || values.is_empty());
                let witnessed = self.keys.entry(key.clone()).or_default();
                io.note_time();
                io.truth.history.witness_read(partition, key, &values, has_all, witnessed);
            }
            Kind::Write { .. } | Kind::Bulk { .. } if answer.ok => {
                for &id in kind.writes() {
                    if let Some((key, dots)) = io.truth.history.write(id) {
                        self.keys.entry(key).or_default().note_written(&dots);
                    }
                }
            }
            Kind::Write { .. }
            | Kind::Bulk { .. }
            | Kind::Query(_)
            | Kind::Outcome { .. }
            | Kind::Resend(_)
            | Kind::Ordered(_)
            | Kind::FinalRead { .. } => {}
        }
    }

    /// The token, and what it stands for.
    pub(crate) fn snapshot(&self) -> (String, BTreeMap<Key, Witnessed>) {
        (self.token.clone(), self.keys.clone())
    }
}
