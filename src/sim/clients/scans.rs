//! SCAN, COUNT and EXPLAIN requests and their checks, both under load and once the cluster is
//! quiescent.

use std::collections::BTreeSet;

use peerage_core::api::Consistency;
use peerage_core::hash::Key;
use serde::Deserialize;

use super::io::Io;
use super::search::Probe;
use super::{Answer, quoted};
use crate::machines::Hosts;
use crate::oracle::durable_output::excuse_lost_copy;
use crate::oracle::{GroundTruth, Reach, Scan};

/// The invariant that a wrong count or listing violates.
pub(crate) const COUNTED: &str = "C1 counts and scans are exact when idle";

/// A SCAN, COUNT or EXPLAIN in progress.
#[derive(Clone, Debug)]
pub(crate) enum Query {
    /// A full scan; each page is requested from the next node.
    Scan {
        /// Maximum keys per page.
        limit: u32,
        level: Consistency,
        /// Cursor of the next page.
        cursor: String,
        /// The keys listed so far.
        scan: Scan,
        /// The exact result required, if the cluster is quiescent.
        exactly: Option<BTreeSet<Key>>,
    },
    /// A count of all keys.
    Count {
        level: Consistency,
        /// The exact result required, if the cluster is quiescent.
        exactly: Option<u64>,
    },
    /// An EXPLAIN of one key.
    Explain {
        key: Key,
        /// Whether the cluster is quiescent, so that the reply must match the disks exactly.
        at_rest: bool,
    },
    /// A search, which `search/` sends and checks.
    Search(Box<Probe>),
}

/// One replica's entry in an EXPLAIN reply.
#[derive(Debug, Deserialize)]
pub(crate) struct Replica {
    name: String,
    state: String,
    #[serde(default)]
    versions: Vec<Version>,
}

#[derive(Debug, Deserialize)]
struct Version {
    dot: String,
}

impl Query {
    /// A scan that begins now.
    pub(crate) fn scan(limit: u32, level: Consistency, now_us: u64) -> Self {
        let (cursor, scan) = (String::from("0"), Scan::new(now_us, level != Consistency::One));
        Self::Scan { limit, level, cursor, scan, exactly: None }
    }

