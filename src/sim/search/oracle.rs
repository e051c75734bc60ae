//! What must hold of searches.
//!
//! A hit is a read of its key, so it must pass the oracles of reads: it is never a value that a GET
//! at the same level must not show. A complete search for everything, if it is fresh or in a
//! session, is also a read of each key that it leaves out. F1: no partition is searched twice. F2:
//! at rest, every node answers as one index over a scan of the data would. F3: hits pass the
//! conditions of their query, and come in its order.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use peerage_core::api::search::{IndexSettings, Syntax, TextQuery};
use peerage_core::api::{Capability, Level};
use peerage_core::cluster::LayoutExt;
use peerage_core::hash::{BucketId, Key, PartitionId};
use peerage_core::limits::SEARCH_HITS_MAX;
use peerage_core::ordering::CollectMap;
use peerage_core::search::naive::{NaiveIndex, number_in};
use peerage_core::search::protocol::{Findings, Scope, Task};
use peerage_core::search::selection::Selection;
use peerage_core::search::{Document, TextIndex};
use serde::Deserialize;

use super::searcher::has_index;
use crate::clients::io::Io;
use crate::oracle::converged::await_steady_values;
use crate::oracle::{Reader, Witnessed};
use crate::world::{Place, World};

const F1: &str = "F1 a search covers each partition once";
const F2: &str = "F2 a search matches a scan when idle";
const F3: &str = "F3 hits pass their conditions and are in order";
/// The time in which a cluster at rest must answer a search, and the time between two checks.
const REST_US: u64 = 40_000_000;
const POLL_US: u64 = 50_000;

/// The siblings of each key.
type Values = BTreeMap<Key, Vec<Bytes>>;

/// A search that has been sent.
#[derive(Clone, Debug)]
pub(crate) struct Probe {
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
    /// The values whose field `n` is above a number, sorted by it.
    Sorted {
        above: u64,
        is_descending: bool,
    },
}

/// The fields of a reply to a search.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Found {
    ok: bool,
    hits: Vec<Hit>,
    total: u64,
    terms: Vec<Term>,
    missing: Vec<PartitionId>,
    cursor: Option<String>,
    counts: BTreeMap<String, Vec<Count>>,
    warnings: Vec<String>,
}

#[derive(Clone, Debug, Deserialize)]
struct Hit {
    key: String,
    value: String,
    score: f64,
    siblings: Option<u64>,
}

#[derive(Clone, Debug, Deserialize)]
struct Count {
    count: u64,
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

    /// Checks the reply to a search, and returns it if the search succeeded.
    pub(crate) fn check(mut self, io: &mut Io<'_>, reply: &[u8]) -> Option<Found> {
        let found: Found = serde_json::from_slice(reply).expect("it was parsed as an answer");
        if !found.ok {
            return None;
        }
        self.check_order(io, &found);
        if io.env.has_primary() {
            self.check_ordered_hits(io, &found);
        } else {
            self.check_hits(io, &found);
            check_terms(io, &found);
        }
        Some(found)
    }

    fn check_order(&self, io: &mut Io<'_>, found: &Found) {
        let Shape::Sorted { above, is_descending } = self.shape else { return };
        // Before the first write there is no such field, and the condition is read as words.
        if !found.warnings.is_empty() {
            return;
        }
        let mut numbers: Vec<_> =
            found.hits.iter().map(|it| number_in(it.value.as_bytes())).collect();
        if is_descending {
            numbers.reverse();
        }
        if !numbers.is_sorted() || numbers.iter().any(|&number| number <= Some(above)) {
            io.truth.violate(F3, format!("a search for n:>{above} finds {numbers:?}"));
        }
    }

    /// With a primary, the linearizability oracle takes the reads that a search amounts to.
    fn check_ordered_hits(&self, io: &mut Io<'_>, found: &Found) {
        let (span_us, is_ordered) = ((self.reader.began_us, io.env.now_us), self.reader.majority);
        let mut keys = BTreeSet::new();
        for hit in &found.hits {
            let key = Key::plain(hit.key.clone());
            if !keys.insert(key.clone()) {
                io.truth.history.violate(F1, &key, "it is listed twice".to_owned());
            }
            if io.truth.ordered.keys.contains(&key) {
                io.truth.ordered.note_read(
                    key,
                    Some(hit.value.clone().into()),
                    span_us,
                    is_ordered,
                );
            }
        }
        let is_complete = self.shape == Shape::Everything && found.missing.is_empty();
        if is_complete && self.is_fresh && is_ordered && found.hits.len() < SEARCH_HITS_MAX {
            for key in io.truth.ordered.keys_with_values_like(b"w") {
                if !keys.contains(&key) {
                    io.truth.ordered.note_read(key, None, span_us, true);
                }
            }
        }
    }

