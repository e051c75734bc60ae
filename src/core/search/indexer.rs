//! Keeps a [`TextIndex`] in step with the store, and answers for the slots that are current.
//!
//! A slot is *behind*, *walking* or *current*. There is one way to catch up, whether after a crash,
//! an overflow, a new setting, a ring change or an error: read the slot's keys from the shard page
//! by page, and index those whose digests differ from what the index has. Changes of a slot that is
//! behind are ignored, since the walk will read them. A key that changes while a page is being read
//! is skipped in that page, which may be older.
//!
//! The text of a paged collection arrives later than its key (`collections`). A walk waits for the
//! texts of each page, and a fresh search for those of the changes before it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::collections::{Obstacle, Outdated};
use super::inbox::{Ask, Feed, Inbox, Indexing, Slot, Work};
use super::inquiry::{Inquiry, Snapshot, Subject};
use super::protocol::{
    Asker, IndexAnswer, IndexRead, IndexRequest, PageRequest, Refusal, Scope, Task,
};
use super::{Document, KeyId};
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

/// The [`Document::digest`] of each key of a slot.
pub type Inventory = BTreeMap<KeyId, u64>;

/// An inverted index. Changes become visible at the next commit. After an error it is reset.
pub trait TextIndex {
    /// Replaces everything that is indexed of a key.
    fn replace(
        &mut self,
        partition: PartitionId,
        settings: (IndexSettings, &FieldChoice),
        document: &Document,
    ) -> Result<(), String>;

    /// Removes the documents of a key.
    fn remove(&mut self, key: KeyId);

    /// What the last commit has of a slot.
    fn inventory(&self, slot: Slot) -> Result<Inventory, String>;

    /// Removes all documents of a slot.
    fn clear(&mut self, slot: Slot) -> Result<(), String>;

    fn commit(&mut self) -> Result<(), String>;

    /// Discards all documents at once, committed or not.
    fn reset(&mut self);

    /// Whether its vectors come from the model with this fingerprint.
    fn has_model(&self, model: u64) -> bool;

    /// Whether the disk was full when it last failed to write.
    fn lacks_space(&self) -> bool;

    /// The last commit, for a request that has this much time left.
    fn snapshot(&self, left_ms: u64) -> Box<dyn Snapshot>;
}

/// What the indexer wants its shell to do.
#[derive(Debug)]
pub enum Outgoing {
    Answer(Asker, IndexAnswer),
    /// Run it, send its answer, and report its error to [`Indexer::fail`].
    Inquiry(Inquiry),
    /// Ask the shard that owns the partition for a page.
    Page(PageRequest),
    /// Ask it for the text of a paged collection.
    Text(PartitionId, Key),
    /// Embed a text, and answer with the vector.
    Embed(Asker, Embedder, String),
}

/// The slots that an index holds at a start. Those that were current at an orderly stop have a
/// digest of their clock and settings.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Checkpoint(pub Vec<(Slot, Option<u64>)>);

/// The index of one node.
#[derive(Debug)]
pub struct Indexer<I> {
    index: I,
    slots: BTreeMap<Slot, (Indexing, State)>,
    /// For each bucket, its slots that are behind, by the time at which their walk may begin.
    behind: BTreeMap<BucketId, BTreeSet<(Mono, PartitionId)>>,
    walks: BTreeMap<Slot, Walk>,
    next_serial: u64,
    outdated: Outdated,
    held: Vec<HeldRead>,
    /// Slots of the checkpoint that no shard has opened yet.
    saved: BTreeMap<Slot, Option<u64>>,
    saved_until: Option<Mono>,
    /// Changes since the last commit, and when they must be committed.
    uncommitted: usize,
    commit_at: Option<Mono>,
    /// The slots that those changes are of.
    dirty: BTreeSet<(BucketId, PartitionId)>,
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
    /// What the index had of the keys that the walk has not met.
    unmet: Inventory,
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
            slots: BTreeMap::new(),
            behind: BTreeMap::new(),
            walks: BTreeMap::new(),
            next_serial: 0,
            outdated: Outdated::default(),
            held: Vec::new(),
            saved: checkpoint.0.into_iter().collect(),
            saved_until: None,
            uncommitted: 0,
            commit_at: None,
            dirty: BTreeSet::new(),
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
        self.resume_walks(now, out);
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
        [
            self.next_walk().map(|(at, _)| at),
            self.commit_at,
            self.saved_until,
            self.outdated.deadline(),
        ]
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

    /// Commits, and returns what the next start may keep. The inbox must be empty.
    pub fn checkpoint(&mut self, inbox: &Inbox) -> Result<Checkpoint, String> {
        self.commit()?;
        let open = self.slots.iter().map(|(&slot, (indexing, state))| {
            let is_current = *state == State::Current && !self.outdated.has_slot(slot);
            let clock = inbox.clocks().get(&slot.0).filter(|_| is_current);
            (slot, clock.map(|clock| digest(clock.digest(), indexing)))
        });
        Ok(Checkpoint(open.chain(self.saved.keys().map(|&slot| (slot, None))).collect()))
    }

