//! The peers that speak another peer protocol, and what the operator is told about them.
//!
//! The shell reports every handshake that fails for this reason. Nodes redial each other several
//! times a second, so a mismatch that is not reported again is soon forgotten.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{MutexGuard, PoisonError};

use super::health::name_nodes;
use crate::causality::NodeId;
use crate::cluster::message::CODE_OTHER_PROTOCOL;
use crate::cluster::{Phase, Refusal, View};
use crate::limits::NODES_MAX;
use crate::time::Mono;
use crate::wire::Gauges;
use crate::wire::peer::PROTOCOL;

/// A handshake that has failed because the peer speaks another protocol.
#[derive(Clone, Debug)]
pub struct ProtocolMismatch {
    /// The peer's cluster address.
    pub addr: String,
    /// The peer's id, which is known only if the peer has dialled.
    pub node: Option<NodeId>,
    pub protocol: u8,
    pub at: Mono,
}

impl ProtocolMismatch {
    /// How long a mismatch is shown after the last such handshake, in milliseconds.
    pub const SHOWN_MS: u64 = 3_000;

    /// What this node logs.
    pub fn warning(&self) -> Refusal {
        refusal(&self.addr, self.protocol, PROTOCOL)
    }

    /// What the peer is told by this node, whose cluster address is `own_addr`.
    pub fn refusal(&self, own_addr: &str) -> Refusal {
        refusal(own_addr, PROTOCOL, self.protocol)
    }
}

impl Gauges {
    pub fn add_protocol_mismatch(&self, mut mismatch: ProtocolMismatch) {
        let mut all = self.protocol_mismatches();
        let known = all.remove(&mismatch.addr);
        mismatch.node = mismatch.node.or(known.and_then(|known| known.node));
        if all.len() < NODES_MAX {
            all.insert(mismatch.addr.clone(), mismatch);
        }
    }

    /// Forgets the peers that have stopped, or speak this node's protocol now.
    pub fn expire_protocol_mismatches(&self, now: Mono) {
        self.protocol_mismatches().retain(|_, it| now.ms_since(it.at) < ProtocolMismatch::SHOWN_MS);
    }

    fn protocol_mismatches(&self) -> MutexGuard<'_, BTreeMap<String, ProtocolMismatch>> {
        self.protocol_mismatches.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The protocol of a member, if that keeps this node from reaching it.
pub(in crate::wire) fn of_member(view: &View, gauges: &Gauges, node: NodeId) -> Option<u8> {
    let member = view.members.get(&node).filter(|member| !member.reachable)?;
    let all = gauges.protocol_mismatches();
    let found = all.values().find(|it| it.node == Some(node) || it.addr == member.cluster_addr);
    found.map(|it| it.protocol)
}

/// A note with the remedy for each other protocol that some peers speak.
pub(in crate::wire) fn notes(view: &View, gauges: &Gauges) -> Vec<String> {
    let note =
        |(protocol, clause): (u8, String)| format!("{clause}; {}", remedy(protocol.min(PROTOCOL)));
    clauses(view, gauges).into_iter().map(note).collect()
}

/// Each other protocol, with a clause that names the members that speak it. A node without fellow
/// members names addresses instead, because it may be meant to join the nodes there.
pub(super) fn clauses(view: &View, gauges: &Gauges) -> Vec<(u8, String)> {
    let mut names: BTreeMap<u8, BTreeSet<String>> = BTreeMap::new();
    for (&node, member) in &view.members {
        if let Some(protocol) = of_member(view, gauges, node) {
            names.entry(protocol).or_default().insert(member.name.clone());
        }
    }
    let has_fellows = !view.members.is_empty() && !matches!(view.phase, Phase::Unborn(_));
    if names.is_empty() && !has_fellows {
        for mismatch in gauges.protocol_mismatches().values() {
            names.entry(mismatch.protocol).or_default().insert(mismatch.addr.clone());
        }
    }
    let clause = |(protocol, names): (u8, BTreeSet<String>)| {
        let nodes = name_nodes(names.iter().map(String::as_str).collect())?;
        let verb = if names.len() == 1 { "speaks" } else { "speak" };
        let text = format!("{nodes} {verb} peer protocol {protocol}, and this node {PROTOCOL}");
        Some((protocol, text))
    };
    names.into_iter().filter_map(clause).collect()
}

/// The refusal by the node at `addr`, worded for the log of the node that is refused. The place of
/// `its_protocol` in the text is fixed by `peer/greeting.rs`.
fn refusal(addr: &str, its_protocol: u8, refused_protocol: u8) -> Refusal {
    let text = format!(
        "the node at {addr} speaks peer protocol {its_protocol}, and this node \
         {refused_protocol}; {}",
        remedy(its_protocol.min(refused_protocol))
    );
    Refusal { code: String::from(CODE_OTHER_PROTOCOL), text }
}

fn remedy(lower: u8) -> String {
    format!(
        "restart every node that speaks protocol {lower} with the newer release, all at once or \
         one right after another"
    )
}
