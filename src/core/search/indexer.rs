//! Keeps a [`TextIndex`] in step with the store, and answers for the slots that are current.
//!
//! A slot is *behind*, *walking* or *current*. There is one way to catch up, whether after a crash,
//! an overflow, a new setting, a ring change or an error: clear the slot, and read its keys from
//! the shard page by page. Changes of a slot that is behind are ignored, since the walk will read
//! them. A key that changes while a page is being read is skipped in that page, which may be older.
//!
//! The text of a paged collection arrives later than its key (`collections`). A walk waits for the
//! texts of each page, and a fresh search for those of the changes before it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::collections::{Obstacle, Outdated};
use super::inbox::{Ask, Document, Feed, Slot, Work};
use super::protocol::{
    Asker, Clocks, Findings, IndexAnswer, IndexRead, IndexRequest, PageRequest, Refusal, Scope,
    Task,
};
use super::snippet;
use crate::api::search::fields::FieldChoice;
use crate::api::search::{Embedder, IndexKind, IndexSettings};
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::limits::{
    INDEX_COLLECTION_DELAY_MS, INDEX_COLLECTIONS_MAX, INDEX_COMMIT_CHANGES, INDEX_COMMIT_MS,
    INDEX_REQUESTS_MAX, INDEX_WALKS_MAX,
};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::time::Mono;

/// The pause before a walk is repeated that failed, in milliseconds.
const RETRY_MS: u64 = 1_000;
/// How long saved slots that no shard opens are kept after the first one is, in milliseconds.
const SAVED_KEPT_MS: u64 = 600_000;

/// An inverted index. Changes become visible at the next commit. After an error it is reset.
pub trait TextIndex {
    /// Replaces everything that is indexed of a key.
    fn replace(
        &mut self,
        partition: PartitionId,
        settings: (IndexSettings, &FieldChoice),
        document: &Document,
    ) -> Result<(), String>;

    /// Removes all documents of a slot.
    fn clear(&mut self, slot: Slot) -> Result<(), String>;

    fn commit(&mut self) -> Result<(), String>;

    /// Discards all documents at once, committed or not.
    fn reset(&mut self);

    /// Whether its vectors come from the model with this fingerprint.
    fn has_model(&self, model: u64) -> bool;

    /// Whether the disk was full when it last failed to write.
    fn lacks_space(&self) -> bool;

    fn read(&mut self, scope: &Scope, task: &Task) -> Result<Findings, String>;
}

/// What the indexer wants its shell to do.
#[derive(Debug)]
pub enum Outgoing {
    Answer(Asker, IndexAnswer),
    /// Ask the shard that owns the partition for a page.
    Page(PageRequest),
    /// Ask it for the text of a paged collection.
    Text(PartitionId, Key),
    /// Embed a text, and answer with the vector.
    Embed(Asker, Embedder, String),
}

/// The slots that were current at an orderly stop, with digests of their clocks and fields.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Checkpoint(Vec<(Slot, (IndexSettings, u64))>);

/// The index of one node.
#[derive(Debug)]
pub struct Indexer<I> {
    index: I,
    clocks: Clocks,
    slots: BTreeMap<Slot, (IndexSettings, State)>,
    /// For each slot.
    choices: BTreeMap<Slot, Arc<FieldChoice>>,
    /// Slots that are behind, by the time at which their walk may begin.
    behind: BTreeSet<(Mono, Slot)>,
    walks: BTreeMap<Slot, Walk>,
    next_serial: u64,
    outdated: Outdated,
    held: Vec<HeldRead>,
    /// Slots of the checkpoint that no shard has opened yet.
    saved: BTreeMap<Slot, (IndexSettings, u64)>,
    saved_until: Option<Mono>,
    /// Changes since the last commit, and when they must be committed.
    uncommitted: usize,
    commit_at: Option<Mono>,
    /// Whether a slot became current since the last commit, so that no read may go before the next.
    must_commit: bool,
    /// The last error of the index, until a commit succeeds.
    error: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Its walk may begin at this time.
    Behind(Mono),
    Walking,
    Current,
}

#[derive(Debug)]
struct Walk {
    serial: u64,
    /// Keys that changed since the outstanding page was requested.
    changed: BTreeSet<Key>,
    /// While it waits for texts: their mark in [`Outdated`], and its next page if there is one.
    pause: Option<(u64, Option<PageRequest>)>,
}

