//! Mutation tests: the simulator must detect planted bugs within a few random seeds.
//!
//! They need the `planted-bugs` feature. Bugs that take more seeds are measured by `peerage sim
//! strength`; docs/testing.md has the table.

use std::fs;
use std::panic::catch_unwind;
use std::path::Path;

use peerage::planted::Bug;
use peerage::sim::strength::measure;
use peerage::sim::{Scenario, run};

/// Bugs from every layer, each with the number of seeds within which it must be detected.
const FOUND_WITHIN: [(Bug, u64); 6] = [
    (Bug::FillBeyondBase, 10),
    (Bug::ContextIgnored, 10),
    (Bug::TornFill, 20),
    (Bug::QuorumOneShort, 20),
    (Bug::CounterResumed, 20),
    (Bug::DirectoryNotSynced, 30),
];

#[test]
fn planted_bugs_are_found_within_a_few_seeds() {
    let mut missed = Vec::new();
    for (bug, seeds) in FOUND_WITHIN {
        let measured = measure(bug, 1..seeds + 1, 1);
        println!("{}: {measured:?}", bug.name());
        if measured.found == 0 {
            missed.push(bug.name());
        }
    }
    assert!(missed.is_empty(), "not found: {missed:?}");
}

/// A scenario that names a planted bug must fail with that bug, or it no longer tests it.
#[test]
fn stories_of_bugs_end_badly_with_them() {
    const RED: &str = "Red with --planted ";
    let stories = Path::new(env!("CARGO_MANIFEST_DIR")).join("simulations");
    let folders = [stories.join("regressions"), stories];
    let files = folders.iter().flat_map(|folder| fs::read_dir(folder).expect("it can be read"));
    let (mut told, mut green) = (0, Vec::new());
    for path in files.map(|file| file.expect("it can be read").path()) {
        if path.extension().is_none_or(|extension| extension != "toml") {
            continue;
        }
        let text = fs::read_to_string(path).expect("it is text");
        let story = text.replace("\n# ", " ");
        let Some((_, rest)) = story.split_once(RED) else { continue };
        let name = rest.split('.').next().expect("a sentence ends");
        let text = format!("planted = \"{name}\"\n{text}");
        let scenario = Scenario::from_toml(&text).expect("it is a scenario, and the bug exists");
        told += 1;
        if catch_unwind(|| run(scenario, false)).is_ok_and(|outcome| outcome.violations.is_empty())
        {
            green.push(String::from(name));
        }
    }
    assert!(told > 0, "no story says what it is red with");
    assert!(green.is_empty(), "they hold with these bugs: {green:?}");
}
