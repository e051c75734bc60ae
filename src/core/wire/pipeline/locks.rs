//! Which calls of a connection conflict, unless they are ordered (`order.rs`): first-in, first-out
//! reader-writer locks on their keys.
//!
//! | call | waits for earlier |
//! | --- | --- |
//! | a read of named keys | reads and writes of those keys |
//! | a write of named keys | reads and writes of those keys; reads without keys |
//! | a script | calls on any key of its partition, and later ones wait for it |
//! | a script that may use undeclared keys (`scripts.rs`) | all; later ones wait |
//! | a read without keys (scan, count, search, PUBLISH) | writes |
//! | a write without keys (bucket change, FLUSHDB), BLPOP | all calls, and later ones wait |
//!
//! A call requests all its locks at once and in the order of the calls, so it only ever waits for
//! older ones. Keys are told apart by their tokens; a collision only orders two calls needlessly.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use smallvec::SmallVec;

use super::scripts::Fingerprint;
use crate::api::{Command, Expiry, Op, Request};
use crate::hash::{PartitionId, Token};

/// Transactions with a PUBLISH keep their order whatever their keys, by locking this token.
const SEQUENCE: Token = Token(0);
/// The most keys that are used without locks, which bounds the cost of adding one.
const UNLOCKED_KEYS_MAX: usize = 2_048;

/// How a lock is held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// Shared with other reads.
    Read,
    /// A read that shares its keys with nobody, because a later read could overtake it.
    SerialRead,
    /// Shared with other writes of this mode, which cannot overtake one another.
    SharedWrite,
    /// Shared with nobody.
    Write,
}

/// What a call reads or writes.
#[derive(Debug)]
pub(super) struct Footprint {
    mode: Mode,
    /// Its keys, each once; none = it may touch any key.
    tokens: SmallVec<[Token; 2]>,
    /// Whether it may use any key in the partition of its keys.
    has_script: bool,
    /// The size of the ring, if it locks its partitions.
    partitions: Option<u16>,
    /// Its scripts, while it locks everything because they are not known to be confined.
    pub(super) unproven: Option<Fingerprint>,
}

/// What can be locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Resource {
    /// The set of all keys. Writes of named keys share it, and so do reads without keys.
    AllKeys,
    /// The right to read named keys, which only a write without keys takes away.
    NamedReads,
    /// Scripts hold it alone, and all other calls share it.
    Partition(PartitionId),
    Key(Token),
}

/// The locks that calls hold or wait for.
#[derive(Debug, Default)]
pub(super) struct LockTable {
    locks: BTreeMap<Resource, Lock>,
}

/// A lock with at least one holder.
#[derive(Debug)]
struct Lock {
    mode: Mode,
    holders: usize,
    /// Numbers of the calls that wait, the oldest first.
    waiters: VecDeque<(u64, Mode)>,
}

impl Mode {
    /// Whether two calls may hold one lock in these modes at the same time.
    pub(super) fn is_compatible(self, other: Self) -> bool {
        self == other && matches!(self, Self::Read | Self::SharedWrite)
    }
}

impl Footprint {
    /// The footprint of a call with these requests, in a cluster of one node if `is_alone`.
    pub(super) fn of(requests: &[Request], is_alone: bool) -> Self {
        let has_script = matches!(requests, [Request { op: Op::Conditional(command), .. }]
            if matches!(&**command, Command::Transaction(it) if it.has_script));
        let mode = match requests {
            _ if has_script => Mode::Write,
            [request] if is_alone && is_blind_put(request) => Mode::SharedWrite,
            _ if requests.iter().any(|request| request.op.is_write()) => Mode::Write,
            _ => Mode::Read,
        };
        let mut tokens = SmallVec::<[Token; 2]>::with_capacity(requests.len());
        for request in requests {
            if let Op::Batch { items, .. } = &request.op {
                tokens.extend(items.iter().map(|item| item.key.token));
            } else if let Some(key) = request.op.key() {
                tokens.push(key.token);
            } else if let Op::Conditional(command) = &request.op
                && command.keys().next().is_some()
            {
                tokens.extend(command.keys().map(|key| key.token));
                if matches!(&**command, Command::Transaction(it) if it.has_publish) {
                    tokens.push(SEQUENCE);
                }
            } else {
                return Self { mode, ..Self::everything() };
            }
        }
        if tokens.len() > 1 {
            tokens.sort_unstable();
            tokens.dedup();
        }
        Self { mode, tokens, has_script, partitions: None, unproven: None }
    }

