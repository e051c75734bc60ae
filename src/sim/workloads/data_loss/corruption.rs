//! Invariant W7: corruption is repaired, refused or reported, however few replicas there are.
//!
//! One or all replicas of a key stop, and each loses a bit, a sector or a whole file. That hits the
//! key's record, a vote, a control record or a segment's header. A node may then refuse to start,
//! and a read may fail, but a read that succeeds is right. While all nodes run, a key that has an
//! intact copy becomes readable again.
//!
//! A sector or a file can take a record together with the Commit that names it. That replica cannot
//! tell which of its keys are stale, and must report so. If no other copy is intact either, the
//! replicas settle on what is left, because a partition cannot be rebuilt around a corrupt record.

use peerage_core::hash::Key;
use peerage_core::shard::ACCEPTOR_BUCKET;
use peerage_core::store::FileName;
use peerage_core::store::inspect::{InspectedKind, InspectedSegment};
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::SliceRandom as _;

use super::registers::{KEYS, Registers};
use crate::machines::disk::SECTOR_BYTES;
use crate::scenario::Place;
use crate::trace::excuses::Cause;
use crate::trace::reasons::UNNAMED_LOSS;
use crate::world::World;

/// Time for a layout to be decided, or for an idle log to prove its last group durable.
const REST_US: u64 = 600_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    Value,
    Vote,
    Control,
    /// The header of the segment that has the key's value.
    Header,
}

pub(super) fn run(world: &mut World, registers: &mut Registers) -> Result<(), String> {
    (0..KEYS).try_for_each(|index| registers.write(world, index, "all"))?;
    // That leaves recent promises and a recent layout in each log.
    world.create_bucket(0, String::from("promised"), None);
    world.run_until(world.env.now_us + REST_US);
    (0..KEYS).try_for_each(|index| registers.write(world, index, "all"))?;
    world.run_until(world.env.now_us + REST_US);
    let (struck_us, victims) = (world.env.now_us, corrupt_replicas(world, registers));
    let running = restart(world, &victims)?;
    for round in 0..2 {
        // The first reads make the replicas repair what they can.
        world.run_until(world.env.now_us + round * 2 * REST_US);
        check_reads(world, registers, &running, (struck_us, &victims))?;
    }
    if running.len() == world.hosts.len() {
        overwrite(world, registers)?;
    }
    Ok(())
}

fn check_reads(
    world: &mut World,
    registers: &mut Registers,
    running: &[Place],
    (struck_us, victims): (u64, &[Place]),
) -> Result<(), String> {
    for index in 0..KEYS {
        let (register, mut found) = (&registers.all[index], Vec::new());
        let replicas = register.replicas(world);
        if let Some(&via) = running.iter().cycle().nth(index) {
            match registers.call(world, via, "quorum", &format!("GET {}", register.name)) {
                Ok(reply) => found.push(reply.number().ok_or_else(|| format!("read {reply:?}"))?),
                Err(_) => world.env.books.judge("W7 a read was refused"),
            }
        }
        if running.len() == world.hosts.len() && replicas.iter().any(|it| !victims.contains(it)) {
            found.push(registers.read(world, index, "quorum")?);
        }
        let register = &registers.all[index];
        for found in found.into_iter().filter(|&found| found != register.value) {
            let is_reported = replicas.iter().all(|it| victims.contains(it))
                && replicas.iter().any(|&it| world.hosts[it].lost_unnamed);
            let cause = (found < register.value && is_reported)
                .then(|| Cause::new("corruption", struck_us..=world.env.now_us).at(replicas[0]));
            if !world.env.books.excuse(UNNAMED_LOSS, &register.key(), cause) {
                return Err(register.mismatch(found));
            }
        }
    }
    Ok(())
}

/// A corrupt key can be written again, unless its partition cannot be rebuilt.
fn overwrite(world: &mut World, registers: &mut Registers) -> Result<(), String> {
    for index in 0..KEYS {
        if registers.all[index].replicas(world).iter().any(|&it| world.hosts[it].lost_unnamed) {
            continue;
        }
        registers.all[index].is_logged = false;
        registers.write(world, index, "quorum")?;
        let found = registers.read(world, index, "quorum")?;
        if found != registers.all[index].value {
            return Err(registers.all[index].mismatch(found));
        }
    }
    Ok(())
}

