//! The replica of one partition: its clock, and what it makes of writes and of what others send.
//!
//! Invariants: a clock gains a dot in the same step in which the object that reflects it is put
//! (I1), so clocks are folds over the log. A dot is minted once: the actor is new at every start,
//! and the number only grows (I2).

pub(super) mod dot_log;
pub(super) mod expiry;
pub(super) mod owned;
#[cfg(test)]
mod tests;
mod write;

use std::collections::{BTreeMap, BTreeSet};

use super::Seq;
use super::anti_entropy::Comparison;
use super::dedup::requests::REFUSED_BUCKET;
use super::dedup::retry_markers::RetryMarkers;
use super::message::{ReplicaItem, Witness};
use super::table::Record;
use crate::api::Cause;
use crate::causality::{
    Actor, Dot, Dots, Entry, Object, PartitionClock, VersionVector, fill, fill_from_siblings,
    merge, strip,
};
use crate::hash::{Key, PartitionId, Token};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use dot_log::DotLog;
pub(super) use write::{Made, Minted, Seen, Write};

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
    /// Which notes of retries may go.
    pub(super) retries: RetryMarkers,
    /// Set while its keys are compared with those of other members.
    pub(super) comparison: Option<Box<Comparison>>,
    /// Tokens of deleted keys of which a context is left, by an event that it names: superfluous
    /// once the clock covers that. By actors, for of some an event may be lost for good.
    residue: BTreeMap<Actor, BTreeSet<(u64, Token)>>,
    /// While it is being rebuilt: tokens of keys that were put since the loss.
    renewed: BTreeSet<Token>,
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
            retries: RetryMarkers::default(),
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

    /// A new event, which the clock has from now on: its record must be put in the same step.
    fn next_dot(&mut self) -> Dot {
        let actor = self.actor.expect("nothing is minted before the epoch of the start is durable");
        self.minted += 1;
        let dot = Dot { actor, seq: self.minted };
        assert!(!self.clock.contains(dot), "a dot is minted once");
        self.clock.add(dot);
        dot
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
        let mut merged =
            if planted(Bug::ReplicaOverwrites) { object.clone() } else { merge(&held, &object) };
        if object.ctx.has_notes() {
            let new = merged.entries.iter().filter(|entry| !held.ctx.covers(entry.dot));
            let noted = new.filter_map(Entry::name).filter(|&name| object.ctx.get(name) != 0);
            noted.for_each(|name| self.retries.unsettle(key.token, name));
        }
        self.retries.strip(key.token, &mut merged.ctx);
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
        if drops_a_try(&held, &object, &dots) && self.is_ready() && self.actor.is_some() {
            sometimes!("a try that was left behind met its deletion");
            // Others may have let go of the note, and keep the try: an event makes them hear of it.
            dots.push(self.next_dot());
            dots.sort_unstable();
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
        self.retries.strip(key.token, &mut left.ctx);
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
        let cause = if removed.is_empty() { Cause::Notes } else { Cause::Expiry };
        Some(Record { removed, cause, ..Record::without_event(key, self.id, object) })
    }

    /// A record is stored: notes whether it is what is left of a deleted key. A key that lives
    /// loses its superfluous context when it is written again.
    pub(super) fn note_residue(&mut self, key: &Key, object: &Object) {
        self.retries.watch(key.token, &object.ctx);
        if !object.entries.is_empty() || key.bucket == REFUSED_BUCKET {
            return;
        }
        if let Some((actor, seq)) =
            object.ctx.iter().find(|&(actor, seq)| !Dot { actor, seq }.is_note())
        {
            self.residue.entry(actor).or_default().insert((seq, key.token));
        }
    }

    /// A round has passed. The tokens of keys of which less may be needed by now: the clock has
    /// caught up, or notes of retries are settled.
    pub(super) fn take_residue(&mut self) -> Vec<Token> {
        if !self.is_ready() || self.comparison.is_some() {
            return Vec::new();
        }
        let mut settled = self.retries.on_round(&self.clock, self.log.others);
        sometimes!("the note of a retry was settled", !settled.is_empty());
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

/// Whether a note takes a try away where what is `held` meets what was `sent` with these `new`
/// events, and the deletion is none of them.
fn drops_a_try(held: &Object, sent: &Object, new: &[Dot]) -> bool {
    if new.is_empty() {
        held.entries.iter().any(|entry| sent.ctx.deletes(entry))
    } else {
        sent.entries.iter().any(|entry| held.ctx.deletes(entry) && new.contains(&entry.dot))
    }
}

/// The dots of `before` that `after` does not hold.
fn missing(before: &Object, after: &Object) -> Dots {
    before.dots().filter(|dot| after.entries.iter().all(|entry| entry.dot != *dot)).collect()
}
