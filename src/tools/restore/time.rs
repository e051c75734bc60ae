//! The time to which a restore goes back, and how it is shown.

use jiff::tz::TimeZone;

use crate::tools::text::timestamp;

/// A time that is not in the future, and the zone in which it was given.
#[derive(Debug)]
pub(crate) struct Moment {
    pub(crate) unix_ms: u64,
    pub(crate) zone: TimeZone,
}

/// Formats a time so that `--at` reads it again, followed by the name of its zone.
pub(crate) fn show(unix_ms: u64, zone: &TimeZone) -> String {
    let Some(time) = timestamp(unix_ms) else { return format!("{unix_ms} ms") };
    let time = time.to_zoned_datetime(zone.clone());
    let name = zone.iana_name().map(|name| format!(" ({name})")).unwrap_or_default();
    format!("{}{name}", time.strftime("%Y-%m-%d %H:%M:%S%.3f %:z"))
}
