//! Sizes and durations with units, such as `64MiB` and `30s`.
//!
//! A plain number is in the unit of the setting's name: bytes, milliseconds or seconds.

use bytesize::ByteSize;
use peerage_core::limits::TIMEOUT_MS_MAX;
use toml::{Table, Value};

/// Parses a size into bytes. `kB`, `MB` and `GB` are powers of 1,000, `KiB`, `MiB` and `GiB` of
/// 1,024.
pub(crate) fn bytes<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    let size = text.trim().parse::<ByteSize>().map_err(|_unreadable| {
        String::from("expected a number of bytes, or a size such as 64MiB or 1.5GB")
    })?;
    T::try_from(size.as_u64()).map_err(|_overflow| String::from("the size is too large"))
}

/// Parses a size per second, whose `/s` is optional.
pub(crate) fn bytes_per_s(text: &str) -> Result<u64, String> {
    bytes(text.trim().trim_end_matches("/s"))
}

/// Parses a duration into milliseconds.
pub(crate) fn milliseconds(text: &str) -> Result<u64, String> {
    if let Ok(ms) = text.trim().parse() {
        return Ok(ms);
    }
    refuse_months(text)?;
    let time = humantime::parse_duration(text.trim()).map_err(|_unreadable| {
        String::from("expected a number of milliseconds, or a duration such as 500ms, 30s or 2min")
    })?;
    let ms = u64::try_from(time.as_millis()).ok();
    let ms = ms.filter(|_| time.subsec_nanos().is_multiple_of(1_000_000));
    ms.ok_or_else(|| String::from("expected a whole number of milliseconds"))
}

/// Parses a duration into seconds.
pub(crate) fn seconds(text: &str) -> Result<u64, &'static str> {
    refuse_months(text)?;
    let time = humantime::parse_duration(text).ok().filter(|time| time.subsec_nanos() == 0);
    let seconds = text.parse().ok().or(time.map(|time| time.as_secs()));
    seconds.ok_or("expected whole seconds, such as 30, 30s or 2min")
}

/// `humantime` reads `2M` as two months, although it is more likely meant as two minutes.
fn refuse_months(text: &str) -> Result<(), &'static str> {
    let is_long =
        |unit| matches!(unit, "M" | "month" | "months" | "y" | "yr" | "yrs" | "year" | "years");
    if text.split(|it: char| !it.is_alphabetic()).any(is_long) {
        return Err(
            "months (M) and years are not accepted; write minutes as 2min, and days as 60d",
        );
    }
    Ok(())
}

/// Parses the timeout of a request.
pub(crate) fn timeout_ms(text: &str) -> Result<u32, String> {
    let ms = u32::try_from(milliseconds(text)?).ok();
    let ms = ms.filter(|ms| (1..=TIMEOUT_MS_MAX).contains(ms));
    ms.ok_or_else(|| format!("expected 1 to {TIMEOUT_MS_MAX} milliseconds"))
}

/// Turns every size and duration of a settings file into a plain number.
pub(crate) fn resolve(table: &mut Table) -> Result<(), String> {
    for (name, value) in table {
        let Value::String(written) = value else { continue };
        let number = if name.ends_with("_bytes_per_s") {
            bytes_per_s(written)
        } else if name.contains("_bytes") {
            bytes(written)
        } else if name.ends_with("_ms") {
            milliseconds(written)
        } else {
            continue;
        };
        let number = number.map_err(|why| format!("{name} = {written:?}: {why}"))?;
        *value = Value::try_from(number).map_err(|why| format!("{name}: {why}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_durations_take_units_or_none() {
        let sizes =
            ["1024", "1KiB", "1 kB", "1.5GiB", "64Mi"].map(|text| bytes::<u64>(text).unwrap());
        assert_eq!(sizes, [1_024, 1_024, 1_000, 3 << 29, 64 << 20]);
        assert_eq!(bytes_per_s("2MiB/s"), Ok(2 << 20));
        let waits = ["2", "2s", "1min", "500ms"].map(|text| seconds(text).ok());
        assert_eq!(waits, [Some(2), Some(2), Some(60), None]);
        let times = ["250", "250ms", "30s", "1min 30s"].map(|text| milliseconds(text).unwrap());
        assert_eq!(times, [250, 250, 30_000, 90_000]);
        for wrong in ["", "-1", "1,5GB", "1 byte", "30s", "5GiB"] {
            assert!(bytes::<u32>(wrong).is_err(), "{wrong}");
        }
        for wrong in ["", "-1", "1500us", "1MiB", "0", "2min"] {
            assert!(timeout_ms(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn months_and_years_are_refused() {
        for text in ["2M", "1h 2M", "1 month", "1y"] {
            assert!(milliseconds(text).unwrap_err().contains("months"), "{text}");
            assert!(seconds(text).is_err(), "{text}");
        }
        assert_eq!(milliseconds("2m"), Ok(120_000));
    }

    #[test]
    fn a_file_keeps_everything_but_its_units() {
        let text = "zone = \"1s\"\nmemory_bytes = '1KiB' # small\nauth_ms = \"2s\"\nport = 1\n";
        let plain = "zone = \"1s\"\nmemory_bytes = 1024 # small\nauth_ms = 2000\nport = 1\n";
        let [mut text, plain, mut wrong] =
            [text, plain, "auth_ms = \"soon\""].map(|it| toml::from_str::<Table>(it).unwrap());
        resolve(&mut text).unwrap();
        assert_eq!(text, plain);
        assert!(resolve(&mut wrong).unwrap_err().starts_with("auth_ms = \"soon\": "));
    }
}