    /// The number of slots that are current, and of all slots.
    pub fn progress(&self) -> (usize, usize) {
        let behind: usize = self.behind.values().map(BTreeSet::len).sum();
        (self.slots.len() - behind - self.walks.len(), self.slots.len())
    }

    /// Whether some slot needs vectors. O(slots).
    pub fn is_semantic(&self) -> bool {
        self.slots.values().any(|(indexing, _)| indexing.settings.kind == IndexKind::Semantic)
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

    fn check(&mut self, now: Mono, result: Result<(), String>) {
        if let Err(error) = result {
            self.fail(now, error);
        }
    }

    fn on_feed(&mut self, now: Mono, feed: Feed) -> Result<(), String> {
        match feed {
            Feed::Open { slot, indexing, is_empty, recovered } => {
                let digest = recovered.map(|clock| digest(clock, &indexing));
                let saved = self.saved.remove(&slot).flatten();
                let until = self.saved_until.unwrap_or(now.plus_ms(SAVED_KEPT_MS));
                self.saved_until = (!self.saved.is_empty()).then_some(until);
                self.set_state(slot, State::Current);
                self.slots.insert(slot, (indexing, State::Current));
                if is_empty {
                    self.must_commit = true;
                    return self.clear(now, slot);
                }
                if saved.is_none() || saved != digest {
                    self.set_state(slot, State::Behind(now));
                }
            }
            Feed::Close(slot) => return self.close(now, slot),
            Feed::Change(partition, document) => {
                if let Some(walk) = self.walks.get_mut(&(partition, document.key.bucket)) {
                    walk.changed.insert(document.key.clone());
                    walk.unmet.remove(&document.id());
                }
                let due = now.plus_ms(INDEX_COLLECTION_DELAY_MS);
                return self.on_document(now, partition, &document, due);
            }
            Feed::Lost(slot) => self.set_state(slot, State::Behind(now)),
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
                let nothing = Document::new(key, vec![(Bytes::new(), 0)]);
                self.replace(now, partition, &Document { is_cut: true, ..nothing })
            }
            Some(_) | None => Ok(()),
        }
    }

    fn close(&mut self, now: Mono, slot: Slot) -> Result<(), String> {
        self.set_state(slot, State::Current);
        self.slots.remove(&slot);
        self.outdated.forget(slot);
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
        let Some((mut documents, next)) = page else {
            self.set_state(slot, State::Behind(now.plus_ms(RETRY_MS)));
            return Ok(());
        };
        let (Indexing { settings, choice, .. }, _) = &self.slots[&slot];
        documents.retain(|document| {
            if changed.contains(&document.key) || !choice.covers(&document.key.bytes) {
                return false;
            }
            let digest =
                (!document.values.is_empty()).then(|| document.digest((*settings, choice)));
            walk.unmet.remove(&document.id()) != digest || document.has_head
        });
        for document in &documents {
            self.on_document(now, request.partition, document, now)?;
        }
        if let Some(walk) = self.walks.get_mut(&slot) {
            let next = next.map(|from| PageRequest { from, ..request });
            walk.pause = Some((self.outdated.serial(), next));
        }
        Ok(())
    }

    /// Continues or ends the walks whose last page is indexed with all its texts.
    fn resume_walks(&mut self, now: Mono, out: &mut Vec<Outgoing>) {
        let mut ended = Vec::new();
        for (&slot, walk) in &mut self.walks {
            match walk.pause.take_if(|(serial, _)| self.outdated.obstacle(slot, *serial).is_none())
            {
                Some((_, Some(next))) => out.push(Outgoing::Page(next)),
                Some((_, None)) => ended.push((slot, std::mem::take(&mut walk.unmet))),
                None => {}
            }
        }
        for (slot, deleted) in ended {
            for key in deleted.into_keys() {
                self.note_change(now, slot);
                self.index.remove(key);
            }
            sometimes!("a search index caught up by walking a partition");
            self.set_state(slot, State::Current);
            self.must_commit = true;
        }
    }

