//! The last reads of a workload, on the healed cluster.

use crate::clients::family::ClientFamily;
use crate::clients::io::Io;
use crate::world::World;

/// Time limit for the last reads of a family, and the interval at which they advance.
const FINAL_READ_US: u64 = 60_000_000;
const POLL_US: u64 = 20_000;

/// Runs the last reads of a family on the healed cluster. `advance` takes and sends what it can,
/// and names a key that is still unread. Returns whether all were read in time.
pub(crate) fn finish_reads<F: ClientFamily>(
    world: &mut World,
    advance: impl Fn(&mut F, &mut Io<'_>) -> Option<String>,
) -> bool {
    let end_us = world.env.now_us + FINAL_READ_US;
    while let Some(key) = world.with_family(&advance) {
        if world.env.now_us >= end_us {
            let text = format!("{key} cannot be read: {}", world.hosts.states());
            world.truth.violate("V1 a healed cluster serves reads", text);
            return false;
        }
        world.run_until(world.env.now_us + POLL_US);
    }
    true
}
