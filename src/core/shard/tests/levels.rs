//! Every combination of consistency level, reachable replicas and replica set size, against a
//! counting oracle.

use std::sync::Arc;

use super::LEVELS;
use super::harness::world::{Faults, World, delete, get, node_id, put};
use crate::api::{
    BatchKind, BucketChange, Concurrent, Consistency, Expiry, Fault, Item, Op, Outcome, Reply,
    Request, WriteContext,
};
use crate::hash::{Key, PartitionId};

const FAULTS: Faults = Faults { lost: 0, doubled: 0, delay_us: 300, sync_us: 300, cold: 0 };
/// Up to five replicas, and one node that owns nothing.
const NODES: usize = 6;
const OUTSIDER: usize = 5;

#[derive(Clone, Copy, Debug)]
struct Case {
    replica_set: usize,
    /// Bit i is set where member i is down.
    down: usize,
    coordinator: usize,
    /// Whether every node has detected the failures.
    known: bool,
    level: Consistency,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcomes {
    Fine,
    Refused,
    Unknown,
}

impl Case {
    fn up(self) -> usize {
        (0..self.replica_set).filter(|member| self.down & (1 << member) == 0).count()
    }

    fn needed(self) -> usize {
        match self.level {
            Consistency::One | Consistency::Available => 1,
            Consistency::Sloppy
            | Consistency::Quorum
            | Consistency::Strict
            | Consistency::Local
            | Consistency::Each => self.replica_set / 2 + 1,
            Consistency::All => self.replica_set,
        }
    }

    /// Fallback nodes stand in if at least one replica is up to coordinate.
    fn write(self) -> Outcomes {
        let others = NODES - self.replica_set;
        let is_kept = self.level == Consistency::Sloppy && self.up() > 0;
        if self.up() >= self.needed() || is_kept && self.up() + others >= self.needed() {
            Outcomes::Fine
        } else if self.known {
            Outcomes::Refused
        } else {
            Outcomes::Unknown
        }
    }

    /// A delete first reads from the replicas, so fallback nodes do not help.
    fn delete(self) -> Outcomes {
        if self.level == Consistency::One || self.replica_set == 1 || self.up() >= self.needed() {
            self.write()
        } else if self.known || self.coordinator != OUTSIDER {
            Outcomes::Refused
        } else {
            Outcomes::Unknown
        }
    }

    fn read(self) -> Outcomes {
        if self.up() >= self.needed() { Outcomes::Fine } else { Outcomes::Refused }
    }

    fn world(self, key: &Key) -> World {
        self.prepare(World::new(1, NODES, 1, self.replica_set, 1, FAULTS), key)
    }

    /// A world in which a delete does not use the log.
    fn plain_world(self, key: &Key) -> World {
        self.prepare(World::new(1, NODES, 1, self.replica_set, 1, FAULTS).keeping_siblings(), key)
    }

