//! One client's transaction, while it waits for a group or runs in one.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::driver::SpanningOp;
use super::fetches::Fetches;
use super::subject::{first_key, take_command};
use crate::api::deadline::Deadline;
use crate::api::transaction::absent_at;
use crate::api::{
    Attempt, Command, Condition, Fault, Op, Page, Reply, Request, RequestId, Transaction, Written,
};
use crate::causality::Dot;
use crate::hash::{Key, Token};
use crate::planted::{Bug, planted};
use crate::redis::eval::{self, Access, Keyspace, Stop, typed};
use crate::redis::{Evaluated, Value};
use crate::shard::calls::Context;
use crate::shard::consensus::request_name;
use crate::shard::protocol::Origin;
use crate::shard::protocol::consensus::reads;
use crate::shard::protocol::steps::{RequestName, Version};
use crate::time::Mono;

#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) origin: Origin,
    /// The options of the client's request.
    pub(crate) request: Request,
    pub(crate) command: Command,
    /// Keys to read in any case: those that a script may use, and those that others want too.
    pub(crate) guesses: Vec<Key>,
    deadline: Deadline,
}

impl Member {
    pub(crate) fn new(now: Mono, origin: Origin, mut request: Request, guesses: Vec<Key>) -> Self {
        let (command, deadline) =
            (take_command(&mut request), Deadline::after(now, request.left_ms));
        Self { origin, request, command, guesses, deadline }
    }

    pub(crate) fn begin_alone(self, cx: &mut Context<'_>) {
        let left_ms = self.left_ms(cx.now.mono);
        let op = Op::Conditional(Box::new(self.command));
        let request = Request { op, left_ms, ..self.request };
        SpanningOp::begin(cx, self.origin, request, self.guesses, None);
    }

    pub(super) fn left_ms(&self, now: Mono) -> u32 {
        self.deadline.for_next_round(&self.request, now, 0).left_ms(now)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.command.keys().chain(&self.guesses)
    }

    pub(crate) fn transaction(&self) -> Option<&Transaction> {
        if let Command::Transaction(transaction) = &self.command { Some(transaction) } else { None }
    }

    /// The request id, if the client chose one.
    pub(crate) fn id(&self) -> Option<RequestId> {
        self.request.request_id.filter(|id| id.is_given())
    }

    /// The name under which a retry looks for the result.
    pub(super) fn name(&self) -> Option<RequestName> {
        let name = request_name(self.id()?, &self.command, self.request.attempt == Attempt::Again);
        Some(RequestName { token: first_key(&self.command).token, ..name })
    }

    fn watched(&self) -> &[(Key, Version)] {
        self.transaction().map_or(&[], |transaction| &transaction.watched)
    }

    /// The watched keys that were absent. Only a leader knows whether one has come and gone.
    pub(super) fn watched_absences(&self) -> impl Iterator<Item = &(Key, Version)> {
        self.watched().iter().filter(|(_, version)| absent_at(version).is_some())
    }

    pub(super) fn may_use(&self, key: &Key) -> bool {
        let scope = self.transaction().and_then(|transaction| transaction.scope.as_ref());
        scope.is_none_or(|scope| scope.has_key(key))
    }

    /// Whether only the leader of a watched key can tell if a reader would notice its change: the
    /// winner is the same, or is a plain write, which may be another attempt of the watched one.
    pub(super) fn has_doubtful_watch(&self, fetches: &Fetches) -> bool {
        self.watched().iter().any(|(key, watched)| {
            let fetched = &fetches.keys[key].version;
            let may_be_same = |winner: &Dot| !winner.actor.is_log() || watched.contains(winner);
            fetched != watched
                && absent_at(fetched).or(absent_at(watched)).is_none()
                && fetched.first().is_some_and(may_be_same)
        })
    }

    /// Whether a watched key has changed, before the group or within it.
    pub(super) fn has_lost_watch(&self, keyspace: &Keyspace<'_>, fetches: &Fetches) -> bool {
        self.watched().iter().any(|(key, watched)| {
            let fetched = &fetches.keys[key].version;
            let is_same =
                fetched == watched || absent_at(fetched).and(absent_at(watched)).is_some();
            if planted(Bug::GroupHidesWrites) {
                return !is_same;
            }
            !is_same || keyspace.has_changed(key)
        })
    }

