//! Checks histories of Redis commands with porcupine-rs, a port of the Porcupine checker.
//!
//! Each line of the input is one history, and gets one line of output: `accepted`, `rejected` or
//! `undecided`. All keys of a history form one object, so it is linearizable only if its calls are
//! strictly serializable.

use std::error::Error;
use std::io;
use std::time::Duration;

use porcupine_rs::{CheckResult, Model, Operation, check_operations_timeout};
use serde::Deserialize;

const KEYS: usize = 3;
const SEARCH_TIME_MAX: Duration = Duration::from_secs(120);

/// Commands that must take effect at one instant.
#[derive(Clone, Debug, Deserialize)]
struct Call {
    began_ns: i64,
    /// `None` if the outcome is unknown. The call may then take effect at any later time, and so
    /// also after all others.
    ended_ns: Option<i64>,
    commands: Vec<Command>,
    /// One for each command, unless the outcome is unknown.
    replies: Vec<Option<i64>>,
}

/// A command on the key with this index.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum Command {
    Get(usize),
    Set(usize, i64),
    SetNx(usize, i64),
    Incr(usize),
    Del(usize),
}

type Values = [Option<i64>; KEYS];

#[derive(Clone)]
struct Redis;

impl Model for Redis {
    type State = Values;
    type Op = Call;
    type Metadata = ();

    fn init() -> Values {
        [None; KEYS]
    }

    fn step(before: &Values, call: &Call) -> (bool, Values) {
        let mut values = *before;
        let replies: Vec<_> = call.commands.iter().map(|it| it.run(&mut values)).collect();
        (call.ended_ns.is_none() || replies == call.replies, values)
    }
}

impl Command {
    /// Returns the reply, in which OK is `None`.
    fn run(self, values: &mut Values) -> Option<i64> {
        match self {
            Self::Get(key) => values[key],
            Self::Set(key, value) => {
                values[key] = Some(value);
                None
            }
            Self::SetNx(key, value) => {
                let was_absent = values[key].is_none();
                values[key].get_or_insert(value);
                Some(was_absent.into())
            }
            Self::Incr(key) => Some(*values[key].insert(values[key].unwrap_or(0) + 1)),
            Self::Del(key) => Some(values[key].take().is_some().into()),
        }
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    for line in io::stdin().lines() {
        let calls: Vec<Call> = serde_json::from_str(&line?)?;
        let operation = |call: Call| Operation::<Redis> {
            client_id: None,
            call_time: call.began_ns,
            return_time: call.ended_ns.unwrap_or(i64::MAX),
            op: call,
            metadata: None,
        };
        let history: Vec<_> = calls.into_iter().map(operation).collect();
        match check_operations_timeout(&history, SEARCH_TIME_MAX) {
            CheckResult::Ok => println!("accepted"),
            CheckResult::Illegal => println!("rejected"),
            CheckResult::Unknown => println!("undecided"),
        }
    }
    Ok(())
}
