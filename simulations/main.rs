//! Runs every scenario file in this directory, and random scenarios from fixed seeds, against the
//! production code.
//!
//! The files here are tutorials. Those in `faults/` and `sites/` each test one mechanism, and those
//! in `regressions/` once failed. At the small size, only a sample of these three folders runs.
//!
//! `PEERAGE_SEEDS=random` picks new seeds and prints them; `PEERAGE_SEEDS=17` or `5..90` runs
//! those. A failing seed is printed when it fails and again at the end, with the command that
//! reproduces it.

#[path = "../tests/harness/rust/size.rs"]
mod size;

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use peerage_core::marks::Marks;
use peerage_sim::rehearsal::Keep;
use peerage_sim::{Expectation, Options, Outcome, Scenario};

use size::{sample, scaled};

#[test]
fn tutorials_pass_and_fail_with_a_wrong_expectation() {
    check_expectations(files("."));
}

#[test]
fn fault_tests_pass_and_fail_with_a_wrong_expectation() {
    check_expectations(sample(files("faults"), "scenarios"));
}

#[test]
fn scenarios_of_sites_pass_and_fail_with_a_wrong_expectation() {
    check_expectations(sample(files("sites"), "scenarios"));
}

fn check_expectations(paths: Vec<PathBuf>) {
    for path in paths {
        // Add false expectations too: a scenario that passed with those would prove nothing.
        let mut scenario = read(&path);
        let others: Vec<Expectation> =
            scenario.expects.iter().filter_map(wrong_expectation).collect();
        let expected = others.len();
        assert!(expected > 0, "{} expects nothing of a key", path.display());
        scenario.expects.extend(others);
        let mut outcome = run(scenario);
        print_trace(&outcome);
        assert_injected(&path, &outcome);
        let found = outcome.violations.len();
        outcome.violations.retain(|violation| !violation.text.contains(NO_VALUE));
        assert!(outcome.violations.is_empty(), "{}: {}", path.display(), story(&outcome));
        assert_eq!(found, expected, "{}", path.display());
    }
}

#[test]
fn regression_scenarios_pass() {
    for path in sample(files("regressions"), "scenarios") {
        let keep = if is_traced() { Keep::Everything } else { Keep::Nothing };
        let outcome = read(&path).run(keep).expect("the cluster accepts the scenario");
        assert_injected(&path, &outcome);
        print_trace(&outcome);
        assert!(outcome.violations.is_empty(), "{}: {}", path.display(), story(&outcome));
    }
}

#[test]
fn scenarios_cross_the_bounds_of_expiry_counters_and_leases() {
    assert_reaches(
        "a_purge_behind_a_partition",
        &["a purge waited for the writes of other replicas"],
    );
    assert_reaches(
        "a_full_replica_purges_late",
        &[
            "a majority allowed a full replica to purge a key",
            "a purge gave up waiting for a write that was reported",
        ],
    );
    assert_reaches(
        "a_write_older_than_the_log",
        &["a plain write was too old to win against the log"],
    );
    assert_reaches(
        "a_counter_misses_its_reset",
        &[
            "a counter kept its oldest runs for a replica's resets",
            "the oldest runs of a counter were added up",
            "a counter had forgotten its total at a delete",
        ],
    );
    assert_reaches("an_upload_expires", &["a part found its upload expired or incomplete"]);
    assert_reaches(
        "tiny_leases_and_tables",
        &[
            "a lease of functions had ended",
            "a lease of subscriptions had ended",
            "a lease of tracked keys timed out",
            "a permit was dropped at the limit",
            "a leader forgot a delete that WATCH may need",
            "an unused snapshot was closed",
            "a journal of the change feed had no reader left",
        ],
    );
}

#[test]
fn a_scenario_retires_a_departed_member() {
    assert_reaches("a_hint_outlives_its_leader", &["the actors of a departed member were retired"]);
}

#[test]
fn scenarios_cross_the_bounds_of_retries() {
    assert_reaches("a_hint_drops_its_oldest_writes", &["a hint dropped its oldest writes"]);
    assert_reaches(
        "a_full_table_of_forwarded_ids",
        &["a forwarded id was dropped from a full table"],
    );
    assert_reaches(
        "a_retry_after_its_id_is_forgotten",
        &["a request was older than the results of its log"],
    );
    assert_reaches(
        "retries_beyond_every_bound",
        &[
            "a request id expired",
            "a request id was dropped from a full table",
            "a forwarded id expired",
            "a result that was only in memory expired",
            "a request id was too old to lead its write",
            "a replica could not confirm that an old write was new",
            "a late write was applied after no replica reported it",
            "a retry needed every replica because its key was full of markers",
        ],
    );
}

