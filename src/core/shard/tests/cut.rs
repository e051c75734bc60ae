//! DBSIZE, KEYS, flushes and the cuts of backups, beside a client that keeps writing.

use std::collections::BTreeSet;

use super::harness::world::{Faults, World, delete, get, put};
use super::redis::{request, run_of, value};
use crate::api::flush::Flush;
use crate::api::transaction::{Broadcast, Notice, Scope};
use crate::api::{
    Command, CutQuestion, CutStep, Expiry, Fault, Op, Reply, Request, Scan, Variation, WriteContext,
};
use crate::hash::{BucketId, Key, Token};
use crate::limits::{CUT_EXPIRED_KEYS_MAX, SCAN_TIMEOUT_MS, WRITE_TIMEOUT_MS};
use crate::redis::Value;
use crate::shard::calls::cuts::PAUSE_MS_MAX;
use crate::shard::protocol::Ticket;
use crate::shard::replication::full_page;

/// Nodes, shards, and whether the last node is down.
const CLUSTERS: [(usize, u16, bool); 5] =
    [(1, 2, false), (3, 1, false), (3, 2, true), (5, 2, false), (5, 1, true)];

/// Creates one key after the other. If it `moves`, it deletes each key once the next exists.
struct Writer {
    moves: bool,
    acknowledged: usize,
    ticket: Option<Ticket>,
}

fn key(number: usize) -> Key {
    Key::plain(number.to_string())
}

fn set(number: usize) -> Request {
    put(&key(number), format!("value{number}"), WriteContext::Known)
}

fn count() -> Request {
    Request::new(Op::Count { bucket: BucketId(0) })
}

fn flush() -> Request {
    let flush = Flush { buckets: vec![BucketId(0)], scope: None, drops_indexes: true };
    Request::new(Op::Conditional(Box::new(Command::Flush(Box::new(flush)))))
}

fn of_backup(step: CutStep, cut: u64) -> Request {
    let notices = vec![Notice::Cut(CutQuestion { cut, step })];
    let command = Command::Broadcast(Broadcast { scope: Scope::Shard, notices });
    Request::new(Op::Conditional(Box::new(command)))
}

/// Stores keys of which one expires every `gap_ms`, and runs until the first does. Returns when.
fn fill_cache(world: &mut World, keys: usize, gap_ms: u64) -> u64 {
    let first_ms = world.now.unix_ms + 20_000;
    for (number, at_ms) in (0..keys).zip((0..).map(|index| first_ms + index * gap_ms)) {
        let (key, value, context) = (key(number), "value".into(), WriteContext::Known);
        let put = Op::Put { key, value, context, expiry: Expiry::At(at_ms) };
        assert!(world.call(0, Request::new(put)).has_written());
    }
    wait(world, first_ms - world.now.unix_ms);
    first_ms
}

fn wait(world: &mut World, ms: u64) {
    world.run_until(world.now.mono.plus_ms(ms));
}

fn world(seed: u64, (nodes, shards, is_one_down): (usize, u16, bool)) -> World {
    let faults = Faults { delay_us: 2_000, sync_us: 300, ..Faults::default() };
    let mut world = World::new(seed, nodes, shards, 3, 16, faults);
    if is_one_down {
        world.crash(nodes - 1);
        world.cut.extend((0..nodes - 1).map(|other| (other, nodes - 1)));
        world.publish();
    }
    world
}

impl Writer {
    fn new(moves: bool) -> Self {
        Self { moves, acknowledged: 0, ticket: None }
    }

    /// Goes on writing until another client has its reply.
    fn beside(&mut self, world: &mut World, request: Request) -> Reply {
        let awaited = world.ask(0, 0, request);
        while !world.replies.contains_key(&awaited) {
            self.step(world);
        }
        world.replies[&awaited].clone()
    }

    fn run_for(&mut self, world: &mut World, writes: usize) {
        let end = self.acknowledged + writes;
        while self.acknowledged < end {
            self.step(world);
        }
    }

    fn step(&mut self, world: &mut World) {
        if let Some(ticket) = self.ticket.take_if(|ticket| world.replies.contains_key(ticket)) {
            assert!(!matches!(world.replies[&ticket], Reply::Fault(_)), "a write has failed");
            self.acknowledged += 1;
        }
        if self.ticket.is_none() {
            let request = match (self.moves, self.acknowledged) {
                (false, number) => set(number),
                (true, number) if number > 0 && number.is_multiple_of(2) => {
                    delete(&key(number / 2 - 1))
                }
                (true, number) => set(number.div_ceil(2)),
            };
            self.ticket = Some(world.ask(1 % world.nodes.len(), 0, request));
        }
        assert!(world.step_once(), "every request is answered");
    }

