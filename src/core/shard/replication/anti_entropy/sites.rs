//! Anti-entropy between sites: how far another site lags, and who repairs it.
//!
//! Every replica compares clocks with every other, but a missed write should cross only once. So
//! each site has one *gateway* per partition, its first reachable replica that is not rebuilding.
//! If a whole site lacks writes, as after a network partition, the gateway here pushes them to the
//! gateway there, which passes them on. If only some of its replicas lack them, their neighbours
//! get time to repair them first. Any other pair waits twice as long, but not forever: gateways may
//! be unable to help, and nodes may disagree on who they are.
//!
//! Writes to a reachable replica are presumed to arrive until its clock shows otherwise. Those to
//! an unreachable one are counted as missing.
//!
//! Some traffic still crosses once for each replica: writes through the log, the data of a new
//! site, and batches that are above `local` or whose keys have different replicas in that site.
//! With three or more sites, a repair sometimes comes from two of them.

use std::collections::BTreeMap;
use std::mem;

use super::{AntiEntropy, Pair, PeerState, RETRY_MS, SETTLED_ROUNDS};
use crate::causality::{Dot, NodeId, PartitionClock};
use crate::cluster::SiteId;
use crate::hash::PartitionId;
use crate::marks::sometimes;
use crate::ordering::CollectMap;
use crate::planted::{Bug, planted};
use crate::shard::calls::Context;
use crate::shard::replica::Duty;
use crate::shard::replica::partition::dot_log::Missing;
use crate::shard::replica::repairs::ROUND_MS;
use crate::shard::replication::relay::holders_in;
use crate::shard::view::ShardView;
use crate::time::Mono;

/// How long a gateway leaves a replica to its neighbours, in milliseconds, ...
const PATIENCE_MS: u64 = 2_000;
/// ... plus one millisecond for so many writes that other sites lack, ...
const WRITES_PER_MS: u64 = 4;
/// ... up to this many milliseconds.
const PATIENCE_MS_MAX: u64 = 60_000;
/// The number of rounds until a silent link is noticed. Messages sent in those rounds are probably
/// lost.
const UNNOTICED_ROUNDS: usize = 3;
/// Maximum clock exchanges per round with sites that lag, in addition to the usual ones.
const URGENT_EXCHANGES_MAX: usize = 256;

/// The lag of each site that has any, by name.
pub(crate) type SiteLags = BTreeMap<String, SiteLag>;

/// Writes that another site, or one of its replicas, lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SiteLag {
    pub(crate) writes: u64,
    /// When the lag began.
    pub(crate) since: Mono,
}

/// What one shard knows about the other sites as a whole.
#[derive(Debug, Default)]
pub(super) struct Sites {
    /// The event count of each partition in the last rounds, newest first.
    history: BTreeMap<PartitionId, [u64; UNNOTICED_ROUNDS + 1]>,
    /// The sum over the partitions of what their most lagging remote replica lacks.
    backlog: u64,
    lags: SiteLags,
    has_new_lags: bool,
}

/// What is known of one replica in another site.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Remote {
    lag: Option<SiteLag>,
    /// When the remote replica's clock first showed a lag that has not been pushed since.
    found: Option<Mono>,
    /// One of the events that its last clock lacked, and when the newest of those was written.
    sample: Option<(Dot, Mono)>,
    is_cut_off: bool,
}

impl SiteLag {
    pub(crate) fn plus(self, other: Self) -> Self {
        Self { writes: self.writes + other.writes, since: self.since.min(other.since) }
    }
}

impl PeerState {
    /// What a remote replica lacks of this replica's `events`.
    fn lag(&self, events: u64) -> Option<SiteLag> {
        let lag = self.remote.lag?;
        let writes = lag.writes.min(events.saturating_sub(self.known));
        (writes > 0).then_some(SiteLag { writes, ..lag })
    }
}

impl Remote {
    /// Takes the event counts of the last rounds.
    fn on_round(&mut self, is_reachable: bool, history: &[u64], now: Mono) {
        let was_cut_off = mem::replace(&mut self.is_cut_off, !is_reachable);
        if is_reachable {
            return;
        }
        self.found = None;
        let before = history[if was_cut_off { 1 } else { UNNOTICED_ROUNDS }];
        let missed = SiteLag { writes: history[0].saturating_sub(before), since: now };
        if missed.writes > 0 {
            self.lag = Some(self.lag.map_or(missed, |lag| lag.plus(missed)));
        }
    }

