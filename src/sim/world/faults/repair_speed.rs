//! Safety is checked with the scenario's range size and repair rate, and progress with real ones.
//!
//! Tiny ranges and a low rate stretch a copy over many steps, between which faults can strike. But
//! the time that such a copy takes says nothing about a real node. So once the faults have ended,
//! the nodes keep those settings only for the beginning of their recovery.

use peerage_core::shard::SyncConfig;

use crate::machines::SimEvent;
use crate::world::World;

/// How long a recovery runs with the scenario's settings. Every time limit is far longer.
const SLOW_RECOVERY_US: u64 = 3_000_000;

impl World {
    /// For a phase that injects faults of its own.
    pub(crate) fn repair_as_in_scenario(&mut self) {
        self.set_repair_speed(self.scenario.options.sync());
    }

    pub(crate) fn repair_at_real_speed_soon(&mut self) {
        // A rehearsal has the settings of somebody's real cluster.
        if !self.env.options.is_rehearsal {
            self.env.schedule(SLOW_RECOVERY_US, SimEvent::RealRepairSpeed);
        }
    }

    pub(crate) fn set_repair_speed(&mut self, speed: SyncConfig) {
        let options = &mut self.env.options;
        (options.range_keys, options.sync_bytes_per_s) = (speed.range_keys, speed.bytes_per_s);
        let sync = options.sync();
        for place in 0..self.hosts.len() {
            self.with(place, |process, _, out| process.set_repair_speed(sync, out));
        }
    }
}
