//! Tests that reports of short runs are complete, deterministic and safely escaped.

use std::collections::BTreeSet;

use bytes::Bytes;
use peerage_core::api::Consistency;
use peerage_core::causality::{Actor, Dot};
use peerage_core::hash::{BucketId, Key};
use serde_json::Value;

use super::*;
use crate::run::run;
use crate::scenario::faults::Fault;
use crate::scenario::options::Options;
use crate::scenario::{Action, Context, Expectation, Operation, Request, Scenario, Step};
use crate::trace::payload::{Details, Facts};
use crate::trace::{EventId, Trace};

/// Two clients write one key on both sides of a network partition, and a node crashes and restarts.
/// With `expects`, the run ends in a violation.
fn scenario(key: &str, expects: Option<&str>) -> Scenario {
    let options = Options { clients: 0, duration_us: 1_500_000, ..Options::calm(7) };
    let mut scenario = Scenario::of("two sides", options);
    scenario.clients = vec![String::from("ann"), String::from("bob")];
    let set = |client, via, value: &str, level| {
        let key = Key::plain(key.to_owned());
        let value = Bytes::from(value.to_owned());
        let request = Request::Set { key, value, context: Context::Absent, ttl_us: 0 };
        Action::Ask(Operation { client, via: Some(via), request, level, expect: None })
    };
    let steps = [
        (100_000, Action::Fault(Fault::Partition(vec![vec![0, 1], vec![2]]))),
        (200_000, set(0, 0, "milk", Consistency::Quorum)),
        (210_000, set(1, 2, "bread", Consistency::One)),
        (300_000, Action::Fault(Fault::Crash(1))),
        (400_000, Action::Fault(Fault::Start(1))),
        (500_000, Action::Fault(Fault::Heal)),
        (600_000, Action::Fault(Fault::Pause(2, 20_000))),
        (1_200_000, set(1, 2, "cheese", Consistency::Sloppy)),
    ];
    scenario.steps = steps.into_iter().map(|(at_us, action)| Step { at_us, action }).collect();
    scenario.expects = expects
        .map(|value| {
            Expectation::Values(Key::plain(key.to_owned()), vec![Bytes::from(value.to_owned())])
        })
        .into_iter()
        .collect();
    scenario
}

fn broken() -> Outcome {
    let outcome = run(scenario("basket", Some("nothing of the kind")), true);
    assert_eq!(outcome.violations.len(), 1, "{:?}", outcome.violations);
    outcome
}

/// The JSON embedded in the page.
fn data_of(page: &str) -> Value {
    let (_, rest) = page.split_once("id=\"data\">").expect("the page has its data");
    let (data, _) = rest.split_once("</script>").expect("the data ends");
    serde_json::from_str(data).expect("the data is JSON")
}

#[test]
fn every_report_of_a_seed_is_the_same_byte_for_byte() {
    let (one, other) = (broken(), broken());
    for report in [html, json, timeline, shiviz] {
        assert_eq!(report(&one, "again"), report(&other, "again"));
    }
}

#[test]
fn the_html_page_embeds_the_json_report() {
    let outcome = broken();
    let page = html(&outcome, "again");
    let data = data_of(&page);
    assert_eq!(data, serde_json::from_str::<Value>(&json(&outcome, "again")).expect("JSON"));
    assert!(page.len() < 1_000_000);
    for mark in ["http:", "https:", "{{", "src=", "href="] {
        let found = page.replace("http://www.w3.org/2000/svg", "").contains(mark);
        assert!(!found, "the page has {mark}");
    }
}

#[test]
fn rows_refer_only_to_earlier_rows_and_existing_lanes() {
    let story = story(&broken(), "again");
    assert!(story.rows.len() > 20, "{}", story.rows.len());
    for (place, row) in story.rows.iter().enumerate() {
        assert_eq!(row.id, place);
        assert!(row.lane < story.lanes.len());
        assert!(row.parents.iter().chain(&row.from).all(|before| *before < row.id), "{row:?}");
        assert!(row.until.is_none_or(|until| until > row.id && until < story.rows.len()));
        assert!(row.to.is_none_or(|to| to < story.lanes.len()));
        assert!(row.keys.iter().all(|key| *key < story.keys.len()));
        let before = story.rows[..place].iter().rev().find(|other| other.lane == row.lane);
        assert!(before.is_none_or(|before| row.parents.contains(&before.id)), "{row:?}");
    }
    for version in &story.versions {
        assert_eq!(story.rows[version.row].kind, RowKind::Put);
    }
    assert!(story.cuts.iter().all(|cut| cut.from_us < cut.to_us));
    assert_eq!(story.cuts[0].title, "n1 n2 | n3");
    assert_eq!(story.gaps.iter().filter(|gap| gap.paused).count(), 1);
    assert_eq!(story.gaps.iter().filter(|gap| !gap.paused).count(), 1);
}

