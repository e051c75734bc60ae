//! Runs a command on fetched keys, and divides what it has used and changed among the partitions.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use rand::RngExt;

use super::fetches::Fetches;
use super::group::Group;
use super::scouting::{Reach, guess_keys};
use super::subject::Subject;
use crate::api::collection::hash::Summary;
use crate::api::collection::paged::{Generation, Head, PageId, PageWrites, Paged};
use crate::api::transaction::absent_at;
use crate::api::{Command, Fault, Page, Reply, Rerun, Transaction};
use crate::hash::{Key, PartitionId, Token};
use crate::limits::{
    ANSWER_BYTES_MAX, BATCH_BYTES_MAX, COLLECTION_PAGE_BYTES, TRANSACTION_BYTES_MAX,
};
use crate::redis::eval::{BulkBudget, Effect, Environment, Keyspace, Stop, typed};
use crate::redis::notifications::KeyEvent;
use crate::redis::transaction::has_only_scripts;
use crate::redis::{Evaluated, cannot_list, eval, trace};
use crate::shard::calls::Context;
use crate::shard::consensus::answer_too_long;
use crate::shard::protocol::steps::{Change, KeyUse, KeyValue, Part};

/// The steps that a run is charged to the shard's turn for each key that it loads.
const KEY_STEPS: u64 = 20;
/// How often scripts that share a commit may miss keys. Each time, all of them run again.
pub(super) const SHARED_MISSES_MAX: usize = 8;

/// What an attempt will do and reply if the keys that it has read are unchanged.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) reply: Reply,
    /// What the coordinator publishes or traces, and what the home publishes.
    pub(super) published: Vec<(Bytes, Bytes)>,
    pub(super) messages: Vec<(Bytes, Bytes)>,
    pub(super) shares: BTreeMap<PartitionId, Share>,
    /// Whether a command has looked at a value.
    pub(super) has_read: bool,
}

/// The part of one partition.
#[derive(Debug, Default)]
pub(super) struct Share {
    pub(super) uses: BTreeMap<Key, KeyUse>,
    pages: PageWrites,
    key_events: Vec<KeyEvent>,
}

/// One run of the commands.
struct Run<'a, 'c> {
    cx: &'a mut Context<'c>,
    fetches: &'a Fetches,
    group: Option<&'a mut Group>,
    page_bytes: usize,
    /// The pages that the run lacks.
    cold: BTreeSet<PageId>,
    /// The size of the collections that move to another partition.
    moved_bytes: usize,
    /// Set if the run has missed a key.
    reach: Reach,
}

impl Plan {
    pub(super) fn new(reply: Reply) -> Self {
        let (published, messages) = (Vec::new(), Vec::new());
        Self { reply, published, messages, shares: BTreeMap::new(), has_read: false }
    }

    /// A reply that depends on all fetched keys.
    fn reading_all(fetches: &Fetches, reply: Reply) -> Self {
        let mut plan = Self::new(reply);
        fetches.keys.keys().for_each(|key| plan.check(fetches, key));
        plan
    }

    pub(super) fn writes(&self) -> bool {
        self.shares.values().flat_map(|share| share.uses.values()).any(|used| used.change.is_some())
    }

    /// Fails if the moved collections and the other writes are too large together. The margin is
    /// for the inner pages of trees.
    fn check_size(&self) -> Result<(), Fault> {
        let uses = || self.shares.values().flat_map(|share| share.uses.values());
        let values = uses().map(|used| match &used.change {
            Some(Change::Store { value, .. }) => value.payload.len(),
            Some(Change::Delete { .. }) | None => 0,
        });
        let bytes: usize =
            values.chain(self.shares.values().map(|share| share.pages.bytes())).sum();
        if bytes > TRANSACTION_BYTES_MAX + BATCH_BYTES_MAX {
            return Err(Fault::BatchTooLarge { keys: uses().count() as u64, bytes: bytes as u64 });
        }
        Ok(())
    }

    /// Whether the plan depends on a key that the attempt has skipped.
    pub(super) fn needs_skipped_key(&self) -> bool {
        let mut uses = self.shares.values().flat_map(|share| share.uses.values());
        uses.any(|used| used.version.as_ref().is_some_and(Vec::is_empty))
    }

    /// Makes a key take part, whatever it holds.
    pub(super) fn lock(&mut self, fetches: &Fetches, key: &Key) -> &mut KeyUse {
        self.share(fetches, key).uses.entry(key.clone()).or_default()
    }

    fn check(&mut self, fetches: &Fetches, key: &Key) {
        self.lock(fetches, key).version = Some(fetches.keys[key].version.clone());
    }

