//! Tests that the history checker reports each violation, and gives no false positives.

use peerage_core::causality::{Actor, Object};
use peerage_core::time::Hlc;

use super::*;
use crate::trace::reasons::LOST_WRITE;

const HOME: PartitionId = PartitionId(0);

fn dot(actor: u64, seq: u64) -> Dot {
    Dot { actor: Actor(actor), seq }
}

fn value(id: u64) -> Bytes {
    Bytes::from(id.to_string())
}

/// Two writes of one key, `1` and `2`; the second superseded `replaced`. Both were stored, and
/// acknowledged by a quorum at time 10.
fn two_writes(replaced: &[Dot], claim: Claim) -> (History, Key) {
    let key = Key::plain("k");
    let mut history = History::default();
    for (id, dot, replaced, claim) in
        [(1, dot(1, 1), &[][..], Claim::Known), (2, dot(2, 1), replaced, claim)]
    {
        history.begin(WriteId(id), key.clone(), claim, false);
        history.minted(Mint {
            place: 0,
            partition: HOME,
            dot,
            key: &key,
            value: Some(&value(id)),
            expiry_ms: 0,
            replaced,
            request: None,
            write: Some(WriteId(id)),
        });
        history.stored(0, HOME, dot);
        history.told(WriteId(id), Fate::Acknowledged, 10, true);
    }
    (history, key)
}

fn check(replaced: &[Dot], claim: Claim, live: &[u64], expected: &[&str]) {
    let (mut history, key) = two_writes(replaced, claim);
    let live: Vec<Bytes> = live.iter().copied().map(value).collect();
    history.settled(HOME, &key, &live);
    let found: Vec<&str> = history.violations().iter().map(|v| v.invariant).collect();
    assert_eq!(found, expected);
}

#[test]
fn concurrent_writes_must_survive_and_replaced_ones_must_not() {
    let one = dot(1, 1);
    check(&[], Claim::Known, &[1, 2], &[]);
    check(&[one], Claim::Known, &[2], &[]);
    check(&[], Claim::Known, &[2], &["D1 no acknowledged write is lost"]);
    check(&[one], Claim::Known, &[1, 2], &["T1 no replaced value reappears"]);
    let blind = Claim::Seen(Seen::default());
    check(&[one], blind, &[2], &["D2 no concurrent write is dropped"]);
}

#[test]
fn a_dot_issued_twice_is_a_violation() {
    let (mut history, key) = two_writes(&[], Claim::Known);
    let again = Mint {
        place: 0,
        partition: HOME,
        dot: dot(2, 1),
        key: &key,
        value: None,
        expiry_ms: 0,
        replaced: &[],
        request: None,
        write: None,
    };
    history.minted(again);
    assert_eq!(history.violations()[0].invariant, "D3 a dot names one write");
}

#[test]
fn a_refused_write_must_never_appear() {
    let (mut history, key) = two_writes(&[], Claim::Known);
    history.told(WriteId(2), Fate::Refused, 11, false);
    history.settled(HOME, &key, &[value(1), value(2)]);
    assert_eq!(history.violations()[0].invariant, "V1 a refused write is never applied");
}

/// Bit rot erases the only record of what the second write superseded. A later write on top of it
/// does not know that either, even if its client read the value before the loss, because tokens do
/// not carry a value's past.
#[test]
fn later_writes_do_not_inherit_a_past_lost_to_corruption() {
    for [before, after] in [[false, false], [true, false], [false, true]] {
        let (mut history, key) = two_writes(&[dot(1, 1)], Claim::Known);
        if before {
            history.forgot(0);
        }
        let seen = history.seen_by(HOME, &key, &[value(2)]);
        if after {
            history.forgot(0);
        }
        history.stored(1, HOME, dot(2, 1));
        history.begin(WriteId(3), key.clone(), Claim::Seen(seen), false);
        history.minted(Mint {
            place: 0,
            partition: HOME,
            dot: dot(2, 2),
            key: &key,
            value: Some(&value(3)),
            expiry_ms: 0,
            replaced: &[dot(2, 1)],
            request: None,
            write: Some(WriteId(3)),
        });
        history.stored(1, HOME, dot(2, 2));
        history.settled(HOME, &key, &[value(3)]);
        assert_eq!(found(&history), Vec::<&str>::new(), "what is gone may be gone");
        history.settled(HOME, &key, &[value(1), value(3)]);
        let expected =
            if before || after { vec![] } else { vec!["T1 no replaced value reappears"] };
        assert_eq!(found(&history), expected);
    }
}

