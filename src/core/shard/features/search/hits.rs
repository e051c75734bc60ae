//! Turns the candidates of all nodes into hits: merges their rankings, and keeps track of the check
//! of each candidate against the store.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::shown::indexed_value;
use crate::api::Fault;
use crate::api::collection::paged::Head;
use crate::api::collection::{Kind, shown};
use crate::api::search::{Embedder, Hit, Hits, SCORE_ONE, Score, Snippet};
use crate::causality::Entry;
use crate::hash::Key;
use crate::limits::{
    ANSWER_BYTES_MAX, HIT_COLLECTION_BYTES_MAX, INDEXED_BYTES_MAX, SEARCH_HITS_MAX,
};
use crate::marks::sometimes;
use crate::ordering::OrderBy;
use crate::search::documents::Shown;
use crate::search::protocol::{Candidate, Current, Findings, Ranking};
use crate::search::selection::{Details, Place, Position};

/// The most candidates that are read at once.
const READS_MAX: usize = 128;

/// What hits are ranked by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    Text,
    Meaning,
    Hybrid(Embedder),
}

/// The hits so far, and the candidates that may become hits.
#[derive(Debug, Default)]
pub(super) struct Checker {
    /// The best candidates to pass over, and the hits that are wanted after them.
    offset: usize,
    limit: usize,
    /// A key that is never a hit.
    excluded: Option<Key>,
    /// The candidates that have not been read yet, best first.
    queue: VecDeque<(Place, Candidate)>,
    /// Whether the indexes have matches beyond the queue.
    has_more: bool,
    /// The keys that were taken from the queue, with their places.
    examined: BTreeMap<Key, Place>,
    /// The candidates that are being read, by request index.
    reading: BTreeMap<usize, Candidate>,
    /// The candidates that have been read and wait for their snippets, with their live values.
    read: Vec<(Candidate, Vec<Entry>)>,
    bytes: usize,
    result: Hits,
    /// The details of the last ranking.
    details: Details,
}

impl Checker {
    pub(super) fn new(limit: usize, excluded: Option<Key>) -> Self {
        Self { limit, excluded, ..Self::default() }
    }

    pub(super) fn for_page((offset, limit): (usize, usize)) -> Self {
        Self { offset, limit, ..Self::default() }
    }

    /// How many candidates to ask for, so that some may fail their check.
    pub(super) fn depth(&self) -> usize {
        self.offset + self.limit + self.limit.min(SEARCH_HITS_MAX) + 1
    }

    /// Takes the candidates of a round in which each node returned its best `depth`.
    pub(super) fn rank(&mut self, findings: Findings, depth: usize, order: Order) {
        let Findings { by_text, by_meaning, skipped, unembedded, mut details, .. } = findings;
        let total = by_text.total.max(by_meaning.total);
        let mut sorted = std::mem::take(&mut details.sorted);
        let found = sorted.len().max(by_text.best.len()).max(by_meaning.best.len());
        // On later pages, the total includes the matches of the earlier ones.
        self.has_more = total > count(depth) && found >= depth;
        self.details = details;
        sorted.order_by(|(a, left), (b, right)| (a, &left.key).cmp(&(b, &right.key)));
        sorted.truncate(depth);
        let scored = |candidate: Candidate| (Place::Score(Reverse(candidate.score)), candidate);
        sorted.extend(by_score([by_text, by_meaning], depth, order).into_iter().map(scored));
        let listed = sorted.len();
        let mut keys: BTreeSet<Key> = self.excluded.iter().cloned().collect();
        self.queue = sorted
            .into_iter()
            .filter(|(_, candidate)| keys.insert(candidate.key.clone()))
            .collect();
        // The index counts the excluded key.
        self.result.total = total.saturating_sub(count(listed - self.queue.len()));
        self.queue.drain(..self.offset.min(self.queue.len()));
        self.queue.retain(|(_, candidate)| !self.examined.contains_key(&candidate.key));
        self.result.skipped = skipped;
        self.result.unembedded = (order != Order::Text).then_some(unembedded);
    }

