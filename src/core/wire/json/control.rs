//! Requests that the control plane answers: STATUS and the `CLUSTER_` commands.
//!
//! They need no shard, so their calls are ready at once. A shell that has a control plane takes the
//! request from the oldest call, and encodes that call only when it has handed the answer back.
//!
//! The fields of the `plan` in the reply to a `CLUSTER_` command:
//!
//! * `summary`, `warnings`: text for people.
//! * `changes_nothing`: the cluster is already as asked.
//! * `partitions`, `moves`, `bytes`: partitions of the ring, partition replicas to copy, and their
//!   estimated size (null if this node owns no data).
//! * `copies`, `zones`: afterwards, the fewest copies of a key and the fewest zones that they span.
//! * `sites`: `name`, and the replication factor `before` and `after`; empty without sites.
//! * `members`: `name`, `site`, `zone`, partitions `before` and `after`, and how many it
//!   `receives`.
//! * `partitions_lost`, `partitions_at_risk`: partitions that lose every copy; others that lose a
//!   majority, of all replicas or of those in one site.
//!
//! A member's `STATUS` reply describes the ring with these fields:
//!
//! * `torn_partitions`: those that survived the loss of a majority, as "0-3, 7", or null.
//! * `replicas`: the replication factor; with sites, the sum of theirs.
//! * `sites`: for each its `name`, its factor `replicas`, the numbers of `members`, of `reachable`
//!   ones and of `voters`, its `copies`, and the texts `if_lost` and `advice`, or null; empty
//!   without sites.
//! * `copies`, `zones`: the fewest complete, reachable copies of any key, and the fewest zones that
//!   they span.
//! * `owners`: members that own partitions.
//! * `change`: null, or `what`, `phase`, and the partition replicas `done` of a `total`.
//! * `queued`, `waits_for`: lists of text.
//! * `undecided`: null, or text about a change that this node has long awaited a decision on.
//! * `settled`: no change is undecided, running or queued, and no reachable member is rebuilding or
//!   catching up.
//! * in `members`: `site`, `zone`, `ring`, `voter`, `rebuilding`, `catching_up`: whether it lacks
//!   missed writes or a vote in some log, and `leftover`: partitions that it has yet to delete.
//!   `restore_waits_for` names the unreachable replicas that a restored member needs.

use bytes::{Bytes, BytesMut};
use serde::Deserialize;
use serde_json::{Value, json};

use super::cluster::{put, put_status};
use super::fields::bad;
use crate::api::Fault;
use crate::cluster::Refusal;
use crate::cluster::ring::{CODE_NO_CLUSTER, CODE_UNDECIDED, Command, Plan, Status};
use crate::limits::CHANGE_TIMEOUT_MS;
use crate::wire::Facts;

/// Commands that change the ring. They need the admin role.
pub(super) const COMMANDS: [&str; 6] = [
    "CLUSTER_ADD",
    "CLUSTER_REMOVE",
    "CLUSTER_SET_REPLICAS",
    "CLUSTER_CANCEL",
    "CLUSTER_FORCE_REMOVE",
    "CLUSTER_REMOVE_SITE",
];

/// What a client asks of the control plane.
#[derive(Debug, PartialEq, Eq)]
pub enum ControlRequest {
    /// The state of the ring.
    Status,
    /// The same, once the members have been asked for their usage.
    Usage,
    /// What the command would do, within this many milliseconds.
    Plan(Command, u32),
    /// To carry out the command within this many milliseconds.
    Apply(Command, u32),
}

/// What the control plane answers.
#[derive(Debug)]
pub enum ControlAnswer {
    /// `None` before the node is a member.
    Status(Option<Status>),
    /// The outcome of a dry run or of a command.
    Plan(Result<Plan, Refusal>),
}

/// One request to the control plane, and its answer.
#[derive(Debug)]
pub struct ControlCall {
    request: Option<ControlRequest>,
    answer: Option<ControlAnswer>,
    is_status: bool,
    shows_usage: bool,
    is_dry_run: bool,
}

