//! Per-connection state: the chosen options, and the contexts of recent plain reads, so that a
//! write after a read supersedes exactly the value that was read.

use std::collections::{BTreeSet, VecDeque};

use crate::api::audience::Audience;
use crate::api::{Access, Consistency, Level, PlacedBucket, WriteContext};
use crate::bounds::Bound;
use crate::causality::{SessionPart, SessionToken};
use crate::hash::{BucketId, Key, Token};
use crate::limits::SESSION_SHOWN_KEYS_MAX;
use crate::marks::sometimes;
use crate::time::Mono;

/// The newline-JSON commands that take part in a session: those that read or write named keys.
pub const IN_SESSION: [&str; 8] =
    ["SET", "GET", "DELETE", "EXPIRE", "PERSIST", "TTL", "BULK_SET", "MGET"];

/// The state of one client connection.
#[derive(Clone, Debug, Default)]
pub struct Session {
    /// The default consistency level; `None` uses the bucket's.
    pub level: Option<Level>,
    /// The level that `level` stands for, which it cannot name if it is `local` or `each`.
    chosen: Consistency,
    /// The default bucket.
    pub bucket: BucketId,
    /// The authentication state.
    pub access: Access,
    /// The session token, once the client has enabled session guarantees. Used for RESP, whose
    /// commands cannot carry a token.
    pub witnessed: Option<Box<SessionToken>>,
    shown: Shown,
    waiting: Waiting,
    /// The single-partition buckets of the newest layout that the connection has seen.
    pub(crate) single_partition: BTreeSet<BucketId>,
    /// Its buckets with the policy `linearizable`.
    pub(crate) linearizable: BTreeSet<BucketId>,
    /// Whether that layout's Redis mode is `standalone`.
    pub(crate) is_standalone: bool,
    pub(crate) audience: Audience,
}

/// The contexts of recent plain reads, newest first.
///
/// Keys are identified by their ring token. On a collision, the other key's next write would create
/// a sibling instead of superseding the current value.
#[derive(Clone, Debug)]
struct Shown {
    values: VecDeque<(Token, WriteContext, Mono)>,
    /// The low 16 bits of each token. Every read and write searches them and usually misses, so
    /// they are stored densely for a vectorized comparison. Those beyond `values` are stale.
    marks: [u16; SESSION_SHOWN_KEYS_MAX],
}

/// Tracks pipelined calls, which are answered in order, and the keys written while they wait. An
/// earlier read's reply must not record a context that a later write has already consumed.
#[derive(Clone, Debug, Default)]
struct Waiting {
    /// Total calls accepted and answered. `taken` is also the number of the next call.
    taken: u64,
    answered: u64,
    /// Recent keys written while earlier calls were pending, each with its call number.
    written: VecDeque<(u64, Token)>,
    /// Reads before this call number record no context, because `written` has overflowed since.
    forgotten: u64,
}

impl Session {
    /// The connection's consistency level; `None` uses the bucket's.
    #[inline]
    pub(crate) fn consistency(&self) -> Option<Consistency> {
        self.level
            .map(|level| if self.chosen.level() == level { self.chosen } else { level.into() })
    }

    /// Chooses the level of the requests that name none.
    pub(crate) fn set_consistency(&mut self, consistency: Consistency) {
        (self.level, self.chosen) = (Some(consistency.level()), consistency);
    }

    /// Records that a call was accepted from the client.
    pub fn note_call(&mut self) {
        self.waiting.taken += 1;
    }

    /// The numbers of the calls that are not answered yet.
    pub(crate) fn pending_calls(&self) -> std::ops::Range<u64> {
        self.waiting.answered..self.waiting.taken
    }

    /// Records that the oldest pending call was answered.
    pub fn note_answer(&mut self) {
        self.waiting.answered += 1;
        while self.waiting.written.front().is_some_and(|(call, _)| *call <= self.waiting.answered) {
            self.waiting.written.pop_front();
        }
    }

