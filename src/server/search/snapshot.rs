//! One commit of the index, as the threads that run queries see it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use peerage_core::hash::PartitionId;
use peerage_core::search::Snapshot;
use peerage_core::search::protocol::{Findings, Scope, Task};
use peerage_core::time::Mono;
use tantivy::schema::Value;
use tantivy::{DocAddress, Searcher, TantivyDocument, TantivyError};

use super::engine::{Fields, text};
use super::ranking::Reading;
use super::segment::Segment;
use super::vectors::{SharedVectors, VectorId};
use crate::os::clock::Clock;

/// The most texts that one query has embedded ahead of the others. It waits only for so many.
const URGENT_MAX: usize = 64;
/// How long it waits for them, in milliseconds.
const URGENT_WAIT_MS: u64 = 400;
const URGENT_POLL: Duration = Duration::from_millis(2);

/// Has texts embedded before all others.
pub(super) type Hurry = Arc<dyn Fn(BTreeMap<VectorId, String>) + Send + Sync>;

/// The documents of a commit.
pub(super) struct Commit {
    pub(super) fields: Fields,
    pub(super) searcher: Searcher,
    /// In the order of the searcher's segments.
    pub(super) segments: Vec<Segment>,
}

/// When a query stops working.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limit(Clock, Mono);

/// A commit for one request.
pub(super) struct CommitSnapshot {
    /// `None` = nothing was ever indexed.
    pub(super) commit: Option<Arc<Commit>>,
    pub(super) vectors: SharedVectors,
    pub(super) hurry: Option<Hurry>,
    pub(super) limit: Limit,
}

impl Commit {
    /// The beginning of the text that a document of a semantic bucket embeds.
    pub(super) fn embedded_text(&self, address: DocAddress) -> tantivy::Result<String> {
        let stored: TantivyDocument = self.searcher.doc(address)?;
        let text = stored.get_first(self.fields.text).and_then(|text| text.as_str());
        Ok(text.unwrap_or_default().to_owned())
    }
}

impl Limit {
    pub(super) fn after_ms(ms: u64) -> Self {
        let clock = Clock::start();
        Self(clock, clock.mono().plus_ms(ms))
    }

    pub(super) fn check(self) -> tantivy::Result<()> {
        if self.0.mono() < self.1 {
            return Ok(());
        }
        Err(TantivyError::SystemError("the query has timed out".to_owned()))
    }

    /// The same for a loop whose steps cost less than a look at the clock.
    #[inline]
    pub(super) fn check_at(self, step: u32) -> tantivy::Result<()> {
        if step.is_multiple_of(1_024) { self.check() } else { Ok(()) }
    }
}

impl Snapshot for CommitSnapshot {
    fn read(&self, scope: &Scope, task: &Task) -> Result<Findings, String> {
        let Some(commit) = &self.commit else { return Ok(Findings::default()) };
        let reading = Reading::new(commit, scope, self.limit);
        reading.and_then(|reading| reading.run(task, &self.vectors)).map_err(text)
    }

    fn await_vectors(&self, scope: &Scope) -> Result<BTreeSet<PartitionId>, String> {
        let Some(commit) = &self.commit else { return Ok(BTreeSet::new()) };
        let reading = Reading::new(commit, scope, self.limit).map_err(text)?;
        let mut lacking = reading.unembedded(&self.vectors);
        let urgent = lacking.iter().take(URGENT_MAX);
        let urgent = urgent.map(|&(id, _, address)| Ok((id, commit.embedded_text(address)?)));
        let urgent = urgent.collect::<tantivy::Result<_>>().map_err(text)?;
        if let Some(hurry) = &self.hurry {
            hurry(urgent);
        }
        let brief = Limit::after_ms(URGENT_WAIT_MS);
        while (1..=URGENT_MAX).contains(&lacking.len()) && brief.check().is_ok() {
            std::thread::park_timeout(URGENT_POLL);
            let vectors = self.vectors.read();
            lacking.retain(|&(id, ..)| vectors.as_ref().is_none_or(|it| !it.contains(id)));
        }
        Ok(lacking.into_iter().map(|(_, partition, _)| partition).collect())
    }
}

impl fmt::Debug for CommitSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CommitSnapshot").field("limit", &self.limit).finish_non_exhaustive()
    }
}
