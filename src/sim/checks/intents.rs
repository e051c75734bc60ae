//! The records of transactions across partitions on the disks of a healed cluster.
//!
//! - SP4: soon no intent locks a key and no decision is kept, although no client asks for the keys.

use peerage_core::shard::{LEDGER_BUCKET, Ledger, Record};

use crate::scenario::Place;
use crate::world::World;

const FINISHED: &str = "SP4 no intent or decision stays";
/// Time limit for finishing all transactions, and the interval of the checks.
const FINISHING_US: u64 = 30_000_000;
const POLL_US: u64 = 1_000_000;

/// Waits until every replica has finished every transaction.
pub(crate) fn await_resolution(world: &mut World) {
    if !world.truth.ordered.has_seen_intents {
        return;
    }
    world.env.books.check("SP4");
    let end_us = world.env.now_us + FINISHING_US;
    while let Some(text) = (0..world.hosts.len()).find_map(|place| leftover(world, place)) {
        if world.env.now_us >= end_us {
            return world.truth.violate(FINISHED, text);
        }
        world.run_until(world.env.now_us + POLL_US);
    }
}

fn leftover(world: &World, place: Place) -> Option<String> {
    let host = &world.hosts[place];
    let layout = host.layout()?;
    let is_relevant = |it: &&Record| {
        it.key.bucket == LEDGER_BUCKET
            && !it.object.entries.is_empty()
            && layout.replica_set(it.partition).contains(&host.node)
    };
    world.truth.ledger.current(place).filter(is_relevant).find_map(|record| {
        let kept = match Ledger::is_key(&record.key).then(|| Ledger::of(&record.object)) {
            Some(Some(ledger)) if ledger.is_settled() => return None,
            Some(ledger) => format!("{ledger:?}"),
            None => String::from("the writes of an intent"),
        };
        Some(format!("in partition {}, n{} keeps {kept:.600}", record.partition.0, place + 1))
    })
}
