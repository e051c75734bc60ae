//! How one replica handles local writes, replicated writes and corruption.

use bytes::Bytes;

use super::*;
use crate::api::collection::paged::Head;
use crate::api::{Attempt, Expiry, RequestId};
use crate::causality::{NodeId, NodeTag, Overwrite};
use crate::shard::replica::WriteIdentity;
use crate::time::Hlc;

/// A read repaired a replica whose record was corrupt. The replica filled the empty object with its
/// clock, which covered the value's dot, so the merge treated the value as deleted and the next
/// read removed it everywhere.
#[test]
fn a_corrupt_record_is_repaired_and_deletes_nothing() {
    let actor = Actor::new(NodeTag(7), 1);
    let ready = || replica(actor);
    let write = Write {
        key: Key::plain("k"),
        value: Some(Bytes::from("v")),
        expiry: Expiry::Never,
        seen: Seen::All,
        hlc: Hlc(1),
        rid: 0,
        identity: None,
        attempt: Attempt::First,
        done: None,
        keeps_value: false,
        origin: None,
        keeps_losers: false,
        overwrite: Overwrite::None,
    };
    let mut leader = ready();
    let minted = leader.mint(Object::default(), write, 0);
    let mut replica = ready();
    assert!(replica.absorb(Some(Object::default()), replicated(&leader, &minted), false).is_some());
    let healed = replica.absorb(None, replicated(&leader, &minted), false);
    let healed = healed.expect("a damaged record is put anew");
    assert_eq!(healed.object.entries.len(), 1);
}

/// Two values were deleted, and the tombstone names only the one that the clock did not cover.
/// After that clock was lost, the other value was resurrected although all clocks were equal (seed
/// 9220).
#[test]
fn a_delete_whose_clock_was_lost_is_not_applied_by_half() {
    let dots = [1, 2].map(|tag| Dot { actor: Actor::new(NodeTag(tag), 1), seq: 1 });
    let entry = |dot| Entry::register(dot, Hlc(1), Bytes::from_static(b"v"));
    let both = Object { entries: dots.map(entry).into(), ctx: dots.into_iter().collect() };
    let half = Object { ctx: [dots[1]].into_iter().collect(), ..Object::default() };
    let mut rebuilt = Partition { state: State::default(), ..ready(7) };
    let replicated =
        |object| ReplicaItem { key: Key::plain("k"), object, dots: Vec::new(), stamp: None };
    let merged = rebuilt.absorb(Some(half.clone()), replicated(both.clone()), false).expect("news");
    assert_eq!(merged.object.entries, both.entries);
    rebuilt.record_put(Key::plain("k").token);
    let merged = rebuilt.absorb(Some(half), replicated(both), false).expect("news");
    assert_eq!(merged.object.entries, [entry(dots[0])]);
}

#[test]
fn a_delete_that_only_a_rebuilding_replica_knows_stays_and_becomes_an_event() {
    let dot = Dot { actor: Actor::new(NodeTag(1), 1), seq: 1 };
    let tombstone = Object { ctx: [dot].into_iter().collect(), ..Object::default() };
    let value = Object { entries: Object::of_event(dot).entries, ..tombstone.clone() };
    let mut item = ReplicaItem::of_state(Key::plain("k"), value);
    let mut rebuilt = Partition { state: State::default(), ..ready(7) };
    let kept = rebuilt.absorb(Some(tombstone), item.clone(), false).expect("news").object;
    assert!(kept.entries.is_empty() && rebuilt.disputes.contains(&item.key));
    rebuilt.adopt(&PartitionClock::new());
    rebuilt.reissue_removal(&kept, &mut item);
    let event = rebuilt.absorb(Some(kept), item, false).expect("news");
    assert_eq!((event.dots.len(), event.object.entries.len()), (1, 0));
}

