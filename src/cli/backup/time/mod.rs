//! Reads the time of `--at` as people type it, and as `date` and logs print it.
//!
//! A time that could mean two instants is refused: a date such as 01/02/2027, or a time of day that
//! a change of the clocks repeats or skips. The libraries for free-form dates guess in such cases,
//! so `words` sorts the words of a time, jiff parses each part, and `zones` finds the instant.

mod words;
mod zones;

use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::tools::restore::time::{Moment, show, timestamp};
use words::Words;

const EXPECTED: &str = "expected a time such as '10 minutes ago', '14:05', 'yesterday 2:30pm', \
                        '2027-01-31 14:05:30 Europe/Berlin', '2027-01-31T13:05:30Z' or Unix time";

/// The zone of this host, or UTC if it has none. A wrong `TZ` must not shift a restore by hours.
pub(super) fn local_zone() -> Result<TimeZone, String> {
    TimeZone::try_system().or_else(|_| match std::env::var("TZ") {
        Ok(name) => Err(format!("the time zone {name:?} of the variable TZ is unknown")),
        Err(_) => Ok(TimeZone::UTC),
    })
}

impl Moment {
    /// Reads `text`, which is in the zone `local` unless it names another.
    pub(super) fn parse(text: &str, now_ms: u64, local: &TimeZone) -> Result<Self, String> {
        let text = text.trim();
        let moment = match unix_time(text).or_else(|| relative(text, now_ms)) {
            Some(unix_ms) => Self { unix_ms, zone: local.clone() },
            None => Self::parse_civil(text, timestamp(now_ms).ok_or(EXPECTED)?, local)?,
        };
        if moment.unix_ms > now_ms {
            let [then, now] = [moment.unix_ms, now_ms].map(|it| show(it, &moment.zone));
            return Err(format!("{then} is in the future; the cluster's time is {now}"));
        }
        Ok(moment)
    }

    fn parse_civil(text: &str, now: Timestamp, local: &TimeZone) -> Result<Self, String> {
        let (instant, zone) = zones::resolve(&Words::of(text).ok_or(EXPECTED)?, now, local)?;
        let unix_ms = instant.as_millisecond().try_into().ok();
        Ok(Self { unix_ms: unix_ms.ok_or(EXPECTED)?, zone })
    }
}

/// From seconds to nanoseconds. A number of another length, such as 1405 or 20270131, is no time.
fn unix_time(text: &str) -> Option<u64> {
    let text = text.strip_prefix('@').unwrap_or(text);
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    match whole.len() {
        _ if !whole.bytes().chain(fraction.bytes()).all(|it| it.is_ascii_digit()) => None,
        10 => format!("{whole}{fraction:0<3.3}").parse().ok(),
        13 | 16 | 19 => whole[..13].parse().ok(),
        _ => None,
    }
}

