//! The state of the cluster that a backup or a restore works with.

use peerage_client::{Answer, Call};
use peerage_core::api::Mode;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::tools::client::Client;
use crate::tools::failure::Failure;

/// The default timeout of each request, in milliseconds. A page or a batch is a lot of work.
pub(crate) const TIMEOUT_MS: u32 = 10_000;

/// A smaller difference between two clocks may be an error of its measurement.
const MEASURED_SKEW_MS_MIN: u64 = 1_000;

/// The part of STATUS that backups need.
#[derive(Debug, Deserialize)]
pub(crate) struct Status {
    pub(crate) cluster: String,
    pub(crate) clock: Clock,
    pub(crate) partitions: u16,
    pub(crate) mode: Mode,
    #[serde(default)]
    pub(crate) redis_mode: String,
    pub(crate) replicas: u64,
    pub(crate) owners: u64,
    #[serde(default)]
    pub(crate) sites: Vec<IgnoredAny>,
}

/// The clock of the node that answered.
#[derive(Debug, Deserialize)]
pub(crate) struct Clock {
    pub(crate) now_ms: u64,
    /// How far it is ahead of the median of all members.
    #[serde(default)]
    skew_ms: i64,
    suspect: bool,
}

impl Status {
    /// Fails if the node is unfit for a backup or a restore, or if it is not of this cluster. An
    /// empty id stands for any.
    pub(super) fn parse(answer: &Answer, cluster: &str) -> Result<Self, Failure> {
        let node = answer.text("node").unwrap_or_default();
        if answer.raw("cluster").is_none() {
            return Err(Failure::Failed(format!("{node} has not joined a cluster yet")));
        }
        let status: Self = serde_json::from_str(&answer.to_json())
            .map_err(|error| Failure::unreadable(error.to_string()))?;
        Err(Failure::Failed(if !cluster.is_empty() && status.cluster != cluster {
            format!("{node} belongs to cluster {}, not to {cluster}", status.cluster)
        } else if status.clock.suspect {
            format!("the clock of {node} is wrong; correct it, or use another node")
        } else {
            return Ok(status);
        }))
    }

    /// The node's time, or the median of the members' if enough of them outvote it.
    pub(super) fn time_ms(&self) -> u64 {
        let Clock { now_ms, skew_ms, .. } = self.clock;
        let is_outvoted = self.owners > 2 && skew_ms.unsigned_abs() >= MEASURED_SKEW_MS_MIN;
        if is_outvoted { now_ms.saturating_sub_signed(skew_ms) } else { now_ms }
    }
}

/// Chooses a node that is fit for a backup or a restore, and returns the state of its cluster.
pub(crate) fn read(client: &mut Client) -> Result<Status, Failure> {
    of_cluster(client, "")
}

/// The same among the nodes of one cluster.
pub(crate) fn of_cluster(client: &mut Client, cluster: &str) -> Result<Status, Failure> {
    let mut chosen = None;
    client.choose_node(&mut |answer| {
        chosen = Some(Status::parse(answer, cluster)?);
        Ok(())
    })?;
    Ok(chosen.expect("a node has passed"))
}

/// Fails unless the node that has served the last requests is still fit.
pub(super) fn confirm(client: &mut Client, cluster: &str) -> Result<Status, Failure> {
    Status::parse(&client.call(&Call::read("STATUS"))?, cluster)
}