/// A value is on two nodes, one of which received it during a rebuild. Both restart and forget what
/// it superseded, which the other nodes still hold.
#[test]
fn a_rebuilding_replica_passes_on_no_causal_past() {
    for rebuilt in [false, true] {
        let (mut history, key) = two_writes(&[dot(1, 1)], Claim::Known);
        if rebuilt {
            history.forgot(1);
        }
        history.stored(1, HOME, dot(2, 1));
        history.forgot(0);
        history.stored(2, HOME, dot(2, 1));
        history.settled(HOME, &key, &[value(1), value(2)]);
        let expected = if rebuilt { vec![] } else { vec!["T1 no replaced value reappears"] };
        assert_eq!(found(&history), expected);
    }
}

/// A disk misdirected the write of the second value. Its node detected that on reading, copied the
/// other replicas' data, and told them of the dot, which is all that remains. Or a later record
/// also holds the value, without what it superseded.
#[test]
fn values_replaced_by_a_lost_write_may_reappear() {
    for live in [&[1][..], &[1, 2]] {
        let (mut history, key) = two_writes(&[dot(1, 1)], Claim::Known);
        history.note_lost("lost_write", 0, vec![(HOME, dot(2, 1))]);
        history.settled(HOME, &key, &live.iter().copied().map(value).collect::<Vec<_>>());
        assert_eq!((found(&history), history.excused()), (vec![], 1));
    }
}

/// One disk silently dropped a value. Its node still claimed to know the event, and so removed the
/// value from the other replicas.
#[test]
fn a_lost_write_is_not_excused_if_another_disk_stored_it() {
    for has_copy in [false, true] {
        let (mut history, key) = two_writes(&[], Claim::Known);
        if has_copy {
            history.copied(1, HOME, dot(2, 1));
        }
        history.note_lost("lost_write", 0, vec![(HOME, dot(2, 1))]);
        history.settled(HOME, &key, &[value(1)]);
        let expected = if has_copy { vec!["D1 no acknowledged write is lost"] } else { vec![] };
        assert_eq!(found(&history), expected);
    }
}

#[test]
fn a_value_that_was_never_written_is_a_violation() {
    let (mut history, key) = two_writes(&[], Claim::Known);
    history.shown(HOME, &key, &[value(3)], None);
    assert_eq!(history.violations()[0].invariant, "W3 no wrong value is returned");
}

#[test]
fn a_quorum_read_must_see_earlier_acknowledged_writes() {
    let (mut history, key) = two_writes(&[], Claim::Known);
    let since = |began_us| Some(Reader { began_us, majority: true });
    history.shown(HOME, &key, &[value(1), value(2)], since(11));
    history.shown(HOME, &key, &[value(1)], since(9));
    assert!(history.violations().is_empty());
    history.shown(HOME, &key, &[value(1)], since(11));
    assert_eq!(history.violations()[0].invariant, "Q1 reads see acknowledged writes");
}

fn found(history: &History) -> Vec<&'static str> {
    history.violations().iter().map(|violation| violation.invariant).collect()
}

/// Only the events that a forged token covers, in its own key, are unprotected.
#[test]
fn a_forged_token_excuses_only_the_versions_that_it_covers() {
    let [one, two] = [dot(1, 1), dot(2, 1)];
    let covers = |dot: Dot| Claim::Forged([(dot.actor, dot.seq)].into_iter().collect());
    check(&[one], covers(one), &[2], &[]);
    check(&[one], covers(two), &[2], &["D2 no concurrent write is dropped"]);
    check(&[], covers(one), &[2], &[]);
    check(&[], covers(dot(3, 9)), &[2], &["D1 no acknowledged write is lost"]);
}

/// Two writes of two keys, from one batch that has no reply yet.
fn batch() -> (History, [Key; 2]) {
    let keys = ["a", "b"].map(Key::plain);
    let mut history = History::default();
    for (id, key) in (1..).zip(&keys) {
        history.begin(WriteId(id), key.clone(), Claim::Known, false);
    }
    history.batch(&[WriteId(1), WriteId(2)]);
    for (id, key) in (1..).zip(&keys) {
        history.minted(Mint {
            place: 0,
            partition: HOME,
            dot: dot(1, id),
            key,
            value: Some(&value(id)),
            expiry_ms: 0,
            replaced: &[],
            request: None,
            write: Some(WriteId(id)),
        });
    }
    (history, keys)
}

#[test]
fn with_one_replica_a_partly_seen_batch_must_be_seen_whole() {
    for (has_single_replicas, began_us, expected) in
        [(true, 6, &["B1 batches are isolated"][..]), (true, 5, &[]), (false, 6, &[])]
    {
        let (mut history, [a, b]) = batch();
        history.has_single_replicas = has_single_replicas;
        let reader = |began_us| Some(Reader { began_us, majority: false });
        history.now_us = 4;
        history.shown(HOME, &b, &[], reader(3));
        history.now_us = 5;
        history.shown(HOME, &a, &[value(1)], None);
        history.now_us = 7;
        history.shown(HOME, &b, &[], reader(began_us));
        assert_eq!(found(&history), expected, "{has_single_replicas} {began_us}");
    }
}