/// Stops and damages one or all replicas of a key, and returns them.
fn corrupt_replicas(
    world: &mut World,
    Registers { random, all, .. }: &mut Registers,
) -> Vec<Place> {
    use Target::{Control, Header, Value, Vote};
    let register = &all[random.random_range(0..KEYS)];
    let mut victims = register.replicas(world);
    victims.shuffle(random);
    if random.random() {
        victims.truncate(1);
    }
    let target = [Value, Value, Value, Vote, Control, Control, Header][random.random_range(0..7)];
    for &place in &victims {
        world.stop(place);
        world.truth.budget.damaged.insert(place);
        world.truth.damages.note_corruption("corruption", place, world.env.now_us);
        world.env.books.plan("corruption", false);
        if corrupt(world, place, target, &register.key(), random).is_some() {
            world.env.books.inject("corruption", false);
        }
        if random.random() {
            // Without its index files, recovery reads every record.
            world.hosts[place].disk.lose_files(|file| matches!(file, FileName::Sidecar(_)));
        }
    }
    victims
}

/// `None` if the disk has no such record.
fn corrupt(
    world: &mut World,
    place: Place,
    target: Target,
    key: &Key,
    random: &mut Xoshiro256PlusPlus,
) -> Option<()> {
    let partition = world.truth.partition(key);
    let records = world.truth.ledger.newest_first(place, &|kind| {
        let InspectedKind::Key(record) = kind else {
            return target == Target::Control && matches!(kind, InspectedKind::Control);
        };
        match target {
            Target::Value | Target::Header => record.key == *key,
            Target::Vote => (record.partition, record.key.bucket) == (partition, ACCEPTOR_BUCKET),
            Target::Control => false,
        }
    });
    let age = if target == Target::Control { random.random_range(0..5) } else { 0 };
    let (file, record) = records.get(age)?.clone();
    let header = 0..InspectedSegment::header_bytes();
    let offset = random.random_range(if target == Target::Header { header } else { record });
    let start = offset - offset % SECTOR_BYTES as u64;
    let sector = start..start + SECTOR_BYTES as u64;
    // No log can tell a blank sector at its very end from a write that never finished.
    let is_detectable = world.truth.ledger.torn_by(place, file, &sector) == Some(Vec::new());
    let disk = &mut world.hosts[place].disk;
    let what = match random.random_range(0..8_u8) {
        0 => {
            disk.lose_files(|other| other == file);
            "file"
        }
        1..=3 if is_detectable => {
            disk.blank(file, &sector);
            "sector"
        }
        _ => {
            disk.rot(file, offset, random.random());
            "bit"
        }
    };
    let text = format!("the {what} of a {target:?}, {file} at {offset}");
    world.env.note(place, "rot", text.as_bytes());
    Some(())
}

/// Starts the victims, and returns the nodes that run once each has started or refused to.
fn restart(world: &mut World, victims: &[Place]) -> Result<Vec<Place>, String> {
    for &place in victims {
        world.hosts[place].ended = None;
        world.start(place);
    }
    let running = |world: &World| -> Vec<Place> {
        let has_refused = |it: &Place| victims.contains(it) && world.hosts[*it].ended.is_some();
        (0..world.hosts.len()).filter(|place| !has_refused(place)).collect()
    };
    if !world.wait(|world| running(world).iter().all(|&it| world.hosts[it].view().is_some())) {
        return Err(String::from("a node neither starts nor says why"));
    }
    // A node that has lost its layout may wait for one that has refused.
    world.wait_long(5 * REST_US, |world| world.hosts.is_one_cluster(&running(world)));
    let running = running(world);
    if running.len() < world.hosts.len() {
        world.env.books.judge("W7 a node refused to start");
    }
    Ok(running)
}
