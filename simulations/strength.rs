//! Mutation tests: the simulator must detect every planted bug in a scenario that names it.
//!
//! They need the `planted-bugs` feature. `peerage sim strength` measures how soon random seeds
//! detect each bug.

#[path = "../tests/harness/rust/size.rs"]
mod size;

use std::collections::BTreeSet;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::Command;

use peerage_core::planted::Bug;
use peerage_sim::Scenario;
use peerage_sim::rehearsal::Keep;
use peerage_sim::strength::measure;

/// How a scenario's header names bugs: one, or several with commas, and then a full stop.
const RED: &str = "Red with --planted ";
/// Seeds that a scenario gets, from its own on. Any change to the core shifts the timing of a run,
/// so a scenario that needs some luck must not depend on one seed.
const SEEDS: u64 = 30;
/// How the ids of the invariants begin that are checked on a node's own state.
const STATE_INVARIANT: &str = "IN";
/// Bugs that can break one of those invariants.
const BUGS_IN_STATE: &[&str] = &[
    "ack-before-sync",
    "actor-kept",
    "compaction-drops-live",
    "counter-resumed",
    "epoch-not-durable",
    "fill-beyond-base",
    "leader-votes-first",
    "log-accept-with-gap",
    "log-applied-before-decided",
    "log-continued-from-clock",
    "log-continues-after-loss",
    "log-leads-without-catch-up",
    "log-promise-volatile",
    "log-slot-left-pending",
    "log-slot-not-recovered",
    "log-vote-after-loss",
    "promise-not-durable",
    "reply-before-leader-votes",
    "sealed-actor-dropped",
    "second-attempt-same-ballot",
    "value-freed-with-vote",
];

#[test]
fn every_bug_fails_the_scenarios_that_name_it() {
    let mut missed = Vec::new();
    for (bug, path, text) in size::sample(named_bugs(), "cases of planted bugs") {
        let text = format!("planted = \"{bug}\"\n{text}");
        let scenario = Scenario::from_toml(&text).expect("it is a scenario, and the bug exists");
        let fails = |ahead| {
            let mut scenario = scenario.clone();
            scenario.options.seed += ahead;
            // An assertion in the core may catch the bug first.
            let ran = catch_unwind(AssertUnwindSafe(|| scenario.run(Keep::Nothing)));
            !ran.is_ok_and(|outcome| {
                // The oracles must not come to rely on the checks of state.
                let violations = outcome.expect("the cluster accepts it").violations;
                violations.iter().all(|found| found.invariant.starts_with(STATE_INVARIANT))
            })
        };
        if !(0..SEEDS).any(fails) {
            missed.push((bug, path));
        }
    }
    assert!(missed.is_empty(), "these scenarios hold with their bugs: {missed:#?}");
}

#[test]
fn the_checks_of_state_find_ten_bugs_without_the_oracles() {
    let named = named_bugs();
    let is_found = |bug: &&str| {
        let (.., text) = named.iter().find(|(name, ..)| name == bug).expect("it has a scenario");
        let text = format!("planted = \"{bug}\"\n{text}");
        let scenario = Scenario::from_toml(&text).expect("it is a scenario, and the bug exists");
        catch_unwind(AssertUnwindSafe(|| scenario.run(Keep::Nothing))).is_ok_and(|outcome| {
            let violations = outcome.expect("the cluster accepts it").violations;
            violations.iter().any(|found| found.invariant.starts_with(STATE_INVARIANT))
        })
    };
    let (found, missed): (Vec<&str>, Vec<&str>) = BUGS_IN_STATE.iter().copied().partition(is_found);
    assert!(found.len() >= 10, "the checks found {found:?}, and missed {missed:?}");
}

#[test]
fn every_bug_has_a_scenario() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_peerage"));
    let listed = command.args(["sim", "list-faults", "--planted", "-o", "jsonl"]).output();
    let listed = String::from_utf8(listed.expect("the binary runs").stdout).expect("it is text");
    let name = |line| {
        let row: serde_json::Value = serde_json::from_str(line).expect("it is JSON");
        row["name"].as_str().expect("a bug has a name").to_owned()
    };
    let bugs: BTreeSet<String> = listed.lines().map(name).collect();
    assert!(bugs.len() >= Bug::ALL.len(), "{listed}");
    let named = named_bugs().into_iter().map(|(bug, ..)| bug);
    let named: BTreeSet<String> = named.collect();
    let unnamed: Vec<_> = bugs.difference(&named).collect();
    assert!(unnamed.is_empty(), "no scenario says `{RED}NAME.` of {unnamed:?}");
}

#[test]
fn random_seeds_find_a_common_bug_soon() {
    assert_eq!(measure(Bug::ContextIgnored, 1..11, 1).found, 1);
}

/// Each bug that a scenario names, with the path and the text of that scenario.
fn named_bugs() -> Vec<(String, PathBuf, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("simulations");
    let folders = [root.join("faults"), root.join("regressions"), root.join("sites"), root];
    let files = folders.iter().flat_map(|folder| fs::read_dir(folder).expect("it can be read"));
    let paths = files.map(|file| file.expect("it can be read").path());
    let mut named = Vec::new();
    for path in paths.filter(|path| path.extension().is_some_and(|it| it == "toml")) {
        let text = fs::read_to_string(&path).expect("it is text");
        for rest in text.replace("\n# ", " ").split(RED).skip(1) {
            let bugs = rest.split('.').next().expect("a sentence ends").split(", ");
            named.extend(bugs.map(|bug| (bug.to_owned(), path.clone(), text.clone())));
        }
    }
    named.sort();
    named
}
