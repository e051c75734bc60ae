//! Key locks for batches: a shard locks its keys of a batch until every shard has locked its own,
//! then writes them as one part of an atomic WAL group.
//!
//! Invariants: a batch locks its shards in ascending order, and a shard locks its keys one by one
//! in ring order. All batches on a node thus use the same lock order and cannot deadlock. Each key
//! is locked before the next is awaited, and its object is retained, because a large record may be
//! evicted before the next cold one arrives. Once all shards hold their locks, the batch cannot
//! fail.
//!
//! Locks are released when the part is put, without waiting for durability. A read of a new value
//! is answered only once the whole group is durable, by which time every other part has been put.
//! So a reader that saw one new value never finds an older value of another key of the batch on
//! this node.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::pre_read::late_since;
use super::run::{self, OpenKey};
use crate::api::deadline::Deadline;
use crate::api::{BatchKind, Fault, Item};
use crate::causality::{Entry, NodeId, Object, Overwrite, VersionVector};
use crate::hash::{Key, PartitionId, Token};
use crate::limits::{SHARDS_MAX, TIMEOUT_MS_MAX, UNDURABLE_BYTES_MAX};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::held::Waits;
use crate::shard::calls::{Context, Fetch, Waiting, fetch};
use crate::shard::protocol::{CallId, HoldWork, Message, Nack, ReplicaItem, Seq, Verdict, faults};
use crate::shard::replica::{
    Duty, Group, Record, Records, Seen, Write, WriteEffect, WriteIdentity,
};
use crate::shard::replication::dedup::{old_ids, outdated};
use crate::shard::replication::holds;
use crate::shard::replication::serve::{self, REPLICATED_BYTES_MAX};
use crate::shard::replication::write::early;
use crate::time::Hlc;

/// Maximum lock requests per batch: one for each shard.
pub(crate) const HOLD_REQUESTS: usize = SHARDS_MAX as usize;
/// The inputs behind which a run waits for a key. Each run ahead of it takes an fsync, so on a hot
/// key it becomes a transaction, which shares its commit. But a transaction makes every run that
/// meets its locks another one, so chance collisions must not start any.
const RUN_QUEUE_MAX: usize = 4;

/// The batches in which this shard takes part.
#[derive(Debug, Default)]
pub(crate) struct BatchLocks {
    parts: BTreeMap<u64, Part>,
    /// The runs that this node leads, each with its put and the keys that stay locked until the
    /// verdict.
    runs: BTreeMap<u64, (Seq, Vec<OpenKey>)>,
}

/// Identifies one shard's part of a batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Address {
    /// The call to answer once all keys are locked.
    pub call: CallId,
    /// A partition of this shard.
    pub partition: PartitionId,
    /// The batch's id within this node.
    pub batch: u64,
}

/// The keys of one batch at this shard.
#[derive(Debug)]
struct Part {
    address: Address,
    /// Whether these keys come from a batch log, and must be written whatever their id has done.
    is_replay: bool,
    /// Whether they belong to a run, of this node or another.
    is_run: bool,
    /// Whether that run needs the verdict of a peer.
    is_tentative: bool,
    /// Changes whose keys are not locked yet, the next one last.
    left: Vec<Change>,
    /// Changes whose keys are locked, each with the key's stored object.
    taken: Vec<(Change, Object)>,
}

/// The change to one key.
#[derive(Debug)]
enum Change {
    Put(PartitionId, Write),
    Merge(PartitionId, ReplicaItem),
}

