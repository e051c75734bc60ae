//! SENTINEL and ROLE. Every node is a Sentinel of one master, which `discovery/master.rs` chooses.
//!
//! A node that is cut off closes connections, because only that moves every library on. Predis
//! gives up after a null, Ruby after an error, and node-redis stays with a Sentinel that says that
//! the master is down. During an election a node names itself, and clients retry when they see its
//! role: Predis would never again ask a Sentinel that has closed its connection.

use bytes::Bytes;

use super::{cluster, describe};
use crate::api::audience::{Audience, Dismissal};
use crate::api::{Port, Session};
use crate::causality::NodeId;
use crate::redis::commands::Command;
use crate::redis::{Arguments, Refusal, Value, error};
use crate::wire::call::Call;
use crate::wire::discovery::master::{address, choose, is_cut_off, name, should_move};
use crate::wire::resp::answer::Body;
use crate::wire::resp::plan::Planner;
use crate::wire::status::replication::Roles;
use crate::wire::{Discovery, Facts};

#[derive(Debug)]
pub(in crate::wire::resp) struct Question {
    subcommand: &'static str,
    name: Bytes,
}

impl Planner {
    pub(in crate::wire::resp) fn sentinel(
        &self,
        command: &'static Command,
        arguments: Arguments<'_>,
        session: &mut Session,
    ) -> Result<Call, Refusal> {
        session.audience.has_sent_sentinel = true;
        Ok(match describe::subcommand(command, arguments)? {
            "help" => self.immediate(Body::Help(command)),
            "myid" => self.immediate(Body::Map(cluster::Map::MyId)),
            subcommand => {
                let body =
                    Body::Sentinel(Box::new(Question { subcommand, name: arguments.bytes(2) }));
                self.immediate(body)
            }
        })
    }
}

impl Question {
    /// Records that the node has Sentinel clients, and dismisses this one if it is cut off.
    pub(in crate::wire::resp) fn on_asked(&self, audience: &mut Audience, facts: &Facts<'_>) {
        let wants_master = matches!(self.subcommand, "get-master-addr-by-name" | "master");
        Discovery::of(facts.gauges).own.was_asked |= wants_master || audience.is_sentinel();
        if wants_master && audience.port.is_some() && is_cut_off(facts.view) {
            audience.dismissal = Some(Dismissal::WithoutReplies);
        }
    }

    pub(in crate::wire::resp) fn answer(&self, audience: Audience, facts: &Facts<'_>) -> Value {
        let master = choose(facts);
        let named = master.unwrap_or(facts.view.me);
        let name = name(facts);
        let all_but = |except: Option<NodeId>, role| {
            let nodes = members(facts).filter(|&node| Some(node) != except);
            Value::Array(nodes.map(|node| instance(facts, node, role, master, audience)).collect())
        };
        let described = || instance(facts, named, "master", master, audience);
        match self.subcommand {
            "masters" => Value::Array(vec![described()]),
            "get-master-addr-by-name" if self.name != name => Value::NullArray,
            "get-master-addr-by-name" => Value::Array(address(facts, named).map(text).into()),
            _ if self.name != name => Value::Error(format!(
                "ERR No such master with that name; it is '{name}', and CONFIG SET sentinel-name \
                 changes that"
            )),
            "master" => described(),
            "sentinels" => all_but(Some(facts.view.me), "sentinel"),
            "ckquorum" if master.is_some() => Value::ok(),
            "ckquorum" => Value::Error(String::from("NOQUORUM this node can name no master now")),
            _ if Roles::of(facts).is_some() => all_but(master, "slave"),
            // Clients check the role of a replica, and every masterless node is a master.
            _ => Value::Array(Vec::new()),
        }
    }
}

