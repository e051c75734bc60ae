//! What must hold of searches.
//!
//! A hit is a read of its key, so it must pass the oracles of reads: it is never a value that a GET
//! at the same level must not show. A complete search for everything, if it is fresh or in a
//! session, is also a read of each key that it leaves out. F1: no partition is searched twice. F2:
//! at rest, every node answers as one index over a scan of the data would.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::Deserialize;

use super::index::NaiveIndex;
use crate::api::Level;
use crate::api::search::{IndexSettings, Syntax, TextQuery};
use crate::hash::{BucketId, Key, PartitionId};
use crate::limits::SEARCH_HITS_MAX;
use crate::search::protocol::{Findings, Scope, Task};
use crate::search::{Document, TextIndex};
use crate::sim::oracle::{Reader, Witnessed};
use crate::sim::world::World;
use crate::sim::world::network::Place;

const F1: &str = "F1 a search covers each partition once";
const F2: &str = "F2 at rest a search finds what a scan would";
/// The time in which a cluster at rest must answer a search, and the time between two checks.
const REST_US: u64 = 40_000_000;
const GLANCE_US: u64 = 50_000;

/// The siblings of each key.
type Values = BTreeMap<Key, Vec<Bytes>>;

/// A search that has been sent.
#[derive(Clone, Debug)]
pub(in crate::sim) struct Probe {
    pub(super) client: usize,
    reader: Reader,
    pub(super) shape: Shape,
    pub(super) is_fresh: bool,
    /// What its session has seen, if it has one.
    pub(super) session: Option<BTreeMap<Key, Witnessed>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    Some,
    /// Every value that the random clients write matches.
    Everything,
}

/// The fields of a reply to a search.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(in crate::sim) struct Found {
    ok: bool,
    hits: Vec<Hit>,
    total: u64,
    terms: Vec<Term>,
    missing: Vec<PartitionId>,
}

#[derive(Clone, Debug, Deserialize)]
struct Hit {
    key: String,
    value: String,
    score: f64,
    siblings: Option<u64>,
}

#[derive(Clone, Debug, Deserialize)]
struct Term {
    term: String,
    count: u64,
}

impl Probe {
    pub(super) fn new(client: usize, began_us: u64, level: Level) -> Self {
        let reader = Reader { began_us, majority: level != Level::One };
        Self { client, reader, shape: Shape::Some, is_fresh: false, session: None }
    }
}

impl World {
    /// Checks the reply to a search.
    pub(in crate::sim) fn on_searched(&mut self, mut probe: Probe, reply: &[u8]) {
        let found: Found = serde_json::from_slice(reply).expect("it was parsed as an answer");
        if !found.ok {
            return;
        }
        if self.has_primary() {
            self.check_ordered_hits(&probe, &found);
        } else {
            self.check_hits(&mut probe, &found);
            self.check_terms(&found);
        }
        self.last_search = Some(found);
    }

    /// With a primary, the linearizability oracle takes the reads that a search amounts to.
    fn check_ordered_hits(&mut self, probe: &Probe, found: &Found) {
        let (span_us, is_ordered) = ((probe.reader.began_us, self.now_us), probe.reader.majority);
        let mut keys = BTreeSet::new();
        for hit in &found.hits {
            let key = Key::plain(hit.key.clone());
            if !keys.insert(key.clone()) {
                self.history.violate(F1, &key, "it is listed twice".to_owned());
            }
            if self.ordered.keys.contains(&key) {
                self.ordered.note_read(key, Some(hit.value.clone().into()), span_us, is_ordered);
            }
        }
        let is_complete = probe.shape == Shape::Everything && found.missing.is_empty();
        if is_complete && probe.is_fresh && is_ordered && found.hits.len() < SEARCH_HITS_MAX {
            for key in self.ordered.keys_with_values_like(b"w") {
                if !keys.contains(&key) {
                    self.ordered.note_read(key, None, span_us, true);
                }
            }
        }
    }

    fn check_hits(&mut self, probe: &mut Probe, found: &Found) {
        self.note_time();
        let told_ms = self.clients[probe.client].told_ms;
        let mut keys = BTreeSet::new();
        for hit in &found.hits {
            let (key, values) = (Key::plain(hit.key.clone()), [Bytes::from(hit.value.clone())]);
            self.history.check_living(
                self.partition(&key),
                &key,
                &values,
                told_ms,
                Some(probe.reader),
            );
            self.check_as_read(probe, &key, &values, hit.siblings.is_none());
            if !keys.insert(key.clone()) {
                self.history.violate(F1, &key, "it is listed twice".to_owned());
            }
        }
        if probe.shape == Shape::Everything && found.hits.len() < SEARCH_HITS_MAX {
            // Values that a scenario names may not match.
            keys.extend(
                self.values
                    .keys()
                    .filter(|(_, value)| !value.starts_with(b"w"))
                    .map(|it| it.0.clone()),
            );
            let is_searched = |key: &&Key| !found.missing.contains(&self.partition(key));
            let absent = self.history.keys().filter(is_searched).filter(|key| !keys.contains(key));
            // The index may lag behind a plain search, and behind the level of one in a session.
            probe.reader.majority &= probe.is_fresh;
            for key in absent.cloned().collect::<Vec<_>>() {
                self.check_as_read(probe, &key, &[], true);
            }
        }
    }

