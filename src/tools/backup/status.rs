//! The state of the cluster that a backup or a restore works with.

use peerage_client::Call;
use peerage_core::api::Mode;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::tools::client::Client;
use crate::tools::failure::Failure;

/// The default timeout of each request, in milliseconds. A page or a batch is a lot of work.
pub(crate) const TIMEOUT_MS: u32 = 10_000;

/// The part of STATUS that backups need.
#[derive(Debug, Deserialize)]
pub(crate) struct Status {
    pub(crate) cluster: String,
    pub(crate) clock: Clock,
    pub(crate) partitions: u16,
    pub(crate) mode: Mode,
    #[serde(default)]
    pub(crate) redis_mode: String,
    pub(crate) feature_level: u32,
    pub(crate) replicas: u64,
    pub(crate) owners: u64,
    #[serde(default)]
    pub(crate) sites: Vec<IgnoredAny>,
}

/// The clock of the node that answered.
#[derive(Debug, Deserialize)]
pub(crate) struct Clock {
    pub(crate) now_ms: u64,
    suspect: bool,
}

/// The state of the cluster, if the node that answers is fit for a backup or a restore.
pub(crate) fn read(client: &mut Client) -> Result<Status, Failure> {
    let answer = client.call(&Call::read("STATUS"))?;
    let node = answer.text("node").unwrap_or_default();
    if answer.raw("clock").is_none() {
        return Err(too_old());
    } else if answer.raw("cluster").is_none() {
        return Err(Failure::Failed(format!("{node} has not joined a cluster yet")));
    }
    let status: Status = serde_json::from_str(&answer.to_json())
        .map_err(|error| Failure::unreadable(error.to_string()))?;
    if status.clock.suspect {
        let text = format!("the clock of {node} is wrong; correct it, or use another node");
        return Err(Failure::Failed(text));
    }
    Ok(status)
}

pub(crate) fn too_old() -> Failure {
    Failure::Failed(String::from("a node of --addr is too old for backups; upgrade it first"))
}
