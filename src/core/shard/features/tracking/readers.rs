//! Which connections of a shard watch which keys, and what they have to be told.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;

use bytes::Bytes;

use crate::hash::Token;
use crate::limits::TRACKED_PREFIX_BYTES_MAX;
use crate::ordering::prefixes_of;
use crate::redis::pubsub::Subscriber;
use crate::redis::tracking::{Interest, Invalidation, KeyChange, Prefixes, prefix_bytes};
use crate::shard::replica::partition::schedule::Schedule;
use crate::time::Mono;

/// The memory of a watched key besides its name, here and in its connection, in bytes.
const KEY_BYTES: usize = 224;

#[derive(Debug, Default)]
pub(super) struct Readers {
    /// Every tracking connection.
    tokens: BTreeMap<Subscriber, BTreeSet<Token>>,
    /// When each read began, and the memory that it is charged.
    watches: BTreeMap<(Token, Subscriber), (Mono, usize)>,
    followers: BTreeMap<Subscriber, Prefixes>,
    /// The same by prefix, and the memory of those prefixes.
    followed: BTreeMap<Bytes, BTreeSet<Subscriber>>,
    followed_bytes: usize,
    /// This node hides a value by its own clock, which may differ from those of the replicas.
    expiries: Schedule,
    /// The token that was evicted last.
    hand: Token,
    pub(super) bytes: usize,
    /// The tokens that have gained their first reader or lost their last, in that order.
    pub(super) unsent: Vec<(Token, bool)>,
    pub(super) has_new_prefixes: bool,
    /// The shell takes these after every turn.
    pub(super) invalidations: BTreeMap<Subscriber, Invalidation>,
}

impl Readers {
    pub(super) fn is_empty(&self) -> bool {
        self.tokens.is_empty()
    }

    pub(super) fn change(&mut self, reader: Subscriber, interest: Interest) {
        match interest {
            Interest::Start(prefixes) => {
                self.tokens.entry(reader).or_default();
                self.follow(reader, prefixes);
            }
            Interest::Stop => {
                for token in self.tokens.remove(&reader).unwrap_or_default() {
                    self.unwatch(token, reader);
                }
                self.follow(reader, Prefixes::default());
            }
            Interest::Watch { token, since, bytes } => {
                if !self.is_watched(token) {
                    self.unsent.push((token, true));
                }
                if self.tokens.entry(reader).or_default().insert(token) {
                    self.watches.insert((token, reader), (since, KEY_BYTES + bytes));
                    self.bytes += KEY_BYTES + bytes;
                }
            }
            Interest::Unwatch(token) => self.unwatch(token, reader),
            Interest::Expires(token, at_ms) if self.is_watched(token) => {
                self.expiries.insert(token, at_ms);
            }
            Interest::Expires(..) => {}
        }
    }

    /// What the connections follow together: all keys, if the list would be too long.
    pub(super) fn prefixes(&self) -> Prefixes {
        let fits = self.followed_bytes <= TRACKED_PREFIX_BYTES_MAX;
        Prefixes::new(if fits {
            self.followed.keys().cloned().collect()
        } else {
            vec![Bytes::new()]
        })
    }

    /// Tells the followers of a key, and the readers whose reads began by `latest`.
    pub(super) fn invalidate(&mut self, change: &KeyChange, latest: Mono) {
        let watches = self.watches.range(all_readers(change.token));
        let readers = watches.filter(|(_, (since, _))| *since <= latest).map(|(watch, _)| watch.1);
        let followed = change.name.iter().flat_map(|(_, name)| prefixes_of(&self.followed, name));
        let followers = followed.flat_map(|(_, followers)| followers).copied();
        for reader in readers.chain(followers) {
            let told = self.invalidations.entry(reader).or_insert(Invalidation::Keys(Vec::new()));
            if let Invalidation::Keys(changes) = told {
                changes.push(change.clone());
            }
        }
    }

    pub(super) fn invalidate_token(&mut self, token: Token) {
        self.invalidate(&KeyChange::of(token), Mono(u64::MAX));
    }

    pub(super) fn flush_followers(&mut self) {
        self.invalidations
            .extend(self.followers.keys().map(|&client| (client, Invalidation::Everything)));
    }

