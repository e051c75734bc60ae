//! A node's role in a primary-secondary cluster, as PING, INFO and STATUS report it.
//!
//! `lag_writes` counts the committed writes that a secondary has not applied, and is empty if the
//! secondary has not answered in this term. `silent_ms` is the time since it last answered the
//! primary. Each node also logs every change of primary.

use serde_json::{Value, json};

use crate::api::{Mode, Replication};
use crate::causality::NodeId;
use crate::wire::Facts;

/// The role of every node of a masterless cluster.
const PEER: &str = "peer";

/// What a node of a primary-secondary cluster knows about the primary, at one instant.
pub(in crate::wire) struct Roles<'a> {
    facts: &'a Facts<'a>,
    pub(in crate::wire) state: Replication,
}

impl<'a> Roles<'a> {
    /// `None` in masterless mode. Until the node has a cluster, its settings give the mode.
    pub(in crate::wire) fn of(facts: &'a Facts<'a>) -> Option<Self> {
        let state = match facts.view.layout.as_deref() {
            None => facts.gauges.replication()?,
            Some(layout) if layout.mode() == Mode::Masterless => return None,
            Some(_) => facts.gauges.replication().unwrap_or_default(),
        };
        Some(Self { facts, state })
    }

    pub(in crate::wire) fn is_primary(&self) -> bool {
        self.state.primary == Some(self.facts.view.me)
    }

    /// The name of the primary; `None` during an election.
    pub(in crate::wire) fn primary(&self) -> Option<&str> {
        self.name_of(self.state.primary?)
    }

    pub(in crate::wire) fn name_of(&self, node: NodeId) -> Option<&str> {
        Some(&self.facts.view.layout.as_ref()?.roles.get(&node)?.name)
    }

    /// The host and port at which clients reach another member.
    pub(in crate::wire) fn address_of(&self, node: NodeId) -> Option<(&str, &str)> {
        let (host, port) = self.facts.view.members.get(&node)?.client_addr.rsplit_once(':')?;
        Some((host.trim_matches(['[', ']']), port))
    }

    fn role_of(&self, node: NodeId) -> &'static str {
        if self.state.primary == Some(node) { "primary" } else { "secondary" }
    }
}

/// The role of this node: `peer`, `primary` or `secondary`.
pub(in crate::wire) fn role(facts: &Facts<'_>) -> &'static str {
    Roles::of(facts).map_or(PEER, |roles| roles.role_of(facts.view.me))
}

/// Sets the mode in the reply to INFO or STATUS, and in primary-secondary mode the role, the term,
/// the primary, and the role and lag of each member that the reply lists.
pub(in crate::wire) fn describe(mut reply: Value, facts: &Facts<'_>) -> Value {
    let Some(roles) = Roles::of(facts) else {
        set(&mut reply, "mode", json!(Mode::Masterless.name()));
        return reply;
    };
    set(&mut reply, "mode", json!(Mode::PrimarySecondary.name()));
    set(&mut reply, "role", json!(roles.role_of(facts.view.me)));
    set(&mut reply, "term", json!(roles.state.term));
    set(&mut reply, "primary", json!(roles.primary()));
    let nodes = || facts.view.members.keys().copied().chain([facts.view.me]);
    for member in reply.get_mut("members").and_then(Value::as_array_mut).into_iter().flatten() {
        let id = member.get("id").and_then(Value::as_str).unwrap_or_default();
        let Some(node) = nodes().find(|node| node.to_string() == id) else { continue };
        let lag = roles.state.secondaries.iter().find(|lag| lag.node == node);
        set(member, "role", json!(roles.role_of(node)));
        set(member, "lag_writes", json!(lag.and_then(|lag| lag.writes)));
        set(member, "silent_ms", json!(lag.map(|lag| lag.silent_ms)));
    }
    reply
}

fn set(object: &mut Value, name: &str, value: Value) {
    if let Some(fields) = object.as_object_mut() {
        fields.insert(name.to_owned(), value);
    }
}
