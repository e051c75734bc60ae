//! Puts one key on the same nodes with every seed.
//!
//! Placement depends on the identities of the nodes, and those on the seed. So the simulator works
//! out which identities will own the key, and gives them to the pinned nodes. The nodes then run
//! the production placement unchanged.

use bytes::Bytes;
use peerage_core::api::Mode;
use peerage_core::cluster::{CAPACITY_DEFAULT, ClusterId, Layout, Role};
use peerage_core::hash::Key;
use peerage_core::ordering::CollectMap;

use super::options::Options;
use crate::world::{Host, Place};

const KEY_BYTES_MAX: usize = 64;
/// The most nodes of a scenario file.
const NODES_MAX: usize = 16;

/// A key and its replicas in order of preference. They are stored inline, because the released
/// `LogOptions` is `Copy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pin {
    key: [u8; KEY_BYTES_MAX],
    key_bytes: usize,
    replicas: [Option<u8>; NODES_MAX],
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

    /// Exchanges identities within each site, before any host has started.
    pub(crate) fn assign_identities(&self, founders: &mut [Host], options: &Options) {
        let roles = founders.iter().map(|host| (host.node, role(host))).collect_map();
        let layout =
            Layout::bootstrap(ClusterId::default(), options.partitions, options.replicas, roles);
        let (sites, mut unassigned) = (options.sites(), self.replicas());
        for &owner in layout.replica_set(self.key().token.partition(options.partitions)) {
            let from = founders.iter().position(|host| host.node == owner);
            let from = from.expect("the layout has only founders");
            let rank = unassigned.iter().position(|&place| sites.of(place) == sites.of(from));
            let Some(to) = rank.map(|rank| unassigned.remove(rank)) else { continue };
            if let Ok([from, to]) = founders.get_disjoint_mut([from, to]) {
                std::mem::swap(&mut from.node, &mut to.node);
                std::mem::swap(&mut from.settings.public_key, &mut to.settings.public_key);
            }
        }
    }
}

fn role(Host { settings, .. }: &Host) -> Role {
    Role {
        name: settings.name.clone(),
        public_key: settings.public_key,
        zone: settings.zone.clone(),
        capacity: CAPACITY_DEFAULT,
        cluster_addr: settings.cluster_addr.clone(),
        client_addr: settings.client_addr.clone(),
    }
}

impl Options {
    /// The pinned key, unless the shrinker has made the cluster too small for it.
    pub(crate) fn pin(&self) -> Option<Pin> {
        self.log.extras.pin.filter(|pin| pin.check(self).is_ok())
    }
}
