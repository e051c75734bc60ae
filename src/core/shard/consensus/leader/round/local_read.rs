//! Reads the keys of a round from the leader's own store, in several steps if records are on disk.

use super::Round;
use super::listing::Lister;
use crate::api::Fault;
use crate::causality::Object;
use crate::hash::Key;
use crate::limits::{ANSWER_BYTES_MAX, LOG_SLOT_BYTES};
use crate::shard::calls::{COLD_READS_MAX, Fetch};
use crate::shard::consensus::commands;
use crate::shard::consensus::env::Env;
use crate::shard::consensus::leader::requests::Waiter;
use crate::shard::protocol::consensus::{Job, payload_bytes};

#[derive(Debug)]
pub(crate) struct LocalRead {
    lister: Option<Box<Lister>>,
    /// Bytes of the values that were read.
    bytes: usize,
    /// The position in the first request's keys at which the next step continues.
    resume_at: usize,
}

/// Why a local read has not finished.
pub(crate) enum ReadStop {
    /// The read needs a record from the disk, or another turn of the shard.
    Waiting,
    /// The request at this position cannot be served, usually because it reads too much.
    Refused(usize, Fault),
    /// A record is corrupt, so another replica must lead.
    Corrupt,
}

impl LocalRead {
    pub(super) fn new(waiters: &[Waiter]) -> Self {
        let lister = waiters.first().and_then(|first| Lister::for_task(&first.job.task));
        Self { lister: lister.map(Box::new), bytes: 0, resume_at: 0 }
    }

    pub(super) fn needs_listing(&self) -> bool {
        self.lister.is_some()
    }

    /// Returns how many requests have their keys. The others must wait for the next round.
    pub(crate) fn advance(
        &mut self,
        env: &mut Env<'_, '_>,
        round: &mut Round,
    ) -> Result<usize, ReadStop> {
        if let Some(lister) = &mut self.lister {
            lister.advance(env)?;
            round.snapshot.listing = self.lister.take().map(|lister| (*lister).finish());
        }
        let (mut waiting, mut count) = (0, 0);
        for waiter in &round.waiters {
            if count > 0 && self.bytes > 4 * LOG_SLOT_BYTES {
                break;
            }
            let skipped = if count == 0 { self.resume_at } else { 0 };
            for (index, key) in waiter.job.task.keys().enumerate().skip(skipped) {
                if count == 0 && waiting == 0 {
                    self.resume_at = index;
                }
                if round.snapshot.objects.contains_key(key) {
                    continue;
                }
                if self.bytes > 2 * ANSWER_BYTES_MAX {
                    return Err(ReadStop::Refused(count, commands::answer_too_long()));
                }
                let mut object = match fetch(env, key, round) {
                    Fetch::Found(object) => object,
                    Fetch::Corrupt if env.quorums.is_single() => {
                        round.corrupt.insert(key.clone());
                        env.owned().fill_context(key.token, Object::default())
                    }
                    Fetch::Corrupt => return Err(on_corrupt(env, (count, &waiter.job), key)),
                    Fetch::Waiting if waiting == COLD_READS_MAX => return Err(ReadStop::Waiting),
                    Fetch::Waiting => {
                        waiting += 1;
                        continue;
                    }
                };
                commands::mark_applied(env.cx.requests, key, round.retries_of(key), &mut object);
                self.bytes += payload_bytes(&object);
                round.snapshot.objects.insert(key.clone(), object);
            }
            count += 1;
        }
        if waiting > 0 { Err(ReadStop::Waiting) } else { Ok(count) }
    }
}

/// Another leader may have an intact copy of the key, unless a repair has found none.
#[cold]
fn on_corrupt(env: &mut Env<'_, '_>, (index, job): (usize, &Job), key: &Key) -> ReadStop {
    let is_blind = job.task.command().is_some_and(|it| commands::is_blind(it, job.previous));
    if env.cx.repairs.on_corrupt_key(env.cx.now.mono, key, is_blind) {
        ReadStop::Refused(index, Fault::Damaged { damaged: 1 })
    } else {
        ReadStop::Corrupt
    }
}

/// Reads a key. Siblings are always read with their values, because some may be written back.
fn fetch(env: &mut Env<'_, '_>, key: &Key, round: &Round) -> Fetch<Object> {
    let needs_value = round.wants_value(key);
    let fetched = if round.needs_timestamps && !needs_value {
        env.fetch_outline(key)
    } else {
        env.fetch(key, needs_value)
    };
    let has_siblings = matches!(&fetched, Fetch::Found(object) if object.entries.len() > 1);
    if has_siblings && !needs_value { env.fetch(key, true) } else { fetched }
}