    fn check_hits(&mut self, io: &mut Io<'_>, found: &Found) {
        io.note_time();
        let reply_ms = io.connections[self.client].reply_ms;
        let mut keys = BTreeSet::new();
        for hit in &found.hits {
            let (key, values) = (Key::plain(hit.key.clone()), [Bytes::from(hit.value.clone())]);
            io.truth.history.check_unexpired(
                io.truth.partition(&key),
                &key,
                &values,
                reply_ms,
                Some(self.reader),
            );
            self.check_as_read(io, &key, &values, hit.siblings.is_none());
            if !keys.insert(key.clone()) {
                io.truth.history.violate(F1, &key, "it is listed twice".to_owned());
            }
        }
        if self.shape == Shape::Everything && found.hits.len() < SEARCH_HITS_MAX {
            // Values that a scenario names may not match.
            keys.extend(
                io.truth
                    .values
                    .keys()
                    .filter(|(_, value)| !value.starts_with(b"w"))
                    .map(|it| it.0.clone()),
            );
            let is_searched = |key: &&Key| !found.missing.contains(&io.truth.partition(key));
            let absent =
                io.truth.history.keys().filter(is_searched).filter(|key| !keys.contains(key));
            // The index may lag behind a plain search, and behind the level of one in a session.
            self.reader.majority &= self.is_fresh;
            for key in absent.cloned().collect::<Vec<_>>() {
                self.check_as_read(io, &key, &[], true);
            }
        }
    }

    /// Passes what a search showed of a key to the oracles of reads.
    fn check_as_read(&mut self, io: &mut Io<'_>, key: &Key, values: &[Bytes], has_all: bool) {
        let partition = io.truth.partition(key);
        let reader = Some(self.reader).filter(|reader| has_all && reader.majority);
        io.truth.history.shown(partition, key, values, reader);
        if let Some(seen) = self.session.as_mut().and_then(|session| session.get_mut(key)) {
            io.truth.history.witness_read(partition, key, values, has_all, seen);
        }
    }
}

/// No word is counted more often than clients have written it.
fn check_terms(io: &mut Io<'_>, found: &Found) {
    // Pipelines write words that begin with `v`, and the history does not know their writes.
    let is_known = |term: &Term| io.env.options.pipelines == 0 || !term.term.starts_with('v');
    let terms: Vec<&Term> = found.terms.iter().filter(|it| it.count > 1 && is_known(it)).collect();
    for Term { term, count } in terms {
        let has_term = |value: &Bytes| value.windows(term.len()).any(|it| it == term.as_bytes());
        let is_own =
            |value: &Bytes| value.split(|&byte| byte == b'.').next() == Some(term.as_bytes());
        let is_drawn = |value: &Bytes| value.starts_with(b"w");
        let values = io.truth.values.keys().map(|(_, value)| value);
        let most = values.filter(|it| if is_drawn(it) { is_own(it) } else { has_term(it) }).count();
        if *count > most as u64 {
            io.truth.violate(F1, format!("{term} is counted {count} times, and in {most} values"));
        }
    }
}

