//! Parses and formats the literals of a scenario file (durations, probabilities and names) without
//! floating point.
//!
//! # Values
//!
//! Nodes are named `"n1"`, `"n2"` and so on, or just `1` and `2`. A time is a number with `us`,
//! `ms`, `s`, `min` or `h`, up to 24 h: `"5s"`, `"1.5ms"`. A probability is from 0 to 1, with up to
//! six decimals. Keys and values are text.

/// The maximum duration in a file: one day.
pub(super) const TIME_US_MAX: u64 = 24 * 3_600_000_000;
/// The maximum wall-clock jump, in milliseconds: ten years.
pub(super) const JUMP_MS_MAX: u64 = 10 * 365 * 24 * 3_600_000;

/// Time units and their length in microseconds.
const UNITS: [(&str, u64); 5] =
    [("us", 1), ("ms", 1_000), ("s", 1_000_000), ("min", 60_000_000), ("h", 3_600_000_000)];
/// A probability of 1, in parts per million.
const CERTAIN: u32 = 1_000_000;

/// Parses a duration such as `5s`, `1.5ms` or `2min` into microseconds, up to `max`.
pub(super) fn time_us(text: &str, max: u64) -> Result<u64, String> {
    let split = text.find(|c: char| c.is_ascii_alphabetic()).unwrap_or(text.len());
    let (number, unit) = (text[..split].trim(), &text[split..]);
    if number.starts_with('-') {
        return Err(format!("a duration cannot be negative: {text}"));
    }
    let Some((_, unit_us)) = UNITS.iter().find(|(name, _)| *name == unit) else {
        return Err(format!(
            "{text:?} is not a duration; use a number followed by us, ms, s, min or h"
        ));
    };
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    let digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    if !digits(whole) || !digits(fraction) {
        return Err(format!("{text:?} is not a duration; write it like \"5s\" or \"1.5ms\""));
    }
    let too_long = || format!("{text} is longer than {}", time_text(max));
    let whole: u64 = whole.parse().map_err(|_overflow| too_long())?;
    let fraction = fraction.trim_end_matches('0');
    let too_fine = || format!("{text} is finer than a microsecond");
    let scale = 10_u64.checked_pow(u32::try_from(fraction.len()).unwrap_or(u32::MAX));
    let scale = scale.filter(|_| fraction.len() < 11).ok_or_else(too_fine)?;
    let parts: u64 = if fraction.is_empty() { Ok(0) } else { fraction.parse() }
        .map_err(|_overflow| too_fine())?;
    let parts_us = u128::from(parts) * u128::from(*unit_us);
    if !parts_us.is_multiple_of(u128::from(scale)) {
        return Err(too_fine());
    }
    let us = u128::from(whole) * u128::from(*unit_us) + parts_us / u128::from(scale);
    u64::try_from(us).ok().filter(|us| *us <= max).ok_or_else(too_long)
}

/// Parses a clock jump such as `10min` or `-1h` into milliseconds.
pub(super) fn jump_ms(text: &str) -> Result<i64, String> {
    let size = text.strip_prefix('-').unwrap_or(text);
    let us = time_us(size, JUMP_MS_MAX * 1_000)?;
    if us % 1_000 != 0 {
        return Err(format!("{text} is finer than a millisecond"));
    }
    let ms = i64::try_from(us / 1_000).expect("the longest jump fits");
    Ok(if size == text { ms } else { -ms })
}

/// Formats a duration exactly: in whole `s`, `ms` or `us` if possible, else in fractional seconds.
pub(super) fn time_text(us: u64) -> String {
    match us {
        us if us.is_multiple_of(1_000_000) => format!("{}s", us / 1_000_000),
        us if us.is_multiple_of(1_000) && us < 1_000_000 => format!("{}ms", us / 1_000),
        us if us < 1_000 => format!("{us}us"),
        us => {
            let parts = format!("{:06}", us % 1_000_000);
            format!("{}.{}s", us / 1_000_000, parts.trim_end_matches('0'))
        }
    }
}

/// Formats a clock jump.
pub(super) fn jump_text(ms: i64) -> String {
    let sign = if ms < 0 { "-" } else { "" };
    format!("{sign}{}", time_text(ms.unsigned_abs().saturating_mul(1_000)))
}

/// Parses a probability such as `0.01` into parts per million.
pub(super) fn probability(text: &str) -> Result<u32, String> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let fraction = fraction.trim_end_matches('0');
    let wrong = || {
        format!("{text} is not a probability; use 0 to 1 with at most six decimals, such as 0.01")
    };
    if fraction.len() > 6 || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(wrong());
    }
    let parts: u32 = format!("{fraction:0<6}").parse().map_err(|_broken| wrong())?;
    match whole {
        "0" => Ok(parts),
        "1" if parts == 0 => Ok(CERTAIN),
        _ => Err(wrong()),
    }
}

