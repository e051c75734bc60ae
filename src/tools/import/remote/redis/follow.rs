//! `--follow`: copies everything, and then every key that changes, until a signal comes.
//!
//! Commands are not replayed. A changed key is read again and replaces its copy, which is safe to
//! repeat, and works for commands that Peerage lacks or whose keys lie in several partitions.
//! Invariant: a key is read after the last change that its batch has for it, so once a batch is
//! stored, the copy is at least as new as the offsets at which it was taken.
//!
//! * Redis makes one snapshot at the start. Each change to a collection dumps all of it, at most 20
//!   times a second, so a large and busy one raises the lag and slows Redis.
//! * Until the cut-over, keys arrive in any order, and transactions are not atomic.
//! * `WAIT` and `INFO replication` count the import as a replica. It reports one byte beyond what
//!   Peerage has stored, so that `FAILOVER` cannot choose it.
//! * `FLUSHDB`, `FLUSHALL` and `SWAPDB` are followed: flushing Redis deletes the keys that this
//!   run copied, unless they were written in Peerage since.
//! * A lost connection resumes from Redis's backlog, or else copies everything again.
//! * A shutdown, a failover or a new primary stops the import with exit code 1. Slots may move
//!   between existing primaries; after an atomic migration everything may be copied again.
//! * The import also holds the names of changed keys and the collections in flight in memory,
//!   besides about 25 bytes a key.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{io, thread};

use peerage_client::Call;
use peerage_core::limits::PAGE_KEYS_MAX;

use super::census::Census;
use super::changes::{Batch, Changes};
use super::replica::{Context, Replica};
use super::server::Server;
use super::{Check, PAGE_KEYS, Redis, lag};
use crate::tools::client::retry;
use crate::tools::failure::Failure;
use crate::tools::host::Progress;
use crate::tools::import::check::{ExtraKeys, Target};
use crate::tools::import::remote::Remote;
use crate::tools::import::sink::Sink;

/// The pause between two batches, in which the writes of a hot key add up to one.
const BATCH_PAUSE: Duration = Duration::from_millis(50);
/// How often the roles of the servers are checked.
const TOPOLOGY_PERIOD: Duration = Duration::from_secs(2);

/// Is called once changes are being received. Returns the flag that signals the cut-over.
pub(crate) type CutOver = Rc<dyn Fn() -> Result<Arc<AtomicBool>, Failure>>;

/// What the copying thread works with.
struct Follower<'a> {
    changes: &'a Changes,
    progress: &'a Progress,
    target: &'a mut Target,
    is_cut_over: Arc<AtomicBool>,
}

impl Redis {
    /// Returns the census at the signal.
    pub(super) fn follow(
        &mut self,
        cut_over: &CutOver,
        target: &mut Target,
        sink: &mut Sink<'_, '_>,
    ) -> io::Result<Option<Census>> {
        let (changes, databases, progress) =
            (Changes::default(), self.databases.clone(), sink.progress);
        thread::scope(|scope| {
            let mut run = || {
                for (primary, server) in self.servers[..self.primaries].iter().enumerate() {
                    let (changes, databases) = (&changes, &databases);
                    let context = Context { primary, changes, databases, progress };
                    let replica = Replica::start(server, context).map_err(|why| {
                        io::Error::other(format!(
                            "cannot become a replica of {}: {why}",
                            server.addr
                        ))
                    })?;
                    scope.spawn(|| replica.run());
                    let polled = Server::open(&server.addr, &server.login)?;
                    scope.spawn(move || lag::poll(polled, context));
                }
                scope.spawn(|| lag::report(&changes, progress));
                let is_cut_over = cut_over().map_err(io::Error::other)?;
                Follower { changes: &changes, progress, target, is_cut_over }.run(self, sink)
            };
            let result = run();
            changes.lock().is_over = true;
            result
        })
    }

    /// The present replication offset of each primary.
    fn offsets(&mut self) -> io::Result<Vec<u64>> {
        self.servers[..self.primaries].iter_mut().map(|it| it.retrying(Server::offset)).collect()
    }

    /// Copies these keys, and deletes those that the source no longer has.
    fn refresh(
        &mut self,
        (primary, database): (usize, u64),
        names: Vec<Vec<u8>>,
        sink: &mut Sink<'_, '_>,
    ) -> io::Result<()> {
        for key in self.fetch(primary, database, names, sink)? {
            if let Some(line) = self.databases.deletion(&key) {
                sink.put(Ok(line));
            }
        }
        Ok(())
    }
}

