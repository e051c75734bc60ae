//! The keys that a tracking client may have cached, and which of them it must drop.
//!
//! A key is watched from the moment when its read is decoded, until it is invalidated. Invariant:
//! if a watch has ended before the read is answered, an invalidation follows the reply. BCAST needs
//! that too, so it keeps a key here during its read, without telling the shard.
//!
//! NOLOOP recognises a connection's own writes by their dots. A report may overtake the reply that
//! names them, so it waits for that reply.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;

use bytes::Bytes;

use super::options::Options;
use super::pushes::ModeEvent;
use crate::api::Reply;
use crate::api::access::scope::AccessScope;
use crate::causality::Dot;
use crate::hash::{Key, PartitionId, Token};
use crate::marks::sometimes;
use crate::redis::commands::{Command, Control};
use crate::redis::tracking::{Interest, KeyChange};
use crate::redis::{Arguments, Evaluated};
use crate::time::Mono;
use crate::wire::call::{Call, Replies};

/// The own writes that NOLOOP remembers, and the reports of a key that may wait for their replies.
const OWN_WRITES_MAX: usize = 256;
const DEFERRED_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Cache {
    pub(super) options: Options,
    /// Whether CLIENT CACHING applies to the next command or transaction.
    pub(super) has_opted: bool,
    pub(super) is_redirect_broken: bool,
    /// What the client has yet to be told.
    pub(super) stale: Stale,
    watched: BTreeMap<Token, Watched>,
    calls: u64,
    /// The keys since MULTI.
    queued: KeyUse,
    /// For NOLOOP: the number of unanswered writes of a key, and the reports that wait for them.
    writing: BTreeMap<Token, (usize, Vec<KeyChange>)>,
    own_writes: VecDeque<(PartitionId, Dot)>,
    /// The size of the ring, once there are own writes.
    partitions: u16,
}

/// The keys that a client must drop.
#[derive(Debug, Default)]
pub struct Stale {
    pub(super) names: BTreeSet<Bytes>,
    pub(super) is_everything: bool,
    /// Whether one message may name several keys. Redis does that only with BCAST, and some clients
    /// read only the first key otherwise.
    pub(super) is_broadcast: bool,
}

#[derive(Debug)]
struct Watched {
    name: Bytes,
    /// The numbers of the first and the last call that have read the key during the watch.
    call: u64,
    last_call: u64,
    is_answered: bool,
}

/// What one call does with keys.
#[derive(Debug, Default)]
pub(super) struct KeyUse {
    call: u64,
    read: Vec<Key>,
    written: Vec<Token>,
    /// The key of each of its requests.
    requested: Vec<Token>,
    flushes: bool,
}