    /// Handles the remote replica's clock, which is missing `lacks` events. Events in flight do not
    /// count.
    pub(super) fn on_clock(
        &mut self,
        clock: &PartitionClock,
        (lacks, missing): (u64, &Missing),
        now: Mono,
    ) {
        let overdue = missing.changes.iter().flat_map(|change| &change.dots);
        let writes = missing.overdue(lacks);
        let settled = Mono(now.0.saturating_sub(u64::from(SETTLED_ROUNDS) * ROUND_MS * 1_000));
        // A replica that stays a little behind lacks other writes each time.
        let caught_up_to = self.sample.filter(|(dot, _)| clock.contains(*dot)).map(|(_, at)| at);
        let since = self.lag.map_or(settled, |lag| lag.since.max(caught_up_to.unwrap_or_default()));
        self.sample = overdue.min().map(|&dot| (dot, settled));
        self.lag = (writes > 0).then_some(SiteLag { writes, since });
        self.found = self.lag.and(self.found.or(Some(now)));
    }
}

impl AntiEntropy {
    /// The lag of the other sites, if it has changed since the last call.
    pub(crate) fn take_site_lags(&mut self) -> Option<SiteLags> {
        mem::take(&mut self.sites.has_new_lags).then(|| self.sites.lags.clone())
    }

    /// Counts the writes that unreachable replicas have missed, and sums up the lag of each site.
    pub(super) fn measure_sites(&mut self, cx: &Context<'_>) {
        let mut lags: BTreeMap<SiteId, SiteLag> = BTreeMap::new();
        let Some(layout) = cx.view.layout() else { return };
        self.sites.backlog = 0;
        for owned in
            cx.partitions.iter().filter(|owned| layout.has_sites() && owned.may(Duty::BeSource))
        {
            let (id, events) = (owned.id(), owned.clock().events());
            // Rounds begin only after the first write, so what is unconfirmed counts as new.
            let confirmed = events.saturating_sub(owned.dot_log.event_count() as u64);
            let history = self.sites.history.entry(id).or_insert([confirmed; UNNOTICED_ROUNDS + 1]);
            history.rotate_right(1);
            history[0] = events;
            let mut most = 0;
            for node in cx.view.holders(id).into_iter().filter(|&node| !cx.view.is_near(node)) {
                let peer = self.pairs.entry((id, node)).or_default();
                peer.remote.on_round(cx.view.reaches(node), history, cx.now.mono);
                peer.remote.lag = peer.lag(events);
                let lag = peer.remote.lag.filter(|_| !peer.remote.is_cut_off);
                most = most.max(lag.map_or(0, |lag| lag.writes));
            }
            self.sites.backlog += most;
            for site in layout.sites() {
                if let Some(lag) = self.site_lag(cx.view, id, site) {
                    lags.entry(site).and_modify(|sum| *sum = sum.plus(lag)).or_insert(lag);
                }
            }
        }
        let lags = lags.into_iter().map(|(site, lag)| (layout.site_name(site).to_owned(), lag));
        let before = mem::replace(&mut self.sites.lags, lags.collect_map());
        self.sites.has_new_lags |= before != self.sites.lags;
    }

    /// What the best replica of a partition in another site lacks.
    fn site_lag(&self, view: &ShardView, id: PartitionId, site: SiteId) -> Option<SiteLag> {
        let peers = holders_in(view, id, site).into_iter().map(|node| self.peer((id, node)));
        let lags = peers.filter(|peer| !peer.is_rebuilding).map(|peer| peer.remote.lag);
        lags.min_by_key(|lag| lag.map(|lag| lag.writes)).flatten()
    }

    fn peer(&self, pair: Pair) -> PeerState {
        self.pairs.get(&pair).copied().unwrap_or_default()
    }

    /// Whether a node is the gateway of its site.
    fn is_gateway(&self, view: &ShardView, (id, node): Pair) -> bool {
        let is_fit = |&node: &NodeId| view.reaches(node) && !self.peer((id, node)).is_rebuilding;
        holders_in(view, id, view.site_of(node)).into_iter().find(is_fit) == Some(node)
    }

    /// Whether this node and a remote one are the gateways of their sites.
    pub(super) fn are_gateways(&self, view: &ShardView, pair: Pair) -> bool {
        self.is_gateway(view, pair)
            && view.me().is_some_and(|me| self.is_gateway(view, (pair.0, me)))
    }

    /// Whether no replica in the site of a remote one has all the writes.
    fn is_site_behind(&self, view: &ShardView, (id, node): Pair) -> bool {
        self.site_lag(view, id, view.site_of(node)).is_some()
    }

