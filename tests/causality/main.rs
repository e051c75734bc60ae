//! Model-based tests of the causality code: the final siblings must follow from the exact history.
//!
//! A random history has writes and deletes at three replicas and a fallback node; messages that are
//! lost, duplicated, reordered or delayed to the end; anti-entropy rounds interleaved with writes;
//! replicas that restart or lose their disk; and requests retried at another node. `replica` wraps
//! `peerage_core::causality` as a shard does, and can break one rule at a time. A check that passes
//! with a broken rule would prove nothing, so every rule has a mutant here, with the number of
//! histories within which it must be caught.

mod history;
mod laws;
mod replica;
#[path = "../harness/rust/size.rs"]
mod size;

use std::ops::Range;
use std::thread;

use history::{Violation, run};
use peerage_core::causality::VersionVector;
use replica::{Mutant, Replica, ReplicaState, Sync, Write};

const THREADS: u64 = 4;

fn check(seeds: Range<u64>, mutant: Option<Mutant>) {
    for seed in seeds {
        let verdict = run(seed, mutant);
        assert_eq!(verdict, Ok(()), "seed {seed}, mutant {mutant:?}");
    }
}

#[test]
fn every_history_ends_with_the_siblings_that_nobody_superseded_and_nothing_else() {
    let share = size::scaled(1_000, 20_000) / THREADS;
    thread::scope(|scope| {
        for thread in 0..THREADS {
            scope.spawn(move || check(thread * share..(thread + 1) * share, None));
        }
    });
}

/// Each mutant, with the number of histories within which it must be caught. The trailing comment
/// says how many of the first 2,000 histories catch it.
const MUTANTS: [(Mutant, u64); 12] = [
    (Mutant::TornFill, 20),             // 1,982
    (Mutant::LateClock, 50),            // 966
    (Mutant::FillAboveBase, 20),        // 1,957
    (Mutant::WipedNodeKeepsActor, 250), // 162
    (Mutant::FallbacksShareActor, 50),  // 712
    (Mutant::ClockWithoutData, 20),     // 1,999
    (Mutant::RebuildingCounts, 300),    // 141
    (Mutant::OneSourceSuffices, 2_000), // 19
    (Mutant::RebuiltNeverFills, 30),    // 1,373
    (Mutant::AbsenceNotSent, 1_500),    // 28
    (Mutant::FallbackFills, 500),       // 89
    (Mutant::FallbackJoins, 50),        // 1,148
];

#[test]
fn every_mutant_is_detected() {
    for (mutant, histories) in MUTANTS {
        let is_wrong = |seed| matches!(run(seed, Some(mutant)), Err(Violation::Wrong(_)));
        assert!((0..histories).any(is_wrong), "{mutant:?} went unnoticed in {histories} histories");
    }
}

#[test]
fn sending_replaced_dots_only_saves_an_exchange() {
    check(0..size::scaled(200, 2_000), Some(Mutant::ReplacedDotsNotSent));
    assert_eq!(exchanges_until_converged(None), 0);
    assert_eq!(exchanges_until_converged(Some(Mutant::ReplacedDotsNotSent)), 1);
}

/// One replica writes a key twice; the first message is lost and the second arrives. Returns the
/// anti-entropy rounds needed until the receiver's clock has no gap and its object no context.
fn exchanges_until_converged(mutant: Option<Mutant>) -> u32 {
    let owner = |tag| Replica::new(tag, 1, ReplicaState::Ready, mutant);
    let mut owners = [owner(0), owner(1)];
    let first = Write { name: 0, known: VersionVector::new(), request: Some(1) };
    let (dot, ..) = owners[0].lead(&first, 1);
    let second = Write { name: 0, known: [dot].into_iter().collect(), request: Some(2) };
    let (_, object, dots) = owners[0].lead(&second, 2);
    owners[1].receive(0, &object, &dots);
    let mut exchanges = 0;
    while owners[1].residue() != (0, 0, 0) {
        exchanges += 1;
        let mut sync = Sync::begin(0, 1, &owners);
        while !sync.step(&mut owners, false) {}
    }
    exchanges
}
