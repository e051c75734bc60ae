//! Repeats requests while the cluster is overloaded, short of replicas or changing its primary.

use std::time::Duration;

use peerage_client::{Answer, Call, Error};

use super::Client;
use super::choice::is_of_one_node;
use crate::tools::failure::Failure;

/// A request has failed for good after this time, if it has had so many attempts.
const RETRY_TIME: Duration = Duration::from_mins(1);
const ATTEMPTS_MIN: u32 = 3;
/// The user is told why a request has been failing for so long.
const SILENT_TIME: Duration = Duration::from_secs(2);
/// The first pause in milliseconds; it doubles up to the longest.
const PAUSE_MS: u64 = 50;
const PAUSE_MS_MAX: u64 = 2_000;
/// The codes of errors that may pass. A new bucket takes a moment to reach every node.
const TRANSIENT_CODES: [&str; 8] = [
    "overloaded",
    "unavailable",
    "no_cluster",
    "shutting_down",
    "timed_out",
    "outcome_unknown",
    "not_primary",
    "no_bucket",
];

/// Runs `attempt` until it succeeds, fails for good, or has failed for about a minute.
pub(crate) fn until_done<T>(
    client: &mut Client,
    mut attempt: impl FnMut(&mut Client) -> Result<T, Error>,
) -> Result<T, Failure> {
    let (mut failures, mut refusals, began) = (0, 0, client.host.clock.now());
    loop {
        let error = match attempt(client) {
            Ok(done) => return Ok(done),
            Err(error) => error,
        };
        failures += 1;
        let waited = client.host.clock.since(began);
        let may_pass = error.code().is_none_or(|code| TRANSIENT_CODES.contains(&code));
        refusals += usize::from(!may_pass);
        let may_work_elsewhere = is_of_one_node(&error) && refusals < client.node_count();
        if failures >= ATTEMPTS_MIN && waited >= RETRY_TIME || !(may_pass || may_work_elsewhere) {
            return Err(Failure::Failed(error.to_string()));
        }
        if waited >= SILENT_TIME && std::mem::take(&mut client.explains_wait) {
            client.host.note(&format!("peerage: waiting up to a minute for the cluster: {error}"));
        }
        client.pause(Duration::from_millis(pause_ms(failures - 1, error.retry_after_ms())));
    }
}

/// The pause after so many earlier ones without progress, or longer if a node has asked for it.
pub(crate) fn pause_ms(earlier: u32, asked_ms: u64) -> u64 {
    (PAUSE_MS << earlier.min(10)).max(asked_ms).min(PAUSE_MS_MAX)
}

/// Sends one request that is safe to repeat.
pub(crate) fn call(client: &mut Client, call: &Call) -> Result<Answer, Failure> {
    until_done(client, |client| once(client, call))
}

/// Sends one read of a bucket; `None` if there is no such bucket.
pub(crate) fn read_bucket(client: &mut Client, call: &Call) -> Result<Option<Answer>, Failure> {
    call_unless(client, call, &["no_bucket"])
}

/// Sends one request that is safe to repeat; `None` if it is refused with one of these codes.
pub(crate) fn call_unless(
    client: &mut Client,
    call: &Call,
    codes: &[&str],
) -> Result<Option<Answer>, Failure> {
    call_or_code(client, call, codes).map(Result::ok)
}

/// The same, but says which code it was.
pub(crate) fn call_or_code<'a>(
    client: &mut Client,
    call: &Call,
    codes: &[&'a str],
) -> Result<Result<Answer, &'a str>, Failure> {
    until_done(client, |client| match once(client, call) {
        Ok(answer) => Ok(Ok(answer)),
        Err(error) => {
            codes.iter().find(|&&it| error.code() == Some(it)).map(|&it| Err(it)).ok_or(error)
        }
    })
}

/// Sends one write with a request id. A failure says whether an attempt may have been applied.
pub(crate) fn write(client: &mut Client, call: &Call) -> Result<Answer, Failure> {
    let mut is_unknown = false;
    let result = until_done(client, |client| {
        once(client, call).inspect_err(|error| is_unknown |= error.is_unknown())
    });
    result.map_err(|why| if is_unknown { Failure::Unknown(why.to_string()) } else { why })
}

/// Pipelines independent requests that are safe to repeat, until each has succeeded.
pub(crate) fn all(client: &mut Client, calls: Vec<Call>) -> Result<(), Failure> {
    all_unless(client, calls, &[]).map(drop)
}

/// The same, but returns their answers; `None` if one is refused with one of these codes.
pub(crate) fn all_unless(
    client: &mut Client,
    mut calls: Vec<Call>,
    codes: &[&str],
) -> Result<Option<Vec<Answer>>, Failure> {
    let mut answers: Vec<Option<Answer>> = calls.iter().map(|_| None).collect();
    while !calls.is_empty() {
        let is_refused = until_done(client, |client| {
            let (count, outcomes, mut errors) = (calls.len(), client.pipeline(&calls), Vec::new());
            let mut has_failed = outcomes.iter().map(Result::is_err);
            calls.retain(|_| has_failed.next().unwrap_or(true));
            for (answer, outcome) in answers.iter_mut().filter(|it| it.is_none()).zip(outcomes) {
                *answer = outcome.map_err(|error| errors.push(error)).ok();
            }
            let is_refused = errors.iter().filter_map(Error::code).any(|it| codes.contains(&it));
            if errors.len() == count && !is_refused {
                Err(errors.remove(0))
            } else {
                Ok(is_refused)
            }
        })?;
        if is_refused {
            return Ok(None);
        }
    }
    Ok(answers.into_iter().collect())
}

fn once(client: &mut Client, call: &Call) -> Result<Answer, Error> {
    client.pipeline(std::slice::from_ref(call)).pop().expect("a request has an outcome")
}
