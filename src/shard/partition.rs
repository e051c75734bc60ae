//! The replica of one partition: its clock, and what it makes of writes and of what others send.
//!
//! Invariants: a clock gains a dot in the same step in which the object that reflects it is put
//! (I1), so clocks are folds over the log. A dot is minted once: the actor is new at every start,
//! and the number only grows (I2).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::dot_log::DotLog;
use super::message::{ReplicaItem, Witness};
use super::recent::{Named, REFUSED_BUCKET};
use super::sync::Comparison;
use super::table::{Record, Seq, Stamp};
use crate::api::{Cause, Expiry};
use crate::causality::{
    Actor, Dot, Dots, Entry, Object, PartitionClock, VersionVector, fill, fill_from_siblings,
    merge, put, strip,
};
use crate::hash::{Key, PartitionId, Token};
use crate::limits::{LOSER_AGE_MS_MAX, LOSER_BYTES_MAX, LOSERS_MAX};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::time::Hlc;

/// Whether a replica may answer for its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// It knows everything that its clock says.
    Ready,
    /// It lost an unknown part: it stores what it is sent, and answers for nothing.
    Rebuilding,
}

/// The replica of one partition.
#[derive(Debug)]
pub(super) struct Partition {
    id: PartitionId,
    clock: PartitionClock,
    state: State,
    /// Its node has just started, and does not know yet whether its disk remembers everything.
    is_on_trial: bool,
    actor: Option<Actor>,
    /// The number of the last dot minted under `actor`.
    minted: u64,
    /// The newest put of this partition: what a statement about the whole clock rests on.
    newest: Seq,
    /// The newest put that took over what others knew: an event may be known by that alone.
    adopted: Seq,
    /// What the other members of the row may lack.
    pub(super) log: DotLog,
    /// Set while its keys are compared with those of other members.
    pub(super) comparison: Option<Box<Comparison>>,
    /// Tokens of deleted keys of which a context is left, by an event that it names: superfluous
    /// once the clock covers that. By actors, for of some an event may be lost for good.
    residue: BTreeMap<Actor, BTreeSet<(u64, Token)>>,
    /// While it is being rebuilt: tokens of keys that were put since the loss.
    renewed: BTreeSet<Token>,
}

/// What the writer of a key has seen of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Seen {
    /// All that its leader holds.
    All,
    /// One sibling and no other.
    Only(Dot),
    /// These siblings and no others.
    These(Dots),
    /// Everything up to here.
    Upto(VersionVector),
}

/// A write that its leader is about to make.
#[derive(Clone, Debug)]
pub(super) struct Write {
    /// Which key.
    pub key: Key,
    /// The new value; `None` = a delete.
    pub value: Option<Bytes>,
    /// When it ends.
    pub expiry: Expiry,
    /// What it replaces.
    pub seen: Seen,
    /// When, for display.
    pub hlc: Hlc,
    /// The mark of its request; 0 = none.
    pub rid: u64,
    /// The id of its request, where that may come a second time.
    pub named: Option<Named>,
    /// What an earlier try of it became, as far as this replica remembers.
    pub done: Option<Stamp>,
    /// Whether only the end of the value changes, so that a retry may show it.
    pub keeps_value: bool,
    /// Whether losers stay, however many and old they are.
    pub keeps_losers: bool,
}

/// A write that was made.
#[derive(Clone, Debug)]
pub(super) struct Minted {
    /// What it made.
    pub made: Made,
    /// The event.
    pub dot: Dot,
    /// Whether there was a live value before.
    pub existed: bool,
    /// The winner among the values that it replaced.
    pub previous: Option<Bytes>,
    /// What the writer knew exactly, see [`Minted::seen`].
    known: VersionVector,
    /// Siblings that are left.
    pub siblings: usize,
    /// Losers that went because there were too many, or they were too old.
    pub dropped: usize,
}

/// What a write made.
#[derive(Clone, Debug)]
pub(super) enum Made {
    /// A change: its one record, as it must be put. [`Partition::item`] says what the other members
    /// must merge.
    Change(Box<Record>),
    /// Nothing, for its request had been done already: this is what the others must merge.
    Nothing(Box<ReplicaItem>),
}