/// Formats a probability as a number from 0 to 1.
pub(super) fn probability_text(per_million: u32) -> String {
    let text = format!("{}.{:06}", per_million / CERTAIN, per_million % CERTAIN);
    let short = text.trim_end_matches('0');
    if short.ends_with('.') { format!("{short}0") } else { String::from(short) }
}

/// Names that are refused, each with the name that its error suggests.
const RENAMED: [(&str, &str); 16] = [
    ("astray", "bad_write"),
    ("astray_every", "bad_write_every"),
    ("birth_crashes", "bootstrap_crashes"),
    ("birth_trouble", "bootstrap_faults"),
    ("bulks", "batch_percent"),
    ("core_first", "majority_first"),
    ("dots_named", "dot_log_entries"),
    ("ends", "ttl_percent"),
    ("forgeries", "forged_contexts"),
    ("hasty", "batches_at_one"),
    ("looks", "scans"),
    ("moves_on", "sliding_keys"),
    ("names_reorder", "reorder_directory_ops"),
    ("regrets", "delete_after_read"),
    ("roams", "switch_node"),
    ("tries", "attempts"),
];

/// `; did you mean ...?` with the closest known word, or else a list of all of them.
pub(super) fn hint(word: &str, known: &[&str]) -> String {
    const LISTED_MAX: usize = 150;
    if let Some((_, new)) = RENAMED.iter().find(|(old, new)| *old == word && known.contains(new)) {
        return format!("; did you mean `{new}`?");
    }
    // No known word is near a longer one, and the distance takes quadratic time.
    let word = &word[..word.floor_char_boundary(100)];
    let nearest = known.iter().min_by_key(|candidate| strsim::levenshtein(word, candidate));
    match nearest {
        Some(nearest) if strsim::levenshtein(word, nearest) <= word.len().max(3) / 3 => {
            format!("; did you mean `{nearest}`?")
        }
        Some(nearest) if known.len() > LISTED_MAX => format!("; the nearest is `{nearest}`"),
        Some(_) => format!("; expected one of {}", known.join(", ")),
        None => String::new(),
    }
}

/// Quotes a TOML string. JSON escapes are valid in TOML, which also requires DEL to be escaped.
pub(super) fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string().replace('\u{7f}', "\\u007f")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_exact_and_impossible_ones_say_why() {
        let time = |text| time_us(text, TIME_US_MAX);
        assert_eq!(time("5s"), Ok(5_000_000));
        assert_eq!(time("1.5ms"), Ok(1_500));
        assert_eq!(time("2min"), Ok(120_000_000));
        assert_eq!(time("24h"), Ok(TIME_US_MAX));
        assert_eq!(time("0.000001s"), Ok(1));
        assert_eq!(time("3.50 s"), Ok(3_500_000));
        for (text, expected) in [
            ("-5s", "negative"),
            ("0.0000001s", "finer than a microsecond"),
            ("0.5us", "finer than a microsecond"),
            ("25h", "longer than 86400s"),
            ("99999999999999999999h", "longer than"),
            ("5", "not a duration"),
            ("5 parsec", "not a duration"),
            ("s", "not a duration"),
            ("1e3s", "not a duration"),
            ("1.s", "not a duration"),
            ("", "not a duration"),
        ] {
            let told = time(text).expect_err(text);
            assert!(told.contains(expected), "{text}: {told}");
        }
    }

    #[test]
    fn an_old_name_suggests_its_new_one_where_that_is_accepted() {
        let known = ["stop_every", "bad_write_every"];
        assert_eq!(hint("astray_every", &known), "; did you mean `bad_write_every`?");
        assert!(!hint("tries", &known).contains("attempts"));
    }

    #[test]
    fn times_and_probabilities_round_trip() {
        for us in [0, 1, 999, 1_000, 20_000, 999_999, 1_000_000, 1_500_000, 5_234_567, TIME_US_MAX]
        {
            assert_eq!(time_us(&time_text(us), TIME_US_MAX), Ok(us), "{}", time_text(us));
        }
        for ms in [0, 1, -1, 600_000, -3_600_000] {
            assert_eq!(jump_ms(&jump_text(ms)), Ok(ms), "{}", jump_text(ms));
        }
        for per_million in [0, 1, 10, 10_000, 300_000, 999_999, CERTAIN] {
            let text = probability_text(per_million);
            assert_eq!(probability(&text), Ok(per_million), "{text}");
        }
    }

    #[test]
    fn a_probability_is_between_0_and_1() {
        for text in ["1.1", "2", "-0.1", "0.0000001", "1e-3", "nan", "", ".5"] {
            assert!(probability(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_typo_gets_the_nearest_word_as_a_suggestion() {
        let known = ["partition", "pause", "power_loss"];
        assert_eq!(hint("partion", &known), "; did you mean `partition`?");
        assert_eq!(hint("powerloss", &known), "; did you mean `power_loss`?");
        assert_eq!(hint("kill", &known), "; expected one of partition, pause, power_loss");
    }
}