/// Applies one change. Returns the new record (or as `Err` the unchanged one), and the item to
/// replicate.
fn apply_change(
    cx: &mut Context<'_>,
    change: Change,
    stored: &Object,
    is_run: bool,
) -> (Result<Record, Record>, Option<(PartitionId, ReplicaItem)>) {
    let (key, partition) = (change.key().clone(), change.partition());
    let (record, item) = match change {
        Change::Put(_, write) => {
            let owned = cx.partitions.owned_mut(partition).expect("it was checked as owned");
            let minted = owned.mint(stored.clone(), write, cx.now.unix_ms);
            if let Some(stamp) = minted.stamp() {
                cx.requests.insert(key.token, stamp, cx.own_now);
            }
            let (record, item) = match minted.effect {
                WriteEffect::Change(record) => {
                    let item = owned.item(&record);
                    (Some(*record), item)
                }
                WriteEffect::Nothing(item, marked) => (marked.map(|record| *record), *item),
            };
            (record, Some((partition, item)))
        }
        Change::Merge(_, item) if is_run && run::is_known(cx, partition, &item) => (None, None),
        Change::Merge(_, item) => {
            let newest = item.object.entries.iter().map(|entry| entry.hlc).max();
            if newest.is_some_and(|hlc| !cx.observe_timestamp(hlc)) {
                cx.counters.clock_skews += 1;
            }
            (serve::absorb(cx, partition, Some(stored.clone()), item), None)
        }
    };
    let unchanged_record = || Record::without_event(key, partition, stored.clone());
    (record.ok_or_else(unchanged_record), item)
}

/// Whether this shard can do its part.
fn check_part(cx: &Context<'_>, work: &HoldWork) -> Result<(), Fault> {
    let too_much = || Err(faults::overloaded("too many writes are waiting for the disk"));
    match work {
        HoldWork::Put { given, kind, items, .. } => {
            for (partition, Item { key, value, .. }) in items {
                let identity = given.map(|id| WriteIdentity::of_item(id, *kind, key, value));
                if !matches!(kind, BatchKind::Replay(_)) {
                    cx.requests.check_identity(key.token, identity)?;
                }
                let owned = cx.partitions.owned(*partition).filter(|_| cx.view.serves(*partition));
                let owned = owned.ok_or_else(|| cx.view.fault_of(Nack::NotOwner))?;
                if let Some(condition) = owned.obstacle(Duty::LeadWrite) {
                    return Err(cx.refusal(condition));
                }
            }
            if cx.is_disk_overrun(UNDURABLE_BYTES_MAX) {
                return too_much();
            }
            let bytes = items.iter().map(|(_, item)| item.key.bytes.len() + item.value.len());
            if cx.table.headroom().is_some_and(|left| left < bytes.sum()) {
                return Err(Fault::DiskFull);
            }
            cx.require(Duty::StoreValues)?;
        }
        HoldWork::Merge(items) | HoldWork::Accept(items) => {
            let layout = cx.view.layout().ok_or_else(|| cx.view.fault_of(Nack::NotOwner))?;
            for (partition, item) in items {
                let is_right = item.key.token.partition(layout.partitions) == *partition;
                if !is_right || cx.partitions.owned(*partition).is_none() {
                    return Err(cx.view.fault_of(Nack::NotOwner));
                }
            }
            if cx.is_disk_overrun(REPLICATED_BYTES_MAX) || cx.hangs_with(1) {
                return too_much();
            }
            // The removal of a convergent member comes with the members that stay.
            let has_values = items.iter().any(|(partition, item)| {
                let is_known = |dot| {
                    cx.partitions.owned(*partition).is_some_and(|owned| owned.clock().contains(dot))
                };
                item.object.values().any(|entry| !entry.is_part() || !is_known(entry.dot))
            });
            if has_values {
                cx.require(Duty::StoreValues)?;
            }
        }
    }
    Ok(())
}

/// Fails if an earlier attempt of a write may have been forgotten here. A replay must go ahead, so
/// it takes the date of its id, and hides no write that followed such an attempt.
fn check_age(
    cx: &Context<'_>,
    partition: PartitionId,
    write: &mut Write,
    stored: &Object,
    is_replay: bool,
) -> Result<(), Fault> {
    let Some(WriteIdentity { id, .. }) = write.identity else { return Ok(()) };
    if !is_replay {
        outdated::check(cx, partition, &write.key, stored, id, write.done)?;
    }
    if write.done.is_some() || old_ids::holds_attempt(stored, id, write.value.as_ref()) {
        return Ok(());
    }
    if !is_replay {
        return old_ids::check(cx, partition, id);
    }
    if let Some(created_ms) = id.unix_ms().filter(|_| old_ids::is_too_old(cx, partition, id)) {
        write.hlc = write.hlc.min(Hlc::from_unix_ms(created_ms + 1));
    }
    Ok(())
}

fn refuse(cx: &mut Context<'_>, part: &Part, fault: Fault) {
    cx.queues.unlock(part.tokens());
    answer_hold(cx, part.address, Some(fault));
}