/// The arguments of all commands. Unknown fields are ignored, as in every request.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Arguments {
    node: Option<String>,
    nodes: Option<Vec<String>>,
    replicas: Option<u8>,
    site: Option<String>,
    force: Option<bool>,
    dry_run: Option<bool>,
}

impl ControlCall {
    pub(super) fn status(line: &Bytes) -> Result<Self, Fault> {
        #[derive(Deserialize)]
        struct Options {
            usage: Option<bool>,
        }
        let Options { usage } = serde_json::from_slice(line)
            .map_err(|error| bad(format!("usage is true or false: {error}")))?;
        let request =
            if usage == Some(true) { ControlRequest::Usage } else { ControlRequest::Status };
        Ok(Self::new(request))
    }

    /// Parses a line whose command is one of [`COMMANDS`].
    pub(super) fn parse(name: &str, line: &Bytes, timeout_ms: Option<u32>) -> Result<Self, Fault> {
        let arguments: Arguments = serde_json::from_slice(line).map_err(|error| {
            bad(format!(
                "node and site are names, nodes is a list of names, replicas is a number, and \
                 force and dry_run are true or false: {error}"
            ))
        })?;
        let missing = |field: &str| bad(format!("Missing {field}"));
        let command = match name {
            "CLUSTER_ADD" => Command::Add(arguments.node.ok_or_else(|| missing("node"))?),
            "CLUSTER_REMOVE" => Command::Remove(arguments.node.ok_or_else(|| missing("node"))?),
            "CLUSTER_SET_REPLICAS" => {
                let replicas = arguments.replicas.ok_or_else(|| missing("replicas"))?;
                match arguments.site {
                    Some(site) => Command::SetSiteReplicas { site, replicas },
                    None => Command::SetReplicas(replicas),
                }
            }
            "CLUSTER_REMOVE_SITE" => Command::RemoveSite {
                site: arguments.site.ok_or_else(|| missing("site"))?,
                force: arguments.force == Some(true),
            },
            "CLUSTER_CANCEL" => Command::Cancel,
            "CLUSTER_FORCE_REMOVE" => {
                Command::ForceRemove(arguments.nodes.ok_or_else(|| missing("nodes"))?)
            }
            _ => return Err(bad(format!("Unknown command: {name}"))),
        };
        let left_ms = timeout_ms.unwrap_or(CHANGE_TIMEOUT_MS);
        Ok(Self::new(if arguments.dry_run == Some(true) {
            ControlRequest::Plan(command, left_ms)
        } else {
            ControlRequest::Apply(command, left_ms)
        }))
    }

    fn new(request: ControlRequest) -> Self {
        Self {
            is_status: matches!(request, ControlRequest::Status | ControlRequest::Usage),
            shows_usage: request == ControlRequest::Usage,
            is_dry_run: matches!(request, ControlRequest::Plan(..)),
            request: Some(request),
            answer: None,
        }
    }

    /// The request, the first time it is asked for.
    pub fn take_request(&mut self) -> Option<ControlRequest> {
        self.request.take()
    }

    pub fn on_answer(&mut self, answer: ControlAnswer) {
        self.answer = Some(answer);
    }

    pub(crate) fn is_answered(&self) -> bool {
        self.answer.is_some()
    }

    /// Appends the reply. Without a control plane, STATUS shows only what the view holds.
    pub(super) fn put(self, out: &mut BytesMut, facts: &Facts<'_>) {
        match self.answer {
            Some(ControlAnswer::Status(ring)) => {
                put_status(out, facts, ring.as_ref(), self.shows_usage);
            }
            Some(ControlAnswer::Plan(Ok(plan))) => {
                let is_applied = !self.is_dry_run && !plan.is_noop;
                let plan = describe(&plan, facts);
                put(out, &json!({ "ok": true, "applied": is_applied, "plan": plan }));
            }
            Some(ControlAnswer::Plan(Err(Refusal { code, text }))) => refuse(out, &code, &text),
            None if self.is_status => put_status(out, facts, None, false),
            None => refuse(out, CODE_NO_CLUSTER, "this connection has no control plane"),
        }
    }
}

