//! Invariant W8, on nodes that are restarted with durability `interval` or `os`.
//!
//! A crash of any number of processes loses nothing. A power loss loses no write through the log.
//! It may lose a plain write only if it hits a majority of the key's replicas, and with `interval`
//! only a recent one. Replicas then agree again without reads, and report no corruption (W2).

use peerage_core::config::Durability;
use peerage_core::limits::SYNC_INTERVAL_MS;
use rand::RngExt as _;
use rand::seq::SliceRandom as _;

use super::registers::{KEYS, PATIENCE_US, Register, Registers};
use super::{DISK_US_MAX, start_all};
use crate::scenario::Place;
use crate::scenario::faults::{Fault, Unsynced};
use crate::trace::reasons::UNSYNCED;
use crate::world::World;

const ROUNDS: usize = 3;
/// The interval, and time for the disk operations that its fsync may wait for.
const SYNCED_US: u64 = SYNC_INTERVAL_MS * 1_000 + 10 * DISK_US_MAX;

pub(super) fn run(world: &mut World, registers: &mut Registers) -> Result<(), String> {
    let durability = if registers.random.random() { Durability::Interval } else { Durability::Os };
    restart_with(world, durability)?;
    for _ in 0..ROUNDS {
        // The later writes are all plain, because a vote syncs everything before it.
        for index in (0..KEYS).chain((0..registers.random.random_range(0..KEYS)).step_by(2)) {
            registers.write(world, index, "quorum")?;
        }
        if registers.random.random_ratio(1, 3) {
            world.run_until(world.env.now_us + SYNCED_US);
        }
        let (struck_us, unpowered) = (world.env.now_us, fail_nodes(world, registers));
        start_all(world)?;
        if !world.wait_long(PATIENCE_US, |it| registers.all.iter().all(|key| agrees(it, key))) {
            return Err(String::from("the clocks of some replicas still differ"));
        }
        for index in 0..KEYS {
            let found = registers.read(world, index, "one")?;
            let register = &registers.all[index];
            let replicas = register.replicas(world);
            let may_be_lost = found < register.value
                && !register.is_logged
                && !world.env.has_primary()
                && replicas.iter().filter(|it| unpowered.contains(it)).count() > replicas.len() / 2
                && (durability == Durability::Os
                    || struck_us < register.acknowledged_us + SYNCED_US);
            let (books, period_us) = (&mut world.env.books, register.acknowledged_us..=struck_us);
            let cause = books.faults.find(&["power_loss"], None, period_us).filter(|_| may_be_lost);
            if found != register.value
                && !books.excuse(UNSYNCED, &register.key(), cause)
                // Only a quorum read finds a write that is still a vote.
                && registers.read(world, index, "quorum")? != registers.all[index].value
            {
                return Err(format!(
                    "{} with {durability:?}",
                    registers.all[index].mismatch(found)
                ));
            }
        }
    }
    if world.env.options.corruption {
        restart_with(world, Durability::Always)?;
    }
    Ok(())
}

fn restart_with(world: &mut World, durability: Durability) -> Result<(), String> {
    for place in 0..world.hosts.len() {
        world.stop(place);
        world.hosts[place].durability = durability;
    }
    start_all(world)
}

/// Takes some nodes down at once, and returns those that have lost power.
fn fail_nodes(world: &mut World, Registers { random, .. }: &mut Registers) -> Vec<Place> {
    let mut places: Vec<Place> = (0..world.hosts.len()).collect();
    places.shuffle(random);
    if random.random() {
        places.truncate(random.random_range(1..=places.len()));
    }
    if random.random_ratio(1, 4) {
        for place in places {
            world.on_fault(Fault::Crash(place));
        }
        return Vec::new();
    }
    let unsynced = if random.random() { Unsynced::None } else { Unsynced::Random };
    world.on_fault(Fault::PowerLoss(places.clone(), unsynced));
    places
}

/// Whether all replicas of a key have seen the same events.
fn agrees(world: &World, register: &Register) -> bool {
    let id = world.truth.partition(&register.key());
    let clock = |place: Place| Some(world.hosts[place].process.as_ref()?.ready_replica(id)?.1);
    let clocks: Option<Vec<_>> = register.replicas(world).into_iter().map(clock).collect();
    clocks.is_some_and(|all| all.iter().all(|one| all.iter().all(|other| one.lacks(other) == 0)))
}