/// Refuses a run at the key that is next. A peer also refuses every later copy of it.
fn refuse_run(cx: &mut Context<'_>, part: &Part) {
    if let Some(Change::Merge(partition, item)) = part.left.last() {
        serve::tentative::remember_refusal(cx, *partition, std::slice::from_ref(item));
    }
    refuse(cx, part, Fault::KeyInUse);
}

fn answer_hold(cx: &mut Context<'_>, address: Address, refusal: Option<Fault>) {
    let Address { call, partition, .. } = address;
    cx.send_local(Seq(0), Message::Held { call, partition, refusal });
}

impl BatchLocks {
    /// Whether a batch holds keys of a partition, or is waiting for some.
    pub(crate) fn has_keys_of(&self, partition: PartitionId) -> bool {
        self.changes().any(|change| change.partition() == partition)
            || self.runs.values().flat_map(|(_, keys)| keys).any(|open| open.partition == partition)
    }

    /// Whether a batch that this node leads has keys in `partition`, and so will mint dots there.
    pub(crate) fn is_writing(&self, partition: PartitionId) -> bool {
        self.changes().any(|change| matches!(change, Change::Put(id, _) if *id == partition))
    }

    fn changes(&self) -> impl Iterator<Item = &Change> {
        let parts = self.parts.values();
        parts.flat_map(|part| part.left.iter().chain(part.taken.iter().map(|(change, _)| change)))
    }

    /// Number of batches in which this shard takes part.
    pub(crate) fn len(&self) -> usize {
        self.parts.len() + self.runs.len()
    }

    /// Starts locking this shard's keys of a batch.
    pub(crate) fn on_hold(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        address: Address,
        work: HoldWork,
    ) {
        if !cx.view.is_me(from) {
            return;
        }
        if let Err(fault) = check_part(cx, &work) {
            return answer_hold(cx, address, Some(fault));
        }
        let is_replay = matches!(&work, HoldWork::Put { kind: BatchKind::Replay(_), .. });
        let is_tentative =
            matches!(&work, HoldWork::Put { kind: BatchKind::Run, .. } | HoldWork::Accept(_));
        let is_run =
            is_tentative || matches!(&work, HoldWork::Put { kind: BatchKind::LoneRun, .. });
        let mut left: Vec<Change> = match work {
            HoldWork::Put { rid, given, attempt, kind, items } => items
                .into_iter()
                .map(|(partition, Item { key, value, expiry })| {
                    let (seen, hlc) = match kind {
                        // A replay supersedes nothing: only wall clocks could tell what it would
                        // have replaced, and they may be wrong.
                        BatchKind::Replay(logged) => (Seen::Upto(VersionVector::new()), logged),
                        BatchKind::Any
                        | BatchKind::Isolated
                        | BatchKind::Run
                        | BatchKind::LoneRun => {
                            let late = late_since(cx, given, &key);
                            let adds = cx
                                .view
                                .layout()
                                .is_some_and(|layout| layout.allows_mult(key.bucket));
                            let seen = if adds { Seen::NOTHING } else { Seen::All };
                            (seen, late.unwrap_or_else(|| cx.timestamp()))
                        }
                    };
                    let identity = given.map(|id| WriteIdentity::of_item(id, kind, &key, &value));
                    let keeps_losers = cx.view.keeps_losers(&key);
                    let overwrite = if matches!(kind, BatchKind::Replay(_)) {
                        Overwrite::None
                    } else {
                        Overwrite::of_plain_write(&key)
                    };
                    let plain = Write::new(key, Some(value), expiry, hlc);
                    let write =
                        Write { seen, rid, identity, attempt, keeps_losers, overwrite, ..plain };
                    Change::Put(partition, write)
                })
                .collect(),
            HoldWork::Merge(items) | HoldWork::Accept(items) => {
                items.into_iter().map(|(partition, item)| Change::Merge(partition, item)).collect()
            }
        };
        left.sort_unstable_by(|one, other| other.key().cmp(one.key()));
        let taken = Vec::with_capacity(left.len());
        let part = Part { address, is_replay, is_run, is_tentative, left, taken };
        let replaced = self.parts.insert(address.batch, part);
        assert!(replaced.is_none(), "a batch asks each shard once");
        self.lock_keys(cx, address.batch);
    }

