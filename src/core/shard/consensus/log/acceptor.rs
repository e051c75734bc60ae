//! The durable state of a Paxos acceptor: its promise and the last entry that it accepted.
//!
//! It is one record per partition, in a bucket that never leaves the node and that the store syncs
//! at every durability level. One entry is enough, because a replica accepts an entry only after it
//! has applied all earlier ones.
//!
//! A replica that may have lost the record (an emptied or restored disk, corruption, a partition
//! that is new to it) has no vote. It draws a random ticket, and votes again once a leader presents
//! that ticket. Such a leader began its ballot after the loss, with promises from enough other
//! replicas to meet every majority, so it knows everything that the forgotten votes could decide.
//!
//! If so many replicas lose their records that the rest do not meet every majority, the log waits
//! for all replicas and continues from what is left. Acknowledged writes can be lost then.
//!
//! The log does not survive a loss that leaves no trace, such as a disk that drops its last synced
//! write before a crash. If that takes a vote, and the other replica that voted misses the next
//! election, an entry can be decided twice, and the keys of both versions can lose their values.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use rand::RngExt;
use serde::{Deserialize, Serialize};

use crate::api::Cause;
use crate::causality::{Actor, Dot, Entry, Object, VersionVector};
use crate::hash::{Key, Token};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::Reader;
use crate::shard::consensus::env::Env;
use crate::shard::protocol::ACCEPTOR_BUCKET;
use crate::shard::protocol::consensus::{Ballot, LogEntry, Vote, VoterStatus};
use crate::shard::replica::{Duty, Lookup, Record};
use crate::time::{Hlc, Mono};

/// What a typical record takes besides its keys and values, in bytes.
const RECORD_OVERHEAD_BYTES: usize = 320;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Acceptor {
    promised: Ballot,
    vote: Option<Vote>,
    is_lost: bool,
    #[serde(skip)]
    ticket: u64,
    /// When it accepted its entry, or read the record.
    #[serde(skip)]
    voted_at: Mono,
}

impl Acceptor {
    /// Reads the record. `None` = it is being read from disk.
    pub(crate) fn load(env: &mut Env<'_, '_>) -> Option<Self> {
        let key = key(env);
        let found: Option<Self> = match env.cx.loader.get(env.cx.table, &key, Reader::Consensus).0 {
            Lookup::Absent => Some(Self::default()),
            Lookup::Found(object) => {
                object.entries.first().and_then(|entry| postcard::from_bytes(&entry.payload).ok())
            }
            Lookup::Unknown => None,
            Lookup::Cold => {
                env.is_stalled = true;
                return None;
            }
        };
        let is_corrupt = found.is_none();
        let mut acceptor = found.unwrap_or_default();
        (acceptor.ticket, acceptor.voted_at) = (env.cx.random.random(), env.now());
        if planted(Bug::LogPromiseVolatile) {
            acceptor.promised = Ballot::default();
        }
        if is_corrupt {
            acceptor.lose(env);
        }
        Some(acceptor)
    }

    pub(crate) fn promised(&self) -> Ballot {
        self.promised
    }

    pub(crate) fn vote(&self) -> Option<&Vote> {
        self.vote.as_ref()
    }

    pub(crate) fn voted_at(&self) -> Mono {
        self.voted_at
    }

    /// The ticket that readmits it, if it has no vote.
    pub(crate) fn ticket(&self) -> Option<u64> {
        self.is_lost.then_some(self.ticket)
    }

    pub(crate) fn status(&self, env: &Env<'_, '_>) -> VoterStatus {
        if env.owned().may(Duty::Vote) {
            self.ticket().map_or(VoterStatus::Voter, |ticket| VoterStatus::Lost { ticket })
        } else {
            VoterStatus::NotReady
        }
    }

    /// Gives up its vote, durably: the record may say less than this replica once promised.
    pub(crate) fn lose(&mut self, env: &mut Env<'_, '_>) {
        if !self.is_lost && !planted(Bug::LogVoteAfterLoss) {
            self.is_lost = true;
            self.ticket = env.cx.random.random();
            self.store(env);
        }
    }