impl Minted {
    /// What the writer may claim to have seen after its write: what it knew, and its own event, as
    /// long as that does not cover a sibling that it was never shown.
    pub(super) fn seen(&self) -> VersionVector {
        let object = match &self.made {
            Made::Change(record) => &record.object,
            Made::Nothing(item) => &item.object,
        };
        let mut seen = self.known.clone();
        seen.raise_to(self.dot);
        let is_unseen = |other: Dot| seen.covers(other) && !self.known.covers(other);
        let claims_unseen = object.dots().any(|other| other != self.dot && is_unseen(other));
        if claims_unseen { self.known.clone() } else { seen }
    }

    /// What is to be remembered of its request.
    pub(super) fn stamp(&self) -> Option<Stamp> {
        match &self.made {
            Made::Change(record) => record.stamp,
            Made::Nothing(item) => item.stamp,
        }
    }
}

impl Seen {
    /// Whether a write that has seen this replaces a sibling.
    pub(super) fn replaces(&self, entry: &Entry) -> bool {
        match self {
            Self::All => true,
            Self::Only(dot) => entry.dot == *dot,
            Self::These(dots) => dots.contains(&entry.dot),
            Self::Upto(known) => known.covers(entry.dot),
        }
    }
}

impl Partition {
    /// A replica that knows what its clock says, and mints nothing yet.
    pub(super) fn new(id: PartitionId, clock: PartitionClock, state: State, log: DotLog) -> Self {
        Self {
            id,
            clock,
            state,
            is_on_trial: false,
            actor: None,
            minted: 0,
            newest: Seq(0),
            adopted: Seq(0),
            log,
            comparison: None,
            residue: BTreeMap::new(),
            renewed: BTreeSet::new(),
        }
    }

    /// Which partition it is a replica of.
    pub(super) fn id(&self) -> PartitionId {
        self.id
    }

    /// Whether it answers for its keys.
    pub(super) fn is_ready(&self) -> bool {
        self.state == State::Ready && !self.is_on_trial
    }

    /// Whether it lost an unknown part, and has not got everything back.
    pub(super) fn is_rebuilding(&self) -> bool {
        self.state == State::Rebuilding
    }

    /// Whether what is left here is all that its node will ever say of it, unless others help.
    pub(super) fn has_forgotten(&self) -> bool {
        self.is_rebuilding() && !self.is_on_trial
    }

    /// Its node waits for what others know of it, or has heard it.
    pub(super) fn set_trial(&mut self, is_on_trial: bool) {
        self.is_on_trial = is_on_trial;
    }

    /// Others know more of this node than its disk remembers: what the clock says was true once,
    /// and may be less than this replica has acknowledged since. `log` is an empty one.
    pub(super) fn forget(&mut self, log: DotLog) {
        assert!(
            self.actor.is_none(),
            "nothing is minted while a node may have forgotten something"
        );
        self.state = State::Rebuilding;
        self.clock = PartitionClock::new();
        self.log = log;
    }