impl Cache {
    /// `block_bytes` is the size of the open transaction, which is 0 once that has failed.
    pub(super) fn keys_of(
        &mut self,
        accepted: Option<(&Command, Arguments<'_>)>,
        block_bytes: Option<usize>,
    ) -> KeyUse {
        let is = |control| accepted.is_some_and(|(command, _)| command.is(control));
        let mut keys = mem::take(&mut self.queued);
        if block_bytes.unwrap_or(0) == 0 && !is(Control::Exec) {
            keys = KeyUse::default();
        }
        let is_exempt = if self.has_opted { self.options.opts_out } else { self.options.opts_in };
        if let Some((command, arguments)) = accepted.filter(|_| !is(Control::Watch)) {
            let names = command.key_indexes(arguments).map(|index| arguments.at(index));
            // Copies, because a slice would keep the buffer of the whole read alive.
            for key in names.map(|name| arguments.bucket.key(Bytes::copy_from_slice(name))) {
                let is_write = command.group.is_write();
                keys.written.extend(is_write.then_some(key.token));
                let is_covered =
                    !self.options.is_broadcast() || self.options.prefixes.matches(&key.bytes);
                if is_covered && !is_exempt && (!is_write || command.is_script) {
                    keys.read.push(key);
                }
            }
        }
        keys.flushes |= is(Control::Flushdb) || is(Control::Flushall);
        if block_bytes.is_some() {
            self.queued = mem::take(&mut keys);
        } else {
            self.has_opted &= is(Control::Client);
        }
        keys
    }

    /// Watches the keys of a new call.
    pub(super) fn begin(
        &mut self,
        keys: &mut KeyUse,
        call: &Call,
        since: Mono,
        events: &mut Vec<ModeEvent>,
    ) {
        self.calls += 1;
        keys.call = self.calls;
        keys.requested.extend(call.requests().iter().filter_map(|it| Some(it.op.key()?.token)));
        let is_broadcast = self.options.is_broadcast();
        for Key { token, bytes, .. } in &keys.read {
            let watched = self.watched.entry(*token).or_insert_with(|| {
                if !is_broadcast {
                    events
                        .push(Interest::Watch { token: *token, since, bytes: bytes.len() }.into());
                }
                Watched { name: bytes.clone(), call: keys.call, last_call: 0, is_answered: false }
            });
            watched.last_call = keys.call;
        }
        if self.options.skips_own_writes {
            // No report may wait for a command that can block for ever.
            keys.written.retain(|_| !call.is_blocking());
            for &token in &keys.written {
                self.writing.entry(token).or_default().0 += 1;
            }
        }
    }

    /// Takes the replies to a call, on a ring with so many `partitions`.
    pub(super) fn finish(
        &mut self,
        keys: &KeyUse,
        (replies, partitions): (&Replies, u16),
        scope: Option<&AccessScope>,
        events: &mut Vec<ModeEvent>,
    ) {
        let replies = match replies {
            Replies::One(reply) => std::slice::from_ref(&**reply),
            Replies::Many(replies) => replies,
            Replies::None | Replies::Evaluated(_) | Replies::Walked(_) => &[],
        };
        for key in &keys.read {
            let watched = self.watched.get_mut(&key.token);
            if let Some(it) = watched.filter(|it| it.call <= keys.call && it.name == key.bytes) {
                it.is_answered = true;
            } else {
                sometimes!("a tracked key was invalidated during its read");
                self.stale.names.insert(key.bytes.clone());
            }
        }
        if self.options.is_broadcast() {
            for key in &keys.read {
                if self.watched.get(&key.token).is_some_and(|it| it.last_call == keys.call) {
                    self.watched.remove(&key.token);
                }
            }
        }
        for (&token, reply) in keys.requested.iter().zip(replies) {
            let Reply::Read(read) = reply else { continue };
            let expiry = read.siblings.iter().map(|it| it.expiry_ms).filter(|&it| it != 0).min();
            events.extend(expiry.map(|at_ms| Interest::Expires(token, at_ms).into()));
        }
        if self.options.skips_own_writes {
            self.remember_writes(keys, replies, partitions);
            for token in &keys.written {
                let Some((count, deferred)) = self.writing.remove(token) else { continue };
                if count > 1 {
                    self.writing.insert(*token, (count - 1, deferred));
                } else {
                    self.on_changes(deferred, scope, events);
                }
            }
        } else if replies.iter().any(Reply::has_written) {
            // The client must not read its own write from its cache while a report is under way.
            for &token in &keys.written {
                self.invalidate(token, events);
            }
        }
        if keys.flushes {
            self.flush(events);
            self.stale.is_everything = true;
        }
    }

    pub(super) fn on_changes(
        &mut self,
        changes: Vec<KeyChange>,
        scope: Option<&AccessScope>,
        events: &mut Vec<ModeEvent>,
    ) {
        for change in changes {
            if let Some((_, deferred)) = self.writing.get_mut(&change.token)
                && deferred.len() < DEFERRED_MAX
                && !change.dots.is_empty()
            {
                deferred.push(change);
            } else if !self.is_own(&change) || self.writing.contains_key(&change.token) {
                self.invalidate(change.token, events);
                let followed = change.name.filter(|(bucket, name)| {
                    self.options.prefixes.matches(name)
                        && scope.is_none_or(|scope| scope.has_name(*bucket, name))
                });
                self.stale.names.extend(followed.map(|(_, name)| name));
            }
        }
    }

    pub(super) fn flush(&mut self, events: &mut Vec<ModeEvent>) {
        self.stale.is_everything |= self.options.is_broadcast();
        for (token, watched) in mem::take(&mut self.watched) {
            self.stale.is_everything |= watched.is_answered;
            events.push(Interest::Unwatch(token).into());
        }
    }

    fn invalidate(&mut self, token: Token, events: &mut Vec<ModeEvent>) {
        let Some(watched) = self.watched.remove(&token) else { return };
        self.stale.names.extend(watched.is_answered.then_some(watched.name));
        events.push(Interest::Unwatch(token).into());
    }

    fn is_own(&self, change: &KeyChange) -> bool {
        let is_listed =
            |&dot: &Dot| self.own_writes.contains(&(change.token.partition(self.partitions), dot));
        !self.own_writes.is_empty() && !change.dots.is_empty() && change.dots.iter().all(is_listed)
    }

    fn remember_writes(&mut self, keys: &KeyUse, replies: &[Reply], partitions: u16) {
        self.partitions = partitions;
        for result in replies.iter().filter_map(Evaluated::in_reply) {
            self.own_writes.extend(&result.events);
        }
        if keys.written.len() == replies.len() {
            for (token, reply) in keys.requested.iter().zip(replies) {
                let Some(written) = reply.written() else { continue };
                if Evaluated::in_reply(reply).is_none_or(|result| result.events.is_empty()) {
                    self.own_writes.push_back((token.partition(partitions), written.dot));
                }
            }
        }
        self.own_writes.drain(..self.own_writes.len().saturating_sub(OWN_WRITES_MAX));
        self.own_writes.shrink_to(2 * OWN_WRITES_MAX);
    }
}
