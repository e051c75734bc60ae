//! Faults of whole sites.

use rand::RngExt as _;
use rand::seq::SliceRandom as _;

use super::planner::Plan;
use super::{Fault, Planner};
use crate::sim::world::Place;
use crate::sim::world::disk::Unsynced;

impl Planner<'_> {
    /// A site is cut off, in one or both directions, or loses power for a while. With three sites
    /// all may be apart, or one may be a bridge.
    pub(super) fn draw_site_cut(&mut self) -> Plan {
        let sites = self.options.sites();
        let mut groups: Vec<Vec<Place>> = (0..sites.len()).map(|it| sites.places(it)).collect();
        groups.shuffle(&mut self.rng);
        let Some((one, rest)) = groups.split_first().filter(|(_, rest)| !rest.is_empty()) else {
            return Vec::new();
        };
        let span_us = self.rng.random_range(500_000..14_000_000);
        let cut_off = Fault::Partition(vec![one.clone(), rest.concat()]);
        let faults = match self.rng.random_range(0..10_u8) {
            0 => return self.flapping(&cut_off),
            1 | 2 => {
                let outage = (0, Fault::PowerLoss(one.clone(), Unsynced::Random));
                let starts = one.iter().map(|&place| (span_us, Fault::Start(place)));
                return [outage].into_iter().chain(starts).collect();
            }
            3 => {
                let from = |&from| rest[0].iter().map(move |&to| Fault::OneWay(from, to));
                one.iter().flat_map(from).collect()
            }
            4 if rest.len() > 1 => {
                vec![Fault::Partition(vec![[&one[..], &rest[0]].concat(), rest.concat()])]
            }
            5 | 6 => vec![Fault::Partition(groups.clone())],
            _ => vec![cut_off],
        };
        faults.into_iter().map(|fault| (0, fault)).chain([(span_us, Fault::Heal)]).collect()
    }
}
