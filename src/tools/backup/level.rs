//! The consistency level of a backup or an export in a cluster with sites.
//!
//! A write at `local` may be on a majority of one site and nowhere else. Only a read at `each` or
//! `all` is sure to find it, so `each` is the default, and a weaker choice gets a warning.

use peerage_core::api::{Consistency, Subcode};
use serde::Deserialize;

use crate::tools::client::{Client, ReadLevel};
use crate::tools::failure::Failure;

/// The part of STATUS that lists the sites.
#[derive(Debug, Deserialize)]
struct Status {
    #[serde(default)]
    sites: Vec<Site>,
}

/// A site, as the node that answers sees it.
#[derive(Debug, Deserialize)]
struct Site {
    name: String,
    replicas: u64,
    /// The members that the node can reach.
    reachable: u64,
}

/// The flags with which `command` reads the whole cluster. Without sites they stay as they are.
pub(crate) fn to_copy(
    client: &mut Client,
    command: &str,
    flags: &ReadLevel,
) -> Result<ReadLevel, Failure> {
    let status = match client.choose_node(&mut |_| Ok(())) {
        // A user with a scope cannot learn of the sites, and `each` is right with or without them.
        Err(Failure::Failed(why)) if Subcode::OutOfScope.is_in(&why) => {
            return Ok(flags.or(Consistency::Each));
        }
        answer => answer?.to_json(),
    };
    let Status { sites } =
        serde_json::from_str(&status).map_err(|error| Failure::unreadable(error.to_string()))?;
    if sites.len() < 2 {
        // The level of a bucket may be `available`, and a copy must not be incomplete by default.
        client.needs_majority = *flags == ReadLevel::default();
        return Ok(flags.clone());
    }
    // Say so at once, instead of retrying for a minute.
    if *flags == ReadLevel::default()
        && let Some(Site { name, .. }) =
            sites.iter().find(|it| it.replicas > 0 && it.reachable == 0)
    {
        return Err(Failure::Failed(format!(
            "site {name} is unreachable, and may have acknowledged writes that are not here. \
             Wait for it, or copy what this site has with --level local."
        )));
    }
    let flags = flags.or(Consistency::Each);
    if !flags.meets_every_site() {
        client.host.note(&format!(
            "{command}: warning: writes that another site has acknowledged may be missing; \
             --level each includes them"
        ));
    }
    Ok(flags)
}