    /// Why it may not mint; `None` = it may.
    pub(super) fn why_not_minting(&self) -> Option<&'static str> {
        match (self.state, self.actor) {
            (State::Rebuilding, _) => Some("is being rebuilt after damage"),
            (State::Ready, None) => Some("has just started, and its new epoch is not settled yet"),
            (State::Ready, Some(_)) => None,
        }
    }

    /// Whether a context names an event of this node that it has not minted yet: it is forged.
    pub(super) fn claims_the_future(&self, known: &VersionVector) -> bool {
        self.actor.is_some_and(|actor| {
            let mine = known.iter().filter(|(other, _)| other.tag() == actor.tag());
            let mut ahead =
                mine.filter(|&(other, seq)| other > actor || other == actor && seq > self.minted);
            ahead.next().is_some()
        })
    }

    /// The newest put of this partition.
    pub(super) fn newest(&self) -> Seq {
        self.newest
    }

    /// The newest put that took over what others knew.
    pub(super) fn adopted(&self) -> Seq {
        self.adopted
    }

    /// What is known of the whole partition. A statement about it rests on [`Partition::newest`].
    pub(super) fn clock(&self) -> &PartitionClock {
        &self.clock
    }

    /// The object of a key of `token` with everything that this replica knows about it, in the step
    /// that read it (rule R1). One that is being rebuilt fills from the siblings alone (rule R5),
    /// until its keys were compared with those of others.
    pub(super) fn filled(&self, token: Token, mut stored: Object) -> Object {
        if self.is_cut(token) {
            stored.ctx = VersionVector::new();
        }
        let object = match self.state {
            State::Ready => fill(stored, &self.clock),
            State::Rebuilding => fill_from_siblings(stored),
        };
        self.compared(token, object)
    }

    /// The same with what a comparison of keys has told of it.
    fn compared(&self, token: Token, mut object: Object) -> Object {
        let compared = self.comparison.as_ref().and_then(|comparison| comparison.known_of(token));
        if let Some(known) = compared {
            object.ctx.join(known);
        }
        object
    }

    /// Whether the contexts of a token say nothing: they are what was left beside a clock that is
    /// lost. Of two values that a delete had seen one would stay deleted, and the other not.
    pub(super) fn is_cut(&self, token: Token) -> bool {
        self.state == State::Rebuilding && !self.renewed.contains(&token)
    }

    /// A key of this token was put.
    pub(super) fn note_put(&mut self, token: Token) {
        if self.is_cut(token) {
            self.renewed.insert(token);
        }
    }

    /// The member of this number in its row knows exactly what this replica knows.
    pub(super) fn on_equal(&mut self, member: usize) {
        self.log.learn(member, &self.clock);
        self.log.names_all_for(member);
    }

    /// What the session of a reader of a key must remember, and the put that this rests on.
    pub(super) fn witness(&self, key: &Key, seen: &PartitionClock) -> (Witness, Seq) {
        let known = if self.is_ready() { self.clock.common(seen) } else { PartitionClock::new() };
        if let Some(unsettled) = self.log.unsettled(key, seen) {
            return (Witness { known, unsettled }, Seq(0));
        }
        // What came of the key cannot be told from the rest, so the session takes all of it.
        let unsettled = self.clock.clone();
        (Witness { known, unsettled }, self.newest)
    }

    /// Takes over what other members knew, after all keys were merged with what they hold.
    pub(super) fn adopt(&mut self, known: &PartitionClock) {
        self.clock.join(known);
        self.log.note_unnamed();
        self.state = State::Ready;
        self.renewed.clear();
    }

    /// Its clock was put as a whole.
    pub(super) fn on_adopted(&mut self, seq: Seq) {
        self.adopted = seq;
        self.on_put(seq);
    }

    /// Something of it was put.
    pub(super) fn on_put(&mut self, seq: Seq) {
        assert!(seq >= self.newest, "puts are numbered in their order");
        self.newest = seq;
    }

    /// Makes a write: the clock has its dot when this returns, so its record must be put in the
    /// same step.
    pub(super) fn mint(&mut self, stored: Object, write: Write, unix_ms: u64) -> Minted {
        assert!(self.is_ready(), "only a Ready replica leads a write");
        let actor = self.actor.expect("nothing is minted before the epoch of the start is durable");
        // What the clock says would be stripped again before the record is put.
        let held = self.compared(write.key.token, fill_from_siblings(stored));
        if let Some(stamp) = write.done {
            sometimes!("a retry was answered from memory");
            return Self::repeated(fill(held, &self.clock), write, stamp.dot, Some(stamp));
        }
        if let Some(dot) = twin(&held, &write) {
            sometimes!("a retry met its own earlier try");
            let existed = shown_count(&held) > 1;
            let stamp = write.named.map(|named| stamp_of(named, dot, existed, unix_ms));
            return Self::repeated(fill(held, &self.clock), write, dot, stamp);
        }
        self.minted += 1;
        let dot = Dot { actor, seq: self.minted };
        assert!(!self.clock.contains(dot), "a dot is minted once");
        let Write { key, value, expiry, seen, hlc, rid, named, keeps_losers, .. } = write;
        let is_live = |entry: &&Entry| !entry.is_over(unix_ms);
        let existed = held.entries.iter().any(|entry| is_live(&entry));
        let stamp = named.map(|named| stamp_of(named, dot, existed, unix_ms));
        let previous = replaced(&held, &seen, unix_ms);
        let shown = held.winner().filter(is_live);
        let expiry_ms = expiry.at_leader(unix_ms, shown);
        // What is over before it begins leaves nothing behind but its event.
        let register = |payload| Entry { expiry_ms, rid, ..Entry::register(dot, hlc, payload) };
        let entry = value.map(register).filter(|entry| !entry.is_over(unix_ms));
        let by_token = matches!(&seen, Seen::Upto(known) if !known.is_empty());
        let (held, known, mut gone) = apart(held, seen);
        let (held, dropped) = if keeps_losers {
            (held, Vec::new())
        } else {
            without_losers(held, &known, entry.as_ref(), unix_ms)
        };
        let dropped_count = dropped.len();
        let made = put(held, dot, &known, entry);
        for dot in dropped.into_iter().chain(made.gone) {
            gone.push(dot);
        }
        gone.sort_unstable();
        self.clock.add(dot);
        let siblings = shown_count(&made.object);
        sometimes!("a write left three siblings or more", siblings >= 3);
        sometimes!("a loser was dropped at the cap", dropped_count > 0);
        sometimes!("the token of a stale reader was merged", by_token && siblings >= 2);
        let object = strip(made.object, &self.clock);
        let (partition, dots, cause) = (self.id, Dots::from([dot]), Cause::Led);
        let record = Record { key, partition, object, dots, removed: gone, stamp, cause };
        let made = Made::Change(Box::new(record));
        let dropped = dropped_count;
        Minted { made, dot, existed, previous, known, siblings, dropped }
    }

    /// What the other members must merge of a change, in the step that made it. The events that it
    /// replaced are not named, unless it is none itself: who missed one of them is sent it because
    /// of its clock, and so hears of its request too.
    pub(super) fn item(&self, record: &Record) -> ReplicaItem {
        let dots = if record.dots.is_empty() { &record.removed } else { &record.dots };
        let dots = dots.to_vec();
        let object = self.filled(record.key.token, record.object.clone());
        ReplicaItem { key: record.key.clone(), object, dots, stamp: record.stamp }
    }

    /// The answer to a request that this replica has done, or has been told of, before.
    fn repeated(held: Object, write: Write, dot: Dot, stamp: Option<Stamp>) -> Minted {
        let own = held.entries.iter().find(|entry| write.keeps_value && entry.dot == dot);
        let previous = own.map(|entry| entry.payload.clone());
        let siblings = shown_count(&held);
        let existed = stamp.map_or(siblings > 1, |stamp| stamp.existed);
        let known = VersionVector::new();
        // Whoever merges this object knows the event, or what came after it.
        let item = ReplicaItem { key: write.key, object: held, dots: vec![dot], stamp };
        let (made, dropped) = (Made::Nothing(Box::new(item)), 0);
        Minted { made, dot, existed, previous, known, siblings, dropped }
    }

    /// Merges what another replica sent. `None` = there is no news in it, for object and clock.
    ///
    /// `stored` is `None` where the record is damaged. Nothing is known of the key then, and
    /// nothing may be claimed: filled with the clock, the empty object would say of every sibling
    /// that it is gone, and take it away from all who still have it. A `stamp` that nothing was
    /// known of is news too, and must be kept.
    pub(super) fn absorb(
        &mut self,
        stored: Option<Object>,
        item: ReplicaItem,
        stamp_is_news: bool,
    ) -> Option<Record> {
        let ReplicaItem { key, object, mut dots, stamp } = item;
        let is_damaged = stored.is_none();
        let held = match stored {
            Some(stored) if planted(Bug::ReceiveWithoutFill) => stored,
            Some(stored) if planted(Bug::ExpiryResurrected) && object.ends() => stored,
            Some(stored) => self.filled(key.token, stored),
            None if planted(Bug::HealedByClock) => self.filled(key.token, Object::default()),
            None => Object::default(),
        };
        let merged =
            if planted(Bug::ReplicaOverwrites) { object.clone() } else { merge(&held, &object) };
        dots.extend(object.dots());
        dots.retain(|&dot| !self.clock.contains(dot));
        dots.sort_unstable();
        dots.dedup();
        // A replica that is being rebuilt answers for nothing, so a context that only grew is no
        // news to it; else every read that it is repaired by would write a record. But once its
        // keys are compared it is about to take over clocks, and these do not say all of it.
        let is_news = match self.state {
            State::Rebuilding if self.comparison.is_none() => merged.entries != held.entries,
            State::Ready | State::Rebuilding => merged != held,
        };
        if dots.is_empty() && !is_news && !is_damaged && !stamp_is_news {
            sometimes!("a replica was told nothing new");
            return None;
        }
        sometimes!("a replica merged siblings", merged.entries.len() > object.entries.len());
        sometimes!("a damaged record was healed from the others", is_damaged);
        sometimes!("a replica that is being rebuilt took in an event", !self.is_ready());
        let removed = missing(&held, &merged);
        for &dot in &dots {
            self.clock.add(dot);
            if Some(dot.actor) == self.actor {
                // Somebody remembers more of this actor than this replica does. That must never
                // be; if it is, the number is at least not given away twice.
                self.minted = self.minted.max(dot.seq);
            }
        }
        let object = match self.state {
            State::Ready => strip(merged, &self.clock),
            State::Rebuilding => merged,
        };
        let stamp = stamp.filter(|_| stamp_is_news);
        let cause = Cause::Write;
        let dots = dots.into();
        Some(Record { key, partition: self.id, object, dots, removed, stamp, cause })
    }

    /// The record of a key without what was over at `unix_ms`, and without the context that the
    /// clock covers by now; `None` = there was nothing of that. The clock covers what is taken away
    /// too, so that it cannot come back from others.
    pub(super) fn tidied(&self, key: Key, stored: &Object, unix_ms: u64) -> Option<Record> {
        let is_over = |entry: &&Entry| entry.is_over(unix_ms);
        let removed: Dots = stored.entries.iter().filter(is_over).map(|entry| entry.dot).collect();
        let mut left = self.filled(key.token, stored.clone());
        left.hide_expired(unix_ms);
        assert!(removed.iter().all(|&dot| left.ctx.covers(dot)), "what goes stays covered");
        let object = strip(left, &self.clock);
        if removed.is_empty() && object.ctx.len() >= stored.ctx.len() {
            return None;
        }
        sometimes!("what was over was taken away", !removed.is_empty());
        sometimes!(
            "a sibling stayed when another was over",
            !removed.is_empty() && !object.entries.is_empty()
        );
        let (dots, stamp, cause) = (Dots::new(), None, Cause::Expiry);
        Some(Record { key, partition: self.id, object, dots, removed, stamp, cause })
    }

    /// A record is stored: notes whether it is what is left of a deleted key. A key that lives
    /// loses its superfluous context when it is written again.
    pub(super) fn note_residue(&mut self, key: &Key, object: &Object) {
        if !object.entries.is_empty() || key.bucket == REFUSED_BUCKET {
            return;
        }
        if let Some((actor, seq)) = object.ctx.iter().next() {
            self.residue.entry(actor).or_default().insert((seq, key.token));
        }
    }

    /// The tokens of deleted keys of which less may be needed by now: the clock has caught up.
    pub(super) fn take_residue(&mut self) -> Vec<Token> {
        let mut settled = Vec::new();
        if !self.is_ready() || self.comparison.is_some() {
            return settled;
        }
        let clock = &self.clock;
        self.residue.retain(|&actor, waiting| {
            let base = clock.base_of(actor);
            while waiting.first().is_some_and(|&(seq, _)| seq <= base) {
                settled.extend(waiting.pop_first().map(|(_, token)| token));
            }
            !waiting.is_empty()
        });
        settled
    }

    /// Mints under `actor` from now on.
    pub(super) fn open(&mut self, actor: Option<Actor>) {
        if self.actor != actor {
            self.actor = actor;
            self.minted = actor.map_or(0, |actor| self.clock.base_of(actor));
            if planted(Bug::ActorKept) {
                let highest = actor.map_or(0, |actor| self.clock.highest_of(actor));
                self.minted = highest + 1_000_000;
            }
        }
    }
}