/// Compares the searches of every node with one index over the final values.
pub(crate) fn search_at_rest(world: &mut World) {
    let Some(client) = world.clients.json.iter().position(|it| it.searcher.is_some()) else {
        return;
    };
    let values = await_steady_values(world, true);
    if values.len() > SEARCH_HITS_MAX {
        return;
    }
    let query = TextQuery { syntax: Syntax::Any, text: "w* w1* w2*".to_owned() };
    let statistics = scan(&values, &Task::Count(query.clone())).statistics;
    let text = Some((query.clone(), statistics));
    let ranked = scan(&values, &Task::Rank { text, meaning: None, depth: usize::MAX }).by_text.best;
    let mut keys = BTreeSet::new();
    let ranked = ranked.iter().filter(|candidate| keys.insert(candidate.key.clone()));
    let ranked = ranked.map(|it| format!("{} {}", it.key.bytes.escape_ascii(), it.score));
    let ranked: Vec<String> = ranked.collect();
    let all = Task::Terms { prefix: String::new(), after: String::new(), limit: SEARCH_HITS_MAX };
    let terms = scan(&values, &all).statistics.terms;
    for place in 0..world.hosts.len() {
        if !has_index(&world.hosts[place]) {
            continue;
        }
        let fields =
            format!(r#""cmd":"SEARCH","mode":"any","query":"{}","limit":1000"#, query.text);
        let Some(found) = search_until_answered(world, client, place, &fields) else { return };
        world.env.books.check("F1 F2 F3");
        let hits = found.hits.iter();
        let hits =
            hits.map(|hit| format!("{} {:.0}", hit.key.as_bytes().escape_ascii(), hit.score * 1e6));
        let hits: Vec<String> = hits.collect();
        if hits != ranked || found.total != ranked.len() as u64 {
            let (node, total) = (place + 1, found.total);
            world.truth.violate(F2, format!("n{node} finds {total}: {hits:?}, not {ranked:?}"));
        }
        let Some(found) = search_until_answered(world, client, place, r#""cmd":"TERMS""#) else {
            return;
        };
        let listed: BTreeMap<_, _> =
            found.terms.into_iter().map(|it| (it.term, it.count)).collect_map();
        if listed != terms {
            world.truth.violate(F2, format!("n{} lists {listed:?}, not {terms:?}", place + 1));
        }
        if world.hosts[place]
            .layout()
            .is_some_and(|layout| layout.supports(Capability::SearchFields))
        {
            page_at_rest(world, (client, place), &values);
        }
    }
}

/// Pages through the values that have an odd number, from the highest down.
fn page_at_rest(world: &mut World, (client, place): (usize, Place), values: &Values) {
    let mut expected = Vec::new();
    for (key, siblings) in values {
        let distinct: BTreeSet<&Bytes> = siblings.iter().collect();
        let odd = distinct.into_iter().filter_map(|it| number_in(it)).filter(|it| it % 2 == 1);
        expected.extend(odd.map(|number| (Reverse(number), key)));
    }
    if expected.is_empty() {
        return;
    }
    expected.sort();
    let (matches, limit) = (expected.len() as u64, 1 + expected.len() / 3);
    let search = format!(
        r#""cmd":"SEARCH","query":"odd:true","sort":"-n","count_by":"odd","limit":{limit}"#
    );
    let (mut listed, mut cursor) = (Vec::new(), String::new());
    // Each page but the last has a match.
    for _ in 0..=matches {
        let fields = format!(r#"{search},"cursor":"{cursor}""#);
        let Some(found) = search_until_answered(world, client, place, &fields) else { return };
        listed.extend(found.hits.iter().map(|hit| hit.key.as_bytes().escape_ascii().to_string()));
        let counted: u64 = found.counts.values().flatten().map(|it| it.count).sum();
        if counted != matches {
            world.truth.violate(F2, format!("n{} counts {counted}, not {matches}", place + 1));
        }
        let Some(next) = found.cursor else { break };
        cursor = next;
    }
    // The siblings of a key may lie on different pages.
    let distinct = |mut keys: Vec<String>| {
        let mut seen = BTreeSet::new();
        keys.retain(|key| seen.insert(key.clone()));
        keys
    };
    let expected = expected.iter().map(|(_, key)| key.bytes.escape_ascii().to_string());
    let (listed, expected) = (distinct(listed), distinct(expected.collect()));
    if listed != expected {
        world
            .truth
            .violate(F2, format!("n{} pages through {listed:?}, not {expected:?}", place + 1));
    }
}

fn search_until_answered(
    world: &mut World,
    client: usize,
    place: Place,
    fields: &str,
) -> Option<Found> {
    let end_us = world.env.now_us + REST_US;
    world.clients.json[client].last_search = None;
    while world.clients.json[client].last_search.is_none() && world.env.now_us < end_us {
        if world.clients.json[client].is_idle() {
            let probe = Probe::new(client, world.env.now_us, Level::One);
            world.with_clients(|clients, io| probe.send(io, &mut clients.json, place, fields));
        }
        world.run_until(world.env.now_us + POLL_US);
    }
    if world.clients.json[client].last_search.is_none() {
        world.truth.violate(F2, format!("n{} does not answer {fields}", place + 1));
    }
    world.clients.json[client].last_search.take()
}

/// Runs a task over the final values.
fn scan(values: &Values, task: &Task) -> Findings {
    let (mut index, settings) = (NaiveIndex::default(), IndexSettings::default());
    let partitions = vec![PartitionId(0)];
    let scope = Scope {
        bucket: BucketId::default(),
        settings,
        partitions,
        unix_ms: 0,
        prefixes: Vec::new(),
        selection: Selection::default(),
    };
    let mut run = || {
        for (key, values) in values {
            let values: BTreeSet<_> = values.iter().map(|value| (value.clone(), 0)).collect();
            let document = Document {
                key: key.clone(),
                values: values.into_iter().collect(),
                has_head: false,
            };
            index.replace(PartitionId(0), (settings, &scope.selection.choice), &document)?;
        }
        index.commit().and_then(|()| index.read(&scope, task))
    };
    run().expect("this index never fails")
}