#[test]
fn a_sibling_that_only_a_rebuilding_replica_has_removed_is_repaired_afterwards() {
    let dots = [1, 2].map(|tag| Dot { actor: Actor::new(NodeTag(tag), 1), seq: 1 });
    let entry = |dot| Entry::register(dot, Hlc(1), Bytes::from_static(b"v"));
    let both = Object { entries: dots.map(entry).into(), ctx: dots.into_iter().collect() };
    let one = Object { entries: vec![entry(dots[0])], ..both.clone() };
    let item = ReplicaItem::of_state(Key::plain("k"), both.clone());
    let mut rebuilt = Partition { state: State::default(), ..ready(7) };
    rebuilt.absorb(Some(both), item.clone(), false);
    assert!(!rebuilt.disputes.contains(&item.key));
    rebuilt.absorb(Some(one), item.clone(), false);
    assert!(rebuilt.disputes.contains(&item.key));
}

#[test]
fn a_sibling_that_returns_in_a_rebuild_becomes_an_event() {
    let [older, newer] = [1, 2].map(|tag| {
        let dot = Dot { actor: Actor::new(NodeTag(tag), 1), seq: 1 };
        Object { ctx: [dot].into_iter().collect(), ..Object::of_event(dot) }
    });
    let item = ReplicaItem::of_state(Key::plain("k"), older);
    let mut rebuilt = Partition { state: State::default(), ..ready(7) };
    let both = rebuilt.absorb(Some(newer), item.clone(), false).expect("news").object;
    rebuilt.adopt(&PartitionClock::new());
    let event = rebuilt.absorb(Some(both), item.clone(), false).expect("news");
    assert_eq!((event.dots.len(), event.object.entries.len()), (1, 2));
    assert!(rebuilt.absorb(Some(event.object), item, false).is_none());
}

#[test]
fn a_former_owner_that_regains_a_partition_knows_what_its_values_replaced() {
    let [older, newer] = [1, 2].map(|tag| Dot { actor: Actor::new(NodeTag(tag), 1), seq: 1 });
    let mut clock = PartitionClock::new();
    clock.add(older);
    clock.add(newer);
    let merged = |stored| {
        let former_clock = Some(clock.clone());
        let mut regained = Partition { state: State::rebuilding(former_clock, None), ..ready(7) };
        let theirs = Object { ctx: [older].into_iter().collect(), ..Object::of_event(older) };
        let item = ReplicaItem::of_state(Key::plain("k"), theirs);
        regained.absorb(Some(stored), item, false).expect("news").object.dots().collect::<Vec<_>>()
    };
    assert_eq!(merged(Object::of_event(newer)), [newer]);
    assert_eq!(merged(Object::default()), [older], "a purged record is no delete");
}

#[test]
fn a_value_of_the_log_that_has_lost_its_context_still_replaces_what_it_read() {
    let at = |actor, seq| {
        let entry = Entry::register(Dot { actor, seq }, Hlc::from_unix_ms(5), "v".into());
        Object { entries: vec![entry], ..Object::default() }
    };
    let (read, logged) = (at(Actor::new(NodeTag(1), 1), 1), at(Actor(9), 7));
    for (stored, sent) in [(&logged, &read), (&read, &logged)] {
        let mut rebuilding = Partition { state: State::default(), ..ready(7) };
        let item = ReplicaItem::of_state(Key::plain("k"), sent.clone());
        let record = rebuilding.absorb(Some(stored.clone()), item, false).expect("news");
        assert_eq!(record.object.entries, logged.entries);
    }
}

/// An event that arrives out of order lies above the clock's base. A replica whose dot log could
/// not single out a key's events omitted it, and the session forgot it.
#[test]
fn a_session_remembers_an_event_that_came_before_an_earlier_one() {
    let replica_set = [1, 2].map(|byte| NodeId([byte; 16]));
    let mut clock = PartitionClock::new();
    clock.add(Dot { actor: Actor::new(NodeTag(7), 1), seq: 3 });
    let mut log = DotLog::new(&replica_set, replica_set[0], 10);
    log.mark_incomplete();
    let replica = Partition::new(PartitionId(0), clock.clone(), State::Ready, log);
    let (witness, _) = replica.witness(&Key::plain("k"), &clock);
    assert_eq!(witness, Witness { known: clock.clone(), unsettled: clock });
}