fn refuse(out: &mut BytesMut, code: &str, text: &str) {
    let outcome = if code == CODE_UNDECIDED { "unknown" } else { "refused" };
    put(out, &json!({ "ok": false, "error": text, "code": code, "outcome": outcome }));
}

fn describe(plan: &Plan, facts: &Facts<'_>) -> Value {
    // Partitions are about equally large, so this node's own are a fair sample.
    let owned = facts.view.layout.as_ref().map_or(0, |layout| layout.owned_by(facts.view.me));
    let live = facts.gauges.figures().find(|(name, _)| *name == "storage_live_bytes");
    let bytes = |moves: u32| {
        let all = live?.1.saturating_mul(u64::from(moves));
        if moves == 0 { Some(0) } else { all.checked_div(u64::try_from(owned).ok()?) }
    };
    let members = plan.members.iter().map(|member| {
        json!({
            "name": member.name,
            "site": member.site,
            "zone": member.zone,
            "before": member.before,
            "after": member.after,
            "receives": member.receives,
        })
    });
    json!({
        "summary": plan.summary,
        "changes_nothing": plan.is_noop,
        "partitions": plan.partitions,
        "moves": plan.moves,
        "bytes": bytes(plan.moves),
        "copies": plan.copies,
        "zones": plan.zones,
        "members": members.collect::<Vec<_>>(),
        "sites": plan.sites,
        "partitions_lost": plan.partitions_lost,
        "partitions_at_risk": plan.partitions_at_risk,
        "warnings": plan.warnings,
    })
}

/// Adds the state of the ring to a STATUS reply.
pub(super) fn add_ring(status: &mut Value, ring: &Status) {
    let change = ring.change.as_ref().map(|change| {
        json!({
            "what": change.what,
            "phase": change.phase,
            "done": change.done,
            "total": change.total,
        })
    });
    let more = json!({
        "copies": ring.copies,
        "zones": ring.zones,
        "owners": ring.owners,
        "settled": ring.is_settled,
        "change": change,
        "queued": ring.queued,
        "waits_for": ring.waits_for,
        "undecided": ring.undecided,
        "shortages": ring.shortages,
        "sites": ring.sites,
    });
    extend(status, more);
    for shown in status.get_mut("members").and_then(Value::as_array_mut).into_iter().flatten() {
        let name = shown.get("name").and_then(Value::as_str);
        if let Some(member) = ring.members.iter().find(|member| Some(&*member.name) == name) {
            let more = json!({
                "site": member.site,
                "zone": member.zone,
                "ring": member.state,
                "voter": member.is_voter,
                "rebuilding": member.rebuilding,
                "catching_up": member.is_catching_up || member.is_being_repaired,
                "leftover": member.leftover,
                "partitions_at_risk": member.at_risk,
                "restore_waits_for": member.restore_waits_for,
            });
            extend(shown, more);
        }
    }
}

fn extend(object: &mut Value, more: Value) {
    if let (Some(object), Value::Object(more)) = (object.as_object_mut(), more) {
        object.extend(more);
    }
}

/// The note of a member that owns no partitions.
pub(super) fn owns_nothing(name: &str, ring: Option<&Status>) -> String {
    let me = ring.and_then(|ring| ring.members.iter().find(|member| member.name == name));
    let site = ring.zip(me).and_then(|(ring, me)| ring.sites.iter().find(|it| it.name == me.site));
    let next = if site.is_some_and(|site| site.advice.is_some()) {
        String::from(", at any level but local, until its site has a replication factor")
    } else if me.is_some_and(|me| me.state == "standby") {
        format!("; to give it a share, run `peerage cluster add {name}`")
    } else {
        String::new()
    };
    format!("this member owns no partitions: it answers for every key through the owners{next}")
}
