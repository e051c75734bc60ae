//! Tests that scenarios round-trip and that errors are reported with their line.

use std::collections::BTreeSet;

use bytes::Bytes;
use peerage_core::api::Consistency;
use peerage_core::hash::Key;
use peerage_core::planted::Bug;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::literals::TIME_US_MAX;
use super::settings;
use crate::run::run;
use crate::scenario::faults::{ClientFault, Fault, NodeFault, Unsynced};
use crate::scenario::options::Options;
use crate::scenario::{
    Action, Answered, Context, Expectation, ONLY_IF, Operation, Place, Request, Scenario, Step,
};

const NODES: usize = 5;
const CLIENTS: usize = 3;

fn place() -> impl Strategy<Value = Place> {
    0..NODES
}

/// A few distinct nodes.
fn places() -> impl Strategy<Value = Vec<Place>> {
    proptest::sample::subsequence((0..NODES).collect::<Vec<_>>(), 1..=NODES).prop_shuffle()
}

fn fault() -> impl Strategy<Value = Fault> {
    let jump_ms = 10 * 365 * 24 * 3_600_000_i64;
    prop_oneof![
        place().prop_map(Fault::Start),
        place().prop_map(Fault::Crash),
        (places(), select(vec![Unsynced::Random, Unsynced::None, Unsynced::All]))
            .prop_map(|(places, left)| Fault::PowerLoss(places, left)),
        vec(places(), 1..4).prop_map(Fault::Partition),
        (place(), 1..NODES).prop_map(|(from, on)| Fault::OneWay(from, (from + on) % NODES)),
        Just(Fault::Heal),
        (place(), 0..=TIME_US_MAX).prop_map(|(place, us)| Fault::Pause(place, us)),
        (place(), -jump_ms..=jump_ms).prop_map(|(place, ms)| Fault::Clock(place, ms)),
        (0..CLIENTS, any::<bool>()).prop_map(|(client, silent)| {
            let fault = if silent { ClientFault::Silence } else { ClientFault::HalfRequest };
            Fault::Client(client, fault)
        }),
        (place(), 1..NODES)
            .prop_map(|(place, on)| { Fault::Node(place, NodeFault::Clone((place + on) % NODES)) }),
    ]
}

/// Text with every kind of character that needs escaping.
fn text() -> impl Strategy<Value = Bytes> {
    "[a-z\"\\\\\u{0}-\u{20}\u{7f}\u{e9}{}']{1,8}".prop_map(Bytes::from)
}

/// A random request.
fn request() -> impl Strategy<Value = Request> {
    let key = || text().prop_map(Key::plain);
    let context = || select(Context::ALL.map(|(_, context, _)| context).to_vec());
    prop_oneof![
        (key(), any::<bool>()).prop_map(|(key, siblings)| Request::Get { key, siblings }),
        (key(), text(), context(), 0..99_000_u64).prop_map(|(key, value, context, ms)| {
            Request::Set { key, value, context, ttl_us: ms * 1_000 }
        }),
        (key(), context()).prop_map(|(key, context)| Request::Delete { key, context }),
        (proptest::collection::btree_map(key(), text(), 1..4), any::<bool>(), 0..3_u64).prop_map(
            |(items, isolated, ms)| Request::Bulk {
                items: items.into_iter().collect(),
                isolated,
                ttl_us: ms * 1_000,
            }
        ),
        (key(), 0..99_000_u64, select(ONLY_IF.to_vec())).prop_map(|(key, ms, only_if)| {
            Request::Expire { key, ttl_us: ms * 1_000, only_if }
        }),
        (1..=1_000_u32).prop_map(|limit| Request::Scan { limit }),
        Just(Request::Count),
        key().prop_map(|key| Request::Explain { key }),
    ]
}

fn operation() -> impl Strategy<Value = Operation> {
    let answer = select(vec![None, Some(Answered::Ok), Some(Answered::Unknown)]);
    (0..CLIENTS, proptest::option::of(place()), request(), select(Consistency::VARIANTS), answer)
        .prop_map(|(client, via, request, level, expect)| Operation {
            client,
            via,
            request,
            level,
            expect,
        })
}

