//! The simulated network. Messages may be delayed, lost, duplicated, reordered or corrupted, and
//! links may be cut in one or both directions.
//!
//! Messages are bytes in the production wire format. The world asks [`Network::send`] for their
//! arrival times and delivers them then.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;

use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

use crate::scenario::Place;
use crate::scenario::hardware::NetworkFaults;
use crate::scenario::sites::Sites;

/// Maximum delay of a stale copy.
const STALE_US_MAX: u64 = 15_000_000;

/// Maximum deliveries of one message: the original, a duplicate and a stale copy.
const COPIES_MAX: usize = 3;

/// One in-flight copy of a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Copy {
    /// Microseconds until it arrives.
    pub(crate) delay_us: u64,
    /// The index of the bit to flip, if any.
    pub(crate) flipped_bit: Option<u64>,
    /// Whether the message is truncated, which breaks its connection.
    pub(crate) cut_short: bool,
}

/// All copies of one message, stored inline to avoid an allocation per message.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Copies {
    copies: [Copy; COPIES_MAX],
    count: usize,
}

/// The state of all simulated links.
#[derive(Clone, Debug, Default)]
pub(crate) struct Network {
    /// The behaviour of links that are not cut.
    pub(crate) faults: NetworkFaults,
    /// The sites, whose distance adds to every delay.
    pub(crate) sites: Sites,
    /// The directed links that are cut.
    cut: BTreeSet<(Place, Place)>,
    /// Clogged links: the release time and the number of held messages.
    clogs: BTreeMap<(Place, Place), (u64, u64)>,
    /// Links whose next message is truncated.
    cutting: BTreeSet<(Place, Place)>,
    /// Arrival times of the messages in flight, tracked only if the queue is bounded.
    under_way: BTreeMap<(Place, Place), Vec<u64>>,
}

impl Network {
    /// Decides when a message of `bytes` bytes arrives: once, several times, or never.
    pub(crate) fn send(
        &mut self,
        from: Place,
        to: Place,
        bytes: usize,
        now_us: u64,
        rng: &mut Xoshiro256PlusPlus,
    ) -> Copies {
        let mut sent = Copies::default();
        let is_lost = !self.passes(from, to) || strikes(rng, self.faults.loss);
        let copies = if strikes(rng, self.faults.dup) { 2 } else { 1 };
        for _ in 0..if is_lost { 0 } else { copies } {
            let delay_us = self.delay_us(rng);
            sent.push(Copy { delay_us, flipped_bit: self.flip(bytes, rng), cut_short: false });
        }
        if let Some((until_us, waiting)) = self.clogs.get_mut(&(from, to)) {
            if *until_us > now_us {
                for copy in &mut sent.copies[..sent.count] {
                    *waiting += 1;
                    copy.delay_us = *until_us - now_us + *waiting;
                }
            } else {
                self.clogs.remove(&(from, to));
            }
        }
        if bytes > 1 && !is_lost && self.cutting.remove(&(from, to)) {
            sent.copies[0].cut_short = true;
        }
        if self.faults.queue > 0 {
            self.drop_excess_steps((from, to), now_us, &mut sent);
        }
        let distance_us = self.sites.delay_us(from, to);
        sent.copies[..sent.count].iter_mut().for_each(|copy| copy.delay_us += distance_us);
        if strikes(rng, self.faults.stale) {
            let delay_us = rng.random_range(1_000_000..STALE_US_MAX);
            sent.push(Copy { delay_us, flipped_bit: None, cut_short: false });
        }
        sent
    }

    fn drop_excess_steps(&mut self, way: (Place, Place), now_us: u64, sent: &mut Copies) {
        let under_way = self.under_way.entry(way).or_default();
        under_way.retain(|arrives_us| *arrives_us > now_us);
        let room = self.faults.queue.saturating_sub(under_way.len() as u64);
        sent.count = sent.count.min(usize::try_from(room).unwrap_or(usize::MAX));
        under_way.extend(sent.iter().map(|copy| now_us + copy.delay_us));
    }

    /// Holds back all messages on a directed link until `until_us`.
    pub(crate) fn clog(&mut self, from: Place, to: Place, until_us: u64) {
        self.clogs.insert((from, to), (until_us, 0));
    }

    /// Truncates the next message on a directed link.
    pub(crate) fn cut_short(&mut self, from: Place, to: Place) {
        self.cutting.insert((from, to));
    }

    /// Whether every message arrives intact, after no more than the usual delay: within this site,
    /// or else anywhere.
    pub(crate) fn is_reliable(&self, now_us: u64, site: Option<usize>) -> bool {
        let matters = |&(from, to): &(Place, Place)| {
            site.is_none_or(|site| self.sites.of(from) == site && self.sites.of(to) == site)
        };
        self.faults.is_reliable()
            && !self.cut.iter().chain(&self.cutting).any(matters)
            && self.clogs.iter().all(|(link, (until_us, _))| *until_us <= now_us || !matters(link))
    }

    /// The directed links that are cut or clogged.
    pub(crate) fn broken_links(&self, now_us: u64) -> Vec<(Place, Place)> {
        let clogged = self.clogs.iter().filter(|(_, (until_us, _))| *until_us > now_us);
        self.cuts().chain(clogged.map(|(link, _)| *link)).collect()
    }

    /// Whether the directed link is not cut.
    pub(crate) fn passes(&self, from: Place, to: Place) -> bool {
        !self.cut.contains(&(from, to))
    }

    /// Cuts one direction.
    pub(crate) fn cut_one_way(&mut self, from: Place, to: Place) {
        self.cut.insert((from, to));
    }