/// A read that may have to wait for the texts of paged collections.
#[derive(Debug)]
struct HeldRead {
    asker: Asker,
    deadline: Mono,
    read: IndexRead,
    /// The partitions that were taken out of its scope.
    refused: Vec<(PartitionId, Refusal)>,
    /// The mark in [`Outdated`] up to which it waits.
    serial: u64,
}

impl<I: TextIndex> Indexer<I> {
    /// An indexer over `index`, which holds exactly the slots of `checkpoint`.
    pub fn new(index: I, checkpoint: Checkpoint) -> Self {
        Self {
            index,
            clocks: Clocks::new(),
            slots: BTreeMap::new(),
            choices: BTreeMap::new(),
            behind: BTreeSet::new(),
            walks: BTreeMap::new(),
            next_serial: 0,
            outdated: Outdated::default(),
            held: Vec::new(),
            saved: checkpoint.0.into_iter().collect(),
            saved_until: None,
            uncommitted: 0,
            commit_at: None,
            must_commit: false,
            error: None,
        }
    }

    /// Does one slice of work, and whatever is due.
    pub fn step(&mut self, now: Mono, work: Work, out: &mut Vec<Outgoing>) {
        for feed in work.feed {
            let result = self.on_feed(now, feed);
            self.check(now, result);
        }
        self.resume_walks(out);
        for held in std::mem::take(&mut self.held).into_iter().filter(|it| it.deadline > now) {
            self.read(now, held, out);
        }
        for ask in work.asks.into_iter().filter(|ask| ask.deadline > now) {
            self.on_ask(now, ask, out);
        }
        let result = self.on_time(now, out);
        self.check(now, result);
    }