    /// Records that the oldest pending call, a plain read of the key with this token, returned a
    /// value that `context` covers. Misses are not recorded, or clients that fill a cache would
    /// create siblings.
    pub fn note_shown(&mut self, token: Token, context: WriteContext, now: Mono) {
        // Any stored context is older than this reply.
        self.shown.take(token);
        if self.waiting.is_used_up(token) {
            return;
        }
        if self.shown.values.len() == Bound::RememberedReads.count() {
            sometimes!("a connection forgot its oldest read");
            self.shown.values.pop_back();
        }
        self.shown.values.push_front((token, context, now));
        self.shown.marks.copy_within(..SESSION_SHOWN_KEYS_MAX - 1, 1);
        self.shown.marks[0] = mark(token);
    }

    /// The context for a plain write of `key`. Consumes the context of a read within the last
    /// minute; without one, the write supersedes every version that its leader holds.
    pub fn take_context(&mut self, key: &Key, now: Mono) -> WriteContext {
        self.waiting.note_written(key.token);
        match self.shown.take(key.token) {
            Some((context, at)) if now.ms_since(at) <= Bound::RememberedReadMs.get() => context,
            Some(_) => {
                sometimes!("a read was too old to be the context of a write");
                WriteContext::Known
            }
            None => WriteContext::Known,
        }
    }

    /// Records a write of `key` that has its own context. It still consumes the remembered read, or
    /// the next plain write would become a sibling of this connection's own value.
    pub fn note_written(&mut self, key: &Key) {
        self.waiting.note_written(key.token);
        self.shown.take(key.token);
    }

    /// Forgets all remembered reads, because their values are being deleted.
    pub(crate) fn forget_reads(&mut self) {
        self.shown = Shown::default();
        self.waiting.forgotten = self.waiting.taken;
    }

    /// The part of the session token that a request for `key` needs.
    pub fn part(&self, key: Option<&Key>) -> Option<Box<SessionPart>> {
        let witnessed = self.witnessed.as_ref()?;
        Some(Box::new(witnessed.part(key.map(|key| key.token))))
    }

    /// The state of a new connection with this authentication state.
    pub fn new(access: Access) -> Self {
        Self { access, ..Self::default() }
    }

    /// Clears all state, including authentication, as RESET does.
    pub fn reset(&mut self) {
        let mut access = std::mem::take(&mut self.access);
        access.forget();
        let mut waiting = std::mem::take(&mut self.waiting);
        waiting.forgotten = waiting.taken;
        let single_partition = std::mem::take(&mut self.single_partition);
        *self = Self {
            waiting,
            single_partition,
            is_standalone: self.is_standalone,
            audience: self.audience,
            ..Self::new(access)
        };
    }

    /// How the keys of a bucket are placed.
    #[inline]
    pub(crate) fn placed(&self, bucket: BucketId) -> PlacedBucket {
        PlacedBucket::new(bucket, self.single_partition.contains(&bucket))
    }
}

#[easy_ext::ext(SessionExt)]
pub impl Session {
    /// Whether a newline-JSON command takes a session token.
    fn is_carried_by(command: &str) -> bool {
        IN_SESSION.contains(&command) || matches!(command, "INCR" | "INCRBYFLOAT" | "APPEND")
    }
}

impl Waiting {
    /// Records that the call being accepted writes a key.
    fn note_written(&mut self, token: Token) {
        if self.taken == self.answered {
            return;
        }
        if self.written.len() == Bound::RememberedReads.count() {
            self.forgotten = self.written.pop_front().map_or(self.taken, |(call, _)| call);
        }
        self.written.push_back((self.taken, token));
    }

    /// Whether a later call than the one that is being answered has written the key.
    fn is_used_up(&self, token: Token) -> bool {
        self.answered < self.forgotten
            || self.written.iter().any(|(call, key)| *key == token && *call > self.answered)
    }
}

impl Default for Shown {
    fn default() -> Self {
        Self { values: VecDeque::new(), marks: [0; SESSION_SHOWN_KEYS_MAX] }
    }
}

