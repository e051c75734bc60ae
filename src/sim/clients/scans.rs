//! SCAN, COUNT and EXPLAIN requests and their checks, both under load and once the cluster is
//! quiescent.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use super::{Answer, Client, Kind, quoted};
use crate::api::Level;
use crate::hash::Key;
use crate::sim::oracle::Walk;
use crate::sim::ordered::bucket_of;
use crate::sim::scenario::Answered;
use crate::sim::search::Probe;
use crate::sim::world::World;
use crate::sim::world::network::Place;

/// Number of keys to explain in the quiescent cluster.
const EXPLAINED: usize = 3;
/// Time limit for the checks of the quiescent cluster, followed by their polling interval.
const REST_US: u64 = 10_000_000;
const GLANCE_US: u64 = 20_000;
/// The invariant that a wrong count or listing violates.
const COUNTED: &str = "C1 at rest all is counted and listed";

/// A SCAN, COUNT or EXPLAIN in progress.
#[derive(Clone, Debug)]
pub(in crate::sim) enum Look {
    /// A full scan; each page is requested from the next node.
    Walk {
        /// Maximum keys per page.
        limit: u32,
        level: Level,
        /// Cursor of the next page.
        cursor: String,
        /// The keys listed so far.
        walk: Walk,
        /// The exact result required, if the cluster is quiescent.
        exactly: Option<BTreeSet<Key>>,
    },
    /// A count of all keys.
    Count {
        level: Level,
        /// The exact result required, if the cluster is quiescent.
        exactly: Option<u64>,
    },
    /// An EXPLAIN of one key.
    Explain {
        key: Key,
        /// Whether the cluster is quiescent, so that the reply must match the disks exactly.
        at_rest: bool,
    },
    /// A search, which `sim::search` sends and checks.
    Search(Box<Probe>),
}

/// One replica's entry in an EXPLAIN reply.
#[derive(Debug, Deserialize)]
pub(in crate::sim) struct Replica {
    name: String,
    state: String,
    #[serde(default)]
    versions: Vec<Version>,
}

#[derive(Debug, Deserialize)]
struct Version {
    dot: String,
}

impl Look {
    /// A scan that begins now.
    pub(in crate::sim) fn walk(limit: u32, level: Level, now_us: u64) -> Self {
        let (cursor, walk) = (String::from("0"), Walk::new(now_us, level != Level::One));
        Self::Walk { limit, level, cursor, walk, exactly: None }
    }

    /// The request line; for a scan, that of its next page.
    pub(in crate::sim) fn line(&self) -> String {
        match self {
            Self::Walk { limit, level, cursor, .. } => format!(
                "{{\"cmd\":\"SCAN\",\"cursor\":\"{cursor}\",\"limit\":{limit},\"level\":\"{}\"}}\n",
                level.name()
            ),
            Self::Count { level, .. } => {
                format!("{{\"cmd\":\"COUNT\",\"level\":\"{}\"}}\n", level.name())
            }
            Self::Search(_) => unreachable!("the searcher writes its own requests"),
            Self::Explain { key, .. } => {
                format!("{{\"cmd\":\"EXPLAIN\",\"key\":{}}}\n", quoted(&key.bytes))
            }
        }
    }
}

impl World {
    /// Checks a reply. Returns the scan if it has more pages.
    pub(in crate::sim) fn on_look(&mut self, look: Look, answer: &Answer) -> Option<Look> {
        if !answer.ok {
            return None;
        }
        match look {
            Look::Walk { limit, level, mut walk, exactly, .. } => {
                answer.keys.iter().for_each(|key| walk.comes_by(Key::plain(key.clone())));
                let cursor = answer.cursor.clone().unwrap_or_default();
                if cursor != "0" {
                    return Some(Look::Walk { limit, level, cursor, walk, exactly });
                }
                self.tally.walks += 1;
                if let Some(expected) = exactly
                    && walk.keys() != expected
                {
                    let text = format!("a scan returned {:?} instead of {expected:?}", walk.keys());
                    self.complain(COUNTED, text);
                }
                let partitions = self.scenario.options.partitions;
                // Expired values may be missing by now, along with those that they superseded.
                self.note_time();
                self.history.walked(&walk, |key| key.token.partition(partitions));
            }
            Look::Count { exactly, .. } => {
                let counted = answer.count.unwrap_or(u64::MAX);
                let most = self.history.keys().count() as u64;
                if counted > most || exactly.is_some_and(|expected| counted != expected) {
                    let there = exactly.unwrap_or(most);
                    let text = format!("the key count is {counted}, but should be {there}");
                    self.complain(COUNTED, text);
                }
            }
            Look::Search(_) => unreachable!("the oracle of searches reads their replies"),
            Look::Explain { key, at_rest } => self.check_explained(&key, at_rest, &answer.replicas),
        }
        None
    }