    /// Forgets all keys, without telling the reporters.
    pub(super) fn flush(&mut self) {
        for (&reader, tokens) in &mut self.tokens {
            tokens.clear();
            self.invalidations.insert(reader, Invalidation::Everything);
        }
        (self.watches, self.expiries, self.unsent, self.bytes) = Default::default();
    }

    /// Invalidates the keys that have expired. Returns the time until the next, in milliseconds.
    pub(super) fn expire(&mut self, unix_ms: u64) -> Option<u64> {
        while let Some(token) = self.expiries.take_due(unix_ms) {
            self.invalidate_token(token);
        }
        self.expiries.earliest().map(|at_ms| at_ms - unix_ms)
    }

    /// Invalidates keys in the order of the ring until the rest fits.
    pub(super) fn evict(&mut self, bytes_max: usize) {
        while self.bytes > bytes_max {
            let mut next = self.watches.range((self.hand, Subscriber(0))..).chain(&self.watches);
            let (&(token, _), _) = next.next().expect("only watches take memory");
            self.hand = token;
            self.invalidate_token(token);
            while let Some((&(_, reader), _)) = self.watches.range(all_readers(token)).next() {
                self.unwatch(token, reader);
            }
        }
    }

    fn follow(&mut self, reader: Subscriber, prefixes: Prefixes) {
        for prefix in self.followers.remove(&reader).unwrap_or_default().as_slice() {
            let followers = self.followed.get_mut(prefix).expect("its follower has added it");
            followers.remove(&reader);
            if followers.is_empty() {
                self.followed.remove(prefix);
                self.followed_bytes -= prefix_bytes(slice::from_ref(prefix));
                self.has_new_prefixes = true;
            }
        }
        for prefix in prefixes.as_slice() {
            let followers = self.followed.entry(prefix.clone()).or_default();
            if followers.is_empty() {
                self.followed_bytes += prefix_bytes(slice::from_ref(prefix));
                self.has_new_prefixes = true;
            }
            followers.insert(reader);
        }
        if !prefixes.is_empty() {
            self.followers.insert(reader, prefixes);
        }
    }

    fn is_watched(&self, token: Token) -> bool {
        self.watches.range(all_readers(token)).next().is_some()
    }

    fn unwatch(&mut self, token: Token, reader: Subscriber) {
        let Some((_, bytes)) = self.watches.remove(&(token, reader)) else { return };
        self.bytes -= bytes;
        if let Some(tokens) = self.tokens.get_mut(&reader) {
            tokens.remove(&token);
        }
        if !self.is_watched(token) {
            self.expiries.remove(token);
            self.unsent.push((token, false));
        }
    }
}

fn all_readers(token: Token) -> std::ops::RangeInclusive<(Token, Subscriber)> {
    (token, Subscriber(0))..=(token, Subscriber(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash::BucketId;

    fn follow(readers: &mut Readers, number: u32, prefix: String) {
        let prefixes = Prefixes::new(vec![prefix.into()]);
        readers.change(Subscriber(number), Interest::Start(prefixes));
    }

    #[test]
    fn the_followers_of_one_prefix_change_the_list_only_when_the_first_comes_or_the_last_goes() {
        let (mut readers, mut changes) = (Readers::default(), 0);
        for number in 0..2 * 1_000 {
            match number {
                0..1_000 => follow(&mut readers, number, String::from("user:")),
                1_000.. => readers.change(Subscriber(number - 1_000), Interest::Stop),
            }
            changes += usize::from(std::mem::take(&mut readers.has_new_prefixes));
        }
        assert_eq!((changes, readers.followed.len(), readers.followed_bytes), (2, 0, 0));
    }

    #[test]
    fn many_prefixes_are_listed_as_one_and_a_change_reaches_only_its_followers() {
        let mut readers = Readers::default();
        (0..4_000).for_each(|number| follow(&mut readers, number, format!("user:{number}")));
        assert_eq!(readers.prefixes().as_slice(), [""]);
        let name = Some((BucketId(0), Bytes::from("user:123:name")));
        readers.invalidate(&KeyChange { name, ..KeyChange::of(Token(1)) }, Mono(0));
        assert!(readers.invalidations.keys().eq(&[1, 12, 123].map(Subscriber)));
        (2..4_000).for_each(|number| readers.change(Subscriber(number), Interest::Stop));
        assert_eq!(readers.prefixes().as_slice(), ["user:0", "user:1"]);
    }
}
