//! Tells the other members about this node's credentials, and what Redis clients need to find it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use peerage_core::limits::SWEEP_MS;
use peerage_core::wire::{Discovery, peer};
use tokio::time::timeout;

use super::rotation::{self, UnprovenLinks};
use crate::shared::Shared;

/// Sends the node's advertisement over each link that has not carried it, while the node runs.
pub(crate) async fn announce(shared: Arc<Shared>) {
    let (mut views, mut sent) = (shared.view.subscribe(), BTreeMap::new());
    let mut unproven = UnprovenLinks::default();
    loop {
        // A new view may have a new link.
        let _ = timeout(Duration::from_millis(SWEEP_MS), views.changed()).await;
        let Some(layout) = views.borrow().layout.clone() else { continue };
        let links: Vec<_> = shared
            .peers
            .change(|peers| peers.values().filter_map(|it| it.control.clone()).collect());
        let mut discovery = Discovery::of(&shared.stats.gauges);
        discovery.peers.retain(|&node, _| {
            layout.roles.contains_key(&node) || shared.peers.control(node).is_some()
        });
        let own = discovery.own;
        drop(discovery);
        unproven.review(&shared, &links);
        sent.retain(|id, told| *told == own && links.iter().any(|link| link.id == *id));
        for link in &links {
            if sent.contains_key(&link.id) {
                continue;
            }
            let mut told = own;
            told.secret_proofs =
                rotation::proofs(&shared.security.secrets(), shared.identity.node, link.node);
            if link.push(peer::encode_advertisement(&told)) {
                sent.insert(link.id, own);
            }
        }
    }
}
