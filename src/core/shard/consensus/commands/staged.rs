//! The writes of an intent: made in one round, and applied in a later one.
//!
//! A staged value has the timestamp, the context and the round that an immediate write would have
//! had, and lacks only its dot. It is merged with what the key holds by then. So plain writes treat
//! it like the value of an entry that took long to decide.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::deletions::{self, Watched};
use super::directory::Directory;
use super::workspace::{Effects, Workspace};
use crate::api::Fault;
use crate::api::collection::Kind;
use crate::api::collection::paged::{Generation, Head, Miss, PageSource, PageWrites, StoredPage};
use crate::api::transaction::absent_at;
use crate::causality::{Dot, Object, RoundId, lasts_until_ms, reconcile};
use crate::hash::{Fingerprint, Key, PartitionId};
use crate::planted::{Bug, planted};
use crate::redis::eval::Effect;
use crate::redis::merge;
use crate::redis::notifications::KeyEvent;
use crate::shard::protocol::consensus::payload_bytes;
use crate::shard::protocol::encode;
use crate::shard::protocol::steps::{
    Change, KeyValue, MemberResult, Part, RequestName, Step, Version,
};
use crate::shard::view::ShardView;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Staged {
    /// A digest of the versions of all keys of the intent, or [`Staged::ANY_VERSIONS`].
    pub(crate) versions: u64,
    /// The client's request, if the client chose its id.
    pub(crate) request: Option<RequestName>,
    pub(crate) writes: Vec<StagedWrite>,
    pages: PageWrites,
    key_events: Vec<KeyEvent>,
    /// The results of a group's members. They are encoded after the rest, if there are any.
    #[serde(skip)]
    pub(crate) results: Vec<MemberResult>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StagedWrite {
    pub(crate) key: Key,
    pub(crate) object: Object,
    /// The pages of the written value. They need an owner even if the value has expired already.
    generation: Option<Generation>,
    /// Until this time, only a delete can remove the value that the transaction has read. It is 0
    /// if the write does not depend on a value, or is a sibling of concurrent deletes. For a
    /// delete, any other time means that the key has had a value, if only within the transaction.
    basis_lasts_until_ms: u64,
}

impl Staged {
    /// No plain write can have come between the intent's read and its locks.
    pub(crate) const ANY_VERSIONS: u64 = 0;

    pub(crate) fn encode(&self) -> Bytes {
        if self.results.is_empty() { encode(self) } else { encode(&(self, &self.results)) }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (staged, rest) = postcard::take_from_bytes::<Self>(bytes).ok()?;
        let results = if rest.is_empty() { Vec::new() } else { postcard::from_bytes(rest).ok()? };
        Some(Self { results, ..staged })
    }
}

impl Workspace {
    pub(crate) fn version(&self, key: &Key) -> Version {
        let dots = self.shown_dots(key);
        if dots.is_empty() { vec![Dot::default(), self.last()] } else { dots }
    }

    /// Whether a key has this version now, even if it has come and gone in between.
    pub(crate) fn has_version(&self, key: &Key, version: &[Dot]) -> bool {
        self.shown_dots(key) == if absent_at(version).is_some() { &[] } else { version }
    }

    /// Whether a key was written since it had this version. Where losing siblings are hidden, only
    /// the winner counts: a loser is ordered before it, however late it arrives.
    pub(crate) fn watched(&self, key: &Key, version: &[Dot]) -> Watched {
        let hides_losers = || self.layout.as_ref().is_some_and(|it| !it.keeps_losers(key));
        let still_wins = |&winner: &Dot| self.object(key).shows_write(winner, self.unix_ms);
        match absent_at(version) {
            None if self.shown_dots(key) == version => Watched::Unchanged,
            None if hides_losers() && version.first().is_some_and(still_wins) => Watched::Unchanged,
            // The read has deleted what had expired, so even an expired value is new.
            Some(position) if self.object(key).entries.is_empty() => {
                deletions::judge(self, key, position, version.get(2).copied())
            }
            _ => Watched::Changed,
        }
    }

    pub(crate) fn digest_versions(&self, keys: &[Key]) -> u64 {
        let mut digest = Fingerprint::default();
        for key in keys {
            digest.add(&encode(&self.shown_dots(key)));
        }
        digest.finish()
    }

    /// What a command sees of a key.
    pub(crate) fn key_value(&self, key: &Key) -> Option<KeyValue> {
        let winner = self.value(key)?;
        let rule = self.layout.as_ref().and_then(|layout| layout.buckets.rule(key));
        let merged = rule.and_then(|_| {
            merge::siblings(&self.object(key).unexpired(self.unix_ms).visible(), rule)
        });
        let payload = merged.unwrap_or_else(|| winner.payload.clone());
        Some(KeyValue { kind: Kind::of(winner), payload, expiry_ms: winner.expiry_ms })
    }

    /// Makes the writes of a part without applying them, unless there is no room. A write that
    /// depends on one of the `pins` directly follows that version, as if it had been made then.
    pub(crate) fn stage(
        &mut self,
        view: &ShardView,
        step: &Step,
        part: &Part,
        pins: Option<&Self>,
    ) -> Result<Staged, Fault> {
        let changed = || step.keys.iter().zip(&part.uses).filter(|(_, used)| used.change.is_some());
        let effects: Effects = changed()
            .filter_map(|(key, used)| Some((key.clone(), effect(used.change.clone()?))))
            .collect();
        self.check_room(&effects)?;
        if self
            .room
            .bytes_max
            .is_some_and(|max| part.pages.bytes() > max.saturating_sub(self.bytes))
        {
            return Err(Fault::DiskFull);
        }
        self.bytes += step.bytes();
        let mut writes = Vec::with_capacity(effects.len());
        for ((key, effect), (_, used)) in effects.into_iter().zip(changed()) {
            let (is_ordered, is_blind) = (view.orders_writes(&key), used.version.is_none());
            let mut read = pins.filter(|pins| !is_blind && pins.has(&key)).unwrap_or(&*self);
            if planted(Bug::LockedWriteReplacesAll) {
                read = &*self;
            }
            let basis = read.value(&key).filter(|_| is_ordered && !is_blind);
            let mut basis_lasts_until_ms = basis.map_or(0, |entry| lasts_until_ms(entry.expiry_ms));
            let generation = if let Effect::Store { kind, payload, .. } = &effect {
                Head::decode(*kind, payload).map(|head| head.generation)
            } else {
                None
            };
            let mut draft = read.without_keys_after(self.last());
            draft.insert(key.clone(), read.object(&key).clone());
            draft.round = self.round.take();
            draft.blind.extend((is_blind && view.has_sites()).then(|| key.bytes.clone()));
            draft.only_sets = is_blind;
            let was_set = effect != Effect::DELETE;
            draft.apply(&key, effect);
            (self.round, self.adds) = (draft.round.take(), self.adds || draft.adds);
            let mut object = draft.object(&key).clone();
            if was_set && object.entries.is_empty() {
                basis_lasts_until_ms = u64::MAX;
            }
            if self.round.is_none()
                && let Some(entry) = object.entries.first_mut()
            {
                entry.set_round(RoundId::after(self.last()));
            }
            writes.push(StagedWrite { key, object, generation, basis_lasts_until_ms });
        }
        Ok(Staged {
            versions: self.digest_versions(&step.keys),
            request: step.request.filter(|request| request.id.is_given()),
            writes,
            pages: part.pages.clone(),
            key_events: part.key_events.clone(),
            results: step.results.clone(),
        })
    }

    /// Whether the log has written a staged key in spite of its lock. That takes the loss of a
    /// majority, after which the ledger may be older than the keys.
    pub(crate) fn has_overtaken(&self, staged: &Staged) -> bool {
        staged.writes.iter().any(|write| {
            let mut dots = self.object(&write.key).dots();
            dots.any(|dot| dot.actor.is_log() && !write.object.ctx.covers(dot))
        })
    }

    /// Applies staged writes even on a full disk, and returns their dots. After an error nothing
    /// has changed.
    pub(crate) fn apply_staged(
        &mut self,
        store: &mut PageSource<'_>,
        Staged { writes, pages, key_events, .. }: Staged,
        corrupt: &BTreeSet<Key>,
    ) -> Result<Vec<(PartitionId, Dot)>, Miss> {
        let new_owner = |write: &StagedWrite| {
            let generation = write.generation?;
            let old = self.value(&write.key).and_then(Head::of);
            old.is_none_or(|head| head.generation != generation)
                .then(|| (generation, write.key.clone()))
        };
        let owners: Vec<_> = writes.iter().filter_map(new_owner).collect();
        Directory::add(self, store, &owners, &pages.detached)?;
        let pages = pages.pages.into_iter();
        self.put_pages(
            pages.map(|(id, page)| (id, page.map(|bytes| StoredPage::decode(id, bytes)))),
        );
        let merge = |write| (self.partition, self.merge_staged(write, corrupt));
        let dots = writes.into_iter().map(merge).collect();
        self.add_key_events(key_events);
        Ok(dots)
    }

    fn merge_staged(&mut self, write: StagedWrite, corrupt: &BTreeSet<Key>) -> Dot {
        let StagedWrite { key, mut object, basis_lasts_until_ms, .. } = write;
        let current = self.object(&key).clone();
        // A replica that had not heard of the intent has taken a delete at `one` or `local`, or the
        // delete came between a locked read and the intent.
        if current.entries.is_empty()
            && self.unix_ms < basis_lasts_until_ms
            && !corrupt.contains(&key)
        {
            object.entries.clear();
        }
        let (dot, _) = self.next_dot(&key);
        object.ctx.raise_to(dot);
        for entry in &mut object.entries {
            entry.dot = dot;
            self.deletions.on_value(dot, entry.expiry_ms);
            if planted(Bug::FreshTimestamp) {
                entry.hlc = self.hlc;
            }
        }
        if object.entries.is_empty() && (!current.entries.is_empty() || basis_lasts_until_ms > 0) {
            self.deletions.record(dot, key.token);
        }
        self.adds |= !object.entries.is_empty();
        self.bytes += key.bytes.len() + payload_bytes(&object);
        self.insert(key.clone(), reconcile(&current, &object));
        if let Some(replaced) = &mut self.replaced {
            replaced.entry(key).or_insert(current);
        }
        dot
    }

    fn shown_dots(&self, key: &Key) -> Vec<Dot> {
        self.object(key).unexpired(self.unix_ms).siblings().iter().map(|entry| entry.dot).collect()
    }
}

fn effect(change: Change) -> Effect {
    match change {
        Change::Delete { was_set } => Effect::Delete { was_set },
        Change::Store { value: KeyValue { kind, payload, expiry_ms }, keeps_value } => {
            Effect::Store { kind, payload, expiry_ms, keeps_value }
        }
    }
}
