//! The state of the ring in a STATUS reply, put into words for `status`, `cluster wait` and `dev`.

use peerage_client::Answer;
use peerage_core::api::Mode;
use peerage_core::cluster::ring::SiteStatus;
use serde::Deserialize;

use crate::cli::failure::Failure;
use crate::cli::output::text::counted;

/// The fields of a STATUS reply that describe the ring.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct RingState {
    /// What the node waits for, while it is no member.
    detail: Option<String>,
    /// Which nodes speak another peer protocol, and the remedy.
    pub(super) protocol_mismatch: Option<String>,
    partitions: Option<u64>,
    replicas: Option<u64>,
    mode: Option<Mode>,
    copies: u64,
    zones: u64,
    owners: u64,
    settled: bool,
    undecided: Option<String>,
    change: Option<Change>,
    queued: Vec<String>,
    waits_for: Vec<String>,
    shortages: Vec<String>,
    pub(crate) members: Vec<Member>,
    pub(crate) sites: Vec<SiteStatus>,
}

#[derive(Debug, Deserialize)]
struct Change {
    what: String,
    phase: String,
    done: u64,
    total: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) client_addr: String,
    pub(super) reachable: bool,
    pub(super) partitions: u64,
    site: String,
    ring: String,
    rebuilding: u64,
    catching_up: bool,
    restore_waits_for: Vec<String>,
    conditions: Vec<String>,
}

impl RingState {
    pub(crate) fn of(status: &Answer) -> Result<Self, Failure> {
        serde_json::from_str(&status.to_json()).map_err(|why| Failure::unreadable(why.to_string()))
    }

    /// The copies that really exist.
    pub(crate) fn copies(&self) -> String {
        // In primary-secondary mode every owner is a replica.
        let has_primary = self.mode == Some(Mode::PrimarySecondary);
        let wanted = if has_primary { self.owners } else { self.replicas.unwrap_or_default() };
        let (copies, zones) = (counted_copies(self.copies), spread_over(self.zones));
        if self.copies == 0 {
            format!(
                "some keys have no complete copy that is reachable (replication factor {wanted})"
            )
        } else if self.copies >= wanted {
            format!("{copies} of each key{zones}")
        } else if self.owners < wanted && self.copies == self.owners {
            format!("only {copies} of each key{zones} (replication factor {wanted})")
        } else {
            format!("only {copies} of some keys{zones} (replication factor {wanted})")
        }
    }

    /// One line for each change, each obstacle and each member that rebuilds or catches up.
    pub(crate) fn activity(&self) -> Vec<String> {
        let change = self.change.iter().map(|Change { what, phase, done, total }| {
            format!("change: {what}; {phase}, {done} of {total} partition replicas done")
        });
        let queued = self.queued.iter().map(|what| format!("queued: {what}"));
        let blocked = self.waits_for.iter().map(|what| format!("waiting: {what}"));
        let shortages = self.shortages.iter().map(|what| format!("warning: {what}"));
        // What a change copies is counted in its own line.
        let rebuilding =
            self.members.iter().filter(|it| it.rebuilding > 0 && self.change.is_none());
        let rebuilding = rebuilding.map(|member| {
            format!("rebuilding: {} on {}", counted(member.rebuilding, "replica"), member.name)
        });
        // A member cannot confirm that it has caught up while a restored one waits.
        let is_explained = self.change.is_some()
            || self.members.iter().any(|member| !member.restore_waits_for.is_empty());
        let behind = self.members.iter().filter(|member| member.catching_up && !is_explained);
        let behind = behind.map(|member| {
            format!("waiting: {} is catching up with the writes that it missed", member.name)
        });
        let undecided = self.undecided.iter().map(|what| format!("undecided: {what}"));
        undecided
            .chain(change)
            .chain(queued)
            .chain(blocked)
            .chain(shortages)
            .chain(rebuilding)
            .chain(behind)
            .collect()
    }

    /// One line for each site, and one for what stops without it.
    pub(crate) fn site_lines(&self) -> Vec<String> {
        let state = self.sites.iter().map(|site| {
            let SiteStatus { name, replicas, members, reachable, .. } = site;
            site.advice.clone().unwrap_or_else(|| {
                format!(
                    "site {name}: replication factor {replicas}, {reachable} of {} reachable, {} \
                     of each key",
                    counted(u64::from(*members), "node"),
                    counted_copies(site.copies.into())
                )
            })
        });
        let is_lost = |site: &SiteStatus| site.reachable == 0 && site.if_lost.is_some();
        let has_loss = self.sites.iter().any(is_lost);
        let risks = self.sites.iter().filter_map(|site| {
            let (name, text) = (&site.name, site.if_lost.as_ref()?);
            if is_lost(site) {
                return Some(format!("{name} cannot be reached: {text}"));
            }
            (!has_loss).then(|| format!("if {name} is lost: {text}"))
        });
        state.chain(risks).collect()
    }

