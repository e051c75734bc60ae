//! What must hold of searches.
//!
//! A hit is a read of its key, so it must pass the oracles of reads: it is never a value that a GET
//! at the same level must not show. A complete search for everything, if it is fresh or in a
//! session, is also a read of each key that it leaves out. F1: no partition is searched twice. F3:
//! hits pass the conditions of their query, and come in its order.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use peerage_core::api::Consistency;
use peerage_core::hash::{Key, PartitionId};
use peerage_core::limits::SEARCH_HITS_MAX;
use peerage_core::search::naive::number_in;
use serde::Deserialize;

use crate::clients::io::Io;
use crate::oracle::{Reader, Witnessed};

const F1: &str = "F1 a search covers each partition once";
const F3: &str = "F3 hits pass their conditions and are in order";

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
    pub(crate) hits: Vec<Hit>,
    pub(crate) total: u64,
    pub(crate) terms: Vec<Term>,
    missing: Vec<PartitionId>,
    pub(crate) cursor: Option<String>,
    pub(crate) counts: BTreeMap<String, Vec<Count>>,
    warnings: Vec<String>,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Hit {
    pub(crate) key: String,
    value: String,
    pub(crate) score: f64,
    siblings: Option<u64>,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Count {
    pub(crate) count: u64,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Term {
    pub(crate) term: String,
    pub(crate) count: u64,
}

impl Probe {
    pub(crate) fn new(client: usize, began_us: u64, level: Consistency) -> Self {
        let reader = Reader { began_us, majority: level != Consistency::One };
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