    fn on_ask(&mut self, now: Mono, ask: Ask, out: &mut Vec<Outgoing>) {
        let Ask { asker, deadline, request } = ask;
        let answer = match request {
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
            IndexRequest::Describe(request) => {
                let subject = Subject::Describe(request);
                return out.push(Outgoing::Inquiry(Inquiry { asker, deadline, subject }));
            }
            IndexRequest::Show(request) => {
                let subject = Subject::Show(request);
                return out.push(Outgoing::Inquiry(Inquiry { asker, deadline, subject }));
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
        let HeldRead { asker, deadline, mut read, mut refused, .. } = held;
        let bucket = read.scope.bucket;
        let is_dirty = |&id: &PartitionId| self.dirty.contains(&(bucket, id));
        if (self.must_commit || read.fresh && !planted(Bug::FreshSearchUncommitted))
            && read.scope.partitions.iter().any(is_dirty)
            && let Err(error) = self.commit()
        {
            self.fail(now, error);
            refused.extend(read.scope.partitions.drain(..).map(|id| (id, Refusal::Indexing)));
        }
        let snapshot = self.index.snapshot(deadline.ms_since(now) + 1);
        let subject = Subject::Read(Box::new(read), refused, snapshot);
        out.push(Outgoing::Inquiry(Inquiry { asker, deadline, subject }));
    }

    fn refusal(&self, read: &IndexRead, partition: PartitionId) -> Option<Refusal> {
        let Scope { bucket, settings, selection, .. } = &read.scope;
        let is_current = self.slots.get(&(partition, *bucket)).is_some_and(|(own, state)| {
            *state == State::Current && own.settings == *settings && *own.choice == selection.choice
        });
        if !is_current {
            let is_full = self.index.lacks_space();
            return Some(if is_full { Refusal::DiskFull } else { Refusal::Indexing });
        }
        if read.wanted.contains_key(&partition) {
            sometimes!("a replica lacked writes that a search had to see");
            return Some(Refusal::Stale);
        }
        let Task::Rank { meaning: Some((embedding, _)), .. } = &read.task else { return None };
        (!self.index.has_model(embedding.model)).then_some(Refusal::Model)
    }

    fn on_time(&mut self, now: Mono, out: &mut Vec<Outgoing>) -> Result<(), String> {
        if self.saved_until.take_if(|until| *until <= now).is_some() {
            let saved = std::mem::take(&mut self.saved);
            saved.into_keys().try_for_each(|slot| self.clear(now, slot))?;
        }
        while let Some((_, slot @ (partition, bucket))) = self.next_walk().filter(|it| it.0 <= now)
        {
            if self.dirty.contains(&(bucket, partition)) {
                self.commit()?;
            }
            let (unmet, serial) = (self.index.inventory(slot)?, self.next_serial + 1);
            self.set_state(slot, State::Walking);
            self.outdated.forget(slot);
            self.next_serial = serial;
            self.walks.insert(slot, Walk { serial, unmet, changed: BTreeSet::new(), pause: None });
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

    /// The walk that may begin next, and when. A bucket that has none need not wait for others.
    fn next_walk(&self) -> Option<(Mono, Slot)> {
        let has_room = |bucket: BucketId| {
            self.walks.len() < INDEX_WALKS_MAX || self.walks.keys().all(|slot| slot.1 != bucket)
        };
        let open = self.behind.iter().filter(|(bucket, _)| has_room(**bucket));
        open.filter_map(|(&bucket, slots)| slots.first().map(|&(at, id)| (at, (id, bucket)))).min()
    }

    fn replace(&mut self, now: Mono, id: PartitionId, document: &Document) -> Result<(), String> {
        let slot = (id, document.key.bucket);
        if matches!(self.slots.get(&slot), None | Some((_, State::Behind(_)))) {
            return Ok(());
        }
        self.note_change(now, slot);
        let (Indexing { settings, choice, .. }, _) = &self.slots[&slot];
        self.index.replace(id, (*settings, choice), document)
    }

    fn clear(&mut self, now: Mono, slot: Slot) -> Result<(), String> {
        self.note_change(now, slot);
        self.outdated.forget(slot);
        self.index.clear(slot)
    }

    fn note_change(&mut self, now: Mono, (partition, bucket): Slot) {
        self.uncommitted += 1;
        self.dirty.insert((bucket, partition));
        self.commit_at.get_or_insert(now.plus_ms(INDEX_COMMIT_MS));
    }

    fn commit(&mut self) -> Result<(), String> {
        if self.commit_at.take().is_some() {
            self.index.commit()?;
            self.error = None;
        }
        (self.uncommitted, self.must_commit) = (0, false);
        self.dirty.clear();
        Ok(())
    }

    /// Empties the index, and walks every slot from `at` on.
    fn rebuild(&mut self, at: Mono) {
        self.index.reset();
        self.saved.clear();
        self.dirty.clear();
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
            let slots = self.behind.get_mut(&slot.1).expect("a slot that is behind is listed");
            slots.remove(&(at, slot.0));
            if slots.is_empty() {
                self.behind.remove(&slot.1);
            }
        }
        self.walks.remove(&slot);
        if let State::Behind(at) = new {
            self.behind.entry(slot.1).or_default().insert((at, slot.0));
        }
    }
}

/// Identifies what a current slot holds, given the digest of its partition's clock.
fn digest(clock: u64, Indexing { settings, choice, rules }: &Indexing) -> u64 {
    clock ^ settings.digest() ^ choice.digest() ^ rules
}
