//! The commands against the results that Redis documents, and against `long double` in C.

use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::api::transaction::{Impact, Listing, Statement, Transaction};
use crate::api::{Expiry, Rejection};
use crate::causality::{Actor, Dot, Entry, Object};
use crate::hash::PartitionId;
use crate::ordering::SmallMap;
use crate::redis::eval::Stop;
use crate::redis::numbers;
use crate::time::Hlc;

const NOW_MS: u64 = 1_000_000;

fn key() -> Key {
    Key::plain("k")
}

/// A workspace in which the key holds this value, with this expiry.
fn holding(value: Option<&'static str>, expiry_ms: u64) -> Workspace {
    let start = Dot { actor: Actor::of_log(1), seq: 0 };
    let dot = Dot { actor: Actor(u64::MAX), seq: 7 };
    let entry = value.map(|it| Entry { expiry_ms, ..Entry::register(dot, Hlc(1), it.into()) });
    let object = Object { entries: entry.into_iter().collect(), ctx: [dot].into_iter().collect() };
    Workspace::new(PartitionId(0), (NOW_MS, Hlc(2)), start, SmallMap::Inline(Some((key(), object))))
}

fn set(workspace: &mut Workspace, condition: Condition) -> Reply {
    let set = Command::Set { key: key(), value: "new".into(), expiry: Expiry::Never, condition };
    run(workspace, &set, true)
}

fn result(reply: Reply) -> Result<Option<Bytes>, Fault> {
    if let Reply::Fault(fault) = reply {
        return Err(fault);
    }
    let Reply::Written(written) = reply else { panic!("{reply:?} wrote nothing") };
    Ok(written.previous)
}

#[test]
fn a_condition_sees_an_expired_value_as_absent() {
    let unchanged = |shown: Option<&'static str>| Reply::Unchanged {
        existed: shown.is_some(),
        shown: shown.map(Bytes::from),
    };
    let (live, expired) = (|| holding(Some("old"), NOW_MS + 1), || holding(Some("old"), NOW_MS));
    assert_eq!(set(&mut live(), Condition::Absent), unchanged(Some("old")));
    assert_eq!(result(set(&mut live(), Condition::Present)), Ok(Some("old".into())));
    assert_eq!(result(set(&mut expired(), Condition::Absent)), Ok(None));
    assert_eq!(set(&mut expired(), Condition::Present), unchanged(None));
    assert_eq!(set(&mut expired(), Condition::Value("old".into())), unchanged(None));
}

#[test]
fn a_token_matches_only_the_version_that_it_was_returned_for() {
    let mut workspace = holding(Some("old"), 0);
    let token = read(&workspace, &key()).context;
    let later = [Dot { actor: Actor(u64::MAX), seq: 8 }].into_iter().collect();
    let of_another_key = encode_context(PartitionId(0), &later).into();
    let is_set = |reply| matches!(reply, Reply::Written(_));
    assert!(!is_set(set(&mut workspace, Condition::Version(of_another_key))));
    assert!(!is_set(set(&mut holding(None, 0), Condition::Version(token.clone()))));
    let Reply::Written(written) = set(&mut workspace, Condition::Version(token.clone())) else {
        panic!("the token of a read matches")
    };
    assert!(!is_set(set(&mut workspace, Condition::Version(token))));
    assert!(is_set(set(&mut workspace, Condition::Version(written.context))));
    let garbled = set(&mut workspace, Condition::Version("?".into()));
    assert!(matches!(garbled, Reply::Fault(Fault::BadContext { .. })));
}

#[test]
fn an_increment_takes_only_canonical_integers_and_keeps_the_expiry() {
    let increment = |old, by| {
        let mut workspace = holding(old, NOW_MS + 5);
        let sum = result(run(&mut workspace, &Command::Increment { key: key(), by }, false));
        let expiry_ms = workspace.value(&key()).map(|entry| entry.expiry_ms);
        assert_eq!(expiry_ms, Some(old.map_or(0, |_| NOW_MS + 5)));
        assert_eq!(workspace.take_items().len(), usize::from(sum.is_ok()));
        sum
    };
    assert_eq!(increment(None, -3), Ok(Some("-3".into())));
    assert_eq!(increment(Some("-9223372036854775808"), i64::MAX), Ok(Some("-1".into())));
    assert_eq!(increment(Some("9223372036854775807"), 1), Err(Rejection::Overflow.into()));
    for text in ["", " 1", "1 ", "+1", "01", "-0", "1.0", "9223372036854775808"] {
        assert_eq!(increment(Some(text), 1), Err(Rejection::NotAnInteger.into()), "{text:?}");
    }
}

#[test]
fn an_append_returns_the_length_and_stops_at_the_limit() {
    let mut workspace = holding(None, 0);
    let append = Command::Append { key: key(), suffix: "abc".into(), bytes_max: 7 };
    let mut append = || result(run(&mut workspace, &append, false));
    assert_eq!([append(), append()], [Ok(Some("3".into())), Ok(Some("6".into()))]);
    assert_eq!(append(), Err(Fault::ValueTooLarge { bytes: 9, max: 7 }));
    let items = workspace.take_items();
    assert_eq!(items[0].dots.len(), 2, "each write has a dot, and they share one item");
    assert_eq!(items[0].object.entries[0].payload, "abcabc");
}

