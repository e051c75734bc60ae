//! Applies a write at its leader: picks the versions to replace, mints the dot, and deduplicates
//! retries.

use bytes::Bytes;

use crate::api::{Attempt, Cause, Expiry, Fault};
use crate::causality::{
    Actor, CausalContext, Dot, Dots, Entry, Object, Overwrite, VersionVector, fill,
    fill_from_siblings, put, strip,
};
use crate::hash::{Key, Token};
use crate::limits::{SIBLING_BYTES_MAX, SIBLINGS_MAX};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::protocol::{ReplicaItem, Stamp};
use crate::shard::replica::{Duty, Partition, Record, WriteIdentity};
use crate::time::Hlc;

/// The most writes that a returned context carries on because no leader has received them yet.
const PENDING_DOTS_MAX: usize = 8;

/// The versions of a key that a writer has seen, and so replaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Seen {
    /// Every version that the leader holds.
    All,
    /// These siblings and no others.
    These(Dots),
    /// Every version that this version vector covers.
    Upto(VersionVector),
    /// Every version that a token's version vector covers, and the single writes that the token
    /// names.
    Context(Box<CausalContext>),
}

/// A write that its leader is about to make.
#[derive(Clone, Debug)]
pub(crate) struct Write {
    /// The key to write.
    pub key: Key,
    /// The new value; `None` = a delete.
    pub value: Option<Bytes>,
    /// When the value expires.
    pub expiry: Expiry,
    /// The versions that the write replaces.
    pub seen: Seen,
    /// The timestamp, which picks the displayed winner.
    pub hlc: Hlc,
    /// The fingerprint of the request id; 0 if there is none.
    pub rid: u64,
    /// The deduplication identity, if the request may be retried.
    pub identity: Option<WriteIdentity>,
    /// Whether another leader may also have applied the write.
    pub attempt: Attempt,
    /// The idempotency record of an earlier attempt, if this replica has one.
    pub done: Option<Stamp>,
    /// Whether only the expiry changes, so that a retry can still return the value.
    pub keeps_value: bool,
    /// For a change of expiry that must not outlive a concurrent removal: the value's first dot.
    pub origin: Option<Dot>,
    /// Whether losing siblings are kept when the winner expires.
    pub keeps_losers: bool,
    /// The losers that expire with the value, unless they are kept.
    pub overwrite: Overwrite,
}

/// The result of applying a write.
#[derive(Clone, Debug)]
pub(crate) struct Minted {
    /// The data to store and replicate.
    pub effect: WriteEffect,
    /// The dot of the write.
    pub dot: Dot,
    /// Whether an earlier attempt had already applied the request.
    pub is_repeated: bool,
    /// Whether there was a live value before.
    pub existed: bool,
    /// The winner among the values that the write replaced.
    pub previous: Option<Bytes>,
    /// What the writer had seen; see [`Minted::context`].
    seen: Seen,
    /// Number of siblings after the write.
    pub siblings: usize,
}

/// The data that a write produces.
#[derive(Clone, Debug)]
pub(crate) enum WriteEffect {
    /// A change, as the record to put. [`Partition::item`] builds the item to replicate.
    Change(Box<Record>),
    /// No new dot, because the request was already applied. Holds the item to replicate, and a
    /// record to put if the retry marker is new.
    Nothing(Box<ReplicaItem>, Option<Box<Record>>),
}

impl WriteEffect {
    pub(crate) fn key(&self) -> &Key {
        match self {
            Self::Change(record) => &record.key,
            Self::Nothing(item, _) => &item.key,
        }
    }
}

impl Minted {
    /// The result of a write that has no context and returns no old value.
    pub(crate) fn plain(effect: WriteEffect, dot: Dot, existed: bool, siblings: usize) -> Self {
        let (previous, seen) = (None, Seen::All);
        Self { effect, dot, is_repeated: false, existed, previous, seen, siblings }
    }

