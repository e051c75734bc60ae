//! Lets nodes that advertise host names find each other while DNS still has their old addresses.
//!
//! A restarted node dials the others, so one stale name does no harm. But two nodes that restart
//! one after the other each dial the other's old address. So a node tells the members the IP
//! address at which it listens, and they pass that on for as long as they have a link to it.
//!
//! Such an address is not trusted: the handshake authenticates the node that answers at it.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use peerage_core::causality::NodeId;
use peerage_core::cluster::Phase;
use peerage_core::limits::{NODES_MAX, SWEEP_MS};
use peerage_core::wire::peer::{self, Location};
use tokio::time::sleep;

use super::handshake;
use super::links::Link;
use super::seeds::is_name;
use crate::panic;
use crate::shared::Shared;
use crate::threads::control::Control;
use crate::tls::Stream;

/// The pause before each dial of a location. Usually the name has worked by then.
const DIAL_PAUSE: Duration = Duration::from_millis(500);
/// How often a location is dialled before it is given up.
const DIALS_MAX: usize = 20;

/// The locations that are being dialled.
#[derive(Debug, Default)]
pub(crate) struct Dialling(RefCell<BTreeSet<(NodeId, SocketAddr)>>);

/// Where the other end of a connection can dial this node. `None` if the advertised address needs
/// no lookup, or if its port shows that others reach the node through address translation.
pub(super) fn own(control: &Control, stream: &Stream) -> Option<SocketAddr> {
    let (advertised, bound) = (control.hello().cluster_addr, control.shared.cluster_addr);
    if !is_name(&advertised) || !advertised.ends_with(&format!(":{}", bound.port())) {
        return None;
    }
    let ip = if bound.ip().is_unspecified() { stream.local_addr().ok()?.ip() } else { bound.ip() };
    Some(SocketAddr::new(ip.to_canonical(), bound.port()))
}

/// Sends every location once over each link to a member, for as long as the node runs.
pub(crate) async fn announce(shared: Arc<Shared>) {
    // The links that have been told all locations, and those whose own has been passed on.
    let (mut told, mut passed_on) = (BTreeSet::new(), BTreeSet::new());
    loop {
        sleep(Duration::from_millis(SWEEP_MS)).await;
        let links = links_to_members(&shared);
        let located = links.iter().filter_map(|link| Some((link, link.peer_location.get()?)));
        let location = |(link, addr): (&Arc<Link>, &SocketAddr)| (link.node, addr.to_string());
        let news = located.clone().filter(|(link, _)| !passed_on.contains(&link.id));
        let news: Vec<Location> = news.map(location).collect();
        for link in &links {
            let locations = if told.contains(&link.id) {
                news.clone()
            } else {
                let own = link.own_location.map(|addr| (shared.identity.node, addr.to_string()));
                located.clone().map(location).chain(own).collect()
            };
            if !locations.is_empty() {
                link.push(peer::encode_locations(&locations));
            }
        }
        passed_on = located.map(|(link, _)| link.id).collect();
        told = links.iter().map(|link| link.id).collect();
    }
}

/// The control links that may carry locations.
fn links_to_members(shared: &Shared) -> Vec<Arc<Link>> {
    let view = Arc::clone(&shared.view.borrow());
    if matches!(view.phase, Phase::Unborn(_)) {
        return Vec::new();
    }
    shared.peers.change(|peers| {
        let links = peers.values().filter_map(|links| links.control.clone());
        links.filter(|link| view.members.contains_key(&link.node)).collect()
    })
}

/// Starts to dial the nodes that a peer has located and to which this node has no link.
pub(crate) fn on_located(control: &Rc<Control>, located: Vec<(NodeId, SocketAddr)>) {
    let (shared, mut dialling) = (&control.shared, control.dialling.0.borrow_mut());
    for (node, addr) in located {
        let is_missing = node != shared.identity.node && shared.peers.control(node).is_none();
        if is_missing && dialling.len() < NODES_MAX && dialling.insert((node, addr)) {
            panic::spawn(shared, "a dial", dial(Rc::clone(control), node, addr));
        }
    }
}

async fn dial(control: Rc<Control>, node: NodeId, addr: SocketAddr) {
    for _ in 0..DIALS_MAX {
        sleep(DIAL_PAUSE).await;
        if control.shared.peers.control(node).is_some()
            || handshake::dial(&control, &addr.to_string()).await.is_ok()
        {
            break;
        }
    }
    control.dialling.0.borrow_mut().remove(&(node, addr));
}
