//! The results of recent writes that have no request id from their client.
//!
//! A coordinator gives such a write an id of its own, so that it can retry after a change of
//! leader. Retries are rare and end at the request's deadline, so these results are not worth a
//! record. They travel in their entry, as an item without dots that no replica applies, and every
//! replica keeps them in memory for a few seconds. A replica that has missed or dropped an entry
//! records how new its ids may have been, and answers their retries as unknown.
//!
//! Only first attempts that wrote something are kept here. The result of a retry is a record
//! (`results.rs`), because it must stop a first attempt that arrives much later. So is the result
//! of a delete at `local`, which two replicas may submit without knowing of each other.

use std::sync::LazyLock;

use bytes::Bytes;
use smallvec::SmallVec;

use super::env::Env;
use super::unchanged::replies::with_values;
use crate::api::RequestId;
use crate::bounds::Bound;
use crate::causality::{Dot, Entry, Object};
use crate::hash::{Key, Token};
use crate::limits::LOG_RECENT_BYTES_MAX;
use crate::marks::sometimes;
use crate::shard::protocol::consensus::{EntryId, Head, LogEntry};
use crate::shard::protocol::{RESULT_BUCKET, ReplicaItem, encode};
use crate::shard::replica::{Category, ChargedQueue, HeapBytes};
use crate::time::{Hlc, Mono};

/// The memory that an entry's results take besides their encoding, in bytes.
const OVERHEAD_BYTES: usize = 96;

/// The key of the item that carries an entry's results.
static KEY: LazyLock<Key> = LazyLock::new(|| Key::at(Token(0), RESULT_BUCKET, Bytes::new()));

/// The encoded replies of one entry, by request id.
pub(super) type Replies = SmallVec<[(RequestId, Bytes); 1]>;

/// The results of the last decided entries of one log.
#[derive(Debug, Default)]
pub(super) struct RecentResults {
    /// Oldest first.
    entries: ChargedQueue<CachedReplies>,
    bytes: usize,
    /// The newest entry that was taken in.
    last: Option<EntryId>,
    /// Results of ids made up to this Unix time, in milliseconds, may be missing.
    forgotten_ms: u64,
}

#[derive(Debug)]
struct CachedReplies {
    /// See [`item`].
    payload: Bytes,
    /// No id in this entry or an earlier one was made after this Unix time, in milliseconds.
    newest_ms: u64,
    expiry: Mono,
}

impl HeapBytes for CachedReplies {
    fn heap_bytes(&self) -> usize {
        self.payload.len()
    }
}

impl RecentResults {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Takes in a decided entry.
    pub(super) fn learn(&mut self, entry: &LogEntry, env: &Env<'_, '_>) {
        let Head { id, parent, window, .. } = &entry.head;
        if self.last.as_ref().is_some_and(|last| {
            last.index > id.index || last.index == id.index && last.ballot == id.ballot
        }) {
            return;
        }
        let carrier = entry.items.last().filter(|item| item.dots.is_empty());
        let payload =
            carrier.and_then(|item| with_values(item.object.entries.first()?, &entry.items));
        if parent.is_none() || *parent != self.last || entry.items.is_empty() {
            let earlier =
                payload.as_ref().and_then(|bytes| postcard::take_from_bytes::<u64>(bytes).ok());
            let missed_ms = earlier.map_or(window.newest_ms, |(earlier_ms, _)| earlier_ms);
            self.forgotten_ms = self.forgotten_ms.max(missed_ms);
        }
        self.last = Some(*id);
        if let Some(payload) = payload {
            self.bytes += OVERHEAD_BYTES + payload.len();
            let expiry = env.now().plus_ms(Bound::LogRecentMs.get());
            let cached = CachedReplies { payload, newest_ms: window.newest_ms, expiry };
            self.entries.push_back(env.cx.meter(Category::RecentResults), cached);
        }
    }

    /// The encoded reply to a request, if an entry has it.
    pub(super) fn find(&self, id: RequestId) -> Option<Bytes> {
        let created_ms = id.created_ms()?;
        let entries = self.entries.iter().rev().take_while(|cached| cached.newest_ms >= created_ms);
        let decoded =
            entries.filter_map(|entry| postcard::from_bytes::<(u64, Replies)>(&entry.payload).ok());
        decoded
            .flat_map(|(_, replies)| replies)
            .find(|(other, _)| *other == id)
            .map(|(_, reply)| reply)
    }

    /// The newest time of an id that an entry up to `head` may hold and that `find` does not know.
    pub(super) fn forgotten_ms(&self, head: &Head) -> u64 {
        let missed_ms = if self.last == Some(head.id) { 0 } else { head.window.newest_ms };
        self.forgotten_ms.max(missed_ms)
    }

    pub(super) fn is_crowded(&self, other_bytes: usize) -> bool {
        self.bytes + other_bytes > LOG_RECENT_BYTES_MAX
    }

    /// Drops the results that are old, or too many beside the `other_bytes` of the shard's other
    /// logs.
    pub(super) fn evict(&mut self, now: Mono, other_bytes: usize) {
        loop {
            let is_crowded = self.is_crowded(other_bytes);
            let Some(cached) =
                self.entries.pop_front_if(|cached| is_crowded || cached.expiry <= now)
            else {
                break;
            };
            sometimes!("a result that was only in memory expired", !is_crowded);
            self.bytes -= OVERHEAD_BYTES + cached.payload.len();
            self.forgotten_ms = self.forgotten_ms.max(cached.newest_ms);
        }
    }
}

/// The last item of an entry, which carries its replies. `earlier_ms` is the time of the newest id
/// in the entries before it.
pub(super) fn item(earlier_ms: u64, replies: &[(RequestId, Bytes)]) -> ReplicaItem {
    let entry = Entry::register(Dot::default(), Hlc(0), encode(&(earlier_ms, replies)));
    let object = Object { entries: vec![entry], ..Object::default() };
    let key = KEY.clone();
    ReplicaItem { key, object, dots: Vec::new(), stamp: None }
}