    /// The context to return to the writer. It covers this write, and no sibling beside it.
    ///
    /// The context also keeps what the writer had seen, for a next leader that lacks this write:
    /// the newest actor of each node, and the single writes that this `leader` could not replace.
    pub(crate) fn context(&self, leader: &Partition) -> CausalContext {
        let object = match &self.effect {
            WriteEffect::Change(record) => &record.object,
            WriteEffect::Nothing(item, _) => &item.object,
        };
        let mut context = CausalContext::default();
        if let Some(known) = self.seen.vector() {
            let is_newest = |actor: Actor| {
                known.iter().all(|(other, _)| other.tag() != actor.tag() || other <= actor)
            };
            context.vector = known.iter().filter(|&(actor, _)| is_newest(actor)).collect();
            context.vector.drop_retry_markers(|_| true);
        }
        let own = object.entries.iter().find(|entry| entry.dot == self.dot);
        let mut others = object.entries.iter().filter(|entry| entry.dot != self.dot);
        // One of several parts of a convergent value does not stand for its write.
        let is_whole_write = |own: &Entry| {
            !own.is_part() || others.clone().all(|other| other.dot.actor != own.dot.actor)
        };
        let mut is_alone = others.clone().next().is_none();
        if planted(Bug::WriteContextCoversSiblings) {
            is_alone = true;
        }
        if is_alone {
            context.vector.raise_to(self.dot);
        } else if own.is_some_and(is_whole_write) {
            context.dots.push(self.dot);
        }
        // A key that is full of markers does not show that this write was retried.
        let may_have_copy = others.next().is_some() || !object.ctx.has_room_for_marker();
        if let Some(own) = own
            && (object.ctx.marks(own) || may_have_copy && !own.is_part())
            && let Some(name) = own.name()
        {
            context.vector.raise(name, object.ctx.get(name));
            context.attempts.push(name);
        }
        if let Seen::Context(sent) = &self.seen {
            let is_pending = |dot: &&Dot| {
                !leader.clock.contains(**dot) || object.dots().any(|held| held == **dot)
            };
            context.dots.extend(sent.dots.iter().filter(is_pending).take(PENDING_DOTS_MAX));
        }
        context
    }

    /// The idempotency record of the write.
    pub(crate) fn stamp(&self) -> Option<Stamp> {
        match &self.effect {
            WriteEffect::Change(record) => record.stamp,
            WriteEffect::Nothing(item, _) => item.stamp,
        }
    }
}

impl Write {
    /// A write without a request id, which replaces all versions of its key.
    pub(crate) fn new(key: Key, value: Option<Bytes>, expiry: Expiry, hlc: Hlc) -> Self {
        Self {
            key,
            value,
            expiry,
            seen: Seen::All,
            hlc,
            rid: 0,
            identity: None,
            attempt: Attempt::First,
            done: None,
            keeps_value: false,
            origin: None,
            keeps_losers: false,
            overwrite: Overwrite::None,
        }
    }

    /// The name that all attempts of this write share.
    fn name(&self) -> Option<Actor> {
        self.value
            .as_ref()
            .filter(|_| self.rid != 0)
            .map(|value| Actor::of_attempts(self.rid, value))
    }

    /// Flags the markers of the retried requests that the writer's token names, so that even an
    /// attempt with a later timestamp goes. The token shows that those requests came first.
    fn flag_seen_requests(&self, ctx: &mut VersionVector, of_token: &VersionVector) {
        let Seen::Context(context) = &self.seen else { return };
        for &name in &context.attempts {
            if of_token.get(name) != 0 && self.name() != Some(name) {
                ctx.flag_retry_marker(name);
            }
        }
    }

    fn deletes_named_siblings(&self) -> bool {
        self.value.is_none() && matches!(&self.seen, Seen::These(dots) if !dots.is_empty())
    }