    /// Runs the transaction after the earlier members of its group.
    pub(super) fn run(
        &self,
        keyspace: &mut Keyspace<'_>,
        has_lost_watch: bool,
    ) -> Result<Reply, Stop> {
        for (key, _) in self.watched() {
            keyspace.exists(key);
        }
        let reply = match self.transaction() {
            Some(_) if has_lost_watch => Evaluated::of(Value::NullArray).into_reply(),
            Some(transaction) => Evaluated::of(eval::run(keyspace, transaction)?).into_reply(),
            None if let Command::Get { key } = &self.command => {
                Reply::Read(typed::read(keyspace, key)?)
            }
            None if let Command::GetMany { keys } = &self.command => {
                let item = |key: &Key| Ok((key.clone(), Some(typed::read(keyspace, key)?)));
                let items = keys.iter().map(item).collect::<Result<_, Fault>>()?;
                Reply::Page(Page { items, next: Token(0) })
            }
            None if let Some(key) = self.command.key() => self.run_write(keyspace, key)?,
            None => self.run_batch(keyspace)?,
        };
        if self.id().is_some() {
            // The lock on this key holds back a retry until the result is stored.
            keyspace.exists(&first_key(&self.command));
        }
        Ok(reply)
    }

    pub(super) fn value_bytes_max(&self) -> u64 {
        if let Command::Append { bytes_max, .. } = self.command {
            return bytes_max;
        }
        self.transaction().map_or(u64::MAX, |own| own.value_bytes_max)
    }

    /// Adds to a reply what depends on how the keys were `used`.
    pub(super) fn complete(&self, reply: &mut Reply, used: &[(Key, Access)], fetches: &Fetches) {
        if let Reply::Written(Written { existed, previous, .. }) = reply
            && used.iter().all(|(_, access)| *access == Access::Read)
            && !matches!(self.command, Command::Delete { condition: Condition::Always, .. })
        {
            *reply = Reply::Unchanged { existed: *existed, shown: previous.take() };
        }
        let Some(session) = &self.request.session else { return };
        // A session must never see less than it has read here.
        let dots = |key: &Key| fetches.keys[key].version.iter().copied().filter(|dot| dot.seq > 0);
        if let Reply::Evaluated { result, .. } = reply {
            for (key, _) in used {
                result.events.extend(dots(key).map(|dot| (fetches.partition(key), dot)));
            }
        }
        for (read, key) in reads(reply).into_iter().zip(self.command.keys()) {
            read.unsettled.join(&session.seen);
            dots(key).for_each(|dot| read.unsettled.add(dot));
        }
    }

    /// Runs a write of one key. Its dot is known only after the commit.
    fn run_write(&self, keyspace: &mut Keyspace<'_>, key: &Key) -> Result<Reply, Stop> {
        let is_blind = matches!(self.command, Command::Set { condition: Condition::Always, .. });
        let existed = !is_blind && keyspace.exists(key);
        let previous = typed::run(keyspace, &self.command, self.request.previous)?;
        Ok(Reply::Written(Written {
            dot: Dot::default(),
            existed,
            context: Bytes::new(),
            acks_home: 0,
            acks_fallback: 0,
            siblings: keyspace.exists(key).into(),
            previous,
        }))
    }

    /// Runs an MSET or a DEL.
    fn run_batch(&self, keyspace: &mut Keyspace<'_>) -> Result<Reply, Stop> {
        let count = if let Command::DeleteMany { keys } = &self.command {
            let mut seen = BTreeSet::new();
            keys.iter().filter(|&key| seen.insert(key) && keyspace.exists(key)).count()
        } else {
            self.command.keys().count()
        };
        typed::run(keyspace, &self.command, false)?;
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        Ok(Reply::BatchWritten { count, isolated: true, events: Vec::new() })
    }
}