#[test]
fn scenarios_cross_the_bounds_of_restored_cloned_and_lost_disks() {
    assert_reaches(
        "a_restored_flag_outlives_its_start",
        &[
            "the rollback check timed out",
            "a peer's position waited to be stored",
            "a restored node rebuilt although no member had revealed its loss",
            "a restored node completed its recovery",
        ],
    );
    assert_reaches(
        "a_clone_behind_a_partition",
        &["a node learned that a member had admitted its clone"],
    );
    assert_reaches(
        "a_clone_whose_check_times_out",
        &["a node that no member had answered went on alone"],
    );
    assert_reaches(
        "a_lone_start_misses_forgotten_layouts",
        &[
            "a node that no member had answered went on alone",
            "a node skipped layouts that no member had kept",
        ],
    );
    assert_reaches("two_survivors_compare_their_pages", &["a log waited for a silent survivor"]);
}

#[test]
fn a_scenario_deletes_expired_keys_to_make_room() {
    assert_reaches("expired_keys_make_room", &["an expired key was deleted to make room"]);
}

/// Runs a regression scenario with a few seeds, until it has reached these coverage points.
fn assert_reaches(name: &str, points: &[&str]) {
    let path = format!("{}/simulations/regressions/{name}.toml", env!("CARGO_MANIFEST_DIR"));
    let (mut scenario, mut missed) = (read(path.as_ref()), points.to_vec());
    for seed in 1..=10 {
        scenario.options.seed = seed;
        let outcome = scenario.run(Keep::Nothing).expect("the cluster accepts the scenario");
        assert!(outcome.violations.is_empty(), "{name}: {}", story(&outcome));
        missed.retain(|point| outcome.marks.hit().all(|hit| hit != *point));
        if missed.is_empty() {
            return;
        }
    }
    panic!("{name} did not reach {missed:?}");
}

/// A scenario whose faults did not happen proves nothing.
fn assert_injected(path: &Path, outcome: &Outcome) {
    let missed: Vec<_> = outcome.account.missed_faults().collect();
    assert!(missed.is_empty(), "{}: these were not injected: {missed:?}", path.display());
}

/// A value that no step writes.
const NO_VALUE: &str = "what nobody has written";

/// An expectation that must fail if `expectation` holds.
fn wrong_expectation(expectation: &Expectation) -> Option<Expectation> {
    match expectation {
        Expectation::Converged(_) => None,
        Expectation::Values(key, values) => {
            let mut values = values.clone();
            values.push(NO_VALUE.into());
            Some(Expectation::Values(key.clone(), values))
        }
    }
}

/// The scenario files of a folder, sorted by name.
fn files(folder: &str) -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("simulations").join(folder);
    let entries = fs::read_dir(folder).expect("the folder can be read");
    let paths = entries.map(|entry| entry.expect("the folder can be read").path());
    let mut paths: Vec<PathBuf> =
        paths.filter(|path| path.extension().is_some_and(|end| end == "toml")).collect();
    assert!(paths.len() >= 12, "{paths:?}");
    paths.sort();
    paths
}

fn read(path: &Path) -> Scenario {
    let text = fs::read_to_string(path).expect("the file can be read");
    assert!(text.starts_with("# "), "{} does not tell its story", path.display());
    Scenario::from_toml(&text).unwrap_or_else(|wrong| panic!("{}: {wrong:?}", path.display()))
}

#[test]
fn random_scenarios_violate_no_invariant() {
    let seeds = seeds();
    println!("seeds {seeds:?}");
    let mut failures = String::new();
    let (mut acknowledged, mut events, mut contended) = (0, 0, 0);
    let mut marks = Marks::default();
    for seed in seeds {
        let outcome = run(Scenario::random(seed));
        print_trace(&outcome);
        acknowledged += outcome.acknowledged;
        events += outcome.tally.events;
        contended += outcome.contended;
        marks |= outcome.marks;
        if !outcome.violations.is_empty() {
            println!("seed {seed} failed");
            write!(failures, "{}", story(&outcome)).expect("writing to a String cannot fail");
        }
    }
    println!("{acknowledged} acknowledged writes, {contended} contended keys, {events} events");
    println!("marks not hit: {:#?}", marks.missed().collect::<Vec<_>>());
    assert!(failures.is_empty(), "{failures}");
    assert!(acknowledged > 0, "clients did nothing");
}

#[test]
fn calm_scenarios_refuse_nothing() {
    for seed in seeds().take(scaled(1, 4)) {
        let outcome = run(Scenario::of("calm", Options::calm(seed)));
        print_trace(&outcome);
        assert!(outcome.violations.is_empty(), "{}", story(&outcome));
        assert!(outcome.acknowledged > 100, "{:?}", outcome.tally);
        assert_eq!(outcome.tally.unknown, 0, "{:?}", outcome.tally);
    }
}

