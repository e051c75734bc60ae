//! What the differential test against Redis cannot show: effects, limits, and which transactions
//! may cross partitions.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::api::collection::Kind;
use crate::api::transaction::Statement;
use crate::api::{Merge, Rejection};
use crate::causality::{Dot, Entry};
use crate::hash::{BucketId, Key};
use crate::limits::{TRANSACTION_COMMANDS_MAX, TRANSACTION_STEPS_MAX};
use crate::redis::transaction::{Builder, add_missing_keys, is_unconditional, only_reads};
use crate::time::{Hlc, Mono};

const VALUE_BYTES_MAX: usize = 100;

fn push(builder: &mut Builder, line: &str) -> Result<(), Fault> {
    let statement = Statement::new(line.split(' '));
    let arguments = Arguments::of(&statement, BucketId::default());
    builder.push(commands::find(arguments.at(0)).unwrap(), arguments)
}

/// A MULTI block of commands that are separated by ` | `.
fn block(lines: &str) -> Transaction {
    let mut builder = Builder::new(BucketId::default());
    lines.split(" | ").for_each(|line| push(&mut builder, line).unwrap());
    builder.into_block(BTreeMap::new(), VALUE_BYTES_MAX)
}

/// The keys of a transaction, of which `old` holds a string.
fn keyspace(transaction: &Transaction) -> Keyspace<'static> {
    let old = [Entry::register(Dot::default(), Hlc(0), "v".into())];
    let value = |key: &Key| Stored::of(&old, None).filter(|_| key.bytes == "old");
    let keys = transaction.keys.iter().map(|key| (key, value(key)));
    Keyspace::new(Environment::new(transaction, 1_000, 1), keys)
}

/// Runs a block. Returns its results and its effects.
fn outcome(lines: &str) -> Result<(Vec<Value>, Vec<Effect>), Fault> {
    let transaction = block(lines);
    let mut keyspace = keyspace(&transaction);
    let Value::Array(results) = run_statements(&mut keyspace, &transaction)? else {
        panic!("it is a block")
    };
    Ok((results, keyspace.into_effects().map(|(_, effect)| effect).collect()))
}

#[test]
fn commands_that_change_nothing_write_nothing() {
    let idle = "SREM s a | HDEL h a | SPOP s | DEL none | SETNX old x | PERSIST old | SADD old a";
    assert_eq!(outcome(idle).unwrap().1, []);
    let idle = "LPOP l | LTRIM l 1 0 | LPUSHX l a | ZADD z XX 1 a | ZREM z a | ZUNIONSTORE z 1 y";
    assert_eq!(outcome(idle).unwrap().1, []);
}

#[test]
fn bits_that_are_already_set_and_counting_write_nothing() {
    let idle = "SETBIT old 1 1 | BITFIELD old SET u8 0 118 | BITOP OR none absent | PFCOUNT none";
    assert_eq!(outcome(idle).unwrap().1, []);
    assert!(only_reads(&block("PFCOUNT a b | BITFIELD_RO a | OBJECT HELP | MEMORY USAGE a")));
    assert!(matches!(outcome("SETBIT k 4294967295 1"), Err(Fault::ValueTooLarge { .. })));
}

#[test]
fn a_copy_to_a_database_out_of_reach_ends_the_whole_transaction() {
    assert_eq!(outcome("COPY old new DB 0").unwrap().0, [Value::Integer(1)]);
    let copied = outcome("SET a 1 | COPY old new DB 1");
    assert!(matches!(copied, Err(Fault::Rejected(crate::api::Rejection::Aborted { .. }))));
}

#[test]
fn a_key_is_described_as_it_is_stored() {
    assert_eq!(block("OBJECT HELP | MEMORY USAGE old SAMPLES 5").keys, [Key::plain("old")]);
    let lines = "SADD s ab | MEMORY USAGE s | MEMORY USAGE old | OBJECT ENCODING old";
    let expected = [Value::Integer(4), Value::Integer(4), Value::Bulk("raw".into())];
    assert_eq!(outcome(lines).unwrap().0[1..], expected);
    assert!(matches!(outcome("OBJECT IDLETIME old").unwrap().0[..], [Value::Error(_)]));
}

