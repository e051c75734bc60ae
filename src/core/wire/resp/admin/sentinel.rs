//! SENTINEL and ROLE. Every node is a Sentinel, on its client port, of one master, which
//! `shard/redis/sentinel.rs` chooses.
//!
//! A node names the primary, the leader of a single-partition database 0, or else a reachable
//! replica, and publishes a change on `+switch-master`. It names none while it is cut off or a
//! primary is being elected. Two nodes may name different masters, which is safe, because any node
//! serves any request.

use bytes::Bytes;

use super::{cluster, describe};
use crate::api::transaction::{Notice, Scope};
use crate::api::{Reply, Session};
use crate::causality::NodeId;
use crate::redis::commands::Command;
use crate::redis::sentinel::host_and_port;
use crate::redis::{Arguments, Refusal, Value};
use crate::wire::Facts;
use crate::wire::call::Call;
use crate::wire::resp::answer::Body;
use crate::wire::resp::plan::Planner;
use crate::wire::resp::pubsub::broadcast;
use crate::wire::status::replication::Roles;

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
        session: &Session,
    ) -> Result<Call, Refusal> {
        Ok(match describe::subcommand(command, arguments)? {
            "help" => self.immediate(Body::Help(command)),
            "myid" => self.immediate(Body::Map(cluster::Map::MyId)),
            subcommand => {
                let body =
                    Body::Sentinel(Box::new(Question { subcommand, name: arguments.bytes(2) }));
                self.broadcast((Scope::Node, vec![Notice::NameMaster]), body, session)
            }
        })
    }
}

impl Question {
    pub(in crate::wire::resp) fn answer(&self, reply: &Reply, facts: &Facts<'_>) -> Value {
        let named = broadcast::names(reply).unwrap_or_default();
        let master =
            members(facts).find(|node| named.contains(&Value::Bulk(node.0.to_vec().into())));
        let name = name(facts);
        let all_but = |except: Option<NodeId>, role| {
            let nodes = members(facts).filter(|&node| Some(node) != except);
            Value::Array(nodes.map(|node| instance(facts, node, role, master)).collect())
        };
        let described = || instance(facts, master.unwrap_or(facts.view.me), "master", master);
        match self.subcommand {
            "masters" => Value::Array(vec![described()]),
            "get-master-addr-by-name" => master
                .filter(|_| self.name == name)
                .map_or(Value::NullArray, |it| Value::Array(address(facts, it).map(text).into())),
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

/// The name of the master.
pub(super) fn name(facts: &Facts<'_>) -> String {
    let settings = facts.view.layout.as_ref().map(|layout| layout.extension.redis.clone());
    settings.unwrap_or_default().sentinel_name().to_owned()
}

/// The reply to ROLE. There are no replication offsets, so all are 0.
pub(in crate::wire::resp) fn role(facts: &Facts<'_>) -> Value {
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
fn instance(facts: &Facts<'_>, node: NodeId, role: &str, master: Option<NodeId>) -> Value {
    let ([host, port], others) = (address(facts, node), facts.view.members.len());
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

fn address(facts: &Facts<'_>, node: NodeId) -> [String; 2] {
    match facts.view.members.get(&node) {
        Some(member) => host_and_port(&member.client_addr).map(String::from),
        None => [facts.host.to_owned(), facts.port.to_string()],
    }
}

fn text(text: impl Into<Bytes>) -> Value {
    Value::Bulk(text.into())
}