    /// Continues locking keys until one is blocked or all are locked.
    pub(crate) fn lock_keys(&mut self, cx: &mut Context<'_>, batch: u64) {
        let Some(mut part) = self.parts.remove(&batch) else { return };
        while let Some(change) = part.left.last() {
            let token = change.key().token;
            // Keys with the same token share one lock.
            let is_held = part.taken.last().is_some_and(|(last, _)| last.key().token == token);
            if !is_held && cx.queues.parked.blocks(token) {
                if part.is_tentative && change.yields_to_lock(cx) {
                    return refuse_run(cx, &part);
                }
                sometimes!("a batch waited for a key");
                return self.wait_for(cx, token, batch, part);
            }
            let replica_count = cx.view.replicas(change.partition()).len();
            let mut stored = match fetch(cx.table, cx.queues, change.key()).0 {
                Fetch::Found(object) => object,
                // The only replica has no peer to repair from; a new value is better than none.
                Fetch::Corrupt if replica_count == 1 => Object::default(),
                Fetch::Corrupt => return refuse(cx, &part, Fault::Damaged { damaged: 1 }),
                Fetch::Waiting => return self.wait_for(cx, token, batch, part),
            };
            if let Change::Merge(partition, item) = change
                && outdated::is_outdated(cx, *partition, item, &stored)
            {
                return refuse(cx, &part, Fault::TimedOut);
            }
            if part.is_run && !change.may_be_in_run(cx, &stored, part.is_tentative) {
                return refuse_run(cx, &part);
            }
            if !is_held {
                cx.queues.parked.hold(token);
            }
            let mut change = part.left.pop().expect("the caller has just seen it");
            if let Change::Put(partition, write) = &mut change {
                // Another attempt may have been applied, or the id fenced, while this one waited
                // for locks.
                write.done = cx.requests.earlier_attempt(token, write.identity);
                let mut checked = cx.requests.check_identity(token, write.identity);
                checked = check_age(cx, *partition, write, &stored, part.is_replay).and(checked);
                if write.keeps_losers && write.done.is_none() {
                    let value = write.value.as_ref();
                    checked = checked.and(write.seen.check_siblings(&stored, write.rid, value));
                }
                if let Err(fault) = checked
                    && !part.is_replay
                {
                    if !is_held {
                        part.taken.push((change, stored));
                    }
                    refuse(cx, &part, fault);
                    return;
                }
            }
            let owned = cx.partitions.owned(change.partition()).expect("it was checked as owned");
            let has_marker =
                matches!(&change, Change::Put(_, write) if owned.has_retry_marker(write, &stored));
            if !has_marker && !part.is_tentative {
                change.drop_replaced_payloads(&mut stored);
            }
            part.taken.push((change, stored));
        }
        let address = part.address;
        self.parts.insert(batch, part);
        answer_hold(cx, address, None);
    }

    /// Fails a part that cannot get its locks because the wait queue is full or it timed out.
    pub(crate) fn refuse_part(&mut self, cx: &mut Context<'_>, batch: u64, why: Nack) {
        if let Some(part) = self.parts.remove(&batch) {
            let fault = cx.view.fault_of(why);
            refuse(cx, &part, fault);
        }
    }