#[test]
fn floats_are_added_as_long_doubles_are() {
    // From `strtold` and `printf("%.17Lf")` of glibc on x86-64.
    let sums = [
        ("10.50", "0.1", "10.6"),
        ("5.0e3", "2.0e2", "5200"),
        ("1000.1", "0.1", "1000.19999999999999996"),
        ("0.1", "0.2", "0.3"),
        ("3", "-3", "0"),
        ("-1e-20", "0", "0"),
        ("1e25", "1", "10000000000000000000000000"),
        ("18446744073709551616", "1", "18446744073709551616"),
        ("18446744073709551618", "1", "18446744073709551620"),
        ("0x1.8p1", ".5", "3.5"),
        ("+5.", "-7.25E-1", "4.275"),
        ("123456789.123456789", "-0.000000001", "123456789.12345678800193127"),
        ("0.000000000000000005", "0", "0"),
        ("0.000003814697265625", "0", "0.00000381469726562"),
        ("1e-4940", "1", "1"),
        ("-33.33", "-66.67", "-100"),
    ];
    let add = |left: &str, right: &str| numbers::add_floats(left.as_bytes(), right.as_bytes());
    for (left, right, sum) in sums {
        assert_eq!(add(left, right).as_deref(), Ok(sum), "{left} + {right}");
    }
    for text in ["", " 1", "1 ", ".", "1e", "e1", "nan", "--1", "0x", "1e4933", "1e-4960", "1.2.3"]
    {
        assert_eq!(add(text, "1"), Err(Rejection::NotAFloat), "{text:?}");
    }
    assert_eq!(add("1", "-Inf"), Err(Rejection::NotFinite));
    assert_eq!(add("1e4932", "1e4932"), Err(Rejection::NotFinite));
    assert_eq!(add("1e4932", "0").map(|sum| sum.len()), Ok(4_933));
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: prop::test_runner::RngSeed::Fixed(42),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    /// 64 bits of significand hold every such sum exactly.
    #[test]
    fn integers_are_added_exactly(left: i64, right: i64) {
        let sum = numbers::add_floats(left.to_string().as_bytes(), right.to_string().as_bytes());
        prop_assert_eq!(sum, Ok((i128::from(left) + i128::from(right)).to_string()));
    }
}

#[test]
fn on_a_full_disk_a_script_is_refused_only_if_it_stores_something() {
    let script = |source: &str| {
        let mut workspace = holding(Some("mine"), 0);
        workspace.room.refusal = Some(Fault::DiskFull);
        let mut transaction = Transaction {
            bucket: key().bucket.into(),
            statements: vec![Statement::new(["EVAL", source, "1", "k"].into_iter())],
            keys: vec![key()],
            watched: Vec::new(),
            is_block: false,
            impact: Impact::Adds,
            has_publish: false,
            has_script: true,
            value_bytes_max: 1_000,
            scope: None,
            wait: None,
            needs_listing: false,
            requests: Box::default(),
            is_traced: false,
            orders_messages: false,
            receivers: None,
            relocation: None,
            listing: None,
        };
        let reply = run_transaction(
            &mut workspace,
            (&mut |_| Ok(None), &mut |_| None),
            &mut transaction,
            &mut None,
        );
        (reply == Err(Stop::Aborted(Fault::DiskFull)), workspace.value(&key()).is_some())
    };
    assert_eq!(script("return redis.call('GET', KEYS[1])"), (false, true));
    assert_eq!(script("return redis.call('DEL', KEYS[1])"), (false, false));
    let replace = "redis.call('DEL', KEYS[1]) return redis.call('SADD', KEYS[1], 'a')";
    assert_eq!(script(replace), (true, true));
}

#[test]
fn a_script_that_runs_again_does_not_list_a_key_that_has_expired_meanwhile() {
    for (expiry_ms, count) in [(NOW_MS - 1, 0), (NOW_MS + 1, 1)] {
        let mut workspace = holding(Some("v"), expiry_ms);
        let words = ["EVAL", "return #redis.call('KEYS', '*')", "0"];
        let mut script = crate::redis::transaction::Builder::new(key().bucket).into_single(100);
        script.statements.push(Statement::new(words.iter().map(|it| it.as_bytes())));
        let keys = [(key(), (crate::api::collection::Kind::String, expiry_ms))].into();
        script.listing = Some(Listing { bucket: script.bucket, keys, coverage: None }.into());
        let first = &mut Some(Environment { unix_ms: NOW_MS - 9, ..workspace.environment() });
        let reply =
            run_transaction(&mut workspace, (&mut |_| Ok(None), &mut |_| None), &mut script, first);
        let result = crate::redis::Evaluated::in_reply(reply.as_ref().unwrap()).unwrap();
        assert_eq!(result.value, crate::redis::Value::count(count));
    }
}
