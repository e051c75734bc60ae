//! Which reads must see which writes: those whose quorums are majorities of the same replicas.
//!
//! A majority in every site is also a majority of all replicas. The reverse is not true.

use peerage_core::api::Consistency;

use super::{Event, History, Reader, Write, WriteId};
use crate::scenario::Place;
use crate::scenario::sites::{SITES_MAX, Sites};

/// The sets of replicas of which a request involves a majority.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reach {
    /// All replicas together.
    pub(crate) cluster: bool,
    /// The replicas of each site.
    pub(crate) sites: [bool; SITES_MAX],
}

/// A read, as far as it matters for what it must return.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Read {
    pub(crate) began_us: u64,
    pub(crate) reach: Reach,
}

impl Reach {
    /// The reach of a request at this level through the node at `via`.
    pub(crate) fn of(level: Consistency, sites: &Sites, via: Place) -> Self {
        let in_sites = |is_reached: &dyn Fn(usize) -> bool| std::array::from_fn(is_reached);
        match level {
            Consistency::Local if !sites.is_empty() => {
                Self { cluster: false, sites: in_sites(&|site| site == sites.of(via)) }
            }
            Consistency::Each => {
                Self { cluster: true, sites: in_sites(&|site| site < sites.len()) }
            }
            // Only the reply to a request at `available` says whether it had a majority.
            Consistency::One | Consistency::Available => Self::default(),
            Consistency::Local
            | Consistency::Sloppy
            | Consistency::Quorum
            | Consistency::Strict
            | Consistency::All => Self::cluster_if(true),
            _ => unreachable!("the oracle has no rule for the level {}", level.name()),
        }
    }

    pub(crate) fn cluster_if(cluster: bool) -> Self {
        Self { cluster, ..Self::default() }
    }

    /// What both requests reach.
    pub(crate) fn and(self, other: Self) -> Self {
        let sites = std::array::from_fn(|site| self.sites[site] && other.sites[site]);
        Self { cluster: self.cluster && other.cluster, sites }
    }

    pub(crate) fn each_site(self) -> impl Iterator<Item = usize> {
        (0..SITES_MAX).filter(move |&site| self.sites[site])
    }
}

impl From<Reader> for Read {
    fn from(Reader { began_us, majority }: Reader) -> Self {
        Self { began_us, reach: Reach::cluster_if(majority) }
    }
}

impl Write {
    /// Whether the write was acknowledged before a read began, by a quorum that the read meets.
    pub(super) fn is_owed_to(&self, Read { began_us, reach }: Read) -> bool {
        let is_before = |at_us: Option<u64>| at_us.is_some_and(|at_us| at_us < began_us);
        reach.cluster && is_before(self.firm_since_us)
            || reach.each_site().any(|site| is_before(self.in_site_since_us[site]))
    }

    /// Where a majority has the write.
    pub(super) fn reach(&self) -> Reach {
        let sites = self.in_site_since_us.map(|since_us| since_us.is_some());
        Reach { cluster: self.firm_since_us.is_some(), sites }
    }

    /// The read that precedes a delete without a context. Any attempt may have made it.
    pub(super) fn pre_read(&self) -> Read {
        Read { began_us: self.began_us, reach: self.attempted.unwrap_or(self.reach()) }
    }
}

impl History {
    /// Records that a client sends an attempt of a write.
    pub(crate) fn attempted(&mut self, id: WriteId, reach: Reach) {
        if let Some(write) = self.writes.get_mut(&id) {
            write.attempted = Some(write.attempted.map_or(reach, |before| before.and(reach)));
        }
    }

    /// Records the level of such an attempt.
    pub(crate) fn note_level(&mut self, id: WriteId, level: Consistency) {
        use Consistency::{Available, Local, One, Sloppy};
        if let Some(write) = self.writes.get_mut(&id) {
            write.is_weak |= matches!(level, One | Available | Local | Sloppy);
        }
    }

    /// Records that a majority in each of the sites of `reach` has acknowledged a write.
    pub(crate) fn acknowledged_in_sites(&mut self, id: WriteId, reach: Reach) {
        let Some(write) = self.writes.get_mut(&id) else { return };
        for site in reach.each_site() {
            write.in_site_since_us[site].get_or_insert(self.now_us);
        }
    }

    /// Whether an event is the only one of a write that a majority of some site must have.
    pub(crate) fn is_in_some_site(&self, event: Event) -> bool {
        let write = self.events.get(&event).and_then(|event| self.writes.get(&event.write?));
        write.is_some_and(|it| it.dots.len() == 1 && it.reach().each_site().next().is_some())
    }

    /// A site begins to get replicas. They must copy every write that any majority has.
    pub(crate) fn on_site_added(&mut self, site: usize) {
        for write in self.writes.values_mut().filter(|it| it.reach() != Reach::default()) {
            write.in_site_since_us[site] = Some(self.now_us);
        }
    }

    /// A site has no replicas any more, so no read is owed what only its majority had.
    pub(crate) fn on_site_gone(&mut self, site: usize) {
        self.writes.values_mut().for_each(|write| write.in_site_since_us[site] = None);
    }
}

#[cfg(test)]
mod tests {
    use peerage_core::hash::Key;

    use super::*;
    use crate::oracle::history::{Claim, Fate};

    #[test]
    fn a_read_is_owed_the_writes_whose_quorums_it_meets() {
        use Consistency::{Each, Local, One, Quorum};
        let mut sites = Sites::default();
        sites.push("eu", &[0], 0);
        sites.push("us", &[1], 0);
        let reads = [(One, 0), (Local, 0), (Local, 1), (Quorum, 0), (Each, 1)];
        for (level, owed) in [
            (One, [false; 5]),
            (Local, [false, true, false, false, true]),
            (Quorum, [false, false, false, true, true]),
            (Each, [false, true, true, true, true]),
        ] {
            let (mut history, id) = (History::default(), WriteId(1));
            let reach = Reach::of(level, &sites, 0);
            history.begin(id, Key::plain("k"), Claim::Known, false);
            history.told(id, Fate::Acknowledged, 0, reach.cluster);
            history.acknowledged_in_sites(id, reach);
            let read = |(level, via)| Read { began_us: 1, reach: Reach::of(level, &sites, via) };
            assert_eq!(reads.map(|it| history.writes[&id].is_owed_to(read(it))), owed, "{level:?}");
        }
    }
}