/// Records what a command shows of its client. The Sentinel port refuses what a Sentinel lacks.
#[inline]
pub(in crate::wire::resp) fn on_command(
    command: &Command,
    audience: &mut Audience,
) -> Result<(), Refusal> {
    if audience.uses_server {
        return Ok(());
    }
    audience.uses_server = match command.name {
        "auth" | "hello" | "info" | "ping" | "role" | "sentinel" | "subscribe" | "psubscribe"
        | "unsubscribe" | "punsubscribe" | "client" | "command" | "quit" | "reset" => false,
        name if audience.port == Some(Port::Sentinel) => {
            let why = "this is the Sentinel port; nothing was applied; use the client port";
            return Err(error(&format!("unknown command '{name}': {why}")));
        }
        _ => true,
    };
    Ok(())
}

/// Dismisses a client whose command has failed because the node is cut off.
#[cold]
pub(in crate::wire::resp) fn on_error(line: &[u8], session: &mut Session, facts: &Facts<'_>) {
    if (line.starts_with(b"UNAVAILABLE ") || line.starts_with(b"UNKNOWN "))
        && facts.view.layout.as_deref().is_none_or(|layout| should_move(session, layout))
        && is_cut_off(facts.view)
        && Discovery::of(facts.gauges).has_sentinel_clients()
    {
        session.audience.dismissal = Some(Dismissal::AfterReplies);
    }
}

/// The reply to ROLE. There are no replication offsets, so all are 0.
pub(in crate::wire::resp) fn role(audience: Audience, facts: &Facts<'_>) -> Value {
    if audience.port == Some(Port::Sentinel) {
        return Value::Array(vec![text("sentinel"), Value::Array(vec![text(name(facts))])]);
    }
    let roles = Roles::of(facts);
    if let Some(roles) = roles.as_ref().filter(|roles| !roles.is_primary()) {
        let [host, port] = roles.state.primary.map(|it| address(facts, it)).unwrap_or_default();
        let state = if host.is_empty() { "connect" } else { "connected" };
        let port = Value::Integer(port.parse().unwrap_or(0));
        return Value::Array(vec![text("slave"), text(host), port, text(state), Value::Integer(0)]);
    }
    let secondaries = roles.iter().flat_map(|it| &it.state.secondaries).map(|lag| lag.node);
    let replicas = secondaries.filter(|&node| facts.view.reaches(node)).map(|node| {
        let [host, port] = address(facts, node);
        Value::Array(vec![text(host), text(port), text("0")])
    });
    Value::Array(vec![text("master"), Value::Integer(0), Value::Array(replicas.collect())])
}

/// The fields that describe a node in one of its roles.
fn instance(
    facts: &Facts<'_>,
    node: NodeId,
    role: &str,
    master: Option<NodeId>,
    audience: Audience,
) -> Value {
    let ([host, port], others) = (address(facts, node), facts.view.members.len());
    let kind = audience.port.filter(|&it| it == Port::Sentinel && role == "sentinel");
    let number = Discovery::of(facts.gauges).number_of(facts.view, node, kind);
    let port = number.map_or(port, |number| number.to_string());
    let is_up = if role == "master" { master.is_some() } else { facts.view.reaches(node) };
    let mut fields = vec![
        ("name", if role == "master" { name(facts) } else { format!("{host}:{port}") }),
        ("ip", host),
        ("port", port),
        ("runid", cluster::name(node)),
        ("flags", if is_up { role.to_owned() } else { format!("s_down,{role},disconnected") }),
        ("role-reported", role.to_owned()),
    ];
    if role == "master" {
        fields.extend([
            ("num-slaves", Roles::of(facts).map_or(0, |_| others).to_string()),
            ("num-other-sentinels", others.to_string()),
            ("quorum", (others.div_ceil(2) + 1).to_string()),
        ]);
    } else if role == "slave" {
        let [host, port] = address(facts, master.unwrap_or(node));
        let link = if is_up && master.is_some() { "ok" } else { "err" };
        fields.extend([
            ("master-link-status", link.to_owned()),
            ("master-host", host),
            ("master-port", port),
        ]);
    }
    Value::Map(fields.into_iter().map(|(name, value)| (text(name), text(value))).collect())
}

fn members(facts: &Facts<'_>) -> impl Iterator<Item = NodeId> {
    facts.view.members.keys().copied().chain([facts.view.me])
}

fn text(text: impl Into<Bytes>) -> Value {
    Value::Bulk(text.into())
}