#[test]
fn a_session_forgets_an_event_only_once_it_is_durable_here_too() {
    let mut replica = ready(7);
    let replica_set = [1, 2].map(|byte| NodeId([byte; 16]));
    replica.dot_log = DotLog::new(&replica_set, replica_set[0], 10);
    let minted = replica.mint(Object::default(), write("v", Expiry::Never), 100);
    replica.dot_log.track(&crate::shard::Meter::default(), record(&minted), 0, &mut 10);
    replica.newest = Seq(5);
    replica.on_equal(1);
    let (witness, depends_on) = replica.witness(&Key::plain("other"), replica.clock());
    assert_eq!((witness.unsettled.events(), depends_on), (0, Seq(5)));
}

#[test]
fn a_plain_write_wins_against_a_sibling_that_a_wrong_clock_dated_in_the_future() {
    let mut replica = ready(7);
    let future = Write { hlc: Hlc::from_unix_ms(1 << 40), ..write("future", Expiry::Never) };
    let held = record(&replica.mint(Object::default(), future, 100)).object.clone();
    let seen = Seen::NOTHING;
    let minted = replica.mint(held, Write { seen, ..write("new", Expiry::Never) }, 100);
    let shown = record(&minted).object.visible();
    assert_eq!(shown.iter().map(|entry| &entry.payload).collect::<Vec<_>>(), ["new", "future"]);
}

/// The message is older than a data loss of its sender, which has since spread the replaced value
/// again. A replica with a full disk missed the removal, and all clocks were equal (seed 7001982).
#[test]
fn a_removal_by_a_known_write_gets_a_dot_for_anti_entropy() {
    let dots = [1, 2].map(|tag| Dot { actor: Actor::new(NodeTag(tag), 1), seq: 1 });
    let entry = |dot| Entry::register(dot, Hlc(1), Bytes::from_static(b"v"));
    let both = Object { entries: dots.map(entry).into(), ctx: dots.into_iter().collect() };
    let late = Object { entries: vec![entry(dots[1])], ..both.clone() };
    let replicated =
        |object| ReplicaItem { key: Key::plain("k"), object, dots: Vec::new(), stamp: None };
    let mut replica = ready(7);
    let held =
        replica.absorb(Some(Object::default()), replicated(both), false).expect("news").object;
    let record = replica.absorb(Some(held), replicated(late.clone()), false).expect("news");
    assert_eq!((&record.removed[..], record.dots.len()), (&dots[..1], 1));
    assert!(replica.absorb(Some(record.object), replicated(late), false).is_none());
}

/// Otherwise its pages stay until a slow sweep finds them, while eviction counts them as freed.
#[test]
fn a_head_that_a_marker_deletes_is_reported_to_the_collector() {
    let dot = Dot { actor: Actor::of_log(1), seq: 1 };
    let head = Entry { tag: 1, rid: 7, ..Entry::register(dot, Hlc(1), Head::default().encode()) };
    let mut held = Object::default();
    held.ctx.add_retry_marker(head.name().unwrap());
    held.entries.push(head);
    let mut leader = ready(7);
    let deleted = leader.mint(held, Write { value: None, ..write("", Expiry::Never) }, 0);
    assert!(stored(&deleted).entries.is_empty());
    assert_eq!(leader.dropped.heads.len(), 1);
}

fn ready(tag: u32) -> Partition {
    replica(Actor::new(NodeTag(tag), 1))
}

fn replica(actor: Actor) -> Partition {
    let (clock, log) = (PartitionClock::new(), DotLog::default());
    let mut replica = Partition::new(PartitionId(0), clock, State::Ready, log);
    replica.open(Some(actor));
    replica
}

/// A write that replaces all versions at its leader.
fn write(value: &'static str, expiry: Expiry) -> Write {
    let (key, value) = (Key::plain("k"), Some(Bytes::from_static(value.as_bytes())));
    let (seen, hlc) = (Seen::All, Hlc(1));
    let (rid, identity, done, keeps_value, keeps_losers) = (0, None, None, false, false);
    let attempt = Attempt::First;
    Write {
        key,
        value,
        expiry,
        seen,
        hlc,
        rid,
        identity,
        attempt,
        done,
        keeps_value,
        origin: None,
        keeps_losers,
        overwrite: Overwrite::None,
    }
}

fn record(minted: &Minted) -> &Record {
    let WriteEffect::Change(record) = &minted.effect else { panic!("it was minted") };
    record
}

fn stored(minted: &Minted) -> Object {
    record(minted).object.clone()
}