    fn share(&mut self, fetches: &Fetches, key: &Key) -> &mut Share {
        self.shares.entry(fetches.partition(key)).or_default()
    }
}

impl Share {
    pub(super) fn into_part(self) -> (Vec<Key>, Part) {
        let (keys, uses) = self.uses.into_iter().unzip();
        (keys, Part { uses, pages: self.pages, key_events: self.key_events, flush: None })
    }
}

/// Runs a command at a time and with a random seed. Returns `None` if it needs further fetches.
pub(super) fn evaluate(
    cx: &mut Context<'_>,
    subject: &mut Subject,
    fetches: &mut Fetches,
    ((unix_ms, time_us), seed): ((u64, u64), u64),
) -> Option<Plan> {
    let (command, group) = (&subject.command, subject.group.as_mut());
    if let Command::GetMany { keys } = command {
        return Some(Plan::reading_all(fetches, read_many(fetches, keys)));
    }
    // Only the leader of a key decides that it or one of its fields has expired.
    let values = fetches.keys.values().flat_map(|fetched| &fetched.value);
    let ends = values.flat_map(|value| {
        let summary = Summary::split(value.kind, &value.payload).unwrap_or_default().0;
        [value.expiry_ms, summary.next_ms]
    });
    let unix_ms = ends.filter_map(|at_ms| at_ms.checked_sub(1)).fold(unix_ms, u64::min);
    let page_bytes = cx.partitions.chunked.page_bytes.unwrap_or(COLLECTION_PAGE_BYTES);
    let transaction =
        if let Command::Transaction(transaction) = command { Some(transaction) } else { None };
    let environment = Environment {
        unix_ms,
        time_us,
        seed,
        value_bytes_max: transaction.map_or(u64::MAX, |transaction| transaction.value_bytes_max),
        page_bytes: Some(page_bytes),
        spent_steps: 0,
    };
    let mut run = Run {
        cx,
        fetches,
        group,
        page_bytes,
        cold: BTreeSet::new(),
        moved_bytes: 0,
        reach: Reach::default(),
    };
    let (result, cold, reach) = (run.plan(command, environment), run.cold, run.reach);
    let wanted = match result {
        Ok(plan) => return Some(plan),
        Err(Stop::Aborted(fault)) => Err(fault),
        Err(Stop::Unlisted) => Err(cannot_list()),
        Err(Stop::Missing(_))
            if fetches.misses.len() >= SHARED_MISSES_MAX
                && transaction.is_some_and(Transaction::is_run) =>
        {
            Err(Rerun::RunTooLong.into_fault())
        }
        Err(Stop::Missing(mut keys)) => {
            if let Some(script) = transaction.filter(|_| 2 * keys.len() < reach.keys) {
                keys.append(&mut guess_keys(cx, script, environment, fetches, reach));
            }
            fetches.want_missing(keys)
        }
        Err(Stop::Cold) => Ok(()),
    };
    if let Err(fault) = wanted {
        // The cause may be that the keys were not read at one instant.
        let reply = Reply::Fault(fault);
        return Some(Plan { has_read: true, ..Plan::reading_all(fetches, reply) });
    }
    fetches.want_pages(cold);
    None
}

fn read_many(fetches: &Fetches, keys: &[Key]) -> Reply {
    let entries =
        keys.iter().filter_map(|key| fetches.reads.get(key)).flat_map(|read| &read.siblings);
    if entries.map(|entry| entry.payload.len()).sum::<usize>() > ANSWER_BYTES_MAX {
        return Reply::Fault(answer_too_long());
    }
    let items = keys.iter().map(|key| (key.clone(), fetches.reads.get(key).cloned())).collect();
    Reply::Page(Page { items, next: Token(0) })
}

/// Runs a transaction, an MSET or a DEL. The plan has no effects yet.
fn run_command(
    keyspace: &mut Keyspace<'_>,
    command: &Command,
    fetches: &Fetches,
) -> Result<Plan, Stop> {
    if let Command::Transaction(transaction) = command {
        let mut plan = Plan::new(Evaluated::of(eval::run(keyspace, transaction)?).into_reply());
        transaction.watched.iter().for_each(|(key, _)| plan.check(fetches, key));
        return Ok(plan);
    }
    typed::run(keyspace, command, false)?;
    let written = |count: usize| Reply::BatchWritten {
        count: u32::try_from(count).unwrap_or(u32::MAX),
        isolated: true,
        events: Vec::new(),
    };
    Ok(if matches!(command, Command::DeleteMany { .. }) {
        let existing =
            fetches.keys.values().filter(|fetched| absent_at(&fetched.version).is_none());
        Plan::reading_all(fetches, written(existing.count()))
    } else {
        Plan::new(written(command.keys().count()))
    })
}