    /// Makes a write without a context hide all versions that are `held`, for good.
    ///
    /// The write is timestamped later than each held version, even one that a wrong clock dated in
    /// the future. If the write has an expiry, it also supersedes each of them, because a losing
    /// sibling would reappear then.
    fn overwrite(&mut self, held: &Object, expiry_ms: u64) {
        if self.keeps_value || self.seen.vector().is_some() {
            return;
        }
        if let Some(newest) = held.winner() {
            self.hlc = self.hlc.max(Hlc(newest.hlc.0.saturating_add(1)));
        }
        if planted(Bug::OverwrittenReturns) {
            return;
        }
        if expiry_ms != 0 && !self.keeps_losers {
            self.seen = Seen::All;
        }
    }
}

impl From<CausalContext> for Seen {
    fn from(context: CausalContext) -> Self {
        if context.is_vector() {
            Self::Upto(context.vector)
        } else {
            Self::Context(Box::new(context.only_seen()))
        }
    }
}

impl Seen {
    /// For a write without a context that becomes a sibling of all versions, and their winner.
    pub(crate) const NOTHING: Self = Self::These(Dots::new_const());

    /// The version vector, if the writer has sent a context.
    pub(crate) fn vector(&self) -> Option<&VersionVector> {
        match self {
            Self::Upto(known) => Some(known),
            Self::Context(context) => Some(&context.vector),
            Self::All | Self::These(_) => None,
        }
    }

    /// Refuses a write that would exceed the limit on sibling count or size. A retry, which is
    /// known by the fingerprint `rid`, adds no sibling.
    pub(crate) fn check_siblings(
        &self,
        stored: &Object,
        rid: u64,
        value: Option<&Bytes>,
    ) -> Result<(), Fault> {
        let (mut count, mut bytes) = (0, value.map_or(0, Bytes::len));
        for entry in stored.entries.iter().filter(|entry| !self.replaces(entry) && !entry.is_part())
        {
            if rid != 0 && entry.rid == rid {
                return Ok(());
            }
            count += 1;
            bytes += entry.payload.len();
        }
        if count >= SIBLINGS_MAX || value.is_some() && count > 0 && bytes > SIBLING_BYTES_MAX {
            let siblings = u32::try_from(count).unwrap_or(u32::MAX);
            return Err(Fault::TooManySiblings { siblings });
        }
        Ok(())
    }

    /// Whether a writer that has seen these versions replaces the sibling `entry`.
    pub(crate) fn replaces(&self, entry: &Entry) -> bool {
        match self {
            Self::All => true,
            Self::These(dots) => dots.contains(&entry.dot),
            Self::Upto(known) => known.covers(entry.dot),
            Self::Context(context) => context.covers(entry),
        }
    }

    /// Removes and returns the retry markers of a context token.
    fn take_retry_markers(&mut self) -> VersionVector {
        let known = match self {
            Self::Upto(known) => known,
            Self::Context(context) => &mut context.vector,
            Self::All | Self::These(_) => return VersionVector::new(),
        };
        let markers = known.retry_markers().collect();
        known.drop_retry_markers(|_| true);
        markers
    }
}

impl Partition {
    /// Applies a write. The clock contains its dot on return, so its record must be put in the same
    /// step.
    #[inline]
    pub(crate) fn mint(&mut self, stored: Object, write: Write, unix_ms: u64) -> Minted {
        if stored.has_parts() {
            self.mint_over_parts(stored, write, unix_ms)
        } else {
            self.mint_sibling(stored, write, unix_ms)
        }
    }

