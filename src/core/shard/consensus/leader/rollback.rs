//! Takes torn trees back to their last whole state, after a majority was removed by force.
//!
//! The leader writes its undo log (`undo.rs`) as new entries, newest record first, before it runs
//! any request. From the first entry to the last, a page names that replica, and no other leads.
//! An interrupted rollback starts again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::proposer::Recovery;
use crate::api::collection::paged::{self, Generation, PageId};
use crate::causality::{Dot, Entry, NodeId, Object};
use crate::hash::Key;
use crate::limits::LOG_SLOT_BYTES;
use crate::marks::sometimes;
use crate::ordering::SmallMap;
use crate::shard::calls::{COLD_READS_MAX, Fetch};
use crate::shard::consensus::commands::Workspace;
use crate::shard::consensus::env::Env;
use crate::shard::protocol::consensus::{EntryId, Head, LogEntry};
use crate::shard::protocol::{PAGE_BUCKET, encode};
use crate::shard::replication::undo::Undo;

/// The most undo records that one entry takes.
const RECORDS_MAX: usize = 1_024;

#[derive(Debug)]
pub(super) enum Rollback {
    /// The leader has yet to find out whether a rollback is under way.
    Unknown,
    Running(Box<UndoReplay>),
    Done,
}

#[derive(Debug, Default)]
pub(super) struct UndoReplay {
    /// The records below this number have yet to be undone.
    left: u64,
    /// The remaining records that have been read.
    loaded: BTreeMap<u64, Option<Undo>>,
    /// The next entry, and the number of its records.
    draft: Option<Workspace>,
    records: usize,
    /// The collections that have come to a key since the trees were whole.
    arrived: BTreeSet<Generation>,
    /// The former heads of keys that a plain write may have deleted. They return only to undo a
    /// RENAME.
    departed: BTreeMap<Key, Option<Entry>>,
}

impl Env<'_, '_> {
    /// The replica whose rollback is under way.
    pub(crate) fn rollback_leader(&mut self) -> Fetch<Option<NodeId>> {
        if !self.quorums.has_lost_majority() {
            return Fetch::Found(None);
        }
        match self.fetch_page(PageId::ROLLBACK) {
            Fetch::Found(page) => {
                Fetch::Found(page.and_then(|bytes| postcard::from_bytes(&bytes).ok()))
            }
            Fetch::Waiting => Fetch::Waiting,
            Fetch::Corrupt => Fetch::Found(None),
        }
    }
}

/// Makes the first entry of a restarted log announce a rollback by this replica.
pub(super) fn announce(env: &mut Env<'_, '_>, first: &LogEntry) -> Arc<LogEntry> {
    let mut workspace = workspace_after(env, first.head.last);
    set_leader(env, &mut workspace, Some(env.me));
    let head = Head { last: workspace.last(), ..first.head };
    let mut items = workspace.take_items();
    let marker = items[0].key.clone();
    items.extend(first.items.iter().filter(|item| item.key != marker).cloned());
    Arc::new(LogEntry { head, items, adds: first.adds })
}

impl Rollback {
    /// Prepares entry `id`, which follows `head`. Returns `None` if there is nothing to undo.
    pub(super) fn advance(
        &mut self,
        env: &mut Env<'_, '_>,
        head: Head,
        id: EntryId,
    ) -> Option<Recovery> {
        if matches!(self, Self::Unknown) {
            *self = match env.rollback_leader() {
                Fetch::Found(None) => Self::Done,
                Fetch::Found(Some(node))
                    if node != env.me && env.quorums.current.contains(&node) =>
                {
                    let leader = env.cx.view.reaches(node).then_some(node);
                    return Some(leader.map_or(Recovery::Wait, Recovery::YieldTo));
                }
                Fetch::Found(Some(_)) => {
                    let left = env.owned().undo.length();
                    Self::Running(Box::new(UndoReplay { left, ..UndoReplay::default() }))
                }
                Fetch::Waiting | Fetch::Corrupt => return Some(Recovery::Wait),
            };
        }
        let Self::Running(replay) = self else { return None };
        let mut draft = replay.draft.take().unwrap_or_else(|| workspace_after(env, head.last));
        let Some(is_last) = replay.fill(env, &mut draft) else {
            replay.draft = Some(draft);
            return Some(Recovery::Wait);
        };
        if is_last {
            sometimes!("torn trees were rolled back after a forced removal");
            set_leader(env, &mut draft, None);
            *self = Self::Done;
        }
        let head =
            Head { id, parent: Some(head.id), before: head.last, last: draft.last(), ..head };
        let entry = LogEntry { head, items: draft.take_items(), adds: false };
        Some(Recovery::Propose(Arc::new(entry)))
    }
}