fn scenario() -> impl Strategy<Value = Scenario> {
    let action = prop_oneof![fault().prop_map(Action::Fault), operation().prop_map(Action::Ask),];
    let steps = vec((0..=30_000_000_u64, action), 0..12);
    let end = (0..TIME_US_MAX).prop_map(Expectation::Converged);
    let options = (any::<u64>(), any::<bool>(), 0..9_usize);
    (text(), options, steps, proptest::option::of(end)).prop_map(
        |(name, (seed, swarms, clients), steps, end)| {
            let mut options = if swarms { Options::swarm(seed) } else { Options::calm(seed) };
            options.clients = clients;
            if let Some(bug) = Bug::ALL.iter().copied().nth(usize::from(seed.to_le_bytes()[0])) {
                options.planted = Some(bug);
            }
            options.nodes = NODES;
            let mut steps: Vec<Step> =
                steps.into_iter().map(|(at_us, action)| Step { at_us, action }).collect();
            steps.sort_by_key(|step| step.at_us);
            let mut scenario =
                Scenario { expects: end.into_iter().collect(), ..Scenario::of("", options) };
            scenario.name = String::from_utf8_lossy(&name).into_owned();
            scenario.clients = ["a", "b", "c"].map(String::from).to_vec();
            scenario.steps = with_values_of_their_own(steps);
            scenario
        },
    )
}

/// Drops the steps that write a value that an earlier step wrote to the same key.
fn with_values_of_their_own(steps: Vec<Step>) -> Vec<Step> {
    let mut seen = BTreeSet::new();
    let is_new = |step: &Step| match &step.action {
        Action::Fault(_) => true,
        Action::Ask(operation) => match &operation.request {
            Request::Get { .. }
            | Request::Delete { .. }
            | Request::Expire { .. }
            | Request::Scan { .. }
            | Request::Count
            | Request::Conditional(_)
            | Request::Explain { .. } => true,
            Request::Set { key, value, .. } => seen.insert((key.clone(), value.clone())),
            Request::Bulk { items, .. } => items.iter().all(|item| seen.insert(item.clone())),
        },
    };
    steps.into_iter().filter(is_new).collect()
}

