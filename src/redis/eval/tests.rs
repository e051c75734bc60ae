//! What the differential test against Redis cannot show: effects, limits, and which transactions
//! may cross partitions.

use std::collections::BTreeMap;

use super::*;
use crate::api::Rejection;
use crate::api::collection::Kind;
use crate::causality::{Dot, Entry};
use crate::hash::{BucketId, Key};
use crate::limits::TRANSACTION_COMMANDS_MAX;
use crate::redis::transaction::{Builder, is_unconditional, only_reads};
use crate::time::Hlc;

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

/// Runs a block where the key `old` holds a string. Returns its results and its effects.
fn outcome(lines: &str) -> Result<(Vec<Value>, Vec<Effect>), Fault> {
    let (transaction, old) = (block(lines), Entry::register(Dot::default(), Hlc(0), "v".into()));
    let mut keyspace =
        Keyspace::new(&transaction, (1_000, 1), |key| (key.bytes == "old").then_some(&old));
    let Value::Array(results) = run(&mut keyspace, &transaction)? else { panic!("it is a block") };
    Ok((results, keyspace.into_effects().map(|(_, effect)| effect).collect()))
}

#[test]
fn commands_that_change_nothing_write_nothing() {
    let idle = "SREM s a | HDEL h a | SPOP s | DEL none | SETNX old x | PERSIST old | SADD old a";
    assert_eq!(outcome(idle).unwrap().1, []);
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
    assert_eq!(effects("HSET h a 1 | HDEL h a"), [Effect::Delete]);
    assert_eq!(effects("SET old w PXAT 1000"), [Effect::Delete]);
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
    let mut keyspace = Keyspace::new(&transaction, (1_000, 0), |_| None);
    run(&mut keyspace, &transaction).unwrap();
    let mut expected = ["b", "c", "d"].map(Key::plain);
    expected.sort();
    assert!(keyspace.dependencies().eq(&expected));
}