    /// The footprint of a call that may write any key.
    pub(super) fn everything() -> Self {
        Self {
            mode: Mode::Write,
            tokens: SmallVec::new(),
            has_script: false,
            partitions: None,
            unproven: None,
        }
    }

    /// Makes a read of named keys take turns with the other reads of those keys.
    pub(super) fn serialize_reads(&mut self) {
        if self.mode == Mode::Read && !self.tokens.is_empty() {
            self.mode = Mode::SerialRead;
        }
    }

    pub(super) fn has_script(&self) -> bool {
        self.has_script
    }

    /// Makes it lock its partitions too, in a ring of so many.
    pub(super) fn with_partitions(self, partitions: u16) -> Self {
        Self { partitions: Some(partitions), ..self }
    }

    pub(super) fn mode(&self) -> Mode {
        self.mode
    }

    /// Whether it may use any key.
    fn is_wide(&self) -> bool {
        self.tokens.is_empty() || self.unproven.is_some()
    }

    /// The locks that it needs.
    fn locks(&self) -> impl Iterator<Item = (Resource, Mode)> + '_ {
        let wide: &[(Resource, Mode)] = match (self.is_wide(), self.mode) {
            (false, Mode::Read | Mode::SerialRead) => &[(Resource::NamedReads, Mode::Read)],
            (false, Mode::SharedWrite | Mode::Write) => &[(Resource::AllKeys, Mode::SharedWrite)],
            (true, Mode::Read | Mode::SerialRead) => &[(Resource::AllKeys, Mode::Read)],
            (true, Mode::SharedWrite | Mode::Write) => {
                &[(Resource::AllKeys, Mode::Write), (Resource::NamedReads, Mode::Write)]
            }
        };
        let keys = self.tokens.iter().map(|&token| (Resource::Key(token), self.mode));
        let mode = if self.has_script { Mode::Write } else { Mode::Read };
        let partitions = self.partitions.into_iter().flat_map(move |count| {
            let groups = self.tokens.chunk_by(move |a, b| a.partition(count) == b.partition(count));
            groups.filter_map(move |it| {
                Some((Resource::Partition(it.first()?.partition(count)), mode))
            })
        });
        wide.iter().copied().chain(partitions).chain(keys)
    }
}

/// Whether a request overwrites one key without looking at its value. On a single node such writes
/// travel through one queue to one shard, which applies them as they arrive. So a pipeline of them
/// needs no waiting and shares one fsync, also on a single key.
fn is_blind_put(request: &Request) -> bool {
    matches!(request.op, Op::Put { expiry, .. } if expiry != Expiry::Kept) && !request.previous
}

impl LockTable {
    /// Requests the locks of call `number`. Returns how many of them it must wait for.
    pub(super) fn acquire(&mut self, number: u64, footprint: &Footprint) -> usize {
        let mut awaited = 0;
        for (resource, mode) in footprint.locks() {
            match self.locks.entry(resource) {
                Entry::Vacant(free) => {
                    free.insert(Lock { mode, holders: 1, waiters: VecDeque::new() });
                }
                Entry::Occupied(held) => {
                    let lock = held.into_mut();
                    if lock.waiters.is_empty() && lock.mode.is_compatible(mode) {
                        lock.holders += 1;
                    } else {
                        lock.waiters.push_back((number, mode));
                        awaited += 1;
                    }
                }
            }
        }
        awaited
    }

