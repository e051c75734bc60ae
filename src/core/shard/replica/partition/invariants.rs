//! The invariants of partition clocks and of locks; see [`crate::invariants`].

use std::collections::BTreeMap;

use super::Partition;
use super::locks::Stage;
use super::owned::Partitions;
use crate::causality::{Dot, PartitionClock};
use crate::hash::PartitionId;
use crate::invariants::Findings;
use crate::shard::protocol::Seq;
use crate::shard::protocol::ledger::{Intent, Ledger};
use crate::shard::replica::{Batch, Record};

/// What the checks of a shard know of its store.
pub(crate) struct Stored<'a> {
    /// The puts of records since the last check.
    pub(crate) puts: &'a [(Seq, Batch)],
    pub(crate) durable: Seq,
    /// Clocks that hold only durable dots.
    pub(crate) clocks: &'a BTreeMap<PartitionId, PartitionClock>,
}

#[derive(Debug, Default)]
pub(crate) struct PartitionsCheck {
    /// Indexed like the shard's partitions; `None` for one that was never owned.
    seen: Vec<Option<Seen>>,
}

/// A partition at its last check.
#[derive(Debug)]
struct Seen {
    since: u32,
    is_rebuilding: bool,
    newest: Seq,
    adopted: Seq,
    clock: PartitionClock,
}

impl Stored<'_> {
    pub(crate) fn records_of(&self, id: PartitionId) -> impl Iterator<Item = (Seq, &Record)> {
        self.puts
            .iter()
            .flat_map(|(seq, batch)| batch.records.iter().map(|record| (*seq, &**record)))
            .filter(move |(_, record)| record.partition == id)
    }
}

impl PartitionsCheck {
    pub(crate) fn run(&mut self, all: &Partitions, stored: &Stored<'_>, findings: &mut Findings) {
        if self.seen.len() < all.by_index.len() {
            self.seen.resize_with(all.by_index.len(), || None);
        }
        for (owned, seen) in all.by_index.iter().zip(&mut self.seen) {
            let Some(owned) = owned else { continue };
            if matches!(seen, Some(seen) if seen.newest == owned.newest && seen.is_like(owned)) {
                continue;
            }
            findings.in_partition(owned.id, |findings| {
                check_clock(owned, seen, stored, findings);
                owned.check_locks(findings);
                let records = stored.records_of(owned.id).map(|(_, record)| record);
                if let Some(record) = records.filter(|record| Ledger::is_key(&record.key)).last() {
                    check_stored_ledger(owned, record, findings);
                    let recount: usize = all.iter().map(|owned| owned.locks.stored()).sum();
                    findings.require(
                        all.open_intents == recount,
                        "IN2 the number of open intents equals a recount",
                        &(all.open_intents, recount),
                    );
                }
            });
        }
    }
}

impl Seen {
    fn of(owned: &Partition) -> Self {
        let Partition { since, newest, adopted, .. } = *owned;
        let (is_rebuilding, clock) = (owned.is_rebuilding(), owned.clock.clone());
        Self { since, is_rebuilding, newest, adopted, clock }
    }

    /// Whether the partition was not taken over again, and has not begun or ended a rebuild.
    #[inline]
    fn is_like(&self, owned: &Partition) -> bool {
        self.since == owned.since && self.is_rebuilding == owned.is_rebuilding()
    }

    /// Checks how the clock of a replica that has all its data has changed.
    fn advance(&mut self, owned: &Partition, stored: &Stored<'_>, findings: &mut Findings) {
        for &dot in stored.records_of(owned.id).flat_map(|(_, record)| &record.dots) {
            self.clock.add(dot);
        }
        if self.clock != owned.clock {
            let clocks = (&self.clock, &owned.clock);
            let is_covered = owned.clock.includes(&self.clock);
            findings.require(is_covered, "IN3 a clock keeps every dot that was put", &clocks);
            findings.require(
                self.adopted != owned.adopted || self.clock.includes(&owned.clock),
                "IN3 a clock gains a dot only with a put",
                &clocks,
            );
            self.clock.clone_from(&owned.clock);
        }
        (self.newest, self.adopted) = (owned.newest, owned.adopted);
    }
}