impl UndoReplay {
    /// Fills an entry, and returns whether it is the last, or `None` while waiting for the disk.
    fn fill(&mut self, env: &mut Env<'_, '_>, draft: &mut Workspace) -> Option<bool> {
        while let Some(number) = self.left.checked_sub(1) {
            if self.records >= RECORDS_MAX || draft.bytes() >= LOG_SLOT_BYTES {
                self.records = 0;
                return Some(false);
            }
            if !self.loaded.contains_key(&number) && !self.load(env) {
                break;
            }
            if let Some(undo) = self.loaded.get(&number)? {
                read(env, draft, &undo.key)?;
            }
            if let Some(undo) = self.loaded.remove(&number).flatten() {
                self.undo(draft, undo);
            }
            (self.left, self.records) = (number, self.records + 1);
        }
        self.left = 0;
        while let Some(first) = self.departed.first_entry() {
            let head = first.get().as_ref().and_then(paged::Head::of);
            if head.is_some_and(|head| self.arrived.contains(&head.generation)) {
                read(env, draft, first.key())?;
                if !has_plain_value(draft.object(first.key())) {
                    draft.restore(first.key(), first.get().clone());
                }
            }
            first.remove();
        }
        Some(true)
    }

    /// Reads the next records. Returns `false` if all that are left are void.
    fn load(&mut self, env: &mut Env<'_, '_>) -> bool {
        for number in (0..self.left).rev().take(COLD_READS_MAX) {
            match (!self.loaded.contains_key(&number)).then(|| env.read_undo(number)) {
                Some(Fetch::Found(None)) => return number + 1 < self.left,
                Some(Fetch::Found(undo)) => drop(self.loaded.insert(number, undo)),
                Some(Fetch::Corrupt) => drop(self.loaded.insert(number, None)),
                Some(Fetch::Waiting) | None => {}
            }
        }
        true
    }

    fn undo(&mut self, draft: &mut Workspace, undo: Undo) {
        let Undo { key, former, generation, has_events, .. } = undo;
        if key.bucket == PAGE_BUCKET {
            return draft.restore(&key, former);
        }
        let is_torn = |entry: &Entry| {
            paged::Head::of(entry).is_some_and(|head| Some(head.generation) == generation)
        };
        self.arrived.extend(generation.filter(|_| !former.as_ref().is_some_and(is_torn)));
        let object = draft.object(&key);
        match object.winner().cloned() {
            Some(winner) if is_torn(&winner) => {
                self.departed.remove(&key);
                draft.restore(&key, former.map(|entry| Entry { hlc: winner.hlc, ..entry }));
            }
            // A plain write has replaced the collection since, and stays.
            winner if object.entries.iter().any(is_torn) => draft.restore(&key, winner),
            _ if generation.is_none()
                && has_events
                && !has_plain_value(object)
                && !self.departed.contains_key(&key) =>
            {
                draft.restore(&key, former);
            }
            Some(_) | None => drop(self.departed.insert(key, former)),
        }
    }
}

fn has_plain_value(object: &Object) -> bool {
    object.dots().any(|dot| !dot.actor.is_log())
}

fn workspace_after(env: &mut Env<'_, '_>, last: Dot) -> Workspace {
    Workspace::new(
        env.partition,
        (env.cx.now.unix_ms, env.cx.timestamp()),
        last,
        SmallMap::default(),
    )
}

/// Brings a key into the workspace. Returns `None` while waiting for the disk.
fn read(env: &mut Env<'_, '_>, draft: &mut Workspace, key: &Key) -> Option<()> {
    if !draft.is_written(key) {
        let object = match env.fetch(key, key.bucket != PAGE_BUCKET) {
            Fetch::Found(object) => object,
            Fetch::Corrupt => env.unread_page(),
            Fetch::Waiting => return None,
        };
        draft.insert(key.clone(), object);
    }
    Some(())
}

fn set_leader(env: &Env<'_, '_>, draft: &mut Workspace, node: Option<NodeId>) {
    let key = env.page_key(PageId::ROLLBACK);
    draft.insert(key.clone(), env.unread_page());
    draft.write_internal(&key, node.as_ref().map(encode));
}