impl Follower<'_> {
    fn run(&mut self, redis: &mut Redis, sink: &mut Sink<'_, '_>) -> io::Result<Option<Census>> {
        self.copy_everything(redis, sink)?;
        let (mut goal, mut census, mut checked_at) = (None, None, Duration::ZERO);
        while !sink.is_stopped() {
            if goal.is_none() && self.is_cut_over.load(Ordering::Relaxed) {
                census = redis.census()?;
                goal = Some(redis.offsets()?);
            }
            let (batch, offsets) = {
                let mut state = self.changes.lock();
                state.storing = (state.waiting.since, state.waiting.key_count());
                (std::mem::take(&mut state.waiting), state.received.clone())
            };
            self.apply(batch, redis, sink)?;
            let is_reached = |goal: &Vec<u64>| offsets.values().zip(goal).all(|(at, to)| at >= to);
            let is_done = goal.as_ref().is_some_and(is_reached);
            if is_done || self.progress.elapsed() >= checked_at + TOPOLOGY_PERIOD {
                redis.census()?;
                redis.check_slots()?;
                checked_at = self.progress.elapsed();
            }
            if is_done || sink.is_stopped() {
                break;
            }
            self.changes.lock().stored = offsets;
            self.progress.clock.pause(BATCH_PAUSE);
        }
        if !sink.is_stopped() {
            redis.report_open_slots(sink)?;
            sink.say("applied every change that Redis had made before the signal");
        }
        Ok(census)
    }

    fn copy_everything(&mut self, redis: &mut Redis, sink: &mut Sink<'_, '_>) -> io::Result<()> {
        for database in redis.list_databases(sink)? {
            let check = || {
                if self.is_cut_over.load(Ordering::Relaxed) {
                    return Err(io::Error::other("a signal came before every key was copied"));
                }
                check_link(self.changes)
            };
            redis.copy_keys(database, sink, &check, None)?;
        }
        // An earlier run may have copied keys that Redis has deleted since.
        if sink.settle() && sink.existing().policy.extra != ExtraKeys::Keep {
            self.target.delete_extra(&redis.buckets(sink), sink).map_err(io::Error::other)?;
        }
        if !sink.settle() {
            return Ok(());
        } else if sink.existing().refused() > 0 {
            return Err(io::Error::other(
                "Peerage already has keys that differ from those of Redis, as listed above. To \
                 make it equal to Redis, add --replace --delete-extra.",
            ));
        }
        sink.say(
            "copied every key; following changes. To cut over, stop the writers of Redis and \
             press Ctrl-C",
        );
        Ok(())
    }

    /// Returns when the batch is stored, or when the import has stopped.
    fn apply(
        &mut self,
        batch: Batch,
        redis: &mut Redis,
        sink: &mut Sink<'_, '_>,
    ) -> io::Result<()> {
        let Batch { keys, mut databases, has_everything, left_out, .. } = batch;
        let changes = self.changes;
        let check = || check_link(changes);
        for what in left_out {
            sink.put(Err(what));
        }
        if has_everything {
            databases.extend(redis.list_databases(sink)?);
        }
        for database in databases {
            self.refresh_copied(database, redis, sink, &check)?;
            redis.copy_keys(database, sink, &check, None)?;
        }
        for (place, names) in keys {
            let mut names = names.into_iter().peekable();
            while names.peek().is_some() && !sink.is_stopped() {
                check()?;
                redis.refresh(place, names.by_ref().take(PAGE_KEYS).collect(), sink)?;
            }
        }
        if sink.settle() {
            changes.lock().storing = (None, 0);
        }
        check()
    }

    /// Refreshes the keys of the target that came from this database. Its other keys stay.
    fn refresh_copied(
        &mut self,
        database: u64,
        redis: &mut Redis,
        sink: &mut Sink<'_, '_>,
        check: Check<'_>,
    ) -> io::Result<()> {
        let bucket = redis.databases.bucket(database);
        let copied = sink.ledger.take(&bucket);
        let mut next = (copied.count(&bucket) > 0).then_some(0);
        while let Some(cursor) = next.filter(|_| !sink.is_stopped()) {
            check()?;
            let scan = Call::scan(cursor, PAGE_KEYS_MAX as u64).text("bucket", &bucket);
            let Target { client, level } = &mut *self.target;
            let answer = retry::call_unless(client, &level.apply(scan), &["no_bucket"]);
            let Some(answer) = answer.map_err(io::Error::other)? else { break };
            let page = answer.page().map_err(io::Error::other)?;
            let names = page.records.into_iter().map(|record| record.key);
            let names = names.filter(|name| copied.has(&bucket, name));
            redis.refresh((0, database), names.collect(), sink)?;
            next = page.next;
        }
        Ok(())
    }
}

/// Fails if changes can no longer be received.
fn check_link(changes: &Changes) -> io::Result<()> {
    changes.lock().error.clone().map_or(Ok(()), |why| Err(io::Error::other(why)))
}