    /// Whether a change cannot go on without an operator.
    pub(crate) fn is_blocked(&self) -> bool {
        !self.waits_for.is_empty()
    }

    /// Members that own partitions and can be reached.
    pub(crate) fn living_owners(&self) -> u64 {
        self.members.iter().filter(|it| it.reachable && it.partitions > 0).count() as u64
    }

    /// What is left to wait for until the ring is settled with at least this many living owners.
    pub(crate) fn pending(&self, owners: u64) -> Vec<String> {
        if let Some(detail) = self.protocol_mismatch.as_ref().or(self.detail.as_ref()) {
            return vec![format!("waiting: {detail}")];
        }
        let mut lines = self.activity();
        let stalled = self.members.iter().filter(|it| {
            it.reachable && it.partitions > 0 && it.conditions.iter().any(|it| it == "disk_stalled")
        });
        lines.extend(stalled.map(|it| format!("waiting: the disk of {} is stalled", it.name)));
        let living = self.living_owners();
        if lines.is_empty() && living < owners {
            lines.push(format!("waiting: {living} of {owners} nodes are up and own data"));
            lines.extend(self.members.iter().filter_map(|member| self.why_no_owner(member)));
            let advice = self.sites.iter().filter_map(|site| site.advice.as_ref());
            lines.extend(advice.map(|advice| format!("waiting: {advice}")));
        } else if lines.is_empty() && !self.settled {
            lines.push(String::from("waiting: not every member has confirmed the newest layout"));
        }
        lines
    }

    /// As [`Self::pending`], and then until a node can be stopped: every member is up, and every
    /// replica is complete.
    pub(super) fn pending_before_a_stop(&self, owners: u64) -> Vec<String> {
        let mut lines = self.pending(owners);
        if !lines.is_empty() {
            return lines;
        }
        for Member { name, reachable, conditions, .. } in &self.members {
            if !reachable {
                lines.push(format!(
                    "waiting: {name} cannot be reached; start it, or remove it if it is gone for \
                     good"
                ));
            } else if conditions.iter().any(|it| it == "shard_stuck" || it == "data_outdated") {
                lines.push(format!("waiting: {name} needs a restart"));
            } else if conditions.iter().any(|it| it == "writes_deferred") {
                lines.push(format!("waiting: {name} has writes to hand over"));
            }
        }
        // While the ring is not changing, all replica sets are equally large.
        let replicas: u64 = self.members.iter().map(|member| member.partitions).sum();
        if lines.is_empty() && self.copies * self.partitions.unwrap_or_default() < replicas {
            lines.push(format!("waiting: {}; `peerage status` shows why", self.copies()));
        }
        lines
    }

    fn why_no_owner(&self, member: &Member) -> Option<String> {
        let name = &member.name;
        if !member.reachable {
            return Some(format!("waiting: {name} cannot be reached"));
        }
        if self.sites.iter().any(|site| site.name == member.site && site.advice.is_some()) {
            return None;
        }
        let advice = format!("waiting: {name} needs `peerage cluster add {name}`");
        (member.ring == "standby").then_some(advice)
    }
}

/// "1 copy", "2 copies" and so on.
pub(super) fn counted_copies(count: u64) -> String {
    if count == 1 { String::from("1 copy") } else { format!("{count} copies") }
}

/// The clause on the fewest zones that hold a key. One zone is the default, and is not mentioned.
pub(super) fn spread_over(zones: u64) -> String {
    if zones > 1 { format!(", spread over at least {zones} zones") } else { String::new() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_rollout_waits_for_a_stalled_disk() {
        let pending = |conditions: &[&str]| {
            let member =
                json!({"name": "n1", "reachable": true, "partitions": 1, "conditions": conditions});
            let status = json!({"settled": true, "members": [member]});
            serde_json::from_value::<RingState>(status).unwrap().pending(1)
        };
        assert_eq!(pending(&["disk_stalled"]), ["waiting: the disk of n1 is stalled"]);
        assert!(pending(&[]).is_empty());
    }

    #[test]
    fn no_node_may_stop_while_a_member_or_a_copy_is_missing() {
        let pending = |copies: u64, is_n2_up: bool| {
            let member = |name, is_up| json!({"name": name, "reachable": is_up, "partitions": 8});
            let members = [member("n1", true), member("n2", is_n2_up)];
            let status = json!({"settled": true, "partitions": 8, "replicas": 3,
                "owners": 2, "copies": copies, "members": members});
            serde_json::from_value::<RingState>(status).unwrap().pending_before_a_stop(0).concat()
        };
        assert!(pending(1, false).starts_with("waiting: n2 cannot be reached"));
        assert!(pending(1, true).starts_with("waiting: only 1 copy of some keys"));
        assert_eq!(pending(2, true), "", "two owners cannot hold three copies");
    }
}
