//! Puts one key on the same nodes with every seed.
//!
//! Placement depends on the identities of the nodes, and those on the seed. So the simulator works
//! out which identities will own the key, and gives them to the pinned nodes. The nodes then run
//! the production placement unchanged.

use peerage_core::api::Mode;
use peerage_core::hash::Key;

use super::Place;
use super::options::Options;

/// A key and its replicas in order of preference.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pin {
    pub(crate) key: Key,
    pub(crate) replicas: Vec<Place>,
}

impl Pin {
    /// Checks that a cluster with these options can have such a replica set.
    pub(crate) fn check(&self, options: &Options) -> Result<(), String> {
        let (sites, founders, replicas) = (options.sites(), options.founders(), &self.replicas);
        if options.mode == Mode::PrimarySecondary {
            return Err("with a primary, all keys have the same replicas; remove `pin`".into());
        }
        if let Some(place) = replicas.iter().find(|&&place| place >= founders) {
            return Err(format!("n{} is a newcomer, so it has no keys at the start", place + 1));
        }
        for site in 0..sites.len().max(1) {
            let nodes = (0..founders).filter(|&place| sites.of(place) == site).count();
            let copies = nodes.min(options.replicas.into());
            let listed = replicas.iter().filter(|&&place| sites.of(place) == site).count();
            if listed != copies {
                let scope = if sites.is_empty() { "this cluster" } else { sites.name(site) };
                return Err(format!(
                    "the replication factor of {scope} is {copies}, but `replicas` lists {listed} \
                     of its nodes"
                ));
            }
        }
        Ok(())
    }
}

impl Options {
    /// The pinned key, unless the shrinker has made the cluster too small for it.
    pub(crate) fn pin(&self) -> Option<&Pin> {
        self.pin.as_ref().filter(|pin| pin.check(self).is_ok())
    }
}
