//! A model replica of one partition, built on the real causality code, in which each rule can be
//! broken.
//!
//! It is a minimal version of what a shard does to a partition: no disk, no quorum, and one-byte
//! keys. A history of a hundred steps therefore takes microseconds.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use peerage_core::causality::{
    Actor, Dot, Entry, NodeTag, Object, PartitionClock, VersionVector, fill, merge, put, strip,
};
use peerage_core::time::Hlc;

/// A key.
pub(crate) type Name = u8;

/// A rule that is broken on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mutant {
    /// R1: a message carries the clock as of the time when it is sent.
    TornFill,
    /// R2: anti-entropy reads the clock after the objects.
    LateClock,
    /// R3: objects are filled with the events above the base too.
    FillAboveBase,
    /// R4: a replica that lost its data keeps its old actor.
    WipedNodeKeepsActor,
    /// R4: a fallback uses the same actor in every stand-in period.
    FallbacksShareActor,
    /// R5: anti-entropy adopts the clock without the objects.
    ClockWithoutData,
    /// R5: a replica that is being rebuilt coordinates writes, repairs others and serves reads.
    RebuildingCounts,
    /// R5: one source is enough for a rebuilt replica.
    OneSourceSuffices,
    /// R5b: a replica that was rebuilt from nothing never fills.
    RebuiltNeverFills,
    /// A full sync does not tell the target which keys the source lacks.
    AbsenceNotSent,
    /// R6: a fallback fills with its own clock.
    FallbackFills,
    /// R6: a fallback adopts the clock of an owner.
    FallbackJoins,
    /// R7, an optimisation: the dots that a write superseded are not sent with it.
    ReplacedDotsNotSent,
}

/// A replica's role and state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ReplicaState {
    /// An intact owner of the partition.
    Ready,
    /// An owner that lost its data, with the sources that have completed a full sync to it.
    Rebuilding(BTreeSet<usize>),
    /// A fallback node, which holds hints for the owners.
    Fallback,
}

/// A replica of the one partition.
pub(crate) struct Replica {
    pub(crate) state: ReplicaState,
    tag: NodeTag,
    epoch: u32,
    seq: u64,
    clock: PartitionClock,
    objects: BTreeMap<Name, Object>,
    dots: BTreeMap<Dot, Name>,
    lost_once: bool,
    mutant: Option<Mutant>,
}

/// A replication message in flight to one replica.
#[derive(Clone)]
pub(crate) struct Delivery {
    pub(crate) to: usize,
    pub(crate) leader: Option<usize>,
    pub(crate) name: Name,
    pub(crate) object: Object,
    pub(crate) dots: Vec<Dot>,
}

/// A client's write: `None` deletes.
pub(crate) struct Write {
    pub(crate) name: Name,
    pub(crate) known: VersionVector,
    pub(crate) request: Option<u64>,
}

/// An anti-entropy round: one replica pulls what it lacks from another, in small steps.
pub(crate) struct Sync {
    pub(crate) source: usize,
    pub(crate) target: usize,
    clock: Option<PartitionClock>,
    full: bool,
    unread: Vec<Name>,
    sent: VecDeque<(Name, Object, Vec<Dot>)>,
    named: BTreeSet<Name>,
}

impl Replica {
    pub(crate) fn new(tag: u32, epoch: u32, state: ReplicaState, mutant: Option<Mutant>) -> Self {
        Self {
            state,
            tag: NodeTag(tag),
            epoch,
            seq: 0,
            clock: PartitionClock::new(),
            objects: BTreeMap::new(),
            dots: BTreeMap::new(),
            lost_once: false,
            mutant,
        }
    }