#[test]
fn a_seed_always_gives_the_same_trace() {
    for seed in scaled(vec![1], vec![3, 14]) {
        let (one, other) = (
            peerage_sim::run(Scenario::random(seed), false),
            peerage_sim::run(Scenario::random(seed), false),
        );
        assert_same(&one, &other);
    }
}

/// Separate processes have different memory addresses and hash seeds, which must not affect a run.
#[test]
fn a_seed_gives_the_same_trace_in_every_process() {
    let (first, count): (u64, u64) = scaled((1, 1), (3, 2));
    let process = || {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_peerage"));
        command.args(["sim", "run", "--jobs", "1", "--hashes"]);
        command.args(["--from", &first.to_string(), "--seeds", &count.to_string()]);
        command.stderr(std::process::Stdio::null()).stdout(std::process::Stdio::piped());
        command.spawn().expect("the binary starts")
    };
    let processes = [process(), process()];
    let line = |seed| format!("{seed} {:032x}\n", run(Scenario::random(seed)).trace.hash());
    let here: Vec<String> = (first..first + count).map(line).collect();
    for process in processes {
        let output = process.wait_with_output().expect("the run ends");
        assert_eq!(String::from_utf8_lossy(&output.stdout), here.concat());
    }
}

#[test]
fn a_recorded_run_replays() {
    for seed in scaled(vec![1], vec![3, 14]) {
        let drawn = run(Scenario::random(seed));
        let again = run(drawn.to_scenario());
        assert_same(&drawn, &again);
        assert_eq!(again.recorded, drawn.recorded, "seed {seed}");
    }
}

/// Panics with the first event at which two runs diverge.
fn assert_same(one: &Outcome, other: &Outcome) {
    if let Some(index) = one.trace.first_difference(&other.trace) {
        let at = usize::try_from(index).expect("a trace fits memory");
        let event = |outcome: &Outcome| outcome.trace.events().get(at).cloned();
        panic!("event {index} differs: {:?} and {:?}", event(one), event(other));
    }
}

fn run(scenario: Scenario) -> Outcome {
    peerage_sim::run(scenario, is_traced())
}

fn is_traced() -> bool {
    std::env::var_os("PEERAGE_TRACE").is_some()
}

/// Prints every event of a run if `PEERAGE_TRACE` is set.
fn print_trace(outcome: &Outcome) {
    for event in outcome.trace.events() {
        println!("{:>12} {:>3} {:10} {}", event.at_us, event.lane, event.kind, event.text);
    }
}

/// Describes a run's violations, with the command that reproduces them.
fn story(outcome: &Outcome) -> String {
    let seed = outcome.scenario.options.seed;
    let mut text = format!("\nseed {seed}: {:?}\n", outcome.tally);
    for violation in outcome.violations.iter().take(5) {
        writeln!(text, "  {violation}").expect("writing to a String cannot fail");
    }
    writeln!(text, "  again: PEERAGE_SEEDS={seed} cargo test --test simulations")
        .expect("writing to a String cannot fail");
    text
}

fn seeds() -> std::ops::Range<u64> {
    let fixed = 1..if size::is_full() { 101 } else { scaled(3, 7) };
    match std::env::var("PEERAGE_SEEDS").as_deref() {
        Ok("random") => {
            let first = u64::from(std::process::id()) * 1_000_003;
            first..first + (fixed.end - fixed.start)
        }
        Ok(text) => match text.split_once("..") {
            Some((first, end)) => number(first)..number(end),
            None => number(text)..number(text) + 1,
        },
        Err(_) => fixed,
    }
}

fn number(text: &str) -> u64 {
    text.parse().expect("PEERAGE_SEEDS is `random`, a number, or FIRST..END")
}

#[path = "../examples/lost_update.rs"]
#[allow(dead_code, reason = "the main function of the example is for people")]
mod lost_update;

#[test]
fn an_application_that_ignores_siblings_fails_and_its_fixed_version_passes() {
    let trial = lost_update::failure(false, 1..100).expect("an update is lost in some world");
    println!("{trial}");
    assert!(trial.outcome.violations.is_empty(), "{trial}");
    let verdict = trial.verdict.expect_err("the application finds it itself");
    assert!(verdict.contains("these are gone"), "{verdict}");
    let careful = lost_update::failure(true, 1..if size::is_full() { 101 } else { scaled(3, 9) });
    assert!(careful.is_none(), "{}", careful.expect("there is one"));
}