    /// Whether a remote replica has lagged for so long that this one steps in.
    fn is_overdue(&self, view: &ShardView, pair: Pair, now: Mono) -> bool {
        let Some(found) = self.peer(pair).remote.found else { return false };
        let patience_ms = (PATIENCE_MS + self.sites.backlog / WRITES_PER_MS).min(PATIENCE_MS_MAX);
        if self.are_gateways(view, pair) {
            now >= found.plus_ms(patience_ms)
        } else {
            if planted(Bug::OnlyGatewaysRepair) {
                return false;
            }
            now >= found.plus_ms(2 * patience_ms)
        }
    }

    /// Whether this replica should repair a remote one now. If so, its wait to step in restarts.
    pub(super) fn takes_turn(&mut self, view: &ShardView, pair: Pair, now: Mono) -> bool {
        let is_served = |node| {
            let peer = self.peer((pair.0, node));
            peer.is_sending || peer.sent.is_some_and(|sent| sent.plus_ms(RETRY_MS) > now)
        };
        // Writes that were pushed to another replica of the peer's site are passed on to the peer.
        let is_passed_on =
            holders_in(view, pair.0, view.site_of(pair.1)).into_iter().any(is_served);
        let is_first =
            self.are_gateways(view, pair) && self.is_site_behind(view, pair) && !is_passed_on;
        let takes_turn = is_first || self.is_overdue(view, pair, now);
        sometimes!("a gateway repaired another site", is_first);
        if takes_turn {
            self.pairs.entry(pair).or_default().remote.found = None;
        }
        takes_turn
    }

    /// The exchanges among those that are `due` which must not wait for the others: with the
    /// gateways of sites that lag, and with replicas that are overdue. Pushes come first.
    pub(super) fn urgent_pairs(
        &self,
        cx: &Context<'_>,
        due: impl Iterator<Item = Pair>,
    ) -> Vec<Pair> {
        let (view, now) = (cx.view, cx.now.mono);
        let is_urgent = |&pair: &Pair| {
            self.peer(pair).remote.lag.is_some()
                && (self.is_gateway(view, pair) && self.is_site_behind(view, pair)
                    || self.is_overdue(view, pair, now))
        };
        let mut urgent: Vec<Pair> = due.filter(is_urgent).collect();
        urgent.sort_by_cached_key(|&pair| !self.are_gateways(view, pair));
        urgent.truncate(URGENT_EXCHANGES_MAX);
        urgent
    }
}

impl Sites {
    /// Forgets a partition whose holders have changed.
    pub(super) fn forget(&mut self, partition: PartitionId) {
        self.history.remove(&partition);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::Actor;
    use crate::hash::Key;
    use crate::shard::replica::partition::dot_log::Change;

    fn at(seconds: u64) -> Mono {
        Mono(0).plus_ms(1_000 * seconds)
    }

    /// Shows a clock with the first `has` events, while `settled` are overdue and 5 more are not.
    fn show(remote: &mut Remote, (has, settled): (u64, u64), now: Mono) {
        let mut clock = PartitionClock::new();
        clock.add_run(Actor(1), 1..=has);
        let dots = (has + 1..=settled).map(|seq| Dot { actor: Actor(1), seq }).collect();
        let changes = vec![Change { key: Key::plain("k"), dots, stamp: None }];
        let lacks = settled - has + 5;
        remote.on_clock(&clock, (lacks, &Missing { changes, logged: lacks, in_flight: 5 }), now);
    }

    #[test]
    fn writes_count_from_shortly_before_a_cut_until_the_replica_is_reachable_again() {
        let mut remote = Remote::default();
        remote.on_round(true, &[40, 30, 20, 10], at(1));
        assert_eq!(remote.lag, None);
        remote.on_round(false, &[50, 40, 30, 20], at(2));
        remote.on_round(false, &[57, 50, 40, 30], at(3));
        remote.on_round(true, &[99, 57, 50, 40], at(4));
        assert_eq!(remote.lag, Some(SiteLag { writes: 37, since: at(2) }));
    }

    #[test]
    fn a_lag_ages_only_while_the_same_writes_are_missing() {
        let mut remote = Remote::default();
        show(&mut remote, (10, 20), at(10));
        show(&mut remote, (10, 30), at(20));
        assert_eq!(remote.lag, Some(SiteLag { writes: 20, since: at(8) }));
        show(&mut remote, (35, 40), at(30));
        assert_eq!(remote.lag, Some(SiteLag { writes: 5, since: at(18) }));
        show(&mut remote, (50, 50), at(40));
        assert_eq!((remote.lag, remote.found), (None, None));
    }
}
