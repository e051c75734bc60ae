//! Chooses the random runs in which a full cluster grows; see `world/faults/growth.rs`.

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use super::options::Options;

/// Tells this random stream from the others of a seed.
const STREAM: u64 = 0x6772_6f77_7468_2121;

impl Options {
    /// Makes a full cluster grow in some of the seeds that have no other ring change. Their disks
    /// lose nothing, because a rebuild needs room.
    pub(crate) fn draw_growth(&mut self) {
        let sites = self.sites;
        let others = [
            self.ring_every_us,
            self.operator_every_us,
            self.sickness_every_us,
            self.site_change_every_us,
            self.ring_failure.into(),
            self.broken_minority.into(),
        ];
        let joins_a_site = sites.is_empty() || sites.places(sites.len() - 1).len() > 1;
        let is_drawn = Xoshiro256PlusPlus::seed_from_u64(self.seed ^ STREAM).random_ratio(1, 3);
        if is_drawn && others == [0; 6] && joins_a_site {
            (self.full_join, self.newcomers, self.bootstrap_faults_us) = (true, 1, 0);
            (self.rot_every_us, self.bad_write_every_us, self.disk_full_every_us) = (0, 0, 0);
            (self.disk, self.disk_error_every_us) = (Self::calm(self.seed).disk, 0);
        }
    }
}