fn stamp_of(named: Named, dot: Dot, existed: bool, at_ms: u64) -> Stamp {
    Stamp { id: named.id, at_ms, dot, print: named.print, existed, owed: named.owed }
}

/// The live sibling that the request of this write made earlier, here or at another leader.
fn twin(held: &Object, write: &Write) -> Option<Dot> {
    if write.rid == 0 || write.keeps_value || planted(Bug::RetryMakesASibling) {
        return None;
    }
    let value = write.value.as_ref()?;
    held.entries
        .iter()
        .find(|entry| entry.rid == write.rid && entry.payload == *value)
        .map(|entry| entry.dot)
}

/// The winner among the values that a writer replaces who has seen this much.
fn replaced(held: &Object, seen: &Seen, unix_ms: u64) -> Option<Bytes> {
    let goes = |entry: &&Entry| seen.replaces(entry) && !entry.is_over(unix_ms);
    let live = held.entries.iter().filter(goes);
    let winner = live.max_by_key(|entry| (entry.hlc, entry.dot));
    winner.map(|entry| entry.payload.clone())
}

/// Takes out what the writer has seen as far as it is known exactly; the rest is a vector.
///
/// A vector claims every earlier event of its actors. That is right for a reader who was shown all
/// siblings, and wrong for one who was shown the winner only: the loser that the same actor minted
/// just before would go with it, though nobody saw it.
fn apart(mut held: Object, seen: Seen) -> (Object, VersionVector, Dots) {
    match seen {
        Seen::Upto(known) => (held, known, Dots::new()),
        Seen::All | Seen::Only(_) | Seen::These(_) => {
            let replaced = |entry: &Entry| seen.replaces(entry);
            let gone = held.entries.iter().filter(|entry| replaced(entry)).map(|entry| entry.dot);
            let gone = gone.collect();
            held.entries.retain(|entry| !replaced(entry));
            (held, VersionVector::new(), gone)
        }
    }
}