fn check_clock(
    owned: &Partition,
    seen: &mut Option<Seen>,
    stored: &Stored<'_>,
    findings: &mut Findings,
) {
    let clock = &owned.clock;
    if clock.scattered() > 0 {
        for (actor, seq) in clock.bases().iter() {
            findings.require(
                seq <= clock.base_of(actor),
                "IN3 a context is filled only up to the first gap of a clock",
                &(Dot { actor, seq }, clock),
            );
        }
    }
    // A rebuild discards the clock, and so may a ring change that takes the partition away.
    match seen {
        _ if owned.is_rebuilding() => {}
        Some(seen) if seen.is_like(owned) => return seen.advance(owned, stored, findings),
        None if owned.adopted == Seq(0) => {
            let recovered = stored.clocks.get(&owned.id);
            findings.require(
                recovered.is_none_or(|recovered| clock.includes(recovered)),
                "IN3 a clock begins with every dot in the WAL",
                &(clock, recovered),
            );
        }
        Some(_) | None => {}
    }
    *seen = Some(Seen::of(owned));
}

fn check_stored_ledger(owned: &Partition, record: &Record, findings: &mut Findings) {
    let ledger = Ledger::of(&record.object);
    findings.require(ledger.is_some(), "IN2 a stored ledger can be decoded", record);
    let Some(ledger) = ledger else { return };
    check_ledger(&ledger, findings);
    let is_held = |intent: &Intent| {
        owned.locks.holders.iter().any(|holder| {
            (holder.id, holder.stage) == (intent.id, Stage::Stored)
                && intent.locks.iter().all(|lock| holder.at(lock.token).any(|held| held == lock))
        })
    };
    findings.require(
        owned.locks.stored() == ledger.intents.len() && ledger.intents.iter().all(is_held),
        "IN2 the locks are those of the stored ledger",
        &(&owned.locks.holders, &ledger.intents),
    );
}

/// Checks a ledger, whether it is stored or in the memory of a leader.
pub(crate) fn check_ledger(ledger: &Ledger, findings: &mut Findings) {
    for (index, intent) in ledger.intents.iter().enumerate() {
        let is_sorted = intent.locks.is_sorted_by_key(|lock| lock.token);
        findings.require(is_sorted, "IN2 the locks of an intent are sorted", intent);
        for other in &ledger.intents[..index] {
            findings.require(other.id != intent.id, "IN2 an attempt has one intent", &intent.id);
            findings.require(
                other.id.age == intent.id.age
                    || !intent.locks.iter().any(|lock| other.has_lock(lock.token)),
                "IN2 no two transactions lock one key",
                &(intent, other),
            );
        }
    }
    for (index, decision) in ledger.decisions.iter().enumerate() {
        let is_first = ledger.decisions[..index].iter().all(|other| other.id != decision.id);
        findings.require(is_first, "IN2 an attempt commits once", decision);
    }
}

impl Partition {
    pub(crate) fn check_locks(&self, findings: &mut Findings) {
        let (holders, newest) = (&self.locks.holders, self.locks.newest());
        for (index, holder) in holders.iter().enumerate() {
            findings.require(
                holder.number <= newest && holder.locks.is_sorted_by_key(|lock| lock.token),
                "IN2 a lookup finds every lock",
                holder,
            );
            let is_first = holders[..index].iter().all(|other| other.id != holder.id);
            findings.require(is_first, "IN2 an attempt has one set of locks", holder);
            findings.require(
                !matches!(holder.stage, Stage::Resolved(dot) if dot <= self.clock.log_position()),
                "IN2 a lock ends once its resolution is applied",
                holder,
            );
        }
    }
}