#[test]
fn a_majority_sees_all_of_a_batch_that_was_acknowledged() {
    let (mut history, [a, b]) = batch();
    for id in [1, 2] {
        history.told(WriteId(id), Fate::Acknowledged, 10, true);
    }
    history.shown(HOME, &a, &[], Some(Reader { began_us: 9, majority: true }));
    history.shown(HOME, &b, &[], Some(Reader { began_us: 11, majority: false }));
    assert!(history.violations().is_empty());
    history.shown(HOME, &b, &[], Some(Reader { began_us: 11, majority: true }));
    assert_eq!(found(&history), ["B1 batches are isolated"]);
}

#[test]
fn a_scan_that_misses_repeats_or_invents_a_key_is_a_violation() {
    let check_scan = |began_us, majority, listed: &[&'static str]| {
        let (mut history, _) = two_writes(&[], Claim::Known);
        let mut walk = Scan::new(began_us, majority);
        for key in listed {
            walk.push(Key::plain(*key));
        }
        history.check_scan(&walk, |_| HOME);
        found(&history)
    };
    let wrong = ["Q1 a scan lists each key once"];
    assert!(check_scan(11, true, &["k"]).is_empty());
    assert!(check_scan(9, true, &[]).is_empty(), "it was acknowledged later");
    assert!(check_scan(11, false, &[]).is_empty(), "one member may not know yet");
    assert_eq!(check_scan(11, true, &[]), wrong);
    assert_eq!(check_scan(11, true, &["k", "k"]), wrong);
    assert_eq!(check_scan(11, true, &["k", "x"]), wrong);
}

/// A value is written at time 1 and deleted at time 20; both are acknowledged by a majority.
#[test]
fn a_value_that_survives_its_delete_is_a_violation() {
    let shown = |began_us, majority, deleted_us, forgot: bool| {
        let (mut history, key) = two_writes(&[], Claim::Known);
        history.now_us = deleted_us;
        history.begin(WriteId(3), key.clone(), Claim::Known, true);
        history.told(WriteId(3), Fate::Acknowledged, 30, true);
        if forgot {
            history.forgot(2);
        }
        history.check_deletions(HOME, &key, &[value(1)], Reader { began_us, majority }.into());
        found(&history)
    };
    assert_eq!(shown(31, true, 20, false), ["T2 deleted values stay deleted"]);
    assert!(shown(29, true, 20, false).is_empty(), "the deletion was under way");
    assert!(shown(31, false, 20, false).is_empty(), "one member may not know yet");
    assert!(shown(31, true, 9, false).is_empty(), "the write was under way");
    assert_eq!(shown(31, true, 20, true).len(), 1, "a loss of other keys is no excuse");
}

/// Write 3 is attempted twice. One attempt supersedes write 2, and a delete sees only the other.
#[test]
fn a_delete_covers_another_attempt_only_through_its_retry_marker() {
    for is_noted in [true, false] {
        let (mut history, key) = two_writes(&[], Claim::Known);
        let tried = value(3);
        for (dot, value, replaced) in [
            (dot(2, 2), Some(&tried), &[dot(2, 1)][..]),
            (dot(3, 1), Some(&tried), &[]),
            (dot(3, 2), None, &[dot(3, 1)]),
        ] {
            history.minted(Mint {
                place: 0,
                partition: HOME,
                dot,
                key: &key,
                value,
                expiry_ms: 0,
                replaced,
                request: None,
                write: None,
            });
            let entry = Entry { rid: 5, ..Entry::register(dot, Hlc(1), tried.clone()) };
            let mut object = Object { entries: vec![entry], ..Object::default() };
            if is_noted {
                object.ctx.add_retry_marker(Actor::of_attempts(5, &tried));
            }
            if value.is_none() {
                object.delete_attempts(|_| true, &VersionVector::new());
            }
            history.put(&key, &object);
        }
        history.settled(HOME, &key, &[value(1)]);
        assert_eq!(history.violations().is_empty(), is_noted);
    }
}

#[test]
fn only_the_loss_of_a_related_event_excuses_a_deleted_value() {
    for (lost, is_excused) in [(dot(1, 1), true), (dot(2, 1), false)] {
        let (mut history, key) = two_writes(&[], Claim::Known);
        history.now_us = 20;
        history.begin(WriteId(3), key.clone(), Claim::Known, true);
        history.told(WriteId(3), Fate::Acknowledged, 30, true);
        history.note_lost("wipe", 2, vec![(HOME, lost)]);
        history.now_us = 40;
        let reader = Reader { began_us: 31, majority: true };
        history.check_deletions(HOME, &key, &[value(1)], reader.into());
        assert_eq!(found(&history).is_empty(), is_excused);
        let excuse = (LOST_WRITE, Some(&key), Cause::new("wipe", 20..=40).at(2));
        assert_eq!(history.excuses.iter().next(), is_excused.then_some(excuse));
    }
}