    /// Requests the next page of a scan, from the next node if that one is serving.
    pub(in crate::sim) fn go_on(
        &mut self,
        client: usize,
        look: Look,
        expect: Option<(Answered, &'static str)>,
    ) {
        let here = self.clients[client].connected.map_or(0, |(place, _)| place);
        let next = (here + 1) % self.machines.len();
        if self.connect(client, Some(next)) || self.connect(client, Some(here)) {
            let (kind, line) = Kind::look(look);
            self.ask(client, kind, expect, line);
        } else {
            self.rest(client);
        }
    }

    /// Checks that each reported version belongs to this key and is on that replica's disk. In a
    /// quiescent cluster, the versions must match the disk exactly.
    fn check_explained(&mut self, key: &Key, at_rest: bool, replicas: &[Replica]) {
        let partition = self.partition(key);
        let names: BTreeMap<String, Place> = self
            .machines
            .iter()
            .zip(0..)
            .map(|(m, place)| (m.settings.name.clone(), place))
            .collect();
        let mut found = Vec::new();
        for Replica { name, state, versions } in replicas {
            let Some(&place) = names.get(name) else {
                // A replaced member gets another name, and a removed one has none.
                if !self.ring.has_losses && !self.ring.has_changed() {
                    found.push(format!("there is no node {name}"));
                }
                continue;
            };
            let told: BTreeSet<&str> =
                versions.iter().map(|version| version.dot.as_str()).collect();
            let known = self.history.events_of(key);
            let is_there = |text: &&str| {
                known.iter().any(|&dot| {
                    // The reply may predate the node's current disk.
                    self.is_on_disk(place, (partition, dot)) && dot.to_string() == **text
                })
            };
            if let Some(dot) = told.iter().find(|dot| !is_there(dot)) {
                found
                    .push(format!("{name} is reported to hold {dot}, which was never on its disk"));
            }
            if at_rest && !self.machines[place].is_rebuilding {
                let held = self.ledger.siblings(place).remove(key).unwrap_or_default();
                let held: Vec<String> = held.keys().map(ToString::to_string).collect();
                if told != held.iter().map(String::as_str).collect() {
                    found.push(format!(
                        "{name} is reported as {state} {told:?}, but holds {held:?}"
                    ));
                }
            }
        }
        for text in found {
            self.history.violate("O1 explanations tell what replicas hold", key, text);
        }
    }

    /// Runs COUNT, EXPLAIN and SCAN once the cluster is quiescent and every key has been read, so
    /// that all replicas are up to date.
    pub(in crate::sim) fn look_at_rest(&mut self) {
        let is_rebuilding = self.machines.iter().any(|machine| machine.is_rebuilding);
        // A value could expire between two of the checks and make them disagree.
        if is_rebuilding || self.history.has_ends() || self.has_primary() {
            return;
        }
        self.verdicts.retain(|key, _| bucket_of(key).is_none());
        let there = self.verdicts.iter().filter(|(_, values)| !values.is_empty());
        let keys: BTreeSet<Key> = there.map(|(key, _)| key.clone()).collect();
        let level = Level::All;
        let mut looks = vec![Look::Count { level, exactly: Some(keys.len() as u64) }];
        let explained = self.verdicts.keys().take(EXPLAINED).cloned();
        looks.extend(explained.map(|key| Look::Explain { key, at_rest: true }));
        let mut walk = Look::walk(100, Level::Quorum, self.now_us);
        if let Look::Walk { exactly, .. } = &mut walk {
            *exactly = Some(keys);
        }
        looks.push(walk);
        let end_us = self.now_us + REST_US;
        for (client, look) in self.judges().cycle().zip(looks) {
            while self.now_us < end_us && !self.clients[client].is_idle() {
                self.run_until(self.now_us + GLANCE_US);
            }
            let place = client % self.machines.len();
            if self.clients[client].is_idle() && self.connect(client, Some(place)) {
                let (kind, line) = Kind::look(look);
                self.ask(client, kind, Some((Answered::Ok, COUNTED)), line);
            }
        }
        while self.now_us < end_us && !self.clients.iter().all(Client::is_idle) {
            self.run_until(self.now_us + GLANCE_US);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::scenario::Scenario;
    use crate::sim::scenario::options::Options;

    /// The invariants that are violated if, in a cluster under load, a request gets this reply.
    fn broken(look: impl FnOnce(&World) -> (Look, String)) -> Vec<&'static str> {
        let mut world = World::new(Scenario::of("looks", Options::calm(5)), false);
        world.run_until(4_000_000);
        world.begin_work();
        world.run_until(8_000_000);
        let (look, line) = look(&world);
        let answer: Answer = serde_json::from_str(&line).unwrap();
        assert!(world.on_look(look, &answer).is_none());
        world.history.violations().iter().map(|violation| violation.invariant).collect()
    }

    #[test]
    fn a_count_that_is_wrong_at_rest_is_found() {
        let count = |exactly, count: u64| {
            broken(|_| {
                let look = Look::Count { level: Level::All, exactly };
                (look, format!("{{\"ok\":true,\"count\":{count}}}"))
            })
        };
        assert!(count(Some(3), 3).is_empty());
        assert!(count(None, 1).is_empty());
        assert_eq!(count(Some(3), 2), [COUNTED]);
        assert_eq!(count(None, 1_000_000), [COUNTED]);
    }

    #[test]
    fn an_explanation_of_what_a_replica_does_not_hold_is_found() {
        let explain = |dot: Option<&'static str>| {
            broken(|world| {
                let siblings = world.ledger.siblings(1);
                let mut written = siblings.into_iter().filter(|(key, _)| !key.bucket.is_own());
                let (key, held) = written.find(|(_, held)| !held.is_empty()).unwrap();
                let versions: Vec<String> = match dot {
                    Some(dot) => vec![format!("{{\"dot\":\"{dot}\"}}")],
                    None => held.keys().map(|dot| format!("{{\"dot\":\"{dot}\"}}")).collect(),
                };
                let replica = "\"name\":\"n2\",\"state\":\"present\"";
                let line = format!(
                    "{{\"ok\":true,\"replicas\":[{{{replica},\"versions\":[{}]}}]}}",
                    versions.join(",")
                );
                (Look::Explain { key, at_rest: true }, line)
            })
        };
        assert!(explain(None).is_empty());
        assert!(explain(Some("00000001.7:3")).contains(&"O1 explanations tell what replicas hold"));
    }
}