    /// Writes this part, now that every shard holds its locks, and reports that once it is durable.
    /// A run is reported earlier, so that its peers sync at the same time. If a transaction has
    /// locked one of its keys, the report answers the `Hold`, and `call` is acknowledged once the
    /// keys are free.
    pub(crate) fn on_apply(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        call: CallId,
        batch: u64,
        parts: u16,
    ) {
        if !cx.view.is_me(from) {
            return;
        }
        let part = self.parts.remove(&batch).expect("a part is locked before it is applied");
        assert!(part.left.is_empty(), "a batch is applied when all its keys are held");
        let tokens = part.tokens();
        let changes = part.taken.iter().map(|(change, _)| change);
        let waits: Waits = changes
            .filter_map(|change| holds::wait_of_write(cx, change.partition(), change.key()))
            .collect();
        let mut records = Records::with_capacity(part.taken.len());
        let mut items = Vec::new();
        let (mut unchanged, mut open) = (None, Vec::new());
        for (change, stored) in part.taken {
            let (record, item) = apply_change(cx, change, &stored, part.is_run);
            match record {
                Ok(record) => records.push(Box::new(record)),
                Err(again) => unchanged = unchanged.or(Some(again)),
            }
            if let Some(&(partition, ref item)) = item.as_ref().filter(|_| part.is_tentative) {
                let (key, dot) = (item.key.clone(), item.dots[0]);
                let owned = cx.partitions.owned_mut(partition).expect("it minted this");
                owned.tentative.open(key.token, dot);
                open.push(OpenKey { key, partition, dot, previous: stored });
            }
            items.extend(item);
        }
        if records.is_empty() {
            // The WAL waits for one part per participating shard, so an empty part would stall it.
            records.extend(unchanged.map(Box::new));
        }
        let group = (parts > 1).then_some(Group { id: batch, parts });
        let previous_put = open.iter().map(|key| early::previous_put(cx, key.partition)).max();
        let put = cx.partitions.store(cx.table, records, group);
        if open.is_empty() {
            cx.queues.unlock(tokens);
        } else {
            self.runs.insert(batch, (put, open));
        }
        let depends_on = previous_put.unwrap_or(put);
        if waits.is_empty() {
            cx.send_local(depends_on, Message::Applied { call, items });
        } else {
            cx.send_local(depends_on, Message::Applied { call: part.address.call, items });
            holds::ack_later(cx, from, call, waits, put, TIMEOUT_MS_MAX);
        }
    }

    /// Releases the locks of an aborted batch, or of a run that has its verdict. Reports when the
    /// run or its withdrawal is durable.
    pub(crate) fn on_release(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        batch: u64,
        verdict: Verdict,
    ) {
        if !cx.view.is_me(from) {
            return;
        }
        if let Some(part) = self.parts.remove(&batch) {
            cx.queues.unlock(part.tokens());
        } else if let Some((put, keys)) = self.runs.remove(&batch) {
            let mut tokens: Vec<Token> = keys.iter().map(|open| open.key.token).collect();
            tokens.dedup();
            cx.queues.unlock(tokens);
            let put = run::end(cx, keys, verdict).unwrap_or(put);
            let put = if planted(Bug::ReplyBeforeLeaderSyncs) { Seq(0) } else { put };
            cx.send_local(put, Message::Applied { call: CallId(batch), items: Vec::new() });
        }
    }

    /// Parks a part in the queue of a blocked token.
    fn wait_for(&mut self, cx: &mut Context<'_>, token: Token, batch: u64, part: Part) {
        self.parts.insert(batch, part);
        // The batch times out sooner and releases the part.
        let deadline = Deadline::after(cx.now.mono, 2 * TIMEOUT_MS_MAX);
        if cx.queues.parked.park(token, deadline, Waiting::Part { batch }).is_err() {
            self.refuse_part(cx, batch, Nack::Overloaded);
        }
    }
}

impl Part {
    /// The distinct tokens that this part has locked.
    fn tokens(&self) -> Vec<Token> {
        let mut tokens: Vec<Token> =
            self.taken.iter().map(|(change, _)| change.key().token).collect();
        tokens.dedup();
        tokens
    }
}

impl Change {
    fn key(&self) -> &Key {
        match self {
            Self::Put(_, write) => &write.key,
            Self::Merge(_, item) => &item.key,
        }
    }

    fn partition(&self) -> PartitionId {
        match self {
            Self::Put(partition, _) | Self::Merge(partition, _) => *partition,
        }
    }

    /// Whether a run is refused instead of waiting for this blocked key. At its leader it waits
    /// in a short queue.
    fn yields_to_lock(&self, cx: &Context<'_>) -> bool {
        let (parked, token) = (&cx.queues.parked, self.key().token);
        parked.is_held(token)
            && match self {
                Self::Put(..) => parked.waiting_for(token) >= RUN_QUEUE_MAX,
                Self::Merge(partition, item) => !run::is_known(cx, *partition, item),
            }
    }

    fn may_be_in_run(&self, cx: &Context<'_>, stored: &Object, has_peers: bool) -> bool {
        match self {
            Self::Put(_, write) => run::may_replace(cx, &write.key, stored, has_peers),
            Self::Merge(partition, item) => {
                run::is_known(cx, *partition, item) || run::may_accept(cx, *partition, item, stored)
            }
        }
    }