    /// The request line; for a scan, that of its next page.
    pub(crate) fn line(&self) -> String {
        match self {
            Self::Scan { limit, level, cursor, .. } => format!(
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

    /// Notes what the request reached.
    pub(super) fn reaching(mut self, reach: Reach) -> Self {
        if let Self::Scan { scan, .. } = &mut self {
            scan.set_reach(reach);
        }
        self
    }

    /// Moves a client on to the next node for the next page, if that one is serving. A scan at
    /// `local` stays in its site.
    pub(crate) fn connect(&self, io: &mut Io<'_>, client: usize) -> bool {
        let (here, nodes, sites) = (io.node(client).unwrap_or(0), io.hosts.len(), io.truth.sites);
        let stays = matches!(self, Self::Scan { level: Consistency::Local, .. });
        let mut later = (1..=nodes).map(|ahead| (here + ahead) % nodes);
        let next = later.find(|&place| !stays || sites.of(place) == sites.of(here));
        io.connect(client, next) || io.connect(client, Some(here))
    }

    /// Checks a reply. Returns the scan if it has more pages.
    pub(crate) fn check(self, io: &mut Io<'_>, answer: &Answer) -> Option<Self> {
        if !answer.ok {
            return None;
        }
        match self {
            Self::Scan { limit, level, mut scan, exactly, .. } => {
                answer.keys.iter().for_each(|key| scan.push(Key::plain(key.clone())));
                let cursor = answer.cursor.clone().unwrap_or_default();
                if cursor != "0" {
                    return Some(Self::Scan { limit, level, cursor, scan, exactly });
                }
                io.env.tally.walks += 1;
                if let Some(expected) = exactly
                    && scan.keys() != expected
                {
                    let text = format!("a scan returned {:?} instead of {expected:?}", scan.keys());
                    io.truth.violate(COUNTED, text);
                }
                let partitions = io.env.options.partitions;
                // Expired values may be missing by now, along with those that they superseded.
                io.note_time();
                // With a primary, no key has a causal history.
                if !io.env.has_primary() {
                    io.truth.history.check_scan(&scan, |key| key.token.partition(partitions));
                }
            }
            Self::Count { exactly, .. } => {
                let counted = answer.count.unwrap_or(u64::MAX);
                let most = io.truth.history.keys().count() as u64;
                if counted > most && !io.env.has_primary()
                    || exactly.is_some_and(|expected| counted != expected)
                {
                    let there = exactly.unwrap_or(most);
                    let text = format!("the key count is {counted}, but should be {there}");
                    io.truth.violate(COUNTED, text);
                }
            }
            Self::Search(_) => unreachable!("the oracle of searches reads their replies"),
            Self::Explain { key, at_rest } => {
                check_explained(io.truth, io.hosts, &key, at_rest, &answer.replicas);
            }
        }
        None
    }
}

/// Checks that each reported version belongs to this key and is on that replica's disk. In a
/// quiescent cluster, the versions must match the disk exactly.
fn check_explained(
    truth: &mut GroundTruth,
    hosts: &Hosts,
    key: &Key,
    at_rest: bool,
    replicas: &[Replica],
) {
    let partition = truth.partition(key);
    let mut found = Vec::new();
    for Replica { name, state, versions } in replicas {
        let Some(place) = hosts.iter().position(|host| host.settings.name == *name) else {
            // A replaced member gets another name, and a removed one has none.
            if !truth.ring.has_losses && !truth.ring.has_changed() {
                found.push(format!("there is no node {name}"));
            }
            continue;
        };
        let told: BTreeSet<&str> = versions.iter().map(|version| version.dot.as_str()).collect();
        let known = truth.history.events_of(key);
        let mut is_there = |text: &&str| {
            let dot = known.iter().find(|dot| dot.to_string() == **text);
            // The reply may predate the node's current disk.
            dot.is_some_and(|&dot| {
                truth.has_stored(place, (partition, dot))
                    || excuse_lost_copy(truth, Some(key), (partition, dot))
            })
        };
        if let Some(dot) = told.iter().find(|dot| !is_there(dot)) {
            found.push(format!("{name} is reported to hold {dot}, which was never on its disk"));
        }
        if at_rest {
            let held = truth.ledger.siblings(place).remove(key).unwrap_or_default();
            let held: Vec<String> = held.keys().map(ToString::to_string).collect();
            if told != held.iter().map(String::as_str).collect() {
                found.push(format!("{name} is reported as {state} {told:?}, but holds {held:?}"));
            }
        }
    }
    for text in found {
        truth.history.violate("O1 EXPLAIN matches the disks", key, text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::Clients;
    use crate::scenario::Scenario;
    use crate::scenario::options::Options;
    use crate::world::World;

    /// The invariants that are violated if, in a cluster under load, a request gets this reply.
    fn broken(query: impl FnOnce(&World) -> (Query, String)) -> Vec<&'static str> {
        let mut world = World::new(Scenario::of("looks", Options::calm(5)), false);
        world.run_until(4_000_000);
        world.with_clients(Clients::start);
        world.run_until(8_000_000);
        let (query, line) = query(&world);
        let answer: Answer = serde_json::from_str(&line).unwrap();
        assert!(world.with_clients(|_, io| query.check(io, &answer)).is_none());
        world.truth.history.violations().iter().map(|violation| violation.invariant).collect()
    }

    #[test]
    fn a_wrong_count_is_a_violation() {
        let count = |exactly, count: u64| {
            broken(|_| {
                let query = Query::Count { level: Consistency::All, exactly };
                (query, format!("{{\"ok\":true,\"count\":{count}}}"))
            })
        };
        assert!(count(Some(3), 3).is_empty());
        assert!(count(None, 1).is_empty());
        assert_eq!(count(Some(3), 2), [COUNTED]);
        assert_eq!(count(None, 1_000_000), [COUNTED]);
    }

    #[test]
    fn explaining_a_version_that_a_replica_lacks_is_a_violation() {
        let explain = |dot: Option<&'static str>| {
            broken(|world| {
                let siblings = world.truth.ledger.siblings(1);
                let mut written = siblings.into_iter().filter(|(key, _)| !key.bucket.is_internal());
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
                (Query::Explain { key, at_rest: true }, line)
            })
        };
        assert!(explain(None).is_empty());
        assert!(explain(Some("00000001.7:3")).contains(&"O1 EXPLAIN matches the disks"));
    }
}