impl Run<'_, '_> {
    fn plan(&mut self, command: &Command, environment: Environment) -> Result<Plan, Stop> {
        let fetches = self.fetches;
        let source = &mut |id| fetches.page(id, &mut self.cold);
        let view = self.cx.view;
        let buckets = |id| view.require_layout()?.destination(id);
        let may_rerun = self.group.is_some()
            || matches!(command, Command::Transaction(own) if has_only_scripts(own));
        let mut keyspace = Keyspace::new(environment, fetches.values())
            .with_buckets(&buckets)
            .with_pages(source)
            .with_budget(BulkBudget::new(self.cx.node_memory(), true))
            .with_reruns(may_rerun)
            .with_events(self.cx.partitions.stream.wants_key_events);
        let result = match &mut self.group {
            Some(members) => members.run(&mut keyspace, fetches).map(|messages| {
                let reply = Evaluated::for_receivers(messages.len()).into_reply();
                Plan { messages, ..Plan::new(reply) }
            }),
            None => run_command(&mut keyspace, command, fetches),
        };
        let steps = keyspace.steps() + KEY_STEPS * fetches.keys.len() as u64;
        self.cx.turn_budget.spend(self.cx.now.mono, steps);
        if matches!(result, Err(Stop::Missing(_))) {
            self.reach = Reach { steps: keyspace.steps(), keys: keyspace.read_keys().count() };
        }
        let mut plan = result?;
        plan.published = keyspace.take_published();
        if let Command::Transaction(own) = command
            && own.orders_messages
            && command.is_write()
        {
            plan.messages = trace::take_messages(&mut plan.published, own.is_traced);
        }
        for key in keyspace.read_keys() {
            plan.check(fetches, key);
            plan.has_read = true;
        }
        for event in keyspace.take_events() {
            plan.share(fetches, &event.key).key_events.push(event);
        }
        for (key, effect) in keyspace.into_effects() {
            let share = plan.share(fetches, &key);
            match self.change(fetches.partition(&key), effect, &mut share.pages) {
                Ok(change) => share.uses.entry(key).or_default().change = Some(change),
                // The other collections name their cold pages too.
                Err(Stop::Cold) => {}
                Err(stop) => return Err(stop),
            }
        }
        if self.moved_bytes > BATCH_BYTES_MAX {
            plan.check_size()?;
        }
        if self.cold.is_empty() { Ok(plan) } else { Err(Stop::Cold) }
    }

    /// Turns an effect into plain data, which the leader of `partition` can apply without a read.
    fn change(
        &mut self,
        partition: PartitionId,
        effect: Effect,
        pages: &mut PageWrites,
    ) -> Result<Change, Stop> {
        let (mut collection, expiry_ms, keeps_value) = match effect {
            Effect::Delete { was_set } => return Ok(Change::Delete { was_set }),
            Effect::Store { kind, payload, expiry_ms, keeps_value } => {
                if Head::decode(kind, &payload).is_none() {
                    let value = KeyValue { kind, payload, expiry_ms };
                    return Ok(Change::Store { value, keeps_value });
                }
                (Paged::open(kind, payload, self.page_bytes), expiry_ms, keeps_value)
            }
            Effect::StoreInPages { collection, expiry_ms } => (*collection, expiry_ms, false),
        };
        if let Some(alias) = collection.head().map(|head| head.generation) {
            match self.fetches.generation_in(partition, alias) {
                Some(generation) => collection.set_generation(generation),
                None => collection = self.copy(collection)?,
            }
        }
        let kind = collection.kind();
        let payload = pages.add(collection, Generation::of_random(self.cx.random.random()));
        Ok(Change::Store { value: KeyValue { kind, payload, expiry_ms }, keeps_value })
    }

    /// Pages stay in their partition, so a collection that moves to another partition needs new
    /// pages.
    fn copy(&mut self, mut collection: Paged) -> Result<Paged, Stop> {
        let kind = collection.kind();
        self.moved_bytes += collection.bytes();
        let budget = BulkBudget::new(self.cx.node_memory(), true);
        budget.check_copy(kind, self.moved_bytes, TRANSACTION_BYTES_MAX)?;
        let inline = collection.inline(&mut |id| self.fetches.page(id, &mut self.cold))?;
        Ok(Paged::open(kind, inline, self.page_bytes).into_new())
    }
}
