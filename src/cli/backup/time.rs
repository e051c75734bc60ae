//! Reads the time of `--at` as people type it, and as `date` and logs print it.
//!
//! A time that could mean two instants is refused: a date such as 01/02/2027, another host's
//! abbreviation of a zone, or a time of day that a change of the clocks repeats or skips. The
//! libraries for free-form dates guess in such cases, so jiff is given a table of formats.
//! A date without a year is the latest one that is not in the future.

use jiff::Timestamp;
use jiff::civil::{Date, DateTime};
use jiff::fmt::strtime::BrokenDownTime;
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::TimeZone;

use crate::tools::restore::time::{Moment, show};
use crate::tools::text::timestamp;

const EXPECTED: &str = "expected a time such as '10 minutes ago', '14:05', 'yesterday 2:30pm', \
                        '2027-01-31 14:05:30 Europe/Berlin', '2027-01-31T13:05:30Z' or Unix time";
const ADVICE: &str = "give an offset such as +01:00, or a zone such as Europe/Berlin";

/// The forms of a date, which may follow a weekday. `*` stands for one of [`TIMES_OF_DAY`].
const DATES: &str = "*|TODAY *|YESTERDAY *|%F *|%FT*|%Y%m%dT%H%M%S|%Y/%m/%d *|%d.%m.%Y *|\
    %d/%b/%Y:*|%b %d *|%b %d * %Y|%d %b * %Y|%b %d %Y *|%d %b %Y *|%B %d %Y *|%d %B %Y *|\
    * TODAY|* YESTERDAY|%d %b *|%d %B *|%B %d *|%d-%b-%Y *";
const TIMES_OF_DAY: [&str; 6] = ["", "%T%.f", "%R", "%I:%M:%S %p", "%I:%M %p", "%I %p"];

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
        let text = normalized(text);
        let (fields, zones) = longest_match(&text).ok_or(EXPECTED)?;
        let mut zones = zones.split_whitespace();
        let first = zones.next();
        let named = first.and_then(named_zone);
        let has_offset = named.is_some() && first.is_some_and(|it| it.starts_with(['+', '-']));
        let zone = named.as_ref().unwrap_or(local);
        let now = zone.to_datetime(now);
        let latest = if text.contains("YESTERDAY") { now.yesterday() } else { Ok(now) };
        let civil = latest.and_then(|latest| complete(fields, latest));
        let civil = civil.map_err(|why| format!("{why}; {EXPECTED}"))?;
        let found = zone.to_ambiguous_timestamp(civil);
        let mut instants: Vec<_> = [found.earlier(), found.later()].into_iter().flatten().collect();
        instants.dedup();
        for name in first.filter(|_| named.is_none()).into_iter().chain(zones) {
            instants.retain(|&it| match named_zone(name) {
                Some(other) => other.to_offset(it) == zone.to_offset(it),
                // An offset is exact, and programs label it as they like: -0800 PST.
                None if has_offset => name.chars().all(char::is_alphabetic),
                None => {
                    zone.to_offset_info(it).abbreviation() == name && zone.to_datetime(it) == civil
                }
            });
        }
        match instants[..] {
            [instant] => Ok(Self {
                unix_ms: instant.as_millisecond().try_into().ok().ok_or(EXPECTED)?,
                zone: zone.clone(),
            }),
            [] => Err(format!("what follows the date and time is not one known zone; {ADVICE}")),
            _ => Err(format!("a change of the clocks repeats or skips that time; {ADVICE}")),
        }
    }
}

/// The words in upper case and without brackets, with the zone at the end.
fn normalized(text: &str) -> String {
    let text = text.to_ascii_uppercase().replace(", ", " ").replace(',', ".");
    let words = text.split([' ', '(', ')', '[', ']']);
    // JavaScript prints GMT+0100. In GMT+1, the sign has the opposite meaning for POSIX.
    let is_offset = |rest: &&str| rest.len() == 5 && rest.starts_with(['+', '-']);
    let words = words.map(|word| word.strip_prefix("GMT").filter(is_offset).unwrap_or(word));
    let mut words: Vec<_> = words.collect();
    words.retain(|word| !["", "AT"].contains(word));
    // `date` prints the year after the zone.
    if let [_, _, _, _, .., zone, year] = &mut words[..]
        && year.starts_with(char::is_numeric)
    {
        std::mem::swap(zone, year);
    }
    words.join(" ")
}

/// The fields of the format that reads the most text, and the text after them.
fn longest_match(text: &str) -> Option<(BrokenDownTime, &str)> {
    let formats = DATES.split('|').flat_map(|date| TIMES_OF_DAY.map(|it| date.replace('*', it)));
    let formats =
        formats.flat_map(|format| [format!("%a {format}"), format!("%A {format}"), format]);
    let matches = formats.filter_map(|format| {
        let (fields, length) = BrokenDownTime::parse_prefix(format, text).ok()?;
        let (read, rest) = text.split_at_checked(length)?;
        // The AM of AMERICA is no half of a day, and the offset +0100 is no year.
        let is_cut = read.ends_with(char::is_alphabetic) && rest.starts_with(char::is_alphabetic);
        let is_valid = length > 0 && !is_cut && fields.year().is_none_or(|year| year >= 1970);
        is_valid.then_some((fields, rest))
    });
    matches.min_by_key(|(_, rest)| rest.len())
}