    /// Releases the locks of a call that holds all of them. Returns the calls that they pass to,
    /// each once for every lock that it gets.
    pub(super) fn release(&mut self, footprint: &Footprint) -> Vec<u64> {
        let mut granted = Vec::new();
        for (resource, _) in footprint.locks() {
            let Entry::Occupied(mut held) = self.locks.entry(resource) else {
                unreachable!("a call releases the locks that it holds");
            };
            let lock = held.get_mut();
            lock.holders -= 1;
            while let Some(&(number, mode)) = lock.waiters.front()
                && (lock.holders == 0 || lock.mode.is_compatible(mode))
            {
                lock.waiters.pop_front();
                (lock.mode, lock.holders) = (mode, lock.holders + 1);
                granted.push(number);
            }
            if lock.holders == 0 {
                held.remove();
            }
        }
        granted
    }

    /// Whether a call waits for one of these keys.
    pub(super) fn is_awaited(&self, footprint: &Footprint) -> bool {
        let mut locks =
            footprint.tokens.iter().filter_map(|&it| self.locks.get(&Resource::Key(it)));
        locks.any(|lock| !lock.waiters.is_empty())
    }

    /// The waiting calls that conflict with the holder of these locks.
    pub(super) fn conflicting_waiters(&self, footprint: &Footprint) -> Vec<u64> {
        let mut conflicting = Vec::new();
        for (resource, held) in footprint.locks() {
            let waiters = self.locks.get(&resource).into_iter().flat_map(|lock| &lock.waiters);
            let waiters = waiters.filter(|(_, mode)| !held.is_compatible(*mode));
            conflicting.extend(waiters.map(|(number, _)| *number));
        }
        conflicting
    }
}

/// The keys of the serial reads or the writes that run without locks.
#[derive(Debug, Default)]
pub(super) struct OpenKeys {
    /// In ascending order.
    tokens: Vec<Token>,
    /// Whether the tokens show all that those calls use.
    is_complete: bool,
}

impl OpenKeys {
    /// The keys for which it has room.
    pub(super) fn capacity(&self) -> usize {
        self.tokens.capacity()
    }

    /// Adds the keys of a call, and returns whether it surely shares none with an earlier one.
    #[inline]
    pub(super) fn add(&mut self, footprint: &Footprint) -> bool {
        let tokens = &mut self.tokens;
        self.is_complete = self.is_complete
            && matches!(footprint.mode, Mode::SerialRead | Mode::Write)
            && !(footprint.has_script || footprint.is_wide())
            && tokens.len() + footprint.tokens.len() <= UNLOCKED_KEYS_MAX
            && footprint.tokens.iter().all(|token| {
                tokens.binary_search(token).map_err(|index| tokens.insert(index, *token)).is_err()
            });
        self.is_complete
    }

    pub(super) fn remove(&mut self, footprint: &Footprint) {
        if !self.is_complete {
            return;
        }
        for token in &footprint.tokens {
            if let Ok(index) = self.tokens.binary_search(token) {
                self.tokens.remove(index);
            }
        }
    }

    /// Begins again, when no call is open.
    pub(super) fn restart(&mut self) {
        self.tokens.clear();
        self.is_complete = true;
    }
}

/// Calls that wait only for each other, found in ascending order.
#[derive(Debug, Default)]
pub(super) struct Chain {
    /// How many of them hold each lock or wait for it.
    users: BTreeMap<Resource, usize>,
    /// The calls that wait directly behind them.
    candidates: BTreeSet<u64>,
}

impl Chain {
    /// Adds a call, unless it waits for one outside the chain.
    #[inline]
    pub(super) fn add(&mut self, table: &LockTable, number: u64, footprint: &Footprint) -> bool {
        let locks = || {
            footprint.locks().filter_map(|(resource, _)| {
                let lock = table.locks.get(&resource)?;
                Some((resource, lock, lock.waiters.binary_search_by_key(&number, |it| it.0).ok()))
            })
        };
        let follows = locks().all(|(resource, lock, place)| {
            place.is_none_or(|place| self.users.get(&resource) == Some(&(lock.holders + place)))
        });
        if follows {
            for (resource, lock, place) in locks() {
                *self.users.entry(resource).or_default() += 1;
                let next = lock.waiters.get(place.map_or(0, |place| place + 1));
                self.candidates.extend(next.map(|(number, _)| *number));
            }
        }
        follows
    }

    pub(super) fn next_candidate(&mut self) -> Option<u64> {
        self.candidates.pop_first()
    }
}