#[test]
fn a_key_is_written_once_in_its_last_state() {
    let store = |kind, payload: &'static str, expiry_ms, keeps_value| {
        vec![Effect::Store { kind, payload: payload.into(), expiry_ms, keeps_value }]
    };
    let effects = |lines| outcome(lines).unwrap().1;
    assert_eq!(
        effects("SADD s b a | EXPIRE s 2 | SREM s b"),
        store(Kind::Set, "\x01a", 3_000, false)
    );
    assert_eq!(effects("PEXPIRE old 5"), store(Kind::String, "v", 1_005, true));
    assert_eq!(effects("HSET h a 1 | HDEL h a"), [Effect::Delete { was_set: true }]);
    assert_eq!(effects("SET old w PXAT 1000"), [Effect::Delete { was_set: false }]);
}

#[test]
fn a_value_past_the_limit_ends_the_whole_transaction() {
    let long = "x".repeat(VALUE_BYTES_MAX - 1);
    assert!(outcome(&format!("SADD s {long}")).is_ok());
    for last in
        [format!("SADD s {long}"), format!("HSET h f {long}"), "SETRANGE k 9999999999 x".into()]
    {
        let result = outcome(&format!("SADD s a | {last}"));
        assert!(matches!(result, Err(Fault::ValueTooLarge { max: 100, .. })), "{last}");
    }
}

#[test]
fn a_reply_without_end_is_aborted() {
    let result = outcome("SADD s a | SRANDMEMBER s -9223372036854775807");
    assert!(matches!(result, Err(Fault::Rejected(Rejection::Aborted { .. }))), "{result:?}");
}

#[test]
fn a_block_has_a_limit_on_its_commands() {
    let mut builder = Builder::new(BucketId::default());
    assert!((0..TRANSACTION_COMMANDS_MAX).all(|_| push(&mut builder, "PING").is_ok()));
    assert!(push(&mut builder, "PING").is_err());
}

#[test]
fn random_picks_are_members_and_distinct_unless_the_count_is_negative() {
    let (results, _) = outcome("SADD s a b c | SRANDMEMBER s -9 | SPOP s 2 | SMEMBERS s").unwrap();
    let [_, Value::Array(repeated), Value::Set(popped), Value::Set(left)] = &results[..] else {
        panic!("{results:?}")
    };
    let members = ["a", "b", "c"].map(|member| Value::Bulk(member.into()));
    assert!(repeated.len() == 9 && repeated.iter().all(|it| members.contains(it)));
    assert_eq!((popped.len(), left.len()), (2, 1));
    assert!(members.iter().all(|it| popped.contains(it) != left.contains(it)));
}

#[test]
fn random_members_of_a_sorted_set_are_distinct_and_reach_every_rank() {
    let lines = format!("ZADD z 1 a 2 b 3 c 4 d{}", " | ZRANDMEMBER z 3".repeat(100));
    let mut seen = BTreeSet::new();
    for result in &outcome(&lines).unwrap().0[1..] {
        let Value::Array(names) = result else { panic!("{result:?}") };
        let names: BTreeSet<String> = names.iter().map(|name| format!("{name:?}")).collect();
        assert_eq!(names.len(), 3);
        seen.insert(names);
    }
    assert_eq!(seen.len(), 4);
    assert!(outcome("ZADD z 1 a | ZRANDMEMBER z -9223372036854775807").is_err());
}

#[test]
fn the_work_of_a_point_or_range_operation_does_not_grow_with_the_collection() {
    let steps = |length: usize, line: &str| {
        let words = (0..length).map(|it| format!(" {it} {it}")).collect::<Vec<_>>().concat();
        let mut keyspace = None;
        for lines in [&format!("RPUSH l{words} | ZADD z{words} | ZADD y 1 1"), line] {
            let transaction = Transaction { value_bytes_max: 1 << 20, ..block(lines) };
            let keyspace = keyspace.get_or_insert_with(|| self::keyspace(&transaction));
            keyspace.meter().set(0);
            run(keyspace, &transaction).unwrap();
        }
        keyspace.unwrap().steps()
    };
    let lines = "LINDEX l 50 | LPOS l 9 | LREM l 1 3 | LINSERT l AFTER 2 x | RPOPLPUSH l l | \
                 ZRANK z 50 | ZCOUNT z 0 inf | ZRANGEBYSCORE z 0 inf LIMIT 60 2 | ZPOPMIN z | \
                 ZINTER 2 z y | ZDIFF 2 y z | ZINTERCARD 2 z z LIMIT 1";
    assert_eq!(steps(100, lines), steps(2_000, lines));
}