    /// Takes its vote back under a ballot that presented its ticket.
    pub(crate) fn readmit(&mut self, env: &mut Env<'_, '_>, ballot: Ballot) {
        sometimes!("a replica that had lost its log record got its vote back");
        self.is_lost = false;
        self.promised = ballot;
        self.store(env);
    }

    /// Promises to reject lower ballots.
    pub(crate) fn promise(&mut self, env: &mut Env<'_, '_>, ballot: Ballot) {
        assert!(ballot >= self.promised, "a promise is never taken back");
        if ballot > self.promised {
            self.promised = ballot;
            self.store(env);
        }
    }

    /// Accepts an entry, unless it has accepted this one or a later one.
    pub(crate) fn accept(&mut self, env: &mut Env<'_, '_>, vote: Vote) {
        assert!(vote.0 >= self.promised, "a promise is never taken back");
        if self.vote.as_ref().is_none_or(|old| rank(old) < rank(&vote)) {
            self.promised = vote.0;
            (self.vote, self.voted_at) = (Some(vote), env.now());
            self.store(env);
        }
    }

    /// Casts the vote that decides an entry, and applies the entry in the same put. `kept` is all
    /// that remains of it if that succeeds. With `is_implied`, the applied writes are proof enough
    /// of the vote, and the record is left as it is. Returns whether the entry is applied.
    pub(crate) fn decide(
        &mut self,
        env: &mut Env<'_, '_>,
        (ballot, entry): Vote,
        kept: Arc<LogEntry>,
        is_implied: bool,
    ) -> bool {
        assert!(ballot >= self.promised, "a promise is never taken back");
        let (mut records, _) = env.merge(&entry);
        let is_applied = env.has_applied(entry.head.last);
        let had_values = self.vote.as_ref().is_none_or(|(_, old)| !old.items.is_empty());
        self.vote = Some((ballot, if is_applied { kept } else { entry }));
        (self.promised, self.voted_at) = (ballot, env.now());
        if !is_implied || !is_applied || had_values || records.is_empty() {
            records.insert(0, self.record(env));
        } else {
            for record in &mut records {
                record.cause = Cause::Led;
            }
        }
        env.cx.partitions.store(env.cx.table, records, None);
        env.cx.table.require_sync();
        is_applied
    }

    /// Keeps only the head of its entry, which is applied here or can no longer be chosen.
    pub(crate) fn drop_values(&mut self, env: &mut Env<'_, '_>) {
        if let Some((_, entry)) = &mut self.vote {
            *entry = Arc::new(entry.without_values());
            self.store(env);
        }
    }

    /// Writes the record. Everything that this replica sends afterwards waits for the sync.
    pub(crate) fn store(&self, env: &mut Env<'_, '_>) {
        let record = self.record(env);
        env.cx.partitions.store(env.cx.table, [record].into(), None);
    }

    fn record(&self, env: &Env<'_, '_>) -> Box<Record> {
        let bytes = RECORD_OVERHEAD_BYTES + self.vote.as_ref().map_or(0, |(_, it)| it.bytes());
        let payload = postcard::to_extend(self, Vec::with_capacity(bytes))
            .expect("a record can be encoded into memory");
        // The entry needs a dot, but it is no event: no clock gains it.
        let entry = Entry::register(Dot { actor: Actor(0), seq: 1 }, Hlc(0), payload.into());
        let object = Object { entries: vec![entry], ctx: VersionVector::new() };
        Box::new(Record::without_event(key(env), env.partition, object))
    }
}

/// The order in which a new leader prefers votes.
pub(crate) fn rank((ballot, entry): &Vote) -> (Ballot, u64) {
    (*ballot, entry.head.id.index)
}

/// The record lies at the first token of its partition.
fn key(env: &Env<'_, '_>) -> Key {
    static KEY: LazyLock<Key> = LazyLock::new(|| Key::at(Token(0), ACCEPTOR_BUCKET, Bytes::new()));
    Key { token: env.tokens().0, ..KEY.clone() }
}