#[track_caller]
fn check_round_trip(scenario: &Scenario) {
    let text = scenario.to_toml();
    match Scenario::from_toml(&text) {
        Ok(read) => assert_eq!(read, *scenario, "{text}"),
        Err(errors) => panic!("{errors:?}\n{text}"),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn scenarios_round_trip_through_toml(scenario in scenario()) {
        check_round_trip(&scenario);
    }

    #[test]
    fn the_options_of_every_seed_round_trip(seed in any::<u64>()) {
        check_round_trip(&Scenario::random(seed));
    }

    #[test]
    fn no_text_makes_the_parser_panic(text in "([a-z0-9\"=.\\[\\]{},# -]{0,12}\n){0,8}") {
        let _ = Scenario::from_toml(&text);
    }
}

#[test]
fn a_recorded_run_replays_from_its_file() {
    for seed in [3, 14, 2_026] {
        let mut drawn = Scenario::random(seed);
        drawn.options.duration_us = 2_000_000;
        let drawn = run(drawn, false);
        let written = drawn.to_scenario();
        check_round_trip(&written);
        let read = Scenario::from_toml(&written.to_toml()).expect("it was written just now");
        assert_eq!(run(read, false).trace.hash(), drawn.trace.hash(), "seed {seed}");
    }
}

/// Checks that a file yields exactly these errors, each given by its line and a substring.
#[track_caller]
fn check_refused(text: &str, expected: &[(usize, &str)]) {
    let errors = Scenario::from_toml(text).expect_err("something is wrong with it");
    let told: Vec<String> = errors.iter().map(ToString::to_string).collect();
    assert_eq!(told.len(), expected.len(), "{told:#?}");
    for (told, (line, words)) in told.iter().zip(expected) {
        let place = format!("{line}: ");
        assert!(told.starts_with(&place) && told.contains(words), "{line}: {words}\n{told}");
    }
}

/// Checks a file with one step, whose fields start at line 3.
#[track_caller]
fn check_step(fields: &str, expected: &[(usize, &str)]) {
    check_refused(&format!("name = \"x\"\n[[step]]\n{fields}"), expected);
}

#[test]
fn a_long_value_is_written_by_its_size() {
    let long = |word: &str| Bytes::from(format!("{word:.<5000}"));
    let mut scenario = Scenario::of("long", settings::silent());
    scenario.clients = vec![String::from("a")];
    let set = Request::Set {
        key: Key::plain("k"),
        value: long("w1"),
        context: Context::Absent,
        ttl_us: 0,
    };
    let items = vec![(Key::plain("k"), long("w2")), (Key::plain("l"), Bytes::from("w3..."))];
    let bulk = Request::Bulk { items, isolated: false, ttl_us: 0 };
    scenario.steps = [set, bulk]
        .map(|request| {
            let operation = Operation {
                client: 0,
                via: None,
                request,
                level: Consistency::Quorum,
                expect: None,
            };
            Step { at_us: 1_000_000, action: Action::Ask(operation) }
        })
        .to_vec();
    check_round_trip(&scenario);
    let text = scenario.to_toml();
    assert!(text.contains("value = \"w1\"\nsize = 5000\n"), "{text}");
    assert!(text.contains("[[\"k\", \"w2\", 5000], [\"l\", \"w3...\"]]"), "{text}");
    let set = "at = \"1s\"\ndo = \"set\"\nclient = \"a\"\nkey = \"k\"\nvalue = \"long\"\n";
    check_step(&format!("{set}size = 3"), &[(8, "longer than this size")]);
}

#[test]
fn unknown_words_are_refused_with_the_nearest_one() {
    check_step("at = \"1s\"\ndo = \"partion\"", &[(4, "did you mean `partition`?")]);
    check_step("at = \"1s\"\ndo = \"explode\"", &[(4, "expected one of start, crash, stop")]);
    check_step("at = \"1s\"\ndo = \"heal\"\nnod = \"n1\"", &[(5, "`heal` does not accept `nod`")]);
    check_step(
        "at = \"1s\"\ndo = \"crash\"\nnode = \"n1\"\nnodes = []",
        &[(6, "did you mean `node`?")],
    );
    check_refused(
        "name = \"x\"\nnoddes = 5\n[netwerk]\nloss = 0.1\n[disk]\nread_eror = 1\n",
        &[
            (2, "did you mean `nodes`?"),
            (3, "did you mean `network`?"),
            (6, "did you mean `read_error`?"),
        ],
    );
    let set = "do = \"set\"\nat = \"1s\"\nclient = \"a\"\nkey = \"k\"\nvalue = \"v\"\n";
    check_step(&format!("{set}level = \"qorum\""), &[(8, "did you mean `quorum`?")]);
    check_step(&format!("{set}context = \"last-read\""), &[(8, "did you mean `last_read`?")]);
    check_step(&format!("{set}expect = \"okay\""), &[(8, "is not a known answer")]);
    let expect = "name = \"x\"\n[[expect]]\ncheck = \"sibling\"\n";
    check_refused(expect, &[(3, "did you mean `siblings`?")]);
}

#[test]
fn a_fault_without_a_rate_gets_the_default() {
    let text = "name = \"x\"\n[network]\nloss = 0.5\n[random]\ncrash_every = \"1s\"\n\
                faults = [\"crash\", \"power_loss\", \"dup\", \"loss\"]\n";
    let options = Scenario::from_toml(text).expect("all of them are known").options;
    assert_eq!((options.crash_every_us, options.power_every_us), (1_000_000, 5_000_000));
    assert_eq!((options.network.loss, options.network.dup), (500_000, 10_000));
    assert_eq!((options.pause_every_us, options.network.stale), (0, 0));
    let unknown = "name = \"x\"\n[random]\nfaults = [\"crashes\"]\n";
    check_refused(unknown, &[(3, "did you mean `crash`?")]);
}

#[test]
fn impossible_times_are_refused() {
    check_step("at = \"31s\"\ndo = \"heal\"", &[(3, "after the end: the run lasts 30s")]);
    check_step("at = \"-1s\"\ndo = \"heal\"", &[(3, "negative")]);
    check_step("at = 5\ndo = \"heal\"", &[(3, "a duration with a unit")]);
    check_step("at = \"99999999999999999999s\"\ndo = \"heal\"", &[(3, "longer than 86400s")]);
    check_step(
        "at = \"1s\"\ndo = \"clock\"\nnode = \"n1\"\nby = \"99999999h\"",
        &[(6, "longer than")],
    );
    check_refused("name = \"x\"\nduration = \"0s\"", &[(2, "the minimum is 1ms")]);
    check_refused("name = \"x\"\nduration = \"25h\"", &[(2, "longer than 86400s")]);
    let delay = "name = \"x\"\n[network]\ndelay = \"20ms..1ms\"";
    check_refused(delay, &[(3, "must start with the shorter duration")]);
}

#[test]
fn unknown_nodes_clients_and_keys_are_refused() {
    check_step(
        "at = \"1s\"\ndo = \"partition\"\ngroups = [[\"n1\", \"n1\"], [\"n4\"]]",
        &[(5, "n1 is listed twice"), (5, "there is no node \"n4\"; the nodes are n1 to n3")],
    );
    check_step("at = \"1s\"\ndo = \"partition\"\ngroups = []", &[(5, "at least one group")]);
    check_step("at = \"1s\"\ndo = \"power_loss\"\nnodes = []", &[(5, "at least one node")]);
    check_step(
        "at = \"1s\"\ndo = \"one_way\"\nfrom = \"n2\"\nto = \"n2\"",
        &[(6, "the two nodes must be different")],
    );
    check_step(
        "at = \"1s\"\ndo = \"get\"\nclient = \"\"\nkey = \"\"",
        &[(5, "empty"), (6, "empty")],
    );
    check_refused("name = \"x\"\nnodes = 17", &[(2, "1 to 16")]);
    let listed = "name = \"x\"\nclients = [\"alice\"]\n[[step]]\nat = \"1s\"\ndo = \"get\"\n\
                  key = \"k\"\nclient = \"alise\"\n";
    check_refused(listed, &[(7, "did you mean `alice`?")]);
}

#[test]
fn contradictory_expectations_are_refused() {
    let set = |value: &str, more: &str| {
        let head = "[[step]]\nat = \"1s\"\ndo = \"set\"\nclient = \"a\"\nkey = \"k\"\n";
        format!("{head}value = \"{value}\"\n{more}\n")
    };
    let end = |values: &str| {
        format!("[[expect]]\ncheck = \"siblings\"\nkey = \"k\"\nvalues = {values}\n")
    };
    let file = |parts: &[String]| format!("name = \"x\"\n{}", parts.concat());
    let twice = file(&[set("v", ""), set("v", "")]);
    check_refused(&twice, &[(9, "two steps write \"v\" to the key \"k\"")]);
    let differs = file(&[set("v", ""), end("[\"v\"]"), end("[]")]);
    check_refused(&differs, &[(13, "different values of \"k\"")]);
    let again = file(&[set("v", ""), end("[\"v\"]"), end("[\"v\"]")]);
    check_refused(&again, &[(13, "duplicate expectation")]);
    let refused = file(&[set("v", "expect = \"refused\""), end("[\"v\"]")]);
    check_refused(&refused, &[(9, "can never be read")]);
    check_refused(&file(&[end("[\"v\"]")]), &[(2, "no step writes \"v\"")]);
    let converged = "[[expect]]\ncheck = \"converged\"\nwithin = \"1s\"\n".repeat(2);
    check_refused(&file(&[converged]), &[(5, "`converged` is already expected")]);
}

#[test]
fn impossible_expected_replies_are_refused() {
    let get = "at = \"1s\"\ndo = \"get\"\nclient = \"a\"\nkey = \"k\"\n";
    check_step(
        &format!("{get}expect = [\"v\"]"),
        &[(2, "no earlier step writes \"v\" to the key \"k\"")],
    );
    check_step(&format!("{get}expect = \"v\""), &[(7, "write `expect = [\"v\"]`")]);
    let plain = format!("{get}expect = [\"v\", \"w\"]\n");
    let errors = Scenario::from_toml(&format!("name = \"x\"\n[[step]]\n{plain}"));
    let errors = errors.expect_err("a plain read shows one value");
    assert!(errors.iter().any(|told| told.line == 7 && told.text.contains("siblings = true")));
    let set = "at = \"1s\"\ndo = \"set\"\nclient = \"a\"\nkey = \"k\"\nvalue = \"v\"\n";
    check_step(&format!("{set}expect = [\"v\"]"), &[(8, "`set` returns no values")]);
}

#[test]
fn with_random_clients_any_value_may_be_expected() {
    let text = "name = \"x\"\n[random]\nclients = 2\n[[step]]\nat = \"9s\"\ndo = \"get\"\n\
                client = \"a\"\nkey = \"k1\"\nexpect = [\"w5\"]\n";
    assert!(Scenario::from_toml(text).is_ok());
}

#[test]
fn all_errors_are_reported_at_once_including_syntax_errors() {
    let broken = "name = \nnodes = = 3\n";
    let errors = Scenario::from_toml(broken).expect_err("it is no TOML");
    let lines: BTreeSet<usize> = errors.iter().map(|told| told.line).collect();
    assert_eq!(lines, BTreeSet::from([1, 2]), "{errors:?}");
    check_refused("", &[(1, "is missing `name`")]);
    check_refused("step = 5", &[(1, "is missing `name`"), (1, "expected a list in []")]);
}

const TWO_SITES: &str = "name = 'x'\nnodes = 3\n[[site]]\nname = 'eu'\nnodes = ['n1', 'n3']\n\
                         latency = '40ms'\n[[site]]\nname = 'us'\nnodes = ['n2']\n";

#[test]
fn a_file_with_sites_keeps_its_levels_and_names_nodes_by_site() {
    let get = |client, level| {
        format!("[[step]]\nat = '1s'\ndo = 'get'\nclient = '{client}'\nkey = 'k'\n{level}\n")
    };
    let gets = [get("a", ""), get("a", "level = 'each'"), get("a", "level = 'local'")].concat();
    let cut = "[[step]]\nat = '2s'\ndo = 'partition'\ngroups = [['eu'], ['us']]";
    let scenario = Scenario::from_toml(&format!("{TWO_SITES}{gets}{cut}")).unwrap();
    let levels = scenario.steps.iter().filter_map(|step| match &step.action {
        Action::Ask(operation) => Some(operation.level.name()),
        Action::Fault(_) => None,
    });
    assert_eq!(levels.collect::<Vec<_>>(), ["strict", "each", "local"]);
    assert_eq!(
        scenario.steps[3].action,
        Action::Fault(Fault::Partition(vec![vec![0, 2], vec![1]]))
    );
    assert_eq!([1, 2].map(|from| scenario.options.sites().delay_us(from, 0)), [40_000, 0]);
    check_round_trip(&scenario);
}

#[test]
fn every_node_is_in_exactly_one_well_named_site() {
    check_refused(&TWO_SITES.replace(", 'n3'", ""), &[(3, "n3 is in no site")]);
    check_refused(&TWO_SITES.replace("'n2'", "'n2', 'n3'"), &[(7, "already in another site")]);
    check_refused(&TWO_SITES.replace("'us'", "'eu'"), &[(8, "listed twice")]);
    check_refused(&TWO_SITES.replace("'us'", "'n7'"), &[(8, "the name of a node")]);
    check_refused(&TWO_SITES.replace("'us'", "'u s'"), &[(8, "letters, digits")]);
}

#[test]
fn a_recorded_run_with_sites_replays_from_its_file() {
    let mut drawn = Scenario::random_in(5, Some(peerage_core::api::Mode::Masterless), false);
    drawn.options.draw_sites();
    drawn.options.duration_us = 2_000_000;
    let drawn = run(drawn, false);
    let written = drawn.to_scenario();
    check_round_trip(&written);
    assert_eq!(run(written, false).trace.hash(), drawn.trace.hash());
}

#[test]
fn an_unknown_name_is_refused_with_the_known_ones() {
    check_refused("name = 'x'\n[random]\nttl_percnt = 1", &[(3, "did you mean `ttl_percent`")]);
    check_refused("name = 'x'\n[random]\nends = 1", &[(3, "ttl_percent")]);
    check_refused("name = 'x'\n[random]\nfaults = ['astray']", &[(3, "bad_write")]);
}