#[test]
fn a_search_of_a_list_goes_on_across_chunks() {
    let lines = format!(
        "RPUSH l{} | LPOS l b RANK -70 COUNT 2 | LREM l -90 a | LPOS l a RANK -1 | LLEN l",
        " a a b".repeat(100)
    );
    let transaction = Transaction { value_bytes_max: 1 << 20, ..block(&lines) };
    let result = run(&mut keyspace(&transaction), &transaction);
    let [pushed, removed, last, left] = [300, 90, 163, 210].map(Value::Integer);
    let found = Value::Array([92, 89].map(Value::Integer).into());
    assert_eq!(result, Ok(Value::Array(vec![pushed, found, removed, last, left])));
}

#[test]
fn only_unconditional_writes_and_reads_alone_may_cross_partitions() {
    for (lines, is_batch, is_read) in [
        ("SET a 1 EX 5 | MSET b 1 c 1 | EXPIRE c 5 | DEL d | PUBLISH c m | PING", true, false),
        ("GET a | HGETALL b | SINTER c d | TTL e", false, true),
        ("SET a 1 | EXPIRE b 5", false, false),
        ("SET a 1 NX | SET b 1", false, false),
        ("SET a 1 | GET b", false, false),
        ("INCR a | INCR b", false, false),
        ("SET a 1 | EVAL return 0", false, false),
    ] {
        let transaction = block(lines);
        assert_eq!((is_unconditional(&transaction), only_reads(&transaction)), (is_batch, is_read));
    }
}

#[test]
fn a_batch_depends_on_the_keys_that_it_deletes_or_whose_ttl_it_keeps() {
    let transaction = block("MSET a 1 b 1 | EXPIRE a 5 | EXPIRE b 0 | DEL c | SET d 1 KEEPTTL");
    let mut keyspace = keyspace(&transaction);
    run(&mut keyspace, &transaction).unwrap();
    let mut expected = ["b", "c", "d"].map(Key::plain);
    expected.sort();
    assert!(keyspace.dependencies().eq(&expected));
}

/// A script that declares the key `{t}a`.
fn script(source: &str) -> Transaction {
    let (statement, bucket) =
        (Statement::new(["EVAL", source, "1", "{t}a"].iter()), BucketId::default());
    let mut builder = Builder::new(bucket);
    builder.push(commands::find(b"eval").unwrap(), Arguments::of(&statement, bucket)).unwrap();
    builder.into_single(VALUE_BYTES_MAX)
}

#[test]
fn one_run_finds_many_missing_keys_whatever_its_result() {
    for last in ["return 1", "error('no')", "while true do end"] {
        let transaction =
            script(&format!("for i = 1, 3 do pcall(redis.call, 'incr', 'k' .. i) end {last}"));
        let mut keyspace = keyspace(&transaction);
        let missing = ["k1", "k2", "k3"].map(Key::plain).into();
        assert_eq!(run(&mut keyspace, &transaction), Err(Stop::Missing(missing)), "{last}");
        assert!((1..TRANSACTION_STEPS_MAX / 10).contains(&keyspace.steps()), "{last}");
    }
}

#[test]
fn scripts_share_a_timeout_only_if_they_are_quick() {
    for (loops, scripts, fits) in [(1_000, 8, true), (500_000, 8, false), (4_000_000, 1, true)] {
        let mut transaction = script(&format!("for i = 1, {loops} do end"));
        transaction.statements = vec![transaction.statements[0].clone(); scripts];
        let mut keyspace = keyspace(&transaction);
        let stop = run(&mut keyspace, &transaction).err();
        assert_eq!(stop, (!fits).then(|| Stop::Aborted(Rerun::RunTooLong.into_fault())), "{loops}");
        assert!(scripts == 1 || (8_000..=TURN_STEPS).contains(&keyspace.steps()));
    }
}

#[test]
fn a_guess_of_a_key_in_another_partition_is_left_out() {
    let add = |keys: [&'static str; 2]| {
        let mut transaction = script("");
        add_missing_keys(&mut transaction, keys.map(Key::plain).into(), 1_024)
            .map(|_| transaction.keys.len())
    };
    assert_eq!(add(["{t}b", "{t}c"]), Ok(3));
    assert_eq!(add(["{t}b", "{u}c"]), Ok(2));
}

#[test]
fn commands_see_siblings_as_the_merge_rule_shows_them() {
    let entry = |value: &'static str| Entry::register(Dot::default(), Hlc(0), value.into());
    let read = Read::of(vec![entry("7"), entry("100")], Some(Merge::Max));
    let result =
        run_on_reads(&block("GET k | STRLEN k"), &[&read], Now { mono: Mono(0), unix_ms: 1 });
    assert_eq!(result, Ok(Value::Array(vec![Value::Bulk("100".into()), Value::Integer(3)])));
}