/// The item that replicates a write that was just made.
fn replicated(leader: &Partition, minted: &Minted) -> ReplicaItem {
    leader.item(record(minted))
}

#[test]
fn a_purged_value_does_not_return_from_a_replica_that_holds_it() {
    let (mut leader, mut late) = (ready(7), ready(8));
    let minted = leader.mint(Object::default(), write("v", Expiry::After(50)), 100);
    let item = replicated(&leader, &minted);
    let key = Key::plain("k");
    assert!(leader.purged(key.clone(), &stored(&minted), &Horizon::at(149)).is_none());
    let purge =
        leader.purged(key.clone(), &stored(&minted), &Horizon::at(150)).expect("it has expired");
    assert!(purge.object.is_void(), "its event is covered by the clock");
    assert_eq!((purge.dots.len(), purge.removed), (0, [minted.dot].into()));
    let at_late = late.absorb(Some(Object::default()), item.clone(), false);
    let at_late = at_late.expect("it is news to it").object;
    let back = leader.absorb(Some(purge.object.clone()), item, false);
    assert!(back.is_none(), "it is no news to who took it away");
    let object = leader.fill_context(key.token, purge.object);
    let gone = ReplicaItem { key, object, dots: Vec::new(), stamp: None };
    let replicated = late.absorb(Some(at_late), gone, false).expect("it is told that it is gone");
    assert!(replicated.object.entries.is_empty());
}

/// One replica purged an overwrite and then got the value from the log that had lost against it.
/// The others purged both, and all clocks were equal, so it kept the loser (seed 194071767).
#[test]
fn the_purge_of_a_hidden_loser_is_an_event() {
    let (mut early, mut late) = (ready(7), ready(8));
    let key = Key::plain("k");
    let entry = |actor: Actor, hlc: u64| {
        Entry::register(Dot { actor, seq: 1 }, Hlc(hlc), Bytes::from_static(b"v"))
    };
    let loser = entry(Actor::of_log(1), 1);
    let mut overwrite = Entry { expiry_ms: 150, ..entry(Actor::new(NodeTag(9), 1), 2) };
    overwrite.mark_as(Overwrite::LogValues);
    let receive = |replica: &mut Partition, held: Object, sent: &Entry| {
        let object = Object { entries: vec![sent.clone()], ctx: [sent.dot].into_iter().collect() };
        let item = ReplicaItem { key: key.clone(), object, dots: Vec::new(), stamp: None };
        replica.absorb(Some(held), item, false).expect("it is news to it").object
    };

    let at_early = receive(&mut early, Object::default(), &overwrite);
    let at_early =
        early.purged(key.clone(), &at_early, &Horizon::at(150)).expect("it has expired").object;
    let at_early = receive(&mut early, at_early, &loser);
    assert_eq!(at_early.dots().collect::<Vec<_>>(), [loser.dot]);

    let at_late = receive(&mut late, Object::default(), &overwrite);
    let at_late = receive(&mut late, at_late, &loser);
    let purge = late.purged(key.clone(), &at_late, &Horizon::at(150)).expect("it has expired");
    assert_eq!((purge.dots.len(), purge.removed.len()), (1, 2));
    let synced = early.absorb(Some(at_early), late.item(&purge), false).expect("it is news to it");
    assert!(synced.object.entries.is_empty());
}

#[test]
fn a_write_concurrent_with_a_purge_survives() {
    let (mut one, mut other) = (ready(7), ready(8));
    let old = one.mint(Object::default(), write("old", Expiry::After(50)), 100);
    let at_other = other.absorb(Some(Object::default()), replicated(&one, &old), false);
    let at_other = at_other.expect("it is news to it").object;
    let key = Key::plain("k");
    let purge = one.purged(key.clone(), &stored(&old), &Horizon::at(150)).expect("it has expired");
    // The other replica's clock is slow, so it sees the old value as live and replaces it.
    let new = other.mint(at_other, write("new", Expiry::Never), 120);
    assert!(new.existed);
    let merged =
        one.absorb(Some(purge.object), replicated(&other, &new), false).expect("it is news to it");
    assert_eq!(merged.object.dots().collect::<Vec<_>>(), [new.dot]);
    assert!(one.purged(key, &merged.object, &Horizon::at(u64::MAX)).is_none());
}