/// Drops the oldest losers that would stay after this write and are too many, too large, or too
/// old. The context covers them (entries always lie inside it), so they do not come back.
fn without_losers(
    mut held: Object,
    known: &VersionVector,
    entry: Option<&Entry>,
    unix_ms: u64,
) -> (Object, Vec<Dot>) {
    let mut staying: Vec<(Hlc, Dot, usize)> = held
        .entries
        .iter()
        .filter(|sibling| !known.covers(sibling.dot))
        .map(|sibling| (sibling.hlc, sibling.dot, sibling.payload.len()))
        .collect();
    if staying.is_empty() {
        return (held, Vec::new());
    }
    staying.sort_unstable();
    // The winner is no loser: the new value, or the newest of what a delete leaves.
    let newest = staying.last().map(|&(hlc, dot, _)| (hlc, dot));
    if entry.is_none_or(|entry| newest.is_some_and(|newest| newest > (entry.hlc, entry.dot))) {
        staying.pop();
    }
    let mut bytes: usize = staying.iter().map(|loser| loser.2).sum();
    let mut count = staying.len();
    let mut dropped = Vec::new();
    for (hlc, dot, length) in staying {
        let is_old = unix_ms.saturating_sub(hlc.unix_ms()) > LOSER_AGE_MS_MAX;
        if count <= LOSERS_MAX && bytes <= LOSER_BYTES_MAX && !is_old {
            break;
        }
        count -= 1;
        bytes -= length;
        dropped.push(dot);
    }
    held.entries.retain(|sibling| !dropped.contains(&sibling.dot));
    (held, dropped)
}

/// Number of siblings that a reader is shown.
fn shown_count(object: &Object) -> usize {
    if object.entries.len() < 2 { object.entries.len() } else { object.shown().len() }
}

/// The dots of `before` that `after` does not hold.
fn missing(before: &Object, after: &Object) -> Dots {
    before.dots().filter(|dot| after.entries.iter().all(|entry| entry.dot != *dot)).collect()
}

#[cfg(test)]
mod tests;