    /// Drops the payloads of the siblings that this change will replace. Otherwise a waiting batch
    /// of 10,000 keys would pin as many old values in memory. The payload is replaced, because an
    /// empty slice of it would still pin the whole buffer.
    fn drop_replaced_payloads(&self, stored: &mut Object) {
        match self {
            // The reset of a convergent value records what it has seen.
            _ if stored.has_parts() => {}
            // If an earlier attempt of this request was applied, the object stays as it is.
            Self::Put(_, write) if write.done.is_some() => {}
            Self::Put(_, write) => {
                let is_attempt = |rid: u64| write.rid != 0 && rid == write.rid;
                if !stored.entries.iter().any(|entry| is_attempt(entry.rid)) {
                    let is_replaced = |entry: &&mut Entry| write.seen.replaces(entry);
                    let empty = |entry: &mut Entry| entry.payload = Bytes::new();
                    stored.entries.iter_mut().filter(is_replaced).for_each(empty);
                }
            }
            // A retry marker names an attempt by its value.
            Self::Merge(_, item)
                if stored.ctx.has_retry_markers() || item.object.ctx.has_retry_markers() => {}
            Self::Merge(_, item) => {
                for entry in &mut stored.entries {
                    let stays = item.object.dots().any(|dot| dot == entry.dot);
                    if !stays && item.object.ctx.covers(entry.dot) {
                        entry.payload = Bytes::new();
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Attempt, Expiry, RequestId};
    use crate::causality::{Actor, Dot, Entry};
    use crate::shard::protocol::stamp::Stamp;

    /// A duplicate request changes nothing, so values written since its first attempt must survive,
    /// even though it would have replaced them.
    #[test]
    fn only_a_write_that_will_be_applied_drops_the_payloads_that_it_replaces() {
        let dot = Dot { actor: Actor(1), seq: 1 };
        let stamp = Stamp {
            id: RequestId(7),
            at_ms: 1,
            dot,
            fingerprint: 1,
            existed: false,
            in_logged_batch: false,
        };
        let left = |done: Option<Stamp>| {
            let (key, value) = (Key::plain("k"), Some(Bytes::from_static(b"again")));
            let (expiry, seen, hlc) = (Expiry::Never, Seen::All, Hlc(1));
            let (rid, identity, keeps_value, keeps_losers) = (0, None, false, false);
            let write = Write {
                key,
                value,
                expiry,
                seen,
                hlc,
                rid,
                identity,
                attempt: Attempt::First,
                done,
                keeps_value,
                origin: None,
                keeps_losers,
                overwrite: Overwrite::None,
            };
            let later = Entry::register(dot, Hlc(2), Bytes::from_static(b"later"));
            let mut stored = Object { entries: vec![later], ..Object::default() };
            Change::Put(PartitionId(0), write).drop_replaced_payloads(&mut stored);
            stored.entries[0].payload.clone()
        };
        assert_eq!(left(Some(stamp)), "later");
        assert_eq!(left(None), "");
    }

    /// Without its value, the replaced sibling would pass for an attempt of the other one.
    #[test]
    fn a_merge_keeps_a_sibling_whose_request_id_was_reused_for_the_value_that_it_replaces() {
        let entry = |node: u64, rid, value: &'static str| {
            let dot = Dot { actor: Actor(node << 32), seq: 1 };
            Entry { rid, ..Entry::register(dot, Hlc(node), value.into()) }
        };
        let [first, reused, later] =
            [entry(1, 7, "first"), entry(2, 7, "other"), entry(3, 8, "new")];
        let ctx = [first.dot, reused.dot].into_iter().collect();
        let sent =
            Object { ctx: [reused.dot, later.dot].into_iter().collect(), entries: vec![later] };
        let mut stored = Object { entries: vec![first.clone(), reused], ctx };
        stored.ctx.add_retry_marker(first.name().unwrap());
        let item = ReplicaItem::of_state(Key::plain("k"), sent.clone());
        Change::Merge(PartitionId(0), item).drop_replaced_payloads(&mut stored);
        assert!(crate::causality::merge(&stored, &sent).entries.contains(&first));
    }
}
