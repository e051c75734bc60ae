//! The state of the credentials for STATUS: which reloads have failed, and which members differ.
//!
//! Members send each other fingerprints in their advertisements. A client learns only whether those
//! are equal.

use std::sync::PoisonError;

use serde::{Deserialize, Serialize};

use crate::causality::NodeId;
use crate::wire::{Discovery, Facts, Gauges};

/// Short hashes of the credentials that a node accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprints {
    /// Of the access tokens, with their names, roles and scopes.
    pub tokens: [u8; 8],
    pub secrets: [u8; 8],
}

impl Gauges {
    /// Records the outcome of reloading one kind of file. A failure stays until a reload succeeds.
    pub fn set_reload_failure(&self, kind: &'static str, failure: Option<String>) {
        let mut failures = self.reload_failures.lock().unwrap_or_else(PoisonError::into_inner);
        match failure {
            Some(failure) => failures.insert(kind, failure),
            None => failures.remove(kind),
        };
    }

    /// A line on each reload that has failed.
    pub fn reload_failures(&self) -> Vec<String> {
        let failures = self.reload_failures.lock().unwrap_or_else(PoisonError::into_inner);
        failures.values().cloned().collect()
    }
}

/// Whether the tokens of a member differ from this node's, and whether its secrets do; `None` if
/// the member cannot be reached or has not said.
pub(in crate::wire) fn differences(facts: &Facts<'_>, node: NodeId) -> Option<(bool, bool)> {
    let discovery = Discovery::of(facts.gauges);
    let theirs = discovery.peers.get(&node).filter(|_| facts.view.reaches(node))?.fingerprints;
    let own = discovery.own.fingerprints;
    Some((theirs.tokens != own.tokens, theirs.secrets != own.secrets))
}

/// Notes for the operator on failed reloads, and on the members whose credentials differ.
pub(in crate::wire) fn notes(facts: &Facts<'_>) -> Vec<String> {
    let (mut by_tokens, mut by_secrets) = (Vec::new(), Vec::new());
    for (node, member) in &facts.view.members {
        let (tokens, secrets) = differences(facts, *node).unwrap_or_default();
        by_tokens.extend(tokens.then_some(member.name.as_str()));
        by_secrets.extend(secrets.then_some(member.name.as_str()));
    }
    let mut notes = facts.gauges.reload_failures();
    for (what, names) in [("access tokens", by_tokens), ("cluster secrets", by_secrets)] {
        if !names.is_empty() {
            notes.push(format!(
                "the {what} of {} differ from those of {}; give every node the same file, and \
                 send it SIGHUP",
                names.join(", "),
                facts.view.name
            ));
        }
    }
    notes
}