    /// No word is counted more often than clients have written it.
    fn check_terms(&mut self, found: &Found) {
        // Pipelines write words that begin with `v`, and the history does not know their writes.
        let is_known =
            |term: &Term| self.scenario.options.pipelines == 0 || !term.term.starts_with('v');
        let terms: Vec<&Term> =
            found.terms.iter().filter(|it| it.count > 1 && is_known(it)).collect();
        for Term { term, count } in terms {
            let has_term =
                |value: &Bytes| value.windows(term.len()).any(|it| it == term.as_bytes());
            let is_own =
                |value: &Bytes| value.split(|&byte| byte == b'.').next() == Some(term.as_bytes());
            let is_drawn = |value: &Bytes| value.starts_with(b"w");
            let values = self.values.keys().map(|(_, value)| value);
            let most =
                values.filter(|it| if is_drawn(it) { is_own(it) } else { has_term(it) }).count();
            if *count > most as u64 {
                self.complain(F1, format!("{term} is counted {count} times, and in {most} values"));
            }
        }
    }

    /// Passes what a search showed of a key to the oracles of reads.
    fn check_as_read(&mut self, probe: &mut Probe, key: &Key, values: &[Bytes], has_all: bool) {
        let partition = self.partition(key);
        let reader = Some(probe.reader).filter(|reader| has_all && reader.majority);
        self.history.shown(partition, key, values, reader);
        if let Some(seen) = probe.session.as_mut().and_then(|session| session.get_mut(key)) {
            self.history.witness_read(partition, key, values, has_all, seen);
        }
    }

    /// Compares the searches of every node with one index over the final values.
    pub(in crate::sim) fn search_at_rest(&mut self) {
        let is_rebuilding = self.machines.iter().any(|machine| machine.is_rebuilding);
        let Some(values) = self.final_values().filter(|_| !is_rebuilding) else { return };
        let query = TextQuery { syntax: Syntax::Any, text: "w* w1* w2*".to_owned() };
        let statistics = scan(&values, &Task::Count(query.clone())).statistics;
        let text = Some((query.clone(), statistics));
        let ranked =
            scan(&values, &Task::Rank { text, meaning: None, depth: usize::MAX }).by_text.best;
        let mut keys = BTreeSet::new();
        let ranked = ranked.iter().filter(|candidate| keys.insert(candidate.key.clone()));
        let ranked = ranked.map(|it| format!("{} {}", it.key.bytes.escape_ascii(), it.score));
        let ranked: Vec<String> = ranked.collect();
        let all =
            Task::Terms { prefix: String::new(), after: String::new(), limit: SEARCH_HITS_MAX };
        let terms = scan(&values, &all).statistics.terms;
        for place in 0..self.machines.len() {
            if !self.has_index(place) {
                continue;
            }
            let fields =
                format!(r#""cmd":"SEARCH","mode":"any","query":"{}","limit":1000"#, query.text);
            let Some(found) = self.search_until_answered(place, &fields) else { return };
            let hits = found.hits.iter();
            let hits = hits
                .map(|hit| format!("{} {:.0}", hit.key.as_bytes().escape_ascii(), hit.score * 1e6));
            let hits: Vec<String> = hits.collect();
            if hits != ranked || found.total != ranked.len() as u64 {
                let (node, total) = (place + 1, found.total);
                self.complain(F2, format!("n{node} finds {total}: {hits:?}, not {ranked:?}"));
            }
            let Some(found) = self.search_until_answered(place, r#""cmd":"TERMS""#) else { return };
            let listed: BTreeMap<_, _> =
                found.terms.into_iter().map(|it| (it.term, it.count)).collect();
            if listed != terms {
                self.complain(F2, format!("n{} lists {listed:?}, not {terms:?}", place + 1));
            }
        }
    }

    /// What the default bucket holds at the end; `None` if that is unknown, or values still expire.
    fn final_values(&mut self) -> Option<Values> {
        self.searcher().filter(|_| self.scenario.options.pipelines == 0)?;
        let mut values = self.verdicts.clone();
        if self.has_primary() {
            for (key, siblings) in self.ledger.siblings(0) {
                if siblings.keys().any(|&dot| self.ordered.expires(&key, dot)) {
                    return None;
                }
                values.insert(key, siblings.into_values().collect());
            }
        }
        values.retain(|key, _| key.bucket == BucketId::default());
        Some(values).filter(|values| values.len() <= SEARCH_HITS_MAX && !self.history.has_ends())
    }

    fn search_until_answered(&mut self, place: Place, fields: &str) -> Option<Found> {
        let (client, end_us) = (self.searcher()?, self.now_us + REST_US);
        self.last_search = None;
        while self.last_search.is_none() && self.now_us < end_us {
            if self.clients[client].is_idle() {
                self.send_probe(place, Probe::new(client, self.now_us, Level::One), fields);
            }
            self.run_until(self.now_us + GLANCE_US);
        }
        if self.last_search.is_none() {
            self.complain(F2, format!("n{} does not answer {fields}", place + 1));
        }
        self.last_search.take()
    }
}

/// Runs a task over the final values.
fn scan(values: &Values, task: &Task) -> Findings {
    let (mut index, settings) = (NaiveIndex::default(), IndexSettings::default());
    let partitions = vec![PartitionId(0)];
    let scope = Scope { bucket: BucketId::default(), settings, partitions, unix_ms: 0 };
    let mut run = || {
        for (key, values) in values {
            let values: BTreeSet<_> = values.iter().map(|value| (value.clone(), 0)).collect();
            let document = Document { key: key.clone(), values: values.into_iter().collect() };
            index.replace(PartitionId(0), settings, &document)?;
        }
        index.commit().and_then(|()| index.read(&scope, task))
    };
    run().expect("this index never fails")
}