    /// The numbers of the keys, listed two on a page, with writes between the pages.
    fn list(&mut self, world: &mut World) -> Vec<usize> {
        let (mut numbers, mut cursor) = (BTreeSet::<usize>::new(), Token(0));
        loop {
            let op = Op::Scan(Scan { limit: 2, ..full_page(BucketId(0), cursor, false) });
            let request = Request { variation: Some(Variation::AtOneInstant), ..Request::new(op) };
            let reply = self.beside(world, request);
            let Reply::Page(page) = reply else { panic!("{reply:?} is no page") };
            for (key, _) in page.items {
                assert!(numbers.insert(str::from_utf8(&key.bytes).unwrap().parse().unwrap()));
            }
            cursor = page.next;
            if cursor == Token(0) {
                return numbers.into_iter().collect();
            }
            self.run_for(world, 1);
        }
    }
}

fn is_consecutive(numbers: &[usize]) -> bool {
    numbers.windows(2).all(|pair| pair[0] + 1 == pair[1])
}

#[test]
fn a_key_that_moves_is_always_counted_and_listed() {
    for (seed, cluster) in (0..).zip(CLUSTERS) {
        let (world, mut writer) = (&mut world(seed, cluster), Writer::new(true));
        for _ in 0..10 {
            writer.run_for(world, 1);
            let reply = writer.beside(world, count());
            assert!(matches!(reply, Reply::Count(1 | 2)), "{cluster:?}: {reply:?}");
            let listed = writer.list(world);
            assert!((1..=2).contains(&listed.len()) && is_consecutive(&listed), "{listed:?}");
        }
    }
}

#[test]
fn a_listing_of_many_pages_has_no_key_from_after_its_cut() {
    for (seed, cluster) in (0..).zip(CLUSTERS) {
        let (world, mut writer) = (&mut world(seed, cluster), Writer::new(false));
        writer.run_for(world, 30);
        let listed = writer.list(world);
        assert!(listed.len() >= 30 && listed[0] == 0 && is_consecutive(&listed), "{listed:?}");
    }
}

#[test]
fn a_flush_removes_all_earlier_writes_and_no_later_one() {
    for (seed, cluster) in (0..).zip(CLUSTERS) {
        let (world, mut writer) = (&mut world(seed, cluster), Writer::new(false));
        writer.run_for(world, 30);
        let reply = writer.beside(world, flush());
        let Reply::Count(deleted) = reply else { panic!("{cluster:?}: {reply:?}") };
        let answered_at = writer.acknowledged;
        writer.run_for(world, 5);
        let listed = writer.list(world);
        assert!((30..=answered_at + 1).contains(&listed[0]), "{listed:?}");
        assert!(listed[0] as u64 == deleted && is_consecutive(&listed), "{deleted}, {listed:?}");
    }
}

/// A cluster with so many keys and so slow a network that their scan takes seconds.
fn slow_world(keys: usize) -> World {
    let mut world = World::new(1, 3, 1, 3, 1, Faults::default());
    let tickets: Vec<_> = (1_000_000..).take(keys).map(|it| world.ask(0, 0, set(it))).collect();
    world.run();
    assert!(tickets.iter().all(|ticket| world.replies[ticket].has_written()));
    (world.distance_us, world.extension_ms) = (40_000, 30_000);
    world
}

#[test]
fn a_count_and_a_second_flush_wait_for_a_long_flush_while_writers_go_on() {
    let (world, mut writer) = (&mut slow_world(8_000), Writer::new(true));
    let (first, began) = (world.ask(0, 0, flush()), world.now.mono);
    wait(world, 1_500);
    let second = world.ask(2, 0, flush());
    let reply = writer.beside(world, count());
    assert!(matches!(reply, Reply::Count(0..=2)), "{reply:?}");
    assert!(world.now.mono.ms_since(began) > 1_500 + u64::from(SCAN_TIMEOUT_MS));
    assert!(writer.acknowledged > 10, "{}", writer.acknowledged);
    wait(world, 10_000);
    assert!([first, second].iter().all(|it| matches!(world.replies[it], Reply::Count(_))));
}

#[test]
fn writers_wait_for_a_slow_script_that_lists_keys_but_are_answered_in_four_seconds() {
    let (world, mut writer) = (&mut slow_world(2_000), Writer::new(false));
    let mut longest_ms = 0;
    for distance_ms in [60, 80, 100, 130, 160, 200, 300] {
        (world.distance_us, world.extension_ms) = (distance_ms * 1_000, 60_000);
        let script = request(run_of("EVAL return(#redis.call('keys','1??????')) 0"));
        let (ticket, began) = (world.ask(0, 0, script), world.now.mono);
        world.extension_ms = 4_000 - u64::from(WRITE_TIMEOUT_MS);
        while !world.replies.contains_key(&ticket) {
            writer.step(world);
        }
        if !matches!(world.replies[&ticket], Reply::Fault(_)) {
            assert_eq!(value(&world.replies[&ticket]), Value::Integer(2_000));
            longest_ms = longest_ms.max(world.now.mono.ms_since(began));
        }
        writer.run_for(world, 2);
    }
    assert!(longest_ms > 2 * PAUSE_MS_MAX, "{longest_ms}");
}

