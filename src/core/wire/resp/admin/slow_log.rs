//! SLOWLOG, and CONFIG SET for its two settings.
//!
//! They take effect when they are answered, so they see all earlier commands of their connection.

use super::describe;
use super::node::fixed_at_startup;
use crate::api::{Access, Fault, Role};
use crate::redis::commands::Command;
use crate::redis::{Arguments, Refusal, Value, error, syntax_error};
use crate::wire::diagnostics::SlowLog;
use crate::wire::resp::answer::Body;

/// The names of the settings.
pub(in crate::wire::resp) const THRESHOLD: &str = "slowlog-log-slower-than";
pub(in crate::wire::resp) const LENGTH: &str = "slowlog-max-len";
/// The entries that SLOWLOG GET returns without a count.
const COUNT_DEFAULT: usize = 10;

#[derive(Debug)]
pub(in crate::wire::resp) enum Action {
    Get(usize),
    Waits(usize),
    Len,
    Reset,
    Configure(Box<Change>),
}

#[derive(Debug, Default)]
pub(in crate::wire::resp) struct Change {
    threshold_us: Option<i64>,
    entries_max: Option<usize>,
}

pub(in crate::wire::resp) fn plan(
    command: &'static Command,
    arguments: Arguments<'_>,
) -> Result<Body, Refusal> {
    Ok(Body::SlowLog(match describe::subcommand(command, arguments)? {
        "get" => Action::Get(count(arguments)?),
        "waits" if arguments.len() > 3 => return Err(syntax_error()),
        "waits" => Action::Waits(count(arguments)?),
        "len" => Action::Len,
        "reset" => Action::Reset,
        _ => return Ok(Body::Help(command)),
    }))
}

fn count(arguments: Arguments<'_>) -> Result<usize, Refusal> {
    match (arguments.len(), arguments.number::<i64>(2)) {
        (2, _) => Ok(COUNT_DEFAULT),
        (3, Some(count @ -1..)) => Ok(usize::try_from(count).unwrap_or(usize::MAX)),
        (3, _) => Err(error("count should be greater than or equal to -1")),
        _ => Err(error(
            "unknown subcommand or wrong number of arguments for 'GET'. Try SLOWLOG HELP.",
        )),
    }
}

/// CONFIG SET. It changes nothing unless all its pairs are valid.
pub(in crate::wire::resp) fn configure(
    access: &Access,
    arguments: Arguments<'_>,
) -> Result<Body, Refusal> {
    if !arguments.len().is_multiple_of(2) {
        return Err(syntax_error());
    }
    let mut change = Change::default();
    for index in (2..arguments.len()).step_by(2) {
        let (name, least) = [(THRESHOLD, -1), (LENGTH, 0)]
            .into_iter()
            .find(|(name, _)| arguments.is(index, name))
            .ok_or_else(|| fixed_at_startup("CONFIG SET"))?;
        access.require(Role::Admin).map_err(Fault::from)?;
        let failed = |why: &str| {
            error(&format!("CONFIG SET failed (possibly related to argument '{name}') - {why}"))
        };
        let number = arguments.number::<i64>(index + 1);
        let number = number.ok_or_else(|| failed("argument couldn't be parsed into an integer"))?;
        if number < least {
            let why = format!("argument must be between {least} and {} inclusive", i64::MAX);
            return Err(failed(&why));
        }
        let is_repeated = if name == THRESHOLD {
            change.threshold_us.replace(number).is_some()
        } else {
            change.entries_max.replace(usize::try_from(number).unwrap_or(usize::MAX)).is_some()
        };
        if is_repeated {
            return Err(failed("duplicate parameter"));
        }
    }
    Ok(Body::SlowLog(Action::Configure(Box::new(change))))
}

impl Action {
    pub(in crate::wire::resp) fn run(self, log: &SlowLog) -> Value {
        match self {
            Self::Get(count) => return Value::Array(log.newest(count, false)),
            Self::Waits(count) => return Value::Array(log.newest(count, true)),
            Self::Len => return Value::count(log.len()),
            Self::Reset => log.reset(),
            Self::Configure(change) => log.configure(|settings| {
                settings.threshold_us = change.threshold_us.unwrap_or(settings.threshold_us);
                settings.entries_max = change.entries_max.unwrap_or(settings.entries_max);
            }),
        }
        Value::ok()
    }
}
