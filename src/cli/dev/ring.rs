//! Ring changes at the prompt of `dev`: each starts a change and waits until it is done.

use std::time::Duration;

use peerage_client::Call;
use tokio::time::Instant;

use super::cluster::{Cluster, name};
use crate::cli::admin::cluster::progress::RingState;
use crate::cli::failure::Failure;
use crate::cli::output::text::counted;
use crate::cli::process;

/// Longest wait for a change. It goes on after that.
const DONE_WITHIN: Duration = Duration::from_mins(2);
/// Time for which a change must be blocked before the wait ends, if a node is killed or cut off.
const BLOCKED_FOR: Duration = Duration::from_secs(5);
/// The same otherwise. A busy node may seem unreachable for a while.
const BUSY_FOR: Duration = Duration::from_secs(45);
/// Time between two looks at a change.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits until the new node `number` has taken its share.
pub(super) fn await_join(cluster: &mut Cluster, number: usize) -> Result<String, Failure> {
    let (name, addr) = (name(number), cluster.client_addr(number));
    // A new site stores nothing until it has a replication factor.
    let site = cluster.sites().of(number).map(String::from);
    let mut advice = None;
    let ring = wait(cluster, |cluster, ring| {
        let own = ring.sites.iter().find(|it| Some(&it.name) == site.as_ref());
        advice = own.and_then(|site| site.advice.clone());
        let is_member = ring.members.iter().any(|member| member.name == name);
        cluster.owns_data(number) || (is_member && advice.is_some())
    })?;
    Ok(format!("{name} has joined, clients {addr}; {}\n", advice.unwrap_or(ring)))
}

/// Removes a living or dead node from the cluster, and deletes its directory.
pub(super) fn remove(cluster: &mut Cluster, number: usize) -> Result<String, Failure> {
    cluster.check_exist(&[number])?;
    let name = name(number);
    cluster.client(&[])?.call(&Call::write("CLUSTER_REMOVE").text("node", &name))?;
    let ring = wait(cluster, |_, ring| ring.members.iter().all(|member| member.name != name))?;
    cluster.forget_node(number)?;
    Ok(format!("{name} is removed; {ring}\n"))
}

/// Deletes the directory of a dead node, and starts an empty node in its place.
pub(super) fn replace(cluster: &mut Cluster, number: usize) -> Result<String, Failure> {
    cluster.replace_node(number)?;
    let ring = wait(cluster, |cluster, _| cluster.owns_data(number))?;
    Ok(format!("{} is replaced; {ring}\n", name(number)))
}

/// Waits until the ring is settled and `is_done` holds, and describes the ring.
fn wait(
    cluster: &mut Cluster,
    mut is_done: impl FnMut(&mut Cluster, &RingState) -> bool,
) -> Result<String, Failure> {
    let (runtime, started) = (process::runtime()?, Instant::now());
    let mut unblocked = started;
    loop {
        let ring = RingState::of(&cluster.client(&[])?.call(&Call::read("STATUS"))?)?;
        let pending = ring.pending(0);
        if pending.is_empty() && is_done(cluster, &ring) {
            let owners = counted(ring.living_owners(), "node");
            return Ok(format!("data on {owners}, {}", ring.copies()));
        }
        if !ring.is_blocked() {
            unblocked = Instant::now();
        }
        let patience = if cluster.has_fault() { BLOCKED_FOR } else { BUSY_FOR };
        if unblocked.elapsed() >= patience || started.elapsed() >= DONE_WITHIN {
            let lines = [pending.join("\n"), cluster.status()].join("\n");
            return Err(Failure::Failed(format!("not done yet:\n{}", lines.trim())));
        }
        process::pause(&runtime, POLL_INTERVAL);
    }
}