    /// Partitions the network into these groups. A node in no group is isolated; a node in several
    /// is a bridge between them.
    pub(crate) fn partition(&mut self, groups: &[Vec<Place>], nodes: usize) {
        self.heal();
        for from in 0..nodes {
            for to in (0..nodes).filter(|&to| to != from) {
                let together =
                    groups.iter().any(|group| group.contains(&from) && group.contains(&to));
                if !together {
                    self.cut_one_way(from, to);
                }
            }
        }
    }

    /// Heals all partitions and link faults.
    pub(crate) fn heal(&mut self) {
        self.cut.clear();
        self.clogs.clear();
        self.cutting.clear();
    }

    /// Whether [`Self::heal`] has nothing to do.
    pub(crate) fn is_healed(&self) -> bool {
        self.cut.is_empty() && self.clogs.is_empty() && self.cutting.is_empty()
    }

    /// The directed links that are cut, in order.
    pub(crate) fn cuts(&self) -> impl Iterator<Item = (Place, Place)> + '_ {
        self.cut.iter().copied()
    }

    fn delay_us(&self, rng: &mut Xoshiro256PlusPlus) -> u64 {
        let faults = &self.faults;
        let delay = rng.random_range(faults.delay_min_us..=faults.delay_max_us);
        if strikes(rng, faults.straggler) {
            delay * rng.random_range(1..=faults.straggler_factor.max(1))
        } else {
            delay
        }
    }

    fn flip(&self, bytes: usize, rng: &mut Xoshiro256PlusPlus) -> Option<u64> {
        let hit = bytes > 0 && strikes(rng, self.faults.corrupt);
        hit.then(|| rng.random_range(0..bytes as u64 * 8))
    }
}

impl Copies {
    fn push(&mut self, copy: Copy) {
        self.copies[self.count] = copy;
        self.count += 1;
    }
}

impl Deref for Copies {
    type Target = [Copy];

    fn deref(&self) -> &[Copy] {
        &self.copies[..self.count]
    }
}

/// Returns `true` with a probability of `per_million` in a million. Consumes no randomness if that
/// is 0.
pub(crate) fn strikes(rng: &mut Xoshiro256PlusPlus, per_million: u32) -> bool {
    per_million > 0 && rng.random_range(0..1_000_000_u32) < per_million
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;

    #[test]
    fn a_partition_separates_groups_and_a_bridge_reaches_both() {
        let mut network = Network::default();
        network.partition(&[vec![0, 1], vec![1, 2]], 4);
        let passing: Vec<(Place, Place)> = (0..4)
            .flat_map(|from| (0..4).map(move |to| (from, to)))
            .filter(|&(from, to)| from != to && network.passes(from, to))
            .collect();
        assert_eq!(passing, [(0, 1), (1, 0), (1, 2), (2, 1)]);
        network.heal();
        assert!(network.passes(0, 3));
    }

    #[test]
    fn a_one_way_partition_blocks_one_direction() {
        let mut network = Network::default();
        network.cut_one_way(0, 1);
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
        assert!(network.send(0, 1, 10, 0, &mut rng).is_empty());
        assert_eq!(network.send(1, 0, 10, 0, &mut rng).len(), 1);
    }

    #[test]
    fn faults_occur_at_their_configured_rates() {
        let mut network = Network::default();
        network.faults.loss = 100_000;
        network.faults.dup = 500_000;
        network.faults.corrupt = 250_000;
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(2);
        let sent: Vec<Copies> = (0..10_000).map(|_| network.send(0, 1, 8, 0, &mut rng)).collect();
        let lost = sent.iter().filter(|copies| copies.is_empty()).count();
        let doubled = sent.iter().filter(|copies| copies.len() == 2).count();
        let all = sent.iter().flat_map(|copies| copies.iter());
        let flipped = all.filter(|copy| copy.flipped_bit.is_some()).count();
        assert!((900..1_100).contains(&lost), "{lost}");
        assert!((4_300..4_700).contains(&doubled), "{doubled}");
        assert!((3_100..3_650).contains(&flipped), "{flipped}");
    }

    #[test]
    fn a_clogged_link_delivers_late_and_in_order() {
        let mut network = Network::default();
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(3);
        network.clog(0, 1, 5_000_000);
        let arrives: Vec<u64> = (0..20)
            .map(|step| {
                let now_us = step * 1_000;
                now_us + network.send(0, 1, 8, now_us, &mut rng)[0].delay_us
            })
            .collect();
        assert!(arrives.is_sorted(), "{arrives:?}");
        assert!(arrives[0] >= 5_000_000);
        assert!(network.send(0, 1, 8, 6_000_000, &mut rng)[0].delay_us <= 1_000);
    }

    #[test]
    fn truncation_hits_exactly_one_message() {
        let mut network = Network::default();
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(3);
        network.cut_short(0, 1);
        let cut: Vec<bool> =
            (0..3).map(|_| network.send(0, 1, 8, 0, &mut rng)[0].cut_short).collect();
        assert_eq!(cut, [true, false, false]);
    }

    #[test]
    fn a_bounded_queue_drops_the_excess_and_a_stale_copy_arrives_late() {
        let mut network = Network::default();
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(3);
        network.faults.queue = 2;
        let sent = |network: &mut Network, rng: &mut Xoshiro256PlusPlus, now_us| {
            network.send(0, 1, 8, now_us, rng).len()
        };
        let counts: Vec<usize> = (0..4).map(|_| sent(&mut network, &mut rng, 0)).collect();
        assert_eq!(counts, [1, 1, 0, 0]);
        assert_eq!(sent(&mut network, &mut rng, 10_000), 1);
        network.faults = NetworkFaults { stale: 1_000_000, ..NetworkFaults::default() };
        let copies = network.send(0, 1, 8, 20_000, &mut rng);
        assert!(copies[0].delay_us <= 1_000 && copies[1].delay_us >= 1_000_000);
    }
}
