//! Whole-cluster tests of the control plane in virtual time.

mod bootstrap;
mod buckets;
mod failure_detection;
mod gossip;
mod layout;
mod membership;
mod paxos;
mod peer_lists;
mod placement;
mod ring;
mod rollback;
mod rollback_histories;
mod room;
mod seeds;
mod settling;
mod sites;
mod strays;
mod upgrade;
mod world;

use std::collections::BTreeMap;

use super::{Cluster, Hello};
use crate::time::{Mono, Now};

/// The hello of the `index`-th node of a world before it joins a cluster.
pub(super) fn hello_of(index: usize) -> Hello {
    let now = Now { mono: Mono(0), unix_ms: 1_790_000_000_000 };
    let settings = world::settings(index, &[0]);
    Cluster::new(settings, &BTreeMap::new(), 0, now).expect("an empty disk is sound").hello()
}