    /// Whether a deeper ranking could fill the page.
    pub(super) fn wants_more(&self) -> bool {
        self.has_more && self.result.hits.len() < self.limit
    }

    /// Takes the next candidates to read, each with its request index. None = there are enough
    /// hits, or no more candidates.
    pub(super) fn next_reads(&mut self, next_index: &mut usize) -> Vec<(usize, Key)> {
        let wanted = (self.limit - self.result.hits.len()).min(READS_MAX).min(self.queue.len());
        let reads = self.queue.drain(..wanted).map(|(place, candidate)| {
            *next_index += 1;
            let key = candidate.key.clone();
            self.examined.insert(key.clone(), place);
            self.reading.insert(*next_index, candidate);
            (*next_index, key)
        });
        reads.collect()
    }

    pub(super) fn is_reading(&self) -> bool {
        !self.reading.is_empty()
    }

    /// Takes back a candidate whose read has ended.
    pub(super) fn end_read(&mut self, request_index: usize) -> Option<Candidate> {
        self.reading.remove(&request_index)
    }

    /// Waits for a further read of a candidate.
    pub(super) fn begin_read(&mut self, request_index: usize, candidate: Candidate) {
        self.reading.insert(request_index, candidate);
    }

    /// Counts the bytes of values towards the limit of an answer. A head counts for its contents.
    pub(super) fn reserve(&mut self, live: &[Entry]) -> Result<(), Fault> {
        let size =
            |entry: &Entry| match Head::of(entry).map(|head| head.inline_bytes(Kind::of(entry))) {
                None => entry.payload.len(),
                Some(bytes) if bytes > HIT_COLLECTION_BYTES_MAX => INDEXED_BYTES_MAX,
                Some(bytes) => bytes,
            };
        self.bytes += live.iter().map(size).sum::<usize>();
        if self.bytes > ANSWER_BYTES_MAX {
            let text = format!("the hits have more than {ANSWER_BYTES_MAX} bytes; lower the limit");
            return Err(Fault::BadRequest { text });
        }
        Ok(())
    }

    /// Records the live values of a candidate.
    pub(super) fn on_values(&mut self, candidate: Candidate, live: Vec<Entry>) {
        sometimes!("a search dropped a candidate that was deleted", live.is_empty());
        if !live.is_empty() {
            self.read.push((candidate, live));
        }
    }

    /// What the index must describe of the candidates that were read.
    pub(super) fn to_describe(&self, kind: Option<Kind>) -> Vec<Current> {
        let current = |(candidate, live): &(Candidate, Vec<Entry>)| Current {
            text_hash: candidate.text_hash,
            // No later sibling is ever shown after one that does not expire.
            values: (live.split_inclusive(|entry| entry.expiry_ms == 0).take(1).flatten())
                .map_while(|entry| indexed_value(entry, kind))
                .collect(),
        };
        self.read.iter().map(current).collect()
    }

    pub(super) fn on_described(&mut self, descriptions: Vec<Vec<Snippet>>) {
        for ((Candidate { key, score, .. }, live), matches) in self.read.drain(..).zip(descriptions)
        {
            let mut hit = None;
            for (entry, snippet) in live.iter().zip(matches).rev() {
                let (key, value, expiry_ms) = (key.clone(), shown(entry), entry.expiry_ms);
                let (siblings, fallback) =
                    (live.len(), hit.filter(|_| expiry_ms != 0).map(Box::new));
                hit = Some(Hit { key, score, value, expiry_ms, siblings, snippet, fallback });
            }
            self.result.hits.extend(hit);
        }
    }

    /// The same in a document index. Its hits get their rows instead of their values.
    pub(super) fn on_shown(&mut self, all: Vec<Option<Shown>>, rows: &mut BTreeMap<Key, Shown>) {
        for ((candidate, _), shown) in std::mem::take(&mut self.read).into_iter().zip(all) {
            let Some(mut shown) = shown else { continue };
            if shown.moved.take().is_some_and(|moved| !self.keeps_turn(&candidate, moved)) {
                continue;
            }
            let Candidate { key, score, .. } = candidate;
            rows.insert(key.clone(), shown);
            let (value, snippet, fallback) = Default::default();
            let hit = Hit { key, score, value, expiry_ms: 0, siblings: 1, snippet, fallback };
            self.result.hits.push(hit);
        }
        self.bytes = rows.values().map(|shown| shown.row.bytes()).sum();
    }