/// Takes what the fields lack from `latest`, or from an earlier year if the date comes after it.
fn complete(mut fields: BrokenDownTime, latest: DateTime) -> Result<DateTime, jiff::Error> {
    let time = fields.to_time().unwrap_or_default();
    // Leap days are at most eight years apart.
    let past_year = fields.month().zip(fields.day()).and_then(|(month, day)| {
        let is_past = |date: Date| date.to_datetime(time) <= latest;
        let mut years = (0..=8).map(|back| latest.year() - back);
        years.find(|&year| Date::new(year, month, day).is_ok_and(is_past))
    });
    fields.set_year(fields.year().or(past_year).or(Some(latest.year())))?;
    fields.set_month(fields.month().or(Some(latest.month())))?;
    fields.set_day(fields.day().or(Some(latest.day())))?;
    fields.to_datetime()
}

/// UTC, an offset, or a place such as Europe/Berlin. Unlike CST or UTC+1, each has one meaning.
fn named_zone(name: &str) -> Option<TimeZone> {
    if matches!(name, "Z" | "UTC" | "GMT") {
        return Some(TimeZone::UTC);
    }
    let is_exact = name.starts_with(['+', '-']) || name.contains('/');
    DateTimeParser::new().parse_time_zone(name).ok().filter(|it| is_exact && !it.is_unknown())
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
    let span = unit.map_or_else(|| span.to_owned(), |unit| format!("1 {unit}"));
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
            ("2026-10-25 02:30 +02:00|2026-10-25T02:30:00,0+02:00", "2026-10-25 00:30:00"),
            ("2026-10-25 02:30 CEST|Sun Oct 25 02:30:00 AM CEST 2026", "2026-10-25 00:30:00"),
            ("14:00 (UTC)|14:00[UTC]|14:00UTC|15:00 (+01:00)|1 hour ago", "2027-01-31 14:00:00"),
            ("Sun Jan 31 14:00:00 UTC 2027|Sun 31 Jan 2027 03:00:00 PM CET", "2027-01-31 14:00:00"),
            ("Sun 31 Jan 14:00:00 GMT 2027|Sun Jan 31 17:00:00 +03 2027", "2027-01-31 14:00:00"),
            ("[31/Jan/2027:09:00:00 -0500]|Sun 2027-01-31 15:00:00 CET", "2027-01-31 14:00:00"),
            ("Jan 31 15:00:00|Jan 31 15:00:00 +0100|31.01.2027 15:00", "2027-01-31 14:00:00"),
            ("2027-01-31 14:00:00.000Z|09:00 America/Lima|20270131T140000Z", "2027-01-31 14:00:00"),
            ("2027-01-31 06:00:00 -0800 PST|January 31, 2027 at 3 pm", "2027-01-31 14:00:00"),
            ("yesterday 3pm|2027-01-30T23:00+09:00[Asia/Tokyo]", "2027-01-30 14:00:00"),
            ("2027-01-31 15:00:00,250|1801404000250000", "2027-01-31 14:00:00.25"),
            ("Thu Dec  3 15:00:00 2026|2026-12-03 09:00 (America/New_York)", "2026-12-03 14:00:00"),
            ("Dec 31 14:05:06|Thu 31 Dec 14:05:06|31-Dec-2026 14:05:06", "2026-12-31 13:05:06"),
            ("Thursday, December 31, 2026 2:05:06 PM", "2026-12-31 13:05:06"),
            ("2026-12-31 14:05:06 GMT+0100|2026-12-31 08:05:06 GMT-0500", "2026-12-31 13:05:06"),
            ("Thu Dec 31 2026 22:05:06 GMT+0900 (Japan Standard Time)", "2026-12-31 13:05:06"),
            ("an hour ago|15:00 today|31 January 15:00", "2027-01-31 14:00:00"),
            ("a day ago|16:00 yesterday|4pm yesterday|30 Jan 16:00", "2027-01-30 15:00:00"),
            ("Jan 31 16:01", "2026-01-31 15:01:00"),
            ("Feb 29 13:00", "2024-02-29 12:00:00"),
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
            ("999 years ago|1969-01-01|Mon Jan 31 2027|Jan", "expected"),
            ("14:05 UTC+2|14:05 GMT-5|14:05 GMT+1|9:00 10:00", "not one known zone"),
            ("14:05 Mars/Base|14:05 (Mars/Base)|14:05 (Tokyo time)", "not one known zone"),
            ("14:05 +01:00 (UTC)|14:05Z [Asia/Tokyo]|14:05 UTC CET", "not one known zone"),
            ("Jan 30 14:05 IST|Jan 30 14:05 CST|2026-08-01 14:05 CET", "not one known zone"),
            ("2026-10-25 02:30|2026-03-29 02:30", "a change of the clocks"),
            ("16:01|15:30Z|2028-01-01|Dec 3 15:00:00 2027", "in the future"),
        ] {
            for text in spellings.split('|') {
                assert!(parse(text).expect_err(text).contains(why), "{text}");
            }
        }
    }
}