    /// When [`Indexer::step`] is due even without work.
    pub fn deadline(&self) -> Option<Mono> {
        let walk = self.behind.first().filter(|_| self.walks.len() < INDEX_WALKS_MAX);
        [walk.map(|&(at, _)| at), self.commit_at, self.saved_until, self.outdated.deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    /// Discards the index after an error. Every slot is walked again after a pause.
    pub fn fail(&mut self, now: Mono, error: String) {
        sometimes!("a search index failed and was rebuilt");
        self.rebuild(now.plus_ms(RETRY_MS));
        self.error = Some(error);
    }

    /// Commits, and returns what the next start may keep; `None` = nothing.
    pub fn checkpoint(&mut self) -> Option<Checkpoint> {
        let mut stale: Vec<Slot> = self.saved.keys().copied().collect();
        let mut current = Vec::new();
        for (&slot, &(settings, state)) in &self.slots {
            let is_current = state == State::Current && !self.outdated.has_slot(slot);
            match self.digest(slot).filter(|_| is_current) {
                Some(digest) => current.push((slot, (settings, digest))),
                None => stale.push(slot),
            }
        }
        if current.is_empty() {
            return None;
        }
        stale.into_iter().try_for_each(|slot| self.index.clear(slot)).ok()?;
        self.index.commit().ok().map(|()| Checkpoint(current))
    }

    /// The number of slots that are current, and of all slots.
    pub fn progress(&self) -> (usize, usize) {
        (self.slots.len() - self.behind.len() - self.walks.len(), self.slots.len())
    }

    /// Whether some slot needs vectors. O(slots).
    pub fn is_semantic(&self) -> bool {
        self.slots.values().any(|(settings, _)| settings.kind == IndexKind::Semantic)
    }

    pub fn has_uncommitted(&self) -> bool {
        self.commit_at.is_some()
    }

    /// Whether a paged collection has changed since it was indexed.
    pub fn awaits_texts(&self) -> bool {
        self.outdated.is_pending()
    }

    pub fn error(&self) -> Option<&str> {
        self.error.as_deref()
    }

    pub fn index(&mut self) -> &mut I {
        &mut self.index
    }

    /// Identifies the events that a slot holds, and the fields that are chosen for it.
    fn digest(&self, slot: Slot) -> Option<u64> {
        Some(self.clocks.get(&slot.0)?.digest() ^ self.choices.get(&slot)?.digest())
    }

    fn check(&mut self, now: Mono, result: Result<(), String>) {
        if let Err(error) = result {
            self.fail(now, error);
        }
    }

    fn on_feed(&mut self, now: Mono, feed: Feed) -> Result<(), String> {
        match feed {
            Feed::Clock(partition, clock) => drop(self.clocks.insert(partition, clock)),
            Feed::Open { slot, settings, choice, is_empty, is_untouched } => {
                self.choices.insert(slot, choice);
                let digest = self.digest(slot).map(|digest| (settings, digest));
                let saved = self.saved.remove(&slot);
                let until = self.saved_until.unwrap_or(now.plus_ms(SAVED_KEPT_MS));
                self.saved_until = (!self.saved.is_empty()).then_some(until);
                self.slots.entry(slot).or_insert((settings, State::Current)).0 = settings;
                if is_empty {
                    self.set_state(slot, State::Current);
                    self.must_commit = true;
                    return self.clear(now, slot);
                }
                let is_saved = is_untouched && saved.is_some() && saved == digest;
                self.set_state(slot, if is_saved { State::Current } else { State::Behind(now) });
            }
            Feed::Close(slot) => return self.close(now, slot),
            Feed::Change { partition, dots, document } => {
                if let Some(clock) = self.clocks.get_mut(&partition) {
                    dots.into_iter().for_each(|dot| clock.add(dot));
                }
                let Some(document) = document else { return Ok(()) };
                if let Some(walk) = self.walks.get_mut(&(partition, document.key.bucket)) {
                    walk.changed.insert(document.key.clone());
                }
                let due = now.plus_ms(INDEX_COLLECTION_DELAY_MS);
                return self.on_document(now, partition, &document, due);
            }
            Feed::Lost(partition, dots) => {
                self.clocks.entry(partition).and_modify(|clock| clock.join(&dots));
                for slot in self.slots_of(partition) {
                    self.set_state(slot, State::Behind(now));
                }
            }
            Feed::Page(request, page) => return self.on_page(now, request, page),
            Feed::Text(partition, key, text) => return self.on_text(now, partition, key, text),
        }
        Ok(())
    }

    /// Indexes a key, or has its text read at `due` if it is a paged collection.
    fn on_document(
        &mut self,
        now: Mono,
        partition: PartitionId,
        document: &Document,
        due: Mono,
    ) -> Result<(), String> {
        if !document.has_head {
            self.outdated.remove(partition, &document.key);
            return self.replace(now, partition, document);
        }
        let slot = (partition, document.key.bucket);
        match self.slots.get(&slot) {
            None | Some((_, State::Behind(_))) => {}
            // A walk adds only one page of keys at a time.
            Some(_) if due > now && self.outdated.waiting() >= INDEX_COLLECTIONS_MAX => {
                self.outdated.forget(slot);
                self.set_state(slot, State::Behind(now));
            }
            Some(_) => self.outdated.add(partition, &document.key, due),
        }
        Ok(())
    }

    fn on_text(
        &mut self,
        now: Mono,
        partition: PartitionId,
        key: Key,
        text: Option<Document>,
    ) -> Result<(), String> {
        self.outdated.end_read();
        match text {
            Some(document) if self.outdated.remove(partition, &key) => {
                self.replace(now, partition, &document)
            }
            None if self.outdated.on_failure(now, partition, key.clone()) => {
                // A value that is not UTF-8 is counted as skipped.
                let values = vec![(Bytes::from_static(&[0xff]), 0)];
                self.replace(now, partition, &Document { key, values, has_head: true })
            }
            Some(_) | None => Ok(()),
        }
    }

    fn close(&mut self, now: Mono, slot: Slot) -> Result<(), String> {
        self.set_state(slot, State::Current);
        self.slots.remove(&slot);
        self.choices.remove(&slot);
        self.outdated.forget(slot);
        if self.slots_of(slot.0).is_empty() {
            self.clocks.remove(&slot.0);
        }
        if self.slots.is_empty() {
            self.rebuild(now);
            return Ok(());
        }
        self.clear(now, slot)
    }

    fn on_page(
        &mut self,
        now: Mono,
        request: PageRequest,
        page: Option<(Vec<Document>, Option<Token>)>,
    ) -> Result<(), String> {
        let slot = (request.partition, request.bucket);
        let walk = self.walks.get_mut(&slot).filter(|walk| walk.serial == request.serial);
        let Some(walk) = walk else { return Ok(()) };
        let changed = std::mem::take(&mut walk.changed);
        let Some((documents, next)) = page else {
            self.set_state(slot, State::Behind(now.plus_ms(RETRY_MS)));
            return Ok(());
        };
        for document in documents.iter().filter(|document| !changed.contains(&document.key)) {
            self.on_document(now, request.partition, document, now)?;
        }
        if let Some(walk) = self.walks.get_mut(&slot) {
            let next = next.map(|from| PageRequest { from, ..request });
            walk.pause = Some((self.outdated.serial(), next));
        }
        Ok(())
    }

    /// Continues or ends the walks whose last page is indexed with all its texts.
    fn resume_walks(&mut self, out: &mut Vec<Outgoing>) {
        let mut ended = Vec::new();
        for (&slot, walk) in &mut self.walks {
            match walk.pause.take_if(|(serial, _)| self.outdated.obstacle(slot, *serial).is_none())
            {
                Some((_, Some(next))) => out.push(Outgoing::Page(next)),
                Some((_, None)) => ended.push(slot),
                None => {}
            }
        }
        for slot in ended {
            sometimes!("a search index caught up by walking a partition");
            self.set_state(slot, State::Current);
            self.must_commit = true;
        }
    }

    fn on_ask(&mut self, now: Mono, ask: Ask, out: &mut Vec<Outgoing>) {
        let Ask { asker, deadline, request } = ask;
        let answer = match request {
            IndexRequest::Clocks => IndexAnswer::Clocks(self.clocks.clone()),
            IndexRequest::Read(read) => {
                let serial = self.outdated.serial();
                if read.fresh {
                    let Scope { partitions, bucket, .. } = &read.scope;
                    for &id in partitions {
                        self.outdated.hurry((id, *bucket));
                    }
                }
                let held = HeldRead { asker, deadline, read: *read, refused: Vec::new(), serial };
                return self.read(now, held, out);
            }
            IndexRequest::Embed(embedder, text) => {
                return out.push(Outgoing::Embed(asker, embedder, text));
            }
            IndexRequest::Describe { query, language, candidates, selection } => {
                let query = query.and_then(|query| selection.parse(&query, language).ok());
                let filter = selection.filter(language).ok().flatten();
                let queries = (query.as_ref(), filter.as_ref());
                let describe = |it| snippet::describe(it, queries, (language, &selection.choice));
                IndexAnswer::Described(candidates.iter().map(describe).collect())
            }
            IndexRequest::Rebuild => {
                self.rebuild(now);
                IndexAnswer::Rebuilding
            }
        };
        out.push(Outgoing::Answer(asker, answer));
    }

    /// Answers a read, or holds it. A partition that is refused once stays refused, because the
    /// events that arrive later may be those of texts for which the read does not wait.
    fn read(&mut self, now: Mono, mut held: HeldRead, out: &mut Vec<Outgoing>) {
        let (mut must_wait, has_room) = (false, self.held.len() < INDEX_REQUESTS_MAX);
        for partition in std::mem::take(&mut held.read.scope.partitions) {
            let slot = (partition, held.read.scope.bucket);
            let obstacle = held.read.fresh.then(|| self.outdated.obstacle(slot, held.serial));
            match (self.refusal(&held.read, partition), obstacle.flatten()) {
                (Some(refusal), _) => held.refused.push((partition, refusal)),
                (None, None) => held.read.scope.partitions.push(partition),
                (None, Some(Obstacle::Unread)) if has_room => {
                    must_wait = true;
                    held.read.scope.partitions.push(partition);
                }
                (None, Some(_)) => held.refused.push((partition, Refusal::Stale)),
            }
        }
        if must_wait {
            return self.held.push(held);
        }
        let HeldRead { asker, read, mut refused, .. } = held;
        let findings = self.find(&read).unwrap_or_else(|error| {
            self.fail(now, error);
            refused.extend(read.scope.partitions.iter().map(|&id| (id, Refusal::Indexing)));
            Findings::default()
        });
        out.push(Outgoing::Answer(
            asker,
            IndexAnswer::Read { refused, findings: Box::new(findings) },
        ));
    }

    fn find(&mut self, read: &IndexRead) -> Result<Findings, String> {
        if read.scope.partitions.is_empty() {
            return Ok(Findings::default());
        }
        if self.must_commit || read.fresh && !planted(Bug::FreshSearchUncommitted) {
            self.commit()?;
        }
        self.index.read(&read.scope, &read.task)
    }

    fn refusal(&self, read: &IndexRead, partition: PartitionId) -> Option<Refusal> {
        let current = (read.scope.settings, State::Current);
        let (slot, selection) = ((partition, read.scope.bucket), &read.scope.selection);
        if self.slots.get(&slot) != Some(&current) || *self.choices[&slot] != selection.choice {
            let is_full = self.index.lacks_space();
            return Some(if is_full { Refusal::DiskFull } else { Refusal::Indexing });
        }
        if let Some(wanted) = read.wanted.get(&partition)
            && self.clocks.get(&partition).is_none_or(|clock| clock.lacks(wanted) > 0)
        {
            sometimes!("a replica lacked writes that a search had to see");
            return Some(Refusal::Stale).filter(|_| !planted(Bug::SearchIgnoresClocks));
        }
        let Task::Rank { meaning: Some((embedding, _)), .. } = &read.task else { return None };
        (!self.index.has_model(embedding.model)).then_some(Refusal::Model)
    }

    fn on_time(&mut self, now: Mono, out: &mut Vec<Outgoing>) -> Result<(), String> {
        if self.saved_until.take_if(|until| *until <= now).is_some() {
            let saved = std::mem::take(&mut self.saved);
            saved.into_keys().try_for_each(|slot| self.clear(now, slot))?;
        }
        while self.walks.len() < INDEX_WALKS_MAX
            && let Some(&(_, slot)) = self.behind.first().filter(|(at, _)| *at <= now)
        {
            self.set_state(slot, State::Walking);
            self.clear(now, slot)?;
            self.next_serial += 1;
            let (serial, (partition, bucket)) = (self.next_serial, slot);
            self.walks.insert(slot, Walk { serial, changed: BTreeSet::new(), pause: None });
            out.push(Outgoing::Page(PageRequest { partition, bucket, from: Token(0), serial }));
        }
        while let Some((partition, key)) = self.outdated.begin_read(now) {
            out.push(Outgoing::Text(partition, key));
        }
        if self.uncommitted >= INDEX_COMMIT_CHANGES || self.commit_at.is_some_and(|at| at <= now) {
            self.commit()?;
        }
        Ok(())
    }

    fn replace(&mut self, now: Mono, id: PartitionId, document: &Document) -> Result<(), String> {
        match self.slots.get(&(id, document.key.bucket)) {
            None | Some((_, State::Behind(_))) => Ok(()),
            Some(&(settings, State::Walking | State::Current)) => {
                self.note_change(now);
                let choice = &self.choices[&(id, document.key.bucket)];
                self.index.replace(id, (settings, choice), document)
            }
        }
    }

    fn clear(&mut self, now: Mono, slot: Slot) -> Result<(), String> {
        self.note_change(now);
        self.outdated.forget(slot);
        self.index.clear(slot)
    }

    fn note_change(&mut self, now: Mono) {
        self.uncommitted += 1;
        self.commit_at.get_or_insert(now.plus_ms(INDEX_COMMIT_MS));
    }

    fn commit(&mut self) -> Result<(), String> {
        if self.commit_at.take().is_some() {
            self.index.commit()?;
            self.error = None;
        }
        (self.uncommitted, self.must_commit) = (0, false);
        Ok(())
    }

    /// Empties the index, and walks every slot from `at` on.
    fn rebuild(&mut self, at: Mono) {
        self.index.reset();
        self.saved.clear();
        self.outdated.clear();
        (self.saved_until, self.commit_at, self.uncommitted) = (None, None, 0);
        self.error = None;
        for slot in self.slots.keys().copied().collect::<Vec<_>>() {
            self.set_state(slot, State::Behind(at));
        }
    }

    /// Moves a slot to a state, and abandons its walk if it has one.
    fn set_state(&mut self, slot: Slot, new: State) {
        let Some((_, state)) = self.slots.get_mut(&slot) else { return };
        if let State::Behind(at) = std::mem::replace(state, new) {
            self.behind.remove(&(at, slot));
        }
        self.walks.remove(&slot);
        if let State::Behind(at) = new {
            self.behind.insert((at, slot));
        }
    }

    fn slots_of(&self, partition: PartitionId) -> Vec<Slot> {
        let from = self.slots.range((partition, BucketId(0))..).map(|(&slot, _)| slot);
        from.take_while(|slot| slot.0 == partition).collect()
    }
}
