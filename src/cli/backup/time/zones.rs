//! Finds the instant of a time from the zones that it names, which must all agree.

use jiff::Timestamp;
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::{self, Offset, TimeZone};

use super::EXPECTED;
use super::words::Words;

const ADVICE: &str = "give an offset such as +01:00";

struct Resolver<'a> {
    words: &'a Words,
    now: Timestamp,
    local: &'a TimeZone,
}

/// The instant, and the zone in which to show it.
pub(super) fn resolve(
    words: &Words,
    now: Timestamp,
    local: &TimeZone,
) -> Result<(Timestamp, TimeZone), String> {
    let resolver = Resolver { words, now, local };
    let zone = words.zones.first().map_or_else(|| Ok(local.clone()), |name| resolver.zone(name))?;
    let [instant, later] = resolver.instants(&zone).ok_or(EXPECTED)?;
    if instant != later {
        return Err(format!("a change of the clocks repeats or skips that time; {ADVICE}"));
    }
    let Some((first, others)) = words.zones.split_first() else { return Ok((instant, zone)) };
    let agrees = |other: &TimeZone| other.to_offset(instant) == zone.to_offset(instant);
    for name in others {
        let known = match resolver.zone(name) {
            // An offset is exact, and programs label it as they like: +0100 (Central Europe).
            Err(_) if numeric(first).is_some() && !name.contains(char::is_numeric) => continue,
            known => known?,
        };
        if !agrees(&known) && !TimeZone::get(name).is_ok_and(|named| agrees(&named)) {
            return Err(format!("the zones {first} and {name} disagree; give only one"));
        }
    }
    Ok((instant, zone))
}

impl Resolver<'_> {
    /// An abbreviation is that of the host's zone, or else must have one meaning in the world.
    fn zone(&self, name: &str) -> Result<TimeZone, String> {
        if matches!(name, "Z" | "UTC" | "GMT") {
            return Ok(TimeZone::UTC);
        }
        let known = numeric(name)
            .or_else(|| self.abbreviated(self.local, name).map(TimeZone::fixed))
            .or_else(|| TimeZone::get(name).ok().filter(|zone| !zone.is_unknown()));
        if let Some(zone) = known {
            return Ok(zone);
        }
        if ["UTC+", "UTC-", "GMT+", "GMT-"].iter().any(|start| name.starts_with(start)) {
            return Err(format!("programs read {name} with opposite signs; {ADVICE}"));
        }
        let all = tz::db().available().filter_map(|zone| TimeZone::get(zone.as_str()).ok());
        let mut offsets = all.filter_map(|zone| self.abbreviated(&zone, name));
        let first =
            offsets.next().ok_or_else(|| format!("{name:?} is no known time zone; {EXPECTED}"))?;
        if offsets.any(|other| other != first) {
            return Err(format!("several zones are called {name}; {ADVICE}"));
        }
        Ok(TimeZone::fixed(first))
    }

    /// The offset that `zone` calls `name`, at the given time or now.
    fn abbreviated(&self, zone: &TimeZone, name: &str) -> Option<Offset> {
        self.instants(zone).into_iter().flatten().chain([self.now]).find_map(|instant| {
            let info = zone.to_offset_info(instant);
            info.abbreviation().eq_ignore_ascii_case(name).then(|| info.offset())
        })
    }

    /// The two readings of the time in a zone. They differ only at a change of the clocks.
    fn instants(&self, zone: &TimeZone) -> Option<[Timestamp; 2]> {
        let civil = self.words.civil(zone.to_datetime(self.now).date())?;
        let found = zone.to_ambiguous_timestamp(civil);
        Some([found.earlier().ok()?, found.later().ok()?])
    }
}

/// `+01:00` or `GMT+0100`, but not `UTC+1`, which POSIX and people read with opposite signs.
fn numeric(name: &str) -> Option<TimeZone> {
    let suffix = name.strip_prefix("GMT").or_else(|| name.strip_prefix("UTC"));
    let offset = suffix.filter(|offset| offset.len() >= "+0100".len()).unwrap_or(name);
    offset.starts_with(['+', '-']).then(|| DateTimeParser::new().parse_time_zone(offset).ok())?
}
