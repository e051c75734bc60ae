//! Keeps links open while the cluster secret rotates, and closes those of a peer that stays behind.
//!
//! Nothing but the handshake depends on the secret, and a new handshake would lose the messages in
//! flight. So a node proves over its open links, in its advertisement, which secrets it has now. A
//! proof names its sender and its receiver, so that the receiver cannot use it as its own.

use std::collections::BTreeMap;
use std::sync::Arc;

use peerage_core::causality::NodeId;
use peerage_core::cluster::Secret;
use peerage_core::hash::constant_time_eq;
use peerage_core::limits::{CLUSTER_SECRETS_MAX, RETIRED_SECRET_MS};
use peerage_core::time::Mono;
use peerage_core::wire::Discovery;
use ring::hmac::{self, HMAC_SHA256};

use super::links::Link;
use crate::shared::Shared;

const DOMAIN: &[u8] = b"peerage cluster secret, open link 1";

/// The control links whose peers have shown none of this node's secrets, by id, and since when.
#[derive(Debug, Default)]
pub(super) struct UnprovenLinks(BTreeMap<u64, Mono>);

impl UnprovenLinks {
    /// Closes those of the control links that have been unproven for too long.
    pub(super) fn review(&mut self, shared: &Shared, links: &[Arc<Link>]) {
        let (secrets, now) = (shared.security.secrets(), shared.clock.mono());
        let before = std::mem::take(&mut self.0);
        for link in links.iter().filter(|link| !is_proven(shared, &secrets, link)) {
            let since = before.get(&link.id).copied().unwrap_or(now);
            if now.ms_since(since) < RETIRED_SECRET_MS {
                self.0.insert(link.id, since);
            } else {
                tracing::warn!(node = %shared.name, peer = %link.name,
                    "closing the link: the peer has none of this node's cluster secrets"
                );
                link.close();
            }
        }
    }
}

/// What `sender` tells `receiver` about its secrets.
pub(super) fn proofs(
    secrets: &[Secret],
    sender: NodeId,
    receiver: NodeId,
) -> [Option<[u8; 32]>; CLUSTER_SECRETS_MAX] {
    std::array::from_fn(|index| {
        let key = hmac::Key::new(HMAC_SHA256, secrets.get(index)?.to_hex().as_bytes());
        let covered = [DOMAIN, sender.0.as_slice(), receiver.0.as_slice()].concat();
        Some(hmac::sign(&key, &covered).as_ref().try_into().expect("HMAC-SHA256 has 32 bytes"))
    })
}

fn is_proven(shared: &Shared, secrets: &[Secret], link: &Link) -> bool {
    if link.secret.as_ref().is_none_or(|secret| secrets.contains(secret)) {
        return true;
    }
    let advertised = Discovery::of(&shared.stats.gauges).peers.get(&link.node).copied();
    let shown = advertised.unwrap_or_default().secret_proofs;
    let expected = proofs(secrets, link.node, shared.identity.node);
    shown
        .iter()
        .flatten()
        .any(|shown| expected.iter().flatten().any(|it| constant_time_eq(shown, it)))
}