    pub(super) fn mint_sibling(
        &mut self,
        stored: Object,
        mut write: Write,
        unix_ms: u64,
    ) -> Minted {
        assert!(self.may(Duty::ServeReads), "only a Ready replica leads a write");
        self.stripped.note(write.key.token, &stored);
        // Skip filling from the clock: that part would be stripped again before the put.
        let mut held = self.compared(write.key.token, fill_from_siblings(stored));
        if let Some(stamp) = write.done {
            sometimes!("a retry was answered from memory");
            return self.repeated(held, write, stamp.dot, Some(stamp));
        }
        if let Some(dot) = earlier_attempt(&held, &write) {
            sometimes!("a retry found the value of its earlier attempt");
            let existed = held.visible_count() > 1;
            let stamp = write.identity.map(|identity| stamp_of(identity, dot, existed, unix_ms));
            return self.repeated(held, write, dot, stamp);
        }
        let is_repeated = self.has_retry_marker(&write, &held);
        if is_repeated {
            sometimes!("a retry found that its value was already replaced");
            // The reply needs a dot, so mint one that writes and replaces nothing.
            (write.value, write.seen, write.keeps_losers) = (None, Seen::These(Dots::new()), true);
        }
        self.retries.strip(write.key.token, &mut held.ctx);
        self.add_retry_marker(&mut held, &write, || write.name());
        let of_token = write.seen.take_retry_markers();
        write.flag_seen_requests(&mut held.ctx, &of_token);
        let dot = self.next_dot();
        let shown = held.live_winner(unix_ms);
        let existed = shown.is_some() || write.deletes_named_siblings();
        let expiry_ms = write.expiry.at_leader(unix_ms, shown);
        write.overwrite(&held, expiry_ms);
        let Write { key, value, seen, hlc, rid, identity, keeps_losers, overwrite, .. } = write;
        // A write with a context never discards a value that it has not seen.
        let keeps_losers = keeps_losers || seen.vector().is_some();
        let stamp = identity.map(|identity| stamp_of(identity, dot, existed, unix_ms));
        let previous = replaced(&held, &seen, unix_ms);
        // A value that is already expired leaves only its dot behind.
        let register = |payload| Entry { expiry_ms, rid, ..Entry::register(dot, hlc, payload) };
        let mut entry = value.map(register).filter(|entry| !entry.is_expired(unix_ms));
        if let Some(entry) = entry.as_mut().filter(|_| !write.keeps_losers) {
            entry.mark_as(overwrite);
        }
        entry.iter_mut().zip(write.origin).for_each(|(entry, origin)| entry.set_origin(origin));
        let by_token = matches!(&seen, Seen::Upto(known) if !known.is_empty());
        let deletes_unseen = entry.is_none() && !(write.keeps_losers && seen.vector().is_some());
        if (deletes_unseen || expiry_ms != 0 && !keeps_losers) && !is_repeated {
            self.outlast_open_rounds(key.token, &mut held, &seen, entry.is_none());
        }
        self.dropped.note(&key, &held.entries, &[]);
        let attempts = (entry.is_none() && !is_repeated)
            .then(|| held.delete_attempts(|entry| seen.replaces(entry), &of_token));
        let (held, known, mut gone) = take_seen(held, &seen);
        let effect = put(held, dot, &known, entry);
        for dot in effect.gone.into_iter().chain(attempts.into_iter().flatten()) {
            gone.push(dot);
        }
        gone.sort_unstable();
        let siblings = effect.object.visible_count();
        sometimes!("a write left three siblings or more", siblings >= 3);
        sometimes!("the token of a stale reader was merged", by_token && siblings >= 2);
        let object = strip(effect.object, &self.clock);
        let (partition, dots, cause) = (self.id, Dots::from([dot]), Cause::Led);
        let record = Record { key, partition, object, dots, removed: gone, stamp, cause };
        let effect = WriteEffect::Change(Box::new(record));
        Minted { effect, dot, is_repeated, existed, previous, seen, siblings }
    }

    /// Whether a current or recently settled retry marker shows that another attempt of this write
    /// was applied. This replica may never have seen the request id, for example after a read
    /// repair.
    pub(crate) fn has_retry_marker(&self, write: &Write, held: &Object) -> bool {
        !write.keeps_value && self.has_marker_of(write.key.token, held, || write.name())
    }

    /// The same for the request with this `name`, which is computed only if there are markers.
    pub(crate) fn has_marker_of(
        &self,
        token: Token,
        held: &Object,
        name: impl FnOnce() -> Option<Actor>,
    ) -> bool {
        let mut markers = held.ctx.retry_markers().chain(self.retries.of(token)).peekable();
        markers.peek().is_some()
            && name().is_some_and(|name| markers.any(|marker| marker.actor == name))
    }

