//! Human-readable formatting of bytes and times. The JSON encoding of bytes is in `client::json`.

use std::fmt::{Display, Write};

use jiff::Timestamp;
pub(crate) use peerage_client::json::{base64, bytes_of, compact, from_base64, json_string};

/// A count followed by its noun, in the singular or plural: "1 key", "2 keys".
pub(crate) fn counted(count: impl Display, noun: &str) -> String {
    let count = count.to_string();
    let ending = if count == "1" { "" } else { "s" };
    format!("{count} {noun}{ending}")
}

/// Formats `bytes` on one line, escaping control characters and invalid UTF-8.
pub(crate) fn printable(bytes: &[u8]) -> String {
    escaped(bytes, |it| it == '\\' || is_unprintable(it))
}

/// Like [`printable`] for text that may have escapes already, such as JSON: backslashes stay.
pub(crate) fn printable_text(text: &str) -> String {
    escaped(text.as_bytes(), is_unprintable)
}

/// Whether a terminal would act on a character. Those that set the direction reverse a line.
pub(crate) fn is_unprintable(character: char) -> bool {
    character.is_control() || matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Like [`printable`], but keeps newlines and tabs. No other control character reaches the
/// terminal.
pub(crate) fn printable_lines(bytes: &[u8]) -> String {
    escaped(bytes, |character| character.is_control() && character != '\n' && character != '\t')
}

fn escaped(bytes: &[u8], is_escaped: impl Fn(char) -> bool) -> String {
    let mut line = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            if is_escaped(character) {
                line.extend(character.escape_default());
            } else {
                line.push(character);
            }
        }
        for byte in chunk.invalid() {
            write!(line, "\\x{byte:02x}").expect("a string takes any text");
        }
    }
    line
}

/// [`printable`], truncated to `columns` characters and then followed by the full length.
pub(crate) fn printable_cut(bytes: &[u8], columns: usize) -> String {
    // Escaping never shortens the text, so at most this many bytes can be shown.
    let shown = bytes.get(..columns.saturating_mul(4)).unwrap_or(bytes);
    let line = printable(shown);
    if shown.len() == bytes.len() && line.chars().count() <= columns {
        return line;
    }
    let cut: String = line.chars().take(columns).collect();
    format!("{cut}... ({} bytes)", bytes.len())
}

/// A time in milliseconds since the Unix epoch as a date, in UTC.
pub(crate) fn utc(unix_ms: u64) -> String {
    let date = timestamp(unix_ms).map(|time| time.strftime("%F %T%.3fZ").to_string());
    date.unwrap_or_else(|| format!("{unix_ms} ms"))
}

/// The instant, unless it is after the year 9999.
pub(crate) fn timestamp(unix_ms: u64) -> Option<Timestamp> {
    Timestamp::from_millisecond(unix_ms.try_into().ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_and_broken_text_are_shown_as_escapes() {
        assert_eq!(printable("a\tb\0\\ \u{e9}".as_bytes()), "a\\tb\\u{0}\\\\ \u{e9}");
        assert_eq!(printable("a\u{202e}b".as_bytes()), "a\\u{202e}b");
        assert_eq!(printable(b"\xff\xfeok\xc3"), "\\xff\\xfeok\\xc3");
    }

    #[test]
    fn a_long_value_is_truncated_and_followed_by_its_length() {
        assert_eq!(printable_cut(b"12345", 5), "12345");
        assert_eq!(printable_cut(b"123456", 5), "12345... (6 bytes)");
        assert_eq!(printable_cut(&[b'x'; 1000], 3), "xxx... (1000 bytes)");
    }

    #[test]
    fn times_are_dates_also_around_leap_days() {
        assert_eq!(utc(0), "1970-01-01 00:00:00.000Z");
        assert_eq!(utc(951_782_399_999), "2000-02-28 23:59:59.999Z");
        assert_eq!(utc(951_782_400_000), "2000-02-29 00:00:00.000Z");
        assert_eq!(utc(951_868_800_000), "2000-03-01 00:00:00.000Z");
        assert_eq!(utc(4_107_542_400_000), "2100-03-01 00:00:00.000Z");
        assert_eq!(utc(1_735_689_599_001), "2024-12-31 23:59:59.001Z");
        assert_eq!(utc((1 << 48) - 1), "281474976710655 ms");
        assert_eq!(utc(u64::MAX), "18446744073709551615 ms");
    }
}