#[test]
fn a_writer_sees_no_expired_value_and_a_past_expiry_is_a_delete() {
    let mut leader = ready(7);
    let old = leader.mint(Object::default(), write("old", Expiry::After(50)), 100);
    let kept = leader.mint(stored(&old), write("new", Expiry::Kept), 149);
    assert!(kept.existed);
    assert_eq!(stored(&kept).entries[0].expiry_ms, 150);
    let later = leader.mint(stored(&kept), write("later", Expiry::Kept), 150);
    assert!(!later.existed);
    assert_eq!(stored(&later).entries[0].expiry_ms, 0, "nothing was left to keep");
    let gone = leader.mint(stored(&later), write("gone", Expiry::At(150)), 150);
    assert!(stored(&gone).entries.is_empty());
}

/// The leader answers a retry from its deduplication table, and other replicas learn of the write
/// only from that.
#[test]
fn a_retry_still_removes_what_the_first_attempt_replaced() {
    let [mut first, mut second, mut third] = [1, 2, 3].map(ready);
    let old = first.mint(Object::default(), write("old", Expiry::Never), 0);
    let hears = |replica: &mut Partition| {
        let record = replica.absorb(Some(Object::default()), replicated(&first, &old), false);
        record.expect("it is new").object
    };
    let (held, at_third) = (hears(&mut second), hears(&mut third));
    let retried = Write { rid: 7, ..write("new", Expiry::Never) };
    let minted = second.mint(held, retried.clone(), 0);
    let again = second.mint(stored(&minted), retried, 0);
    let WriteEffect::Nothing(item, _) = again.effect else { panic!("it was done already") };
    let merged = third.absorb(Some(at_third), *item, false).expect("it is new");
    assert_eq!(merged.object.entries, stored(&minted).entries);
}

/// This replica's clock does not cover the event yet, and a late message could still resurrect a
/// value that the others had seen deleted.
#[test]
fn a_write_keeps_the_context_that_a_key_comparison_established() {
    let seen_elsewhere = Dot { actor: Actor::new(NodeTag(2), 1), seq: 5 };
    let mut comparison = Comparison::default();
    comparison.learn(&[seen_elsewhere].into_iter().collect());
    comparison.end_range(None);
    let mut leader = Partition { comparison: Some(comparison.into()), ..ready(1) };
    let minted = leader.mint(Object::default(), write("new", Expiry::Never), 0);
    assert!(stored(&minted).ctx.covers(seen_elsewhere));
}

#[test]
fn a_delete_with_a_context_spares_an_open_round_where_siblings_are_kept() {
    let (mut leader, round) = (ready(7), crate::causality::RoundId::new([1; 3], 1));
    let set = leader.mint(Object::default(), write("v", Expiry::After(50)), 0);
    let mut held = stored(&set);
    held.ctx.raise_to(round.pending_marker());
    let seen = Seen::from(set.context(&leader));
    let delete = Write { value: None, seen, keeps_losers: true, ..write("", Expiry::Never) };
    let left = stored(&leader.mint(held, delete, 0));
    assert!(left.entries.is_empty() && !left.ctx.covers(round.deleting_marker()));
}

#[test]
fn the_context_of_a_retried_write_also_replaces_an_attempt_that_is_applied_later() {
    let (mut leader, mut paused) = (ready(7), ready(8));
    leader.dot_log.others = 1;
    let identity = WriteIdentity { id: RequestId(5), fingerprint: 1, in_logged_batch: false };
    let first = Write { rid: 5, identity: Some(identity), ..write("first", Expiry::Never) };
    let retry =
        leader.mint(Object::default(), Write { attempt: Attempt::Again, ..first.clone() }, 0);
    let second = Write {
        seen: retry.context(&leader).into(),
        hlc: Hlc(2),
        ..write("second", Expiry::Never)
    };
    let held = stored(&leader.mint(stored(&retry), second, 0));
    let late = paused.mint(Object::default(), Write { hlc: Hlc(3), ..first }, 0);
    let merged = leader.absorb(Some(held.clone()), replicated(&paused, &late), false);
    assert_eq!(merged.expect("its dot is new").object.entries, held.entries);
}
