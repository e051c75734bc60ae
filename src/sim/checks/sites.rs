//! Oracle of sites, invariant V3: a healthy site answers every read, write and delete at `local`,
//! whatever happens to the other sites and to the links between them.
//!
//! The random clients' requests are judged whenever their site has been healthy for a while. In
//! the end all sites are cut apart, and each is asked at once, before it can have noticed the cut.

use peerage_core::api::Consistency;
use peerage_core::hash::Key;

use super::liveness;
use crate::oracle::GroundTruth;
use crate::oracle::late_replies::{SITE_IS_LIVE, probe};
use crate::scenario::sites::in_site;
use crate::scenario::{Context, Place, Request};
use crate::world::World;

/// Stored keys that each site reads, and new keys that every site writes.
const KEYS: usize = 6;

/// Cuts a healed cluster into its sites, and requires each to answer. They all write the same
/// keys, so the final checks also see whether concurrent writes of different sites are kept.
pub(crate) fn check_cut_off_sites(world: &mut World) {
    let sites = *world.env.options.sites();
    if sites.len() < 2 || world.env.has_primary() {
        return;
    }
    let groups: Vec<Vec<Place>> = (0..sites.len()).map(|site| sites.places(site)).collect();
    world.env.network.partition(&groups, world.hosts.len());
    world.env.keep_cuts();
    for (site, places) in groups.iter().enumerate() {
        let mut requests = requests(&world.truth);
        requests.retain(|it| it.keys().into_iter().all(|key| has_majority(world, site, key)));
        world.env.books.check("V3");
        liveness::require_replies(world, places, requests, (Consistency::Local, SITE_IS_LIVE));
    }
    world.env.network.heal();
    world.env.keep_cuts();
}

fn requests(truth: &GroundTruth) -> Vec<Request> {
    let shared = |number| Key::plain(format!("shared{number}"));
    let read = |key: &Key| Request::Get { key: key.clone(), siblings: true };
    let delete = |number| Request::Delete { key: shared(number), context: Context::Absent };
    let writes = (0..KEYS).map(|number| probe(truth, shared(number)));
    (0..KEYS / 3)
        .map(delete)
        .chain(truth.history.keys().take(KEYS).map(read))
        .chain(writes)
        .collect()
}

/// Whether a majority of a key's replicas in this site is whole.
fn has_majority(world: &World, site: usize, key: &Key) -> bool {
    let World { truth, hosts, .. } = world;
    let Some(layout) = &truth.ring.newest else { return false };
    let replicas = in_site(&truth.sites, layout, layout.replica_set(truth.partition(key)), site);
    let places = replicas.iter().filter_map(|node| hosts.places.get(node));
    let whole = places.filter(|&it| !hosts[*it].is_rebuilding() && !truth.is_damaged(*it));
    whole.count() > replicas.len() / 2
}