    /// Gives a candidate that has changed its new place. If unread matches may come before that, it
    /// waits behind them, and `false` is returned.
    fn keeps_turn(&mut self, candidate: &Candidate, (place, text_hash): (Place, u64)) -> bool {
        let key = &candidate.key;
        let ahead = self.queue.partition_point(|(other, _)| *other < place);
        let is_listed = ahead < self.queue.len() || !self.has_more;
        if ahead == 0 && is_listed || self.examined.get(key).is_some_and(|old| place <= *old) {
            self.examined.insert(key.clone(), place);
            return true;
        }
        self.examined.remove(key);
        if is_listed {
            self.queue.insert(ahead, (place, Candidate { text_hash, ..candidate.clone() }));
        }
        false
    }

    /// Where this page ends, if another one may follow.
    pub(super) fn end_of_page(&self) -> Option<Position> {
        let positions = self.examined.iter().map(|(key, place)| (place.clone(), key.token));
        positions.max().filter(|_| self.has_more || !self.queue.is_empty())
    }

    pub(super) fn finish(&mut self) -> (Hits, Details) {
        let mut result = std::mem::take(&mut self.result);
        let rejected = count(self.examined.len() - result.hits.len());
        result.total = result.total.saturating_sub(rejected).max(count(result.hits.len()));
        result.hits.sort_by_cached_key(|hit| (self.examined.get(&hit.key), hit.key.clone()));
        (result, std::mem::take(&mut self.details))
    }
}

/// The best candidates of the rankings by text and by meaning.
fn by_score(mut rankings: [Ranking; 2], depth: usize, order: Order) -> Vec<Candidate> {
    for ranking in &mut rankings {
        ranking.truncate(depth);
    }
    let [by_text, by_meaning] = rankings;
    match order {
        Order::Text => by_text.best,
        Order::Meaning => by_meaning.best,
        Order::Hybrid(embedder) => fused(by_text, by_meaning, embedder),
    }
}

/// Hybrid ranking: a weighted sum of both scores, each scaled to 0..=1 within its list. The upper
/// half of the result is for the values that match the text.
fn fused(by_text: Ranking, by_meaning: Ranking, embedder: Embedder) -> Vec<Candidate> {
    // Word vectors rank worse than BM25, so they only get to break near ties.
    let meaning_percent = match embedder {
        Embedder::Sentence => 50,
        Embedder::Word => 15,
    };
    let mut sums: BTreeMap<Key, Candidate> = BTreeMap::new();
    for (list, percent) in
        [(by_text.best, 100 - meaning_percent), (by_meaning.best, meaning_percent)]
    {
        let score =
            |candidate: Option<&Candidate>| i128::from(candidate.map_or(0, |found| found.score));
        let (high, low) = (score(list.first()), score(list.last()));
        for candidate in list {
            let weight = i128::from(SCORE_ONE / 100 * percent);
            let share = ((score(Some(&candidate)) - low) * weight).checked_div(high - low);
            let share = Score::try_from(share.unwrap_or(weight)).expect("it is at most the weight");
            // The hash of the embedded text comes last and stays: it outlasts more changes.
            let earlier = sums.remove(&candidate.key);
            let is_match = candidate.is_match || earlier.is_some();
            let score = share + earlier.map_or(0, |earlier| earlier.score);
            sums.insert(candidate.key.clone(), Candidate { score, is_match, ..candidate });
        }
    }
    let halved = |it: Candidate| Candidate {
        score: Score::midpoint(it.score, Score::from(it.is_match) * SCORE_ONE),
        ..it
    };
    let mut ranking = Ranking { best: sums.into_values().map(halved).collect(), total: 0 };
    ranking.truncate(usize::MAX);
    ranking.best
}

fn count(length: usize) -> u64 {
    u64::try_from(length).unwrap_or(u64::MAX)
}
