//! Puts one key on the same nodes with every seed.
//!
//! Placement depends on the identities of the nodes, and those on the seed. So the simulator works
//! out which identities will own the key, and gives them to the pinned nodes. The nodes then run
//! the production placement unchanged.

use bytes::Bytes;
use peerage_core::api::Mode;
use peerage_core::hash::Key;

use super::Place;
use super::options::Options;

const KEY_BYTES_MAX: usize = 64;
/// The most nodes of a scenario file.
const NODES_MAX: usize = 16;

/// A key and its replicas in order of preference. They are stored inline, because the released
/// `LogOptions` is `Copy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pin {
    pub(crate) key: [u8; KEY_BYTES_MAX],
    key_bytes: usize,
    pub(crate) replicas: [Option<u8>; NODES_MAX],
}

impl Pin {
    pub(crate) fn new(name: &str, places: &[Place]) -> Result<Self, String> {
        let mut key = [0; KEY_BYTES_MAX];
        key.get_mut(..name.len())
            .ok_or_else(|| format!("a pinned key has at most {KEY_BYTES_MAX} bytes"))?
            .copy_from_slice(name.as_bytes());
        let replicas = std::array::from_fn(|rank| u8::try_from(*places.get(rank)?).ok());
        Ok(Self { key, key_bytes: name.len(), replicas })
    }

    pub(crate) fn key(&self) -> Key {
        Key::plain(Bytes::copy_from_slice(&self.key[..self.key_bytes]))
    }

    pub(crate) fn replicas(&self) -> Vec<Place> {
        self.replicas.into_iter().flatten().map(Place::from).collect()
    }

    /// Checks that a cluster with these options can have such a replica set.
    pub(crate) fn check(&self, options: &Options) -> Result<(), String> {
        let (sites, founders, replicas) = (options.sites(), options.founders(), self.replicas());
        if options.log.mode == Mode::PrimarySecondary {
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
    pub(crate) fn pin(&self) -> Option<Pin> {
        self.log.extras.pin.filter(|pin| pin.check(self).is_ok())
    }
}