#[test]
fn a_held_cut_is_released_without_an_error_only_if_no_write_has_passed_it() {
    for (seed, cluster) in (0..).zip(CLUSTERS) {
        let (world, mut writer) = (&mut world(seed, cluster), Writer::new(false));
        for (held_ms, lasts) in [(100, true), (2_000, false)] {
            writer.run_for(world, 3);
            // A write that is on its way to its first replica would overtake the cut.
            wait(world, 1_000);
            let reply = world.call(0, of_backup(CutStep::Hold, 0));
            let Reply::Snapshot(cut) = reply else { panic!("{cluster:?}: {reply:?}") };
            let end = world.now.mono.plus_ms(held_ms);
            let waiting = world.ask(0, 0, set(1_000));
            world.run_until(end);
            assert_eq!(world.replies.contains_key(&waiting), !lasts, "{cluster:?}");
            let reply = world.call(0, of_backup(CutStep::Release, cut));
            assert_eq!(matches!(reply, Reply::Snapshot(_)), lasts, "{cluster:?}: {reply:?}");
            wait(world, 300);
            assert!(world.replies.contains_key(&waiting), "{cluster:?}");
        }
    }
}

#[test]
fn a_count_beside_expiring_keys_is_that_of_a_moment_within_the_command() {
    const KEYS: usize = 4 * CUT_EXPIRED_KEYS_MAX;
    for (seed, cluster) in (0..).zip(CLUSTERS) {
        let world = &mut world(seed, cluster);
        let first_ms = fill_cache(world, KEYS, 1);
        let alive = |world: &World| (first_ms + KEYS as u64 - 1).saturating_sub(world.now.unix_ms);
        for pause_ms in [0, 1, 3, 2 * CUT_EXPIRED_KEYS_MAX as u64, 0, 1, 3] {
            wait(world, pause_ms);
            let (before, reply, after) = (alive(world), world.call(0, count()), alive(world));
            let is_right = matches!(reply, Reply::Count(keys) if (after..=before).contains(&keys));
            assert!(is_right, "{cluster:?}: {reply:?} while {before} keys became {after}");
        }
    }
}

#[test]
fn a_slower_clock_shows_no_key_that_a_count_has_left_out() {
    const KEYS: usize = 10 * CUT_EXPIRED_KEYS_MAX;
    for (seed, cluster) in (0..).zip(&CLUSTERS[1..]) {
        let world = &mut world(seed, *cluster);
        fill_cache(world, KEYS, 2);
        wait(world, KEYS as u64);
        (0..world.nodes.len()).filter(|&it| it != 1).for_each(|it| world.nodes[it].skew_ms = 100);
        let reply = world.call(0, count());
        let Reply::Count(keys @ 1..) = reply else { panic!("{cluster:?}: {reply:?}") };
        let last_expired = key(KEYS - 1 - usize::try_from(keys).unwrap());
        let reply = world.call(1, get(&last_expired));
        assert!(matches!(&reply, Reply::Read(read) if read.siblings.is_empty()), "{reply:?}");
    }
}

#[test]
fn a_quiet_database_is_counted_and_found_empty_with_one_survey() {
    let mut world = world(1, (3, 1, false));
    // A flush also tells both peers to close their snapshots.
    for (request, keys, messages) in [(flush(), 0, 4), (count(), 1, 2)] {
        assert_eq!(world.call(0, request.clone()), Reply::Count(0));
        if keys > 0 {
            assert!(world.call(0, set(0)).has_written());
            assert_eq!(world.call(0, count()), Reply::Count(keys));
        }
        world.run();
        world.sent.clear();
        assert_eq!(world.call(0, request), Reply::Count(keys));
        assert!(world.sent.values().sum::<u64>() <= messages, "{:?}", world.sent);
    }
}

#[test]
fn a_count_brings_a_stale_replica_up_to_date_and_is_refused_without_a_majority() {
    let mut world = world(1, (3, 1, false));
    world.cut.extend([(0, 2), (1, 2)]);
    world.publish();
    assert!(world.call(0, set(0)).has_written());
    assert!(matches!(world.call(2, count()), Reply::Fault(Fault::Unavailable { .. })));
    world.cut = [(0, 1), (1, 2)].into();
    world.publish();
    assert_eq!(world.call(2, count()), Reply::Count(1));
}