    fn is(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    fn actor(&self) -> Actor {
        Actor::new(self.tag, self.epoch)
    }

    /// Whether the replica may coordinate writes, serve reads and be an anti-entropy source.
    pub(crate) fn has_authority(&self) -> bool {
        self.state == ReplicaState::Ready
            || self.is(Mutant::RebuildingCounts) && self.state != ReplicaState::Fallback
    }

    fn strips(&self) -> bool {
        match &self.state {
            ReplicaState::Ready => true,
            ReplicaState::Rebuilding(sources) => !sources.is_empty(),
            ReplicaState::Fallback => {
                self.is(Mutant::FallbackFills) || self.is(Mutant::FallbackJoins)
            }
        }
    }

    fn fills(&self) -> bool {
        self.strips() && !(self.lost_once && self.is(Mutant::RebuiltNeverFills))
    }

    /// The object of a key, with its context filled from this replica's clock.
    pub(crate) fn read(&self, name: Name) -> Object {
        let stored = self.objects.get(&name).cloned().unwrap_or_default();
        if !self.fills() {
            return stored;
        }
        let mut filled = fill(stored, &self.clock);
        if self.is(Mutant::FillAboveBase) {
            self.dots.keys().filter(|&&dot| self.clock.contains(dot)).for_each(|&dot| {
                filled.ctx.raise_to(dot);
            });
        }
        filled
    }

    fn save(&mut self, name: Name, object: Object) {
        let stored = if self.strips() { strip(object, &self.clock) } else { object };
        if stored.is_void() {
            self.objects.remove(&name);
        } else {
            self.objects.insert(name, stored);
        }
    }

    fn record_dots(&mut self, name: Name, dots: impl IntoIterator<Item = Dot>) {
        for dot in dots {
            self.clock.add(dot);
            self.dots.insert(dot, name);
        }
    }

    /// Coordinates a write. Returns its dot, the object to replicate and the dots to send with it.
    pub(crate) fn lead(&mut self, write: &Write, at: u64) -> (Dot, Object, Vec<Dot>) {
        self.seq += 1;
        let dot = Dot { actor: self.actor(), seq: self.seq };
        let entry = write.request.map(|request| {
            let payload = Bytes::copy_from_slice(&request.to_le_bytes());
            Entry { rid: request, ..Entry::register(dot, Hlc(at), payload) }
        });
        let done = put(self.read(write.name), dot, &write.known, entry);
        self.record_dots(write.name, [dot]);
        self.save(write.name, done.object.clone());
        let gone = if self.is(Mutant::ReplacedDotsNotSent) { Vec::new() } else { done.gone };
        (dot, done.object, [dot].into_iter().chain(gone).collect())
    }

    /// Merges another replica's object for a key.
    pub(crate) fn receive(&mut self, name: Name, object: &Object, dots: &[Dot]) {
        let merged = merge(&self.read(name), object);
        self.record_dots(name, dots.iter().copied().chain(object.dots()));
        self.save(name, merged);
    }

    /// Switches to a new actor, as after every start.
    pub(crate) fn restart(&mut self) {
        self.epoch += 1;
        self.seq = 0;
    }

    /// Loses all data, so that the replica must be rebuilt from the other owners.
    pub(crate) fn lose_everything(&mut self) {
        self.objects.clear();
        self.dots.clear();
        self.clock = PartitionClock::new();
        self.state = ReplicaState::Rebuilding(BTreeSet::new());
        self.lost_once = true;
        self.seq = 0;
        if !self.is(Mutant::WipedNodeKeepsActor) {
            self.restart();
        }
    }

    /// Starts a fallback's stand-in period. By rule R6 it adopts nothing from the owners.
    pub(crate) fn begin_fallback(&mut self, owner: &Self) {
        if self.is(Mutant::FallbackJoins) {
            self.clock.join(&owner.clock);
        }
    }

    /// The keys of a fallback's hints. With `own`, includes those that hold its own dots.
    pub(crate) fn hints(&self, own: bool) -> Vec<Name> {
        let minted =
            |name: Name| self.dots.iter().any(|(dot, of)| *of == name && dot.actor == self.actor());
        self.objects.keys().copied().filter(|&name| own || !minted(name)).collect()
    }

    /// A hint with all its dots.
    pub(crate) fn hint(&self, name: Name) -> (Object, Vec<Dot>) {
        (self.read(name), self.dots_of(name))
    }

    /// Deletes a hint that every owner has acknowledged.
    pub(crate) fn forget_hint(&mut self, name: Name) {
        self.objects.remove(&name);
        self.dots.retain(|_, of| *of != name);
    }

    /// The current bases of the replica's clock.
    pub(crate) fn bases(&self) -> VersionVector {
        self.clock.bases()
    }

    /// Whether every event known here is known at one of the others too.
    pub(crate) fn is_expendable(&self, others: [&Self; 2]) -> bool {
        self.dots.keys().all(|&dot| others.iter().any(|other| other.clock.contains(dot)))
    }

    /// Counts tombstones, keys with residual contexts, and events above the bases. All are 0 after
    /// convergence.
    pub(crate) fn residue(&self) -> (usize, usize, u64) {
        let tombstones = self.objects.values().filter(|object| object.entries.is_empty()).count();
        let contexts = self.objects.values().filter(|object| !object.ctx.is_empty()).count();
        (tombstones, contexts, self.clock.scattered())
    }

    fn dots_of(&self, name: Name) -> Vec<Dot> {
        self.dots.iter().filter(|(_, of)| **of == name).map(|(dot, _)| *dot).collect()
    }
}

impl Sync {
    /// Starts a round: the source looks up the events that the target's clock lacks.
    pub(crate) fn begin(source: usize, target: usize, replicas: &[Replica]) -> Self {
        let (from, to) = (&replicas[source], &replicas[target]);
        let full = matches!(to.state, ReplicaState::Rebuilding(_));
        let lacking = from
            .dots
            .iter()
            .filter(|(dot, _)| from.clock.contains(**dot) && !to.clock.contains(**dot))
            .map(|(_, name)| *name);
        let unread: BTreeSet<Name> =
            if full { from.objects.keys().copied().collect() } else { lacking.collect() };
        let skip = from.is(Mutant::ClockWithoutData);
        Self {
            source,
            target,
            clock: (!from.is(Mutant::LateClock)).then(|| from.clock.clone()),
            full,
            unread: if skip { Vec::new() } else { unread.into_iter().collect() },
            sent: VecDeque::new(),
            named: BTreeSet::new(),
        }
    }