impl Shown {
    /// Removes and returns the remembered context of a key and the time of the read.
    #[allow(clippy::needless_bitwise_bool, reason = "an early exit would prevent vectorization")]
    fn take(&mut self, token: Token) -> Option<(WriteContext, Mono)> {
        let wanted = mark(token);
        if self.values.is_empty()
            || !self.marks.iter().fold(false, |found, &mark| found | (mark == wanted))
        {
            return None;
        }
        let index = self.values.iter().position(|(shown, ..)| *shown == token)?;
        self.marks.copy_within(index + 1.., index);
        self.values.remove(index).map(|(_, context, at)| (context, at))
    }
}

fn mark(token: Token) -> u16 {
    let [low, high, ..] = token.0.to_le_bytes();
    u16::from_le_bytes([low, high])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::{Actor, Dot};
    use crate::limits::{SESSION_SHOWN_KEYS_MAX, SESSION_SHOWN_MS};

    #[test]
    fn a_write_uses_up_what_was_shown_and_old_memories_fade() {
        let (a, b) = (Key::plain("a"), Key::plain("b"));
        let dot = Dot { actor: Actor(1), seq: 2 };
        let mut session = Session::default();
        session.note_shown(a.token, WriteContext::Shown(dot), Mono(0));
        session.note_shown(b.token, WriteContext::Shown(dot), Mono(0));
        assert_eq!(session.take_context(&a, Mono(1)), WriteContext::Shown(dot));
        assert_eq!(session.take_context(&a, Mono(1)), WriteContext::Known);
        let late = Mono(0).plus_ms(SESSION_SHOWN_MS + 1);
        assert_eq!(session.take_context(&b, late), WriteContext::Known);
    }

    #[test]
    fn a_write_leaves_what_was_shown_of_other_keys() {
        let keys = ["a", "b", "c"].map(Key::plain);
        let shown = |seq| WriteContext::Shown(Dot { actor: Actor(1), seq });
        let mut session = Session::default();
        for (key, seq) in keys.iter().zip(1..) {
            session.note_shown(key.token, shown(seq), Mono(0));
        }
        session.note_written(&keys[0]);
        session.note_shown(keys[1].token, shown(4), Mono(0));
        let contexts = keys.map(|key| session.take_context(&key, Mono(0)));
        assert_eq!(contexts, [WriteContext::Known, shown(4), shown(3)]);
    }

    #[test]
    fn where_much_was_written_since_a_read_its_answer_is_not_noted() {
        let (read, dot) = (Key::plain("read"), Dot { actor: Actor(1), seq: 2 });
        let older = WriteContext::Shown(Dot { seq: 1, ..dot });
        for (writes, is_noted) in
            [(SESSION_SHOWN_KEYS_MAX, true), (SESSION_SHOWN_KEYS_MAX + 1, false)]
        {
            let mut session = Session::default();
            session.note_shown(read.token, older.clone(), Mono(0));
            session.note_call();
            for index in 0..writes {
                session.note_written(&Key::plain(index.to_string()));
                session.note_call();
            }
            session.note_shown(read.token, WriteContext::Shown(dot), Mono(0));
            session.note_answer();
            let known = if is_noted { WriteContext::Shown(dot) } else { WriteContext::Known };
            assert_eq!(session.take_context(&read, Mono(0)), known);
            assert!(session.waiting.written.len() <= SESSION_SHOWN_KEYS_MAX);
            (0..writes).for_each(|_| session.note_answer());
            assert!(session.waiting.written.is_empty());
        }
    }

    #[test]
    fn only_the_last_keys_are_remembered() {
        let mut session = Session::default();
        let dot = Dot { actor: Actor(1), seq: 2 };
        for index in 0..=SESSION_SHOWN_KEYS_MAX {
            let key = Key::plain(index.to_string());
            session.note_shown(key.token, WriteContext::Shown(dot), Mono(0));
        }
        assert_eq!(session.take_context(&Key::plain("0"), Mono(0)), WriteContext::Known);
        for index in (1..=SESSION_SHOWN_KEYS_MAX).rev() {
            let key = Key::plain(index.to_string());
            assert_eq!(session.take_context(&key, Mono(0)), WriteContext::Shown(dot), "{index}");
        }
    }
}