    /// Adds a retry marker if another replica may hold an unknown attempt of this write.
    fn add_retry_marker(
        &mut self,
        held: &mut Object,
        write: &Write,
        name: impl Fn() -> Option<Actor>,
    ) {
        let may_hide = write.attempt == Attempt::Again && write.identity.is_some();
        if planted(Bug::RetryNotNoted) {
            return;
        }
        if may_hide
            && self.dot_log.others != 0
            && let Some(name) = name()
        {
            held.ctx.add_retry_marker(name);
            self.retries.unsettle(write.key.token, name);
        }
    }

    /// The result for a request that this replica already applied or received by replication.
    fn repeated(
        &mut self,
        mut held: Object,
        write: Write,
        dot: Dot,
        stamp: Option<Stamp>,
    ) -> Minted {
        let own = held.entries.iter().find(|entry| write.keeps_value && entry.dot == dot).cloned();
        let before = held.ctx.len();
        self.add_retry_marker(&mut held, &write, || write.name().or_else(|| own.as_ref()?.name()));
        let marked = (held.ctx.len() > before).then(|| {
            let object = strip(held.clone(), &self.clock);
            let record = Record::without_event(write.key.clone(), self.id, object);
            Box::new(Record { cause: Cause::Notes, ..record })
        });
        let (held, previous) = (fill(held, &self.clock), own.map(|entry| entry.payload));
        let siblings = held.visible_count();
        let existed = stamp.map_or(siblings > 1, |stamp| stamp.existed);
        let seen = write.seen;
        // A replica that merges this object has seen the dot, or a write that supersedes it.
        let item = ReplicaItem { key: write.key, object: held, dots: vec![dot], stamp };
        let effect = WriteEffect::Nothing(Box::new(item), marked);
        Minted { effect, dot, is_repeated: true, existed, previous, seen, siblings }
    }
}

pub(crate) fn stamp_of(identity: WriteIdentity, dot: Dot, existed: bool, at_ms: u64) -> Stamp {
    let WriteIdentity { id, fingerprint, in_logged_batch } = identity;
    Stamp { id, at_ms, dot, fingerprint, existed, in_logged_batch }
}

/// The live sibling that the request of this write made earlier, here or at another leader.
fn earlier_attempt(held: &Object, write: &Write) -> Option<Dot> {
    if planted(Bug::RetryMakesASibling) {
        return None;
    }
    if write.rid == 0 || write.keeps_value {
        return None;
    }
    let value = write.value.as_ref()?;
    held.entries
        .iter()
        .find(|entry| entry.rid == write.rid && entry.payload == *value)
        .map(|entry| entry.dot)
}

/// The winner among the live values that `seen` replaces.
fn replaced(held: &Object, seen: &Seen, unix_ms: u64) -> Option<Bytes> {
    let winner = held.live_winner_among(unix_ms, |entry| seen.replaces(entry));
    winner.map(|entry| entry.payload.clone())
}

/// Removes the siblings that `seen` names individually; a version vector is returned unchanged.
///
/// A vector covers every earlier event of its actors. That is right for a reader that saw all
/// siblings, but wrong for one that saw only the winner: an earlier loser from the same actor would
/// be removed without anyone having seen it.
#[inline]
fn take_seen(mut held: Object, seen: &Seen) -> (Object, VersionVector, Dots) {
    match seen {
        Seen::Upto(known) => (held, known.clone(), Dots::new()),
        Seen::All | Seen::These(_) | Seen::Context(_) => {
            let replaced = |entry: &Entry| seen.replaces(entry);
            let gone = held.entries.iter().filter(|entry| replaced(entry)).map(|entry| entry.dot);
            let gone = gone.collect();
            held.entries.retain(|entry| !replaced(entry));
            (held, seen.vector().cloned().unwrap_or_default(), gone)
        }
    }
}
