//! The sandbox without a node around it. tests/redis compares the results of scripts with Redis.

#![allow(clippy::wildcard_enum_match_arm, reason = "other results are printed as they are")]

mod flaws;
mod fuzz;
mod limits;

use bytes::Bytes;

use super::guard::Guard;
use super::vm::{Machine, Object};
use crate::api::Fault;
use crate::api::transaction::Statement;
use crate::hash::BucketId;
use crate::limits::TRANSACTION_STEPS_MAX;
use crate::redis::eval::{self, Environment, Keyspace, Stop};
use crate::redis::transaction::Builder;
use crate::redis::{Arguments, Type, Value, aborted, commands};

/// How a script ended, and the steps that it took.
struct Run {
    result: Result<Value, Fault>,
    steps: u64,
}

/// Runs a script that declares the key `k`, with so many steps left.
fn run_within(steps: u64, source: impl AsRef<[u8]>, arguments: &[Bytes]) -> Run {
    let head = [b"eval", source.as_ref(), b"1", b"k"];
    let statement = Statement::new(head.into_iter().chain(arguments.iter().map(AsRef::as_ref)));
    let (mut builder, bucket) = (Builder::new(BucketId::default()), BucketId::default());
    builder.push(commands::find(b"eval").unwrap(), Arguments::of(&statement, bucket)).unwrap();
    let transaction = builder.into_single(1 << 20);
    let spent_steps = TRANSACTION_STEPS_MAX - steps;
    let environment = Environment { spent_steps, ..Environment::new(&transaction, 1_000, 1) };
    let mut keyspace = Keyspace::new(environment, transaction.keys.iter().map(|key| (key, None)));
    let result = eval::run(&mut keyspace, &transaction).map_err(|stop| match stop {
        Stop::Aborted(fault) => fault,
        Stop::Missing(_) | Stop::Unlisted | Stop::Cold => {
            aborted(String::from("the script used a key that it did not declare"))
        }
    });
    Run { result, steps: keyspace.meter().steps() - spent_steps }
}

fn run(source: impl AsRef<[u8]>) -> Run {
    run_within(TRANSACTION_STEPS_MAX, source, &[])
}

impl Run {
    /// The result in short, an error after `-`, or the reason for an abort after `aborted: `.
    fn text(&self) -> String {
        fn show(value: &Value) -> String {
            match value {
                Value::Integer(number) => number.to_string(),
                Value::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
                Value::Error(line) => format!("-{line}"),
                Value::Array(items) => items.iter().map(show).collect::<Vec<_>>().join(" "),
                other => format!("{other:?}"),
            }
        }
        self.result.as_ref().map_or_else(|fault| format!("aborted: {fault}"), show)
    }

    #[track_caller]
    fn fails_with(&self, wanted: &str) {
        let text = self.text();
        assert!(text.starts_with('-') && text.contains(wanted), "wanted {wanted}, got {text}");
    }

    fn is_aborted_for(&self, reason: &str) -> bool {
        self.result.is_err() && self.text().contains(reason)
    }
}

#[test]
fn every_function_that_a_script_can_reach_is_priced() {
    super::vm::Engine::new(assert_priced);
}

fn assert_priced(machine: &Machine) {
    super::sandbox::furnish(machine);
    let Object::Function(entry) = machine.entry(0) else { panic!("it is a function") };
    let (entry, guard) = (entry.address(), Guard::new(machine, eval::Meter::default(), b""));
    let (mut tables, mut seen) = (vec![Object::Table(machine.globals())], 0);
    while let Some(&Object::Table(table)) = tables.get(seen) {
        seen += 1;
        for (name, value) in guard.pairs(table).unwrap() {
            if let Object::Function(function) = value
                && function.address().is_some_and(|address| Some(address) != entry)
            {
                let name = guard.to_bytes(name).unwrap().unwrap();
                assert!(super::cost::has_rule(value), "{}", name.escape_ascii());
            } else if matches!(value, Object::Table(_)) && !tables.contains(&value) {
                tables.push(value);
            }
        }
    }
    assert_eq!(seen, 9, "_G, string, table, math, redis, cjson, cmsgpack, struct and bit");
}

#[test]
fn a_result_keeps_the_types_of_resp3() {
    let source = "redis.setresp(3) return {{double = 1.5}, true, {map = {a = {big_number = '7'}}}}";
    let text = |text: &'static str| Value::Bulk(text.into());
    let typed = |kind, value| Value::Typed(kind, Box::new(value));
    let map = Value::Map(vec![(text("a"), typed(Type::BigNumber, text("7")))]);
    let items =
        vec![typed(Type::Double, text("1.5")), typed(Type::Boolean, Value::Integer(1)), map];
    assert_eq!(run(source).result, Ok(Value::Array(items)));
}

#[test]
fn a_script_costs_the_same_in_every_run() {
    let source = "local t = {} for i = 1, 3000 do t[{}] = math.random(9) end \
                  local n = 0 for _, v in pairs(t) do n = n + v end return n";
    let [first, second] = [(); 2].map(|()| run(source));
    assert_eq!((first.text(), first.steps), (second.text(), second.steps));
}
