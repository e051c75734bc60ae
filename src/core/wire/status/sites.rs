//! What a node knows about each site: how far it lags, its round-trip time, and the bytes sent to
//! it. STATUS and the metrics both report these figures.
//!
//! The lag counts the writes on that node which no replica in the other site has, and the time
//! since that site began to lack them. These writes are at risk if the node's own site is lost. In
//! a site with more nodes than replicas, each node sees only its own partitions.
//!
//! For an unreachable site the lag is every write since the cut or since this node's restart, and
//! the unconfirmed ones of the 1.5 s before. For a reachable site it is what the last comparison of
//! clocks found missing for over about 2.5 s; under load that can take 40 s to show.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::cluster::View;
use crate::time::Mono;
use crate::wire::Gauges;

/// The bytes that all links to one site have sent since startup.
#[derive(Debug, Default)]
pub struct SiteTraffic {
    uncompressed: AtomicU64,
    sent: AtomicU64,
}

/// Another site, as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SiteReport {
    pub name: String,
    /// Whether any of its members answers.
    pub is_reachable: bool,
    /// The writes on this node that none of its replicas has.
    pub lag_writes: u64,
    /// For how long it has lacked the oldest of them, in milliseconds.
    pub lag_ms: u64,
    /// The round-trip time to its nearest reachable member, in milliseconds.
    pub round_trip_ms: Option<u64>,
    pub sent_bytes: u64,
    pub uncompressed_bytes: u64,
}

impl SiteTraffic {
    pub fn add(&self, uncompressed: u64, sent: u64) {
        self.uncompressed.fetch_add(uncompressed, Ordering::Relaxed);
        self.sent.fetch_add(sent, Ordering::Relaxed);
    }
}

impl SiteReport {
    /// Every site but this node's, by name.
    pub fn all(view: &View, gauges: &Gauges, now: Mono) -> Vec<Self> {
        let Some(layout) = view.layout.as_deref() else { return Vec::new() };
        let round_trips = gauges.clocks().round_trips;
        let report = |site| {
            let name = layout.site_name(site);
            let is_near = |node: &_| layout.site_of(*node) == site && view.reaches(*node);
            let mut reachable = view.members.keys().copied().filter(is_near);
            let (lag, traffic) = (gauges.site_lag(name), gauges.site_traffic(name));
            Self {
                name: name.to_owned(),
                lag_writes: lag.map_or(0, |lag| lag.writes),
                lag_ms: lag.map_or(0, |lag| now.ms_since(lag.since)),
                round_trip_ms: reachable.clone().filter_map(|node| round_trips.get(node)).min(),
                is_reachable: reachable.next().is_some(),
                sent_bytes: traffic.sent.load(Ordering::Relaxed),
                uncompressed_bytes: traffic.uncompressed.load(Ordering::Relaxed),
            }
        };
        layout.sites().filter(|&site| site != layout.site_of(view.me)).map(report).collect()
    }
}