    fn prepare(self, mut world: World, key: &Key) -> World {
        let before = world.call(0, put(key, "before", WriteContext::Known));
        assert!(matches!(before, Reply::Written(_)), "{before:?}");
        world.run();
        for member in (0..self.replica_set).filter(|member| self.down & (1 << member) != 0) {
            world.nodes[member].is_up = false;
        }
        if self.known {
            world.publish();
        }
        world
    }
}

fn cases() -> impl Iterator<Item = Case> {
    (1..=5_usize).flat_map(|replica_set| {
        (0..1_usize << replica_set).flat_map(move |down| {
            [0, OUTSIDER].into_iter().filter(move |node| down & (1 << node) == 0).flat_map(
                move |coordinator| {
                    [true, false].into_iter().flat_map(move |known| {
                        LEVELS
                            .map(|level| Case { replica_set, down, coordinator, known, level })
                            .into_iter()
                    })
                },
            )
        })
    })
}

fn outcome(reply: &Reply) -> Outcomes {
    match reply {
        Reply::Fault(fault) if fault.outcome() == Outcome::Unknown => Outcomes::Unknown,
        Reply::Fault(Fault::Unavailable { detail, .. }) => {
            assert!(detail.contains('n'), "a refusal names who is missing: {detail}");
            Outcomes::Refused
        }
        Reply::Fault(fault) => panic!("not a matter of levels: {fault}"),
        _ => Outcomes::Fine,
    }
}

#[test]
fn every_level_is_met_exactly_when_enough_replicas_can_be_reached() {
    let key = Key::plain("k");
    for case in cases() {
        let put = put(&key, "after", WriteContext::Known);
        // Silent replicas leave the fate of a delete in the log open.
        let of_delete = if case.known { case.world(&key) } else { case.plain_world(&key) };
        for (request, expected, mut world) in
            [(put, case.write(), case.world(&key)), (delete(&key), case.delete(), of_delete)]
        {
            let reply = world.call(case.coordinator, Request { level: case.level, ..request });
            // A SET at `strict` that reads a majority first is refused before it is stored.
            let reads_first = case.level == Consistency::Strict && case.replica_set > 2;
            let is_early = reads_first
                && expected == Outcomes::Unknown
                && outcome(&reply) == Outcomes::Refused;
            let expected = if is_early { Outcomes::Refused } else { expected };
            assert_eq!(outcome(&reply), expected, "{case:?}: {reply:?}");
            // Bound the run: anti-entropy never stops polling a replica whose failure is
            // undetected.
            let later = world.now.mono.plus_ms(5_000);
            world.run_until(later);
            if expected == Outcomes::Refused {
                for member in 0..case.replica_set {
                    let held = world.table(member, &key).holds(&key);
                    let value = held.winner().map(|entry| entry.payload.clone());
                    assert_eq!(value.as_deref(), Some(&b"before"[..]), "{case:?} changed {member}");
                }
            }
        }
        let mut world = case.world(&key);
        let reply = world.call(case.coordinator, Request { level: case.level, ..get(&key) });
        assert_eq!(outcome(&reply), case.read(), "{case:?}: {reply:?}");
        if let Reply::Read(read) = &reply {
            assert_eq!(read.siblings.len(), 1, "{case:?}");
        }
    }
}

#[test]
fn available_uses_a_majority_or_else_every_reachable_replica_and_says_which() {
    let key = Key::plain("k");
    for case in cases().filter(|it| it.known && it.level == Consistency::One && it.up() > 0) {
        let (mut world, majority) = (case.world(&key), case.replica_set / 2 + 1);
        for request in [get(&key), put(&key, "after", WriteContext::Known), delete(&key)] {
            let request = Request { level: Consistency::Available, ..request };
            let reply = world.call(case.coordinator, request);
            assert_eq!(outcome(&reply), case.read(), "{case:?}: {reply:?}");
            let is_degraded = (1..majority).contains(&case.up());
            assert_eq!(matches!(reply, Reply::Degraded(_)), is_degraded, "{case:?}: {reply:?}");
            if let Some(written) = reply.unmarked().written() {
                assert!(usize::from(written.acks_home) >= case.up().min(majority), "{case:?}");
            }
        }
    }
}

#[test]
fn a_read_at_available_finds_a_write_that_a_full_majority_has_missed() {
    let key = Key::plain("k");
    let mut world = World::new(7, 3, 1, 3, 1, FAULTS);
    world.run();
    for node in 0..3 {
        world.table(node, &key).full = node > 0;
        world.nodes[node].units[0]
            .shard
            .set_full_members([1, 2].map(|it| (node_id(it), crate::shard::Resource::Disk)).into());
    }
    let available = |request| Request { level: Consistency::Available, ..request };
    let reply = world.call(0, available(put(&key, "v", WriteContext::Known)));
    assert!(matches!(reply, Reply::Degraded(_)), "{reply:?}");
    for node in [1, 2].repeat(5) {
        let reply = world.call(node, available(get(&key)));
        assert!(matches!(&reply, Reply::Read(read) if read.siblings.len() == 1), "{reply:?}");
        let count = available(Request::new(Op::Count { bucket: key.bucket }));
        assert_eq!(world.call(node, count), Reply::Count(1));
    }
}

#[test]
fn a_delete_at_available_succeeds_beside_a_dead_and_a_rebuilding_replica() {
    let key = Key::plain("k");
    let mut world = World::new(7, 3, 1, 3, 1, FAULTS);
    world.call(0, put(&key, "v", WriteContext::Known));
    world.run();
    world.crash(2);
    world.restart_rebuilding(1);
    let reply = world.call(0, Request { level: Consistency::Available, ..delete(&key) });
    assert!(matches!(reply, Reply::Degraded(_)), "{reply:?}");
}

/// Such a replica serves reads, but acknowledges no write, because it may have lost a lock.
#[test]
fn a_write_at_available_succeeds_beside_a_dead_replica_and_one_without_its_vote() {
    let key = Key::plain("k");
    let mut world = World::new(7, 3, 1, 3, 1, FAULTS);
    world.call(0, put(&key, "old", WriteContext::Known));
    world.run();
    world.restart_rebuilding(1);
    while world.nodes[1].units[0].shard.ready_clock(PartitionId(0)).is_none() {
        assert!(world.step_once());
    }
    world.crash(2);
    world.publish();
    let write = put(&key, "new", WriteContext::Known);
    let reply = world.call(0, Request { level: Consistency::Available, ..write });
    assert!(matches!(reply, Reply::Degraded(_)), "{reply:?}");
}

#[test]
fn a_read_at_available_succeeds_before_the_failures_are_detected() {
    let (key, level) = (Key::plain("k"), Consistency::Available);
    let case = Case { replica_set: 3, down: 0b110, coordinator: 0, known: false, level };
    let reply = case.world(&key).call(0, Request { level, ..get(&key) });
    let Reply::Degraded(reply) = reply else { panic!("{reply:?}") };
    assert!(matches!(*reply, Reply::Read(read) if read.siblings.len() == 1));
}

#[test]
fn r_and_w_override_the_level_and_must_fit_the_replica_set() {
    let key = Key::plain("k");
    for replica_set in 1..=5_u8 {
        for number in 0..=replica_set + 1 {
            let mut world = World::new(2, NODES, 1, usize::from(replica_set), 1, FAULTS);
            let w = Some(number);
            let written = world.call(0, Request { w, ..put(&key, "v", WriteContext::Known) });
            let read = world.call(0, Request { r: w, ..get(&key) });
            if (1..=replica_set).contains(&number) {
                let Reply::Written(written) = written else { panic!("w={number}: {written:?}") };
                assert!(written.acks_home >= number, "{written:?}");
                assert!(matches!(read, Reply::Read(_)), "r={number}: {read:?}");
            } else {
                for (which, reply) in [("w", written), ("r", read)] {
                    let which = String::from(which);
                    assert_eq!(
                        reply,
                        Reply::Fault(Fault::BadLevel { which, number, row: replica_set })
                    );
                }
            }
        }
    }
}

#[test]
fn the_first_reachable_replica_leads_where_the_coordinator_owns_nothing() {
    let key = Key::plain("k");
    let mut world = World::new(3, NODES, 1, 3, 1, FAULTS);
    world.nodes[0].is_up = false;
    let (value, context, expiry) = ("v".into(), WriteContext::Known, Expiry::Never);
    let op = Op::Put { key: key.clone(), value, context, expiry };
    let reply = world.call(OUTSIDER, Request { level: Consistency::Quorum, ..Request::new(op) });
    let Reply::Written(written) = reply else { panic!("{reply:?}") };
    assert_eq!(written.dot.actor.tag(), node_id(1).tag());
}

/// One replica has a delete, another never had the key, and the third still has the value. After a
/// strict read has found nothing, no later one may find the value. Several reads share a message.
#[test]
fn a_key_that_a_strict_read_found_absent_stays_absent() {
    for (first_via, reads) in [(2, 1), (2, 2), (0, 1), (0, 2)] {
        let mut world = World::new(1, 3, 1, 3, 1, FAULTS);
        (world.gossips, world.loses_syncs) = (false, true);
        let key = Key::plain("k");
        world.cut = [(0, 2), (1, 2)].into();
        world.publish();
        assert!(matches!(world.call(0, put(&key, "v", WriteContext::Known)), Reply::Written(_)));
        world.run_until(world.now.mono.plus_ms(5));
        world.cut = [(0, 1), (0, 2)].into();
        let alone = Request { level: Consistency::One, ..delete(&key) };
        assert!(matches!(world.call(0, alone), Reply::Written(_)));
        world.run_until(world.now.mono.plus_ms(5));
        for (via, cut) in [(first_via, [(0, 1), (1, 2)]), (2, [(0, 1), (0, 2)])] {
            world.cut = cut.into();
            world.publish();
            let tickets: Vec<_> = (0..reads).map(|_| world.ask(via, 0, get(&key))).collect();
            world.run_until(world.now.mono.plus_ms(20));
            for ticket in tickets {
                let Reply::Read(read) = &world.replies[&ticket] else { panic!("it was refused") };
                assert_eq!(read.siblings, [], "{reads} through {via} without {cut:?}");
            }
        }
    }
}

/// The leader of the second write has missed the first.
#[test]
fn a_write_without_a_context_replaces_every_acknowledged_sibling() {
    let key = Key::plain("k");
    let item = Item::new(key.clone(), "new");
    let batch = Request::new(Op::Batch { items: vec![item], kind: BatchKind::Any });
    for write in [put(&key, "new", WriteContext::Known), batch] {
        let mut world = World::new(1, 3, 1, 3, 1, FAULTS);
        (world.gossips, world.loses_syncs) = (false, true);
        let (name, view) = (String::from("default"), Some(Concurrent::Siblings));
        let change = BucketChange { name, view, ..BucketChange::default() };
        Arc::make_mut(&mut world.layout).buckets.change(&change, 3).unwrap();
        world.cut = [(0, 2), (1, 2)].into();
        world.publish();
        assert!(matches!(world.call(0, put(&key, "old", WriteContext::Known)), Reply::Written(_)));
        world.cut.clear();
        world.publish();
        assert!(!matches!(world.call(2, write), Reply::Fault(_)));
        let all = Request { level: Consistency::All, ..get(&key) };
        let Reply::Read(read) = world.call(0, all) else { panic!("it was refused") };
        assert_eq!(read.siblings.iter().map(|it| &it.payload[..]).collect::<Vec<_>>(), [b"new"]);
    }
}

#[test]
fn a_number_of_replicas_overrides_the_default_level() {
    let (mut world, key) = (World::new(1, 3, 1, 3, 1, FAULTS), Key::plain("k"));
    world.cut = [(0, 1), (0, 2)].into();
    world.publish();
    let Reply::Fault(refusal) = world.call(0, get(&key)) else { panic!("it has no majority") };
    assert!(refusal.to_string().contains("`--level available`"), "{refusal}");
    assert!(matches!(world.call(0, Request { r: Some(1), ..get(&key) }), Reply::Read(_)));
}