fn relative(text: &str, now_ms: u64) -> Option<u64> {
    let text = text.to_ascii_lowercase();
    if text == "now" {
        return Some(now_ms);
    }
    let span = text.strip_suffix("ago").or_else(|| text.strip_prefix('-')).unwrap_or(&text);
    let unit = span.strip_prefix("an ").or_else(|| span.strip_prefix("a "));
    let span = unit.map_or_else(|| span.to_owned(), |unit| format!("1{unit}"));
    let span = humantime::parse_duration(span.trim()).ok().filter(|it| !it.is_zero())?;
    now_ms.checked_sub(span.as_millis().try_into().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2027-01-31 15:00 UTC, which is 16:00 in the zone of the tests.
    const NOW_MS: u64 = 1_801_407_600_000;

    fn parse(text: &str) -> Result<Moment, String> {
        Moment::parse(text, NOW_MS, &TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap())
    }

    #[test]
    fn the_usual_spellings_are_read_and_so_is_the_time_that_a_plan_shows() {
        for (spellings, utc) in [
            ("now|16:00|4pm|4 PM|today 16:00:00|15:00Z|15:00 utc|16:00 CET", "2027-01-31 15:00:00"),
            ("90m|-90m|90 minutes ago|1h 30m ago|2:30pm|19:00+05:30", "2027-01-31 13:30:00"),
            ("1801407599.5|@1801407599.5009|1801407599500|15:59:59.5", "2027-01-31 14:59:59.5"),
            ("yesterday at 9:05|2027-01-30T09:05|2027/1/30 3:05 -0500", "2027-01-30 08:05:00"),
            ("Jan 30, 2027 9:05 am|Sat, 30 Jan 2027 08:05:00 +0000", "2027-01-30 08:05:00"),
            ("yesterday|2027-01-30|30 January 2027|2027-01-29T23:00:00Z", "2027-01-29 23:00:00"),
            ("2026-08-01|1 August 2026|2026-08-01 12am", "2026-07-31 22:00:00"),
            ("2026-10-25 02:30 +02:00|2026-10-25 01:30 CET", "2026-10-25 00:30:00"),
            ("2026-10-25 02:30 CEST|Sun Oct 25 02:30:00 AM CEST 2026", "2026-10-25 00:30:00"),
            ("14:00 (UTC)|14:00[UTC]|14:00UTC|15:00 (+01:00)|an hour ago", "2027-01-31 14:00:00"),
            ("Sun Jan 31 14:00:00 UTC 2027|Sun 31 Jan 2027 03:00:00 PM CET", "2027-01-31 14:00:00"),
            ("[31/Jan/2027:09:00:00 -0500]|Sun 2027-01-31 15:00:00 CET", "2027-01-31 14:00:00"),
            ("Jan 31 15:00:00|20270131T140000Z|31.01.2027 15:00", "2027-01-31 14:00:00"),
            ("2027-01-31 06:00:00 -0800 PST|January 31st, 2027 at 3 p.m.", "2027-01-31 14:00:00"),
            ("Sun Jan 31 2027 23:00:00 GMT+0900 (Japan Standard Time)", "2027-01-31 14:00:00"),
            ("Jan 30 23:00 JST|2027-01-30T23:00+09:00[Asia/Tokyo]", "2027-01-30 14:00:00"),
            ("2027-01-31 15:00:00,250|1801404000250000", "2027-01-31 14:00:00.25"),
            ("Dec  3 15:00:00|2026-12-03 09:00 (America/New_York)", "2026-12-03 14:00:00"),
        ] {
            let expected = humantime::parse_rfc3339_weak(utc).unwrap();
            let expected = expected.duration_since(std::time::UNIX_EPOCH).unwrap().as_millis();
            for text in spellings.split('|') {
                let Moment { unix_ms, zone } = parse(text).expect(text);
                assert_eq!(u128::from(unix_ms), expected, "{text}");
                assert_eq!(parse(&show(unix_ms, &zone)).unwrap().unix_ms, unix_ms, "{text}");
            }
        }
    }

    #[test]
    fn a_time_that_is_unclear_or_in_the_future_is_refused() {
        for (spellings, why) in [
            ("|0|Z|UTC|1405|20270131|01/02/2027|01/02/27|2027-02-30|25:00|\u{e9}-", "expected"),
            ("14:05 UTC+2|14:05 GMT-5", "opposite signs"),
            ("14:05 Mars/Base|999 years ago|1969-01-01", "expected"),
            ("14:05 (Mars/Base)|14:05 (Tokyo time)|Mon Jan 31 2027|9:00 10:00|Jan", "expected"),
            ("14:05 +01:00 (UTC)|14:05Z [Asia/Tokyo]|14:05 UTC CET", "disagree"),
            ("Jan 30 14:05 IST|Jan 30 14:05 CST", "several zones"),
            ("2026-10-25 02:30|2026-03-29 02:30", "a change of the clocks"),
            ("16:01|15:30Z|2028-01-01", "in the future"),
        ] {
            for text in spellings.split('|') {
                assert!(parse(text).expect_err(text).contains(why), "{text}");
            }
        }
    }
}