#[test]
fn vector_clocks_and_parents_give_the_same_causal_past() {
    let story = story(&broken(), "again");
    for row in &story.rows {
        let (mut check_scan, mut open) = (BTreeSet::new(), vec![row.id]);
        while let Some(id) = open.pop() {
            if check_scan.insert(id) {
                open.extend(&story.rows[id].parents);
            }
        }
        assert_eq!(story.past(row.id), check_scan.into_iter().collect::<Vec<_>>());
    }
    let violation = story.violation.as_ref().expect("the run is broken");
    assert_eq!(violation.past.last(), Some(&violation.row));
    let rows = violation.past.len();
    assert!(rows > 20 && rows < story.rows.len(), "{rows} of {}", story.rows.len());
}

#[test]
fn the_last_reply_causally_follows_earlier_requests() {
    let outcome = broken();
    let trace = &outcome.trace;
    let found = trace.events().iter().rposition(|event| event.kind == "answer");
    let past = trace.causal_past(EventId(found.expect("clients were answered")));
    let asked = past.iter().filter(|id| trace.events()[id.0].kind == "ask").count();
    assert!(asked >= 3, "the last answer has what was asked before in its past: {asked}");
}

#[test]
fn keys_and_values_are_escaped_in_html() {
    let key = "</script><script>alert(1)</script><!--{{data}}";
    let outcome = run(scenario(key, Some("</SCRIPT >")), true);
    let page = html(&outcome, "peerage sim run '</script>'");
    assert_eq!(page.matches("</script>").count(), 2);
    assert_eq!(page.matches("<script").count(), 2);
    assert!(!page.contains("<!--"));
    let data = data_of(&page);
    assert_eq!(data["key"], key);
    assert_eq!(data["replay"], "peerage sim run '</script>'");
}

#[test]
fn a_timeline_fits_its_width_and_is_complete() {
    let text = timeline(&broken(), "peerage sim run basket.toml");
    assert!(text.lines().all(|line| line.chars().count() <= 160 && line.is_ascii()));
    for words in [
        "peerage sim run basket.toml",
        "ann asks n1: SET basket=milk quorum",
        "network: n1 n2 | n3",
        "n2 crashes",
        "n2 starts",
        "n3: paused for 20.0 ms",
        "n1 puts n1.1 = milk",
        "dropped by a network partition",
        "ann is told: ok",
        "VIOLATION",
    ] {
        assert!(text.contains(words), "no {words:?} in\n{text}");
    }
}

#[test]
fn shiviz_clocks_grow_by_one_on_their_own_host() {
    let log = shiviz(&broken(), "again");
    let mut lines = log.lines();
    assert_eq!(lines.next(), Some(r"(?<event>.*)\n(?<host>\S*) (?<clock>{.*})"));
    assert_eq!(lines.next(), Some(""));
    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    let lines: Vec<&str> = lines.collect();
    assert!(lines.len() > 40);
    for event in lines.chunks(2) {
        let (host, clock) = event[1].split_once(' ').expect("a host and its clock");
        let clock: Value = serde_json::from_str(clock).expect("a clock is JSON");
        let count = counts.entry(host.to_owned()).or_default();
        *count += 1;
        assert_eq!(clock[host], *count, "{event:?}");
        for (other, known) in clock.as_object().expect("a clock is an object") {
            let most = counts.get(other).copied().unwrap_or_default();
            assert!(known.as_u64().is_some_and(|known| known <= most), "{event:?}");
        }
    }
}

#[test]
fn a_passing_run_has_a_report_too() {
    let outcome = run(scenario("basket", None), true);
    let story = story(&outcome, "again");
    assert!(story.held && story.violation.is_none());
    assert_eq!(story.key, "basket");
    assert!(story.versions.iter().any(|version| version.state == VersionState::Live));
    assert_eq!(story.verdict, "Every invariant held.");
}

#[test]
fn a_long_report_omits_its_oldest_events_and_says_so() {
    let outcome = broken();
    let whole = Kept::of(&outcome).whole("again", 1_000);
    let short = Kept::of(&outcome).whole("again", 30);
    assert!(short.rows.len() <= 30 && short.left_out > 0);
    assert_eq!(whole.left_out, 0);
    assert_eq!(short.rows.last().map(|row| row.at_us), whole.rows.last().map(|row| row.at_us));
    assert!(short.violation.is_some());
    let text = timeline::text(&short);
    assert!(text.contains(&format!("earlier events omitted: {}", short.left_out)));
}

#[test]
fn a_report_finds_the_bucket_of_its_key_and_ignores_equal_dots_of_other_keys() {
    let (mut outcome, dot) = (broken(), Dot { actor: Actor(u64::MAX), seq: 9 });
    let key = Key::new(BucketId::named("db1"), "meant".into());
    outcome.trace = Trace::new(true);
    for key in [Key::plain("other"), key.clone()] {
        let facts =
            Facts::Put { minted: Some(dot), learnt: vec![dot], replaced: vec![], held: vec![] };
        let details = Details { text: String::new(), keys: vec![key], facts };
        outcome.trace.keep(0, Some(0).into(), "put", || details);
    }
    let details = Details { keys: vec![Key::plain("meant")], ..Details::text(dot.to_string()) };
    outcome.trace.keep(0, None.into(), "violation", || details);
    let events = outcome.trace.events();
    let focus = select::Focus::of(&outcome, &select::keys_of(events), &names::Names::of(events));
    assert_eq!((focus.key, focus.keys), (key.clone(), BTreeSet::from([key])));
}