    /// Reads one object at the source, or else merges one at the target, or else finishes. `eager`
    /// prefers the target. Returns whether the round is finished.
    pub(crate) fn step(&mut self, replicas: &mut [Replica], eager: bool) -> bool {
        if (!eager || self.sent.is_empty())
            && let Some(name) = self.unread.pop()
        {
            let source = &replicas[self.source];
            self.sent.push_back((name, source.read(name), source.dots_of(name)));
            return false;
        }
        if let Some((name, object, dots)) = self.sent.pop_front() {
            replicas[self.target].receive(name, &object, &dots);
            self.named.insert(name);
            return false;
        }
        let source = &replicas[self.source];
        let clock = self.clock.take().unwrap_or_else(|| source.clock.clone());
        let dots: Vec<_> = source
            .dots
            .iter()
            .filter(|(dot, _)| clock.contains(**dot))
            .map(|(dot, name)| (*dot, *name))
            .collect();
        self.adopt(&mut replicas[self.target], &clock, dots);
        true
    }

    /// Adopts the source's clock, once all events that it covers have arrived.
    fn adopt(&self, target: &mut Replica, clock: &PartitionClock, dots: Vec<(Dot, Name)>) {
        let names: Vec<Name> = target.objects.keys().copied().collect();
        if self.full && !target.is(Mutant::AbsenceNotSent) {
            // A key that the source did not send was absent there as of this clock. So check an
            // object that arrived late by another route against that clock.
            let absent = Object { entries: Vec::new(), ctx: clock.bases() };
            for &name in names.iter().filter(|&name| !self.named.contains(name)) {
                let merged = merge(&target.read(name), &absent);
                target.save(name, merged);
            }
        }
        target.dots.extend(dots);
        target.clock.join(clock);
        let enough = if target.is(Mutant::OneSourceSuffices) { 1 } else { 2 };
        if let ReplicaState::Rebuilding(sources) = &mut target.state {
            sources.insert(self.source);
            if sources.len() >= enough {
                target.state = ReplicaState::Ready;
            }
        }
        for name in names {
            if let Some(object) = target.objects.get(&name).cloned() {
                target.save(name, object);
            }
        }
    }
}
